//! The deserializer's error: a message for people, and its position.

use super::{Node, Path, Pos, ProblemKind, suggest};
use serde::de::{self, Expected, Unexpected};
use std::fmt;

#[derive(Debug)]
pub(super) struct Error<'a> {
    pub kind: Kind,
    pub place: Option<ErrorPlace<'a>>,
}

#[derive(Debug)]
pub(super) enum Kind {
    /// A mapping lacks this key.
    Missing(&'static str),
    Other(ProblemKind, String),
    /// It follows from a problem that was already reported.
    Silent,
}

#[derive(Debug)]
pub(super) struct ErrorPlace<'a> {
    pub node: &'a Node,
    pub at: Pos,
    pub pointer: String,
}

impl<'a> Error<'a> {
    pub(super) fn other(message: String) -> Self {
        Self {
            kind: Kind::Other(ProblemKind::Other, message),
            place: None,
        }
    }

    pub(super) fn silent() -> Self {
        Self {
            kind: Kind::Silent,
            place: None,
        }
    }

    /// Sets the position, unless there is one.
    #[cold]
    #[inline(never)]
    pub(super) fn at(mut self, node: &'a Node, at: Pos, path: &Path<'_>) -> Self {
        if self.place.is_none() {
            self.place = Some(ErrorPlace {
                node,
                at,
                pointer: path.pointer(),
            });
        }
        self
    }
}

impl fmt::Display for Error<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.kind {
            Kind::Missing(field) => write!(f, "`{field}` is missing"),
            Kind::Other(_, message) => f.write_str(message),
            Kind::Silent => f.write_str("this cannot be read"),
        }
    }
}

impl std::error::Error for Error<'_> {}

impl de::Error for Error<'_> {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::other(message.to_string())
    }

    /// Text is not repeated: it could be a secret in the wrong place.
    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::other(format!(
            "expected {}, found {}",
            words(expected),
            kind(found)
        ))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::invalid_type(found, expected)
    }

    fn invalid_length(len: usize, expected: &dyn Expected) -> Self {
        Self::other(format!(
            "expected {}, found {len} elements",
            words(expected)
        ))
    }

    fn unknown_variant(variant: &str, expected: &'static [&'static str]) -> Self {
        let known = expected.join(", ");
        let variant = &crate::doc::shortened(variant);
        Self::other(match suggest(variant, expected.iter().copied()) {
            Some(near) => format!("`{variant}` is none of {known}; did you mean `{near}`?"),
            None => format!("`{variant}` is none of {known}"),
        })
    }

    fn unknown_field(field: &str, expected: &'static [&'static str]) -> Self {
        let field = if crate::doc::may_be_secret(field) {
            "…"
        } else {
            field
        };
        let message = format!("unknown key `{field}`; known here: {}", expected.join(", "));
        Self {
            kind: Kind::Other(ProblemKind::UnknownKey, message),
            place: None,
        }
    }

    fn missing_field(field: &'static str) -> Self {
        Self {
            kind: Kind::Missing(field),
            place: None,
        }
    }

    fn duplicate_field(field: &'static str) -> Self {
        Self::other(format!("`{field}` is given twice, under two of its names"))
    }
}

fn kind(found: Unexpected<'_>) -> String {
    let words = match found {
        Unexpected::Unsigned(n) => return n.to_string(),
        Unexpected::Signed(n) => return n.to_string(),
        Unexpected::Float(n) => return n.to_string(),
        Unexpected::Bool(_) => "true or false",
        Unexpected::Char(_) | Unexpected::Str(_) => "text",
        Unexpected::Unit | Unexpected::Option => "nothing",
        Unexpected::Seq => "a list",
        Unexpected::Map => "a mapping",
        _ => "something else",
    };
    words.to_owned()
}

/// Translates serde's descriptions of types into those of documents.
fn words(expected: &dyn Expected) -> String {
    let words = expected.to_string();
    match words.as_str() {
        "u8" => format!("a whole number from 0 to {}", u8::MAX),
        "u16" => format!("a whole number from 0 to {}", u16::MAX),
        "u32" => format!("a whole number from 0 to {}", u32::MAX),
        "u64" | "usize" => "a whole number from 0".to_owned(),
        "i8" | "i16" | "i32" | "i64" | "isize" => "a whole number".to_owned(),
        "f32" | "f64" => "a number".to_owned(),
        "a boolean" => "true or false".to_owned(),
        "a string" | "a character" => "text".to_owned(),
        "a sequence" => "a list".to_owned(),
        "a map" => "a mapping".to_owned(),
        "unit" | "a unit" => "nothing".to_owned(),
        _ if words.starts_with("struct ") => "a mapping".to_owned(),
        _ => words,
    }
}
