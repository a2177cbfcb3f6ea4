//! What operators and load balancers learn of a node in trouble (docs/src/cluster.md), and the
//! backups that bring one back.

use daemon_tests_support::{
    calls::{allow, config},
    nodes::{Node, four_patient},
    setups::{import::assert_says, rules::done},
    *,
};
use rustix::process::Signal;
use serde_json::json;
use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

fn files(url: &str, token: &Token) -> String {
    config(&json!({ "s": { "url": url } }), &json!({}), &[token])
}

fn get(gate: &Gate, path: &str) -> Reply {
    send(
        gate.address,
        format!("GET {path} HTTP/1.1\r\nHost: {}\r\n\r\n", gate.address),
    )
}

fn digest(gate: &Gate) -> Option<String> {
    let metrics = gate.metrics();
    let line = metrics
        .lines()
        .find_map(|line| line.strip_prefix("tollgate_files_digest "));
    line.map(String::from)
}

#[test]
fn every_voter_names_the_node_whose_files_differ_or_whose_reload_has_failed() {
    let server = upstream();
    let token = new_token();
    let nodes = four_patient(&files(&server.url(), &token));
    let strict = || ask(nodes[0].gate(), &["cluster", "status", "--strict"]);
    eventually("all agree", || strict().status.success());
    eventually("their metrics agree", || {
        digest(nodes[0].gate()).is_some() && digest(nodes[0].gate()) == digest(nodes[3].gate())
    });

    let edit = |node: &Node, old: &str, new: &str| {
        let path = node.gate().path("tollgate.yaml");
        let text = fs::read_to_string(&path).unwrap();
        assert_says(&text, old);
        fs::write(path, text.replace(old, new)).unwrap();
        ask(node.gate(), &["reload"]);
    };
    edit(&nodes[3], &token.sha256, &new_token().sha256);
    edit(&nodes[1], "cluster:", "clutser: {}\ncluster:");
    let shown = strict();
    assert_eq!(shown.status.code(), Some(1));
    assert_says(&told(&shown), "has one form on a, b, c, and another on d");
    assert_says(&told(&shown), "IN TROUBLE: b: its last reload has failed");
    done(nodes[0].gate(), "cluster status");
    eventually("the metric differs", || {
        digest(nodes[0].gate()) != digest(nodes[3].gate())
    });
}

/// Each process orders a grant's servers and tokens in its own way.
#[test]
fn equal_files_have_one_digest_in_all_processes_and_another_hold_max_differs() {
    let names = ["s", "t", "u", "v", "w", "x"];
    let for_each = |value: serde_json::Value| -> serde_json::Value {
        names.iter().map(|name| (*name, value.clone())).collect()
    };
    let grants = json!([
        {
            "id": "g", "token_sha256": [new_token().sha256, new_token().sha256],
            "servers": for_each(json!("p")), "hold_max": "20s",
        },
        { "id": "of-set", "token_sha256": new_token().sha256, "access": "all" },
    ]);
    let nodes = four_patient(&format!(
        "servers: {}\npolicies:\n{}\naccess: {{ all: {{ servers: {{ '*': p }} }} }}\ngrants: {grants}\n",
        for_each(json!({ "url": "http://127.0.0.1:1/mcp" })),
        allow()
    ));
    let digests = || {
        let mut all = std::collections::BTreeSet::new();
        for node in &nodes {
            eventually("it has a digest", || {
                digest(node.gate()).is_some_and(|digest| digest != "0")
            });
            all.insert(digest(node.gate()));
        }
        all.len()
    };
    assert_eq!(digests(), 1);

    let path = nodes[3].gate().path("tollgate.yaml");
    let text = fs::read_to_string(&path).unwrap();
    fs::write(path, text.replace("20s", "30s")).unwrap();
    done(nodes[3].gate(), "reload");
    eventually("the difference is named", || {
        told(&ask(nodes[0].gate(), &["cluster", "status"]))
            .contains("grant g has one form on a, b, c, and another on d")
    });
}

