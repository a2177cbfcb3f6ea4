//! Decodes one level of JSON's escapes in any text, and finds the way back to the written bytes.
//!
//! Unlike the scanner, this accepts everything: a backslash that begins no escape stays, and half of a surrogate pair becomes
//! U+FFFD.

use memchr::{memchr, memmem::Finder};
use std::sync::LazyLock;

/// The escapes that can stand for a character inside a token. The others stand for quotes, backslashes and white space.
static HIDING: LazyLock<[Finder<'static>; 2]> =
    LazyLock::new(|| [Finder::new("\\u"), Finder::new("\\/")]);

/// The positions of the escapes that may hide a find, in no particular order.
pub(super) fn hiding(text: &[u8]) -> impl Iterator<Item = usize> {
    let finders = match memchr(b'\\', text) {
        Some(_) => &HIDING[..],
        None => &[],
    };
    finders.iter().flat_map(|finder| finder.find_iter(text))
}

/// The character that the backslash at `at` begins, and the number of bytes that it is written with.
pub(super) fn escape(text: &[u8], at: usize) -> (char, usize) {
    let unit = |at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix(b"\\u")?;
        let add = |sum: u32, digit: &u8| Some(sum << 4 | char::from(*digit).to_digit(16)?);
        digits.iter().try_fold(0, add)
    };
    let simple = match text.get(at + 1) {
        Some(byte @ (b'"' | b'\\' | b'/')) => char::from(*byte),
        Some(b'b') => '\u{8}',
        Some(b'f') => '\u{c}',
        Some(b'n') => '\n',
        Some(b'r') => '\r',
        Some(b't') => '\t',
        _ => {
            let (code, length) = match (unit(at), unit(at + 6)) {
                (None, _) => return ('\\', 1),
                (Some(high @ 0xd800..0xdc00), Some(low @ 0xdc00..0xe000)) => {
                    (0x1_0000 + ((high - 0xd800) << 10) + (low - 0xdc00), 12)
                }
                (Some(code), _) => (code, 6),
            };
            return (char::from_u32(code).unwrap_or('\u{fffd}'), length);
        }
    };
    (simple, 2)
}

pub(super) fn decoded(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = memchr(b'\\', rest) {
        let (character, length) = escape(rest, at);
        out.extend_from_slice(&rest[..at]);
        out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        rest = &rest[at + length..];
    }
    out.extend_from_slice(rest);
    out
}

/// Turns ascending positions in the [`decoded`] text into positions in the written one.
pub(super) struct WrittenPositions<'t> {
    text: &'t [u8],
    written: usize,
    decoded: usize,
}

impl<'t> WrittenPositions<'t> {
    pub(super) fn new(text: &'t [u8]) -> Self {
        Self {
            text,
            written: 0,
            decoded: 0,
        }
    }

    pub(super) fn of(&mut self, position: usize) -> usize {
        while self.decoded < position && self.written < self.text.len() {
            let end = (self.written + position - self.decoded).min(self.text.len());
            let plain = &self.text[self.written..end];
            let (written, decoded) = match memchr(b'\\', plain) {
                Some(0) => {
                    let (character, length) = escape(self.text, self.written);
                    (length, character.len_utf8())
                }
                Some(length) => (length, length),
                None => (plain.len(), plain.len()),
            };
            self.written += written;
            self.decoded += decoded;
        }
        self.written
    }
}

/// The position of the quote that closes the string whose content begins at `from`; the text's length if there is none.
pub(super) fn closing_quote(text: &[u8], mut from: usize, quote: u8) -> usize {
    while let Some(found) = text
        .get(from..)
        .and_then(|rest| memchr::memchr2(quote, b'\\', rest))
    {
        if text[from + found] == quote {
            return from + found;
        }
        from += found + 2;
    }
    text.len()
}

/// Whether no letter or digit stands before this position. The end of an escape such as `\n` or `%20`, or of a terminal's colour
/// code, does not count.
#[inline]
pub(super) fn begins_word(text: &[u8], at: usize) -> bool {
    match text[..at] {
        [.., b'\\', b'n' | b'r' | b't' | b'b' | b'f'] | [] => true,
        [.., b'%', b'0'..=b'7', last] if last.is_ascii_hexdigit() => true,
        [.., last] => !last.is_ascii_alphanumeric() || ends_colour_code(text, at),
    }
}

/// Whether a code such as `ESC[1;32m` or `ESC[K` ends at this position. Logs write its first character in many ways.
pub(super) fn ends_colour_code(text: &[u8], at: usize) -> bool {
    let start = || {
        run_start(text, at - 1, 32, |byte| {
            byte.is_ascii_digit() || byte == b';'
        })
    };
    matches!(text.get(..at), Some([.., b'm' | b'K'])) && text[..start()].ends_with(b"[")
}

/// Whether no letter or digit stands at this position.
#[inline]
pub(super) fn ends_word(text: &[u8], at: usize) -> bool {
    !text.get(at).is_some_and(u8::is_ascii_alphanumeric)
}

/// Whether a token may have this byte.
pub(super) fn is_in_word(byte: u8) -> bool {
    byte.is_ascii_graphic() && !matches!(byte, b'"' | b'\'' | b'`' | b'\\' | b'<' | b'>')
}

pub(super) fn is_base64(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/' | b'=')
}

/// The end of the run of bytes from `from` that `belongs` accepts.
#[inline]
pub(super) fn run_end(text: &[u8], from: usize, belongs: impl Fn(u8) -> bool) -> usize {
    let rest = text.get(from..).unwrap_or_default();
    from + rest.iter().take_while(|byte| belongs(**byte)).count()
}

/// The start of the run of at most `bytes_max` bytes before `end` that `belongs` accepts.
#[inline]
pub(super) fn run_start(
    text: &[u8],
    end: usize,
    bytes_max: usize,
    belongs: impl Fn(u8) -> bool,
) -> usize {
    let before = text[..end].iter().rev().take(bytes_max);
    end - before.take_while(|byte| belongs(**byte)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_text_can_be_decoded() {
        for (written, meant) in [
            (r#"a\"b\\c\/\n"#, "a\"b\\c/\n"),
            (r"\u0041\ud83d\ude00", "A😀"),
            (r"\ud83d!", "\u{fffd}!"),
            (r"C:\Users\u12\", r"C:\Users\u12\"),
        ] {
            assert_eq!(decoded(written.as_bytes()), meant.as_bytes());
        }
    }

    #[test]
    fn positions_lead_back_to_the_written_text() {
        let mut positions = WrittenPositions::new(br"a\u00e9\nbc");
        assert_eq!([0, 1, 3, 4, 6].map(|at| positions.of(at)), [0, 1, 7, 9, 11]);
    }
}
