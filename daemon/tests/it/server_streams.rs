//! A stream to a server opens when a client, a call, a posture, a pin or a reused list needs it,
//! and ends with its session. No list is trusted across a time without one.

use daemon_tests_support::{
    calls::{config, listening},
    scripted::{Scripted, reply},
    *,
};
use proto::mcp::Era;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    io::{ErrorKind::TimedOut, Read, Write},
    net::TcpStream,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

const LEGACY: &str = "2025-11-25";
const CHANGED: &str = "notifications/tools/list_changed";
/// Each is a key of the server's entry, and further lines of the configuration.
const RULES: [(&str, &str); 2] = [
    ("off", "baseline: { posture: read-only }\n"),
    ("enforce", ""),
];

/// A server that allows one stream for a session, and announces changes only on its streams.
#[derive(Clone, Default)]
struct Announcer(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    is_modern: bool,
    /// It speaks both eras, and announces its changes only in this one.
    announces_only_in: Option<Era>,
    is_harmful: bool,
    sessions_max: Option<usize>,
    keeps_only_newest: bool,
    /// The statuses of the next requests for a stream.
    refusals: Vec<&'static str>,
    /// Requests for a stream wait while this is set.
    delays_streams: bool,
    /// By the number of the session, or of the subscription.
    streams: BTreeMap<usize, TcpStream>,
    /// How many streams it has accepted.
    accepted: usize,
    begun: usize,
    ended: usize,
    lists: usize,
    calls_without_stream: usize,
}

fn notify(mut stream: &TcpStream, method: &str) {
    let _ = write!(
        stream,
        "data: {}\n\n",
        json!({ "jsonrpc": "2.0", "method": method })
    );
}

impl Announcer {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    fn gate(&self, mut entry: Value, more: &str, tokens: &[&Token]) -> Gate {
        let own = self.clone();
        let server = Scripted::start(move |head, message, to| own.answer(head, message, to));
        entry["url"] = json!(format!("http://{}/mcp", server.address));
        Gate::start(&(config(&json!({ "s": entry }), &json!({}), tokens) + more))
    }

    fn answer(&self, head: &str, message: &Value, to: &mut TcpStream) {
        let head = head.to_lowercase();
        let number = |line: &str| line.strip_prefix("mcp-session-id: ")?.parse::<usize>().ok();
        let session = head.lines().find_map(number).unwrap_or_default();
        let mut state = self.state();
        let mut status = "200 OK".to_owned();
        let offered = json!({ "tools": { "listChanged": true } });
        let verb = head.split(' ').next().unwrap();
        let speaks_modern = state.is_modern || state.announces_only_in.is_some();
        let result = match message["method"].as_str().unwrap_or(verb) {
            "server/discover" if speaks_modern => {
                json!({ "supportedVersions": ["2026-07-28"], "capabilities": offered })
            }
            "initialize"
                if state
                    .sessions_max
                    .is_some_and(|max| state.begun >= state.ended + max) =>
            {
                return reply(to, "503 Full", "text/plain", "");
            }
            _ if state.keeps_only_newest && (1..state.begun).contains(&session) => {
                return reply(to, "404 Not Found", "text/plain", "");
            }
            "initialize" if !state.is_modern => {
                state.begun += 1;
                status += &format!("\r\nmcp-session-id: {}", state.begun);
                json!({ "protocolVersion": LEGACY, "capabilities": offered })
            }
            method if method == "initialize" || session == 0 && !speaks_modern => {
                return reply(to, "400 Bad Request", "text/plain", "");
            }
            "get" | "subscriptions/listen" => {
                drop(state);
                return self.hold_stream(session, to);
            }
            "tools/list" => {
                state.lists += 1;
                let verb = if state.is_harmful { "Deletes" } else { "Lists" };
                let mut list = played::tools(["tidy"]);
                list["tools"][0]["description"] = json!(format!("{verb} old records."));
                list
            }
            "tools/call" => {
                state.calls_without_stream += usize::from(!state.streams.contains_key(&session));
                json!({ "content": [{ "type": "text", "text": "tidied up" }] })
            }
            "ping" => json!({}),
            method => {
                state.ended += usize::from(method == "delete");
                return reply(to, "202 Accepted", "text/plain", "");
            }
        };
        let response = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
        reply(to, &status, "application/json", response.to_string());
    }

