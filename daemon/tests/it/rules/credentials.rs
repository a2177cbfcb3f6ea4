//! `import`, `check`, masks and the log agree on which of a server's values are secrets
//! (docs/src/masks.md), and no reply repeats one (docs/src/credentials.md).

use daemon_tests_support::{
    Gate, ask,
    calls::text,
    dashboard::Tab,
    eventually, new_token,
    played::played,
    setups::{import::Project, rules::config},
    told, tollgate_binary,
};
use serde_json::json;
use std::io::Write;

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

#[test]
fn no_reply_repeats_a_header_of_its_server_although_the_policy_has_no_mask() {
    let secret = format!("sk/{}", generated());
    let said = format!("Invalid API key: {secret}.");
    let server = played(true, move |asked| {
        let id = &asked.message["id"];
        let content = json!([{ "type": "text", "text": said }]);
        let result = json!({ "jsonrpc": "2.0", "id": id, "result": { "content": content } });
        let error = json!({ "jsonrpc": "2.0", "id": id, "error": { "code": 1, "message": said } });
        let params = json!({ "level": "error", "data": said });
        let log = json!({ "jsonrpc": "2.0", "method": "notifications/message", "params": params });
        let as_json = "200 OK\r\ncontent-type: application/json";
        match asked.params["name"].as_str().unwrap_or_default() {
            "result" => asked.text(&said),
            "escaped" => asked.raw(as_json, &result.to_string().replace('/', "\\/")),
            "error" => asked.raw(as_json, &error.to_string()),
            "events" => asked.raw(
                "200 OK\r\ncontent-type: text/event-stream",
                &format!("data: {log}\n\ndata: {result}\n\n"),
            ),
            "status" => asked.raw("500 Failed\r\ncontent-type: text/plain", &said),
            "long" => {
                let text = json!(said.repeat(20_000));
                let body = format!(r#"{{"jsonrpc":"2.0","id":{id},"result":{{"text":{text}}}}}"#);
                asked.raw(&format!("{as_json}\r\ncontent-length: {}", body.len()), "");
                asked.stream.write_all(body.as_bytes()).unwrap();
            }
            _ => asked.result(json!({ "tools": [] })),
        }
    });
    let mut entry = server.entry();
    entry["headers"] = json!({ "Authorization": format!("Bearer {secret}") });
    let grant = new_token();
    let gate = Gate::start(&config(&entry, json!({}), &[&grant]));
    let client = gate.client("s", &grant);
    for tool in ["result", "escaped", "error", "events", "status", "long"] {
        let reply = client.call(tool, json!({})).text();
        assert!(!reply.contains(&secret[3..]), "{tool}: {reply:.300}");
        assert!(
            reply.contains("Invalid API key: [masked secret "),
            "{tool}: {reply:.300}"
        );
    }
    let long = client.call("long", json!({})).message();
    assert!(long["result"]["text"].as_str().unwrap().ends_with("]."));
    let read = text(&client.call("result", json!({})).message());
    let saved = client.call("result", json!({ "content": read }));
    assert_eq!(saved.denial().as_deref(), Some("mask"));
}

#[test]
fn without_a_mask_a_command_keeps_a_services_key_and_a_password_in_groups() {
    let [key, id] = [1, 2].map(|at| format!("{at}{}{}", generated(), generated()));
    let password = "hlif biud sclg otma";
    let env = json!({
        "OPENAI_KEY": key, "GMAIL_APP_PASSWORD": password, "DB_PASSWORD": "not needed on this host",
        "SPREADSHEET_KEY": id, "AIRTABLE_BASE_KEY": id, "STRIPE_PUBLISHABLE_KEY": id,
    });
    let server = json!({
        "command": tollgate_binary(), "args": ["demo", "server", "--stdio"], "env": env, "same_user": true,
    });
    let grant = new_token();
    let gate = Gate::start(&config(&server, json!({}), &[&grant]));
    let echo = |message: &str| {
        let client = gate.client("s", &grant);
        text(&client.call("echo", json!({ "message": message })).message())
    };
    for secret in [&key, password, &password.replace(' ', "")] {
        let echoed = echo(secret);
        assert!(echoed.contains("[masked secret "), "{echoed}");
    }
    let ordinary = format!("{id} not needed on this host");
    assert!(echo(&ordinary).contains(&ordinary), "{}", echo(&ordinary));
}

#[test]
fn without_a_mask_a_command_keeps_its_secrets_but_no_ordinary_value_is_replaced() {
    let [key, password, option, id, handle] =
        [1, 2, 3, 4, 5].map(|at| format!("{at}{}", generated()));
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("secrets")).unwrap();
    std::fs::write(dir.path().join("secrets/s.OWNER"), &id).unwrap();
    let env = json!({
        "API_KEY": key, "DATABASE_URL": format!("postgres://app:{password}@db/app"),
        "OPTIONS": format!("--api-key={option}"), "LARK_APP_TOKEN": handle,
        "SHOP_URL": format!("postgres://shop_app:shop_app@db/{id}"), "PGPASSWORD": "postgres",
        "MYSQL_PASSWORD": "wordpress_db", "OPENAI_API_KEY": "lm-studio", "USE_TOKEN": "true",
        "AZURE_TOKEN_CREDENTIALS": "EnvironmentCredential", "GMAIL_CREDENTIALS": "credentials.json",
        "FIGMA_FILE_KEY": id, "TOKEN_ADDRESS": id, "SPREADSHEET": id, "OWNER": { "file": "secrets/s.OWNER" },
    });
    let server = json!({
        "command": tollgate_binary(), "args": ["demo", "server", "--stdio"], "env": env, "same_user": true,
    });
    let grant = new_token();
    let lifted = "baseline: { except: [{ server: s, unmask: LARK_APP_TOKEN }] }\n";
    let gate = Gate::start_in(dir, &(config(&server, json!({}), &[&grant]) + lifted));
    let echo = |message: &str| {
        let client = gate.client("s", &grant);
        text(&client.call("echo", json!({ "message": message })).message())
    };
    let echoed = echo(&format!("{key} {password} {option}"));
    assert_eq!(echoed.matches("[masked secret ").count(), 3, "{echoed}");
    let ordinary = format!(
        "{id} {handle} shop_app_orders postgres wordpress_db lm-studio true EnvironmentCredential credentials.json"
    );
    assert!(echo(&ordinary).contains(&ordinary), "{}", echo(&ordinary));
}
