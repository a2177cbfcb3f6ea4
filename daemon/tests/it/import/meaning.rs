//! An entry means to the gateway what it has meant to its client, or it stays.

use daemon_tests_support::setups::import::{Project, assert_says};
use serde_json::json;

#[test]
fn the_working_directory_is_the_project_and_without_one_the_entry_stays() {
    let mount = |variable: &str| json!({ "s": { "command": "cat", "args": [format!("{variable}:/work")] } });
    let elsewhere = [("PWD", "/elsewhere")];
    for (file, variable) in [
        ("app/.mcp.json", "${PWD}"),
        ("app/.mcp.json", "${PWD:-.}"),
        ("app/.gemini/settings.json", "$PWD"),
        ("app/.cursor/mcp.json", "${env:PWD}"),
    ] {
        let project = Project::of(file, mount(variable));
        project.import_with(&elsewhere, &[file]).unwrap();
        let expected = format!("{}:/work", project.path("app"));
        assert_eq!(project.server("s")["args"], json!([expected]), "{file}");
    }
    let file = "home/.claude.json";
    let project = Project::of(file, mount("${PWD}"));
    let said = project.import_with(&elsewhere, &[file]).unwrap_err();
    assert_says(&said, "whichever project is open");
    assert_says(&said, "tollgate protect home/.claude.json");
}

#[test]
fn an_entry_of_vs_code_keeps_its_home_its_path_and_its_removed_variable() {
    let env = json!({ "PATH": "/opt/bin", "AWS_PROFILE": null });
    let entry = json!({ "command": "cat", "args": ["~/notes", "a~"], "env": env });
    let file = ".vscode/mcp.json";
    let project = Project::with(file, &json!({ "servers": { "s": entry } }).to_string());
    let own = [("AWS_PROFILE", "live"), ("UV_NATIVE_TLS", "1")];
    project.import_with(&own, &[file]).unwrap();
    let server = project.server("s");
    assert_eq!(server["args"], json!([project.path("home/notes"), "a~"]));
    assert_eq!(server["env"], json!({ "PATH": "${PATH}:/opt/bin" }));
    assert_eq!(server["pass_env"], json!(["UV_NATIVE_TLS"]));
}

#[test]
fn the_command_line_of_cline_passes_an_account_on_and_its_extension_does_not() {
    for (folder, expected) in [
        ("home/.cline/data/settings", json!(["AWS_PROFILE"])),
        ("extension/settings", json!(null)),
    ] {
        let file = format!("{folder}/cline_mcp_settings.json");
        let project = Project::of(&file, json!({ "s": { "command": "cat" } }));
        let own = [("AWS_PROFILE", "test")];
        project.import_with(&own, &[&file]).unwrap();
        assert_eq!(project.server("s")["pass_env"], expected);
    }
}

#[test]
fn the_timeout_of_all_servers_of_zed_is_carried_over() {
    let servers = json!({ "a": { "command": "cat" }, "b": { "command": "cat", "timeout": 900 } });
    let settings = json!({ "context_server_timeout": 600, "context_servers": servers });
    let project = Project::with(".zed/settings.json", &settings.to_string());
    project.import(&[".zed/settings.json"]).unwrap();
    let timeouts = ["a", "b"].map(|name| project.server(name)["timeout"].clone());
    assert_eq!(timeouts, ["600s", "900s"]);
}

#[test]
fn the_servers_of_kiros_powers_are_named() {
    let of = |name: &str| json!({ name: { "command": "cat" } });
    let text = json!({ "mcpServers": of("own"), "powers": { "mcpServers": of("power-pay") } });
    let file = ".kiro/settings/mcp.json";
    let project = Project::with(file, &text.to_string());
    let said = project.import(&[file, "--write"]).unwrap();
    assert_says(&said, "`power-pay` stays");
    assert_says(&said, "tollgate protect");
    assert_eq!(project.json(file)["powers"], text["powers"]);
}
