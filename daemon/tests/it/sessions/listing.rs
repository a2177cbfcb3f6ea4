//! The session in which an agent lists at `/mcp` (docs/src/protocol.md#who-shares-a-connection).

use daemon_tests_support::{
    calls::{command, listening, names, text},
    legacy_server::{Server, empty, ordinary},
    nodes::RESTARTED,
    played::{Played, played, tools},
    setups::merged_lists::gate,
    *,
};
use rustix::process::Signal;
use serde_json::json;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

const NEWEST: &str = "2025-11-25";

/// Its tool returns the number of the session. It has lost those below the number beside it.
fn numbering() -> (Played, Arc<AtomicUsize>) {
    let lost = Arc::<AtomicUsize>::default();
    let below = lost.clone();
    let server = played(false, move |asked| match asked.method {
        _ if asked.session < Some(below.load(Relaxed)) => asked.raw("404 Not Found", ""),
        "GET" => asked.raw("405 No", ""),
        "tools/list" => asked.result(tools(["echo"])),
        _ => asked.text(asked.session.unwrap()),
    });
    (server, lost)
}

fn listed(gate: &Gate, token: &Token, version: &str) -> Client {
    let mut client = gate.client("", token);
    client.initialize(version);
    assert!(names(&client.legacy("tools/list", json!({}))).contains(&"s_echo".into()));
    client
}

fn call(client: &Client) -> String {
    text(&client.legacy_call("s_echo", json!({})).message())
}

fn end(client: &Client) {
    assert_eq!(client.request("DELETE", &[], b"").status, 204);
}

#[test]
fn a_server_that_accepts_one_initialize_is_listed_and_called() {
    for version in [NEWEST, "2025-03-26"] {
        let begun = AtomicUsize::new(0);
        let server = Server::start(move |request| match request.method() {
            "initialize" if begun.fetch_add(1, Relaxed) > 0 => empty("400 Bad Request"),
            _ => ordinary(request),
        });
        let (gate, token) = gate(&json!({ "s": { "url": server.url() } }), "");
        assert_eq!(call(&listed(&gate, &token, version)), "done", "{version}");
    }
}

#[test]
fn the_session_that_has_listed_goes_to_one_caller_and_to_nobody_else() {
    let (server, _) = numbering();
    let (gate, token) = gate(&json!({ "s": server.entry() }), "");
    let without_session = gate.client("", &token);
    let first = listed(&gate, &token, NEWEST);
    assert_eq!(call(&first), "0");
    let second = listed(&gate, &token, NEWEST);
    assert_eq!(call(&without_session), "1");
    assert_eq!(call(&second), "2");
    let gate = gate.restart(Signal::INT);
    let again = [first, without_session, second].map(|client| {
        call(&Client {
            address: gate.address,
            ..client
        })
    });
    assert_eq!(again, ["0", "1", "2"]);
}

#[test]
fn a_client_of_an_older_version_gets_a_session_in_that_and_leaves_no_other() {
    let (server, _) = numbering();
    let (gate, token) = gate(&json!({ "s": server.entry() }), "");
    assert_eq!(call(&listed(&gate, &token, "2025-03-26")), "1");
    eventually("the first has ended", || server.ended.load(Relaxed) == 1);
}

#[test]
fn agents_that_only_list_share_a_session_and_a_process_until_the_last_has_gone() {
    let (server, _) = numbering();
    let (gate, token) = gate(&json!({ "s": server.entry(), "c": command() }), "");
    let clients = [(); 3].map(|()| listed(&gate, &token, NEWEST));
    for client in &clients {
        assert_eq!((server.ended.load(Relaxed), gate.commands().len()), (0, 1));
        end(client);
    }
    eventually("both have ended", || {
        server.ended.load(Relaxed) == 1 && gate.commands().is_empty()
    });
}

#[test]
fn successive_agents_that_only_list_share_a_process_which_makes_way_for_any_other() {
    let (gate, token) = gate(&json!({ "s": command() }), "");
    let [first, second] = [(); 2].map(|()| {
        end(&listed(&gate, &token, NEWEST));
        gate.commands()
    });
    assert_eq!((first.len(), &first), (1, &second));
    gate.client("s", &token).initialize(NEWEST);
    assert!(!gate.commands().contains(&first[0]));
}

#[test]
fn a_session_that_has_only_listed_is_ended_when_it_is_idle_and_when_its_node_stops() {
    let _simulation = Simulation::start();
    let (server, _) = numbering();
    let (mut gate, token) = gate(
        &json!({ "s": server.entry() }),
        "bounds: { session_idle: 5s }",
    );
    listed(&gate, &token, NEWEST);
    eventually("it has ended", || server.ended.load(Relaxed) == 1);
    listed(&gate, &token, NEWEST);
    gate.signal(Signal::INT);
    gate.wait();
    eventually("the next has ended", || server.ended.load(Relaxed) == 2);
}

#[test]
fn an_agent_is_told_of_a_loss_only_after_a_call_has_run() {
    let (server, lost) = numbering();
    let (gate, token) = gate(&json!({ "s": server.entry() }), "");
    let client = listed(&gate, &token, NEWEST);
    lost.store(1, Relaxed);
    assert_eq!(call(&client), "1");
    lost.store(2, Relaxed);
    assert!(call(&client).starts_with(RESTARTED));
}

#[test]
fn the_one_record_of_an_end_keeps_a_list_from_renewing_a_session_after_a_restart() {
    let (server, lost) = numbering();
    let (gate, token) = gate(&json!({ "s": server.entry() }), "");
    let mut client = listed(&gate, &token, NEWEST);
    assert_eq!(call(&client), "0");
    end(&client);
    lost.store(1, Relaxed);
    let gate = gate.restart(Signal::INT);
    client.address = gate.address;
    client.legacy("tasks/list", json!({}));
    assert_eq!(client.legacy_call("s_echo", json!({})).status, 404);
    assert_eq!(call(&listed(&gate, &token, NEWEST)), "1");
}

#[test]
fn an_agent_is_not_told_that_lists_have_changed_when_another_takes_their_process() {
    let _simulation = Simulation::beside_processes();
    let (gate, token) = gate(&json!({ "s": command() }), "");
    let [caller, listener] = [(); 2].map(|()| listed(&gate, &token, NEWEST));
    let mut stream = listening(&listener);
    let listens = |line: &serde_json::Value| line["method"] == "subscriptions/listen";
    gate.audit(1, listens);
    caller.legacy_call("s_echo", json!({}));
    gate.audit(2, listens);
    end(&listener);
    assert_eq!(stream.data(), None);
}
