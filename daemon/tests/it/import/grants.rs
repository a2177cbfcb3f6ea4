//! The grants of an import: one caller, which commands and the dashboard can change.

use super::STRICT;
use daemon_tests_support::{
    Gate, Token, ask,
    dashboard::Tab,
    eventually, new_token,
    setups::{
        import::{FILE, IMPORT, Project, assert_says, serving},
        own_reply::two_nodes,
        rules::done,
    },
    told, upstream,
};
use rustix::process::Signal;
use serde_json::json;
use std::{fs, os::unix::fs::PermissionsExt as _};

fn imported(url: &str) -> Project {
    let entry = json!({ "url": url });
    let project = Project::of(".mcp.json", json!({ "mail": entry, "notes": entry }));
    project.import(&["--write"]).unwrap();
    project
}

/// Also returns the tokens of `mail` and `notes`.
fn start(project: Project) -> (Gate, [Token; 2]) {
    let tokens = ["mail", "notes"].map(|server| project.token(server));
    // The tests' gateway has an audit file of its own.
    let config = project
        .read("tollgate.yaml")
        .replace("\naudit:", "\n#audit:");
    (Gate::start_in(project.0, &config), tokens)
}

fn config(gate: &Gate) -> String {
    fs::read_to_string(gate.path("tollgate.yaml")).unwrap()
}

fn set_mode(gate: &Gate, mode: u32) {
    fs::set_permissions(gate.path("tollgate.yaml"), fs::Permissions::from_mode(mode)).unwrap();
}

/// What a command prints, whether or not it succeeds.
fn said(gate: &Gate, line: &str) -> String {
    told(&ask(gate, &Vec::from_iter(line.split(' '))))
}

/// Changes a grant while its file is read-only. A crash before the file's edit leaves the same.
fn leave_entry(gate: &Gate, line: &str) -> String {
    set_mode(gate, 0o400);
    let output = ask(gate, &Vec::from_iter(line.split(' ')));
    set_mode(gate, 0o600);
    assert!(output.status.success(), "{}", told(&output));
    assert_says(&told(&output), "the file is read-only");
    String::from_utf8(output.stdout).unwrap()
}

fn edit(gate: &Gate, text: &str) -> Result<(), String> {
    fs::write(gate.path("tollgate.yaml"), text).unwrap();
    let output = ask(gate, &["reload"]);
    output
        .status
        .success()
        .then_some(())
        .ok_or_else(|| told(&output))
}

fn status(gate: &Gate, server: &str, token: &Token) -> u16 {
    gate.client(server, token).call("echo", json!({})).status
}

fn import_at(gate: &Gate, arguments: &[&str]) -> std::process::Output {
    let mut command = daemon_tests_support::program(daemon_tests_support::tollgate_binary());
    command
        .current_dir(gate.dir.path())
        .env("HOME", gate.path("home"))
        .env("XDG_RUNTIME_DIR", gate.path("run"));
    command
        .args(["import", ".mcp.json"])
        .args(arguments)
        .output()
        .unwrap()
}

#[test]
fn ended_tokens_leave_the_file_and_do_not_return_with_another_data_directory() {
    let server = upstream();
    let (gate, [mail, notes]) = start(imported(&server.url()));
    let before = config(&gate);
    set_mode(&gate, 0o640);
    done(&gate, "grant rotate mail");
    done(&gate, "grant revoke notes");
    let after = config(&gate);
    assert!(!after.contains("sha256:"), "{after}");
    assert!(after.starts_with(before.split("- id:").next().unwrap()));
    let file = gate.path("tollgate.yaml").metadata().unwrap();
    assert_eq!(file.permissions().mode() & 0o777, 0o640);
    assert!(!said(&gate, "status").contains("is still in"));

    edit(&gate, &before).unwrap();
    assert_says(
        &said(&gate, "status"),
        "the grant `mail` is stored in the gateway, and is still in",
    );
    let gate = gate.restart(Signal::INT);
    assert_eq!(status(&gate, "mail", &mail), 401);
    assert_says(&after, "data_dir: data");
    let elsewhere = after.replace("data_dir: data", "data_dir: other");
    fs::write(gate.path("tollgate.yaml"), elsewhere).unwrap();
    let gate = gate.restart(Signal::INT);
    assert_says(&said(&gate, "status"), "does not have them: mail, notes");
    assert_eq!(status(&gate, "mail", &mail), 401);
    assert_eq!(status(&gate, "notes", &notes), 401);
}

