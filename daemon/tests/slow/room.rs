//! Room for a team: the defaults, who makes room for whom, and how a refusal is told (docs/src/protocol.md#bounds-on-sessions).

use daemon_tests_support::{
    Client, Gate,
    calls::{config, listening, only, process},
    eventually, runs,
    setups::room::{
        bounds_reached, commands, gate, list, session, session_with_roots, status, together,
    },
};
use loadtest_server::Eras;
use serde_json::{Value, json};
use std::collections::HashSet;

/// Runs `each` for all items, so many at once that their processes start in time on a busy machine: each start executes the
/// binary, which is slow without optimisation.
fn in_waves<I: Sync, T: Send>(items: &[I], each: impl Fn(&I) -> T + Sync) -> Vec<T> {
    let is_optimised = std::env::var_os("TOLLGATE_TEST_BINARY").is_some();
    let waves = items.chunks(if is_optimised { items.len() } else { 24 });
    waves.flat_map(|wave| together(wave, &each)).collect()
}

/// The sessions of 64 agents at five commands are each served by a process of their own, twice.
fn assert_apart(gate: &Gate, calls: &[(&Client, String)]) {
    let pids = || in_waves(calls, |(client, tool)| process(client, tool, json!({})));
    let first = pids();
    assert_eq!(first.iter().collect::<HashSet<_>>().len(), 64 * 5);
    assert_eq!(pids(), first);
    assert_eq!(bounds_reached(gate), [] as [Value; 0]);
}

#[test]
fn sixty_four_agents_of_one_grant_have_their_own_processes_at_the_servers_paths() {
    let (servers, _dir) = commands(5);
    let (gate, tokens) = gate(&servers, 1, "");
    let agents = in_waves(&Vec::from_iter(0..64 * 5), |n| {
        let client = session(&gate, &format!("s{}", n % 5), &tokens[0]);
        (listening(&client), client)
    });
    let calls = agents.iter().map(|(_, client)| (client, "who".to_owned()));
    assert_apart(&gate, &Vec::from_iter(calls));
}

#[test]
fn sixty_four_agents_of_one_grant_have_their_own_processes_at_mcp() {
    let (servers, _dir) = commands(5);
    let (gate, tokens) = gate(&servers, 1, "");
    let agents = in_waves(&[(); 64], |()| {
        let client = session(&gate, "", &tokens[0]);
        let stream = listening(&client);
        assert_eq!(list(&client).matches("_who").count(), 5);
        (stream, client)
    });
    let calls = agents
        .iter()
        .flat_map(|(_, client)| (0..5).map(move |n| (client, format!("s{n}_who"))));
    assert_apart(&gate, &Vec::from_iter(calls));
}

/// Each of 300 people keeps a stream open and lists a command and so many HTTP servers. Every fifth calls the command.
fn serves_three_hundred_people(http_servers: usize) {
    let upstream = only(Eras::Legacy);
    let (mut servers, _dir) = commands(1);
    for n in 0..http_servers {
        servers[format!("h{n}")] = json!({ "url": upstream.url() });
    }
    let (gate, tokens) = gate(&servers, 300, "");
    let people = together(tokens.chunks(75), |tokens| {
        let person = |(n, token)| {
            let client = session(&gate, "", token);
            let (stream, listed) = (listening(&client), list(&client));
            assert!(
                listed.contains("s0_who") && !listed.contains("dev.tollgate/missing"),
                "{n}"
            );
            assert!(client.legacy_call("h0_echo", json!({})).message()["result"].is_object());
            (
                stream,
                (n % 5 == 0).then(|| process(&client, "s0_who", json!({}))),
            )
        };
        Vec::from_iter(tokens.iter().enumerate().map(person))
    });
    let pids: HashSet<u32> = people
        .iter()
        .flatten()
        .filter_map(|(_, pid)| *pid)
        .collect();
    assert!(pids.len() == 60 && pids.iter().all(|pid| runs(*pid)));
    assert_eq!(bounds_reached(&gate), [] as [Value; 0]);
    eventually("few processes are kept for those who only list", || {
        gate.commands().len() <= 60 + 32 + 16
    });
}

