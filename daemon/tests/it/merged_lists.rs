//! A list at an endpoint for several servers is complete, or says what it lacks (docs/src/endpoints.md).

use daemon_tests_support::{
    calls::{askable, config, listening, names, text},
    played::{played, tools},
    scripted::{Scripted, reply},
    setups::merged_lists::{gate, missing},
    *,
};
use serde_json::{Value, json};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

#[test]
fn odd_cursors_and_many_pages_lose_nothing() {
    let server = played(true, |asked| {
        let (path, cursor) = (
            asked.head.split(' ').nth(1).unwrap().to_owned(),
            asked.params["cursor"].as_str(),
        );
        let page: usize = cursor.and_then(|cursor| cursor.parse().ok()).unwrap_or(0);
        let (name, next) = match (&*path, cursor) {
            ("/rejects", Some(_)) => return asked.error(-32602),
            ("/breaks", Some(_)) => return asked.error(-32603),
            ("/empty" | "/rejects", _) => (0, Some(String::new())),
            ("/circle", _) => (page, Some(((page + 1) % 3).to_string())),
            ("/endless" | "/breaks", _) => (0, Some((page + 1).to_string())),
            _ => (page, (page < 99).then(|| (page + 1).to_string())),
        };
        let mut result = tools([format!("t{name}")]);
        result["nextCursor"] = json!(next);
        asked.result(result);
    });
    let counts = [
        ("breaks", 1),
        ("circle", 3),
        ("empty", 1),
        ("endless", 1),
        ("long", 100),
        ("rejects", 1),
    ];
    let (gate, token) = gate(
        &Value::from_iter(counts.map(|(name, _)| (name, server.at(name)))),
        "",
    );
    let list = gate.client("", &token).modern("tools/list", json!({}));
    let expected = counts
        .iter()
        .flat_map(|(name, count)| (0..*count).map(move |n| format!("{name}_t{n}")));
    assert_eq!(names(&list), expected.collect::<Vec<_>>());
    assert_eq!(
        missing(&list),
        [
            "breaks: its list breaks off: no",
            "endless: its list is cut after 64 pages without a new entry"
        ]
    );
    for name in ["circle", "empty", "long", "rejects"] {
        let config = gate.path("tollgate.yaml");
        let listed = tollgate(&["tools", name, "--config", config.to_str().unwrap()]);
        assert!(
            listed.status.success(),
            "{name}: {}",
            String::from_utf8_lossy(&listed.stderr)
        );
    }
}

#[test]
fn many_pages_whose_tools_are_all_hidden_do_not_end_a_list() {
    let server = played(true, |asked| {
        let page: usize = asked.params["cursor"]
            .as_str()
            .map_or(0, |cursor| cursor.parse().unwrap());
        let mut result = tools([format!("t{page}")]);
        result["nextCursor"] = json!((page < 80).then(|| (page + 1).to_string()));
        asked.result(result);
    });
    let (token, policy) = (
        new_token(),
        json!({ "version": "1", "default": "deny", "tools": { "t0": {}, "t75": {} } }),
    );
    let sections = sections(&inline("p", &policy), &[("g", &token, "p")]);
    let gate = Gate::start(&format!("servers: {{ s: {} }}\n{sections}", server.entry()));
    assert_eq!(
        names(&gate.client("", &token).modern("tools/list", json!({}))),
        ["s_t0", "s_t75"]
    );
}

#[test]
fn streams_that_wait_for_servers_that_hang_hold_up_no_list() {
    let _simulation = Simulation::start();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = json!({ "url": format!("http://{}/mcp", silent.local_addr().unwrap()) });
    let server = played(true, |asked| asked.result(tools(["t"])));
    let servers = json!({ "a": url, "b": url, "c": url, "s": server.entry() });
    let (gate, token) = gate(
        &servers,
        "endpoints: { hung: { servers: [a, b, c] }, sound: { servers: [s] } }",
    );
    let _streams = [(); 24].map(|()| listening(&askable(gate.client("hung", &token))));
    assert_eq!(
        names(&gate.client("sound", &token).modern("tools/list", json!({}))),
        ["s_t"]
    );
}

