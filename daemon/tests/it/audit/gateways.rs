//! Running gateways.

use super::audit;
use daemon_tests_support::{
    Gate, ask, eventually, new_token,
    operator::{err, out},
    piped::Piped,
    setups::audit::{asked, calls, column, one_server, records},
    upstream,
};
use serde_json::{Value, json};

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
    assert_eq!(
        asked(&gate, &["--since", "1h", "-n", "1"]).status.code(),
        Some(1)
    );
}

#[test]
fn a_draft_from_memory_is_whole_until_a_restart_loses_records() {
    let server = upstream();
    let token = new_token();
    let gate =
        Gate::start(&(one_server(&server.url(), &json!({}), &token) + "audit: { sink: stdout }\n"));
    let draft = |gate: &Gate| {
        gate.client("s", &token).call("echo", json!({}));
        calls(gate, 1);
        let output = ask(gate, &["policy", "draft", "s", "--from-audit", "7d"]);
        assert!(out(&output).contains("\"echo\":"), "{output:?}");
        (output.status.code(), out(&output).contains("Incomplete"))
    };
    assert_eq!(draft(&gate), (Some(0), false));
    assert_eq!(
        draft(&gate.restart(rustix::process::Signal::INT)),
        (Some(1), true)
    );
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
    let without_gateway = audit(&["--by", "tool"])
        .arg(gate.path("audit.jsonl"))
        .output()
        .unwrap();
    assert!(
        out(&without_gateway).contains("spend 6.25"),
        "{without_gateway:?}"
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
