//! Finds a generated value behind the name of a secret.
//!
//! A name alone proves nothing, since programs assign variables, calls and types to it. So the
//! value must look generated, or under a password's name like something that a person chose.

use super::{
    escapes::{run_end, run_start},
    lines::{
        GAP_BYTES_MAX, announces_block, begins_line, indented_block, is_in_name, paired_value,
    },
    passwords::{LEAD_BYTES_MAX, VALUE_BYTES_MAX, is_template},
    randomness::{JUDGED_BYTES, looks_generated},
    secret_names::{SecretName, is_in_capitals, is_path},
};
use memchr::memmem;
use std::ops::Range;

const PASSWORD_BYTES_MIN: usize = 8;
const TOKEN_BYTES_MIN: usize = 12;

/// Commands that take a password behind an option whose name says nothing.
const SHORT_OPTIONS: [(&str, &str); 9] = [
    ("mysql", " -p"),
    ("mariadb", " -p"),
    ("sshpass", " -p"),
    (" login", " -p"),
    ("mongo", " -p"),
    ("redis-cli", " -a"),
    ("sqlcmd", " -P"),
    ("curl", " -u"),
    ("curl", " --user"),
];

/// How firmly a value belongs to the name before it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Bond {
    Assigned,
    /// A program uses it where the variable is not set.
    Fallback,
    /// It is the next cell, argument or word.
    Beside,
}

/// Rules out most members of an API's reply, without a look at their names' words.
pub(super) fn is_member_without_secret(text: &[u8], name: &Range<usize>) -> bool {
    let Some(value) = text[name.end..].strip_prefix(b"\":") else {
        return false;
    };
    match value.strip_prefix(b" ").unwrap_or(value) {
        [b'"', b'h', b't', b't', b'p', b's', b':', ..] | [b'{', ..] => true,
        [b'"', text @ ..] => {
            let first = text
                .iter()
                .take(PASSWORD_BYTES_MIN)
                .find(|byte| b"\"\\".contains(byte));
            first == Some(&b'"')
        }
        other => [&b"null"[..], b"true", b"false"]
            .iter()
            .any(|word| other.starts_with(word)),
    }
}

/// Whether a value may follow the name in any level of escapes. Prose goes on with a word.
pub(super) fn may_have_value(text: &[u8], name: &Range<usize>, kind: SecretName) -> bool {
    let goes_on = matches!(text[name.end..], [b' ', b'a'..=b'z' | b'A'..=b'Z', ..]);
    !goes_on || takes_next_word(&text[name.clone()], kind)
}

/// The secret that the text gives this name.
pub(super) fn value_of(text: &[u8], name: &Range<usize>, kind: SecretName) -> Option<Range<usize>> {
    let (from, bond) = behind_sign(text, name, kind)?;
    let near = &text[..text.len().min(from + GAP_BYTES_MAX)];
    let start = run_end(near, from, |byte| byte == b' ' || byte == b'\t');
    if kind == SecretName::Cookie {
        return cookie_values(text, start).filter(|_| bond == Bond::Assigned);
    }
    if kind == SecretName::Phrase {
        return phrase(
            text,
            opening_quote(text, start).map_or(start, |quote| quote + 1),
        );
    }
    // Without quotes, only a line of a file tells that the value is no expression of a program.
    let is_variable = is_in_capitals(&text[name.clone()]) && text[..start].ends_with(b"=");
    let is_option = text[name.start] == b'-' && !begins_line(text, name.start + 1);
    let is_parameter = matches!(text[..name.start], [.., b'?' | b'&']);
    let is_element = kind == SecretName::Password && text[..from].ends_with(b">");
    // A row of a database may hold one line of a file.
    let is_in_quotes =
        matches!(text[..name.start], [.., b' ' | b'[' | b'(', b'\'']) && text[name.end] != b'\'';
    let is_line = bond == Bond::Assigned && (begins_line(text, name.start) || is_in_quotes);
    if let Some(below) = on_next_line(near, start).filter(|_| bond != Bond::Beside) {
        let generated = kind.needing_generated_value();
        return match opening_quote(text, below) {
            // A quoted key of a nested mapping is no value.
            Some(quote) => quoted(text, quote, generated)
                .filter(|value| text.get(value.end + 1) != Some(&b':')),
            None => token(text, below, generated)
                .filter(|value| {
                    text.get(value.end)
                        .is_none_or(|next| b"\r\n".contains(next))
                })
                .filter(|value| text[from - 1] == b':' && !is_code(text, value)),
        };
    }
    let first_word = &near[start..run_end(near, start, |byte| byte > b' ')];
    let start = if is_line && announces_block(first_word) {
        indented_block(&text[..text.len().min(start + LEAD_BYTES_MAX)], name.start)?.start
    } else {
        start
    };
    // What a person has chosen is like a name in a program, so only a clear place reveals it.
    let generated = kind.needing_generated_value();
    let kind = if bond == Bond::Assigned {
        kind
    } else {
        generated
    };
    let is_plain = |value: &Range<usize>| !is_code(text, value);
    let found = match opening_quote(text, start) {
        Some(quote) => quoted(text, quote, kind),
        None if is_parameter => token(text, start, kind),
        None if is_variable || is_option => word(text, start, kind),
        None if is_element => {
            word(text, start, kind).filter(|value| text[value.end..].starts_with(b"</"))
        }
        None => is_line
            .then(|| word(text, start, kind).filter(|value| ends_line(text, value.end)))
            .flatten()
            .or_else(|| (kind == SecretName::Password).then(|| password(text, start))?)
            .or_else(|| token(text, start, generated))
            .filter(is_plain),
    };
    found.or_else(|| behind_type(text, from, kind))
}

