//! Calls about the definitions of a server that have changed.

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
