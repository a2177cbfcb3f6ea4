//! Request ids that the gateway has made unique. A server with sessions sends a reply to whichever request has its id, so two
//! requests of a session must never have the same one. The client's id is part of the tagged one: any node can restore it.

use crate::scan::{IdSearch, Value};
use std::hash::{Hash, Hasher};

/// Small integers stay integers, for servers that take no others: this bit, 32 bits of tag, and the client's id. That is
/// below 2^53, which JavaScript reads exactly.
const TAGGED: u64 = 1 << 52;
const ID_BITS: u32 = 20;
/// Other ids become strings: this, the tag in eight hexadecimal digits, `s` or `n` for the type, and the client's id.
const PREFIX: &[u8] = b"\"tollgate-";

/// An id (JSON text) with a tag.
pub fn tagged(id: &[u8], tag: u32) -> Vec<u8> {
    let (kind, inner) = match (integer(id), id) {
        (Some(small), _) if small < 1 << ID_BITS => {
            return (TAGGED | u64::from(tag) << ID_BITS | small)
                .to_string()
                .into();
        }
        (_, [b'"', text @ .., b'"']) => ('s', text),
        (_, number) => ('n', number),
    };
    [PREFIX, format!("{tag:08x}{kind}").as_bytes(), inner, b"\""].concat()
}

/// The client's id in a tagged one; `None`: it has no tag.
pub fn untagged(id: &[u8]) -> Option<Vec<u8>> {
    let Some(rest) = id.strip_prefix(PREFIX) else {
        let number = integer(id).filter(|number| number >> 52 == 1)?;
        return Some((number % (1 << ID_BITS)).to_string().into());
    };
    let is_digit = |byte: &u8| matches!(byte, b'0'..=b'9' | b'-');
    match rest.get(8..)? {
        [b's', text @ ..] => Some([b"\"", text].concat()),
        [b'n', number @ .., b'"'] if !number.is_empty() && number.iter().all(is_digit) => {
            Some(number.into())
        }
        _ => None,
    }
}

/// Whether a server could take a client's own id for a tagged one, however it is spelled.
pub fn looks_tagged(id: &[u8]) -> bool {
    let is_tagged = |digits: &[u8]| integer(digits).is_some_and(|number| number >> 52 == 1);
    id.len() > PREFIX.len()
        && match Value::new(id).as_str() {
            Some(text) => text.starts_with("tollgate-") || is_tagged(text.as_bytes()),
            None => is_tagged(id),
        }
}

/// A whole reply under the client's id; `None`: it is no reply, or its id has no tag.
pub fn restored(message: &[u8]) -> Option<Vec<u8>> {
    let id = IdSearch::of_reply(message)?;
    let own = untagged(message.get(id.clone())?)?;
    Some([message.get(..id.start)?, &own, message.get(id.end..)?].concat())
}

/// Hashes an id by value, so that ids which some server takes for the same hash alike: `1` and `"1"`, `0` and `-0`.
pub fn hash_id(id: &[u8], hasher: &mut impl Hasher) {
    match Value::new(id).as_str() {
        Some(text) => text.as_bytes().hash(hasher),
        None if id == b"-0" => b"0"[..].hash(hasher),
        // JavaScript rounds integers of more digits.
        None if id.len() > 15 => {
            let number = str::from_utf8(id)
                .ok()
                .and_then(|id| id.parse::<f64>().ok());
            number.map(f64::to_bits).hash(hasher);
        }
        None => id.hash(hasher),
    }
}

fn integer(id: &[u8]) -> Option<u64> {
    str::from_utf8(id).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_id_survives_every_tag_and_small_integers_stay_integers() {
        let own = [
            "0",
            "7",
            "1048575",
            "1048576",
            "-3",
            "1798275714000",
            r#""7""#,
            r#""""#,
            r#""a\"\u00e9""#,
        ];
        for (at, id) in own.map(str::as_bytes).into_iter().enumerate() {
            assert!(untagged(id).is_none() && !looks_tagged(id));
            for tag in [0, 1, u32::MAX] {
                let once = tagged(id, tag);
                let value: serde_json::Value = serde_json::from_slice(&once).unwrap();
                assert_eq!(
                    value.as_u64().is_some_and(|number| number < 1 << 53),
                    at < 3
                );
                assert!(looks_tagged(&once));
                assert_eq!(untagged(&once).as_deref(), Some(id));
                assert_eq!(untagged(&tagged(&once, 5)).as_ref(), Some(&once));
                let reply = |id: &[u8]| [br#"{"result":{"id":1},"id":"#, id, b"}"].concat();
                assert_eq!(restored(&reply(&once)), Some(reply(id)));
            }
        }
        assert!(
            looks_tagged(br#""\u0074ollgate-00000001s""#) && looks_tagged(br#""4503599627370496""#)
        );
    }
}
