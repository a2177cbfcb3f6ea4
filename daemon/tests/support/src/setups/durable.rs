//! A limit whose count must outlast the gateway.

use crate::{Gate, Token};
use serde_json::{Value, json};

pub const MAX: u64 = 5;

pub fn policy() -> Value {
    json!({ "version": "1", "default": "deny", "tools": {
        "echo": { "limits": [{ "counter": "c", "window": "300d", "max": MAX, "scope": "grant" }] },
    }})
}

pub fn call(gate: &Gate, token: &Token, times: u64) {
    for _ in 0..times {
        let reply = gate.client("s", token).call("echo", json!({}));
        assert_eq!(reply.denial(), None, "{}", reply.text());
    }
}
