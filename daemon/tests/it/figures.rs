//! The figures of all nodes, for charts (docs/src/metrics.md#figures).

use crate::{bridge::config, control_cluster::four, harness::*, ports::free_port};
use daemon::{admin::ClientError, metrics::latency_quantile_us};
use proto::admin::{
    AdminCall,
    figures::{Figures, GetFigures},
};
use serde_json::json;

/// Makes a call of the admin API.
pub fn admin<C: AdminCall>(gate: &Gate, request: &C) -> Result<C::Reply, ClientError> {
    let socket = gate.path("admin/admin.sock");
    eventually("the socket is there", || socket.exists());
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().unwrap();
    runtime.block_on(daemon::admin::call(&socket, request))
}

fn figures(gate: &Gate, seconds: Option<u32>, local: bool) -> Figures {
    admin(gate, &GetFigures { seconds, local }).unwrap()
}

#[test]
fn a_quantile_lies_in_the_bucket_that_holds_its_rank() {
    // The first bounds are 0.5, 1 and 2.5 ms; the last is 300 s.
    assert_eq!(latency_quantile_us(&[0, 100], 0.5), Some(750));
    assert_eq!(latency_quantile_us(&[98, 0, 2], 0.99), Some(1_750));
    assert_eq!(latency_quantile_us(&[0; 18], 0.99), None);
    let mut beyond = [0; 18];
    beyond[17] = 1;
    assert_eq!(latency_quantile_us(&beyond, 0.99), Some(300_000_000));
}

#[test]
fn a_gateway_that_has_just_started_shows_each_second_and_counts_only_what_matters() {
    let (server, token) = (upstream(), new_token());
    let servers = json!({ "s": { "url": server.url() } });
    let gate = Gate::start(&config(&servers, &json!({}), &[&token]));
    let empty = figures(&gate, None, false);
    assert_eq!((empty.step_s, empty.points.len()), (1, 60));
    assert_eq!((empty.total.calls, empty.total.p99_us), (0, None));

    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    client.legacy("tools/list", json!({}));
    client.legacy_call("echo", json!({}));
    gate.audit(1, |line| line["tool"] == "echo");
    let one = figures(&gate, None, false);
    assert_eq!((one.step_s, one.total.calls, one.total.errors), (1, 1, 0));
    let busy: Vec<_> = one.points.iter().filter(|point| point.calls > 0).collect();
    assert!(busy.len() == 1 && busy[0].p99_us.is_some(), "{busy:?}");

    let hour = figures(&gate, Some(3_600), false);
    assert_eq!((hour.step_s, hour.total.calls), (60, 1));
    assert!((60..=61).contains(&hour.points.len()));
    assert!(
        hour.points
            .windows(2)
            .all(|two| two[1].unix_s - two[0].unix_s == 60)
    );
    let (seconds, local) = (Some(3_601), false);
    let error = admin(&gate, &GetFigures { seconds, local }).unwrap_err();
    assert!(error.to_string().contains("from 1 to 3600"), "{error}");
}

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
