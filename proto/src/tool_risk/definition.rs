//! A tool as its server describes it.

use crate::mcp::apps::{OTHER_KEYS, is_page};
use serde::Deserialize;
use serde_json::Value;

#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ToolDefinition {
    pub name: String,
    pub description: Option<String>,
    #[serde(default, alias = "input_schema")]
    pub input_schema: Value,
    #[serde(default)]
    pub annotations: Value,
    #[serde(default, rename = "_meta")]
    pub meta: Value,
    /// Why nothing but its name is known.
    #[serde(skip)]
    pub fault: Option<String>,
}

impl ToolDefinition {
    /// The URI of the page that shows its results, if it belongs to an MCP App.
    pub fn page(&self) -> Option<&str> {
        [&self.meta["ui"]["resourceUri"]]
            .into_iter()
            .chain(OTHER_KEYS.map(|key| &self.meta[key]))
            .filter_map(Value::as_str)
            .find(|uri| is_page(uri))
    }
}
