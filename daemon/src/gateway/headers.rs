//! Which headers a request must have, and which of them travel: up to the server, and back to the client.

use super::error::{self, LocalReply, Rejection};
use crate::bounds::Bounds;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use proto::{
    grant::is_token_shaped,
    mcp::{Era, Headers, MODERN, encode_header, names_argument, repeats},
    scan::Value,
};

/// MCP's names (docs/src/protocol.md#headers), and others that `http` has no constant for: made once, compared as they are.
pub static MCP_SESSION_ID: HeaderName = HeaderName::from_static("mcp-session-id");
/// See [`MCP_SESSION_ID`].
pub static X_ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
static MCP_PROTOCOL_VERSION: HeaderName = HeaderName::from_static("mcp-protocol-version");
static MCP_METHOD: HeaderName = HeaderName::from_static("mcp-method");
static MCP_NAME: HeaderName = HeaderName::from_static("mcp-name");
static TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
static TRACESTATE: HeaderName = HeaderName::from_static("tracestate");
pub static LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// Between nodes alone: the server that was chosen at an endpoint for several.
pub static MEMBER: HeaderName = HeaderName::from_static("tollgate-server");

/// What the names of headers begin with that repeat an argument.
const PARAM: &str = "mcp-param-";

/// `Accept` of a client that takes both kinds of replies, as most clients write it.
const ACCEPT: &str = "application/json, text/event-stream";

/// Headers of a request, size and number.
pub fn check_size(headers: &HeaderMap, bounds: &Bounds) -> Result<(), LocalReply> {
    let bytes: usize = headers
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len() + 4)
        .sum();
    if headers.len() > bounds.headers || bytes > bounds.header_bytes {
        return Err(error::HEADER_BYTES.reply(None));
    }
    Ok(())
}

/// A header that may come once at most, as text.
pub fn single<'h>(
    headers: &'h HeaderMap,
    name: &HeaderName,
) -> Result<Option<&'h str>, LocalReply> {
    let mut values = headers.get_all(name).iter();
    let Some(value) = values.next() else {
        return Ok(None);
    };
    let text = value.to_str();
    if values.next().is_some() || text.is_err() {
        return Err(not_single(name));
    }
    Ok(text.ok())
}

fn not_single(name: &HeaderName) -> LocalReply {
    let message = format!("The header {name} must come once, in visible ASCII");
    error::HEADER_REPEATED.explain(None, &message)
}

/// Headers that must not come twice, `Mcp-Param-*` among them (docs/src/protocol.md#headers).
fn comes_once(name: &str) -> bool {
    matches!(
        name,
        "content-type" | "content-length" | "content-encoding" | "last-event-id"
    ) || name.starts_with("mcp-")
}

/// Checks every header that may come once.
pub fn check(headers: &HeaderMap) -> Result<(), LocalReply> {
    // Mostly none comes twice, which the map knows.
    let each_once = headers.len() == headers.keys_len();
    for (name, value) in headers {
        if !comes_once(name.as_str()) {
            continue;
        }
        if value.to_str().is_err() || !each_once && headers.get_all(name).iter().count() > 1 {
            return Err(not_single(name));
        }
    }
    Ok(())
}

