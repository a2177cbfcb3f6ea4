//! A reply belongs to one request: ids that are used twice, and servers that answer once too often.

mod surplus;

use daemon_tests_support::{
    Client, Gate,
    calls::{Open, config, only, text},
    eventually, new_token, open,
    scripted::{Scripted, reply},
    setups::own_reply::{at, request, two_nodes},
};
use loadtest_server::{Eras, Outcome, Reply as Form};
use serde_json::{Value, json};
use std::{
    io::{BufReader, Write},
    net::TcpListener,
    sync::{Arc, Mutex},
};

#[test]
fn a_cluster_keeps_the_type_of_an_id_and_any_node_cancels_its_request() {
    let options = loadtest_server::Options {
        eras: Eras::Legacy,
        reply: Form::Json,
        ..Default::default()
    };
    let (server, token) = (
        loadtest_server::Upstream::start(options).unwrap(),
        new_token(),
    );
    let nodes = two_nodes(&config(
        &json!({ "s": { "url": server.url() } }),
        &json!({}),
        &[&token],
    ));
    let mut client = nodes[0].gate().client("s", &token);
    client.initialize("2025-11-25");
    for bytes in [1, 300_000] {
        let reply = client
            .legacy_call("big", json!({ "bytes": bytes }))
            .message();
        assert_eq!((&reply["id"], text(&reply).len()), (&json!(1), bytes));
    }
    let ids: Vec<_> = server
        .recorder()
        .calls()
        .into_iter()
        .map(|call| call.id)
        .collect();
    assert!(
        ids[0].is_u64() && ids[1].is_u64() && ids[0] != ids[1],
        "{ids:?}"
    );

    for (index, node) in nodes.iter().enumerate() {
        let _open = Open::call(&client, "slow", json!({ "ms": 60_000 }));
        let outcome = || {
            server
                .recorder()
                .calls()
                .get(2 + index)
                .map(|call| call.outcome)
        };
        eventually("the call runs", || outcome() == Some(Outcome::Running));
        let cancel = json!({ "jsonrpc": "2.0", "method": "notifications/cancelled", "params": { "requestId": "open" } });
        assert_eq!(
            at(node, &client).post(cancel.to_string().as_bytes()).status,
            202
        );
        eventually("the call is cancelled", || {
            outcome() == Some(Outcome::Cancelled)
        });
    }
}

#[test]
fn a_single_node_forwards_an_id_that_is_used_once_as_it_is() {
    let (server, token) = (only(Eras::Legacy), new_token());
    let gate = Gate::start(&config(
        &json!({ "s": { "url": server.url() } }),
        &json!({}),
        &[&token],
    ));
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    for _ in 0..2 {
        client.legacy_call("echo", json!({}));
    }
    assert!(server.recorder().calls().iter().all(|call| call.id == 1));
}

const SECRET: &str = "for the first client alone";

/// A server that answers the tool `first`, and sends `surplus` when the same connection brings its next request.
fn answering_twice(surplus: Arc<Mutex<String>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/mcp", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let (mut reader, surplus, mut owes) = (
                BufReader::new(stream.try_clone().unwrap()),
                surplus.clone(),
                false,
            );
            std::thread::spawn(move || {
                while let Some(request) = read_request(&mut reader) {
                    let result = json!({ "protocolVersion": "2025-11-25", "capabilities": {}, "content": [] });
                    let own = json!({ "jsonrpc": "2.0", "id": request["id"], "result": result });
                    let reply = match (owes, request["id"].is_null()) {
                        (true, _) => surplus.lock().unwrap().clone(),
                        (false, true) => {
                            http("202 Accepted\r\nconnection: close", "application/json", "")
                        }
                        (false, false) => http("200 OK", "application/json", &own.to_string()),
                    };
                    owes = request["params"]["name"] == "first";
                    let _ = stream.write_all(reply.as_bytes());
                }
            });
        }
    });
    url
}

