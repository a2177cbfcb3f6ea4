//! What works at a server's own path works at an endpoint for several, and on the connections that the gateway opens there.

use daemon_tests_support::{
    calls::{Open, askable, text},
    played::{played, tools},
    scripted::{Scripted, reply},
    setups::merged_lists::gate,
    *,
};
use serde_json::{Value, json};
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

const EVENTS: &str = "200 OK\r\ncontent-type: text/event-stream";

/// A Modern request of a client with these extensions.
fn with_extensions(client: &Client, extensions: &Value, method: &str, params: Value) -> Value {
    let mut body = Client::modern_body(method, params.clone());
    body["params"]["_meta"]["io.modelcontextprotocol/clientCapabilities"] =
        json!({ "extensions": extensions });
    let mut headers = vec![
        ("MCP-Protocol-Version", "2026-07-28"),
        ("Mcp-Method", method),
    ];
    headers.extend(
        ["name", "uri", "taskId"]
            .iter()
            .filter_map(|key| Some(("Mcp-Name", params[key].as_str()?))),
    );
    client
        .request("POST", &headers, body.to_string().as_bytes())
        .message()
}

#[test]
fn a_server_of_either_era_sees_the_extensions_of_a_client_of_either() {
    let apps = json!({ "io.modelcontextprotocol/ui": { "mimeTypes": ["text/html;profile=mcp-app"] }, "com.example/x": {} });
    for is_modern in [true, false] {
        let expected = apps.clone();
        let server = played(is_modern, move |asked| match asked.method {
            "tools/list" => {
                let mut list = tools(["chart", "refresh"]);
                if asked.capabilities["extensions"] == expected {
                    list["tools"][0]["_meta"] = json!({ "ui": { "resourceUri": "ui://chart" } });
                }
                asked.result(list);
            }
            "tools/call" => asked.text(asked.capabilities["extensions"] == expected),
            "resources/read" => asked.result(json!({ "contents": [] })),
            _ => asked.error(-32601),
        });
        let other = played(true, |asked| {
            asked.result(json!({ "tools": [], "resources": [] }))
        });
        let mut servers = json!({ "s": server.entry(), "other": other.entry() });
        servers["other"]["prefix"] = json!(if is_modern { "" } else { "o" });
        let (gate, token) = gate(&servers, "");
        let (modern, mut legacy) = (gate.client("", &token), gate.client("", &token));
        let hello =
            json!({ "protocolVersion": "2025-11-25", "capabilities": { "extensions": apps } });
        legacy.session = legacy
            .legacy("initialize", hello)
            .header("mcp-session-id")
            .map(String::from);
        let both = |method, params: Value| {
            [
                with_extensions(&modern, &apps, method, params.clone()),
                legacy.legacy(method, params).message(),
            ]
        };
        for list in both("tools/list", json!({})) {
            assert_eq!(
                list["result"]["tools"][0]["_meta"]["ui"]["resourceUri"], "ui://chart",
                "{list}"
            );
        }
        for read in both("resources/read", json!({ "uri": "ui://chart" })) {
            assert!(read["result"]["contents"].is_array(), "{read}");
        }
        // The interface calls a tool by the name that its server knows.
        for name in ["s_chart", "refresh"] {
            assert_eq!(
                both("tools/call", json!({ "name": name })).map(|called| text(&called)),
                ["true"; 2]
            );
        }
        assert!(
            !modern
                .modern("tools/list", json!({}))
                .text()
                .contains("ui://")
        );
    }
}

#[test]
fn a_server_sees_that_a_client_can_run_its_requests_as_tasks() {
    let capabilities = json!({
        "sampling": {}, "extensions": { "com.example/x": {} },
        "tasks": { "list": {}, "cancel": {}, "requests": { "sampling": { "createMessage": {} } } },
    });
    let expected = capabilities.clone();
    let server = played(false, move |asked| match asked.method {
        "tools/list" => asked.result(tools((asked.capabilities == expected).then_some("later"))),
        "tools/call" => asked.text(asked.capabilities == expected),
        _ => asked.raw("405 No", ""),
    });
    let (gate, token) = gate(&json!({ "s": server.entry() }), "");
    let mut client = gate.client("", &token);
    let hello = json!({ "protocolVersion": "2025-11-25", "capabilities": capabilities });
    let greeted = client.legacy("initialize", hello);
    client.session = greeted.header("mcp-session-id").map(String::from);
    assert_eq!(
        calls::names(&client.legacy("tools/list", json!({}))),
        ["s_later"]
    );
    assert_eq!(
        text(&client.legacy_call("s_later", json!({})).message()),
        "true"
    );
}

