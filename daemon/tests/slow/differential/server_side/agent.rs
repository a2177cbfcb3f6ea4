//! A client that behaves as those of the official SDKs do, behind a round-robin load balancer.

use super::habits::HabitualServer;
use crate::differential::{
    link::{Arrival, Link},
    server::{LEGACY, MODERN, VERSION_KEY, is_request},
};
use daemon_tests_support::{PATIENCE, clock};
use serde_json::{Value, json};
use std::{collections::HashMap, net::SocketAddr, sync::Arc, time::Duration};

const KINDS: [&str; 3] = ["tools", "prompts", "resources"];

pub struct Agent {
    pub server: Arc<HabitualServer>,
    /// What it has been told, without the prefix of names.
    pub told: Vec<Value>,
    pub is_modern: bool,
    link: Link,
    /// Empty if the server is reached directly.
    pub nodes: Vec<SocketAddr>,
    prefix: String,
    turns: usize,
    requests: u64,
    responses: HashMap<u64, Value>,
}

impl Agent {
    /// Begins in the Modern era if the agent knows that, and otherwise or after a refusal with
    /// `initialize`. `link` connects in either era.
    pub fn connect(
        server: Arc<HabitualServer>,
        knows_modern: bool,
        link: impl Fn(bool) -> Link,
        nodes: Vec<SocketAddr>,
        prefix: String,
    ) -> Self {
        let mut agent = Self {
            server,
            told: Vec::new(),
            is_modern: knows_modern,
            link: link(knows_modern),
            nodes,
            prefix,
            turns: 0,
            requests: 0,
            responses: HashMap::new(),
        };
        if knows_modern {
            let described = agent.request("server/discover", json!({}));
            if described["result"]["supportedVersions"]
                .to_string()
                .contains(MODERN)
            {
                return agent;
            }
            agent.is_modern = false;
            agent.link = link(false);
        }
        let info = json!({ "name": "agent", "version": "1" });
        let hello = json!({ "protocolVersion": LEGACY, "capabilities": capabilities(), "clientInfo": info });
        let response = agent.request("initialize", hello);
        if !response["result"].is_object() {
            agent.told.push(response);
            return agent;
        }
        let initialized = json!({ "jsonrpc": "2.0", "method": "notifications/initialized" });
        agent.next_link().send(&initialized);
        agent.next_link().listen();
        agent
    }

    fn next_link(&mut self) -> &mut Link {
        self.turns += 1;
        if !self.nodes.is_empty() {
            self.link.turn_to(self.nodes[self.turns % self.nodes.len()]);
        }
        &mut self.link
    }

    fn send(&mut self, method: &str, mut params: Value) -> u64 {
        if self.is_modern {
            params["_meta"][VERSION_KEY] = MODERN.into();
            params["_meta"]["io.modelcontextprotocol/clientCapabilities"] = capabilities();
        }
        self.requests += 1;
        let id = self.requests;
        let request = json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params });
        self.next_link().send(&request);
        id
    }

    fn response(&mut self, id: u64) -> Value {
        self.serve_until(|agent| agent.responses.contains_key(&id));
        self.responses.remove(&id).unwrap_or_default()
    }

    fn request(&mut self, method: &str, params: Value) -> Value {
        let id = self.send(method, params);
        self.response(id)
    }

    /// Answers the server's requests until something is so, or the tests' patience ends.
    pub fn serve_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let began = clock::instant();
        while !is_done(self) && clock::since(began) < PATIENCE {
            let arrival = self.link.arrivals.recv_timeout(Duration::from_millis(2));
            let Ok(Arrival::Message {
                request, message, ..
            }) = arrival
            else {
                continue;
            };
            if is_request(&message) {
                let result = answer(&message);
                let response = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
                self.next_link().send(&response);
            } else if message["method"].is_null()
                && let Some(id) = request.as_ref().unwrap_or(&message["id"]).as_u64()
            {
                self.responses.insert(id, message);
            }
        }
    }

    /// Requests each list at each of three nodes, all at once.
    pub fn list(&mut self) {
        let kinds = KINDS.into_iter().flat_map(|kind| [kind; 3]);
        let requests: Vec<_> = kinds
            .map(|kind| (kind, self.send(&format!("{kind}/list"), json!({}))))
            .collect();
        for (kind, id) in requests {
            let response = self.response(id);
            let name = |entry: &Value| entry["name"].as_str().unwrap().replace(&self.prefix, "");
            let names = response["result"][kind].as_array();
            let names = names.map(|entries| entries.iter().map(name).collect::<Value>());
            self.told.push(names.unwrap_or(response));
        }
    }

    /// Calls the first tool, which asks a question on the session's stream if it is to.
    pub fn call(&mut self, asks: bool) {
        let name = format!("{}work0", self.prefix);
        let mut params = json!({ "name": name, "arguments": { "asks": asks } });
        let mut response = self.request("tools/call", params.clone());
        if let Some(questions) = response["result"]["inputRequests"].as_object() {
            let answers = questions.iter().map(|(key, asked)| (key, answer(asked)));
            params["inputResponses"] = answers.collect();
            params["requestState"] = response["result"]["requestState"].clone();
            response = self.request("tools/call", params);
        }
        let text = response.pointer("/result/content/0/text").cloned();
        self.told.push(text.unwrap_or(response));
    }

    /// Opens the stream for notifications, which is a request in the Modern era.
    pub fn listen(&mut self) {
        if self.is_modern {
            let wanted = json!({ "notifications": { "toolsListChanged": true } });
            self.send("subscriptions/listen", wanted);
        } else {
            self.next_link().listen();
        }
    }

    pub fn leave(&mut self) {
        self.next_link().close();
    }
}

fn capabilities() -> Value {
    json!({ "elicitation": { "form": {} } })
}

fn answer(request: &Value) -> Value {
    match request["method"].as_str() {
        Some("ping") => json!({}),
        _ => json!({ "action": "accept", "content": {} }),
    }
}
