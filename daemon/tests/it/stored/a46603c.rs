//! What a46603c was the first release to store: people, sign-ins, budgets, usage and restrictions.
//! The policies that it generated must also decide as they did. The tests in `releases`, `gateway`,
//! `ledger` and `hook` open the rest.

use super::hook::laptop_of;
use daemon_tests_support::{
    operator::Operator,
    piped::Piped,
    scripted::{Scripted, reply},
    setups::{
        hooks::Verdict,
        own_tokens::{App, Tokens},
        protect::Laptop,
        releases::A46603C,
        rules::code,
        sign_in::echo,
        stored::{Home, assert_has},
        webhooks::Receiver,
    },
    *,
};
use serde_json::{Value, json};
use std::{
    fs,
    io::{BufRead, BufReader},
    net::TcpListener,
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    sync::mpsc,
};

/// The note of a sent warning is bound to its webhook's URL, so that port is a fixed one.
const WEBHOOK: &str = "127.0.0.1:17445";

/// Starts the gateway of the people's fixture, with its warnings going to another webhook.
fn serve_people(home: &Home, server: &str) -> Gate {
    home.move_server("tollgate.yaml", server);
    let webhook = Receiver::start(&["200 OK"]);
    let config = home.text("tollgate.yaml");
    let config = config.replace(&format!("http://{WEBHOOK}/hook"), &webhook.url);
    fs::write(home.path("tollgate.yaml"), config).unwrap();
    home.serve("tollgate.yaml")
}

