//! Room for a team: the defaults, who makes room for whom, and how a refusal is told (docs/src/protocol.md#bounds-on-sessions).

use daemon_tests_support::{
    calls::{config, listening, process},
    setups::room::{
        bounds_reached, commands, gate, list, rest, session, session_with_roots, status, together,
    },
    *,
};
use serde_json::{Value, json};

#[test]
fn a_grants_listener_takes_no_process_from_its_own_session() {
    let _simulation = Simulation::beside_processes();
    let (servers, _dir) = commands(1);
    let (gate, tokens) = gate(&servers, 1, "sessions_grant: 1");
    let caller = session(&gate, "s0", &tokens[0]);
    let pid = process(&caller, "who", json!({}));
    let _stream = skipping(|| listening(&session(&gate, "", &tokens[0])));
    pause(daemon_base::bounds::Bounds::default().session_wait);
    gate.audit(1, |line| {
        line["method"] == "subscriptions/listen" && line["status"] == 429
    });
    assert_eq!(
        gate.log().matches("a stream gets no notifications").count(),
        1
    );
    assert_eq!(process(&caller, "who", json!({})), pid);
}

#[test]
fn the_log_and_the_status_name_the_key_of_each_bound_that_refuses() {
    let (mut servers, _dir) = commands(2);
    servers["s1"]["processes_max"] = 2.into();
    let upstream = upstream();
    servers["h"] = json!({ "url": upstream.url() });
    let bounds = "processes_server: 1, session_wait: 0s, streams_grant: 3, body_bytes: 4KiB, reply_bytes: 1KiB, depth: 8, \
                  keys_object: 16, headers: 16, failed_tokens_minute: 1";
    let (gate, tokens) = gate(&servers, 1, bounds);
    let begin = |server| {
        gate.client(server, &tokens[0])
            .initialize("2025-11-25")
            .text()
    };
    let _streams = ["s0", "s1", "s1"].map(|server| {
        let client = session(&gate, server, &tokens[0]);
        process(&client, "who", json!({}));
        listening(&client)
    });
    assert!(begin("s0").contains("(bounds.processes_server)"));
    assert!(begin("s1").contains("(processes_max)"));
    assert_eq!(
        session(&gate, "", &tokens[0])
            .request("GET", &[], b"")
            .status,
        429
    );
    let client = gate.client("h", &tokens[0]);
    client.call("echo", json!({ "text": "x".repeat(5_000) }));
    client.call("echo", json!({ "deep": [[[[[[[[[]]]]]]]]] }));
    client.call("echo", (0..17).map(|n| (n.to_string(), n)).collect());
    client.request("POST", &[("X-More", "1"); 17], b"{}");
    // The policy hides a tool, so the list is held whole.
    list(&session(&gate, "h", &tokens[0]));
    for _ in 0..3 {
        gate.client("h", &new_token()).call("echo", json!({}));
    }
    let keys = [
        "bounds.body_bytes",
        "bounds.reply_bytes",
        "bounds.header_bytes or bounds.headers",
        "bounds.depth",
        "bounds.keys_object or bounds.keys_body",
        "bounds.streams_grant",
        "bounds.processes_server",
        "servers.s1.processes_max",
        "bounds.failed_tokens_minute",
    ];
    let reached = bounds_reached(&gate);
    assert_eq!(
        Vec::from_iter(reached.iter().map(|bound| &bound["key"])),
        keys
    );
    let shown = status(&gate, &[]);
    for key in keys {
        assert!(shown.contains(&format!("bound     {key} (")), "{shown}");
        let names_it = |line: &str| line.contains("refused by the bound on") && line.contains(key);
        eventually(key, || gate.log().lines().any(names_it));
    }
}

