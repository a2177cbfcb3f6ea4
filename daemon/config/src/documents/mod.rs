//! Grants, access sets and servers as the cluster stores them.
//!
//! The reader of documents accepts several spellings, such as `Access` for `access` and `"true"`
//! for `true`. So no code may look a key up in the bytes of a document. It reads a
//! [`StoredDocument`] and uses its fields, which the same reader has filled as when the document is
//! served.
//!
//! A stored document can have more than its fields show: a key of a later release, or a value that
//! this one cannot read. An edit must keep those, because another node may need them, and because
//! the check of a new document must see its mistakes. So a document remembers what was written, and
//! [`StoredDocument::to_json`] changes that only where a field has changed.
//!
//! `grant` has the edits of a grant's tokens and state, and `change` the edit of its terms.

pub mod change;
pub mod grant;

use super::raw;
use proto::doc::{self, Entry, Problem, Spanned};
use proto_ledger::control::Kind;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};

pub type StoredGrant = StoredDocument<raw::Grant>;
pub type StoredAccess = StoredDocument<raw::Access>;
pub type StoredServer = StoredDocument<raw::Server>;

type Object = Map<String, Value>;

/// The keys of one kind of document.
pub trait DocumentFields: Clone + Serialize + DeserializeOwned {
    fn to_object(&self) -> Object {
        object_of(self)
    }

    /// Makes readable what an earlier release has stored, if the reader rejects it as a whole.
    fn repair(_entries: &mut Vec<Entry>) {}
}

impl DocumentFields for raw::Access {}
impl DocumentFields for raw::Server {}

fn object_of(fields: &impl Serialize) -> Object {
    match serde_json::json!(fields) {
        Value::Object(keys) => keys,
        _ => Object::new(),
    }
}

/// Why a document has no fields at all.
#[derive(Debug, thiserror::Error)]
pub enum UnreadableDocument {
    #[error("{}", .0.first().map_or("", |problem| &problem.message))]
    Malformed(Vec<Problem>),
    /// It is a mapping, but has a key in two spellings, or too many mistakes.
    #[error("{}", .0.first().map_or("", |problem| &problem.message))]
    Rejected(Vec<Problem>),
    #[error("expected the keys of one server or grant, and found {0}")]
    NoMapping(&'static str),
}

#[derive(Clone, Debug, Default)]
pub struct StoredDocument<T> {
    /// A value that cannot be read counts as not written here.
    pub fields: T,
    as_read: T,
    /// All that was written, in the usual spelling.
    written: Object,
}

impl<T: DocumentFields> StoredDocument<T> {
    /// Reads YAML or JSON.
    pub fn read(body: &[u8]) -> Result<Self, UnreadableDocument> {
        let text = doc::decode_stored(body).map_err(|problem| vec![problem]);
        let node = text.and_then(|text| doc::parse(&text));
        let mut node = node.map_err(UnreadableDocument::Malformed)?;
        let doc::Value::Map(entries) = &mut node.value else {
            return Err(UnreadableDocument::NoMapping(node.kind()));
        };
        T::repair(entries);
        let (fields, node) = doc::respelled::<T>(&node).map_err(UnreadableDocument::Rejected)?;
        Ok(Self {
            as_read: fields.clone(),
            fields,
            written: doc::from_node(&node).map_err(UnreadableDocument::Malformed)?,
        })
    }

    /// The document with the changes of its fields.
    pub fn to_json(&self) -> Value {
        let [before, after] = [&self.as_read, &self.fields].map(|fields| {
            let mut keys = fields.to_object();
            keys.retain(|_, value| {
                !value.is_null() && !value.as_array().is_some_and(Vec::is_empty)
            });
            keys
        });
        let mut document = self.written.clone();
        carry_over(&before, after, &mut document);
        document.into()
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        self.to_json().to_string().into_bytes()
    }

