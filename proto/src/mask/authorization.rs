//! Finds the credential in an `Authorization` header. The tests are those of `secrets`.

use super::{
    escapes::{is_in_word, run_end},
    passwords::{LEAD_BYTES_MAX, VALUE_BYTES_MAX},
};
use std::ops::Range;

/// The credential behind the name of the header, which ends at `from`.
pub(super) fn authorization(text: &[u8], from: usize) -> Option<Range<usize>> {
    let near = &text[..text.len().min(from + 16)];
    let colon = run_end(near, from, |byte| {
        matches!(byte, b'"' | b'\'' | b']' | b' ')
    });
    let is_padding = |byte| matches!(byte, b'"' | b'\'' | b'[' | b'>' | b' ' | b'\t');
    let start = match text.get(colon)? {
        b':' | b'=' | b',' => run_end(near, colon + 1, is_padding),
        // nginx and Apache write the quoted value behind a space.
        _ if matches!(text[from..colon], [b' ', .., b'"' | b'\'']) => colon,
        _ => return None,
    };
    // Python prints bytes as `b'…'`.
    let is_bytes = matches!(text[start..], [b'b', b'"' | b'\'', ..]);
    header_credential(text, start + if is_bytes { 2 } else { 0 })
}

/// The credential in a value of `Authorization` that begins at `from`. Its scheme stays.
pub(super) fn header_credential(text: &[u8], from: usize) -> Option<Range<usize>> {
    const SCHEMES: [&str; 12] = [
        "sharedkey",
        "basic",
        "ssws",
        "dpop",
        "bearer",
        "token",
        "apikey",
        "api-key",
        "bot",
        "negotiate",
        "ntlm",
        "oauth",
    ];
    let text = &text[..text.len().min(from + VALUE_BYTES_MAX)];
    let first = from..token_end(text, from);
    let has_scheme = SCHEMES
        .iter()
        .any(|scheme| text[first.clone()].eq_ignore_ascii_case(scheme.as_bytes()));
    let second = run_end(text, first.end, |byte| byte == b' ');
    if let Some(value) = secret_parameter(text, second).filter(|_| second > first.end) {
        return Some(value);
    }
    let second = second..token_end(text, second);
    let has = |range: &Range<usize>, class: fn(&u8) -> bool| text[range.clone()].iter().any(class);
    let is_random = |range: &Range<usize>| {
        let is_time = range.len() <= 32
            && matches!(
                text[range.clone()],
                [_, _, _, _, b'-', _, _, b'-', _, _, b'T', ..]
            );
        !is_time
            && range.len() >= 16
            && has(range, u8::is_ascii_digit)
            && has(range, u8::is_ascii_alphabetic)
    };
    // Neither a word nor the name of a variable is a credential.
    let is_no_name = has(&second, u8::is_ascii_digit)
        || second.len() >= 24
        || has(&second, u8::is_ascii_lowercase)
            && text[second.clone()]
                .iter()
                .skip(1)
                .any(u8::is_ascii_uppercase);
    if has_scheme && second.len() >= 6 && is_no_name {
        return Some(second);
    }
    // Code calls a function here, and prose has no scheme before a reference.
    let is_call = |range: &Range<usize>| range.len() <= 64 && text.get(range.end) == Some(&b'(');
    let is_prose = first.len() <= 5
        && second.len() < 24
        && text[first.clone()].iter().all(u8::is_ascii_lowercase);
    let found = [first, second]
        .into_iter()
        .find(|range| is_random(range) && !is_call(range));
    found.filter(|_| !is_prose)
}

/// The first token or signature in a list such as `Credential=…, Signature=…` or `oauth_nonce="…", oauth_token="…"`.
fn secret_parameter(text: &[u8], mut at: usize) -> Option<Range<usize>> {
    let near = &text[..text.len().min(at + 2 * LEAD_BYTES_MAX)];
    while at < near.len() {
        let name = at..run_end(near, at, |byte| byte.is_ascii_alphabetic() || byte == b'_');
        let rest = near[name.end..].strip_prefix(b"=")?;
        let start = name.end + 1 + usize::from(rest.starts_with(b"\""));
        let belongs = |byte: u8| is_in_word(byte) && byte != b',';
        if text[name.clone()].ends_with(b"token") || text[name] == *b"Signature" {
            return Some(start..run_end(text, start, belongs)).filter(|value| value.len() >= 6);
        }
        at = run_end(near, run_end(near, start, belongs), |byte| {
            b"\", ".contains(&byte)
        });
    }
    None
}

/// The end of a scheme or a credential in a header's value.
fn token_end(text: &[u8], from: usize) -> usize {
    let mut at = from;
    loop {
        at = run_end(text, at, |byte| {
            byte.is_ascii_alphanumeric() || b"-._~+/|".contains(&byte)
        });
        // The next header ends this one. Otherwise a run of them would be read again from each.
        let is_header = [b"uthorization", b"UTHORIZATION"]
            .iter()
            .any(|name| text[from..at].ends_with(*name));
        if is_header
            || !matches!(text[at..], [b'=', ..] | [b':', b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' | b'+', ..])
        {
            return at;
        }
        at += 1;
    }
}
