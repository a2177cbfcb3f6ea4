//! Watches the files of a node that should write nothing.

use crate::{Gate, Token, inline, pause, sections};
use loadtest_server::Running;
use serde_json::json;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

pub const MAX: usize = 5;
/// Longer than any pause between the writes that follow a call: its return, and its report.
const QUIET: Duration = Duration::from_secs(4);

pub fn files(upstream: &Running, token: &Token, window: &str) -> String {
    let limits = json!([{ "counter": "c", "window": window, "rolling": false, "max": MAX, "scope": "grant" }]);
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
pub fn quiet(dirs: &[PathBuf]) -> BTreeMap<PathBuf, (u64, SystemTime)> {
    let all = || -> BTreeMap<_, _> { dirs.iter().flat_map(|dir| written(dir)).collect() };
    for _ in 0..5 {
        let before = all();
        pause(QUIET);
        if all() == before {
            return before;
        }
    }
    panic!("the files never came to rest: {:#?}", all());
}

/// The denial of each of so many calls, through the gateways in turn.
pub fn denials(gates: &[&Gate], token: &Token, calls: usize) -> Vec<Option<String>> {
    let call = |gate: &&Gate| {
        let reply = gate.client("s", token).call("echo", json!({}));
        assert_eq!(reply.status, 200, "{}", reply.text());
        reply.denial()
    };
    gates.iter().cycle().take(calls).map(call).collect()
}
