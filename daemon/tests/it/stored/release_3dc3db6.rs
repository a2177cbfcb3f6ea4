//! What 3dc3db6 was the first release to store: moved and ended grants, generations, tasks, polled
//! calls, the settings of sessions, and the link from an import's backup to its configuration. The
//! tests in `releases` and `protect` open the rest.

use daemon_tests_support::{
    scripted::{http, read_message},
    setups::{
        releases::RELEASE_3DC3DB6,
        stored::{Home, assert_has},
    },
    *,
};
use serde_json::{Value, json};
use std::{
    fs,
    io::{BufReader, Write as _},
    net::TcpListener,
    os::unix::fs::symlink,
    path::Path,
    sync::{Arc, Mutex},
};

/// A stored call is cancelled only at the URL at which it began, so its port is a fixed one.
const SERVER: &str = "127.0.0.1:17442";

/// A configuration that `import` wrote, for a copy of its folder with this data directory.
fn imported_config(home: &Home, file: &str, data_dir: &str) -> String {
    let root = home.0.path().to_str().unwrap();
    let text = home.text(file).replace("cluster: { name: first }", "");
    (text + "cluster: { name: first }\n")
        .replace("dir: /home/ana/project", &format!("dir: {root}"))
        .replace("data_dir: data", &format!("data_dir: {root}/{data_dir}"))
        .replace("file: secrets/", &format!("file: {root}/secrets/"))
        .replace("path: audit/", "path: ")
}

fn serve(home: &Home, config: &str) -> Gate {
    let mut command = home.command("");
    command.env("PATH", Path::new(tollgate_binary()).parent().unwrap());
    let gate = Gate::start_by(command, config);
    eventually("the stored grants are served", || {
        call(&gate, home, "rotated", "rotated").status == 200
    });
    gate
}

fn call(gate: &Gate, home: &Home, server: &str, token: &str) -> Reply {
    let mut client = gate.client(server, &home.token(token));
    client.initialize("2025-11-25");
    client.legacy_call("echo", json!({}))
}

fn check_moved_grants(gate: &Gate, home: &Home) {
    for (server, token, status, denial) in [
        ("untouched", "untouched", 200, None),
        ("narrowed", "narrowed", 200, Some("hidden")),
        ("rotated", "rotated away", 401, None),
        ("revoked", "revoked", 401, None),
        ("deleted", "deleted", 401, None),
        ("ended", "ended", 200, None),
    ] {
        let reply = call(gate, home, server, token);
        assert_eq!(reply.status, status, "{token}: {}", reply.text());
        assert_eq!(reply.denial().as_deref(), denial, "{token}");
    }
}

/// Only `ended-grants.json` keeps the entry in `imported.yaml` from reviving the deleted grant.
#[test]
fn moved_grants_hold_with_and_without_their_entries() {
    for file in ["tollgate.yaml", "imported.yaml"] {
        let home = RELEASE_3DC3DB6.home("grants");
        let gate = serve(&home, &imported_config(&home, file, "data"));
        check_moved_grants(&gate, &home);
    }
}

#[test]
fn moved_grants_hold_after_a_restore() {
    let home = RELEASE_3DC3DB6.home("grants");
    let config = imported_config(&home, "tollgate.yaml", "restored");
    fs::write(home.path("restored.yaml"), &config).unwrap();
    let restored = home.run("cluster restore backup.state -c restored.yaml");
    assert_has(restored, &["narrowed", "rotated"]);
    let gate = serve(&home, &config);
    operator::done(&gate, &["resume", "all"]);
    check_moved_grants(&gate, &home);
}

/// A lease client cannot serve without its cluster, so the voter gets that client's file.
#[test]
fn an_end_that_only_a_file_gave_a_moved_grant_holds() {
    let home = RELEASE_3DC3DB6.home("grants");
    let ends = home.path("lease-client/ended-grants.json");
    fs::copy(ends, home.path("data/ended-grants.json")).unwrap();
    let gate = serve(&home, &imported_config(&home, "tollgate.yaml", "data"));
    assert_eq!(call(&gate, &home, "ended", "ended").status, 401);
}

