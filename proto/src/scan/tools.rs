//! Filters the tools of a `tools/list` reply by cutting them out of the original bytes.

use super::{
    Body, Bounds, Kind, KnownList, Reason, Refusal, Sender, Value,
    jsonrpc::read,
    splice::{Edit, apply, first_inside, offset},
    text,
    value::Type,
};
use std::ops::Range;

#[derive(Debug, PartialEq, Eq)]
pub enum Filtered {
    /// Nothing was removed or changed: the original bytes can be forwarded.
    Unchanged,
    /// The reply without the removed tools. All other bytes are unchanged.
    Spliced {
        /// The whole new message.
        bytes: Vec<u8>,
        /// How many tools were removed.
        removed: usize,
    },
}

/// Removes those tools from the reply to `tools/list` for whose names `keep` returns `false`.
///
/// An error reply is `Unchanged`. A result without a `tools` array, a tool without a string name, and anything that
/// [`super::read`] refuses are errors: the caller must not forward the reply. The result's `cacheScope` becomes
/// `"private"` if there is one or if `modern`, because the list depends on the caller (MCP 2026-07-28, caching).
pub fn filter(
    reply: &[u8],
    bounds: &Bounds,
    modern: bool,
    mut keep: impl FnMut(&str) -> bool,
) -> Result<Filtered, Refusal> {
    let not_a_list = Refusal::new(Reason::NotAToolList, 0);
    let Body::One(message) = read(reply, bounds, Sender::Server)? else {
        return Err(not_a_list);
    };
    let result = match (message.kind, message.result) {
        (Kind::Error(_), _) => return Ok(Filtered::Unchanged),
        (Kind::Result, Some(raw)) => Value::new(raw),
        _ => return Err(not_a_list),
    };
    let tools = member(result, "tools")?.ok_or(not_a_list)?;
    if tools.kind() != Type::Array {
        return Err(not_a_list);
    }

    let (mut edits, removed) = removals(reply, tools, &mut keep)?;
    match member(result, "cacheScope")? {
        Some(scope) if scope.as_str().as_deref() == Some("private") => {}
        Some(scope) => edits.extend(Edit::replace(reply, scope.raw(), br#""private""#)),
        None if modern => {
            let start = first_inside(reply, result).ok_or(not_a_list)?;
            edits.push(Edit {
                start,
                end: start,
                new: br#""cacheScope":"private","#,
            });
        }
        None => {}
    }
    if edits.is_empty() {
        return Ok(Filtered::Unchanged);
    }
    let bytes = apply(reply, &mut edits);
    read(&bytes, bounds, Sender::Server)?;
    Ok(Filtered::Spliced { bytes, removed })
}

/// What filtering needs of a tool. It is kept with a known list, and serves every policy.
struct ListedTool {
    /// Its place in the array.
    span: Range<usize>,
    name: Result<Option<Box<str>>, Refusal>,
}

fn listed_tools(tools: Value<'_>) -> Vec<ListedTool> {
    let listed = |tool: Value<'_>| {
        let start = tool.raw().as_ptr().addr() - tools.raw().as_ptr().addr();
        ListedTool {
            span: start..start + tool.raw().len(),
            name: member(tool, "name").map(|name| Some(name?.as_str()?.into())),
        }
    };
    tools.elements().map(listed).collect()
}

/// Cuts out the removed tools, each with the comma before it. No comma remains before the first tool that stays.
fn removals(
    reply: &[u8],
    tools: Value<'_>,
    keep: &mut impl FnMut(&str) -> bool,
) -> Result<(Vec<Edit<'static>>, usize), Refusal> {
    let mut edits = Vec::new();
    let mut removed = 0;
    let mut kept_any = false;
    // The end of the previous tool; `None` for the first.
    let mut previous_end = None;
    let base = offset(reply, tools.raw()).ok_or(Refusal::new(Reason::NotAToolList, 0))?;
    for tool in &*KnownList::derived(tools.raw(), "", || listed_tools(tools)) {
        let (start, end) = (base + tool.span.start, base + tool.span.end);
        let with_comma = previous_end.unwrap_or(start);
        let name = tool.name.as_ref().map_err(|refusal| *refusal)?.as_deref();
        let name = name.ok_or(Refusal::new(Reason::NotAToolList, start))?;
        let mut cut = |start, end| {
            edits.push(Edit {
                start,
                end,
                new: b"",
            });
        };
        match (keep(name), kept_any) {
            (false, _) => {
                removed += 1;
                cut(with_comma, end);
            }
            (true, false) => {
                kept_any = true;
                cut(with_comma, start);
            }
            (true, true) => {}
        }
        previous_end = Some(end);
    }
    // The cut before the first tool is empty when that tool stays.
    edits.retain(|edit| edit.start < edit.end);
    Ok((edits, removed))
}

/// Finds a member by its exact key. Keys that a lenient parser would confuse with it are refused.
fn member<'a>(object: Value<'a>, key: &str) -> Result<Option<Value<'a>>, Refusal> {
    let mut found = None;
    for (name, value) in object.members() {
        if name == key {
            found = Some(value);
        } else if text::folds_to(name.as_bytes(), key) {
            return Err(Refusal::new(Reason::FoldedKey, 0));
        }
    }
    Ok(found)
}
