//! Checks a reply: every one has a class, and within it a code.

use crate::result::Class;
use proto::scan::{self, Body, Bounds, Envelope, Kind, Sender, Value};
use std::borrow::Cow;

/// Bytes of a text that are kept for people.
const SAMPLE_BYTES: usize = 300;
/// JSON-RPC codes that gateways use for limits.
const RATE_LIMITED: [i64; 2] = [-32029, -32005];

/// The class of a reply and the reason for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedReply {
    pub class: Class,
    pub code: Option<Cow<'static, str>>,
    /// What was seen, where it was not what was due.
    pub text: Option<String>,
}

#[derive(Clone, Copy, Debug)]
pub struct Expected<'a> {
    pub id: u64,
    pub method: &'a str,
    /// The tool's text, where it is known.
    pub text: Option<&'a str>,
}

impl CheckedReply {
    pub const OK: Self = Self {
        class: Class::Ok,
        code: None,
        text: None,
    };

    pub fn new(class: Class, code: impl Into<Cow<'static, str>>, text: &str) -> Self {
        let end = text.floor_char_boundary(SAMPLE_BYTES);
        Self {
            class,
            code: Some(code.into()),
            text: Some(text.get(..end).unwrap_or_default().to_owned()),
        }
    }
}

/// Checks a whole reply that is not a stream.
pub fn reply(status: u16, body: &[u8], expected: &Expected<'_>) -> CheckedReply {
    if status != 200 {
        return by_status(status, body);
    }
    match scan::read(body, &Bounds::default(), Sender::Server) {
        Ok(Body::One(message)) => self::message(&message, expected),
        Ok(Body::Batch(_)) => CheckedReply::new(Class::WrongBody, "batch", &lossy(body)),
        Err(refusal) => CheckedReply::new(
            Class::WrongBody,
            "unreadable",
            &format!("{}: {}", refusal.reason.text(), lossy(body)),
        ),
    }
}

pub fn message(message: &Envelope<'_>, expected: &Expected<'_>) -> CheckedReply {
    let mut digits = itoa::Buffer::new();
    let id = digits.format(expected.id).as_bytes();
    match message.kind {
        Kind::Result if message.id == Some(id) => result(message, expected),
        // An error before the id was read has none.
        Kind::Error(code) if message.id == Some(id) || message.id == Some(b"null") => {
            error(code, message.raw)
        }
        Kind::Result | Kind::Error(_) => {
            let text = format!("expected {}: {}", expected.id, lossy(message.raw));
            CheckedReply::new(Class::WrongId, lossy(message.id.unwrap_or(b"none")), &text)
        }
        Kind::Request | Kind::Notification => {
            CheckedReply::new(Class::WrongBody, "no response", &lossy(message.raw))
        }
    }
}

/// Classifies a reply whose HTTP status is not the one that was due.
pub fn by_status(status: u16, body: &[u8]) -> CheckedReply {
    let code = || Cow::Owned(format!("http {status}"));
    let class = match status {
        429 => Class::RateLimited,
        500.. => Class::ServerError,
        200..=299 => {
            return CheckedReply::new(Class::WrongBody, code(), "a request must have a response");
        }
        _ => Class::Rejected,
    };
    let mut code = code();
    if let Ok(Body::One(message)) = scan::read(body, &Bounds::default(), Sender::Server)
        && let Kind::Error(rpc) = message.kind
    {
        code = Cow::Owned(format!("http {status} rpc {rpc}"));
    }
    CheckedReply::new(class, code, &lossy(body))
}

fn error(code: i64, raw: &[u8]) -> CheckedReply {
    let text = lossy(raw);
    let lower = text.to_ascii_lowercase();
    let class = if RATE_LIMITED.contains(&code)
        || lower.contains("rate limit")
        || lower.contains("too many requests")
    {
        Class::RateLimited
    } else {
        Class::Rejected
    };
    CheckedReply::new(class, format!("rpc {code}"), &text)
}

fn result(message: &Envelope<'_>, expected: &Expected<'_>) -> CheckedReply {
    let Some(result) = message.result.map(Value::new) else {
        return CheckedReply::new(Class::WrongBody, "no result", &lossy(message.raw));
    };
    match expected.method {
        "tools/call" => {}
        "tools/list" => return has(result, "tools"),
        "prompts/list" => return has(result, "prompts"),
        "resources/list" => return has(result, "resources"),
        _ => return CheckedReply::OK,
    }
    // One pass, because every look-up reads the whole reply again.
    let (mut text, mut error, mut needs_input, mut meta) = (None, false, false, None);
    for (key, value) in result.members() {
        match &*key {
            "content" => text = value.index(0).and_then(|c| c.get("text")),
            "isError" => error = value.as_bool() == Some(true),
            "resultType" => needs_input = value.raw() == br#""input_required""#,
            "_meta" => meta = Some(value),
            _ => {}
        }
    }
    if needs_input {
        return CheckedReply::new(Class::Rejected, "input_required", &lossy(message.raw));
    }
    if error {
        let received = text.and_then(|t| t.as_str()).unwrap_or_default();
        let denial = meta.and_then(|meta| meta.get("dev.tollgate/denial"));
        return failed(&received, denial);
    }
    let received = text.and_then(|t| t.as_str());
    match (received, expected.text) {
        (None, None) if result.get("content").is_some() => CheckedReply::OK,
        (None, _) => CheckedReply::new(Class::WrongBody, "no text", &lossy(message.raw)),
        (Some(received), Some(due)) if received != due => CheckedReply::new(
            Class::WrongBody,
            "another text",
            &format!("expected {due:.100?}, received {received:.150?}"),
        ),
        _ => CheckedReply::OK,
    }
}

