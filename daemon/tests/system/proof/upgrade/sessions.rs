//! Sessions at `/mcp` through a rolling upgrade.

use super::last_release;
use daemon_tests_support::{
    calls::{config, listening, names, only},
    nodes::{Node, at, four_of},
    *,
};
use loadtest_server::{Eras, Running};
use rustix::process::Signal;
use serde_json::json;
use std::{collections::BTreeSet, thread};

fn list(client: &Client) {
    assert!(names(&client.legacy("tools/list", json!({}))).contains(&"s_echo".into()));
}

/// Returns the server's session in which the call has run.
fn call(client: &Client, server: &Running) -> String {
    server.recorder().clear();
    let reply = client.legacy_call("s_echo", json!({}));
    let call = server.recorder().calls().pop();
    call.and_then(|call| call.session)
        .unwrap_or_else(|| panic!("{}", reply.text()))
}

/// Opens the session's stream, and waits until a change that the server announces arrives on it.
fn hear(client: &Client, server: &Running) {
    let mut stream = listening(client);
    let hearing = thread::spawn(move || stream.next());
    eventually("the change is heard", || {
        server.push_tools_changed();
        hearing.is_finished()
    });
    assert_eq!(
        hearing.join().unwrap()["method"],
        "notifications/tools/list_changed"
    );
}

fn upgrade(node: &mut Node) {
    let mut gate = node.gate.take().unwrap();
    gate.signal(Signal::TERM);
    assert_eq!(gate.wait(), Some(0));
    node.program = tollgate_binary().into();
    node.start();
}

#[test]
#[ignore = "run by .ci/long upgrade"]
fn sessions_that_have_listed_called_or_listened_go_on_at_every_node() {
    let server = only(Eras::Legacy);
    let token = new_token();
    let files = config(
        &json!({ "s": { "url": server.url() } }),
        &json!({}),
        &[&token],
    ) + "bounds: { drain_delay: 0s }\n";
    let mut nodes = four_of(last_release().as_ref(), &files);
    let begin = |node: &Node| {
        let mut client = node.gate().client("", &token);
        eventually("a session begins", || {
            client.initialize("2025-11-25").status == 200
        });
        list(&client);
        client
    };
    let with_call = |client: Client| (call(&client, &server), client);
    let listener = begin(&nodes[0]);
    let listed = Vec::from_iter(nodes.iter().map(begin));
    let mut called = vec![with_call(begin(&nodes[0]))];

    for (upgraded, listed) in listed.iter().enumerate() {
        let _streams = [&listener, &called[0].1].map(|own| listening(&at(&nodes[upgraded], own)));
        upgrade(&mut nodes[upgraded]);
        for node in &nodes {
            eventually("a leader replies", || {
                ask(node.gate(), &["cluster", "status"]).status.success()
            });
        }
        // Each release gets the first call of a session that has listed at the other.
        let new = &nodes[upgraded];
        called.push(with_call(at(new, listed)));
        called.push(with_call(at(&nodes[3], &begin(new))));
        for (number, node) in nodes.iter().enumerate() {
            println!("at node {number}, after the upgrade of node {upgraded}");
            list(&at(node, &listener));
            hear(&at(node, &listener), &server);
            hear(&at(node, &called[0].1), &server);
            for (session, client) in &called {
                assert_eq!(&call(&at(node, client), &server), session);
            }
        }
    }
    let sessions = BTreeSet::from_iter(called.iter().map(|(session, _)| session));
    assert_eq!(sessions.len(), called.len(), "agents share a session");
    for (_, client) in &called {
        assert!(at(&nodes[1], client).request("DELETE", &[], b"").status < 300);
    }
    eventually("the sessions end at the server", || {
        server.sessions().iter().all(|id| !sessions.contains(id))
    });
}
