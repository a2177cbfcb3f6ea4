//! Finds the values of the names that a mask lists under `fields`: members of JSON, also where
//! prose quotes them, and in results the lines of files and the columns of tables.

use super::{Search, decoded};
use crate::mask::{
    escapes::{closing_quote, run_end, run_start},
    lines::{
        announces_block, begins_line, indented_block, is_in_name, line_end, name_start,
        paired_value,
    },
    tables,
};
use std::ops::Range;

/// Longest key of a member that is recognised in prose, bytes.
const KEY_BYTES_MAX: usize = 128;

impl Search<'_> {
    /// Notes the value at `at` if a mask names its key. Returns the end of a value that needs no further search.
    pub(super) fn field(&mut self, text: &[u8], key: &[u8], at: usize, level: u8) -> Option<usize> {
        let key = self
            .listed
            .find(key)
            .filter(|_| self.field_bytes_left > 0)?;
        let end = value_end(text, at);
        let (range, quote_level) = match text.get(at)? {
            quote @ (b'"' | b'\'') => (at + 1..closing_quote(text, at + 1, *quote), None),
            _ => (at..end, Some(level)),
        };
        self.note_field(text, &key, range, quote_level)
            .then_some(end)
    }

    /// `key` is folded. Returns whether the value needs no further search.
    fn note_field(
        &mut self,
        text: &[u8],
        key: &str,
        range: Range<usize>,
        quote_level: Option<u8>,
    ) -> bool {
        self.field_bytes_left = self.field_bytes_left.saturating_sub(range.len());
        let value = decoded(&text[range.clone()]);
        if value.is_empty() || quote_level.is_some() && matches!(&*value, b"null" | b"None") {
            return false;
        }
        let strongest = self.masks.iter().map(|mask| mask.action).max();
        let Some(find) = self.note("field", &value, range, |mask| mask.has_field(key)) else {
            return false;
        };
        find.quote_level = quote_level;
        let find = find.clone();
        if quote_level.is_none() || !matches!(value[0], b'{' | b'[') {
            self.repeated.add(&value, &find);
        }
        // A stronger mask may cover something inside the value.
        Some(find.mask.action) == strongest
    }

    /// Finds the fields of a text that is no JSON as a whole.
    pub(super) fn fields_in_prose(&mut self, text: &[u8], level: u8) {
        let mut done = 0;
        for sign in memchr::memchr2_iter(b':', b'=', text) {
            if sign >= done && self.field_bytes_left > 0 {
                let end = self.quoted_member(text, sign, level);
                done = end.or_else(|| self.line(text, sign)).unwrap_or(done);
            }
        }
        if self.reads_files {
            let listed = self.listed;
            let is_listed = |heading: &[u8]| listed.find(heading).is_some();
            tables::cells_in_lines(text, is_listed, |heading, cell| {
                listed
                    .find(heading)
                    .map(|key| self.note_field(text, &key, cell, None));
            });
        }
    }

    /// Finds the cells of rows that are lists, in valid JSON.
    pub(super) fn fields_in_lists(&mut self, json: &[u8], level: u8) {
        let listed = self.listed;
        let is_listed = |heading: &[u8]| listed.find(&decoded(heading)).is_some();
        tables::cells_in_lists(json, is_listed, |heading, cell| {
            self.field(json, &decoded(heading), cell.start, level);
        });
    }

    /// A member such as `"password": "…"`, also with Python's quotes.
    fn quoted_member(&mut self, text: &[u8], colon: usize, level: u8) -> Option<usize> {
        let end = run_start(text, colon, 4, |byte| byte == b' ');
        let quote = *text[..end].last().filter(|_| text[colon] == b':')?;
        if quote != b'"' && quote != b'\'' {
            return None;
        }
        let start = run_start(text, end - 1, KEY_BYTES_MAX, |byte| byte != quote);
        let key = text[..start]
            .ends_with(&[quote])
            .then(|| decoded(&text[start..end - 1]))?;
        self.field(text, &key, value_start(text, colon + 1), level)
    }

    /// A name without quotes before the sign, as in `password: …` and `User(password=…)`, or a name
    /// behind the sign that is itself a value.
    fn line(&mut self, text: &[u8], sign: usize) -> Option<usize> {
        let is_operator = matches!(text[sign..], [_, b'=' | b':', ..] | [_, b'/', b'/', ..]);
        if !self.reads_files || is_operator {
            return None;
        }
        let (name, from) = pair_behind(text, sign).unwrap_or_else(|| {
            // Markdown has the colon behind the bold or code type, or inside it.
            let end = run_start(text, sign, 16, |byte| b" *`".contains(&byte));
            let closing = [&b">"[..], b"** "]
                .into_iter()
                .find(|own| text[sign + 1..].starts_with(own));
            (
                name_start(text, end)..end,
                sign + 1 + closing.map_or(0, <[u8]>::len),
            )
        });
        let last_part = text[name.clone()].rsplit(|byte| *byte == b'.').next()?;
        let words = label_start(text, name.end)..name.end;
        let (name, key) = match self
            .listed
            .find(&text[name.clone()])
            .or_else(|| self.listed.find(last_part))
        {
            Some(key) => (name, key),
            None => (words.clone(), self.listed.find(&text[words])?),
        };
        let range = value_in_line(text, &name, from)?;
        let end = range.end;
        self.note_field(text, &key, range, None).then_some(end)
    }
}

