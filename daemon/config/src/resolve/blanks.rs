//! Keys that bound something and have no value, as a template with an unset variable leaves them.
//! Read as not written, each would lift its bound without a word.

use super::Resolver;
use crate::keys::{ConfigKey, KeyProperty};
use daemon_base::view::DefinedIn;
use proto::doc::{Entry, Node, ProblemKind, Severity, Value};

/// Most documents have no blank, and so do without the tree of keys.
type Place = fn() -> &'static ConfigKey;

impl Resolver<'_> {
    /// Reports the blank bounds of a node, which is the value of the key that `place` returns.
    ///
    /// A document of the cluster may have been stored by an earlier release, and must stay active.
    /// It gets warnings, for which a new document is refused before it is stored.
    pub(super) fn blank_bounds(&mut self, node: &Node, place: Place) {
        let severity = match self.origin {
            DefinedIn::File => Severity::Error,
            DefinedIn::Cluster => Severity::Warning,
        };
        self.with_kind(ProblemKind::VoidRule, |resolver| {
            for entry in blanks(node, place) {
                let message = format!(
                    "`{}` has no value, so it counts as not written: give it one, or remove the key",
                    entry.key
                );
                resolver.add(severity, entry.key_at, message);
            }
        });
    }
}

fn blanks(node: &Node, place: Place) -> Vec<&Entry> {
    let mut found = Vec::new();
    collect(node, place, &mut Vec::new(), &mut found);
    found
}

fn collect<'n>(node: &'n Node, place: Place, path: &mut Vec<&'n str>, found: &mut Vec<&'n Entry>) {
    if let Value::List(items) = &node.value {
        for item in items {
            collect(item, place, path, found);
        }
    }
    for entry in node.entries() {
        path.push(&entry.key);
        let key = || path.iter().copied().fold(place(), ConfigKey::child);
        if entry.value.value == Value::Null && key().has(KeyProperty::NeverBlank) {
            found.push(entry);
        }
        collect(&entry.value, place, path, found);
        path.pop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(text: &str, place: Place) -> Vec<String> {
        let node = proto::doc::parse(text).unwrap();
        let found = blanks(&node, place).into_iter();
        found.map(|entry| entry.key.clone()).collect()
    }

    #[test]
    fn a_blank_bound_is_found_through_lists_and_names() {
        assert_eq!(keys("auth: { clients: }", ConfigKey::root), ["clients"]);
        assert_eq!(
            keys("auth: [{}, { clients: null }]", ConfigKey::root),
            ["clients"]
        );
        assert_eq!(
            keys("servers: { a: {}, b: { pin: } }", ConfigKey::root),
            ["pin"]
        );
        assert_eq!(
            keys("[{ budget: { max: , per_person: 1 } }]", ConfigKey::grant),
            ["max"]
        );
        assert_eq!(keys("prices:", ConfigKey::server), ["prices"]);
    }

    #[test]
    fn a_name_or_another_key_may_be_blank() {
        let grant = "{ label: , servers: { expires: , max: } }";
        assert!(keys(grant, ConfigKey::grant).is_empty());
        assert!(keys("oauth_params: { state: }", ConfigKey::server).is_empty());
    }
}
