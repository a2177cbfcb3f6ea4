//! What commands print: strangers' text stays text, and a served folder that holds the policy is named.

use daemon_tests_support::{
    scripted::{Scripted, reply},
    *,
};
use serde_json::{Value, json};
use std::{fs, io::Write as _, path::Path, process::Stdio};

/// It sets a terminal's title, clears the screen, forges a line and turns the rest around.
const HOSTILE: &str = "x\u{1b}]0;t\u{7}\u{9b}2J\nforged\u{2028}\u{202e}\u{85}";

/// Standard output and standard error of a command that gets this input.
fn printed(dir: &Path, arguments: &[&str], input: &str) -> [String; 2] {
    let mut command = program(tollgate_binary());
    command
        .args(arguments)
        .current_dir(dir)
        .env("XDG_STATE_HOME", dir.join("state"));
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
    let output = child.wait_with_output().unwrap();
    [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap())
}

#[track_caller]
fn is_text(shown: &str) {
    assert!(shown.contains("forged"), "{shown}");
    let is_active = |c: char| c != '\n' && proto::printable::is_active(c);
    assert!(
        !shown.contains(is_active) && !shown.contains("\nforged"),
        "{shown:?}"
    );
}

#[test]
fn names_from_servers_and_files_drive_no_terminal_and_forge_no_line() {
    let server = Scripted::start(|_, message, stream| {
        let tool = json!({ "name": HOSTILE, "inputSchema": { "properties": { HOSTILE: { "type": HOSTILE } } } });
        let result = json!({ "supportedVersions": ["2026-07-28"], "tools": [tool] });
        let response = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
        reply(stream, "200 OK", "application/json", response.to_string());
    });
    let (dir, url) = (
        tempfile::tempdir().unwrap(),
        format!("http://{}/mcp", server.address),
    );
    // As escapes the characters count as meant, so that they get as far as a message.
    let write = |name: &str, content: Value| {
        let text = proto::printable::json(&content.to_string()).into_owned();
        fs::write(dir.path().join(name), text).unwrap();
    };
    write("config.json", json!({ "servers": { "s": { "url": url } } }));
    write(
        "key.json",
        json!({ "version": "1", "default": "allow", HOSTILE: 1 }),
    );
    write("section.json", json!({ "servers": {}, HOSTILE: 1 }));
    write(
        "client.json",
        json!({ "mcpServers": { HOSTILE: { "url": url } } }),
    );
    for arguments in [
        &["tools", &url][..],
        &["check", "--live", "config.json"],
        &["check", "key.json"],
        &["check", "section.json"],
        &["serve", "--config", "section.json"],
        &["wrap", "--policy", "key.json", "--", "cat"],
        &["import", "--wrap", "--write", "--out", ".", "client.json"],
    ] {
        is_text(&printed(dir.path(), arguments, "").concat());
    }
    let list = Client::modern_body("tools/list", json!({}));
    let call = Client::modern_body("tools/call", json!({ "name": HOSTILE }));
    write("deny.json", json!({ "version": "1", "default": "deny" }));
    let [_, log] = printed(
        dir.path(),
        &["wrap", "-c", "deny.json", "--upstream", &url],
        &format!("{list}\n{call}\n"),
    );
    is_text(&log);
}

#[test]
fn wrap_prints_the_warnings_of_its_policy() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(
        dir.path().join("p.yaml"),
        "version: 1\ndefault: allow\nhide: [delete drop]\n",
    )
    .unwrap();
    let [_, log] = printed(dir.path(), &["wrap", "-c", "p.yaml", "--", "true"], "");
    assert!(
        log.contains("p.yaml:3:") && log.contains("warning"),
        "{log}"
    );
}

#[test]
fn an_audit_line_is_one_line_for_every_reader() {
    let (server, token) = (upstream(), new_token());
    let policy = inline("p", &json!({ "version": "1", "default": "allow" }));
    let gate = Gate::before(&server, &policy, &[("g", &token, "p")], "");
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    client.legacy_call(HOSTILE, json!({ HOSTILE: 1 }));
    let line = gate.audit(1, |line| line["tool"] == HOSTILE).remove(0);
    assert_eq!(line["argument_keys"], json!([HOSTILE]));
    is_text(&fs::read_to_string(gate.path("audit.jsonl")).unwrap());
}

#[test]
fn check_import_and_wrap_warn_of_a_served_folder_that_holds_the_policy() {
    let dir = tempfile::tempdir().unwrap();
    let write =
        |name: &str, content: Value| fs::write(dir.path().join(name), content.to_string()).unwrap();
    fs::create_dir(dir.path().join("notes")).unwrap();
    write("policy.json", json!({ "version": "1", "default": "allow" }));
    let whole = dir.path().display().to_string();
    for (folder, is_exposed) in [
        (".", true),
        ("--root=notes/..", true),
        (&whole, true),
        ("notes", false),
    ] {
        let server = json!({ "command": "/usr/bin/true", "args": [folder], "same_user": true });
        write("config.json", json!({ "servers": { "files": server } }));
        let entry = json!({ "command": "/usr/bin/true", "args": [folder] });
        write(".mcp.json", json!({ "mcpServers": { "files": entry } }));
        for arguments in [
            &["check", "config.json"][..],
            &["wrap", "--policy", "policy.json", "--", "true", folder],
            &["import", "--force", "--out", ".", ".mcp.json"],
            &["import", "--wrap", "--out", ".", ".mcp.json"],
        ] {
            let [_, log] = printed(dir.path(), arguments, "");
            assert_eq!(
                log.contains("is given the folder"),
                is_exposed,
                "{arguments:?} {folder}: {log}"
            );
        }
    }
}
