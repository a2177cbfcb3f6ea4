//! A session at an endpoint for several servers is a session at each server that it calls (docs/src/endpoints.md).

use daemon_tests_support::{
    calls::{EVENTS, Open, accept, askable, config, text},
    played::played,
    scripted::{Scripted, reply},
    setups::merged_lists::gate,
    *,
};
use rustix::process::Signal;
use serde_json::json;
use std::{
    io::{BufReader, Write},
    sync::{Arc, Mutex, atomic::Ordering::Relaxed},
    time::Duration,
};

#[test]
fn a_reload_that_adds_a_server_leaves_the_streams_of_the_others_open() {
    let _simulation = Simulation::start();
    let streams = Arc::new(Mutex::new(Vec::new()));
    let opened = streams.clone();
    // The grant's shared session, on which the gateway lists, has a stream too.
    let called = Mutex::new(None);
    let server = played(false, move |asked| match asked.method {
        "GET" if asked.session == *called.lock().unwrap() => {
            asked.raw(EVENTS, ": open\n\n");
            opened
                .lock()
                .unwrap()
                .push(asked.stream.try_clone().unwrap());
            hang();
        }
        "tools/call" => {
            *called.lock().unwrap() = asked.session;
            asked.text("done");
        }
        _ => asked.error(-32601),
    });
    let (gate, token) = gate(&json!({ "s": server.entry() }), "");
    let client = askable(gate.client("", &token));
    client.legacy_call("s_any", json!({}));
    let mut stream = Open::new(&client, "GET", &[], "");
    stream.begin();
    let mut hears = |method: &str| {
        std::iter::repeat_with(|| stream.next()).any(|message| message["method"] == method)
    };
    eventually("the server's stream is open", || {
        !streams.lock().unwrap().is_empty()
    });
    let before = streams.lock().unwrap().len();

    let other = upstream();
    let servers = json!({ "s": server.entry(), "t": { "url": other.url() } });
    gate.rewrite(&config(&servers, &json!({}), &[&token]));
    eventually("the other server is there", || {
        client.legacy_call("t_echo", json!({})).message()["result"].is_object()
    });
    let note = json!({ "jsonrpc": "2.0", "method": "notifications/acme/status" });
    write!(streams.lock().unwrap()[before - 1], "data: {note}\n\n").unwrap();
    assert!(hears("notifications/acme/status"));
    assert_eq!(streams.lock().unwrap().len(), before);
}

#[test]
fn a_stream_is_accepted_once_the_servers_that_were_called_have_accepted_theirs() {
    let _simulation = Simulation::start();
    let is_open = Arc::new(Mutex::new(false));
    let opened = is_open.clone();
    let called = Mutex::new(None);
    let server = played(false, move |asked| match asked.method {
        "GET" if asked.session == *called.lock().unwrap() => {
            pause(Duration::from_millis(500));
            *opened.lock().unwrap() = true;
            asked.raw(EVENTS, ": open\n\n");
            hang();
        }
        "tools/call" => {
            *called.lock().unwrap() = asked.session;
            asked.text("done");
        }
        _ => asked.error(-32601),
    });
    let (gate, token) = gate(&json!({ "s": server.entry() }), "");
    let client = askable(gate.client("", &token));
    client.legacy_call("s_any", json!({}));
    let mut stream = Open::new(&client, "GET", &[], "");
    stream.begin();
    assert!(*is_open.lock().unwrap());
}

#[test]
fn a_call_does_not_wait_for_a_shared_connection_whose_server_has_hung() {
    let _simulation = Simulation::start();
    let has_recovered = Arc::new(Mutex::new(false));
    let recovered = has_recovered.clone();
    let server = Scripted::start(move |_, message, stream| {
        if !*recovered.lock().unwrap() {
            return hang();
        }
        let result = json!({ "protocolVersion": "2025-11-25", "content": [{ "type": "text", "text": "done" }] });
        let response = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
        reply(stream, "200 OK", "application/json", response.to_string());
    });
    let (gate, token) = gate(
        &json!({ "s": { "url": format!("http://{}/mcp", server.address) } }),
        "",
    );
    let client = askable(gate.client("", &token));
    *has_recovered.lock().unwrap() = true;
    assert_eq!(
        text(&client.legacy_call("s_any", json!({})).message()),
        "done"
    );
}

