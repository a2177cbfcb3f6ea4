//! What operators and clients see of a call's end, in cases that the generated test does not make.

use daemon_tests_support::{
    approver::Approver,
    calls::{EVENTS, config},
    operator::done,
    played::{Played, played},
    setups::{files::create, wrap::Home},
    *,
};
use proto::mcp;
use serde_json::{Value, json};
use std::{
    io::{Read, Write},
    net::TcpStream,
    sync::{Arc, Mutex, mpsc},
};

/// A server whose tasks are named after their tools, and the tasks that it has cancelled.
///
/// `slow` and `stubborn` work on, `done` is completed, and the others have failed when they are
/// asked for. It declines to cancel `stubborn` and `over`.
fn server_with_tasks() -> (Played, Arc<Mutex<Vec<Value>>>) {
    let cancelled = Arc::<Mutex<Vec<Value>>>::default();
    let noted = cancelled.clone();
    let server = played(false, move |asked| {
        let task = asked.params["taskId"].clone();
        match asked.method {
            "tools/call" => asked
                .result(json!({ "task": { "taskId": asked.params["name"], "status": "working" } })),
            "tasks/get" if task == "slow" || task == "stubborn" => {
                asked.result(json!({ "taskId": task, "status": "working" }));
            }
            "tasks/get" if task == "done" => {
                asked.result(json!({ "taskId": task, "status": "completed" }));
            }
            "tasks/get" if task == "large" => asked.result(json!({
                "taskId": task,
                "status": "completed",
                "result": { "content": ["x".repeat(6 << 20)], "isError": true },
            })),
            "tasks/cancel" if task == "done" => asked.result(json!({})),
            "tasks/get" => asked.result(json!({ "taskId": task, "status": "failed" })),
            "tasks/cancel" if task != "stubborn" && task != "over" => {
                noted.lock().unwrap().push(task.clone());
                asked.result(json!({ "taskId": task, "status": "cancelled" }));
            }
            _ => asked.error(-32602),
        }
    });
    (server, cancelled)
}

/// A gateway before that server, and a client that has begun tasks.
struct Tasks {
    gate: Gate,
    client: Client,
    cancelled: Arc<Mutex<Vec<Value>>>,
}

impl Tasks {
    fn begin(tools: &[&str]) -> Self {
        let (server, cancelled) = server_with_tasks();
        let gate = Gate::start(&config(&json!({ "s": server.entry() }), &json!({}), &[]));
        let mut client = create(&gate, "agent");
        client.initialize("2025-11-25");
        for tool in tools {
            client.legacy("tools/call", json!({ "name": tool, "task": {} }));
        }
        Self {
            gate,
            client,
            cancelled,
        }
    }

    fn ask(&self, method: &str, task: &str) -> String {
        self.client.legacy(method, json!({ "taskId": task })).text()
    }
}

