//! Which headers a request must have, and which of them travel: up to the server, and back to the client.

use super::error::{self, LocalReply, Rejection};
use daemon_base::bounds::Bounds;
use proto::{
    grant::is_token_shaped,
    http1::{Field, FieldName, Fields},
    mcp::{Era, Headers, MODERN, encode_header},
};

/// Between nodes alone: the server that was chosen at an endpoint for several.
pub const MEMBER: &str = "tollgate-server";

/// Between nodes alone: the gateway's URL as a person's client knows it, for which the token was issued.
pub const BASE: &str = "tollgate-url";

/// `Accept` of a client that takes both kinds of replies, as most clients write it.
const ACCEPT: &str = "application/json, text/event-stream";

/// Headers of a request, size and number.
pub fn check_size(headers: &Fields, bounds: &Bounds) -> Result<(), LocalReply> {
    if headers.iter().len() > bounds.headers || headers.as_str().len() > bounds.header_bytes {
        return Err(error::HEADER_BYTES.reply(None));
    }
    Ok(())
}

/// A header that may come once at most, as text.
pub fn single(headers: &Fields, name: FieldName) -> Result<Option<&str>, LocalReply> {
    match headers.get(name) {
        Some(value) if headers.is_repeated(name) || !value.is_ascii() => {
            Err(not_single(name.as_str()))
        }
        value => Ok(value),
    }
}

fn not_single(name: &str) -> LocalReply {
    let message = format!("The header {name} must come once, in visible ASCII");
    error::HEADER_REPEATED.explain(None, &message)
}

/// Headers that must not come twice, `Mcp-Param-*` among them (docs/src/protocol.md#headers).
fn comes_once(name: &str) -> bool {
    matches!(name, "content-type" | "content-encoding" | "last-event-id")
        || name.starts_with("mcp-")
}

/// Checks every header that may come once.
pub fn check(headers: &Fields) -> Result<(), LocalReply> {
    // Testing whole words is cheaper than `is_ascii`, which branches for each of up to 31 last bytes.
    let (words, rest) = headers.as_str().as_bytes().as_chunks();
    let all = (words.iter()).fold(0, |all, word| all | u64::from_ne_bytes(*word));
    let is_ascii = all & u64::from_ne_bytes([0x80; 8]) == 0 && rest.is_ascii();
    for field in headers.iter() {
        let is_usual = is_ascii && field.known().is_some_and(|name| !headers.is_repeated(name));
        if is_usual || !comes_once(field.name()) {
            continue;
        }
        let same = headers.iter().filter(|other| other.name() == field.name());
        if !field.value().is_ascii() || same.count() > 1 {
            return Err(not_single(field.name()));
        }
    }
    Ok(())
}