#[test]
fn another_nodes_entry_is_named_and_no_folder_or_deletion_brings_it_back() {
    let server = upstream();
    let token = new_token();
    let nodes = two_nodes(&format!(
        "servers: {{ s: {{ url: '{}' }} }}\n\
         policies: {{ all: {{ inline: {{ version: '1', default: allow, tools: {{}} }} }} }}\n\
         grants:\n- {{ id: g, label: s (imported from x), token_sha256: '{}', servers: {{ s: all }} }}\n",
        server.url(),
        token.sha256
    ));
    let [voter, client] = nodes.each_ref().map(|node| node.gate());
    eventually("the client serves", || status(client, "s", &token) == 200);
    assert_says(&said(voter, "grant rotate g"), "on client, the grant `g`");
    let folder = tempfile::tempdir().unwrap();
    let grants = folder.path().join("grants");
    fs::create_dir(&grants).unwrap();
    fs::write(grants.join("g.yaml"), "servers: { s: all }").unwrap();
    let apply = format!("apply {} --prune", folder.path().display());
    assert_says(&said(voter, &apply), "on client, the grant `g`");
    assert_says(&said(voter, &apply), "0 changed");
    fs::rename(grants.join("g.yaml"), grants.join("h.yaml")).unwrap();
    for line in [&*apply, "grant delete g"] {
        assert_says(&said(voter, line), "remove it there first");
    }
    assert_ne!(status(client, "s", &token), 200);
    edit(client, &config(client).replace("- { id: g", "# { id: g")).unwrap();
    done(voter, "grant delete g");
    assert_ne!(status(client, "s", &token), 200);
}

#[test]
fn a_voters_entry_ends_a_moved_grant_everywhere_and_a_lease_clients_cannot_be_taken_back() {
    let server = upstream();
    let grants = ["a", "b", "c", "d"].map(|id| (id, new_token()));
    let entries = grants.each_ref().map(|(id, token)| {
        format!(
            "- {{ id: {id}, label: s (imported from x), token_sha256: '{}', servers: {{ s: all }} }}\n",
            token.sha256
        )
    });
    let mut nodes = two_nodes(&format!(
        "servers: {{ s: {{ url: '{}' }} }}\n\
         policies: {{ all: {{ inline: {{ version: '1', default: allow }} }} }}\ngrants:\n{}",
        server.url(),
        entries.concat()
    ));
    let [voter, client] = nodes.each_ref().map(|node| node.gate());
    let statuses = |gate: &Gate| grants.each_ref().map(|(_, token)| status(gate, "s", token));
    eventually("the client serves", || statuses(client) == [200; 4]);
    for (id, _) in &grants {
        leave_entry(voter, &format!("grant set {id} --label Mine"));
    }
    let original = config(client);
    for (gate, [revoked, expired]) in [
        (voter, ["id: a,", "id: b,"]),
        (client, ["id: c,", "id: d,"]),
    ] {
        let ended = config(gate)
            .replace(revoked, &format!("{revoked} revoked: true,"))
            .replace(
                expired,
                &format!("{expired} expires: '2020-01-01T00:00:00Z',"),
            );
        edit(gate, &ended).unwrap();
    }
    eventually("all have ended", || statuses(client) == [401; 4]);
    let refusal = edit(client, &original).unwrap_err();
    assert_says(&refusal, "`c`, and cannot revive it");
    assert_says(&refusal, "`d`, and cannot revive it");
    let client = nodes[1].gate.take().unwrap().restart(Signal::INT);
    eventually("they stay so", || statuses(&client) == [401; 4]);
}

