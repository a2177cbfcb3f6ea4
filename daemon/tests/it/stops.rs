//! `tollgate stop` and `tollgate resume` (docs/src/roles.md#stop).

use daemon_tests_support::{
    calls::{Open, command, config, only},
    operator::done,
    scripted::Scripted,
    setups::stops::{echo, files},
    *,
};
use loadtest_server::{Eras, Outcome};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{
    io::{BufReader, Read as _, Write as _},
    thread,
};

#[track_caller]
fn stop(gate: &Gate, what: &[&str]) -> String {
    done(gate, &[&["stop"], what, &["--reason", "Drill"]].concat())
}

fn is_stopped(reply: &Reply) -> bool {
    reply.text().contains(r#""code":"stopped""#)
}

#[test]
fn a_stop_covers_what_it_names_and_no_more_until_it_is_resumed() {
    let (server, one, other) = (upstream(), new_token(), new_token());
    let gate = Gate::start(&files(&server, &[&one, &other]).replace("g1", "g00"));
    let stopped = || {
        let calls = [
            (&one, "s", "echo"),
            (&one, "s", "list_customers"),
            (&one, "t", "echo"),
            (&other, "s", "echo"),
        ];
        calls.map(|(token, to, tool)| is_stopped(&gate.client(to, token).call(tool, json!({}))))
    };
    for (what, expected) in [
        (&["grant", "g0"][..], [true, true, true, false]),
        (&["tool", "s/e*o"], [true, false, false, true]),
        (&["server", "t"], [false, false, true, false]),
        (&["all"], [true; 4]),
    ] {
        assert!(stop(&gate, what).contains("confirmed by"));
        assert_eq!(stopped(), expected, "{what:?}");
        assert_eq!(
            done(&gate, &["stop", "list", "nobody*"]),
            "nothing matches `nobody*`; the whole list has 1\n"
        );
        for shown in [
            &["stop"][..],
            &["stop", "list"],
            &["stop", "list", "*"],
            &["status"],
        ] {
            let said = done(&gate, shown);
            assert!(
                said.contains(&what.join(" ")) && said.contains("Drill"),
                "{said}"
            );
        }
        done(&gate, &[&["resume"], what].concat());
        assert_eq!(stopped(), [false; 4], "{what:?}");
    }
    assert_eq!(done(&gate, &["stop"]), "nothing is stopped\n");
    let denied = gate.audit(10, |line| line["code"] == "stopped");
    assert_eq!(
        (&denied[0]["decision"], &denied[0]["rule"]),
        (&json!("deny"), &json!("(stop grant g0)"))
    );
}

#[test]
fn a_stop_holds_on_every_way_in_and_in_shadow_mode_and_starts_no_command() {
    let (server, token) = (upstream(), new_token());
    let servers = json!({ "s": { "url": server.url() }, "c": command() });
    let files = config(&servers, &json!({}), &[&token]);
    let files = files.replace(
        r#""default":"allow""#,
        r#""default":"allow","mode":"shadow""#,
    );
    let gate = Gate::start(&files);
    let direct = gate.client("s", &token);
    let merged = Client {
        path: "/mcp".into(),
        ..direct.clone()
    };
    let (mut session, mut batching) = (direct.clone(), direct.clone());
    session.initialize("2025-11-25");
    batching.initialize("2025-03-26");
    let batch = json!([{ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": { "name": "echo" } }]);
    let sse = Client {
        path: "/mcp/s/sse".into(),
        ..direct.clone()
    };
    for what in [&["grant", "g0"][..], &["server", "s"], &["tool", "s/echo"]] {
        stop(&gate, what);
        let mut replies = vec![
            direct.call("echo", json!({})),
            merged.call("s_echo", json!({})),
            session.legacy_call("echo", json!({})),
            batching.post(batch.to_string().as_bytes()),
        ];
        if what[0] != "tool" {
            replies.push(direct.modern("tools/list", json!({})));
            replies.push(direct.clone().initialize("2025-11-25"));
            replies.extend([&session, &sse].map(|client| client.request("GET", &[], b"")));
        }
        if what[0] == "grant" {
            replies.push(gate.client("c", &token).call("echo", json!({})));
            replies.push(merged.modern("tools/list", json!({})));
            assert_eq!(gate.commands().len(), 0);
        }
        for reply in replies {
            assert!(
                is_stopped(&reply) && reply.text().contains("Drill"),
                "{what:?}: {}",
                reply.text()
            );
        }
        assert!(session.legacy("ping", json!({})).message()["result"].is_object());
        done(&gate, &[&["resume"], what].concat());
    }
    assert_eq!(server.recorder().total(), 0);
    assert_eq!(session.legacy_call("echo", json!({})).denial(), None);
    assert_eq!(server.recorder().count("echo"), 1);
}

#[test]
fn a_cut_ends_the_running_calls_that_it_covers_and_cancels_them_at_their_servers() {
    for (eras, in_session) in [
        (Eras::Modern, false),
        (Eras::Modern, true),
        (Eras::Legacy, false),
        (Eras::Legacy, true),
    ] {
        let (server, token) = (only(eras), new_token());
        let gate = Gate::start(&files(&server, &[&token]));
        let call = |tool: &str, arguments: Value| {
            let mut client = gate.client("s", &token);
            let params =
                json!({ "name": tool, "arguments": arguments, "_meta": { "progressToken": tool } });
            if !in_session {
                return client.modern("tools/call", params);
            }
            client.initialize("2025-11-25");
            client.legacy("tools/call", params)
        };
        let count = |outcome| {
            server
                .recorder()
                .calls()
                .iter()
                .filter(|call| call.outcome == outcome)
                .count()
        };
        thread::scope(|scope| {
            let silent = scope.spawn(|| call("slow", json!({ "ms": 60_000 })));
            let streaming = scope.spawn(|| call("progress", json!({ "steps": 600, "ms": 100 })));
            eventually("both run", || count(Outcome::Running) == 2);
            stop(&gate, &["all"]);
            stop(&gate, &["tool", "s/slow", "--cut"]);
            assert!(is_stopped(&silent.join().unwrap()), "{eras:?} {in_session}");
            eventually("the server is told", || count(Outcome::Cancelled) == 1);
            assert!(!streaming.is_finished());
            stop(&gate, &["all", "--cut"]);
            assert_eq!(
                streaming.join().unwrap().denial().as_deref(),
                Some("stopped")
            );
            eventually("the server is told", || count(Outcome::Cancelled) == 2);
        });
        let cut = gate.audit(2, |line| line["code"] == "stopped");
        assert!(
            cut.iter()
                .all(|line| line["decision"] == "error" && line["end"] == "cut"),
            "{cut:?}"
        );
    }
}

#[test]
fn a_cut_ends_calls_to_a_command_and_streams_without_an_end() {
    let token = new_token();
    let gate = Gate::start(&config(&json!({ "s": command() }), &json!({}), &[&token]));
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    let mut call = Open::call(&client, "ask", json!({}));
    call.next();
    let sse = Client {
        path: "/mcp/s/sse".into(),
        session: None,
        ..client.clone()
    };
    let streams = [&client, &sse].map(|client| {
        let mut stream = BufReader::new(open(client.address));
        stream
            .get_mut()
            .write_all(&client.bytes("GET", &[], b""))
            .unwrap();
        assert_eq!(read_head(&mut stream).unwrap().status, 200);
        stream
    });
    stop(&gate, &["server", "s", "--cut"]);
    assert!(call.next().to_string().contains("may have been executed"));
    for mut stream in streams {
        read_until_end(&mut stream);
    }
    gate.audit(2, |line| line["verb"] == "GET" && line["end"] == "complete");
}

#[test]
fn a_cut_ends_a_reply_whose_head_has_come_and_whose_body_has_not() {
    let server = Scripted::start(|_, _, stream| {
        let head = "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 999999";
        let _ = write!(
            stream,
            r#"{head}{}{{"jsonrpc":"2.0","id":1,"result":{{"#,
            "\r\n\r\n"
        );
        let _ = stream.read(&mut [0]);
    });
    let token = new_token();
    let gate = server.gate(&token, &json!({ "version": "1", "default": "allow" }), "");
    let headers = [
        ("MCP-Protocol-Version", "2026-07-28"),
        ("Mcp-Method", "tools/call"),
        ("Mcp-Name", "a"),
    ];
    let body = Client::modern_body("tools/call", json!({ "name": "a" })).to_string();
    let mut call = Open::new(&gate.client("s", &token), "POST", &headers, &body);
    call.begin();
    stop(&gate, &["all", "--cut"]);
    assert_eq!(
        gate.audit(1, |line| line["code"] == "stopped")[0]["end"],
        "cut"
    );
}

#[test]
fn a_stop_for_a_time_tells_agents_how_long_and_ends_by_itself() {
    let _simulation = Simulation::start();
    let (server, token) = (upstream(), new_token());
    let gate = Gate::start(&files(&server, &[&token]));
    stop(&gate, &["all", "--for", "1h"]);
    let reply = gate.client("s", &token).call("echo", json!({})).message();
    let wait_ms = reply["result"]["_meta"]["dev.tollgate/denial"]["retryAfterMs"].as_u64();
    assert!(
        (3_500_000..=3_600_000).contains(&wait_ms.unwrap()),
        "{reply}"
    );
    stop(&gate, &["all", "--for", "10s"]);
    eventually("it has ended", || echo(&gate, &token).is_none());
    assert_eq!(done(&gate, &["stop"]), "nothing is stopped\n");
    eventually("its copy is gone", || {
        !gate.state().join("stops.json").exists()
    });
}

#[test]
fn a_stop_holds_with_broken_files_after_pruning_and_after_a_restart() {
    let (server, token) = (upstream(), new_token());
    let gate = Gate::start(&files(&server, &[&token]));
    gate.rewrite("servers: [");
    gate.signal(Signal::HUP);
    eventually("it is rejected", || gate.log().contains("reload rejected"));
    stop(&gate, &["grant", "g0"]);
    assert_eq!(echo(&gate, &token).as_deref(), Some("stopped"));
    gate.rewrite(&files(&server, &[&token]));
    let folder = gate.path("folder");
    std::fs::create_dir_all(folder.join("policies")).unwrap();
    std::fs::write(
        folder.join("policies/q.yaml"),
        "version: '1'\ndefault: deny\n",
    )
    .unwrap();
    done(&gate, &["apply", folder.to_str().unwrap(), "--prune"]);
    let gate = gate.restart(Signal::KILL);
    assert_eq!(echo(&gate, &token).as_deref(), Some("stopped"));
}

#[test]
fn a_mistake_stops_nothing_and_says_what_may_be_meant() {
    let (server, token) = (upstream(), new_token());
    let gate = Gate::start(&files(&server, &[&token]).replace("g0", "support"));
    assert!(stop(&gate, &["tool", "t/ehco"]).contains("was not checked"));
    done(&gate, &["resume", "tool", "t/ehco"]);
    done(&gate, &["server", "test", "t"]);
    gate.client("s", &token).modern("tools/list", json!({}));
    for (what, why) in [
        (&["tool", "t/ehco"][..], "did you mean `echo`"),
        (&["tool", "s/s_list_customers"], "`s/list_customers`"),
        (&["tool", "s/s_ec*"], "`s/echo`"),
        (&["grant", "support/*"][..], "covers all its people"),
        (&["grant", "suport"][..], "did you mean `support`"),
        (&["grant", "sup*"], "by its id"),
        (&["server", "s*"], "only tools"),
        (&["server", "billing"], "there is no server `billing`"),
        (&["tool", "echo"], "SERVER/TOOL"),
        (&["tool", "billing/echo"], "there is no server `billing`"),
        (
            &["tool", "s/list_customer"],
            "did you mean `list_customers`",
        ),
        (&["all", "--for", "0s"], "from 1 second"),
    ] {
        let output = ask(&gate, &[&["stop"], what, &["--reason", "Drill"]].concat());
        assert!(
            !output.status.success() && told(&output).contains(why),
            "{}",
            told(&output)
        );
    }
    assert!(told(&ask(&gate, &["stop", "all", "--reason", " "])).contains("needs a reason"));
    assert!(told(&ask(&gate, &["resume", "all"])).contains("there is no stop of `all`"));
    assert_eq!(done(&gate, &["stop"]), "nothing is stopped\n");
}
