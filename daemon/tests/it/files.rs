//! Files as people save them, and files that are too large, through the commands and a running gateway.

use daemon_tests_support::{
    setups::files::{capped, create, revoke},
    *,
};
use serde_json::json;
use std::{fs, path::Path};

const HIDING: &str =
    "{\"version\": 1, \"default\": \"allow\", \"hide\": [\n  // never\n  \"echo\"]}\n";

/// Runs a command, and asserts its success or failure and a part of what it prints.
fn assert_run(dir: &Path, arguments: &[&str], success: bool, part: &str) {
    let output = capped().current_dir(dir).args(arguments).output().unwrap();
    let told = told(&output);
    let code = output.status.code();
    assert!(
        code.is_some_and(|code| (code == 0) == success),
        "{arguments:?}: {code:?} {told}"
    );
    assert!(told.contains(part), "{arguments:?}: {told}");
}

fn utf16(text: &str) -> Vec<u8> {
    let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn a_gateway_reads_each_of_its_files_as_powershell_and_a_chat_leave_it() {
    let (upstream, token) = (upstream(), new_token());
    let dir = tempfile::tempdir().unwrap();
    let grants = format!(
        "```yaml\n- ID: g\n\u{a0}\u{a0}token_sha256: {}\n  expires: 2099-03-04\n  servers: {{s: p}}\n---\n```\n",
        token.sha256
    );
    let config = format!(
        "Servers: {{s: {{url: '{}', timeout: 1 minute, headers: {{X-Key: {{file: key}}}}}}}}\nbounds: {{sessions_grant: '4'}}\n\
         policies: {{p: {{file: p.json}}, q: {{Inline: {{version: 1, default: Deny}}}}}}\ngrants_files: [grants.yaml]\n",
        upstream.url()
    );
    let client = "// mine\n{\"mcpServers\": {\"a\": {\"command\": \"cat\",}}}\n";
    for (name, text) in [
        ("p.json", HIDING),
        ("grants.yaml", &grants),
        ("key", "secret\n"),
        ("saved.yaml", &config),
        ("client.json", client),
    ] {
        fs::write(dir.path().join(name), utf16(text)).unwrap();
    }
    let run = |arguments: &[&str], part| assert_run(dir.path(), arguments, true, part);
    run(
        &["check", "saved.yaml", "--call", "echo"],
        "denied (hidden)",
    );
    run(
        &["import", "client.json", "--wrap", "--policy", "a=p.json"],
        "\"wrap\"",
    );
    let gate = Gate::start_in(dir, &config);
    let denial = gate.client("s", &token).call("echo", json!({})).denial();
    assert_eq!(denial.as_deref(), Some("hidden"));
    let put = ask(
        &gate,
        &["policy", "put", "r", gate.path("p.json").to_str().unwrap()],
    );
    assert!(put.status.success(), "{}", told(&put));
    fs::write(gate.path("p.json"), HIDING.replace("echo", "an echo")).unwrap();
    gate.signal(rustix::process::Signal::HUP);
    eventually("a reload warns", || {
        gate.log().contains("one name with a space")
    });
}

#[test]
fn check_names_what_is_wrong_with_a_file_and_shows_how_it_read_a_snippet() {
    let dir = tempfile::tempdir().unwrap();
    let inline = "policies:\n  p:\n    inline: {version: 1, default: allow, hide: [“a”]}\n";
    let flat = "tools:\na:\nrules:\n- action: deny\nb:\nrules:\n- action: allow\n";
    for (text, success, part) in [
        ("", false, "f:1:1: error: the file is empty"),
        (inline, false, "f:3:49: error: the typographic quote"),
        (
            "{\"hosts\": ['a', // b\n \"c\"]}",
            false,
            "f:1:17: error: a comment",
        ),
        (
            "hosts: []\nlog: {level: info\u{200b}}",
            true,
            "f:2:14: warning: this text contains a zero-width",
        ),
        (
            flat,
            true,
            "    tools:\n      a:\n        rules:\n          - action: deny\n      b:\n",
        ),
    ] {
        fs::write(dir.path().join("f"), text).unwrap();
        assert_run(dir.path(), &["check", "f", "--call", "a"], success, part);
    }
}

#[test]
fn a_file_without_an_end_is_refused_by_every_command_and_a_pipe_is_read() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("client.json"), "{\"mcpServers\": {}}").unwrap();
    for line in [
        "check /dev/zero",
        "wrap -c /dev/zero -- cat",
        "import /dev/zero",
        "import client.json --policy a=/dev/zero",
        "connect http://127.0.0.1:1/mcp --token-file /dev/zero",
        "policy put p /dev/zero --socket none",
    ] {
        let arguments: Vec<_> = line.split(' ').collect();
        assert_run(dir.path(), &arguments, false, "longer than");
    }
    for (text, part) in [(HIDING, "1 name hidden"), ("servers: {}", "fine")] {
        let script = "exec \"$0\" check <(printf %s \"$1\")";
        let arguments = ["-c", script, tollgate_binary(), text];
        let output = program("bash").args(arguments).output().unwrap();
        assert!(told(&output).contains(part), "{}", told(&output));
    }
}