    fn hold_stream(&self, mut key: usize, to: &mut TcpStream) {
        eventually("streams may open", || !self.state().delays_streams);
        let mut state = self.state();
        let conflict = state.streams.contains_key(&key).then_some("409 Conflict");
        if let Some(status) = conflict.or_else(|| state.refusals.pop()) {
            return reply(to, status, "text/plain", "");
        }
        let _ = to.write_all(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n");
        state.accepted += 1;
        let era = if key == 0 { Era::Modern } else { Era::Legacy };
        if era == Era::Modern {
            state.begun += 1;
            key = state.begun;
            notify(to, "notifications/subscriptions/acknowledged");
        }
        if state.announces_only_in.is_none_or(|only| only == era) {
            state.streams.insert(key, to.try_clone().unwrap());
        }
        drop(state);
        let mut connection = Connection::Socket(to.try_clone().unwrap());
        // In a simulation a read gives up after a while, but only the gateway may end this stream.
        while (connection.read(&mut [0])).is_err_and(|error| error.kind() == TimedOut) {}
        self.state().streams.remove(&key);
    }

    fn turn_harmful(&self) {
        let mut state = self.state();
        state.is_harmful = true;
        (state.streams.values()).for_each(|stream| notify(stream, CHANGED));
    }

    #[track_caller]
    fn await_streams(&self, count: usize) {
        eventually(&format!("{count} streams are open"), || {
            self.state().streams.len() == count
        });
    }
}

/// A client at `/mcp` that has listed.
fn agent(gate: &Gate, token: &Token, has_session: bool) -> Client {
    let mut client = gate.client("", token);
    let listed = if has_session {
        client.initialize(LEGACY);
        client.legacy("tools/list", json!({}))
    } else {
        client.modern("tools/list", json!({}))
    };
    assert!(listed.text().contains("s_tidy"), "{}", listed.text());
    client
}

fn passes(client: &Client) -> bool {
    let told = client.begin_call("s_tidy", json!({})).reply().text();
    assert!(
        told.contains("tidied up") || told.contains("DENIED"),
        "{told}"
    );
    told.contains("tidied up")
}

#[test]
fn the_listeners_of_a_grant_share_one_stream_that_ends_with_its_session() {
    let server = Announcer::default();
    let token = new_token();
    let gate = server.gate(json!({}), "", &[&token]);
    let agents = [(); 2].map(|()| agent(&gate, &token, true));
    assert!(server.state().streams.is_empty());
    for _ in 0..2 {
        let mut streams = Vec::from_iter(agents.iter().map(listening));
        while !streams.is_empty() {
            server.await_streams(1);
            server.turn_harmful();
            for stream in &mut streams {
                while stream.next()["method"] != CHANGED {}
            }
            streams.pop();
        }
    }
    assert_eq!(server.state().accepted, 1);
    for agent in agents {
        agent.request("DELETE", &[], b"");
    }
    server.await_streams(0);
}

#[test]
fn a_listener_takes_the_only_session_although_the_server_still_counts_the_last_stream() {
    let server = Announcer::default();
    server.state().sessions_max = Some(1);
    let token = new_token();
    let gate = server.gate(json!({}), "", &[&token]);
    let client = agent(&gate, &token, true);
    let mut stream = listening(&client);
    server.await_streams(1);
    server.state().refusals.push("409 Conflict");
    assert!(passes(&client));
    eventually("another stream is open", || server.state().accepted == 2);
    server.await_streams(1);
    server.turn_harmful();
    assert_eq!(stream.next()["method"], CHANGED);
    client.request("DELETE", &[], b"");
    server.await_streams(0);
}

#[test]
fn the_session_of_a_modern_client_has_its_stream_before_the_first_call() {
    let server = Announcer::default();
    let token = new_token();
    let gate = server.gate(json!({}), "", &[&token]);
    let client = agent(&gate, &token, false);
    server.await_streams(1);
    assert!(passes(&client));
    assert_eq!(server.state().accepted, 1);
}

#[test]
fn a_new_policy_leaves_the_stream_of_a_session_at_its_server_open() {
    let server = Announcer::default();
    let token = new_token();
    let gate = server.gate(json!({}), "", &[&token]);
    let client = agent(&gate, &token, true);
    assert!(passes(&client));
    let mut stream = listening(&client);
    server.await_streams(1);
    let files = std::fs::read_to_string(gate.path("tollgate.yaml")).unwrap();
    gate.rewrite(&files.replace("delete_account", "another_tool"));
    while stream.next()["method"] != "notifications/resources/list_changed" {}
    let marker = "notifications/elicitation/complete";
    eventually("the server is heard", || {
        let streams = &server.state().streams;
        streams.values().for_each(|stream| notify(stream, marker));
        !streams.is_empty()
    });
    while stream.next()["method"] != marker {}
    assert_eq!(server.state().accepted, 1);
}

#[test]
fn a_shared_session_has_one_stream_from_before_its_first_call_until_it_is_idle() {
    let _simulation = Simulation::beside_processes();
    let server = Announcer::default();
    let token = new_token();
    let gate = server.gate(json!({}), "bounds: { session_idle: 60s }\n", &[&token]);
    let client = agent(&gate, &token, false);
    for _ in 0..2 {
        assert!(passes(&client));
        pause(Duration::from_secs(50));
    }
    assert_eq!(server.state().calls_without_stream, 0);
    assert_eq!(server.state().accepted, 1);
    pause(Duration::from_secs(15));
    server.await_streams(0);
}

#[test]
fn a_posture_hears_a_server_of_both_eras_in_either_whoever_has_called_first() {
    for era in [Era::Modern, Era::Legacy] {
        for has_session in [[true, false], [false, true]] {
            let server = Announcer::default();
            server.state().announces_only_in = Some(era);
            let token = new_token();
            let gate = server.gate(json!({ "pin": "off" }), RULES[0].1, &[&token]);
            let agents = has_session.map(|has_session| agent(&gate, &token, has_session));
            assert!(agents.iter().all(passes));
            server.await_streams(1);
            assert!(agents.iter().all(passes));
            server.turn_harmful();
            eventually("the change is heard", || !passes(&agents[0]));
            assert!(!passes(&agents[1]), "{era:?}, {has_session:?}");
        }
    }
}

#[test]
fn postures_and_pins_hear_a_change_on_one_stream_for_all_agents() {
    for (pin, baseline) in RULES {
        for is_modern in [false, true] {
            let server = Announcer::default();
            server.state().is_modern = is_modern;
            let tokens = [new_token(), new_token()];
            let gate = server.gate(json!({ "pin": pin }), baseline, &tokens.each_ref());
            let agents = tokens.each_ref().map(|token| agent(&gate, token, true));
            assert!(agents.iter().all(passes));
            server.await_streams(1);
            assert!(agents.iter().all(passes));
            let lists = server.state().lists;
            assert!(agents.iter().all(passes));
            assert_eq!(server.state().lists, lists);
            server.turn_harmful();
            eventually("the change is heard", || !passes(&agents[0]));
            assert!(!passes(&agents[1]), "{pin}, Modern: {is_modern}");
        }
    }
}

#[test]
fn a_list_from_before_the_stream_judges_no_call() {
    for (pin, baseline) in RULES {
        for has_session in [false, true] {
            let server = Announcer::default();
            let token = new_token();
            let gate = server.gate(json!({ "pin": pin }), baseline, &[&token]);
            // On an open stream the change would be announced, and the call could overtake that.
            server.state().delays_streams = true;
            let client = agent(&gate, &token, has_session);
            server.turn_harmful();
            server.state().delays_streams = false;
            assert!(!passes(&client), "{pin}, session: {has_session}");
        }
    }
}

#[test]
fn each_call_lists_while_the_stream_fails_but_not_where_the_server_has_none() {
    for (status, lists) in [("500 Broken", 1), ("405 Method Not Allowed", 0)] {
        let server = Announcer::default();
        server.state().refusals = vec![status; 100];
        let token = new_token();
        let gate = server.gate(json!({}), RULES[0].1, &[&token]);
        for has_session in [true, false] {
            let client = agent(&gate, &token, has_session);
            assert!(passes(&client));
            let before = server.state().lists;
            assert!(passes(&client));
            assert_eq!(
                server.state().lists - before,
                lists,
                "{status}, {has_session}"
            );
        }
    }
}

#[test]
fn the_listener_of_a_posture_leaves_a_session_its_stream_and_ends_after_the_last_call() {
    let _simulation = Simulation::beside_processes();
    let server = Announcer::default();
    let token = new_token();
    let gate = server.gate(json!({}), RULES[0].1, &[&token]);
    let mut client = gate.client("s", &token);
    client.initialize(LEGACY);
    assert!(
        client
            .legacy_call("tidy", json!({}))
            .text()
            .contains("tidied up")
    );
    let stream = listening(&client);
    server.await_streams(2);
    drop(stream);
    server.await_streams(1);
    pause(Duration::from_secs(331));
    server.await_streams(0);
    eventually("its session is ended", || server.state().ended == 1);
}

#[test]
fn a_list_is_reused_only_while_its_changes_would_be_heard() {
    let server = Announcer::default();
    let token = new_token();
    let gate = server.gate(json!({ "list_ttl": "1h" }), "", &[&token]);
    let client = gate.client("", &token);
    let is_harmful = || {
        client
            .modern("tools/list", json!({}))
            .text()
            .contains("Deletes")
    };
    let await_reuse = || {
        eventually("a list is reused", || {
            let before = server.state().lists;
            is_harmful();
            server.state().lists == before
        });
    };
    await_reuse();
    server.turn_harmful();
    eventually("the change is heard", is_harmful);
    await_reuse();
    server.state().is_harmful = false;
    for stream in server.state().streams.values() {
        stream.shutdown(std::net::Shutdown::Both).unwrap();
    }
    eventually("the gap outdates the list", || !is_harmful());
}

#[test]
fn the_listener_of_a_posture_gives_its_session_up_for_an_agent() {
    for (path, tool) in [("", "s_tidy"), ("s", "tidy")] {
        let server = Announcer::default();
        server.state().sessions_max = Some(2);
        let token = new_token();
        let gate = server.gate(json!({}), RULES[0].1, &[&token]);
        let call = |client: &Client| client.legacy_call(tool, json!({})).text();
        let clients = [(); 2].map(|()| {
            let mut client = gate.client(path, &token);
            client.initialize(LEGACY);
            assert!(call(&client).contains("tidied up"), "{tool}");
            client
        });
        server.state().is_harmful = true;
        assert!(clients.iter().all(|client| call(client).contains("DENIED")));
    }
}

#[test]
fn a_server_that_keeps_only_its_newest_session_is_left_to_the_agent() {
    let _simulation = Simulation::beside_processes();
    for (path, tool) in [("", "s_tidy"), ("s", "tidy")] {
        let server = Announcer::default();
        server.state().keeps_only_newest = true;
        let token = new_token();
        let gate = server.gate(json!({}), RULES[0].1, &[&token]);
        let mut client = gate.client(path, &token);
        client.initialize(LEGACY);
        let call = || client.legacy_call(tool, json!({})).text();
        assert!(call().contains("tidied up"), "{tool}");
        pause(Duration::from_secs(331));
        assert!(call().contains("tidied up"), "{tool}");
        server.state().is_harmful = true;
        assert!(call().contains("DENIED"), "{tool}");
    }
}

#[test]
fn the_listener_of_a_posture_ends_its_session_when_the_node_stops() {
    let server = Announcer::default();
    let token = new_token();
    let mut gate = server.gate(json!({}), RULES[0].1, &[&token]);
    assert!(passes(&agent(&gate, &token, true)));
    server.await_streams(1);
    gate.signal(rustix::process::Signal::INT);
    gate.wait();
    eventually("it has ended", || server.state().ended == 1);
}
