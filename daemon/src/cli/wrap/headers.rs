//! The headers of a protected URL, each written as `Name: value`.

use daemon_config::client_files::headers::PROTOCOL_HEADERS;

/// Combines an entry's headers as its client would. Of several with one name the last counts.
///
/// `written` stood in the entry itself. `named` are those for which Codex names a variable, and
/// which it leaves out unless that has a value. `wrap` sets the protocol's own headers itself.
pub(super) fn as_client_sends(
    written: &[String],
    named: &[String],
    variable: &dyn Fn(&str) -> Option<String>,
) -> Vec<String> {
    let is_set = |name: &str| variable(name).is_some_and(|value| !value.trim().is_empty());
    let named = named
        .iter()
        .filter(|line| sole_variable(line).is_none_or(is_set));
    let mut sent = Vec::<String>::new();
    for line in written.iter().chain(named) {
        sent.retain(|earlier| !name(earlier).eq_ignore_ascii_case(name(line)));
        sent.push(line.clone());
    }
    sent.retain(|line| !PROTOCOL_HEADERS.contains(&&*name(line).to_ascii_lowercase()));
    sent
}

pub(super) fn name(line: &str) -> &str {
    line.split_once(':').map_or(line, |(name, _)| name).trim()
}

/// The variable of a header whose whole value is `${VARIABLE:-}`.
fn sole_variable(line: &str) -> Option<&str> {
    let (_, value) = line.split_once(':')?;
    let variable = value.trim().strip_prefix("${")?.strip_suffix(":-}")?;
    Some(variable).filter(|variable| !variable.contains('}'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_overrules_a_written_header_only_if_it_has_a_value() {
        let written = ["X-Tenant: ${WRITTEN:-}", "ACCEPT: text/plain"].map(String::from);
        let named = ["x-tenant: ${TENANT:-}".to_owned()];
        for (value, sent) in [
            (Some("b"), &named[0]),
            (Some(" "), &written[0]),
            (None, &written[0]),
        ] {
            let variable = |_: &str| value.map(String::from);
            assert_eq!(
                as_client_sends(&written, &named, &variable),
                [sent.as_str()]
            );
        }
    }
}