#[test]
fn an_old_file_does_not_revive_the_token_of_a_deleted_grant() {
    let server = upstream();
    let (gate, [mail, notes]) = start(imported(&server.url()));
    let old = config(&gate);
    done(&gate, "grant revoke mail");
    done(&gate, "grant delete mail");
    edit(&gate, &old).unwrap();
    assert_eq!(status(&gate, "mail", &mail), 401);
    let gate = gate.restart(Signal::INT);
    assert_says(&said(&gate, "status"), "no file can bring it back");
    said(&gate, "grant set mail --label Mine");
    assert_eq!(status(&gate, "mail", &mail), 401);
    assert_eq!(status(&gate, "notes", &notes), 200);
}

#[test]
fn an_undo_ends_its_tokens_at_a_running_gateway() {
    let server = upstream();
    let (gate, [mail, mut notes]) = start(imported(&server.url()));
    done(&gate, "grant set mail --label Mine");
    notes.text = done(&gate, "grant rotate notes").trim().to_owned();
    let astray = import_at(&gate, &["--undo", "--out", "elsewhere"]);
    assert!(!astray.status.success());
    assert_says(&told(&astray), "--out");
    let undone = import_at(&gate, &["--undo"]);
    assert!(undone.status.success(), "{}", told(&undone));
    assert_eq!(status(&gate, "mail", &mail), 401);
    assert_eq!(status(&gate, "notes", &notes), 401);
}

#[test]
fn an_undo_without_the_gateway_revokes_in_the_file_and_fails_for_a_stored_grant() {
    let server = upstream();
    let (mut gate, [mail, notes]) = start(imported(&server.url()));
    done(&gate, "grant set mail --label Mine");
    gate.signal(Signal::INT);
    gate.wait();
    let undone = import_at(&gate, &["--undo"]);
    assert!(!undone.status.success());
    assert_says(&told(&undone), "these stored grants: mail");
    let mut gate = gate.restart_ended();
    assert_eq!(status(&gate, "notes", &notes), 401);
    assert!(import_at(&gate, &["--undo"]).status.success());
    assert_eq!(status(&gate, "mail", &mail), 401);
    gate.signal(Signal::INT);
    gate.wait();
    assert_says(
        &told(&import_at(&gate, &["--write"])),
        "mail: was imported before",
    );
    assert_says(&config(&gate), "id: mail-2");
}

#[test]
fn an_undo_finds_the_configuration_of_its_import() {
    let project = serving(".");
    project.import(IMPORT).unwrap();
    project.import(&[FILE, "--undo"]).unwrap();
    let grants = &project.json("out/tollgate.yaml")["grants"];
    assert_eq!(grants[0]["revoked"], true);
}

#[test]
fn a_mark_reaches_the_clients_other_servers_also_where_an_earlier_import_named_no_client() {
    let server = upstream();
    let project = imported(&server.url());
    let earlier = project.read("tollgate.yaml");
    let earlier = earlier.split_inclusive('\n');
    let earlier = String::from_iter(earlier.filter(|line| !line.contains("client: ")));
    project.write("tollgate.yaml", &earlier);
    for (file, rule) in [
        ("mail.yaml", "marks: [untrusted]"),
        ("notes.yaml", "deny_if: [{ after: [untrusted] }]"),
    ] {
        let policy = format!("version: \"1\"\ndefault: allow\ntools: {{ echo: {{ {rule} }} }}\n");
        project.write(file, &policy);
    }
    let policies = ["--policy", "mail=mail.yaml", "--policy", "notes=notes.yaml"];
    let said = project.import(&policies).unwrap();
    assert!(!said.contains("never applies"), "{said}");

    let (gate, [mail, notes]) = start(project);
    let echo = |server, token| gate.client(server, token).call("echo", json!({})).denial();
    assert_eq!(echo("notes", &notes), None);
    assert_eq!(echo("mail", &mail), None);
    assert_eq!(echo("notes", &notes).as_deref(), Some("rule"));
    assert_says(&done(&gate, "marks"), "Claude Code (mail)");
    let lines = gate.audit(3, |line| line["client"] == "Claude Code");
    assert_eq!(lines[1]["grant"], "mail");
    assert_says(&done(&gate, "audit"), "Claude Code (notes)");
    assert_says(&Tab::open(&gate).page("activity"), "Claude Code (notes)");
}

