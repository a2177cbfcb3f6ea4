//! What a yes covers, and what becomes of a call while it waits (docs/src/approvals.md).

use daemon_tests_support::{
    approver::Approver,
    calls::{Open, text},
    setups::held_calls::{again, always, files, state},
    *,
};
use loadtest_server::Running;
use proto::{held::arguments::canonical, policy::Code};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::thread::scope;

/// A gateway with two grants, and these rules for the tool `echo`.
pub struct Setup {
    pub server: Running,
    pub gate: Gate,
    pub tokens: [Token; 2],
    pub client: Client,
    pub approver: Approver,
}

impl Setup {
    pub fn start(echo: &Value, hold: &str) -> Self {
        Self::with(echo, hold, "")
    }

    fn with(echo: &Value, hold: &str, more: &str) -> Self {
        let (server, tokens) = (upstream(), [new_token(), new_token()]);
        let gate = Gate::start(&(files(&server.url(), echo, &tokens.each_ref(), hold) + more));
        Self {
            client: gate.client("s", &tokens[0]),
            approver: Approver::at(&gate),
            server,
            gate,
            tokens,
        }
    }

    pub fn echo(&self, message: &str) -> Value {
        self.client
            .call("echo", json!({ "message": message }))
            .message()
    }

    fn change(&self, echo: &Value, hold: &str) {
        self.reload(&self.server.url(), echo, hold);
    }

    pub fn reload(&self, url: &str, echo: &Value, hold: &str) {
        let revision = || {
            let metrics = self.gate.metrics();
            let line = metrics
                .lines()
                .find(|line| line.starts_with("tollgate_view_revision "));
            line.map(str::to_owned)
        };
        let before = revision();
        self.gate
            .rewrite(&files(url, echo, &self.tokens.each_ref(), hold));
        self.gate.signal(Signal::HUP);
        eventually("the change is active", || revision() != before);
    }

    pub fn executions(&self) -> usize {
        self.server.recorder().count("echo")
    }
}

#[test]
fn the_canonical_form_ignores_order_and_escapes_and_keeps_numbers_as_written() {
    let written = br#" { "b": [1.0, 9007199254740993, "\u0041\/\u001f\n"], "\u0061": {"z": null, "y": true} } "#;
    assert_eq!(
        String::from_utf8(canonical(Some(written))).unwrap(),
        r#"{"a":{"y":true,"z":null},"b":[1.0,9007199254740993,"A/\u001f\n"]}"#
    );
    assert_eq!(canonical(None), b"{}");
}

#[test]
fn the_person_sees_what_will_be_sent_but_not_what_the_rule_hides() {
    let setup = Setup::start(
        &json!({ "approve": [{ "hide": ["args.cards[*].number"] }] }),
        "0s",
    );
    let arguments = json!({ "to": "ana\u{202e}\u{e0041}", "cards": [{ "number": 4242, "name": "A" }], "text": "é".repeat(2_000) });
    setup.client.call("echo", arguments);
    let shown = setup.approver.asked("ana").arguments.unwrap();
    let shown: Value = serde_json::from_str(&shown).unwrap();
    assert_eq!(shown["to"], "ana<U+202E><U+E0041>");
    assert_eq!(
        shown["cards"],
        json!([{ "number": "(hidden)", "name": "A" }])
    );
    assert_eq!(shown["text"], "é".repeat(2_000));
}

#[test]
fn what_one_rule_hides_is_hidden_whichever_rule_asks_and_however_it_is_spelt() {
    let large = json!([{ "path": "args.amount", "op": "gt", "value": 100 }]);
    let rules = json!([{ "conditions": large, "hide": ["args.card_number"] }, { "by": ["ana"] }]);
    let setup = Setup::start(&json!({ "approve": rules }), "0s");
    setup
        .client
        .call("echo", json!({ "amount": 5, "cardNumber": 4242 }));
    let asked = setup.approver.asked("amount");
    assert_eq!(
        asked.arguments.unwrap(),
        r#"{"amount":5,"cardNumber":"(hidden)"}"#
    );

    let refused = setup.approver.answer(&asked.id, true, "").unwrap_err();
    assert!(refused.contains("names ana, and you are uid:"), "{refused}");
    let status = String::from_utf8(ask(&setup.gate, &["status"]).stdout).unwrap();
    assert!(status.contains("names ana, who is no approver"), "{status}");
}

#[test]
fn answers_that_the_person_has_not_seen_do_not_travel_with_a_yes() {
    let setup = Setup::start(&always(), "0s");
    setup.echo("plain");
    setup.approver.approve("plain");
    let params = json!({ "name": "echo", "arguments": { "message": "plain" }, "inputResponses": { "sure": { "action": "accept" } } });
    let reply = setup.client.modern("tools/call", params).message();
    assert_eq!(
        (&reply["error"]["code"], setup.executions()),
        (&json!(-32602), 0)
    );
}

