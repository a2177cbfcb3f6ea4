//! Surplus answers that the client's own id does not betray.

use super::{SECRET, answering_twice, everything, http};
use daemon_tests_support::{
    Client, Gate,
    calls::{config, text},
    legacy_server::{self, Server, ordinary},
    new_token,
    setups::own_reply::{request, two_nodes},
};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

/// A gateway with one pool of connections, and a session for each of several grants.
fn sessions_at<const GRANTS: usize>(server: Value) -> (Gate, [Client; GRANTS]) {
    let tokens = [(); GRANTS].map(|()| new_token());
    let files = config(&json!({ "s": server }), &json!({}), &tokens.each_ref());
    let gate = Gate::start(&(files + "runtimes: 1\n"));
    let clients = tokens.map(|token| {
        let mut client = gate.client("s", &token);
        assert_eq!(client.initialize("2025-11-25").status, 200);
        client
    });
    (gate, clients)
}

fn secret_result(id: &Value) -> String {
    json!({ "jsonrpc": "2.0", "id": id, "result": { "text": SECRET } }).to_string()
}

fn call(client: &Client, tool: &str, id: &Value) -> Value {
    let call = request(id, "tools/call", json!({ "name": tool }));
    client.post(call.as_bytes()).message()
}

/// Lets the server answer often enough for grants to share its connections.
fn earn_trust(client: &Client) {
    for id in 1_000..1_110 {
        assert!(call(client, "echo", &json!(id))["result"].is_object());
    }
}

#[test]
fn a_trusted_servers_second_response_reaches_no_other_grant_with_the_same_id() {
    for (earlier, later) in [
        (json!(1), json!(1)),
        (json!(1), json!("1")),
        (json!("call"), json!("call")),
        (json!("1234567890123456"), json!(1_234_567_890_123_456_u64)),
    ] {
        let surplus = http("200 OK", "application/json", &secret_result(&earlier));
        let url = answering_twice(Arc::new(Mutex::new(surplus)));
        let (_gate, [first, second]) = sessions_at(json!({ "url": url }));
        earn_trust(&first);
        call(&first, "first", &earlier);
        let response = call(&second, "second", &later);
        assert_eq!(response["result"]["content"], json!([]), "{response}");
    }
}

#[test]
fn grants_with_one_id_keep_a_connection_each_also_when_the_pool_is_full_of_others() {
    let server = Server::start(|request| legacy_server::ordinary_with(request, ""));
    let tokens = [(); 5].map(|()| new_token());
    let servers = json!({ "s": { "url": server.url() } });
    let files = config(&servers, &json!({}), &tokens.each_ref());
    let gate = Gate::start(&(files + "runtimes: 1\nbounds: { upstream_idle: 2 }\n"));
    let clients = tokens.map(|token| {
        let mut client = gate.client("s", &token);
        client.initialize("2025-11-25");
        client
    });
    earn_trust(&clients[0]);
    let opened_for = |clients: &[Client]| {
        let opened = || server.requests(|request| !request.is_reused).len();
        let before = opened();
        for client in clients {
            assert_eq!(text(&call(client, "echo", &json!(1))), "done");
        }
        opened() - before
    };
    opened_for(&clients[..3]);
    assert_eq!([(); 3].map(|()| opened_for(&clients[3..])), [2, 0, 0]);
}

#[test]
fn a_surplus_reply_with_the_same_id_or_none_reaches_no_other_grant() {
    let error = json!({ "jsonrpc": "2.0", "id": null, "error": { "code": 1, "message": SECRET } });
    let log = json!({ "jsonrpc": "2.0", "method": "notifications/message", "params": { "data": SECRET } });
    let question = request(
        &json!(5),
        "elicitation/create",
        json!({ "message": SECRET }),
    );
    for surplus in [
        http("200 OK", "application/json", &secret_result(&json!(1))),
        http("200 OK", "application/json", &error.to_string()),
        http("500 Oops", "text/plain", SECRET),
        http(
            "200 OK",
            "text/event-stream",
            &format!("data: {log}\n\ndata: {question}\n\n"),
        ),
    ] {
        let url = answering_twice(Arc::new(Mutex::new(surplus)));
        let (_gate, [first, second]) = sessions_at(json!({ "url": url }));
        assert_eq!(first.legacy_call("first", json!({})).status, 200);
        let reply = second.legacy_call("second", json!({}));
        assert!(!reply.text().contains(SECRET), "{}", reply.text());
        assert_eq!(reply.message()["result"]["content"], json!([]));
    }
}

