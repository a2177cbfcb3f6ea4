//! Each client is told by its file, gets entries that it reads, and keeps working where it has several files.

use daemon_tests_support::{
    setups::import::{Project, assert_says},
    tollgate_binary,
};
use serde_json::json;
use std::fs;

const ENDPOINT: &str = "http://127.0.0.1:7420/mcp/s";
const GOOSE: &str = "home/.config/goose/config.yaml";
const CODEX_USER: &str = "home/.codex/config.toml";
const CODEX_PROJECT: &str = "app/.codex/config.toml";

#[test]
fn each_client_gets_its_own_type_folder_timeout_and_roots() {
    let roo = "home/rooveterinaryinc.roo-cline/settings/cline_mcp_settings.json";
    #[rustfmt::skip]
    let rows = [
        // file, placeholder, 15 minutes, type, in a project, roots
        (".roo/mcp.json", "${env:KEY}", 900, Some("streamable-http"), true, false),
        (roo, "${env:KEY}", 900, Some("streamable-http"), false, false),
        ("home/settings/cline_mcp_settings.json", "${env:KEY}", 900, Some("streamableHttp"), false, false),
        (".kiro/settings/mcp.json", "${KEY}", 900_000, None, true, true),
        ("home/.kiro/settings/mcp.json", "${KEY}", 900_000, None, false, true),
        (".amazonq/cli-agents/dev.json", "${env:KEY}", 900_000, Some("http"), true, false),
        ("home/.aws/amazonq/mcp.json", "${env:KEY}", 900_000, Some("http"), false, false),
        (".github/mcp.json", "$KEY", 900_000, Some("http"), true, true),
        ("home/.copilot/mcp-config.json", "${KEY}", 900_000, Some("http"), false, true),
        (".mcp.json", "${KEY}", 900_000, Some("http"), true, true),
    ];
    for (file, placeholder, timeout, kind, is_of_project, has_roots) in rows {
        let entry = json!({ "command": "cat", "env": { "A": placeholder }, "timeout": timeout, "tools": ["*"] });
        let project = Project::of(file, json!({ "s": entry }));
        let original = project.read(file);
        let said = project.import(&[file, "--write"]).unwrap();
        assert!(!said.contains("cannot be identified"), "{said}");
        let server = project.server("s");
        assert_eq!(
            server["dir"],
            json!(is_of_project.then(|| project.path(""))),
            "{file}"
        );
        assert_eq!(
            [&server["timeout"], &server["env"]["A"]],
            ["900s", "${KEY}"],
            "{file}"
        );
        assert_eq!(
            [
                server["roots"] == "client",
                said.contains("`roots: client`")
            ],
            [has_roots; 2],
            "{file}"
        );
        let new = &project.json(file)["mcpServers"]["s"];
        assert_eq!(
            json!([new["type"], new["url"], new["timeout"], new["tools"]]),
            json!([kind, ENDPOINT, timeout, ["*"]]),
            "{file}"
        );
        project.import(&[file, "--undo"]).unwrap();
        assert_eq!(project.read(file), original);
    }
}

#[test]
fn the_gateway_waits_as_long_as_the_client_does_by_default() {
    for (file, gateway, client) in [
        (".gemini/settings.json", Some("600s"), None),
        (".mcp.json", Some("1800s"), Some(100_000_000)),
        (".roo/mcp.json", None, None),
    ] {
        let project = Project::of(
            file,
            json!({ "s": { "command": "cat" }, "odd": { "command": "cat", "timeout": "1h" } }),
        );
        assert_says(
            &project.import(&[file, "--write"]).unwrap(),
            "odd: its `timeout` is no number",
        );
        assert_eq!(project.server("s")["timeout"].as_str(), gateway);
        assert_eq!(
            project.json(file)["mcpServers"]["s"]["timeout"].as_u64(),
            client
        );
    }
}

#[test]
fn entries_move_as_cline_and_amazon_q_save_them() {
    for (file, entry) in [
        (
            "cline_mcp_settings.json",
            json!({ "transport": { "type": "stdio", "command": "cat" } }),
        ),
        (
            "cline_mcp_settings.json",
            json!({ "transportType": "stdio", "command": "cat" }),
        ),
        (
            ".amazonq/mcp.json",
            json!({ "type": "stdio", "url": "", "headers": {}, "command": "cat" }),
        ),
    ] {
        let project = Project::of(file, json!({ "s": entry }));
        project.import(&[file, "--write"]).unwrap();
        assert_eq!(project.server("s")["command"], "cat");
        assert!(!project.read(file).contains("stdio"), "{file}");
    }
}

