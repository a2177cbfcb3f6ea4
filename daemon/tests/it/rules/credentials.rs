//! `import`, `check`, masks and the log agree on which of a server's values are secrets
//! (docs/src/masks.md).

use serde_json::json;
use support::{
    Gate, ask,
    calls::text,
    dashboard::Tab,
    eventually, new_token,
    played::played,
    setups::{import::Project, rules::config},
    told, tollgate_binary,
};

fn generated() -> String {
    format!("a1{}", new_token().sha256.split_off(40))
}

#[test]
fn an_import_files_away_secrets_wherever_they_are_and_leaves_settings() {
    let secrets = [(); 3].map(|()| generated());
    let env = json!({ "JIRA_PROJECT_KEY": "PLATFORM", "PGDATABASE": "orders", "JIRA_API_TOKEN": secrets[0] });
    let entries = json!({
        "jira": { "command": "cat", "args": ["--api-key", secrets[1]], "env": env },
        "web": { "type": "http", "url": format!("http://127.0.0.1:9/mcp?api_key={}", secrets[2]) },
    });
    let project = Project::of(".mcp.json", entries.clone());
    project.import(&[".mcp.json", "--write"]).unwrap();
    let written = project.read("tollgate.yaml");
    assert!(
        secrets
            .iter()
            .all(|secret| !written.contains(secret) && project.holds("secrets", secret)),
        "{written}"
    );
    assert_eq!(
        project.server("jira")["env"]["JIRA_PROJECT_KEY"],
        "PLATFORM"
    );
    let checked = told(
        &project
            .command(tollgate_binary())
            .arg("check")
            .output()
            .unwrap(),
    );
    for line in [
        "jira: masks hide the secrets of `JIRA_API_TOKEN`, its arguments\n",
        "web: masks hide the secrets of its URL\n",
    ] {
        assert!(checked.contains(line), "{checked}");
    }
    project.write(".mcp.json", &json!({ "mcpServers": entries }).to_string());
    let again = project.import(&[".mcp.json", "--write"]).unwrap();
    assert!(
        again.contains("imported before") && !again.contains("differs"),
        "{again}"
    );
}

#[test]
fn masks_and_the_log_hide_credentials_but_no_setting_that_an_earlier_import_has_filed_away() {
    let dir = tempfile::tempdir().unwrap();
    let grant = new_token();
    std::fs::create_dir(dir.path().join("secrets")).unwrap();
    for (file, value) in [
        ("s.JIRA_PROJECTS_FILTER", "PLATFORM"),
        ("s.SSH_PASSPHRASE", "opensesame"),
        ("key", "plainwords"),
    ] {
        std::fs::write(dir.path().join("secrets").join(file), value).unwrap();
    }
    let script = format!(
        "echo started $JIRA_PROJECTS_FILTER $SSH_PASSPHRASE $0 >&2; exec {} demo server --stdio",
        tollgate_binary()
    );
    let env = ["JIRA_PROJECTS_FILTER", "SSH_PASSPHRASE"]
        .map(|name| (name, json!({ "file": format!("secrets/s.{name}") })));
    let server = json!({
        "command": "sh", "args": ["-c", script, "${file:secrets/key}"], "env": serde_json::Value::from_iter(env), "same_user": true,
    });
    let keys = json!({ "all_tools": { "mask": [{ "find": ["secrets"] }] } });
    let gate = Gate::start_in(dir, &config(&server, keys, &[&grant]));
    let reply = gate.client("s", &grant).call(
        "echo",
        json!({ "message": "PLATFORM-12 opensesame plainwords" }),
    );
    let echoed = text(&reply.message());
    assert!(
        echoed.contains("PLATFORM-12 [masked") && echoed.matches("[masked").count() == 2,
        "{echoed}"
    );
    eventually("the line is logged", || {
        gate.log().contains("started PLATFORM *** ***")
    });
}

#[test]
fn the_dashboard_seals_a_secret_inside_a_url_and_reseals_it() {
    let secret = generated();
    let gate = Gate::start("");
    let (sender, heads) = std::sync::mpsc::channel();
    let server = played(true, move |asked| {
        let _ = sender.send(asked.head.clone());
        asked.result(json!({ "tools": [] }));
    });
    let url = format!(
        "http://{}/{secret}/mcp?api_key={secret}",
        server.server.address
    );
    let tab = Tab::open(&gate);
    tab.submit(
        "servers/save",
        &[("name", "crm"), ("kind", "url"), ("url", &url)],
    );
    let shown = told(&ask(&gate, &["server", "list"])) + &tab.page("servers");
    assert!(
        shown.contains("/…/mcp") && !shown.contains(&secret),
        "{shown}"
    );
    std::fs::write(gate.path("vault.key"), new_token().text).unwrap();
    gate.rewrite("auth: { vault_key: { file: vault.key } }\n");
    let gate = gate.restart(rustix::process::Signal::INT);
    assert!(told(&ask(&gate, &["vault", "reseal", "--json"])).contains(r#""resealed":2"#));
    std::fs::remove_file(gate.state().join("secrets.key")).unwrap();
    let gate = gate.restart(rustix::process::Signal::INT);
    eventually("the server is active", || {
        ask(&gate, &["server", "test", "crm"]).status.success()
    });
    assert!(heads.try_iter().last().unwrap().contains(&secret));
}