/// A POST's media types: what it sends is JSON in UTF-8, what it takes is JSON and events (M4, §5).
pub fn check_media(headers: &HeaderMap) -> Result<(), LocalReply> {
    let encoding = headers.get(header::CONTENT_ENCODING);
    if encoding.is_some_and(|encoding| encoding != "identity") {
        return Err(error::CONTENT_ENCODING.reply(None));
    }
    let content_type = single(headers, &header::CONTENT_TYPE)?.unwrap_or_default();
    if !is_json(content_type) {
        return Err(error::CONTENT_TYPE.reply(None));
    }
    let usual = |accept: &HeaderValue| accept == ACCEPT;
    if headers
        .get(header::ACCEPT)
        .is_some_and(|accept| !usual(accept))
    {
        let takes = |kind: &str| {
            headers
                .get_all(header::ACCEPT)
                .iter()
                .filter_map(|v| v.to_str().ok())
                .flat_map(|v| v.split(','))
                .any(|part| {
                    let media = part.split(';').next().unwrap_or_default().trim();
                    media.eq_ignore_ascii_case(kind)
                        || media == "*/*"
                        || kind.split_once('/').is_some_and(|(main, _)| {
                            media
                                .strip_suffix("/*")
                                .is_some_and(|wild| wild.eq_ignore_ascii_case(main))
                        })
                })
        };
        if !takes("application/json") || !takes("text/event-stream") {
            return Err(error::ACCEPT.reply(None));
        }
    }
    Ok(())
}

fn is_json(content_type: &str) -> bool {
    let mut parts = content_type.split(';').map(str::trim);
    let json = parts
        .next()
        .is_some_and(|media| media.eq_ignore_ascii_case("application/json"));
    json && parts.all(|parameter| match parameter.split_once('=') {
        Some((name, value)) => {
            name.trim().eq_ignore_ascii_case("charset")
                && ["utf-8", "utf8"]
                    .contains(&&*value.trim().trim_matches('"').to_ascii_lowercase())
        }
        None => parameter.is_empty(),
    })
}

/// The caller's token.
pub fn bearer(headers: &HeaderMap) -> Result<&[u8], Rejection> {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let value = values.next().ok_or(error::TOKEN_MISSING)?.as_bytes();
    if values.next().is_some() {
        return Err(error::TOKEN_REPEATED);
    }
    let (scheme, token) = value.split_at_checked(7).ok_or(error::TOKEN_MALFORMED)?;
    let token = token.trim_ascii();
    if !scheme.eq_ignore_ascii_case(b"bearer ") || !is_token_shaped(token) {
        return Err(error::TOKEN_MALFORMED);
    }
    Ok(token)
}

/// The headers of a request that is passed on. Its `Host`, `Origin` and media types have been checked.
pub fn between_nodes(client: &HeaderMap) -> HeaderMap {
    let kept = client.iter().filter(|(name, _)| {
        *name == header::AUTHORIZATION
            || name.as_str().starts_with("mcp-")
            || travelling(name, Era::Legacy).is_some()
    });
    let mut headers: HeaderMap = kept
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect();
    headers.insert(header::HOST, HeaderValue::from_static("localhost"));
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    );
    headers
}

/// Changes `Mcp-Name` with the body, if the request has that header.
pub fn rename(headers: &mut HeaderMap, name: Option<&str>) {
    if let (Some(header), Some(name)) = (headers.get_mut(&MCP_NAME), name)
        && let Ok(name) = HeaderValue::from_str(&encode_header(name))
    {
        *header = name;
    }
}

/// Makes them the headers of a Modern request with this method.
pub fn make_modern(headers: &mut HeaderMap, method: &'static str) {
    headers.insert(&MCP_PROTOCOL_VERSION, HeaderValue::from_static(MODERN[0]));
    headers.insert(&MCP_METHOD, HeaderValue::from_static(method));
    headers.remove(&MCP_NAME);
}

/// The headers that the rules read.
pub fn for_rules(headers: &HeaderMap) -> Headers<'_> {
    let text = |name: &HeaderName| headers.get(name).and_then(|value| value.to_str().ok());
    Headers {
        protocol_version: text(&MCP_PROTOCOL_VERSION),
        method: text(&MCP_METHOD),
        name: text(&MCP_NAME),
    }
}

