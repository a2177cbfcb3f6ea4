//! Clients and servers of different eras (docs/src/protocol.md#the-bridge), where more matters than that it works: `tests/interop` has the
//! official clients for that.

use daemon_tests_support::{
    Client, Gate, Reply,
    calls::{Open, askable, command, config, only, respond, text},
    eventually, new_token,
};
use loadtest_server::{Eras, Outcome, Running};
use serde_json::{Value, json};

/// The headers and the body of a Modern call by a client that can be asked.
fn modern(params: &Value) -> ([(&str, &str); 3], String) {
    let mut body = Client::modern_body("tools/call", params.clone());
    body["params"]["_meta"]["io.modelcontextprotocol/clientCapabilities"] =
        json!({ "elicitation": {} });
    let name = params["name"].as_str().unwrap();
    (
        [
            ("MCP-Protocol-Version", "2026-07-28"),
            ("Mcp-Method", "tools/call"),
            ("Mcp-Name", name),
        ],
        body.to_string(),
    )
}

fn call(client: &Client, params: &Value) -> Reply {
    let (headers, body) = modern(params);
    client.request("POST", &headers, body.as_bytes())
}

fn cancelled(server: &Running) -> usize {
    server
        .recorder()
        .calls()
        .iter()
        .filter(|call| call.outcome == Outcome::Cancelled)
        .count()
}

#[test]
fn a_question_keeps_its_call_in_flight_is_charged_once_and_takes_only_its_own_answer() {
    let (server, token, other) = (only(Eras::Legacy), new_token(), new_token());
    let once = json!({ "ask": { "limits": [{ "counter": "c", "window": "366d", "max": 1 }] } });
    let gate = Gate::start(&config(
        &json!({ "s": { "url": server.url(), "calls": 1 } }),
        &once,
        &[&token, &other],
    ));
    let client = gate.client("s", &token);
    let mut params = json!({ "name": "ask", "arguments": { "question": "Pay?" } });
    let asked = call(&client, &params).message()["result"].clone();
    assert_eq!(
        asked["inputRequests"]["r1"]["params"]["message"], "Pay?",
        "{asked}"
    );
    assert_eq!(
        client.call("echo", json!({})).denial().as_deref(),
        Some("overloaded")
    );

    params["requestState"] = asked["requestState"].clone();
    params["inputResponses"] = json!({ "r1": { "action": "accept" } });
    let is_refused =
        |client: &Client, params: &Value| call(client, params).message()["error"]["code"] == -32602;
    assert!(is_refused(&gate.client("s", &other), &params));
    for (key, value) in [
        ("name", json!("echo")),
        ("arguments", json!({})),
        ("requestState", json!("made up")),
    ] {
        let mut changed = params.clone();
        changed[key] = value;
        assert!(is_refused(&client, &changed), "{key}");
    }
    assert!(text(&call(&client, &params).message()).contains("accept"));
    assert!(is_refused(&client, &params), "a second time");
    assert_eq!(
        call(&client, &json!({ "name": "ask" })).denial().as_deref(),
        Some("limit")
    );
    assert_eq!(server.recorder().calls().len(), 1);
}

#[test]
fn a_question_of_a_command_reaches_nobody_while_two_calls_are_under_way() {
    let token = new_token();
    let mut legacy = command();
    legacy["args"] = json!(["upstream", "--stdio", "--eras", "legacy"]);
    let gate = Gate::start(&config(&json!({ "s": legacy }), &json!({}), &[&token]));
    let (client, ask) = (gate.client("s", &token), json!({ "name": "ask" }));
    assert_eq!(
        call(&client, &ask).message()["result"]["resultType"],
        "input_required"
    );
    assert!(text(&call(&client, &ask).message()).contains("-32603"));
}

