//! What works between a client and a server directly, and must work through the gateway.

use daemon_tests_support::{
    calls::allow,
    scripted::{http, raw_server},
    *,
};
use serde_json::{Value, json};
use std::{
    io::{BufReader, Write},
    net::{SocketAddr, TcpListener},
    time::Duration,
};

fn before(server: SocketAddr, token: &Token, policy: &str) -> Gate {
    Gate::start(&format!(
        "servers:\n  s: {{ url: 'http://{server}/mcp' }}\n{}",
        sections(policy, &[("g", token, "p")])
    ))
}

#[test]
fn harmless_requests_of_real_clients_are_served() {
    let (upstream, token) = (upstream(), new_token());
    let gate = Gate::before(&upstream, &allow(), &[("g", &token, "p")], "");
    let mut client = gate.client("s", &token);
    assert_eq!(client.initialize("2025-11-25").status, 200);
    let row = json!({ "name": "n", "type": "t", "observations": ["o"] });
    let table = json!({ "entities": vec![row; 6_000] });
    assert_eq!(client.legacy_call("echo", table).denial(), None);
    let wide: serde_json::Map<String, Value> =
        (0..1_500).map(|i| (format!("k{i}"), json!(i))).collect();
    assert_eq!(client.legacy_call("echo", json!(wide)).denial(), None);
    let no_params = br#"{"jsonrpc":"2.0","id":1,"method":"tools/list","params":null}"#;
    assert!(client.post(no_params).message()["result"]["tools"].is_array());
    let unknown = br#"{"jsonrpc":"2.0","method":"notifications/of_tomorrow"}"#;
    assert_eq!(client.post(unknown).status, 202);
    let list = br#"{"jsonrpc":"2.0","id":1,"method":"tools/list"}"#;
    for header in [
        ("Content-Encoding", "identity"),
        ("Content-Type", "application/json; charset=utf8"),
    ] {
        assert_eq!(
            client.request("POST", &[header], list).status,
            200,
            "{header:?}"
        );
    }
    client.path.push('/');
    assert_eq!(client.post(list).status, 200);
    let methods: Vec<_> = upstream.recorder().requests();
    assert!(methods.iter().all(|request| request.path == "/mcp"));
}

#[test]
fn a_web_page_of_an_allowed_origin_may_call_and_read_the_reply() {
    let (upstream, token) = (upstream(), new_token());
    let more = "origins: ['https://app.example.com']\n";
    let gate = Gate::before(&upstream, &allow(), &[("g", &token, "p")], more);
    let allowed = |reply: &Reply| {
        reply
            .header("access-control-allow-origin")
            .map(str::to_owned)
    };
    let ask = |path: &str, origin: &str| {
        send(
            gate.address,
            format!(
                "OPTIONS {path} HTTP/1.1\r\nHost: {}\r\nOrigin: {origin}\r\nAccess-Control-Request-Method: POST\r\n\
                 Access-Control-Request-Headers: authorization,mcp-param-region\r\n\r\n",
                gate.address
            ),
        )
    };
    let page = "https://app.example.com";
    for path in ["/mcp/s", "/register"] {
        let asked = ask(path, page);
        assert_eq!(
            (asked.status, allowed(&asked).as_deref()),
            (204, Some(page))
        );
        assert_eq!(
            asked.header("access-control-allow-headers"),
            Some("authorization,mcp-param-region")
        );
    }
    // What a client with OAuth shows to people when its token is refused.
    let register = send(
        gate.address,
        format!(
            "POST /register HTTP/1.1\r\nHost: {}\r\nContent-Length: 0\r\n\r\n",
            gate.address
        ),
    );
    let text = register.message()["error_description"].to_string();
    assert!(text.contains("Authorization: Bearer"), "{text}");
    let foreign = ask("/mcp/s", "https://evil.example.com");
    assert_eq!((foreign.status, allowed(&foreign)), (403, None));
    let mut client = gate.client("s", &token);
    let initialize = Client::modern_body("tools/list", json!({})).to_string();
    let headers = [
        ("MCP-Protocol-Version", "2026-07-28"),
        ("Mcp-Method", "tools/list"),
        ("Origin", page),
    ];
    let listed = client.request("POST", &headers, initialize.as_bytes());
    assert_eq!(
        (listed.status, allowed(&listed).as_deref()),
        (200, Some(page))
    );
    assert!(
        listed
            .header("access-control-expose-headers")
            .unwrap()
            .contains("Mcp-Session-Id")
    );
    // The page reads why its token is refused.
    client.token = new_token().text;
    let refused = client.request("POST", &headers, initialize.as_bytes());
    assert_eq!(
        (refused.status, allowed(&refused).as_deref()),
        (401, Some(page))
    );
}

#[test]
fn a_refusal_of_the_call_reaches_the_agent_and_one_of_the_gateway_does_not() {
    let token = new_token();
    let server = raw_server(|message| {
        let error = json!({ "code": -32000, "message": "your plan does not include this tool" });
        let body = json!({ "jsonrpc": "2.0", "id": message["id"], "error": error }).to_string();
        let reply = http(403, "application/json", &body);
        match message["params"]["name"] == "challenged" {
            true => reply.replacen("\r\n", "\r\nWWW-Authenticate: Bearer\r\n", 1),
            false => reply,
        }
    });
    let gate = before(server, &token, &allow());
    let client = gate.client("s", &token);
    let refused = client.call("echo", json!({}));
    assert_eq!(refused.status, 403);
    assert!(refused.text().contains("your plan"), "{}", refused.text());
    let challenged = client.call("challenged", json!({}));
    assert_eq!(challenged.status, 502, "{}", challenged.text());
}