#[test]
fn a_failed_task_is_found_under_its_tool_and_counts_as_one_call() {
    let tasks = Tasks::begin(&["migrate", "other"]);
    tasks.ask("tasks/get", "migrate");
    tasks.gate.audit(2, |line| line["tool"] == "migrate");
    let failed = done(&tasks.gate, &["audit", "--failed"]);
    assert!(
        failed.contains("migrate") && !failed.contains("other"),
        "{failed}"
    );
    let usage = done(
        &tasks.gate,
        &["audit", "--by", "tool", "--tool", "migrate", "--json"],
    );
    assert!(usage.replace(' ', "").contains(r#""calls":1"#), "{usage}");
}

#[test]
fn a_task_that_fails_with_a_large_result_is_found_under_its_tool() {
    let tasks = Tasks::begin(&["large"]);
    tasks.ask("tasks/get", "large");
    let is_its_end = |line: &Value| line["tool"] == "large" && line["result"] == "tool_error";
    assert_eq!(tasks.gate.audit(1, is_its_end)[0]["method"], "tasks/get");
}

#[test]
fn a_client_can_cancel_its_task_during_a_stop() {
    let tasks = Tasks::begin(&["migrate"]);
    done(&tasks.gate, &["stop", "all", "--reason", "Drill"]);
    assert!(tasks.ask("tasks/cancel", "migrate").contains("cancelled"));
    assert_eq!(*tasks.cancelled.lock().unwrap(), ["migrate"]);
}

#[test]
fn a_task_that_a_cut_cannot_cancel_is_named_and_its_result_is_denied() {
    let _simulation = Simulation::start();
    let tasks = Tasks::begin(&["stubborn", "other"]);
    let said = done(
        &tasks.gate,
        &["stop", "tool", "s/stubborn", "--cut", "--reason", "Drill"],
    );
    assert!(
        said.contains("may run on") && said.contains("s/stubborn (1)") && !said.contains("other"),
        "{said}"
    );
    let line = &tasks.gate.audit(1, |line| line["end"] == "cut")[0];
    assert!(
        line["tool"] == "stubborn" && line["result"] == "failure",
        "{line}"
    );
    eventually("the log names it", || {
        tasks.gate.log().contains("may run on")
    });
    assert!(tasks.ask("tasks/result", "stubborn").contains("Drill"));
    assert!(tasks.ask("tasks/get", "other").contains("failed"));
    assert!(tasks.cancelled.lock().unwrap().is_empty());
}

#[test]
fn a_task_whose_cancellation_is_only_acknowledged_is_named_and_followed_until_it_ends() {
    for (is_modern, first_status) in [
        (true, Some("working")),
        (true, Some("input_required")),
        (true, None),
        (false, Some("working")),
        (false, Some("cancelling")),
    ] {
        let _simulation = Simulation::start();
        let status = Arc::new(Mutex::new(first_status));
        let present = status.clone();
        let server = played(is_modern, move |asked| {
            let begun = json!({ "resultType": "task", "taskId": "t", "status": "working" });
            let status = *present.lock().unwrap();
            match asked.method {
                "tools/call" if is_modern => asked.result(begun),
                "tools/call" => asked.result(json!({ "task": begun })),
                "tasks/cancel" if is_modern => asked.result(json!({})),
                "tasks/cancel" | "tasks/get" if status.is_some() => {
                    asked.result(json!({ "taskId": "t", "status": status }));
                }
                _ => asked.error(-32603),
            }
        });
        let gate = Gate::start(&config(&json!({ "s": server.entry() }), &json!({}), &[]));
        begin_export(create(&gate, "agent"), is_modern);
        let stop = ["stop", "tool", "s/export", "--cut", "--reason", "Drill"];
        let cut = || told(&ask_skipping(&gate, &stop));
        let said = cut();
        assert!(said.contains("s/export (1)"), "{first_status:?}: {said}");
        gate.audit(1, |line| line["end"] == "cut");

        *status.lock().unwrap() = Some("cancelled");
        pause(std::time::Duration::from_secs(20));
        let lines = gate.audit(2, |line| line["end"] == "cut");
        let results = Vec::from_iter(lines.iter().map(|line| &line["result"]));
        assert_eq!(results, ["failure", "ok"]);
        assert!(!cut().contains("may run on"));
    }
}

#[test]
fn a_task_that_its_server_has_purged_is_not_said_to_run_on() {
    for is_modern in [true, false] {
        let _simulation = Simulation::start();
        let server = played(is_modern, move |asked| {
            let begun = json!({ "resultType": "task", "taskId": "t", "status": "working" });
            match asked.method {
                "tools/call" if is_modern => asked.result(begun),
                "tools/call" => asked.result(json!({ "task": begun })),
                _ => asked.error(-32602),
            }
        });
        let gate = Gate::start(&config(&json!({ "s": server.entry() }), &json!({}), &[]));
        begin_export(create(&gate, "agent"), is_modern);
        let said = done(&gate, &["stop", "all", "--cut", "--reason", "Drill"]);
        assert!(!said.contains("may run on"), "{said}");
        pause(std::time::Duration::from_secs(60));
        assert!(!gate.log().contains("may run on"), "{}", gate.log());
    }
}

#[test]
fn a_task_whose_end_was_announced_is_not_cancelled() {
    for endpoint in ["s", ""] {
        let _simulation = Simulation::start();
        let server = played(false, |asked| {
            let state = |task, status| json!({ "taskId": task, "status": status });
            let event = |task, status| {
                let method = "notifications/tasks/status";
                let told =
                    json!({ "jsonrpc": "2.0", "method": method, "params": state(task, status) });
                format!("data: {told}\n\n")
            };
            match (asked.method, asked.params["name"].as_str()) {
                ("tools/call", Some("news")) => {
                    let response =
                        json!({ "jsonrpc": "2.0", "id": asked.message["id"], "result": {} });
                    let news = event("export", "completed") + &event("import", "working");
                    asked.raw(EVENTS, &format!("{news}data: {response}\n\n"));
                }
                ("tools/call", Some(tool)) => {
                    asked.result(json!({ "task": state(tool, "working") }))
                }
                ("GET", _) => asked.raw("405 No", ""),
                _ => asked.error(-32603),
            }
        });
        let token = new_token();
        let gate = Gate::start(&config(
            &json!({ "s": server.entry() }),
            &json!({}),
            &[&token],
        ));
        let mut client = gate.client(endpoint, &token);
        client.initialize("2025-11-25");
        let prefix = if endpoint.is_empty() { "s_" } else { "" };
        for tool in ["export", "import", "news"] {
            let call = json!({ "name": format!("{prefix}{tool}"), "task": {} });
            client.legacy("tools/call", call);
            pause(std::time::Duration::from_secs(1));
        }
        let said = told(&ask_skipping(
            &gate,
            &["stop", "all", "--cut", "--reason", "Drill"],
        ));
        assert!(
            said.contains("s/import (1)") && !said.contains("export"),
            "{said}"
        );
    }
}

/// Calls the tool `export` as a task.
fn begin_export(mut client: Client, is_modern: bool) {
    let reply = if is_modern {
        let mut call = Client::modern_body("tools/call", json!({ "name": "export" }));
        call["params"]["_meta"][mcp::META_CAPABILITIES]["extensions"][mcp::TASKS_EXTENSION] =
            json!({});
        let headers = [
            ("MCP-Protocol-Version", "2026-07-28"),
            ("Mcp-Method", "tools/call"),
            ("Mcp-Name", "export"),
        ];
        send(
            client.address,
            client.bytes("POST", &headers, call.to_string().as_bytes()),
        )
    } else {
        client.initialize("2025-11-25");
        client.legacy("tools/call", json!({ "name": "export", "task": {} }))
    };
    assert!(reply.text().contains("taskId"), "{}", reply.text());
}

#[test]
fn a_later_cut_names_a_task_that_still_runs_until_the_stop_is_resumed() {
    let _simulation = Simulation::start();
    let tasks = Tasks::begin(&["stubborn"]);
    let cut = |tool| {
        done(
            &tasks.gate,
            &["stop", "tool", tool, "--cut", "--reason", "Drill"],
        )
    };
    cut("s/stubborn");
    pause(std::time::Duration::from_secs(20));
    assert!(cut("s/stubborn").contains("s/stubborn (1)"));
    done(&tasks.gate, &["resume", "tool", "s/stubborn"]);
    pause(std::time::Duration::from_secs(60));
    assert!(!cut("s/other").contains("may run on"));
    assert_eq!(tasks.gate.audit(1, |line| line["end"] == "cut").len(), 1);
}

#[test]
fn a_revocation_names_the_tasks_that_may_run_on_and_no_others() {
    for verb in ["revoke", "delete"] {
        let _simulation = Simulation::start();
        let tasks = Tasks::begin(&["stubborn", "other", "over", "done"]);
        let said = told(&ask(&tasks.gate, &["grant", verb, "agent"]));
        assert!(
            said.contains("s/stubborn (1)") && !said.contains("s/o") && !said.contains("restarted"),
            "{said}"
        );
        let cuts = tasks.gate.audit(2, |line| line["end"] == "cut");
        assert!(
            cuts.iter()
                .all(|line| line["tool"] == "stubborn" || line["tool"] == "other"),
            "{cuts:?}"
        );
    }
}

#[test]
fn after_a_restart_a_task_is_cut_once_whether_or_not_its_client_has_asked_for_it_again() {
    for cut in ["stop server s --cut --reason Drill", "grant delete agent"] {
        for is_asked_for in [false, true] {
            let _simulation = Simulation::start();
            let mut tasks = Tasks::begin(&["slow", "stubborn"]);
            for _ in 0..2 {
                pause(std::time::Duration::from_secs(1));
                tasks.gate = tasks.gate.restart(rustix::process::Signal::TERM);
            }
            tasks.client.address = tasks.gate.address;
            eventually("the grant is served", || {
                !is_asked_for || tasks.ask("tasks/get", "slow").contains("working")
            });
            assert!(tasks.cancelled.lock().unwrap().is_empty());
            let said = told(&ask_skipping(&tasks.gate, &Vec::from_iter(cut.split(' '))));
            assert!(
                said.contains("s/stubborn (1)") && !said.contains("restarted"),
                "{said}"
            );
            let line = &tasks
                .gate
                .audit(1, |line| line["end"] == "cut" && line["result"] == "ok")[0];
            assert!(line["tool"] == "slow" && line["grant"] == "agent", "{line}");
            assert_eq!(*tasks.cancelled.lock().unwrap(), ["slow"]);
        }
    }
}

#[test]
fn a_stored_task_of_a_deleted_grant_does_not_pass_to_a_new_one_with_its_id() {
    let _simulation = Simulation::start();
    let tasks = Tasks::begin(&["stubborn"]);
    pause(std::time::Duration::from_secs(1));
    for line in ["grant delete agent", "grant create --id agent --server s=p"] {
        let output = ask_skipping(&tasks.gate, &Vec::from_iter(line.split(' ')));
        assert!(output.status.success(), "{output:?}");
    }
    let gate = tasks.gate.restart(rustix::process::Signal::TERM);
    let cut = ["stop", "tool", "s/other", "--cut", "--reason", "Drill"];
    let said = told(&ask_skipping(&gate, &cut));
    assert!(said.contains("s/stubborn (1)"), "{said}");
}

#[test]
fn a_personal_key_outlasts_the_cancellation_on_another_node_and_a_deletion_names_a_silent_one() {
    use daemon_tests_support::setups::{
        credentials::{VAULT_KEY, operate},
        own_reply::{at, two_nodes},
    };
    let (release, released) = mpsc::channel::<()>();
    let released = Mutex::new(released);
    let server = played(false, move |asked| match asked.method {
        "tools/call" if asked.params["name"] == "export" => {
            asked.result(json!({ "task": { "taskId": "t", "status": "working" } }));
        }
        "tasks/get" => asked.result(json!({ "taskId": "t", "status": "cancelled" })),
        "tasks/cancel" => {
            let _ = released.lock().unwrap().recv();
            asked.result(json!({}));
        }
        _ => asked.result(json!({})),
    });
    let mut entry = server.entry();
    entry["headers"] = json!({ "X-Key": { "personal": "Key" } });
    let files = config(&json!({ "s": entry }), &json!({}), &[]);
    let [voter, mut other] = two_nodes(&format!("{files}auth: {{ vault_key: '{VAULT_KEY}' }}\n"));
    let run = |line| operate(voter.gate(), line, "k").unwrap();
    let mut token = new_token();
    token.text = run("grant create --id agent --server s=p");
    run("grant secret agent s");
    let client = at(&other, &voter.gate().client("s", &token));
    eventually("it is served", || {
        client.call("echo", json!({})).status == 200
    });
    begin_export(client, false);
    run("grant rotate agent");
    run("grant revoke agent");
    let has_key = || run("server connections s").contains("grant/agent");
    assert!(has_key());
    drop(release);
    let line = &other.gate().audit(1, |line| line["end"] == "cut")[0];
    assert_eq!(line["result"], "ok", "{line}");
    eventually("the key is deleted", || !has_key());

    other.kill();
    let said = told(&ask(voter.gate(), &["grant", "delete", "agent"]));
    assert!(said.contains("client has not confirmed"), "{said}");
}

#[test]
fn a_task_is_not_cancelled_at_another_url_and_the_cut_warns_of_that() {
    let _simulation = Simulation::start();
    let tasks = Tasks::begin(&["slow"]);
    pause(std::time::Duration::from_secs(1));
    let (other, cancelled) = server_with_tasks();
    tasks
        .gate
        .rewrite(&config(&json!({ "s": other.entry() }), &json!({}), &[]));
    let gate = tasks.gate.restart(rustix::process::Signal::TERM);
    eventually("a cut warns of the restart", || {
        let cut = ["stop", "all", "--cut", "--reason", "Drill"];
        told(&ask(&gate, &cut)).contains("was restarted after it had begun tasks")
    });
    assert!(cancelled.lock().unwrap().is_empty());
}

#[test]
fn after_a_restart_the_revocation_of_a_group_cancels_only_the_tasks_of_its_people() {
    use daemon_tests_support::setups::sign_in::{client, staff, start};
    let _simulation = Simulation::beside_processes();
    let (server, cancelled) = server_with_tasks();
    let issuer = issuer::Issuer::start();
    let gate = start(&format!(
        "auth: {}\nservers: {{ s: {} }}\ngrants: {}\n\
         policies: {{ open: {{ inline: {{ version: '1', default: allow }} }} }}\n",
        issuer.auth(),
        server.entry(),
        staff("open")
    ));
    for name in ["sales", "support"] {
        let token = issuer.token(json!({ "sub": name, "groups": [name] }));
        let mut client = client(&gate, "/mcp/s", &token);
        client.initialize("2025-11-25");
        client.legacy("tools/call", json!({ "name": name, "task": {} }));
    }
    pause(std::time::Duration::from_secs(1));
    let gate = gate.restart(rustix::process::Signal::TERM);
    done(&gate, &["grant", "revoke", "--who", "groups=sales"]);
    assert_eq!(
        gate.audit(1, |line| line["end"] == "cut")[0]["person"],
        "sales"
    );
    assert_eq!(*cancelled.lock().unwrap(), ["sales"]);
}

#[test]
fn the_result_of_a_polled_call_is_denied_while_a_stop_cuts_its_tool() {
    let _simulation = Simulation::start();
    let call_id = Mutex::new(Value::Null);
    let server = played(false, move |asked| {
        let mut id = call_id.lock().unwrap();
        if asked.method == "tools/call" {
            *id = asked.message["id"].clone();
            return asked.raw(EVENTS, "id: 1\ndata:\n\n");
        }
        let response = json!({ "jsonrpc": "2.0", "id": *id, "result": { "content": ["ledger"] } });
        asked.raw(EVENTS, &format!("id: 2\ndata: {response}\n\n"));
    });
    let token = new_token();
    let gate = Gate::start(&config(
        &json!({ "s": server.entry() }),
        &json!({}),
        &[&token],
    ));
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    let first = client.legacy_call("export", json!({})).text();
    let event = first.lines().find_map(|line| line.strip_prefix("id: "));
    let poll = || client.request("GET", &[("Last-Event-ID", event.unwrap())], b"");
    done(
        &gate,
        &["stop", "tool", "s/export", "--cut", "--reason", "Drill"],
    );
    assert_eq!(poll().denial().as_deref(), Some("stopped"));
    done(&gate, &["resume", "tool", "s/export"]);
    assert!(poll().text().contains("ledger"));
}

/// Sends a request, and cuts the tool `export` once that is under way. Returns what the command has
/// said, and all that the client gets.
fn cut_during(
    gate: &Gate,
    request: &[u8],
    is_under_way: impl FnOnce(&TcpStream),
) -> (String, String) {
    let mut stream = TcpStream::connect(gate.address).unwrap();
    stream.write_all(request).unwrap();
    is_under_way(&stream);
    let said = done(
        gate,
        &["stop", "tool", "s/export", "--cut", "--reason", "Drill"],
    );
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut received = Vec::new();
    // A transfer that is cut may end with a reset.
    let _ = stream.read_to_end(&mut received);
    done(gate, &["resume", "tool", "s/export"]);
    (said, String::from_utf8_lossy(&received).into_owned())
}

#[test]
fn a_cut_of_a_tool_reaches_the_requests_that_begin_its_task_or_fetch_its_result() {
    const BYTES: usize = 24 << 20;
    let (sender, arrivals) = mpsc::channel();
    let server = played(false, move |asked| {
        match (asked.method, &asked.params["arguments"]["as"]) {
            ("tools/call", how) if how == "task" => {
                asked.result(json!({ "task": { "taskId": "t", "status": "working" } }))
            }
            ("tools/call", how) if how == "polled" => asked.raw(EVENTS, "id: 1\ndata:\n\n"),
            ("GET", _) => {
                let response = json!({ "jsonrpc": "2.0", "id": 1, "result": { "content": ["x".repeat(BYTES)] } });
                asked.raw(EVENTS, &format!("id: 2\ndata: {response}\n\n"));
            }
            ("tasks/cancel", _) => asked.result(json!({ "taskId": "t", "status": "cancelled" })),
            _ => {
                sender.send(()).unwrap();
                hang();
            }
        }
    });
    let token = new_token();
    let gate = Gate::start(&config(
        &json!({ "s": server.entry() }),
        &json!({}),
        &[&token],
    ));
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    let closing = ("Connection", "close");
    let post = |method: &str, params: Value| {
        let request = json!({ "jsonrpc": "2.0", "id": 2, "method": method, "params": params });
        client.bytes("POST", &[closing], request.to_string().as_bytes())
    };
    let has_arrived = |_: &TcpStream| arrivals.recv_timeout(PATIENCE).unwrap();

    let first = client
        .legacy_call("export", json!({ "as": "polled" }))
        .text();
    let event = first
        .lines()
        .find_map(|line| line.strip_prefix("id: "))
        .unwrap();
    let poll = client.bytes("GET", &[("Last-Event-ID", event), closing], b"");
    let (_, received) = cut_during(&gate, &poll, |stream| {
        let mut begun = [0; 4_096];
        // A debug build takes many seconds of processor time to read an event of this size.
        within(REAL_PATIENCE, "the result is on its way", || {
            stream.peek(&mut begun).unwrap() == begun.len()
        });
    });
    assert!(
        (4_096..BYTES).contains(&received.len()),
        "{} bytes have arrived",
        received.len()
    );

    client.legacy(
        "tools/call",
        json!({ "name": "export", "arguments": { "as": "task" }, "task": {} }),
    );
    let (said, received) = cut_during(
        &gate,
        &post("tasks/result", json!({ "taskId": "t" })),
        has_arrived,
    );
    assert!(
        received.contains("stopped") && !said.contains("may run on"),
        "{said}{received}"
    );
    let fetched = gate.audit(1, |line| line["method"] == "tasks/result");
    assert_eq!(fetched[0]["tool"], "export");

    let (said, _) = cut_during(
        &gate,
        &post("tools/call", json!({ "name": "export", "task": {} })),
        has_arrived,
    );
    assert!(
        said.contains("may run on") && said.contains("s/export (1)"),
        "{said}"
    );
}

#[test]
fn wrap_records_a_failed_task_under_its_tool() {
    let (server, _) = server_with_tasks();
    let home = Home::with(&json!({ "migrate": {} }));
    let url = server.entry()["url"].as_str().unwrap().to_owned();
    let mut wrap = home
        .wrap(&["--state", "state", "--upstream", &url])
        .initialized();
    wrap.request("tools/call", &json!({ "name": "migrate", "task": {} }));
    wrap.request("tasks/get", &json!({ "taskId": "migrate" }));
    wrap.finish();
    let failed = home.output(&["audit", "--state", "state", "--failed"]);
    assert!(failed.contains("migrate"), "{failed}");
}

#[test]
fn a_cut_ends_a_call_that_waits_for_its_approval() {
    let _simulation = Simulation::start();
    let server = upstream();
    let token = new_token();
    let servers = json!({ "s": { "url": server.url() } });
    let files = config(&servers, &json!({ "echo": { "approve": [{}] } }), &[&token]);
    let gate = Gate::start(&(files + "approvals: { hold: 50s }\n"));
    let call = gate.client("s", &token).begin_call("echo", json!({}));
    Approver::at(&gate).asked("");
    done(
        &gate,
        &["stop", "tool", "s/echo", "--cut", "--reason", "Drill"],
    );
    assert_eq!(call.reply().denial().as_deref(), Some("stopped"));
}

#[test]
fn a_task_outlasts_a_new_token_and_ends_with_its_grant() {
    let _simulation = Simulation::start();
    let tasks = Tasks::begin(&["migrate"]);
    done(&tasks.gate, &["grant", "rotate", "agent"]);
    pause(std::time::Duration::from_secs(10));
    assert!(tasks.cancelled.lock().unwrap().is_empty());
    done(&tasks.gate, &["grant", "revoke", "agent"]);
    tasks.gate.audit(1, |line| line["end"] == "cut");
    assert_eq!(*tasks.cancelled.lock().unwrap(), ["migrate"]);
}

#[test]
fn an_event_that_is_too_large_is_an_error_also_on_a_stream_that_could_be_resumed() {
    let server = played(false, |asked| {
        asked.raw(
            EVENTS,
            &format!("id: 1\ndata:\n\ndata: {}\n\n", "x".repeat(5_000)),
        );
    });
    let token = new_token();
    let files = config(&json!({ "s": server.entry() }), &json!({}), &[&token]);
    let gate = Gate::start(&(files + "bounds: { reply_bytes: 4KiB }\n"));
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    let reply = client.legacy_call("large", json!({})).text();
    assert!(reply.contains("bounds.reply_bytes"), "{reply}");
}
