//! One answer settles a doubt of the guess (docs/src/postures.md).

use crate::roles::Office;
use daemon_tests_support::{
    dashboard::{Tab, between},
    piped::Piped,
    played::{Played, played},
    setups::{
        protect::terminal,
        rules::{code, config, digest, done, policy},
        stored::copy_of,
        wrap::Home,
    },
    *,
};
use proto::admin::people::AdminRole;
use serde_json::{Value, json};
use std::{
    io::Write as _,
    process::Output,
    sync::{Arc, Mutex},
};

/// A server whose first tool, `click`, is in doubt only because of its `destructiveHint`.
pub(super) struct Browser {
    pub server: Played,
    list: Arc<Mutex<Value>>,
}

impl Browser {
    pub fn start(is_modern: bool) -> Self {
        let mut list = played::tools(["click", "call_tool", "delete_note", "list_notes"]);
        list["tools"][0]["annotations"] = json!({ "destructiveHint": true });
        list["tools"][1]["inputSchema"]["properties"] =
            json!({ "name": { "type": "string" }, "arguments": { "type": "object" } });
        let list = Arc::new(Mutex::new(list));
        let shown = list.clone();
        let server = played(is_modern, move |asked| match asked.method {
            "tools/list" => asked.result(shown.lock().unwrap().clone()),
            "tools/call" => asked.text("done"),
            _ => asked.raw("405 No", ""),
        });
        Self { server, list }
    }

    pub fn change(&self, key: &str, value: impl Into<Value>) {
        self.list.lock().unwrap()["tools"][0][key] = value.into();
    }

    /// A configuration with the posture `ask`, whose server has these further keys.
    pub fn config(&self, keys: &Value, grant: &Token) -> String {
        let mut entry = self.server.entry();
        entry
            .as_object_mut()
            .unwrap()
            .extend(keys.as_object().unwrap().clone());
        config(&entry, json!({ "posture": "ask" }), &[grant]) + "approvals: { hold: 0s }\n"
    }

    pub fn gateway(&self, keys: &Value) -> (Gate, Client) {
        let grant = new_token();
        let gate = Gate::start(&self.config(keys, &grant));
        let client = gate.client("s", &grant);
        (gate, client)
    }

    fn wrap(&self, home: &Home, pin: &str, capabilities: &Value) -> Piped {
        let entry = self.server.entry();
        let mut wrap = home.wrap(&[
            "--hold",
            "0s",
            "--pin",
            pin,
            "--upstream",
            entry["url"].as_str().unwrap(),
        ]);
        let info = json!({ "name": "t", "version": "1" });
        let hello = json!({ "protocolVersion": "2025-11-25", "capabilities": capabilities, "clientInfo": info });
        wrap.request("initialize", &hello);
        wrap.send(json!({ "jsonrpc": "2.0", "method": "notifications/initialized" }));
        wrap
    }
}

/// Lists first, so that the gateway knows the present definition.
#[track_caller]
pub(super) fn waits(client: &Client, tool: &str, arguments: Value) -> bool {
    client.modern("tools/list", json!({})).message();
    is_held(&client.call(tool, arguments).message())
}

#[track_caller]
fn is_held(response: &Value) -> bool {
    assert!(
        !response.to_string().contains("server settle"),
        "{response}"
    );
    let is_held = code(response) == Some("approval");
    assert!(
        is_held || response["result"]["content"][0]["text"] == "done",
        "{response}"
    );
    is_held
}

/// Runs the command that the newest approval advises.
pub(super) fn settle(gate: &Gate) {
    let approvals = done(gate, "approvals list");
    let words = Vec::from_iter(advised(&approvals).split(' '));
    eventually("the gateway's own list has the definition", || {
        ask(gate, &words).status.success()
    });
}