/// A POST's media types: what it sends is JSON in UTF-8, what it takes is JSON and events.
pub fn check_media(headers: &Fields) -> Result<(), LocalReply> {
    let encoding = headers.get(FieldName::ContentEncoding);
    if encoding.is_some_and(|encoding| encoding != "identity") {
        return Err(error::CONTENT_ENCODING.reply(None));
    }
    let content_type = single(headers, FieldName::ContentType)?.unwrap_or_default();
    if content_type != "application/json" && !is_json(content_type) {
        return Err(error::CONTENT_TYPE.reply(None));
    }
    if headers
        .get(FieldName::Accept)
        .is_some_and(|accept| accept != ACCEPT)
    {
        let takes = |kind: &str| {
            headers
                .all(FieldName::Accept)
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
pub fn bearer(headers: &Fields) -> Result<&[u8], Rejection> {
    let value = headers
        .get(FieldName::Authorization)
        .ok_or(error::TOKEN_MISSING)?
        .as_bytes();
    if headers.is_repeated(FieldName::Authorization) {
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
pub fn between_nodes(client: &Fields) -> Fields {
    let kept = client.iter().filter(|field| {
        field.known() == Some(FieldName::Authorization)
            || field.name().starts_with("mcp-")
            || travels(*field, Era::Legacy)
    });
    let mut headers: Fields = kept.collect();
    headers.insert(FieldName::Host, "localhost");
    headers.insert(FieldName::ContentType, "application/json");
    headers
}

/// Changes `Mcp-Name` with the body, if the request has that header.
pub fn rename(headers: &mut Fields, name: Option<&str>) {
    if let Some(name) = name.filter(|_| headers.contains(FieldName::McpName)) {
        headers.shorten(FieldName::McpName, &encode_header(name));
    }
}

/// Makes them the headers of a Modern request with this method.
pub fn make_modern(headers: &mut Fields, method: &'static str) {
    headers.insert(FieldName::McpProtocolVersion, MODERN[0]);
    headers.insert(FieldName::McpMethod, method);
    headers.remove(FieldName::McpName);
}

/// The headers that the rules read.
pub fn for_rules(headers: &Fields) -> Headers<'_> {
    Headers {
        protocol_version: headers.get(FieldName::McpProtocolVersion),
        method: headers.get(FieldName::McpMethod),
        name: headers.get(FieldName::McpName),
    }
}

/// The few headers that travel to the server: everything else, the client's credentials above all, stays here. `version` is
/// what a session negotiated, for clients that do not name it.
pub fn up(client: &Fields, era: Era, version: Option<&str>) -> Fields {
    let mut headers = Fields::default();
    headers.insert(FieldName::Accept, ACCEPT);
    for field in client.iter() {
        if travels(field, era) {
            headers.append(field);
        }
    }
    if let Some(version) = version
        && !headers.contains(FieldName::McpProtocolVersion)
    {
        headers.insert(FieldName::McpProtocolVersion, version);
    }
    headers
}

/// Whether the header travels to the server.
fn travels(field: Field<'_>, era: Era) -> bool {
    match field.known() {
        Some(FieldName::McpProtocolVersion | FieldName::Traceparent | FieldName::Tracestate) => {
            true
        }
        Some(FieldName::McpMethod | FieldName::McpName) => era == Era::Modern,
        Some(FieldName::LastEventId) => era == Era::Legacy,
        Some(_) | None => false,
    }
}

/// Of the upstream's headers these few reach the client; cookies, challenges and hop-by-hop headers do not.
pub fn down(theirs: &Fields, is_stream: bool) -> Fields {
    let passes = |field: &Field<'_>| match field.known() {
        Some(FieldName::ContentType | FieldName::RetryAfter | FieldName::Allow) => true,
        Some(FieldName::ContentEncoding | FieldName::CacheControl) => !is_stream,
        Some(FieldName::McpSessionId) => false,
        Some(_) | None => field.name().starts_with("mcp-"),
    };
    theirs.iter().filter(passes).collect()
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

    fn map(pairs: &[(&str, &str)]) -> Fields {
        pairs.iter().copied().collect()
    }

    fn names(headers: &Fields) -> Vec<&str> {
        let mut names: Vec<_> = headers.iter().map(Field::name).collect();
        names.sort_unstable();
        names.dedup();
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
        let modern = up(&client, Era::Modern, None);
        assert_eq!(
            names(&modern),
            [
                "accept",
                "mcp-method",
                "mcp-name",
                "mcp-protocol-version",
                "traceparent",
                "tracestate"
            ],
        );
        // W3C Trace Context section 3.3.1: a list that may come in several lines.
        assert_eq!(modern.all(FieldName::Tracestate).count(), 2);
        let legacy = up(&client, Era::Legacy, None);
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
    fn of_a_reply_its_kind_comes_back_and_what_mcp_names() {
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
            names(&down(&theirs, false)),
            ["content-type", "mcp-protocol-version", "retry-after"],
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
        hidden.insert(FieldName::McpMethod, "aÿ");
        assert!(check(&hidden).is_err());
    }
}