/// The few headers that travel to the server: everything else, the client's credentials above all, stays here. `version` is
/// what a session negotiated, for clients that do not name it.
pub fn up(
    client: &HeaderMap,
    era: Era,
    version: Option<&str>,
    arguments: Option<&[u8]>,
) -> HeaderMap {
    // With room for those that the transport adds.
    let mut headers = HeaderMap::with_capacity(12);
    let mut has_params = false;
    headers.insert(header::ACCEPT, HeaderValue::from_static(ACCEPT));
    for (name, value) in client {
        if let Some(name) = travelling(name, era) {
            headers.append(name, value.clone());
        } else {
            has_params |= name.as_str().starts_with(PARAM);
        }
    }
    if has_params && era == Era::Modern {
        add_params(&mut headers, client, arguments);
    }
    if let Some(version) = version
        && !headers.contains_key(&MCP_PROTOCOL_VERSION)
        && let Ok(version) = HeaderValue::from_str(version)
    {
        headers.insert(&MCP_PROTOCOL_VERSION, version);
    }
    headers
}

/// Adds the headers that repeat an argument, except those that repeat it wrongly: what is behind the gateway may route by the
/// header, while the policy was evaluated on the body.
fn add_params(headers: &mut HeaderMap, client: &HeaderMap, arguments: Option<&[u8]>) {
    let param = |name: &HeaderName| name.as_str().strip_prefix(PARAM).map(str::to_owned);
    let mut params: Vec<_> = client
        .iter()
        .filter_map(|(name, value)| Some((param(name)?, name, value)))
        .collect();
    for (key, argument) in arguments.map(Value::new).iter().flat_map(Value::members) {
        params.retain(|(param, _, value)| {
            !names_argument(param, &key) || value.to_str().is_ok_and(|v| repeats(v, &argument))
        });
    }
    for (_, name, value) in params {
        headers.append(name, value.clone());
    }
}

/// The name, if the header travels to the server. Where there is a constant for it, a copy allocates nothing.
fn travelling(name: &HeaderName, era: Era) -> Option<&'static HeaderName> {
    let (known, eras) = match name.as_str() {
        "mcp-protocol-version" => return Some(&MCP_PROTOCOL_VERSION),
        "traceparent" => return Some(&TRACEPARENT),
        "tracestate" => return Some(&TRACESTATE),
        "mcp-method" => (&MCP_METHOD, Era::Modern),
        "mcp-name" => (&MCP_NAME, Era::Modern),
        "last-event-id" => (&LAST_EVENT_ID, Era::Legacy),
        _ => return None,
    };
    (era == eras).then_some(known)
}

