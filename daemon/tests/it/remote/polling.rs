//! A server that ends a call's stream to be polled, before clients that cannot resume a stream themselves.

use daemon_tests_support::{
    calls::Open,
    legacy_server::{Server, empty, http, ordinary, response},
    piped::denial,
    setups::remote::{Setup, Way},
};
use serde_json::{Value, json};
use std::sync::Mutex;

/// The response to a call comes on the second stream that resumes it, unless the server `forgets` its events.
fn polled(forgets: bool) -> Server {
    let call = Mutex::new(Value::Null);
    Server::start(move |request| {
        let events = |text: &str| http("200 OK", "text/event-stream", text);
        match (request.method(), request.header("last-event-id")) {
            ("initialize", _) => {
                let mut response = response(&request.message).unwrap();
                response["result"]["protocolVersion"] =
                    request.message["params"]["protocolVersion"].clone();
                http(
                    "200 OK\r\nmcp-session-id: one",
                    "application/json",
                    response.to_string(),
                )
            }
            ("tools/call", _) => {
                *call.lock().unwrap() = request.message.clone();
                events("id: 1\nretry: 20\ndata:\n\n")
            }
            (_, Some(_)) if forgets => empty("410 Gone"),
            (_, Some("1")) => events("id: 2\ndata:\n\n"),
            (_, Some("2")) => {
                let response = response(&call.lock().unwrap()).unwrap();
                events(&format!("id: 3\ndata: {response}\n\n"))
            }
            _ => ordinary(request),
        }
    })
}

fn call() -> Value {
    json!({ "jsonrpc": "2.0", "id": 5, "method": "tools/call", "params": { "name": "echo" } })
}

fn calls(server: &Server) -> usize {
    server
        .requests(|request| request.method() == "tools/call")
        .len()
}

#[test]
fn wrap_and_connect_poll_and_the_call_then_leaves_its_place_in_flight() {
    let server = polled(false);
    let setup = Setup::new(json!({ "url": server.url() }));
    let alone = json!({ "version": "1", "default": "allow", "all_tools": { "limits": [{ "max_in_flight": 1 }] } });
    std::fs::write(setup.gate.path("policy.json"), alone.to_string()).unwrap();
    for way in [Way::Wrap, Way::Connect] {
        let mut agent = setup.agent(way).greeted();
        assert_eq!([agent.text("echo"), agent.text("echo")], ["done"; 2]);
    }
    assert_eq!(calls(&server), 4);
}

#[test]
fn the_gateway_polls_for_a_client_of_http_with_sse_and_for_a_batch() {
    let server = polled(false);
    let setup = Setup::new(json!({ "url": server.url() }));
    let mut client = setup.gate.client("s", &setup.token);
    client.initialize("2025-03-26");
    let of_batch = client
        .post(json!([call()]).to_string().as_bytes())
        .message();

    let mut client = setup.gate.client("s/sse", &setup.token);
    let mut stream = Open::new(&client, "GET", &[], "");
    client.path = stream.messages_path(&client.path);
    let hello = json!({ "jsonrpc": "2.0", "id": 1, "method": "initialize", "params": { "protocolVersion": "2025-11-25" } });
    let [_, of_stream] = [hello, call()].map(|message| {
        client.post(message.to_string().as_bytes());
        stream.next()
    });

    assert_eq!(Some(of_batch), response(&call()));
    assert_eq!(Some(of_stream), response(&call()));
    assert_eq!(calls(&server), 2);
}

#[test]
fn a_stream_that_cannot_be_resumed_ends_in_an_error_and_its_call_is_not_repeated() {
    let server = polled(true);
    let setup = Setup::new(json!({ "url": server.url() }));
    let reply = setup.agent(Way::Wrap).greeted().call("echo");
    let message = reply["error"]["message"].as_str().unwrap_or_default();
    assert!(message.contains("cannot be resumed (410"), "{reply}");
    assert_eq!(denial(&reply), None);
    assert_eq!(calls(&server), 1);
}