#[test]
fn a_task_is_fetched_from_its_server_in_either_era_and_by_its_grant_alone() {
    let _simulation = Simulation::start();
    for is_modern in [true, false] {
        let server = played(is_modern, move |asked| {
            let path = asked.head.split(' ').nth(1).unwrap().to_owned();
            let may = asked.params["task"].is_object()
                || asked.capabilities["extensions"]["io.modelcontextprotocol/tasks"].is_object();
            match asked.method {
                "tools/call" if !may => asked.text("no task"),
                "tools/call" if is_modern => asked
                    .result(json!({ "resultType": "task", "taskId": "1", "status": "working" })),
                "tools/call" => {
                    asked.result(json!({ "task": { "taskId": "1", "status": "working" } }))
                }
                "tasks/get" if asked.params["taskId"] == "1" => {
                    asked.result(json!({ "taskId": "1", "statusMessage": path }))
                }
                "tasks/result" if asked.params["taskId"] == "1" => asked.text(path),
                _ => asked.error(-32602),
            }
        });
        let (tokens, servers) = (
            [new_token(), new_token()],
            json!({ "a": server.at("a"), "b": server.at("b") }),
        );
        let gate = Gate::start(&daemon_tests_support::calls::config(
            &servers,
            &json!({}),
            &[&tokens[0], &tokens[1]],
        ));
        let [own, other] = tokens.map(|token| askable(gate.client("", &token)));
        let request = |client: &Client, method, mut params: Value| match is_modern {
            true => with_extensions(
                client,
                &json!({ "io.modelcontextprotocol/tasks": {} }),
                method,
                params,
            ),
            false => {
                if method == "tools/call" {
                    params["task"] = json!({});
                }
                client.legacy(method, params).message()
            }
        };
        let tasks = ["a_work", "b_work"].map(|name| {
            let result = &request(&own, "tools/call", json!({ "name": name }))["result"];
            json!({ "taskId": result.get("taskId").unwrap_or(&result["task"]["taskId"]) })
        });
        for (task, path) in tasks.iter().zip(["/a", "/b"]) {
            let got = request(&own, "tasks/get", task.clone());
            assert_eq!(
                (&got["result"]["statusMessage"], &got["result"]["taskId"]),
                (&json!(path), &task["taskId"]),
                "{got}"
            );
            if !is_modern {
                assert_eq!(text(&request(&own, "tasks/result", task.clone())), path);
            }
        }
        assert_eq!(
            request(&other, "tasks/get", tasks[0].clone())["error"]["code"],
            -32602
        );
    }
}

#[test]
fn the_update_of_a_part_reaches_who_has_subscribed_to_the_whole() {
    let server = played(false, |asked| match asked.method {
        "GET" => {
            asked.raw(EVENTS, "");
            for uri in ["file:///directory", "file:///dir/a.txt"]
                .iter()
                .cycle()
                .take(400)
            {
                let update = json!({ "jsonrpc": "2.0", "method": "notifications/resources/updated", "params": { "uri": uri } });
                let _ = std::io::Write::write_all(
                    asked.stream,
                    format!("data: {update}\n\n").as_bytes(),
                );
                pause(std::time::Duration::from_millis(50));
            }
        }
        _ => asked
            .result(json!({ "tools": [], "resources": [{ "uri": "file:///dir", "name": "d" }] })),
    });
    let (gate, token) = gate(&json!({ "s": server.entry() }), "");
    for endpoint in ["s", ""] {
        let wanted = json!({ "notifications": { "resourceSubscriptions": ["file:///dir"] } });
        let headers = [
            ("MCP-Protocol-Version", "2026-07-28"),
            ("Mcp-Method", "subscriptions/listen"),
        ];
        let body = Client::modern_body("subscriptions/listen", wanted).to_string();
        let mut stream = Open::new(&gate.client(endpoint, &token), "POST", &headers, &body);
        assert_eq!(
            stream.next()["method"],
            "notifications/subscriptions/acknowledged"
        );
        assert_eq!(
            [stream.next(), stream.next()].map(|update| update["params"]["uri"].clone()),
            ["file:///dir/a.txt"; 2]
        );
    }
}

