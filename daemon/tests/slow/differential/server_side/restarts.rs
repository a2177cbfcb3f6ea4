//! An agent that lists before each turn, while nodes and servers restart between its turns.
//!
//! Directly, an agent either keeps its session or sees it fail. So through the gateway its calls
//! must be numbered on by one session, or it must be told exactly once that a new one has begun.
//! No list may fail, also on nodes that have just started.

use super::{
    Case, Visit, configuration,
    habits::{Habit, HabitualServer},
};
use crate::differential::{seeds, ways::Way};
use daemon_tests_support::{
    nodes::{Node, RESTARTED},
    *,
};
use rustix::process::Signal;
use serde_json::Value;
use std::net::SocketAddr;

const SEEDS: u64 = 12;

#[derive(Clone, Copy, Debug)]
enum Disturbance {
    Nothing,
    NodesRestart,
    ServersForget,
}

fn generate(seed: u64) -> Case {
    let is_command = seed.is_multiple_of(3);
    let habit = [Habit::DescribesItself, Habit::SaysGone][(seed / 2 % 2) as usize];
    Case {
        seed,
        is_command,
        knows_modern: seed % 2 == 1,
        needs_session: false,
        habits: if is_command { Vec::new() } else { vec![habit] },
    }
}

fn addresses(nodes: &[Node]) -> Vec<SocketAddr> {
    nodes.iter().map(|node| node.gate().address).collect()
}

fn restart_in_turn(nodes: &mut [Node]) {
    for node in nodes.iter_mut() {
        node.gate = node.gate.take().map(|gate| gate.restart(Signal::TERM));
        let address = node.gate().address;
        eventually("the node is ready", || {
            let request = format!("GET /readyz HTTP/1.1\r\nHost: {address}\r\n\r\n");
            send(address, request).status == 200
        });
    }
}

/// The first thing that an agent was told and should not have been.
fn first_fault(told: &[Value]) -> Option<String> {
    let mut expected = 1;
    for (at, reply) in told.iter().enumerate().filter(|(_, own)| !own.is_array()) {
        let text = reply.as_str().unwrap_or_default();
        if text == format!("call {expected}") {
            expected += 1;
        } else if text.starts_with(RESTARTED) && expected > 1 {
            expected = 1;
        } else {
            return Some(format!("reply {at} is {reply} in place of call {expected}"));
        }
    }
    None
}

#[test]
fn an_agent_that_lists_before_each_turn_is_told_of_each_loss_once() {
    let cases: Vec<_> = seeds(SEEDS).map(generate).collect();
    let visits = cases.iter().flat_map(|case| {
        [Way::OwnPath, Way::Merged].map(|way| Visit {
            case,
            way,
            server: HabitualServer::start(&case.habits, case.is_command),
            token: new_token(),
        })
    });
    let visits: Vec<_> = visits.collect();
    let mut nodes = nodes::voter_and_two_clients(&configuration(&visits));
    let connect = |visit: &Visit<'_>| visit.connect(&addresses(&nodes));
    let mut agents: Vec<_> = visits.iter().map(connect).collect();
    for disturbance in [
        Disturbance::Nothing,
        Disturbance::NodesRestart,
        Disturbance::ServersForget,
        Disturbance::NodesRestart,
    ] {
        if let Disturbance::NodesRestart = disturbance {
            restart_in_turn(&mut nodes);
        }
        for (visit, agent) in visits.iter().zip(&mut agents) {
            agent.nodes = addresses(&nodes);
            match disturbance {
                Disturbance::NodesRestart if visit.case.seed % 4 == 1 => agent.listen(),
                Disturbance::ServersForget if !visit.case.is_command => {
                    visit.server.forget_sessions();
                }
                _ => {}
            }
            for _ in 0..2 {
                agent.list();
                agent.call(false);
            }
        }
    }
    let faults = visits.iter().zip(&agents).filter_map(|(visit, agent)| {
        let fault = first_fault(&agent.told)?;
        Some(format!("{:?}, {:?}: {fault}", visit.way, visit.case))
    });
    let faults: Vec<_> = faults.collect();
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}