/// The deleted grant with this id had made one call, and the present one has made two of three.
#[test]
fn a_grant_with_a_deleted_ones_id_keeps_its_own_counter() {
    let home = RELEASE_3DC3DB6.home("grants");
    let gate = serve(&home, &imported_config(&home, "tollgate.yaml", "data"));
    let mut denials = std::iter::repeat_with(|| call(&gate, &home, "untouched", "again").denial())
        .filter(|denial| denial.as_deref() != Some("unreachable"));
    assert_eq!(denials.next(), Some(None));
    assert_eq!(denials.next(), Some(Some("limit".to_owned())));
}

/// Plays a Legacy server that has been restarted, and notes each message that it gets.
fn restarted_server() -> Arc<Mutex<Vec<Value>>> {
    let received = Arc::<Mutex<Vec<Value>>>::default();
    let noted = received.clone();
    let listener = TcpListener::bind(SERVER).unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let Some(message) = read_message(&mut BufReader::new(&stream)) else {
                continue;
            };
            let mut noted = noted.lock().unwrap();
            let is_renewed = noted.iter().any(|own| own["method"] == "initialize");
            let result = json!({
                "protocolVersion": "2025-11-25",
                "capabilities": { "logging": {}, "resources": { "subscribe": true } },
                "contents": [],
                "taskId": "stored-task",
                "status": "cancelled",
            });
            let response = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
            let (status, body) = match message["method"].as_str() {
                None => (405, String::new()),
                Some("server/discover") => (400, String::new()),
                Some(method) if method != "initialize" && !is_renewed => (404, String::new()),
                Some(_) if message["id"].is_null() => (202, String::new()),
                Some(_) => (200, response.to_string()),
            };
            noted.push(message);
            let headers = "application/json\r\nConnection: close\r\nMcp-Session-Id: renewed";
            let _ = stream.write_all(http(status, headers, &body).as_bytes());
        }
    });
    received
}

/// All that needs the fixed port is in this one test.
#[test]
fn stored_calls_are_cut_and_a_renewed_session_gets_its_stored_settings() {
    let received = restarted_server();
    let params_of = |method: &str| -> Vec<Value> {
        let all = received.lock().unwrap();
        let meant = all.iter().filter(|message| message["method"] == method);
        meant.map(|message| message["params"].clone()).collect()
    };
    let home = RELEASE_3DC3DB6.home("calls");
    let gate = home.serve("tollgate.yaml");

    let mut listener = gate.client("", &home.token("listener"));
    listener.path = "/mcp".to_owned();
    listener.session = Some(home.token("session").text);
    eventually("the session goes on", || {
        let reply = listener.legacy("resources/read", json!({ "uri": "a:z" }));
        reply.text().contains("contents")
    });
    assert_eq!(
        params_of("logging/setLevel"),
        [json!({ "level": "warning" })]
    );
    assert_eq!(params_of("resources/subscribe"), [json!({ "uri": "a:b" })]);

    assert!(params_of("tasks/cancel").is_empty());
    ask(&gate, &["grant", "revoke", "agent"]);
    for tool in ["export", "polled"] {
        let line = &gate.audit(1, |line| line["end"] == "cut" && line["tool"] == tool)[0];
        assert_eq!(line["grant"], "agent");
    }
    assert_eq!(params_of("tasks/cancel")[0]["taskId"], "stored-task");
    let cancelled = &params_of("notifications/cancelled")[0]["requestId"];
    assert_has(cancelled, &["stored-request"]);
}

#[test]
fn an_undo_finds_the_configuration_by_the_link_beside_its_backup() {
    let home = RELEASE_3DC3DB6.home("import");
    let backup = RELEASE_3DC3DB6.import.backup;
    let config = "gateway/tollgate.yaml";
    let root = home.0.path().to_str().unwrap();
    let moved = home.text(config).replace("/home/ana", root);
    fs::write(home.path(config), moved).unwrap();
    for (target, link) in [
        (backup, "project/.mcp.json.before-tollgate"),
        (config, &format!("{backup}.config-1")),
    ] {
        symlink(home.path(target), home.path(link)).unwrap();
    }
    assert_has(home.text(config), &["token_sha256"]);
    let undone = home.command("import project/.mcp.json --undo").output();
    let undone = undone.unwrap();
    assert!(undone.status.success(), "{undone:?}");
    assert_has(told(&undone), &["restored: ", config]);
    let after = home.text(config);
    assert!(
        !after.contains("token_sha256") || after.contains("revoked: true"),
        "{after}"
    );
}