#[test]
fn no_node_goes_back_to_a_session_that_another_has_renewed() {
    // While this is set, the first session is as good as lost, like that of a replica that is cut off.
    let is_cut_off = Arc::new(AtomicBool::new(false));
    let is_lost = is_cut_off.clone();
    let server = played::played(false, move |asked| match asked.session {
        Some(0) if is_lost.load(Relaxed) => asked.raw("404 Not Found", ""),
        session => asked.text(format!("in {session:?}")),
    });
    let token = new_token();
    let url = server.entry()["url"]
        .as_str()
        .unwrap()
        .replace("127.0.0.1", "localhost");
    let mut nodes = four_patient(&config(
        &json!({ "s": { "url": url } }),
        &json!({}),
        &[&token],
    ));
    let mut session = nodes[0].gate().client("s", &token);
    assert_eq!(session.initialize("2025-11-25").status, 200);
    let call_at = |node: &Node| {
        nodes::at(node, &session)
            .legacy_call("run", json!({}))
            .text()
    };
    assert_says(&call_at(&nodes[1]), "in Some(0)");

    is_cut_off.store(true, Relaxed);
    assert_says(&call_at(&nodes[0]), nodes::RESTARTED);
    is_cut_off.store(false, Relaxed);
    for node in &nodes {
        eventually("it uses the new session", || {
            call_at(node).contains("in Some(1)")
        });
    }
    nodes[1].kill();
    nodes[1].start();
    eventually("it has the ledger again", || {
        get(nodes[1].gate(), "/readyz/ledger").status == 200
    });
    assert_says(&call_at(&nodes[1]), "in Some(1)");
}

#[test]
fn a_stop_is_confirmed_by_nodes_that_have_stored_it_or_were_shut_down() {
    let server = upstream();
    let mut nodes = four_patient(&files(&server.url(), &new_token()));
    let stop = |nodes: &[Node]| ask(nodes[0].gate(), &["stop", "all", "--reason", "Drill"]);

    // No file can take the place of a directory that has something in it.
    let copy = nodes[3].state.path().join("data/stops.json");
    fs::create_dir_all(copy.join("obstacle")).unwrap();
    let unstored = stop(&nodes);
    assert_eq!(unstored.status.code(), Some(1));
    assert_says(&told(&unstored), "cannot store it");
    fs::remove_dir_all(&copy).unwrap();
    eventually("it is written after all", || copy.is_file());

    let mut ended = nodes[3].gate.take().unwrap();
    ended.signal(Signal::INT);
    assert_eq!(ended.wait(), Some(0));
    let excused = stop(&nodes);
    assert!(excused.status.success(), "{excused:?}");
    assert_says(&told(&excused), "d was shut down");

    nodes[3].start();
    eventually("it has taken that back", || {
        nodes[3].gate().signal(Signal::STOP);
        let has_failed = !stop(&nodes).status.success();
        nodes[3].gate().signal(Signal::CONT);
        has_failed
    });
}

#[test]
fn only_the_second_check_fails_without_the_ledger() {
    let mut nodes = four_patient(&files(&upstream().url(), &new_token()));
    eventually("it has the ledger", || {
        get(nodes[3].gate(), "/readyz/ledger").status == 200
    });
    nodes[0].kill();
    nodes[1].kill();
    eventually("it has lost it", || {
        get(nodes[3].gate(), "/readyz/ledger").status == 503
    });
    assert_eq!(get(nodes[3].gate(), "/readyz").status, 200);
}

#[test]
fn a_streamed_backup_restores_a_gateway_that_serves_nobody_until_it_is_resumed() {
    let server = upstream();
    let token = new_token();
    let gate = Gate::start(&files(&server.url(), &token));
    let streamed = ask(&gate, &["cluster", "snapshot", "-"]);
    assert!(streamed.status.success(), "{streamed:?}");
    let own = gate.path("streamed.snapshot");
    fs::write(&own, streamed.stdout).unwrap();
    let oldest = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/stored/rules-1/backup.state"
    );

    for backup in [own.to_str().unwrap(), oldest] {
        let mut node = Node::new("a", "voter", None, &[], &files(&server.url(), &token));
        node.offline(&["cluster", "restore", backup]);
        node.start();
        assert_eq!(node.call("s", &token).denial().as_deref(), Some("stopped"));
        eventually("it is resumed", || {
            // The exit code is 1 here, because the backup's own node has not confirmed.
            ask(node.gate(), &["resume", "all"]);
            node.call("s", &token).denial().is_none()
        });
    }
}

