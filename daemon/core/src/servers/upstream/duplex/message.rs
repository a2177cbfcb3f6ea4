//! What a line from a child is, and ids and tokens that can be compared whatever their spelling.

use super::Router;
use bytes::Bytes;
use daemon_base::clock;
use proto::{
    mcp::bridge::META_SUBSCRIPTION,
    scan::{self, Kind, Refusal, Sender, repair, splice},
};

const LOG: &str = "daemon::upstream::duplex::message";

/// A JSON-RPC id or a progress token, by value: a server may echo `"\u00e9"` as `"é"`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RequestKey {
    Text(Box<str>),
    Number(Box<str>),
}

impl RequestKey {
    /// One that nobody can guess, of the type of this id (JSON text): some servers answer only integers.
    pub fn private(like: &[u8]) -> Self {
        RequestKey::Number(clock::message_id().to_string().into()).typed_like(like)
    }

    /// The same characters, as a string if this JSON text is one, and otherwise as a number.
    pub fn typed_like(&self, json: &[u8]) -> Self {
        let (RequestKey::Text(text) | RequestKey::Number(text)) = self;
        match json.starts_with(b"\"") {
            true => RequestKey::Text(text.clone()),
            false => RequestKey::Number(text.clone()),
        }
    }

    /// The same characters as the other type.
    pub fn retyped(&self) -> Self {
        match self {
            RequestKey::Text(text) => RequestKey::Number(text.clone()),
            RequestKey::Number(digits) => RequestKey::Text(digits.clone()),
        }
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
                // A server that reads all numbers as floats echoes `1` as `1.0`.
                let digits = digits.strip_suffix(".0").unwrap_or(digits);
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

/// Brings what a server has sent to its place. An error says why it reaches nobody.
pub async fn receive(router: &Router, line: Bytes, bounds: &scan::Bounds) -> Result<(), String> {
    let (kind, line) = classify(router, line, bounds)?;
    router.deliver(&kind, line).await;
    Ok(())
}

/// What a line is, and the line as it is delivered.
pub fn classify(
    router: &Router,
    line: Bytes,
    bounds: &scan::Bounds,
) -> Result<(Message, Bytes), String> {
    let (kind, line) = match read(&line, bounds) {
        Ok(kind) => (kind, line),
        Err(reason) => read_odd(router, line, reason, bounds)?,
    };
    if kind == Message::Notification
        && let Some(changes) = router.list_changes.get()
        && let Some(method) = scan::Object::read(&line).unwrap_or_default().text("method")
    {
        changes.note(&method);
    }
    Ok((kind, line))
}

/// Reads a line as the SDKs do, after the scanner has refused it. A request whose reply cannot be read ends at once.
fn read_odd(
    router: &Router,
    line: Bytes,
    reason: String,
    bounds: &scan::Bounds,
) -> Result<(Message, Bytes), String> {
    let line = repair::encoding(&line).map_or(line, Bytes::from);
    let reply_to = scan::loose::read(&line).and_then(|reply| RequestKey::read(reply.id));
    if let Some(id) = reply_to.clone().filter(|id| router.passes_unread(id)) {
        return Ok((Message::Reply(id), line));
    }
    let line = repair::message(&line, bounds).map_or(line, |repaired| {
        if repaired.left_out > 0 {
            tracing::warn!(
                target: LOG,
                tools = repaired.left_out,
                "tools are left out of a list: {reason}"
            );
        }
        repaired.bytes.into()
    });
    if let Ok(kind) = read(&line, bounds) {
        return Ok((kind, line));
    }
    if let Some(id) = reply_to.or_else(|| RequestKey::read(repair::id_of_broken(&line)?)) {
        router.refuse(&id, &reason);
    }
    Err(reason)
}

/// Reads a line strictly. An error says why it is refused.
pub fn read(line: &[u8], bounds: &scan::Bounds) -> Result<Message, String> {
    let envelope = match scan::read(line, bounds, Sender::Server) {
        Ok(scan::Body::One(envelope)) => envelope,
        Ok(scan::Body::Batch(_)) => return Err("a batch".into()),
        Err(refusal) => return Err(format!("{} at byte {}", refusal.reason.text(), refusal.at)),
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
    private: &RequestKey,
    bounds: &scan::Bounds,
) -> Result<Vec<u8>, Refusal> {
    edited(request, bounds, Sender::Client, |message| {
        let token = message
            .progress_token
            .map(|token| private.typed_like(token).to_json());
        let (id, token) = (private.to_json(), token.as_deref().map(str::as_bytes));
        splice::with_id_and_token(message, id.as_bytes(), token, bounds, Sender::Client)
    })
}

/// A request of a server's only client, and the id that it has there. Only calls and lists of tools get a private id, so that
/// the client cannot have one refunded or left unfiltered by provoking another reply with the same id.
/// `own` is the client's id, unless another request in flight has it at the server.
pub fn of_only_client(
    request: &[u8],
    id: &[u8],
    own: Option<RequestKey>,
    bounds: &scan::Bounds,
) -> (RequestKey, Result<Vec<u8>, Refusal>) {
    let mut key = RequestKey::private(id);
    let request = edited(request, bounds, Sender::Client, |message| {
        if !matches!(message.method, "tools/call" | "tools/list")
            && let Some(own) = own
        {
            key = own;
            return Ok(request.to_vec());
        }
        splice::with_id_and_token(
            message,
            key.to_json().as_bytes(),
            None,
            bounds,
            Sender::Client,
        )
    });
    (key, request)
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
            (r#"{"jsonrpc":"2.0","id":1,"id":2,"result":{}}"#, Err(())),
            (
                r#"{"jsonrpc":"2.0","id":1,"result":{"a":1,"a":2}}"#,
                Err(()),
            ),
            (
                r#"{"jsonrpc":"2.0","id":1,"method":"m","result":{}}"#,
                Err(()),
            ),
            ("npm warn deprecated", Err(())),
            (r#"[{"jsonrpc":"2.0","id":1,"result":{}}]"#, Err(())),
        ] {
            let got = read(line.as_bytes(), &bounds).map_err(drop);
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
