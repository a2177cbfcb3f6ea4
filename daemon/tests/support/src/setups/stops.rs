//! A gateway whose calls can be stopped.

use crate::{Gate, Token, calls::config};
use loadtest_server::Running;
use serde_json::json;

pub fn echo(gate: &Gate, token: &Token) -> Option<String> {
    gate.client("s", token).call("echo", json!({})).denial()
}

/// The servers `s` and `t`, and the grants `g0`, `g1`, … in the files.
pub fn files(server: &Running, tokens: &[&Token]) -> String {
    let url = json!({ "url": server.url() });
    config(&json!({ "s": url, "t": url }), &json!({}), tokens)
}
