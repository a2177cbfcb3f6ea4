//! What aa4567e was the first release to store: rolling limits, ranks, the revocations of files and
//! last tokens. The tests in `releases`, `gateway`, `ledger` and `hook` open the rest.

use daemon_tests_support::{
    operator::done,
    setups::{
        releases::AA4567E,
        rules::code,
        stored::{Home, assert_has},
    },
    *,
};
use loadtest_server::{Eras, Options, Upstream};
use serde_json::json;
use std::fs;

/// The record of a last token is bound to its server's URL, so its port is a fixed one.
const STATEFUL_SERVER: &str = "127.0.0.1:17443";

/// Under both limits of ten, three calls have run and two were refunded.
#[test]
fn fixed_and_rolling_limits_admit_exactly_what_they_have_left() {
    let server = upstream();
    let home = AA4567E.home("limits");
    home.move_server("tollgate.yaml", &server.url());
    let gate = home.serve("tollgate.yaml");
    let client = gate.client("s", &home.token("a"));
    for (tool, arguments, left) in [
        ("day", json!({}), 7),
        ("rolling_day", json!({}), 7),
        ("spend", json!({ "amount": 68.5 }), 1),
        ("keyed", json!({ "key": "k" }), 1),
    ] {
        let mut admitted = 0;
        eventually("the limit is reached", || {
            let denial = client.call(tool, arguments.clone()).denial();
            admitted += usize::from(denial.is_none());
            denial.as_deref() == Some("limit")
        });
        assert_eq!(admitted, left, "{tool}");
    }
    let more = client.call("spend", json!({ "amount": 0.1 }));
    assert_eq!(more.denial().as_deref(), Some("limit"));
}

/// Two of its five calls are more than an hour old. Counters are keyed by the policy's canonical
/// path, which on macOS cannot be in `/tmp`.
#[cfg(target_os = "linux")]
#[test]
fn wrap_counts_the_calls_of_a_rolling_limit_by_their_dates() {
    let home = AA4567E.home("dates");
    let policy = "/tmp/tollgate-dates-aa4567e.yaml";
    setups::stored::place_policy(policy, home.text("policy.yaml").as_bytes());
    let line = format!("wrap --policy {policy} --state state -- sh server.sh");
    let mut wrap = piped::Piped::start(&mut home.command(&line)).initialized();
    for expected in [None, None, Some("limit")] {
        assert_eq!(code(&wrap.call("pay", &json!({}))), expected);
    }
}

fn check_grants(home: &Home, config: &str) {
    let server = upstream();
    home.move_server(config, &server.url());
    let grants = home.path("grants.yaml").display().to_string();
    let moved = home.text(config).replace("grants.yaml", &grants);
    fs::write(home.path(config), moved).unwrap();
    let gate = home.serve(config);
    operator::resume_if_restored(&gate);
    let call = |server, name| {
        gate.client(server, &home.token(name))
            .call("echo", json!({}))
    };

    // Two grants match this person, and only the one with the rank allows the call.
    eventually("the person's call runs", || {
        call("s", "alice");
        server.recorder().count("echo") == 1
    });
    assert_has(call("s", "bob").text(), &["is revoked"]);
    assert_has(call("stateful", "agent").text(), &[nodes::RESTARTED]);

    assert_eq!(call("s", "imported").status, 200);
    fs::create_dir_all(home.path("folder/grants")).unwrap();
    fs::write(
        home.path("folder/grants/agent.yaml"),
        "servers: { s: open }",
    )
    .unwrap();
    let folder = home.path("folder").display().to_string();
    let plan = done(&gate, &["apply", &folder, "--prune", "--dry-run"]);
    assert_has(plan, &["delete grant imported"]);
}

/// All that needs the fixed port is in this one test.
#[test]
fn a_rank_a_files_revocation_a_last_token_and_an_applied_grant_hold_also_after_a_restore() {
    let _server = Upstream::start(Options {
        listen: STATEFUL_SERVER.parse().unwrap(),
        eras: Eras::Legacy,
        ..Options::default()
    })
    .unwrap();
    check_grants(&AA4567E.home("grants"), "tollgate.yaml");

    let home = AA4567E.home("grants");
    let config = home.text("tollgate.yaml");
    let config = config.replace("data_dir: data", "data_dir: restored");
    fs::write(home.path("restored.yaml"), config).unwrap();
    let restored = home.run("cluster restore backup.state -c restored.yaml");
    assert_has(restored, &["ranked"]);
    // These belong to the node, so no backup has them.
    for name in ["issuers", "revocations-of-files.json"] {
        let [from, to] = ["data", "restored"].map(|folder| home.path(folder).join(name));
        fs::rename(from, to).unwrap();
    }
    check_grants(&home, "restored.yaml");
}