#[test]
fn a_revocation_does_not_wait_for_policies_to_be_compiled() {
    let upstream = upstream();
    let policy = inline("p", &json!({ "version": "1", "default": "allow" }));
    let config = format!(
        "servers: {{s: {{url: '{}'}}}}\npolicies:\n{policy}",
        upstream.url()
    );
    let gate = Gate::start_by(capped(), &config);
    let (kept, revoked) = (create(&gate, "kept"), create(&gate, "revoked"));
    // Reading these takes minutes, and each is within every bound.
    let names: Vec<_> = (0..100_000).map(|i| format!("t{i}")).collect();
    let errors = json!({ "version": "1", "default": "allow", "hide": names, "later": 1 });
    fs::write(gate.path("slow.json"), errors.to_string()).unwrap();
    let slow: String = (0..2000)
        .map(|i| format!("  q{i}: {{file: slow.json}}\n"))
        .collect();
    gate.rewrite(&format!("{config}{slow}"));
    gate.signal(rustix::process::Signal::HUP);
    assert_eq!(kept.call("echo", json!({})).denial(), None);
    revoke(&gate, "revoked", &revoked);
    assert!(!gate.log().contains("reload rejected"), "{}", gate.log());
    assert_eq!(kept.call("echo", json!({})).denial(), None);
}

#[test]
fn a_command_that_meets_a_revocation_of_an_emptied_file_says_how_to_lift_it() {
    let upstream = upstream();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("grants.yaml");
    let grant = json!({ "id": "old", "token_sha256": new_token().sha256, "revoked": true, "servers": { "s": "p" } });
    fs::write(&file, json!([grant]).to_string()).unwrap();
    let config = format!(
        "servers: {{s: {{url: '{}'}}}}\npolicies: {{p: {{inline: {{version: 1, default: allow}}}}}}\ngrants_files: [grants.yaml]\n",
        upstream.url()
    );
    let gate = Gate::start_in(dir, &config);
    let reload_with = |text| {
        fs::write(&file, text).unwrap();
        assert!(ask(&gate, &["reload"]).status.success());
    };
    let create = ["grant", "create", "--id", "old", "--server", "s=p"];
    reload_with("");
    for arguments in [&create[..], &["grant", "delete", "old"]] {
        let refused = ask(&gate, arguments);
        let said = told(&refused);
        assert!(
            !refused.status.success() && said.contains("grants.yaml is empty: write `[]`"),
            "{said}"
        );
    }
    reload_with("[]");
    let created = ask(&gate, &create);
    assert!(created.status.success(), "{}", told(&created));
}
