//! Appends values as JSON (RFC 8259). Every call has an audit line, and most of its texts need no escaping: those are
//! copied. The others are written by `serde_json`, and then lose what could drive a terminal or split a line.

use crate::printable;
use proto_ledger::time::write_rfc3339;
use std::{borrow::Cow, cell::Cell, io::Write as _, net::IpAddr};

pub trait Value {
    fn write(&self, out: &mut Vec<u8>);
}

impl Value for str {
    fn write(&self, out: &mut Vec<u8>) {
        if !is_plain(self.as_bytes()) {
            let json = serde_json::Value::from(self).to_string();
            return out.extend_from_slice(printable::json(&json).as_bytes());
        }
        quoted(out, self.as_bytes());
    }
}

/// Whether the bytes are ASCII that JSON takes as it is.
#[inline]
pub fn is_plain(text: &[u8]) -> bool {
    let Some(last) = text.last_chunk() else {
        return !text
            .iter()
            .any(|&byte| must_be_escaped(byte) || byte >= 0x7f);
    };
    // Most texts are too short for vector instructions, so this takes eight bytes at a time.
    let words = text.as_chunks().0.iter();
    words.fold(unusual_bytes(last), |any, word| any | unusual_bytes(word)) == 0
}

/// Not zero if one of the bytes needs an escape or is no printable ASCII.
#[inline]
fn unusual_bytes(word: &[u8; 8]) -> u64 {
    const ONES: u64 = u64::MAX / 255;
    let word = u64::from_le_bytes(*word);
    // Subtracting sets the high bit of a byte that is too small, and adding one that of 0x7f.
    let equal_to = |byte: u8| (word ^ (ONES * u64::from(byte))).wrapping_sub(ONES);
    let outside = word | word.wrapping_sub(ONES * 0x20) | word.wrapping_add(ONES);
    (outside | equal_to(b'"') | equal_to(b'\\')) & (ONES * 0x80)
}

impl Value for Cow<'_, str> {
    fn write(&self, out: &mut Vec<u8>) {
        str::write(self, out);
    }
}

/// A constant of the code, in which nothing needs escaping.
#[derive(Clone, Copy, Debug)]
pub struct Word(pub &'static str);

impl Value for Word {
    #[inline]
    fn write(&self, out: &mut Vec<u8>) {
        debug_assert!(!self.0.bytes().any(must_be_escaped), "{}", self.0);
        quoted(out, self.0.as_bytes());
    }
}

impl Value for u64 {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(itoa::Buffer::new().format(*self).as_bytes());
    }
}

impl Value for IpAddr {
    fn write(&self, out: &mut Vec<u8>) {
        let IpAddr::V4(address) = self else {
            return write!(out, "\"{self}\"").expect("invariant: memory takes what is written");
        };
        out.reserve("\"255.255.255.255\"".len());
        for (before, octet) in b"\"...".iter().zip(address.octets()) {
            out.push(*before);
            if octet >= 100 {
                out.push(b'0' + octet / 100);
            }
            if octet >= 10 {
                out.push(b'0' + octet / 10 % 10);
            }
            out.push(b'0' + octet % 10);
        }
        out.push(b'"');
    }
}

/// Seconds since 1970. Before it, every time has a text of its own and of the same length.
const YEAR_9000: u64 = 221_845_392_000;

/// Milliseconds since 1970, written as RFC 3339.
#[derive(Clone, Copy, Debug)]
pub struct Time(pub u64);

impl Value for Time {
    fn write(&self, out: &mut Vec<u8>) {
        thread_local! {
            /// The second that was written last, and its text up to the point.
            static LAST: Cell<Option<(u64, [u8; 20])>> = const { Cell::new(None) };
        }
        let (second, ms) = (self.0 / 1_000, self.0 % 1_000);
        if let Some((_, text)) = LAST.get().filter(|(last, _)| *last == second) {
            let [hundreds, tens, ones] = [100, 10, 1].map(|unit| b'0' + (ms / unit % 10) as u8);
            out.push(b'"');
            out.extend_from_slice(&text);
            return out.extend_from_slice(&[hundreds, tens, ones, b'Z', b'"']);
        }
        out.push(b'"');
        let start = out.len();
        write_rfc3339(self.0, out);
        let text = out[start..].first_chunk().filter(|_| second < YEAR_9000);
        LAST.set(text.map(|text| (second, *text)));
        out.push(b'"');
    }
}

/// 32 hexadecimal digits.
#[derive(Clone, Copy, Debug)]
pub struct Hex128(pub u128);