#[test]
fn a_call_that_is_left_while_the_gateway_connects_is_not_charged() {
    let _simulation = Simulation::start();
    // It takes connections and never answers the TLS handshake.
    let (silent, token) = (TcpListener::bind("127.0.0.1:0").unwrap(), new_token());
    let limit = json!([{ "counter": "c", "window": "day", "max": 9, "scope": "grant" }]);
    let policy = json!({ "version": "1", "default": "allow", "all_tools": { "limits": limit } });
    let gate = Gate::start(&format!(
        "servers:\n  s: {{ url: 'https://{}/mcp' }}\n{}",
        silent.local_addr().unwrap(),
        sections(&inline("p", &policy), &[("g", &token, "p")])
    ));
    let client = gate.client("s", &token);
    let body = Client::modern_body("tools/call", json!({ "name": "echo", "arguments": {} }));
    let headers = [
        ("MCP-Protocol-Version", "2026-07-28"),
        ("Mcp-Method", "tools/call"),
        ("Mcp-Name", "echo"),
    ];
    let mut stream = Connection::to(gate.address);
    let request = client.bytes("POST", &headers, body.to_string().as_bytes());
    stream.write_all(&request).unwrap();
    pause(Duration::from_millis(500));
    drop(stream);
    let line = &gate.audit(1, |line| line["tool"] == "echo")[0];
    assert_eq!(line["end"], "cancelled");
    assert_eq!(line["limits"][0]["settled"], "refunded", "{line}");
}

#[test]
fn a_call_that_its_client_cancels_at_a_command_ends_without_an_error() {
    let _simulation = Simulation::beside_processes();
    let token = new_token();
    let command = loadtest_binary();
    let gate = Gate::start(&format!(
        "servers:\n  s: {{ command: {}, args: [upstream, --stdio], same_user: true }}\n{}",
        command.display(),
        sections(&allow(), &[("g", &token, "p")])
    ));
    let mut client = gate.client("s", &token);
    assert_eq!(client.initialize("2025-11-25").status, 200);
    let call = |id: u32, ms: u32| {
        let params = json!({ "name": "slow", "arguments": { "ms": ms } });
        let call = json!({ "jsonrpc": "2.0", "id": id, "method": "tools/call", "params": params });
        Pending::send(
            gate.address,
            client.bytes("POST", &[], call.to_string().as_bytes()),
        )
    };
    client.legacy_call("echo", json!({}));
    let cancelled = call(7, 30_000);
    pause(Duration::from_millis(500));
    // The id is taken, which is the client's mistake and costs nothing.
    let twice = call(7, 0).reply();
    assert_eq!(twice.status, 400, "{}", twice.text());
    let cancel = json!({ "jsonrpc": "2.0", "method": "notifications/cancelled", "params": { "requestId": 7 } });
    assert_eq!(client.post(cancel.to_string().as_bytes()).status, 202);
    let cancelled = skipping(|| cancelled.reply());
    assert_eq!(
        cancelled.messages(),
        Vec::<Value>::new(),
        "{}",
        cancelled.text()
    );
    let lines = gate.audit(2, |line| line["tool"] == "slow");
    let codes: Vec<_> = lines
        .iter()
        .map(|line| (&line["end"], &line["code"]))
        .collect();
    let complete = (&json!("complete"), &json!("duplicate_id"));
    assert_eq!(codes, [complete, (&json!("cancelled"), &Value::Null)]);
}

#[test]
fn an_event_that_is_no_message_does_not_end_the_stream_of_a_session() {
    const EVENTS: &str = "data: {}\n\ndata: {\"jsonrpc\":\"2.0\",\"method\":\"notifications/tools/list_changed\"}\n\n";
    let token = new_token();
    let server = raw_server(|message| {
        let result = json!({ "protocolVersion": "2025-11-25", "capabilities": {}, "serverInfo": { "name": "s", "version": "1" } });
        let reply = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
        match message["method"].as_str() {
            Some("initialize") => http(200, "application/json", &reply.to_string()),
            Some(_) => "HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n".into(),
            None => format!("HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n{EVENTS}"),
        }
    });
    // So that lists are looked for.
    let policy = json!({ "version": "1", "default": "allow", "hide": ["delete_account"] });
    let gate = before(server, &token, &inline("p", &policy));
    let mut client = gate.client("s", &token);
    assert_eq!(client.initialize("2025-11-25").status, 200);
    let mut stream = open(gate.address);
    let get = client.bytes("GET", &[("Accept", "text/event-stream")], b"");
    stream.write_all(&get).unwrap();
    let mut reader = BufReader::new(stream);
    assert_eq!(read_head(&mut reader).unwrap().status, 200);
    let event = read_chunk(&mut reader).expect("the stream goes on");
    let event = String::from_utf8(event).unwrap();
    assert!(
        event.contains("list_changed") && !event.contains("{}"),
        "{event}"
    );
}
