//! Claude Code saves a large or binary result to a file before its hook runs, and then reports only
//! a text that names this file. The agent is told to read it, so the masks must reach it.

use super::{INPUT_BYTES_MAX, report::Report};
use anyhow::{Context as _, ensure};
use daemon_core::front::wrap::hook::{ResultRules, screen};
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs};

const FOLDER: &str = "/tool-results/";

/// Screens the files that a result names, in their places. Returns the notes for the agent.
pub(super) fn screen_files(
    report: &Report<'_>,
    rules: &ResultRules<'_>,
    result: &str,
) -> anyhow::Result<Vec<Value>> {
    let mut notes = Vec::new();
    if !rules.screens() {
        return Ok(notes);
    }
    // The text may be a server's, so only files of this session are changed.
    let folder = format!("{}{FOLDER}", report.id.session);
    let names = names_behind(&folder, result);
    ensure!(
        !names_file_of_other_session(report, result),
        "its client has saved it outside this session's folder: ask for a smaller result"
    );
    for name in names {
        let unreadable = "its client has saved it to a file that cannot be read";
        let transcript = report.transcript.as_ref().context(unreadable)?;
        let path = transcript.with_file_name(&folder).join(name);
        let bytes = path.metadata().context(unreadable)?.len();
        ensure!(
            bytes <= INPUT_BYTES_MAX as u64,
            "it has more than {INPUT_BYTES_MAX} bytes"
        );
        // Masks do not open binary files under `wrap` either.
        let Ok(text) = String::from_utf8(fs::read(&path).context(unreadable)?) else {
            continue;
        };
        let saved = json!({ "content": [{ "type": "text", "text": text }] }).to_string();
        if let Some(screened) = screen(rules, &saved)? {
            let mut blocks = screened["content"].as_array().into_iter().flatten();
            let text = blocks.next().and_then(|own| own["text"].as_str());
            fs::write(&path, text.unwrap_or_default())
                .context("its client has saved it to a file that cannot be changed")?;
            notes.extend(blocks.cloned());
        }
    }
    Ok(notes)
}

/// A client that keeps no transcript saves results under another id than it reports. Any other text
/// that looks like such a path is a server's.
fn names_file_of_other_session(report: &Report<'_>, result: &str) -> bool {
    let projects = report.client.settings().with_file_name("projects");
    let mut places = result.match_indices(FOLDER).filter_map(|(at, _)| {
        let mut above = result[..at].rsplit('/');
        let session = above.next().filter(|own| *own != report.id.session)?;
        let folder = projects.join(above.next()?).join(session);
        Some((
            folder.join(FOLDER.trim_matches('/')),
            first_name(&result[at + FOLDER.len()..])?,
        ))
    });
    places.any(|(folder, name)| folder.join(name).is_file())
}

fn names_behind<'t>(folder: &str, text: &'t str) -> BTreeSet<&'t str> {
    text.split(folder).skip(1).filter_map(first_name).collect()
}

/// The name of a saved result, if the text begins with one.
fn first_name(text: &str) -> Option<&str> {
    let is_of_name = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let name = text.split(|c| !is_of_name(c)).next()?;
    name.starts_with("mcp-").then(|| name.trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_ends_before_its_sentence_and_never_leaves_its_folder() {
        let text =
            r"Saved to /s/r/mcp-a_1.txt.\nRead s/r/mcp-a_1.txt, s/r/../key or s/r/mcp-b/../c";
        assert!(
            names_behind("s/r/", text)
                .into_iter()
                .eq(["mcp-a_1.txt", "mcp-b"])
        );
    }
}
