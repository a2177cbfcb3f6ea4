//! An entry means to the gateway what it meant to its client, or it stays and is named.

use daemon_tests_support::{
    Gate, eventually, loadtest_binary, new_token,
    setups::import::{Project, assert_says},
    tollgate_binary,
};
use serde_json::{Value, json};
use std::fs;

const DESKTOP: &str = "claude_desktop_config.json";
const CURSOR: &str = ".cursor/mcp.json";
const VSCODE: &str = ".vscode/mcp.json";
const GEMINI: &str = ".gemini/settings.json";
const WINDSURF: &str = "mcp_config.json";

/// The server that an entry becomes, and what was said.
fn server_of(file: &str, entry: Value) -> (Project, Value, String) {
    let project = Project::of(file, json!({ "s": entry }));
    let said = project.import(&[file, "--write"]).unwrap();
    let server = project.json("tollgate.yaml")["servers"]["s"].clone();
    (project, server, said)
}

/// Starts the imported command in another folder, and returns what it wrote to the file `seen`.
fn seen_by_command(project: &Project, file: &str) -> String {
    let config = project.read("tollgate.yaml");
    let mut tools = project.command(tollgate_binary());
    tools.args(["tools", "s", "--config", &project.path("tollgate.yaml")]);
    tools.current_dir("/").output().unwrap();
    fs::read_to_string(project.path("seen")).unwrap_or_else(|_| panic!("{file}\n{config}"))
}

#[test]
fn a_command_gets_the_argument_that_its_client_would_give_it() {
    for (file, written, meant) in [
        (
            DESKTOP,
            "Key:${OWN} ${KEY} $${KEY}",
            "Key:${OWN} ${KEY} $${KEY}",
        ),
        ("zed/settings.json", "${KEY}", "${KEY}"),
        (
            ".mcp.json",
            "${OWN} ${KEY} $KEY ${NO:-d} ${OWN:-d} ${x%y} ${",
            "${OWN} k $KEY d d ${x%y} ${",
        ),
        (".mcp.json", "${CLAUDE_PROJECT_DIR:-.}/a", "@/a"),
        (
            CURSOR,
            "${userHome}${/}n ${workspaceFolder} ${env:KEY}",
            "@/home/n @ k",
        ),
        (
            CURSOR,
            "${OWN} ${KEY} [${env:NO}] [${env:OWN}]",
            "${OWN} ${KEY} [] []",
        ),
        (
            VSCODE,
            "${userHome}${pathSeparator}n ${input:KEY}",
            "@/home/n k",
        ),
        (
            GEMINI,
            "$KEY-${KEY} $NO ${OWN} ${NO:-d} 5$ $1",
            "k-k $NO ${OWN} d 5$ $1",
        ),
        (WINDSURF, "${env:KEY} ${OWN}", "k ${OWN}"),
    ] {
        let project = Project::with("write.sh", "printf %s \"$2\" > \"$1\"\n");
        let args = [&project.path("write.sh"), &project.path("seen"), written];
        let entry = json!({ "command": "sh", "args": args, "env": { "OWN": "hunter2" } });
        project.write(file, &json!({ "mcpServers": { "s": entry } }).to_string());
        project.import(&[file]).unwrap();
        let meant = meant.replace('@', &project.path(""));
        assert_eq!(seen_by_command(&project, file), meant, "{file}");
    }
}

#[test]
fn a_command_gets_the_variable_that_its_client_would_give_it() {
    for (file, written, meant) in [
        (".mcp.json", "", ""),
        (
            ".mcp.json",
            r#"{"Authorization":"Bearer ${KEY}"}"#,
            r#"{"Authorization":"Bearer k"}"#,
        ),
        (".mcp.json", "db://me:${KEY}@host", "db://me:k@host"),
        (GEMINI, "$NO", ""),
        (DESKTOP, "a${b}", "a${b}"),
        (WINDSURF, "Bearer ${file:~/token}", "Bearer t"),
    ] {
        let project = Project::with("write.sh", "printf %s \"${API_KEY-unset}\" > \"$1\"\n");
        project.write("home/token", "t\n");
        let args = [project.path("write.sh"), project.path("seen")];
        let entry = json!({ "command": "sh", "args": args, "env": { "API_KEY": written } });
        project.write(file, &json!({ "mcpServers": { "s": entry } }).to_string());
        project.import(&[file]).unwrap();
        assert_eq!(seen_by_command(&project, file), meant, "{file}");
    }
}