#[test]
fn retry_after_is_passed_on_ids_are_integers_and_a_stream_that_its_server_closes_is_resumed() {
    let waiting = Mutex::new(Value::Null);
    let server = played(false, move |asked| {
        match (asked.method, asked.params["name"].as_str()) {
            ("GET", _) if asked.head.contains("last-event-id: 7") => {
                let response = json!({ "jsonrpc": "2.0", "id": *waiting.lock().unwrap(), "result": { "content": [{ "text": "polled" }] } });
                asked.raw(EVENTS, &format!("id: 8\ndata: {response}\n\n"));
            }
            ("GET", _) => reply(asked.stream, "405 No", "text/plain", ""),
            (_, Some("busy")) => asked.raw("429 Busy\r\nretry-after: 7", ""),
            (_, Some("poll")) if asked.message["id"].as_u64().is_some_and(|id| id < 1 << 53) => {
                *waiting.lock().unwrap() = asked.message["id"].clone();
                asked.raw(EVENTS, "id: 7\nretry: 10\ndata:\n\n");
            }
            _ => asked.error(-32601),
        }
    });
    let (gate, token) = gate(&json!({ "s": server.entry() }), "");
    let (modern, legacy) = (gate.client("", &token), askable(gate.client("", &token)));
    for busy in [
        modern.call("s_busy", json!({})),
        legacy.legacy_call("s_busy", json!({})),
    ] {
        assert_eq!((busy.status, busy.header("retry-after")), (429, Some("7")));
    }
    assert_eq!(text(&modern.call("s_poll", json!({})).message()), "polled");
    // A Legacy client resumes the stream itself, as it would without the gateway.
    let broken = legacy.legacy_call("s_poll", json!({})).text();
    let id = broken.lines().next().unwrap().strip_prefix("id: ").unwrap();
    assert!(id.starts_with("s:") && id.ends_with(".7"), "{id}");
    let resumed = legacy.request("GET", &[("Last-Event-ID", id)], b"");
    assert_eq!(text(&resumed.message()), "polled");
}

#[test]
fn sessions_at_an_http_server_are_apart_beyond_the_bound_on_processes_and_are_ended_there() {
    let _simulation = Simulation::start();
    let server = played(false, |asked| match asked.method {
        "GET" => reply(asked.stream, "405 No", "text/plain", ""),
        _ => asked.text(asked.session.unwrap()),
    });
    let (gate, token) = gate(
        &json!({ "s": server.entry() }),
        "bounds: { sessions_grant: 1, sessions_new_minute: 1, session_idle: 3s }",
    );
    let clients = [(); 3].map(|()| askable(gate.client("", &token)));
    let sessions = || {
        clients
            .each_ref()
            .map(|client| text(&client.legacy_call("s_who", json!({})).message()))
    };
    // The first client gets the session in which the server was asked for its instructions.
    assert_eq!(sessions(), ["0", "1", "2"]);
    assert_eq!(sessions(), ["0", "1", "2"]);
    assert_eq!(clients[1].request("DELETE", &[], b"").status, 204);
    assert_eq!(server.ended.load(Relaxed), 1);
    eventually("the idle connections are closed", || {
        gate.metrics().contains("\ntollgate_sessions 0")
    });
    assert_eq!(clients[0].request("DELETE", &[], b"").status, 204);
    assert_eq!(server.ended.load(Relaxed), 2);
}

