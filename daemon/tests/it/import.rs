//! `tollgate import` with the files of each client (docs/src/import.md).

mod backups;
mod clients;
mod entries;
mod files;
mod grants;
mod meaning;
mod policies;

use daemon_tests_support::{setups::import::Project, tollgate_binary};
use serde_json::{Value, json};

const STRICT: &str = "version: \"1\"\ndefault: deny\ntools: { echo: {} }\n";

#[test]
fn each_clients_file_is_changed_once_and_restored_byte_for_byte() {
    let url = |key: &str| format!(r#""{key}": "http://127.0.0.1:7420/mcp/a""#);
    for (file, key, variable, expected) in [
        (
            ".mcp.json",
            "mcpServers",
            "${KEY}",
            r#""type": "http""#.to_owned(),
        ),
        (
            "claude_desktop_config.json",
            "mcpServers",
            "hunter2",
            format!(r#""command": "{}""#, tollgate_binary()),
        ),
        (".cursor/mcp.json", "mcpServers", "${env:KEY}", url("url")),
        (".vscode/mcp.json", "servers", "${input:KEY}", url("url")),
        (
            "windsurf/mcp_config.json",
            "mcpServers",
            "${env:KEY}",
            url("serverUrl"),
        ),
        (
            "zed/settings.json",
            "context_servers",
            "hunter2",
            url("url"),
        ),
        (
            ".gemini/settings.json",
            "mcpServers",
            "$KEY",
            url("httpUrl"),
        ),
        (
            ".codex/config.toml",
            "mcp_servers",
            "",
            "http_headers = { Authorization".to_owned(),
        ),
    ] {
        let (before, entry, after) = match key {
            "mcp_servers" => (
                "\u{feff}# für mich\r\nmodel  = 'x'\r\n\r\n[mcp_servers.a]\r\n".to_owned(),
                "command = 'cat'\nenv_vars = ['KEY']\ndisabled_tools = ['wipe']\n[mcp_servers.a.env]\nLOG = 'info'\n".to_owned(),
                "\r\n[mcp_servers.old] # later\r\nsocket = 1\r\n",
            ),
            _ => (
                format!("\u{feff}// für mich\r\n{{\"size\":1.50,\r\n\t\"{key}\": {{ \"a\" : "),
                json!({ "command": "cat", "env": { "KEY": variable }, "disabledTools": ["wipe"] }).to_string(),
                ", /* later */ \"old\": {\"disabled\":true,\"url\":\"https://x.example\"},}}",
            ),
        };
        let original = format!("{before}{entry}{after}");
        let project = Project::with(file, &original);
        let said = project.import(&[file, "--write"]).unwrap();
        assert!(said.contains("`old` stays as it is"), "{said}");
        let (changed, config) = (project.read(file), project.read("tollgate.yaml"));
        assert!(
            changed.starts_with(&before) && changed.ends_with(after),
            "{changed}"
        );
        assert!(
            changed.contains(&expected) && changed.contains("wipe"),
            "{changed}"
        );
        let server = &project.json("tollgate.yaml")["servers"]["a"];
        match variable {
            "" => assert_eq!(server["pass_env"], json!(["KEY"])),
            "hunter2" => assert_eq!(project.read("secrets/a.KEY"), "hunter2\n"),
            _ => assert_eq!(server["env"]["KEY"], "${KEY}"),
        }
        assert_eq!(server["state"], "client");

        assert!(
            project
                .import(&[file, "--write"])
                .unwrap()
                .contains("nothing new")
        );
        assert_eq!(
            (project.read(file), project.read("tollgate.yaml")),
            (changed, config)
        );
        project.import(&[file, "--undo"]).unwrap();
        assert_eq!(project.read(file), original);
    }
}

#[test]
fn new_entries_join_and_later_changes_stay() {
    let (file, cat) = (".mcp.json", json!({ "command": "cat" }));
    let project = Project::with(file, &json!({ "mcpServers": { "a": cat } }).to_string());
    project.write("strict.yaml", STRICT);
    project
        .import(&["--write", "--policy", "a=strict.yaml"])
        .unwrap();
    project.write(
        "tollgate.yaml",
        &(project.read("tollgate.yaml") + "# mine\n"),
    );
    let (mut client, first) = (project.json(file), project.json("tollgate.yaml"));
    client["theme"] = json!("dark");
    client["mcpServers"]["b"] = cat.clone();
    project.write(file, &client.to_string());

    project.import(&["--write"]).unwrap();
    assert_eq!(
        project.json(file)["mcpServers"]["a"],
        client["mcpServers"]["a"]
    );
    let grants = &project.json("tollgate.yaml")["grants"];
    assert_eq!(
        (&grants[1]["servers"], &grants[0]),
        (&json!({ "b": "allow-all" }), &first["grants"][0])
    );
    assert!(project.read("tollgate.yaml").ends_with("# mine\n"));

    assert!(
        project
            .import(&["--force"])
            .unwrap_err()
            .contains("--undo first")
    );
    let imported = project.read(file);
    project.import(&["--undo"]).unwrap();
    assert_eq!(project.read(".mcp.json.before-undo"), imported);
    assert_eq!(
        project.json(file),
        json!({ "mcpServers": { "a": cat, "b": cat }, "theme": "dark" })
    );
    // Importing it once more does not lift its policy.
    project.import(&["--write"]).unwrap();
    let grant = &project.json("tollgate.yaml")["grants"][2];
    assert_eq!(
        (&grant["id"], &grant["servers"]),
        (&json!("a-2"), &json!({ "a": "a" }))
    );
}

#[test]
fn the_client_keeps_its_file_if_anything_is_wrong() {
    let original = r#"{"mcpServers": {"a": {"url": "ftp://x.example"}}}"#;
    let project = Project::with(".mcp.json", original);
    project.write("strict.yaml", STRICT);
    let before = project.contents();
    for (arguments, why) in [
        (&["--undo"][..], "nothing to undo"),
        (&["--write", "--policy", "b=strict.yaml"], "no server `b`"),
        (&["--write", "--policy", "a=.mcp.json"], "--policy"),
        (&["--write", "--skip", "b"], "no server `b`; it has: a"),
        (&["--write"], "starts with http"),
    ] {
        let said = project.import(arguments).unwrap_err();
        assert!(said.contains(why), "{said}");
        assert_eq!(project.contents(), before);
    }
    project.write("other.json", r#"{"mcpServers": {}}"#);
    std::os::unix::fs::symlink(
        "other.json",
        project.0.path().join(".mcp.json.before-tollgate"),
    )
    .unwrap();
    assert!(
        project
            .import(&["--write"])
            .unwrap_err()
            .contains("symbolic link")
    );
}

#[test]
fn a_wrapped_entry_starts_its_command_from_any_directory() {
    let entry = json!({ "command": "echo", "args": ["--", "started"], "env": { "A": "b" } });
    let project = Project::with(
        ".mcp.json",
        &json!({ "mcpServers": { "../a": entry } }).to_string(),
    );
    project.import(&["--write", "--wrap"]).unwrap();
    assert!(
        project
            .import(&["--write", "--wrap"])
            .unwrap()
            .contains("nothing new")
    );
    let wrapped = &project.json(".mcp.json")["mcpServers"]["../a"];
    assert_eq!(wrapped["env"], entry["env"]);
    let policy = wrapped["args"][2].as_str().unwrap();
    assert!(policy.contains("/policies/---a-"), "{policy}");
    assert_eq!(project.json(policy)["default"], "allow");
    let arguments = wrapped["args"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(Value::as_str);
    let output = daemon_tests_support::program(wrapped["command"].as_str().unwrap())
        .args(arguments)
        .env("XDG_STATE_HOME", project.path("state"))
        .output()
        .unwrap();
    assert_eq!(output.stdout, b"-- started\n", "{output:?}");
}

#[test]
fn variables_in_a_command_become_secrets_and_intercepts_policy_is_taken_over() {
    let entry = json!({
        "command": "env API_TOKEN=hunter2 URL='https://x.example/a' npx",
        "args": ["-y", "@policylayer/intercept", "-c", "p.yaml", "--", "cat", "-u"],
    });
    let project = Project::with(
        ".mcp.json",
        &json!({ "mcpServers": { "a": entry } }).to_string(),
    );
    project.write(
        "p.yaml",
        "version: \"1\"\ndefault: deny\ntools: { echo: {} }\n",
    );
    let said = project.import(&[".mcp.json"]).unwrap();
    assert!(!(said + &project.read("tollgate.yaml")).contains("hunter2"));
    let config = project.json("tollgate.yaml");
    let server = &config["servers"]["a"];
    assert_eq!(
        [&server["command"], &server["args"]],
        [&json!("cat"), &json!(["-u"])]
    );
    assert_eq!(
        project
            .read(server["env"]["API_TOKEN"]["file"].as_str().unwrap())
            .trim(),
        "hunter2"
    );
    let policy = &config["policies"][config["grants"][0]["servers"]["a"].as_str().unwrap()];
    assert!(policy["file"].as_str().unwrap().ends_with("/p.yaml"));

    project.import(&[".mcp.json", "--wrap", "--write"]).unwrap();
    let wrapped = &project.json(".mcp.json")["mcpServers"]["a"];
    assert_eq!(
        wrapped["args"],
        json!(["wrap", "--policy", "p.yaml", "--", "cat", "-u"])
    );
    assert_eq!(wrapped["env"]["URL"], "https://x.example/a");
}
