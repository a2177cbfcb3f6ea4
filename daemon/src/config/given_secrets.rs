//! Which of the values that the gateway gives a server are credentials. A mask with `secrets` covers exactly these, and masking
//! every value would also mask words such as `production`.

use super::inline_secrets;
use crate::view::{HttpTarget, Server, Transport};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use percent_encoding::percent_decode_str;
use proto::mask::{Credential, is_secret_setting, secrets_in};
use std::{collections::BTreeSet, sync::Arc};

/// A shorter value would be masked in too many places where it means something else.
const BYTES_MIN: usize = 6;

/// `from_files` are the names of the headers and variables whose values were read from a file of secrets.
pub fn of_transport(transport: &Transport, from_files: &[&str]) -> Arc<[Box<str>]> {
    match transport {
        Transport::Http(target) => of_target(target, from_files),
        Transport::Stdio(target) => {
            let variables = target.env.iter().map(|(name, value)| (&**name, &**value));
            let given = of_variables(variables, from_files);
            with_values(&given, inline_secrets::values_in(&target.command))
        }
    }
}

/// Those of a server's `credentials` that are taken out of its replies without a mask. Nobody has
/// asked for that, so a value that may be a setting stays.
pub(crate) fn hidden(transport: &Transport, credentials: &[Box<str>]) -> Arc<[Credential]> {
    let by_name_or_shape = of_transport(transport, &[]);
    let hidden = credentials.iter().filter_map(|value| {
        if by_name_or_shape.contains(value) {
            Credential::new(value)
        } else {
            Credential::suspected(value)
        }
    });
    hidden.collect()
}

/// Adds values that are known to be secrets.
pub(crate) fn with_values(given: &[Box<str>], values: Vec<String>) -> Arc<[Box<str>]> {
    let added = values.into_iter().flat_map(spellings);
    let added = added
        .filter(|value| value.len() >= BYTES_MIN)
        .map(Box::from);
    let all = BTreeSet::from_iter(given.iter().cloned().chain(added));
    all.into_iter().collect()
}

/// Whether the value of a variable or a header is a secret, or has one in it.
pub(crate) fn has_secret(name: &str, value: &str) -> bool {
    !secrets_of(name, value, false).is_empty() || !secrets_in(value).is_empty()
}

/// The variables, headers and other places in which a server has the credentials that masks hide.
pub(crate) fn masked_places(server: &Server) -> Vec<String> {
    let credentials = &server.rules.credentials;
    let has_one = |value: &str| credentials.iter().any(|secret| value.contains(&**secret));
    let mut places = Vec::new();
    match &server.transport {
        Transport::Http(target) => {
            let headers = target.headers.iter();
            let headers =
                headers.filter(|(_, value)| has_one(&String::from_utf8_lossy(value.as_ref())));
            places.extend(headers.map(|(name, _)| format!("`{name}`")));
            places.extend(has_one(&target.url.to_string()).then(|| "its URL".to_owned()));
        }
        Transport::Stdio(target) => {
            let variables = target.env.iter().filter(|(_, value)| has_one(value));
            places.extend(variables.map(|(name, _)| format!("`{}`", quotable_name(name))));
            let is_in_argument = target.command.iter().any(|argument| has_one(argument));
            places.extend(is_in_argument.then(|| "its arguments".to_owned()));
        }
    }
    places
}

pub fn of_target(target: &HttpTarget, from_files: &[&str]) -> Arc<[Box<str>]> {
    let headers = target
        .headers
        .iter()
        .filter_map(|(name, value)| Some((name.as_str(), str::from_utf8(value.as_bytes()).ok()?)));
    let headers = headers.map(|(name, value)| (name, without_scheme(value)));
    let in_url = inline_secrets::values_in(&[target.url.to_string()]);
    with_values(&of_variables(headers, from_files), in_url)
}