#[test]
fn an_imported_grant_takes_a_stored_policy_and_stays_revoked() {
    let server = upstream();
    let (gate, [mail, notes]) = start(imported(&server.url()));
    let strict = gate.path("strict.yaml");
    let limit = "{ limits: [{ counter: calls, window: 366d, max: 2 }] }";
    fs::write(&strict, STRICT.replace("{}", limit)).unwrap();
    done(&gate, &format!("policy put strict {}", strict.display()));
    done(&gate, "grant set mail --server mail=strict");
    let call = |gate: &Gate, tool| gate.client("mail", &mail).call(tool, json!({}));
    assert_eq!(call(&gate, "other").denial().as_deref(), Some("default"));
    assert_eq!(call(&gate, "echo").denial(), None);
    assert_eq!(done(&gate, "grant list").matches("\nmail ").count(), 1);
    done(&gate, "reload");
    done(&gate, "grant set mail --expires 90d");

    let gate = gate.restart(Signal::INT);
    eventually("the stored grant is served", || {
        call(&gate, "other").denial().as_deref() == Some("default")
    });
    assert_eq!(call(&gate, "echo").denial(), None);
    assert_eq!(call(&gate, "echo").denial().as_deref(), Some("limit"));
    done(&gate, "grant revoke mail");
    assert_eq!(call(&gate, "echo").status, 401);
    done(&gate, "grant delete mail");

    let tab = Tab::open(&gate);
    assert_says(&tab.page("grants/show?name=notes"), "grants/revoke");
    tab.submit("grants/revoke", &[("name", "notes")]);
    assert!(!config(&gate).contains("sha256:"));
    let gate = gate.restart(Signal::INT);
    assert_eq!(call(&gate, "echo").status, 401);
    let noted = gate.client("notes", &notes).call("echo", json!({}));
    assert_eq!(noted.status, 401);
}

#[test]
fn an_edit_of_the_file_still_ends_a_grant_that_a_command_has_changed() {
    let server = upstream();
    let (gate, [mail, notes]) = start(imported(&server.url()));
    let status = |server, token: &Token| status(&gate, server, token);
    let rotated = Token {
        text: leave_entry(&gate, "grant rotate mail").trim().to_owned(),
        sha256: String::new(),
    };
    leave_entry(&gate, "grant revoke notes");
    assert_eq!(
        [status("mail", &mail), status("mail", &rotated)],
        [401, 200]
    );

    let original = config(&gate);
    let ended = original.replace("- id: mail\n", "- id: mail\n    revoked: true\n");
    edit(&gate, &ended).unwrap();
    gate.audit(1, |line| {
        line["by"] == "file" && line["action"] == "grant.revoke"
    });
    edit(&gate, &original).unwrap();
    for (server, token) in [("mail", &mail), ("mail", &rotated), ("notes", &notes)] {
        assert_eq!(status(server, token), 401, "{server}");
    }
    edit(&gate, &ended).unwrap();
    let deleted = ask(&gate, &["grant", "delete", "mail"]);
    assert!(deleted.status.success());
    assert_says(&told(&deleted), "go on refusing the first token");
    let refused = ask(&gate, &["grant", "delete", "notes"]);
    assert_says(&told(&refused), "`notes` would be again what it is");
    assert_eq!(status("notes", &notes), 401);
}

