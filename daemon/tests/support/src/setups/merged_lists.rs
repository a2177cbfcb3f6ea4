//! A gateway with several servers at `/mcp`.

use crate::{Gate, Reply, Token, calls::config, new_token};
use serde_json::{Value, json};

pub fn gate(servers: &Value, more: &str) -> (Gate, Token) {
    let token = new_token();
    (
        Gate::start(&(config(servers, &json!({}), &[&token]) + more + "\n")),
        token,
    )
}

/// What a list says that it lacks, as `server: reason`.
pub fn missing(list: &Reply) -> Vec<String> {
    let all = list.message()["result"]["_meta"]["dev.tollgate/missing"]
        .as_array()
        .cloned();
    let line = |one: Value| {
        format!(
            "{}: {}",
            one["server"].as_str().unwrap(),
            one["reason"].as_str().unwrap()
        )
    };
    all.unwrap_or_default().into_iter().map(line).collect()
}
