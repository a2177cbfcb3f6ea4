//! A gateway with many commands, and sessions at it.

use crate::{Client, Gate, Token, calls::config, new_token, tollgate};
use serde_json::{Value, json};
use std::thread;

/// A server whose tool `who` answers with the id of its process. Hundreds of shells start faster than any other program.
const SHELL_SERVER: &str = r#"
while read -r line; do
  case $line in
    *'"initialize"'*) result='{"protocolVersion":"2025-11-25","capabilities":{"tools":{}},"serverInfo":{"name":"s","version":"1"}}' ;;
    *'"tools/list"'*) result='{"tools":[{"name":"who","inputSchema":{"type":"object"}}]}' ;;
    *'"tools/call"'*) result='{"content":[{"type":"text","text":"'$$'"}]}' ;;
    *'"id"'*) result='{}' ;;
    *) continue ;;
  esac
  id=${line#*\"id\":}
  printf '{"jsonrpc":"2.0","id":%s,"result":%s}\n' "${id%%[,\}]*}" "$result"
done
"#;

/// Commands `s0`, `s1` and so on, as `import` writes them. The directory holds their script.
pub fn commands(count: usize) -> (Value, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let script = dir.path().join("server.sh");
    std::fs::write(&script, SHELL_SERVER).unwrap();
    let command =
        json!({ "command": "sh", "args": [script], "same_user": true, "state": "client" });
    let servers = (0..count).map(|n| (format!("s{n}"), command.clone()));
    (servers.collect(), dir)
}

/// A gateway at which each of so many grants has all servers.
pub fn gate(servers: &Value, grants: usize, bounds: &str) -> (Gate, Vec<Token>) {
    let tokens: Vec<_> = (0..grants).map(|_| new_token()).collect();
    let config = config(servers, &json!({}), &Vec::from_iter(&tokens));
    (
        Gate::start(&format!("{config}bounds: {{ {bounds} }}\n")),
        tokens,
    )
}

#[track_caller]
pub fn session(gate: &Gate, endpoint: &str, token: &Token) -> Client {
    let mut client = gate.client(endpoint, token);
    let reply = client.initialize("2025-11-25");
    assert_eq!(reply.status, 200, "{}", reply.text());
    client
}

pub fn list(client: &Client) -> String {
    client.legacy("tools/list", json!({})).text()
}

pub fn status(gate: &Gate, flags: &[&str]) -> String {
    let socket = gate.path("admin/admin.sock");
    let arguments = [&["status", "--socket", socket.to_str().unwrap()], flags].concat();
    String::from_utf8(tollgate(&arguments).stdout).unwrap()
}

pub fn bounds_reached(gate: &Gate) -> Vec<Value> {
    let status: Value = serde_json::from_str(&status(gate, &["--json"])).unwrap();
    status["bounds_reached"].as_array().unwrap().clone()
}

/// Runs `each` for all items at once.
pub fn together<I: Send, T: Send>(
    items: impl IntoIterator<Item = I>,
    each: impl Fn(I) -> T + Sync,
) -> Vec<T> {
    thread::scope(|scope| {
        let running: Vec<_> = items
            .into_iter()
            .map(|item| scope.spawn(|| each(item)))
            .collect();
        running
            .into_iter()
            .map(|thread| thread.join().unwrap())
            .collect()
    })
}

/// Pauses until the sessions count as idle, and so make room at once.
pub fn rest() {
    crate::pause(std::time::Duration::from_secs(1));
}

/// A session that has declared roots, for which a server with `roots: client` starts a process at the first list.
pub fn session_with_roots(gate: &Gate, endpoint: &str, token: &Token) -> Client {
    let mut client = gate.client(endpoint, token);
    let hello = json!({ "protocolVersion": "2025-11-25", "capabilities": { "roots": {} } });
    let reply = client.legacy("initialize", hello);
    assert_eq!(reply.status, 200, "{}", reply.text());
    client.session = reply.header("mcp-session-id").map(String::from);
    client
}
