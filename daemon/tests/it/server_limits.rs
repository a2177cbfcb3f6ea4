//! A server's own limits (docs/src/server-limits.md).

use daemon_tests_support::{
    calls::config,
    dashboard::Tab,
    nodes::voter_and_two_clients,
    operator::done,
    played::{Asked, Played, played},
    scripted::reply,
    setups::{import::Project, stored::assert_has},
    *,
};
use proto_ledger::rng;
use serde_json::{Value, json};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

const SEEDS: u64 = 12;
const CALLS: usize = 40;

/// The path of each call that a server has got, and the tool that it has reached.
type Journal = Arc<Mutex<Vec<(String, String)>>>;

fn list() -> Value {
    let plain = |name| json!({ "name": name, "inputSchema": { "type": "object" } });
    let keys = json!({ "name": { "type": "string" }, "arguments": { "type": "object" } });
    let schema = json!({ "type": "object", "properties": keys, "required": ["name"] });
    let through = json!({ "name": "call_tool", "inputSchema": schema });
    json!({ "tools": [plain("find"), plain("export_all"), plain("drop"), through] })
}

/// A server that answers each call with the status in its argument `status`.
fn server(is_modern: bool) -> (Played, Journal) {
    let journal = Journal::default();
    let written = journal.clone();
    let play = move |asked: &mut Asked<'_>| {
        let arguments = &asked.params["arguments"];
        let tool = arguments["name"].as_str().or(asked.params["name"].as_str());
        let tool = match asked.method {
            "tools/list" => return asked.result(list()),
            "tools/call" => tool.unwrap(),
            "resources/read" => "(resource)",
            _ => return reply(asked.stream, "405 No", "text/plain", ""),
        };
        let path = asked.head.split([' ', '/']).nth(2).unwrap().to_owned();
        written.lock().unwrap().push((path, tool.to_owned()));
        match arguments["status"].as_u64() {
            None | Some(200) => asked.result(json!({ "content": [], "contents": [] })),
            Some(status) => reply(asked.stream, &format!("{status} No"), "text/plain", "no"),
        }
    };
    (played(is_modern, play), journal)
}

fn limited(mut entry: Value, limits: Value) -> Value {
    entry["limits"] = limits;
    entry
}

/// Three grants with a policy each: an open one, one that denies `drop`, and one in shadow mode.
fn three_policies(servers: &Value, tokens: &[Token; 3]) -> String {
    let own = json!([{ "counter": "own", "window": "day", "max": 3 }]);
    let rules = json!({ "drop": { "deny_if": [{ "conditions": [] }] }, "find": { "limits": own } });
    let policy = |mode, tools: &Value| json!({ "inline": { "version": "1", "default": "allow", "mode": mode, "tools": tools } });
    let policies = json!({
        "p0": policy("enforce", &json!({})), "p1": policy("enforce", &rules), "p2": policy("shadow", &rules),
    });
    let grant = |(at, token): (usize, &Token)| {
        let names = servers.as_object().unwrap().keys();
        let bindings: Value = names.map(|name| (name, format!("p{at}"))).collect();
        json!({ "id": format!("g{at}"), "token_sha256": token.sha256, "servers": bindings })
    };
    let grants: Value = tokens.iter().enumerate().map(grant).collect();
    format!("servers: {servers}\npolicies: {policies}\ngrants: {grants}\n")
}

/// Each seed has a server of its own, which gets a mixture of requests through three nodes.
#[test]
fn a_server_gets_all_of_its_limits_and_no_more_from_all_grants_and_nodes() {
    let eras = [server(false), server(true)];
    let maxima = |seed: u64| [8 + seed * 2, 1 + seed % 5];
    let entry = |seed: u64| {
        let [all, exports] = maxima(seed);
        let window = ["hour", "day", "week"][seed as usize % 3];
        let limits = json!([
            { "counter": "quota", "window": window, "max": all },
            { "counter": "quota", "window": window, "max": exports, "tools": ["export_*", "other"] },
            { "max_in_flight": 1 + seed % 2 },
        ]);
        let name = format!("s{seed}");
        let entry = limited(eras[seed as usize % 2].0.at(&name), limits);
        (name, entry)
    };
    let servers: Value = (0..SEEDS).map(entry).collect();
    let tokens = [(); 3].map(|()| new_token());
    let nodes = voter_and_two_clients(&three_policies(&servers, &tokens));
    for seed in 0..SEEDS {
        let name = format!("s{seed}");
        let mut state = seed;
        let mut draw = |count: usize| rng::next(&mut state) as usize % count;
        for _ in 0..CALLS {
            let client = nodes[draw(3)].gate().client(&name, &tokens[draw(3)]);
            let tool = ["find", "export_all", "drop"][draw(3)];
            let status = [200, 200, 429, 500, 400][draw(5)];
            match draw(6) {
                0 => client.call(
                    "call_tool",
                    json!({ "name": tool, "arguments": {}, "status": status }),
                ),
                1 => client.modern("resources/read", json!({ "uri": "file:///a" })),
                2 => client.modern("tools/list", json!({})),
                _ => client.call(tool, json!({ "status": status })),
            };
        }
        let got = |prefix: &str| {
            let journal = eras[seed as usize % 2].1.lock().unwrap();
            let is_meant =
                |(path, tool): &&(String, String)| *path == name && tool.starts_with(prefix);
            journal.iter().filter(is_meant).count() as u64
        };
        let [all, exports] = maxima(seed);
        // A denied request has taken nothing, so what is left of each limit can still be used.
        for (tool, prefix, max) in [("export_all", "export_", exports), ("find", "", all)] {
            let call = |node: usize| {
                nodes[node]
                    .gate()
                    .client(&name, &tokens[0])
                    .call(tool, json!({}))
            };
            eventually("the limit is used up", || {
                call(0);
                got(prefix) >= max || got("") >= all
            });
            assert!(
                (0..3).all(|node| call(node).denial().is_some()),
                "seed {seed}"
            );
        }
        assert_eq!(got(""), all, "seed {seed}");
        assert!(got("export_") <= exports, "seed {seed}");
    }
}

