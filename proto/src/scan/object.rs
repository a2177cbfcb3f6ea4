//! Adds, replaces and removes members of a JSON object. The other members keep their order and the bytes of their values.

use super::{Bounds, Sender, known::LIST_BYTES_MIN, value::Cursor};
use serde_json::value::RawValue;
use std::borrow::Cow;

/// Most members of an object that can be edited.
const MEMBERS_MAX: usize = 16_384;
/// The parts of a JSON-RPC message seldom have more.
const MEMBERS_USUAL: usize = 8;

/// Keys with the JSON text of their values. It is as lenient as [`super::loose`]: what is built from it for a server must be
/// scanned again.
#[derive(Clone, Debug, Default)]
pub struct Object<'a> {
    /// A borrowed key was written without escapes.
    members: Vec<(Cow<'a, str>, Cow<'a, [u8]>)>,
    is_as_read: bool,
}

impl<'a> Object<'a> {
    /// `None`: this is no object.
    pub fn read(json: &'a [u8]) -> Option<Self> {
        // The scanner is several times as fast as the library, and accepts nearly every message.
        if json.len() >= LIST_BYTES_MIN
            && super::read(json, &Bounds::default(), Sender::Server).is_ok()
        {
            return Self::of_valid(json);
        }
        Self::of_valid(
            serde_json::from_slice::<&RawValue>(json)
                .ok()?
                .get()
                .as_bytes(),
        )
    }

    /// Reads an object from bytes that are known to be JSON, without validating them again.
    pub fn of_valid(json: &'a [u8]) -> Option<Self> {
        let mut cursor = Cursor::inside(json.trim_ascii(), b'{');
        let mut members = Vec::with_capacity(MEMBERS_USUAL);
        while !cursor.is_at_end() {
            if members.len() == MEMBERS_MAX {
                return None;
            }
            members.push((cursor.text_key()?, cursor.item()?.into()));
        }
        Some(Self {
            members,
            is_as_read: true,
        })
    }

    /// Reads, changes and writes an object. Anything else stays as it is.
    pub fn edited(json: &[u8], change: impl FnOnce(&mut Object<'_>)) -> Vec<u8> {
        Object::read(json).map_or_else(|| json.to_vec(), |object| object.with(change))
    }

    /// Like [`Self::edited`], for bytes that are known to be JSON.
    pub fn edited_valid(json: &[u8], change: impl FnOnce(&mut Object<'_>)) -> Vec<u8> {
        Object::of_valid(json).map_or_else(|| json.to_vec(), |object| object.with(change))
    }

    /// Like [`Self::edited_valid`]; `None`: nothing has changed.
    pub fn changed(json: &[u8], change: impl FnOnce(&mut Object<'_>)) -> Option<Vec<u8>> {
        let mut object = Object::of_valid(json)?;
        change(&mut object);
        (!object.is_as_read).then(|| object.to_json())
    }

    fn with(mut self, change: impl FnOnce(&mut Object<'_>)) -> Vec<u8> {
        change(&mut self);
        self.to_json()
    }

    pub fn members(&self) -> impl DoubleEndedIterator<Item = (&str, &[u8])> {
        self.members.iter().map(|(key, value)| (&**key, &**value))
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
        self.get(key).and_then(Object::of_valid).unwrap_or_default()
    }

    /// Sets a member to this JSON text. Of a key that came twice one remains.
    pub fn set(&mut self, key: &str, json: impl Into<Vec<u8>>) {
        let (json, mut count) = (Cow::Owned(json.into()), 0);
        self.members.retain(|(known, _)| {
            count += usize::from(known == key);
            known != key || count == 1
        });
        match self.members.iter_mut().find(|(known, _)| known == key) {
            Some((_, value)) => *value = json,
            None => self.members.push((key.to_owned().into(), json)),
        }
        self.is_as_read = false;
    }

    pub fn set_text(&mut self, key: &str, text: &str) {
        self.set(key, serde_json::Value::from(text).to_string());
    }

    pub fn remove(&mut self, key: &str) {
        self.retain(|known| known != key);
    }

    pub fn remove_nulls(&mut self) {
        self.retain_members(|_, value| value != b"null");
    }

    pub fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        self.retain_members(|key, _| keep(key));
    }

    fn retain_members(&mut self, keep: impl Fn(&str, &[u8]) -> bool) {
        let before = self.members.len();
        self.members.retain(|(key, value)| keep(key, value));
        self.is_as_read &= self.members.len() == before;
    }

    /// Changes a member that is an object. One that is missing is added, unless it would be empty. Of a key that came twice
    /// one remains, so that nobody reads the other instead.
    pub fn edit(&mut self, key: &str, change: impl FnOnce(&mut Object<'_>)) {
        let before = self.get(key);
        let mut child = before.map_or_else(|| Some(Object::default()), Object::of_valid);
        if let Some(child) = &mut child {
            change(child);
        }
        let is_twice = || self.members().filter(|(known, _)| *known == key).count() > 1;
        let after = match (child, before) {
            (Some(child), None) if child.members.is_empty() => return,
            (Some(child), _) if !child.is_as_read => child.to_json(),
            (_, Some(before)) if is_twice() => before.to_vec(),
            _ => return,
        };
        self.set(key, after);
    }

    pub fn to_json(&self) -> Vec<u8> {
        let bytes = self
            .members()
            .map(|(key, value)| key.len() + value.len() + 4);
        let mut json = Vec::with_capacity(bytes.sum::<usize>() + 2);
        json.push(b'{');
        for (key, value) in &self.members {
            if json.len() > 1 {
                json.push(b',');
            }
            match key {
                Cow::Borrowed(key) => {
                    json.push(b'"');
                    json.extend_from_slice(key.as_bytes());
                    json.push(b'"');
                }
                // Writing a string to memory cannot fail.
                Cow::Owned(key) => drop(serde_json::to_writer(&mut json, key)),
            }
            json.push(b':');
            json.extend_from_slice(value);
        }
        json.push(b'}');
        json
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
            (r#"{"a":1,,"b":2}"#, r#"{"a":1,,"b":2}"#),
            (r#"{"\ud83d":1}"#, r#"{"\ud83d":1}"#),
            (r#"{"a":{"\ud83d":1}}"#, r#"{"a":{"\ud83d":1}}"#),
            (
                r#" { "\"" : "}" , "\u0061" : { } } "#,
                r#"{"\"":"}","a":{"b":1}}"#,
            ),
        ] {
            let edited = Object::edited(before.as_bytes(), |object| {
                object.edit("a", |inner| inner.set("b", "1"));
            });
            assert_eq!(String::from_utf8_lossy(&edited), after);
        }
    }

    #[test]
    fn a_member_that_was_looked_into_comes_once_even_if_nothing_changed() {
        for (before, after) in [
            (r#"{"a":{"x":1},"b":0,"a":{ }}"#, r#"{"a":{ },"b":0}"#),
            (r#"{"a":{"x":1},"a":[]}"#, r#"{"a":[]}"#),
            ("{}", "{}"),
        ] {
            let edited = Object::edited(before.as_bytes(), |object| {
                object.edit("a", |inner| inner.remove("x"));
            });
            assert_eq!(String::from_utf8_lossy(&edited), after);
        }
    }
}
