//! Why a request was denied, as a sentence. An audit line has only a code and the JSON Pointer of a rule.

use super::ui::words::capital;

/// The list that a rule is in, and its number there, from 1.
fn place(rule: &str) -> Option<(&str, usize)> {
    // The name of a tool may be that of a list, or a number.
    let mut steps = rule.split('/').skip(if rule.starts_with("/all_tools/") {
        2
    } else {
        3
    });
    Some((
        steps.next()?,
        steps.next()?.parse::<usize>().ok()?.checked_add(1)?,
    ))
}

pub(super) fn sentence(code: &str, rule: &str) -> String {
    let sentence = match (code, place(rule)) {
        ("rule", Some(("require", number))) => {
            return format!("The arguments do not meet requirement {number}.");
        }
        ("rule", Some((_, number))) => return format!("Rule {number} denies this call."),
        ("rule", None) => "A rule denies this call.",
        ("hidden", _) if rule == "(renamed)" => "The tool has another name here.",
        ("hidden", _) => "The tool is hidden.",
        ("default", _) => "The policy does not list it.",
        ("limit", _) => "It would exceed a limit.",
        ("approval", _) => "It needs a person's approval.",
        ("mask", _) => "Its arguments have data that must not be sent.",
        ("changed", _) => "Its changed definition is not accepted yet.",
        ("decider", _) => "A decision server denies it.",
        ("undecided", _) => "A decision server did not answer.",
        ("stopped", _) => "An operator has stopped such calls.",
        ("no_policy", _) => "The grant has no policy on this server.",
        ("unreachable", _) => "Its limits could not be checked.",
        ("audit", _) => "It could not be recorded.",
        ("overloaded", _) => "A bound of the gateway is reached.",
        ("legacy_only", _) => "The client was told to open a session.",
        ("session_ended", _) => "Its session or its grant ended before the answer.",
        ("upstream_connect", _) => "The server cannot be reached.",
        ("upstream_credentials", _) => "The server rejects the gateway's credentials.",
        ("not_connected", _) => "The caller has not connected an account.",
        (other, _) => return capital(&other.replace('_', " ")) + ".",
    };
    sentence.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_is_named_by_its_list_and_number() {
        assert_eq!(
            sentence("rule", "/all_tools/require/0"),
            "The arguments do not meet requirement 1."
        );
        assert_eq!(
            sentence("rule", "/tools/require/deny_if/1"),
            "Rule 2 denies this call."
        );
        assert_eq!(sentence("token_invalid", ""), "Token invalid.");
    }
}
