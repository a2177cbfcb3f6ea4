//! Made-up tools that give a list the size and the shape of a real server's.
//!
//! A definition has about 1,450 bytes: a description of several lines with quotes and non-ASCII
//! text, annotations, and a schema with enumerations, bounds, arrays and nested objects.

use crate::{Rng, tools::fnv};
use serde_json::{Map, Value, json};

const VERBS: [&str; 4] = ["get", "search", "create", "update"];
#[rustfmt::skip]
const NOUNS: [&str; 12] = [
    "issue", "comment", "branch", "release", "project", "page",
    "label", "review", "file", "team", "milestone", "workflow",
];
#[rustfmt::skip]
const PARAMETERS: [&str; 10] = [
    "owner", "query", "state", "per_page", "fields", "filter", "archived", "since", "title", "sort",
];
const SENTENCES: [&str; 6] = [
    "Results are ordered by the time of their last change.",
    "Write \"me\" for the user who is signed in.",
    "The default is the workspace’s own setting.",
    "Names are compared without regard to case.",
    "See https://docs.example/api/reference for the syntax.",
    "Leave it out to include everything that is visible.",
];

/// The definitions of so many tools. They depend on the server's name alone, so two servers of
/// different names have different lists.
pub(crate) fn tools(server: &str, count: u16) -> Vec<Value> {
    let mut rng = Rng::new(fnv(server));
    (0..usize::from(count))
        .map(|number| tool(number, &mut rng))
        .collect()
}

fn tool(number: usize, rng: &mut Rng) -> Value {
    let verb = VERBS[number % VERBS.len()];
    let noun = NOUNS[number / VERBS.len() % NOUNS.len()];
    let name = match number / (VERBS.len() * NOUNS.len()) {
        0 => format!("{verb}_{noun}"),
        round => format!("{verb}_{noun}_{round}"),
    };
    let parameters = PARAMETERS.iter().take(3 + number * 3 % 8);
    let properties: Map<String, Value> = parameters
        .map(|name| ((*name).to_owned(), parameter(name, rng)))
        .collect();
    let usage = prose(4 + number % 5, rng);
    json!({
        "name": name,
        "description": format!("Use this tool to {verb} one {noun} or several.\n\nUsage:\n{usage}"),
        "inputSchema": {
            "$schema": "http://json-schema.org/draft-07/schema#",
            "type": "object",
            "properties": properties,
            "required": ["owner"],
            "additionalProperties": false,
        },
        "annotations": {"readOnlyHint": matches!(verb, "get" | "search"), "openWorldHint": true},
    })
}

fn parameter(name: &str, rng: &mut Rng) -> Value {
    let mut schema = match name {
        "state" => json!({"type": "string", "enum": ["open", "closed", "all"]}),
        "per_page" => json!({"type": "integer", "minimum": 1, "maximum": 100, "default": 30}),
        "fields" => json!({"type": "array", "items": {"type": "string"}}),
        "archived" => json!({"anyOf": [{"type": "boolean"}, {"type": "null"}]}),
        "filter" => json!({"type": "object", "properties": {
            "field": {"type": "string"}, "values": {"type": "array", "items": {"type": "number"}},
        }}),
        _ => json!({"type": "string"}),
    };
    schema["description"] = prose(1 + usize::from(name.len() > 6), rng).into();
    schema
}

fn prose(sentences: usize, rng: &mut Rng) -> String {
    let drawn: Vec<&str> = (0..sentences)
        .map(|_| SENTENCES[rng.below(SENTENCES.len() as u64) as usize])
        .collect();
    drawn.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn a_list_of_48_tools_has_about_69_kilobytes_and_is_its_servers_own() {
        let list = tools("a", 48);
        let bytes = json!(list).to_string().len();
        assert!((67_000..71_000).contains(&bytes), "{bytes}");
        assert_eq!(list, tools("a", 48));
        assert_ne!(list, tools("b", 48));
    }

    #[test]
    fn no_two_tools_share_a_name() {
        let list = tools("a", 200);
        let names: HashSet<_> = list.iter().map(|tool| tool["name"].as_str()).collect();
        assert_eq!(names.len(), 200);
    }
}
