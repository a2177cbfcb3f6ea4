//! Reads the files of MCP clients, and translates their entries into servers of a gateway. `edit`
//! rewrites their entries in memory, and only `changes` writes.

pub mod app;
pub mod changes;
pub mod clients;
pub mod command_line;
pub mod connection;
pub mod document;
pub mod edit;
mod environment;
pub mod git;
pub mod headers;
pub mod hooks;
pub mod layers;
pub mod names;
pub mod obstacles;
pub mod origin;
pub mod placeholders;
mod places;
pub mod probe;
pub mod server;
pub mod startup;
mod withheld;

use anyhow::{Context as _, bail};
use daemon_base::file;
use document::Document;
use serde_json::{Map, Value, json};
use std::{io, path::Path};

/// Where a gateway with the default listener has its servers.
pub const LOCAL_ENDPOINTS: &str = "http://127.0.0.1:7420/mcp";

/// Whether [`pasted_server`] carries this key of an entry over.
pub fn is_translated(key: &str, value: &Value) -> bool {
    match key {
        "timeout" => value.is_number(),
        // A gateway has this key too, for other values.
        "transport" => false,
        _ => app::TRANSPORT_KEYS.contains(&key),
    }
}

/// The server of an entry that comes from no file. `section` is the key under which it stood.
pub fn pasted_server(
    section: &str,
    entry: Map<String, Value>,
) -> anyhow::Result<Map<String, Value>> {
    let text = json!({ section: { "pasted": entry } }).to_string();
    let mut file = Document::parse(&text, Path::new("/pasted.json"), None)?;
    file.origin.is_of_project = false;
    let server = server::translate(&file, file.entries.first().context("it is empty")?)?;
    let mut keys = server.keys_with_secrets();
    // These would give each of a gateway's callers the files of the user who runs it.
    keys.retain(|key, _| !["same_user", "roots", "pass_env"].contains(&&**key));
    Ok(keys)
}

/// A path in a command that the user may paste.
pub fn quoted(path: &Path) -> String {
    daemon_base::sys::programs::shell_word(&path.to_string_lossy())
}

pub fn read(path: &Path) -> anyhow::Result<Option<String>> {
    match file::document_to_edit(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => bail!("{}: {error}", path.display()),
    }
}

/// Whether a program lies in a cache of npx or uvx.
pub fn is_in_cache(program: &str) -> bool {
    Path::new(program)
        .iter()
        .any(|name| name == "_npx" || name == "archive-v0")
}
