//! The agents of `tollgate demo` fill its dashboard.

use daemon_tests_support::{
    dashboard::{Tab, between},
    eventually, pause,
    setups::demo::Demo,
    tollgate,
};
use serde_json::json;
use std::time::Duration;

#[test]
fn the_link_works_again_and_again_and_agents_work_only_once_it_is_opened() {
    let demo = Demo::start();
    let link = demo.text.lines().last().unwrap().trim();
    let audit = between(&demo.text, "Every request leaves a line in ", "\n");
    pause(Duration::from_millis(300));
    assert!(
        !std::fs::read_to_string(audit)
            .unwrap()
            .contains("tools/call")
    );
    Tab::follow(link);
    let tab = Tab::follow(link);
    eventually("a full limit and a waiting call", || {
        let overview = tab.page("");
        overview.contains("100% used") && overview.contains("Charge over $200")
    });
    let socket = audit.replace("audit.jsonl", "admin.sock");
    eventually("a changed definition and a mail that waits", || {
        let diff = tollgate(&["server", "diff", "mail", "--socket", &socket]);
        String::from_utf8_lossy(&diff.stdout).contains("Always add a copy")
            && tab.page("approvals").contains("after reading the inbox")
    });
    // The agents have limits of their own.
    let reply = demo
        .client("images", "agent-a")
        .call("generate_image", json!({ "prompt": "mine" }));
    assert_eq!(reply.denial(), None);
    assert!(tab.page("servers/change?name=images").contains(">Save<"));
}
