//! A text that knows where its planted values are, through every level of escapes.
//!
//! A [`Draft`] yields both the bytes that the server sends and the judgement of what the client receives. The judgement uses
//! nothing of the masker: each planted value must have become a placeholder, and every other byte must be as it was sent.

use crate::chance::Chance;
use std::fmt::Write;

#[derive(Clone, Debug, Default)]
pub struct Draft(Vec<Part>);

#[derive(Clone, Debug)]
struct Part {
    written: String,
    /// The label of its placeholder. `None`: it must stay.
    label: Option<&'static str>,
    /// The quote around the placeholder of a value that is no string, as it is written at this level.
    quote: String,
}

/// Which characters a writer of JSON escapes, beside those that it must.
#[derive(Clone, Copy)]
enum Escapes {
    Fewest,
    /// As PHP does.
    Slashes,
    /// As Python does.
    NotAscii,
    /// As Go does.
    Html,
    /// This many in a thousand.
    Random(u64),
}

impl Draft {
    pub fn plain(text: &str) -> Self {
        Self::of(text, None, "")
    }

    pub fn planted(value: &str, label: &'static str) -> Self {
        Self::of(value, Some(label), "")
    }

    /// A value of JSON that is no string, and that masks turn into one.
    pub fn planted_json(value: &str, label: &'static str) -> Self {
        Self::of(value, Some(label), "\"")
    }

    fn of(written: &str, label: Option<&'static str>, quote: &str) -> Self {
        Self(vec![Part {
            written: written.into(),
            label,
            quote: quote.into(),
        }])
    }

    pub fn then(mut self, next: Self) -> Self {
        self.0.extend(next.0);
        self
    }

    pub fn between(self, before: &str, after: &str) -> Self {
        Self::plain(before).then(self).then(Self::plain(after))
    }

    /// The same text as a string of JSON.
    pub fn quoted(mut self, chance: &mut Chance) -> Self {
        let escapes = chance.pick(&[
            Escapes::Fewest,
            Escapes::Fewest,
            Escapes::Slashes,
            Escapes::NotAscii,
            Escapes::Html,
            Escapes::Random(20),
            Escapes::Random(300),
        ]);
        for part in &mut self.0 {
            part.written = escaped(&part.written, escapes, chance);
            part.quote = escaped(&part.quote, Escapes::Fewest, chance);
        }
        self.between("\"", "\"")
    }

    pub fn sent(&self) -> String {
        self.0.iter().map(|part| &*part.written).collect()
    }

    /// An error says where the received text first differs from what it must be.
    pub fn judge(&self, received: &str) -> Result<(), String> {
        let mut rest = received;
        for part in &self.0 {
            let at = received.floor_char_boundary((received.len() - rest.len()).saturating_sub(40));
            let behind = match part.label {
                None => rest.strip_prefix(&part.written),
                Some(label) => behind_placeholder(rest, label, &part.quote),
            };
            rest = behind
                .ok_or_else(|| format!("{part:?} has changed in: {:.200}", &received[at..]))?;
        }
        rest.is_empty()
            .then_some(())
            .ok_or(format!("this was added: {rest}"))
    }
}

fn behind_placeholder<'t>(text: &'t str, label: &str, quote: &str) -> Option<&'t str> {
    let rest = text.strip_prefix(&format!("{quote}[masked {label} "))?;
    let (digits, rest) = rest.split_at_checked(4)?;
    u16::from_str_radix(digits, 16).ok()?;
    rest.strip_prefix(']')?.strip_prefix(quote)
}

fn escaped(text: &str, escapes: Escapes, chance: &mut Chance) -> String {
    let mut out = String::new();
    for character in text.chars() {
        let is_numbered = match escapes {
            Escapes::Fewest | Escapes::Slashes => false,
            Escapes::NotAscii => !character.is_ascii(),
            Escapes::Html => matches!(character, '<' | '>' | '&'),
            Escapes::Random(often) => chance.permille(often),
        };
        match character {
            _ if is_numbered => {
                for unit in character.encode_utf16(&mut [0; 2]) {
                    let _ = match chance.permille(500) {
                        true => write!(out, "\\u{unit:04x}"),
                        false => write!(out, "\\u{unit:04X}"),
                    };
                }
            }
            '/' if matches!(escapes, Escapes::Slashes) => out.push_str("\\/"),
            '"' | '\\' => out.extend(['\\', character]),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            _ => out.push(character),
        }
    }
    out
}