fn read_request(reader: &mut impl std::io::BufRead) -> Option<Value> {
    let (mut line, mut length) = (String::new(), 0);
    while line != "\r\n" {
        line.clear();
        reader.read_line(&mut line).ok().filter(|read| *read > 0)?;
        if let Some(value) = line.strip_prefix("content-length:") {
            length = value.trim().parse().unwrap();
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    Some(serde_json::from_slice(&body).unwrap_or_default())
}

/// All that comes until the connection ends.
fn everything(client: &Client, verb: &str, message: &str) -> String {
    let (mut stream, mut seen) = (open(client.address), Vec::new());
    let request = client.bytes(verb, &[("Connection", "close")], message.as_bytes());
    stream.write_all(&request).unwrap();
    let _ = std::io::Read::read_to_end(&mut stream, &mut seen);
    String::from_utf8_lossy(&seen).into_owned()
}

fn http(status: &str, kind: &str, body: &str) -> String {
    format!(
        "HTTP/1.1 {status}\r\ncontent-type: {kind}\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

#[test]
fn a_surplus_reply_of_any_size_form_or_status_reaches_no_other_client_and_refunds_nothing() {
    let surplus = Arc::new(Mutex::default());
    let token = new_token();
    let limit =
        json!({ "counter": "calls", "window": "366d", "max": 1000, "refund_on": ["http_5xx"] });
    let servers = json!({ "s": { "url": answering_twice(surplus.clone()) } });
    let files = config(
        &servers,
        &json!({ "second": { "limits": [limit] } }),
        &[&token],
    );
    let gate = Gate::start(&(files + "runtimes: 1\n"));
    let first = gate.client("s", &token);
    let mut second = gate.client("s", &token);
    second.initialize("2025-11-25");

    let long = SECRET.repeat(12_000);
    let bodies = [
        format!(r#"{{"jsonrpc":"2.0","id":"first","result":{{"text":"{long}"}}}}"#),
        format!(r#"{{"result":{{"id":1,"text":"{long}"}},"jsonrpc":"2.0","id":"first"}}"#),
        format!(r#"{{"jsonrpc":"2.0","id":"first","result":{{"text":"{SECRET}\ud83d"}}}}"#),
        format!(r#"{{"jsonrpc":"2.0","result":{{"text":"{SECRET}","x":NaN}},"id":"first"}}"#),
        format!(
            r#"{{"jsonrpc":"2.0","id":"first","error":{{"code":-32601,"message":"{SECRET}"}}}}"#
        ),
    ];
    let messages = [
        (
            "POST",
            request(&json!(1), "tools/call", json!({ "name": "second" })),
        ),
        (
            "POST",
            json!({ "jsonrpc": "2.0", "method": "notifications/initialized" }).to_string(),
        ),
        ("GET", String::new()),
    ];
    let mut calls = 0;
    for body in &bodies {
        for reply in [
            http("200 OK", "application/json", body),
            http("500 Oops", "application/json", body),
            http("200 OK", "text/event-stream", &format!("data: {body}\n\n")),
        ] {
            surplus.lock().unwrap().clone_from(&reply);
            for (verb, message) in &messages {
                // Only within one grant is the next request certain to take the same connection.
                assert_eq!(first.call("first", json!({})).status, 200);
                let seen = everything(&second, verb, message);
                assert!(!seen.contains(SECRET), "{verb} {message} got {reply:.150}");
                // The GET has left the connection that owes a reply in the pool.
                if *verb == "GET" {
                    assert!(!everything(&second, "POST", &messages[1].1).contains(SECRET));
                }
            }
            calls += 1;
        }
    }
    for line in gate.audit(calls, |line| line["tool"] == "second") {
        assert_eq!(
            (&line["decision"], &line["limits"][0]["settled"]),
            (&json!("error"), &json!("charged")),
            "{line}"
        );
    }
}

#[test]
fn an_error_whose_id_names_no_request_passes_and_is_refunded() {
    for body in [
        r#"{"id":"too_many_requests","message":"slow down"}"#,
        r#"{"jsonrpc":"2.0","id":0,"error":{"code":-32000,"message":"slow down"}}"#,
        r#"{"jsonrpc":"2.0","id":"server-error","error":{"code":-32000,"message":"slow down"}}"#,
    ] {
        let server = Scripted::start(move |_, _, stream| {
            reply(stream, "429 Slow", "application/json", body)
        });
        let limit = json!({ "limits": [{ "counter": "calls", "window": "366d", "max": 1 }] });
        let token = new_token();
        let gate = server.gate(
            &token,
            &json!({ "version": "1", "default": "allow", "all_tools": limit }),
            "",
        );
        for _ in 0..2 {
            let answer = gate.client("s", &token).call("echo", json!({}));
            assert_eq!((answer.status, &*answer.text()), (429, body));
        }
    }
}
