//! Running gateways.

use super::{audit, column, err, out, records};
use crate::{bridge::config, commands::ask, control_cluster::four, harness::*, piped::Piped};
use proto::admin::trail::{AuditPage, GetAudit};
use serde_json::{Value, json};
use std::process::Output;

fn asked(gate: &Gate, arguments: &[&str]) -> Output {
    ask(gate, &[&["audit"], arguments].concat())
}

/// The calls of tools, once there are so many.
#[track_caller]
fn calls(gate: &Gate, count: usize) -> Vec<Value> {
    let mut found = Vec::new();
    eventually("all calls are found", || {
        found = records(&asked(gate, &["--tool", "*", "--json"]));
        found.len() >= count
    });
    assert_eq!(found.len(), count);
    found
}

fn page(gate: &Gate, query: &GetAudit) -> Result<AuditPage, daemon::admin::ClientError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime
        .unwrap()
        .block_on(daemon::admin::call(&gate.path("admin/admin.sock"), query))
}

fn one_server(url: &str, tools: &Value, token: &Token) -> String {
    config(&json!({ "s": { "url": url } }), tools, &[token])
}

#[test]
fn a_voter_merges_all_nodes_by_time_pages_through_them_and_names_a_dead_one() {
    let (server, token) = (upstream(), new_token());
    let mut nodes = four(&one_server(&server.url(), &json!({}), &token));
    let order = [2, 0, 3, 1, 1, 2, 0, 3, 2];
    for at in order {
        nodes[at].gate().client("s", &token).call("echo", json!({}));
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
    let names = order.map(|at| ["a", "b", "c", "d"][at]);
    assert_eq!(column(&calls(nodes[1].gate(), 9), "node"), names);

    let mut query = GetAudit {
        tool: Some("echo".into()),
        limit: Some(2),
        ..GetAudit::default()
    };
    let mut paged = Vec::new();
    for _ in 0..5 {
        let page = page(nodes[0].gate(), &query).unwrap();
        paged.extend(page.lines.into_iter().map(|line| line.node.unwrap()));
        query.before = page.older;
    }
    paged.reverse();
    assert_eq!(
        (paged, &query.before),
        (names.map(String::from).to_vec(), &None)
    );
    query.before = Some("page 2".into());
    let refused = page(nodes[0].gate(), &query).unwrap_err().to_string();
    assert!(
        refused.contains("400") && refused.contains("cursor"),
        "{refused}"
    );

    let usage = asked(nodes[0].gate(), &["--by", "grant,tool", "--csv"]);
    assert_eq!(
        out(&usage),
        "grant,tool,calls,denied,amounts\ng0,echo,9,0,\n"
    );
    let alone = asked(nodes[0].gate(), &["--tool", "echo", "--local", "--json"]);
    assert_eq!(column(&records(&alone), "node"), ["a", "a"]);

    nodes[2].kill();
    for (arguments, lines) in [(["--tool", "echo"], 1 + 6), (["--by", "server"], 1 + 1)] {
        let output = asked(nodes[0].gate(), &arguments);
        assert_eq!(
            (output.status.code(), out(&output).lines().count()),
            (Some(1), lines),
            "{output:?}"
        );
        assert!(
            err(&output).contains("the records of c are missing"),
            "{output:?}"
        );
    }
}

#[test]
fn a_follower_sees_each_call_once_while_the_gateway_rotates() {
    let (server, token, dir) = (upstream(), new_token(), tempfile::tempdir().unwrap());
    let path = dir.path().join("trail");
    let sink = format!(
        "audit: {{ sink: {{ file: {{ path: {}, rotate_bytes: 64KiB }} }} }}\n",
        path.display()
    );
    let gate = Gate::start(&(one_server(&server.url(), &json!({}), &token) + &sink));
    let client = gate.client("s", &token);
    let padding = Value::from_iter((0..30).map(|key| (format!("{key:060}"), 0)));
    client.call("t0", padding.clone());
    calls(&gate, 1);
    let socket = gate.path("admin/admin.sock");
    let follower =
        Piped::start(audit(&["--follow", "--json", "--tool", "t*", "--socket"]).arg(socket));
    assert_eq!(follower.receive()["tool"], "t0");
    let names: Vec<_> = (0..80).map(|n| format!("t{n}")).collect();
    for name in &names[1..] {
        client.call(name, padding.clone());
    }
    let followed: Vec<_> = (1..80).map(|_| follower.receive()).collect();
    assert_eq!(column(&followed, "tool"), names[1..]);
    assert!(std::fs::read_dir(&dir).unwrap().count() >= 3);
    assert_eq!(column(&calls(&gate, 80), "tool"), names);
}

#[test]
fn a_gateway_without_a_file_shows_its_newest_records_and_says_how_far_they_reach() {
    let (server, token) = (upstream(), new_token());
    let gate =
        Gate::start(&(one_server(&server.url(), &json!({}), &token) + "audit: { sink: stdout }\n"));
    let client = gate.client("s", &token);
    // Each line has 12 KiB, since a control character takes six bytes.
    let padding = Value::from_iter((0..32).map(|key| (format!("{key}{}", "\u{1}".repeat(62)), 0)));
    for n in 0..400 {
        client.call(&format!("t{n}"), padding.clone());
    }
    eventually("the last call is there", || {
        out(&asked(&gate, &["-n", "1"])).contains("t399")
    });
    let output = asked(&gate, &["--json", "--tool", "t*"]);
    let kept = records(&output);
    assert!((250..390).contains(&kept.len()), "{}", kept.len());
    let newest: Vec<_> = (400 - kept.len()..400).map(|n| format!("t{n}")).collect();
    assert_eq!(column(&kept, "tool"), newest);
    let reach = format!("back to {}", kept[0]["time"].as_str().unwrap());
    assert!(
        err(&output).contains(&reach) && err(&output).contains("audit.sink.file"),
        "{}",
        err(&output)
    );
    assert!(output.status.success());
}

#[test]
fn usage_has_calls_denials_and_named_amounts_and_changes_name_their_operator() {
    let (server, token) = (upstream(), new_token());
    let spend =
        json!({ "counter": "spend", "window": "366d", "max": 10.5, "increment_from": "args.cost" });
    let gate = Gate::start(&one_server(
        &server.url(),
        &json!({ "echo": { "limits": [spend] } }),
        &token,
    ));
    for cost in [2.25, 4.0, 9.0] {
        gate.client("s", &token)
            .call("echo", json!({ "cost": cost }));
    }
    let created = ask(&gate, &["grant", "create", "--id", "ci", "--server", "s=p"]);
    assert!(created.status.success(), "{created:?}");
    calls(&gate, 3);
    assert_eq!(
        out(&asked(&gate, &["--by", "grant,tool"])),
        "GRANT  TOOL  CALLS  DENIED  AMOUNTS\ng0     echo      3       1  spend 6.25\n"
    );
    assert_eq!(
        column(&records(&asked(&gate, &["--denied", "--json"])), "code"),
        ["limit"]
    );
    let mut changes = String::new();
    eventually("the change is recorded", || {
        changes = out(&asked(&gate, &["--changes", "--person", "uid:*"]));
        !changes.is_empty()
    });
    assert!(
        changes.contains("grant.put ci  done") && changes.lines().count() == 2,
        "{changes}"
    );
}

#[test]
fn strangers_text_is_text_in_the_table_in_json_and_in_csv() {
    let (server, token) = (upstream(), new_token());
    let files = one_server(&server.url(), &json!({}), &token)
        .replace(r#""id":"g0""#, r#""id":"g0","label":"=1+1""#);
    let gate = Gate::start(&files);
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    let tools = [
        "a\u{1b}[2J\u{9b}\u{202e}\nb",
        "@SUM(1)",
        " -2;+3",
        "<img onerror=x>",
    ];
    for tool in tools {
        client.legacy_call(tool, json!({}));
    }
    assert_eq!(column(&calls(&gate, 4), "tool"), tools);
    for by in [&[][..], &["--by", "tool"]] {
        for form in [&[][..], &["--json"], &["--csv"]] {
            let text = out(&asked(&gate, &[&["--tool", "*"], by, form].concat()));
            assert_eq!(
                text.lines().count(),
                4 + usize::from(form != ["--json"]),
                "{text}"
            );
            assert!(
                !text.replace('\n', "").contains(proto::printable::is_active),
                "{text:?}"
            );
        }
    }
    let text = out(&asked(&gate, &["--tool", "*", "--csv"]));
    let mut reader = csv::Reader::from_reader(text.as_bytes());
    let rows: Vec<std::collections::HashMap<String, String>> =
        reader.deserialize().map(Result::unwrap).collect();
    assert_eq!(rows[0]["label"], "'=1+1");
    assert_eq!(
        [&rows[1]["tool"], &rows[2]["tool"]],
        ["'@SUM(1)", " '-2;'+3"]
    );
}
