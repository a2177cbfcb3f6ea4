//! What a new document of a grant, an access set or a server changes for callers, as sentences for a dry run.

use super::plan::has_who;
use proto::control::Kind;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// Keys that give nobody access, or that `apply` keeps or only ever tightens.
const WITHOUT_EFFECT: [&str; 4] = ["label", "revoked", "token_sha256", "former_tokens"];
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
    let sentence = |key: &String| {
        // Compared as text, because the order of a set's patterns decides.
        let [before, after] = [&old, &new].map(|document| {
            document
                .get(key)
                .map_or("nothing".to_owned(), Value::to_string)
        });
        let has_effect = before != after && !WITHOUT_EFFECT.contains(&key.to_lowercase().as_str());
        has_effect.then(|| match kind {
            Kind::Server => format!("may allow more: `{key}` changes"),
            _ => format!(
                "may allow more: `{key}` changes from {} to {}",
                shortened(&before),
                shortened(&after)
            ),
        })
    };
    keys.into_iter().filter_map(sentence).collect()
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
            [r#"may allow more: `servers` changes from {"s":"strict"} to {"s":"open"}"#]
        );
        assert_eq!(
            changes(Kind::Access, r#"{"except":["x"]}"#, "{}"),
            [r#"may allow more: `except` changes from ["x"] to nothing"#]
        );
        assert_eq!(
            changes(Kind::Server, r#"{"url":"a"}"#, r#"{"url":"b"}"#),
            ["may allow more: `url` changes"]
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