#[test]
fn a_command_of_a_project_runs_in_that_project() {
    for (file, cwd, folder) in [
        (".mcp.json", None, ""),
        (CURSOR, None, ""),
        (VSCODE, Some("${workspaceFolder}/sub"), "sub"),
        (GEMINI, Some("./sub"), "sub"),
    ] {
        let project = Project::with("sub/file", "");
        let args = ["-c", &format!("pwd -P > {}", project.path("seen"))];
        let entry = json!({ "command": "sh", "args": args, "cwd": cwd });
        project.write(file, &json!({ "mcpServers": { "s": entry } }).to_string());
        project.import(&[file]).unwrap();
        assert_eq!(seen_by_command(&project, file).trim(), project.path(folder));
    }
    let (project, server, _) = server_of(CURSOR, json!({ "command": "${userHome}/bin/s" }));
    assert_eq!(server["command"], project.path("home/bin/s"));
    let (project, server, _) = server_of(GEMINI, json!({ "command": "./s", "cwd": "sub" }));
    assert_eq!(server["command"], project.path("sub/s"));
    let old_zed = json!({ "command": { "path": "cat", "args": [8080.0], "env": { "N": 5 } } });
    let (_, server, _) = server_of(".zed/settings.json", old_zed);
    assert_eq!(
        (&server["args"], &server["env"]),
        (&json!(["8080"]), &json!({ "N": "5" }))
    );
}

#[test]
fn the_servers_of_single_projects_in_claude_codes_file_move_too() {
    let project = Project::with("x/file", "");
    project.write("y/file", "");
    let db = json!({ "mcpServers": { "db": { "command": "cat" } } });
    let projects =
        json!({ project.path("x"): db, project.path("y"): db, project.path("gone"): db });
    let file = "home/.claude.json";
    let original = json!({ "projects": projects }).to_string();
    project.write(file, &original);
    let said = project.import(&[file, "--write"]).unwrap();
    assert_says(
        &said,
        "gone stays as it is, without a policy: its project's folder",
    );
    let (config, client) = (project.json("tollgate.yaml"), project.json(file));
    for (name, folder) in [("db", "x"), ("db-2", "y")] {
        assert_eq!(config["servers"][name]["dir"], project.path(folder));
        let entry = &client["projects"][project.path(folder)]["mcpServers"]["db"];
        assert_eq!(entry["url"], format!("http://127.0.0.1:7420/mcp/{name}"));
    }
    project.import(&[file, "--undo"]).unwrap();
    assert_eq!(project.read(file), original);
}

#[test]
fn an_entry_that_cannot_move_stays_is_named_and_stops_no_other() {
    let with = |argument: &str| json!({ "command": "cat", "args": [argument] });
    let url = "https://x.example/mcp";
    for (file, entry, why) in [
        (".mcp.json", with("${NO}"), "`NO` is not set"),
        (".mcp.json", with("${userHome}"), "--client"),
        (VSCODE, with("${input:api-key}"), "`INPUT_API_KEY`"),
        (VSCODE, with("${command:pick}"), "only VS Code"),
        (WINDSURF, with("${file:/a}"), "only at the end"),
        (
            "home/.cursor/mcp.json",
            with("${workspaceFolder}"),
            "whichever project is open",
        ),
        ("home/.claude.json", with("."), "`.` depends on where"),
        (DESKTOP, with("--root=../x"), "`../x` depends on where"),
        (
            DESKTOP,
            json!({ "command": "bin/s" }),
            "`bin/s` depends on where",
        ),
        (
            VSCODE,
            json!({ "command": "cat", "sandboxEnabled": true }),
            "sandbox",
        ),
        (
            ".mcp.json",
            json!({ "url": url, "oauth": {} }),
            "`oauth: shared`",
        ),
        (
            ".mcp.json",
            json!({ "url": url, "type": "ws" }),
            "no transport `ws`",
        ),
        (".mcp.json", json!({ "url": "unix:///s" }), "URL"),
        (
            ".mcp.json",
            json!({ "url": url, "headers": { "Host": "a" } }),
            "sets `Host` itself",
        ),
        (
            ".mcp.json",
            json!({ "url": url, "headers": { "K": "a\nb" } }),
            "`headers/K`: the value holds characters",
        ),
        (
            ".mcp.json",
            json!({ "command": "intercept -c none.yaml -- cat" }),
            "none.yaml",
        ),
        (".mcp.json", json!(5), "not a mapping"),
        (".mcp.json", json!({}), "neither a command nor a URL"),
        (
            ".mcp.json",
            json!({ "command": "x", "url": url }),
            "a command and a URL",
        ),
        (
            ".mcp.json",
            json!({ "command": ["x"] }),
            "`command` is not text",
        ),
        (
            ".mcp.json",
            json!({ "command": "x", "args": "y" }),
            "`args` are not a list",
        ),
    ] {
        let project = Project::of(file, json!({ "odd": entry, "fine": with("-u") }));
        project.write("home/file", "");
        let said = project.import(&[file, "--write"]).unwrap();
        assert_says(&said, "1:16: server `odd` stays as it is, without a policy");
        assert_says(&said, why);
        assert_eq!(project.json(file)["mcpServers"]["odd"], entry);
        let config = project.json("tollgate.yaml");
        let servers: Vec<_> = config["servers"].as_object().unwrap().keys().collect();
        assert_eq!(servers, ["fine"]);
        assert_eq!(config["grants"].as_array().unwrap().len(), 1);
    }
}

