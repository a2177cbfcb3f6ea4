//! `protect` names all servers that a client starts, and no rewrite changes which those are.
//! daemon/tests/import/offers.py compares the same with the real clients.

use daemon_tests_support::setups::{
    import::assert_says,
    protect::{Laptop, SHOP},
};
use serde_json::{Value, json};

const USER: &str = "home/.claude.json";
const SETTINGS: &str = "home/.claude/settings.json";

fn command(word: &str) -> Value {
    json!({ "command": "cat", "args": [word] })
}

fn servers(name: &str) -> String {
    json!({ "mcpServers": { name: command(name) } }).to_string()
}

fn denying(word: &str) -> String {
    json!({ "deniedMcpServers": [{ "serverCommand": ["cat", word] }] }).to_string()
}

fn install_plugin(laptop: &Laptop, server: &str) {
    let root = "home/.claude/plugins/cache/team/sales/1";
    let installed = json!({ "plugins": { "sales@team": [{ "installPath": laptop.path(root) }] } });
    laptop.write(&format!("{root}/.mcp.json"), &servers(server));
    laptop.write(
        "home/.claude/plugins/installed_plugins.json",
        &installed.to_string(),
    );
}

#[test]
fn profiles_are_protected_and_plugins_are_named() {
    let laptop = Laptop::with(SHOP, &servers("own"));
    let places = [
        (".config/Code/User/profiles/5f3a/mcp.json", "new"),
        (".vscode-server/data/User/mcp.json", "new"),
        (".aws/amazonq/cli-agents/work.json", "new"),
        (".config/devin/mcp_config.json", "new"),
        ("shop/.devin/mcp_config.json", "new"),
        (
            ".gemini/extensions/a/gemini-extension.json",
            "not_protected",
        ),
        (".codex/plugins/cache/team/a/1/.mcp.json", "not_protected"),
        (".cursor/plugins/cache/team/a/1/mcp.json", "not_protected"),
        (
            ".copilot/installed-plugins/team/a/.mcp.json",
            "not_protected",
        ),
        (
            ".config/Claude/Claude Extensions/a/manifest.json",
            "not_protected",
        ),
    ];
    for (place, _) in places {
        laptop.write(&format!("home/{place}"), &servers("a"));
    }
    install_plugin(&laptop, "crm");
    let rows = laptop.rows("home/shop", "--yes");
    for (place, state) in places {
        let row = rows
            .iter()
            .find(|row| row["file"].as_str().unwrap().ends_with(place))
            .expect(place);
        assert_eq!(row["state"], state, "{row}");
        assert_eq!(
            row["project"].is_string(),
            place.starts_with("shop"),
            "{row}"
        );
    }
    let said = laptop.protect("--yes").unwrap();
    assert_says(&said, "Not protected: crm (Claude Code): it comes with");
    assert_says(&said, "an account's connectors");
}

#[test]
fn neither_protect_nor_import_changes_what_a_list_means() {
    let allowing = json!({ "allowedMcpServers": [{ "serverCommand": ["cat", "crm"] }] });
    for (file, text, why) in [
        (SETTINGS, denying("crm"), "`deniedMcpServers` has it"),
        (SETTINGS, denying("${UNSET}"), "a variable that is not set"),
        (
            SETTINGS,
            allowing.to_string(),
            "only with its present command",
        ),
        (
            SETTINGS,
            "{ \"denied".to_owned(),
            "may deny it, and cannot be read",
        ),
        (
            "home/blog/.claude/settings.json",
            denying("crm"),
            "blog its client's",
        ),
    ] {
        let laptop = Laptop::with(file, &text);
        let own = json!({ "mcpServers": { "crm": command("crm") }, "projects": { laptop.path("home/blog"): {} } });
        laptop.write(USER, &own.to_string());
        assert_says(&laptop.protect("--yes").unwrap(), why);
        assert_says(
            &laptop
                .run_in("home", "import .claude.json --write")
                .unwrap_err(),
            why,
        );
        assert_eq!(laptop.json(USER), own);
    }
}

#[test]
fn one_entry_stays_for_as_long_as_it_keeps_a_plugins_twin_off() {
    let laptop = Laptop::of(
        USER,
        &json!({ "first": command("crm"), "second": command("crm") }),
    );
    install_plugin(&laptop, "crm");
    let said = laptop.protect("--yes").unwrap();
    assert_says(
        &said,
        "second (Claude Code): Claude Code skips plugin:sales:crm",
    );
    assert_says(&said, "Not started: crm");
    laptop.write(SETTINGS, r#"{ "enabledPlugins": { "sales@team": false } }"#);
    let rows = laptop.rows("home/shop", "--yes");
    assert_eq!(
        Vec::from_iter(rows.iter().map(|row| &row["state"])),
        ["protected", "new"]
    );
}

#[test]
fn a_denial_that_misses_a_protected_entry_is_told() {
    let laptop = Laptop::with(SHOP, &servers("crm"));
    laptop.protect("--yes").unwrap();
    laptop.write(SETTINGS, &denying("crm"));
    assert_says(
        &laptop.protect("--yes").unwrap(),
        "`deniedMcpServers` has it",
    );
}

#[test]
fn an_entry_in_its_clients_sandbox_stays() {
    for (file, content) in [
        (
            "home/shop/.vscode/mcp.json",
            json!({ "servers": { "a": { "command": "cat", "sandboxEnabled": true } } }),
        ),
        (
            "home/.gemini/settings.json",
            json!({ "mcpServers": { "a": command("a") }, "tools": { "sandbox": "docker" } }),
        ),
    ] {
        let laptop = Laptop::with(file, &content.to_string());
        assert_says(&laptop.protect("--yes").unwrap(), "sandbox");
        assert_eq!(laptop.json(file), content);
    }
}

#[test]
fn plugins_among_skills_and_in_named_folders_are_named_and_their_twins_stay_off() {
    let laptop = Laptop::of(USER, &json!({ "own": command("of-user") }));
    let plugins = [
        ("home/.claude/skills/a", "of-user", true),
        ("home/shop/.claude/skills/b", "of-project", true),
        ("home/single", "named", true),
        ("home/many/c", "inside", true),
        ("home/.claude/skills/d", "off", false),
        ("home/.claude/skills/.e", "hidden", false),
    ];
    for (root, name, _) in plugins {
        let manifest = json!({ "name": name }).to_string();
        laptop.write(&format!("{root}/.claude-plugin/plugin.json"), &manifest);
        laptop.write(&format!("{root}/.mcp.json"), &servers(name));
    }
    laptop.write("home/.claude/skills/f/.mcp.json", &servers("only-a-skill"));
    let folders = format!("~/single:{}", laptop.path("home/many"));
    let settings = json!({
        "env": { "CLAUDE_CODE_PLUGIN_DIRS": folders },
        "enabledPlugins": { "off@skills-dir": false },
    });
    laptop.write(SETTINGS, &settings.to_string());
    let rows = laptop.rows("home/shop", "--yes");
    let row = |name: &str| rows.iter().find(|row| row["name"] == name);
    for (_, name, is_loaded) in plugins {
        assert_eq!(row(name).is_some(), is_loaded, "{name}");
    }
    assert!(row("only-a-skill").is_none());
    assert_says(
        &row("own").unwrap()["why"].to_string(),
        "skips plugin:of-user:of-user",
    );
}