/// The secret in the whole value of a member or a cell.
pub(super) fn in_value(value: &[u8], kind: SecretName) -> Option<Range<usize>> {
    if kind == SecretName::Cookie {
        return cookie_values(value, 0);
    }
    if kind == SecretName::Phrase {
        return phrase(value, 0);
    }
    let range = behind_scheme(value, 0)..value.trim_ascii_end().len();
    (value.get(range.clone()))
        .is_some_and(|value| is_secret(value, kind))
        .then_some(range)
}

/// The password behind a command's short option, such as `mysql -p…` or `curl -u name:…`.
pub(super) fn of_short_option(text: &[u8], option: Range<usize>) -> Option<Range<usize>> {
    let line = run_start(text, option.start, LEAD_BYTES_MAX, |byte| byte != b'\n');
    let is_known = SHORT_OPTIONS.iter().any(|(command, own)| {
        text[option.clone()] == *own.as_bytes()
            && memmem::find(&text[line..option.start], command.as_bytes()).is_some()
    });
    let near = &text[..text.len().min(option.end + GAP_BYTES_MAX)];
    let mut start = run_end(near, option.end, |byte| b" \\\"'".contains(&byte));
    if matches!(text[option], [.., b'u' | b'r']) {
        start = run_end(near, start, |byte| byte > b' ' && byte != b':') + 1;
        near.get(start - 1).filter(|byte| **byte == b':')?;
    }
    is_known.then(|| word(text, start, SecretName::Credential))?
}

/// Where a value begins that a formatter has moved to an indented line below its name, or that is
/// the first of a list in YAML.
fn on_next_line(near: &[u8], start: usize) -> Option<usize> {
    let end = start + usize::from(matches!(near.get(start), Some(b'(' | b'[')));
    let line = run_end(near, end, |byte| matches!(byte, b'\r' | b'\n'));
    let is_in_margin = |byte: u8| b" \t+-".contains(&byte);
    let mut value = run_end(near, line, is_in_margin);
    let number_end = run_end(near, value, |byte| byte.is_ascii_digit());
    for separator in ["\t", "→"].map(str::as_bytes) {
        if number_end > value && near[number_end..].starts_with(separator) {
            value = run_end(near, number_end + separator.len(), is_in_margin);
        }
    }
    (line > end && value > line + 1).then_some(value)
}

/// Whether nothing but a comment follows in the line.
fn ends_line(text: &[u8], at: usize) -> bool {
    let near = &text[..text.len().min(at + GAP_BYTES_MAX)];
    let next = run_end(near, at, |byte| byte == b' ');
    // A converter to Markdown joins lines, so the next name may follow.
    let sign = run_end(near, next, is_in_name);
    matches!(
        near.get(next),
        None | Some(b'\r' | b'\n' | b'#' | b';' | b'\\' | b'<' | b'"' | b'\'')
    ) || sign > next && matches!(near.get(sign), Some(b'=' | b':'))
}