#[test]
fn opencodes_entries_move_and_are_wrapped_in_its_own_shape() {
    let file = "opencode.jsonc";
    let environment = json!({ "A": "{env:KEY}", "B": "{file:key}" });
    let entry = json!({ "type": "local", "command": ["cat", "{a}{env:KEY}${KEY}"], "environment": environment });
    let original = json!({ "mcp": { "s": entry } }).to_string();
    let project = Project::with(file, &original);
    project.write("key", "k\n");
    project.import(&[file, "--write"]).unwrap();
    let server = project.server("s");
    assert_eq!(server["args"], json!(["{a}${KEY}$${KEY}"]));
    assert_eq!(
        server["env"],
        json!({ "A": "${KEY}", "B": { "file": project.path("key") } })
    );
    let new = &project.json(file)["mcp"]["s"];
    assert_eq!(
        *new,
        json!({ "type": "remote", "url": ENDPOINT, "headers": new["headers"] })
    );
    project.import(&[file, "--undo"]).unwrap();

    project.import(&[file, "--write", "--wrap"]).unwrap();
    let command = json!([
        tollgate_binary(),
        "wrap",
        "--policy",
        project.path("policies/s.yaml"),
        "--",
        "cat",
        entry["command"][1]
    ]);
    assert_eq!(
        project.json(file)["mcp"]["s"],
        json!({ "type": "local", "command": command, "environment": environment })
    );
    project.import(&[file, "--undo"]).unwrap();
    assert_eq!(project.read(file), original);
}

#[test]
fn gooses_extensions_move_and_the_rest_of_its_file_stays() {
    let before = "# mine\nextensions:\n  developer: { type: builtin, name: developer }\n";
    let entries = "  s:\n    type: stdio\n    name: s\n    cmd: cat\n\n    args:\n    - -u # why\n    env_keys: [KEY]\n    timeout: 900\n  \
                   far:\n    type: streamable_http\n    uri: https://x.example\n    envs: { T: hunter2 }\n    headers:\n      X-Key: a $T\n";
    let after =
        "\n  # later\n  locked: { type: stdio, cmd: cat, env_keys: [NO_KEY] }\nGOOSE_MODE:   auto";
    let original = [before, entries, after].concat();
    let project = Project::with(GOOSE, &original);
    let said = project.import(&[GOOSE, "--write"]).unwrap();
    assert_says(&said, "Goose keeps `NO_KEY`");
    assert!(!said.contains("developer"), "{said}");
    let server = project.server("s");
    assert_eq!(
        [
            &server["args"][0],
            &server["env"]["KEY"],
            &server["timeout"]
        ],
        ["-u", "${KEY}", "900s"]
    );
    assert_eq!(project.read("secrets/far.X-Key"), "a hunter2\n");
    let changed = project.read(GOOSE);
    assert!(
        changed.starts_with(before) && changed.ends_with(after) && !changed.contains("hunter2"),
        "{changed}"
    );
    let new = &project.json(GOOSE)["extensions"]["s"];
    assert_eq!(
        [&new["type"], &new["uri"], &new["name"], &new["description"]],
        ["streamable_http", ENDPOINT, "s", ""]
    );
    project.import(&[GOOSE, "--undo"]).unwrap();
    assert_eq!(project.read(GOOSE), original);

    let mut expected = project.json(GOOSE);
    project.import(&[GOOSE, "--write", "--wrap"]).unwrap();
    assert_eq!(
        project.json(GOOSE)["extensions"]["s"]["cmd"],
        tollgate_binary()
    );
    project.write(GOOSE, &project.read(GOOSE).replace("   auto", " chat"));
    project.import(&[GOOSE, "--undo"]).unwrap();
    expected["GOOSE_MODE"] = "chat".into();
    assert_eq!(project.json(GOOSE), expected);

    project.write(GOOSE, "extensions: { new: { type: stdio, cmd: cat } }\n");
    project.import(&[GOOSE, "--write"]).unwrap();
    let entry = &project.json(GOOSE)["extensions"]["new"];
    assert!(
        entry["uri"].is_string() && entry["cmd"].is_null(),
        "{entry}"
    );

    let shared = "extensions:\n  one: &same { type: stdio, cmd: cat }\nother: *same\n";
    project.write(GOOSE, shared);
    assert_says(
        &project.import(&[GOOSE, "--write"]).unwrap_err(),
        "without anchors",
    );
}

#[test]
fn a_plugins_command_is_found_in_the_plugins_folder() {
    let servers = |root: &str| json!({ "s": { "command": format!("{root}/run") } });
    for (file, content) in [
        ("plugin/.mcp.json", servers("${CLAUDE_PLUGIN_ROOT}")),
        (
            "plugin/.claude-plugin/plugin.json",
            json!({ "mcpServers": servers("${CLAUDE_PLUGIN_ROOT}") }),
        ),
        (
            "plugin/gemini-extension.json",
            json!({ "mcpServers": servers("${extensionPath}") }),
        ),
    ] {
        let project = Project::with(file, &content.to_string());
        assert_says(
            &project.import(&[file, "--write"]).unwrap(),
            "an update of the plugin",
        );
        assert_eq!(project.server("s")["command"], project.path("plugin/run"));
        assert_says(&project.read(file), ENDPOINT);
        project.import(&[file, "--undo"]).unwrap();
        assert_eq!(project.json(file), content);
    }
}

