//! Encoding of header values that repeat a part of the body (MCP 2026-07-28, Streamable HTTP, "Value Encoding").

use crate::scan::{Value, value::Type};
use base64::{Engine, engine::general_purpose::STANDARD};
use std::borrow::Cow;

const PREFIX: &str = "=?base64?";
const SUFFIX: &str = "?=";

/// Decodes `=?base64?…?=`. Other visible ASCII is returned unchanged. `None` if malformed.
pub fn decode_header(value: &str) -> Option<Cow<'_, str>> {
    if !is_plain(value) {
        return None;
    }
    if !is_sentinel(value) {
        return Some(Cow::Borrowed(value));
    }
    // `=?base64?=` has the right beginning and end but no value between them: it is malformed, not plain text.
    let encoded = value.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?;
    let bytes = STANDARD.decode(encoded).ok()?;
    Some(Cow::Owned(String::from_utf8(bytes).ok()?))
}

/// Encodes a value for [`decode_header`]: unchanged if that is safe, otherwise as `=?base64?…?=`.
pub fn encode_header(value: &str) -> Cow<'_, str> {
    if is_plain(value) && !is_sentinel(value) {
        return Cow::Borrowed(value);
    }
    Cow::Owned(format!("{PREFIX}{}{SUFFIX}", STANDARD.encode(value)))
}

/// Whether the header `Mcp-Param-<param>` names this argument, as far as that is known without the tool's schema: headers
/// have neither case nor underscores.
pub fn names_argument(param: &str, argument: &str) -> bool {
    let letters = |name: &str| {
        name.bytes()
            .filter(u8::is_ascii_alphanumeric)
            .map(|byte| byte.to_ascii_lowercase())
            .collect::<Vec<_>>()
    };
    letters(param) == letters(argument)
}

/// Whether an `Mcp-Param-*` header repeats this argument; numbers are compared by value.
pub fn repeats(header: &str, argument: &Value<'_>) -> bool {
    let Some(header) = decode_header(header) else {
        return false;
    };
    match argument.kind() {
        Type::String => argument.as_str().is_some_and(|text| text == header),
        Type::Number => {
            let number = argument.as_number().unwrap_or_default();
            number == header || number.parse::<f64>().ok() == header.parse::<f64>().ok()
        }
        Type::Bool | Type::Null | Type::Array | Type::Object => argument.raw() == header.as_bytes(),
    }
}

/// Visible ASCII, without spaces or tabs at either end.
fn is_plain(value: &str) -> bool {
    value.bytes().all(|b| matches!(b, b'\t' | b' '..=b'~'))
        && value.trim_ascii().len() == value.len()
}

fn is_sentinel(value: &str) -> bool {
    value.starts_with(PREFIX) && value.ends_with(SUFFIX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_header_repeats_its_argument_by_value() {
        for (header, argument, same) in [
            ("eu", r#""eu""#, true),
            ("us", r#""eu""#, false),
            ("=?base64?w7w=?=", r#""\u00fc""#, true),
            ("=?base64?w7w?=", r#""\u00fc""#, false),
            ("42", "42.0", true),
            ("42", "43", false),
            ("x", "1", false),
            ("true", "true", true),
            ("true", "false", false),
            ("null", "null", true),
        ] {
            let value = Value::new(argument.as_bytes());
            assert_eq!(repeats(header, &value), same, "{header} and {argument}");
        }
        assert!(names_argument("tenant-id", "tenant_id") && names_argument("tenantid", "tenantId"));
        assert!(!names_argument("tenant", "tenant_id"));
    }

    #[test]
    fn the_examples_of_the_specification_hold() {
        for (meant, header) in [
            ("us-west1", "us-west1"),
            ("Hello, 世界", "=?base64?SGVsbG8sIOS4lueVjA==?="),
            (" padded ", "=?base64?IHBhZGRlZCA=?="),
            ("line1\nline2", "=?base64?bGluZTEKbGluZTI=?="),
            ("=?base64?literal?=", "=?base64?PT9iYXNlNjQ/bGl0ZXJhbD89?="),
        ] {
            assert_eq!(encode_header(meant), header);
            assert_eq!(decode_header(header).as_deref(), Some(meant));
        }
    }

    #[test]
    fn malformed_values_are_refused_and_near_misses_stand_for_themselves() {
        for bad in [
            "=?base64?SGVsbG8?=",   // no padding
            "=?base64?SGVs bG8=?=", // a space
            "=?base64?SGVsbG9=?=",  // bits left over
            "=?base64?_-8=?=",      // the other alphabet
            "=?base64?/w==?=",      // not UTF-8
            "=?base64?=",
            "caf\u{e9}",
            "a\u{7f}",
            " a",
            "a\t",
        ] {
            assert_eq!(decode_header(bad), None, "{bad}");
        }
        for plain in [
            "=?BASE64?YQ==?=",
            "=?base64?YQ==",
            "x=?base64?YQ==?=",
            "a b",
            "",
        ] {
            assert_eq!(decode_header(plain).as_deref(), Some(plain));
        }
        assert_eq!(decode_header("=?base64??=").as_deref(), Some(""));
    }

    proptest! {
        #[test]
        fn every_text_survives_the_way_through_a_header(text in any::<String>()) {
            let header = encode_header(&text).into_owned();
            let back = decode_header(&header);
            prop_assert_eq!(back.as_deref(), Some(&*text));
        }
    }
}
