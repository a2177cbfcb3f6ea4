//! Finds the secrets that are written into a server's URL or into the arguments of its command.

use super::given_secrets::{is_random, without_scheme};
use proto::mask::{is_secret_setting, looks_generated, names_secret, secrets_in};
use serde_json::Value;
use std::ops::Range;

/// The secrets in a command line, or in a single text such as a URL.
pub fn values_in(arguments: &[impl AsRef<str>]) -> Vec<String> {
    let mut before = "";
    let mut values = Vec::new();
    for argument in arguments.iter().map(AsRef::as_ref) {
        let places = places_in(before, argument).into_iter();
        values.extend(places.map(|place| argument[place].to_owned()));
        before = argument;
    }
    values
}

/// Replaces each secret in the `url` and the `args` of a server's document by what `replacement`
/// returns for the key and the secret.
pub fn replace(server: &mut Value, mut replacement: impl FnMut(&str, &str) -> String) {
    for key in ["url", "args"] {
        let texts = match server.get_mut(key) {
            Some(Value::Array(arguments)) => &mut arguments[..],
            Some(url) => std::slice::from_mut(url),
            None => continue,
        };
        let mut before = String::new();
        for text in texts {
            let Value::String(text) = text else { continue };
            let typed = text.clone();
            for place in places_in(&before, &typed).into_iter().rev() {
                // Behind a `$`, a placeholder would be read as text.
                if !typed[..place.start].ends_with('$') {
                    text.replace_range(place.clone(), &replacement(key, &typed[place]));
                }
            }
            before = typed;
        }
    }
}

/// The places are in order, and do not overlap. `before` is the preceding argument.
fn places_in(before: &str, text: &str) -> Vec<Range<usize>> {
    let place_of = |part: &str| {
        let start = part.as_ptr().addr() - text.as_ptr().addr();
        start..start + part.len()
    };
    let mut places = secrets_in(text);
    match url_in(text) {
        Some(url) => places.extend(in_url(url).map(place_of)),
        None => places.extend(named_value(before, text).map(place_of)),
    }
    let has_placeholder = |place: &Range<usize>| {
        let opened = text[..place.end].rfind("${");
        text[place.clone()].starts_with('$')
            || opened.is_some_and(|at| at >= place.start || !text[at..place.start].contains('}'))
    };
    places.retain(|place| !place.is_empty() && !has_placeholder(place));
    places.sort_by_key(|place| (place.start, std::cmp::Reverse(place.end)));
    places.dedup_by(|next, kept| next.start < kept.end);
    places
}

/// The URL that the text is, or that an option has as its value. It lacks its scheme.
fn url_in(text: &str) -> Option<&str> {
    let (_, rest) = text.split_once("://")?;
    (!text.contains([' ', '"'])).then_some(rest)
}

/// The generated segments of a URL's path, and its secret parameters.
fn in_url(url: &str) -> impl Iterator<Item = &str> {
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    let segments = path.split('/').skip(1).filter(|segment| is_random(segment));
    let parameters = query.split('&').filter_map(|pair| pair.split_once('='));
    let secret =
        parameters.filter(|(name, value)| *name == "key" || is_secret_setting(name, value));
    segments.chain(secret.map(|(_, value)| value))
}

/// The secret in `--option VALUE`, `NAME=VALUE` or `Header: VALUE`, or a token that stands alone.
fn named_value<'t>(before: &str, text: &'t str) -> Option<&'t str> {
    // The names of packages and images can look generated too, but have no long run.
    let is_secret = |name: &str, value: &str| {
        is_secret_setting(name, value) && (names_secret(name) || is_random(value))
    };
    let is_behind_option = before.starts_with("--") && !before.contains('=');
    if is_behind_option && !text.starts_with('-') && is_secret(before, text) {
        return Some(text);
    }
    if !before.is_empty() && !is_behind_option && !text.contains(['-', '=', '/']) {
        return (is_random(text) && looks_generated(text.as_bytes())).then_some(text);
    }
    let (name, value) = text.split_once(['=', ':'])?;
    // Twilio's server takes `ACCOUNT/KEY:SECRET`. The name of an image does not look generated.
    if name.split('/').all(is_random) && is_random(value) {
        return Some(value);
    }
    let value = without_scheme(value.trim());
    let is_name = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte));
    (is_name && is_secret(name, value)).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const GENERATED: &str = "q8Zr3LkT0vXw7NbY2mHc";

    #[test]
    fn a_secret_is_found_wherever_a_command_line_has_it() {
        for line in [
            "server|--api-key|@",
            "server|--api-key=@",
            "server|start|@",
            "docker|-e|ACME_TOKEN=@",
            "remote|--header|Authorization: Bearer @",
            "server|postgres://app:@@db/orders",
            "server|hr/@@orcl",
            "server|AC0a1b2c3d4e5f6a7b/SK9f8e7d6c5b4a3f2e:@",
            "remote|https://example.com/mcp?profile=work&api_key=@",
            "remote|--url=https://example.com/@/mcp",
        ] {
            let line = line.replacen('@', GENERATED, 1);
            assert_eq!(
                values_in(&Vec::from_iter(line.split('|'))),
                [GENERATED],
                "{line}"
            );
        }
        assert_eq!(
            values_in(&["server", "--password", "open sesame"]),
            ["open sesame"]
        );
    }

    #[test]
    fn settings_and_placeholders_are_none() {
        for line in [
            "npx|-y|@example/server-k8s-v2|/srv/docs",
            "server|--project-key|PAYMENTS|--token-file|/etc/token",
            "server|--api-key|${KEY}|--token=$TOKEN|--password|--verbose",
            "docker|run|example/server:8f14e45fceea467fa0e63b9d1c7a52b4",
            "server|--tenant-id|8f14e45f-ceea-467f-a0e6-3b9d1c7a52b4",
            "remote|https://example.com/mcp?token=${file:secrets/a1b2c3d4e5f6a7b8c9}",
        ] {
            assert_eq!(
                values_in(&Vec::from_iter(line.split('|'))),
                [""; 0],
                "{line}"
            );
        }
    }

    #[test]
    fn only_the_secret_is_replaced() {
        let mut server = json!({
            "url": format!("https://example.com/{GENERATED}/mcp?token=sesame&a=b"),
            "args": ["--token", "sesame", 1],
        });
        replace(&mut server, |key, secret| {
            format!("<{key} {}>", secret.len())
        });
        let url = "https://example.com/<url 20>/mcp?token=<url 6>&a=b";
        assert_eq!(
            server,
            json!({ "url": url, "args": ["--token", "<args 6>", 1] })
        );
    }
}