fn takes_next_word(name: &[u8], kind: SecretName) -> bool {
    name[0] == b'-' || kind == SecretName::Password || is_in_capitals(name)
}

/// The position behind the sign that joins the name to its value.
fn behind_sign(text: &[u8], name: &Range<usize>, kind: SecretName) -> Option<(usize, Bond)> {
    if let Some(from) = paired_value(text, name.end) {
        return Some((from, Bond::Assigned));
    }
    let near = &text[..text.len().min(name.end + GAP_BYTES_MAX)];
    let closed = run_end(near, name.end, |byte| b"\"'`]*".contains(&byte));
    let at = run_end(near, closed, |byte| byte == b' ');
    let is_quoted = closed > name.end;
    let fallbacks = [", default=", ").unwrap_or("].into_iter();
    if let Some(sign) = fallbacks
        .filter(|_| is_quoted)
        .find(|sign| near[at..].starts_with(sign.as_bytes()))
    {
        return Some((at + sign.len(), Bond::Fallback));
    }
    Some(match near[at..] {
        [b',', b'\r' | b'\n', ..] if is_quoted && matches!(text[..name.start], [.., b'(', _]) => {
            (at + 1, Bond::Fallback)
        }
        [b'=', b'=', ..] | [b':', b':', ..] | [b':', b'/', b'/', ..] => return None,
        [b':' | b'?', b'=', ..] | [b'=', b'>', ..] => (at + 2, Bond::Assigned),
        [b'|', b'|', b'=', ..] | [b'?', b'?', b'=', ..] => (at + 3, Bond::Fallback),
        [b'|', b'|', ..] | [b'?', b'?', ..] => (at + 2, Bond::Fallback),
        [b')', b' ', b'o', b'r', b' ', ..] | [b')', b' ', b'|', b'|', ..] if is_quoted => {
            (at + 4, Bond::Fallback)
        }
        // Markdown has the colon inside the bold type.
        [b':', b'*', b'*', b' ', ..] => (at + 3, Bond::Assigned),
        [b'=' | b':', ..] => (at + 1, Bond::Assigned),
        [b'>', ..] if text[..name.start].ends_with(b"<") => (at + 1, Bond::Assigned),
        [b',', ..] if is_quoted || begins_line(text, name.start) => (at + 1, Bond::Beside),
        [b'|' | b'\t', ..] | [b'(', b'"' | b'\'', ..] => (at + 1, Bond::Beside),
        _ if at == closed => return None,
        _ if text[name.clone()].starts_with(b"--") => (at, Bond::Assigned),
        _ if takes_next_word(&text[name.clone()], kind) => (at, Bond::Beside),
        _ => return None,
    })
}

/// The position of the quote with which a value begins, perhaps behind a letter such as Python's
/// `b`.
fn opening_quote(text: &[u8], start: usize) -> Option<usize> {
    match text.get(start..)? {
        [b'"' | b'\'' | b'`', ..] => Some(start),
        [b'b' | b'r' | b'u' | b'@', b'"' | b'\'', ..] => Some(start + 1),
        _ => None,
    }
}

/// The value in `NAME: Type = "…"`. `from` is behind the colon.
fn behind_type(text: &[u8], from: usize, kind: SecretName) -> Option<Range<usize>> {
    let near = &text[..text.len().min(from + 32)];
    let is_in_type = |byte: u8| byte.is_ascii_alphanumeric() || b" &'[]<>|".contains(&byte);
    let sign = run_end(near, from, is_in_type);
    let is_assigned = text[..from].ends_with(b":") && near[sign..].starts_with(b"= ");
    is_assigned.then(|| quoted(text, opening_quote(text, sign + 2)?, kind))?
}

fn quoted(text: &[u8], quote: usize, kind: SecretName) -> Option<Range<usize>> {
    let belongs = |at: usize| text[at] > b' ' && text[at] != text[quote];
    let value = run(text, behind_scheme(text, quote + 1), kind, belongs)?;
    // A sentence that begins with something unusual is no secret.
    (text.get(value.end) != Some(&b' ')).then_some(value)
}

