//! Walks a document along its JSON Schema, and proposes changes of each key that it has or could
//! have. Not every proposal is a valid document.

use proto::doc::pointer_token;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default)]
pub(super) struct Edit {
    /// The key in the schema, as `Type.key`. The document itself is a type without a name.
    pub(super) key: String,
    /// The keys that lead to it, without the names and numbers of entries: `.grants.client`.
    pub(super) path: String,
    pub(super) pointer: String,
    /// `None` removes what is there.
    value: Option<Value>,
}

impl Edit {
    pub(super) fn applied_to(&self, document: &Value) -> Value {
        let mut document = document.clone();
        let (parent, token) = self.pointer.rsplit_once('/').unwrap();
        let name = token.replace("~1", "/").replace("~0", "~");
        match (document.pointer_mut(parent).unwrap(), self.value.clone()) {
            (Value::Array(items), value) => {
                let at: usize = name.parse().unwrap();
                items.splice(at..=at, value);
            }
            (map, Some(value)) => map[&name] = value,
            (map, None) => map.as_object_mut().unwrap().retain(|key, _| *key != name),
        }
        document
    }

    fn below(&self, token: &str) -> Self {
        let mut inner = self.clone();
        pointer_token(&mut inner.pointer, token);
        inner
    }
}

pub(super) struct Schema<'s> {
    pub(super) root: &'s Value,
    pub(super) values: &'s BTreeMap<String, Vec<Value>>,
}

/// A part of the schema, with the name of the type that it belongs to.
type Form<'s> = (&'s str, &'s Value);

impl<'s> Schema<'s> {
    /// Every key of the schema, as `Type.key`.
    pub(super) fn keys(&self) -> BTreeSet<String> {
        let mut keys = BTreeSet::new();
        let mut open = vec![("", self.root)];
        while let Some(next) = open.pop() {
            for (owner, form) in self.forms(next) {
                for (name, inner) in entries(&form["properties"]) {
                    keys.insert(format!("{owner}.{name}"));
                    open.push((owner, inner));
                }
                let inner = ["items", "additionalProperties"].map(|key| form.get(key));
                open.extend(inner.into_iter().flatten().map(|inner| (owner, inner)));
            }
        }
        keys
    }

    pub(super) fn edits(&self, document: &Value) -> Vec<Edit> {
        let mut all = Vec::new();
        self.inside(&[("", self.root)], document, &Edit::default(), &mut all);
        all
    }

    /// A schema, with all that it refers to or offers as an alternative.
    fn forms(&self, (owner, schema): Form<'s>) -> Vec<Form<'s>> {
        let mut all = vec![(owner, schema)];
        if let Some(reference) = schema["$ref"].as_str() {
            let name = reference.strip_prefix("#/$defs/").unwrap();
            all.extend(self.forms((name, &self.root["$defs"][name])));
        }
        for list in ["anyOf", "oneOf", "allOf"] {
            all.extend(items(&schema[list]).flat_map(|inner| self.forms((owner, inner))));
        }
        all
    }

    /// Proposes changes of the keys, entries or items of a value.
    fn inside(&self, forms: &[Form<'s>], value: &Value, place: &Edit, all: &mut Vec<Edit>) {
        let inner = |key: &str| {
            Vec::from_iter(
                forms
                    .iter()
                    .flat_map(|&(owner, form)| self.forms((owner, &form[key]))),
            )
        };
        for (at, item) in items(value).enumerate() {
            self.at(
                &inner("items"),
                Some(item),
                &place.below(&at.to_string()),
                all,
            );
        }
        for &(owner, form) in forms.iter().filter(|_| value.is_object()) {
            for (name, schema) in entries(&form["properties"]) {
                let place = Edit {
                    key: format!("{owner}.{name}"),
                    path: format!("{}.{name}", place.path),
                    ..place.below(name)
                };
                self.at(&self.forms((owner, schema)), value.get(name), &place, all);
            }
        }
        for (name, entry) in entries(value).filter(|_| !has_properties(forms)) {
            self.at(
                &inner("additionalProperties"),
                Some(entry),
                &place.below(name),
                all,
            );
        }
    }

    /// Proposes to remove a value, to replace it, and to change what it contains.
    fn at(&self, forms: &[Form<'s>], present: Option<&Value>, place: &Edit, all: &mut Vec<Edit>) {
        let name = place.key.rsplit('.').next().unwrap();
        let mut values = self.values.get(name).cloned().unwrap_or_default();
        for (_, form) in forms {
            values.extend(items(&form["enum"]).chain(form.get("const")).cloned());
            if items(&form["type"])
                .chain([&form["type"]])
                .any(|own| own == "boolean")
            {
                values.extend([json!(true), json!(false)]);
            }
        }
        match present {
            Some(Value::String(text)) if values.is_empty() => {
                values.push(json!(format!("{text}1")))
            }
            Some(Value::Number(number)) => values.push(json!(number.as_u64().unwrap_or(0) + 1)),
            Some(Value::Array(items)) => values.push(items.iter().rev().cloned().collect()),
            Some(Value::Object(map)) if map.len() > 1 && !has_properties(forms) => {
                values.push(map.clone().into_iter().rev().collect());
            }
            None if values.is_empty() => values.extend(quoted(forms[0].1)),
            _ => {}
        }
        // As text, so that the order of a map counts.
        let text = present.map(Value::to_string);
        let values = values.into_iter().map(Some).chain([None]);
        let others = values.filter(|value| value.as_ref().map(Value::to_string) != text);
        all.extend(others.map(|value| Edit {
            value,
            ..place.clone()
        }));
        if let Some(value) = present {
            self.inside(forms, value, place, all);
        }
    }
}

/// The last values that a key's description quotes: its default, and the ends of its range.
fn quoted(schema: &Value) -> impl Iterator<Item = Value> {
    let description = schema["description"].as_str().unwrap_or_default();
    let quotes = description.rsplit('`').skip(1).step_by(2).take(3);
    quotes.map(|text| text.parse().unwrap_or_else(|_| json!(text)))
}

fn has_properties(forms: &[Form<'_>]) -> bool {
    forms
        .iter()
        .any(|(_, form)| form.get("properties").is_some())
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
