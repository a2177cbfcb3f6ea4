//! `check --live` with a command that runs as a user of its own.

use daemon_tests_support::{operator::out, *};
use serde_json::json;

#[test]
fn a_misspelt_tool_is_found_where_the_servers_are() {
    let (upstream, token) = (upstream(), new_token());
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("tollgate.yaml");
    let checked = |servers: &str| {
        let policy =
            json!({ "version": "1", "default": "allow", "hide": ["ech", "slow*"], "tools": {} });
        let grants = sections(&inline("p", &policy), &[("g", &token, "p")]);
        std::fs::write(&file, format!("servers:\n  s: {servers}\n{grants}")).unwrap();
        let output = tollgate(&["check", "--live", file.to_str().unwrap()]);
        (
            output.status.success(),
            out(&output) + &String::from_utf8_lossy(&output.stderr),
        )
    };
    let command = format!(
        "{{command: {}, args: [upstream, --stdio]}}",
        loadtest_binary().display()
    );
    for server in [format!("{{url: {}}}", upstream.url()), command] {
        let (fine, told) = checked(&server);
        assert!(fine && told.contains("echo"), "{told}");
        assert!(
            told.contains("has a tool `ech`; did you mean `echo`?"),
            "{told}"
        );
        assert!(!told.contains("`slow*`"), "{told}");
    }
    let (fine, told) = checked("{url: http://127.0.0.1:1/mcp}");
    assert!(!fine && told.contains("server s: cannot connect"), "{told}");
}
