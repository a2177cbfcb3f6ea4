//! Streamable HTTP as SDKs take it: cookies, redirects, closed connections, timeouts and challenges.

use daemon_tests_support::{
    legacy_server::{Server, empty, http, ordinary, ordinary_with},
    setups::remote::{Way, before},
    *,
};
use serde_json::json;
use socket2::{Domain, Socket, Type};
use std::{
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

/// Each session is on a replica of its own, which its cookies name. `padding` lengthens them.
fn replicas(padding: usize) -> Server {
    let (sessions, pad) = (AtomicUsize::new(0), "x".repeat(padding));
    Server::start(
        move |request| match (request.method(), request.header("mcp-session-id")) {
            ("initialize" | "server/discover", _) if request.header("cookie").is_some() => {
                empty("500 Shared")
            }
            ("initialize", _) => {
                let n = sessions.fetch_add(1, Relaxed);
                let lines = format!(
                    "\r\nmcp-session-id: {n}\r\nset-cookie: replica=old\r\nset-cookie: replica={n}; Path=/; HttpOnly\r\n\
                 set-cookie: gone=1; Max-Age=0\r\nset-cookie: past=1; expires=Thu, 01-Jan-1970 00:00:00 GMT\r\n\
                 set-cookie: huge={}\r\nset-cookie: pad=a={pad}",
                    "x".repeat(3_000)
                );
                ordinary_with(request, &lines)
            }
            (_, Some(n))
                if request.header("cookie") == Some(&format!("replica={n}; pad=a={pad}")) =>
            {
                ordinary_with(request, "")
            }
            _ => empty("404 Not Found"),
        },
    )
}

#[test]
fn a_session_keeps_its_own_cookies_and_no_other() {
    let server = replicas(0);
    before(&server).works_on_every_way();
    assert!(
        server
            .requests(|r| r.method() == "initialize" && r.header("cookie").is_some())
            .is_empty()
    );
}

#[test]
fn cookies_of_any_length_outlast_the_process_that_received_them() {
    for padding in [0, 1_000] {
        let server = replicas(padding);
        let setup = before(&server);
        let mut client = setup.gate.client("s", &setup.token);
        assert_eq!(client.initialize("2025-11-25").header("set-cookie"), None);
        let gate = setup.gate.restart(rustix::process::Signal::KILL);
        client.address = gate.address;
        assert!(
            client
                .legacy_call("echo", json!({}))
                .text()
                .contains("done")
        );
        assert_eq!(server.requests(|r| r.method() == "initialize").len(), 1);
    }
}

#[test]
fn a_cookie_does_not_make_a_session_of_a_server_without_any() {
    let server = Server::start(|request| ordinary_with(request, "\r\nset-cookie: bot=1"));
    before(&server).works_on_every_way();
    assert!(
        server
            .requests(|r| r.header("cookie").or(r.header("mcp-session-id")).is_some())
            .is_empty()
    );
}

#[test]
fn redirects_within_the_origin_are_followed_and_only_permanent_ones_remembered() {
    for (status, is_remembered) in [(307, false), (308, true)] {
        let server = Server::start(move |request| match request.path() {
            "/mcp" => empty(&format!("{status} Moved\r\nlocation: v1/old")),
            "/v1/old" => empty(&format!(
                "{status} Moved\r\nlocation: //{}/v1/../v2",
                request.header("host")?
            )),
            "/v2" => ordinary(request),
            _ => empty("404 Not Found"),
        });
        before(&server).works_on_every_way();
        let detours = server.requests(|r| r.path() == "/mcp" && r.method() == "tools/call");
        assert_eq!(detours.is_empty(), is_remembered);
    }
}

#[test]
fn a_server_that_moves_later_is_followed() {
    let has_moved = Arc::new(AtomicBool::new(false));
    let moved = has_moved.clone();
    let server = Server::start(move |request| match request.path() {
        "/mcp" if moved.load(Relaxed) => empty("307 Moved\r\nlocation: /new"),
        _ => ordinary(request),
    });
    let setup = before(&server);
    let agents: Vec<_> = setup.agents().collect();
    has_moved.store(true, Relaxed);
    for mut agent in agents {
        assert_eq!(agent.text("echo"), "done");
    }
}

#[test]
fn a_redirect_to_another_origin_or_in_a_circle_says_what_to_do() {
    let other = Server::start(ordinary);
    let location = format!("307 Moved\r\nlocation: {}?key=secret", other.url());
    let setup = before(&Server::start(move |_| empty(&location)));
    setup.fails_with(&format!("if it is at {}, make that its `url`", other.url()));
    assert!(other.requests(|_| true).is_empty() && !setup.gate.log().contains("key=secret"));
    before(&Server::start(|_| empty("308 Moved\r\nlocation: mcp")))
        .fails_with("redirects more than 5 times");
}

#[test]
fn a_connection_that_closes_under_a_request_costs_no_list_and_repeats_no_call() {
    let server = Server::start(|request| ordinary(request).filter(|_| !request.is_reused));
    let setup = before(&server);
    for mut agent in setup.agents() {
        assert!(
            agent.tools().contains(&"echo".to_owned()),
            "{:?}",
            agent.way
        );
        let calls = || server.requests(|r| r.method() == "tools/call");
        let (earlier, reply) = (calls().len(), agent.call("echo"));
        let calls = &calls()[earlier..];
        assert_eq!(calls.len(), 1, "{:?}", agent.way);
        assert_eq!(
            reply["error"].is_object(),
            calls[0].is_reused,
            "{:?}: {reply}",
            agent.way
        );
    }
    assert!(
        !server
            .requests(|r| r.is_reused && r.method() == "tools/list")
            .is_empty()
    );
    assert!(
        !server
            .requests(|r| r.is_reused && r.method() == "tools/call")
            .is_empty()
    );
}

#[test]
fn a_connection_is_not_used_beyond_the_time_that_its_server_names() {
    let server =
        Server::start(|request| ordinary_with(request, "\r\nkeep-alive: max=9, timeout=1"));
    before(&server).works_on_every_way();
    assert!(server.requests(|r| r.is_reused).is_empty());
}

const CHALLENGE: &str = "401 No\r\nwww-authenticate: Bearer resource_metadata=\"/.well-known/oauth-protected-resource\"";

#[test]
fn a_server_that_wants_oauth_is_named_as_such_and_logged_once() {
    let server = Server::start(|_| {
        http(
            CHALLENGE,
            "application/json",
            r#"{"error":"invalid_token"}"#,
        )
    });
    let setup = before(&server);
    setup.fails_with("wants an OAuth sign-in");
    for way in [Way::OwnPath, Way::Bridge, Way::Connect] {
        let reply = setup.agent(way).hello().to_string();
        assert!(reply.contains("wants an OAuth sign-in"), "{way:?}: {reply}");
    }
    let log = setup.gate.log();
    let warnings = log
        .lines()
        .filter(|line| line.contains("WARN") && line.contains("OAuth"));
    assert_eq!(warnings.count(), 1, "{log}");
    before(&Server::start(|_| empty("401 No")))
        .fails_with("it wants credentials, and has no `headers`");
}

#[test]
fn so_is_one_that_wants_it_only_for_calls() {
    let server = Server::start(|request| match request.method() {
        "tools/call" => empty(CHALLENGE),
        _ => ordinary(request),
    });
    for mut agent in before(&server).agents() {
        let reply = agent.call("echo").to_string();
        assert!(
            reply.contains("wants an OAuth sign-in"),
            "{:?}: {reply}",
            agent.way
        );
    }
}

#[test]
fn a_header_travels_only_if_it_repeats_the_argument_that_the_present_schema_marks() {
    let marked = Arc::new(std::sync::Mutex::new("id"));
    let listed = marked.clone();
    let server = daemon_tests_support::played::played(true, move |asked| {
        if asked.method != "tools/list" {
            return asked.text(asked.head.contains("mcp-param-tenant: acme"));
        }
        let key = *listed.lock().unwrap();
        let owner = json!({ "properties": { key: { "x-mcp-header": "Tenant" } } });
        let schema = json!({ "type": "object", "properties": { "owner": owner } });
        asked.result(json!({ "tools": [{ "name": "echo", "inputSchema": schema }] }));
    });
    let token = new_token();
    let servers = json!({ "s": server.entry() });
    let gate = Gate::start(&daemon_tests_support::calls::config(
        &servers,
        &json!({}),
        &[&token],
    ));
    for (key, arguments, travels) in [
        (
            "id",
            json!({ "owner": { "id": "x" }, "tenant": "acme" }),
            false,
        ),
        (
            "id",
            json!({ "owner": { "id": "acme" }, "tenant": "x" }),
            true,
        ),
        ("id", json!({ "owner": { "name": "acme" } }), false),
        ("name", json!({ "owner": { "name": "acme" } }), true),
        ("name", json!({}), false),
    ] {
        *marked.lock().unwrap() = key;
        for (endpoint, name) in [("s", "echo"), ("", "s_echo")] {
            let params = json!({ "name": name, "arguments": arguments });
            let body = Client::modern_body("tools/call", params).to_string();
            let headers = [
                ("MCP-Protocol-Version", "2026-07-28"),
                ("Mcp-Method", "tools/call"),
                ("Mcp-Name", name),
                ("Mcp-Param-Tenant", "acme"),
            ];
            let reply = (gate.client(endpoint, &token)).request("POST", &headers, body.as_bytes());
            let has_arrived = daemon_tests_support::calls::text(&reply.message());
            assert_eq!(has_arrived, travels.to_string(), "{name} {arguments}");
        }
    }
}

#[tokio::test]
async fn a_silent_or_closed_address_does_not_hold_up_the_next() {
    // With a full queue the system answers no further attempt.
    let silent = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    silent
        .bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())
        .unwrap();
    silent.listen(0).unwrap();
    let silent_at = silent.local_addr().unwrap().as_socket().unwrap();
    let attempt = || TcpStream::connect_timeout(&silent_at, Duration::from_millis(300)).ok();
    let _queued: Vec<_> = std::iter::from_fn(attempt).take(8).collect();
    let (open, closed) = (
        TcpListener::bind("127.0.0.1:0").unwrap(),
        ([127, 0, 0, 1], free_port()).into(),
    );
    let open_at = open.local_addr().unwrap();
    let connect = |addresses| {
        tokio::time::timeout(
            PATIENCE,
            daemon_base::net::http_client::first_to_answer(addresses),
        )
    };
    let stream = connect(vec![silent_at, closed, open_at])
        .await
        .unwrap()
        .unwrap();
    assert_eq!(stream.peer_addr().unwrap(), open_at);
    assert!(connect(vec![closed, closed]).await.unwrap().is_err());
}

