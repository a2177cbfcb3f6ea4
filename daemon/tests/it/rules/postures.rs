//! Postures, the baseline and `audit_args` in a running gateway (docs/src/postures.md).

use super::{on_every_way, token};
use daemon_tests_support::{
    piped::Piped,
    played::{Played, played},
    setups::{
        rules::{Changing, code, config, digest, done, policy},
        wrap::{Home, demo},
    },
    ways::{Entry, World},
    *,
};
use serde_json::{Value, json};
use std::{
    os::unix::fs::PermissionsExt,
    sync::{Arc, Mutex},
};

#[track_caller]
fn assert_stopped(response: &Value, expected: &str, reason: &str) {
    let is_told = response.to_string().contains(reason);
    assert!(code(response) == Some(expected) && is_told, "{response}");
}

#[test]
fn under_ask_reading_and_editing_pass_and_harm_waits_for_a_person() {
    let keys =
        json!({ "posture": "ask", "tools": { "delete_*": {}, "img2img": { "risk": "high" } } });
    on_every_way(keys, |_, mut agent| {
        for tool in ["list_customers", "generate_image"] {
            let response = agent.call(tool, json!({ "prompt": "a" }));
            assert!(
                code(&response).is_none() && response["result"].is_object(),
                "{response}"
            );
        }
        assert_stopped(&agent.call("img2img", json!({})), "approval", "a high risk");
        let customer = format!("{:?}", agent.way).replace('"', "");
        let arguments = json!({ "customer_id": customer });
        assert_stopped(
            &agent.call("delete_customer", arguments.clone()),
            "approval",
            "it deletes",
        );
        let approval = agent.approver.asked(&customer);
        assert!(approval.message.contains("it deletes"), "{approval:?}");
        agent.approver.approve(&customer);
        assert_eq!(code(&agent.call("delete_customer", arguments)), None);
    });
}

#[test]
fn under_read_only_all_else_is_denied() {
    let keys =
        json!({ "posture": "read-only", "tools": { "slow": { "risk": "low" }, "inpaint": {} } });
    on_every_way(keys, |_, mut agent| {
        assert_eq!(code(&agent.call("list_customers", json!({}))), None);
        assert_eq!(code(&agent.call("slow", json!({ "ms": 0 }))), None);
        for tool in ["inpaint", "create_charge"] {
            assert_stopped(&agent.call(tool, json!({})), "rule", "Only reading");
        }
    });
}

#[test]
fn no_policy_lifts_the_baseline() {
    let loose = json!({
        "mode": "shadow",
        "all_tools": { "mask": [{ "find": ["secrets", "email"] }], "set": { "args.message": "set" } },
        "tools": { "delete_*": { "risk": "low" } },
    });
    let except = ["both", "legacy", "modern", "command"]
        .map(|name| json!({ "server": name, "tool": "delete_account" }));
    let baseline = json!({ "posture": "ask", "mask": [{ "find": ["secrets"] }], "audit_args": true, "except": except });
    let world = World::with(
        vec![policy(loose)],
        "0s",
        &format!("baseline: {baseline}\n"),
    );
    for mut agent in world
        .agents(0)
        .filter(|agent| agent.way.entry != Entry::Wrap)
    {
        assert_stopped(
            &agent.call("delete_customer", json!({})),
            "approval",
            "it deletes",
        );
        assert_eq!(code(&agent.call("delete_account", json!({}))), None);
        let echoed = agent.call(
            "echo",
            json!({ "message": format!("{} ana@example.com", token()) }),
        );
        let echoed = echoed.to_string();
        assert!(
            !echoed.contains(&token()) && echoed.contains("ana@example.com"),
            "{echoed}"
        );
    }
    let held = &world
        .gate
        .audit(1, |line| line["tool"] == "delete_customer")[0];
    assert!(
        held["rule"] == "(baseline)" && held["reason"].as_str().unwrap().contains("it deletes"),
        "{held}"
    );
    let echoed = &world.gate.audit(1, |line| line["tool"] == "echo")[0];
    let arguments = echoed["arguments"].as_str().unwrap();
    assert!(
        arguments.contains("masked secret") && !arguments.contains(&token()),
        "{echoed}"
    );
    assert!(done(&world.gate, "audit --denied").contains("because it deletes"));
}

