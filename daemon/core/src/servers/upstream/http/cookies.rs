//! The cookies that a server, or a load balancer before it, sets when a session begins.
//!
//! They are kept behind the server's session id, in one text, so they reach every node that the id reaches and no other
//! session. A node that knows nothing of cookies sends the whole text as the id, which the server does not know.
//!
//! The address at which the session began is written as the first cookie, and taken off before a
//! request is sent. A node that knows nothing of addresses sends it along, which does no harm.

use daemon_base::view::HttpTarget;
use proto::http1::Fields;
use proto_ledger::location::LOCATION_BYTES_MAX;
use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

/// No valid session id has a tab.
const SEPARATOR: u8 = b'\t';
/// Most bytes of an id with its cookies: they must fit into the ledger, beside what else a location has.
const BYTES_MAX: usize = LOCATION_BYTES_MAX - 64;
/// Begins the name of the cookie with the address. The rest stands for the server's host, so that
/// the address no longer counts when the `url` has changed.
const ADDRESS: &str = "tg-at-";

/// A session's id with the cookies of the reply that named it, and the address that has sent that.
pub(super) fn with_id(
    id: &str,
    target: &HttpTarget,
    address: Option<SocketAddr>,
    reply: &Fields,
) -> Arc<str> {
    let cookies = with_address(
        target,
        address,
        reply,
        BYTES_MAX.saturating_sub(id.len() + 1),
    );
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

/// The same for a session over HTTP+SSE, which has no id.
pub fn cookies_of(target: &HttpTarget, address: Option<SocketAddr>, reply: &Fields) -> String {
    with_address(target, address, reply, BYTES_MAX)
}

fn with_address(
    target: &HttpTarget,
    address: Option<SocketAddr>,
    reply: &Fields,
    room: usize,
) -> String {
    let own =
        (target.name_tag().zip(address)).map(|(tag, address)| format!("{ADDRESS}{tag}={address}"));
    let Some(own) = own.filter(|own| own.len() + 2 <= room) else {
        return within(reply, room);
    };
    match &*within(reply, room - own.len() - 2) {
        "" => own,
        theirs => format!("{own}; {theirs}"),
    }
}

/// The session's address if it is one of this target, and the server's own cookies.
#[inline]
fn without_address<'c>(cookies: &'c str, target: &HttpTarget) -> (Option<SocketAddr>, &'c str) {
    let Some(rest) = cookies.strip_prefix(ADDRESS) else {
        return (None, cookies);
    };
    let (own, theirs) = rest.split_at(memchr::memchr(b';', rest.as_bytes()).unwrap_or(rest.len()));
    let address = (target.name_tag()).and_then(|tag| own.strip_prefix(tag)?.get(1..)?.parse().ok());
    (address, theirs.get(2..).unwrap_or_default())
}

/// Paths and domains are not compared: a session has one origin, and one endpoint there.
fn within(reply: &Fields, mut room: usize) -> String {
    let mut cookies: Vec<(&str, &str)> = Vec::new();
    for field in reply.iter().filter(|field| field.name() == "set-cookie") {
        let mut parts = field.value().split(';').map(|part| {
            let (name, value) = part.split_once('=')?;
            Some((name.trim(), value.trim()))
        });
        // A server must not be able to send the gateway to an address of its choice.
        if let Some(cookie) = parts
            .next()
            .flatten()
            .filter(|(name, _)| !name.starts_with(ADDRESS))
        {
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
    let now = UNIX_EPOCH + Duration::from_millis(daemon_base::clock::now().unix_ms);
    value("expires").is_some_and(|date| {
        httpdate::parse_http_date(&date.replace('-', " ")).is_ok_and(|date| date < now)
    })
}

/// Adds a session's cookies to those that the configuration sets, and returns its address.
#[inline]
pub(super) fn add(headers: &mut Fields, cookies: &str, target: &HttpTarget) -> Option<SocketAddr> {
    let (address, cookies) = without_address(cookies, target);
    if !cookies.is_empty() {
        let all = headers
            .named("cookie")
            .map_or_else(|| cookies.to_owned(), |own| format!("{own}; {cookies}"));
        headers.insert_named("cookie", &all);
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_kept_for_its_own_host_and_no_server_can_set_one() {
        let target = |url| HttpTarget::new(http::Uri::from_static(url), Vec::new(), None).unwrap();
        let own = target("http://a.test/mcp");
        let mut reply = Fields::default();
        reply.append_named(
            "set-cookie",
            &format!("{ADDRESS}{}=10.9.9.9:80", own.name_tag().unwrap()),
        );
        reply.append_named("set-cookie", "lb=1");
        for address in [None, "10.0.0.1:80".parse().ok(), "[::1]:80".parse().ok()] {
            let session = with_id("s", &own, address, &reply);
            let (id, cookies) = split(&session);
            assert_eq!(
                (id, without_address(cookies, &own)),
                ("s", (address, "lb=1"))
            );
            assert_eq!(
                without_address(cookies, &target("http://b.test/mcp")),
                (None, "lb=1")
            );
        }
    }
}
