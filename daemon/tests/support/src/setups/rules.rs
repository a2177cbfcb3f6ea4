//! Policies with masks, marks and pins, and a server whose tools change.

use crate::{
    Gate, Token, ask, inline,
    played::{Played, played},
    sections, told,
};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

/// A server with the tools `fixed` and `weather`, whose description a test changes. A call returns the name that the server got.
pub struct Changing {
    pub server: Played,
    pub description: Arc<Mutex<String>>,
}

impl Changing {
    pub fn start(is_modern: bool) -> Self {
        let description = Arc::new(Mutex::new("Tells the weather.".to_owned()));
        let current = description.clone();
        let server = played(is_modern, move |asked| match asked.method {
            "tools/list" => {
                let tool = |name, description: &str| json!({ "name": name, "description": description, "inputSchema": { "type": "object" } });
                asked.result(json!({ "tools": [tool("fixed", "Stays."), tool("weather", &current.lock().unwrap())] }));
            }
            "tools/call" => asked.text(asked.params["name"].as_str().unwrap()),
            _ => asked.raw("405 No", ""),
        });
        Self {
            server,
            description,
        }
    }

    pub fn describe(&self, text: &str) {
        text.clone_into(&mut self.description.lock().unwrap());
    }

    pub fn config(&self, pin: &str, grant: &Token) -> String {
        let mut entry = self.server.entry();
        entry["pin"] = pin.into();
        config(&entry, json!({}), &[grant])
    }
}

/// The digest in the command that `server diff` suggests.
pub fn digest(diff: &str) -> &str {
    let after = diff
        .split("--digest ")
        .nth(1)
        .unwrap_or_else(|| panic!("{diff}"));
    after
        .split(|c: char| !c.is_ascii_alphanumeric())
        .next()
        .unwrap()
}

pub fn masks() -> Value {
    json!({ "all_tools": { "mask": [{ "find": ["card"] }] } })
}

pub fn response(id: &Value, bytes: usize) -> Value {
    let text = format!("{} paid. ", card()).repeat(bytes / 23) + "The end.";
    json!({ "jsonrpc": "2.0", "id": id, "result": { "content": [{ "type": "text", "text": text }] } })
}

pub fn is_whole(reply: &str) -> bool {
    assert!(!reply.contains(&card()));
    reply.contains("The end.")
}

/// `list_customers` marks its caller, whom `echo` then denies.
pub fn rules() -> Value {
    json!({ "tools": { "list_customers": { "marks": ["untrusted"] }, "echo": { "deny_if": [{ "after": ["untrusted"] }] } } })
}

/// A policy that allows what these keys do not deny.
pub fn policy(mut keys: Value) -> Value {
    keys["version"] = "1".into();
    if keys["default"].is_null() {
        keys["default"] = "allow".into();
    }
    keys
}

/// The server `s`, and the grants `g0`, `g1`… under one policy.
pub fn config(server: &Value, keys: Value, tokens: &[&Token]) -> String {
    let ids: Vec<_> = (0..tokens.len()).map(|at| format!("g{at}")).collect();
    let grants: Vec<_> = ids
        .iter()
        .zip(tokens)
        .map(|(id, token)| (&**id, *token, "p"))
        .collect();
    let sections = sections(&inline("p", &policy(keys)), &grants);
    format!("servers: {}\n{sections}", json!({ "s": server }))
}

/// The code of the gateway's denial, in a tool's result or in an error.
pub fn code(response: &Value) -> Option<&str> {
    let in_error = response["error"]["data"]["code"].as_str();
    let in_error = in_error.or(response["error"]["data"]["dev.tollgate/denial"]["code"].as_str());
    crate::piped::denial(response).or(in_error)
}

/// A number with a Visa card's prefix, length and checksum.
pub fn card() -> String {
    format!("4{}", "1".repeat(15))
}

#[track_caller]
pub fn done(gate: &Gate, line: &str) -> String {
    let output = ask(gate, &Vec::from_iter(line.split(' ')));
    assert!(output.status.success(), "{line}: {}", told(&output));
    String::from_utf8(output.stdout).unwrap()
}
