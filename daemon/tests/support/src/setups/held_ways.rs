//! Held calls on every way in.

use crate::{
    calls::form,
    ways::{Agent, World},
};
use serde_json::{Value, json};
use std::thread::scope;

pub const CAPABILITIES: &str = "io.modelcontextprotocol/clientCapabilities";

pub fn policy(tools: &Value) -> Value {
    json!({ "version": "1", "default": "allow", "tools": tools })
}

/// Runs `test` on each way side by side, with a text that only its calls contain.
pub fn on_every_way(tools: &Value, hold: &str, test: impl Fn(&World, Agent, &str) + Sync) {
    let world = World::holding(vec![policy(tools)], hold);
    scope(|scope| {
        for (at, agent) in world.agents(0).enumerate() {
            let (world, test) = (&world, &test);
            let named = std::thread::Builder::new().name(format!("{:?}", agent.way));
            let run = move || test(world, agent, &format!("way-{at}-"));
            named.spawn_scoped(scope, run).unwrap();
        }
    });
}

/// A call by a client that can be asked, or the same again after this response, with `action` for each question in it.
pub fn params(tool: &str, mark: &str, earlier: Option<&Value>, action: &str) -> Value {
    let mut params = json!({ "name": tool, "arguments": { "message": mark }, "_meta": { CAPABILITIES: { "elicitation": {} } } });
    let result = earlier.map_or(&Value::Null, |earlier| &earlier["result"]);
    if result["requestState"].is_string() {
        params["requestState"] = result["requestState"].clone();
    }
    for key in result["inputRequests"]
        .as_object()
        .into_iter()
        .flat_map(|all| all.keys())
    {
        params["inputResponses"][key] = form(&result["inputRequests"][key], action);
    }
    params
}

/// What a server at a URL has received of this way's calls.
pub fn received(world: &World, agent: &Agent, mark: &str) -> Option<Vec<String>> {
    let requests = world.server(agent.way)?.recorder().requests().into_iter();
    let bodies = requests.map(|request| request.body);
    Some(bodies.filter(|body| body.contains(mark)).collect())
}
