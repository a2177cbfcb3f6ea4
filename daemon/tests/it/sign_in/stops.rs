//! Stops of grants that are for people.

use daemon_tests_support::{
    issuer::Issuer,
    operator::done,
    setups::sign_in::{client, config, start},
    upstream,
};
use serde_json::json;

#[test]
fn a_stopped_grant_covers_all_its_people_and_leaves_them_their_other_grants() {
    let (server, issuer) = (upstream(), Issuer::start());
    let grants = json!([
        { "id": "staff", "who": "everyone", "servers": { "s": "open" } },
        { "id": "staff2", "who": "everyone", "servers": { "t": "open" } },
    ]);
    let gate = start(&config(&server, &issuer.auth(), &grants));
    let tokens = ["alice", "bob"].map(|sub| issuer.token(json!({ "sub": sub })));
    let stopped = |path: &str, tool: &str| {
        tokens.each_ref().map(|token| {
            let reply = client(&gate, path, token).call(tool, json!({}));
            assert_eq!(reply.status, 200, "{}", reply.text());
            reply.denial().as_deref() == Some("stopped")
        })
    };
    assert_eq!(stopped("/mcp/s", "echo"), [false; 2]);
    done(&gate, &["stop", "grant", "staff", "--reason", "Drill"]);
    assert_eq!(stopped("/mcp/s", "echo"), [true; 2]);
    assert_eq!(stopped("/mcp", "s_echo"), [true; 2]);
    assert_eq!(stopped("/mcp", "t_echo"), [false; 2]);
    done(&gate, &["resume", "grant", "staff"]);

    let copy = format!(
        "staff/{}",
        daemon_core::auth::identity::person_key(&issuer.url, "alice")
    );
    done(&gate, &["stop", "grant", &copy, "--reason", "Drill"]);
    assert_eq!(stopped("/mcp/s", "echo"), [true, false]);
}
