//! What a new document of a grant, an access set or a server changes for callers, as sentences for a dry run.

use super::changes::{of_stored_document, sentences};
use proto_ledger::control::Kind;

/// A sentence for each key that differs, without values that can be secrets. `None` stands for a
/// resource that is not there.
pub fn access_changes(kind: Kind, old: Option<&[u8]>, new: Option<&[u8]>) -> Vec<String> {
    sentences(&of_stored_document(kind, old, new), usize::MAX)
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
