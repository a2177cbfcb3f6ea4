//! Turns the bytes of a file into text: UTF-8, or the UTF-16 that Windows PowerShell and Notepad write.

use super::{Pos, Problem};

/// The text of a file, without a byte order mark. Other encodings are not guessed: the error names the first byte that
/// does not fit.
pub fn decode(bytes: &[u8]) -> Result<String, Problem> {
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(unreadable("", "this is UTF-32")),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        // No text in UTF-8 has a zero in every other byte.
        [1..=0x7f, 0, 1..=0x7f, 0, ..] => utf16(bytes, u16::from_le_bytes),
        [0, 1..=0x7f, 0, 1..=0x7f, ..] => utf16(bytes, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => utf8(rest),
        _ => utf8(bytes),
    }
}

fn utf8(bytes: &[u8]) -> Result<String, Problem> {
    let Some(chunk) = bytes.utf8_chunks().next() else {
        return Ok(String::new());
    };
    match chunk.invalid().first() {
        None => Ok(chunk.valid().to_owned()),
        Some(byte) => {
            let what = format!("the byte 0x{byte:02X} is not UTF-8");
            Err(unreadable(chunk.valid(), &what))
        }
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, Problem> {
    let (pairs, odd) = bytes.as_chunks();
    let mut text = String::with_capacity(pairs.len());
    for c in char::decode_utf16(pairs.iter().copied().map(unit)) {
        let c = c.map_err(|_| unreadable(&text, "half of a character of UTF-16"))?;
        text.push(c);
    }
    match odd.is_empty() {
        true => Ok(text),
        false => Err(unreadable(&text, "UTF-16 that ends inside a character")),
    }
}

fn unreadable(before: &str, what: &str) -> Problem {
    let message = format!("{what}: save the file as UTF-8");
    Problem::error(Pos::after(before), "", message)
}