#[test]
fn scheduled_backups_keep_the_newest_and_a_restart_makes_none() {
    let _simulation = Simulation::start();
    let dir = tempfile::tempdir().unwrap();
    let schedule = format!(
        "cluster: {{ backups: {{ dir: {}, every: 1m, keep: 2 }} }}\n",
        dir.path().display()
    );
    let names = || {
        let files = fs::read_dir(dir.path())
            .unwrap()
            .map(|entry| entry.unwrap().file_name());
        std::collections::BTreeSet::from_iter(
            files.filter(|name| name.to_string_lossy().ends_with(".snapshot")),
        )
    };
    let gate = Gate::start(&schedule);
    eventually("the first is made", || names().len() == 1);
    let first = names();
    let gate = gate.restart(Signal::INT);
    eventually("it has looked", || {
        gate.metrics().contains("tollgate_backup_last_success 1")
    });
    assert_eq!(names(), first);
    pause(Duration::from_secs(125));
    eventually("the first has made room", || {
        names().len() == 2 && names().is_disjoint(&first)
    });
}

#[test]
fn no_gauge_is_about_what_is_not_configured_and_no_stream_counts_as_a_call() {
    let (server, token) = (upstream(), new_token());
    let url = json!({ "url": server.url() });
    let gate = Gate::start(&config(
        &json!({ "s": url, "t": url }),
        &json!({}),
        &[&token],
    ));
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    gate.client("t", &token).call("echo", json!({}));
    let has = |line: &str| gate.metrics().lines().any(|own| own.starts_with(line));
    let count = || {
        let metrics = gate.metrics();
        let mut lines = metrics.lines();
        lines
            .find(|own| own.starts_with("tollgate_request_seconds_count{server=\"s\"}"))
            .map(str::to_owned)
    };
    gate.audit(2, |line| line["server"] == "s");
    let before = count();
    let mut stream = std::io::BufReader::new(open(gate.address));
    std::io::Write::write_all(stream.get_mut(), &client.bytes("GET", &[], b"")).unwrap();
    assert_eq!(read_head(&mut stream).unwrap().status, 200);
    assert!(has("tollgate_in_flight{server=\"s\"} 0"));
    drop(stream);
    gate.audit(1, |line| line["verb"] == "GET");
    assert_eq!(count(), before);

    assert!(has("tollgate_in_flight{server=\"t\"}"));
    gate.rewrite(&files(&server.url(), &token));
    done(&gate, "reload");
    for absent in [
        "tollgate_in_flight{server=\"t\"}",
        "tollgate_backup_last",
        "tollgate_certificate",
    ] {
        assert!(!has(absent), "{absent}");
    }
    let mut merged = gate.client("s", &token);
    merged.path = "/mcp".into();
    merged.initialize("2025-11-25");
    assert!(has("tollgate_in_flight{server=\"*\"}"));
}

#[test]
fn only_a_trusted_proxy_names_the_client() {
    let server = upstream();
    let token = new_token();
    for (trusted, source) in [("127.0.0.0/8", "203.0.113.9"), ("10.0.0.1", "127.0.0.1")] {
        let listeners =
            format!("listeners: [{{ address: '127.0.0.1:0', trusted_proxies: [{trusted}] }}]\n");
        let gate = Gate::before(&server, &allow(), &[("g", &token, "p")], &listeners);
        let ping = br#"{"jsonrpc":"2.0","id":1,"method":"ping"}"#;
        let forwarded = [("X-Forwarded-For", "198.51.100.1, 203.0.113.9")];
        gate.client("s", &token).request("POST", &forwarded, ping);
        assert_eq!(
            gate.audit(1, |line| line["method"] == "ping")[0]["source"],
            source
        );
    }
}
