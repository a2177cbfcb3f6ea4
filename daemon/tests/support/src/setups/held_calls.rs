//! Calls that wait for an approval.

use crate::{Client, Token, calls::config};
use serde_json::{Value, json};

/// Of the approval that a tool result names.
pub fn state(response: &Value) -> &str {
    let denial = &response["result"]["_meta"]["dev.tollgate/denial"];
    denial["state"].as_str().unwrap_or_default()
}

pub fn files(url: &str, echo: &Value, tokens: &[&Token], hold: &str) -> String {
    let files = config(
        &json!({ "s": { "url": url } }),
        &json!({ "echo": echo }),
        tokens,
    );
    format!("{files}approvals: {{ hold: {hold} }}\nreload_interval: 0s\n")
}

pub fn always() -> Value {
    json!({ "approve": [{}] })
}

pub fn again(client: &Client, message: &str, state: &Value) -> Value {
    let params =
        json!({ "name": "echo", "arguments": { "message": message }, "requestState": state });
    client.modern("tools/call", params).message()
}
