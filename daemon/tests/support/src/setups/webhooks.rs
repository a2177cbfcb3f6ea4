//! A receiver of webhooks, and calls that it is told of.

use crate::{
    scripted::{Scripted, reply},
    *,
};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

/// A receiver that answers its requests with these statuses, and later ones with the last.
pub struct Receiver {
    pub url: String,
    pub got: Arc<Mutex<Vec<(String, Value)>>>,
}

impl Receiver {
    pub fn start(statuses: &'static [&str]) -> Self {
        let got = Arc::new(Mutex::new(Vec::new()));
        let all = got.clone();
        let server = Scripted::start(move |head, body, stream| {
            let mut all = all.lock().unwrap();
            let status = statuses[all.len().min(statuses.len() - 1)];
            all.push((head.to_owned(), body.clone()));
            drop(all);
            match status {
                "hangs" => hang(),
                status => reply(stream, status, "text/plain", "ok"),
            }
        });
        let url = format!("http://{}/hook/s3cr3t-of-the-path", server.address);
        Self { url, got }
    }

    pub fn wait_for(&self, count: usize) -> Vec<(String, Value)> {
        eventually("the webhook is called", || {
            self.got.lock().unwrap().len() >= count
        });
        self.got.lock().unwrap().clone()
    }
}

pub fn config(url: &str, token: &Token, notify: &Value) -> String {
    let policy = json!({ "version": "1", "default": "allow", "tools": { "echo": { "approve": [
        { "conditions": [{ "path": "args.text", "op": "exists", "value": true }], "message": "Says <b>", "hide": ["args.card"] },
    ] } } });
    let approvals =
        json!({ "hold": "0s", "dashboard": "https://gate.example.com/", "notify": notify });
    let sections = sections(&inline("p", &policy), &[("g", token, "p")]);
    format!("servers: {{ s: {{ url: '{url}' }} }}\n{sections}approvals: {approvals}\n")
}

/// Calls in a session, and returns the approval that the agent is told of.
pub fn held(gate: &Gate, token: &Token, text: &str) -> String {
    let mut client = gate.client("s", token);
    client.initialize("2025-11-25");
    let mut id = None;
    eventually("an approval is opened", || {
        let reply = client.legacy_call("echo", json!({ "text": text, "card": "4111 1111" }));
        let message = reply.message();
        let found = message["result"]["_meta"]["dev.tollgate/denial"]["approval"].as_str();
        id = found.map(str::to_owned);
        id.is_some()
    });
    id.unwrap()
}
