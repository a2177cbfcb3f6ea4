//! How files write a name and its value: in an environment, YAML, INI, headers and source code,
//! also in a diff or behind the number of a line.

use super::{
    escapes::{run_end, run_start},
    secret_names::NAME_BYTES_MAX,
};
use std::ops::Range;

/// Most bytes between a name and its value, and before a name in its line.
pub(super) const GAP_BYTES_MAX: usize = 96;

pub(super) fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.')
}

/// The beginning of the name that ends at `end`. The letter of an escape such as `\n` is no part of
/// it, and the backslash that Markdown puts before an underscore is.
pub(super) fn name_start(text: &[u8], end: usize) -> usize {
    let belongs = |at: &usize| is_in_name(text[*at]) || text[*at..].starts_with(b"\\_");
    let before = (end.saturating_sub(NAME_BYTES_MAX)..end).rev();
    let start = before.take_while(belongs).last().unwrap_or(end);
    let follows_escape =
        text[..start].ends_with(b"\\") && matches!(text[start..end], [b'n' | b'r' | b't', _, ..]);
    start + usize::from(follows_escape)
}

/// The name to which the value at `start` is assigned, or nothing.
pub(super) fn name_before(text: &[u8], start: usize) -> &[u8] {
    let end = run_start(text, start, GAP_BYTES_MAX, |byte| {
        b" \\\"'`*:=".contains(&byte)
    });
    let is_assigned = text[end..start].iter().any(|byte| b":=".contains(byte));
    if is_assigned {
        &text[name_start(text, end)..end]
    } else {
        &[]
    }
}

/// Whether only indentation, a line's number, a diff's sign or a list's mark stands before this
/// position in its line.
pub(super) fn begins_line(text: &[u8], at: usize) -> bool {
    let at = at
        - if text[..at].ends_with(b"export ") {
            7
        } else {
            0
        };
    // Some editors put an arrow behind the number.
    let is_in_margin =
        |byte: u8| byte.is_ascii_digit() || " \t+-<>|:#*→".as_bytes().contains(&byte);
    let start = run_start(text, at, GAP_BYTES_MAX, is_in_margin);
    matches!(text[..start], [] | [.., b'\n' | b'\r'])
}

pub(super) fn line_end(text: &[u8], from: usize) -> usize {
    memchr::memchr2(b'\n', b'\r', &text[from..]).map_or(text.len(), |length| from + length)
}

/// Where the value begins if the name before `from` is itself a value, as in Kubernetes's
/// `name: DB_PASSWORD, value: …` and .NET's `key="ApiKey" value="…"`.
pub(super) fn paired_value(text: &[u8], from: usize) -> Option<usize> {
    let near = &text[..text.len().min(from + GAP_BYTES_MAX)];
    let is_between = |byte: u8| byte <= b' ' || byte.is_ascii_digit() || b"\"',+-".contains(&byte);
    let word = run_end(near, from, is_between);
    let is_value =
        (near.get(word..word + 5)).is_some_and(|word| word.eq_ignore_ascii_case(b"value"));
    let sign = run_end(near, word + 5, |byte| b"\"' ".contains(&byte));
    (word > from && is_value && matches!(near.get(sign), Some(b':' | b'='))).then_some(sign + 1)
}

/// The lines below the one of `name` that are indented further, as YAML writes a block.
pub(super) fn indented_block(text: &[u8], name: usize) -> Option<Range<usize>> {
    let own_line = run_start(text, name, GAP_BYTES_MAX, |byte| byte != b'\n');
    let is_in_margin = |byte: u8| matches!(byte, b' ' | b'\t' | b'+');
    let mut block = None::<Range<usize>>;
    let mut end = line_end(text, name);
    loop {
        let line = run_end(text, end, |byte| matches!(byte, b'\r' | b'\n'));
        let mut start = run_end(text, line, is_in_margin);
        let number_end = run_end(text, start, |byte| byte.is_ascii_digit());
        if text.get(number_end) == Some(&b'\t') {
            start = run_end(text, number_end, is_in_margin);
        }
        end = line_end(text, start);
        if start - line <= name - own_line || start == end {
            return block;
        }
        block.get_or_insert(start..end).end = end;
    }
}

/// Whether this is how YAML announces a text in the following lines.
pub(super) fn announces_block(value: &[u8]) -> bool {
    matches!(value, [b'|' | b'>'] | [b'|' | b'>', b'-' | b'+'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_ends_where_the_indentation_does() {
        let text = "a:\n  key: |\n    one\n    two\n  next: 3\n";
        let block = indented_block(text.as_bytes(), 5).unwrap();
        assert_eq!(&text[block], "one\n    two");
        assert_eq!(indented_block(b"key:\nnext: 3", 0), None);
    }

    #[test]
    fn a_margin_is_no_part_of_a_line() {
        for margin in ["", "a\n", "a\n+", "a\n    12\t  - ", "a\n 3→export "] {
            assert!(begins_line(margin.as_bytes(), margin.len()), "{margin}");
        }
        assert!(!begins_line(b"call(a, ", 8));
    }
}