#[test]
fn a_timeout_stands_still_while_the_user_is_asked_whatever_the_server_is() {
    let _simulation = Simulation::beside_processes();
    let legacy = daemon_tests_support::calls::only(loadtest_server::Eras::Legacy);
    let modern = daemon_tests_support::calls::only(loadtest_server::Eras::Modern);
    let mut servers = json!({ "old": { "url": legacy.url() }, "new": { "url": modern.url() }, "command": daemon_tests_support::calls::command() });
    for server in ["old", "new", "command"] {
        servers[server]["timeout"] = json!("10s");
    }
    let (gate, token) = gate(&servers, "");
    let mut open = Vec::new();
    for server in ["old", "new", "command"] {
        for (endpoint, tool) in [(server, "ask".to_owned()), ("", format!("{server}_ask"))] {
            let client = askable(gate.client(endpoint, &token));
            let mut call = Open::call(&client, &tool, json!({ "question": "Sure?" }));
            open.push((call.next(), call, client, tool));
        }
    }
    pause(Duration::from_secs(12));
    for (question, mut call, client, tool) in open {
        accept(&client, &question);
        assert!(
            text(&call.next()).contains("accept"),
            "{tool} at {}",
            client.path
        );
    }
}

#[test]
fn a_server_gets_the_version_that_it_has_chosen_and_the_level_that_was_set_before_its_first_call() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let noted = seen.clone();
    let server = Scripted::start(move |head, message, stream| {
        let head = head.to_lowercase();
        let method = message["method"].as_str().unwrap_or("GET");
        let is_own = head.contains("mcp-session-id: own");
        if is_own && message.get("id").is_some() {
            let has_version = head.contains("mcp-protocol-version: 2025-03-26");
            noted.lock().unwrap().push(format!(
                "{method} {} {has_version}",
                message["params"]["level"]
            ));
        }
        let result = json!({ "protocolVersion": "2025-03-26", "capabilities": {}, "content": [] });
        let response =
            json!({ "jsonrpc": "2.0", "id": message["id"], "result": result }).to_string();
        match (method, &message["params"]["protocolVersion"]) {
            ("initialize", version) if version == "2025-06-18" => {
                reply(
                    stream,
                    "200 OK\r\nmcp-session-id: own",
                    "application/json",
                    response,
                );
            }
            _ if is_own => reply(stream, "200 OK", "application/json", response),
            _ => reply(stream, "404 Not Found", "text/plain", ""),
        }
    });
    let (gate, token) = gate(
        &json!({ "s": { "url": format!("http://{}/mcp", server.address) } }),
        "",
    );
    let mut client = gate.client("", &token);
    client.initialize("2025-06-18");
    let set_level = |level| {
        client
            .legacy("logging/setLevel", json!({ "level": level }))
            .message()
    };
    assert_eq!(set_level("error")["result"], json!({}));
    client.legacy_call("s_t", json!({}));
    set_level("debug");
    let expected = [
        r#"logging/setLevel "error" true"#,
        "tools/call null true",
        r#"logging/setLevel "debug" true"#,
    ];
    assert_eq!(*seen.lock().unwrap(), expected);
}

