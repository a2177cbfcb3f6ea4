//! What a line from a child is, and ids and tokens that can be compared whatever their spelling.

use super::Router;
use crate::clock;
use bytes::Bytes;
use proto::{
    mcp::bridge::META_SUBSCRIPTION,
    scan::{self, Kind, Refusal, Sender, splice},
};

/// A JSON-RPC id or a progress token, by value: a server may echo `"\u00e9"` as `"é"`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RequestKey {
    Text(Box<str>),
    Number(Box<str>),
}

impl RequestKey {
    /// One that nobody can guess.
    pub fn private() -> Self {
        RequestKey::Text(clock::request_id().to_string().into())
    }

    /// As JSON text.
    pub fn to_json(&self) -> String {
        match self {
            RequestKey::Text(text) => serde_json::Value::from(&**text).to_string(),
            RequestKey::Number(digits) => digits.to_string(),
        }
    }

    /// Reads an id's JSON text; `None` when it is neither a string nor a number.
    pub fn read(raw: &[u8]) -> Option<RequestKey> {
        let raw = raw.trim_ascii();
        match raw.first()? {
            b'"' => serde_json::from_slice::<String>(raw)
                .ok()
                .map(|text| RequestKey::Text(text.into())),
            b'-' | b'0'..=b'9' => {
                let digits = std::str::from_utf8(raw).ok()?;
                let digits = if digits == "-0" { "0" } else { digits };
                Some(RequestKey::Number(digits.into()))
            }
            _ => None,
        }
    }
}

/// What a message from a child is, as far as its way to the client goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// The reply to the request with this id.
    Reply(RequestKey),
    /// A reply that names no request (an error with a null id).
    ReplyToNobody,
    /// Progress of the request with this token, or a notification for the subscription with this id.
    Progress(RequestKey),
    /// A request of the server.
    Request,
    Notification,
}

/// A line that must not reach a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedLine {
    /// Why, for the log.
    pub reason: String,
    /// The request that it answers, where that much is certain.
    pub reply_to: Option<RequestKey>,
}

/// Brings what a server has sent to its place. An error says why it reaches nobody.
pub async fn receive(router: &Router, line: Bytes, bounds: &scan::Bounds) -> Result<(), String> {
    let kind = read(&line, bounds).or_else(|refused| match refused.reply_to {
        Some(id) if router.passes_unread(&id) => Ok(Message::Reply(id)),
        Some(id) => {
            router.refuse(&id, &refused.reason);
            Err(refused.reason)
        }
        None => Err(refused.reason),
    })?;
    router.deliver(&kind, line).await;
    Ok(())
}

/// Reads a line strictly.
pub fn read(line: &[u8], bounds: &scan::Bounds) -> Result<Message, RefusedLine> {
    let envelope = match scan::read(line, bounds, Sender::Server) {
        Ok(scan::Body::One(envelope)) => envelope,
        Ok(scan::Body::Batch(_)) => {
            return Err(RefusedLine {
                reason: "a batch".into(),
                reply_to: None,
            });
        }
        Err(refusal) => {
            return Err(RefusedLine {
                reason: format!("{} at byte {}", refusal.reason.text(), refusal.at),
                reply_to: scan::loose::read(line).and_then(|reply| RequestKey::read(reply.id)),
            });
        }
    };
    Ok(match envelope.kind {
        Kind::Request => Message::Request,
        Kind::Result | Kind::Error(_) => match envelope.id.and_then(RequestKey::read) {
            Some(id) => Message::Reply(id),
            None => Message::ReplyToNobody,
        },
        Kind::Notification if envelope.method == "notifications/progress" => {
            (envelope.progress_of().and_then(RequestKey::read))
                .map_or(Message::Notification, Message::Progress)
        }
        Kind::Notification => (envelope.param("_meta"))
            .and_then(|meta| RequestKey::read(meta.get(META_SUBSCRIPTION)?.raw()))
            .map_or(Message::Notification, Message::Progress),
    })
}

/// The id that a client's `notifications/cancelled` names.
pub fn cancelled(body: &[u8], bounds: &scan::Bounds) -> Option<RequestKey> {
    const METHOD: &[u8] = b"notifications/cancelled";
    // Nearly every body is not one: a plain search is cheaper than a scan, and an escaped spelling is refused earlier.
    if !body.windows(METHOD.len()).any(|window| window == METHOD) {
        return None;
    }
    match scan::read(body, bounds, Sender::Client) {
        Ok(scan::Body::One(message)) => RequestKey::read(message.cancelled_request_id()?),
        _ => None,
    }
}

/// A client's request under the id and progress token of the gateway, so that what a tool prints cannot be taken for a reply
/// to anybody: nobody can guess them.
pub fn with_private_id(
    request: &[u8],
    private: &[u8],
    bounds: &scan::Bounds,
) -> Result<Vec<u8>, Refusal> {
    edited(request, bounds, Sender::Client, |message| {
        let token = message.progress_token.map(|_| private);
        splice::with_id_and_token(message, private, token, bounds, Sender::Client)
    })
}

