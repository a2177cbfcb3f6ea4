//! The trail is whole, or says what it lacks (docs/src/audit.md#when-records-can-be-lost).

use crate::withdrawn::plain;
use daemon_tests_support::{
    calls::config,
    dashboard::{Tab, encoded, request},
    operator::err,
    played::played,
    setups::audit::{column, records},
    *,
};
use rustix::process::Signal;
use serde_json::{Value, json};

#[test]
fn a_journal_of_the_first_format_yields_its_lines() {
    let dir = tempfile::tempdir().unwrap();
    let config = format!("cluster: {{ data_dir: {:?} }}\n", dir.path().join("data"));
    let mut gate = Gate::start(&config);
    gate.signal(Signal::KILL);
    gate.wait();
    let journal = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/stored/journal-1/journal"
    );
    std::fs::copy(journal, dir.path().join("data/journal")).unwrap();
    let lines = Gate::start(&config).audit(3, |_| true);
    let row = |line: &Value| {
        json!([
            line["event"],
            line["grant"],
            line["tool"],
            line["end"],
            line["action"],
            line["outcome"],
            line["recovered"]
        ])
    };
    assert_eq!(
        Vec::from_iter(lines.iter().map(row)),
        [
            json!(["request", "ci", "deploy", "unknown", null, null, null]),
            json!(["admin", null, null, null, "grant.revoke", "unknown", null]),
            json!(["unclean_end", null, null, null, null, null, 2]),
        ]
    );
}

#[test]
fn a_line_says_how_its_call_ended_and_failures_can_be_found() {
    let server = played(true, |asked| match asked.params["name"].as_str() {
        Some("tool_error") => asked.result(json!({ "content": [], "isError": true })),
        Some("rpc_error") => asked.error(-32000),
        Some("failure") => asked.raw("500 No\r\ncontent-length: 0", ""),
        Some("page") => asked.raw("200 OK\r\ncontent-type: text/html", "<p>Sign in</p>"),
        _ => asked.text("done"),
    });
    let token = new_token();
    let gate = Gate::start(&config(
        &json!({ "s": server.entry() }),
        &json!({}),
        &[&token],
    ));
    let ends = ["ok", "tool_error", "rpc_error", "failure"];
    for (count, tool) in (1..).zip(ends) {
        gate.client("s", &token).call(tool, json!({}));
        gate.audit(count, |line| line["tool"].is_string());
    }
    assert_eq!(
        column(&records(&ask(&gate, &["audit", "--json"])), "result"),
        ends
    );
    assert_eq!(
        column(
            &records(&ask(&gate, &["audit", "--json", "--failed"])),
            "tool"
        ),
        ends[1..]
    );
    let page = Tab::open(&gate).page("activity?show=failed");
    assert!(
        page.contains("tool error") && !page.contains(">allowed<"),
        "{page}"
    );
    gate.client("s", &token).call("page", json!({}));
    assert_eq!(
        gate.audit(1, |line| line["tool"] == "page")[0]["result"],
        "failure"
    );
}

#[test]
fn deleted_files_and_denials_that_were_only_counted_make_an_answer_partial() {
    let (server, token) = (upstream(), new_token());
    let files = config(
        &json!({ "s": { "url": server.url() } }),
        &json!({}),
        &[&token],
    );
    for (sink, tool, said) in [
        ("rotate_bytes: 64KiB, keep: 1", "echo", "were deleted"),
        (
            "keep: 9",
            "delete_account",
            "grant g0 was denied over 600 times",
        ),
    ] {
        let gate = Gate::start(&format!(
            "{files}audit: {{ sink: {{ file: {{ path: audit.jsonl, {sink} }} }} }}\n"
        ));
        let count = || ask(&gate, &["audit", "--by", "grant", "--since", "1h"]);
        assert!(count().status.success());
        eventually(said, || {
            (0..620).for_each(|_| drop(gate.client("s", &token).call(tool, json!({}))));
            let counted = count();
            counted.status.code() == Some(1) && err(&counted).contains(said)
        });
        assert!(
            ask(&gate, &["audit"]).status.success(),
            "the newest records are all there"
        );
    }
}

