//! The arguments of a held call: in the one form that a yes covers, and as a person sees them.

use crate::{
    names::fold,
    policy::path::{Path, Segment},
    printable,
    scan::{Value, value::Type},
};
use proto_ledger::approval::ARGUMENTS_BYTES_MAX;
use std::fmt::Write;

pub use crate::policy::canonical::canonical;

/// Most that a person is shown of one call, bytes. The largest body of the default bounds fits, whatever is spelled out in it.
pub const SHOWN_BYTES_MAX: usize = 24 << 20;
/// In an excerpt, a longer string is shown by its beginning and its length, bytes.
const STRING_BYTES_MAX: usize = 2 << 10;
const BEGINNING_BYTES: usize = 1 << 10;
const INDENTS_MAX: usize = 8;
/// Stands for a value under `hide`.
const HIDDEN: &str = "\"(hidden)\"";

/// The arguments as JSON for a person, in the client's order; `None` if that is more than [`SHOWN_BYTES_MAX`].
pub fn shown(arguments: Option<&[u8]>, hide: &[&Path]) -> Option<String> {
    Writer::new(SHOWN_BYTES_MAX, usize::MAX).write(arguments, hide)
}

/// As much of the same as an approval keeps, for lists.
pub fn excerpt(arguments: Option<&[u8]>, hide: &[&Path]) -> String {
    let excerpt = Writer::new(ARGUMENTS_BYTES_MAX, STRING_BYTES_MAX).write(arguments, hide);
    excerpt.unwrap_or_else(|| "\"(too many values for a list)\"".to_owned())
}

/// The arguments without all that is on none of these paths.
pub(super) fn selected(arguments: &[u8], paths: &[&Path]) -> Vec<u8> {
    let paths = Vec::from_iter(paths.iter().map(|path| path.segments()));
    select(Value::new(arguments), &paths).unwrap_or_else(|| b"{}".into())
}

/// What these paths lead to, in its place. An element that is left out becomes `null`, so that the
/// others keep their indexes.
fn select(value: Value<'_>, paths: &[&[Segment]]) -> Option<Vec<u8>> {
    let joined =
        |parts: Vec<Vec<u8>>, [open, close]: [&[u8]; 2]| [open, &parts.join(&b','), close].concat();
    match value.kind() {
        _ if paths.is_empty() => None,
        _ if paths.iter().any(|rest| rest.is_empty()) => Some(value.raw().into()),
        Type::Object => {
            let members = value.members().filter_map(|(key, member)| {
                let member = select(member, &below(paths, &key, false))?;
                let key = serde_json::Value::from(key).to_string();
                Some([key.as_bytes(), b":", &member].concat())
            });
            Some(joined(members.collect(), [b"{", b"}"]))
        }
        Type::Array => {
            let elements = value.elements().enumerate().map(|(at, element)| {
                select(element, &below(paths, &at.to_string(), true))
                    .unwrap_or_else(|| b"null".into())
            });
            Some(joined(elements.collect(), [b"[", b"]"]))
        }
        Type::String | Type::Null | Type::Bool | Type::Number => None,
    }
}

/// What [`shown`] has written, with a line for each member and for each line of a string. Numbers keep their digits.
/// Without such a string it is JSON.
pub fn readable(shown: &str) -> String {
    let mut out = String::new();
    write_readable(Value::new(shown.as_bytes()), 0, &mut out);
    out
}

fn write_readable(value: Value<'_>, depth: usize, out: &mut String) {
    // Deep levels are not indented further, so that the text stays in proportion to the JSON.
    let new_line = |depth: usize| format!("\n{}", "  ".repeat(depth.min(INDENTS_MAX)));
    let (members, brackets): (Vec<_>, _) = match value.kind() {
        Type::Object => (
            value
                .members()
                .map(|(key, member)| (Some(key), member))
                .collect(),
            ['{', '}'],
        ),
        Type::Array => (
            value.elements().map(|element| (None, element)).collect(),
            ['[', ']'],
        ),
        Type::String | Type::Null | Type::Bool | Type::Number => {
            let Some(text) = value.as_str().filter(|text| text.contains('\n')) else {
                return out.push_str(&String::from_utf8_lossy(value.raw()));
            };
            // Each line is marked, so that no text can pose as the next member.
            let _ = write!(out, "text of {} lines", text.split('\n').count());
            let before = new_line(depth + 1);
            return text
                .split('\n')
                .for_each(|line| out.extend([&before, "│ ", line]));
        }
    };
    out.push(brackets[0]);
    for (number, (key, member)) in (1..).zip(&members) {
        out.push_str(&new_line(depth + 1));
        if let Some(key) = key {
            let _ = write!(out, "{}: ", serde_json::Value::from(&**key));
        }
        write_readable(*member, depth + 1, out);
        // After a text of several lines, a comma would seem to belong to its last line.
        if number < members.len() && !member.as_str().is_some_and(|text| text.contains('\n')) {
            out.push(',');
        }
    }
    if !members.is_empty() {
        out.push_str(&new_line(depth));
    }
    out.push(brackets[1]);
}

