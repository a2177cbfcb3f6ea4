//! Text files that a server sends in Base64, as the `blob` of a resource. Servers may do so when
//! they do not know a file's type, which is usual for `.env`.

use super::escapes::{self, closing_quote};
use base64::{
    Engine, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use memchr::memmem::Finder;
use std::{ops::Range, sync::LazyLock};

/// This codec reads as leniently as clients do, and writes what the protocol asks for.
pub(super) const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);
const KEY: &str = "\"blob\"";
/// Most binary files are recognised within this many characters, so their rest is not decoded.
const HEAD_CHARACTERS: usize = 128;

/// Where JSON has the strings of its members `blob`, without their quotes. Structured content
/// often repeats a resource, so the place of the member does not matter.
pub(super) fn blobs(json: &[u8]) -> impl Iterator<Item = Range<usize>> {
    static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(KEY));
    FINDER.find_iter(json).filter_map(|at| {
        let behind_key = json[at + KEY.len()..].trim_ascii_start();
        let value = behind_key.strip_prefix(b":")?.trim_ascii_start();
        let start = json.len() - value.strip_prefix(b"\"")?.len();
        Some(start..closing_quote(json, start, b'"'))
    })
}

/// Decodes a blob that still has JSON's escapes. Returns `None` unless it is a text in Base64.
pub(super) fn text_in(written: &[u8]) -> Option<(String, Encoding)> {
    // An escape takes six bytes for one character.
    let mut head = standard_characters(&written[..written.len().min(8 * HEAD_CHARACTERS)]);
    head.truncate(HEAD_CHARACTERS);
    if BASE64.decode(head).is_ok_and(|head| is_binary(&head)) {
        return None;
    }
    let file = BASE64.decode(standard_characters(written)).ok()?;
    if is_binary(&file) {
        return None;
    }
    let wide = match &file[..] {
        [0xff, 0xfe, ..] => utf_16(&file, u16::from_le_bytes).zip(Some(Encoding::Utf16Le)),
        [0xfe, 0xff, ..] => utf_16(&file, u16::from_be_bytes).zip(Some(Encoding::Utf16Be)),
        _ => None,
    };
    wide.or_else(|| match String::from_utf8(file) {
        Ok(text) => Some((text, Encoding::Utf8)),
        Err(error) => latin_1(error.as_bytes()).zip(Some(Encoding::Latin1)),
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    Utf8,
    Utf16Le,
    Utf16Be,
    /// Latin-1 keeps every byte, so it stands for all other encodings that extend ASCII.
    Latin1,
}

impl Encoding {
    pub(super) fn encode(self, text: String) -> Vec<u8> {
        match self {
            Self::Utf8 => text.into_bytes(),
            Self::Utf16Le => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            Self::Utf16Be => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            Self::Latin1 => text.chars().map(|letter| letter as u8).collect(),
        }
    }
}

/// Some servers break Base64 into lines, or use the alphabet for URLs.
fn standard_characters(written: &[u8]) -> Vec<u8> {
    let mut characters = escapes::decoded(written);
    characters.retain_mut(|character| {
        *character = match *character {
            b'-' => b'+',
            b'_' => b'/',
            other => other,
        };
        !character.is_ascii_whitespace()
    });
    characters
}

fn is_binary(file: &[u8]) -> bool {
    let is_wide = matches!(file, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    // A PDF or a tar archive may be all text, but has offsets, which a placeholder would move.
    let has_offsets =
        file.starts_with(b"%PDF-") || matches!(file.get(257..263), Some(b"ustar\0" | b"ustar "));
    has_offsets || !is_wide && file.contains(&0) && has_control_bytes(file)
}

/// Control bytes that texts have do not count: white space, a terminal's codes, DOS's end of file,
/// and the NULs of UTF-16 and of a log that was truncated while it was open.
fn has_control_bytes(file: &[u8]) -> bool {
    let is_text = |byte: &u8| matches!(byte, 0 | 0x07..=0x0d | 0x1a | 0x1b | b' '..);
    !file.iter().all(is_text)
}

/// Returns `None` unless the whole file is UTF-16. A line of ASCII that another shell has appended
/// would read as Chinese, and hide its secret.
fn utf_16(file: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let mut ascii_runs = file.split(|byte| !matches!(byte, b' '..=b'~' | b'\r' | b'\n'));
    if ascii_runs.any(|run| run.len() >= 16 && run.contains(&b'\n')) && !has_control_bytes(file) {
        return None;
    }
    let units = file.as_chunks().0.iter().copied().map(unit);
    let text: String = char::decode_utf16(units)
        .map(|letter| letter.unwrap_or(char::REPLACEMENT_CHARACTER))
        .collect();
    (!text.contains('\0')).then_some(text)
}

/// Any bytes are Latin-1, so only control bytes tell that they are no text.
fn latin_1(file: &[u8]) -> Option<String> {
    (!has_control_bytes(file)).then(|| file.iter().copied().map(char::from).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_string_of_a_member_is_a_blob() {
        let json = r#"{"type":"blob","blob" : "a\/b","t":"\"blob\":\"c\"","blob":7,"blob":"open"#;
        let found = Vec::from_iter(blobs(json.as_bytes()).map(|range| &json[range]));
        assert_eq!(found, [r"a\/b", "open"]);
    }

    #[test]
    fn a_text_that_ends_inside_a_character_is_read_and_keeps_its_bytes() {
        let file = &"price: 5 €".as_bytes()[..11];
        let (text, encoding) = text_in(BASE64.encode(file).as_bytes()).unwrap();
        assert!(text.starts_with("price: 5 "), "{text}");
        assert_eq!(encoding.encode(text), file);
    }

    #[test]
    fn a_file_that_only_begins_as_text_is_binary() {
        let file = "#!/bin/sh\n".repeat(100) + "\x1f\0";
        assert_eq!(text_in(BASE64.encode(file).as_bytes()), None);
    }
}