#[test]
fn a_search_has_every_call_after_logrotate_has_compressed_the_open_file() {
    let (server, token) = (upstream(), new_token());
    let servers = json!({ "s": { "url": server.url() } });
    let gate = Gate::start(&config(&servers, &json!({}), &[&token]));
    let file = gate.path("audit.jsonl");
    for round in 1..=3 {
        gate.client("s", &token).call("echo", json!({}));
        let found = ask(
            &gate,
            &["audit", "--since", "1h", "--tool", "echo", "--json"],
        );
        assert!(found.status.success(), "{}", told(&found));
        assert_eq!(
            String::from_utf8_lossy(&found.stdout).lines().count(),
            round
        );
        let packed = super::files::gzip(&std::fs::read_to_string(&file).unwrap());
        std::fs::write(gate.path(&format!("audit.jsonl-{round}.gz")), packed).unwrap();
        std::fs::remove_file(&file).unwrap();
    }
    gate.client("s", &token).call("echo", json!({}));
    for round in 1..=3 {
        std::fs::remove_file(gate.path(&format!("audit.jsonl-{round}.gz"))).unwrap();
    }
    let found = ask(&gate, &["audit", "--since", "1h", "--json"]);
    assert_eq!(found.status.code(), Some(1), "{}", told(&found));
    assert!(told(&found).contains("were deleted"), "{}", told(&found));
}

#[test]
fn a_search_fails_while_records_wait_for_their_file() {
    let (server, token) = (upstream(), new_token());
    let servers = json!({ "s": { "url": server.url() } });
    let gate = Gate::start(&config(&servers, &json!({}), &[&token]));
    let search = || ask(&gate, &["audit", "--since", "1h", "--by", "tool"]);
    let file = gate.path("audit.jsonl");
    std::fs::rename(&file, gate.path("audit.jsonl.1")).unwrap();
    std::os::unix::fs::symlink(gate.path("missing/file"), &file).unwrap();
    assert_eq!(
        gate.client("s", &token).call("echo", json!({})).denial(),
        None
    );
    eventually("the search says what it lacks", || {
        let found = search();
        found.status.code() == Some(1) && err(&found).contains("not written yet")
    });
    std::fs::remove_file(&file).unwrap();
    eventually("the call is found", || {
        let found = search();
        found.status.success() && told(&found).contains("echo")
    });
}

#[test]
fn refused_operators_and_sign_ins_are_recorded() {
    let (token, wrong) = (new_token(), new_token());
    let (gate, address, _) =
        plain(&json!([{ "name": "vic", "role": "viewer", "token_sha256": token.sha256 }]));
    let reload = |token: &Token| {
        request(
            address,
            "POST /v1/reload",
            &[("Authorization", &format!("Bearer {}", token.text))],
            "",
        )
        .status
    };
    assert_eq!([reload(&token), reload(&wrong)], [403, 401]);
    let origin = format!("http://{address}");
    request(
        address,
        "POST /sign-in",
        &[("Origin", &origin)],
        &encoded(&[("token", &wrong.text)]),
    );
    Tab::sign_in(address, &token);
    let lines = gate.audit(4, |_| true);
    let mut seen = Vec::from_iter(lines.iter().map(|line| {
        json!([
            line["reason"].as_str().or(line["action"].as_str()),
            line["by"]
        ])
        .to_string()
    }));
    seen.sort();
    assert_eq!(
        seen,
        [
            r#"["admin_credentials",null]"#,
            r#"["admin_role","vic"]"#,
            r#"["admin_sign_in",null]"#,
            r#"["dashboard.sign_in","vic"]"#
        ]
    );
    assert!(!json!(lines).to_string().contains(&wrong.text));
}
