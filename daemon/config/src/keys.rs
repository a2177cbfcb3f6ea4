//! What the program knows about each key of the configuration, beyond its type.
//!
//! A key's properties stand on its field in [`raw`](super::raw), as in
//! `#[schemars(extend("x-key" = [NeverBlank, Shown]))]`. They reach this module through the JSON
//! Schema of those types, which becomes a tree of [`ConfigKey`]s when it is first needed. Code that
//! handles whole documents, such as a comparison, walks that tree beside the document.
//!
//! A key without properties is treated with caution: its value is taken for a secret, nodes must
//! agree on it, and each change of it may allow more.

use super::raw;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::LazyLock;

/// The keyword of the schema that has a key's properties. The shipped schemas are without it.
pub const KEYWORD: &str = "x-key";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyProperty {
    /// It bounds something, so it is an error to write it without a value, as a template with an
    /// unset variable does. Read as not written, it would lift its bound without a word.
    NeverBlank,
    /// Its value has no secret, so viewers, comparisons and the audit trail may show it.
    Shown,
    /// It says where a node runs, how large it is or whom it informs, or it is a path or a secret
    /// of one machine. Nodes may differ in it.
    OfNode,
    /// Nodes may differ in the values of its entries, except for what those take from the caller.
    SecretEntries,
    /// It is compared as the view has it, and not as it is written.
    InView,

    // The rest say whether a change can allow more. The innermost key that has one of them decides.
    /// It has no part in any decision, so its changes are not even reported.
    NoEffect,
    /// No change of it lets a further call pass.
    Harmless,
    /// A lower number, duration or size lets no further call pass.
    LowerIsStricter,
    HigherIsStricter,
    /// A list without some of its items lets no further call pass.
    FewerIsStricter,
    /// Any change may allow more, whatever its section says.
    Unordered,
}

impl KeyProperty {
    fn is_about_changes(self) -> bool {
        match self {
            Self::NeverBlank | Self::Shown | Self::OfNode | Self::SecretEntries | Self::InView => {
                false
            }
            Self::NoEffect
            | Self::Harmless
            | Self::LowerIsStricter
            | Self::HigherIsStricter
            | Self::FewerIsStricter
            | Self::Unordered => true,
        }
    }
}

/// A key with the keys inside its value. The items of a list have the keys of that list.
#[derive(Debug, Default)]
pub struct ConfigKey {
    properties: Vec<KeyProperty>,
    fields: Vec<(String, ConfigKey)>,
    /// What stands under each name, if users choose the names.
    entry: Option<Box<ConfigKey>>,
}

/// What is known about a key that no type has.
static UNKNOWN: ConfigKey = ConfigKey {
    properties: Vec::new(),
    fields: Vec::new(),
    entry: None,
};

