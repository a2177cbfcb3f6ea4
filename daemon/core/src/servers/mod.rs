//! The MCP servers behind the gateway: `upstream` connects to them, `spawner` starts those that are
//! commands, `sessions` finds the connection of a client, and `catalog` keeps their lists.

pub mod catalog;
pub mod sessions;
pub mod spawner;
pub mod upstream;
