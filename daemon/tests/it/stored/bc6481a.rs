//! What bc6481a was the first release to store: people's claims, exceptions, assertions, the
//! provider's tokens, usage in backups, and entries of policies that add up.

use super::hook::laptop_with;
use daemon_tests_support::{
    operator::Operator,
    setups::{
        hooks::{CLAUDE_SETTINGS, Verdict},
        protect::{SHOP, demo_entry},
        rules::code,
        stored::{Home, assert_has},
    },
    *,
};
use serde_json::json;
use std::fs;

const PEOPLE: &str = "people-bc6481a";

/// The token of `wiki` is sealed for its URL, so only the other two servers move.
fn serve(home: &Home, server: &str) -> (Gate, Operator) {
    let config = home.text("tollgate.yaml");
    let config = config.replacen("http://127.0.0.1:17440/mcp", server, 2);
    fs::write(home.path("tollgate.yaml"), config).unwrap();
    let gate = home.serve("tollgate.yaml");
    let operator = Operator::today(gate.path("admin/admin.sock"));
    eventually("the people and their grants are known", || {
        operator.run("auth people alice").1.contains("staff")
    });
    (gate, operator)
}

fn admitted_until_limit(home: &Home, gate: &Gate, name: &str, tool: &str) -> usize {
    let client = gate.client("s", &home.token(name));
    let mut admitted = 0;
    eventually("the limit is reached", || {
        let reply = client.call(tool, json!({}));
        admitted += usize::from(reply.status == 200 && reply.denial().is_none());
        reply.denial().as_deref() == Some("limit")
    });
    admitted
}

/// Checks what the data directory and the restored backup have in common.
fn check_people(home: &Home, gate: &Gate, operator: &Operator) {
    assert_eq!(
        operator.json("usage --from today")["total"],
        json!({ "calls": 49, "denied": 1, "failed": 0, "cost": "8" })
    );
    // Each person has 3, of which bob has spent 1 and carol 2. An exception gives alice 7. She has
    // spent 2 before it, and under it the third of her own and 2 more.
    for (name, left) in [("alice", 2), ("bob", 2), ("carol", 1)] {
        assert_eq!(
            admitted_until_limit(home, gate, name, "echo"),
            left,
            "{name}"
        );
    }
    let wipe = |name| gate.client("s", &home.token(name)).call("wipe", json!({}));
    assert_eq!(wipe("bob").denial().as_deref(), Some("hidden"));
    let lifted = wipe("alice");
    assert_eq!((lifted.status, lifted.denial()), (200, None));
    // Only her stored claims say that she is in this group.
    operator
        .done("grant create --id designers --who groups=design --server tickets=no-wipe --rank 1");
    let callers = operator.done("auth who-can tickets");
    let row = callers.lines().find(|row| row.starts_with("person  alice"));
    assert_has(row.unwrap(), &["designers"]);
}

#[test]
fn a_data_directory_keeps_people_an_exceptions_spending_and_both_kinds_of_window() {
    let home = Home::of(PEOPLE);
    let server = upstream();
    let (gate, operator) = serve(&home, &server.url());
    assert_has(operator.done("auth sign-ins"), &["alice", "bob", "claude"]);
    assert_has(
        operator.done("server connections wiki"),
        &["alice", "connected"],
    );
    check_people(&home, &gate, &operator);
    for (tool, left) in [("read", 2), ("write", 1)] {
        assert_eq!(admitted_until_limit(&home, &gate, "hourly", tool), left);
    }
}

#[test]
fn a_backup_keeps_people_their_usage_and_an_exceptions_spending() {
    let home = Home::of(PEOPLE);
    let server = upstream();
    fs::remove_dir_all(home.path("data")).unwrap();
    assert_has(
        home.run("cluster restore backup.state -c tollgate.yaml"),
        &["launch"],
    );
    let (gate, operator) = serve(&home, &server.url());
    operator.done("resume all");
    operator.done("limits reset --all");
    check_people(&home, &gate, &operator);
}

#[test]
fn a_laptop_keeps_its_hook_its_exception_and_an_empty_entry_that_excepts_nothing() {
    let laptop = laptop_with(&Home::of("protect-bc6481a"));
    let call = laptop.claude_call("home/shop", ("plugin", "plugin:shop:till"), "delete_order");
    assert_eq!(call.with("tool_use_id", "2").before(), Verdict::Runs);
    laptop.protect("--yes").unwrap();
    // In the files of earlier releases, that entry would have been made an exception to `list_*`.
    let mut wrap = laptop.start("home/shop").initialized();
    assert_eq!(code(&wrap.call("echo", &json!({}))), None);
    assert_eq!(
        code(&wrap.call("list_customers", &json!({}))),
        Some("approval")
    );
    wrap.finish();

    laptop.protect("--undo --yes --all").unwrap();
    assert_eq!(laptop.read(CLAUDE_SETTINGS), "{ \"model\": \"m\" }\n");
    assert_eq!(laptop.json(SHOP)["mcpServers"]["demo"], demo_entry());
}
