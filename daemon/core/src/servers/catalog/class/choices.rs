//! Rates each value of an argument that selects what a tool does, such as `method: delete`.

use super::{
    Signs,
    ToolClass::*,
    ToolDefinition, beginning,
    risk::{ANY_REQUEST, UNREADABLE},
    words::{Words, is_in},
};
use proto::policy::{Choice, Rating, ToolRisk};
use serde_json::Value;

/// An argument with more values may select anything.
const VALUES_MAX: usize = 256;
const HTTP_METHODS: [&str; 4] = ["POST", "PUT", "PATCH", "DELETE"];

pub fn risk_of(tool: &ToolDefinition) -> ToolRisk {
    if tool.fault.is_some() {
        return UNREADABLE.into();
    }
    let (signs, choices) = split(tool);
    // The other selectors lie inside a value, so the worst of each counts for every call.
    let inner = signs.arguments.iter().filter(|(name, _)| is_selector(name));
    let inner = inner.flat_map(|(_, schema)| values(schema).into_iter().enumerate());
    let inner = inner.map(|(at, value)| {
        if at < VALUES_MAX {
            signs.rating_of_value(value)
        } else {
            ANY_REQUEST
        }
    });
    let least = inner.fold(signs.rating(signs.class()), Rating::worse);
    let has_effect = |choice: &Choice| {
        choice
            .values
            .iter()
            .any(|(_, own)| least.worse(*own) != least)
    };
    ToolRisk {
        least,
        choices: choices.into_iter().filter(has_effect).collect(),
    }
}

/// The same for an entry of a list of tools.
pub fn risk_of_definition(json: &[u8]) -> ToolRisk {
    let tool = ToolDefinition::read(json).ok();
    let tool = tool.or_else(|| serde_json::from_slice(json).ok());
    tool.map_or_else(|| UNREADABLE.into(), |tool| risk_of(&tool))
}

/// Whether an argument with this name selects what a tool does. An `auth_method` does not.
pub(super) fn is_selector(name: &Words) -> bool {
    match &name.0[..] {
        [.., kind, last] if last == "method" => is_in(kind, "http request"),
        [.., last] => is_in(last, "action operation op method command"),
        [] => false,
    }
}

/// The texts that a schema allows, if it lists them.
pub(super) fn values(schema: &Value) -> Vec<&str> {
    let alternatives = ["anyOf", "oneOf"]
        .into_iter()
        .filter_map(|key| schema[key].as_array());
    let schemas = alternatives.flatten().chain([schema]);
    let listed = schemas.flat_map(|own| {
        own["enum"]
            .as_array()
            .into_iter()
            .flatten()
            .chain(own.get("const"))
    });
    listed
        .filter_map(Value::as_str)
        .take(VALUES_MAX + 1)
        .collect()
}

/// The signs of a tool without the arguments that select its action, and those arguments.
pub(super) fn split(tool: &ToolDefinition) -> (Signs<'_>, Vec<Choice>) {
    let mut signs = Signs::of(tool);
    let mut choices = Vec::new();
    for (argument, schema) in tool.input_schema["properties"]
        .as_object()
        .into_iter()
        .flatten()
    {
        let name = Words::of(beginning(argument));
        let listed = values(schema);
        let values = if is_selector(&name) && (1..=VALUES_MAX).contains(&listed.len()) {
            let classes = listed
                .iter()
                .filter_map(|value| signs.of_action(&Words::of(beginning(value)).0));
            let classes = Vec::from_iter(classes);
            signs.selectable.extend(classes);
            Vec::from_iter(
                listed
                    .iter()
                    .map(|value| (Value::from(*value), signs.rating_of_value(value))),
            )
        } else if schema["type"] == "boolean" && signs.of_argument(&name, schema).is_some() {
            let on = signs.rating_of_action(&name.0, Destructive);
            vec![
                (false.into(), signs.rating_of_action(&[], Read)),
                (true.into(), on),
            ]
        } else {
            continue;
        };
        signs
            .arguments
            .retain(|(_, own)| !std::ptr::eq(*own, schema));
        choices.push(Choice {
            argument: argument.clone(),
            values,
        });
    }
    (signs, choices)
}

impl Signs<'_> {
    /// `delete` as the `method` of `label_write` is rated like a tool `delete_label`.
    fn rating_of_value(&self, value: &str) -> Rating {
        if HTTP_METHODS.contains(&value) {
            return ANY_REQUEST;
        }
        let mut words = Words::of(beginning(value)).0;
        let class = self.of_action(&words);
        // A value such as `latest` says nothing, and leaves the rating to the rest of the tool.
        let Some(class) = class.or_else(|| self.acts(&words).then_some(Write)) else {
            return self.rating_of_action(&[], Read);
        };
        let nouns = self
            .name
            .0
            .iter()
            .filter(|word| self.vocabulary.class(word).is_none());
        words.extend(nouns.cloned());
        self.rating_of_action(&words, class)
    }
}
