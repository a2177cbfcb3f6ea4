//! Commands that are Python scripts, called without a gateway.

use crate::{clock, tollgate_binary};
use bytes::Bytes;
use daemon_base::{
    metrics::Metrics,
    view::{Rlimits, RunAs, StdioTarget},
};
use daemon_core::servers::{
    spawner::Spawner,
    upstream::{
        Call, Error, ExpectedReply, Reply,
        stdio::{Pool, Process},
    },
};
use proto_ledger::id::ServerName;
use serde_json::{Value, json};
use std::{sync::LazyLock, time::Duration};

/// What every script has: `out`, `note` and `reply` send; the script defines `handle(message)`.
const PRELUDE: &str = r#"
import json, os, signal, subprocess, sys, threading, time
try:
    with open("/proc/self/comm", "w") as name: name.write("ready")
except PermissionError: pass
def raw(text):
    sys.stdout.write(text); sys.stdout.flush()
def out(message):
    raw(json.dumps(message) + "\n")
def note(method, **params):
    out({"jsonrpc": "2.0", "method": method, "params": params})
def progress(token, n):
    note("notifications/progress", progressToken=token, progress=n)
def ask(id, method):
    out({"jsonrpc": "2.0", "id": id, "method": method})
def reply(message, result):
    out({"jsonrpc": "2.0", "id": message["id"], "result": {"it": result}})
seen = []
def main():
    for line in sys.stdin:
        message = json.loads(line)
        seen.append(message)
        if message.get("method") == "seen":
            reply(message, seen)
        elif message.get("method") == "echo":
            reply(message, message.get("params"))
        else:
            handle(message)
def handle(message):
    pass
"#;

pub fn target(script: &str) -> StdioTarget {
    StdioTarget {
        command: vec![
            "python3".into(),
            "-c".into(),
            format!("{PRELUDE}\n{script}\nmain()\n"),
        ],
        env: Vec::new(),
        dir: None,
        processes_max: 4,
        run_as: RunAs::Gateway,
        rlimits: Rlimits::default(),
    }
}

pub fn pool() -> Pool {
    static SPAWNER: LazyLock<Spawner> =
        LazyLock::new(|| Spawner::start(tollgate_binary().as_ref()).unwrap());
    Pool::new(Metrics::new(), SPAWNER.clone())
}

pub fn name() -> ServerName {
    ServerName::new("s")
}

/// A request that is given up after `ms`.
pub fn request(id: Value, method: &str, params: Value, ms: u64) -> Call {
    let message = json!({"jsonrpc": "2.0", "id": id, "method": method, "params": params});
    Call {
        body: message.to_string().into(),
        expects: Some(ExpectedReply {
            id: id.to_string().into(),
            progress_token: params["_meta"]
                .get("progressToken")
                .map(|token| token.to_string().into()),
            is_initialize: method == "initialize",
            is_list: method == "tools/list",
        }),
        headers: Default::default(),
        deadline: Some(clock::instant() + Duration::from_millis(ms)),
        timeout: Duration::from_millis(ms),
        latest: clock::instant() + Duration::from_millis(10 * ms),
    }
}

pub async fn call(process: &Process, id: u64, method: &str) -> Result<Reply, Error> {
    process
        .channel
        .post(request(json!(id), method, json!({}), 10_000))
        .await
}

/// The result of a call that brings nothing but its reply (as one event where the machine is slow).
pub async fn result(process: &Process, id: u64, method: &str) -> Value {
    let mut response = call(process, id, method).await.unwrap();
    let message = next(&mut response).await.unwrap().unwrap();
    message["result"]["it"].clone()
}

async fn chunk(response: &mut Reply) -> Option<Result<Bytes, Error>> {
    std::future::poll_fn(|cx| response.body.poll_data(cx)).await
}

/// The next message of a body, whole or in events.
pub async fn next(response: &mut Reply) -> Option<Result<Value, Error>> {
    loop {
        let chunk = match chunk(response).await? {
            Ok(chunk) => chunk,
            Err(error) => return Some(Err(error)),
        };
        let text = std::str::from_utf8(&chunk).unwrap();
        if text.starts_with(':') {
            continue;
        }
        let data = text
            .strip_prefix("event: message\ndata: ")
            .and_then(|rest| rest.strip_suffix("\n\n"))
            .unwrap_or(text);
        return Some(Ok(serde_json::from_str(data).unwrap()));
    }
}
