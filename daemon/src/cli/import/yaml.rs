//! Changes the gateway's configuration, and leaves its other bytes as they are.

use super::edit::{indentation, splice};
use crate::config;
use anyhow::{Context as _, ensure};
use proto::doc::Node;
use serde_json::{Value, json};

/// Adds members or elements at the beginning of a section.
pub(super) fn add_to_section(
    text: &mut String,
    section: &str,
    exists: bool,
    new: &Value,
) -> anyhow::Result<()> {
    let heading = format!("{section}:");
    if !exists {
        *text += &format!("\n{heading}\n");
    }
    fn content(line: &str) -> &str {
        let line = line.trim_start_matches('\u{feff}');
        line.split('#').next().unwrap_or_default().trim_end()
    }
    let (mut lines, mut at) = (text.split_inclusive('\n'), 0);
    let found = lines.any(|line| {
        at += line.len();
        content(line) == heading && line.ends_with('\n')
    });
    ensure!(
        found,
        "nothing can be added to `{section}` unless `{heading}` is on a line of its own"
    );
    let first = lines.find(|line| !content(line).is_empty());
    let indent = first
        .filter(|line| line.starts_with([' ', '-']))
        .map_or("  ", indentation);
    let added: String = config::yaml(new)
        .lines()
        .map(|line| format!("{indent}{line}\n"))
        .collect();
    text.insert_str(at, &added);
    Ok(())
}

/// The text with other names in the place of these values, which are names or `null`.
pub(super) fn rename(text: &str, names: &[(&Node, &str)]) -> anyhow::Result<String> {
    let mark = text.len() - text.trim_start_matches('\u{feff}').len();
    let ends = text.match_indices('\n').map(|(at, _)| at + 1);
    let lines: Vec<usize> = [mark].into_iter().chain(ends).collect();
    let range = |node: &Node| {
        let line = *lines.get((node.at.line as usize).checked_sub(1)?)?;
        let column = (node.at.column as usize).checked_sub(1)?;
        let start = line + text[line..].char_indices().nth(column)?.0;
        let old = node.as_str().unwrap_or("null");
        let forms = [old.to_owned(), format!("\"{old}\""), format!("'{old}'")];
        let form = forms.iter().find(|form| text[start..].starts_with(*form))?;
        Some(start..start + form.len())
    };
    let mut edits = Vec::new();
    for (node, name) in names {
        let range = range(node)
            .with_context(|| format!("{}: write the name of the policy there yourself", node.at))?;
        edits.push((range, config::yaml(&json!(name)).trim_end().to_owned()));
    }
    Ok(splice(text, edits))
}

/// The text with one more member below each of these values of `id`. A mapping that is written on
/// one line stays as it is.
pub(super) fn add_below_ids(text: &str, nodes: &[&Node], key: &str, value: &str) -> String {
    let member = config::yaml(&json!({ key: value }));
    let mut changed = String::new();
    for (number, line) in (1..).zip(text.split_inclusive('\n')) {
        changed += line;
        let indent = line.len() - line.trim_start_matches([' ', '-']).len();
        let is_plain = line[indent..].starts_with("id:") && line.ends_with('\n');
        if is_plain && nodes.iter().any(|node| node.at.line == number) {
            let end = if line.ends_with("\r\n") { "\r\n" } else { "\n" };
            changed += &format!("{}{}{end}", " ".repeat(indent), member.trim_end());
        }
    }
    changed
}
