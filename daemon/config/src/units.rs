//! Durations and sizes as people write them, and values that may come from elsewhere.

use proto::doc::suggest;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, MapAccess, Visitor, value::MapAccessDeserializer},
};
use std::{borrow::Cow, fmt, marker::PhantomData, str::FromStr, time::Duration};

/// A duration: numbers with `ms`, `s`, `m`, `h`, `d` or `w`, e.g. `100ms`, `90s`, `1h30m`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HumanDuration(pub Duration);

const DURATIONS: &[(&str, u64)] = &[
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// A number of bytes: a whole number and `B`, `KiB`, `MiB` or `GiB`, e.g. `4MiB`; a bare number is bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

const SIZES: &[(&str, u64)] = &[
    ("GiB", 1 << 30),
    ("MiB", 1 << 20),
    ("KiB", 1 << 10),
    ("B", 1),
];

/// The whole number at the start of a text, and the rest.
fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(
        text.find(|c: char| !c.is_ascii_digit())
            .unwrap_or(text.len()),
    )
}

/// The error for a text that cannot be read, with the unit that was probably meant.
fn expected(text: &str, units: &[(&str, u64)], want: &str) -> String {
    let (digits, unit) = split_digits(text);
    match suggest(unit, units.iter().map(|(name, _)| *name)) {
        _ if digits.is_empty() => format!("expected {want}"),
        Some(near) if near == unit => format!("expected {want}; this is too large"),
        Some(near) => format!("expected {want}; did you mean `{digits}{near}`?"),
        None => format!("expected {want}"),
    }
}

fn show(f: &mut fmt::Formatter<'_>, number: u64, units: &[(&str, u64)], zero: &str) -> fmt::Result {
    let fits = |(_, factor): &&(&str, u64)| number >= *factor && number.is_multiple_of(*factor);
    match units.iter().find(fits) {
        Some((unit, factor)) => write!(f, "{}{unit}", number / factor),
        None => f.write_str(zero),
    }
}

const DURATION: &str = "a duration such as 100ms, 90s, 15m, 12h or 2d";
const SIZE: &str = "a size such as 512B, 64KiB, 4MiB or 1GiB";

impl FromStr for HumanDuration {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let read = proto_ledger::time::duration(text).map(Self);
        read.ok_or_else(|| expected(text, DURATIONS, DURATION))
    }
}
impl FromStr for ByteSize {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        if let Ok(bytes) = text.parse() {
            return Ok(Self(bytes));
        }
        let (digits, unit) = split_digits(text);
        let known = SIZES.iter().find(|(name, _)| *name == unit.trim_start());
        let (count, (_, factor)) = (digits.parse::<u64>().ok())
            .zip(known)
            .ok_or_else(|| expected(text, SIZES, SIZE))?;
        let bytes = count.checked_mul(*factor).ok_or("this is too large")?;
        Ok(Self(bytes))
    }
}
impl fmt::Display for HumanDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = u64::try_from(self.0.as_millis()).unwrap_or(u64::MAX);
        show(f, ms, DURATIONS, "0s")
    }
}
impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        show(f, self.0, SIZES, "0B")
    }
}

impl<'de> Deserialize<'de> for HumanDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TextVisitor(DURATION, false, PhantomData))
    }
}
impl<'de> Deserialize<'de> for ByteSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TextVisitor(SIZE, true, PhantomData))
    }
}

/// Reads text with `FromStr`; a bare number too where `.1` is true.
struct TextVisitor<T>(&'static str, bool, PhantomData<T>);

impl<T: FromStr<Err = String>> Visitor<'_> for TextVisitor<T> {
    type Value = T;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        text.parse().map_err(E::custom)
    }
    fn visit_u64<E: de::Error>(self, number: u64) -> Result<T, E> {
        match self.1 {
            true => format!("{number}B").parse().map_err(E::custom),
            false => Err(E::invalid_type(de::Unexpected::Unsigned(number), &self)),
        }
    }
}

macro_rules! serialize_shown {
    ($($type:ty)*) => {$(
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }
    )*};
}
serialize_shown!(HumanDuration ByteSize);