/// Checks what the data directory and the restored backup have in common.
fn check_people(home: &Home, gate: &Gate) {
    let operator = Operator::today(gate.path("admin/admin.sock"));
    eventually("the people are known", || {
        operator.run("auth people").1.contains("Ana Silva")
    });
    assert_has(operator.done("auth people"), &["Bo Lind", "Caro Diaz"]);
    assert_has(operator.done("server show priced"), &["prices", "echo"]);
    let call = |name, tool| gate.client("s", &home.token(name)).call(tool, json!({}));
    eventually("the restriction applies", || {
        call("bob", "wipe").text().contains(r#""hidden""#)
    });
    assert_has(call("carol", "echo").text(), &["stopped", "Lost"]);
}

#[test]
fn people_their_restriction_their_stop_and_their_usage_open_also_from_a_backup() {
    let server = upstream();
    let home = A46603C.home("people");
    let gate = serve_people(&home, &server.url());
    let usage = Operator::today(gate.path("admin/admin.sock")).json("usage --from today");
    assert_eq!(usage["days"][0]["incomplete"], false);
    assert_eq!(
        usage["total"],
        json!({ "calls": 11, "denied": 1, "failed": 0, "cost": "2.25" })
    );
    check_people(&home, &gate);

    let home = A46603C.home("people");
    fs::remove_dir_all(home.path("data")).unwrap();
    let restored = home.run("cluster restore backup.state -c tollgate.yaml");
    assert_has(restored, &["bot, contractors, looper, staff"]);
    let gate = serve_people(&home, &server.url());
    operator::done(&gate, &["resume", "all"]);
    check_people(&home, &gate);
}

/// Each of the three counters has room for one more call.
#[test]
fn budgets_and_equal_calls_admit_what_they_have_left_and_a_sent_warning_is_not_repeated() {
    let server = upstream();
    let webhook = TcpListener::bind(WEBHOOK).unwrap();
    let home = A46603C.home("people");
    home.move_server("tollgate.yaml", &server.url());
    let gate = home.serve("tollgate.yaml");
    for (name, tool, arguments) in [
        ("alice", "echo", json!({})),
        ("bot", "echo", json!({})),
        ("looper", "read", json!({ "page": 1 })),
    ] {
        let client = gate.client("s", &home.token(name));
        let mut admitted = 0;
        eventually("the limit is reached", || {
            let denial = client.call(tool, arguments.clone()).denial();
            admitted += usize::from(denial.is_none());
            denial.as_deref() == Some("limit")
        });
        assert_eq!(admitted, 1, "{name}");
    }
    let (sender, messages) = mpsc::channel();
    std::thread::spawn(move || {
        let mut request = Vec::new();
        let mut stream = BufReader::new(webhook.accept().unwrap().0);
        stream.read_until(b'}', &mut request).unwrap();
        sender.send(String::from_utf8(request).unwrap())
    });
    let first_message = messages.recv_timeout(PATIENCE).unwrap();
    assert_has(first_message, &["has denied a call", "bot"]);
}

#[test]
fn a_stored_code_and_a_stored_refresh_token_give_new_tokens() {
    let server = upstream();
    let home = A46603C.home("people");
    // One answer serves as the provider's tokens and as its claims about the person.
    let answer = json!({
        "token_type": "Bearer", "access_token": "a", "refresh_token": "r", "expires_in": 3_600,
        "id_token": home.token("next ID token").text, "sub": "alice", "groups": ["staff"],
    });
    let provider = Scripted::start(move |_, _, stream| {
        reply(stream, "200 OK", "application/json", answer.to_string());
    });
    let issuer = "data/issuers/2047259c00163e1b.json";
    let endpoints = format!("{}/", provider.address);
    let moved = home.text(issuer).replace("127.0.0.1:17440/", &endpoints);
    fs::write(home.path(issuer), moved).unwrap();
    let gate = serve_people(&home, &server.url());
    let app = App {
        node: gate.address,
        id: home.token("client").text,
    };
    eventually("the stored access token is accepted", || {
        echo(&gate, &home.token("alice").text).status == 200
    });
    for reply in [
        app.redeem(&home.token("code").text, &json!({})),
        app.refresh(&home.token("refresh").text),
    ] {
        assert_eq!(echo(&gate, &Tokens::of(&reply).access).status, 200);
    }
}

/// Sends the recorded requests in their order, and compares each denial with the release's.
#[track_caller]
fn assert_decides_as_recorded(wrap: Piped, decisions: &str, policy: &str) {
    let mut wrap = wrap.initialized();
    wrap.request("tools/list", &json!({}));
    for recorded in serde_json::from_str::<Vec<Value>>(decisions).unwrap() {
        let reply = wrap.request(recorded["method"].as_str().unwrap(), &recorded["params"]);
        let denial = recorded["denial"].as_str();
        assert_eq!(code(&reply), denial, "{recorded} under {policy}: {reply}");
        if denial.is_none() {
            assert_has(reply, &["done"]);
        }
    }
}

#[test]
fn drafts_and_an_imported_policy_decide_as_they_did() {
    let home = A46603C.home("drafts");
    for name in [
        "native",
        "intercept",
        "catalogue",
        "ask",
        "read-only",
        "import",
    ] {
        let options = format!("--hold 0s --policy policies/{name}.yaml --state state-{name}");
        let mut wrap = home.command(&format!("wrap {options} -- sh bin/files-server"));
        let decisions = home.text(&format!("decisions/{name}.json"));
        assert_decides_as_recorded(Piped::start(&mut wrap), &decisions, name);
    }
}

/// A machine with the release's protected files, and with the server `files` in its PATH.
fn laptop_with_files() -> Laptop {
    let laptop = laptop_of(&A46603C);
    let drafts = A46603C.home("drafts");
    for file in ["bin/files-server", "bin/tools.json"] {
        laptop.write(file, &drafts.text(file));
    }
    let executable = PermissionsExt::from_mode(0o755);
    fs::set_permissions(laptop.path("bin/files-server"), executable).unwrap();
    laptop
}

#[test]
fn a_protected_servers_exceptions_and_changed_tools_decide_as_they_did() {
    let laptop = laptop_with_files();
    let entry = &laptop.json("home/.cursor/mcp.json")["mcpServers"]["files"];
    let wrap = laptop.start_entry("home/shop", entry);
    assert_decides_as_recorded(wrap, &laptop.read("home/decisions.json"), "files@user");
}

/// Only the definition of `archive` says that one of its actions deletes.
#[test]
fn the_hook_judges_a_tracked_entry_by_its_listed_definitions() {
    let laptop = laptop_with_files();
    assert_has(
        laptop.run_in("home", "status").unwrap(),
        &["Its hook last ran at 2025-03-03T12:00"],
    );
    for line in ["init", "add .mcp.json"] {
        crate::protect::repositories::git(&laptop, "home/desk", line);
    }
    // A list's name covers the project's path, so a list of no tools is made to learn that name.
    let folder = laptop.path("home/.local/state/tollgate/wrap/tracked@desk");
    let list = || {
        let mut paths = fs::read_dir(&folder)
            .unwrap()
            .map(|item| item.unwrap().path());
        let is_list = |path: &PathBuf| {
            path.to_str().unwrap().contains("/listed-") && path.extension().unwrap() == "json"
        };
        paths.find(is_list).unwrap()
    };
    let stored = fs::read(list()).unwrap();
    fs::remove_file(list()).unwrap();
    laptop.write("bin/tools.json", "[]");
    laptop
        .run_in("home/desk", "protect --list-tools --yes")
        .unwrap();
    fs::write(list(), stored).unwrap();

    let verdict = |action: &str| {
        let call = laptop.claude_call("home/desk", ("project", "tracked"), "archive");
        call.with("tool_input", json!({ "path": "a", "action": action }))
            .before()
    };
    assert_eq!(verdict("list"), Verdict::Runs);
    assert!(matches!(verdict("delete"), Verdict::Asks(_)));
}
