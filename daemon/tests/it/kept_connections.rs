//! A connection remembers its last session and its last servers, and answers as a new connection would.

use daemon_tests_support::{calls::config, *};
use loadtest_server::Running;
use serde_json::{Value, json};
use std::{
    io::{BufReader, Write},
    net::TcpStream,
};

struct Kept(BufReader<TcpStream>);

impl Kept {
    fn to(gate: &Gate) -> Self {
        Self(BufReader::new(open(gate.address)))
    }

    fn post(&mut self, client: &Client, headers: &[(&str, &str)], body: &Value) -> Reply {
        let bytes = client.bytes("POST", headers, body.to_string().as_bytes());
        self.0.get_mut().write_all(&bytes).unwrap();
        read_reply(&mut self.0).unwrap()
    }

    fn ping(&mut self, client: &Client) -> u16 {
        let ping = json!({ "jsonrpc": "2.0", "id": 1, "method": "ping" });
        let version = [("MCP-Protocol-Version", "2025-11-25")];
        self.post(client, &version, &ping).status
    }

    fn call(&mut self, client: &Client, tool: &str, message: &str) -> Reply {
        let params = json!({ "name": tool, "arguments": { "message": message } });
        let headers = [
            ("MCP-Protocol-Version", "2026-07-28"),
            ("Mcp-Method", "tools/call"),
            ("Mcp-Name", tool),
        ];
        self.post(client, &headers, &Client::modern_body("tools/call", params))
    }
}

fn servers(upstreams: &[Running]) -> Value {
    let named = upstreams.iter().enumerate();
    Value::from_iter(named.map(|(n, server)| (format!("s{n}"), json!({ "url": server.url() }))))
}

#[test]
fn a_remembered_session_opens_for_no_other_id_grant_or_endpoint() {
    let (upstreams, own, other) = ([upstream(), upstream()], new_token(), new_token());
    let gate = Gate::start(&config(&servers(&upstreams), &json!({}), &[&own, &other]));
    for endpoint in ["s0", ""] {
        let mut client = gate.client(endpoint, &own);
        client.initialize("2025-11-25");
        let mut changed = client.session.clone().unwrap().into_bytes();
        changed[30] ^= 1;
        let with = |session: &Option<String>, client: Client| Client {
            session: session.clone(),
            ..client
        };
        for wrong in [
            with(&String::from_utf8(changed).ok(), client.clone()),
            with(&client.session, gate.client(endpoint, &other)),
            with(&client.session, gate.client("s1", &own)),
        ] {
            let mut kept = Kept::to(&gate);
            let statuses = [&client, &client, &wrong, &client].map(|client| kept.ping(client));
            assert_eq!(statuses, [200, 200, 404, 200], "{}", wrong.path);
        }
    }
}

#[test]
fn calls_at_one_endpoint_reach_their_own_servers_whole_until_the_grant_loses_one() {
    let (upstreams, token) = ([(); 6].map(|()| upstream()), new_token());
    let gate = Gate::start(&config(&servers(&upstreams), &json!({}), &[&token]));
    let (client, mut kept) = (gate.client("", &token), Kept::to(&gate));
    for (round, bytes) in [1, 100_000, 1].into_iter().enumerate() {
        for n in [0, 1, 2, 3, 4, 5] {
            for again in 0..2 {
                let message = n.to_string().repeat(bytes);
                let reply = kept.call(&client, &format!("s{n}_echo"), &message);
                assert!(reply.text().contains(&message), "{}", reply.text());
                let calls = upstreams[n].recorder().calls();
                assert_eq!(calls.len(), 2 * round + again + 1);
                assert_eq!(calls.last().unwrap().arguments["message"], message);
            }
        }
    }
    gate.audit(6, |line| line["server"] == "s5" && line["tool"] == "echo");
    gate.rewrite(&config(&servers(&upstreams[..5]), &json!({}), &[&token]));
    gate.signal(rustix::process::Signal::HUP);
    eventually("a new connection is refused", || {
        !client.call("s5_echo", json!({})).message()["error"].is_null()
    });
    assert!(!kept.call(&client, "s5_echo", "x").message()["error"].is_null());
    assert!(
        kept.call(&client, "s4_echo", "still")
            .text()
            .contains("still")
    );
}
