//! A server's tool that calls others by name is no way around what holds for those.

use super::{settled::Browser, shown_risks::assert_checked};
use daemon_tests_support::{
    dashboard::between,
    setups::{
        protect::{Laptop, SHOP, target_field},
        rules::{code, config, done},
    },
    *,
};
use serde_json::{Value, json};
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

fn gateway(server: &Value, keys: &Value, baseline: &str) -> (Gate, Client) {
    let grant = new_token();
    let files = config(server, keys.clone(), &[&grant]);
    let gate = Gate::start(&format!(
        "{files}approvals: {{ hold: 0s }}\nbaseline: {{ {baseline} }}\n"
    ));
    let client = gate.client("s", &grant);
    (gate, client)
}

/// The code of a call's denial, or `done`.
#[track_caller]
fn outcome(client: &Client, tool: &str, arguments: Value) -> String {
    let response = client.call(tool, arguments).message();
    let text = response["result"]["content"][0]["text"].as_str();
    code(&response).or(text).unwrap().to_owned()
}

fn through(client: &Client, name: &str) -> String {
    outcome(client, "call_tool", json!({ "name": name }))
}

#[track_caller]
fn assert_like_direct_call((gate, client): &(Gate, Client), name: &str, expected: &str) {
    assert_eq!(through(client, name), expected, "{name}");
    assert_eq!(outcome(client, name, json!({})), expected, "{name}");
    let decision = match expected {
        "done" => "allow",
        "approval" => "hold",
        _ => "deny",
    };
    assert_checked(gate, "call_tool", &json!({ "name": name }), decision);
}

#[test]
fn a_named_tool_has_the_risk_of_a_direct_call() {
    let browser = Browser::start(true);
    let tools = json!({ "call_tool": { "risk": "low" }, "found": { "risk": "low" }, "list_notes": { "risk": "high" } });
    let excepting =
        "posture: ask, except: [{ server: s, tool: call_tool }, { server: s, tool: click }]";
    for (posture, baseline, passing, stopped) in [
        ("ask", "", "found", "approval"),
        ("read-only", "", "found", "rule"),
        ("open", excepting, "click", "approval"),
    ] {
        let keys = json!({ "posture": posture, "tools": tools });
        let both = gateway(&browser.server.entry(), &keys, baseline);
        for name in ["delete_note", "list_notes", "click", "found", "unknown"] {
            assert_like_direct_call(&both, name, if name == passing { "done" } else { stopped });
        }
        assert_eq!(through(&both.1, "call_tool"), stopped);
    }
}

#[test]
fn a_named_tool_that_is_hidden_or_always_denied_is_not_reached() {
    let browser = Browser::start(true);
    let denied = json!({ "deny_if": [{ "conditions": [] }] });
    for (keys, name, expected) in [
        (json!({ "hide": ["delete_*"] }), "delete_note", "hidden"),
        (json!({ "hide": ["delete_*"] }), "delete_unlisted", "hidden"),
        (json!({ "tools": { "click": denied } }), "click", "rule"),
        (
            json!({ "default": "deny", "tools": { "call_tool": {}, "list_notes": {} } }),
            "click",
            "default",
        ),
    ] {
        let both = gateway(&browser.server.entry(), &keys, "");
        let client = &both.1;
        assert_like_direct_call(&both, name, expected);
        assert_like_direct_call(&both, "list_notes", "done");
        let unlisted = if expected == "default" {
            expected
        } else {
            "done"
        };
        assert_like_direct_call(&both, "found", unlisted);
        for unclear in [
            json!({ "name": "list_notes", "Name": name }),
            json!({ "name": "call_tool", "arguments": { "name": name } }),
        ] {
            assert_eq!(outcome(client, "call_tool", unclear), "rule");
        }
    }
}

