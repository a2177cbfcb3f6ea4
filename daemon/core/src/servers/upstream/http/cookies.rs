//! The cookies that a server, or a load balancer before it, sets when a session begins.
//!
//! They are kept behind the server's session id, in one text, so they reach every node that the id reaches and no other
//! session. A node that knows nothing of cookies sends the whole text as the id, which the server does not know.

use proto::{http1::Fields, location::LOCATION_BYTES_MAX};
use std::{
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

/// No valid session id has a tab.
const SEPARATOR: u8 = b'\t';
/// Most bytes of an id with its cookies: they must fit into the ledger, beside what else a location has.
const BYTES_MAX: usize = LOCATION_BYTES_MAX - 64;

/// A session's id with the cookies of the reply that named it.
pub(super) fn with_id(id: &str, reply: &Fields) -> Arc<str> {
    let cookies = within(reply, BYTES_MAX.saturating_sub(id.len() + 1));
    match cookies.is_empty() && !id.as_bytes().contains(&SEPARATOR) {
        true => id.into(),
        false => format!("{id}{}{cookies}", char::from(SEPARATOR)).into(),
    }
}

/// The id and the cookies.
#[inline]
pub(super) fn split(session: &str) -> (&str, &str) {
    memchr::memrchr(SEPARATOR, session.as_bytes())
        .map_or((session, ""), |at| (&session[..at], &session[at + 1..]))
}

/// What a reply sets, as the value of a `Cookie` header.
pub fn cookies_of(reply: &Fields) -> String {
    within(reply, BYTES_MAX)
}

/// Paths and domains are not compared: a session has one origin, and one endpoint there.
fn within(reply: &Fields, mut room: usize) -> String {
    let mut cookies: Vec<(&str, &str)> = Vec::new();
    for field in reply.iter().filter(|field| field.name() == "set-cookie") {
        let mut parts = field.value().split(';').map(|part| {
            let (name, value) = part.split_once('=')?;
            Some((name.trim(), value.trim()))
        });
        if let Some(cookie) = parts.next().flatten() {
            cookies.retain(|(name, _)| *name != cookie.0);
            cookies.extend((!is_removal(&parts.flatten().collect::<Vec<_>>())).then_some(cookie));
        }
    }
    let mut pairs: Vec<_> = cookies
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    pairs.retain(|pair| {
        let left = room
            .checked_sub(pair.len() + 2)
            .filter(|_| !pair.as_bytes().contains(&SEPARATOR));
        room = left.unwrap_or(room);
        left.is_some()
    });
    pairs.join("; ")
}

/// `Max-Age` counts before `Expires` (RFC 6265 §5.3).
fn is_removal(attributes: &[(&str, &str)]) -> bool {
    let value = |wanted| {
        attributes
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(wanted))
            .map(|(_, value)| *value)
    };
    if let Some(seconds) = value("max-age").and_then(|age| age.parse::<i64>().ok()) {
        return seconds <= 0;
    }
    let now = UNIX_EPOCH + Duration::from_millis(crate::base::clock::now().unix_ms);
    value("expires").is_some_and(|date| {
        httpdate::parse_http_date(&date.replace('-', " ")).is_ok_and(|date| date < now)
    })
}

/// Adds cookies to those that the configuration sets.
#[inline]
pub(super) fn add(headers: &mut Fields, cookies: &str) {
    if !cookies.is_empty() {
        let all = headers
            .named("cookie")
            .map_or_else(|| cookies.to_owned(), |own| format!("{own}; {cookies}"));
        headers.insert_named("cookie", &all);
    }
}
