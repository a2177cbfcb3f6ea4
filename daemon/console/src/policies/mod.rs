//! The policy screens: `list`, `history`, and the editor.
//!
//! The editor is one form that holds all that is not saved, so the gateway keeps nothing between its requests. `editor`
//! handles them: `fields` reads the form, `work` writes its changed rows into its text, and `page` and `row` show it
//! again. `review` shows the `diff`, and saves. `sections` shows `all_tools`, resources and prompts, and `settings` the keys
//! of a row that have one field. `buttons` and `drafts` act on a click.

mod buttons;
pub(super) mod diff;
mod drafts;
mod editor;
mod fields;
mod history;
mod list;
mod page;
mod postures;
mod review;
mod row;
mod sections;
mod settings;
mod typed;
mod work;

use super::aside;
use axum::{
    Router,
    routing::{get, post},
};

pub(super) fn router() -> Router {
    Router::new()
        .route("/policies", get(list::show))
        .route("/policies/new", get(editor::new).post(editor::submit))
        .route("/policies/edit", get(editor::open).post(editor::submit))
        .route("/policies/history", get(history::show))
        .route("/policies/rollback", post(history::roll_back))
        .route("/policies/delete", post(list::delete))
}

/// The tool or pattern that a rule's JSON Pointer leads through.
fn tool_of(rule: &str) -> Option<String> {
    let token = rule.strip_prefix("/tools/")?.split('/').next()?;
    Some(token.replace("~1", "/").replace("~0", "~"))
}

/// The beginning of a stranger's text, on one line.
fn brief(text: &str, chars: usize) -> String {
    let words = text
        .split_whitespace()
        .flat_map(|word| word.chars().chain([' ']));
    let start: String = words.take(chars + 1).collect();
    let start = start.trim_end();
    let more = if start.chars().count() >= chars {
        "…"
    } else {
        ""
    };
    format!("{}{more}", super::ui::text(start))
}