impl ConfigKey {
    /// A whole configuration.
    pub fn root() -> &'static Self {
        static ROOT: LazyLock<ConfigKey> = LazyLock::new(|| {
            let schema = schemars::schema_for!(raw::Config).to_value();
            let mut root = ConfigKey::default();
            root.add(&schema, &schema, &mut Vec::new());
            root
        });
        &ROOT
    }

    pub fn grant() -> &'static Self {
        Self::root().child("grants")
    }

    pub fn access() -> &'static Self {
        Self::root().child("access").child("*")
    }

    pub fn server() -> &'static Self {
        Self::root().child("servers").child("*")
    }

    pub fn unknown() -> &'static Self {
        &UNKNOWN
    }

    /// Takes over what one form of its value says. `open` are the references that are being
    /// followed, since a type may contain itself.
    fn add<'s>(&mut self, schema: &'s Value, whole: &'s Value, open: &mut Vec<&'s str>) {
        let properties = Vec::<KeyProperty>::deserialize(&schema[KEYWORD]);
        self.properties.extend(properties.unwrap_or_default());
        if let Some(reference) = schema["$ref"].as_str()
            && !open.contains(&reference)
            && let Some(named) = whole.pointer(reference.trim_start_matches('#'))
        {
            open.push(reference);
            self.add(named, whole, open);
            open.pop();
        }
        let forms = ["anyOf", "oneOf", "allOf"].map(|keyword| schema[keyword].as_array());
        for form in forms
            .into_iter()
            .flatten()
            .flatten()
            .chain(schema.get("items"))
        {
            self.add(form, whole, open);
        }
        for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
            let mut field = Self::default();
            field.add(inner, whole, open);
            self.fields.push((name.clone(), field));
        }
        if let entry @ Value::Object(_) = &schema["additionalProperties"] {
            self.entry.get_or_insert_default().add(entry, whole, open);
        }
    }

    /// The key of the format that the reader takes this name for.
    pub fn field(&self, name: &str) -> Option<&Self> {
        let mut fields = self.fields.iter();
        let (_, field) = fields.find(|(known, _)| known.eq_ignore_ascii_case(name))?;
        Some(field)
    }

    /// What stands under this name in its value.
    pub fn child(&self, name: &str) -> &Self {
        self.field(name)
            .or(self.entry.as_deref())
            .unwrap_or(&UNKNOWN)
    }

    pub fn has(&self, property: KeyProperty) -> bool {
        self.properties.contains(&property)
    }

    /// The properties of the keys on a path below it, the innermost last.
    fn along(&self, path: &[&str]) -> impl Iterator<Item = KeyProperty> {
        let keys = path.iter().scan(self, |key, name| {
            *key = key.child(name);
            Some(*key)
        });
        keys.flat_map(|key| key.properties.iter().copied())
    }

    /// Whether the value at this path may be shown.
    pub fn shows(&self, path: &[&str]) -> bool {
        self.along(path)
            .any(|property| property == KeyProperty::Shown)
    }

    /// What is known about a change of the value at this path.
    pub fn changes_of(&self, path: &[&str]) -> KeyProperty {
        let known = self
            .along(path)
            .filter(|property| property.is_about_changes());
        known.last().unwrap_or(KeyProperty::Unordered)
    }

    /// Removes from its value all keys that have this property.
    pub fn remove_all(&self, property: KeyProperty, value: &mut Value) {
        match value {
            Value::Array(items) => {
                for item in items {
                    self.remove_all(property, item);
                }
            }
            Value::Object(members) => members.retain(|name, inner| {
                let key = self.child(name);
                if !key.has(property) {
                    key.remove_all(property, inner);
                }
                !key.has(property)
            }),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{KeyProperty::*, *};
    use serde_json::json;

    #[test]
    fn properties_are_found_through_lists_names_and_choices() {
        let at = |path: &str| path.split('.').fold(ConfigKey::root(), ConfigKey::child);
        for path in ["auth.clients", "servers.any.PIN", "audit.sink.file.retain"] {
            assert!(at(path).has(NeverBlank), "{path}");
        }
        assert!(at("auth.lend.client_secret").has(OfNode));
        assert!(!at("grants.servers.expires").has(NeverBlank));
    }

    #[test]
    fn the_innermost_key_says_what_a_change_does() {
        let of = |path: &[&str]| ConfigKey::root().changes_of(path);
        assert_eq!(of(&["bounds", "calls"]), LowerIsStricter);
        assert_eq!(of(&["bounds", "quota_wait"]), Unordered);
        assert_eq!(of(&["log", "level"]), NoEffect);
        assert_eq!(of(&["later"]), Unordered);
    }

    #[test]
    fn a_name_that_is_spelled_like_a_key_has_none_of_its_properties() {
        let mut server = json!({ "calls": 1, "prices": { "calls": 2 }, "env": { "dir": "x" } });
        ConfigKey::server().remove_all(OfNode, &mut server);
        assert_eq!(
            server,
            json!({ "prices": { "calls": 2 }, "env": { "dir": "x" } })
        );
    }
}
