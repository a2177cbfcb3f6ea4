//! Spans arrive at a real receiver.

use crate::installed;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use daemon_tests_support::{
    PATIENCE, eventually, free_port, new_token,
    setups::spans::{PARENT, TRACE, allow_all, call, hex, mirror, traceparent},
};
use serde_json::Value;
use std::{net::TcpStream, process::Stdio};

#[test]
fn a_span_arrives_at_a_real_receiver_as_the_child_of_the_clients() {
    let program = installed::oteltap();
    let (server, token, port) = (mirror(), new_token(), free_port());
    let receiver = daemon_tests_support::program(program)
        .args(["--port", &port.to_string(), "--await-span", "tools/call .*"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (has_come, printed, said) = std::thread::scope(|scope| {
        let ended = scope.spawn(|| installed::output(receiver, 2 * PATIENCE));
        eventually("it listens", || {
            TcpStream::connect(("127.0.0.1", port)).is_ok()
        });
        let section = format!("telemetry: {{ otlp: 'http://127.0.0.1:{port}', sample: 0 }}\n");
        let gate = server.gate(&token, &allow_all(), &section);
        call(&gate.client("s", &token), Some(&traceparent("01")), None);
        ended.join().unwrap()
    });
    assert!(has_come, "{printed}\n{said}");
    let matched = printed.split_once("Received a match:").unwrap().1;
    // Another thread of the receiver prints every span in a form of its own, before the match or after it.
    let span = matched
        .match_indices('{')
        .filter_map(|(at, _)| {
            serde_json::Deserializer::from_str(&matched[at..])
                .into_iter::<Value>()
                .next()?
                .ok()
        })
        .find(|span| span["kind"].is_string() && span["traceId"] != TRACE)
        .unwrap_or_else(|| panic!("{printed}"));
    let id = |key: &str| hex(&STANDARD.decode(span[key].as_str().unwrap()).unwrap());
    assert_eq!([id("traceId"), id("parentSpanId")], [TRACE, PARENT]);
    assert!(span["name"] == "tools/call echo" && span["kind"] == "SPAN_KIND_SERVER");
}