#[test]
fn a_grant_that_its_file_has_ended_stays_so_after_an_edit_and_a_restart() {
    let server = upstream();
    let (gate, [mail, notes]) = start(imported(&server.url()));
    leave_entry(&gate, "grant set mail --label Mine");
    leave_entry(&gate, "grant set notes --label Mine");
    let original = config(&gate);
    let ended = original
        .replace("id: mail\n", "id: mail\n    revoked: true\n")
        .replace(
            "id: notes\n",
            "id: notes\n    expires: 2020-01-01T00:00:00Z\n",
        );
    edit(&gate, &ended).unwrap();
    fs::write(gate.path("tollgate.yaml"), original).unwrap();
    let gate = gate.restart(Signal::INT);
    assert_eq!(status(&gate, "mail", &mail), 401);
    assert_eq!(status(&gate, "notes", &notes), 401);

    // A revocation that is stored already, as after a lost reply, still cleans the file.
    leave_entry(&gate, "grant revoke mail");
    assert_says(&said(&gate, "grant revoke mail"), "has moved");
}

#[test]
fn a_change_that_the_file_or_a_stored_copy_would_defeat_is_refused() {
    let server = upstream();
    let (gate, _) = start(imported(&server.url()));
    let import = |arguments: &[&str]| import_at(&gate, arguments);
    fs::write(gate.path("strict.yaml"), STRICT).unwrap();
    leave_entry(&gate, "grant set mail --label Mine");
    let refused = import(&["--policy", "mail=strict.yaml"]);
    assert!(!refused.status.success());
    assert_says(&told(&refused), "grant set mail --server mail=NAME");

    let path = gate.path("tollgate.yaml");
    let ended = "- id: mail\n    expires: 2020-01-01T00:00:00Z\n";
    fs::write(
        &path,
        fs::read_to_string(&path)
            .unwrap()
            .replace("- id: mail\n", ended),
    )
    .unwrap();
    done(&gate, "reload");
    for line in ["grant set mail --expires 90d", "grant rotate mail"] {
        let refused = ask(&gate, &Vec::from_iter(line.split(' ')));
        assert_says(&told(&refused), " at 2020-01-01");
    }

    assert!(!told(&import(&[])).contains("no longer accepts"));
    done(&gate, "grant revoke --label notes*");
    assert_says(
        &told(&import(&[])),
        "no longer accepts the token of `notes`",
    );
}

#[test]
fn a_further_grant_does_not_escape_the_policy_that_a_command_has_set() {
    let server = upstream();
    let (gate, _) = start(imported(&server.url()));
    let import = |arguments: &[&str]| told(&import_at(&gate, arguments));
    fs::write(gate.path("strict.yaml"), STRICT).unwrap();
    done(&gate, "grant set mail --server mail");
    assert_says(&import(&["--undo"]), "restored");
    let path = gate.path("tollgate.yaml");
    let said = import(&[]);
    assert_says(&said, "--policy mail=FILE");
    assert!(!said.contains("mail: was imported before"), "{said}");
    for remark in ["mail: was imported before", "mail: has the policy"] {
        assert_says(
            &import(&["--write", "--policy", "mail=strict.yaml"]),
            remark,
        );
    }
    assert_says(&fs::read_to_string(&path).unwrap(), "id: mail-2");
    done(&gate, "reload");
    let entries = fs::read_to_string(gate.path(".mcp.json")).unwrap();
    let entries: serde_json::Value = serde_json::from_str(&entries).unwrap();
    let header = entries["mcpServers"]["mail"]["headers"]["Authorization"].as_str();
    let mut token = new_token();
    token.text = header.unwrap().replace("Bearer ", "");
    let reply = gate.client("mail", &token).call("echo", json!({}));
    assert_eq!((reply.status, reply.denial()), (200, None));
}