/// A scheme such as `Bearer` is no part of a header's secret.
pub(super) fn without_scheme(value: &str) -> &str {
    let is_scheme = |word: &str| word.bytes().all(|byte| byte.is_ascii_alphabetic());
    let parts = value.split_once(' ').filter(|(first, _)| is_scheme(first));
    parts.map_or(value, |(_, rest)| rest)
}

pub fn of_variables<'v>(
    variables: impl Iterator<Item = (&'v str, &'v str)>,
    from_files: &[&str],
) -> Arc<[Box<str>]> {
    let found = variables.flat_map(|(name, value)| {
        let is_from_file = from_files.iter().any(|own| own.eq_ignore_ascii_case(name));
        secrets_of(name, value, is_from_file)
    });
    with_values(&[], found.collect())
}

/// The whole value if it is a secret, and the secrets inside it, which may be printed alone.
fn secrets_of(name: &str, value: &str, is_certain: bool) -> Vec<String> {
    let upper = name.to_ascii_uppercase();
    let is_secret = is_certain || is_secret_setting(name, value);
    let mut found = Vec::from_iter(is_secret.then(|| value.trim().to_owned()));
    if is_secret || upper.contains("HEADER") {
        let inner = value.split(|c: char| c.is_whitespace() || "\"',;&?:@{}".contains(c));
        found.extend(inner.filter(|part| is_random(part)).map(str::to_owned));
    }
    found.extend(named_parts(&upper, value));
    // A password such as `postgres` is also an ordinary word.
    let inline = inline_secrets::values_in(&[value]).into_iter();
    found.extend(inline.filter(|part| !part.bytes().all(|byte| byte.is_ascii_lowercase())));
    found
}

/// A name as a message may quote it. People also type a secret where the name of its variable belongs.
pub(super) fn quotable_name(name: &str) -> &str {
    let has = |test: fn(&u8) -> bool| name.as_bytes().iter().any(test);
    let is_name = !has(|byte| !byte.is_ascii_alphanumeric() && !b"_.-".contains(byte));
    let looks_generated = is_random(name)
        || has(u8::is_ascii_lowercase) && (has(u8::is_ascii_digit) || name.len() > 24);
    if is_name && !looks_generated {
        name
    } else {
        "…"
    }
}

/// A program as a message may quote it. People also type a whole command line there, with its secrets.
pub(super) fn quotable_program(command: &str) -> String {
    match command.split_once([' ', '\t', '\n', '=']) {
        Some((first, _)) => format!("{} …", quotable_program(first)),
        None if is_random(command) || command.contains("://") => "…".to_owned(),
        None => command.to_owned(),
    }
}

/// A server decodes what it gets in a URL, and encodes what it puts into one.
fn spellings(secret: String) -> BTreeSet<String> {
    // Encoders differ in the characters that they leave as they are, and in the case of their digits.
    const KEPT: [&[u8]; 4] = [b"-_.~", b"-_.~/", b"-_.*", b"-_.~!*'()"];
    let decoded = percent_decode_str(&secret).decode_utf8_lossy().into_owned();
    let encode = |plain: &str, kept: &[u8], is_lower: bool| {
        String::from_iter(plain.bytes().map(|byte| match byte {
            _ if byte.is_ascii_alphanumeric() || kept.contains(&byte) => {
                char::from(byte).to_string()
            }
            _ if is_lower => format!("%{byte:02x}"),
            _ => format!("%{byte:02X}"),
        }))
    };
    let is_word = !secret.contains(|c: char| c.is_control() || c == '"') && !secret.contains("://");
    let encoders = KEPT.into_iter().filter(|_| is_word);
    let mut all = BTreeSet::from_iter(
        encoders.flat_map(|kept| [false, true].map(|is_lower| encode(&decoded, kept, is_lower))),
    );
    all.extend([secret, decoded]);
    all
}