#[test]
fn after_the_yes_another_argument_grant_or_rule_is_asked_anew() {
    let setup = Setup::start(&json!({ "approve": [{ "hide": ["args.card"] }] }), "0s");
    let call = |client: &Client, arguments| client.call("echo", arguments).message();
    let (approved, other) = (
        json!({ "a": 1, "card": 2 }),
        setup.gate.client("s", &setup.tokens[1]),
    );
    call(&setup.client, approved.clone());
    let id = setup.approver.approve("card");
    for (client, arguments) in [
        (&setup.client, json!({ "a": 1.0, "card": 2 })),
        (&setup.client, json!({ "a": 1, "card": 3 })),
        (&other, approved.clone()),
    ] {
        assert_eq!(state(&call(client, arguments)), "open");
    }
    setup.change(
        &json!({ "approve": [{ "hide": ["args.card"], "needs": 2 }] }),
        "0s",
    );
    assert_eq!(state(&call(&setup.client, approved)), "open");
    assert_eq!((setup.approver.open().len(), setup.executions()), (4, 0));

    setup.change(&json!({ "approve": [{ "hide": ["args.card"] }] }), "0s");
    assert_eq!(
        state(&call(&setup.client, json!({ "card": 2, "a": 1 }))),
        ""
    );
    let lines = setup.gate.audit(2, |line| line["approval"] == id);
    let decisions: Vec<_> = lines.iter().map(|line| &line["decision"]).collect();
    assert_eq!(decisions, ["deny", "allow"]);
    assert_eq!(lines[0]["rule"], "/tools/echo/approve/0");
}

#[test]
fn a_held_call_is_judged_by_the_policy_of_the_moment_when_it_wakes() {
    let setup = Setup::start(&always(), "1m");
    scope(|scope| {
        let held = scope.spawn(|| setup.echo("m"));
        let id = setup.approver.asked("m").id;
        setup.change(&json!({ "approve": [{ "message": "Changed" }] }), "1m");
        setup.approver.answer(&id, true, "").unwrap();
        let second = setup.approver.asked("m");
        assert_eq!(second.message, "Changed");
        setup.change(
            &json!({ "deny_if": [{ "conditions": [], "reason": "No more" }] }),
            "1m",
        );
        assert_eq!(text(&held.join().unwrap()), "[POLICY DENIED] No more");
        let late = setup.approver.answer(&second.id, true, "").unwrap_err();
        assert!(late.contains("expired"), "{late}");
    });
    assert_eq!(setup.executions(), 0);
}

#[test]
fn a_stop_denies_a_call_that_was_held_before_it_and_leaves_its_yes() {
    let setup = Setup::start(&always(), "1m");
    let run = |arguments: &[&str]| assert!(ask(&setup.gate, arguments).status.success());
    scope(|scope| {
        let held = scope.spawn(|| setup.client.call("echo", json!({ "message": "m" })));
        let id = setup.approver.asked("m").id;
        run(&["stop", "all", "--reason", "Drill"]);
        setup.approver.answer(&id, true, "").unwrap();
        assert_eq!(held.join().unwrap().denial().as_deref(), Some("stopped"));
    });
    run(&["resume", "all"]);
    assert_eq!((state(&setup.echo("m")), setup.executions()), ("", 1));
}

#[test]
fn a_forged_state_or_that_of_another_grant_call_or_server_is_refused() {
    let setup = Setup::start(&always(), "1ms");
    let own = setup.echo("m")["result"]["requestState"].clone();
    setup.approver.approve("m");
    let mut forged = own.as_str().unwrap().to_owned().into_bytes();
    forged[40] = if forged[40] == b'A' { b'B' } else { b'A' };
    let other = setup.gate.client("s", &setup.tokens[1]);
    for (client, message, state) in [
        (
            &setup.client,
            "m",
            String::from_utf8(forged).unwrap().into(),
        ),
        (&other, "m", own.clone()),
        (&setup.client, "other", own.clone()),
        (&setup.client, "m", "state of the server".into()),
    ] {
        assert_eq!(
            again(client, message, &state)["error"]["code"],
            -32602,
            "{state}"
        );
    }
    assert_eq!((setup.approver.open().len(), setup.executions()), (0, 0));

    // Also where no rule holds the call any more, the gateway's state stays with it.
    setup.change(&json!({}), "1ms");
    assert!(text(&again(&setup.client, "m", &own)).contains('m'));
    let requests = setup.server.recorder().requests();
    assert!(
        !requests
            .iter()
            .any(|sent| sent.body.contains("requestState"))
    );
}