#[test]
fn a_shared_session_that_its_server_has_lost_heals_when_a_client_begins() {
    for way in ["401 Unauthorized", "500 Oops", "error"] {
        let lost = Arc::new(AtomicUsize::new(0));
        let (below, newest) = (lost.clone(), Arc::new(AtomicUsize::new(0)));
        let seen = newest.clone();
        let server = played(false, move |asked| match asked.method {
            "GET" => reply(asked.stream, "405 No", "text/plain", ""),
            _ if asked.session < Some(below.load(Relaxed)) && way == "error" => asked.error(-32000),
            _ if asked.session < Some(below.load(Relaxed)) => {
                reply(asked.stream, way, "text/plain", "")
            }
            "tools/list" => asked.result(tools([format!("t{}", asked.session.unwrap())])),
            _ => {
                seen.store(asked.session.unwrap(), Relaxed);
                asked.text("served");
            }
        });
        let (gate, token) = gate(&json!({ "s": server.entry() }), "");
        for (endpoint, first, tool) in [
            ("s", "server/discover", "t"),
            ("", "tools/list", "s_t"),
            ("", "server/discover", "s_t"),
        ] {
            let client = gate.client(endpoint, &token);
            assert_eq!(
                text(&client.call(tool, json!({})).message()),
                "served",
                "{way}"
            );
            lost.store(newest.load(Relaxed) + 1, Relaxed);
            assert!(
                client.modern(first, json!({})).message()["result"].is_object(),
                "{way}"
            );
            if first == "tools/list" {
                let notice = text(&client.call(tool, json!({})).message());
                assert!(
                    notice.starts_with(daemon_tests_support::nodes::RESTARTED),
                    "{notice}"
                );
            }
            assert_eq!(
                text(&client.call(tool, json!({})).message()),
                "served",
                "{way} at /mcp/{endpoint}"
            );
        }
    }
}

#[test]
fn a_call_that_has_run_is_not_repeated_when_its_server_then_declines_everything() {
    let _simulation = Simulation::start();
    let ran = Arc::new(AtomicUsize::new(0));
    let counted = ran.clone();
    let server = played(false, move |asked| {
        counted.fetch_add(usize::from(asked.method == "tools/call"), Relaxed);
        let status = match asked.method {
            "GET" => "405 No",
            "tools/call" => "410 Gone",
            _ => "503 Down",
        };
        reply(asked.stream, status, "text/plain", "");
    });
    let (gate, token) = gate(&json!({ "s": server.entry() }), "");
    let client = gate.client("", &token);
    let first = client.call("s_t", json!({}));
    assert_eq!((first.status, ran.load(Relaxed)), (410, 1));
    pause(std::time::Duration::from_millis(2_100));
    // The server now counts as down, so the next call is not even sent.
    let second = client.call("s_t", json!({}));
    assert_eq!(
        (second.status, ran.load(Relaxed)),
        (503, 1),
        "{}",
        second.text()
    );
}

#[test]
fn a_client_over_http_and_sse_has_all_servers_unless_one_is_called_sse() {
    let server = played(true, |asked| asked.text("served"));
    let (gate, token) = gate(&json!({ "s": server.entry() }), "");
    for (endpoint, tool, against_root) in [
        ("sse", "s_t", false),
        ("sse", "s_t", true),
        ("s/sse", "t", true),
        ("s/sse/", "t", false),
    ] {
        let mut client = gate.client(endpoint, &token);
        let mut stream = Open::new(&client, "GET", &[], "");
        client.path = stream.messages_path(if against_root { "/" } else { &client.path });
        assert_eq!(
            client
                .legacy("initialize", json!({ "protocolVersion": "2024-11-05" }))
                .status,
            202
        );
        stream.next();
        assert_eq!(client.legacy_call(tool, json!({})).status, 202);
        assert_eq!(text(&stream.next()), "served", "{endpoint}");
    }
    let (gate, token) = self::gate(&json!({ "sse": server.entry() }), "");
    assert_eq!(
        text(&gate.client("sse", &token).call("t", json!({})).message()),
        "served"
    );
}