fn has(result: Value<'_>, key: &str) -> CheckedReply {
    match result.get(key).map(|v| v.kind()) {
        Some(scan::value::Type::Array) => CheckedReply::OK,
        _ => CheckedReply::new(Class::WrongBody, "no list", &lossy(result.raw())),
    }
}

/// A result with `isError`: a gateway's denial, or the tool's own failure.
fn failed(received: &str, denial: Option<Value<'_>>) -> CheckedReply {
    if let Some(denial) = denial {
        let code = denial.get("code").and_then(|c| c.as_str());
        let code = code.unwrap_or(Cow::Borrowed("unknown")).into_owned();
        return CheckedReply::new(Class::Denied, code, received);
    }
    if received.contains("POLICY DENIED") {
        let lower = received.to_ascii_lowercase();
        let limit = lower.contains("rate limit") || lower.contains("try again");
        return CheckedReply::new(
            Class::Denied,
            if limit { "limit" } else { "policy" },
            received,
        );
    }
    CheckedReply {
        code: None,
        ..CheckedReply::new(Class::ToolError, "", received)
    }
}

fn lossy(bytes: &[u8]) -> String {
    let kept = bytes.get(..SAMPLE_BYTES).unwrap_or(bytes);
    String::from_utf8_lossy(kept).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(status: u16, body: &str, text: Option<&str>) -> (Class, String) {
        let expected = Expected {
            id: 7,
            method: "tools/call",
            text,
        };
        let checked = reply(status, body.as_bytes(), &expected);
        (checked.class, checked.code.unwrap_or_default().into_owned())
    }

    #[test]
    fn every_reply_has_one_class() {
        let ok = r#"{"jsonrpc":"2.0","id":7,"result":{"content":[{"type":"text","text":"a\"b"}]}}"#;
        let denied = r#"{"jsonrpc":"2.0","id":7,"result":{"content":[{"type":"text","text":"no"}],"isError":true,"_meta":{"dev.tollgate/denial":{"code":"limit"}}}}"#;
        let other = r#"{"jsonrpc":"2.0","id":7,"result":{"content":[{"type":"text","text":"[X POLICY DENIED] Rate limit of 5"}],"isError":true}}"#;
        let tool = r#"{"jsonrpc":"2.0","id":7,"result":{"content":[{"type":"text","text":"it broke"}],"isError":true}}"#;
        let rpc = |code: i64, message: &str| {
            format!(r#"{{"jsonrpc":"2.0","id":7,"error":{{"code":{code},"message":"{message}"}}}}"#)
        };
        let rows: &[(u16, &str, Option<&str>, Class, &str)] = &[
            (200, ok, None, Class::Ok, ""),
            (200, ok, Some("a\"b"), Class::Ok, ""),
            (200, ok, Some("ab"), Class::WrongBody, "another text"),
            (200, denied, None, Class::Denied, "limit"),
            (200, other, None, Class::Denied, "limit"),
            (200, tool, None, Class::ToolError, ""),
            (200, &rpc(-32602, "no"), None, Class::Rejected, "rpc -32602"),
            (
                200,
                &rpc(-32000, "Rate limit reached"),
                None,
                Class::RateLimited,
                "rpc -32000",
            ),
            (200, &ok.replace(":7", ":8"), None, Class::WrongId, "8"),
            (
                200,
                &ok.replace(":7", ":\"7\""),
                None,
                Class::WrongId,
                "\"7\"",
            ),
            (200, "{}", None, Class::WrongBody, "unreadable"),
            (200, "<html>", None, Class::WrongBody, "unreadable"),
            (200, "", None, Class::WrongBody, "unreadable"),
            (202, "", None, Class::WrongBody, "http 202"),
            (429, "", None, Class::RateLimited, "http 429"),
            (401, "", None, Class::Rejected, "http 401"),
            (
                404,
                &rpc(-32601, "no"),
                None,
                Class::Rejected,
                "http 404 rpc -32601",
            ),
            (503, "", None, Class::ServerError, "http 503"),
        ];
        for (status, body, text, class, code) in rows {
            let (seen, code_seen) = check(*status, body, *text);
            assert_eq!(
                (seen, code_seen.as_str()),
                (*class, *code),
                "{status} {body}"
            );
        }
    }
}
