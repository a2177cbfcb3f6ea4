//! `search: true`: two tools in the place of all, for clients that accept only a few.

use super::{
    lists::{self, Lists, MergedList},
    members::Members,
    names,
};
use crate::{
    gateway::request::error::{self, LocalReply, Rejection},
    servers::catalog::{ListKind, Listing, ranked},
};
use daemon_base::view::Binding;
use proto::{
    mcp::{Era, bridge::with_params},
    scan::{Envelope, Value, value::Type},
};
use serde_json::json;

pub const FIND: &str = "find_tools";
pub const CALL: &str = "call_tool";

/// Most tools in one result.
const FOUND_MAX: usize = 10;

pub fn tools(era: Era) -> Vec<u8> {
    let tools = json!([
        {
            "name": FIND,
            "description": "Finds tools by words in their names and descriptions. Returns the best matches with their input \
                schemas. Call one of them with call_tool.",
            "inputSchema": {
                "type": "object", "required": ["query"],
                "properties": { "query": { "type": "string", "description": "What the tool should do: a sentence, or a few keywords" } },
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
    let lists = Lists::fetch(members, ListKind::Tools, false).await;
    let shown = for_model(&lists, members).await;
    let found = ranked(&shown.entries, &query.unwrap_or_default());
    let best = lists::array(
        found.into_iter().take(FOUND_MAX),
        Era::Modern,
        &lists.with_shared_pages(),
    );
    let lacks = shown
        .lacks()
        .map(|lacks| format!("Some tools were not searched. {lacks}"));
    let texts = [String::from_utf8_lossy(&best).into_owned()]
        .into_iter()
        .chain(lacks);
    let content: Vec<_> = texts
        .map(|text| json!({ "type": "text", "text": text }))
        .collect();
    json!({ "content": content }).to_string().into()
}

/// The server and the tool that a call of `call_tool` names, and the request with the arguments for that tool. A model's slip
/// gets a tool result, from which it can learn: many agents end their run at an error.
pub async fn call<'a>(
    members: &Members<'a>,
    call: &Envelope<'_>,
    era: Era,
) -> Result<(&'a Binding, String, Vec<u8>), LocalReply> {
    let slip = |row: Rejection, text: &str| {
        let mut result = json!({ "content": [{ "type": "text", "text": text }], "isError": true });
        if era == Era::Modern {
            result["resultType"] = "complete".into();
        }
        LocalReply {
            decision: "refuse",
            label: row.label,
            ..LocalReply::own(call.request_id(), result.to_string())
        }
    };
    let (name, request) =
        unwrap(call).ok_or_else(|| slip(error::CALL_TOOL, error::CALL_TOOL.message))?;
    match names::resolve(members, ListKind::Tools, &name).await {
        Ok((binding, own)) if may_have(members, binding, &own).await => {
            Ok((binding, own.into(), request))
        }
        Err(row) if row == error::NAME_CLASH => Err(slip(row, row.message)),
        Ok(_) | Err(_) => {
            let lists = Lists::fetch(members, ListKind::Tools, true).await;
            let found = ranked(&for_model(&lists, members).await.entries, &name);
            let near = found.first().and_then(|tool| tool.shown.as_deref());
            let near = near
                .map(|near| format!(" The nearest is {near}."))
                .unwrap_or_default();
            let text = format!(
                "There is no such tool.{near} Use a name exactly as find_tools returns it."
            );
            Err(slip(error::UNKNOWN_NAME, &text))
        }
    }
}

/// The client sees only `call_tool`, so it cannot keep from its model a tool that is for a page
/// alone.
async fn for_model<'l, 'a>(lists: &'l Lists<'a>, members: &Members<'a>) -> MergedList<'l> {
    let mut shown = lists.shown(members, ListKind::Tools).await;
    shown.entries.retain(|tool| !tool.is_for_page_alone());
    shown
}

/// `false`: the server's list lacks the tool, or has it for a page alone, and it is not the policy
/// that has removed it.
async fn may_have(members: &Members<'_>, binding: &Binding, tool: &str) -> bool {
    let is_for_model = |listing: &Listing| {
        let entry = listing.entries.iter().find(|entry| entry.own == tool);
        entry.map(|entry| !entry.is_for_page_alone())
    };
    let hides_by_risk = binding.policy.iter().any(|policy| policy.hides_by_risk());
    let may_be_incomplete =
        |listing: &Listing| hides_by_risk || listing.ttl_ms.is_none() || !listing.flaws.is_empty();
    let is_shown = binding
        .policy
        .as_ref()
        .is_some_and(|policy| policy.lists(tool));
    if !is_shown
        || members
            .last(binding, ListKind::Tools)
            .is_some_and(|last| is_for_model(&last).unwrap_or(may_be_incomplete(&last)))
    {
        return true;
    }
    let fetched = members.fetch(binding, ListKind::Tools).await;
    fetched.listing.is_none_or(|listing| {
        is_for_model(&listing).unwrap_or(!fetched.is_current || may_be_incomplete(&listing))
    })
}

/// The name in a call of `call_tool`, and the request with the arguments for that tool.
fn unwrap(call: &Envelope<'_>) -> Option<(String, Vec<u8>)> {
    let wrapped = Value::new(call.arguments?);
    // The tool must not run without arguments that were put in the wrong place.
    if wrapped
        .members()
        .any(|(key, _)| !matches!(&*key, "name" | "arguments"))
    {
        return None;
    }
    let arguments = match wrapped
        .get("arguments")
        .filter(|arguments| arguments.raw() != b"null")
    {
        Some(arguments) => (arguments.kind() == Type::Object).then(|| arguments.raw())?,
        None => &b"{}"[..],
    };
    let request = with_params(call.raw, |params| params.set("arguments", arguments));
    Some((wrapped.get("name")?.as_str()?.into_owned(), request))
}
