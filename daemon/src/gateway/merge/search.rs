//! `search: true`: two tools in the place of all, for clients that accept only a few.

use super::{
    lists::{self, Lists},
    members::Members,
};
use crate::catalog::{ListKind, ToolDefinition};
use proto::{
    mcp::{Era, bridge::with_params},
    scan::{Envelope, Value},
};
use serde_json::json;
use std::cmp::Reverse;

pub const FIND: &str = "find_tools";
pub const CALL: &str = "call_tool";

/// Most tools in one result, and most words of a query that count.
const FOUND_MAX: usize = 10;
const WORDS_MAX: usize = 16;
/// A word in a tool's name counts as much as this many in its description.
const NAME_WEIGHT: usize = 3;

pub fn tools(era: Era) -> Vec<u8> {
    let tools = json!([
        {
            "name": FIND,
            "description": "Finds tools by words in their names and descriptions. Returns the best matches with their input \
                schemas. Call one of them with call_tool.",
            "inputSchema": {
                "type": "object", "required": ["query"],
                "properties": { "query": { "type": "string", "description": "A few keywords" } },
            },
            "annotations": { "readOnlyHint": true },
        },
        {
            "name": CALL,
            "description": "Calls a tool that find_tools has returned.",
            "inputSchema": {
                "type": "object", "required": ["name"],
                "properties": { "name": { "type": "string" }, "arguments": { "type": "object", "additionalProperties": true } },
            },
        },
    ]);
    lists::result(ListKind::Tools, tools.to_string().into(), 0, era).to_json()
}

/// The result of `find_tools`.
pub async fn find(members: &Members<'_>, call: &Envelope<'_>) -> Vec<u8> {
    let query = call
        .arguments
        .and_then(|arguments| Value::new(arguments).get("query")?.as_str());
    let query = query.unwrap_or_default().to_lowercase();
    let words = query
        .split(|c: char| !c.is_alphanumeric())
        .filter(|word| !word.is_empty());
    let words: Vec<&str> = words.take(WORDS_MAX).collect();
    let matches = |text: &str| {
        let text = text.to_lowercase();
        words.iter().filter(|word| text.contains(**word)).count()
    };
    let lists = Lists::fetch(members, ListKind::Tools, false).await;
    let found = lists.entries(members).into_iter().filter_map(|entry| {
        let tool = ToolDefinition::read(&entry.json).ok()?;
        let score =
            NAME_WEIGHT * matches(&tool.name) + tool.description.as_deref().map_or(0, matches);
        (score > 0 || words.is_empty())
            .then_some(((entry.own.eq_ignore_ascii_case(&query), score), entry))
    });
    let mut found: Vec<_> = found.collect();
    found.sort_by_key(|(score, _)| Reverse(*score));
    let best = lists::array(
        found.into_iter().take(FOUND_MAX).map(|(_, entry)| entry),
        Era::Modern,
    );
    json!({ "content": [{ "type": "text", "text": String::from_utf8_lossy(&best) }] })
        .to_string()
        .into()
}

/// The name in a call of `call_tool`, and the request with the arguments for that tool.
pub fn unwrap(call: &Envelope<'_>) -> Option<(String, Vec<u8>)> {
    let wrapped = Value::new(call.arguments?);
    // The tool must not run without arguments that were put in the wrong place.
    if wrapped
        .members()
        .any(|(key, _)| !matches!(&*key, "name" | "arguments"))
    {
        return None;
    }
    let arguments = wrapped
        .get("arguments")
        .map_or(&b"{}"[..], |arguments| arguments.raw());
    let request = with_params(call.raw, |params| params.set("arguments", arguments));
    Some((wrapped.get("name")?.as_str()?.into_owned(), request))
}