#[test]
fn the_stream_of_a_session_is_resumed_at_each_server_after_its_own_last_event_also_after_a_restart()
{
    let server = played(false, |asked| match asked.method {
        "GET" => {
            let last = asked
                .head
                .lines()
                .find_map(|line| line.strip_prefix("last-event-id: "));
            let next = last.map_or(1, |last| last.parse::<u32>().unwrap() + 1);
            let path = asked.head.split(' ').nth(1).unwrap();
            let notification = json!({ "jsonrpc": "2.0", "method": "acme/tick", "params": { "at": format!("{path} {next}") } });
            asked.raw(EVENTS, &format!("id: {next}\ndata: {notification}\n\n"));
            hang();
        }
        "tools/list" => asked.result(json!({ "tools": [] })),
        _ => asked.text("served"),
    });
    let (gate, token) = gate(&json!({ "a": server.at("a"), "b": server.at("b") }), "");
    let mut client = askable(gate.client("", &token));
    for tool in ["a_t", "b_t"] {
        client.legacy_call(tool, json!({}));
    }
    let ticks = |client: &Client, headers: &[(&str, &str)]| {
        let mut stream = open(client.address);
        stream
            .write_all(&client.bytes("GET", headers, b""))
            .unwrap();
        let mut reader = BufReader::new(stream);
        assert_eq!(read_head(&mut reader).unwrap().status, 200);
        let mut events = String::new();
        while events.matches("acme/tick").count() < 2 {
            events += str::from_utf8(&read_chunk(&mut reader).unwrap()).unwrap();
        }
        events
    };
    let first = ticks(&client, &[]);
    assert!(first.contains("/a 1") && first.contains("/b 1"), "{first}");
    let last_id = first
        .lines()
        .rev()
        .find_map(|line| line.strip_prefix("id: "))
        .unwrap();
    let gate = gate.restart(Signal::INT);
    client.address = gate.address;
    let resumed = ticks(&client, &[("Last-Event-ID", last_id)]);
    assert!(
        resumed.contains("/a 2") && resumed.contains("/b 2"),
        "{resumed}"
    );
}

#[test]
fn a_server_of_both_eras_that_declines_one_session_keeps_the_others() {
    let server = Scripted::start(|head, message, stream| {
        let has_session = head.to_lowercase().contains("mcp-session-id: own");
        let result = json!({
        "protocolVersion": "2025-11-25", "supportedVersions": ["2026-07-28"], "content": [{ "text": has_session.to_string() }],
        });
        let status = match message["params"]["protocolVersion"].as_str() {
            Some("2025-03-26") => "400 Bad Request",
            Some("2025-06-18") => "503 Busy",
            Some(_) => "200 OK\r\nmcp-session-id: own",
            None => "200 OK",
        };
        let response = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
        reply(stream, status, "application/json", response.to_string());
    });
    let (gate, token) = gate(
        &json!({ "s": { "url": format!("http://{}/mcp", server.address) } }),
        "",
    );
    let [first, old, unlucky] = ["2025-11-25", "2025-03-26", "2025-06-18"].map(|version| {
        let mut client = gate.client("", &token);
        client.initialize(version);
        client
    });
    let call = |client: &Client| client.legacy_call("s_t", json!({}));
    assert_eq!(text(&call(&first).message()), "true");
    assert_eq!(text(&call(&old).message()), "true");
    assert_eq!(call(&unlucky).status, 503);
    assert_eq!(text(&call(&first).message()), "true");
}

#[test]
fn a_session_that_has_ended_calls_nothing_after_a_restart() {
    let server = played(false, |asked| asked.text("served"));
    let (gate, token) = gate(&json!({ "a": server.at("a"), "b": server.at("b") }), "");
    let mut client = askable(gate.client("", &token));
    assert_eq!(
        text(&client.legacy_call("a_t", json!({})).message()),
        "served"
    );
    let gate = gate.restart(Signal::INT);
    client.address = gate.address;
    eventually("the unused session at b ends with the node", || {
        server.ended.load(Relaxed) == 1
    });
    assert_eq!(client.request("DELETE", &[], b"").status, 204);
    assert_eq!(server.ended.load(Relaxed), 2);
    let gate = gate.restart(Signal::INT);
    client.address = gate.address;
    for tool in ["b_t", "a_t"] {
        assert_eq!(client.legacy_call(tool, json!({})).status, 404);
    }
}
