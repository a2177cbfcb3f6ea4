//! Credentials for servers, before a server of the official SDK that demands OAuth.

mod callers;
mod people;
mod shared;
mod user;

use crate::installed;
use daemon_tests_support::{
    Client, Token,
    setups::credentials::{Browser, VAULT_KEY, text},
};
use serde_json::{Value, json};
use std::process::Child;

/// A script of `tests/peers` that prints its origin, until dropped.
struct Site {
    origin: String,
    child: Child,
}

impl Site {
    fn start(script: &str, options: &Value) -> Self {
        let (child, origin) = installed::node_site(script, options);
        Self { origin, child }
    }

    fn accounts() -> Self {
        Self::start("accounts.mjs", &json!({}))
    }

    fn url(&self) -> String {
        format!("{}/mcp", self.origin)
    }

    fn get(&self, path: &str) -> Value {
        let reply = Browser::of("").request(&format!("{}{path}", self.origin), None, "");
        serde_json::from_slice(&reply.body).unwrap()
    }

    fn seen(&self, what: &str) -> Vec<Value> {
        self.get("/seen")[what].as_array().unwrap().clone()
    }

    /// How often tokens were asked for with this grant type.
    fn count(&self, grant_type: &str) -> usize {
        let grants = self.seen("grants");
        grants
            .iter()
            .filter(|form| form["grant_type"] == grant_type)
            .count()
    }

    #[track_caller]
    fn assert_no_token_in(&self, text: &str) {
        let issued = self.seen("issued");
        assert!(!issued.is_empty());
        for token in issued {
            assert!(!text.contains(token.as_str().unwrap()), "{text}");
        }
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A configuration with the server `s`, and a grant for each token: `g0`, `g1` and so on.
fn config(server: &Value, tokens: &[&Token], auth: &Value) -> String {
    let grant = |(at, token): (usize, &&Token)| json!({ "id": format!("g{at}"), "token_sha256": token.sha256, "servers": { "s": "all" } });
    let mut grants: Vec<_> = tokens.iter().enumerate().map(grant).collect();
    if auth["issuer"].is_string() {
        grants.push(json!({ "id": "staff", "who": "everyone", "servers": { "s": "all" } }));
    }
    format!(
        "auth: {auth}\nservers: {{ s: {server} }}\ngrants: {}\npolicies: {{ all: {{ inline: {{ version: '1', default: allow }} }} }}\n",
        json!(grants)
    )
}

fn vault() -> Value {
    json!({ "vault_key": VAULT_KEY })
}

/// What the server says about who has called it.
#[track_caller]
fn caller(response: &Value) -> Value {
    serde_json::from_str(text(response)).unwrap_or_else(|_| panic!("{response}"))
}

#[track_caller]
fn whoami(client: &Client) -> Value {
    caller(&client.call("whoami", json!({})).message())
}

fn tool_names(response: &Value) -> Vec<&str> {
    let tools = response["result"]["tools"].as_array();
    let tools = tools.unwrap_or_else(|| panic!("{response}"));
    tools
        .iter()
        .map(|tool| tool["name"].as_str().unwrap())
        .collect()
}
