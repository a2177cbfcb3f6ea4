//! What the releases since f283558 stored, each thing used as its owner would use it. The tests in
//! `gateway` and `ledger` open their `rules-*` folders.

use daemon_tests_support::{
    piped::{Piped, denial},
    setups::{
        releases::Release,
        stored::{Home, assert_has, token},
    },
    *,
};
use serde_json::{Value, json};
use std::{
    collections::HashMap,
    fs,
    io::{self, BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    os::unix::fs::{PermissionsExt, symlink},
};

/// Credentials are bound to their server's URL, so its port is a fixed one.
const SERVER: &str = "127.0.0.1:17440";

/// Plays a Legacy server whose results name the URL, the credential and the session of their
/// request. It issues no tokens, keys or sessions, so those can only come from the fixture.
fn answer(mut stream: &TcpStream) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let mut headers = HashMap::new();
    let mut lines = (&mut reader).lines().map_while(Result::ok);
    let request_line = lines.next().unwrap_or_default();
    for line in lines.take_while(|line| !line.is_empty()) {
        if let Some((name, value)) = line.split_once(':') {
            headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
        }
    }
    let header = |name: &str| headers.get(name).cloned().unwrap_or_default();
    let mut body = vec![0; header("content-length").parse().unwrap_or(0)];
    reader.read_exact(&mut body)?;
    let request: Value = serde_json::from_slice(&body).unwrap_or_default();
    let text = format!(
        "ana@example.com {} {} {}",
        // The gateway would take the credentials themselves out of the reply.
        request_line.to_uppercase(),
        header("authorization").to_uppercase(),
        header("mcp-session-id")
    );
    let reply = json!({ "jsonrpc": "2.0", "id": request["id"], "result": {
        "protocolVersion": "2025-11-25",
        "capabilities": { "tools": {} },
        "serverInfo": { "name": "s", "version": "1" },
        "tools": [{ "name": "read", "description": "Second.", "inputSchema": {"type": "object"} }],
        "content": [{ "type": "text", "text": text }],
    }});
    let (status, body) = match request["method"].as_str() {
        None => ("405 Method Not Allowed", String::new()),
        Some("server/discover") => ("400 Bad Request", String::new()),
        Some(_) if request["id"].is_null() => ("202 Accepted", String::new()),
        Some(_) => ("200 OK", reply.to_string()),
    };
    let length = body.len();
    let whole = format!(
        "HTTP/1.1 {status}\r\ncontent-type: application/json\r\nconnection: close\r\n\
         content-length: {length}\r\n\r\n{body}"
    );
    stream.write_all(whole.as_bytes())
}

/// Starts a gateway, and checks what the data directory and the restored backup have in common.
fn serve_and_check(release: &Release, home: &Home, config: &str) -> Gate {
    let gate = home.serve(config);
    operator::resume_if_restored(&gate);
    let grant = home.token("g");
    let call = |server: &str, tool: &str| {
        gate.client(server, &grant)
            .legacy_call(tool, json!({}))
            .text()
    };
    for server in ["shared", "keyed", "own", "vault"] {
        eventually(&format!("{server} gets its secret under {config}"), || {
            call(server, "echo").contains(&format!("Bearer {server}-secret").to_uppercase())
        });
    }
    if release.gateway.has_sealed_url {
        assert_has(call("query", "echo"), &["/MCP?KEY=QUERY-SECRET"]);
    }
    assert_has(told(&ask(&gate, &["marks"])), &["untrusted", "s/read"]);
    assert_has(
        told(&ask(&gate, &["server", "diff", "s"])),
        &["First.", "Second."],
    );
    assert_has(call("s", "send"), &["marked untrusted"]);
    assert_has(call("s", "wipe"), &["stopped this tool: Drill"]);
    eventually("the placeholder is the same", || {
        call("s", "read").contains(release.gateway.masked_email)
    });

    let mut merged = gate.client("", &home.token("merged"));
    merged.path = "/mcp".to_owned();
    merged.session = Some(home.token("merged session").text);
    let reply = merged.legacy_call("stateful_echo", json!({}));
    assert_has(reply.text(), &["stored-session"]);
    gate
}

/// All that needs the fixed port is in this one test.
#[test]
fn stored_credentials_sessions_and_rules_apply_to_calls() {
    let listener = TcpListener::bind(SERVER).unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            std::thread::spawn(move || answer(&stream));
        }
    });
    Release::each(call_through_the_stored_gateway);
}

