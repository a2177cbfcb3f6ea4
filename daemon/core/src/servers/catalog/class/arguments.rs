//! Reads a tool's schema into one form, a flat list of arguments.
//!
//! SDKs spell one meaning in many ways. References, `allOf`, alternatives, nullable types and the
//! items of arrays are all merged here, so that no other part of the guess knows JSON Schema.

use super::{
    ToolClass,
    words::{Words, beginning},
};
use percent_encoding::percent_decode_str;
use serde_json::Value;
use std::{
    collections::{BTreeMap, HashSet, VecDeque},
    ptr, slice,
};

/// Most levels of arguments inside arguments.
const DEPTH_MAX: usize = 16;
/// Most subschemas and bytes of text that are read, since a call may be waiting for the guess.
/// What several references lead to counts for each of them.
const PARTS_MAX: usize = 16_384;
const BYTES_MAX: usize = 1 << 20;
const ARGUMENTS_MAX: usize = 2048;
/// Most bytes in the values of all selectors, each of which is rated like a tool.
const ACTION_BYTES_MAX: usize = 16 << 10;
/// An argument that lists more values may have any. One more is kept, which shows that.
pub(super) const VALUES_MAX: usize = 256;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Nesting {
    #[default]
    Top,
    InObject,
    /// In an array or a map, so that a call can have many values for it.
    InList,
}

#[derive(Debug, Default)]
pub(super) struct Argument<'a> {
    pub key: &'a str,
    pub name: Words,
    pub description: &'a str,
    pub nesting: Nesting,
    /// The texts that its schema lists.
    pub values: Vec<&'a str>,
    pub takes_any_text: bool,
    pub is_flag: bool,
    pub is_object: bool,
    /// The class that a text of the caller's choice gives the tool. `Signs::of` fills it in.
    pub class_of_text: Option<ToolClass>,
}

/// All arguments, the outer ones first. `None`: the schema is beyond a bound, or refers to
/// something that it does not contain.
pub(super) fn read(root: &Value) -> Option<Vec<Argument<'_>>> {
    let mut reader = Reader {
        root,
        parts_left: PARTS_MAX,
        bytes_left: BYTES_MAX,
    };
    let mut arguments = Vec::new();
    // A model is opened once for each nesting, so a recursive one comes to an end.
    let mut opened = HashSet::new();
    let mut objects = VecDeque::from([(reader.parts(vec![root])?, Nesting::Top, 0)]);
    while let Some((object, nesting, depth)) = objects.pop_front() {
        let mut members = BTreeMap::<_, Vec<_>>::new();
        let unopened = object
            .iter()
            .filter(|part| opened.insert((ptr::from_ref(**part), nesting)));
        for (key, schema) in unopened
            .filter_map(|part| part["properties"].as_object())
            .flatten()
        {
            members.entry(key).or_default().push(schema);
        }
        if depth == DEPTH_MAX && !members.is_empty() {
            return None;
        }
        for (key, schemas) in members {
            let parts = reader.parts(schemas)?;
            let argument = reader.argument(key, &parts, nesting)?;
            objects.push_back((parts, argument.nesting.max(Nesting::InObject), depth + 1));
            arguments.push(argument);
        }
    }
    let actions = arguments.iter().flat_map(Argument::actions);
    let action_bytes: usize = actions.map(|action| action.len() + 1).sum();
    (arguments.len() <= ARGUMENTS_MAX && action_bytes <= ACTION_BYTES_MAX).then_some(arguments)
}

struct Reader<'a> {
    root: &'a Value,
    parts_left: usize,
    bytes_left: usize,
}

