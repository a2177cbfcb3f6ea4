//! Adds, replaces and removes members of a JSON object. The other members keep their order and the bytes of their values.

use serde::{
    Deserializer as _,
    de::{Error as _, MapAccess, Visitor},
};
use serde_json::value::RawValue;
use std::{borrow::Cow, fmt};

/// Most members of an object that can be edited.
const MEMBERS_MAX: usize = 16_384;

/// Keys with the JSON text of their values. It is as lenient as [`super::loose`]: what is built from it for a server must be
/// scanned again.
#[derive(Clone, Debug, Default)]
pub struct Object<'a>(Vec<(String, Cow<'a, [u8]>)>);

impl<'a> Object<'a> {
    /// `None`: this is no object.
    pub fn read(json: &'a [u8]) -> Option<Self> {
        let mut reader = serde_json::Deserializer::from_slice(json);
        let object = reader.deserialize_map(Self::default()).ok()?;
        reader.end().ok().map(|()| object)
    }

    /// Reads, changes and writes an object. Anything else stays as it is.
    pub fn edited(json: &[u8], change: impl FnOnce(&mut Object<'_>)) -> Vec<u8> {
        let Some(mut object) = Object::read(json) else {
            return json.to_vec();
        };
        change(&mut object);
        object.to_json()
    }

    pub fn members(&self) -> impl DoubleEndedIterator<Item = (&str, &[u8])> {
        self.0.iter().map(|(key, value)| (&**key, &**value))
    }

    /// A member that is not `null`. Of a key that comes twice the last, which is what clients read.
    pub fn get(&self, key: &str) -> Option<&[u8]> {
        let (_, value) = self.members().rfind(|(known, _)| *known == key)?;
        (value != b"null").then_some(value)
    }

    /// A member that is a string.
    pub fn text(&self, key: &str) -> Option<String> {
        serde_json::from_slice(self.get(key)?).ok()
    }

    /// A member that is an object; otherwise an empty one.
    pub fn child(&self, key: &str) -> Object<'_> {
        self.get(key).and_then(Object::read).unwrap_or_default()
    }

    /// Sets a member to this JSON text. Of a key that came twice one remains.
    pub fn set(&mut self, key: &str, json: impl Into<Vec<u8>>) {
        let at = self.members().position(|(known, _)| known == key);
        self.remove(key);
        let member = (key.to_owned(), Cow::Owned(json.into()));
        self.0.insert(at.unwrap_or(self.0.len()), member);
    }

    pub fn set_text(&mut self, key: &str, text: &str) {
        self.set(key, serde_json::Value::from(text).to_string());
    }

    pub fn remove(&mut self, key: &str) {
        self.retain(|known| known != key);
    }

    pub fn remove_nulls(&mut self) {
        self.0.retain(|(_, value)| **value != *b"null");
    }

    pub fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        self.0.retain(|(key, _)| keep(key));
    }

    /// Changes a member that is an object. One that is missing is added, unless it would be empty.
    pub fn edit(&mut self, key: &str, change: impl FnOnce(&mut Object<'_>)) {
        let before = self.get(key);
        let after = Self::edited(before.unwrap_or(b"{}"), change);
        if before.is_some() || after != b"{}" {
            self.set(key, after);
        }
    }

    pub fn to_json(&self) -> Vec<u8> {
        let bytes = self
            .members()
            .map(|(key, value)| key.len() + value.len() + 4);
        let mut json = Vec::with_capacity(bytes.sum::<usize>() + 2);
        json.push(b'{');
        for (key, value) in self.members() {
            if json.len() > 1 {
                json.push(b',');
            }
            // Writing a string to memory cannot fail.
            let _ = serde_json::to_writer(&mut json, key);
            json.push(b':');
            json.extend_from_slice(value);
        }
        json.push(b'}');
        json
    }
}

impl<'a> Visitor<'a> for Object<'a> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((key, value)) = map.next_entry::<String, &RawValue>()? {
            if self.0.len() == MEMBERS_MAX {
                return Err(A::Error::custom("too many members"));
            }
            self.0.push((key, value.get().as_bytes().into()));
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_edited_keeps_its_bytes() {
        for (before, after) in [
            (
                r#"{"n":1e400,"s":"\ud83d"}"#,
                r#"{"n":1e400,"s":"\ud83d","a":{"b":1}}"#,
            ),
            (
                r#"{"a":{"b":0,"c":[ 1.10 ],"b":2}}"#,
                r#"{"a":{"b":1,"c":[ 1.10 ]}}"#,
            ),
            (r#"{"a":null}"#, r#"{"a":{"b":1}}"#),
            (r#"{"a":[]}"#, r#"{"a":[]}"#),
            ("{} {}", "{} {}"),
        ] {
            let edited = Object::edited(before.as_bytes(), |object| {
                object.edit("a", |inner| inner.set("b", "1"));
            });
            assert_eq!(String::from_utf8_lossy(&edited), after);
        }
    }
}
