//! Marks and `after` (docs/src/marks.md).

use daemon_tests_support::{
    piped::Piped,
    program, program_at,
    setups::{
        rules::{code, policy},
        stored::OPENED_MS,
    },
    tollgate_binary,
};
use serde_json::{Value, json};

#[test]
fn all_wraps_of_a_user_share_their_marks() {
    let home = tempfile::tempdir().unwrap();
    let tollgate = || {
        let mut command = program(tollgate_binary());
        command.env("XDG_STATE_HOME", home.path());
        command
    };
    let wrap = |name: &str, tools: Value| {
        let file = home.path().join(name);
        std::fs::write(&file, policy(json!({ "tools": tools })).to_string()).unwrap();
        let server = ["--", tollgate_binary(), "demo", "server", "--stdio"];
        Piped::start(tollgate().args(["wrap", "--policy"]).arg(file).args(server)).initialized()
    };
    let mut inbox = wrap(
        "inbox.json",
        json!({ "list_customers": { "marks": ["untrusted"] } }),
    );
    let mut mail = wrap(
        "mail.json",
        json!({ "echo": { "deny_if": [{ "after": ["untrusted"] }] } }),
    );
    assert_eq!(code(&mail.echo()), None);
    inbox.call("list_customers", &json!({}));
    assert!(code(&mail.echo()).is_some());
    let refused = tollgate()
        .args(["marks", "clear", "--wrap"])
        .output()
        .unwrap();
    assert!(
        !refused.status.success(),
        "an agent's shell has no terminal"
    );
    let line = format!("{} marks clear --wrap", tollgate_binary());
    let cleared = program("script")
        .env("XDG_STATE_HOME", home.path())
        .args(["-qec", &line, "/dev/null"])
        .output()
        .unwrap();
    assert!(cleared.status.success(), "{cleared:?}");
    assert_eq!(code(&mail.echo()), None);
}

#[test]
fn a_wrap_that_reads_a_mark_lengthens_it_also_while_it_does_not_run() {
    let home = tempfile::tempdir().unwrap();
    let inbox = json!({ "tools": { "list_customers": { "marks": ["m"] } } });
    let brief = json!({ "tools": { "echo": { "deny_if": [{ "after": ["m"] }] } } });
    let long = json!({ "marks_last": "8h", "tools": brief["tools"] });
    for (hour, name, keys, tool, expected) in [
        (0, "mail", &long, "echo", None),
        (1, "inbox", &inbox, "list_customers", None),
        (7, "inbox", &inbox, "echo", None),
        (13, "mail", &long, "echo", Some("rule")),
        (23, "mail", &long, "echo", None),
        (24, "mail", &brief, "echo", None),
        (25, "inbox", &inbox, "list_customers", None),
        (27, "mail", &brief, "echo", None),
    ] {
        let file = home.path().join(name);
        std::fs::write(&file, policy(keys.clone()).to_string()).unwrap();
        let mut command = program_at(tollgate_binary(), OPENED_MS + hour * 3_600_000);
        command.env("XDG_STATE_HOME", home.path());
        command.args(["wrap", "--policy"]).arg(file);
        command.args(["--", tollgate_binary(), "demo", "server", "--stdio"]);
        let mut wrap = Piped::start(&mut command).initialized();
        assert_eq!(code(&wrap.call(tool, &json!({}))), expected, "hour {hour}");
        wrap.finish();
    }
}
