//! Undoes a client's spelling of names. Clients write `_` for the characters that a model's API
//! rejects, so a rule for `delete-file` must be found for a call of `delete_file`.

use anyhow::Context as _;
use daemon_config::client_files::hooks::HookClient;
use proto::policy::{Glob, Loaded};
use std::collections::BTreeSet;

/// What stands between the names of a server and its tool.
const SEPARATOR: &str = "__";
const CODEX_HASH_DIGITS: usize = 12;

pub(super) fn spelled(client: HookClient, name: &str) -> String {
    let kept = client.habits().kept_in_names;
    let stays = |c: char| c.is_ascii_alphanumeric() || kept.contains(c);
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
fn tool_at<'n>(client: HookClient, server: &str, name: &'n str) -> Option<&'n str> {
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

/// The name or the glob of a rule.
pub(super) struct Pattern<'a> {
    pub text: &'a str,
    hides: bool,
}

pub(super) fn patterns(policies: &[Loaded]) -> impl Iterator<Item = Pattern<'_>> {
    policies.iter().flat_map(|own| {
        let policy = &own.policy;
        let hidden = policy.hide.iter().map(|own| (&*own.name, true));
        let rated = policy.risks.iter().map(|own| (&*own.name, false));
        let ruled = policy.tools.iter().map(|own| (&*own.name, false));
        let all = hidden.chain(rated).chain(ruled);
        all.map(|(text, hides)| Pattern { text, hides })
    })
}

/// A tool as its client reports it.
pub(super) struct ReportedTool<'a> {
    pub client: HookClient,
    pub server: &'a str,
    pub name: &'a str,
}

/// Whether a rule would apply to the next call of a tool that the hook has recorded by this name.
pub(super) fn can_mean(client: HookClient, server: &str, recorded: &str, rule: &str) -> bool {
    let name = &spelled(client, recorded);
    let tool = ReportedTool {
        client,
        server,
        name,
    };
    let mut readings = tool.readings().into_iter();
    readings.any(|reading| tool.as_in_pattern(&reading, rule).is_some())
}

impl ReportedTool<'_> {
    fn is_of_connector(&self) -> bool {
        self.client.habits().server_of_connectors == Some(self.server)
    }

    /// What its server may call it, in the client's spelling, the likeliest first. A connector's
    /// `mail_send` is reported as `mail__send`, and rules may have been written for either. So is a
    /// tool of that connector that is just called `send`.
    fn readings(&self) -> Vec<String> {
        match self.name.to_ascii_lowercase().split_once(SEPARATOR) {
            Some((connector, tool)) if self.is_of_connector() => vec![
                format!("{connector}_{tool}"),
                format!("{connector}{SEPARATOR}{tool}"),
                tool.to_owned(),
            ],
            _ => vec![self.name.to_owned()],
        }
    }

    /// Spells its name so that it matches every pattern which it can mean. The first of the
    /// `preferred` names that does so is taken.
    pub(super) fn name_under<'p>(
        &self,
        patterns: impl Iterator<Item = Pattern<'p>>,
        preferred: impl IntoIterator<Item = &'p str>,
    ) -> anyhow::Result<String> {
        let readings = self.readings();
        let mut names = readings.clone();
        let mut meant = BTreeSet::new();
        for Pattern { text, hides } in patterns {
            // A glob that allows must not reach the tools of all connectors by their bare names.
            let count = if hides || !Glob::is_glob(text) { 3 } else { 2 };
            for (reading, name) in readings.iter().zip(&mut names).take(count) {
                if let Some(own) = self.as_in_pattern(reading, text) {
                    let all = reading.chars().zip(name.chars()).zip(own.chars());
                    *name = all
                        .map(|((plain, known), new)| if known == plain { new } else { known })
                        .collect();
                    meant.insert(text);
                }
            }
        }
        let mut all = preferred.into_iter().map(str::to_owned).chain(names);
        let found = all.find(|name| meant.iter().all(|own| Glob::new(own).matches(name)));
        found.with_context(|| {
            format!(
                "its client calls the tool `{}`, which the policy spells in several ways ({}): keep only one",
                self.name,
                meant.into_iter().collect::<Vec<_>>().join(", ")
            )
        })
    }

    /// A reading with the pattern's own characters, if it matches the spelled pattern.
    fn as_in_pattern(&self, reading: &str, pattern: &str) -> Option<String> {
        let last = pattern.matches('*').count();
        let mut name = String::new();
        let mut rest = reading;
        for (index, piece) in pattern.split('*').enumerate() {
            let mut wanted = spelled(self.client, piece);
            if self.is_of_connector() {
                wanted.make_ascii_lowercase();
            }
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
}

#[cfg(test)]
mod tests {
    use super::*;
    use HookClient::{ClaudeCode, Codex};

    fn name_under(client: HookClient, server: &str, name: &str, rules: &[&str]) -> Option<String> {
        let tool = ReportedTool {
            client,
            server,
            name,
        };
        let patterns = rules.iter().map(|&text| Pattern { text, hides: false });
        tool.name_under(patterns, []).ok()
    }

    #[test]
    fn a_connectors_tool_has_the_name_that_its_server_gives_it() {
        let of = |rules| name_under(Codex, "codex_apps", "my_mail__send_all", rules);
        assert_eq!(of(&[]).unwrap(), "my_mail_send_all");
        assert_eq!(of(&["My Mail.send_*"]).unwrap(), "My Mail.send_all");
        assert_eq!(of(&["my_mail__*", "*_all"]).unwrap(), "my_mail__send_all");
        assert_eq!(of(&["my_mail__*", "my_mail_send_all"]), None);
        assert_eq!(of(&["send-all"]).unwrap(), "send-all");
        assert_eq!(of(&["send_*"]).unwrap(), "my_mail_send_all");
        assert_eq!(name_under(Codex, "db", "a__b", &["a_b"]).unwrap(), "a__b");
    }

    #[test]
    fn a_tool_gets_the_spelling_of_the_rules_that_can_mean_it() {
        let of = |client, name, patterns: &[&'static str]| name_under(client, "db", name, patterns);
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
