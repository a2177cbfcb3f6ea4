//! Nodes without calls leave their disks alone, and count the next call as exactly as any other.

use crate::{control_cluster::four, harness::*};
use serde_json::json;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    thread::sleep,
    time::{Duration, SystemTime},
};
use test_server::Running;

const MAX: usize = 5;
/// Longer than any pause between the writes that follow a call: its return, and its report.
const QUIET: Duration = Duration::from_secs(4);

fn files(upstream: &Running, token: &Token, window: &str) -> String {
    let limits = json!([{ "counter": "c", "window": window, "max": MAX, "scope": "grant" }]);
    let policy =
        json!({ "version": "1", "default": "allow", "tools": { "echo": { "limits": limits } } });
    let sections = sections(&inline("p", &policy), &[("g", token, "p")]);
    format!("servers:\n  s: {{ url: {} }}\n{sections}", upstream.url())
}

/// The size of each file below a directory, and when it was written.
fn written(dir: &Path) -> BTreeMap<PathBuf, (u64, SystemTime)> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(dir).unwrap().flatten() {
        match entry.metadata() {
            Ok(meta) if meta.is_dir() => all.extend(written(&entry.path())),
            Ok(meta) => all.extend([(entry.path(), (meta.len(), meta.modified().unwrap()))]),
            Err(_) => {}
        }
    }
    all
}

/// Waits until no file below these directories has changed for a while, and returns them.
fn quiet(dirs: &[PathBuf]) -> BTreeMap<PathBuf, (u64, SystemTime)> {
    let all = || -> BTreeMap<_, _> { dirs.iter().flat_map(|dir| written(dir)).collect() };
    for _ in 0..5 {
        let before = all();
        sleep(QUIET);
        if all() == before {
            return before;
        }
    }
    panic!("the files never came to rest: {:#?}", all());
}

/// The denial of each of so many calls, through the gateways in turn.
fn denials(gates: &[&Gate], token: &Token, calls: usize) -> Vec<Option<String>> {
    let call = |gate: &&Gate| {
        let reply = gate.client("s", token).call("echo", json!({}));
        assert_eq!(reply.status, 200, "{}", reply.text());
        reply.denial()
    };
    gates.iter().cycle().take(calls).map(call).collect()
}

#[test]
fn an_idle_node_writes_nothing_and_then_counts_in_the_present_window() {
    const WINDOW_MS: u64 = 3_000;
    let (upstream, token) = (upstream(), new_token());
    let gate = Gate::start(&files(&upstream, &token, "3s"));
    let dirs = [gate.state(), gate.path("")];
    let mut before = quiet(&dirs);
    for _ in 0..2 {
        sleep(Duration::from_millis(
            WINDOW_MS + 50 - daemon::clock::now().unix_ms % WINDOW_MS,
        ));
        let mut wanted = vec![None; MAX];
        wanted.push(Some("limit".to_owned()));
        assert_eq!(denials(&[&gate], &token, MAX + 1), wanted);
        let after = quiet(&dirs);
        assert_ne!(after, before, "the lease is written");
        before = after;
    }
    assert_eq!(upstream.recorder().count("echo"), 2 * MAX);
}

#[test]
fn idle_voters_and_their_lease_client_write_nothing_and_keep_a_limit_across_the_pause() {
    let (upstream, token) = (upstream(), new_token());
    let nodes = four(&files(&upstream, &token, "300d"));
    let gates: Vec<&Gate> = nodes.iter().rev().map(|node| node.gate()).collect();
    let states = nodes.iter().map(|node| node.state.path().to_owned());
    let dirs: Vec<PathBuf> = states
        .chain(gates.iter().map(|gate| gate.path("")))
        .collect();
    quiet(&dirs);
    assert_eq!(denials(&gates, &token, 2), [None, None]);
    quiet(&dirs);
    // A call is denied early if another node returns its quota late, so the rest goes through one.
    let mut wanted = vec![None; MAX - 2];
    wanted.push(Some("limit".to_owned()));
    assert_eq!(denials(&gates[2..3], &token, MAX - 1), wanted);
    assert_eq!(
        denials(&gates, &token, 4),
        vec![Some("limit".to_owned()); 4]
    );
    quiet(&dirs);
    assert_eq!(upstream.recorder().count("echo"), MAX);
}
