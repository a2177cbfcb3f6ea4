//! What a client has from a session that its server has lost does not reach the next one (docs/src/protocol.md#sessions).

use daemon_tests_support::{
    calls::{Open, askable, config, listening},
    played::{Played, played, tools},
    setups::{merged_lists::gate, renewed_sessions::server, wrap::Home},
    *,
};
use serde_json::{Value, json};
use std::{
    io::{BufReader, Write},
    sync::{Arc, Mutex},
};

fn question(client: &Client) -> Value {
    let tool = if client.path == "/mcp/" {
        "s_ask"
    } else {
        "ask"
    };
    let mut messages = std::iter::repeat_with(|| client.legacy_call(tool, json!({})).messages())
        .take(3)
        .flatten();
    messages
        .find(|message| message["method"] == "elicitation/create")
        .unwrap()
}

/// The session's stream up to the server's last event, and the id of that.
fn heard(client: &Client, last: Option<&str>) -> (String, String) {
    let headers = Vec::from_iter(last.map(|last| ("Last-Event-ID", last)));
    let mut stream = open(client.address);
    stream
        .write_all(&client.bytes("GET", &headers, b""))
        .unwrap();
    let mut reader = BufReader::new(stream);
    assert_eq!(read_head(&mut reader).unwrap().status, 200);
    let mut text = String::new();
    while !text.contains("acme") {
        text += &String::from_utf8(read_chunk(&mut reader).unwrap()).unwrap();
    }
    let id = text
        .lines()
        .rev()
        .find_map(|line| line.strip_prefix("id: "))
        .unwrap()
        .to_owned();
    (text, id)
}

#[test]
fn an_answer_to_a_lost_sessions_question_answers_no_other() {
    for endpoint in ["s", ""] {
        let (server, seen) = server();
        let (gate, token) = gate(&json!({ "s": server.entry() }), "");
        let client = askable(gate.client(endpoint, &token));
        let mut questions = Vec::new();
        for _ in 0..3 {
            let session = seen.lock().unwrap().session;
            seen.lock().unwrap().lost = session;
            questions.push(question(&client));
        }
        for (number, question) in questions.iter().enumerate() {
            let answer =
                json!({ "jsonrpc": "2.0", "id": question["id"], "result": { "for": number } });
            assert_eq!(client.post(answer.to_string().as_bytes()).status, 202);
        }
        assert_eq!(
            seen.lock().unwrap().answers,
            [json!([0, { "for": 2 }])],
            "at /mcp/{endpoint}"
        );
    }
}

#[test]
fn an_answer_to_a_dead_process_does_not_reach_the_next() {
    for endpoint in ["s", ""] {
        let (gate, token) = gate(&json!({ "s": daemon_tests_support::calls::command() }), "");
        let client = askable(gate.client(endpoint, &token));
        let tool = if endpoint.is_empty() { "s_ask" } else { "ask" };
        let ask = || {
            let echo = tool.replace("ask", "echo");
            eventually("a process answers", || {
                client.legacy_call(&echo, json!({})).message()["result"]["content"][0]["text"]
                    == "{}"
            });
            let mut call = Open::call(&client, tool, json!({ "question": "Sure?" }));
            (call.next(), call)
        };
        let (old, _call) = ask();
        for pid in gate.commands() {
            let pid = rustix::process::Pid::from_raw(pid as i32).unwrap();
            rustix::process::kill_process(pid, rustix::process::Signal::KILL).unwrap();
        }
        eventually("the process has ended", || gate.commands().is_empty());
        let (new, mut call) = ask();
        for (question, action) in [(old, "accept"), (new, "decline")] {
            let answer =
                json!({ "jsonrpc": "2.0", "id": question["id"], "result": { "action": action } });
            assert_eq!(client.post(answer.to_string().as_bytes()).status, 202);
        }
        let result = call.next().to_string();
        assert!(result.contains("decline"), "{result}");
    }
}

#[test]
fn a_stream_resumes_only_in_the_session_that_has_sent_its_last_event() {
    for endpoint in ["s", ""] {
        let (server, seen) = server();
        let (gate, token) = gate(&json!({ "s": server.entry() }), "");
        let client = askable(gate.client(endpoint, &token));
        question(&client);
        let (_, old) = heard(&client, None);
        let session = seen.lock().unwrap().session;
        seen.lock().unwrap().lost = session;
        question(&client);
        let mut last = old;
        for wanted in [None, Some("8".to_owned())] {
            seen.lock().unwrap().last_events.clear();
            last = heard(&client, Some(&last)).1;
            assert!(
                seen.lock().unwrap().last_events.contains(&wanted),
                "at /mcp/{endpoint}"
            );
        }
    }
}

