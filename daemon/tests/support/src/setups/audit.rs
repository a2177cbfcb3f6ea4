//! Makes audit records, and reads what `tollgate audit` prints.

use crate::{Gate, Token, ask, calls::config, eventually, operator::out};
use serde_json::{Value, json};
use std::process::Output;

pub fn asked(gate: &Gate, arguments: &[&str]) -> Output {
    ask(gate, &[&["audit"], arguments].concat())
}

/// The calls of tools, once there are so many.
#[track_caller]
pub fn calls(gate: &Gate, count: usize) -> Vec<Value> {
    let mut found = Vec::new();
    eventually("all calls are found", || {
        found = records(&asked(gate, &["--tool", "*", "--json"]));
        found.len() >= count
    });
    assert_eq!(found.len(), count);
    found
}

pub fn one_server(url: &str, tools: &Value, token: &Token) -> String {
    config(&json!({ "s": { "url": url } }), tools, &[token])
}

pub fn records(output: &Output) -> Vec<Value> {
    let text = out(output);
    let lines = text.lines().map(|line| serde_json::from_str(line).unwrap());
    lines.collect()
}

/// One field of each record.
pub fn column(records: &[Value], field: &str) -> Vec<String> {
    let texts = records
        .iter()
        .map(|record| record[field].as_str().unwrap_or("-"));
    texts.map(str::to_owned).collect()
}