/// A value that may have any sign in it.
fn word(text: &[u8], start: usize, kind: SecretName) -> Option<Range<usize>> {
    let belongs = |at: usize| match text[at..] {
        // A quote or a tag around the whole assignment closes here.
        [b'"' | b'\'' | b'`', next, ..] => next > b' ' && !b",;.)]}>\\".contains(&next),
        [b'"' | b'\'' | b'`'] | [b'<', b'/', b'a'..=b'z', ..] | [b'<', b'b', b'r', ..] => false,
        _ => text[at] > b' ',
    };
    run(text, behind_scheme(text, start), kind, belongs)
}

/// A value among other things, which ends at the first sign that tokens do not have.
fn token(text: &[u8], start: usize, kind: SecretName) -> Option<Range<usize>> {
    let belongs = |at: usize| text[at].is_ascii_alphanumeric() || b"+/=_.~-%".contains(&text[at]);
    let mut value = run(text, behind_scheme(text, start), kind, belongs)?;
    value.end -= usize::from(text[value.end - 1] == b'.');
    Some(value)
}

/// A generated password among other things. Generators add signs that tokens do not have.
fn password(text: &[u8], start: usize) -> Option<Range<usize>> {
    let belongs =
        |at: usize| text[at].is_ascii_alphanumeric() || b"+/=_.~-%!*@#$^?".contains(&text[at]);
    let mut value = run(text, start, SecretName::Credential, belongs)?;
    value.end -= usize::from(text[value.end - 1] == b'.');
    Some(value)
}

/// The run of positions from `start`, if it is a secret. Only its beginning is read before that is
/// known.
fn run(
    text: &[u8],
    start: usize,
    kind: SecretName,
    belongs: impl Fn(usize) -> bool,
) -> Option<Range<usize>> {
    let end_within = |bytes_max: usize| {
        let near = &text[..text.len().min(start + bytes_max)];
        // With its line breaks escaped, a whole file would be one run, and be read for each line.
        let is_escape = |at: usize| matches!(near[at..], [b'\\', b'n' | b'r' | b't' | b'"', ..]);
        let end = (start..near.len()).find(|at| !belongs(*at) || is_escape(*at));
        before_escape(near, start..end.unwrap_or(near.len()))
    };
    is_secret(text.get(start..end_within(JUDGED_BYTES))?, kind)
        .then(|| start..end_within(VALUE_BYTES_MAX))
}

/// In a text that quotes JSON, the escape of a line's end or of a quote ends a value.
fn before_escape(text: &[u8], run: Range<usize>) -> usize {
    let mut at = run.start;
    while let Some(length) = text
        .get(at..run.end)
        .and_then(|rest| memchr::memchr(b'\\', rest))
    {
        let behind = run_end(text, at + length, |byte| byte == b'\\');
        if matches!(text.get(behind), Some(b'n' | b'r' | b't' | b'"') | None) {
            return at + length;
        }
        at = behind;
    }
    run.end
}

/// A scheme such as `Bearer` is no part of the secret.
fn behind_scheme(text: &[u8], start: usize) -> usize {
    let rest = text.get(start..).unwrap_or_default();
    let schemes = ["Bearer ", "Basic ", "Token "].into_iter();
    let mut found = schemes.filter(|scheme| rest.starts_with(scheme.as_bytes()));
    start + found.next().map_or(0, str::len)
}

fn is_secret(value: &[u8], kind: SecretName) -> bool {
    let judged = &value[..value.len().min(JUDGED_BYTES)];
    let has = |class: fn(&u8) -> bool| judged.iter().any(class);
    let contains = |part: &str| memmem::find(judged, part.as_bytes()).is_some();
    let bytes_min = match kind {
        SecretName::Password => PASSWORD_BYTES_MIN,
        _ => TOKEN_BYTES_MIN,
    };
    // The address of a contract is called a token too.
    let is_address = value.len() == 42 && value.starts_with(b"0x");
    if value.len() < bytes_min || is_address || is_template(judged) || is_path(judged) {
        return false;
    }
    let is_chosen = || {
        let is_sample = ["assword", "ASSWORD", "ecret"].into_iter().any(contains);
        let is_word = judged.iter().all(u8::is_ascii_graphic);
        is_word && has(u8::is_ascii_digit) && has(u8::is_ascii_alphabetic) && !is_sample
    };
    if !(looks_generated(judged) || kind == SecretName::Password && is_chosen()) {
        return false;
    }
    let is_sample = ["://", "${", "{{", "...", "***", "xxxx", "XXXX"]
        .into_iter()
        .any(contains);
    let is_pattern = contains("[") && ["a-z", "A-Z", "0-9"].into_iter().any(contains);
    !is_sample && !is_pattern && !value.starts_with(b"\\x")
}

