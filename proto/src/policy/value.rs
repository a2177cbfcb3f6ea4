//! What a rule reads as a value: numbers and strings that every server understands alike, and why others are denied.

use super::{
    number::{Decimal, NumberError},
    pattern::INPUT_BYTES_MAX,
    schema::{kind_name, kind_names},
};
use crate::{
    scan::{Value, value::Type},
    schema::Types,
};
use serde::de::IgnoredAny;
use std::borrow::Cow;

/// Most tests of elements for one call: many conditions on a long array would otherwise hold a core for seconds.
pub(super) const ELEMENT_TESTS_MAX: usize = 1_000_000;

/// A number that means the same to every parser.
pub(super) fn number(value: Value<'_>) -> Result<Decimal, ValueRefusal> {
    let read = value
        .as_number()
        .map_or(Err(NumberError::Grammar), Decimal::read);
    read.map_err(|_| ValueRefusal::Ambiguous)
}

/// A string that no server parses.
pub(super) fn string(value: Value<'_>) -> Result<Cow<'_, str>, ValueRefusal> {
    let misfit = || ValueRefusal::Misfit(value.kind(), "a string".into());
    let text = value.as_str().ok_or_else(misfit)?;
    no_json(&text)?;
    Ok(text)
}

/// A string that is short enough to be searched.
pub(super) fn short_string(value: Value<'_>) -> Result<Cow<'_, str>, ValueRefusal> {
    let text = string(value)?;
    match text.len() > INPUT_BYTES_MAX {
        true => Err(ValueRefusal::TooLong),
        false => Ok(text),
    }
}

/// Fails if a string contains a JSON array, an object or null: the official Python SDK, among others, passes the parsed
/// value to the tool.
pub(super) fn no_json(text: &str) -> Result<(), ValueRefusal> {
    // Most strings begin otherwise, and each condition pays for this.
    let first = text.bytes().next().unwrap_or_default();
    if !matches!(first, b'[' | b'{' | b'n' | b' ' | b'\t' | b'\n' | b'\r') {
        return Ok(());
    }
    let text = text.trim_ascii();
    let kind = match text.as_bytes() {
        b"null" => return Err(ValueRefusal::JsonString(Type::Null)),
        [b'[', .., b']'] => Type::Array,
        [b'{', .., b'}'] => Type::Object,
        _ => return Ok(()),
    };
    // Python's parser accepts NaN and Infinity too. To parse a longer string for each condition would take too long.
    let is_json = text.len() > INPUT_BYTES_MAX || {
        let text = text.replace("NaN", "0").replace("Infinity", "0");
        serde_json::from_str::<IgnoredAny>(&text).is_ok()
    };
    if is_json {
        return Err(ValueRefusal::JsonString(kind));
    }
    Ok(())
}

/// Whether a string contains null, which such servers pass to the tool as null.
pub(super) fn is_null_string(value: Value<'_>) -> bool {
    // White space other than a space is escaped in a string. Other strings need not be read to their end.
    matches!(value.raw(), [b'"', b'n' | b' ' | b'\\', ..])
        && value
            .as_str()
            .is_some_and(|text| text.trim_ascii() == "null")
}

/// A value that no rule can be evaluated with. The call is denied whatever the rule is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ValueRefusal {
    /// Its type fits neither the operator nor any operand.
    Misfit(Type, Cow<'static, str>),
    /// The tool's schema declares other types for it.
    Undeclared(Type, Types),
    /// The path leads through a value of this type, where only the other can contain the rest of it.
    Passage(Type, &'static str),
    /// A string that servers may parse as a value of this type.
    JsonString(Type),
    /// Parsers disagree about the number.
    Ambiguous,
    /// Too long for a pattern or a path.
    TooLong,
    /// A path that servers may read differently, or that cannot be compared with the policy's: the end of a sentence.
    Path(&'static str),
    /// This key is another spelling of one in the path, and some servers read it.
    Twin(String),
    /// An object on the way has a member `__proto__`.
    Prototype,
    /// The elements are more than are tested for one call.
    TooManyElements,
}

impl ValueRefusal {
    /// The sentence for the agent about the value at this path.
    pub(super) fn explain(&self, path: &str) -> String {
        match self {
            ValueRefusal::Misfit(found, wanted) => format!(
                "{path} is {}; the policy needs {wanted} here",
                kind_name(*found)
            ),
            ValueRefusal::Undeclared(found, types) => format!(
                "{path} is {}, but the tool's schema declares {}: send that",
                kind_name(*found),
                kind_names(*types)
            ),
            ValueRefusal::Passage(found, wanted) => format!(
                "{path} leads through {}; send {wanted} there",
                kind_name(*found)
            ),
            ValueRefusal::JsonString(parsed) => {
                let parsed = kind_name(*parsed);
                format!(
                    "{path} is a string that servers may parse as {parsed}; send {parsed} instead"
                )
            }
            ValueRefusal::Ambiguous => format!(
                "{path} is a number that parsers read differently (more than 15 digits, or too large): send it as a string"
            ),
            ValueRefusal::TooLong => format!(
                "{path} is longer than {INPUT_BYTES_MAX} bytes, the most that the policy searches"
            ),
            ValueRefusal::Path(why) => format!("{path} {why}"),
            ValueRefusal::Twin(twin) => format!(
                "`{twin}` differs from a key of {path} only in case, `_` or `-`, and some servers read it: send the key once, spelled as in the path"
            ),
            ValueRefusal::Prototype => format!(
                "some servers read the members of `__proto__` as keys of {path}: leave it out"
            ),
            ValueRefusal::TooManyElements => format!(
                "{path}: the policy tests at most {ELEMENT_TESTS_MAX} elements for one call, counted for each condition; send fewer at a time"
            ),
        }
    }
}
