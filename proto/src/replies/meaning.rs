//! What an id, a status or an error code in a reply means.

use crate::{
    mcp::Era,
    scan::{Kind, Value},
};
use proto_ledger::limit::Outcome;
use std::num::NonZeroU64;

/// Whether the body of an HTTP error comes from something in front of the server, or from its transport, although it has this
/// id: it is no JSON-RPC, or it is an error with the id 0, which some servers give in the place of `null`.
pub(super) fn is_transport_error(body: &[u8], id: &[u8]) -> bool {
    let has = |key: &[u8]| memchr::memmem::find(body, key).is_some();
    !has(br#""result""#) && (id == b"0" || !has(br#""jsonrpc""#))
}

/// Longest body that an error quotes, bytes.
const REASON_BYTES_MAX: usize = 500;

/// Whether the server says by this status that it has no capacity now.
pub(super) fn is_busy(status: u16) -> bool {
    matches!(status, 429 | 503)
}

/// What the body of a 429 or 503 says, as the end of the error that takes its place.
pub fn busy_reason(status: u16, body: &[u8]) -> String {
    let body = body.trim_ascii();
    // A longer body is left out whole, because a mask would not know a secret that is cut in two.
    match is_busy(status) && (1..=REASON_BYTES_MAX).contains(&body.len()) {
        true => format!(": {}", String::from_utf8_lossy(body)),
        false => String::new(),
    }
}

/// When the gateway has found out that a server has lost the session of a tool call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossFound {
    BeforeSending,
    /// An ingress may have sent the call to a replica that failed, and then to one that rejected
    /// it.
    ByRejection,
}

/// The result in the place of a tool call whose server has lost its session.
pub fn restarted(era: Era, found: LossFound) -> String {
    let fate = match found {
        LossFound::BeforeSending => "Nothing was executed.",
        LossFound::ByRejection => "It rejected this call, but may have begun it first.",
    };
    let text = format!(
        "[SESSION RESTARTED] The server lost this session: open files, pages and variables are gone. \
         {fate} Call again to go on."
    );
    let mut result =
        serde_json::json!({ "content": [{ "type": "text", "text": text }], "isError": true });
    if era == Era::Modern {
        result["resultType"] = "complete".into();
    }
    result.to_string()
}

/// The outcome that follows from the HTTP status alone; `None` where the body decides.
#[inline]
pub fn outcome_of_status(status: u16) -> Option<Outcome> {
    match status {
        401 | 403 | 404 | 405 | 413 | 415 | 429 => Some(Outcome::Rejected),
        400 | 422 => Some(Outcome::InvalidParams),
        500..=599 => Some(Outcome::Http5xx),
        200..=299 => None,
        _ => Some(Outcome::Acted),
    }
}

/// The outcome that a message means for the call that it answers.
#[inline]
pub fn outcome_of(kind: Kind, is_tool_error: bool) -> Outcome {
    match kind {
        Kind::Error(-32700 | -32601 | -32022..=-32020) => Outcome::Rejected,
        // Tools use both for their own errors, after they have run.
        Kind::Error(-32600 | -32602) => Outcome::InvalidParams,
        Kind::Error(_) => Outcome::RpcError,
        Kind::Result if is_tool_error => Outcome::ToolError,
        Kind::Result | Kind::Request | Kind::Notification => Outcome::Acted,
    }
}

/// By value, as clients compare them: `1`, `1.0` and `"1"` are the same.
#[inline]
pub fn is_same_id(a: &[u8], b: &[u8]) -> bool {
    let text = |id| Value::new(id).as_str();
    let number = |id| std::str::from_utf8(id).ok()?.parse::<f64>().ok();
    a == b
        || match (text(a), text(b)) {
            (Some(a), Some(b)) => a == b,
            (Some(a), None) => a.as_bytes() == b,
            (None, Some(b)) => a == b.as_bytes(),
            (None, None) => number(a).is_some_and(|a| Some(a) == number(b)),
        }
}

/// A number that is equal for all ids of which [`is_same_id`] holds, and for few others.
#[inline]
pub fn id_fingerprint(id: &[u8]) -> NonZeroU64 {
    // Nearly every id is a small integer, which needs no parser.
    let is_small = id.len() <= 9 && id.iter().all(u8::is_ascii_digit);
    let bits = if is_small {
        let digits = id.iter().map(|digit| u32::from(digit - b'0'));
        f64::from(digits.fold(0, |number, digit| number * 10 + digit)).to_bits()
    } else {
        bits_of_any_id(id)
    };
    NonZeroU64::MIN | bits
}

fn bits_of_any_id(id: &[u8]) -> u64 {
    let text = Value::new(id).as_str();
    let text = text
        .as_deref()
        .or(str::from_utf8(id).ok())
        .unwrap_or_default();
    match text.parse::<f64>() {
        // The sum turns -0 into 0.
        Ok(number) => (number + 0.0).to_bits(),
        // The lowest bit stays free, since the fingerprint sets it.
        Err(_) => text.bytes().fold(0, |hash: u64, byte| {
            hash.wrapping_mul(257) ^ (u64::from(byte) << 1)
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_an_id_has_one_fingerprint_and_neighbours_have_another() {
        let ids: [&[&str]; 6] = [
            &["0", "-0", "\"0\""],
            &["1", "1.0", "\"1\""],
            &["999999999", "9.99999999e8"],
            &["1000000000", "\"1000000000\""],
            &["\"call-2\""],
            &["\"call-3\"", r#""call-\u0033""#],
        ];
        let mut seen = Vec::new();
        for spellings in ids {
            let first = id_fingerprint(spellings[0].as_bytes());
            for id in spellings {
                assert_eq!(id_fingerprint(id.as_bytes()), first, "{id}");
            }
            assert!(!seen.contains(&first), "{spellings:?}");
            seen.push(first);
        }
    }
}