#[test]
fn one_odd_tool_is_mended_or_named_and_the_others_stay() {
    let server = played(true, |asked| {
        let tools = r#"[
            {"name":"sound","inputSchema":{"type":"object"}},
            {"name":"nulls","inputSchema":{"type":"object","required":null},"annotations":{"title":null}},
            {"name":"emoji","description":"cut \ud83d","inputSchema":{"type":"object"}},
            {"name":"number","description":5,"inputSchema":{"type":"object"}}]"#;
        let response = format!(
            r#"{{"jsonrpc":"2.0","id":{},"result":{{"tools":{tools}}}}}"#,
            asked.message["id"]
        );
        reply(asked.stream, "200 OK", "application/json", response);
    });
    for policy in [
        json!({ "version": "1", "default": "allow" }),
        json!({ "version": "1", "default": "allow", "hide": ["x"] }),
    ] {
        let token = new_token();
        let sections = sections(&inline("p", &policy), &[("g", &token, "p")]);
        let gate = Gate::start(&format!("servers: {{ s: {} }}\n{sections}", server.entry()));
        let list = gate.client("", &token).modern("tools/list", json!({}));
        assert_eq!(names(&list), ["s_sound", "s_nulls", "s_emoji"]);
        assert!(!list.text().contains("null}"), "{}", list.text());
        assert!(matches!(&missing(&list)[..], [one] if one.contains("`number` is malformed")));
    }
}

#[test]
fn a_list_that_stands_in_for_a_failed_one_says_so() {
    let has_listed = AtomicBool::new(false);
    let server = played(true, move |asked| {
        if has_listed.swap(true, Relaxed) {
            asked.error(-32603);
        } else {
            asked.result(tools(["t"]));
        }
    });
    let (gate, token) = gate(&json!({ "s": server.entry() }), "");
    let list = || gate.client("", &token).modern("tools/list", json!({}));
    assert!(missing(&list()).is_empty());
    let later = list();
    assert_eq!(names(&later), ["s_t"]);
    assert_eq!(missing(&later), ["s: its list may be out of date: no"]);
}

#[test]
fn more_servers_than_the_grant_has_calls_are_all_listed() {
    let server = played(true, |asked| asked.result(tools(["t"])));
    let servers = Value::from_iter((0..100).map(|n| (format!("s{n}"), server.entry())));
    let (gate, token) = gate(&servers, "bounds: { calls_grant: 2 }");
    let list = gate.client("", &token).modern("tools/list", json!({}));
    assert_eq!((names(&list).len(), missing(&list)), (100, vec![]));
}

#[test]
fn a_name_without_a_prefix_stays_with_its_first_server_when_another_takes_it_too() {
    let _simulation = Simulation::start();
    let clashes = Arc::new(AtomicBool::new(false));
    let is_later = clashes.clone();
    let server = played(true, move |asked| {
        let path = asked.head.split(' ').nth(1).unwrap().to_owned();
        match (asked.method, &*path) {
            ("tools/list", "/a") if is_later.load(Relaxed) => {
                asked.result(tools(["read", "write", "listed", "p_own", "twice"]))
            }
            ("tools/list", "/a") => asked.result(tools(["read", "twice"])),
            ("tools/list", "/b") => asked.result(tools(["write", "listed", "twice"])),
            ("tools/list", _) => asked.result(tools(["own"])),
            _ => asked.text(format!("{path} {}", asked.params["name"].as_str().unwrap())),
        }
    });
    let mut servers = json!({ "a": server.at("a"), "b": server.at("b"), "p": server.at("p") });
    (servers["a"]["prefix"], servers["b"]["prefix"]) = (json!(""), json!(""));
    let (mut gate, token) = gate(&servers, "");
    let call = |gate: &Gate, name| gate.client("", &token).call(name, json!({})).message();
    let list = |gate: &Gate| gate.client("", &token).modern("tools/list", json!({}));
    assert_eq!(names(&list(&gate)), ["read", "write", "listed", "p_own"]);
    assert!(
        call(&gate, "twice")["error"]["message"]
            .as_str()
            .unwrap()
            .contains("Several servers")
    );
    let routes = |gate: &Gate| ["read", "write", "p_own"].map(|name| text(&call(gate, name)));
    assert_eq!(routes(&gate), ["/a read", "/b write", "/p own"]);

    clashes.store(true, Relaxed);
    let later = list(&gate);
    assert_eq!(names(&later), ["read", "write", "listed", "p_own"]);
    assert!(
        missing(&later)
            .iter()
            .any(|line| line.starts_with("a: `write` is left out, since that name leads to `b`"))
    );
    assert_eq!(routes(&gate), ["/a read", "/b write", "/p own"]);
    assert_eq!(text(&call(&gate, "listed")), "/b listed");
    eventually("the log says so", || {
        gate.log().contains("`write` is left out")
    });

    gate = gate.restart(rustix::process::Signal::TERM);
    assert_eq!(routes(&gate), ["/a read", "/b write", "/p own"]);
}

