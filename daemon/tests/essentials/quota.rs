//! What operators learn and change about quota that no running node can account for.

use daemon_tests_support::{
    nodes::Node,
    setups::quota::{MAX, policy, shown},
    *,
};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

#[test]
fn windows_that_a_recovery_used_up_are_shown_and_opened_before_the_first_call() {
    let (upstream, token) = (upstream(), new_token());
    let servers = format!("servers:\n  s: {{ url: {} }}\n", upstream.url());
    let files = servers + &sections(&policy(), &[("agent", &token, "p")]);
    let mut node = Node::new("a", "voter", Some(free_port()), &[], &files);
    node.init();
    node.start();
    let call = |node: &Node| node.gate().client("s", &token).call("echo", json!({}));
    eventually("a call is admitted", || call(&node).denial().is_none());
    node.kill();
    node.offline(&["cluster", "recover", "--force"]);
    node.start();
    assert_eq!(call(&node).denial().as_deref(), Some("stopped"));
    eventually("it is resumed", || {
        ask(node.gate(), &["resume", "all"]).status.success()
    });

    let mut text = String::new();
    eventually("the used-up windows are shown", || {
        text = told(&ask(node.gate(), &["limits", "show"]));
        text.contains("USED UP: ")
    });
    assert!(text.contains("tollgate limits reset --all"), "{text}");
    let status = told(&ask(node.gate(), &["status"]));
    assert!(status.contains("USED UP: "), "{status}");
    let unknown = ask(node.gate(), &["limits", "reset", "--all", "nowhere"]);
    assert!(told(&unknown).contains("no limit's name contains `nowhere`"));

    let opened = ask(node.gate(), &["limits", "reset", "--all", "s/p/"]);
    assert!(opened.status.success(), "{}", told(&opened));
    assert_eq!(call(&node).denial(), None, "the first call is admitted");
    let text = told(&ask(node.gate(), &["limits", "show"]));
    assert!(!text.contains("USED UP"), "{text}");
    let line = |line: &Value| line["action"] == "limits.open";
    assert_eq!(node.gate().audit(1, line)[0]["target"], "s/p/");
}

#[test]
fn a_counter_that_was_reset_counts_the_quota_that_had_been_leased() {
    let _simulation = Simulation::start();
    let upstream = upstream();
    let token = new_token();
    let gate = Gate::before(&upstream, &policy(), &[("agent", &token, "p")], "");
    let client = gate.client("s", &token);
    let is_admitted = || client.call("echo", json!({})).denial().is_none();
    assert!(is_admitted());
    let reset = ask(&gate, &["limits", "reset", "agent"]);
    assert!(reset.status.success(), "{}", told(&reset));
    let admitted = (0..2 * MAX).take_while(|_| is_admitted()).count();
    assert_eq!(admitted as u64, MAX);
}

#[test]
fn a_grants_id_does_not_select_the_counters_of_longer_ids() {
    let _simulation = Simulation::start();
    let upstream = upstream();
    let numbers = [1].into_iter().chain(100..200);
    let tokens = Vec::from_iter(numbers.map(|number| (format!("g{number}"), new_token())));
    let grants = Vec::from_iter(tokens.iter().map(|(id, token)| (&**id, token, "p")));
    let gate = Gate::before(&upstream, &policy(), &grants, "");
    let call = |at: usize| gate.client("s", &tokens[at].1).call("echo", json!({}));
    let owners = |filter| {
        let found = shown(&gate, filter);
        let counters = found["counters"].as_array().unwrap().iter();
        Vec::from_iter(counters.map(|counter| counter["scope_value"].clone()))
    };
    call(1);
    let reset = told(&ask(&gate, &["limits", "reset", "g1"]));
    assert!(reset.contains("fits no counter"), "{reset}");
    for at in 0..tokens.len() {
        call(at);
    }
    assert_eq!(owners("g1"), ["g1"]);
    assert_eq!(
        owners("g10").len(),
        10,
        "a text that is no id matches parts"
    );
    assert!(owners("g1*").len() > 1);
}

