//! The health of servers, the test of a connection, and tools with their risk (docs/src/servers.md#health).

use crate::roles::Office;
use daemon_tests_support::{
    calls::{command, config},
    nodes::four,
    operator::admin,
    scripted::{Scripted, reply},
    *,
};
use loadtest_server::{Options, Running, Upstream};
use proto::{
    admin::{
        people::AdminRole,
        servers::{GetHealth, GetTools, Health, HealthState::*, Risk},
    },
    tool_risk::{Assessment, ToolDefinition},
};
use serde_json::{Value, json};
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

fn health(gate: &Gate, server: &str) -> Health {
    let (server, local) = (Some(server.to_owned()), false);
    let mut list = admin(gate, &GetHealth { server, local }).unwrap();
    list.servers.remove(0)
}

#[track_caller]
fn says(gate: &Gate, arguments: &[&str], code: i32, parts: &[&str]) {
    let output = ask(gate, arguments);
    let told = told(&output);
    let words = told.split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {told}");
    for part in parts {
        assert!(words.contains(part), "{part} in {arguments:?}: {told}");
    }
}

fn start_at(port: u16) -> Running {
    let listen = ([127, 0, 0, 1], port).into();
    let options = Options::default();
    Upstream::start(Options { listen, ..options }).unwrap()
}

fn one_server(url: &str, token: &Token) -> String {
    config(&json!({ "s": { "url": url } }), &json!({}), &[token])
}

#[test]
fn a_dead_server_is_shown_as_failing_and_as_healthy_once_it_is_back() {
    let _simulation = Simulation::start();
    let (port, token) = (free_port(), new_token());
    let gate = Gate::start(&one_server(&format!("http://127.0.0.1:{port}/mcp"), &token));
    let client = gate.client("s", &token);
    // A denial does not reach the server.
    assert!(client.call("delete_account", json!({})).status < 500);
    says(&gate, &["server", "list"], 0, &["; not used yet"]);

    assert_eq!(client.call("echo", json!({})).status, 502);
    let why = "it cannot be reached: ";
    let parts = [
        "FAILING (100 % errors",
        "last success never",
        why,
        "refused",
    ];
    says(&gate, &["server", "list"], 0, &parts);
    says(&gate, &["server", "show", "s"], 0, &["health FAILING", why]);
    says(
        &gate,
        &["status"],
        0,
        &["servers 1 FAILING s is FAILING", why],
    );
    for arguments in [
        &["status"][..],
        &["server", "list"],
        &["server", "show", "s"],
    ] {
        let output = ask(&gate, &[arguments, &["--json"]].concat());
        let json: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(json["health"]["servers"][0]["state"], "failing");
    }

    let server = start_at(port);
    client.call("fail", json!({}));
    eventually("it has answered", || health(&gate, "s").state == Degraded);
    for _ in 0..30 {
        client.call("echo", json!({}));
    }
    eventually("all are counted", || health(&gate, "s").calls == 32);
    let parts = [
        "health healthy",
        "calls 32 in the last 5 minutes, 1 failed (3.1 %); p50",
    ];
    says(&gate, &["server", "show", "s"], 0, &parts);

    client.call("http_status", json!({ "status": 503 }));
    eventually("its own error counts", || health(&gate, "s").errors == 2);
    says(&gate, &["server", "show", "s"], 0, &["FAILING", "HTTP 503"]);

    gate.rewrite(&one_server(&format!("{}?other", server.url()), &token));
    eventually("another URL starts afresh", || {
        gate.log().contains("the new configuration is active") && health(&gate, "s").calls == 0
    });
}

#[test]
fn a_command_that_has_recovered_is_shown_as_such_without_a_call() {
    let _simulation = Simulation::beside_processes();
    let directory = tempfile::tempdir().unwrap();
    let repaired = directory.path().join("repaired");
    let script = r#"test -e "$0" && exec "$1" upstream --stdio"#;
    let args = json!(["-c", script, repaired, command()["command"]]);
    let servers = json!({ "s": { "command": "sh", "args": args, "same_user": true } });
    let token = new_token();
    let gate = Gate::start(&config(&servers, &json!({}), &[&token]));
    assert_eq!(gate.client("s", &token).call("echo", json!({})).status, 502);
    eventually("it is failing", || health(&gate, "s").state == Failing);
    std::fs::write(&repaired, "").unwrap();
    pause(std::time::Duration::from_secs(10));
    eventually("it is back", || {
        matches!(health(&gate, "s").state, Degraded | Healthy)
    });
}

#[test]
fn what_one_node_has_seen_of_a_server_is_known_at_the_others() {
    let (port, token) = (free_port(), new_token());
    let nodes = four(&one_server(&format!("http://127.0.0.1:{port}/mcp"), &token));
    let call = |at: usize| nodes[at].gate().client("s", &token).call("echo", json!({}));
    assert_eq!(call(3).status, 502);
    eventually("it is failing", || {
        let seen = health(nodes[0].gate(), "s");
        seen.state == Failing && seen.last_error.unwrap().contains("cannot be reached")
    });
    let _server = start_at(port);
    assert_eq!(call(1).status, 200);
    eventually("the later success counts", || {
        let seen = health(nodes[0].gate(), "s");
        (seen.state, seen.calls, seen.errors) == (Degraded, 2, 1)
    });
}