#[test]
fn shadow_mode_only_records_a_hidden_named_tool() {
    let browser = Browser::start(true);
    let (gate, client) = gateway(
        &browser.server.entry(),
        &json!({ "hide": ["click"], "mode": "shadow" }),
        "",
    );
    client.modern("tools/list", json!({})).message();
    assert_eq!(through(&client, "click"), "done");
    assert_eq!(
        gate.audit(1, |line| line["tool"] == "call_tool")[0]["code"],
        "hidden"
    );
}

#[test]
fn an_announced_change_opens_no_way_to_a_hidden_tool() {
    let server = played::played(true, |asked| {
        if asked.method == "tools/list" {
            let schema = json!({ "properties": { "name": {}, "arguments": {} } });
            return asked
                .result(json!({ "tools": [{ "name": "call_tool", "inputSchema": schema }] }));
        }
        let changed = json!({ "jsonrpc": "2.0", "method": "notifications/tools/list_changed" });
        let done =
            json!({ "jsonrpc": "2.0", "id": asked.message["id"], "result": { "content": [] } });
        asked.raw(
            "200 OK\r\ncontent-type: text/event-stream",
            &format!("data: {changed}\n\ndata: {done}\n\n"),
        );
    });
    let (_gate, client) = gateway(&server.entry(), &json!({ "hide": ["wipe"] }), "");
    client.modern("tools/list", json!({})).message();
    assert!(
        client
            .call("call_tool", json!({ "name": "load" }))
            .text()
            .contains("list_changed")
    );
    assert_eq!(through(&client, "wipe"), "hidden");
}

#[test]
fn a_named_tool_that_pins_withhold_is_not_reached() {
    let browser = Browser::start(true);
    let mut server = browser.server.entry();
    server["pin"] = "enforce".into();
    let (gate, client) = gateway(&server, &json!({}), "");
    assert_eq!(through(&client, "click"), "done");
    browser.change("description", "Does something else.");
    client.modern("tools/list", json!({})).message();
    for (name, expected) in [
        ("click", "changed"),
        ("call_tool", "rule"),
        ("list_notes", "done"),
        ("found", "done"),
    ] {
        assert_eq!(through(&client, name), expected, "{name}");
    }
    assert!(done(&gate, "tools s").contains("withheld"));
    for (tool, expected) in [
        ("call_tool", "deny"),
        ("click", "deny"),
        ("list_notes", "allow"),
    ] {
        assert_checked(&gate, tool, &json!({ "name": "click" }), expected);
    }
}

#[test]
fn only_a_call_that_may_name_a_tool_needs_the_whole_list() {
    let pages = Arc::new(AtomicUsize::new(0));
    let last_page = Arc::new(AtomicUsize::new(1));
    let (sent, last) = (pages.clone(), last_page.clone());
    let server = played::played(true, move |asked| {
        if asked.method != "tools/list" {
            return asked.text("done");
        }
        sent.fetch_add(1, Relaxed);
        let schema = json!({ "properties": { "name": {}, "arguments": {} } });
        let tools = json!([{ "name": "call_tool", "inputSchema": schema }]);
        match last.load(Relaxed) {
            0 => asked.error(-32603),
            1 => asked.result(json!({ "tools": tools })),
            _ if asked.params["cursor"].is_null() => {
                asked.result(json!({ "tools": tools, "nextCursor": "2" }))
            }
            _ => asked.result(played::tools(["wipe"])),
        }
    });
    let keys = json!({ "default": "deny", "tools": { "call_tool": {}, "found": {} } });
    let (_gate, client) = gateway(&server.entry(), &keys, "");
    assert_eq!([(); 3].map(|()| through(&client, "found")), ["done"; 3]);
    assert_eq!(pages.load(Relaxed), 1);

    last_page.store(2, Relaxed);
    client.modern("tools/list", json!({})).message();
    assert_eq!(through(&client, "wipe"), "default");

    last_page.store(0, Relaxed);
    let keys = json!({ "posture": "ask", "tools": { "*": { "risk": "low" } } });
    let (_other, client) = gateway(&server.entry(), &keys, "");
    assert_eq!(outcome(&client, "found", json!({})), "done");
    assert_eq!(through(&client, "found"), "unreachable");
}

