//! `wrap` prints a long reply with which its command has ended.

use daemon_tests_support::{
    program,
    setups::rules::{is_whole, masks, policy, response},
    tollgate_binary,
};
use serde_json::json;

#[test]
fn wrap_prints_the_reply_with_which_its_command_has_ended() {
    let home = tempfile::tempdir().unwrap();
    let call =
        json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": { "name": "t" } });
    for (name, content) in [
        ("policy.json", policy(masks())),
        ("call", call),
        ("reply", response(&1.into(), 400_000)),
    ] {
        std::fs::write(home.path().join(name), format!("{content}\n")).unwrap();
    }
    let output = program(tollgate_binary())
        .args([
            "wrap",
            "-c",
            "policy.json",
            "--",
            "sh",
            "-c",
            "read call; cat reply",
        ])
        .current_dir(&home)
        .env("XDG_STATE_HOME", home.path())
        .stdin(std::fs::File::open(home.path().join("call")).unwrap())
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(is_whole(&printed), "{printed:.300}");
}
