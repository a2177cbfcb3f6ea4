//! Reads the file of `check --definitions`. A parsed schema takes many times the memory of its
//! text, so the tools are parsed one at a time.

use crate::cli::tools::RatedTools;
use anyhow::{Context as _, ensure};
use proto::{
    scan::{Value, value::Type},
    tool_risk::{Guess, ToolDefinition},
};
use serde::Deserialize;
use serde_json::value::RawValue;

/// Longest definition, together with those that are kept whole.
const TOOL_BYTES_MAX: usize = 8 << 20;
const TOOLS_MAX: usize = 100_000;
const NO_LIST: &str = "it is no list of tools: write one with `tollgate tools --json`";

/// Only the tools that `is_called` accepts, and those that call others, are kept whole. The rest
/// keep a name.
pub(super) fn read(text: &str, is_called: impl Fn(&str) -> bool) -> anyhow::Result<RatedTools> {
    #[derive(Deserialize)]
    struct List<'a> {
        #[serde(borrow)]
        tools: &'a RawValue,
    }
    let list: List<'_> = serde_json::from_str(text).context(NO_LIST)?;
    let tools = Value::new(list.tools.get().as_bytes());
    ensure!(tools.kind() == Type::Array, NO_LIST);
    ensure!(
        tools.index(TOOLS_MAX).is_none(),
        "it has more than {TOOLS_MAX} tools: leave some out"
    );
    let mut room = TOOL_BYTES_MAX;
    let rated = tools.elements().zip(1..).map(|(entry, number)| {
        ensure!(
            entry.raw().len() <= room,
            "tool {number} is longer than {room} bytes: leave it out"
        );
        let mut tool: ToolDefinition = serde_json::from_slice(entry.raw()).context(NO_LIST)?;
        let mut guess = Guess::of(&tool);
        let settled = entry.get("settled").and_then(|settled| settled.as_bool());
        guess.doubt.take_if(|_| settled == Some(true));
        if is_called(&tool.name) || guess.calls_others() {
            room -= entry.raw().len();
        } else {
            tool = ToolDefinition {
                name: tool.name,
                ..ToolDefinition::default()
            };
        }
        Ok((tool, guess))
    });
    rated.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_tool_that_calls_others_keeps_its_schema() {
        let text = r#"{"tools":[{"name":"get_row","inputSchema":{"properties":{"id":{}}}},
            {"name":"call_tool","inputSchema":{"properties":{"tool":{},"arguments":{}}}}]}"#;
        let tools = read(text, |_| false).unwrap();
        let kept = tools.iter().map(|(tool, _)| tool.input_schema.is_object());
        assert_eq!(Vec::from_iter(kept), [false, true]);
    }

    #[test]
    fn a_file_beyond_a_bound_is_refused() {
        let long = format!(r#"{{"name":"{}"}},"#, "a".repeat(TOOL_BYTES_MAX));
        for (tools, why) in [
            (long, "tool 1 is longer"),
            ("{},".repeat(TOOLS_MAX), "more than"),
        ] {
            let error = read(&format!(r#"{{"tools":[{tools}{{}}]}}"#), |_| false).unwrap_err();
            assert!(error.to_string().contains(why), "{error}");
        }
    }
}