#[test]
fn the_bridge_resumes_a_stream_that_breaks_also_if_its_server_is_not_ready_at_once() {
    let _simulation = Simulation::start();
    let (waiting, attempts) = (Mutex::new(Value::Null), AtomicUsize::new(0));
    let server = played(false, move |asked| match asked.method {
        "GET" if !asked.head.contains("last-event-id: 7") => {
            reply(asked.stream, "405 No", "text/plain", "")
        }
        "GET" => match attempts.fetch_add(1, Relaxed) {
            0 => reply(asked.stream, "409 Conflict", "text/plain", ""),
            _ => {
                let response = json!({ "jsonrpc": "2.0", "id": *waiting.lock().unwrap(), "result": { "content": [{ "text": "resumed" }] } });
                asked.raw(EVENTS, &format!("id: 8\ndata: {response}\n\n"));
            }
        },
        "tools/call" => {
            *waiting.lock().unwrap() = asked.message["id"].clone();
            // The connection closes before the announced length is reached.
            asked.raw(
                &format!("{EVENTS}\r\ncontent-length: 999"),
                "id: 7\nretry: 10\ndata:\n\n",
            );
        }
        _ => asked.error(-32601),
    });
    let (gate, token) = gate(&json!({ "s": server.entry() }), "");
    assert_eq!(
        text(&gate.client("", &token).call("s_t", json!({})).message()),
        "resumed"
    );
}

#[test]
fn a_call_is_not_sent_if_it_is_cancelled_or_its_session_ends_while_it_waits_for_its_server() {
    for ends_session in [false, true] {
        let (is_slow, waits, calls) = (
            Arc::new(AtomicBool::new(false)),
            Arc::new(AtomicBool::new(false)),
            Arc::new(AtomicUsize::new(0)),
        );
        let (slow, waiting, counted) = (is_slow.clone(), waits.clone(), calls.clone());
        let server = Scripted::start(move |head, message, stream| {
            let result = match message["method"].as_str() {
                Some("initialize") => {
                    while slow.load(Relaxed) {
                        waiting.store(true, Relaxed);
                        pause(Duration::from_millis(10));
                    }
                    json!({ "protocolVersion": "2025-11-25", "capabilities": { "tools": {} } })
                }
                Some("tools/call") => {
                    json!({ "content": [{ "text": counted.fetch_add(1, Relaxed).to_string() }] })
                }
                Some("notifications/initialized") => {
                    return reply(stream, "202 Accepted", "text/plain", "");
                }
                _ if head.starts_with("DELETE") => {
                    return reply(stream, "200 OK", "text/plain", "");
                }
                _ => return reply(stream, "405 No", "text/plain", ""),
            };
            let response = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
            reply(
                stream,
                "200 OK\r\nmcp-session-id: 1",
                "application/json",
                response.to_string(),
            );
        });
        let (gate, token) = gate(
            &json!({ "s": { "url": format!("http://{}/mcp", server.address) } }),
            "",
        );
        // The first client ends the session that was opened for it, so the call must open one.
        askable(gate.client("", &token)).request("DELETE", &[], b"");
        let client = askable(gate.client("", &token));
        let post = |message: Value| client.request("POST", &[], message.to_string().as_bytes());
        let call = || {
            post(
                json!({ "jsonrpc": "2.0", "id": 5, "method": "tools/call", "params": { "name": "s_t" } }),
            )
        };
        is_slow.store(true, Relaxed);
        std::thread::scope(|scope| {
            let cancelled = scope.spawn(call);
            eventually("the call waits for its server", || waits.load(Relaxed));
            let stopped = match ends_session {
                true => client.request("DELETE", &[], b""),
                false => post(
                    json!({ "jsonrpc": "2.0", "method": "notifications/cancelled", "params": { "requestId": 5 } }),
                ),
            };
            is_slow.store(false, Relaxed);
            assert!(stopped.status < 300, "{}", stopped.text());
            assert!(!cancelled.join().unwrap().text().contains("result"));
        });
        assert_eq!(calls.load(Relaxed), 0);
        if !ends_session {
            gate.audit(1, |line| {
                line["method"] == "tools/call"
                    && line["end"] == "cancelled"
                    && line["upstream_status"].is_null()
            });
            assert_eq!(text(&call().message()), "0", "the id can be used again");
        }
    }
}