#[test]
fn room_for_more_sessions_does_not_loosen_a_limit_for_sessions() {
    for (bounds, admitted) in [("", 8), ("sessions_grant: 100, session_limit_factor: 3", 3)] {
        let (upstream, token) = (upstream(), new_token());
        let limits = json!({ "echo": { "limits": [{ "counter": "c", "window": "day", "max": 1, "scope": "session" }] } });
        let config = config(
            &json!({ "s": { "url": upstream.url() } }),
            &limits,
            &[&token],
        );
        let gate = Gate::start(&format!("{config}bounds: {{ {bounds} }}\n"));
        for _ in 0..10 {
            session(&gate, "s", &token).legacy_call("echo", json!({}));
        }
        assert_eq!(upstream.recorder().count("echo"), admitted);
    }
}

#[test]
fn check_looks_for_a_command_in_the_path_that_it_will_get_and_warns_of_names_that_begin_with_a_digit()
 {
    let (_, dir) = commands(0);
    let check = |servers: Value| {
        let file = dir.path().join("tollgate.yaml");
        std::fs::write(&file, format!("servers: {servers}")).unwrap();
        let checked = tollgate(&["check", file.to_str().unwrap()]);
        assert!(checked.status.success(), "{checked:?}");
        String::from_utf8([checked.stdout, checked.stderr].concat()).unwrap()
    };
    let command =
        |name| json!({ "command": name, "same_user": true, "env": { "PATH": dir.path() } });
    let said = check(json!({ "s": command("server.sh"), "21st": command("sh") }));
    assert!(
        said.contains("`sh` is not in PATH") && !said.contains("`server.sh` is not"),
        "{said}"
    );
    assert_eq!(said.matches("begins with a digit").count(), 1, "{said}");
    let said = check(json!({ "21st": { "url": "http://127.0.0.1:9/mcp", "prefix": "magic" } }));
    assert!(!said.contains("digit"), "{said}");
}

#[test]
fn a_call_does_not_wait_behind_a_list_for_which_nothing_makes_room() {
    let _simulation = Simulation::beside_processes();
    let (servers, _dir) = commands(1);
    let (gate, tokens) = gate(
        &servers,
        1,
        "sessions_grant: 1, session_wait: 1m, list_wait: 100ms",
    );
    let first = process(&session(&gate, "s0", &tokens[0]), "who", json!({}));
    let second = session(&gate, "", &tokens[0]);
    // The request for the list goes on waiting after this reply.
    assert!(!list(&second).contains("s0_who"));
    rest();
    assert_ne!(process(&second, "s0_who", json!({})), first);
}

#[test]
fn a_sessions_own_process_makes_room_while_it_has_only_listed_and_listened() {
    let (mut servers, _dir) = commands(1);
    servers["s0"]["roots"] = "client".into();
    together([("", "s0_who"), ("s0", "who")], |(endpoint, tool)| {
        let _simulation = Simulation::beside_processes();
        let (gate, tokens) = gate(&servers, 2, "processes_server: 1");
        let idler = session_with_roots(&gate, endpoint, &tokens[0]);
        let _stream = listening(&idler);
        assert!(list(&idler).contains(tool));
        rest();
        let caller = session_with_roots(&gate, endpoint, &tokens[1]);
        let pid = process(&caller, tool, json!({}));
        let _next_stream = listening(&idler);
        assert_eq!(process(&caller, tool, json!({})), pid);
        caller.request("DELETE", &[], b"");
        assert_ne!(process(&idler, tool, json!({})), pid);
    });
}

#[test]
fn a_session_that_waits_for_updates_of_a_resource_keeps_its_process() {
    let (servers, _dir) = commands(1);
    let (gate, tokens) = gate(&servers, 2, "processes_server: 1, session_wait: 0s");
    let subscriber = session(&gate, "s0", &tokens[0]);
    let _stream = listening(&subscriber);
    subscriber.legacy("resources/subscribe", json!({ "uri": "file:///a" }));
    assert_eq!(
        gate.client("s0", &tokens[1])
            .initialize("2025-11-25")
            .status,
        503
    );
}