#[test]
fn the_error_for_a_servers_429_has_its_reason_and_its_pause() {
    let server = Server::start(|request| match request.method() {
        "tools/call" => http("429 Slow\r\nretry-after: 7", "text/plain", "quota used up"),
        _ => ordinary(request),
    });
    let setup = before(&server);
    for way in [Way::Bridge, Way::Wrap, Way::Connect] {
        let error = setup.agent(way).greeted().call("echo").to_string();
        assert!(
            error.contains("quota used up") && error.contains("Retry-After: 7"),
            "{error}"
        );
    }
}

#[test]
fn a_header_without_a_known_mark_travels_after_one_list_if_it_repeats_an_argument() {
    for list in ["has no mark", "lacks the tool", "fails", "hangs"] {
        let lists = Arc::new(AtomicUsize::new(0));
        let counted = lists.clone();
        let server = daemon_tests_support::played::played(true, move |asked| {
            if asked.method != "tools/list" {
                return asked.text(asked.head.contains("mcp-param-tenant: acme"));
            }
            counted.fetch_add(1, Relaxed);
            match list {
                "has no mark" => asked.result(daemon_tests_support::played::tools(["echo"])),
                "lacks the tool" => asked.result(daemon_tests_support::played::tools(["other"])),
                "fails" => asked.raw("500 Failed", ""),
                _ => _ = asked.stream.peek(&mut [0]),
            }
        });
        let token = new_token();
        let servers = json!({ "s": server.entry() });
        let gate = Gate::start(&daemon_tests_support::calls::config(
            &servers,
            &json!({}),
            &[&token],
        ));
        for (arguments, travels) in [
            (json!({ "tenant": "acme" }), true),
            (json!({ "tenant": { "org": "acme" } }), true),
            (json!({ "owner": "acme" }), true),
            (json!({ "owner": "acme", "tenant": "x" }), false),
            (json!({ "owner": "acme", "of": { "tenant": "x" } }), false),
            (json!({ "owner": "x" }), false),
        ] {
            let params = json!({ "name": "echo", "arguments": arguments });
            let body = Client::modern_body("tools/call", params).to_string();
            let headers = [
                ("MCP-Protocol-Version", "2026-07-28"),
                ("Mcp-Method", "tools/call"),
                ("Mcp-Name", "echo"),
                ("Mcp-Param-Tenant", "acme"),
            ];
            let reply = (gate.client("s", &token)).request("POST", &headers, body.as_bytes());
            let has_arrived = daemon_tests_support::calls::text(&reply.message());
            assert_eq!(has_arrived, travels.to_string(), "{list}: {arguments}");
        }
        assert_eq!(lists.load(Relaxed), 1, "{list}");
    }
}
