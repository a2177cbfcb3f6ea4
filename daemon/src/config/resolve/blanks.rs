//! Keys that bound something and have no value, as a template with an unset variable leaves them.
//! Read as not written, each would lift its bound without a word.

use super::Resolver;
use crate::view::DefinedIn;
use proto::doc::{Entry, Node, ProblemKind, Severity, Value};

/// Where a grant is in a configuration.
pub(super) const GRANT: &str = "grants/";
/// Where a server is in a configuration.
pub(super) const SERVER: &str = "servers/*/";

/// Paths in a configuration. They pass through lists, and `*` stands for any name.
const BOUNDS: &[&str] = &[
    "admin/tcp/tls",
    "admin/tcp/tls/client_ca",
    "admin/tcp/tls/client_ca_role",
    "approvals/notify/events",
    "audit/sink/file/retain",
    "auth/clients",
    "cluster/commands_from_cluster",
    "cluster/when_silent",
    "endpoints/*/servers",
    "grants/budget/max",
    "grants/budget/per_person",
    "grants/budget/window",
    "grants/expires",
    "grants/extends",
    "grants/hold_max",
    "listeners/serve",
    "listeners/tls",
    "listeners/tls/client_ca",
    "scanners/*/objects_to",
    "servers/*/calls",
    "servers/*/cpu",
    "servers/*/memory",
    "servers/*/pin",
    "servers/*/prices",
    "servers/*/processes_max",
    "servers/*/state",
    "servers/*/timeout",
];

impl Resolver<'_> {
    /// Reports the blank bounds of a node that is at `place` in a configuration.
    ///
    /// A document of the cluster may have been stored by an earlier release, and must stay active.
    /// It gets warnings, for which a new document is refused before it is stored.
    pub(super) fn blank_bounds(&mut self, node: &Node, place: &str) {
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

fn blanks<'n>(node: &'n Node, place: &str) -> Vec<&'n Entry> {
    let mut found = Vec::new();
    for path in BOUNDS.iter().filter_map(|path| path.strip_prefix(place)) {
        collect(node, path, &mut found);
    }
    found
}

fn collect<'n>(node: &'n Node, path: &str, found: &mut Vec<&'n Entry>) {
    if let Value::List(items) = &node.value {
        return items.iter().for_each(|item| collect(item, path, found));
    }
    let (key, rest) = path.split_once('/').unwrap_or((path, ""));
    let entries = node.entries().iter();
    for entry in entries.filter(|entry| key == "*" || entry.key == key) {
        if !rest.is_empty() {
            collect(&entry.value, rest, found);
        } else if entry.value.value == Value::Null {
            found.push(entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(text: &str, place: &str) -> Vec<String> {
        let node = proto::doc::parse(text).unwrap();
        let found = blanks(&node, place).into_iter();
        found.map(|entry| entry.key.clone()).collect()
    }

    #[test]
    fn a_blank_bound_is_found_through_lists_and_names() {
        assert_eq!(keys("auth: { clients: }", ""), ["clients"]);
        assert_eq!(keys("auth: [{}, { clients: null }]", ""), ["clients"]);
        assert_eq!(keys("servers: { a: {}, b: { pin: } }", ""), ["pin"]);
        assert_eq!(
            keys("[{ budget: { max: , per_person: 1 } }]", GRANT),
            ["max"]
        );
        assert_eq!(keys("prices:", SERVER), ["prices"]);
    }

    #[test]
    fn a_name_or_another_key_may_be_blank() {
        let grant = "{ label: , servers: { expires: , max: } }";
        assert!(keys(grant, GRANT).is_empty());
        assert!(keys("oauth_params: { state: }", SERVER).is_empty());
    }
}