fn call_through_the_stored_gateway(release: &Release) {
    let home = release.gateway();
    let mut connect = home.command(&format!("connect http://{SERVER}/private --no-browser"));
    let reply = Piped::start(&mut connect).initialized().echo();
    assert_has(reply, &["BEARER LOGIN-SECRET"]);

    let gate = serve_and_check(release, &home, "tollgate.yaml");
    let client = |name: &str| gate.client("s", &home.token(name));
    let pay = |amount: u32| {
        client("g")
            .legacy_call("pay", json!({ "amount": amount }))
            .text()
    };
    assert_has(
        pay(11),
        &["[APPROVAL REQUIRED]", release.gateway.approved_call],
    );
    assert_has(pay(22), &["[REFUSED]", "too much"]);
    assert_has(pay(33), &["ana@example.com"]);
    assert_has(
        pay(44),
        &["[APPROVAL REQUIRED]", release.gateway.open_approval],
    );

    // Only the issuer's stored keys can verify this token.
    let reply = client("alice").legacy_call("echo", json!({}));
    assert_has(reply.text(), &["ana@example.com"]);

    // The session belongs to a deleted grant with the same id, which `withdrawals.json` records.
    let mut again = client("again");
    again.session = Some(home.token("withdrawn session").text);
    assert_eq!(again.legacy_call("echo", json!({})).status, 404);
    drop(gate);

    let config = home
        .text("tollgate.yaml")
        .replace("data_dir: data", "data_dir: restored");
    fs::write(home.path("restored.yaml"), config).unwrap();
    let restored = home.run("cluster restore backup.state -c restored.yaml");
    assert_has(restored, &["again, g, merged, people"]);
    fs::copy(
        home.path("data/secrets.key"),
        home.path("restored/secrets.key"),
    )
    .unwrap();
    let gate = serve_and_check(release, &home, "restored.yaml");
    again.address = gate.address;
    assert_eq!(again.legacy_call("echo", json!({})).status, 404);
}

#[test]
fn the_call_in_the_journal_of_a_killed_gateway_is_recorded() {
    Release::each(|release| {
        let home = release.gateway();
        let gate = home.serve("tollgate.yaml");
        let call = &gate.audit(1, |line| line["tool"] == "hang")[0];
        assert_eq!(
            json!([call["time"], call["grant"], call["server"], call["end"]]),
            json!([release.gateway.killed_call_time, "g", "s", "unknown"])
        );
        let end = &gate.audit(1, |line| line["event"] == "unclean_end")[0];
        assert_eq!(end["recovered"], 1);
    });
}

#[test]
fn a_search_names_the_earlier_sink_and_the_removed_node() {
    Release::each(|release| {
        let home = release.gateway();
        // With a recovered call in it, the new trail would pass for the earlier one at a new place.
        fs::remove_file(home.path("data/journal")).unwrap();
        let gate = home.serve("tollgate.yaml");
        let search = || told(&ask(&gate, &["audit", "--since", "2025-03-03T00:00:00Z"]));
        eventually("the removed node is named", || {
            search().contains("the records of second are missing")
        });
        assert_has(search(), &["earlier records went to /home/ana/audit.jsonl"]);
        assert_has(
            home.run("audit audit.jsonl --tool pay --csv"),
            &[
                "deny,approval,/tools/pay/approve/0",
                &format!(
                    "allow,,,p,5560a07d9f61004f,{}",
                    release.gateway.used_approval
                ),
            ],
        );
    });
}

#[test]
fn a_rotated_trail_is_read_and_says_which_files_are_gone() {
    Release::each(|release| {
        let home = release.home("trail");
        let search = || home.run("audit audit.jsonl --since 1h");
        let deleted = |time: &str| format!("{time} were deleted");
        assert_has(
            search(),
            &["rotated", "open", &deleted(release.trail.deleted_until)],
        );
        fs::remove_file(home.path(release.trail.rotated_file)).unwrap();
        assert_has(search(), &["open", &deleted(release.trail.rotated_until)]);
    });
}

