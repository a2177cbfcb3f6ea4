//! Replies whose content nobody decides by: half of an emoji, a key twice or deep nesting in a tool's result is between the
//! tool and its caller. Only who is answered, and how, must be beyond doubt.

use super::{Kind, Reason, Refusal};
use serde::{Deserialize, Deserializer, de::IgnoredAny};
use serde_json::value::RawValue;

/// A reply as far as the gateway needs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LooseReply<'a> {
    /// JSON text.
    pub id: &'a [u8],
    /// `Result` or `Error`.
    pub kind: Kind,
    /// `result.isError`
    pub is_tool_error: bool,
}

#[derive(Deserialize)]
struct Message<'a> {
    #[serde(borrow)]
    id: &'a RawValue,
    method: Option<IgnoredAny>,
    #[serde(borrow, default, deserialize_with = "present")]
    result: Option<&'a RawValue>,
    error: Option<ErrorCode>,
}

#[derive(Deserialize)]
struct ErrorCode {
    code: i64,
}

#[derive(Deserialize)]
struct ToolResult {
    #[serde(rename = "isError", default)]
    is_error: bool,
}

/// A result of `null` is a result.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

/// Reads a reply; `None`: it is none, or it is not certain to whom. A key that is read here must come once.
pub fn read(message: &[u8]) -> Option<LooseReply<'_>> {
    let text = std::str::from_utf8(message).ok()?;
    if !text.trim_start().starts_with('{') {
        return None;
    }
    let read: Message<'_> = serde_json::from_str(text).ok()?;
    let (kind, result) = match (read.method, read.result, read.error) {
        (None, Some(result), None) => (Kind::Result, Some(result)),
        (None, None, Some(error)) => (Kind::Error(error.code), None),
        _ => return None,
    };
    let result: Option<ToolResult> = result.and_then(|r| serde_json::from_str(r.get()).ok());
    Some(LooseReply {
        id: read.id.get().as_bytes(),
        kind,
        is_tool_error: result.is_some_and(|result| result.is_error),
    })
}

/// Whether a message begins as the SDKs begin a report of progress. It has a `method` then, so that it is no reply, whatever
/// follows.
pub fn begins_as_progress(message: &[u8]) -> bool {
    message.starts_with(br#"{"jsonrpc":"2.0","method":"notifications/progress","#)
        || message.starts_with(br#"{"method":"notifications/progress","#)
}

/// The same reply with another id (JSON text); read again.
pub fn with_id(message: &[u8], id: &[u8]) -> Result<Vec<u8>, Refusal> {
    let refused = || Refusal::new(Reason::Shape, 0);
    let before = read(message).ok_or_else(refused)?;
    let start = before.id.as_ptr().addr() - message.as_ptr().addr();
    let (head, tail) = (message.get(..start), message.get(start + before.id.len()..));
    let changed = [head.unwrap_or_default(), id, tail.unwrap_or_default()].concat();
    match read(&changed) {
        Some(after) if after.id == id && after.kind == before.kind => Ok(changed),
        _ => Err(refused()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_is_read_whatever_its_result_holds() {
        let deep = format!(
            r#"{{"id":1,"result":{}1{}}}"#,
            "[".repeat(100),
            "]".repeat(100)
        );
        for (message, kind, is_tool_error) in [
            (
                r#"{"id":1,"result":{"text":"\ud83d"}}"#,
                Kind::Result,
                false,
            ),
            (
                r#"{"id":1,"result":{"a":1,"a":2,"isError":true}}"#,
                Kind::Result,
                true,
            ),
            (
                r#"{"id":1,"error":{"code":-5,"message":"\udc00"}}"#,
                Kind::Error(-5),
                false,
            ),
            (&deep, Kind::Result, false),
            (r#"{"id":1,"result":null}"#, Kind::Result, false),
        ] {
            let reply = read(message.as_bytes()).unwrap_or_else(|| panic!("{message}"));
            assert_eq!((reply.id, reply.kind), (&b"1"[..], kind), "{message}");
            assert_eq!(reply.is_tool_error, is_tool_error, "{message}");
            let changed = with_id(message.as_bytes(), b"\"x\"").unwrap();
            let expected = message.replacen("\"id\":1", "\"id\":\"x\"", 1);
            assert_eq!(String::from_utf8(changed).unwrap(), expected);
        }
    }

    #[test]
    fn who_is_answered_must_be_beyond_doubt() {
        for message in [
            r#"{"id":1,"id":2,"result":{}}"#,
            r#"{"id":1,"result":{},"result":{}}"#,
            r#"{"id":1,"result":{},"error":{"code":1}}"#,
            r#"{"id":1,"method":"m","result":{}}"#,
            r#"{"result":{}}"#,
            r#"{"id":1,"result":{}} x"#,
            "npm warn",
            "[1,null,{},null]",
        ] {
            assert_eq!(read(message.as_bytes()), None, "{message}");
        }
        assert_eq!(read(b"{\"id\":1,\"result\":\"\xff\"}"), None);
    }
}
