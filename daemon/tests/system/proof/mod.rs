//! The guarantee, on real processes in network namespaces: executed − refunded ≤ max, exactly, whatever is done to them.

mod balanced;
mod budgets;
mod drive;
mod exact;
mod fleet;
mod handover;
mod judge;
mod many;
mod mixed;
mod net;
mod rolling;
mod storms;
mod upgrade;

use daemon_tests_support::{Token, new_token};
use loadtest_server::{Options, Running, Upstream};
use net::Net;
use serde_json::{Value, json};
use std::net::SocketAddr;

/// A policy with one limit on `echo` in windows of this length.
pub fn limited(max: u64, window: &str) -> Value {
    json!({ "version": "1", "default": "allow", "tools": { "echo": {
        "limits": [{ "counter": "calls", "window": window, "rolling": false, "max": max, "scope": "grant" }] } } })
}

/// A recording server in the hub.
pub fn record(net: &Net) -> Running {
    let listen = SocketAddr::new(Net::hub_address(), 0);
    std::thread::scope(|scope| {
        let started = scope.spawn(|| {
            net.enter_hub();
            Upstream::start(Options {
                listen,
                ..Options::default()
            })
            .unwrap()
        });
        started.join().unwrap()
    })
}

/// Grants with tokens: `name-0`, `name-1` …
pub fn grants(name: &str, count: usize) -> Vec<(String, Token)> {
    (0..count)
        .map(|index| (format!("{name}-{index}"), new_token()))
        .collect()
}
