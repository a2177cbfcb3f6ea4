//! Finds the hooks of others that can undo the work of Tollgate's.
//!
//! Nothing tells what such a hook will answer, so each counts that can run for an MCP tool.

use super::{HookSettings, claude_code, reader::items};
use crate::client_files::hooks::{HookClient, Rivalry, program_of_handler};
use regex_automata::meta::Regex;
use serde_json::Value;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct RivalHook {
    pub rivalry: Rivalry,
    pub event: &'static str,
    pub file: PathBuf,
}

impl HookSettings {
    /// Those that run in a folder, for the call of this name or else for any. `main` is the same
    /// folder in the main worktree.
    pub fn rivals(
        &mut self,
        client: HookClient,
        folder: &Path,
        main: &Path,
        call: Option<&str>,
    ) -> BTreeSet<RivalHook> {
        let files = match client {
            HookClient::ClaudeCode => {
                let mut settings = claude_code::managed_settings();
                settings.extend(claude_code::own_settings(Some(folder), Some(main)));
                claude_code::hook_files(&mut self.reader, settings, folder)
            }
            HookClient::Codex => Vec::new(),
        };
        let mut all = BTreeSet::new();
        for file in files {
            let content = self.reader.first(client.app(), vec![file.clone()]);
            // A plugin's manifest may have a list of such objects, or the content of a whole file.
            let declared = &content["hooks"];
            let objects = items(declared).chain([declared, &declared["hooks"]]);
            for &(event, rivalry) in client.habits().rival_events {
                let mut groups = objects.clone().flat_map(|own| items(&own[event]));
                if groups.any(|group| is_rival(group, rivalry, call)) {
                    all.insert(RivalHook {
                        rivalry,
                        event,
                        file: file.clone(),
                    });
                }
            }
        }
        all
    }
}

/// The client does not wait for the answer of a handler with `async`.
fn is_rival(group: &Value, rivalry: Rivalry, call: Option<&str>) -> bool {
    let can_answer = |own: &Value| {
        // `if` has a rule of permission, such as `Bash(git *)`.
        let tool_of_rule = own["if"].as_str().and_then(|rule| rule.split('(').next());
        own["async"] != true
            && program_of_handler(own).is_none()
            && tool_of_rule.is_none_or(may_match_mcp_tool)
    };
    // The matcher of a form is compared with the name of a server.
    let matcher = group["matcher"].as_str().unwrap_or_default();
    let is_matched = rivalry == Rivalry::AnswersWrap
        || may_match_mcp_tool(matcher) && call.is_none_or(|name| may_match(matcher, name));
    is_matched && items(&group["hooks"]).any(can_answer)
}

/// Only a plain list of the client's own tools surely does not. All else is a regular expression.
fn may_match_mcp_tool(matcher: &str) -> bool {
    let is_own_tool = |name: &str| {
        name.starts_with(|c: char| c.is_ascii_uppercase())
            && name.chars().all(|c| c.is_ascii_alphanumeric())
    };
    !matcher.split(['|', ',']).map(str::trim).all(is_own_tool)
}

/// A matcher may be a list of names, or use a syntax of JavaScript that is unknown here.
fn may_match(matcher: &str, name: &str) -> bool {
    matcher.split(['|', ',']).any(|own| own.trim() == name)
        || Regex::new(matcher).map_or(true, |regex| regex.is_match(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_list_of_the_clients_own_tools_is_harmless() {
        for matcher in ["", "*", ".*", "mcp__db__drop", "Bash|mcp", "Bash|"] {
            assert!(may_match_mcp_tool(matcher), "{matcher}");
        }
        for matcher in ["Bash", "Edit|Write", "Edit, Write"] {
            assert!(!may_match_mcp_tool(matcher), "{matcher}");
        }
    }

    #[test]
    fn a_matcher_counts_for_the_calls_that_it_matches_and_in_doubt() {
        let call = "mcp__db__drop";
        for matcher in ["", "*", "mcp__db__.*", "Bash, mcp__db__drop", "^(?!Bash)"] {
            assert!(may_match(matcher, call), "{matcher}");
        }
        for matcher in ["^Bash$", "Bash.*", "mcp__memory__.*"] {
            assert!(!may_match(matcher, call), "{matcher}");
        }
    }
}
