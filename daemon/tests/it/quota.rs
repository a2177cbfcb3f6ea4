//! What operators learn and change about quota that no running node can account for.

use serde_json::{Value, json};
use support::{
    nodes::Node,
    setups::quota::{MAX, policy, shown},
    *,
};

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