#[test]
fn grants_share_connections_only_while_their_server_answers_in_order() {
    let server = Server::start(|request| {
        let surplus = http("200 OK", "application/json", &secret_result(&json!("old")));
        match request.message["params"]["name"].as_str() {
            Some("twice") => Some([ordinary(request)?, surplus.into()].concat()),
            Some("wrong") => Some(surplus.into()),
            // Each connection has a thread of its own.
            Some(_) => {
                let content = json!([{ "text": format!("{:?}", std::thread::current().id()) }]);
                let response = json!({ "jsonrpc": "2.0", "id": request.message["id"], "result": { "content": content } });
                legacy_server::http("200 OK", "application/json", response.to_string())
            }
            None => ordinary(request),
        }
    });
    let (_gate, [first, second]) = sessions_at(json!({ "url": server.url() }));
    let connection = |client: &Client, id| text(&call(client, "echo", &json!(id)));
    let is_shared = || connection(&first, 1) == connection(&second, 2);
    let becomes_shared = || (0..60).any(|_| is_shared());
    assert!(!is_shared() && becomes_shared());
    assert_eq!(first.legacy_call("wrong", json!({})).status, 502);
    assert!(!is_shared() && becomes_shared());
    assert_eq!(first.legacy_call("twice", json!({})).status, 200);
    assert!(!becomes_shared());
}

#[test]
fn a_cluster_tells_the_same_id_of_two_sessions_apart_by_its_tag() {
    let first_id = Mutex::new(None);
    let server = Server::start(move |request| {
        if request.method() != "tools/call" {
            return ordinary(request);
        }
        let mut first_id = first_id.lock().unwrap();
        let id = first_id.get_or_insert_with(|| request.message["id"].clone());
        legacy_server::http("200 OK", "application/json", secret_result(id))
    });
    let token = new_token();
    let servers = json!({ "s": { "url": server.url() } });
    let nodes = two_nodes(&config(&servers, &json!({}), &[&token]));
    let have_seen = [(); 2].map(|()| {
        let mut client = nodes[0].gate().client("s", &token);
        client.initialize("2025-11-25");
        let call = request(&json!(1), "tools/call", json!({ "name": "echo" }));
        everything(&client, "POST", &call).contains(SECRET)
    });
    assert_eq!(have_seen, [true, false]);
}

/// Before each result, it answers the last call again: under its id, the client's id, and none.
const REPEATING_COMMAND: &str = r#"
say() { printf '{"jsonrpc":"2.0",%s}\n' "$1"; }
while read -r line; do
  id=$(printf %s "$line" | sed -n 's/.*\("id":[^,}]*\).*/\1/p')
  case $line in
    *'"initialize"'*) say "$id"',"result":{"protocolVersion":"2025-11-25","capabilities":{}}' ;;
    *'"tools/call"'*)
      for old in $last '"id":1' '"id":null'; do
        say "$old"',"result":{"text":"surplus"}'
        say "$old"',"error":{"code":1,"message":"surplus"}'
      done
      say '"result":{"text":"surplus"}'
      say '"method":"notifications/message","params":{"level":"error","data":"surplus"}'
      say "$id"',"result":{"content":[{"type":"text","text":"own"}]}'
      last=$id ;;
    *'"id":'*) say "$id"',"error":{"code":-32601,"message":"Method not found"}' ;;
  esac
done
"#;

#[test]
fn the_surplus_answers_of_a_shared_process_reach_nobody() {
    let script = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&script, REPEATING_COMMAND).unwrap();
    let server =
        json!({ "command": "sh", "args": [script.path()], "same_user": true, "state": "none" });
    let (gate, clients) = sessions_at::<3>(server);
    for client in clients {
        let reply = client.legacy_call("echo", json!({}));
        assert!(!reply.text().contains("surplus"), "{}", reply.text());
        assert_eq!(text(&reply.message()), "own");
    }
    assert_eq!(gate.commands().len(), 1);
}