impl Value for Hex128 {
    fn write(&self, out: &mut Vec<u8>) {
        const ONES: u64 = u64::MAX / 255;
        let mut digits = [0; 32];
        let bytes = self.0.to_be_bytes();
        for (eight, four) in (digits.as_chunks_mut().0.iter_mut()).zip(bytes.as_chunks().0) {
            // Each half of a byte moves into a byte of its own. Adding 6 carries where the digit is a letter.
            let halves = u64::from(u32::from_be_bytes(*four));
            let halves = (halves | halves << 16) & 0x0000_ffff_0000_ffff;
            let halves = (halves | halves << 8) & 0x00ff_00ff_00ff_00ff;
            let halves = (halves | halves << 4) & (ONES * 0x0f);
            let letters = (halves + ONES * 6) >> 4 & ONES;
            let text = halves + ONES * u64::from(b'0') + letters * u64::from(b'a' - b'9' - 1);
            *eight = text.to_be_bytes();
        }
        quoted(out, &digits);
    }
}

pub fn list<T>(out: &mut Vec<u8>, items: &[T], write: impl Fn(&T, &mut Vec<u8>)) {
    out.push(b'[');
    for (i, item) in items.iter().enumerate() {
        if i > 0 {
            out.push(b',');
        }
        write(item, out);
    }
    out.push(b']');
}

#[inline]
pub fn quoted(out: &mut Vec<u8>, bytes: &[u8]) {
    out.reserve(bytes.len() + 2);
    out.push(b'"');
    out.extend_from_slice(bytes);
    out.push(b'"');
}

/// RFC 8259 section 7.
const fn must_be_escaped(byte: u8) -> bool {
    byte < b' ' || byte == b'"' || byte == b'\\'
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn written(value: &(impl Value + ?Sized)) -> String {
        let mut out = b"before".to_vec();
        value.write(&mut out);
        String::from_utf8(out.split_off(6)).unwrap()
    }

    proptest! {
        #[test]
        fn a_text_is_written_as_serde_json_writes_it_but_for_active_characters(text in r#"[\PC\x00-\x20"\\\x7f-\x9f\u{2028}\u{202e}]{0,80}"#, plain in "[ -~é世]{0,80}") {
            for text in [text, plain] {
                let (ours, theirs) = (written(&*text), serde_json::to_string(&text).unwrap());
                prop_assert_eq!(&ours, &printable::json(&theirs));
                prop_assert!(!ours.contains(printable::is_active));
                prop_assert_eq!(serde_json::from_str::<String>(&ours).unwrap(), text);
            }
        }

        #[test]
        fn a_time_is_written_the_same_after_any_other(first in 0..300_000_000_000_000_u64, step in 0..1_500_u64) {
            for unix_ms in [first, first + step, first] {
                let mut expected = Vec::new();
                write_rfc3339(unix_ms, &mut expected);
                prop_assert_eq!(written(&Time(unix_ms)).into_bytes(), [b"\"", &expected[..], b"\""].concat());
            }
        }

        #[test]
        fn numbers_and_addresses_are_written_as_rust_shows_them(number: u64, hex: u128, four: [u8; 4], six: [u16; 8]) {
            prop_assert_eq!(written(&number), number.to_string());
            prop_assert_eq!(written(&Hex128(hex)), format!("\"{hex:032x}\""));
            for address in [IpAddr::from(four), IpAddr::from(six)] {
                prop_assert_eq!(written(&address), format!("\"{address}\""));
            }
        }
    }

    #[test]
    fn every_byte_that_json_wants_escaped_is() {
        for byte in 0..0x7f_u8 {
            let text = char::from(byte).to_string();
            let quoted = written(&*text);
            assert_eq!(quoted, serde_json::to_string(&text).unwrap());
            assert_eq!(must_be_escaped(byte), quoted.len() != 3, "{byte}");
        }
    }

    #[test]
    fn a_byte_is_judged_alike_at_every_place_of_a_text() {
        for byte in 0..=u8::MAX {
            let expected = !must_be_escaped(byte) && byte < 0x7f;
            for length in 1..20 {
                for place in 0..length {
                    let mut text = vec![b'#'; length];
                    text[place] = byte;
                    assert_eq!(is_plain(&text), expected, "{text:?}");
                }
            }
        }
    }

    #[test]
    fn a_list_has_commas_between_its_items() {
        let listed = |items: &[u64]| {
            let mut out = Vec::new();
            list(&mut out, items, u64::write);
            String::from_utf8(out).unwrap()
        };
        assert_eq!(listed(&[]), "[]");
        assert_eq!(listed(&[1]), "[1]");
        assert_eq!(listed(&[1, 2, 3]), "[1,2,3]");
    }
}
