//! Whether a server reads a call's arguments as they are written. An outside decider reads them so.
//!
//! Servers convert `"50"` to the number that their schema declares, and many match keys in any
//! case. Nothing else of JSON Schema is checked, since a server rejects such a value and does not
//! change it.

use crate::{
    names::{Folded, fold},
    scan::value::Type,
    schema::{Schema, ShapeId, Types},
};
use serde_json::{Map, Value};
use std::collections::HashMap;

/// Most comparisons of a value with a schema for one call.
const STEPS_MAX: usize = 1_000_000;
/// Most characters of a path in a message.
const PATH_CHARS_MAX: usize = 200;

/// Why a server may read these arguments differently, as a sentence for the agent. `schema` is the
/// tool's `inputSchema`.
pub fn contradiction(arguments: &[u8], schema: Option<&[u8]>) -> Option<String> {
    let Ok(arguments) = serde_json::from_slice::<Value>(arguments) else {
        return Some(
            "The arguments have a number that parsers read differently: send it as a string"
                .to_owned(),
        );
    };
    let schema = Schema::read(schema.unwrap_or(b"{}"));
    let found = arguments.as_object().and_then(colliding_keys);
    let declares = |key: &String| schema[Schema::ROOT].member(key).is_some();
    if let Some([one, other]) = found.filter(|keys| !keys.iter().copied().all(declares)) {
        return Some(format!(
            "`{one:.64}` and `{other:.64}` differ only in case, `_` or `-`, and some servers read either: send the key once"
        ));
    }
    let mut comparison = Comparison {
        schema: &schema,
        steps: 0,
        names: HashMap::new(),
    };
    let found = comparison.check(&arguments, Schema::ROOT);
    if comparison.steps > STEPS_MAX {
        return Some(
            "The arguments are too many to compare with the tool's schema: send fewer at a time"
                .to_owned(),
        );
    }
    found.map(|(path, why)| format!("args{path:.PATH_CHARS_MAX$} {why}"))
}

fn colliding_keys(object: &Map<String, Value>) -> Option<[&String; 2]> {
    let mut seen = HashMap::new();
    (object.keys()).find_map(|key| Some([seen.insert(fold(key.as_bytes()), key)?, key]))
}

/// The path to a value, and how that contradicts its schema.
type Fault = (String, String);

struct Comparison<'s> {
    schema: &'s Schema<'s>,
    steps: usize,
    /// The names that each object's shape declares, by their folded forms.
    names: HashMap<ShapeId, HashMap<Folded, &'s str>>,
}

impl Comparison<'_> {
    /// Finds the first value that its shape does not allow.
    fn check(&mut self, value: &Value, id: ShapeId) -> Option<Fault> {
        self.steps += 1;
        // Clients send null for an argument that they leave out.
        if value.is_null() || self.steps > STEPS_MAX {
            return None;
        }
        let shape = &self.schema[id];
        let here = |why: String| Some((String::new(), why));
        let (kind, name) = type_of(value);
        match value {
            _ if shape.is_cut => here(
                "cannot be compared with the tool's schema, which is too large or too deep there: leave it out".to_owned(),
            ),
            _ if !shape.types.contains(kind) => here(format!(
                "has the type {name}, which the tool's schema does not declare there: send the declared type"
            )),
            _ if shape.types == Types::ANY && shape.members.is_empty() && shape.items.is_none() => None,
            Value::String(text) if text.trim_start().starts_with(['[', '{']) => {
                let (kind, name) = type_of(&serde_json::from_str(text).ok()?);
                shape.types.contains(kind).then_some(())?;
                here(format!(
                    "is a string that servers may parse as an {name}: send the {name} instead"
                ))
            }
            Value::Array(items) => items.iter().enumerate().find_map(|(at, item)| {
                let (path, why) = self.check(item, shape.prefix.get(at).copied().or(shape.items)?)?;
                Some((format!("[{at}]{path}"), why))
            }),
            Value::Object(members) => members.iter().find_map(|(key, member)| {
                let (path, why) = self.check_member(key, member, id)?;
                Some((format!(".{key}{path}"), why))
            }),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => None,
        }
    }

    fn check_member(&mut self, key: &str, member: &Value, id: ShapeId) -> Option<Fault> {
        let object = &self.schema[id];
        if let Some(declared) = object.member(key) {
            return self.check(member, declared);
        }
        let declared = object.members.iter();
        let declared = declared.map(|own| (fold(own.name.as_bytes()), &*own.name));
        let names = self.names.entry(id).or_insert_with(|| declared.collect());
        let why = match names.get(&fold(key.as_bytes())) {
            Some(meant) => format!(
                "differs from `{meant:.64}` only in case, `_` or `-`, and some servers read it as that: spell it so"
            ),
            None if key == "__proto__" && !names.is_empty() => {
                "gives its members to the object around it in some servers: leave it out".to_owned()
            }
            None => return self.check(member, object.others?),
        };
        Some((String::new(), why))
    }
}