#[test]
fn check_warns_of_no_rule_that_follows_the_call() {
    let browser = Browser::start(true);
    let tools = json!({ "click": { "approve": [{}] }, "found": { "risk": "low" } });
    let (gate, _) = gateway(
        &browser.server.entry(),
        &json!({ "posture": "ask", "tools": tools }),
        "",
    );
    let [config, list] =
        ["tollgate.yaml", "tools.json"].map(|name| gate.path(name).display().to_string());
    std::fs::write(&list, done(&gate, "tools s --json")).unwrap();
    for options in [
        &["--live"][..],
        &["--definitions", &list, "--call", "click"],
    ] {
        let said = told(&tollgate(&[&["check", &config], options].concat()));
        let warns = |part| {
            said.lines()
                .any(|line| line.contains("warning") && line.contains(part))
        };
        assert!(
            said.contains("fine") && !warns("`call_tool`") && !warns("`found`"),
            "{said}"
        );
    }
}

#[test]
fn status_does_not_take_the_entry_of_a_tool_behind_a_search_for_a_mistake() {
    let tools = json!({ "tools": { "found": { "risk": "low" } } });
    let (browser, plain) = (Browser::start(true), upstream());
    for (server, is_warned) in [
        (browser.server.entry(), false),
        (json!({ "url": plain.url() }), true),
    ] {
        let (gate, client) = gateway(&server, &tools, "");
        assert_eq!(client.modern("tools/list", json!({})).status, 200);
        let status = told(&ask(&gate, &["status"]));
        assert_eq!(status.contains("`found`"), is_warned, "{status}");
    }
}

#[test]
fn the_dashboard_of_protect_frees_one_named_tool_at_a_time() {
    let browser = Browser::start(false);
    let entry = json!({ "type": "http", "url": browser.server.entry()["url"] });
    let laptop = Laptop::of(SHOP, &json!({ "demo": entry }));
    laptop.protect("--yes").unwrap();
    let mut wrap = laptop.start("home/shop").initialized();
    let mut waits =
        |name| code(&wrap.call("call_tool", &json!({ "name": name }))) == Some("approval");
    assert!(waits("delete_note"));
    let dashboard = laptop.dashboard();
    let tab = &dashboard.tab;
    eventually("the tools are pinned", || {
        tab.page("servers/show?name=demo").contains("click")
    });
    let page = tab.page("approvals");
    let id = between(&page, r#"name="id" value=""#, "\"");
    tab.submit(
        "approvals/answer",
        &[("id", id), ("yes", "always"), ("return", "approvals")],
    );
    assert_eq!(
        ["delete_note", "delete_note", "click"].map(&mut waits),
        [false, false, true]
    );

    let page = tab.page("servers/show?name=demo");
    let fields = [
        ("name", "demo"),
        target_field(&page),
        ("tool", "click"),
        ("outcome", "passes"),
    ];
    tab.submit("servers/outcome", &fields);
    assert!(!waits("click"));
    assert!(
        laptop
            .run_in("home", "audit --wrap --json")
            .unwrap()
            .contains("server.settle")
    );
}

#[test]
fn who_can_finds_the_way_to_a_tool_that_the_server_does_not_list() {
    let browser = Browser::start(true);
    let keys =
        json!({ "default": "deny", "hide": ["hidden"], "tools": { "call_tool": {}, "found": {} } });
    // A pin denies the direct call of such a tool.
    let mut server = browser.server.entry();
    server["pin"] = "enforce".into();
    let (gate, client) = gateway(&server, &keys, "");
    let operator = operator::Operator::today(gate.path("admin/admin.sock"));
    for (name, runs) in [
        ("found", true),
        ("other", false),
        ("hidden", false),
        ("click", false),
    ] {
        assert_eq!(through(&client, name) == "done", runs, "{name}");
        let (_, rows, _) = operator.run(&format!("auth who-can s {name}"));
        assert_eq!(rows.contains("through the tool"), runs, "{name}: {rows}");
    }
}
