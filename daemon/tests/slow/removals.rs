//! A removal that would leave no reachable majority is refused, and a pending one can be cancelled
//! (docs/src/scale.md).

use daemon_tests_support::{
    dashboard::Tab,
    nodes::{Node, four_patient},
    operator::Operator,
    setups::stored::assert_has,
    *,
};
use rustix::process::Signal;
use serde_json::Value;

const FILES: &str = "servers: { s: { url: 'http://127.0.0.1:1/mcp' } }\n";

fn operator(node: &Node) -> Operator {
    Operator::today(node.gate().path("admin/admin.sock"))
}

/// The names of the members that have this flag.
fn members(node: &Node, flag: &str) -> Vec<String> {
    let mut members = None;
    eventually("a leader replies", || {
        let status = operator(node).run("cluster status --json").1;
        let status: Value = serde_json::from_str(&status).unwrap();
        members = status["led"]["members"].as_array().cloned();
        members.is_some()
    });
    let flagged = members
        .iter()
        .flatten()
        .filter(|member| member[flag] == true);
    flagged
        .map(|member| member["name"].as_str().unwrap().to_owned())
        .collect()
}

#[test]
fn a_healthy_voter_stays_beside_a_dead_one_and_the_dead_one_can_be_removed() {
    let mut nodes = four_patient(FILES);
    assert_eq!(members(&nodes[0], "leader"), ["a"]);
    nodes[2].kill();
    // At the first of these, the leader has not missed c yet.
    for line in ["cluster remove b", "cluster remove a", "cluster remove a b"] {
        let (code, _, why) = operator(&nodes[0]).run(line);
        assert_eq!(code, 1, "{line}");
        assert_has(
            why,
            &[
                "nothing was changed",
                "no majority",
                "Start c",
                "cluster remove c",
            ],
        );
    }
    let tab = Tab::open(nodes[1].gate());
    let page = tab.submit("cluster/remove", &[("node", "b"), ("return", "cluster")]);
    assert_has(page, &["no majority", "Start c"]);
    assert!(members(&nodes[0], "leaving").is_empty());

    operator(&nodes[0]).done("cluster remove c");
    assert_eq!(members(&nodes[1], "reachable"), ["a", "b", "d"]);
}

#[test]
fn refused_removals_do_not_take_effect_when_the_dead_voter_returns() {
    let mut nodes = four_patient(FILES);
    nodes[2].kill();
    eventually("c is missed", || {
        members(&nodes[0], "reachable") == ["a", "b", "d"]
    });
    for line in [
        "cluster remove a",
        "cluster remove b",
        "cluster remove a b c",
    ] {
        assert_has(operator(&nodes[0]).run(line).2, &["nothing was changed"]);
    }
    nodes[2].start();
    eventually("c is back", || {
        members(&nodes[2], "reachable") == ["a", "b", "c", "d"]
    });
    assert!(members(&nodes[2], "leaving").is_empty());
}

/// Lets a voter join that answers, but has no folder for the leader's snapshot.
fn voter_that_cannot_catch_up(nodes: &[Node]) -> Node {
    let status = operator(&nodes[0]).json("cluster status");
    let address = status["known"][0]["address"].as_str().unwrap();
    let port = address.rsplit_once(':').unwrap().1.parse().unwrap();
    let mut node = Node::new("e", "voter", Some(free_port()), &[port], FILES);
    let token = node.state.path().join("token");
    operator(&nodes[0]).done(&format!("cluster token --out {}", token.display()));
    node.offline(&["cluster", "join"]);
    let signal_voters = |signal| {
        nodes[..3]
            .iter()
            .for_each(|voter| voter.gate().signal(signal))
    };
    signal_voters(Signal::STOP);
    node.start();
    std::fs::remove_dir(node.state.path().join("data/incoming")).unwrap();
    signal_voters(Signal::CONT);
    node
}

#[test]
fn a_pending_removal_is_shown_and_can_be_cancelled_by_the_command_and_in_the_dashboard() {
    let nodes = four_patient(FILES);
    let _replacement = voter_that_cannot_catch_up(&nodes);
    eventually("it is heard", || members(&nodes[0], "reachable").len() == 5);

    let (code, _, why) = operator(&nodes[0]).run("cluster remove b");
    assert_eq!(code, 1);
    assert_has(why, &["may still take effect", "cluster remove --cancel b"]);
    let shown = operator(&nodes[2]).run("cluster status").1;
    assert_has(shown, &["REMOVAL PENDING: b", "cluster remove --cancel b"]);
    operator(&nodes[2]).done("cluster remove --cancel b");
    assert!(members(&nodes[0], "leaving").is_empty());

    let waiting = operator(&nodes[0]);
    let waiting = std::thread::spawn(move || waiting.run("cluster remove b"));
    let tab = Tab::open(nodes[1].gate());
    eventually("it is pending", || members(&nodes[0], "leaving") == ["b"]);
    assert_has(
        tab.page("cluster"),
        &["A removal is pending", "Cancel removal"],
    );
    let fields = [("node", "b"), ("return", "cluster")];
    assert_has(
        tab.submit("cluster/cancel-removal", &fields),
        &["The node stays"],
    );
    assert_has(waiting.join().unwrap().2, &["cancelled"]);

    // Without the replacement, a removal that was still pending would go ahead now.
    operator(&nodes[0]).done("cluster remove e");
    assert_eq!(members(&nodes[1], "reachable"), ["a", "b", "c", "d"]);
    assert!(members(&nodes[1], "leaving").is_empty());
}
