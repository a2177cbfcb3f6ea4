//! Twenty people spend one budget at two servers, on three voters and a lease client.

use super::{
    fleet::{Fleet, Told},
    net::Net,
    record,
    storms::pause,
};
use daemon_tests_support::{Client, issuer::Issuer, read_reply, within};
use serde_json::{Value, json};
use std::{
    fs,
    io::{BufReader, Write as _},
    net::{SocketAddr, TcpStream},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::Duration,
};

const PEOPLE: usize = 20;
/// Servers, each with a tool and its price in cents.
const PRICES: [(&str, &str, u64); 3] = [
    ("s", "echo", 4),
    ("s", "list_customers", 25),
    ("t", "delete_account", 110),
];

fn call(node: SocketAddr, token: &str, (server, tool, _): (&str, &str, u64)) -> Option<()> {
    let client = Client {
        address: node,
        path: format!("/mcp/{server}"),
        token: token.into(),
        session: None,
    };
    let body = Client::modern_body("tools/call", json!({ "name": tool, "arguments": {} }));
    let headers = [
        ("MCP-Protocol-Version", "2026-07-28"),
        ("Mcp-Method", "tools/call"),
        ("Mcp-Name", tool),
    ];
    let mut stream = TcpStream::connect_timeout(&node, Duration::from_secs(1)).ok()?;
    stream
        .set_read_timeout(Some(Duration::from_secs(10)))
        .ok()?;
    stream
        .write_all(&client.bytes("POST", &headers, body.to_string().as_bytes()))
        .ok()?;
    read_reply(&mut BufReader::new(stream)).map(drop)
}

/// Has everybody call during `storm` and until the budget denies the cheapest tool on every node.
/// Returns the cents of the calls that the server has executed.
fn spent_of(max: u64, storm: impl FnOnce(&Net, &mut Fleet)) -> u64 {
    let net = Net::new(4);
    let upstream = record(&net);
    let issuer = Issuer::start();
    let told = Told {
        upstream: upstream.url(),
        policies: vec![("p".into(), json!({ "version": "1", "default": "allow" }))],
        grants: Vec::new(),
    };
    let mut fleet = Fleet::form(&net, &told, 3, 1);
    for node in &fleet.nodes {
        let keys = node.dir().join("keys.json");
        fs::write(&keys, json!({ "keys": [issuer.key.jwk()] }).to_string()).unwrap();
        let file = node.dir().join("tollgate.yaml");
        let mut config: Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
        config["auth"] = json!({ "issuer": issuer.url, "audience": "gate", "jwks": keys, "url": "https://gate.example.com" });
        for (server, tool, cents) in PRICES {
            config["servers"][server]["url"] = upstream.url().into();
            config["servers"][server]["prices"][tool] = json!(cents as f64 / 100.0);
        }
        let budget = json!({ "max": max, "per_person": max, "window": "366d" });
        config["grants"] = json!([{ "id": "team", "who": "everyone", "servers": { "s": "p", "t": "p" }, "budget": budget }]);
        fs::write(&file, config.to_string()).unwrap();
        node.tollgate(&["reload"]);
    }
    let nodes = fleet.addresses();
    let executed = || {
        PRICES
            .iter()
            .map(|(_, tool, cents)| upstream.recorder().count(tool) as u64 * cents)
            .sum::<u64>()
    };
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        for person in 0..PEOPLE {
            let token = issuer.token(json!({ "sub": format!("p{person}") }));
            let (net, nodes, is_over) = (&net, &nodes, &is_over);
            scope.spawn(move || {
                net.enter_hub();
                // The bound on turns ends the threads if the test's own one fails.
                for turn in (person..3_000).take_while(|_| !is_over.load(Relaxed)) {
                    call(
                        nodes[turn % nodes.len()],
                        &token,
                        PRICES[turn % PRICES.len()],
                    );
                    pause(100);
                }
            });
        }
        storm(&net, &mut fleet);
        net.heal();
        within(Duration::from_secs(150), "nothing more is executed", || {
            let before = executed();
            pause(6_000);
            before > 0 && executed() == before
        });
        is_over.store(true, Relaxed);
    });
    executed()
}

#[test]
fn a_healthy_cluster_spends_a_budget_until_no_priced_call_fits() {
    let spent = spent_of(100, |_, _| {});
    assert!((10_000 - 3..=10_000).contains(&spent), "{spent}");
}

#[test]
fn kills_and_partitions_execute_nothing_beyond_a_budget() {
    let spent = spent_of(1_500, |net, fleet| {
        pause(2_000);
        for node in [fleet.leader(), 3] {
            fleet.nodes[node].kill();
            pause(1_500);
            fleet.nodes[node].start();
            pause(1_500);
            let leader = fleet.leader();
            let others: Vec<_> = (0..4).filter(|own| *own != leader).collect();
            net.part(&[leader], &others);
            pause(4_000);
            net.heal();
        }
    });
    assert!((75_000..=150_000).contains(&spent), "{spent}");
}
