//! `wrap` keeps its pins from one start to the next.

use serde_json::json;
use support::{
    piped::Piped,
    program,
    setups::rules::{Changing, code, digest},
    told, tollgate, tollgate_binary,
};

#[test]
fn wrap_keeps_its_pins_from_one_start_to_the_next() {
    let (server, directory) = (Changing::start(false), tempfile::tempdir().unwrap());
    let (file, state) = (
        directory.path().join("policy.json"),
        directory.path().join("state"),
    );
    std::fs::write(&file, support::setups::rules::policy(json!({})).to_string()).unwrap();
    let weather = || {
        let mut command = program(tollgate_binary());
        command.env("XDG_STATE_HOME", directory.path());
        command.args([
            "wrap",
            "--pin",
            "enforce",
            "--upstream",
            server.server.entry()["url"].as_str().unwrap(),
        ]);
        let mut wrap = Piped::start(
            command
                .arg("--policy")
                .arg(&file)
                .arg("--state")
                .arg(&state),
        )
        .initialized();
        let reply = wrap.call("weather", &json!({}));
        drop(wrap.child.stdin.take());
        wrap.finish();
        code(&reply).map(str::to_owned)
    };
    assert_eq!(weather(), None);
    server.describe("Second.");
    assert_eq!(weather().as_deref(), Some("changed"));
    let state = state.to_str().unwrap();
    let diff = told(&tollgate(&["server", "diff", "--state", state]));
    let accept = [
        "server",
        "accept",
        "--state",
        state,
        "--digest",
        digest(&diff),
    ];
    assert!(
        told(&tollgate(&accept)).contains("in a terminal"),
        "an agent's shell has none"
    );
    let line = format!("{} {}", tollgate_binary(), accept.join(" "));
    let accepted = program("script")
        .args(["-qec", &line, "/dev/null"])
        .output()
        .unwrap();
    assert!(accepted.status.success(), "{}", told(&accepted));
    assert_eq!(weather(), None);
}
