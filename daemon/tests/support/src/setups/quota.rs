//! A monthly limit, and what `tollgate limits show` says of it.

use crate::*;
use serde_json::{Value, json};

pub const MAX: u64 = 100;

/// One limit over all tools in a month, for each grant.
pub fn policy() -> String {
    let limit = json!({ "counter": "calls", "window": "month", "max": MAX, "scope": "grant" });
    let policy = json!({ "version": "1", "default": "allow", "all_tools": { "limits": [limit] } });
    inline("p", &policy)
}

pub fn shown(gate: &Gate, filter: &str) -> Value {
    let output = ask(gate, &["limits", "show", "--json", filter]);
    assert!(output.status.success(), "{}", told(&output));
    serde_json::from_slice(&output.stdout).unwrap()
}