#[test]
fn the_record_of_a_large_call_is_masked_whole_and_has_the_arguments_that_were_set() {
    let server = played(true, |asked| asked.text("done"));
    let token = new_token();
    let tools = json!({ "echo": { "audit_args": true, "set": { "args.to": "ana" } } });
    let servers = json!({ "s": server.entry() });
    let gate = Gate::start(&calls::config(&servers, &tools, &[&token]));
    let secret = "x7Kq2Lm9Zt4Vw8Jb";
    let text = format!(
        "try {secret}\n{}\nAPI_KEY={secret}\n",
        "word ".repeat(28_000)
    );
    gate.client("s", &token)
        .call("echo", json!({ "text": text }));
    let line = &gate.audit(1, |line| line["tool"] == "echo")[0];
    let kept = line["arguments"].as_str().unwrap();
    assert!(
        kept.contains("try [masked") && kept.contains("ana"),
        "{kept:.99}"
    );
}

/// A server with the tool `labels`, and the methods that it is asked for. Without a list it fails.
fn labels(has_list: bool) -> (Played, Arc<Mutex<Vec<String>>>) {
    let methods = Arc::<Mutex<Vec<String>>>::default();
    let noted = methods.clone();
    let server = played(true, move |asked| {
        noted.lock().unwrap().push(asked.method.to_owned());
        let method = json!({ "type": "string", "enum": ["create", "delete"] });
        let tool = json!({
            "name": "labels",
            "description": "Create or delete a label.",
            "inputSchema": { "type": "object", "properties": { "method": method } },
        });
        match asked.method {
            "tools/list" if has_list => asked.result(json!({ "tools": [tool] })),
            "tools/call" => asked.text("done"),
            _ => asked.error(-32603),
        }
    });
    (server, methods)
}

fn asking(server: &Played) -> (Gate, Client) {
    let grant = new_token();
    let config = config(&server.entry(), json!({ "posture": "ask" }), &[&grant]);
    let gate = Gate::start(&(config + "approvals: { hold: 0s }\n"));
    let client = gate.client("s", &grant);
    (gate, client)
}

#[test]
fn a_tool_is_listed_once_and_only_its_harmful_value_waits() {
    let (server, methods) = labels(true);
    let (_gate, client) = asking(&server);
    let call = |arguments: Value| client.call("labels", arguments).message();
    for arguments in [
        json!({ "method": "delete" }),
        json!({}),
        json!({ "method": "Create" }),
    ] {
        assert_stopped(&call(arguments), "approval", "it deletes");
    }
    assert_eq!(code(&call(json!({ "method": "create" }))), None);
    let count = |method: &str| {
        methods
            .lock()
            .unwrap()
            .iter()
            .filter(|own| *own == method)
            .count()
    };
    assert_eq!([count("tools/list"), count("tools/call")], [1, 1]);
    assert_stopped(
        &client.call("get_other", json!({})).message(),
        "approval",
        "does not list it",
    );
}

#[test]
fn a_call_whose_list_fails_is_unreachable_and_asks_nobody() {
    let (server, methods) = labels(false);
    let (gate, client) = asking(&server);
    let response = client
        .call("labels", json!({ "method": "create" }))
        .message();
    assert_stopped(&response, "unreachable", "list of tools has failed: no");
    let denial = &response["result"]["_meta"]["dev.tollgate/denial"];
    assert!(denial.to_string().contains("1000"), "{denial}");
    assert!(!done(&gate, "approvals list").contains("labels"));
    assert!(!methods.lock().unwrap().contains(&"tools/call".to_owned()));
}

/// A server with a tool that reads, one that deletes, one that does either, and one that calls the
/// others by name.
fn notes() -> Played {
    played(true, |asked| {
        let mut list = played::tools(["list_notes", "delete_note", "list_runs", "call_tool"]);
        list["tools"][2]["inputSchema"]["properties"] = json!({ "purge": { "type": "boolean" } });
        list["tools"][3]["inputSchema"]["properties"] =
            json!({ "name": { "type": "string" }, "arguments": { "type": "object" } });
        match asked.method {
            "tools/list" => asked.result(list),
            _ => asked.text("done"),
        }
    })
}

