//! Marks and `after` (docs/src/marks.md).

use serde_json::{Value, json};
use support::{piped::Piped, program, setups::rules::code, tollgate_binary};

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
        std::fs::write(
            &file,
            support::setups::rules::policy(json!({ "tools": tools })).to_string(),
        )
        .unwrap();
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
