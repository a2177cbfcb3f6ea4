//! The difference between two texts.

use crate::ui::{self, words};
use daemon_config::policy_form::with_line_feeds;
use maud::{Markup, html};
use similar::{ChangeTag, TextDiff};
use std::{collections::BTreeSet, time::Duration};

/// After this time a comparison settles for a coarser answer.
const COMPARE_WAIT: Duration = Duration::from_millis(250);
/// Most lines that are shown, and the unchanged ones around a change.
const LINES_MAX: usize = 400;
const CONTEXT: usize = 3;

fn compare<'t>(old: &'t str, new: &'t str) -> TextDiff<'t, 't, str> {
    TextDiff::configure()
        .timeout(COMPARE_WAIT)
        .diff_lines(old, new)
}

/// The numbers of the lines that the new text has gained.
pub(super) fn new_lines(old: &str, new: &str) -> BTreeSet<usize> {
    let diff = compare(old, new);
    let gained = diff
        .iter_all_changes()
        .filter(|line| line.tag() == ChangeTag::Insert);
    gained
        .filter_map(|line| Some(line.new_index()? + 1))
        .collect()
}

pub(crate) fn show(old: &str, new: &str) -> Markup {
    let [old, new] = [old, new].map(with_line_feeds);
    let diff = compare(&old, &new);
    // Each line, and whether lines are left out before it.
    let mut lines = Vec::new();
    for (at, group) in diff.grouped_ops(CONTEXT).iter().enumerate() {
        let changes = group
            .iter()
            .flat_map(|op| diff.iter_changes(op))
            .enumerate();
        lines.extend(changes.map(|(index, line)| (line, at > 0 && index == 0)));
    }
    html! {
        div.diff {
            @for (line, is_apart) in lines.iter().take(LINES_MAX) {
                @let text = line.value().trim_end_matches('\n').replace('\t', "  ");
                @let number = html! { i { @if let Some(at) = line.new_index() { (at + 1) } } };
                @if *is_apart { hr; }
                @match line.tag() {
                    ChangeTag::Equal => { div { (number) b {} (ui::text(&text)) } }
                    ChangeTag::Insert => { ins { (number) b { "+" } (ui::text(&text)) } }
                    ChangeTag::Delete => { del { (number) b { "−" } (ui::text(&text)) } }
                }
            }
        }
        @if lines.len() > LINES_MAX { (ui::nothing(&format!("And {}.", words::counted(lines.len() - LINES_MAX, "more line")))) }
    }
}
