//! Undoes a client's spelling of names. Clients write `_` for the characters that a model's API
//! rejects, so a rule for `delete-file` must be found for a call of `delete_file`.

use crate::client_files::hooks::HookClient;
use anyhow::ensure;
use proto::policy::{Glob, Loaded};

/// What stands between the names of a server and its tool.
const SEPARATOR: &str = "__";
const CODEX_HASH_DIGITS: usize = 12;

pub(super) fn spelled(client: HookClient, name: &str) -> String {
    let stays = |c: char| c.is_ascii_alphanumeric() || c == '-' && client == HookClient::ClaudeCode;
    name.replace(|c| !stays(c), "_")
}

/// Claude Code calls a plugin's server `plugin:PLUGIN:SERVER`, and others know only the last part.
pub(in crate::protect) fn within_plugin(name: &str) -> Option<&str> {
    name.splitn(3, ':').nth(2)
}

/// Codex ends a name in this way if it is too long, or is spelled like another.
pub(super) fn ends_with_hash(name: &str) -> bool {
    name.rsplit_once('_').is_some_and(|(_, end)| {
        end.len() == CODEX_HASH_DIGITS && end.bytes().all(|own| own.is_ascii_hexdigit())
    })
}

/// The tool in a reported name, if that can be of this server.
pub(super) fn tool_at<'n>(client: HookClient, server: &str, name: &'n str) -> Option<&'n str> {
    name.strip_prefix(&spelled(client, server))?
        .strip_prefix(SEPARATOR)
}

/// Splits a reported name into its server and its tool. Of the `known` servers that it can mean,
/// the first of the longest counts.
pub(super) fn split<'a>(
    client: HookClient,
    name: &'a str,
    known: impl DoubleEndedIterator<Item = &'a str>,
) -> Option<(&'a str, &'a str)> {
    let fitting = known
        .rev()
        .filter_map(|server| Some((server, tool_at(client, server, name)?)));
    let found = fitting.max_by_key(|(server, _)| server.len());
    let parts = found.or_else(|| name.split_once(SEPARATOR));
    parts.filter(|(server, tool)| !server.is_empty() && !tool.is_empty())
}

/// The name under which these policies know a reported tool.
pub(super) fn of_tool(
    client: HookClient,
    reported: &str,
    policies: &[Loaded],
) -> anyhow::Result<String> {
    let patterns = policies.iter().flat_map(|own| {
        let policy = &own.policy;
        let hidden = policy.hide.iter().map(|own| &*own.name);
        let rated = policy.risks.iter().map(|own| &*own.name);
        hidden
            .chain(rated)
            .chain(policy.tools.iter().map(|own| &*own.name))
    });
    as_in_patterns(client, reported, patterns)
}

/// Spells a name so that it matches every pattern which it can mean.
fn as_in_patterns<'p>(
    client: HookClient,
    reported: &str,
    patterns: impl Iterator<Item = &'p str>,
) -> anyhow::Result<String> {
    let mut name = reported.to_owned();
    let mut meant = Vec::new();
    for pattern in patterns {
        if let Some(own) = as_in_pattern(client, reported, pattern) {
            let both = name.chars().zip(own.chars());
            name = both
                .map(|(known, new)| if known == '_' { new } else { known })
                .collect();
            meant.push(pattern);
        }
    }
    ensure!(
        meant
            .iter()
            .all(|pattern| Glob::new(pattern).matches(&name)),
        "its client calls the tool `{reported}`, which the policy spells in several ways ({}): keep only one",
        meant.join(", ")
    );
    Ok(name)
}

/// The reported name with the pattern's own characters, if it matches the spelled pattern.
fn as_in_pattern(client: HookClient, reported: &str, pattern: &str) -> Option<String> {
    let last = pattern.matches('*').count();
    let mut name = String::new();
    let mut rest = reported;
    for (index, piece) in pattern.split('*').enumerate() {
        let wanted = spelled(client, piece);
        let (skipped, after) = if index == 0 {
            ("", rest.strip_prefix(&wanted)?)
        } else if index == last {
            (rest.strip_suffix(&wanted)?, "")
        } else {
            rest.split_once(&wanted)?
        };
        name.extend([skipped, piece]);
        rest = after;
    }
    rest.is_empty().then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use HookClient::{ClaudeCode, Codex};

    #[test]
    fn a_tool_gets_the_spelling_of_the_rules_that_can_mean_it() {
        let of = |client, name, patterns: &[&'static str]| {
            as_in_patterns(client, name, patterns.iter().copied()).ok()
        };
        assert_eq!(
            of(
                Codex,
                "repo_delete_file",
                &["repo.*", "*-file", "*", "other"]
            )
            .unwrap(),
            "repo.delete-file"
        );
        assert_eq!(of(Codex, "a_b_c", &["*-b.*"]).unwrap(), "a-b.c");
        assert_eq!(of(Codex, "l_schen", &["löschen"]).unwrap(), "löschen");
        assert_eq!(
            of(ClaudeCode, "delete_file", &["delete-file"]).unwrap(),
            "delete_file"
        );
        assert_eq!(of(Codex, "delete_file", &["delete-*", "delete_file"]), None);
    }

    #[test]
    fn a_known_server_may_have_the_separator_in_its_name() {
        let of = |name, known: &[&'static str]| split(Codex, name, known.iter().copied());
        assert_eq!(
            of("my__db__drop", &["my", "my--db"]),
            Some(("my--db", "drop"))
        );
        assert_eq!(
            of("my_db__drop__all", &["my-db", "my.db"]),
            Some(("my-db", "drop__all"))
        );
        assert_eq!(of("till__drop", &[]), Some(("till", "drop")));
        assert_eq!(of("till", &[]), None);
    }
}
