//! Appends values as JSON (RFC 8259). Every call has an audit line, and most of its texts need no escaping: those are
//! copied. The others are written by `serde_json`, and then lose what could drive a terminal or split a line.

use crate::{printable, time::write_rfc3339};
use std::{borrow::Cow, io::Write as _, net::IpAddr};

pub trait Value {
    fn write(&self, out: &mut Vec<u8>);
}

impl Value for str {
    fn write(&self, out: &mut Vec<u8>) {
        // Most texts are too short for vector instructions.
        static ESCAPED: [bool; 256] = {
            let (mut table, mut byte) = ([false; 256], 0);
            while byte < table.len() {
                table[byte] = must_be_escaped(byte as u8) || byte >= 0x7f;
                byte += 1;
            }
            table
        };
        let escape = self
            .bytes()
            .fold(false, |any, byte| any | ESCAPED[usize::from(byte)]);
        if escape {
            let json = serde_json::Value::from(self).to_string();
            return out.extend_from_slice(printable::json(&json).as_bytes());
        }
        quoted(out, self.as_bytes());
    }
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
        for (before, octet) in b"\"...".iter().zip(address.octets()) {
            out.push(*before);
            out.extend_from_slice(itoa::Buffer::new().format(octet).as_bytes());
        }
        out.push(b'"');
    }
}

/// Milliseconds since 1970, written as RFC 3339.
#[derive(Clone, Copy, Debug)]
pub struct Time(pub u64);

impl Value for Time {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(b'"');
        write_rfc3339(self.0, out);
        out.push(b'"');
    }
}

/// 32 hexadecimal digits.
#[derive(Clone, Copy, Debug)]
pub struct Hex128(pub u128);

impl Value for Hex128 {
    fn write(&self, out: &mut Vec<u8>) {
        let mut digits = [0; 32];
        for (pair, byte) in digits
            .as_chunks_mut()
            .0
            .iter_mut()
            .zip(self.0.to_be_bytes())
        {
            *pair = [byte >> 4, byte & 15];
        }
        // Without a table the compiler uses vector instructions.
        let digits = digits.map(|digit| digit + if digit < 10 { b'0' } else { b'a' - 10 });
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
fn quoted(out: &mut Vec<u8>, bytes: &[u8]) {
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
