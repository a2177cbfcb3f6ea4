//! The figures of all nodes, for charts (docs/src/metrics.md#figures).

use daemon_base::metrics::latency_quantile_us;
use daemon_tests_support::{
    calls::config, eventually, free_port, new_token, nodes::four, operator::figures, upstream,
};
use serde_json::json;

#[test]
fn any_voter_adds_up_all_nodes_and_names_one_that_is_not_heard() {
    let (server, token) = (upstream(), new_token());
    let dead = format!("http://127.0.0.1:{}/mcp", free_port());
    let servers = json!({ "s": { "url": server.url() }, "dead": { "url": dead } });
    let tools = json!({ "create_charge": { "deny_if": [{ "conditions": [] }] } });
    let mut nodes = four(&config(&servers, &tools, &[&token]));
    let call = |at: usize, server, tool, arguments| {
        nodes[at]
            .gate()
            .client(server, &token)
            .call(tool, arguments)
    };
    for _ in 0..20 {
        call(0, "s", "echo", json!({}));
    }
    call(1, "s", "slow", json!({ "ms": 1_100 }));
    let code = call(1, "s", "create_charge", json!({})).denial().unwrap();
    call(3, "s", "create_charge", json!({}));
    assert_eq!(call(3, "dead", "echo", json!({})).status, 502);

    for node in &nodes[..3] {
        eventually("all calls are counted", || {
            let all = figures(node.gate(), None, false);
            all.total.calls == 24 && all.unheard.is_empty()
        });
    }
    let all = figures(nodes[2].gate(), Some(600), false).total;
    assert_eq!((all.errors, all.denied), (1, [(code, 2)].into()));
    // The median is one of the quick calls of the first node, the 99th percentile the slow one of the second.
    let mut buckets = vec![0; 18];
    for node in &nodes {
        let own = figures(node.gate(), Some(600), true).total.latency;
        buckets.iter_mut().zip(own).for_each(|(sum, n)| *sum += n);
    }
    assert_eq!(buckets.iter().sum::<u64>(), 22);
    assert_eq!(all.p50_us, latency_quantile_us(&buckets, 0.5));
    assert!(all.p99_us > Some(1_000_000), "{:?}", all.p99_us);

    nodes[3].kill();
    eventually("it is named", || {
        let rest = figures(nodes[0].gate(), None, false);
        rest.total.calls == 22 && rest.unheard.iter().map(|it| &it.node).eq(["d"])
    });
}
