//! The section `access`.

use crate::keys::KeyProperty::Shown;
use proto::doc::{Entries, Spanned};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An access set: servers with their policies, for all grants that name it.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Access {
    /// Names of servers, or patterns in which `*` stands for any characters, at most 1,024; each with the name of its policy,
    /// or `null` to deny every call. A name wins over a pattern, and a longer pattern over a shorter one. Required.
    #[schemars(extend("x-key" = [Shown]))]
    pub servers: Entries<Option<Spanned<String>>>,
    /// Names or patterns of servers that the set leaves out, at most 1,024. Default: none.
    #[serde(default)]
    #[schemars(extend("x-key" = [Shown]))]
    pub except: Vec<Spanned<String>>,
}