#[test]
fn a_slip_in_call_tool_is_a_result_and_a_sentence_finds_its_tool() {
    let server = played(true, |asked| {
        let tool = |name, description| json!({ "name": name, "description": description, "inputSchema": { "type": "object" } });
        match asked.method {
            "tools/list" => asked.result(json!({ "tools": [
                tool("list_tables", "Lists what is in a database. It is a list in which it names all that it has."),
                tool("clock", "The time in a zone."),
                tool("makeFolder", "Makes a directory."),
            ] })),
            _ if asked.params["name"] == "clock" => asked.text("noon"),
            _ => asked.error(-32602),
        }
    });
    let (gate, token) = gate(
        &json!({ "s": server.entry() }),
        "endpoints: { all: { search: true } }",
    );
    let (modern, legacy) = (
        gate.client("all", &token),
        askable(gate.client("all", &token)),
    );
    for (slip, advice) in [
        (json!({ "name": "clock" }), "The nearest is s_clock."),
        (json!({ "name": "s_clocks" }), "The nearest is s_clock."),
        (
            json!({ "name": "s_clock", "zone": "UTC" }),
            "inside `arguments`",
        ),
        (json!({ "name": "s_clock", "arguments": "{}" }), "an object"),
        (json!({}), "takes `name`"),
    ] {
        for reply in [
            modern.call("call_tool", slip.clone()),
            legacy.legacy_call("call_tool", slip.clone()),
        ] {
            let message = reply.message();
            assert!(
                reply.status == 200 && message["result"]["isError"] == true,
                "{slip}: {message}"
            );
            assert!(text(&message).contains(advice), "{slip}: {message}");
        }
    }
    assert_eq!(
        text(
            &modern
                .call("call_tool", json!({ "name": "s_clock", "arguments": null }))
                .message()
        ),
        "noon"
    );
    for (query, first) in [
        ("what time is it in Tokyo", "s_clock"),
        ("I need new folders", "s_makeFolder"),
        ("list_tables", "s_list_tables"),
    ] {
        let found = text(
            &modern
                .call("find_tools", json!({ "query": query }))
                .message(),
        );
        assert_eq!(
            serde_json::from_str::<Value>(&found).unwrap()[0]["name"],
            first,
            "{query}"
        );
    }
}

/// The grant `g` has `open`, `closed`, whose policy denies lists of tools, and `bare` without a policy.
fn with_denied_lists(server: &Value) -> (Gate, Token) {
    let token = new_token();
    let open = json!({ "version": "1", "default": "allow", "hide": ["secret"] });
    let closed =
        json!({ "version": "1", "default": "allow", "methods": { "deny": ["tools/list"] } });
    let config = json!({
        "servers": { "open": server, "closed": server, "bare": server },
        "policies": { "open": { "inline": open }, "closed": { "inline": closed } },
        "grants": [{ "id": "g", "token_sha256": token.sha256, "servers": { "open": "open", "closed": "closed", "bare": null } }],
        "endpoints": { "denied": { "servers": ["closed", "bare"] }, "all": { "search": true } },
    });
    let sections = config.as_object().unwrap().iter();
    let config: String = sections
        .map(|(key, value)| format!("{key}: {value}\n"))
        .collect();
    (Gate::start(&config), token)
}

#[test]
fn a_denied_list_is_said_and_recorded_as_at_its_servers_path() {
    let server = played(true, |asked| asked.result(tools(["echo", "secret"])));
    let (gate, token) = with_denied_lists(&server.entry());
    let list = |endpoint| {
        gate.client(endpoint, &token)
            .modern("tools/list", json!({}))
    };
    let merged = list("");
    assert_eq!(names(&merged), ["open_echo"]);
    assert_eq!(
        missing(&merged),
        [
            "bare: its list is denied: This grant has no policy for this server, so every call is denied",
            "closed: its list is denied: The policy does not allow the method \"tools/list\"",
        ]
    );
    assert!(!merged.text().contains("secret"));
    for server in ["bare", "closed"] {
        list(server);
        let lines = gate.audit(2, |line| line["server"] == server);
        assert_eq!(lines[0]["decision"], "deny");
        for field in [
            "decision", "code", "rule", "policy", "method", "grant", "status",
        ] {
            assert_eq!(lines[0][field], lines[1][field], "{field} at {server}");
        }
    }
    let [all_denied, at_path] =
        ["denied", "bare"].map(|endpoint| list(endpoint).message()["error"].take());
    assert_eq!(all_denied["code"], -32010);
    assert_eq!(all_denied["message"], at_path["message"]);
}