#[test]
fn the_eleventh_answer_is_final_and_says_how_to_go_on() {
    let setup = Setup::start(&json!({ "approve": [{ "message": "Echo." }] }), "1ms");
    let mut reply = setup.echo("m");
    for _ in 0..10 {
        assert_eq!(reply["result"]["resultType"], "input_required", "{reply}");
        reply = again(&setup.client, "m", &reply["result"]["requestState"]);
    }
    let [approval] = &setup.approver.open()[..] else {
        panic!("not one approval")
    };
    let (id, until) = (&approval.id, &approval.until);
    assert_eq!(
        text(&reply),
        format!(
            "[APPROVAL REQUIRED] Echo ({id}). Call again with the same arguments; open until {} UTC.",
            &until[11..16]
        )
    );
    let denial = &reply["result"]["_meta"]["dev.tollgate/denial"];
    let fields = ["code", "approval", "state", "until"].map(|key| denial[key].as_str().unwrap());
    assert_eq!(fields, [Code::Approval.as_str(), id, "open", until]);
    assert!(denial["retryAfterMs"].is_u64() && reply["result"]["isError"] == true);
}

#[test]
fn a_yes_after_expiry_or_twice_by_one_person_is_refused() {
    let _simulation = Simulation::start();
    let setup = Setup::start(
        &json!({ "approve": [{ "expires": "15s", "needs": 2 }] }),
        "1m",
    );
    let held = setup.client.begin_call("echo", json!({ "message": "m" }));
    let id = setup.approver.approve("m");
    let twice = setup.approver.answer(&id, true, "").unwrap_err();
    assert!(twice.contains("has answered already"), "{twice}");
    assert_eq!(state(&held.reply().message()), "expired");
    assert!(
        setup
            .approver
            .answer(&id, true, "")
            .unwrap_err()
            .contains("expired")
    );
    assert_eq!(setup.executions(), 0);
}

#[test]
fn a_call_needs_the_yes_of_each_rule_that_names_other_people() {
    let setup = Setup::start(
        &json!({ "approve": [{ "needs": 1, "by": ["nobody"] }, { "needs": 2 }] }),
        "0s",
    );
    assert_eq!(state(&setup.echo("m")), "open");
    let open = setup.approver.open();
    let named = open.iter().find(|open| !open.by.is_empty()).unwrap();
    assert_eq!(open.len(), 2);
    assert!(
        setup
            .approver
            .answer(&named.id, true, "")
            .unwrap_err()
            .contains("the rule names")
    );
}

#[test]
fn a_held_call_takes_no_permit_and_no_quota_and_keeps_its_yes_if_quota_is_then_denied() {
    let rule = json!([{ "conditions": [{ "path": "args.message", "op": "eq", "value": "held" }] }]);
    let limited = |max: u32| json!({ "approve": rule, "limits": [{ "counter": "c", "window": "366d", "max": max }] });
    let setup = Setup::with(&limited(1), "1m", "bounds: { calls_grant: 1 }\n");
    scope(|scope| {
        let held = scope.spawn(|| setup.echo("held"));
        let id = setup.approver.asked("held").id;
        assert!(text(&setup.echo("free")).contains("free"));
        setup.approver.answer(&id, true, "").unwrap();
        assert!(text(&held.join().unwrap()).contains("Limit of 1"));
    });
    setup.change(&limited(2), "0s");
    eventually("the yes is still there", || {
        text(&setup.echo("held")).contains("held")
    });
    assert_eq!((setup.approver.open().len(), setup.executions()), (0, 2));
}

#[test]
fn nobody_is_asked_once_a_limit_is_known_to_be_used_up() {
    let rule = json!([{ "conditions": [{ "path": "args.message", "op": "eq", "value": "held" }] }]);
    let limited =
        json!({ "approve": rule, "limits": [{ "counter": "c", "window": "366d", "max": 1 }] });
    let setup = Setup::start(&limited, "0s");
    assert!(text(&setup.echo("free")).contains("free"));
    assert!(text(&setup.echo("held")).contains("Limit of 1"));
    assert!(setup.approver.open().is_empty());
}

#[test]
fn a_yes_is_given_back_only_if_the_server_was_not_reached() {
    let setup = Setup::start(&always(), "0s");
    let port = free_port();
    setup.reload(&format!("http://127.0.0.1:{port}/mcp"), &always(), "0s");
    setup.echo("m");
    setup.approver.approve("m");
    assert!(setup.echo("m")["error"].is_object());

    let listener = std::net::TcpListener::bind(("127.0.0.1", port)).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().take(8).map_while(Result::ok) {
            let _ = std::io::Read::read(&mut stream, &mut [0; 4_096]);
            let _ = std::io::Write::write_all(
                &mut stream,
                b"HTTP/1.1 500 No\r\ncontent-length: 0\r\nconnection: close\r\n\r\n",
            );
        }
    });
    assert_eq!(
        setup.client.call("echo", json!({ "message": "m" })).status,
        500
    );
    assert_eq!(state(&setup.echo("m")), "open");
}

