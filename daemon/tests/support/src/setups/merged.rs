//! Servers with chosen tools behind `/mcp`.

use crate::scripted::{Scripted, reply};
use serde_json::{Value, json};
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

/// A Modern server with these tools, which return their names.
pub fn with_tools(tools: Vec<String>, is_up: Arc<AtomicBool>) -> Scripted {
    Scripted::start(move |_, message, stream| {
        let result = match message["method"].as_str().unwrap_or_default() {
            _ if !is_up.load(Relaxed) => return,
            "server/discover" => json!({ "supportedVersions": ["2026-07-28"] }),
            "tools/list" => {
                json!({ "tools": Value::from_iter(tools.iter().map(|name| json!({ "name": name, "inputSchema": { "type": "object" } }))) })
            }
            _ => json!({ "content": [{ "text": message["params"]["name"] }] }),
        };
        let response = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
        reply(stream, "200 OK", "application/json", response.to_string());
    })
}
