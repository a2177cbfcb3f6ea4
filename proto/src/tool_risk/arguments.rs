//! Flattens a tool's schema into a list of arguments. An array or a map counts as its elements.

use super::{
    ToolClass,
    words::{Words, beginning},
};
use crate::{
    scan::value::Type,
    schema::{Schema, Shape, ShapeId},
};
use serde_json::Value;
use std::collections::{BTreeMap, HashSet, VecDeque};

/// Most bytes of text that are read, since a call may be waiting for the guess. What several
/// arguments share counts for each of them.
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
pub(super) struct Argument {
    pub key: String,
    pub name: Words,
    pub description: String,
    pub nesting: Nesting,
    /// The texts that its schema lists.
    pub values: Vec<String>,
    pub takes_any_text: bool,
    pub is_flag: bool,
    pub is_object: bool,
    /// It is an object whose members the schema does not name.
    pub is_open: bool,
    /// The class that a text of the caller's choice gives the tool. `Signs::of` fills it in.
    pub class_of_text: Option<ToolClass>,
}

/// All arguments, the outer ones first. `None`: the schema is beyond a bound, or refers to
/// something that it does not contain.
pub(super) fn read(root: &Value) -> Option<Vec<Argument>> {
    let json = serde_json::to_vec(root).ok()?;
    let mut reader = Reader {
        schema: &Some(Schema::read(&json)).filter(Schema::is_readable)?,
        bytes_left: BYTES_MAX,
    };
    let mut arguments = Vec::new();
    // A member is read once for each nesting, so a recursive model comes to an end.
    let mut seen = HashSet::new();
    let mut objects = VecDeque::from([(reader.with_elements(vec![Schema::ROOT])?, Nesting::Top)]);
    while let Some((object, nesting)) = objects.pop_front() {
        let mut members = BTreeMap::<&str, Vec<_>>::new();
        let all = object.iter().flat_map(|shape| &shape.members);
        for member in all.filter(|member| seen.insert((member.shape, nesting))) {
            members.entry(&member.name).or_default().push(member.shape);
        }
        // The listed keys of a map may select what is done, as in `{"delete": [7]}`.
        let keys = object.iter().filter_map(|shape| shape.keys);
        let keys = reader.with_elements(keys.filter(|id| seen.insert((*id, nesting))).collect())?;
        if keys.iter().any(|shape| shape.values().next().is_some()) {
            let selector = reader.argument("action", &keys, Nesting::InList)?;
            (arguments.len() < ARGUMENTS_MAX).then(|| arguments.push(selector))?;
        }
        for (key, ids) in members {
            let shapes = reader.with_elements(ids)?;
            let argument = reader.argument(key, &shapes, nesting)?;
            objects.push_back((shapes, argument.nesting.max(Nesting::InObject)));
            (arguments.len() < ARGUMENTS_MAX).then(|| arguments.push(argument))?;
        }
    }
    let actions = arguments.iter().flat_map(Argument::actions);
    let action_bytes: usize = actions.map(|action| action.len() + 1).sum();
    (action_bytes <= ACTION_BYTES_MAX).then_some(arguments)
}

struct Reader<'a> {
    schema: &'a Schema<'a>,
    bytes_left: usize,
}

impl<'a> Reader<'a> {
    fn with_elements(&mut self, ids: Vec<ShapeId>) -> Option<Vec<&'a Shape<'a>>> {
        let mut waiting = VecDeque::from(ids);
        let mut seen = HashSet::new();
        let mut shapes = Vec::new();
        while let Some(id) = waiting.pop_front() {
            let shape = &self.schema[id];
            self.count(1 + shape.members.len())?;
            if seen.insert(id) {
                waiting.extend(elements(shape));
                shapes.push(shape);
            }
        }
        Some(shapes)
    }

    fn argument(&mut self, key: &str, shapes: &[&Shape<'_>], nesting: Nesting) -> Option<Argument> {
        let mut descriptions = shapes.iter().map(|shape| shape.description());
        let description = descriptions.find(|own| !own.is_empty()).unwrap_or_default();
        self.count(key.len() + description.len())?;
        let mut values = Vec::new();
        for value in shapes.iter().flat_map(|shape| shape.values()) {
            let text = (values.len() <= VALUES_MAX)
                .then(|| value.as_str())
                .flatten();
            self.count(1 + text.as_deref().map_or(0, str::len))?;
            values.extend(text.map(String::from));
        }
        let is = |kind| shapes.iter().any(|shape| shape.mentioned.contains(kind));
        let has_other_type = is(Type::Number) || is(Type::Bool) || is(Type::Object);
        let is_list = is(Type::Array) || shapes.iter().any(|own| elements(own).next().is_some());
        Some(Argument {
            key: key.to_owned(),
            name: Words::of(key),
            description: beginning(&description).to_owned(),
            nesting: if is_list { Nesting::InList } else { nesting },
            takes_any_text: shapes.iter().any(|shape| shape.takes_any_text)
                || values.is_empty() && !has_other_type,
            values,
            is_flag: is(Type::Bool),
            is_object: is(Type::Object),
            is_open: is(Type::Object) && shapes.iter().all(|shape| shape.members.is_empty()),
            class_of_text: None,
        })
    }

    fn count(&mut self, bytes: usize) -> Option<()> {
        self.bytes_left = self.bytes_left.checked_sub(bytes)?;
        Some(())
    }
}

fn elements(shape: &Shape<'_>) -> impl Iterator<Item = ShapeId> {
    let of_array = shape.items.iter().chain(&shape.prefix).copied();
    of_array.chain(shape.others.filter(|_| shape.is_map))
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
        assert!(read(&deep(32)).is_some());
        assert!(read(&deep(33)).is_none());
        assert!(read(&object(ARGUMENTS_MAX + 1, |_| json!({}))).is_none());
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
