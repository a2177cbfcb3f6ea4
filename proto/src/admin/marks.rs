//! Calls about the marks of callers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GetMarks {
    /// Only the marks of this grant or person, as `caller` or `who` has it.
    pub caller: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ClearMarks {
    /// A grant or a person, as `caller` or `who` has it.
    pub caller: Option<String>,
    /// Clears everybody's marks instead, and ends the time after a restore.
    #[serde(default)]
    pub all: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MarkList {
    pub marks: Vec<MarkOfCaller>,
    /// False if more callers have marks than are listed.
    pub complete: bool,
    /// After a restore: until when every caller counts as marked, RFC 3339.
    pub everybody_until: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MarkOfCaller {
    /// A grant's id, or `person/` and the key of a person.
    pub caller: String,
    /// The grant's id, or the person's subject.
    pub who: String,
    pub mark: String,
    /// The server, the tool, resource or prompt, and the id of the call that first set it.
    pub server: String,
    pub target: String,
    pub request: String,
    /// When that was, RFC 3339.
    pub since: String,
    /// When it ends unless the caller makes another call, RFC 3339.
    pub until: String,
}

impl MarkOfCaller {
    /// Its caller in a table: a grant of a client stands beside that client.
    pub fn title(&self) -> String {
        // The keys of clients and of people have characters that no grant's id has.
        if self.caller == self.who || self.caller.contains([' ', '/']) {
            self.who.clone()
        } else {
            format!("{} ({})", self.who, self.caller)
        }
    }
}