#[test]
fn a_call_whose_client_leaves_or_cancels_is_not_executed_and_leaves_its_yes() {
    let setup = Setup::start(&always(), "1m");
    let mut session = setup.client.clone();
    session.initialize("2025-11-25");
    let mut sse = setup.gate.client("s/sse", &setup.tokens[0]);
    let mut stream = Open::new(&sse, "GET", &[], "");
    sse.path = stream.messages_path(&sse.path);
    sse.legacy(
        "initialize",
        json!({ "protocolVersion": "2024-11-05", "capabilities": {} }),
    );
    stream.next();

    let left = Open::call(&session, "echo", json!({ "message": "left" }));
    setup.approver.asked("left");
    drop(left);
    setup.gate.audit(1, |line| {
        line["end"] == "cancelled" && line["approval"].is_string()
    });
    let mut cancelled = Open::call(&session, "echo", json!({ "message": "cancelled" }));
    setup.approver.asked("cancelled");
    session.post(
        br#"{"jsonrpc":"2.0","method":"notifications/cancelled","params":{"requestId":"open"}}"#,
    );
    assert_eq!(cancelled.data(), None);
    sse.legacy_call("echo", json!({ "message": "sse" }));
    setup.approver.asked("sse");
    drop(stream);
    setup.gate.audit(3, |line| {
        line["end"] == "cancelled" && line["code"] == "approval"
    });

    for message in ["left", "cancelled", "sse"] {
        setup.approver.approve(message);
        assert!(text(&setup.echo(message)).contains(message));
    }
    assert_eq!(setup.executions(), 3);
}

#[test]
fn a_batch_is_never_held_and_a_grant_has_twenty_open_approvals() {
    let setup = Setup::start(&always(), "1m");
    let mut client = setup.client.clone();
    client.initialize("2025-03-26");
    let mut replies = Vec::new();
    for first in [0, 7, 14] {
        let call = |id| json!({ "jsonrpc": "2.0", "id": id, "method": "tools/call", "params": { "name": "echo", "arguments": { "n": id } } });
        let batch = Value::from_iter((first..first + 7).map(call));
        replies.extend(client.post(batch.to_string().as_bytes()).messages());
    }
    assert!(
        replies[..20].iter().all(|reply| state(reply) == "open"),
        "{replies:?}"
    );
    assert!(text(&replies[20]).contains("too many calls of this grant wait"));
}

#[test]
fn a_draining_node_answers_held_calls_at_once_and_its_successor_goes_on() {
    let Setup {
        server,
        gate,
        tokens,
        client,
        approver,
    } = Setup::with(&always(), "1m", "bounds: { drain_delay: 0s }\n");
    let held = std::thread::spawn(move || client.call("echo", json!({ "message": "m" })).message());
    approver.asked("m");
    let gate = gate.restart(Signal::TERM);
    let waiting = held.join().unwrap();
    Approver::at(&gate).approve("m");
    let done = again(
        &gate.client("s", &tokens[0]),
        "m",
        &waiting["result"]["requestState"],
    );
    assert_eq!(
        (state(&done), server.recorder().count("echo")),
        ("", 1),
        "{done}"
    );
}

#[test]
fn a_grant_with_hold_max_gets_a_plain_result_while_others_repeat_the_call() {
    let _simulation = Simulation::start();
    let server = upstream();
    let tokens = [new_token(), new_token()];
    let files = files(&server.url(), &always(), &tokens.each_ref(), "45s");
    let gate = Gate::start(&files.replace(r#""id":"g1""#, r#""id":"g1","hold_max":"4s""#));
    let call = |at: usize| {
        let arguments = json!({ "message": format!("of {at}") });
        gate.client("s", &tokens[at])
            .call("echo", arguments)
            .message()
    };
    let began = clock::instant();
    let told = call(1);
    assert!(text(&told).starts_with("[APPROVAL REQUIRED]"), "{told}");
    assert_eq!(clock::since(began).as_secs(), 4);
    Approver::at(&gate).approve("of 1");
    assert_eq!(text(&call(1)), r#"{"message":"of 1"}"#);

    gate.rewrite(&files.replace("45s", "4s"));
    gate.signal(Signal::HUP);
    eventually("the call is to be repeated", || {
        call(1)["result"]["resultType"] == "input_required"
    });
}
