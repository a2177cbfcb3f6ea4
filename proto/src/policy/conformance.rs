//! Whether a server reads a call's arguments as they are written. An outside decider reads them so.
//!
//! Servers convert `"50"` to the number that their schema declares, and many match keys in any
//! case. Nothing else of JSON Schema is checked, since a server rejects such a value and does not
//! change it.

use crate::names::fold;
use serde_json::{Map, Value};
use std::collections::HashMap;

/// Most schemas that one value is compared with. A value with more is left open.
const ALTERNATIVES_MAX: usize = 256;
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
    let (path, why) = check(&arguments, &[&root], &root)?;
    Some(format!("args{path:.PATH_CHARS_MAX$} {why}"))
}

fn colliding_keys(object: &Map<String, Value>) -> Option<[&String; 2]> {
    let mut seen = HashMap::new();
    (object.keys()).find_map(|key| Some([seen.insert(fold(key.as_bytes()), key)?, key]))
}

/// The path to the first value that contradicts all of its schemas, and how it does.
fn check(value: &Value, schemas: &[&Value], root: &Value) -> Option<(String, String)> {
    let all = alternatives(schemas, root)?;
    let kind = type_of(value);
    let fitting = Vec::from_iter(all.iter().copied().filter(|schema| allows(schema, kind)));
    let here = |why: String| Some((String::new(), why));
    match value {
        // Clients send null for an argument that they leave out.
        Value::Null => None,
        _ if fitting.is_empty() => here(format!(
            "has the type {kind}, which the tool's schema does not declare there: send the declared type"
        )),
        Value::String(text) => {
            let is_declared = |kind| {
                all.iter()
                    .any(|schema| schema.get("type").is_some() && allows(schema, kind))
            };
            let parsed = text
                .trim_start()
                .starts_with(['[', '{'])
                .then(|| serde_json::from_str(text).ok())??;
            let kind = Some(type_of(&parsed)).filter(|kind| is_declared(kind))?;
            here(format!(
                "is a string that servers may parse as an {kind}: send the {kind} instead"
            ))
        }
        Value::Array(items) => items.iter().enumerate().find_map(|(at, item)| {
            let schemas = Vec::from_iter(fitting.iter().map(|schema| {
                let own = schema["prefixItems"].get(at).or(schema["items"].get(at));
                own.unwrap_or(&schema["items"])
            }));
            let (path, why) = check(item, &schemas, root)?;
            Some((format!("[{at}]{path}"), why))
        }),
        Value::Object(members) => members.iter().find_map(|(key, member)| {
            let (path, why) = check_member(key, member, &fitting, root)?;
            Some((format!(".{key}{path}"), why))
        }),
        Value::Bool(_) | Value::Number(_) => None,
    }
}

fn check_member(
    key: &str,
    member: &Value,
    objects: &[&Value],
    root: &Value,
) -> Option<(String, String)> {
    let declared = Vec::from_iter(
        objects
            .iter()
            .filter_map(|schema| schema["properties"].get(key)),
    );
    if !declared.is_empty() {
        return check(member, &declared, root);
    }
    let folded = fold(key.as_bytes());
    let mut names = objects
        .iter()
        .filter_map(|schema| schema["properties"].as_object())
        .flat_map(Map::keys)
        .peekable();
    if key == "__proto__" && names.peek().is_some() {
        return Some((
            String::new(),
            "gives its members to the object around it in some servers: leave it out".to_owned(),
        ));
    }
    if let Some(meant) = names.find(|name| fold(name.as_bytes()) == folded) {
        let why = format!(
            "differs from `{meant:.64}` only in case, `_` or `-`, and some servers read it as that: spell it so"
        );
        return Some((String::new(), why));
    }
    check(
        member,
        &Vec::from_iter(objects.iter().map(|schema| &schema["additionalProperties"])),
        root,
    )
}

/// The schemas without `$ref`, `anyOf`, `oneOf` and `allOf`, any of which may describe a value.
/// `None`: it is open.
fn alternatives<'s>(schemas: &[&'s Value], root: &'s Value) -> Option<Vec<&'s Value>> {
    let mut waiting = schemas.to_vec();
    let mut all = Vec::new();
    for _ in 0..ALTERNATIVES_MAX {
        let Some(schema) = waiting.pop() else {
            return all
                .iter()
                .any(|schema: &&Value| schema.is_object())
                .then_some(all);
        };
        let before = waiting.len();
        if let Some(reference) = schema["$ref"].as_str() {
            waiting.push(root.pointer(reference.strip_prefix('#')?)?);
        }
        let lists = ["anyOf", "oneOf", "allOf"]
            .into_iter()
            .filter_map(|key| schema[key].as_array());
        waiting.extend(lists.flatten());
        if waiting.len() == before || schema.get("properties").is_some() {
            all.push(schema);
        }
    }
    None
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
            (json!({ "level": "2" }), "args.level has"),
            (json!({ "Replicas": 50 }), "differs from `replicas`"),
            (json!({ "other": 1, "Other": 2 }), "send the key once"),
            (json!({ "__proto__": { "force": true } }), "leave it out"),
        ] {
            let why = found(&arguments).unwrap_or_default();
            assert!(why.contains(named), "{arguments}: {why}");
        }
    }

    #[test]
    fn arguments_of_the_declared_types_pass() {
        let arguments = json!({
            "replicas": 50, "force": null, "spec": { "max_age": 1.5, "more": "1" }, "to": "[urgent] a",
            "document": { "id": 1, "_id": "1" }, "level": 2, "loop": "1", "undeclared": [1, "1"],
        });
        assert_eq!(found(&arguments), None);
        assert_eq!(contradiction(br#"{"a":"1"}"#, None), None);
    }
}