fn type_of(value: &Value) -> (Type, &'static str) {
    match value {
        Value::Null => (Type::Null, "null"),
        Value::Bool(_) => (Type::Bool, "boolean"),
        Value::Number(_) => (Type::Number, "number"),
        Value::String(_) => (Type::String, "string"),
        Value::Array(_) => (Type::Array, "array"),
        Value::Object(_) => (Type::Object, "object"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn found(arguments: &Value) -> Option<String> {
        let schema = json!({
            "type": "object",
            "properties": {
                "replicas": { "type": "integer" },
                "force": { "anyOf": [{ "type": "boolean" }, { "type": "null" }] },
                "spec": { "$ref": "#/$defs/Spec" },
                "to": { "anyOf": [{ "type": "string" }, { "type": "array", "items": { "type": "string" } }] },
                "document": { "type": "object" },
                "bounded": { "type": "integer", "anyOf": [{ "minimum": 1 }, { "const": 0 }] },
                "described": { "allOf": [{ "$ref": "#/properties/replicas" }, { "description": "How many" }] },
                "level": { "enum": [1, 2] },
                "deep": (0..40).fold(json!({}), |inner, _| json!({ "allOf": [inner] })),
                "pair": { "type": "array", "prefixItems": [{ "type": "string" }], "items": { "type": "integer" } },
                "counts": { "type": "object", "additionalProperties": { "type": "integer" } },
                "loop": { "$ref": "#/properties/loop" },
            },
            "$defs": { "Spec": { "type": "object", "properties": { "max_age": { "type": "number" } } } },
        });
        contradiction(
            arguments.to_string().as_bytes(),
            Some(schema.to_string().as_bytes()),
        )
    }

    #[test]
    fn what_a_server_would_convert_is_named() {
        for (arguments, named) in [
            (
                json!({ "replicas": "50" }),
                "args.replicas has the type string",
            ),
            (json!({ "force": 1 }), "args.force has the type number"),
            (
                json!({ "spec": { "max_age": "9" } }),
                "args.spec.max_age has",
            ),
            (
                json!({ "spec": "{\"max_age\": 9}" }),
                "args.spec has the type string",
            ),
            (json!({ "spec": { "maxAge": 9 } }), "differs from `max_age`"),
            (json!({ "to": ["a", 1] }), "args.to[1] has"),
            (json!({ "to": "[\"a\"]" }), "may parse as an array"),
            (json!({ "bounded": "50" }), "args.bounded has"),
            (json!({ "described": "50" }), "args.described has"),
            (json!({ "to": vec![""; STEPS_MAX] }), "send fewer"),
            (json!({ "deep": 1 }), "args.deep cannot be compared"),
            (json!({ "pair": ["1", "2"] }), "args.pair[1] has"),
            (json!({ "counts": { "a": "1" } }), "args.counts.a has"),
            (json!({ "level": "2" }), "args.level has"),
            (json!({ "Replicas": 50 }), "differs from `replicas`"),
            (json!({ "other": 1, "Other": 2 }), "send the key once"),
            (json!({ "__proto__": { "force": true } }), "leave it out"),
        ] {
            let why = found(&arguments).unwrap_or_default();
            assert!(why.contains(named), "{named}: {why}");
        }
    }

    #[test]
    fn arguments_of_the_declared_types_pass() {
        let arguments = json!({
            "replicas": 50, "force": null, "spec": { "max_age": 1.5, "more": "1" }, "to": "[urgent] a",
            "document": { "id": 1, "_id": "1" }, "level": 2, "bounded": 3, "described": 3, "loop": "1", "undeclared": [1, "1"],
        });
        assert_eq!(found(&arguments), None);
        assert_eq!(contradiction(br#"{"a":"1"}"#, None), None);
    }
}