/// The secrets that a value has in known places: members of JSON, the values of cookies, and the password behind a user's name.
fn named_parts(name: &str, value: &str) -> Vec<String> {
    if let Ok(serde_json::Value::Object(members)) = serde_json::from_str(value) {
        let texts: Vec<_> = members
            .iter()
            .filter_map(|(name, value)| Some((name.as_str(), value.as_str()?)))
            .collect();
        return of_variables(texts.into_iter(), &[])
            .iter()
            .map(ToString::to_string)
            .collect();
    }
    let behind =
        |text: &str, separator: char| Some(text.split_once(separator)?.1.trim().to_owned());
    if name.contains("COOKIE") {
        return value
            .split(';')
            .filter_map(|cookie| behind(cookie, '='))
            .collect();
    }
    if value.contains("://")
        || !(name.split(['_', '-'])).any(|word| {
            matches!(word, "AUTH" | "AUTHORIZATION" | "LOGIN") || word.starts_with("CRED")
        })
    {
        return Vec::new();
    }
    let decoded = STANDARD
        .decode(value.trim_start_matches("Basic "))
        .ok()
        .and_then(|bytes| String::from_utf8(bytes).ok());
    Vec::from_iter(behind(decoded.as_deref().unwrap_or(value), ':'))
}

/// Whether a value looks generated: it has a long run of letters and digits, or is a UUID.
pub(super) fn is_random(value: &str) -> bool {
    let is_mixed = |run: &str| {
        run.bytes().any(|byte| byte.is_ascii_digit())
            && run.bytes().any(|byte| byte.is_ascii_alphabetic())
    };
    let is_uuid = value.len() == 36
        && value
            .bytes()
            .all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
    let is_one_word = !value.starts_with('/')
        && value
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_+/=.~".contains(&byte));
    is_one_word
        && (is_uuid
            || value
                .split(|c: char| !c.is_ascii_alphanumeric())
                .any(|run| run.len() >= 16 && is_mixed(run)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_known_with_and_without_percent_escapes() {
        for given in [
            "ab/c@d+e!",
            "ab%2Fc%40d%2Be%21",
            "postgres://u:ab%2Fc%40d%2Be!@db/x",
        ] {
            let found = of_variables([("api_key", given)].into_iter(), &[]);
            for spelling in [
                "ab/c@d+e!",
                "ab%2Fc%40d%2Be%21",
                "ab/c%40d%2Be%21",
                "ab%2fc%40d%2be!",
            ] {
                assert!(found.contains(&spelling.into()), "{given}: {spelling}");
            }
        }
    }

    #[test]
    fn credentials_are_told_from_settings() {
        let random = "a1b2c3d4e5f6a7b8c9";
        let variables = [
            ("NODE_ENV", "production"),
            ("MAX_TOKENS", "100000"),
            ("GIT_AUTHOR_NAME", "Ana Lima"),
            ("TOKEN_URL", "https://example.com/token"),
            ("MODEL", "large-2024-08-06"),
            ("JIRA_PROJECT_KEY", "PAYMENTS"),
            ("DATABASE_URL", "postgres://postgres:postgres@db/orders"),
            ("DB_PASSWORD", "correct horse"),
            ("LICENCE", "from a file"),
            ("WEATHER", random),
        ];
        assert_eq!(
            *of_variables(variables.into_iter(), &["LICENCE"]),
            [
                random,
                "correct horse",
                "correct%20horse",
                "from a file",
                "from%20a%20file"
            ]
            .map(Box::from)
        );
    }

    #[test]
    fn a_password_inside_a_value_is_a_credential_too() {
        let basic = STANDARD.encode("ana:sesame");
        for variable in [
            ("MYSQL_PWD", "sesame"),
            ("HEADERS", r#"{"X-Api-Key":"sesame"}"#),
            ("DB_LOGIN", "ana:sesame"),
            ("authorization", &basic),
            ("cookie", "a=1; sid=sesame"),
        ] {
            assert!(
                of_variables([variable].into_iter(), &[]).contains(&"sesame".into()),
                "{variable:?}"
            );
        }
    }
}