/// A client's `notifications/cancelled` with the id that the server knows.
pub fn with_cancelled_id(
    notification: &[u8],
    private: &[u8],
    bounds: &scan::Bounds,
) -> Result<Vec<u8>, Refusal> {
    edited(notification, bounds, Sender::Client, |message| {
        splice::with_cancelled_id(message, private, bounds, Sender::Client)
    })
}

/// A server's `notifications/progress` with the token that the client knows.
pub fn with_progress_token(
    notification: &[u8],
    token: &[u8],
    bounds: &scan::Bounds,
) -> Result<Vec<u8>, Refusal> {
    edited(notification, bounds, Sender::Server, |message| {
        splice::with_progress_of(message, token, bounds, Sender::Server)
    })
}

fn edited(
    message: &[u8],
    bounds: &scan::Bounds,
    sender: Sender,
    edit: impl FnOnce(&scan::Envelope<'_>) -> Result<Vec<u8>, Refusal>,
) -> Result<Vec<u8>, Refusal> {
    match scan::read(message, bounds, sender)? {
        scan::Body::One(envelope) => edit(&envelope),
        scan::Body::Batch(_) => Ok(message.to_vec()),
    }
}

/// `notifications/cancelled` for a request whose id has this JSON text.
pub fn cancel(id: &[u8], reason: &'static str) -> Vec<u8> {
    [
        br#"{"jsonrpc":"2.0","method":"notifications/cancelled","params":{"requestId":"#,
        id,
        br#","reason":""#,
        reason.as_bytes(),
        br#""}}"#,
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(json: &str) -> RequestKey {
        RequestKey::read(json.as_bytes()).unwrap()
    }

    #[test]
    fn keys_compare_by_value_and_type() {
        for (a, b, same) in [
            (r#""\u00e9""#, r#""é""#, true),
            ("7", r#""7""#, false),
            ("-0", "0", true),
            (" 7 ", "7", true),
            ("7", "70", false),
        ] {
            assert_eq!(key(a) == key(b), same, "{a} and {b}");
        }
        for none in ["null", "true", "{}", "", r#""open"#] {
            assert_eq!(RequestKey::read(none.as_bytes()), None, "{none}");
        }
    }

    #[test]
    fn lines_are_what_their_keys_say() {
        let bounds = scan::Bounds::default();
        for (line, expected) in [
            (
                r#"{"jsonrpc":"2.0","id":"a","result":{}}"#,
                Ok(Message::Reply(key(r#""a""#))),
            ),
            (
                r#"{"jsonrpc":"2.0","id":3,"error":{"code":-1,"message":"no"}}"#,
                Ok(Message::Reply(key("3"))),
            ),
            (
                r#"{"jsonrpc":"2.0","id":null,"error":{"code":-1,"message":"no"}}"#,
                Ok(Message::ReplyToNobody),
            ),
            (
                r#"{"jsonrpc":"2.0","method":"notifications/progress","params":{"progressToken":9,"progress":1}}"#,
                Ok(Message::Progress(key("9"))),
            ),
            (
                r#"{"jsonrpc":"2.0","method":"notifications/progress","params":{}}"#,
                Ok(Message::Notification),
            ),
            (
                r#"{"jsonrpc":"2.0","id":1,"method":"ping"}"#,
                Ok(Message::Request),
            ),
            // Refused, and whom it pretends to answer.
            (r#"{"jsonrpc":"2.0","id":1,"id":2,"result":{}}"#, Err(None)),
            (
                r#"{"jsonrpc":"2.0","id":1,"result":{"a":1,"a":2}}"#,
                Err(Some(key("1"))),
            ),
            (
                r#"{"jsonrpc":"2.0","id":1,"method":"m","result":{}}"#,
                Err(None),
            ),
            ("npm warn deprecated", Err(None)),
            (r#"[{"jsonrpc":"2.0","id":1,"result":{}}]"#, Err(None)),
        ] {
            let got = read(line.as_bytes(), &bounds).map_err(|refused| refused.reply_to);
            assert_eq!(got, expected, "{line}");
        }
    }

    #[test]
    fn a_cancellation_names_its_request() {
        let bounds = scan::Bounds::default();
        for (body, expected) in [
            (
                r#"{"jsonrpc":"2.0","method":"notifications/cancelled","params":{"requestId":"a"}}"#,
                Some(key(r#""a""#)),
            ),
            (
                r#"{"jsonrpc":"2.0","method":"notifications/cancelled"}"#,
                None,
            ),
            (
                r#"{"jsonrpc":"2.0","method":"x","params":{"requestId":"notifications/cancelled"}}"#,
                None,
            ),
        ] {
            assert_eq!(cancelled(body.as_bytes(), &bounds), expected, "{body}");
        }
        let notice = cancel(b"7", "timeout");
        assert_eq!(cancelled(&notice, &bounds), Some(key("7")));
    }
}
