//! Replies whose content nobody decides by: half of an emoji, a key twice or deep nesting in a tool's result is between the
//! tool and its caller. Only who is answered, and how, must be beyond doubt.

use super::{
    Body, Bounds, Kind, Reason, Refusal, Sender,
    splice::{Edit, apply},
};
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
    /// Whether the result may be a question or a task.
    pub may_go_on: bool,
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
    // The scanner is several times as fast, and accepts nearly every reply.
    let Ok(Body::One(strict)) = super::read(message, &Bounds::default(), Sender::Server) else {
        return read_odd(message);
    };
    match (strict.kind, strict.id) {
        (Kind::Request | Kind::Notification, _) => None,
        // The scanner's `null` is no part of the message, and could not be replaced.
        (_, None | Some(b"null")) => read_odd(message),
        (kind, Some(id)) => Some(LooseReply {
            id,
            kind,
            is_tool_error: strict.is_tool_error,
            may_go_on: strict.may_go_on,
        }),
    }
}

fn read_odd(message: &[u8]) -> Option<LooseReply<'_>> {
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
        may_go_on: kind == Kind::Result,
    })
}

/// Whether a message begins as the SDKs begin a report of progress. It has a `method` then, so that it is no reply, whatever
/// follows.
pub fn begins_as_progress(message: &[u8]) -> bool {
    message.starts_with(br#"{"jsonrpc":"2.0","method":"notifications/progress","#)
        || message.starts_with(br#"{"method":"notifications/progress","#)
}

/// The same reply with another id: JSON text that the scanner has accepted as one, so the rest keeps its meaning.
pub fn with_id(message: &[u8], id: &[u8]) -> Result<Vec<u8>, Refusal> {
    let edit = read(message).and_then(|reply| Edit::replace(message, reply.id, id));
    let edit = edit.ok_or_else(|| Refusal::new(Reason::Shape, 0))?;
    Ok(apply(message, &mut [edit]))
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

    #[test]
    fn no_spelling_hides_that_a_result_is_a_question() {
        for (result, may_go_on) in [
            (r#"{"content":[]}"#, false),
            (r#"{"resultType":"complete"}"#, false),
            (r#"{"resultType":"input_required"}"#, true),
            (r#"{"result\u0054ype" : "input\u005frequired"}"#, true),
            (
                r#"{"resultType":"complete","resultType":"input_required"}"#,
                true,
            ),
            (r#"{"resultType":"input_required","text":"\ud83d"}"#, true),
        ] {
            let message = format!(r#"{{"jsonrpc":"2.0","id":1,"result":{result}}}"#);
            let reply = read(message.as_bytes()).unwrap();
            assert_eq!(reply.may_go_on, may_go_on, "{message}");
        }
    }

    #[test]
    fn the_scanner_reads_a_reply_as_the_library_does() {
        let members = [
            r#""id":1"#,
            r#""\u0069d":"a""#,
            r#""id":null"#,
            r#""ID":2"#,
            r#""method":"m""#,
            r#""method":null"#,
            r#""params":{}"#,
            r#""result":null"#,
            r#""result":{"isError":true}"#,
            r#""result":{"is\u0045rror" : true}"#,
            r#""result":{"isError":1,"iserror":true}"#,
            r#""result":{"a":{"isError":true}}"#,
            r#""error":{"code":-7,"message":""}"#,
            r#""error":{"code":7.0}"#,
            r#""error":null"#,
            r#""other":[]"#,
        ];
        let mut replies = 0;
        for a in members {
            for b in members {
                for c in members {
                    let message = format!(r#" {{"jsonrpc":"2.0",{a},{b},{c}}} "#);
                    let reply = read(message.as_bytes());
                    // The library's reading takes every result for one that may go on.
                    let cautious = reply.map(|reply| LooseReply {
                        may_go_on: reply.kind == Kind::Result,
                        ..reply
                    });
                    assert_eq!(cautious, read_odd(message.as_bytes()), "{message}");
                    let renamed = with_id(message.as_bytes(), b"9");
                    assert_eq!(renamed.is_ok(), reply.is_some(), "{message}");
                    replies += usize::from(reply.is_some());
                }
            }
        }
        assert!(replies > 100, "{replies}");
    }
}
