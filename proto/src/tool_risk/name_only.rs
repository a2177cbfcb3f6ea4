//! Doubts more of a definition that was made up from a call, and so has only names.
//!
//! No description can warn of harm there. The mark adds a doubt and changes nothing else, so a
//! server that sends it gains nothing.

use super::{Signs, ToolClass::*, ToolDefinition, arguments::Argument, table::Estimate};

/// With this key in `_meta` set to true, a definition has only the name of its tool, and the names
/// and types of one call's arguments.
pub const NAME_ONLY: &str = "tollgate/name-only";

/// From this chance of harm on, a read that no plain verb shows is not believed.
const HARMS_FROM_PERMILLE: i32 = 50;

impl ToolDefinition {
    pub(super) fn is_name_only(&self) -> bool {
        self.meta[NAME_ONLY] == true
    }
}

impl Signs<'_> {
    /// Whether the names alone show that a tool only reads. The name of an edit does not say what
    /// it edits: `update_project` may rename a board, or change what runs in production.
    pub(super) fn only_reads_by_names(&self, estimate: &Estimate) -> bool {
        let selects_any_action = |own: &Argument| own.is_selector() && own.takes_any_text;
        if self.arguments.iter().any(selects_any_action) || self.class() != Read {
            return false;
        }
        // A single noun, such as `storage`, names a service and not what is done to it.
        self.class_by_words() == Some(Read)
            || self.name.0.len() > 1 && estimate.harms_permille < HARMS_FROM_PERMILLE
    }
}

#[cfg(test)]
mod tests {
    use super::{super::Guess, *};
    use crate::policy::Posture;
    use serde_json::json;

    fn guesses(name: &str, argument: &str, hints: &serde_json::Value) -> [Guess; 2] {
        [false, true].map(|is_marked| {
            let definition = json!({
                "name": name,
                "inputSchema": { "properties": { argument: { "type": "string" } } },
                "annotations": hints,
                "_meta": { NAME_ONLY: is_marked },
            });
            Guess::of(&serde_json::from_value(definition).unwrap())
        })
    }

    #[test]
    fn what_names_do_not_show_to_read_is_in_doubt() {
        for (name, argument, is_doubted) in [
            ("list_issues", "repo", false),
            ("search", "text", false),
            ("write_file", "path", true),
            ("update_page", "id", true),
            ("git_log", "repo_path", true),
            ("storage", "intent", true),
            ("exchange_currency", "to", true),
            ("get_events", "action", true),
        ] {
            let [plain, marked] = guesses(name, argument, &json!({}));
            assert!(!Posture::Ask.restricts(plain.risk().worst()), "{name}");
            assert_eq!(marked.is_not_sure(), is_doubted, "{name}");
        }
    }

    #[test]
    fn the_mark_never_loosens_a_guess() {
        let names =
            "get list_keys delete_note update_note storage call_tool frobnicate pay send_mail";
        for name in names.split(' ') {
            for argument in ["id", "action", "command", "url", "sql"] {
                for hint in ["title", "readOnlyHint", "destructiveHint"] {
                    let [plain, marked] = guesses(name, argument, &json!({ hint: true }));
                    assert_eq!((plain.class, plain.settled), (marked.class, marked.settled));
                    assert!(plain.doubt.is_none() || plain.doubt == marked.doubt);
                    assert!(plain.is_doubted_by_hint_alone || !marked.is_doubted_by_hint_alone);
                }
            }
        }
    }
}