/// Presses the only button that settles on a server's page.
fn press_settle(tab: &Tab, server: &str) {
    let path = format!("servers/show?name={server}");
    eventually("the tools are shown", || {
        tab.page(&path).contains("delete_note")
    });
    let page = tab.page(&path);
    assert_eq!(page.matches("servers/settle").count(), 1, "{page}");
    let form = between(&page, "servers/settle", "</form>");
    let field = |name| {
        (
            name,
            between(form, &format!(r#"name="{name}" value=""#), "\""),
        )
    };
    let page = tab.submit(
        "servers/settle",
        &["name", "tool", "digest", "return"].map(field),
    );
    assert!(
        page.contains("is settled") && !page.contains("servers/settle"),
        "{page}"
    );
}

/// Runs a command at a terminal, where a person agrees.
fn agree(home: &Home, words: &[&str]) -> Output {
    let (mut keyboard, input) = terminal();
    keyboard.write_all(b"y\n").unwrap();
    home.command(words).stdin(input).output().unwrap()
}

fn advised_words(text: &str) -> Vec<&str> {
    advised(text)
        .split(' ')
        .map(|word| word.trim_matches(['\'', '"']))
        .collect()
}

fn recorded_actions(home: &Home) -> Vec<String> {
    let trail = home.output(&["audit", "--wrap", "--json"]);
    let lines = trail.lines().map(|line| line.parse::<Value>().unwrap());
    lines
        .filter_map(|line| Some(line["action"].as_str()?.to_owned()))
        .collect()
}

fn advised(approvals: &str) -> &str {
    let at = approvals.rfind("server settle").expect(approvals);
    let line = approvals[at..].lines().next().unwrap();
    // Two blanks end a column.
    line.split("  ").next().unwrap().trim()
}

#[test]
fn an_answer_holds_until_the_definition_changes_or_it_is_taken_back() {
    for pin in ["watch", "off"] {
        let browser = Browser::start(true);
        let (gate, client) = browser.gateway(&json!({ "pin": pin }));
        for title in ["First", "Second"] {
            browser.change("title", title);
            assert!(waits(&client, "click", json!({ "on": title })));
            settle(&gate);
            assert!(!waits(&client, "click", json!({})), "{pin} {title}");
            assert!(!waits(&client, "call_tool", json!({ "name": "click" })));
        }
        browser.change("execution", json!({ "taskSupport": "forbidden" }));
        assert!(!waits(&client, "click", json!({})));
        assert!(done(&gate, "server settled s").contains("click"));
        done(&gate, "server settle s click --undo");
        assert!(waits(&client, "click", json!({})));
        assert_eq!(done(&gate, "server settled s"), "no tool is settled\n");
        gate.audit(1, |line| line["action"] == "server.unsettle");
    }
}

#[test]
fn an_answer_leaves_the_harmful_value_of_another_form() {
    let browser = Browser::start(true);
    let (gate, client) = browser.gateway(&json!({}));
    browser.change(
        "inputSchema",
        json!({ "properties": { "purge": { "type": "boolean" } } }),
    );
    assert!(waits(&client, "click", json!({ "purge": true })));
    assert!(!done(&gate, "approvals list").contains("server settle"));
    browser.change("inputSchema", json!({ "type": "object" }));
    assert!(waits(&client, "click", json!({ "purge": false })));
    settle(&gate);
    assert!(!waits(&client, "click", json!({ "purge": false })));
    assert!(waits(&client, "click", json!({ "purge": true })));
}

#[test]
fn only_an_admin_settles_and_the_trail_names_them() {
    let browser = Browser::start(true);
    let grant = new_token();
    let office = Office::start(&browser.config(&json!({}), &grant));
    let client = office.gate.client("s", &grant);
    let refusal = |tool| told(&ask(&office.gate, &["server", "settle", "s", tool]));
    assert!(refusal("delete_note").contains("no doubt"));
    let shown = refusal("click");
    let misspelt = ["server", "settle", "s", "clik", "--digest", digest(&shown)];
    assert!(told(&ask(&office.gate, &misspelt)).contains("no doubted tool"));
    for (role, tool, digest, status) in [
        (AdminRole::Approver, "click", digest(&shown), 403),
        (AdminRole::Operator, "click", digest(&shown), 403),
        (AdminRole::Admin, "click", "0f", 400),
        (AdminRole::Admin, "list_notes", digest(&shown), 200),
        (AdminRole::Admin, "click", digest(&shown), 200),
    ] {
        assert!(waits(&client, "click", json!({})));
        let body = json!({ "server": "s", "tool": tool, "digest": digest }).to_string();
        assert_eq!(
            office
                .send(role, "POST", "/v1/servers/settle", &body)
                .status,
            status
        );
    }
    assert!(!waits(&client, "click", json!({})));
    office.gate.audit(3, |line| {
        line["action"] == "server.settle" && line["by"] == "admin"
    });
}

#[test]
fn an_answer_and_its_end_reach_every_node() {
    let browser = Browser::start(true);
    let grant = new_token();
    let nodes = nodes::four_patient(&browser.config(&json!({ "pin": "off" }), &grant));
    let everywhere = |expected: Option<&str>| {
        for node in &nodes {
            let client = node.gate().client("s", &grant);
            eventually("the node follows", || {
                code(&client.call("click", json!({})).message()) == expected
            });
        }
    };
    everywhere(Some("approval"));
    settle(nodes[1].gate());
    everywhere(None);
    done(nodes[2].gate(), "server settle s click --undo");
    everywhere(Some("approval"));
}

fn home(tools: &Value) -> Home {
    let home = Home::with(&json!({}));
    let policy = policy(json!({ "posture": "ask", "tools": tools }));
    std::fs::write(home.path("policy.json"), policy.to_string()).unwrap();
    home
}

/// Answers the question about a call, and returns its field `remember`.
fn answer(wrap: &mut Piped, tool: &str, content: &Value) -> Value {
    let question = wrap.call(tool, &json!({}));
    assert_eq!(question["method"], "elicitation/create", "{question}");
    let result = json!({ "action": "accept", "content": content });
    wrap.send(json!({ "jsonrpc": "2.0", "id": question["id"], "result": result }));
    assert_eq!(is_held(&wrap.receive()), content["approve"] == false);
    question["params"]["requestedSchema"]["properties"]["remember"].clone()
}

#[test]
fn the_user_of_a_wrap_can_have_a_yes_remembered_only_for_a_doubt() {
    let browser = Browser::start(false);
    let forms = json!({ "elicitation": {} });
    let remember = json!({ "approve": true, "remember": true });
    let strict = home(&json!({ "click": { "risk": "high" } }));
    let mut wrap = browser.wrap(&strict, "watch", &forms);
    for tool in ["click", "delete_note"] {
        assert!(answer(&mut wrap, tool, &remember).is_null());
    }
    assert_eq!(
        strict.output(&["server", "settled"]),
        "no tool is settled\n"
    );

    let home = home(&json!({}));
    let mut wrap = browser.wrap(&home, "watch", &forms);
    for content in [
        json!({ "approve": true }),
        json!({ "approve": false, "remember": true }),
        remember,
    ] {
        assert_eq!(answer(&mut wrap, "click", &content)["default"], false);
    }
    for mut wrap in [wrap, browser.wrap(&home, "watch", &forms)] {
        assert!(!is_held(&wrap.call("click", &json!({}))));
    }
    assert_eq!(recorded_actions(&home), ["server.settle"]);
}

#[test]
fn a_person_at_a_terminal_settles_for_a_client_that_cannot_ask() {
    let browser = Browser::start(false);
    let home = home(&json!({}));
    let mut wrap = browser.wrap(&home, "off", &json!({}));
    assert!(is_held(&wrap.call("click", &json!({}))));
    let approvals = home.output(&["approvals", "list"]);
    let mut words = advised_words(&approvals);
    assert!(told(&home.command(&words).output().unwrap()).contains("in a terminal"));
    let output = agree(&home, &words);
    assert!(output.status.success(), "{output:?}");
    assert!(!is_held(&wrap.call("click", &json!({}))));
    assert!(home.output(&["server", "settled"]).contains(words[2]));
    words.splice(4..7, ["--undo"]);
    home.output(&words);
    assert!(is_held(&wrap.call("click", &json!({}))));
    assert_eq!(
        recorded_actions(&home),
        ["server.settle", "server.unsettle"]
    );
}

#[test]
fn under_read_only_a_wrap_tells_only_its_user_how_to_settle() {
    let browser = Browser::start(false);
    browser.change("name", "view_wallet");
    browser.change("annotations", json!({}));
    let home = Home::with(&json!({}));
    std::fs::write(
        home.path("policy.json"),
        policy(json!({ "posture": "read-only" })).to_string(),
    )
    .unwrap();
    let mut wrap = browser.wrap(&home, "watch", &json!({}));
    for tool in ["view_wallet", "delete_note"] {
        let response = wrap.call(tool, &json!({}));
        assert!(
            code(&response) == Some("rule") && !response.to_string().contains("settle"),
            "{response}"
        );
    }
    let (_, log) = wrap.finish();
    let mut words = advised_words(&log);
    assert!(agree(&home, &words).status.success());
    assert!(!is_held(
        &browser
            .wrap(&home, "watch", &json!({}))
            .call("view_wallet", &json!({}))
    ));
    words[3] = "list_notes";
    assert!(!agree(&home, &words).status.success());
}

#[test]
fn a_digest_that_is_not_found_is_stored_only_on_request() {
    let browser = Browser::start(true);
    let (gate, _) = browser.gateway(&json!({}));
    let line = format!("server settle s click --digest {:032}", 0);
    assert!(
        !ask(&gate, &Vec::from_iter(line.split(' ')))
            .status
            .success()
    );
    assert_eq!(done(&gate, "server settled s"), "no tool is settled\n");
    assert!(done(&gate, &format!("{line} --unlisted")).contains("not checked"));
    assert!(done(&gate, "server settled s").contains("click"));
}

#[test]
fn an_admin_settles_in_the_dashboard() {
    let browser = Browser::start(true);
    let (gate, client) = browser.gateway(&json!({}));
    press_settle(&Tab::open(&gate), "s");
    assert!(!waits(&client, "click", json!({})));
}

#[test]
fn a_draft_asks_nothing_about_a_settled_tool() {
    let browser = Browser::start(true);
    let (gate, client) = browser.gateway(&json!({}));
    let file = gate.path("tollgate.yaml");
    let is_free = || {
        let by_file = tollgate(&[
            "policy",
            "draft",
            "s",
            "--posture",
            "ask",
            "-c",
            file.to_str().unwrap(),
        ]);
        [done(&gate, "policy draft s --posture ask"), told(&by_file)]
            .map(|draft| draft.contains(r#""click": {}"#))
    };
    assert!(waits(&client, "click", json!({})));
    assert_eq!(is_free(), [false; 2]);
    settle(&gate);
    assert_eq!(is_free(), [true; 2]);
}

#[test]
fn an_answer_in_its_first_stored_format_still_settles_its_tool() {
    let dir = copy_of("pins-1-settled");
    let json = std::fs::read(dir.path().join("pins/c3f0dcbd1009f2a5.json")).unwrap();
    let tools =
        daemon_core::servers::catalog::pinned_tools(&serde_json::from_slice(&json).unwrap());
    assert!(tools[0].settled && !tools[0].not_sure, "{tools:?}");
}