#[test]
fn an_entry_that_stays_is_named_until_the_next_command_removes_it() {
    let server = upstream();
    let (gate, [mail, _]) = start(imported(&server.url()));
    leave_entry(&gate, "grant set mail --label Mine");
    assert_says(
        &said(&gate, "status"),
        "`mail` is stored in the gateway, and is still in",
    );
    edit(
        &gate,
        &config(&gate).replace("notes: allow-all", "notes: null"),
    )
    .unwrap();
    assert_says(&said(&gate, "grant set mail --label Mine"), "has moved");
    assert!(!said(&gate, "status").contains("is still in"));
    assert_eq!(status(&gate, "mail", &mail), 200);
}

#[test]
fn a_revocation_by_label_reaches_a_copy_that_is_not_active() {
    let server = upstream();
    let (gate, [mail, _]) = start(imported(&server.url()));
    leave_entry(&gate, "grant set mail --label Mine");
    let original = config(&gate);
    edit(
        &gate,
        &original.replace("- id: mail\n", "- id: mail\n    revoked: true\n"),
    )
    .unwrap();
    set_mode(&gate, 0o400);
    done(&gate, "grant revoke --label Mine");
    set_mode(&gate, 0o600);
    edit(&gate, &original).unwrap();
    assert_eq!(status(&gate, "mail", &mail), 401);
}

#[test]
fn the_gateway_starts_without_the_masks_of_an_import() {
    let project = imported(&upstream().url());
    let config = project.read("tollgate.yaml");
    let is_of_mask = |line: &&str| ["mask:", "- find: [secrets]"].contains(&line.trim());
    let kept = config
        .split_inclusive('\n')
        .filter(|line| !is_of_mask(line));
    let kept = String::from_iter(kept);
    assert!(config.contains("find") && !kept.contains("find"), "{kept}");
    project.write("tollgate.yaml", &kept);
    let (gate, [mail, _]) = start(project);
    assert_eq!(
        gate.client("mail", &mail).call("echo", json!({})).denial(),
        None
    );
}

#[test]
fn no_edit_of_the_file_takes_back_what_a_command_has_restricted() {
    let server = upstream();
    let (mut gate, [mail, notes]) = start(imported(&server.url()));
    leave_entry(&gate, "grant set mail --server mail");
    leave_entry(&gate, "grant revoke notes");
    let original = config(&gate);
    let other = new_token();
    let hash = daemon_base::hash::hash_token(mail.text.as_bytes()).to_string();
    for (old, new) in [
        ("mail: allow-all", "notes: allow-all"),
        ("(imported from", "(mine from"),
        ("- id: ", "- id: renamed-"),
        (&*hash, &*other.sha256),
    ] {
        assert_says(&original, old);
        let refusal = edit(&gate, &original.replace(old, new)).unwrap_err();
        assert_says(&refusal, "the grant `mail` is stored");
        gate = gate.restart(Signal::INT);
        assert_eq!(status(&gate, "notes", &notes), 401, "{new}");
        assert_eq!(status(&gate, "mail", &other), 401, "{new}");
        let reply = gate.client("mail", &mail).call("echo", json!({}));
        assert_eq!(reply.denial().as_deref(), Some("no_policy"), "{new}");
    }
    let ended = "- id: mail\n    expires: 2020-01-01T00:00:00Z\n";
    edit(&gate, &config(&gate).replace("- id: mail\n", ended)).unwrap();
    assert_eq!(status(&gate, "mail", &mail), 401);
}

#[test]
fn a_new_setup_has_a_data_directory_of_its_own() {
    let project = imported("http://127.0.0.1:9/mcp");
    let data = || {
        let local = daemon_config::local(project.path("tollgate.yaml").as_ref());
        local.unwrap().cluster.data_dir
    };
    let first = data();
    project.import(&["--undo"]).unwrap();
    project.import(&["--write", "--force"]).unwrap();
    assert!(first.starts_with(project.path("")) && data() != first);
}