#[test]
fn a_guess_about_the_client_is_said_and_not_written_where_it_would_break_the_file() {
    for (file, entry, is_written) in [
        (
            "servers.json",
            json!({ "command": "cat", "args": ["tools/run.py"] }),
            true,
        ),
        (
            ".other/mcp.json",
            json!({ "command": "cat", "args": ["-u"] }),
            true,
        ),
        (
            ".other/mcp.json",
            json!({ "command": "cat", "args": ["tools/run.py"] }),
            false,
        ),
        (
            ".other/mcp.json",
            json!({ "command": "cat", "args": ["."] }),
            false,
        ),
        (
            ".other/mcp.json",
            json!({ "command": "cat", "alwaysAllow": [] }),
            false,
        ),
    ] {
        let project = Project::of(file, json!({ "s": entry }));
        project.write("tools/run.py", "");
        assert_says(
            &project.import(&[file, "--out", "trial"]).unwrap(),
            "taken for a file of Claude Code",
        );
        let before = project.contents();
        let outcome = project.import(&[file, "--write", "--out", "."]);
        assert_eq!(outcome.is_ok(), is_written, "{outcome:?}");
        assert_says(&outcome.unwrap_or_else(|said| said), "--client");
        if !is_written {
            assert_eq!(project.contents(), before);
            project
                .import(&[file, "--write", "--client", "roo", "--out", "."])
                .unwrap();
            assert_eq!(project.server("s")["dir"], project.path(""));
        }
    }
}

#[test]
fn an_entry_that_codex_merges_with_another_moves_only_if_the_mixture_is_right() {
    let command = "command = 'cat'\nargs = ['-u']";
    let url = "url = 'https://x.example'";
    for (user, own, file, is_wrap, moves) in [
        (command, command, CODEX_PROJECT, false, false),
        (command, command, CODEX_USER, false, false),
        (command, "env = { A = 'b' }", CODEX_USER, false, false),
        (command, "enabled = false", CODEX_USER, false, true),
        (url, url, CODEX_PROJECT, false, true),
        // The project's server would get the gateway's token.
        (url, url, CODEX_USER, false, false),
        (command, command, CODEX_PROJECT, true, true),
        (command, "command = 'cat'", CODEX_PROJECT, true, false),
        (command, "args = ['-n']", CODEX_USER, true, false),
    ] {
        let project = Project::with(CODEX_PROJECT, &format!("[mcp_servers.s]\n{own}\n"));
        let trust = format!(
            "[projects.'{}']\ntrust_level = 'trusted'",
            project.path("app")
        );
        project.write(CODEX_USER, &format!("{trust}\n[mcp_servers.s]\n{user}\n"));
        let original = project.read(file);
        let mut arguments = vec![file, "--write"];
        arguments.extend(is_wrap.then_some("--wrap"));
        let said = project.import(&arguments).unwrap_or_else(|said| said);
        assert_eq!(project.read(file) != original, moves, "{own}: {said}");
        let other = if file == CODEX_USER {
            CODEX_PROJECT
        } else {
            CODEX_USER
        };
        assert!(moves || said.contains(&project.path(other)), "{said}");
    }
}

#[test]
fn undoing_one_of_two_merged_entries_names_the_other() {
    let entry = "[mcp_servers.s]\nurl = 'https://x.example'\n";
    let project = Project::with(".codex/config.toml", entry);
    project.write(CODEX_USER, entry);
    for file in [".codex/config.toml", CODEX_USER] {
        project.import(&[file, "--write"]).unwrap();
    }
    assert_says(
        &project.import(&[".codex/config.toml", "--undo"]).unwrap(),
        "undo that file too",
    );
}

#[test]
fn another_files_entry_that_the_client_may_take_instead_is_named() {
    let servers = json!({ "mcpServers": { "s": { "command": "cat" } } });
    for (folder, is_named) in [("", true), ("home", false)] {
        let project = Project::with(".mcp.json", &servers.to_string());
        project.write(
            "home/.claude.json",
            &json!({ "projects": { project.path(folder): servers } }).to_string(),
        );
        let said = project.import(&["--write"]).unwrap();
        assert_eq!(said.contains(".claude.json too"), is_named, "{said}");
    }
}

#[test]
fn a_program_in_the_cache_of_npx_is_not_written_into_an_entry_unsaid() {
    let cache = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let program = cache.path().join("_npx/tollgate");
    fs::create_dir(program.parent().unwrap()).unwrap();
    // Linux refuses a link to another user's file. A copy by this process could not be started
    // while a child of another test still has its descriptor.
    if fs::hard_link(tollgate_binary(), &program).is_err() {
        let copied = daemon_tests_support::program("cp")
            .arg(tollgate_binary())
            .arg(&program)
            .status();
        assert!(copied.unwrap().success());
    }
    for (file, is_said) in [("claude_desktop_config.json", true), (".mcp.json", false)] {
        let project = Project::of(file, json!({ "s": { "command": "cat" } }));
        let output = project
            .command(program.to_str().unwrap())
            .args(["import", file])
            .output()
            .unwrap();
        assert_eq!(
            String::from_utf8_lossy(&output.stderr).contains("in a cache"),
            is_said,
            "{output:?}"
        );
    }
}