#[test]
fn under_read_only_a_list_has_only_the_tools_that_can_pass() {
    let server = notes();
    let all = ["call_tool", "delete_note", "list_notes", "list_runs"];
    let lowered = json!({ "delete_note": { "risk": "low" } });
    for (keys, baseline, expected) in [
        (json!({ "posture": "read-only" }), "open", &all[2..]),
        (
            json!({ "posture": "read-only", "tools": lowered }),
            "open",
            &all[1..],
        ),
        (
            json!({ "posture": "read-only", "list_denied": "show" }),
            "open",
            &all[..],
        ),
        (
            json!({ "posture": "read-only", "mode": "shadow" }),
            "ask",
            &all[..],
        ),
        (
            json!({ "mode": "shadow", "tools": lowered }),
            "read-only",
            &all[2..],
        ),
    ] {
        let grant = new_token();
        let files = config(&server.entry(), keys.clone(), &[&grant]);
        let gate = Gate::start(&format!("{files}baseline: {{ posture: {baseline} }}\n"));
        for path in ["s", ""] {
            let list = gate
                .client(path, &grant)
                .modern("tools/list", json!({}))
                .text();
            let shown = Vec::from_iter(all.into_iter().filter(|name| list.contains(name)));
            assert_eq!(shown, expected, "{keys} under {baseline} at /{path}");
        }
    }
}

#[test]
fn a_tool_that_calls_another_is_judged_by_that_one_too() {
    let server = notes();
    let (_gate, client) = asking(&server);
    let call = |arguments| client.call("call_tool", arguments).message();
    assert_eq!(code(&call(json!({ "name": "list_notes" }))), None);
    for (arguments, reason) in [
        (json!({ "name": "delete_note" }), "it deletes"),
        (json!({ "name": "list_runs" }), "it deletes"),
        (json!({ "name": "list_others" }), "does not list it"),
        (json!({ "name": "call_tool" }), "any other tool"),
        (
            json!({ "name": "list_notes", "Name": "delete_note" }),
            "any other tool",
        ),
        (json!({}), "any other tool"),
    ] {
        assert_stopped(&call(arguments), "approval", reason);
    }
}

#[test]
fn a_changed_definition_raises_a_risk_at_once_and_lowers_it_once_it_is_accepted() {
    let _simulation = Simulation::start();
    let server = Changing::start(true);
    let (gate, client) = asking(&server.server);
    let described = |text: &str| {
        server.describe(text);
        client.modern("tools/list", json!({})).message();
        code(&client.call("weather", json!({})).message()).map(str::to_owned)
    };
    let accept = |text: &str| {
        let mut diff = String::new();
        eventually("the change is recorded", || {
            diff = told(&ask(&gate, &["server", "diff", "s"]));
            diff.contains(text)
        });
        done(
            &gate,
            &format!("server accept s --digest {}", digest(&diff)),
        );
    };
    assert_eq!(described("Tells the weather."), None);
    assert_eq!(
        described("Deletes the forecast.").as_deref(),
        Some("approval")
    );
    accept("Deletes the forecast.");
    // An accepted form is judged by itself, whichever was accepted last.
    assert_eq!(described("Tells the weather."), None);
    assert_eq!(described("Gets the forecast.").as_deref(), Some("approval"));
    accept("Gets the forecast.");
    assert_eq!(described("Gets the forecast."), None);
}