#[test]
fn a_subscription_ends_when_a_reload_denies_subscribing() {
    let _simulation = Simulation::start();
    for endpoint in ["s", ""] {
        let (server, _) = server();
        let servers = json!({ "s": server.entry() });
        let (gate, token) = gate(&servers, "");
        let client = askable(gate.client(endpoint, &token));
        question(&client);
        assert!(heard(&client, None).0.contains("resources/updated"));
        let denying = r#""methods":{"deny":["resources/subscribe"]},"hide""#;
        gate.rewrite(&config(&servers, &json!({}), &[&token]).replace(r#""hide""#, denying));
        eventually("no change is heard", || {
            !heard(&client, None).0.contains("resources/updated")
        });
    }
}

#[test]
fn the_stream_of_a_lost_sessions_call_is_not_taken_for_the_sessions_own() {
    for (endpoint, tool) in [("s", "ask"), ("", "s_ask")] {
        let (server, seen) = server();
        let (gate, token) = gate(&json!({ "s": server.entry() }), "");
        let client = askable(gate.client(endpoint, &token));
        let stream = client.legacy_call(tool, json!({})).text();
        let last = stream
            .lines()
            .find_map(|line| line.strip_prefix("id: "))
            .unwrap();
        let session = seen.lock().unwrap().session;
        seen.lock().unwrap().lost = session;
        question(&client);
        assert_eq!(
            client
                .request("GET", &[("Last-Event-ID", last)], b"")
                .status,
            400
        );
    }
}

#[test]
fn a_client_is_asked_to_open_its_stream_again_while_the_server_is_away() {
    let server = upstream();
    let (gate, token) = gate(&json!({ "s": { "url": server.url() } }), "");
    let client = askable(gate.client("s", &token));
    drop(server);
    eventually("the server has gone", || {
        client.legacy("ping", json!({})).status == 502
    });
    let reply = client.request("GET", &[], b"");
    assert_eq!((reply.status, &*reply.text()), (200, "retry: 1000\n\n"));
}

/// A server without a stream of its own, which has another tool after its restart.
fn rolling_server() -> (Played, Arc<Mutex<Rollout>>) {
    let shared = Arc::new(Mutex::new(Rollout::default()));
    let rollout = shared.clone();
    let server = played(false, move |asked| {
        let mut rollout = rollout.lock().unwrap();
        let session = asked.session.unwrap();
        rollout.sessions = rollout.sessions.max(session + 1);
        match asked.method {
            "GET" => asked.raw("405 No", ""),
            _ if session < rollout.lost => asked.raw("404 Not Found", ""),
            "tools/list" => asked.result(tools([if rollout.lost == 0 { "old" } else { "new" }])),
            _ => {
                rollout.received += &asked.params.to_string();
                asked.text("done");
            }
        }
    });
    (server, shared)
}

#[derive(Default)]
struct Rollout {
    sessions: usize,
    lost: usize,
    received: String,
}

impl Rollout {
    fn restart(&mut self) {
        self.lost = self.sessions;
        self.received.clear();
    }
}

#[test]
fn a_renewed_session_announces_its_lists_on_its_stream_once() {
    for endpoint in ["s", ""] {
        let (server, seen) = server();
        let (gate, token) = gate(&json!({ "s": server.entry() }), "");
        let client = askable(gate.client(endpoint, &token));
        question(&client);
        let session = seen.lock().unwrap().session;
        seen.lock().unwrap().lost = session;
        question(&client);
        assert!(heard(&client, None).0.contains("tools/list_changed"));
        assert!(!heard(&client, None).0.contains("tools/list_changed") || endpoint.is_empty());
    }
}

#[test]
fn a_session_at_mcp_hears_of_the_new_tools_of_a_server_without_a_stream() {
    let (server, rollout) = rolling_server();
    let (gate, token) = gate(&json!({ "s": server.entry() }), "");
    let client = askable(gate.client("", &token));
    client.legacy_call("s_old", json!({}));
    client.legacy("logging/setLevel", json!({ "level": "warning" }));
    assert!(
        client
            .legacy("tools/list", json!({}))
            .text()
            .contains("s_old")
    );
    let mut stream = listening(&client);
    rollout.lock().unwrap().restart();
    client.legacy_call("s_old", json!({}));
    assert!(rollout.lock().unwrap().received.contains("warning"));
    assert_eq!(stream.next()["method"], "notifications/tools/list_changed");
    assert!(
        client
            .legacy("tools/list", json!({}))
            .text()
            .contains("s_new")
    );
}

#[test]
fn a_node_that_never_saw_the_settings_restores_them_or_tells_of_the_loss() {
    let _simulation = Simulation::start();
    for (last, fits) in [("a:c".to_owned(), true), (format!("a:{:03000}", 0), false)] {
        let (server, rollout) = rolling_server();
        let (gate, token) = gate(&json!({ "s": server.entry() }), "");
        let mut client = askable(gate.client("", &token));
        client.legacy("logging/setLevel", json!({ "level": "warning" }));
        for uri in ["a:a", "a:b", &last] {
            client.legacy("resources/subscribe", json!({ "uri": uri }));
        }
        client.legacy("resources/unsubscribe", json!({ "uri": "a:a" }));
        pause(std::time::Duration::from_secs(10));
        let gate = gate.restart(rustix::process::Signal::INT);
        client.address = gate.address;
        rollout.lock().unwrap().restart();
        client.legacy("resources/read", json!({ "uri": "a:z" }));
        let received = rollout.lock().unwrap().received.clone();
        assert!(
            received.contains(r#"{"level":"warning"}{"uri":"a:b"}"#),
            "{received}"
        );
        assert_eq!(received.contains(&last), fits);
        let reply = client.legacy_call("s_new", json!({})).text();
        assert_eq!(reply.contains(nodes::RESTARTED), !fits, "{reply}");
    }
}

#[test]
fn wrap_announces_a_renewed_session_and_repeats_only_what_its_policy_has_allowed() {
    let (server, rollout) = rolling_server();
    let home = Home::with(&json!({}));
    let policy =
        json!({ "version": "1", "default": "allow", "methods": { "deny": ["logging/setLevel"] } });
    std::fs::write(home.path("policy.json"), policy.to_string()).unwrap();
    let entry = server.entry();
    let mut wrap = home
        .wrap(&["--upstream", entry["url"].as_str().unwrap()])
        .initialized();
    wrap.request("resources/subscribe", &json!({ "uri": "a:b" }));
    wrap.request("logging/setLevel", &json!({ "level": "debug" }));
    rollout.lock().unwrap().restart();
    wrap.send(json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/list" }));
    let lines = [wrap.line(), wrap.line(), wrap.line()].concat();
    assert!(lines.contains("tools/list_changed"), "{lines}");
    assert_eq!(rollout.lock().unwrap().received, r#"{"uri":"a:b"}"#);
}

#[test]
fn a_session_goes_on_when_its_server_has_come_to_speak_only_the_modern_era() {
    for endpoint in ["s", ""] {
        let is_upgraded = Arc::new(Mutex::new(false));
        let is_modern = is_upgraded.clone();
        let server = scripted::Scripted::start(move |_, message, stream| {
            let is_modern = *is_modern.lock().unwrap();
            let version = &message["params"]["_meta"]["io.modelcontextprotocol/protocolVersion"];
            let result = match message["method"].as_str().unwrap_or_default() {
                _ if is_modern == version.is_null() => {
                    return scripted::reply(stream, "400 Bad Request", "text/plain", "");
                }
                "initialize" => {
                    json!({ "protocolVersion": "2025-11-25", "capabilities": { "tools": {} } })
                }
                "server/discover" => {
                    json!({ "supportedVersions": ["2026-07-28"], "capabilities": { "tools": {} } })
                }
                "tools/list" => tools(["era"]),
                "subscriptions/listen" => {
                    let _ = write!(stream, "HTTP/1.1 {}\r\n\r\n", calls::EVENTS);
                    return hang();
                }
                _ => json!({ "content": [{ "type": "text", "text": is_modern.to_string() }] }),
            };
            let response = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
            let kind = "application/json\r\nmcp-session-id: one";
            scripted::reply(stream, "200 OK", kind, response.to_string());
        });
        let url = format!("http://{}/mcp", server.address);
        let (gate, token) = gate(&json!({ "s": { "url": url } }), "");
        let mut client = gate.client(endpoint, &token);
        client.initialize("2025-11-25");
        let tool = if endpoint.is_empty() { "s_era" } else { "era" };
        let call = || client.legacy_call(tool, json!({})).text();
        assert!(call().contains("false"));
        *is_upgraded.lock().unwrap() = true;
        if endpoint == "s" {
            assert!(call().contains(nodes::RESTARTED));
            let changed = listening(&client).next();
            assert_eq!(changed["method"], "notifications/tools/list_changed");
        }
        for reply in [call(), call()] {
            assert!(reply.contains("true"), "at {endpoint:?}: {reply}");
        }
    }
}
