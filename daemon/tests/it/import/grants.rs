//! The grants of an import: one caller, which commands and the dashboard can change.

use super::STRICT;
use rustix::process::Signal;
use serde_json::json;
use std::fs;
use support::{
    Gate, Token, ask,
    dashboard::Tab,
    eventually, new_token,
    setups::{
        import::{Project, assert_says},
        rules::done,
    },
    told, upstream,
};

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
    assert_says(&done(&gate, "marks"), "Claude Code");
    let lines = gate.audit(3, |line| line["client"] == "Claude Code");
    assert_eq!(lines[1]["grant"], "mail");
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
    let deleted = ask(&gate, &["grant", "delete", "mail"]);
    assert_says(&told(&deleted), "remove it there first");

    let tab = Tab::open(&gate);
    assert_says(&tab.page("grants/show?name=notes"), "grants/revoke");
    tab.submit("grants/revoke", &[("name", "notes")]);
    let gate = gate.restart(Signal::INT);
    assert_eq!(call(&gate, "echo").status, 401);
    let noted = gate.client("notes", &notes).call("echo", json!({}));
    assert_eq!(noted.status, 401);
}

#[test]
fn an_edit_of_the_file_still_ends_a_grant_that_a_command_has_changed() {
    let server = upstream();
    let (gate, [mail, notes]) = start(imported(&server.url()));
    let status = |server, token: &Token| gate.client(server, token).call("echo", json!({})).status;
    let output = ask(&gate, &["grant", "rotate", "mail"]);
    let rotated = Token {
        text: String::from_utf8(output.stdout).unwrap().trim().to_owned(),
        sha256: String::new(),
    };
    done(&gate, "grant revoke notes");
    assert_eq!(
        [status("mail", &mail), status("mail", &rotated)],
        [401, 200]
    );

    let path = gate.path("tollgate.yaml");
    let edited = (fs::read_to_string(&path).unwrap())
        .replace("- id: mail\n", "- id: mail\n    revoked: true\n")
        .replace("- id: notes\n", "- id: renamed\n");
    fs::write(&path, edited).unwrap();
    done(&gate, "reload");
    for (server, token) in [("mail", &mail), ("mail", &rotated), ("notes", &notes)] {
        assert_eq!(status(server, token), 401, "{server}");
    }
    let deleted = ask(&gate, &["grant", "delete", "mail"]);
    assert!(deleted.status.success());
    assert_says(&told(&deleted), "Its first token works again if");
    let refused = ask(&gate, &["grant", "delete", "notes"]);
    assert_says(&told(&refused), "`renamed` would be again what it is");
    assert_eq!(status("notes", &notes), 401);
}