    /// The written keys with the values of their fields, in which `60s` and `1m` are the same.
    fn meaning(self) -> Object {
        let mut fields = self.fields.to_object();
        let entries = self.written.into_iter();
        let entries = entries.filter(|(_, written)| !written.is_null());
        let meant = entries.map(|(key, written)| match fields.remove(&key) {
            None | Some(Value::Null) => (key, written),
            Some(read) => (key, read),
        });
        meant.collect()
    }
}

/// Makes in `document` the changes that turn `before` into `after`.
fn carry_over(before: &Object, after: Object, document: &mut Object) {
    document.retain(|key, _| after.contains_key(key) || !before.contains_key(key));
    for (key, new) in after {
        match (before.get(&key), new, document.get_mut(&key)) {
            (Some(old), new, _) if *old == new => {}
            (Some(Value::Object(old)), Value::Object(new), Some(Value::Object(written))) => {
                carry_over(old, new, written);
            }
            (_, new, _) => {
                document.insert(key, new);
            }
        }
    }
}

/// A value for a field, which no document has given a position.
pub fn unplaced<T>(value: T) -> Spanned<T> {
    let at = doc::Pos::default();
    Spanned { value, at }
}

/// A document in the usual spelling. `None`: it cannot be read, or its kind has no fields.
pub fn respelled(kind: Kind, body: &[u8]) -> Option<Value> {
    Some(Value::Object(match kind {
        Kind::Grant => StoredGrant::read(body).ok()?.written,
        Kind::Access => StoredAccess::read(body).ok()?.written,
        Kind::Server => StoredServer::read(body).ok()?.written,
        Kind::Policy | Kind::Stop => return None,
    }))
}

/// What a document says, for a comparison. A grant is without its tokens, which a view has already.
/// One that cannot be read has no keys, so every key of its successor is a difference.
pub fn meaning(kind: Kind, body: &[u8]) -> Value {
    let keys = match kind {
        Kind::Grant => StoredGrant::read(body).map(StoredGrant::terms),
        Kind::Access => StoredAccess::read(body).map(StoredAccess::meaning),
        Kind::Server => StoredServer::read(body).map(StoredServer::meaning),
        Kind::Policy | Kind::Stop => Ok(Object::new()),
    };
    keys.unwrap_or_default().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn keys_choices_and_quoted_values_get_one_spelling_and_names_keep_theirs() {
        let server = br#"{"URL": "http://a", "Pin": "ENFORCE", "same_user": "True", "calls": "3",
            "Headers": {"X-Key": "true"}, "Tools": {"Get": {"Title": "5"}}, "Later": "False"}"#;
        let usual = json!({
            "url": "http://a", "pin": "enforce", "same_user": true, "calls": 3,
            "headers": {"X-Key": "true"}, "tools": {"Get": {"title": "5"}}, "Later": "False",
        });
        assert_eq!(respelled(Kind::Server, server), Some(usual));
    }

    #[test]
    fn an_edit_keeps_mistakes_and_unknown_keys_at_any_depth() {
        let written = json!({
            "expires": null, "rank": "first", "later": [1], "budget": { "max": 1, "later": 2 },
            "servers": { "b": "p", "a": "p" },
        });
        let mut grant = StoredGrant::read(written.to_string().as_bytes()).unwrap();
        assert_eq!(grant.to_json().to_string(), written.to_string());

        grant.fields.budget.as_mut().unwrap().value.max = Some(unplaced(raw::Money(3_000_000)));
        grant.fields.servers.0[0].1 = None;
        let mut expected = written;
        expected["budget"]["max"] = 3.into();
        expected["servers"]["b"] = Value::Null;
        assert_eq!(grant.to_json().to_string(), expected.to_string());
    }

    #[test]
    fn a_key_in_two_spellings_stays_a_mistake() {
        assert!(StoredGrant::read(br#"{"label": "a", "Label": "b"}"#).is_err());
        let twice = json!({ "budget": { "max": 1, "Max": 2 } });
        let body = twice.to_string();
        assert_eq!(respelled(Kind::Grant, body.as_bytes()), Some(twice));
    }

    #[test]
    fn a_comparison_sees_through_units_and_lists_of_one() {
        let [one, other] = [
            r#"{"access": "a", "hold_max": "60s", "budget": {"max": "2.50"}, "applied": true}"#,
            r#"{"access": ["a"], "hold_max": "1m", "budget": {"max": 2.5}, "label": null}"#,
        ]
        .map(|body| meaning(Kind::Grant, body.as_bytes()));
        assert_eq!(one, other);
    }
}
