//! A protected server behaves as it did when its client used it directly.

use daemon_tests_support::{
    legacy_server::{Server, ordinary},
    piped::Piped,
    setups::{
        import::assert_says,
        protect::{Laptop, SHOP},
    },
    *,
};
use serde_json::{Value, json};
use std::{
    fs,
    io::{BufRead as _, BufReader},
};

fn protected(entry: &Value) -> Laptop {
    let laptop = Laptop::of(SHOP, &json!({ "demo": entry }));
    laptop.protect("--yes").unwrap();
    laptop
}

/// Starts the entry with further options, and with variables that `protect` has not seen.
fn start_with(laptop: &Laptop, options: &[&str], variables: Value) -> Piped {
    let mut entry = laptop.json(SHOP)["mcpServers"]["demo"].take();
    let words = entry["args"].as_array_mut().unwrap();
    words.extend(options.iter().map(|word| json!(word)));
    entry["env"] = variables;
    laptop.start_entry("home/shop", &entry)
}

#[test]
fn the_headers_that_an_earlier_release_has_written_arrive_as_the_client_sent_them() {
    let server = Server::start(ordinary);
    let laptop = protected(&json!({ "type": "http", "url": server.url() }));
    let options = [
        "--header-env=Accept=ACCEPT",
        "--header-env=MCP-Protocol-Version=VERSION",
        "--header-env=X-Tenant=WRITTEN",
        "--header=X-Tenant: ${TENANT:-}",
        "--header=X-Region: ${UNSET:-}",
    ];
    let accept = "application/json, text/event-stream";
    let variables =
        json!({ "ACCEPT": accept, "VERSION": "2025-11-25", "WRITTEN": "a", "TENANT": "b" });
    let mut wrap = start_with(&laptop, &options, variables).initialized();
    wrap.request("ping", &json!({}));
    let ping = &server.requests(|request| request.message["method"] == "ping")[0];
    assert_eq!(
        ["accept", "mcp-protocol-version", "x-tenant", "x-region"].map(|name| ping.header(name)),
        [Some(accept), Some("2025-11-25"), Some("b"), None]
    );
}

#[test]
fn only_a_server_that_has_answered_is_waited_for() {
    let address = format!("127.0.0.1:{}", free_port());
    let laptop = protected(&json!({ "type": "http", "url": format!("http://{address}/mcp") }));
    let mut wrap = laptop.start("home/shop");
    let mut log = BufReader::new(wrap.child.stderr.take().unwrap()).lines();
    let mut waits = || {
        let mut lines = log.by_ref().map(Result::unwrap);
        let line = lines.find(|line| line.contains("cannot be reached"));
        line.unwrap().contains("trying again")
    };
    wrap.send(json!({ "jsonrpc": "2.0", "id": 1, "method": "initialize", "params": {} }));
    assert!(!waits());
    assert_says(&wrap.receive().to_string(), "refused");

    let start = || {
        let mut command = laptop.program_in("home", "tollgate");
        let server = Piped::start(command.args(["demo", "server", "--listen", &address]));
        eventually("the server listens", || {
            std::net::TcpStream::connect(&address).is_ok()
        });
        server
    };
    let server = start();
    let mut wrap = wrap.initialized();
    assert!(wrap.request("ping", &json!({}))["result"].is_object());
    drop(server);
    wrap.send(json!({ "jsonrpc": "2.0", "id": 2, "method": "ping" }));
    assert!(waits());
    let _server = start();
    let reply = std::iter::repeat_with(|| wrap.receive()).find(|message| message["id"] == 2);
    assert!(reply.unwrap()["result"].is_object());
}

/// `cat` shows what a server receives.
#[test]
fn the_clients_own_notifications_pass_and_nothing_else_that_has_no_id() {
    let laptop = protected(&json!({ "command": "cat" }));
    let policy = "version: \"1\"\ndefault: allow\nmethods: { deny: [notifications/other/*] }\n";
    fs::write(laptop.policy("home/shop"), policy).unwrap();
    let mut wrap = laptop.start("home/shop");
    let own = "notifications/acme/question";
    for method in [
        "tools/call",
        "Tools/Call",
        "acme/run",
        "notifications/other/a",
        own,
    ] {
        wrap.send(json!({ "jsonrpc": "2.0", "method": method, "params": { "name": "wipe" } }));
    }
    wrap.send(json!({ "jsonrpc": "2.0", "id": 1, "method": "notifications/acme/with_id" }));
    wrap.send(json!({ "jsonrpc": "2.0", "method": "notifications/roots/list_changed" }));
    let methods = std::iter::repeat_with(|| wrap.receive()["method"].take());
    let arrived = methods.take_while(|method| method != "notifications/roots/list_changed");
    assert_eq!(Vec::from_iter(arrived.filter(Value::is_string)), [own]);
    assert_says(&wrap.finish().1, "dropped `acme/run`");
}
