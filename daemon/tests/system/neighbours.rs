//! The command of one release with the gateway of another, both real.

use daemon_tests_support::{operator::Operator, *};
use serde_json::{Value, json};
use std::{
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::TempDir;

/// The binary of the last release if `back` is 1, or of the one before it if it is 2.
pub(crate) fn earlier_release(back: usize) -> PathBuf {
    let mut releases = include_str!("../releases.txt").lines().rev();
    previous(releases.nth(back - 1).unwrap())
}

pub(crate) fn previous(release: &str) -> PathBuf {
    let top = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let path = top.join(format!("target/previous/{release}/tollgate"));
    assert!(
        path.exists(),
        "{} is missing: `daemon/tests/previous` builds it",
        path.display()
    );
    path
}

/// Runs every command that all releases have. Then the gateway is killed while it holds a lease, and started again.
fn operate(command: &Path, gateway: &Path, more: impl Fn(&Operator)) {
    let (upstream, state) = (upstream(), TempDir::new().unwrap());
    let config = format!("cluster:\n  data_dir: {}\n", state.path().display());
    let start = || {
        let gate = Gate::start_by(Command::new(gateway), &config);
        let (program, socket) = (command.to_owned(), gate.path("admin/admin.sock"));
        (gate, Operator { program, socket })
    };
    let (gate, operator) = start();
    let status = |token: &Token| gate.client("s", token).call("echo", json!({})).status;
    let first = operator.put_all(&gate, &upstream.url());
    assert_eq!(status(&first), 200);
    let second = operator.token("grant rotate g");
    assert_eq!((status(&first), status(&second)), (401, 200));
    eventually("calls are charged", || {
        status(&second) == 200 && upstream.recorder().count("echo") >= 20
    });
    for (line, part) in [
        ("status", "ready"),
        ("status --view", "spare"),
        ("cluster status", "leads"),
        ("cluster snapshot", "bytes"),
        ("server list", "127.0.0.1"),
        ("policy show p", "month"),
        ("grant list", "spare"),
        ("grant show g", "robot"),
        ("limits show", "grant g"),
        ("limits top", "1000"),
    ] {
        let shown = operator.done(line);
        assert!(shown.contains(part), "{line}: {shown}");
    }
    drop(gate);

    let (gate, operator) = start();
    let client = gate.client("s", &second);
    eventually("the grant is served again", || {
        let reply = client.call("echo", json!({}));
        reply.status == 200 && reply.denial().is_none()
    });
    more(&operator);
    operator.done("limits reset s/p/echo");
    operator.done("grant revoke g");
    assert_eq!(client.call("echo", json!({})).status, 401);
    for line in [
        "grant delete g",
        "grant delete spare",
        "policy delete p",
        "server delete s",
    ] {
        operator.done(line);
    }
    assert_eq!(operator.json("server list")["resources"], json!([]));
}

fn lost(operator: &Operator) -> Value {
    operator.json("limits show")["counters"][0]["lost"].clone()
}

fn credits_only_with_allow_excess(operator: &Operator) {
    let before = lost(operator);
    let (code, ..) = operator.run("limits credit s/p/echo");
    assert_eq!((code, &lost(operator)), (i32::from(before != "0"), &before));
    let credited = operator.json("limits credit s/p/echo --allow-excess");
    assert_eq!(
        (&credited["credited"], &lost(operator)),
        (&before, &json!("0"))
    );
}

#[test]
#[ignore = "run by .ci/long upgrade"]
fn todays_command_operates_the_gateway_of_the_last_release() {
    operate(
        tollgate_binary().as_ref(),
        &earlier_release(1),
        |operator| {
            credits_only_with_allow_excess(operator);
            let labelled = operator.json("grant list --label robot --expiring 91d");
            assert_eq!(labelled["resources"][0]["name"], "g");
        },
    );
}

#[test]
#[ignore = "run by .ci/long upgrade"]
fn the_command_of_the_last_release_operates_todays_gateway() {
    operate(
        &earlier_release(1),
        tollgate_binary().as_ref(),
        credits_only_with_allow_excess,
    );
}

#[test]
#[ignore = "run by .ci/long upgrade"]
fn nodes_of_an_older_release_are_refused_and_named() {
    let (upstream, token) = (upstream(), new_token());
    let policy = json!({ "version": "1", "default": "allow", "tools": {} });
    let sections = sections(&inline("p", &policy), &[("g", &token, "p")]);
    let files = format!(
        "servers: {{ s: {{ url: '{}' }} }}\n{sections}",
        upstream.url()
    );
    let mut nodes = daemon_tests_support::nodes::four_of(&earlier_release(2), &files);
    let mut upgrade = |at: usize| {
        nodes[at].kill();
        nodes[at].program = tollgate_binary().into();
        nodes[at].start();
        Operator::today(nodes[at].gate().path("admin/admin.sock"))
    };
    let first = upgrade(0);
    let says = |part: &str| first.run("status").1.contains(part);
    eventually("an old voter is named", || {
        says("has a release before 0.5.0, so no newer node serves")
    });
    assert_eq!(first.run("status --ready").0, 1);
    upgrade(1);
    upgrade(2);
    eventually("the voters serve", || first.run("status --ready").0 == 0);
    eventually("the lease client is named", || {
        says("has a release before 0.5.0, and is refused")
    });
    let stored = first.token("grant create --id later --server s=p");
    let call = |at: usize| {
        nodes[at]
            .gate()
            .client("s", &stored)
            .call("echo", json!({}))
            .status
    };
    assert_eq!(call(0), 200);
    assert_ne!(call(3), 200);
}
