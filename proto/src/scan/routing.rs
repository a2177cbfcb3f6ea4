//! The keys that determine what a message does, and spellings that parsers confuse with them.

use super::{
    reader::Text,
    reason::{Fault, Reason},
    text,
};
use crate::mcp_names;

pub(super) const META_VERSION: &[u8] = mcp_names::META_VERSION.as_bytes();
pub(super) const META_CAPABILITIES: &[u8] = mcp_names::META_CAPABILITIES.as_bytes();

/// The object in which a key is.
#[derive(Clone, Copy, Debug)]
pub(super) enum Level {
    /// The top level of JSON-RPC.
    Top,
    /// `params`.
    Params,
    /// `params._meta`.
    Meta,
}

impl Level {
    #[inline(always)]
    fn keys(self) -> &'static [&'static str] {
        match self {
            Level::Top => &["jsonrpc", "id", "method", "params", "result", "error"],
            Level::Params => &[
                "name",
                "arguments",
                "uri",
                "_meta",
                "task",
                "cursor",
                "requestState",
                "inputResponses",
            ],
            Level::Meta => &[
                mcp_names::META_VERSION,
                mcp_names::META_CAPABILITIES,
                "progressToken",
            ],
        }
    }

    /// Whether this is one of the level's keys, written without escapes.
    #[inline(always)]
    pub(super) fn has(self, raw: &[u8]) -> bool {
        self.keys().iter().any(|plain| plain.as_bytes() == raw)
    }
}

/// Whether the key is `__proto__`, which has a special meaning in JavaScript.
#[inline(always)]
pub(super) fn is_proto(key: &Text<'_>) -> bool {
    const PROTO: &[u8] = b"__proto__";
    if key.escaped {
        *key.meaning() == *PROTO
    } else {
        key.raw == PROTO
    }
}

#[inline(always)]
pub(super) fn check_proto(key: &Text<'_>) -> Result<(), Fault> {
    if is_proto(key) {
        return Err(Fault::new(Reason::ProtoKey, key.at));
    }
    Ok(())
}

/// Refuses a key that some parser would confuse with one of the level's keys.
///
/// Escapes are allowed in `_meta` only: some languages write every `/` as `\/`, and all parsers agree on the meaning.
#[inline(never)]
pub(super) fn check_key(key: &Text<'_>, level: Level) -> Result<(), Fault> {
    check_proto(key)?;
    let meant = key.meaning();
    let mut folded = false;
    for plain in level.keys() {
        if *meant == *plain.as_bytes() {
            return match level {
                Level::Top | Level::Params if key.escaped => {
                    Err(Fault::new(Reason::EscapedKey, key.at))
                }
                _ => Ok(()),
            };
        }
        folded |= text::folds_to(&meant, plain);
    }
    if folded {
        return Err(Fault::new(Reason::FoldedKey, key.at));
    }
    Ok(())
}