#[test]
fn a_grants_counters_are_found_on_a_node_that_did_not_serve_it() {
    let (upstream, token) = (upstream(), new_token());
    let limit = |counter: &str, scope: &str| json!({ "counter": counter, "window": "month", "max": MAX, "scope": scope });
    let limits = ["grant", "server", "all", "session"].map(|scope| limit(scope, scope));
    let policy = json!({ "version": "1", "default": "allow", "all_tools": { "limits": limits } });
    let servers = format!("servers:\n  s: {{ url: {} }}\n", upstream.url());
    let files = servers + &sections(&inline("p", &policy), &[("agent", &token, "p")]);
    let voting = free_port();
    let mut voter = Node::new("a", "voter", Some(voting), &[], &files);
    voter.init();
    voter.start();
    let mut client = Node::new("b", "client", None, &[voting], &files);
    client.join(&voter, "client");
    eventually("a call is admitted", || {
        let reply = client.gate().client("s", &token).call("echo", json!({}));
        reply.denial().is_none()
    });
    let shown = shown(voter.gate(), "agent");
    let counters = shown["counters"].as_array().unwrap();
    let named = |scope: &str, value: &str| {
        let fits = |c: &&Value| c["scope"] == scope && c["scope_value"] == value;
        counters.iter().filter(fits).count()
    };
    assert_eq!(
        named("grant", "agent"),
        2,
        "with the sessions' companion: {shown}"
    );
    assert_eq!((named("server", "s"), named("all", "*")), (1, 1), "{shown}");
    let incomplete = shown["incomplete"].as_str().unwrap();
    assert!(incomplete.contains("sessions"), "{incomplete}");
}

/// A voter and a lease client whose files give one limit these maxima, and the agent's token.
fn voter_and_client(url: &str, maxima: [u64; 2]) -> (Node, Node, Token) {
    let token = new_token();
    let files = maxima.map(|max| {
        let limits = json!([{ "counter": "calls", "window": "month", "max": max }]);
        let policy =
            json!({ "version": "1", "default": "allow", "all_tools": { "limits": limits } });
        let servers = format!("servers:\n  s: {{ url: {url} }}\n");
        servers + &sections(&inline("p", &policy), &[("agent", &token, "p")])
    });
    let voting = free_port();
    let mut voter = Node::new("a", "voter", Some(voting), &[], &files[0]);
    voter.init();
    voter.start();
    let mut client = Node::new("edge", "client", None, &[voting], &files[1]);
    client.join(&voter, "client");
    eventually("a call is admitted", || is_admitted(&client, &token));
    (voter, client, token)
}

fn is_admitted(node: &Node, token: &Token) -> bool {
    let reply = node.gate().client("s", token).call("echo", json!({}));
    reply.denial().is_none()
}

#[test]
fn a_denial_names_the_smaller_max_of_another_node() {
    let upstream = upstream();
    let (_voter, client, token) = voter_and_client(&upstream.url(), [1, 777]);
    let reply = client.gate().client("s", &token).call("echo", json!({}));
    let result = reply.messages().pop().unwrap()["result"].take();
    assert_eq!(result["_meta"]["dev.tollgate/denial"]["max"], 1, "{result}");
    let text = result["content"][0]["text"].as_str().unwrap();
    assert!(!text.contains("of 777"), "{text}");
}

#[test]
fn a_reset_forgets_the_calls_that_another_node_has_not_reported_yet() {
    let upstream = upstream();
    let (voter, client, token) = voter_and_client(&upstream.url(), [10_000; 2]);
    assert!(is_admitted(&client, &token));
    let reset = ask(voter.gate(), &["limits", "reset", "agent"]);
    assert!(reset.status.success(), "{}", told(&reset));
    assert_eq!(shown(client.gate(), "agent")["counters"][0]["used"], "0");
}

#[test]
fn the_status_says_that_a_removed_node_has_taken_quota_with_it() {
    let upstream = upstream();
    let (voter, mut client, _) = voter_and_client(&upstream.url(), [10_000; 2]);
    client.kill();
    let removed = ask(voter.gate(), &["cluster", "remove", "edge"]);
    let status = told(&ask(voter.gate(), &["status"]));
    let line = status.lines().find(|line| line.contains("LOST"));
    assert!(
        line.is_some_and(|line| line.contains("a removed node has ended")),
        "{status}{}",
        told(&removed)
    );
}

#[test]
fn a_reset_beside_a_silent_node_and_a_busy_caller_opens_the_limit_once() {
    let upstream = upstream();
    let (voter, mut client, token) = voter_and_client(&upstream.url(), [100; 2]);
    // The client has spent one unit, and dies with another.
    eventually("the client's call is reported", || {
        shown(voter.gate(), "agent")["counters"][0]["used"] == "1"
    });
    client.kill();
    let drain = || (0..300).take_while(|_| is_admitted(&voter, &token)).count();
    assert_eq!(drain(), 98);
    let agent = voter.gate().client("s", &token);
    let is_over = AtomicBool::new(false);
    let (reset, meanwhile) = std::thread::scope(|scope| {
        let caller = scope.spawn(|| {
            let calls = (0..100_000).take_while(|_| !is_over.load(Relaxed));
            calls
                .filter(|_| agent.call("echo", json!({})).denial().is_none())
                .count()
        });
        let reset = told(&ask(voter.gate(), &["limits", "reset", "agent"]));
        is_over.store(true, Relaxed);
        (reset, caller.join().unwrap())
    });
    assert!(reset.contains("edge"), "{reset}");
    assert_eq!(meanwhile + drain(), 99);
}
