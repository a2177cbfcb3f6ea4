//! MCP's names: the versions, the keys of `_meta`, and the closed table of methods that a client may send in each
//! version (its `schema.ts`: `ClientRequest`, `ClientNotification`; the tasks extension, SEP-2663;
//! the Skills extension, SEP-2640).
//!
//! The scanner and the rules in [`crate::mcp`] both need them, so they are below both; `mcp` exports them.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    Request,
    Notification,
}

use Sent::{Notification, Request};

/// All versions that a peer may have negotiated, oldest first. They can be compared as text.
pub const VERSIONS: &[&str] = &[V1, V2, V3, V4, V5];

/// The versions of the modern era, newest first.
pub const MODERN: &[&str] = &[V5];
/// The versions of the legacy era over streamable HTTP, newest first.
pub const LEGACY: &[&str] = &[V4, V3, V2];

/// The key of `_meta` whose presence makes a request modern.
pub const META_VERSION: &str = "io.modelcontextprotocol/protocolVersion";
/// The key of `_meta` that every modern request must have beside it.
pub const META_CAPABILITIES: &str = "io.modelcontextprotocol/clientCapabilities";

/// The methods of the Skills extension.
pub const SKILLS_LIST: &str = "skills/list";
pub const SKILLS_GET: &str = "skills/get";
pub const DIRECTORY_READ: &str = "resources/directory/read";

const V1: &str = "2024-11-05";
const V2: &str = "2025-03-26";
const V3: &str = "2025-06-18";
const V4: &str = "2025-11-25";
const V5: &str = "2026-07-28";

/// Method, how it is sent, the first and the last version that has it.
const TABLE: &[(&str, Sent, &str, &str)] = &[
    // First, because nearly every search is for it.
    ("tools/call", Request, V1, V5),
    ("completion/complete", Request, V1, V5),
    ("initialize", Request, V1, V4),
    ("logging/setLevel", Request, V1, V4),
    ("ping", Request, V1, V4),
    ("prompts/get", Request, V1, V5),
    ("prompts/list", Request, V1, V5),
    ("resources/list", Request, V1, V5),
    ("resources/read", Request, V1, V5),
    ("resources/subscribe", Request, V1, V4),
    ("resources/templates/list", Request, V1, V5),
    ("resources/unsubscribe", Request, V1, V4),
    ("server/discover", Request, V5, V5),
    ("subscriptions/listen", Request, V5, V5),
    // Tasks are a part of 2025-11-25, and an extension since 2026-07-28.
    ("tasks/cancel", Request, V4, V5),
    ("tasks/get", Request, V4, V5),
    ("tasks/list", Request, V4, V4),
    ("tasks/result", Request, V4, V4),
    ("tasks/update", Request, V5, V5),
    ("tools/list", Request, V1, V5),
    // Skills are specified for 2026-07-28, but servers also offer them in sessions.
    (SKILLS_LIST, Request, V1, V5),
    (SKILLS_GET, Request, V1, V5),
    (DIRECTORY_READ, Request, V1, V5),
    ("notifications/cancelled", Notification, V1, V5),
    ("notifications/initialized", Notification, V1, V4),
    ("notifications/progress", Notification, V1, V4),
    ("notifications/roots/list_changed", Notification, V1, V4),
    ("notifications/tasks/status", Notification, V4, V4),
];

/// Whether a client may send this method in this version. Unknown versions have no methods.
pub fn knows_method(version: &str, method: &str) -> bool {
    VERSIONS.contains(&version)
        && TABLE
            .iter()
            .any(|&(name, _, first, last)| name == method && (first..=last).contains(&version))
}

/// The method for resources that tells what this method of the Skills extension does.
pub fn same_for_resources(method: &str) -> Option<&'static str> {
    match method {
        SKILLS_LIST | DIRECTORY_READ => Some("resources/list"),
        SKILLS_GET => Some("resources/read"),
        _ => None,
    }
}

/// Whether the method is a request or a notification; `None` if no version has it.
pub fn sent_as(method: &str) -> Option<Sent> {
    let row = TABLE.iter().find(|row| row.0 == method)?;
    Some(row.1)
}

/// The table's own copy of a method's name, if any version has it.
pub fn known_method(method: &str) -> Option<&'static str> {
    let row = TABLE.iter().find(|row| row.0 == method)?;
    Some(row.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_version_knows_its_methods_alone() {
        for (version, method, known) in [
            ("2025-03-26", "initialize", true),
            ("2026-07-28", "initialize", false),
            ("2026-07-28", "server/discover", true),
            ("2025-11-25", "server/discover", false),
            ("2025-06-18", "tasks/get", false),
            ("2025-11-25", "tasks/result", true),
            ("2026-07-28", "tasks/result", false),
            ("2026-07-28", "tasks/update", true),
            ("2026-07-28", "ping", false),
            ("2024-11-05", "tools/call", true),
            ("2025-11-25", "tools/Call", false),
            ("2025-11-25", "sampling/createMessage", false),
            ("2025-12-01", "tools/call", false),
            ("", "tools/call", false),
        ] {
            assert_eq!(knows_method(version, method), known, "{version} {method}");
        }
        for version in VERSIONS {
            assert!(knows_method(version, "tools/call") && knows_method(version, "tools/list"));
        }
    }

    #[test]
    fn a_methods_name_tells_how_it_is_sent() {
        for &(name, sent, first, last) in TABLE {
            assert_eq!(
                name.starts_with("notifications/"),
                sent == Notification,
                "{name}"
            );
            assert!(first <= last && VERSIONS.contains(&first) && VERSIONS.contains(&last));
            assert_eq!(
                TABLE.iter().filter(|row| row.0 == name).count(),
                1,
                "{name}"
            );
        }
    }
}
