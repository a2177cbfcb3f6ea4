//! Whether a server reads a call's arguments as they are written. An outside decider reads them so.
//!
//! Servers convert `"50"` to the number that their schema declares, and many match keys in any
//! case. Nothing else of JSON Schema is checked, since a server rejects such a value and does not
//! change it.

use crate::names::{Folded, fold};
use serde_json::{Map, Value};
use std::{collections::HashMap, ptr};

/// Most comparisons of a value with a schema for one call.
const STEPS_MAX: usize = 1_000_000;
/// Deeper `$ref`s and combinations are left open. They may be a loop.
const NESTING_MAX: usize = 16;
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
    let root: Value = serde_json::from_slice(schema.unwrap_or(b"{}")).unwrap_or_default();
    let found = arguments.as_object().and_then(colliding_keys);
    let declares = |key: &String| root["properties"].get(key).is_some();
    if let Some([one, other]) = found.filter(|keys| !keys.iter().copied().all(declares)) {
        return Some(format!(
            "`{one:.64}` and `{other:.64}` differ only in case, `_` or `-`, and some servers read either: send the key once"
        ));
    }
    let mut comparison = Comparison {
        root: &root,
        steps: 0,
        names: HashMap::new(),
    };
    let found = comparison.check(&arguments, vec![&root]);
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
    root: &'s Value,
    steps: usize,
    /// The names that each object's schema declares, by their folded forms.
    names: HashMap<*const Value, HashMap<Folded, &'s String>>,
}

impl<'s> Comparison<'s> {
    /// Finds the first value that none of its schemas allows.
    fn check(&mut self, value: &Value, mut schemas: Vec<&'s Value>) -> Option<Fault> {
        // A schema that only describes a value does not lift another's type.
        schemas.retain(|schema| !self.is_open(schema));
        // Clients send null for an argument that they leave out.
        if schemas.is_empty() || value.is_null() || self.steps > STEPS_MAX {
            return None;
        }
        let here = |why: String| Some((String::new(), why));
        let kind = type_of(value);
        let mut parts = Vec::new();
        for schema in &schemas {
            self.permits(schema, kind, 0, &mut parts);
        }
        match value {
            _ if parts.is_empty() => here(format!(
                "has the type {kind}, which the tool's schema does not declare there: send the declared type"
            )),
            Value::String(text) if text.trim_start().starts_with(['[', '{']) => {
                let kind = type_of(&serde_json::from_str(text).ok()?);
                schemas
                    .iter()
                    .find(|schema| self.permits(schema, kind, 0, &mut Vec::new()))?;
                here(format!(
                    "is a string that servers may parse as an {kind}: send the {kind} instead"
                ))
            }
            Value::Array(items) => items.iter().enumerate().find_map(|(at, item)| {
                let schemas = parts.iter().map(|schema| {
                    let own = schema["prefixItems"].get(at).or(schema["items"].get(at));
                    own.unwrap_or(&schema["items"])
                });
                let (path, why) = self.check(item, schemas.collect())?;
                Some((format!("[{at}]{path}"), why))
            }),
            Value::Object(members) => members.iter().find_map(|(key, member)| {
                let (path, why) = self.check_member(key, member, &parts)?;
                Some((format!(".{key}{path}"), why))
            }),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => None,
        }
    }

    fn check_member(&mut self, key: &str, member: &Value, objects: &[&'s Value]) -> Option<Fault> {
        self.steps += objects.len();
        (self.steps <= STEPS_MAX).then_some(())?;
        let declared = Vec::from_iter(
            objects
                .iter()
                .filter_map(|schema| schema["properties"].get(key)),
        );
        if !declared.is_empty() {
            return self.check(member, declared);
        }
        let folded = fold(key.as_bytes());
        for schema in objects {
            let declared = schema["properties"]
                .as_object()
                .into_iter()
                .flat_map(Map::keys);
            let names = self.names.entry(ptr::from_ref(*schema));
            let names = names
                .or_insert_with(|| declared.map(|name| (fold(name.as_bytes()), name)).collect());
            let why = match names.get(&folded) {
                Some(meant) => format!(
                    "differs from `{meant:.64}` only in case, `_` or `-`, and some servers read it as that: spell it so"
                ),
                None if key == "__proto__" && !names.is_empty() => {
                    "gives its members to the object around it in some servers: leave it out"
                        .to_owned()
                }
                None => continue,
            };
            return Some((String::new(), why));
        }
        self.check(
            member,
            objects
                .iter()
                .map(|schema| &schema["additionalProperties"])
                .collect(),
        )
    }

    /// Whether a schema allows every type, and says nothing about what a value holds.
    fn is_open(&mut self, schema: &'s Value) -> bool {
        let mut parts = Vec::new();
        let kinds = ["string", "number", "boolean", "array", "object"];
        let has_inside = |part: &&Value| part.get("properties").or(part.get("items")).is_some();
        kinds
            .into_iter()
            .all(|kind| self.permits(schema, kind, 0, &mut parts))
            && !parts.iter().any(has_inside)
    }

    /// Whether a schema allows this type. If so, it and those of its subschemas that do are added to `parts`.
    fn permits(
        &mut self,
        schema: &'s Value,
        kind: &str,
        depth: usize,
        parts: &mut Vec<&'s Value>,
    ) -> bool {
        self.steps += 1;
        if !allows(schema, kind) {
            return false;
        }
        let known = parts.len();
        parts.push(schema);
        if depth == NESTING_MAX || self.steps > STEPS_MAX {
            return true;
        }
        let pointer = schema["$ref"]
            .as_str()
            .and_then(|reference| reference.strip_prefix('#'));
        let referred = pointer.and_then(|pointer| self.root.pointer(pointer));
        let mut permits = |part: &'s Value| self.permits(part, kind, depth + 1, parts);
        let mut all = referred
            .into_iter()
            .chain(schema["allOf"].as_array().into_iter().flatten());
        let mut choices = ["anyOf", "oneOf"]
            .into_iter()
            .filter_map(|key| schema[key].as_array());
        let is_permitted = all.all(&mut permits)
            && choices.all(|choice| choice.iter().filter(|part| permits(part)).count() > 0);
        if !is_permitted {
            parts.truncate(known);
        }
        is_permitted
    }
}

fn allows(schema: &Value, kind: &str) -> bool {
    let is_kind = |name: &Value| name == kind || name == "integer" && kind == "number";
    match (&schema["type"], &schema["enum"], schema.get("const")) {
        (Value::Array(names), ..) => names.iter().any(is_kind),
        (name @ Value::String(_), ..) => is_kind(name),
        (_, Value::Array(values), _) => values.iter().any(|value| type_of(value) == kind),
        (_, _, constant) => constant.is_none_or(|value| type_of(value) == kind),
    }
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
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