impl JsonSchema for HumanDuration {
    fn schema_name() -> Cow<'static, str> {
        "Duration".into()
    }
    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "string",
            "pattern": "^([0-9.]+ *(ms|s|m|h|d|w) *)+$",
            "description": "Numbers with the units ms, s, m, h, d or w, such as 90s or 1h30m."
        })
    }
}
impl JsonSchema for ByteSize {
    fn schema_name() -> Cow<'static, str> {
        "ByteSize".into()
    }
    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "anyOf": [
                { "type": "string", "pattern": "^[0-9]+ *(B|KiB|MiB|GiB)$" },
                { "type": "integer", "minimum": 0 }
            ],
            "description": "A whole number and a unit: B, KiB, MiB or GiB; a bare number is bytes."
        })
    }
}

/// Where a secret is read from: exactly one of `file`, `env` and `sealed`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SecretRef {
    /// A file whose whole content is the value; one line end at its end is dropped. Relative paths start at the
    /// directory of the file that names them. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// An environment variable of the gateway. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub env: Option<String>,
    /// The value itself, as the dashboard has encrypted it. Only for a stored server. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sealed: Option<String>,
    /// Text put before the value, e.g. `"Bearer "`. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
}

/// A value: text, in which `${NAME}` is filled in from the environment, or a reference to a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Text {
    /// Text, perhaps with placeholders.
    Literal(String),
    /// Read from elsewhere.
    From(SecretRef),
}

impl Text {
    /// Whether the whole value is in the document.
    pub fn is_in_clear(&self) -> bool {
        matches!(self, Text::Literal(text) if !text.contains("${"))
    }
}

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Reader;
        impl<'de> Visitor<'de> for Reader {
            type Value = Text;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("text in quotes, `{file: …}` or `{env: …}`")
            }
            fn visit_str<E: de::Error>(self, text: &str) -> Result<Text, E> {
                Ok(Text::Literal(text.to_owned()))
            }
            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Text, A::Error> {
                SecretRef::deserialize(MapAccessDeserializer::new(map)).map(Text::From)
            }
        }
        deserializer.deserialize_any(Reader)
    }
}

impl JsonSchema for Text {
    fn schema_name() -> Cow<'static, str> {
        "Value".into()
    }
    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let secret = generator.subschema_for::<SecretRef>();
        json_schema!({
            "description": "Text, in which ${NAME} is filled in from the environment, or where it is read from.",
            "anyOf": [{ "type": "string" }, secret]
        })
    }
}

/// Longest time for which a call is held.
pub const HOLD_MAX: Duration = Duration::from_secs(600);

/// Reads the value of `--hold-max`.
pub fn hold_max(text: &str) -> Result<HumanDuration, &'static str> {
    let hold = text.parse::<HumanDuration>().ok();
    hold.filter(|hold| hold.0 <= HOLD_MAX)
        .ok_or("give a time with its unit, from 0s to 10m, such as 45s")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_and_sizes_are_read_and_shown_in_their_largest_unit() {
        for (text, ms, shown) in [
            ("90s", 90_000, "90s"),
            ("120s", 120_000, "2m"),
            ("100ms", 100, "100ms"),
            ("24h", 86_400_000, "1d"),
            ("0s", 0, "0s"),
            ("5 s", 5_000, "5s"),
            ("1 Minute", 60_000, "1m"),
            ("30sec", 30_000, "30s"),
        ] {
            let duration: HumanDuration = text.parse().unwrap();
            assert_eq!(duration.0, Duration::from_millis(ms), "{text}");
            assert_eq!(duration.to_string(), shown);
        }
        for (text, bytes, shown) in [
            ("4MiB", 4 << 20, "4MiB"),
            ("1024B", 1024, "1KiB"),
            ("1500B", 1500, "1500B"),
        ] {
            let size: ByteSize = text.parse().unwrap();
            assert_eq!((size.0, size.to_string().as_str()), (bytes, shown));
        }
    }

    #[test]
    fn units_that_are_not_known_are_refused_with_a_hint() {
        for (text, hint) in [
            ("5", "expected a duration"),
            ("5x", "expected a duration"),
            ("5M", "did you mean `5m`"),
            ("5 minutes or so", "expected a duration"),
            ("-5s", "expected a duration"),
            ("99999999999999999999d", "expected a duration"),
            ("999999999999999999d", "too large"),
        ] {
            let why = text.parse::<HumanDuration>().unwrap_err();
            assert!(why.contains(hint), "{text}: {why}");
        }
        let why = "4MB".parse::<ByteSize>().unwrap_err();
        assert!(why.contains("did you mean `4MiB`"), "{why}");
    }
}