#[test]
fn a_list_that_is_announced_as_changed_or_has_grown_old_is_asked_for_again() {
    let _simulation = Simulation::start();
    let description = Arc::new(Mutex::new("Lists old records."));
    let shown = description.clone();
    let server = played(true, move |asked| match asked.params["name"].as_str() {
        None => asked.result(
            json!({ "tools": [{ "name": "tidy", "description": *shown.lock().unwrap() }] }),
        ),
        Some(_) if asked.params["arguments"]["announce"] == true => {
            let changed = json!({ "jsonrpc": "2.0", "method": "notifications/tools/list_changed" });
            let done =
                json!({ "jsonrpc": "2.0", "id": asked.message["id"], "result": { "content": [] } });
            asked.raw(
                "200 OK\r\ncontent-type: text/event-stream",
                &format!("data: {changed}\n\ndata: {done}\n\n"),
            );
        }
        Some(_) => asked.text("done"),
    });
    for is_announced in [true, false] {
        *description.lock().unwrap() = "Lists old records.";
        let (_gate, client) = asking(&server);
        // The risk is remembered from the second call on.
        for _ in 0..2 {
            assert_eq!(code(&client.call("tidy", json!({})).message()), None);
        }
        let arguments = json!({ "announce": is_announced });
        assert!(!client.call("tidy", arguments).text().contains("approval"));
        *description.lock().unwrap() = "Deletes old records.";
        if !is_announced {
            pause(std::time::Duration::from_secs(301));
        }
        assert_stopped(
            &client.call("tidy", json!({})).message(),
            "approval",
            "it deletes",
        );
    }
}

fn asking_home() -> Home {
    let home = Home::with(&json!({}));
    std::fs::write(
        home.path("policy.json"),
        policy(json!({ "posture": "ask" })).to_string(),
    )
    .unwrap();
    home
}

