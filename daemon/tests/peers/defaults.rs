//! The shipped policies and the drafts hold against real peers as those come.

use crate::installed;
use daemon_tests_support::{
    new_token, nodes::four_patient, piped::denial, sections, setups::wrap::Home, tollgate_binary,
    upstream,
};
use loadtest_server::Running;
use serde_json::{Value, json};
use std::fs;

const GENERATE_IMAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../config/policies/generate_image.yaml"
);

/// Makes 45 calls, which must fit into the policy's minute.
fn assert_30_calls_pass(server: &Running, connections: &Value) {
    let outcomes = installed::langchain_calls("generate_image", 45, connections);
    let denied = outcomes
        .iter()
        .filter(|outcome| *outcome == "limit")
        .count();
    let executed = server.recorder().count("generate_image");
    assert_eq!((executed, denied), (30, 15), "{outcomes:?}");
}

#[test]
fn langchain_gets_30_calls_a_minute_from_three_nodes() {
    let server = upstream();
    let token = new_token();
    let policies = format!("  p: {{ file: {GENERATE_IMAGE} }}\n");
    let nodes = four_patient(&format!(
        "servers: {{ s: {{ url: '{}' }} }}\n{}",
        server.url(),
        sections(&policies, &[("g", &token, "p")])
    ));
    let connections = nodes[..3].iter().map(|node| {
        let url = format!("http://{}/mcp/s", node.gate().address);
        let headers = json!({ "Authorization": format!("Bearer {}", token.text) });
        json!({ "transport": "streamable_http", "url": url, "headers": headers })
    });
    assert_30_calls_pass(&server, &connections.collect());
}

#[test]
fn langchain_gets_30_calls_a_minute_under_wrap() {
    let server = upstream();
    let home = Home::with(&json!({}));
    let state = home.path("state");
    let args = [
        "wrap",
        "--policy",
        GENERATE_IMAGE,
        "--state",
        &state,
        "--upstream",
        &server.url(),
    ];
    let env = json!({ "HOME": home.path(""), "XDG_RUNTIME_DIR": home.path("") });
    let connection =
        json!({ "transport": "stdio", "command": tollgate_binary(), "args": args, "env": env });
    assert_30_calls_pass(&server, &json!([connection]));
}

#[test]
fn a_draft_lets_no_tool_behind_a_search_run_until_its_comment_is_followed() {
    let home = Home::with(&json!({}));
    let ran = home.path("ran");
    let [python, script] = installed::fastmcp_searching();
    let server = ["--", &python, &script, &ran];
    let outcomes_under = |policy: &str| {
        fs::write(home.path("policy.json"), policy).unwrap();
        fs::write(&ran, "").unwrap();
        let mut wrap = home.wrap(&server).initialized();
        let denials = ["get_issue", "delete_repo"].map(|name| {
            let response = wrap.call("call_tool", &json!({ "name": name, "arguments": {} }));
            denial(&response).unwrap_or("none").to_owned()
        });
        format!("{denials:?} {}", fs::read_to_string(&ran).unwrap().trim())
    };
    let draft = home.output(&[&["policy", "draft"], &server[..]].concat());
    assert_eq!(outcomes_under(&draft), r#"["rule", "rule"] "#, "{draft}");

    let (head, rest) = draft.split_once("  \"call_tool\": ").unwrap();
    let (_, tail) = rest.split_once('\n').unwrap();
    let (_, comment) = head.rsplit_once("To allow it").unwrap();
    let quoted: Vec<_> = comment.split('`').collect();
    let entry = quoted[3].replace("NAME", "get_issue");
    let followed = format!("{head}  \"call_tool\": {}\n  {entry}\n{tail}", quoted[1]);
    assert_eq!(
        outcomes_under(&followed),
        r#"["none", "default"] get_issue"#,
        "{followed}"
    );
}
