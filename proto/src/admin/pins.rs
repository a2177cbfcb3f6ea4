//! Calls about the definitions of a server that have changed, or whose risk is not sure.

use crate::mcp::DefinitionKind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetChanges {
    pub server: String,
}

/// The body has the digests of the changes, separated by white space.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AcceptChanges {
    pub server: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Changes {
    pub server: String,
    /// `watch`, `enforce` or `off`.
    pub pin: String,
    /// Whether any definitions of the server have passed and were pinned.
    pub pinned: bool,
    pub changes: Vec<ChangedDefinition>,
}

/// A form of a definition that no operator has accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangedDefinition {
    pub kind: DefinitionKind,
    /// The server's own name of the tool or prompt; empty for instructions.
    pub name: String,
    pub digest: String,
    /// When it was first seen, RFC 3339.
    pub seen: String,
    /// False if the server has listed another form in its place.
    pub current: bool,
    /// The form that was accepted last, as canonical JSON; none if the definition is new.
    pub old: Option<String>,
    /// This form, as canonical JSON.
    pub new: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetSettled {
    pub server: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SettleTool {
    pub server: String,
    /// The server's own name of the tool.
    pub tool: String,
    /// The digest that the list of tools or an approval gives for its definition.
    pub digest: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UnsettleTool {
    pub server: String,
    /// The server's own name of the tool.
    pub tool: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Settlements {
    /// The oldest comes first.
    pub settled: Vec<Settlement>,
}

/// A person's answer that the doubt about one definition is unfounded. Pins store it in this form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Settlement {
    pub tool: String,
    pub digest: String,
    /// When the answer was given, RFC 3339.
    pub time: String,
}

impl Settlement {
    const TOOL_BYTES_MAX: usize = 1_024;

    pub fn new(tool: &str, digest: &str, unix_ms: u64) -> Result<Self, &'static str> {
        let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        if digest.len() != 32 || !digest.bytes().all(is_digit) {
            return Err("a digest has 32 hexadecimal digits: copy it from the tool's approval");
        }
        if tool.len() > Self::TOOL_BYTES_MAX {
            return Err("the tool's name is too long to be stored: give it a `risk` in its policy");
        }
        Ok(Self {
            tool: tool.to_owned(),
            digest: digest.to_owned(),
            time: proto_ledger::time::rfc3339(unix_ms),
        })
    }
}
