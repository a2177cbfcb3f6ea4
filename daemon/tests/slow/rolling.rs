//! What a healthy cluster delivers of a rolling limit.

use daemon_tests_support::{calls::config, nodes::voter_and_two_clients, *};
use serde_json::json;
use std::time::Duration;

const MAX: usize = 30;
const WINDOWS: usize = 10;

#[test]
fn a_caller_that_never_stops_gets_93_percent_through_any_one_node() {
    let _simulation = Simulation::start();
    let server = upstream();
    let tokens = [new_token(), new_token(), new_token()];
    let limit = json!({ "counter": "c", "window": "minute", "max": MAX, "rolling": true });
    let nodes = voter_and_two_clients(&config(
        &json!({ "s": { "url": server.url() } }),
        &json!({ "echo": { "limits": [limit] } }),
        &tokens.each_ref(),
    ));
    let clients = [0, 1, 2].map(|at| nodes[at].gate().client("s", &tokens[at]));
    let mut admitted = [0; 3];
    let began = clock::instant();
    while clock::since(began).as_secs() < 60 * WINDOWS as u64 {
        for (client, count) in clients.iter().zip(&mut admitted) {
            while client.call("echo", json!({})).denial().is_none() {
                *count += 1;
            }
        }
        pause(Duration::from_secs(1));
    }
    let whole = MAX * WINDOWS;
    let is_nearly_all = |count| (whole * 93 / 100..=whole).contains(count);
    assert!(admitted.iter().all(is_nearly_all), "{admitted:?}");
}

#[test]
fn a_fixed_limit_of_the_same_length_takes_nothing_from_a_rolling_one() {
    let _simulation = Simulation::start();
    let server = upstream();
    let token = new_token();
    let limits = |is_rolling: bool| {
        let limit =
            json!({ "counter": "c", "window": "minute", "max": MAX, "rolling": is_rolling });
        json!({ "limits": [limit] })
    };
    let nodes = voter_and_two_clients(&config(
        &json!({ "s": { "url": server.url() } }),
        &json!({ "slow": limits(false), "echo": limits(true) }),
        &[&token],
    ));
    let clients = [0, 1, 2].map(|at| nodes[at].gate().client("s", &token));
    for _ in 0..8 {
        for client in &clients {
            assert!(client.call("slow", json!({ "ms": 0 })).denial().is_none());
        }
        pause(Duration::from_secs(20));
    }
    let is_admitted = |_: &usize| clients[0].call("echo", json!({})).denial().is_none();
    assert_eq!((0..2 * MAX).take_while(is_admitted).count(), MAX);
}