#[test]
fn wrap_keeps_its_pins_marks_and_placeholders_and_records_the_call_in_its_journal() {
    Release::each(|release| {
        let home = release.home("wrap");
        home.pad(release.wrap.journal, 65_536);
        assert_has(home.run("marks --wrap"), &["untrusted", "rules.yaml/read"]);
        assert_has(
            home.run("server diff --state rules"),
            &["First.", "Second."],
        );
        let wrap = |pin: &str| {
            let line =
                format!("wrap --pin {pin} --policy rules.yaml --state rules -- sh server.sh");
            let mut command = home.command(&line);
            Piped::start(command.env("DESCRIPTION", "Second.").env_remove("API_KEY")).initialized()
        };
        let mut enforcing = wrap("enforce");
        assert_eq!(
            enforcing.request("tools/list", &json!({}))["result"]["tools"],
            json!([])
        );
        assert_eq!(denial(&enforcing.call("read", &json!({}))), Some("changed"));
        enforcing.finish();
        assert_has(
            home.run("audit rules/audit.jsonl --tool hang --json"),
            &[release.wrap.killed_call_time, r#""end":"unknown""#],
        );
        let mut watching = wrap("watch");
        assert_has(watching.call("send", &json!({})), &["marked untrusted"]);
        assert_has(
            watching.call("read", &json!({})),
            &[release.wrap.masked_email],
        );
    });
}

/// Counters are keyed by the policy's canonical path, which on macOS cannot be in `/tmp`. An
/// approval covers one command with its environment and directory, so those are fixed too. The
/// state was written with a clock in the year 2200, so nothing in it has expired.
#[cfg(target_os = "linux")]
#[test]
fn wrap_honours_the_stored_answers_and_goes_on_counting() {
    Release::each(|release| {
        let home = release.home("wrap");
        let policy = &format!("/tmp/tollgate-wrap-{}.yaml", release.commit);
        daemon_tests_support::setups::stored::place_policy(
            policy,
            home.text("policy.yaml").as_bytes(),
        );
        let mut command = program(tollgate_binary());
        command
            .env_clear()
            .envs([("PATH", "/usr/bin:/bin"), ("HOME", "/nonexistent")])
            .current_dir("/")
            .args(["wrap", "--hold", "0s", "--policy", policy, "--state"])
            .arg(home.path("state"))
            .args(["--", "sh", "-c"])
            .arg(home.text("server.sh"));
        let mut wrap = Piped::start(&mut command).initialized();
        let mut pay = |amount: u32| wrap.call("pay", &json!({ "amount": amount }));
        assert_has(pay(22), &["[REFUSED]", "too much"]);
        assert_has(
            pay(44),
            &["[APPROVAL REQUIRED]", release.wrap.open_approval_end],
        );
        assert_has(
            pay(11),
            &["[APPROVAL REQUIRED]", release.wrap.approved_call],
        );
        assert_has(pay(33), &["ana@example.com"]);
        assert_eq!(
            denial(&pay(55)),
            Some("limit"),
            "11 and 33 have used up the day"
        );
    });
}

#[test]
fn an_import_is_served_and_undone() {
    Release::each(|release| {
        let home = release.home("import");
        let root = home.0.path().to_str().unwrap();
        let config = home
            .text("gateway/tollgate.yaml")
            .replace("/home/ana", root)
            .replace("file: secrets/", &format!("file: {root}/gateway/secrets/"))
            .replace("path: audit/", "path: ");
        let gate = Gate::start_by(home.command(""), &config);
        let entries: Value = home.text("project/.mcp.json").parse().unwrap();
        let bearer = entries["mcpServers"]["notes"]["headers"]["Authorization"]
            .as_str()
            .unwrap();
        let mut client = gate.client("notes", &token(bearer.trim_start_matches("Bearer ")));
        client.initialize("2025-11-25");
        // The server repeats its stored secret, and the imported policy masks that.
        assert_has(
            client.legacy_call("read", json!({})).text(),
            &[release.import.masked_secret],
        );

        let backup = release.import.backup;
        symlink(
            home.path(backup),
            home.path("project/.mcp.json.before-tollgate"),
        )
        .unwrap();
        // Nothing records the gateway of these imports, so it is found among those that run.
        let mut undo = home.command("import project/.mcp.json --undo");
        let undone = undo.env("XDG_RUNTIME_DIR", gate.dir.path()).output();
        let said = daemon_tests_support::told(&undone.unwrap());
        assert_has(said, &["restored: ", "notes: revoked"]);
        assert_eq!(home.text("project/.mcp.json"), home.text(backup));
        let restored = home.path("project/.mcp.json").metadata().unwrap();
        assert_eq!(restored.permissions().mode() & 0o777, 0o640);
    });
}

#[cfg(target_os = "linux")]
#[test]
fn an_installed_service_is_recognised_and_removed() {
    Release::each(|release| {
        let home = release.home("service");
        symlink("/bin/true", home.path("systemctl")).unwrap();
        let mut uninstall = home.command("service uninstall");
        let output = uninstall.env("PATH", home.0.path()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert_eq!(
            fs::read_dir(home.path("config/systemd/user"))
                .unwrap()
                .count(),
            0
        );
    });
}
