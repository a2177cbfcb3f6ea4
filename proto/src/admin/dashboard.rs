//! The call that lets a browser into the dashboard.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Longest time in which a link can be used, seconds.
pub const VALID_S_MAX: u64 = 60;

/// Opens the dashboard on the gateway's loopback address. Only on the Unix socket.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewLink {
    /// The port on 127.0.0.1. Default: a free one.
    pub port: Option<u16>,
    /// How long the link can be used, seconds, 1 to 60. Default: 60.
    pub valid_s: Option<u64>,
}

/// A link that signs one browser in as an admin. Secret.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct Link {
    pub url: String,
    /// How long it can be used, seconds.
    pub valid_s: u64,
}
