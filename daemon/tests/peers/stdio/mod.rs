//! Real children: Python scripts of a few lines, each the server that its test needs.

mod life;
mod memory;
mod streams;

use daemon_base::bounds::Bounds;
use daemon_core::servers::upstream::{
    Call, Reply,
    stdio::{Pool, Process},
};
use daemon_tests_support::setups::stdio::{name, next, request, target};
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};

/// Returns when Python runs the script: on a busy machine its start outlasts the time in which a reply comes whole.
async fn start(pool: &Pool, script: &str) -> Arc<Process> {
    let started = pool
        .start(&name(), &target(script), &Bounds::default())
        .await;
    let process = started.unwrap();
    let name = format!("/proc/{}/comm", process.pid());
    patiently(async {
        while std::fs::read_to_string(&name).is_ok_and(|name| name != "ready\n") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    process
}

fn notification(method: &str, params: Value) -> Call {
    let message = json!({"jsonrpc": "2.0", "method": method, "params": params});
    Call {
        body: message.to_string().into(),
        expects: None,
        ..request(json!(0), method, json!({}), 10_000)
    }
}

fn is_stream(response: &Reply) -> bool {
    response.headers.named("content-type") == Some("text/event-stream")
}

/// All messages up to the proper end.
async fn all(mut response: Reply) -> Vec<Value> {
    let mut messages = Vec::new();
    while let Some(message) = next(&mut response).await {
        messages.push(message.unwrap());
    }
    messages
}

const HUNG_AFTER: Duration = Duration::from_secs(60);

async fn patiently<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(HUNG_AFTER, what)
        .await
        .expect("it does not hang")
}

/// Waits until something is so.
async fn until(mut so: impl FnMut() -> bool) {
    patiently(async {
        while !so() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}
