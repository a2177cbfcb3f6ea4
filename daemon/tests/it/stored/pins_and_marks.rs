//! The first format of pins, marks and the key of placeholders, in a cluster and in the files of `wrap`.

use daemon_tests_support::{
    piped::Piped,
    setups::stored::{OPENED_MS, config, copy_of},
    *,
};
use serde_json::json;
use std::fs;

#[test]
fn pins_marks_and_the_key_of_placeholders_open_whole() {
    let dir = copy_of("pins-and-marks-1");
    let tollgate = |line: &str| {
        let mut command = program_at(tollgate_binary(), OPENED_MS);
        command
            .current_dir(&dir)
            .env("XDG_STATE_HOME", dir.path().join("home"))
            .args(line.split(' '));
        command
    };
    let run = |line: &str| told(&tollgate(line).output().unwrap());
    let config = config(&dir.path().join("data"), "http://127.0.0.1:1/mcp");
    fs::write(dir.path().join("node.yaml"), &config).unwrap();
    let restored = run("cluster restore backup.state -c node.yaml");
    let gate = Gate::start_by(program_at(tollgate_binary(), OPENED_MS), &config);

    for marks in [told(&ask(&gate, &["marks"])), run("marks --wrap")] {
        assert!(
            marks.contains("untrusted") && marks.contains("/read"),
            "{marks}{restored}"
        );
    }
    let durations = copy_of("marks-last-1");
    let beside_marks = dir.path().join("home/tollgate/wrap/marks-last.json");
    fs::copy(durations.path().join("marks-last.json"), beside_marks).unwrap();
    assert!(run("marks --wrap").contains("2025-03-04T14:00"));
    for diff in [
        told(&ask(&gate, &["server", "diff", "s"])),
        run("server diff --state state"),
    ] {
        assert!(
            diff.contains("First.") && diff.contains("Second."),
            "{diff}"
        );
    }
    let mut wrap = tollgate("wrap --policy policy.yaml --");
    let mut wrap =
        Piped::start(wrap.args([tollgate_binary(), "demo", "server", "--stdio"])).initialized();
    let echo = wrap
        .call("echo", &json!({ "text": "ana@example.com" }))
        .to_string();
    assert!(echo.contains("[masked email 1389]"), "{echo}");
}