impl<'a> Reader<'a> {
    /// These schemas, and all that describe the same value or its elements.
    fn parts(&mut self, schemas: Vec<&'a Value>) -> Option<Vec<&'a Value>> {
        let mut waiting = VecDeque::from(schemas);
        let mut seen = HashSet::new();
        let mut parts = Vec::new();
        while let Some(part) = waiting.pop_front() {
            self.parts_left = self.parts_left.checked_sub(1)?;
            if !seen.insert(ptr::from_ref(part)) {
                continue;
            }
            if let Some(reference) = part["$ref"].as_str() {
                self.count(reference)?;
                let pointer = percent_decode_str(reference.strip_prefix('#')?);
                waiting.push_back(self.root.pointer(&pointer.decode_utf8_lossy())?);
            }
            let combined = ["allOf", "anyOf", "oneOf", "then", "else"].into_iter();
            waiting.extend(
                combined
                    .flat_map(|key| each(&part[key]))
                    .chain(elements(part)),
            );
            parts.push(part);
        }
        Some(parts)
    }

    fn argument(
        &mut self,
        key: &'a str,
        parts: &[&'a Value],
        nesting: Nesting,
    ) -> Option<Argument<'a>> {
        let description = parts.iter().find_map(|part| part["description"].as_str());
        let mut argument = Argument {
            key,
            name: Words::of(self.count(key)?),
            description: self.count(beginning(description.unwrap_or_default()))?,
            nesting,
            ..Argument::default()
        };
        let mut is_number = false;
        for part in parts {
            // JSON Schema has seven types.
            let is = |kind: &str| each(&part["type"]).iter().take(7).any(|own| own == kind);
            let listed = each(part.get("enum").unwrap_or(&part["const"]));
            self.bytes_left = self.bytes_left.checked_sub(listed.len())?;
            let room = VALUES_MAX + 1 - argument.values.len();
            for text in listed.iter().filter_map(Value::as_str).take(room) {
                argument.values.push(self.count(text)?);
            }
            let is_combined = ["$ref", "allOf", "anyOf", "oneOf"]
                .iter()
                .any(|key| part.get(key).is_some());
            argument.takes_any_text |= is("string") && listed.is_empty() && !is_combined;
            argument.is_flag |= is("boolean") || listed.iter().any(Value::is_boolean);
            argument.is_object |= is("object") || part["properties"].is_object();
            is_number |= is("integer") || is("number");
            if is("array") || elements(part).next().is_some() {
                argument.nesting = Nesting::InList;
            }
        }
        let has_other_type = is_number || argument.is_flag || argument.is_object;
        argument.takes_any_text |= argument.values.is_empty() && !has_other_type;
        Some(argument)
    }

    fn count(&mut self, text: &'a str) -> Option<&'a str> {
        self.bytes_left = self.bytes_left.checked_sub(text.len())?;
        Some(text)
    }
}

/// The schemas of the elements of an array or a map. A model that allows further members is no map.
fn elements(schema: &Value) -> impl Iterator<Item = &Value> {
    let of_map = schema.get("additionalProperties");
    let of_map = of_map.filter(|inner| inner.is_object() && schema["properties"].is_null());
    let of_array = ["items", "prefixItems"].into_iter();
    of_array.flat_map(|key| each(&schema[key])).chain(of_map)
}

/// Many keywords take either one value or a list.
fn each(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(values) => values,
        one => slice::from_ref(one),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn object(members: usize, member: impl Fn(usize) -> Value) -> Value {
        let members = (0..members).map(|at| (at.to_string(), member(at)));
        json!({ "properties": Value::from_iter(members) })
    }

    #[test]
    fn models_that_all_contain_each_other_are_readable() {
        let model = object(30, |at| json!({ "$ref": format!("#/properties/{at}") }));
        assert_eq!(
            read(&object(30, |_| model.clone())).unwrap().len(),
            30 + 30 * 30
        );
        assert!(
            read(&json!({ "allOf": [{ "$ref": "#" }] }))
                .unwrap()
                .is_empty()
        );
    }

    #[test]
    fn a_schema_beyond_a_bound_is_unreadable() {
        let deep = |depth| (0..depth).fold(json!({}), |inner, _| object(1, |_| inner.clone()));
        assert!(read(&deep(DEPTH_MAX)).is_some());
        assert!(read(&deep(DEPTH_MAX + 1)).is_none());
        assert!(read(&object(ARGUMENTS_MAX + 1, |_| json!({}))).is_none());
        assert!(read(&json!({ "anyOf": vec![true; PARTS_MAX] })).is_none());
        let action = json!({ "const": "a".repeat(ACTION_BYTES_MAX) });
        assert!(read(&json!({ "properties": { "action": action } })).is_none());
        let mut long = object(100, |_| json!({ "$ref": "#/$defs/Long" }));
        long["$defs"] = json!({ "Long": { "const": "a".repeat(BYTES_MAX / 100) } });
        assert!(read(&long).is_none());
    }

    #[test]
    fn the_alternatives_of_a_union_give_one_argument_for_each_key() {
        let variant = |value| json!({ "properties": { "action": { "const": value } } });
        let schema = json!({ "oneOf": [variant("list"), variant("delete")] });
        let arguments = read(&schema).unwrap();
        assert_eq!(arguments.len(), 1);
        assert_eq!(arguments[0].values, ["list", "delete"]);
        assert_eq!(arguments[0].nesting, Nesting::Top);
    }
}
