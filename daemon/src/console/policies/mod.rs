//! The policy screens: `list`, `history`, and the editor.
//!
//! The editor is one form that holds all that is not saved, so the gateway keeps nothing between its requests. `editor`
//! handles them: `fields` reads the form, `work` writes its changed rows into its text, and `page` and `row` show it
//! again. `review` shows the `diff`, and saves.

mod diff;
mod editor;
mod fields;
mod history;
mod list;
mod page;
mod review;
mod row;
mod work;

use super::Failure;
use axum::{
    Router,
    routing::{get, post},
};
use http::StatusCode;

pub(super) fn router() -> Router {
    Router::new()
        .route("/policies", get(list::show))
        .route("/policies/new", get(editor::new).post(editor::submit))
        .route("/policies/edit", get(editor::open).post(editor::submit))
        .route("/policies/history", get(history::show))
        .route("/policies/rollback", post(history::roll_back))
        .route("/policies/delete", post(list::delete))
}

/// Reads or compares documents on another thread: they can be long, and revocations run on this one. Work that
/// has begun keeps its turn although its browser leaves.
async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Failure> {
    let failed = |_| {
        Failure::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "The policy could not be read.",
        )
    };
    static TURNS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(2);
    let turn = TURNS.acquire().await;
    let in_turn = move || (work(), turn).0;
    tokio::task::spawn_blocking(in_turn).await.map_err(failed)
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
