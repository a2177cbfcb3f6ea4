//! A rolling limit on real processes that are killed and suspended.

use daemon::clock;
use rustix::process::Signal;
use serde_json::json;
use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};
use support::{calls::config, nodes::four, *};

const MAX: usize = 24;
const SPAN: Duration = Duration::from_secs(2);

#[test]
fn no_span_has_more_than_the_maximum_while_nodes_fail() {
    let (server, token) = (upstream(), new_token());
    let limit = json!({ "counter": "c", "window": "2s", "max": MAX, "rolling": true });
    let tools = json!({ "echo": { "limits": [limit] } });
    let mut nodes = four(&config(
        &json!({ "s": { "url": server.url() } }),
        &tools,
        &[&token],
    ));
    let clients = [2, 3].map(|at| nodes[at].gate().client("s", &token));
    // When each admitted call was sent and answered.
    let (admitted, is_over) = (Mutex::new(Vec::new()), AtomicBool::new(false));
    let call = |client: &Client| {
        let sent = clock::instant();
        if client.call("echo", json!({})).denial().is_none() {
            admitted.lock().unwrap().push((sent, clock::instant()));
        }
    };
    let goes_on = |by: &Client| {
        let before = admitted.lock().unwrap().len();
        eventually("two more spans are used", || {
            call(by);
            admitted.lock().unwrap().len() >= before + 2 * MAX
        });
    };
    std::thread::scope(|threads| {
        for client in &clients {
            threads.spawn(|| {
                let until = clock::instant() + Duration::from_secs(120);
                while !is_over.load(Relaxed) && clock::instant() < until {
                    call(client);
                    pause(Duration::from_millis(10));
                }
            });
        }
        goes_on(&nodes[0].gate().client("s", &token));
        nodes[0].kill();
        goes_on(&nodes[1].gate().client("s", &token));
        nodes[0].start();
        goes_on(&nodes[1].gate().client("s", &token));
        nodes[1].gate().signal(Signal::STOP);
        goes_on(&clients[0]);
        nodes[1].gate().signal(Signal::CONT);
        goes_on(&nodes[1].gate().client("s", &token));
        is_over.store(true, Relaxed);
    });
    let admitted = admitted.into_inner().unwrap();
    assert_eq!(server.recorder().count("echo"), admitted.len());
    let within = |from: &Instant| {
        let calls = admitted.iter();
        calls
            .filter(|(sent, answered)| sent >= from && *answered < *from + SPAN)
            .count()
    };
    let fullest = admitted.iter().map(|(sent, _)| within(sent)).max();
    assert!(fullest <= Some(MAX), "{fullest:?}");
}
