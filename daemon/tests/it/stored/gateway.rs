//! The gateway on each fixture, with libfaketime setting its clock into the fixture's windows.

use daemon_tests_support::{
    setups::stored::{FIXTURES, Fixture, OPENED_MS, config},
    *,
};
use serde_json::{Value, json};
use std::{fs, mem::discriminant};

/// Fields of an audit line that differ between two equal calls.
const VARYING: &[&str] = &[
    "time",
    "request",
    "latency_us",
    "decide_us",
    "bytes_in",
    "bytes_out",
];

/// The version of the control plane in every fixture.
const STORED_VERSION: u64 = 11;

/// Starts a gateway, and checks what a data directory and a restored backup have in common.
fn start(fixture: &Fixture, config: &str, version: u64) -> Gate {
    let gate = Gate::start_by(program_at(tollgate_binary(), OPENED_MS), config);
    let shown = |arguments: &[&str]| -> Value {
        serde_json::from_slice(&ask(&gate, arguments).stdout).unwrap()
    };
    eventually("the documents are active", || {
        shown(&["status", "--json"])["control"]["version"] == version
    });
    let control = &shown(&["status", "--json"])["control"];
    assert_eq!(control["unresolved"], json!([]), "{control}");
    assert_eq!(
        [
            &control["servers"],
            &control["policies"],
            &control["grants"]
        ],
        [1, 2, 3]
    );
    for refused in ["rotated away", "revoked", "deleted"] {
        let reply = gate
            .client("s", &fixture.token(refused))
            .call("echo", json!({}));
        assert_eq!(reply.status, 401, "{refused}: {}", reply.text());
    }
    gate
}

#[test]
fn a_gateway_admits_exactly_what_each_data_directory_has_left() {
    Fixture::each(|fixture| {
        let (upstream, dir) = (upstream(), fixture.data_dir());
        let gate = start(
            fixture,
            &config(dir.path(), &upstream.url()),
            STORED_VERSION,
        );
        let denial = |grant, amount: f64| {
            let client = gate.client("s", &fixture.token(grant));
            let mut denial = None;
            // A busy disk can hold up a lease for longer than a call waits; such a call is not charged.
            eventually("the ledger replies", || {
                denial = client.call("echo", json!({ "amount": amount })).denial();
                denial.as_deref() != Some("unreachable")
            });
            denial
        };
        let limit = Some("limit".to_owned());
        assert_eq!(denial("spender", 68.6), limit);
        assert_eq!(denial("spender", 68.5), None);
        assert_eq!(denial("spender", 0.1), limit);
        for _ in 0..7 {
            assert_eq!(denial("caller", 1.0), None);
        }
        assert_eq!(denial("caller", 1.0), limit);
        assert_eq!(upstream.recorder().count("echo"), 8);
    });
}

#[test]
fn each_backup_is_restored_with_its_running_windows_used_up() {
    Fixture::each(|fixture| {
        let (upstream, dir) = (upstream(), tempfile::tempdir().unwrap());
        let config = config(&dir.path().join("data"), &upstream.url());
        let path = dir.path().join("tollgate.yaml");
        fs::write(&path, &config).unwrap();
        let mut restore = program_at(tollgate_binary(), OPENED_MS);
        restore.args(["cluster", "restore"]).arg(fixture.backup());
        let restored = restore.arg("-c").arg(path).output().unwrap();
        assert!(restored.status.success(), "{restored:?}");
        // The restore's stop is one more change.
        let gate = start(fixture, &config, STORED_VERSION + 1);
        operator::done(&gate, &["resume", "all"]);
        for grant in ["spender", "caller"] {
            let client = gate.client("s", &fixture.token(grant));
            eventually("the window is used up", || {
                client
                    .call("echo", json!({ "amount": 1 }))
                    .denial()
                    .as_deref()
                    == Some("limit")
            });
        }
        assert_eq!(upstream.recorder().count("echo"), 0);
    });
}

#[test]
fn a_stored_session_goes_on_and_the_same_calls_are_recorded_as_before() {
    Fixture::each_session(|fixture, id| {
        let (upstream, dir) = (upstream(), fixture.data_dir());
        let gate = start(
            fixture,
            &config(dir.path(), &upstream.url()),
            STORED_VERSION,
        );
        let mut caller = gate.client("s", &fixture.token("caller"));
        caller.session = Some(id);
        eventually("a call of the session is executed", || {
            let reply = caller.legacy_call("echo", json!({}));
            assert_eq!(reply.status, 200, "{}", reply.text());
            upstream.recorder().count("echo") == 1
        });
        let spender = gate.client("s", &fixture.token("spender"));
        let spend = |amount: f64| spender.call("echo", json!({ "amount": amount })).denial();
        eventually("an amount is spent", || spend(31.5).is_none());
        assert_eq!(spend(100.5).as_deref(), Some("limit"));

        for line in fixture.text("audit.jsonl").unwrap().lines() {
            let old: Value = line.parse().unwrap();
            let is_alike = |new: &Value| {
                ["grant", "tool", "decision", "code"]
                    .iter()
                    .all(|key| new[key] == old[key])
            };
            let new = &gate.audit(1, is_alike)[0];
            for (key, value) in old.as_object().unwrap() {
                match VARYING.contains(&key.as_str()) {
                    true => assert_eq!(
                        discriminant(&new[key]),
                        discriminant(value),
                        "{key} of {new}"
                    ),
                    false => assert_eq!(&new[key], value, "{key} of {new}"),
                }
            }
        }
    });
}

#[test]
fn the_approvals_of_wrap_are_read_with_their_answers() {
    let state = format!("{FIXTURES}/approvals-1");
    let output = tollgate(&["approvals", "--closed", "--json", "--state", &state]);
    let listed: Value = serde_json::from_slice(&output.stdout).unwrap();
    let row = |one: &Value| json!([one["state"], one["arguments"], one["answers"][0]["note"]]);
    let rows: Vec<_> = listed["approvals"]
        .as_array()
        .unwrap()
        .iter()
        .map(row)
        .collect();
    let wanted = [
        json!(["expired", r#"{"amount":33}"#, null]),
        json!(["refused", r#"{"amount":22}"#, "too much"]),
        json!(["used", r#"{"amount":11}"#, ""]),
    ];
    assert_eq!(rows, wanted);
}

#[test]
fn the_approvals_of_wrap_are_read_with_their_details() {
    let directory = format!("{FIXTURES}/approvals-2");
    let store = daemon_core::rules::approvals::ApprovalStore::in_directory(directory.into());
    let closed = proto_ledger::approval::Query::List {
        open: false,
        skip: 0,
        most: 9,
    };
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let page = runtime.unwrap().block_on(store.read(closed)).unwrap();
    let rows = page.approvals.iter().map(|approval| {
        let details = &approval.details;
        let has_terms = details.terms.is_some();
        (approval.state.as_str(), has_terms, details.approvers.len())
    });
    assert_eq!(
        Vec::from_iter(rows),
        [("expired", true, 0), ("refused", true, 1)]
    );
}