#[test]
fn an_input_of_vs_code_comes_from_a_variable_that_a_shell_can_set() {
    let env = json!({ "A": "${input:api-key}", "B": "${input:user}" });
    let inputs = json!([{ "id": "api-key", "password": true }, { "id": "user", "default": "me" }]);
    let file = json!({ "mcp": { "inputs": inputs, "servers": { "s": { "command": "cat", "env": env } } } });
    let project = Project::with("settings.json", &file.to_string());
    let set = [("INPUT_API_KEY", "k"), ("USER", "root")];
    project.import_with(&set, &["settings.json"]).unwrap();
    assert_eq!(
        project.json("tollgate.yaml")["servers"]["s"]["env"],
        json!({ "A": "${INPUT_API_KEY}", "B": "${INPUT_USER:-me}" })
    );
}

#[test]
fn a_url_gets_its_transport_where_its_client_tries_no_other_and_a_proxy_off_loopback() {
    let (far, near) = ("https://x.example/mcp", "http://localhost:9/mcp");
    for (file, entry, transport, proxy) in [
        (
            ".mcp.json",
            json!({ "type": "sse", "url": far }),
            Some("sse"),
            Some("env"),
        ),
        (
            ".mcp.json",
            json!({ "type": "streamable-http", "url": near }),
            Some("http"),
            None,
        ),
        (
            ".mcp.json",
            json!({ "url": "${NO:-http://[::1]:9}/mcp" }),
            None,
            None,
        ),
        (
            VSCODE,
            json!({ "type": "http", "url": far }),
            None,
            Some("env"),
        ),
        (GEMINI, json!({ "httpUrl": near }), Some("http"), None),
        (GEMINI, json!({ "url": near }), None, None),
    ] {
        let (_, server, _) = server_of(file, entry);
        let found = (server["transport"].as_str(), server["proxy"].as_str());
        assert_eq!(found, (transport, proxy), "{file} {server}");
    }
}

#[test]
fn what_changes_for_a_server_is_said() {
    let url = "https://x.example/mcp";
    let with = |args: &[&str]| json!({ "command": "cat", "args": args });
    let keyed = json!({ "url": url, "headers": { "X-Api-Key": "k", "Accept": "*/*" } });
    for (entry, part, is_said) in [
        (json!({ "url": url }), "OAuth", true),
        (json!({ "url": "http://127.0.0.1:9/mcp" }), "OAuth", false),
        (keyed.clone(), "OAuth", false),
        (keyed, "`Accept` is left out", true),
        (with(&["--api-key", "abc"]), "seems to hold a secret", true),
        (with(&["--token=abc"]), "seems to hold a secret", true),
        (with(&["db://me:abc@host"]), "seems to hold a secret", true),
        (
            with(&["--token=${KEY}", "--verbose", "abc"]),
            "seems to hold a secret",
            false,
        ),
        (with(&[]), "`pass_env`", true),
    ] {
        let (_, _, said) = server_of(".mcp.json", entry);
        assert_eq!(said.contains(part), is_said, "{part}: {said}");
    }
    let (_, _, said) = server_of(DESKTOP, with(&["${KEY}"]));
    assert_says(
        &said,
        "`${KEY}` is passed on as text, as Claude Desktop does",
    );
    let (_, server, _) = server_of(GEMINI, json!({ "command": "cat", "timeout": 900_000 }));
    assert_eq!(server["timeout"], "900s");
}

#[test]
fn a_command_keeps_the_variables_that_say_which_account_it_uses() {
    let set =
        ["AWS_PROFILE", "HTTPS_PROXY", "NAMED", "OTHER_TOKEN", "USED"].map(|name| (name, "x"));
    for (file, passed) in [
        (
            ".mcp.json",
            json!(["AWS_PROFILE", "HTTPS_PROXY", "NAMED", "USED"]),
        ),
        (DESKTOP, json!(["HTTPS_PROXY"])),
    ] {
        let entry = json!({ "command": "cat", "args": ["-e", "NAMED", "$USED"] });
        let project = Project::of(file, json!({ "s": entry }));
        project.import_with(&set, &[file]).unwrap();
        assert_eq!(
            project.json("tollgate.yaml")["servers"]["s"]["pass_env"],
            passed
        );
    }
}

#[test]
fn a_call_to_an_imported_command_has_its_secrets_masked_and_is_in_the_audit_file() {
    let entry = json!({ "command": loadtest_binary(), "args": ["upstream", "--stdio"] });
    let (project, ..) = server_of(".mcp.json", entry);
    let (token, config) = (project.token("s"), project.read("tollgate.yaml"));
    let audit = project.path("audit/audit.jsonl");
    let gate = Gate::start_in(project.0, &config);
    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    let reply = client.legacy_call(
        "echo",
        json!({ "text": format!("ghp_{}", &new_token().sha256[7..43]) }),
    );
    assert_eq!(reply.denial(), None);
    assert_says(&reply.text(), "[masked");
    eventually("the call is recorded", || {
        fs::read_to_string(&audit).is_ok_and(|lines| lines.contains("\"echo\""))
    });
}
