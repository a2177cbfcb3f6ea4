//! Calls that a server continues with a question or as a task.

use crate::{
    scripted::{Scripted, reply},
    ways::{Agent, World},
};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

pub const CAPABILITIES: &str = "io.modelcontextprotocol/clientCapabilities";

/// A call of the tool `ask`, or the same again with the answer to this question.
pub fn paying(amount: u64, question: Option<&Value>) -> Value {
    let mut params = json!({ "name": "ask", "arguments": { "amount": amount }, "_meta": { CAPABILITIES: { "elicitation": {} } } });
    if let Some(question) = question.map(|question| &question["result"]) {
        let key = question["inputRequests"]
            .as_object()
            .unwrap_or_else(|| panic!("{question}"))
            .keys()
            .next()
            .unwrap();
        params["inputResponses"] = json!({ key: { "action": "accept" } });
        params["requestState"] = question["requestState"].clone();
    }
    params
}

pub fn modern_agents(world: &World) -> impl Iterator<Item = Agent> {
    world.agents(0).filter(|agent| agent.way.is_modern)
}

/// A server without sessions that answers each request with what `result` makes of it, and remembers the requests.
pub fn answering(
    result: impl Fn(&Value) -> Value + Send + Sync + 'static,
) -> (Value, Arc<Mutex<Vec<Value>>>) {
    let received = Arc::new(Mutex::new(Vec::new()));
    let seen = received.clone();
    let server = Scripted::start(move |_, message, stream| {
        seen.lock().unwrap().push(message.clone());
        let result = match message["method"].as_str() {
            Some("initialize") => json!({ "protocolVersion": "2025-11-25", "capabilities": {} }),
            Some("server/discover") => {
                json!({ "supportedVersions": ["2026-07-28"], "capabilities": {} })
            }
            _ => result(message),
        };
        let response = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
        reply(stream, "200 OK", "application/json", response.to_string());
    });
    (
        json!({ "s": { "url": format!("http://{}/mcp", server.address) } }),
        received,
    )
}