#[test]
fn the_lists_that_the_gateway_fetches_for_itself_record_no_denial() {
    let _simulation = Simulation::start();
    let server = played(true, |asked| match asked.method {
        "tools/list" => asked.result(tools(["echo"])),
        "tools/call" => asked.text("done"),
        _ => asked.error(-32601),
    });
    let (gate, token) = with_denied_lists(&server.entry());
    let session = askable(gate.client("", &token));
    let _stream = listening(&session);
    session.legacy("resources/read", json!({ "uri": "demo://nowhere" }));
    let found = gate
        .client("all", &token)
        .call("find_tools", json!({ "query": "echo" }));
    assert!(
        found.text().contains("closed: its list is denied"),
        "{}",
        found.text()
    );
    session.legacy_call("open_echo", json!({}));
    gate.audit(1, |line| line["tool"] == "echo");
    assert_eq!(
        gate.audit(0, |line| line["decision"] == "deny"),
        [] as [Value; 0]
    );
}

/// A Modern server with one tool, whose instructions name the caller's `X-Tenant`. It answers nothing while `hangs` is set.
fn with_instructions(hangs: Arc<AtomicBool>) -> (Scripted, Value) {
    let server = Scripted::start(move |head, message, stream| {
        while hangs.load(Relaxed) {
            pause(std::time::Duration::from_millis(20));
        }
        let tenant = head
            .lines()
            .find_map(|line| line.strip_prefix("x-tenant: "));
        let instructions = format!("Serve {}.", tenant.unwrap_or("anybody"));
        let result = match message["method"].as_str() {
            Some("server/discover") => {
                json!({ "supportedVersions": ["2026-07-28"], "instructions": instructions })
            }
            _ => tools(["echo"]),
        };
        let response = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
        reply(stream, "200 OK", "application/json", response.to_string());
    });
    let entry = json!({ "url": format!("http://{}/mcp", server.address) });
    (server, entry)
}

#[test]
fn a_server_that_is_known_to_hang_holds_up_no_later_caller_and_comes_back() {
    let _simulation = Simulation::start();
    let hangs = Arc::new(AtomicBool::new(true));
    let (_hung, hung) = with_instructions(hangs.clone());
    let (_fine, fine) = with_instructions(Arc::default());
    let tokens = [new_token(), new_token()];
    let mut servers = json!({ "fine": fine, "hung": hung });
    servers["hung"]["timeout"] = json!("10m");
    let config = config(&servers, &json!({}), &[&tokens[0], &tokens[1]]);
    let gate = Gate::start(&format!("{config}bounds: {{ list_wait: 1s }}\n"));
    let list = |token| gate.client("", token).modern("tools/list", json!({}));
    assert!(
        missing(&list(&tokens[0]))
            .iter()
            .any(|line| line.starts_with("hung: "))
    );

    // A caller that waited for all of this would outlast the test's patience.
    let endpoint = "endpoints: { reloaded: { servers: [fine] } }";
    gate.rewrite(&format!(
        "{config}bounds: {{ list_wait: 1m }}\n{endpoint}\n"
    ));
    eventually("the longer wait is active", || {
        gate.client("reloaded", &tokens[1])
            .modern("tools/list", json!({}))
            .status
            == 200
    });
    let later = list(&tokens[1]);
    assert_eq!(names(&later), ["fine_echo"]);
    assert_eq!(
        missing(&later),
        ["hung: it has not answered yet (bounds.list_wait)"]
    );
    let prompts = gate
        .client("", &tokens[1])
        .modern("prompts/list", json!({}));
    assert_eq!(missing(&prompts).len(), 1);

    hangs.store(false, Relaxed);
    eventually("the server is back", || {
        names(&list(&tokens[1])) == ["fine_echo", "hung_echo"]
    });
}

#[test]
fn the_first_client_gets_the_instructions_of_the_servers_that_answer() {
    let _simulation = Simulation::start();
    let hangs = Arc::new(AtomicBool::new(true));
    let (_hung, hung) = with_instructions(hangs.clone());
    let (_fine, fine) = with_instructions(Arc::default());
    for (is_modern, state) in [(true, "grant"), (false, "grant"), (false, "session")] {
        let mut servers = json!({ "fine": fine, "hung": hung });
        servers["fine"]["state"] = json!(state);
        let (gate, token) = gate(&servers, "");
        let mut client = gate.client("", &token);
        let greeted = match is_modern {
            true => client.modern("server/discover", json!({})),
            false => client.initialize("2025-11-25"),
        };
        assert_eq!(
            greeted.message()["result"]["instructions"],
            "# fine\n\nServe anybody."
        );
    }
    hangs.store(false, Relaxed);
}