#[test]
fn a_change_that_the_file_or_a_stored_copy_would_defeat_is_refused() {
    let server = upstream();
    let (gate, _) = start(imported(&server.url()));
    let import = |arguments: &[&str]| {
        let mut command = support::program(support::tollgate_binary());
        command
            .current_dir(gate.dir.path())
            .env("HOME", gate.path("home"));
        command
            .args(["import", ".mcp.json"])
            .args(arguments)
            .output()
            .unwrap()
    };
    fs::write(gate.path("strict.yaml"), STRICT).unwrap();
    done(&gate, "grant set mail --label Mine");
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
        assert_says(&told(&refused), "ends at 2020-01-01");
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
    let import = |arguments: &[&str]| {
        let mut command = support::program(support::tollgate_binary());
        command
            .current_dir(gate.dir.path())
            .env("HOME", gate.path("home"));
        told(
            &command
                .args(["import", ".mcp.json"])
                .args(arguments)
                .output()
                .unwrap(),
        )
    };
    fs::write(gate.path("strict.yaml"), STRICT).unwrap();
    done(&gate, "grant set mail --server mail");
    assert_says(&import(&["--undo"]), "restored");
    assert_says(&import(&[]), "--policy mail=FILE");
    let path = gate.path("tollgate.yaml");
    let config = fs::read_to_string(&path).unwrap();
    fs::write(&path, config.replace("- id: mail\n", "- id: other\n")).unwrap();
    done(&gate, "reload");
    let said = import(&[]);
    assert_says(&said, "--policy mail=FILE");
    assert!(!said.contains("mail: was imported before"), "{said}");
    for _ in 0..2 {
        assert_says(
            &import(&["--write", "--policy", "mail=strict.yaml"]),
            "mail: has the policy",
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
fn an_edit_that_a_stored_copy_ignores_is_named() {
    let server = upstream();
    let (gate, [mail, _]) = start(imported(&server.url()));
    done(&gate, "grant set mail --label Mine");
    let path = gate.path("tollgate.yaml");
    let original = fs::read_to_string(&path).unwrap();
    let hash = daemon::hash::hash_token(mail.text.as_bytes()).to_string();
    let line = original.lines().find(|line| line.contains(&hash)).unwrap();
    let both = format!("    token_sha256: [{hash:?}, {:?}]", new_token().sha256);
    assert!(!told(&ask(&gate, &["status"])).contains("does not count"));
    for (old, new, advice) in [
        (line, &*both, "grant rotate mail"),
        ("mail: allow-all", "mail: null", "grant set mail"),
    ] {
        assert_says(&original, old);
        fs::write(&path, original.replace(old, new)).unwrap();
        done(&gate, "reload");
        assert_says(&told(&ask(&gate, &["status"])), advice);
    }
}

#[test]
fn a_revocation_by_label_reaches_a_copy_that_is_not_active() {
    let server = upstream();
    let (gate, [mail, _]) = start(imported(&server.url()));
    done(&gate, "grant set mail --label Mine");
    let path = gate.path("tollgate.yaml");
    let original = fs::read_to_string(&path).unwrap();
    fs::write(&path, original.replace("- id: mail\n", "- id: renamed\n")).unwrap();
    done(&gate, "reload");
    done(&gate, "grant revoke --label Mine");
    fs::write(&path, original).unwrap();
    done(&gate, "reload");
    assert_eq!(
        gate.client("mail", &mail).call("echo", json!({})).status,
        401
    );
}

#[test]
fn the_gateway_starts_without_the_masks_of_an_import() {
    let project = imported(&upstream().url());
    let config = project.read("tollgate.yaml");
    let is_of_mask = |line: &&str| ["mask:", "- find:", "- secrets"].contains(&line.trim());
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
    let (gate, [mail, notes]) = start(imported(&server.url()));
    done(&gate, "grant set mail --server mail");
    done(&gate, "grant revoke notes");
    let path = gate.path("tollgate.yaml");
    let original = fs::read_to_string(&path).unwrap();
    let other = new_token();
    let hash = daemon::hash::hash_token(mail.text.as_bytes()).to_string();
    for (old, new, is_served) in [
        ("(imported from", "(mine from", true),
        ("- id: ", "- id: renamed-", false),
        (&*hash, &*other.sha256, false),
        (
            "- id: mail\n",
            "- id: mail\n    expires: 2020-01-01T00:00:00Z\n",
            false,
        ),
        ("- id: ", "- id: ", true),
    ] {
        assert_says(&original, old);
        fs::write(&path, original.replace(old, new)).unwrap();
        done(&gate, "reload");
        let call = |server, token: &Token| gate.client(server, token).call("echo", json!({}));
        assert_eq!(call("notes", &notes).status, 401, "{new}");
        assert_eq!(call("mail", &other).status, 401, "{new}");
        let reply = call("mail", &mail);
        if is_served {
            assert_eq!(reply.denial().as_deref(), Some("no_policy"), "{new}");
        } else {
            assert_eq!(reply.status, 401, "{new}");
        }
    }
}

#[test]
fn a_new_setup_has_a_data_directory_of_its_own() {
    let project = imported("http://127.0.0.1:9/mcp");
    let data = || {
        let local = daemon::config::local(project.path("tollgate.yaml").as_ref());
        local.unwrap().cluster.data_dir
    };
    let first = data();
    project.import(&["--undo"]).unwrap();
    project.import(&["--write", "--force"]).unwrap();
    assert!(first.starts_with(project.path("")) && data() != first);
}