/// Whether a value without quotes is an expression or a type.
fn is_code(text: &[u8], value: &Range<usize>) -> bool {
    let own = &text[value.clone()];
    let is_in_path = |byte: u8| byte.is_ascii_alphanumeric() || b"_.:&*$!?".contains(&byte);
    let path = &own[..run_end(own, 0, is_in_path)];
    let has_digit = own.iter().any(u8::is_ascii_digit);
    let is_member = path.len() == own.len() && !has_digit && own.iter().any(|b| b".:".contains(b));
    let is_applied = match text[value.start + path.len()..] {
        [b'<', b'/', ..] | [b'<', b'b', b'r', ..] => false,
        [b'(' | b'[' | b'<' | b'{', ..] => {
            let has_text = own.iter().any(|byte| b"\"'".contains(byte));
            path.len() == own.len()
                || !has_digit
                || !path.is_empty() && (ends_statement(own) || has_text)
        }
        _ => false,
    };
    // Random tokens have few underscores, or letters in both cases.
    let has = |class: fn(&u8) -> bool| own.iter().any(class);
    let is_constant = own.contains(&b'_')
        && own
            .split(|byte| b"_:.".contains(byte))
            .all(|word| word.len() < 16)
        && path.len() == own.len()
        && !(has(u8::is_ascii_lowercase) && has(u8::is_ascii_uppercase));
    is_member
        || is_constant
        || is_applied
        || memmem::find(own, b"::").is_some()
        || matches!(own, [.., b',' | b';']) && !looks_like_token(own)
}

fn ends_statement(value: &[u8]) -> bool {
    matches!(
        value,
        [.., b')' | b']' | b'>' | b'(' | b'[' | b'{' | b',' | b';']
    )
}

fn looks_like_token(value: &[u8]) -> bool {
    let inner = &value[..value.len() - 1];
    let is_in_token = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/=".contains(byte);
    inner.len() >= 24 && inner.iter().all(is_in_token) && inner.iter().any(u8::is_ascii_digit)
}

/// A recovery phrase has 12 to 24 words of three to eight small letters, which prose hardly has.
fn phrase(text: &[u8], start: usize) -> Option<Range<usize>> {
    let near = &text[..text.len().min(start + 24 * 9)];
    let end = run_end(near, start, |byte| {
        byte.is_ascii_lowercase() || byte == b' '
    });
    let run = near.get(start..end)?.trim_ascii_end();
    let words = || run.split(|byte| *byte == b' ');
    let is_phrase = words().count() >= 12 && words().all(|word| (3..=8).contains(&word.len()));
    is_phrase.then(|| start..start + run.len())
}

/// From the first to the last generated value in `a=…; b=…`.
fn cookie_values(text: &[u8], start: usize) -> Option<Range<usize>> {
    const COOKIES_MAX: usize = 64;
    let mut all = None::<Range<usize>>;
    let mut at = opening_quote(text, start).map_or(start, |quote| quote + 1);
    for _ in 0..COOKIES_MAX {
        let near = &text[..text.len().min(at + JUDGED_BYTES)];
        let belongs = |byte: u8| byte > b' ' && !b";\"'\\".contains(&byte);
        let sign = run_end(near, at, |byte| belongs(byte) && byte != b'=');
        if near.get(sign) != Some(&b'=') {
            break;
        }
        let mut end = run_end(near, sign, belongs);
        if let Some(value) = run(text, sign + 1, SecretName::Credential, |at| {
            belongs(text[at])
        }) {
            end = value.end;
            all.get_or_insert(value).end = end;
        }
        if !text[end..].starts_with(b"; ") {
            break;
        }
        at = end + 2;
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lines_behind_an_escaped_line_break_are_not_read() {
        let text = r"x7Kq2Lm9Zt4Vw8Jb\nAPI_KEY=".repeat(9);
        let value = run(text.as_bytes(), 0, SecretName::Credential, |at| {
            assert!(at <= 16);
            true
        });
        assert_eq!(value, Some(0..16));
    }
}