#[test]
fn each_account_gets_its_own_instructions() {
    let (_server, mut entry) = with_instructions(Arc::default());
    entry["forward_headers"] = json!(["X-Tenant"]);
    let (gate, token) = gate(&json!({ "s": entry }), "");
    let hello = json!({ "jsonrpc": "2.0", "id": 1, "method": "initialize", "params": { "protocolVersion": "2025-11-25" } });
    for tenant in ["ann", "bob", "ann"] {
        let client = gate.client("", &token);
        let greeted = client.request(
            "POST",
            &[("X-Tenant", tenant)],
            hello.to_string().as_bytes(),
        );
        assert_eq!(
            greeted.message()["result"]["instructions"],
            format!("# s\n\nServe {tenant}.")
        );
    }
}

#[test]
fn retries_at_a_server_that_refuses_its_key_do_not_grow_with_the_listeners() {
    retries_are_bounded("401 Unauthorized", 20, 18);
}

#[test]
fn retries_at_a_server_that_fails_do_not_grow_with_the_listeners() {
    retries_are_bounded("503 Service Unavailable", 60, 36);
}

/// Counts the requests of three minutes at a server that answers each with this status.
fn retries_are_bounded(status: &'static str, listeners: usize, retries_max: usize) {
    let _simulation = Simulation::start();
    let refuses = Arc::new(AtomicBool::new(true));
    let is_refusing = refuses.clone();
    let server = Scripted::start(move |_, message, stream| {
        if is_refusing.load(Relaxed) {
            return reply(stream, status, "text/plain", "");
        }
        let mut result = tools(["t"]);
        result["supportedVersions"] = json!(["2026-07-28"]);
        result["capabilities"] = json!({ "tools": {} });
        let response = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
        reply(stream, "200 OK", "application/json", response.to_string());
    });
    let entry = json!({ "url": format!("http://{}/mcp", server.address), "transport": "http" });
    let (gate, token) = gate(&json!({ "s": entry }), "");
    let listen = |_| listening(&askable(gate.client("", &token)));
    let _streams: Vec<_> = (0..listeners).map(listen).collect();
    pause(Duration::from_secs(10));
    let requests = || server.heads.lock().unwrap().len();
    let before = requests();
    pause(Duration::from_mins(3));
    let retries = requests() - before;
    assert!((1..=retries_max).contains(&retries), "{retries}");

    refuses.store(false, Relaxed);
    let client = gate.client("", &token);
    assert_eq!(names(&client.modern("tools/list", json!({}))), ["s_t"]);
}

#[test]
fn the_streams_of_sessions_take_turns_when_their_server_begins_to_refuse_its_key() {
    let _simulation = Simulation::start();
    let refuses = Arc::new(AtomicBool::new(false));
    let is_refusing = refuses.clone();
    let server = Scripted::start(move |head, message, stream| {
        if is_refusing.load(Relaxed) {
            return reply(stream, "401 Unauthorized", "text/plain", "");
        }
        if head.starts_with("GET") {
            return reply(stream, "200 OK", "text/event-stream", "");
        }
        if message["id"].is_null() || message["method"] == "server/discover" {
            let status = if message["id"].is_null() {
                "202 Accepted"
            } else {
                "400 Bad Request"
            };
            return reply(stream, status, "text/plain", "");
        }
        let mut result = tools(["t"]);
        result["protocolVersion"] = json!("2025-11-25");
        result["capabilities"] = json!({ "tools": { "listChanged": true } });
        let response = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
        reply(
            stream,
            "200 OK\r\nmcp-session-id: one",
            "application/json",
            response.to_string(),
        );
    });
    let entry = json!({ "url": format!("http://{}/mcp", server.address), "transport": "http" });
    let tokens = [(); 20].map(|()| new_token());
    let gate = Gate::start(&config(
        &json!({ "s": entry }),
        &json!({}),
        &tokens.each_ref(),
    ));
    let _streams = tokens.each_ref().map(|token| {
        let client = askable(gate.client("", token));
        let stream = listening(&client);
        assert_eq!(names(&client.legacy("tools/list", json!({}))), ["s_t"]);
        stream
    });
    let streams = || {
        server
            .heads
            .lock()
            .unwrap()
            .iter()
            .filter(|head| head.starts_with("GET"))
            .count()
    };
    eventually("each grant has a stream", || streams() >= tokens.len());
    refuses.store(true, Relaxed);
    pause(Duration::from_mins(1));
    let before = streams();
    pause(Duration::from_mins(3));
    let retries = streams() - before;
    assert!((1..=18).contains(&retries), "{retries}");
}
