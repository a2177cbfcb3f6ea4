//! A gateway with little memory.

use crate::{Client, Gate, Token, ask, eventually, program, told, tollgate_binary};
use serde_json::json;
use std::process::Command;

/// `tollgate` with 512 MiB of memory.
pub fn capped() -> Command {
    let mut command = program("sh");
    command.args(["-c", r#"ulimit -d 524288; exec "$0" "$@""#]);
    command.arg(tollgate_binary());
    command
}

/// A grant of the cluster for the server `s` under the policy `p`.
pub fn create(gate: &Gate, id: &str) -> Client {
    let output = ask(gate, &["grant", "create", "--id", id, "--server", "s=p"]);
    assert!(output.status.success(), "{}", told(&output));
    let text = String::from_utf8(output.stdout).unwrap().trim().to_owned();
    let sha256 = String::new();
    let client = gate.client("s", &Token { text, sha256 });
    eventually("it is served", || {
        client.call("echo", json!({})).status == 200
    });
    client
}

pub fn revoke(gate: &Gate, id: &str, client: &Client) {
    let output = ask(gate, &["grant", "revoke", id]);
    assert!(output.status.success(), "{}", told(&output));
    eventually("it is refused", || {
        client.call("echo", json!({})).status == 401
    });
}
