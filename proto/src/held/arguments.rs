//! The arguments of a held call: in the one form that a yes covers, and as a person sees them.

use crate::{
    approval::ARGUMENTS_BYTES_MAX,
    policy::{
        fold,
        path::{Path, Segment},
    },
    printable,
    scan::{Value, value::Type},
};
use std::fmt::Write;

/// Most that a person is shown of one call, bytes. A call with more is denied: nobody would read it.
pub const SHOWN_BYTES_MAX: usize = ARGUMENTS_BYTES_MAX;
/// A longer string is shown by its beginning, length and hash, bytes.
const STRING_BYTES_MAX: usize = 2 << 10;
const BEGINNING_BYTES: usize = 1 << 10;
/// Stands for a value under `hide`.
const HIDDEN: &str = "\"(hidden)\"";

/// Members sorted, no white space, strings as in RFC 8785, and numbers as written: as doubles, large ones would merge.
/// `arguments` were validated by the scanner.
pub fn canonical(arguments: Option<&[u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    write_canonical(Value::new(arguments.unwrap_or(b"{}")), &mut out);
    out
}

fn write_canonical(value: Value<'_>, out: &mut Vec<u8>) {
    // Writing a string to memory cannot fail, and serde_json escapes exactly what RFC 8785 does.
    let string = |text: &str, out: &mut Vec<u8>| drop(serde_json::to_writer(out, text));
    match (value.kind(), value.as_str()) {
        (Type::Object, _) => {
            let mut members: Vec<_> = value.members().collect();
            members.sort_by(|(one, _), (other, _)| one.encode_utf16().cmp(other.encode_utf16()));
            out.push(b'{');
            for (i, (key, member)) in members.into_iter().enumerate() {
                out.extend((i > 0).then_some(b','));
                string(&key, out);
                out.push(b':');
                write_canonical(member, out);
            }
            out.push(b'}');
        }
        (Type::Array, _) => {
            out.push(b'[');
            for (i, element) in value.elements().enumerate() {
                out.extend((i > 0).then_some(b','));
                write_canonical(element, out);
            }
            out.push(b']');
        }
        (_, Some(text)) => string(&text, out),
        (_, None) => out.extend_from_slice(value.raw()),
    }
}

/// The arguments as JSON for a person, in the client's order; `None` if that is more than [`SHOWN_BYTES_MAX`].
pub fn shown(
    arguments: Option<&[u8]>,
    hide: &[&Path],
    sha256: fn(&[u8]) -> [u8; 32],
) -> Option<String> {
    let hide: Vec<&[Segment]> = hide.iter().map(|path| path.segments()).collect();
    let mut writer = Writer {
        out: String::new(),
        sha256,
    };
    writer.value(Value::new(arguments.unwrap_or(b"{}")), &hide)?;
    Some(writer.out)
}

struct Writer {
    out: String,
    sha256: fn(&[u8]) -> [u8; 32],
}

impl Writer {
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
        let is_long = text.len() > STRING_BYTES_MAX;
        let mut shown = spelled_out(match is_long {
            true => &text[..text.floor_char_boundary(BEGINNING_BYTES)],
            false => text,
        });
        if is_long {
            let _ = write!(shown, "… ({} bytes, SHA-256 ", text.len());
            for byte in (self.sha256)(text.as_bytes()) {
                let _ = write!(shown, "{byte:02x}");
            }
            shown.push(')');
        }
        self.put(&serde_json::Value::from(shown).to_string())
    }

    fn put(&mut self, text: &str) -> Option<()> {
        (self.out.len() + text.len() <= SHOWN_BYTES_MAX).then(|| self.out.push_str(text))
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

/// Controls, spaces other than the plain one, and Unicode's default ignorable code points, in which whole texts can be hidden.
fn is_invisible(c: char) -> bool {
    let is_ignorable = matches!(c,
        '\u{ad}' | '\u{34f}' | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}' | '\u{180b}'..='\u{180f}'
        | '\u{200b}'..='\u{200f}' | '\u{2060}'..='\u{206f}' | '\u{2800}' | '\u{3164}' | '\u{fe00}'..='\u{fe0f}' | '\u{ffa0}'
        | '\u{fff0}'..='\u{fffb}' | '\u{1bca0}'..='\u{1bca3}' | '\u{1d173}'..='\u{1d17a}' | '\u{e0000}'..='\u{e0fff}');
    !matches!(c, ' ' | '\n' | '\t')
        && (is_ignorable || c.is_whitespace() || printable::is_active(c))
}
