//! Nodes that have left the cluster, or whose clock is wrong (docs/src/cluster.md).

use daemon_tests_support::{ask, calls::config, free_port, new_token, nodes::Node, told, upstream};
use rustix::process::Signal;
use serde_json::json;

#[test]
fn a_node_that_was_removed_unheard_is_named_until_an_operator_forgets_it() {
    let (server, token, port) = (upstream(), new_token(), free_port());
    let files = config(
        &json!({ "s": { "url": server.url() } }),
        &json!({}),
        &[&token],
    );
    let mut voter = Node::new("near", "voter", Some(port), &[], &files);
    voter.init();
    voter.start();
    let mut client = Node::new("far", "client", None, &[port], &files);
    client.join(&voter, "client");
    let run = |line: &str| ask(voter.gate(), &Vec::from_iter(line.split(' ')));
    client.gate().signal(Signal::STOP);
    let removed = run("cluster remove far");
    assert!(removed.status.success(), "{}", told(&removed));

    let stopped = run("stop all --reason Drill");
    assert!(
        stopped.status.code() == Some(1) && told(&stopped).contains("cluster forget far"),
        "{}",
        told(&stopped)
    );
    assert!(run("resume all").status.success());
    assert!(told(&run("cluster status")).contains("far"));
    assert!(run("cluster forget far").status.success());
    assert!(run("stop server s --reason Drill").status.success());

    let asked = run("audit --since 1h");
    assert!(
        asked.status.code() == Some(1) && told(&asked).contains("the records of far are missing"),
        "{}",
        told(&asked)
    );
    client.kill();
}