#[test]
fn a_modern_client_that_leaves_cancels_its_call_at_a_legacy_server() {
    let (server, token) = (only(Eras::Legacy), new_token());
    let gate = Gate::start(&config(
        &json!({ "s": { "url": server.url() } }),
        &json!({}),
        &[&token],
    ));
    let params = json!({ "name": "slow", "arguments": { "ms": 60_000 } });
    let (headers, body) = modern(&params);
    let waiting = Open::new(&gate.client("s", &token), "POST", &headers, &body);
    eventually("it runs", || server.recorder().calls().len() == 1);
    drop(waiting);
    eventually("it is cancelled", || cancelled(&server) == 1);
}

#[test]
fn at_a_modern_server_one_session_neither_answers_nor_cancels_for_another() {
    let (server, token) = (only(Eras::Modern), new_token());
    let gate = Gate::start(&config(
        &json!({ "s": { "url": server.url() } }),
        &json!({}),
        &[&token],
    ));
    let [own, other] = [(); 2].map(|()| askable(gate.client("s", &token)));
    let cancel = |client: &Client| {
        let notice = br#"{"jsonrpc":"2.0","method":"notifications/cancelled","params":{"requestId":"open"}}"#;
        assert_eq!(client.post(notice).status, 202);
    };
    let mut asking = Open::call(&own, "ask", json!({}));
    let question = asking.answer(&other, "accept");
    cancel(&other);
    respond(&own, &question, "decline");
    assert!(text(&asking.next()).contains("decline"));

    let mut slow = Open::call(&own, "slow", json!({ "ms": 60_000 }));
    eventually("it runs", || server.recorder().calls().len() == 3);
    cancel(&own);
    assert_eq!(slow.data(), None);
    eventually("it is cancelled", || cancelled(&server) == 1);
    assert!(
        !own.legacy("tools/list", json!({}))
            .text()
            .contains("delete_account")
    );
    assert_eq!(own.request("DELETE", &[], b"").status, 405);
}

#[test]
fn state_says_who_shares_a_process() {
    for (state, without_session, processes) in
        [("none", 200, 1), ("grant", 200, 4), ("session", 400, 2)]
    {
        let (mut server, tokens) = (command(), [&new_token(), &new_token()]);
        server["state"] = json!(state);
        let gate = Gate::start(&config(&json!({ "s": server }), &json!({}), &tokens));
        for token in tokens {
            let mut client = gate.client("s", token);
            assert_eq!(
                client.call("echo", json!({})).status,
                without_session,
                "{state}"
            );
            assert_eq!(
                client.legacy_call("echo", json!({})).status,
                without_session,
                "{state}"
            );
            client.initialize("2025-11-25");
            assert_eq!(text(&client.legacy_call("echo", json!({})).message()), "{}");
        }
        assert_eq!(gate.commands().len(), processes, "{state}");
    }
}

#[test]
fn a_client_over_http_and_sse_is_checked_like_any_other_and_its_process_ends_with_its_stream() {
    let (token, other) = (new_token(), new_token());
    let gate = Gate::start(&config(
        &json!({ "s": command() }),
        &json!({}),
        &[&token, &other],
    ));
    let mut client = gate.client("s/sse", &token);
    let mut stream = Open::new(&client, "GET", &[], "");
    client.path = stream.messages_path(&client.path);
    let mut request = |method, params| {
        assert_eq!(client.legacy(method, params).status, 202);
        stream.next()
    };
    request("initialize", json!({ "protocolVersion": "2024-11-05" }));
    assert_eq!(
        text(&request("tools/call", json!({ "name": "echo" }))),
        "{}"
    );
    assert!(
        text(&request("tools/call", json!({ "name": "delete_account" })))
            .starts_with("[POLICY DENIED]")
    );
    assert_eq!(
        Client {
            token: other.text,
            ..client
        }
        .legacy("ping", json!({}))
        .status,
        404
    );
    assert_eq!(gate.commands().len(), 1);
    drop(stream);
    eventually("the process has ended", || gate.commands().is_empty());
}
