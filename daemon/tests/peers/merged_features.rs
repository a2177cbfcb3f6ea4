//! Resources of commands at `/mcp`, and skills on every way.

use crate::installed::{fastmcp_skills, output};
use daemon_tests_support::{
    Gate, REAL_PATIENCE,
    calls::{askable, command},
    free_port, new_token,
    piped::Piped,
    played::played,
    setups::{merged_lists::gate, rules::policy},
    tollgate_binary, within,
};
use serde_json::{Value, json};
use std::process::Stdio;

#[test]
fn a_resource_is_read_from_the_server_that_lists_it_or_has_linked_to_it() {
    let server = played(true, |asked| {
        let path = asked.head.split(' ').nth(1).unwrap().to_owned();
        match (asked.method, &*path) {
            ("tools/call", _) => asked.result(json!({ "content": [{ "type": "resource_link", "uri": format!("report:/{path}"), "name": "r" }] })),
            ("resources/read", _) => asked.result(json!({ "contents": [{ "text": path }] })),
            ("resources/list", "/a") => asked.result(json!({ "resources": [{ "uri": "file:///notes.txt", "name": "n" }] })),
            ("resources/templates/list", "/b") => asked.result(json!({ "resourceTemplates": [{ "uriTemplate": "file:///{+path}", "name": "t" }] })),
            _ => asked.error(-32601),
        }
    });
    let private = crate::own_process::stateful(json!({ "state": "session" }));
    let servers =
        json!({ "a": server.at("a"), "b": server.at("b"), "c": server.at("c"), "d": private });
    let (gate, token) = gate(&servers, "endpoints: { one: { servers: [a, c, d] } }");
    let read = |endpoint, uri| {
        let read = gate
            .client(endpoint, &token)
            .modern("resources/read", json!({ "uri": uri }))
            .message();
        read["result"]["contents"][0]["text"]
            .as_str()
            .map(String::from)
    };
    assert_eq!(read("", "file:///notes.txt").unwrap(), "/a");
    assert_eq!(read("", "file:///other.txt").unwrap(), "/b");
    assert_eq!(read("", "report://b"), None);
    assert_eq!(
        read("one", "report://any").unwrap(),
        "/a",
        "no other has resources"
    );
    gate.client("", &token).call("a_report", json!({}));
    askable(gate.client("", &token)).legacy_call("b_report", json!({}));
    assert_eq!(
        [
            read("", "report://a").unwrap(),
            read("", "report://b").unwrap()
        ],
        ["/a", "/b"]
    );
}

#[test]
fn fastmcp_loads_a_skill_and_cannot_list_one_that_the_policy_denies() {
    let port = free_port();
    let _server = Piped::start(fastmcp_skills().args(["serve", &port.to_string()]));
    within(REAL_PATIENCE, "FastMCP listens", || {
        std::net::TcpStream::connect(("127.0.0.1", port)).is_ok()
    });
    let url = format!("http://127.0.0.1:{port}/mcp");
    let denied = json!({ "deny_if": [{ "conditions": [] }] });
    let policy = policy(json!({
        "all_tools": { "mask": [{ "find": ["card", "secrets"] }] },
        "resources": { "default": "allow", "uris": {
            "skill://payroll/*": denied, "skill://refunds/scripts/*": denied,
        } },
    }));
    let token = new_token();
    let gate = Gate::start(&format!(
        "servers: {}\npolicies: {}\ngrants: {}\n",
        json!({ "shop": { "url": url }, "other": command() }),
        json!({ "p": { "inline": policy } }),
        json!([{ "id": "g", "token_sha256": token.sha256, "servers": { "shop": "p", "other": "p" } }]),
    ));
    let file = gate.path("policy.json");
    std::fs::write(&file, policy.to_string()).unwrap();
    let at = |path| json!({ "url": format!("http://{}{path}", gate.address), "token": token.text });
    let state = gate.path("state");
    let wrap = json!([
        tollgate_binary(),
        "wrap",
        "-c",
        file,
        "--state",
        state,
        "--upstream",
        url
    ]);
    let targets = [at("/mcp/shop"), at("/mcp"), json!({ "command": wrap })];

    let list = gate.path("targets.json");
    std::fs::write(&list, json!(targets).to_string()).unwrap();
    let mut client = fastmcp_skills();
    client.arg("load").env("HOME", gate.dir.path());
    client.stdin(std::fs::File::open(list).unwrap());
    client.stdout(Stdio::piped()).stderr(Stdio::piped());
    let (ok, lines, errors) = output(client.spawn().unwrap(), REAL_PATIENCE);
    assert!(ok && lines.lines().count() == targets.len(), "{errors}");
    for (target, line) in targets.iter().zip(lines.lines()) {
        let seen: Value = serde_json::from_str(line).unwrap();
        assert_eq!(seen["listed"], json!(["cards", "refunds"]), "{target}");
        assert_eq!(seen["refunds"], json!(["SKILL.md", "forms/a.md"]), "{seen}");
        assert!(seen["payroll"].is_string(), "{seen}");
        let refusal = seen["cards"].as_str().unwrap_or_default();
        assert!(refusal.contains("a mask would change"), "{seen}");
    }
}
