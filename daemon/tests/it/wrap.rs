//! Without a daemon: `wrap`, `connect`, `tools` and `policy draft` (docs/src/wrap.md).

mod order;

use daemon_tests_support::{
    piped::{Piped, denial},
    setups::wrap::{Home, STUCK, demo, limited, running_processes},
    *,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::{
    fs,
    io::{BufRead, BufReader},
};

fn text(reply: &Value) -> &str {
    reply["result"]["content"][0]["text"]
        .as_str()
        .unwrap_or_else(|| panic!("{reply}"))
}

#[test]
fn a_limit_holds_over_three_wraps_of_which_one_is_killed() {
    let (home, server) = (Home::with(&json!({ "echo": limited(10) })), upstream());
    let start = || home.wrap(&["--upstream", &server.url()]).initialized();
    let mut killed = start();
    assert_eq!(denial(&killed.echo()), None);
    drop(killed);
    std::thread::scope(|scope| {
        for mut wrap in [start(), start(), start()] {
            scope.spawn(move || {
                let replies: Vec<_> = (0..10).map(|_| wrap.echo()).collect();
                assert_eq!(denial(&replies[9]), Some("limit"));
            });
        }
    });
    assert_eq!(server.recorder().count("echo"), 10);
}

#[test]
fn charges_are_taken_together_and_refunded_within_their_bound() {
    let by_text =
        json!({ "counter": "each", "window": "366d", "max": 1, "key": "args.text", "keys_max": 2 });
    let mut echo = limited(3);
    echo["limits"].as_array_mut().unwrap().push(by_text);
    let home = Home::with(&json!({ "echo": echo, "reject": limited(1) }));
    let mut wrap = home.wrap(&demo()).initialized();
    for (text, code) in [
        ("a", None),
        ("a", Some("limit")),
        ("a", Some("limit")),
        ("b", None),
        ("c", Some("rule")),
    ] {
        assert_eq!(
            denial(&wrap.call("echo", &json!({ "text": text }))),
            code,
            "{text}"
        );
    }
    // The first is refunded, which uses up `refund_max`.
    for code in [None, None, Some("limit")] {
        assert_eq!(
            denial(&wrap.call("reject", &json!({ "code": -32601 }))),
            code
        );
    }
}

#[test]
fn a_running_wrap_follows_its_policy_and_a_broken_edit_lifts_nothing() {
    let home = Home::with(&json!({ "echo": limited(2) }));
    let path = home.path("policy.json");
    let secret = "correct-horse-battery";
    let mut command = home.command(&["wrap", "-c", "policy.json"]);
    let mut wrap = Piped::start(command.args(demo()).env("DB_PASSWORD", secret)).initialized();
    let mut echo = || wrap.call("echo", &json!({ "message": secret }));
    assert!(text(&echo()).contains(secret));

    let mut policy = json!({ "version": "1", "default": "deny", "tools": { "echo": limited(2) } });
    policy["tools"]["echo"]["mask"] = json!([{ "find": ["secrets"] }]);
    fs::write(&path, policy.to_string()).unwrap();
    assert!(text(&echo()).contains("[masked"));
    for slip in [
        r#"{"version": "1", "default": "allow", "tolls": {}}"#,
        "{",
        "",
    ] {
        fs::write(&path, slip).unwrap();
        assert_eq!(denial(&echo()), Some("limit"), "{slip}");
    }
    fs::remove_file(&path).unwrap();
    assert_eq!(denial(&echo()), Some("limit"));
    fs::write(&path, r#"{"version": "1", "default": "allow"}"#).unwrap();
    assert!(text(&echo()).contains(secret));
    assert!(
        wrap.finish()
            .1
            .contains("the last good rules stay in force")
    );
}

#[test]
fn calls_that_cannot_be_counted_are_denied() {
    let home = Home::with(&json!({ "echo": limited(5) }));
    fs::write(home.path("counters.json"), "{").unwrap();
    for state in [".", "policy.json/below"] {
        let mut wrap = home.wrap(&["--state", state, "--audit", "off", "--", "cat"]);
        assert_eq!(denial(&wrap.echo()), Some("unreachable"));
        assert!(wrap.finish().1.contains("cannot be used"));
    }
}

/// 597c760 wrote the fixture with a clock in the year 2200, so that its windows have not ended: two calls with the message
/// `a` and one with `b`. The counters are found by the policy's path, which is why that is a fixed one.
#[cfg(target_os = "linux")]
#[test]
fn counters_of_format_1_go_on_counting_and_newer_ones_are_called_newer() {
    let (home, policy) = (Home::with(&json!({})), "/tmp/tollgate-wrap-fixture.yaml");
    let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored/wrap-1/.");
    let copied = program("cp").args(["-r", fixture, &home.path("")]).status();
    assert!(copied.unwrap().success());
    let text = fs::read(home.path("policy.yaml")).unwrap();
    daemon_tests_support::setups::stored::place_policy(policy, &text);
    let mut wrap = Piped::start(home.command(&["wrap", "-c", policy]).args(demo())).initialized();
    let mut call =
        |message| denial(&wrap.call("echo", &json!({ "message": message }))).map(str::to_owned);
    let denied = ["a", "b", "b", "c", "d"].map(|message| call(message).is_some());
    assert_eq!(denied, [true, false, true, false, true]);

    let mut states = fs::read_dir(home.path("tollgate/wrap")).unwrap();
    let state = states.next().unwrap().unwrap().path();
    assert_eq!(
        fs::read_to_string(state.join("counters.version")).unwrap(),
        "1\n"
    );
    let counted = fs::read(state.join("counters.json")).unwrap();
    fs::write(state.join("counters.version"), "2\n").unwrap();
    assert_eq!(call("e").as_deref(), Some("unreachable"));
    assert!(wrap.finish().1.contains("a newer Tollgate wrote them"));
    assert_eq!(fs::read(state.join("counters.json")).unwrap(), counted);
}

/// `cat` shows what a server receives, and lets the client play the server.
#[test]
fn a_hostile_client_gets_nothing_past_the_policy() {
    let home =
        Home::with(&json!({ "echo": limited(1), "slow": { "limits": [{ "max_in_flight": 1 }] } }));
    let mut wrap = home.wrap(&["--", "cat"]);
    let denied = r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"wipe"}}"#;
    for line in [
        format!("[{denied}]"),
        denied.replace(r#""id":1,"#, ""),
        denied.replace(r#""name""#, r#""name":"echo","name""#),
        denied.replace("tools/call", "Tools/Call"),
        format!(r#"{{"jsonrpc":"2.0","id":1,"method":"ping"}}{denied}"#),
    ] {
        wrap.send(&line);
        assert!(wrap.receive()["error"].is_object(), "{line}");
    }
    // With `tr`, a message that still had a carriage return would not come back as JSON.
    let mut shown = home.wrap(&["--", "stdbuf", "-o0", "tr", "\\r", "!"]);
    shown.send(format!(
        "{{\"jsonrpc\":\"2.0\",\"id\":2,\"method\":\"ping\",\"params\":{{\"x\":\r{denied}\r}}}}"
    ));
    assert_eq!(shown.receive()["method"], "ping");

    // An error under the client's own id refunds nothing.
    assert_eq!(wrap.echo()["method"], "tools/call");
    wrap.send(json!({ "jsonrpc": "2.0", "id": 7, "error": { "code": -32601, "message": "" } }));
    wrap.receive();
    assert_eq!(denial(&wrap.echo()), Some("limit"));

    // A call is in flight until the server answers it.
    let mut wrap = home.wrap(&["--", "cat"]);
    let id = wrap.call("slow", &json!({}))["id"].take();
    assert_eq!(denial(&wrap.call("slow", &json!({}))), Some("limit"));
    wrap.send(json!({ "jsonrpc": "2.0", "method": "notifications/cancelled", "params": { "requestId": 7 } }));
    assert_eq!(wrap.receive()["params"]["requestId"], id);
    for _twice in 0..2 {
        wrap.send(json!({ "jsonrpc": "2.0", "id": id, "result": {} }));
    }
    assert_eq!(wrap.receive()["id"], 7);
    assert_eq!(wrap.call("slow", &json!({}))["method"], "tools/call");
}

#[test]
fn a_vendors_method_passes_if_it_is_named_and_always_through_connect() {
    let home = Home::with(&json!({}));
    let mut wrap = home.wrap(&["--extra-method", "acme/reindex", "--", "cat"]);
    assert_eq!(
        wrap.request("acme/reindex", &json!({}))["method"],
        "acme/reindex"
    );
    assert_eq!(
        wrap.request("acme/other", &json!({}))["error"]["code"],
        -32601
    );

    let server = upstream();
    let mut connect = Piped::start(&mut home.command(&["connect", &server.url()])).initialized();
    connect.request("acme/other", &json!({}));
    let requests = server.recorder().requests();
    assert!(
        requests
            .iter()
            .any(|request| request.body.contains("acme/other"))
    );
}

#[test]
fn a_command_gets_the_clients_messages_unchanged_and_in_their_order_in_any_version() {
    let home = Home::with(&json!({}));
    let mut wrap = home.wrap(&["--", "cat"]);
    let hello = json!({ "protocolVersion": "2031-01-01", "capabilities": { "roots": {} }, "clientInfo": { "name": "own" } });
    let later = json!({ "_meta": { "io.modelcontextprotocol/protocolVersion": "2031-01-01", "progressToken": "t" } });
    let mut messages = vec![
        json!({ "jsonrpc": "2.0", "id": "a", "method": "initialize", "params": hello }),
        json!({ "jsonrpc": "2.0", "id": "b", "method": "subscriptions/listen", "params": later }),
    ];
    for id in 0..300 {
        messages.push(json!({ "jsonrpc": "2.0", "id": id, "method": "ping" }));
        messages.push(json!({ "jsonrpc": "2.0", "method": "notifications/roots/list_changed" }));
    }
    let lines: Vec<_> = messages.iter().map(Value::to_string).collect();
    wrap.send(lines.join("\n"));
    for line in lines {
        assert_eq!(wrap.line(), line);
    }
}

#[test]
fn a_commands_notifications_and_responses_keep_their_order() {
    let home = Home::with(&json!({ "echo": {} }));
    let note = r#"{"jsonrpc":"2.0","method":"notifications/message"}"#;
    let script = format!(r#"s|\(.*\),"method".*|{note}\n\1,"result":{{}}}}\n{note}|"#);
    let mut wrap = home.wrap(&["--", "sed", "--unbuffered", &script]);
    let call = |id| {
        format!(r#"{{"jsonrpc":"2.0","id":{id},"method":"tools/call","params":{{"name":"echo"}}}}"#)
    };
    wrap.send((0..200).map(call).collect::<Vec<_>>().join("\n"));
    for id in 0..200 {
        let ids = [(); 3].map(|()| wrap.receive()["id"].take());
        assert_eq!(ids, [Value::Null, json!(id), Value::Null]);
    }
}

#[test]
fn a_message_over_the_bounds_of_a_daemon_passes_in_both_directions_between_files() {
    let home = Home::with(&json!({}));
    let data = "x".repeat(17 << 20);
    let line =
        format!(r#"{{"jsonrpc":"2.0","id":1,"method":"ping","params":{{"data":"{data}"}}}}"#)
            + "\n";
    fs::write(home.path("in"), &line).unwrap();
    let mut wrap = home.command(&["wrap", "-c", "policy.json", "--", "cat"]);
    wrap.stdin(fs::File::open(home.path("in")).unwrap());
    wrap.stdout(fs::File::create(home.path("out")).unwrap());
    assert!(wrap.status().unwrap().success());
    assert!(fs::read_to_string(home.path("out")).unwrap() == line);
}

#[test]
fn each_process_is_one_session_in_both_eras_and_its_denials_are_on_standard_error() {
    let once = json!({ "counter": "calls", "window": "366d", "max": 1, "scope": "session" });
    let home = Home::with(&json!({ "echo": { "limits": [once] } }));
    for _ in 0..2 {
        let mut wrap = home.wrap(&demo());
        wrap.send(Client::modern_body("tools/call", json!({ "name": "echo" })));
        assert_eq!(denial(&wrap.receive()), None);
        let mut wrap = wrap.initialized();
        assert_eq!(denial(&wrap.echo()), Some("limit"));
        assert!(
            wrap.finish()
                .1
                .contains("tollgate: denied \"echo\": limit ")
        );
    }
}

#[test]
fn environment_standard_error_signals_and_exit_status_are_the_commands() {
    let home = Home::with(&json!({}));
    let (code, stderr) = home
        .wrap(&["--", "sh", "-c", "echo $XDG_STATE_HOME/ >&2; exit 3"])
        .finish();
    assert_eq!((code, stderr.trim()), (Some(3), &*home.path("")));
    let wrap = home.wrap(&["--", "sh", "-c", "echo ready; exec sleep 20"]);
    assert_eq!(wrap.line(), "ready");
    kill_process(Pid::from_child(&wrap.child), Signal::TERM).unwrap();
    assert_eq!(wrap.finish().0, Some(128 + 15));
}

#[test]
fn a_server_does_not_inherit_the_package_that_npx_started_wrap_from() {
    let home = Home::with(&json!({}));
    let mut wrap = home.command(&["wrap", "-c", "policy.json", "--", "sh", "-c"]);
    wrap.arg("echo ${npm_config_package:-none}")
        .env("npm_config_package", "tollgate-gateway");
    assert_eq!(Piped::start(&mut wrap).line(), "none");
}

#[test]
fn a_stuck_server_and_its_child_end_with_a_killed_wrap() {
    let home = Home::with(&json!({}));
    let mut wrap = home.wrap(&["--", "sh", "-c", STUCK]);
    let pids = running_processes(&wrap);
    // As the TypeScript SDK ends a server.
    drop(wrap.child.stdin.take());
    kill_process(Pid::from_child(&wrap.child), Signal::TERM).unwrap();
    pause(std::time::Duration::from_millis(200));
    assert!(pids.iter().all(|&pid| runs(pid)));
    wrap.child.kill().unwrap();
    eventually("both have ended", || !pids.iter().any(|&pid| runs(pid)));
}

#[test]
fn what_a_server_leaves_behind_ends_with_wrap() {
    let home = Home::with(&json!({}));
    let script = "sleep 60 >/dev/null 2>&1 & echo $!; read line; exit 0";
    let wrap = home.wrap(&["--", "sh", "-c", script]);
    let pids = running_processes(&wrap);
    assert_eq!(wrap.finish().0, Some(0));
    eventually("it has ended", || !runs(pids[0]));
}

#[test]
fn a_signal_reaches_the_child_of_a_launcher_that_does_not_pass_it_on() {
    let home = Home::with(&json!({}));
    let script = r#"sh -c 'trap "echo heard; exit" TERM; echo ready; sleep 20 & wait'; exit"#;
    let wrap = home.wrap(&["--", "sh", "-c", script]);
    assert_eq!(wrap.line(), "ready");
    kill_process(Pid::from_child(&wrap.child), Signal::TERM).unwrap();
    assert_eq!(wrap.line(), "heard");
}

#[test]
fn a_misspelt_tool_is_reported_at_the_first_list() {
    let home = Home::with(&json!({ "ecco": {} }));
    let mut wrap = home.wrap(&demo()).initialized();
    assert_eq!(
        wrap.request("tools/list", &json!({}))["result"]["tools"],
        json!([])
    );
    assert!(wrap.finish().1.contains("did you mean `echo`?"));
}

#[test]
fn connect_waits_through_a_restart_and_executes_nothing_twice() {
    let (server, token) = (upstream(), new_token());
    let policy = inline(
        "p",
        &json!({ "version": "1", "default": "allow", "tools": {} }),
    );
    let start = |more: &str| Gate::before(&server, &policy, &[("g", &token, "p")], more);
    // An address of its own, so that no other test takes the port in between.
    let listeners = |address: &str| format!("listeners:\n  - address: {address}\n");
    let gate = start(&listeners("127.0.71.1:0"));
    let address = gate.address.to_string();
    let connect = |token: &str| {
        let url = format!("http://{address}/mcp/s");
        Piped::start(
            program(tollgate_binary())
                .args(["connect", &url])
                .env("TOLLGATE_URL", &url)
                .env("TOLLGATE_TOKEN", token),
        )
    };
    let refused = connect(&new_token().text).request("initialize", &json!({}));
    assert!(
        refused["id"] == 7 && refused.to_string().contains("A valid grant"),
        "{refused}"
    );

    let mut client = connect(&token.text).initialized();
    assert!(text(&client.echo()).contains("hello"));
    drop(gate);
    let mut late = connect(&token.text);
    late.send(Client::modern_body("tools/list", json!({})));
    let mut log = BufReader::new(late.child.stderr.take().unwrap()).lines();
    assert!(log.next().unwrap().unwrap().contains("trying again"));
    let _gate = start(&listeners(&address));
    assert!(late.receive()["result"]["tools"].is_array());
    assert!(text(&client.echo()).starts_with("[SESSION RESTARTED]"));
    assert!(text(&client.echo()).contains("hello"));

    // Other requests are repeated in the new session, and the agent still hears of the loss.
    server.forget_sessions();
    assert!(client.request("tools/list", &json!({}))["result"].is_object());
    assert!(text(&client.echo()).starts_with("[SESSION RESTARTED]"));
    assert!(text(&client.echo()).contains("hello"));
    assert_eq!(server.recorder().count("echo"), 3);
}

#[test]
fn a_draft_can_be_used_as_it_is_in_every_dialect() {
    for (dialect, destructive) in [
        ("native", "hidden"),
        ("intercept", "hidden"),
        ("catalogue", "rule"),
    ] {
        let home = Home::with(&json!({}));
        let draft = home.output(
            &[
                &["policy", "draft", "--dialect", dialect],
                &demo()[..],
                &["--page-size", "4"],
            ]
            .concat(),
        );
        fs::write(home.path("policy.json"), &draft).unwrap();
        let report = home.output(&["check", "policy.json"]).to_lowercase();
        assert!(
            report.contains(dialect) && !report.contains("warning:"),
            "{report}"
        );
        let mut wrap = home.wrap(&demo()).initialized();
        for (tool, code) in [
            ("list_customers", None),
            ("echo", None),
            ("create_charge", Some("rule")),
            ("delete_account", Some(destructive)),
            ("added_later", Some("default")),
        ] {
            assert_eq!(
                denial(&wrap.call(tool, &json!({}))),
                code,
                "{tool}\n{draft}"
            );
        }
    }
}

#[test]
fn a_cancelled_call_is_recorded_as_that_although_its_command_answers() {
    let home = Home::with(&json!({ "echo": {} }));
    let mut wrap = home.wrap(&["--state", ".", "--", "cat"]);
    let id = wrap.echo()["id"].take();
    wrap.send(json!({ "jsonrpc": "2.0", "method": "notifications/cancelled", "params": { "requestId": 7 } }));
    wrap.receive();
    wrap.send(json!({ "jsonrpc": "2.0", "id": id, "result": {} }));
    assert_eq!(wrap.receive()["id"], 7);
    wrap.finish();
    let trail = fs::read_to_string(home.path("audit.jsonl")).unwrap();
    assert!(trail.contains(r#""end":"cancelled""#), "{trail}");
}

#[test]
fn a_client_may_use_the_id_of_an_open_request_again() {
    let home = Home::with(&json!({ "echo": {} }));
    let mut wrap = home.wrap(&["--", "cat"]);
    let forwarded = [
        wrap.echo(),
        wrap.echo(),
        wrap.request("ping", &json!({})),
        wrap.request("ping", &json!({})),
    ];
    for (at, request) in forwarded.iter().enumerate() {
        assert!(request["method"].is_string(), "{request}");
        wrap.send(json!({ "jsonrpc": "2.0", "id": request["id"], "result": { "at": at } }));
        assert_eq!(
            wrap.receive(),
            json!({ "jsonrpc": "2.0", "id": 7, "result": { "at": at } })
        );
    }
}

#[test]
fn a_reply_in_an_array_ends_its_call_with_an_error() {
    let home = Home::with(&json!({ "echo": {} }));
    let script = r#"s/"method".*/"result":{}}]/; s/^/[/"#;
    let reply = home.wrap(&["--", "sed", "--unbuffered", script]).echo();
    assert!(reply["id"] == 7 && reply["error"].is_object(), "{reply}");
}

#[test]
fn whoever_waits_for_an_unreadable_reply_gets_an_error() {
    let home = Home::with(&json!({ "echo": {} }));
    let script = r#"s/"method".*/"result":{"x":NaN}}/; s/"error"/"seen_by_server"/"#;
    let mut wrap = home.wrap(&["--", "sed", "--unbuffered", script]);
    let reply = wrap.echo();
    assert!(reply["id"] == 7 && reply["error"].is_object(), "{reply}");
    wrap.send(r#"{"jsonrpc":"2.0","id":1,"result":{"text":"\ud83d"}}"#);
    assert!(wrap.receive()["seen_by_server"].is_object());
}

#[test]
fn a_server_with_credentials_of_its_own_does_not_get_the_grants_token() {
    let (home, server) = (Home::with(&json!({})), upstream());
    let mut connect = home.command(&[
        "connect",
        &server.url(),
        "--header",
        "Authorization: Bearer ${OWN}",
    ]);
    let _client =
        Piped::start(connect.env("TOLLGATE_TOKEN", "tg_x").env("OWN", "mine")).initialized();
    assert_eq!(
        server.recorder().requests()[0].header("authorization"),
        Some("Bearer mine")
    );
}

#[test]
fn the_token_in_the_environment_goes_to_no_url_but_its_gateways() {
    let (home, server, token) = (Home::with(&json!({})), upstream(), new_token());
    let with_token = |words: &[&str]| {
        let mut command = home.command(words);
        command.env("TOLLGATE_TOKEN", &token.text);
        command
    };
    let _client = Piped::start(&mut with_token(&["connect", &server.url()])).initialized();
    let called = with_token(&["call", "echo", "--to", &server.url()]).output();
    assert!(called.unwrap().status.success());
    for request in server.recorder().requests() {
        assert_eq!(request.header("authorization"), None);
    }

    let policy = inline("p", &json!({ "version": "1", "default": "allow" }));
    let gate = Gate::before(&server, &policy, &[("g", &token, "p")], "");
    let origin = format!("http://{}", gate.address);
    let url = format!("{origin}/mcp/s");
    let line = format!(r#""TOLLGATE_URL": "{origin}""#);
    let refused =
        Piped::start(&mut with_token(&["connect", &url])).request("initialize", &json!({}));
    let why = refused["error"]["message"].as_str().unwrap();
    assert!(why.contains(&line), "{why}");
    let mut call = with_token(&["call", "echo", "--to", &url]);
    let why = String::from_utf8(call.output().unwrap().stderr).unwrap();
    assert!(why.contains(&line), "{why}");
    let called = call.env("TOLLGATE_URL", origin).output().unwrap();
    assert!(called.status.success(), "{called:?}");
}
