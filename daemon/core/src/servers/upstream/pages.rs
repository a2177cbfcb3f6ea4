//! Follows the cursors of a list, also those of a server that ends it oddly.

use crate::base::hash::fingerprint;
use serde_json::{Value, json};
use std::collections::HashSet;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

/// Most pages of a list.
pub const PAGES_MAX: usize = 4_096;

/// The list has more than [`PAGES_MAX`] pages.
pub struct TooManyPages;

#[derive(Default)]
pub struct Pages {
    /// The hashes of the cursors that were followed.
    followed: HashSet<String>,
    is_cursor_empty: bool,
}

impl Pages {
    /// The parameters of the request for the next page. A cursor that comes again ends the list.
    pub fn next(&mut self, cursor: Option<String>) -> Result<Option<Value>, TooManyPages> {
        let Some(cursor) = cursor.filter(|cursor| self.followed.insert(fingerprint(cursor))) else {
            return Ok(None);
        };
        if self.followed.len() >= PAGES_MAX {
            return Err(TooManyPages);
        }
        self.is_cursor_empty = cursor.is_empty();
        Ok(Some(json!({ "cursor": cursor })))
    }

    /// Whether an error for the page that was asked for last is no fault. An empty cursor is valid, but many servers mean the
    /// end by it.
    pub fn may_have_ended(&self) -> bool {
        self.is_cursor_empty
    }
}

/// An id for a request of the gateway in a client's session. Clients count from zero, and integers below 2^20 stay integers when
/// they are tagged.
pub fn own_id() -> u32 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    const FIRST: u32 = 1 << 19;
    FIRST + NEXT.fetch_add(1, Relaxed) % FIRST
}
