//! Sessions on any node (docs/src/protocol.md#sessions).

use daemon_tests_support::{
    calls::{command, config, text},
    nodes::RESTARTED,
    scripted::{Scripted, reply},
    setups::room::rest,
    *,
};
use serde_json::json;
use std::{
    io::Write,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

#[test]
fn an_id_opens_only_unchanged_and_at_its_own_endpoint() {
    let (server, token) = (upstream(), new_token());
    let url = json!({ "url": server.url() });
    let gate = Gate::start(&config(
        &json!({ "s": url, "t": url }),
        &json!({}),
        &[&token],
    ));
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    let mut changed = client.session.clone().unwrap().into_bytes();
    changed[30] ^= 1;
    for wrong in [
        Client {
            session: String::from_utf8(changed).ok(),
            ..client.clone()
        },
        Client {
            path: "/mcp/t".into(),
            ..client.clone()
        },
        Client {
            path: "/mcp".into(),
            ..client.clone()
        },
    ] {
        assert_eq!(wrong.legacy("ping", json!({})).status, 404);
    }
    assert_eq!(client.legacy("ping", json!({})).status, 200);
}

#[test]
fn clients_that_vanish_lock_nobody_out_and_an_operator_sees_and_ends_their_processes() {
    let _simulation = Simulation::beside_processes();
    let token = new_token();
    let config = config(&json!({ "s": command() }), &json!({}), &[&token]);
    let gate = Gate::start(&format!("{config}bounds: {{ sessions_grant: 8 }}\n"));
    let echo = |client: &Client| text(&client.legacy_call("echo", json!({})).message());
    let mut clients = vec![gate.client("s", &token); 20];
    for client in &mut clients {
        client.initialize("2025-11-25");
        assert_eq!(echo(client), "{}");
        assert!(gate.commands().len() <= 8);
        rest();
    }
    assert!(echo(&clients[0]).starts_with(RESTARTED));
    assert_eq!(echo(&clients[0]), "{}");

    let name = gate.audit(1, |line| line["code"] == "session_restarted")[0]["session"].clone();
    let (name, listed) = (name.as_str().unwrap(), told(&ask(&gate, &["sessions"])));
    assert!(
        listed.lines().count() == 1 + 8 && listed.contains(name),
        "{listed}"
    );
    assert!(ask(&gate, &["sessions", "end", name]).status.success());
    eventually("its process has ended", || gate.commands().len() == 7);
    assert!(!ask(&gate, &["sessions", "end", name]).status.success());
}

#[test]
fn a_call_whose_tool_answers_like_a_lost_session_is_not_repeated() {
    // With and without a session id; `ping` works, is unknown, or is rejected.
    for (id, ping_status, ping) in [
        ("\r\nmcp-session-id: s", "200 OK", r#""result":{}"#),
        (
            "\r\nmcp-session-id: s",
            "400 No",
            r#""error":{"code":-32601,"message":""}"#,
        ),
        ("", "400 No", r#""error":{"code":-32000,"message":""}"#),
    ] {
        let (calls, token) = (Arc::new(AtomicUsize::new(0)), new_token());
        let counted = calls.clone();
        let server = Scripted::start(move |_, message, stream| {
            let (status, member) = match message["method"].as_str().unwrap_or_default() {
                "initialize" => (
                    format!("200 OK{id}"),
                    r#""result":{"protocolVersion":"2025-11-25"}"#,
                ),
                "ping" => (ping_status.into(), ping),
                "tools/call" => (
                    format!("400 Call {}", counted.fetch_add(1, Relaxed)),
                    r#""error":{"code":1,"message":""}"#,
                ),
                _ => return reply(stream, "202 Accepted", "application/json", ""),
            };
            reply(
                stream,
                &status,
                "application/json",
                format!(r#"{{"jsonrpc":"2.0","id":{},{member}}}"#, message["id"]),
            );
        });
        let gate = server.gate(&token, &json!({ "version": "1", "default": "allow" }), "");
        let mut client = gate.client("s", &token);
        client.initialize("2025-11-25");
        assert_eq!(
            (
                client.legacy_call("pay", json!({})).status,
                calls.load(Relaxed)
            ),
            (400, 1),
            "{ping}"
        );
    }
}

#[test]
fn a_server_with_a_long_id_a_slash_and_400_for_lost_sessions_is_served_across_a_restart() {
    let (generation, token) = (Arc::new(AtomicUsize::new(0)), new_token());
    let current = generation.clone();
    let server = Scripted::start(move |head, message, stream| {
        let id = format!(
            "mcp-session-id: {}{}",
            current.load(Relaxed),
            "x".repeat(1_000)
        );
        if !head.contains(" /mcp/ ") {
            let _ = stream
                .write_all(b"HTTP/1.1 307 There\r\nlocation: /mcp/\r\nconnection: close\r\n\r\n");
        } else if message["method"] != "initialize" && !head.contains(&id) {
            reply(stream, "400 No session", "text/plain", "");
        } else if message["id"].is_null() {
            reply(stream, "202 Accepted", "text/plain", "");
        } else {
            let result =
                json!({ "protocolVersion": "2025-11-25", "content": [{ "text": "done" }] });
            let response = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
            reply(
                stream,
                &format!("200 OK\r\n{id}"),
                "application/json",
                response.to_string(),
            );
        }
    });
    let gate = server.gate(&token, &json!({ "version": "1", "default": "allow" }), "");
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    assert!(client.session.as_ref().unwrap().len() < 100);
    let gate = gate.restart(rustix::process::Signal::KILL);
    client.address = gate.address;
    let call = || text(&client.legacy_call("a", json!({})).message());
    assert_eq!(call(), "done");
    generation.fetch_add(1, Relaxed);
    assert!(call().starts_with(RESTARTED));
    assert_eq!(call(), "done");
}
