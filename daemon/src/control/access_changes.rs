//! What a new document of a grant, an access set or a server changes for callers, as sentences for a dry run.

use super::plan::has_who;
use proto::control::Kind;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// Keys that give nobody access, or that `apply` keeps or only ever tightens.
const WITHOUT_EFFECT: [&str; 4] = ["label", "revoked", "token_sha256", "former_tokens"];
/// The keys of a server whose values can be shown.
const WITHOUT_SECRETS: [&str; 8] = [
    "pin",
    "state",
    "roots",
    "timeout",
    "list_ttl",
    "transport",
    "same_user",
    "pass_env",
];
/// Characters of a value in a sentence.
const VALUE_CHARS_MAX: usize = 200;

/// A sentence for each key that differs. Whether another policy or server allows more depends on what it is, so each is named
/// as a change that may. A server's values are left out, since its address or command can hold a secret. `None` stands for a
/// resource that is not there.
pub fn access_changes(kind: Kind, old: Option<&[u8]>, new: Option<&[u8]>) -> Vec<String> {
    let read = |body: Option<&[u8]>| serde_json::from_slice::<Map<String, Value>>(body?).ok();
    let (old, new) = match (kind, read(old), read(new)) {
        (Kind::Policy | Kind::Stop, ..) => return Vec::new(),
        (_, _, Some(new)) if new.get("revoked") == Some(&Value::Bool(true)) => return Vec::new(),
        (Kind::Grant, Some(old), None) if has_who(&old) => {
            return vec![
                "may allow more: its people pass on to the next grant that matches them".to_owned(),
            ];
        }
        (Kind::Server, None, Some(_)) => {
            return vec![
                "may allow more: each access set whose patterns match its name now covers it"
                    .to_owned(),
            ];
        }
        // A new grant with tokens has none yet that anybody knows.
        (Kind::Grant, None, Some(new)) if has_who(&new) => (Map::new(), new),
        (_, Some(old), Some(new)) => (old, new),
        _ => return Vec::new(),
    };
    let keys: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let mut all = Vec::new();
    for key in keys {
        if WITHOUT_EFFECT.contains(&key.to_lowercase().as_str()) {
            continue;
        }
        match (kind, old.get(key), new.get(key)) {
            (Kind::Server, Some(_), None) => all.push(format!("`{key}` is removed")),
            (Kind::Server, was, is) if !WITHOUT_SECRETS.contains(&key.as_str()) => {
                all.extend((was != is).then(|| format!("`{key}` changes")))
            }
            (_, was, is) => differences(key, was, is, &mut all),
        }
    }
    all.into_iter()
        .map(|what| format!("may allow more: {what}"))
        .collect()
}

/// Names the innermost parts that differ, so that a long value does not hide them.
fn differences(path: &str, old: Option<&Value>, new: Option<&Value>, all: &mut Vec<String>) {
    let text = |value: Option<&Value>| value.map_or("nothing".to_owned(), Value::to_string);
    // Compared as text, because the order of a set's patterns decides.
    if text(old) == text(new) {
        return;
    }
    let named = all.len();
    match (old, new) {
        (Some(Value::Object(old)), Some(Value::Object(new))) => {
            for key in BTreeSet::from_iter(old.keys().chain(new.keys())) {
                differences(&format!("{path}.{key}"), old.get(key), new.get(key), all);
            }
            let kept = old.keys().filter(|key| new.contains_key(*key));
            if !kept.eq(new.keys().filter(|key| old.contains_key(*key))) {
                all.push(format!("the order of `{path}` changes"));
            }
        }
        (Some(Value::Array(old)), Some(Value::Array(new))) => {
            for (verb, these, those) in [("gains", new, old), ("loses", old, new)] {
                let those = BTreeSet::from_iter(those.iter().map(Value::to_string));
                let only = these
                    .iter()
                    .map(Value::to_string)
                    .filter(|item| !those.contains(item));
                all.extend(only.map(|item| format!("`{path}` {verb} {}", shortened(&item))));
            }
            if all.len() == named {
                all.push(format!("the order of `{path}` changes"));
            }
        }
        _ => {
            let [before, after] = [old, new].map(|value| shortened(&text(value)));
            all.push(format!("`{path}` changes from {before} to {after}"));
        }
    }
}

fn shortened(text: &str) -> String {
    let cut = if text.chars().nth(VALUE_CHARS_MAX).is_some() {
        "…"
    } else {
        ""
    };
    format!("{text:.VALUE_CHARS_MAX$}{cut}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_for_people_may_allow_more_when_it_comes_and_when_it_goes() {
        let (people, tokens) = (
            Some(&br#"{"who":"everyone"}"#[..]),
            Some(&br#"{"access":"a"}"#[..]),
        );
        assert_eq!(
            access_changes(Kind::Grant, None, people),
            [r#"may allow more: `who` changes from nothing to "everyone""#]
        );
        assert!(access_changes(Kind::Grant, people, None)[0].contains("pass on to the next grant"));
        assert!(access_changes(Kind::Server, None, Some(b"{}"))[0].contains("each access set"));
        for (old, new) in [(tokens, None), (None, tokens)] {
            assert_eq!(access_changes(Kind::Grant, old, new), [""; 0]);
        }
    }

    #[test]
    fn a_changed_key_is_named_with_its_values_unless_it_is_a_servers() {
        let changes = |kind, old: &str, new: &str| {
            access_changes(kind, Some(old.as_bytes()), Some(new.as_bytes()))
        };
        assert_eq!(
            changes(
                Kind::Grant,
                r#"{"servers":{"s":"strict"},"label":"a"}"#,
                r#"{"servers":{"s":"open"},"label":"b"}"#
            ),
            [r#"may allow more: `servers.s` changes from "strict" to "open""#]
        );
        assert_eq!(
            changes(Kind::Access, r#"{"except":["x"]}"#, "{}"),
            [r#"may allow more: `except` changes from ["x"] to nothing"#]
        );
        assert_eq!(
            changes(
                Kind::Server,
                r#"{"url":"a","pin":"enforce"}"#,
                r#"{"url":"b"}"#
            ),
            [
                "may allow more: `pin` is removed",
                "may allow more: `url` changes"
            ]
        );
        assert_eq!(
            changes(
                Kind::Access,
                r#"{"except":["x","y"],"servers":{"a*":"p","*":"q"}}"#,
                r#"{"except":["y"],"servers":{"*":"q","a*":"p"}}"#
            ),
            [
                r#"may allow more: `except` loses "x""#,
                "may allow more: the order of `servers` changes"
            ]
        );
        assert_eq!(
            changes(
                Kind::Grant,
                r#"{"who":{"sub":"a"}}"#,
                r#"{"who":"everyone","revoked":true}"#
            ),
            [""; 0]
        );
    }
}
