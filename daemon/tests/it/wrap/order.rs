//! Pipelined messages reach the server in the order of their lines.

use daemon_tests_support::{
    legacy_server::{Server, ordinary},
    piped::Piped,
    scripted::read_message,
    setups::wrap::{Home, demo},
    *,
};
use serde_json::{Value, json};
use std::{fs, io::BufReader, net::TcpListener, time::Duration};

/// Writes these calls at once. Their ids count from 0.
fn pipeline(client: &mut Piped, tools: &[&str]) {
    let call = |(id, tool)| {
        let params = json!({ "name": tool, "arguments": { "text": "a" } });
        json!({ "jsonrpc": "2.0", "id": id, "method": "tools/call", "params": params }).to_string()
    };
    client.send(Vec::from_iter(tools.iter().enumerate().map(call)).join("\n"));
}

fn connect(url: &str) -> Piped {
    let mut command = program(tollgate_binary());
    command
        .args(["connect", url])
        .env("TOLLGATE_URL", url)
        .env("TOLLGATE_TOKEN", new_token().text);
    Piped::start(&mut command)
}

#[test]
fn a_call_that_sets_a_mark_is_not_overtaken() {
    let home = Home::with(&json!({ "read": { "marks": ["untrusted"] }, "delete": {} }));
    let mut wrap = home.wrap(&["--", "sh", "-c", "cat > received"]);
    let tools = ["read", "delete", "read", "delete"];
    pipeline(&mut wrap, &tools);
    wrap.finish();
    let received = fs::read_to_string(home.path("received")).unwrap();
    let tool = |line| serde_json::from_str::<Value>(line).unwrap()["params"]["name"].take();
    assert_eq!(Vec::from_iter(received.lines().map(tool)), tools);
}

#[test]
fn a_call_that_waits_for_a_limit_is_overtaken() {
    let limit =
        json!({ "counter": "c", "window": "45s", "max": 1, "rolling": true, "wait": "50s" });
    let home = Home::with(&json!({ "echo": { "limits": [limit] }, "list_customers": {} }));
    let mut wrap = home.wrap(&demo()).initialized();
    assert_eq!(daemon_tests_support::piped::denial(&wrap.echo()), None);
    pipeline(&mut wrap, &["echo", "list_customers"]);
    assert_eq!(wrap.receive()["id"], 1);
}

#[test]
fn a_call_that_waits_for_a_person_is_overtaken() {
    let home = Home::with(&json!({ "held": { "approve": [{ "message": "Sure?" }] }, "echo": {} }));
    let mut wrap = home.wrap(&demo()).initialized();
    pipeline(&mut wrap, &["held", "echo"]);
    assert_eq!(wrap.receive()["id"], 1);
}

#[test]
fn a_call_to_a_url_is_not_overtaken_while_it_is_written() {
    // The server reads nothing at first, so a large call stays unfinished in its socket.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut client = connect(&format!("http://{}/mcp", listener.local_addr().unwrap()));
    let params = json!({ "name": "write", "arguments": { "text": "a".repeat(12 << 20) } });
    client
        .send(json!({ "jsonrpc": "2.0", "id": "large", "method": "tools/call", "params": params }));
    pipeline(&mut client, &["read"]);
    let mut first = BufReader::new(listener.accept().unwrap().0);
    listener.set_nonblocking(true).unwrap();
    pause(Duration::from_millis(500));
    assert!(listener.accept().is_err(), "the second call has not waited");
    assert_eq!(read_message(&mut first).unwrap()["params"]["name"], "write");
    eventually("the second call follows", || listener.accept().is_ok());
}

#[test]
fn a_slow_call_to_a_url_does_not_hold_up_the_next() {
    let server = Server::start(|request| {
        if request.message["params"]["name"] == "slow" {
            hang();
        }
        ordinary(request)
    });
    let mut client = connect(&server.url()).initialized();
    pipeline(&mut client, &["slow", "echo"]);
    assert_eq!(client.receive()["id"], 1);
}