struct Writer {
    out: String,
    bytes_max: usize,
    string_bytes_max: usize,
}

impl Writer {
    fn new(bytes_max: usize, string_bytes_max: usize) -> Self {
        Self {
            out: String::new(),
            bytes_max,
            string_bytes_max,
        }
    }

    fn write(mut self, arguments: Option<&[u8]>, hide: &[&Path]) -> Option<String> {
        let hide: Vec<&[Segment]> = hide.iter().map(|path| path.segments()).collect();
        self.value(Value::new(arguments.unwrap_or(b"{}")), &hide)?;
        Some(self.out)
    }

    /// `hide`: the rest of each path that leads here.
    fn value(&mut self, value: Value<'_>, hide: &[&[Segment]]) -> Option<()> {
        match value.kind() {
            _ if hide.iter().any(|rest| rest.is_empty()) => self.put(HIDDEN),
            Type::Object => {
                self.put("{")?;
                for (i, (key, member)) in value.members().enumerate() {
                    self.put(if i > 0 { "," } else { "" })?;
                    self.string(&key)?;
                    self.put(":")?;
                    self.value(member, &below(hide, &key, false))?;
                }
                self.put("}")
            }
            Type::Array => {
                self.put("[")?;
                for (i, element) in value.elements().enumerate() {
                    self.put(if i > 0 { "," } else { "" })?;
                    self.value(element, &below(hide, &i.to_string(), true))?;
                }
                self.put("]")
            }
            Type::String => self.string(&value.as_str()?),
            Type::Null | Type::Bool | Type::Number => self.put(str::from_utf8(value.raw()).ok()?),
        }
    }

    fn string(&mut self, text: &str) -> Option<()> {
        let is_long = text.len() > self.string_bytes_max;
        let mut shown = spelled_out(if is_long {
            &text[..text.floor_char_boundary(BEGINNING_BYTES)]
        } else {
            text
        });
        if is_long {
            let _ = write!(shown, "… ({} bytes)", text.len());
        }
        self.put(&serde_json::Value::from(shown).to_string())
    }

    fn put(&mut self, text: &str) -> Option<()> {
        (self.out.len() + text.len() <= self.bytes_max).then(|| self.out.push_str(text))
    }
}

/// The rest of the paths that lead into this member or element.
fn below<'p>(paths: &[&'p [Segment]], key: &str, is_element: bool) -> Vec<&'p [Segment]> {
    let firsts = paths.iter().filter_map(|path| path.split_first());
    let leading = firsts.filter(|(first, _)| match first {
        Segment::Key(own) => fold(own.as_bytes()) == fold(key.as_bytes()),
        Segment::Each => is_element,
    });
    leading.map(|(_, rest)| rest).collect()
}

/// Writes each character that a person would not see as `<U+200B>`. An escape of JSON would not do: whoever formats the JSON
/// for a screen undoes it.
pub fn spelled_out(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        match is_invisible(c) {
            true => drop(write!(shown, "<U+{:04X}>", u32::from(c))),
            false => shown.push(c),
        }
    }
    shown
}

/// An approver is also shown spaces other than the plain one.
fn is_invisible(c: char) -> bool {
    !matches!(c, ' '..='~' | '\n' | '\t') && (c.is_whitespace() || printable::is_invisible(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_read_line_by_line_and_cannot_pose_as_another_member() {
        let arguments = br#"{"path":"a.sh","text":"ls\n\"force\": false\r\n","n":[1.0,{}]}"#;
        let lines = [
            "{",
            r#"  "path": "a.sh","#,
            r#"  "text": text of 3 lines"#,
            "    │ ls",
            r#"    │ "force": false<U+000D>"#,
            "    │ ",
            r#"  "n": ["#,
            "    1.0,",
            "    {}",
            "  ]",
            "}",
        ];
        assert_eq!(
            readable(&shown(Some(arguments), &[]).unwrap()),
            lines.join("\n")
        );
    }
}
