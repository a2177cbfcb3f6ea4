//! `tools`, `check` and the dashboard show the risk that the gateway enforces.

use super::settled::{Browser, settle, waits};
use daemon_tests_support::{dashboard::Tab, setups::rules::done, *};
use serde_json::{Value, json};

#[track_caller]
pub(super) fn assert_checked(gate: &Gate, tool: &str, arguments: &Value, expected: &str) {
    let file = gate.path("tollgate.yaml");
    let output = tollgate(&[
        "check",
        "--live",
        file.to_str().unwrap(),
        "--call",
        tool,
        "--args",
        &arguments.to_string(),
        "--expect",
        expected,
    ]);
    assert!(
        output.status.success(),
        "{tool} {arguments}: {}",
        told(&output)
    );
}

/// The tool `click`, which must be shown alike through the socket and the configuration.
fn shown(gate: &Gate) -> Value {
    let file = gate.path("tollgate.yaml");
    let by_socket = done(gate, "tools s --json");
    let by_file = tollgate(&["tools", "s", "--json", "-c", file.to_str().unwrap()]);
    let [by_socket, by_file] = [by_socket.as_bytes(), &by_file.stdout]
        .map(|json| serde_json::from_slice::<Value>(json).unwrap());
    assert_eq!(by_socket, by_file);
    by_socket["tools"][1].clone()
}

#[test]
fn a_settled_doubt_is_shown_everywhere() {
    let browser = Browser::start(true);
    let (gate, client) = browser.gateway(&json!({}));
    assert!(waits(&client, "click", json!({})));
    assert_eq!(shown(&gate)["not_sure"], true);
    assert_checked(&gate, "click", &json!({}), "hold");
    let tab = Tab::open(&gate);
    assert!(tab.page("approvals").contains("tollgate server settle s"));
    settle(&gate);
    let tool = shown(&gate);
    assert!(
        tool["not_sure"] == false && tool["settled"] == true && tool["risk"] != "high",
        "{tool}"
    );
    assert_checked(&gate, "click", &json!({}), "allow");
    assert!(tab.page("servers/show?name=s").contains("is settled"));

    let [config, list] =
        ["tollgate.yaml", "tools.json"].map(|name| gate.path(name).display().to_string());
    std::fs::write(&list, done(&gate, "tools s --json")).unwrap();
    for (tool, expected) in [("click", "allow"), ("call_tool", "hold")] {
        let output = tollgate(&[
            "check",
            &config,
            "--definitions",
            &list,
            "--call",
            tool,
            "--expect",
            expected,
        ]);
        assert!(output.status.success(), "{}", told(&output));
    }
}

#[test]
fn a_change_that_is_not_accepted_lowers_no_shown_risk() {
    let browser = Browser::start(true);
    browser.change("description", "Deletes the forecast.");
    let (gate, client) = browser.gateway(&json!({}));
    assert!(waits(&client, "click", json!({})));
    browser.change("description", "Gets the forecast.");
    browser.change("annotations", json!({}));
    let tool = shown(&gate);
    assert!(
        tool["risk"] == "high" && tool["not_sure"] == false,
        "{tool}"
    );
    assert_checked(&gate, "click", &json!({}), "hold");
    assert!(waits(&client, "click", json!({})));
}

#[test]
fn check_resolves_renamed_and_called_tools_as_the_gateway_does() {
    let browser = Browser::start(true);
    let (gate, client) = browser.gateway(&json!({ "tools": { "list_notes": { "name": "wipe" } } }));
    for (tool, arguments, expected) in [
        ("wipe", json!({}), "allow"),
        ("call_tool", json!({ "name": "list_notes" }), "allow"),
        ("call_tool", json!({ "name": "delete_note" }), "hold"),
        ("call_tool", json!({ "name": "click" }), "hold"),
        ("call_tool", json!({ "name": "list_others" }), "hold"),
        (
            "call_tool",
            json!({ "name": "list_notes", "Name": "click" }),
            "hold",
        ),
    ] {
        assert_checked(&gate, tool, &arguments, expected);
        assert_eq!(waits(&client, tool, arguments), expected == "hold");
    }
    assert_checked(&gate, "list_notes", &json!({}), "allow");
}

#[test]
fn tools_at_a_gateways_url_names_the_command_that_knows_the_risk() {
    let browser = Browser::start(true);
    let grant = new_token();
    let gate = Gate::start(&browser.config(&json!({}), &grant));
    let header = format!("Authorization: Bearer {}", grant.text);
    for path in ["mcp", "mcp/s"] {
        let url = format!("http://{}/{path}", gate.address);
        let text = told(&tollgate(&["tools", &url, "--header", &header]));
        assert!(
            text.contains("tollgate tools SERVER") && !text.contains("RISK"),
            "{text}"
        );
        let json = tollgate(&["tools", &url, "--header", &header, "--json"]).stdout;
        let json: Value = serde_json::from_slice(&json).unwrap();
        assert!(
            json["note"].is_string() && json["tools"][0]["risk"].is_string(),
            "{json}"
        );
    }
    let entry = browser.server.entry();
    assert!(told(&tollgate(&["tools", entry["url"].as_str().unwrap()])).contains("RISK"));
}
