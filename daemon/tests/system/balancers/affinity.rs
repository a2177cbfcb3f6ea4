//! Where the shipped balancers send an agent when their lines for affinity are enabled.

use super::{connect_from, open_balancers};
use daemon_tests_support::{setups::shipped_cluster::World, *};
use rustix::process::Signal;
use serde_json::json;
use std::{
    collections::BTreeSet,
    fs,
    io::Write as _,
    net::{SocketAddr, TcpStream},
};

/// With this many agents, the chance that a fair hash leaves one of three nodes out is 1 in 10^10.
const AGENTS: u8 = 60;

/// Does to the world's copies of both files what the manual says, and checks that it shows each line.
pub fn enable_affinity(world: &World) {
    let manual = include_str!("../../../../docs/src/operating.md");
    for file in ["haproxy.cfg", "nginx.conf"] {
        let path = world.path(&format!("config/cluster/{file}"));
        let shipped = fs::read_to_string(&path).unwrap();
        let mut enabled = shipped.clone();
        let comments = shipped
            .lines()
            .filter_map(|line| line.trim().strip_prefix('#'));
        for line in comments.filter(|text| !text.starts_with(' ')) {
            assert!(manual.contains(line), "the manual lacks `{line}`");
            enabled = enabled.replace(&format!("#{line}"), line);
        }
        assert_ne!(enabled, shipped);
        fs::write(path, enabled).unwrap();
    }
}

/// A gateway that denies every call in the name of its node. It takes each of these tokens.
fn start_node(world: &World, node: u16, tokens: &[Token]) -> Gate {
    let rule = json!({ "conditions": [], "on_deny": format!("Node {node}") });
    let tools = json!({ "echo": { "deny_if": [rule] } });
    let servers = json!({ "s": { "url": world.upstream.url() } });
    let tokens: Vec<&Token> = tokens.iter().collect();
    let config = calls::config(&servers, &tools, &tokens);
    let address = world.address(7411 + node);
    Gate::start(&format!("listeners:\n- address: {address}\n{config}"))
}

/// The node that answers this token from the loopback address that ends in this number.
fn node_of(balancer: SocketAddr, token: &Token, source: u8) -> u16 {
    let client = Client {
        address: balancer,
        path: "/mcp/s".into(),
        token: token.text.clone(),
        session: None,
    };
    let params = json!({ "name": "echo" });
    let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params });
    let request = client.bytes("POST", &[], call.to_string().as_bytes());
    let mut connection = connect_from(source, balancer);
    connection.get_mut().write_all(&request).unwrap();
    let reply = read_reply(&mut connection).unwrap().text();
    let node = (0..3).find(|node| reply.contains(&format!("Node {node}")));
    node.unwrap_or_else(|| panic!("no node has answered: {reply}"))
}

#[test]
fn an_agent_keeps_its_node_unless_that_one_is_away() {
    let mut world = World::new();
    enable_affinity(&world);
    let tokens: Vec<Token> = (0..AGENTS).map(|_| new_token()).collect();
    let mut nodes: Vec<Gate> = (0..3)
        .map(|node| start_node(&world, node, &tokens))
        .collect();
    let balancers = open_balancers(&mut world);
    // Many tokens from one address, and then one token from many addresses.
    let places = |balancer| -> Vec<u16> {
        let by_token = tokens.iter().map(|token| node_of(balancer, token, 1));
        let by_address = (1..=AGENTS).map(|source| node_of(balancer, &tokens[0], source));
        by_token.chain(by_address).collect()
    };
    let homes = balancers.map(|(name, balancer)| {
        eventually("it listens", || TcpStream::connect(balancer).is_ok());
        let homes = places(balancer);
        for group in homes.chunks(AGENTS.into()) {
            let used: BTreeSet<_> = group.iter().collect();
            assert_eq!(used.len(), 3, "{name} does not spread: {group:?}");
        }
        // Round robin would repeat itself after a multiple of three calls.
        node_of(balancer, &tokens[0], 1);
        assert_eq!(places(balancer), homes, "{name}");
        homes
    });

    nodes[2].signal(Signal::KILL);
    nodes[2].wait();
    for ((name, balancer), homes) in balancers.iter().zip(&homes) {
        for (place, home) in places(*balancer).iter().zip(homes) {
            assert_eq!(place != home, *home == 2, "{name}: from {home} to {place}");
        }
    }

    nodes[2] = start_node(&world, 2, &tokens);
    for ((name, balancer), homes) in balancers.iter().zip(&homes) {
        let moved = homes.iter().position(|home| *home == 2).unwrap();
        eventually(&format!("{name} uses the node again"), || {
            node_of(*balancer, &tokens[moved], 1) == 2
        });
        assert_eq!(places(*balancer), *homes, "{name}");
    }
}