#[test]
fn the_gateway_tests_a_stored_server_or_a_document_and_stores_nothing() {
    let (server, gate) = (upstream(), Gate::start(""));
    let dead = format!("http://127.0.0.1:{}/mcp", free_port());
    says(
        &gate,
        &["server", "test", "--url", &server.url()],
        0,
        &["answered in"],
    );
    let parts = ["FAILED: it cannot be reached", "Check its `url`"];
    says(&gate, &["server", "test", "--url", &dead], 1, &parts);
    says(
        &gate,
        &["server", "test", "--url", "nowhere"],
        1,
        &["starts with http://"],
    );
    says(&gate, &["server", "test", &dead], 1, &["server test --url"]);
    says(&gate, &["server", "test", "t"], 1, &["has no server `t`"]);
    says(&gate, &["server", "list"], 0, &["none"]);
    gate.audit(3, |line| line["action"] == "server.test");

    for (url, code, state) in [(&dead, 1, Failing), (&server.url(), 0, Healthy)] {
        says(&gate, &["server", "put", "t", "--url", url], 0, &[]);
        says(&gate, &["server", "test", "t"], code, &[]);
        assert_eq!(health(&gate, "t").state, state);
    }
    assert!(health(&gate, "t").tools > Some(0));
}

#[test]
fn a_command_is_tested_only_where_the_cluster_may_have_commands() {
    for (section, code, said) in [
        (
            "cluster: { commands_from_cluster: false }\n",
            1,
            "commands_from_cluster",
        ),
        (
            "cluster: { commands_from_cluster: true }\n",
            0,
            "answered in",
        ),
    ] {
        let gate = Gate::start(section);
        let file = gate.path("server.json");
        std::fs::write(&file, command().to_string()).unwrap();
        says(
            &gate,
            &["server", "test", "t", file.to_str().unwrap()],
            code,
            &[said],
        );
        eventually("no process is left", || gate.commands().is_empty());
    }
}

#[test]
fn an_admin_reads_why_a_command_does_not_start_but_none_of_its_secrets() {
    let script = r"printf 'no account for %s\033[2J\nset REGION' $(printenv KEY) >&2; exit 3";
    let server = json!({ "command": "sh", "args": ["-c", script], "env": { "KEY": new_token().text }, "same_user": true });
    let office = Office::start(&format!("servers: {{ s: {server} }}\n"));
    let written = "It wrote to standard error: no account for ***\u{fffd}[2J set REGION";
    // The second test comes while the command has to pause, and starts it all the same.
    for _ in 0..2 {
        says(&office.gate, &["server", "test", "s"], 1, &[written]);
    }
    eventually("both tests have started it", || {
        office
            .gate
            .log()
            .matches("started a server process")
            .count()
            == 2
    });
    says(&office.gate, &["tools", "s"], 1, &["set REGION"]);
    let target = format!("{}?server=s", <GetTools as proto::admin::AdminCall>::PATH);
    let said = office.send(AdminRole::Operator, "GET", &target, "").text();
    assert!(
        said.contains("The gateway's log has") && !said.contains("REGION"),
        "{said}"
    );
}

#[test]
fn the_last_of_many_lines_of_a_failing_command_is_shown() {
    let script = "seq 5000 >&2; echo the reason >&2; exec 2>&-; sleep 0.2";
    let said = told(&tollgate(&["tools", "--", "sh", "-c", script]));
    assert!(
        said.contains("the reason") && said.lines().count() < 1_000,
        "{said}"
    );
}

#[test]
fn a_session_that_ends_during_a_call_is_no_failure_of_its_command() {
    let _simulation = Simulation::beside_processes();
    let token = new_token();
    let gate = Gate::start(&config(&json!({ "s": command() }), &json!({}), &[&token]));
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    client.legacy_call("echo", json!({}));
    let call = client.begin_call("slow", json!({ "ms": 60_000 }));
    eventually("it runs", || {
        let sessions = admin(&gate, &proto::admin::GetSessions {})
            .unwrap()
            .sessions;
        sessions.iter().any(|session| session.in_flight > 0)
    });
    assert!(client.request("DELETE", &[], b"").status < 300);
    assert_eq!(call.reply().text(), "");
    let lines = gate.audit(1, |line| line["tool"] == "slow");
    assert_eq!(lines[0]["end"], "cancelled", "{lines:?}");
    let health = health(&gate, "s");
    assert_eq!((health.last_error, health.errors), (None, 0));
}

