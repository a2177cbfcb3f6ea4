//! A text without the escapes of Markdown, HTML, Python and URLs. Servers convert a page or print
//! a value without being asked to, and a model reads through all of these.

use super::escapes::run_end;
use memchr::{memchr2_iter, memchr3_iter};
use std::ops::Range;

/// The names in HTML of the characters that tokens and their surroundings have.
const ENTITIES: [(&str, char); 16] = [
    ("amp", '&'),
    ("lt", '<'),
    ("gt", '>'),
    ("quot", '"'),
    ("apos", '\''),
    ("nbsp", ' '),
    ("lowbar", '_'),
    ("hyphen", '-'),
    ("period", '.'),
    ("plus", '+'),
    ("sol", '/'),
    ("equals", '='),
    ("colon", ':'),
    ("commat", '@'),
    ("dollar", '$'),
    ("excl", '!'),
];

pub(super) struct Unescaped {
    pub text: Vec<u8>,
    /// The position behind each escape, in `text` and in the written text.
    behind: Vec<(u32, u32)>,
}

impl Unescaped {
    /// `None`: the text has no such escape.
    pub(super) fn of(written: &[u8]) -> Option<Self> {
        hiding(written).next()?;
        let mut text = Vec::with_capacity(written.len());
        let mut behind = Vec::new();
        let mut at = 0;
        while let Some(&byte) = written.get(at) {
            let Some((character, length)) = may_begin(byte).then(|| escape(written, at)).flatten()
            else {
                text.push(byte);
                at += 1;
                continue;
            };
            match u8::try_from(character) {
                Ok(ascii @ ..0x80) => text.push(ascii),
                _ => text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes()),
            }
            at += length;
            behind.push((text.len().try_into().ok()?, at.try_into().ok()?));
        }
        Some(Self { text, behind })
    }

    /// The same range in the written text.
    pub(super) fn in_written(&self, range: &Range<usize>) -> Range<usize> {
        let written = |position: usize| {
            let count = self
                .behind
                .partition_point(|(at, _)| *at as usize <= position);
            let (own, written) = self.behind[..count].last().copied().unwrap_or_default();
            written as usize + position - own as usize
        };
        written(range.start)..written(range.end)
    }
}

/// The positions of the escapes that may hide a find, in no particular order. The text may be JSON,
/// which doubles a backslash.
pub(super) fn hiding(text: &[u8]) -> impl Iterator<Item = usize> {
    let signs = memchr3_iter(b'\\', b'&', b'%', text);
    let all = signs.chain(memchr2_iter(0xc2, 0xe2, text));
    all.filter(|at| escape(text, *at).is_some())
}

#[inline]
fn may_begin(byte: u8) -> bool {
    matches!(byte, b'\\' | b'&' | b'%' | 0xc2 | 0xe2)
}

/// The character that is written at `at`, and the number of its bytes, if that is an escape.
#[inline]
fn escape(text: &[u8], at: usize) -> Option<(char, usize)> {
    if let [b'%', high @ b'0'..=b'7', low, ..] = text[at..] {
        let low = char::from(low).to_digit(16)? as u8;
        return Some((char::from((high - b'0') << 4 | low), 3));
    }
    other_escape(text, at)
}

fn other_escape(text: &[u8], at: usize) -> Option<(char, usize)> {
    let (character, length) = match &text[at..] {
        // Quotes, slashes and backslashes are JSON's, which `escapes` decodes.
        [b'\\', b'"' | b'/' | b'\\', ..] => return None,
        [b'\\', sign, ..] if sign.is_ascii_punctuation() => (char::from(*sign), 2),
        [b'\\', b'x', rest @ ..] => (numbered(rest.get(..2)?, 16)?, 4),
        [b'&', rest @ ..] => entity(&rest[..rest.len().min(10)])?,
        [0xc2, 0xa0, ..] => (' ', 2),
        [0xe2, 0x80, 0x87 | 0x89 | 0xaf, ..] => (' ', 3),
        _ => return None,
    };
    // Cards and IBANs are grouped by spaces that keep them in one line.
    let is_space = matches!(character, '\u{a0}' | '\u{2007}' | '\u{2009}' | '\u{202f}');
    Some((if is_space { ' ' } else { character }, length))
}

/// `near` follows the ampersand.
fn entity(near: &[u8]) -> Option<(char, usize)> {
    let end = run_end(near, 0, |byte| byte.is_ascii_alphanumeric() || byte == b'#');
    near.get(end).filter(|byte| **byte == b';')?;
    let character = match &near[..end] {
        [b'#', b'x' | b'X', digits @ ..] => numbered(digits, 16)?,
        [b'#', digits @ ..] => numbered(digits, 10)?,
        name => ENTITIES.iter().find(|(own, _)| own.as_bytes() == name)?.1,
    };
    Some((character, end + 2))
}

#[inline]
fn numbered(digits: &[u8], radix: u32) -> Option<char> {
    let add = |sum: u32, digit: &u8| Some(sum * radix + char::from(*digit).to_digit(radix)?);
    char::from_u32(digits.iter().try_fold(0, add)?).filter(|_| !digits.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_escape_is_read() {
        for (written, meant) in [
            (r"a\_b\-c", "a_b-c"),
            (r"a\xa0b\'", "a b'"),
            ("a&#95;b&#x2F;c&amp;d&nbsp;e", "a_b/c&d e"),
            ("a%5Fb%3d 100% %C3", "a_b= 100% %C3"),
            ("1\u{a0}2\u{202f}3 é’", "1 2 3 é’"),
        ] {
            let unescaped = Unescaped::of(written.as_bytes()).unwrap();
            assert_eq!(unescaped.text, meant.as_bytes());
            assert!(hiding(written.as_bytes()).next().is_some());
        }
        assert!(Unescaped::of(br"C:\Users a&b 5% \n &#; &#xFFFFFFF;").is_none());
    }

    #[test]
    fn a_range_leads_back_to_whole_escapes() {
        let written = "x%20a\\_b&#95;&amp;y";
        let unescaped = Unescaped::of(written.as_bytes()).unwrap();
        assert_eq!(&written[unescaped.in_written(&(2..6))], "a\\_b&#95;");
    }
}
