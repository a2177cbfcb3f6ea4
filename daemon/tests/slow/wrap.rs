//! `wrap` with a stuck server, a slow reader, and lines beyond its bound.

use daemon_tests_support::{
    piped::Piped,
    setups::{
        room::together,
        wrap::{Home, STUCK, demo, running_processes},
    },
    *,
};
use serde_json::json;
use std::{fs, process::Stdio, time::Duration};

#[test]
fn a_stuck_server_ends_when_only_the_launcher_of_wrap_is_killed() {
    let home = Home::with(&json!({}));
    let mut launcher = program("sh");
    launcher
        .args([
            "-c",
            "\"$@\"; exit",
            "sh",
            tollgate_binary(),
            "wrap",
            "--state",
            ".",
        ])
        .args(["-c", "policy.json", "--", "sh", "-c", STUCK])
        .current_dir(&home.0);
    let launcher = Piped::start(&mut launcher);
    let pids = running_processes(&launcher);
    drop(launcher);
    eventually("both have ended", || !pids.iter().any(|&pid| runs(pid)));
}

#[test]
fn a_request_that_is_too_long_gets_an_error_wherever_its_id_is() {
    let home = Home::with(&json!({ "echo": {} }));
    let mut wrap = home.wrap(&demo()).initialized();
    let text = "a".repeat(65 << 20);
    let call =
        format!(r#""method":"tools/call","params":{{"id":8,"text":"{text}","a":{{"id":9}}}}"#);
    for (line, id) in [
        (format!(r#"{{"jsonrpc":"2.0","id":1,{call}}}"#), json!(1)),
        (
            format!(r#"{{{call},"id":"b","jsonrpc":"2.0"}}"#),
            json!("b"),
        ),
    ] {
        wrap.send(line);
        let reply = wrap.receive();
        assert!(
            reply["id"] == id && reply["error"]["code"] == -32600,
            "{reply}"
        );
    }
    assert!(wrap.echo()["result"].is_object());
}

#[test]
fn a_reader_that_pauses_after_the_end_of_the_input_gets_every_result() {
    let server = upstream();
    let home = Home::with(&json!({ "echo": {} }));
    let url = server.url();
    // The command has written all of its ten replies when it ends.
    together(
        [(&["--upstream", &url][..], 50), (&demo()[..], 10)],
        |(server, calls)| {
            let params = json!({ "name": "echo", "arguments": { "text": "a".repeat(10_000) } });
            let mut call = Client::modern_body("tools/call", params);
            let lines = (0..calls).map(|id| {
                call["id"] = json!(id);
                call.to_string() + "\n"
            });
            let input = home.path(&format!("input-{calls}"));
            fs::write(&input, lines.collect::<String>()).unwrap();
            let mut command = home.command(&["wrap", "-c", "policy.json"]);
            command.args(server).stdin(fs::File::open(input).unwrap());
            let wrap = command.stdout(Stdio::piped()).spawn().unwrap();
            pause(Duration::from_secs(14));
            let output = wrap.wait_with_output().unwrap();
            assert_eq!(told(&output).matches(r#""result":"#).count(), calls);
            assert!(output.status.success());
        },
    );
}

/// The kernel times a connection's silence, so no clock can be advanced here.
#[cfg(target_os = "linux")]
#[test]
fn a_call_outlasts_a_network_that_is_away_for_longer_than_a_replica_may_be() {
    use daemon_tests_support::legacy_server::{Server, ordinary};
    use socket2::{SockFilter, SockRef};
    use std::{net::TcpStream, sync::Mutex};

    /// The filter `ret #0` drops each packet before TCP could acknowledge it.
    const DROP_ALL: SockFilter = SockFilter::new(6, 0, 0, 0);
    static CONNECTIONS: Mutex<Vec<TcpStream>> = Mutex::new(Vec::new());
    let note = |tcp: TcpStream| {
        CONNECTIONS.lock().unwrap().push(tcp.try_clone().unwrap());
        tcp
    };
    let (returned, is_back) = std::sync::mpsc::channel();
    let server = Server::start_on(note, move |request| {
        if request.message["method"] == "tools/call" {
            let connections = CONNECTIONS.lock().unwrap();
            let sockets = || connections.iter().map(SockRef::from);
            sockets().for_each(|socket| socket.attach_filter(&[DROP_ALL]).unwrap());
            std::thread::sleep(Duration::from_secs(25));
            sockets().for_each(|socket| socket.detach_filter().unwrap());
            returned.send(()).unwrap();
        }
        ordinary(request)
    });
    let home = Home::with(&json!({ "echo": {} }));
    let mut wrap = home.wrap(&["--upstream", &server.url()]).initialized();
    let params = json!({ "name": "echo" });
    wrap.send(json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params }));
    is_back
        .recv_timeout(Duration::from_secs(25) + PATIENCE)
        .unwrap();
    let reply = wrap.receive();
    assert_eq!(reply["result"]["content"][0]["text"], "done", "{reply}");
    assert!(wrap.request("ping", &json!({}))["result"].is_object());
}