/// The beginning of the words that end at `end`, as in `Date of Birth: …`.
fn label_start(text: &[u8], end: usize) -> usize {
    let start = run_start(text, end, KEY_BYTES_MAX, |byte| {
        byte.is_ascii_alphabetic() || byte == b' '
    });
    run_end(&text[..end], start, |byte| byte == b' ')
}

/// The name behind the sign and the beginning of its value, in `name: DB_PASSWORD, value: …`.
fn pair_behind(text: &[u8], sign: usize) -> Option<(Range<usize>, usize)> {
    let near = &text[..text.len().min(sign + KEY_BYTES_MAX)];
    let start = run_end(near, sign + 1, |byte| b" \"'".contains(&byte));
    let end = run_end(near, start, is_in_name);
    let own = &text[name_start(text, run_start(text, sign, 2, |b| b" \"'".contains(&b)))..sign];
    let is_name = [&b"name"[..], b"key"]
        .iter()
        .any(|word| (own.get(..word.len())).is_some_and(|own| own.eq_ignore_ascii_case(word)));
    is_name.then(|| Some((start..end, paired_value(text, end)?)))?
}

/// A name that begins its line has the rest of the line, or the indented lines below it.
fn value_in_line(text: &[u8], name: &Range<usize>, from: usize) -> Option<Range<usize>> {
    let start = run_end(text, from, |byte| byte == b' ' || byte == b'\t');
    let own_name = name_start(text, run_start(text, from - 1, 2, |byte| byte == b' '));
    match text.get(start) {
        Some(quote @ (b'"' | b'\'')) => Some(start + 1..closing_quote(text, start + 1, *quote)),
        // A value in escaped quotes is found when the text is decoded.
        Some(b'\\') => None,
        _ if !begins_line(text, own_name) && !begins_line(text, name.start) => {
            let is_parameter = matches!(text[..name.start], [.., b'?' | b'&' | b';']);
            let belongs = |byte: u8| byte > b' ' && !b"&;\"'<".contains(&byte);
            let end = if is_parameter {
                run_end(text, start, belongs)
            } else {
                value_end(text, start)
            };
            Some(start..end)
        }
        _ => {
            let value = text[start..line_end(text, start)].trim_ascii_end();
            if value.is_empty() || announces_block(value) {
                let is_yaml = text[from - 1] == b':';
                return is_yaml.then(|| indented_block(text, own_name))?;
            }
            Some(start..start + value.len())
        }
    }
}

/// Where a value begins in prose. On a new line it may follow that line's number and a tab.
fn value_start(text: &[u8], from: usize) -> usize {
    let start = run_end(text, from, |byte| byte.is_ascii_whitespace());
    let number_end = run_end(text, start, |byte| byte.is_ascii_digit());
    match text[from..start].contains(&b'\n') && text.get(number_end) == Some(&b'\t') {
        true => run_end(text, number_end, |byte| byte.is_ascii_whitespace()),
        false => start,
    }
}

/// The end of the value that begins at `at`; the text's length if it is cut off.
pub(super) fn value_end(text: &[u8], mut at: usize) -> usize {
    let mut depth = 0_usize;
    while let Some(byte) = text.get(at) {
        at = match byte {
            quote @ (b'"' | b'\'') => closing_quote(text, at + 1, *quote) + 1,
            b'{' | b'[' | b'(' => {
                depth += 1;
                at + 1
            }
            b'}' | b']' | b')' if depth > 0 => {
                depth -= 1;
                at + 1
            }
            _ if depth > 0 => at + 1,
            _ => {
                // Python prints an object as the call that makes it.
                let end = run_end(text, at, |byte| byte > b' ' && !b",}]()".contains(&byte));
                let is_call = text.get(end) == Some(&b'(');
                depth += usize::from(is_call);
                end + usize::from(is_call)
            }
        };
        if depth == 0 {
            break;
        }
    }
    at.min(text.len())
}