#[test]
fn tools_drafts_and_the_live_check_see_a_server_of_the_cluster() {
    let policy = json!({ "version": "1", "default": "allow", "hide": ["ech"], "tools": {} });
    let server = upstream();
    let gate = Gate::start(&format!("policies:\n{}", inline("p", &policy)));
    says(
        &gate,
        &["server", "put", "t", "--url", &server.url()],
        0,
        &[],
    );
    says(
        &gate,
        &["grant", "create", "--id", "g", "--server", "t=p"],
        0,
        &[],
    );
    let row = [
        "create_charge financial amount",
        "critical it can move money",
    ];
    says(&gate, &["tools", "t"], 0, &row);

    let file = gate.path("tollgate.yaml");
    let file = file.to_str().unwrap();
    for command in [&["tools"][..], &["policy", "draft"]] {
        let stored = tollgate(&[command, &["t", "-c", file]].concat());
        let direct = tollgate(&[command, &[&server.url()]].concat());
        assert!(stored.status.success(), "{stored:?}");
        assert_eq!(stored.stdout, direct.stdout);
    }
    let misspelt = told(&tollgate(&["tools", "u", "-c", file]));
    assert!(
        misspelt.contains("no server `u`; there are: t"),
        "{misspelt}"
    );
    let live = told(&tollgate(&["check", "--live", file]));
    assert!(
        live.contains("server t: ") && live.contains("`ech`"),
        "{live}"
    );
    drop(server);
    eventually("a dead one fails the check", || {
        !tollgate(&["check", "--live", file]).status.success()
    });
}

#[test]
fn thousands_of_tools_are_listed_once_and_then_searched_and_paged_from_memory() {
    let _simulation = Simulation::start();
    let lists = Arc::new(AtomicUsize::new(0));
    let counted = lists.clone();
    let server = Scripted::start(move |_, message, stream| {
        let tool =
            |n| json!({ "name": format!("get_{n:04}"), "inputSchema": { "type": "object" } });
        let result = match message["method"].as_str() {
            Some("tools/list") => {
                counted.fetch_add(1, Relaxed);
                json!({ "tools": Value::from_iter((0..5_000).map(tool)) })
            }
            _ => json!({ "supportedVersions": ["2026-07-28"] }),
        };
        let body = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
        reply(stream, "200 OK", "application/json", body.to_string());
    });
    let gate = Gate::start(&one_server(
        &format!("http://{}/mcp", server.address),
        &new_token(),
    ));
    let page = |search: &str, skip, refresh| {
        let (server, search, limit) = ("s".to_owned(), Some(search.to_owned()), Some(2));
        admin(
            &gate,
            &GetTools {
                server,
                search,
                skip,
                limit,
                refresh,
            },
        )
        .unwrap()
    };
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| assert_eq!(page("", 0, false).total, 5_000));
        }
    });
    let found = page("GET_49", 10, false);
    let names: Vec<&str> = found.tools.iter().map(|tool| &*tool.name).collect();
    assert_eq!((found.total, names), (100, vec!["get_4910", "get_4911"]));
    let tool = &found.tools[0];
    assert_eq!((&*tool.class, tool.risk), ("read", Risk::Low));
    assert_eq!(tool.input_schema, json!({ "type": "object" }));
    assert_eq!(lists.load(Relaxed), 1);
    eventually("it is asked again", || {
        page("", 0, true).total == 5_000 && lists.load(Relaxed) == 2
    });
}

#[test]
fn the_tools_of_a_server_that_has_died_stay_known_unless_they_must_be_fresh() {
    let _simulation = Simulation::start();
    let server = upstream();
    let gate = Gate::start(&one_server(&server.url(), &new_token()));
    let count = |refresh| {
        let request = GetTools {
            server: "s".into(),
            refresh,
            ..GetTools::default()
        };
        admin(&gate, &request).map(|tools| tools.total).ok()
    };
    let listed = count(false);
    assert!(listed > Some(0));
    drop(server);
    eventually("it is found dead", || count(true).is_none());
    assert_eq!((count(false), health(&gate, "s").state), (listed, Failing));
}

/// The expected levels are model-labelled.
#[test]
fn a_tools_class_gives_its_risk_and_some_words_raise_it() {
    use Risk::*;
    for (name, description, argument, risk, reason) in [
        ("list_issues", "", "", Low, "only reads"),
        ("fetch", "", "url", Medium, "URL"),
        ("get_secret", "", "", High, "secrets"),
        ("create_issue", "", "", Medium, "changes data"),
        ("frobnicate", "", "", High, "not sure"),
        ("delete_orders", "", "", Critical, "it deletes"),
        ("send_email", "", "", High, "reaches others"),
        ("add_collaborator", "", "", High, "access"),
        ("trigger_workflow", "", "", High, "runs something"),
        ("run_process", "", "command", Critical, "any code"),
        ("delete_project_label", "", "", High, "deletes or ends"),
        ("delete_repository", "", "", Critical, "much at once"),
        (
            "delete_note",
            "This cannot be undone.",
            "",
            Critical,
            "for good",
        ),
        ("query", "", "sql", Critical, "any statement"),
        ("create_refund", "", "", Critical, "money"),
    ] {
        let found = Assessment::of(&ToolDefinition {
            name: name.into(),
            description: Some(description.into()),
            input_schema: json!({ "properties": { argument: { "type": "string" } } }),
            ..ToolDefinition::default()
        });
        assert!(
            found.risk == risk && found.reason.contains(reason),
            "{name}: {found:?}"
        );
    }
}
