//! `wrap` keeps its pins from one start to the next.

use daemon_tests_support::{
    eventually,
    piped::Piped,
    program,
    setups::rules::{Changing, code, digest, policy},
    told, tollgate, tollgate_binary,
};
use serde_json::json;
use std::{path::Path, sync::atomic::Ordering::Relaxed};

/// Its state directory is `state` in `home`.
fn start_wrap(server: &Changing, home: &Path) -> Piped {
    let file = home.join("policy.json");
    std::fs::write(&file, policy(json!({})).to_string()).unwrap();
    let mut command = program(tollgate_binary());
    command
        .env("XDG_STATE_HOME", home)
        .args(["wrap", "--pin", "enforce", "--upstream"])
        .arg(server.server.entry()["url"].as_str().unwrap())
        .arg("--policy")
        .arg(&file)
        .arg("--state")
        .arg(home.join("state"));
    Piped::start(&mut command)
}

#[test]
fn wrap_keeps_its_pins_from_one_start_to_the_next() {
    let (server, directory) = (Changing::start(false), tempfile::tempdir().unwrap());
    let state = directory.path().join("state");
    let weather = || {
        let mut wrap = start_wrap(&server, directory.path()).initialized();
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

#[test]
fn wrap_reports_a_change_whose_write_outlasts_its_client() {
    end_while_pins_are_locked(&["Second."]);
}

#[test]
fn wrap_stores_a_change_that_waits_for_an_earlier_write() {
    end_while_pins_are_locked(&["Second.", "Third."]);
}

/// Lists a tool with each description, and checks that the last one is stored and reported.
fn end_while_pins_are_locked(descriptions: &[&str]) {
    let server = Changing::start(false);
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();
    let mut wrap = start_wrap(&server, home).initialized();
    wrap.request("tools/list", &json!({}));
    wrap.finish();
    let files = std::fs::read_dir(home.join("state/pins")).unwrap();
    let lock = files
        .map(|file| file.unwrap().path())
        .find(|path| path.extension().is_some_and(|ending| ending == "lock"))
        .unwrap();
    let lock = std::fs::File::open(lock).unwrap();
    lock.lock().unwrap();

    let mut wrap = start_wrap(&server, home).initialized();
    for description in descriptions {
        server.describe(description);
        wrap.request("tools/list", &json!({}));
    }
    drop(wrap.child.stdin.take());
    eventually("the end of both sessions", || {
        server.server.ended.load(Relaxed) == 2
    });
    drop(lock);
    let (_, stderr) = wrap.finish();
    assert!(stderr.contains("tollgate server diff"), "{stderr}");

    let state = home.join("state");
    let diff = told(&tollgate(&[
        "server",
        "diff",
        "--state",
        state.to_str().unwrap(),
    ]));
    assert!(diff.contains(descriptions.last().unwrap()), "{diff}");
}

#[test]
fn wrap_denies_calls_until_their_first_pins_are_stored() {
    let server = Changing::start(false);
    let directory = tempfile::tempdir().unwrap();
    let home = directory.path();
    // Unlike a missing permission, a link to nowhere also keeps root from writing.
    std::fs::create_dir(home.join("state")).unwrap();
    std::os::unix::fs::symlink(home.join("gone"), home.join("state/pins")).unwrap();

    let mut wrap = start_wrap(&server, home).initialized();
    assert_eq!(code(&wrap.call("weather", &json!({}))), Some("unreachable"));
    std::fs::create_dir(home.join("gone")).unwrap();
    eventually("a call that passes", || {
        code(&wrap.call("weather", &json!({}))).is_none()
    });
    wrap.child.kill().unwrap();
    let (_, stderr) = wrap.finish();
    assert!(stderr.contains("pins cannot be stored"), "{stderr}");

    server.describe("Second.");
    let mut wrap = start_wrap(&server, home).initialized();
    assert_eq!(code(&wrap.call("weather", &json!({}))), Some("changed"));
}
