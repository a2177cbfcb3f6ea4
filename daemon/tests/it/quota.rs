//! What operators learn and change about quota that no running node can account for.

use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::Duration;
use support::{nodes::Node, *};

const MAX: u64 = 100;

/// One limit over all tools in a month, for each grant.
fn policy() -> String {
    let limit = json!({ "counter": "calls", "window": "month", "max": MAX, "scope": "grant" });
    let policy = json!({ "version": "1", "default": "allow", "all_tools": { "limits": [limit] } });
    inline("p", &policy)
}

fn shown(gate: &Gate, filter: &str) -> Value {
    let output = ask(gate, &["limits", "show", "--json", filter]);
    assert!(output.status.success(), "{}", told(&output));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn number(value: &Value) -> u64 {
    value.as_str().unwrap().parse().unwrap()
}

/// Calls until the limit denies, and returns how many calls were executed in all.
fn use_up(upstream: &test_server::Running, client: &Client) -> u64 {
    let mut denied = 0;
    while denied < 5 {
        match client.call("echo", json!({})).denial().as_deref() {
            None => denied = 0,
            Some("limit") => denied += 1,
            // The node has just started, or the leader is being elected.
            Some(_) => pause(Duration::from_millis(50)),
        }
    }
    upstream.recorder().count("echo") as u64
}

#[test]
fn a_killed_nodes_spent_quota_is_not_lost_and_a_credit_keeps_the_limit() {
    let (upstream, token) = (upstream(), new_token());
    let gate = Gate::before(&upstream, &policy(), &[("agent", &token, "p")], "");
    let client = gate.client("s", &token);
    for _ in 0..50 {
        assert_eq!(client.call("echo", json!({})).denial(), None);
    }
    eventually("50 are reported as spent, and the rest is returned", || {
        let holder = &shown(&gate, "agent")["counters"][0]["holders"][0];
        holder["leased"] == "50" && holder["spent"] == "50"
    });
    // A call that is refunded: the node now holds a lease and has spent nothing of it.
    client.call("reject", json!({ "code": -32601 }));
    let gate = gate.restart(Signal::KILL);
    let client = gate.client("s", &token);
    eventually("the killed process is known to be dead", || {
        number(&shown(&gate, "agent")["counters"][0]["lost"]) > 0
    });
    let counter = shown(&gate, "agent")["counters"][0].clone();
    let lost = number(&counter["lost"]);
    // A rejected call may have been in flight when the node reported.
    let spent = number(&counter["used"]) - lost;
    assert!((50..=51).contains(&spent), "{counter}");

    let refused = ask(&gate, &["limits", "credit", "agent"]);
    assert_eq!(refused.status.code(), Some(1), "{}", told(&refused));
    let excess = format!("up to {lost} more than the max of {MAX}");
    assert!(told(&refused).contains(&excess), "{}", told(&refused));
    assert_eq!(use_up(&upstream, &client), 100 - lost - (spent - 50));

    let credited = ask(&gate, &["limits", "credit", "agent", "--allow-excess"]);
    assert!(credited.status.success(), "{}", told(&credited));
    assert!(told(&credited).contains(&format!("{lost} given back")));
    assert_eq!(use_up(&upstream, &client), 100 - (spent - 50));
}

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
