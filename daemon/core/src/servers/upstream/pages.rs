//! Follows the cursors of a list, also those of a server that ends it oddly.

use daemon_base::{
    clock,
    hash::fingerprint,
    view::{Server, without_credentials},
};
use proto::{printable, scan::Object};
use serde_json::{Value, json};
use std::{collections::HashSet, ops::Range};

/// Most pages of a list.
pub const PAGES_MAX: usize = 4_096;

/// The list has more than [`PAGES_MAX`] pages.
pub struct TooManyPages;

/// Why a page is missing.
pub enum PageFailure<E> {
    /// The server has answered with an error.
    Declined(E),
    Failed(E),
}

impl<E> From<E> for PageFailure<E> {
    fn from(error: E) -> Self {
        Self::Failed(error)
    }
}

/// How a list has ended that has not failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListEnd {
    Whole,
    /// It has more than [`PAGES_MAX`] pages.
    Cut,
}

/// Fetches all pages of a list. `page` sends a request with the given parameters, takes what it
/// needs of the result, and returns its `nextCursor`.
pub async fn follow<E>(
    mut page: impl AsyncFnMut(Value) -> Result<Option<String>, PageFailure<E>>,
) -> Result<ListEnd, E> {
    let mut pages = Pages::default();
    let mut params = json!({});
    loop {
        let cursor = match page(params).await {
            Ok(cursor) => cursor,
            Err(PageFailure::Declined(_)) if pages.may_have_ended() => None,
            Err(PageFailure::Declined(error) | PageFailure::Failed(error)) => return Err(error),
        };
        params = match pages.next(cursor) {
            Ok(Some(next)) => next,
            Ok(None) => return Ok(ListEnd::Whole),
            Err(TooManyPages) => return Ok(ListEnd::Cut),
        };
    }
}

/// The page in a response. `None`: the server has no such list. A failure has the server's reason,
/// fit to be shown.
pub fn page_in<'r>(
    response: &'r Object<'_>,
    server: &Server,
) -> Result<Option<Object<'r>>, PageFailure<String>> {
    if response.get("result").is_some() {
        return Ok(Some(response.child("result")));
    }
    let error = response.child("error");
    if error.get("code") == Some(b"-32601") {
        return Ok(None);
    }
    let why = error
        .text("message")
        .unwrap_or_else(|| "its reply cannot be read".into());
    let why = without_credentials(&why, &server.rules.never_logged(), server.http());
    Err(PageFailure::Declined(
        printable::line(&format!("{why:.300}")).into_owned(),
    ))
}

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

/// The ids of the gateway's requests in a client's session. Clients count from zero, and integers
/// below 2^20 stay integers when they are tagged.
const OWN_IDS: Range<u32> = 1 << 19..1 << 20;

/// An id for a request of the gateway in a client's session. Another node or the client may be
/// using the same, so no server may be left to tell them apart: an HTTP server gets it with a tag
/// then, and a command under a private id.
pub fn own_id() -> u32 {
    OWN_IDS.start + clock::request_id().0 as u32 % (OWN_IDS.end - OWN_IDS.start)
}

/// Whether [`own_id`] could have returned this id, JSON text.
pub(super) fn may_be_own_id(id: &[u8]) -> bool {
    let number = str::from_utf8(id).ok().and_then(|id| id.parse().ok());
    number.is_some_and(|number: u32| OWN_IDS.contains(&number))
}