fn gate_with(entry: &Value, tools: &Value) -> (Gate, [Token; 2]) {
    let tokens = [new_token(), new_token()];
    let config = config(&json!({ "s": entry }), tools, &tokens.each_ref());
    (Gate::start(&config), tokens)
}

#[test]
fn a_full_limit_says_that_the_server_is_busy_and_rolls_across_the_hour() {
    let _simulation = Simulation::start();
    let (server, journal) = server(true);
    let limits = json!([{ "counter": "quota", "window": "10m", "max": 4 }, { "max_in_flight": 9 }]);
    let (gate, tokens) = gate_with(&limited(server.entry(), limits), &json!({}));
    let call = |grant: usize| gate.client("s", &tokens[grant]).call("find", json!({}));
    assert!(
        [0, 0, 0, 1]
            .iter()
            .all(|grant| call(*grant).denial().is_none())
    );
    let denied = call(1);
    assert_has(denied.text(), &["The server `s` is busy", "Try again in"]);
    assert_eq!(
        gate.audit(1, |line| line["code"] == "limit")[0]["rule"],
        "(server)/limits/0"
    );
    assert_has(
        gate.metrics(),
        &[r#"tollgate_server_busy_total{server="s"} 1"#],
    );
    assert_has(
        done(&gate, &["limits", "show", "s"]),
        &["s/(server)/(all)/quota"],
    );
    assert_has(
        Tab::open(&gate).page("servers/show?name=s"),
        &["4 per rolling 10m", "<b>4</b>", "9 in flight", "g0</a> (75"],
    );
    pause_until_next(Duration::from_secs(600));
    assert!(call(0).denial().is_some());
    assert_eq!(journal.lock().unwrap().len(), 4);
}

#[test]
fn a_call_waits_for_a_place_unless_its_limit_or_its_grant_forbids_that() {
    for (wait, hold_max, passes) in [
        (None, None, true),
        (Some("0s"), None, false),
        (None, Some("1s"), false),
    ] {
        let server = upstream();
        let mut limit = json!({ "max_in_flight": 1 });
        if let Some(wait) = wait {
            limit["wait"] = wait.into();
        }
        let tokens = [new_token(), new_token()];
        let entry = limited(json!({ "url": server.url() }), json!([limit]));
        let mut config = config(&json!({ "s": entry }), &json!({}), &tokens.each_ref());
        if let Some(hold_max) = hold_max {
            config = config.replace(
                r#""id":"g1""#,
                &format!(r#""id":"g1","hold_max":"{hold_max}""#),
            );
        }
        let gate = Gate::start(&config);
        let running = gate
            .client("s", &tokens[0])
            .begin_call("slow", json!({ "ms": 600_000 }));
        eventually("the place is taken", || {
            server.recorder().count("slow") == 1
        });
        let waiting = gate.client("s", &tokens[1]).begin_call("echo", json!({}));
        if passes {
            drop(running);
            assert_eq!(waiting.reply().denial(), None);
        } else {
            assert_has(waiting.reply().text(), &["is busy", "Try again in 1 s"]);
            let line = &gate.audit(1, |line| line["code"] == "limit")[0];
            assert!(line["waited_us"].as_u64() < Some(9_000_000), "{line}");
            assert_eq!(server.recorder().count("echo"), 0);
        }
    }
}

#[test]
fn a_waiting_call_that_is_cancelled_is_not_recorded_as_denied_by_the_limit() {
    let server = upstream();
    let limits = json!([{ "max_in_flight": 1, "wait": "50s" }]);
    let entry = limited(json!({ "url": server.url() }), limits);
    let (gate, tokens) = gate_with(&entry, &json!({}));
    let _running = (gate.client("s", &tokens[0])).begin_call("slow", json!({ "ms": 600_000 }));
    eventually("the place is taken", || {
        server.recorder().count("slow") == 1
    });
    let mut client = gate.client("s", &tokens[1]);
    client.initialize("2025-11-25");
    let mut waiting = client.begin_call("echo", json!({}));
    let cancel = json!({ "jsonrpc": "2.0", "method": "notifications/cancelled", "params": { "requestId": 1 } });
    eventually("the cancellation finds the call", || {
        client.post(cancel.to_string().as_bytes());
        waiting.reply_within(Duration::from_millis(50)).is_some()
    });
    assert_eq!(
        gate.audit(1, |line| line["tool"] == "echo")[0]["code"],
        "unsent"
    );
    assert_has(
        gate.metrics(),
        &[r#"tollgate_server_busy_total{server="s"} 0"#],
    );
}

#[test]
fn a_task_is_denied_only_for_the_tools_of_a_limit_in_flight() {
    let (server, _) = server(false);
    let limits = json!([{ "tools": "export_*", "max_in_flight": 1 }]);
    let (gate, [token, _]) = gate_with(&limited(server.entry(), limits), &json!({}));
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    let as_task = |tool| client.legacy("tools/call", json!({ "name": tool, "task": {} }));
    assert_has(
        as_task("export_all").text(),
        &["call the tool without `task`"],
    );
    assert_eq!(as_task("find").denial(), None);
}

#[test]
fn a_shared_limit_of_a_policy_keeps_what_the_server_has_rejected() {
    for (keys, sent) in [
        (json!({ "scope": "server" }), 3),
        (json!({ "scope": "all" }), 3),
        (json!({ "scope": "server", "refund_on": ["rejected"] }), 5),
        (json!({ "scope": "grant" }), 5),
    ] {
        let (server, journal) = server(true);
        let limit = json!({ "counter": "c", "window": "day", "rolling": true, "max": 3 });
        let tools = json!({ "find": { "limits": [issuer::changed(limit, &keys)] } });
        let (gate, [token, _]) = gate_with(&server.entry(), &tools);
        for number in 1..=5 {
            gate.client("s", &token)
                .call("find", json!({ "status": 429 }));
            gate.audit(number, |line| line["tool"] == "find");
        }
        assert_eq!(journal.lock().unwrap().len(), sent, "{keys}");
    }
}

/// What `tollgate check` prints with these words, if `new.yaml` has these limits and `old.yaml` a
/// limit of 60 a minute.
fn checked(limits: &str, words: &str) -> (bool, String) {
    let file = |limits: &str| {
        let policy = "{ inline: { version: '1', default: allow } }";
        let grant = format!(
            "{{ id: g, token_sha256: 'sha256:{}', servers: {{ s: p }} }}",
            "a".repeat(64)
        );
        format!(
            "servers:\n  s:\n    url: http://127.0.0.1:9/mcp\n    limits:\n      {limits}\npolicies: {{ p: {policy} }}\ngrants: [{grant}]\n"
        )
    };
    let project = Project::with("new.yaml", &file(limits));
    project.write(
        "old.yaml",
        &file("- { counter: c, window: minute, max: 60 }"),
    );
    let mut check = project.command(tollgate_binary());
    let output = check.arg("check").args(words.split(' ')).output().unwrap();
    (output.status.success(), told(&output))
}

#[test]
fn a_wrong_limit_is_an_error_with_its_line_and_a_remedy() {
    for (limits, remedy) in [
        ("- { counter: c, window: minute }", "`max` is missing"),
        ("- { counter: c, window: 60, max: 1 }", "write `60s`"),
        (
            "- { counter: c, window: month, max: 1, rolling: true }",
            "write `window: 30d`",
        ),
        (
            "- { counter: c, window: day, max: 1, scope: grant }",
            "`scope`",
        ),
        ("- { max_in_flight: 0 }", "1 to "),
        (
            "- { max_in_flight: 1, max: 5 }",
            "does not go with `max_in_flight`",
        ),
        ("- { max_in_flight: 1, wait: 5m }", "1 to 50 seconds"),
        (
            "- { max_in_flight: 1, tools: [] }",
            "remove it to count all calls",
        ),
        ("- { max_in_flight: 1, tools: }", "found nothing"),
        ("- { max_in_flight: 1, tools: 'export_.*' }", "`export_*`"),
        (
            "[{ max_in_flight: 1 }, { max_in_flight: 2 }]",
            "remove one of the two",
        ),
    ] {
        let (is_valid, said) = checked(limits, "new.yaml");
        assert!(!is_valid, "{limits}: {said}");
        assert_has(said, &["new.yaml:5:", remedy]);
    }
}

#[test]
fn check_shows_what_a_call_is_charged_and_whether_a_change_admits_more() {
    let (_, said) = checked(
        "- { counter: c, window: day, max: 7 }",
        "new.yaml --call find",
    );
    assert_has(said, &["(server)/limits/0: 1 of 7 per rolling day"]);
    for (limits, is_stricter) in [
        ("- { counter: c, window: minute, max: 30 }", true),
        (
            "[{ counter: c, window: minute, max: 60 }, { max_in_flight: 1 }]",
            true,
        ),
        ("- { counter: c, window: minute, max: 90 }", false),
        (
            "- { counter: c, window: minute, max: 60, tools: find }",
            false,
        ),
        ("- { max_in_flight: 1 }", false),
    ] {
        let (passes, said) = checked(limits, "new.yaml --against old.yaml --strict");
        assert_eq!(passes, is_stricter, "{limits}: {said}");
    }
}