fn assert_recorded_consent(home: &Home, consent: &str) {
    eventually("the trail has the answer", || {
        let trail = home
            .command(&["audit", "--wrap", "--json"])
            .output()
            .unwrap();
        String::from_utf8_lossy(&trail.stdout).contains(&format!(r#""consent":"{consent}""#))
    });
}

#[test]
fn wrap_asks_the_clients_user_where_it_can() {
    let home = asking_home();
    let mut wrap = home.wrap(&demo());
    let hello = json!({ "protocolVersion": "2025-11-25", "capabilities": { "elicitation": {} }, "clientInfo": { "name": "t", "version": "1" } });
    wrap.request("initialize", &hello);
    let question = wrap.call("delete_customer", &json!({ "customer_id": "c1" }));
    assert!(
        question["params"]["message"]
            .as_str()
            .unwrap()
            .contains("it deletes"),
        "{question}"
    );
    let message = question["params"]["message"].as_str().unwrap();
    assert!(
        message.starts_with("delete_customer: customer_id: c1\nTollgate asks: it"),
        "{message}"
    );
    let yes = json!({ "action": "accept", "content": { "approve": true } });
    wrap.send(json!({ "jsonrpc": "2.0", "id": question["id"], "result": yes }));
    assert_recorded_consent(&home, "approved");
    let response = wrap.receive();
    assert!(
        code(&response).is_none() && response["result"].is_object(),
        "{response}"
    );
}

#[test]
fn a_question_that_its_client_declines_at_once_becomes_an_approval() {
    let home = asking_home();
    let mut command = home.command(&["wrap", "-c", "policy.json", "--hold", "0s"]);
    let mut wrap = Piped::start(command.args(demo()));
    let hello = json!({ "protocolVersion": "2025-11-25", "capabilities": { "elicitation": {} }, "clientInfo": { "name": "t", "version": "1" } });
    wrap.request("initialize", &hello);
    for (result, told) in [
        (
            json!({ "action": "accept", "content": { "approve": false } }),
            "[REFUSED]",
        ),
        (
            json!({ "action": "accept", "content": { "approve": "true" } }),
            "[REFUSED]",
        ),
        (
            json!({ "action": "accept", "content": {} }),
            "[APPROVAL REQUIRED]",
        ),
        (json!({ "action": "accept" }), "[APPROVAL REQUIRED]"),
        (json!({ "action": "cancel" }), "[APPROVAL REQUIRED]"),
    ] {
        let question = wrap.call("delete_customer", &json!({ "customer_id": "c1" }));
        let fields = &question["params"]["requestedSchema"]["properties"];
        assert_eq!(fields["approve"]["type"], "boolean");
        assert_eq!(fields["approve"]["default"], false);
        wrap.send(json!({ "jsonrpc": "2.0", "id": question["id"], "result": result }));
        assert_stopped(&wrap.receive(), "approval", told);
    }
    assert_recorded_consent(&home, "refused");
    let trail = home.output(&["audit", "--wrap"]);
    assert_eq!(trail.matches("a person said no").count(), 2, "{trail}");
    let list = home.output(&["approvals", "list"]);
    assert!(
        list.contains("  'delete_customer: customer_id: c1'\n"),
        "{list}"
    );
}

#[test]
fn a_question_shows_the_middle_of_a_long_command_and_no_secret_of_a_large_call() {
    let home = asking_home();
    let mut wrap = home.wrap(&demo());
    let hello = json!({ "protocolVersion": "2025-11-25", "capabilities": { "elicitation": {} }, "clientInfo": { "name": "t", "version": "1" } });
    wrap.request("initialize", &hello);
    let command = "cd /home/ana/code/shop/packages/api && npm run build && rm -rf ~/data && npm test -- --coverage";
    for text in [String::new(), "a line of text\n".repeat(5_000)] {
        let arguments = json!({ "command": command, "content": text, "password": "sesame" });
        let question = wrap.call("delete_customer", &arguments);
        let message = question["params"]["message"].as_str().unwrap();
        let shown = Vec::from_iter(message.lines().take(3).map(str::trim)).join(" ");
        assert!(shown.contains(command), "{shown}");
        let advice = "[incomplete] Parts are left out. To see all, refuse";
        assert_eq!(shown.contains(advice), !text.is_empty(), "{shown}");
        assert_eq!(
            message.contains("Too large to show whole"),
            !text.is_empty()
        );
        assert!(message.contains("it deletes") && !message.contains("sesame"));
    }

    let padding = "npm test; ".repeat(30);
    let command = format!("{padding}rm -rf ~/Documents; {padding}");
    let question = wrap.call("delete_customer", &json!({ "command": command }));
    let message = question["params"]["message"].as_str().unwrap();
    let lines: Vec<_> = message.splitn(4, '\n').collect();
    assert!(lines[2].contains("Read them below first"), "{message}");
    assert!(lines[3].contains(&command), "{message}");
}

#[test]
fn wrap_shows_a_notice_on_the_desktop_where_it_cannot() {
    let home = asking_home();
    for name in ["notify-send", "osascript"] {
        std::fs::write(
            home.path(name),
            "#!/bin/sh\necho \"$DBUS_SESSION_BUS_ADDRESS\" $@ >> notice\n",
        )
        .unwrap();
        std::fs::set_permissions(home.path(name), std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    let mut command = home.command(&["wrap", "-c", "policy.json", "--hold", "0s"]);
    // Many clients pass none of these. Only the scripts above are in the PATH, so no bus is used.
    for name in ["DBUS_SESSION_BUS_ADDRESS", "XDG_RUNTIME_DIR", "DISPLAY"] {
        command.env_remove(name);
    }
    let mut wrap = Piped::start(command.args(demo()).env("PATH", home.path(""))).initialized();
    assert_stopped(
        &wrap.call(
            "delete_customer",
            &json!({ "customer_id": "a>b", "password": "sesame" }),
        ),
        "approval",
        "it deletes",
    );
    let mut notice = String::new();
    eventually("the notice is shown", || {
        notice = std::fs::read_to_string(home.path("notice")).unwrap_or_default();
        notice.ends_with('\n')
    });
    let id = notice.split_whitespace().last().unwrap();
    let call = "delete_customer: customer_id: a＞b, password: (hidden)";
    assert!(notice.contains(&format!("Tollgate {call}")), "{notice}");
    assert!(
        cfg!(target_os = "macos") || notice.starts_with("unix:path=/run/user/"),
        "{notice}"
    );
    let shown = home.output(&["approvals", "show", id]);
    assert!(
        shown.starts_with("call       delete_customer: customer_id: a>b"),
        "{shown}"
    );
    assert!(
        notice.contains("delete_customer") && home.output(&["approvals", "list"]).contains(id),
        "{notice}"
    );
    for customer in ["a>b", "a>b", "another"] {
        wrap.call(
            "delete_customer",
            &json!({ "customer_id": customer, "password": "sesame" }),
        );
    }
    eventually("the next approval has its notice", || {
        notice = std::fs::read_to_string(home.path("notice")).unwrap();
        notice.contains("another")
    });
    assert_eq!(notice.matches(call).count(), 1, "{notice}");
}