#[test]
fn three_hundred_people_list_and_only_those_who_call_keep_a_process() {
    serves_three_hundred_people(1);
}

#[test]
#[ignore = "12,000 connections take minutes without optimisation: .ci/long scale"]
fn three_hundred_people_list_forty_servers() {
    serves_three_hundred_people(39);
}

/// If each waited for its own time, the last would take longer than a client of these tests waits for a reply.
#[test]
fn requests_that_queue_for_one_connection_wait_once_and_the_bound_is_named() {
    let (servers, _dir) = commands(1);
    let (gate, tokens) = gate(&servers, 1, "sessions_grant: 1, session_wait: 2s");
    let first = session(&gate, "", &tokens[0]);
    let _stream = listening(&first);
    process(&first, "s0_who", json!({}));
    let second = session(&gate, "", &tokens[0]);
    let replies = together(0..16, |id| {
        let call = json!({ "jsonrpc": "2.0", "id": id, "method": "tools/call", "params": { "name": "s0_who" } });
        second.post(call.to_string().as_bytes())
    });
    for reply in replies {
        assert!(
            reply.status == 429 && reply.text().contains("bounds.sessions_grant"),
            "{}",
            reply.text()
        );
    }
    let [reached] = &bounds_reached(&gate)[..] else {
        panic!("one bound was reached")
    };
    assert_eq!(
        [&reached["key"], &reached["grant"], &reached["server"]],
        ["bounds.sessions_grant", "g0", "s0"]
    );
    assert!(reached["refused"].as_u64().unwrap() >= 16);
    assert!(
        status(&gate, &[]).contains("\nbound     bounds.sessions_grant (the sessions of one grant")
    );
    assert_eq!(gate.log().matches("refused by the bound on").count(), 1);
}

#[test]
fn a_command_that_hangs_at_its_start_holds_up_only_the_first_session_with_roots() {
    let (mut servers, _dir) = commands(2);
    servers["s1"]["args"] = json!(["-c", "cat >/dev/null"]);
    servers["s1"]["roots"] = "client".into();
    let (gate, tokens) = gate(&servers, 1, "list_wait: 1s");
    assert!(list(&session_with_roots(&gate, "", &tokens[0])).contains("has not answered"));
    // A session that waited for all of this would outlast the test's patience.
    gate.rewrite(&(config(&servers, &json!({}), &[&tokens[0]]) + "bounds: { list_wait: 1m }\n"));
    daemon_tests_support::operator::reload(&gate);
    eventually("the other server is listed", || {
        list(&session_with_roots(&gate, "", &tokens[0])).contains("s0_who")
    });
}

#[test]
fn what_has_only_listed_makes_room_for_anybody_and_its_listener_takes_nothing_back() {
    let (servers, _dir) = commands(1);
    together(
        ["sessions: 1", "processes: 1", "processes_server: 1"],
        |bound| {
            let (gate, tokens) = gate(&servers, 4, &format!("{bound}, session_wait: 2s"));
            let _streams = [&tokens[0], &tokens[1]].map(|token| {
                let client = session(&gate, "", token);
                let stream = listening(&client);
                assert!(list(&client).contains("s0_who"), "{bound}");
                stream
            });
            assert!(
                list(&session(&gate, "s0", &tokens[2])).contains("who"),
                "{bound}"
            );
            let caller = session(&gate, "", &tokens[3]);
            let pid = process(&caller, "s0_who", json!({}));
            let is_turned_away =
                |line: &Value| line["method"] == "subscriptions/listen" && line["status"] == 429;
            let before = gate.audit(0, is_turned_away).len();
            gate.audit(before + 1, is_turned_away);
            assert_eq!(process(&caller, "s0_who", json!({})), pid, "{bound}");
        },
    );
}