/// Of the upstream's headers these few reach the client; cookies, challenges and hop-by-hop headers do not.
pub fn down(theirs: &HeaderMap) -> HeaderMap {
    let mut ours = HeaderMap::with_capacity(6);
    for (name, value) in theirs {
        let pass = [
            header::CONTENT_TYPE,
            header::CONTENT_LENGTH,
            header::CONTENT_ENCODING,
            header::CACHE_CONTROL,
        ]
        .contains(name)
            || *name == header::RETRY_AFTER
            || *name == header::ALLOW
            || (name.as_str().starts_with("mcp-") && *name != MCP_SESSION_ID);
        if pass {
            ours.append(name.clone(), value.clone());
        }
    }
    ours
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_json_in_utf8_is_json() {
        for (content_type, accepted) in [
            ("application/json", true),
            ("Application/JSON; charset=UTF-8", true),
            ("application/json;charset=\"utf-8\"", true),
            ("application/json; charset=utf8", true),
            ("application/json; charset=utf-16", false),
            ("application/json; charset=utf-7", false),
            ("application/json; boundary=x", false),
            ("application/json-rpc", false),
            ("application/json, text/plain", false),
            ("multipart/form-data", false),
            ("text/plain", false),
            ("", false),
        ] {
            assert_eq!(is_json(content_type), accepted, "{content_type:?}");
        }
    }

    fn map(pairs: &[(&str, &str)]) -> HeaderMap {
        let mut map = HeaderMap::new();
        for (name, value) in pairs {
            let name: HeaderName = name.parse().unwrap();
            map.append(name, value.parse().unwrap());
        }
        map
    }

    fn names(headers: &HeaderMap) -> Vec<&str> {
        let mut names: Vec<_> = headers.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        names
    }

    #[test]
    fn credentials_and_headers_of_the_connection_stay_here() {
        let client = map(&[
            ("authorization", "Bearer tg_x"),
            ("cookie", "a=b"),
            ("host", "gate"),
            ("connection", "keep-alive"),
            ("x-forwarded-for", "192.0.2.1"),
            ("mcp-session-id", "ours"),
            ("mcp-protocol-version", "2026-07-28"),
            ("mcp-method", "tools/call"),
            ("mcp-name", "add"),
            ("mcp-param-region", "eu"),
            ("last-event-id", "7"),
            ("traceparent", "00-1-2-01"),
            ("tracestate", "a=1"),
            ("tracestate", "b=2"),
        ]);
        let modern = up(&client, Era::Modern, None, Some(br#"{"region":"eu"}"#));
        assert_eq!(
            names(&modern),
            [
                "accept",
                "mcp-method",
                "mcp-name",
                "mcp-param-region",
                "mcp-protocol-version",
                "traceparent",
                "tracestate"
            ],
        );
        // W3C Trace Context section 3.3.1: a list that may come in several lines.
        assert_eq!(modern.get_all("tracestate").iter().count(), 2);
        let legacy = up(&client, Era::Legacy, None, None);
        assert_eq!(
            names(&legacy),
            [
                "accept",
                "last-event-id",
                "mcp-protocol-version",
                "traceparent",
                "tracestate"
            ],
        );
    }

    #[test]
    fn a_header_that_repeats_an_argument_wrongly_stays_here() {
        let client = map(&[("mcp-param-region", "us"), ("mcp-param-other", "x")]);
        for (arguments, travel) in [
            (
                r#"{"region":"us"}"#,
                &["mcp-param-other", "mcp-param-region"][..],
            ),
            (r#"{"region":"eu"}"#, &["mcp-param-other"]),
            (r#"{"Region":["us"]}"#, &["mcp-param-other"]),
            ("{}", &["mcp-param-other", "mcp-param-region"]),
        ] {
            let headers = up(&client, Era::Modern, None, Some(arguments.as_bytes()));
            let params = names(&headers)
                .into_iter()
                .filter(|name| name.starts_with(PARAM));
            assert!(params.eq(travel.iter().copied()), "{arguments}");
        }
    }

    #[test]
    fn of_a_reply_its_kind_and_length_come_back_and_what_mcp_names() {
        let theirs = map(&[
            ("content-type", "application/json"),
            ("content-length", "12"),
            ("set-cookie", "a=b"),
            ("www-authenticate", "Bearer"),
            ("server", "x"),
            ("mcp-session-id", "theirs"),
            ("mcp-protocol-version", "2025-11-25"),
            ("retry-after", "3"),
            ("transfer-encoding", "chunked"),
        ]);
        assert_eq!(
            names(&down(&theirs)),
            [
                "content-length",
                "content-type",
                "mcp-protocol-version",
                "retry-after"
            ],
        );
    }

    #[test]
    fn what_must_come_once_is_refused_when_it_comes_twice_or_hides_a_byte() {
        for (twice, refused) in [
            ("mcp-method", true),
            ("mcp-param-x", true),
            ("content-type", true),
            ("last-event-id", true),
            ("accept", false),
            ("tracestate", false),
        ] {
            let once = [("mcp-name", "add"), (twice, "a")];
            assert!(check(&map(&once)).is_ok(), "{twice}");
            let again = [("mcp-name", "add"), (twice, "a"), (twice, "a")];
            assert_eq!(check(&map(&again)).is_err(), refused, "{twice}");
        }
        let mut hidden = map(&[("mcp-name", "add")]);
        hidden.insert("mcp-method", HeaderValue::from_bytes(b"a\xff").unwrap());
        assert!(check(&hidden).is_err());
    }
}
