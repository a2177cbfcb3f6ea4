//! How `protect` installs the hook, takes it out, and says what is guarded.

use super::{hooked, make_a_call, status};
use daemon_tests_support::setups::{
    hooks::{CLAUDE_SETTINGS, CODEX_HOOKS},
    import::assert_says,
    protect::{Laptop, SHOP, demo_entry},
};
use serde_json::json;
use std::{fs, path::Path};

const OWN_SETTINGS: &str = "{\n\t\"model\": \"m\",\n\t\"hooks\": {\"PreToolUse\": [{\"hooks\": [{\"command\": \"lint\"}]}]}\n}";

fn with_claude_code() -> Laptop {
    let laptop = Laptop::of(SHOP, &json!({ "demo": demo_entry() }));
    laptop.write(CLAUDE_SETTINGS, OWN_SETTINGS);
    laptop
}

fn has_hook(laptop: &Laptop) -> bool {
    laptop.read(CLAUDE_SETTINGS).contains("--client")
}

#[test]
fn the_hook_takes_an_answer_of_its_own_and_stays_without_one() {
    let laptop = with_claude_code();
    assert_says(
        &laptop.protect("--yes").unwrap(),
        "Claude Code: only these servers are guarded: demo.",
    );
    laptop.answering("n", "").unwrap();
    laptop.answering("\nn", "").unwrap_err();
    assert!(!has_hook(&laptop));
    let said = laptop.answering("\ny", "").unwrap();
    assert_says(&said, "Install it (recommended)? [Y/n]");
    assert_says(&said, "Its hook is installed");
    let installed = laptop.read(CLAUDE_SETTINGS);
    assert!(installed.starts_with("{\n\t\"model\": \"m\",\n\t\"hooks\": {\n\t\t"));
    laptop.protect("--yes").unwrap();
    laptop.protect("--yes --hooks").unwrap();
    assert_eq!(laptop.read(CLAUDE_SETTINGS), installed);
    assert!(!Path::new(&laptop.path(CODEX_HOOKS)).exists());
}

#[test]
fn the_undo_restores_the_settings_and_keeps_later_changes() {
    let laptop = with_claude_code();
    laptop.write("home/.codex/config.toml", "");
    laptop.protect("--yes --hooks").unwrap();
    assert_says(
        &laptop.protect("--undo --yes .mcp.json").unwrap(),
        "the hook stays",
    );
    assert!(has_hook(&laptop));
    laptop.protect("--undo --yes").unwrap();
    assert_eq!(laptop.read(CLAUDE_SETTINGS), OWN_SETTINGS);
    assert!(!Path::new(&laptop.path(CODEX_HOOKS)).exists());

    laptop.protect("--yes --hooks").unwrap();
    laptop.write(
        CLAUDE_SETTINGS,
        &laptop.read(CLAUDE_SETTINGS).replace("\"m\"", "\"n\""),
    );
    laptop.protect("--undo --yes --all").unwrap();
    let hooks = json!({ "PreToolUse": [{ "hooks": [{ "command": "lint" }] }] });
    assert_eq!(
        laptop.json(CLAUDE_SETTINGS),
        json!({ "model": "n", "hooks": hooks })
    );
}

#[test]
fn settings_that_cannot_take_the_hook_stop_the_whole_run() {
    let laptop = with_claude_code();
    laptop.write(CLAUDE_SETTINGS, "{ \"hooks\": [] }");
    let before = laptop.contents();
    assert_says(
        &laptop.protect("--yes --hooks").unwrap_err(),
        "~/.claude/settings.json cannot take the hook",
    );
    assert!(before == laptop.contents());
}

#[test]
fn without_its_program_the_hook_denies_and_says_what_to_delete() {
    let laptop = hooked();
    for file in [CLAUDE_SETTINGS, CODEX_HOOKS] {
        laptop.write(
            file,
            &laptop.read(file).replace("bin/tollgate", "gone/tollgate"),
        );
    }
    // Claude Code itself denies a call whose hook it cannot start.
    let handler = laptop.json(CLAUDE_SETTINGS)["hooks"]["PreToolUse"][0]["hooks"][0].take();
    assert_eq!(handler["onFailure"], "block");
    let [usual, aside] = ["bin/tollgate", "bin/tollgate-new"].map(|own| laptop.path(own));
    fs::rename(&usual, &aside).unwrap();
    let told = laptop
        .codex_call("home/shop", "till__list_orders")
        .before()
        .denial();
    let file = laptop.path(CODEX_HOOKS);
    assert_says(
        &told,
        &format!("delete the hooks that run tollgate from {file}"),
    );
    let run = |words: &[&str]| {
        let output = laptop.program_in("home/shop", &aside).args(words).output();
        daemon_tests_support::told(&output.unwrap())
    };
    assert_says(&run(&["status"]), "gone/tollgate, which is gone");
    run(&["protect", "--yes"]);
    make_a_call(&laptop);
}

#[test]
fn a_hook_that_will_not_run_does_not_count() {
    let laptop = hooked();
    make_a_call(&laptop);
    let said = || laptop.run_in("home", "status").unwrap();
    assert_says(&said(), "Claude Code: all its MCP tools are guarded.\n");
    assert_says(
        &said(),
        "Codex: none of its MCP tools is known to be guarded. Its hook is installed",
    );
    assert_says(
        &said(),
        "A client's own tools, such as its shell, are not guarded",
    );

    laptop.write(
        "home/blog/.claude/settings.json",
        r#"{ "disableAllHooks": true }"#,
    );
    let known = json!({ "projects": { laptop.path("home/blog"): {} } });
    laptop.write("home/.claude.json", &known.to_string());
    assert_says(
        &said(),
        "Claude Code in ~/blog: none of its MCP tools is guarded. `disableAllHooks` in ~/blog/.claude/settings.json",
    );
    laptop.write(
        "home/blog/.claude/settings.local.json",
        r#"{ "disableAllHooks": false }"#,
    );
    assert!(!said().contains("~/blog"));

    laptop.write(
        CLAUDE_SETTINGS,
        &laptop
            .read(CLAUDE_SETTINGS)
            .replace("mcp__.*", "mcp__demo__.*"),
    );
    assert_says(
        &said(),
        "Claude Code: only these servers are guarded: demo. Its hook in ~/.claude/settings.json was changed",
    );
}

#[test]
fn the_projects_that_a_client_knows_are_named_from_anywhere() {
    let laptop = Laptop::of(SHOP, &json!({ "orders": demo_entry() }));
    let own = json!({ "mcpServers": { "demo": demo_entry() }, "projects": { laptop.path("home/shop"): {} } });
    laptop.write("home/.claude.json", &own.to_string());
    let unprotected = "Not protected: orders (Claude Code, ~/shop)";
    assert_says(
        &laptop.run_in("home", "protect --yes").unwrap(),
        unprotected,
    );
    assert_says(&laptop.run_in("home", "status").unwrap(), unprotected);
    assert!(
        !laptop
            .run_in("home", "protect --yes --hooks")
            .unwrap()
            .contains("Not protected")
    );
    assert_eq!(status(&laptop)["hooked"][0]["name"], "orders");
}

#[test]
fn under_the_hook_a_person_is_not_made_to_change_a_file_that_git_tracks() {
    let laptop = with_claude_code();
    laptop.track(".mcp.json");
    assert_says(&laptop.protect("--dry-run").unwrap(), "after `git stash`");
    let shared = laptop.read(SHOP);
    assert_says(
        &laptop.answering("y\ny\nn", "").unwrap(),
        "demo (by the hook)",
    );
    assert_eq!(laptop.read(SHOP), shared);
    assert!(
        laptop
            .read("home/.config/tollgate/policies/demo@shop.yaml")
            .contains("default: allow")
    );
    assert!(
        !laptop
            .protect("--yes")
            .unwrap()
            .contains("after `git stash`")
    );
    assert_says(&laptop.read(SHOP), "--protected");
}

#[test]
fn the_first_run_leaves_codexs_tracked_file_to_the_hook_and_says_what_that_costs() {
    let entry = "[mcp_servers.notes]\ncommand = 'notes-server'\n";
    let laptop = Laptop::with("home/shop/.codex/config.toml", entry);
    laptop.write("home/.codex/config.toml", "");
    laptop.track(".codex/config.toml");
    let said = laptop.answering("\ny", "").unwrap();
    assert_eq!(laptop.read("home/shop/.codex/config.toml"), entry);
    assert_says(&said, "Masks are promised only through `wrap`");
    assert_says(&said, "ends the agent's script");
    assert_says(
        &said,
        "unguarded until you start their client and trust Tollgate's hook: notes (Codex).",
    );
}

#[test]
fn settings_that_their_client_ignores_guard_nothing() {
    let laptop = hooked();
    let said = || laptop.run_in("home", "status").unwrap();
    let text = laptop.read(CODEX_HOOKS);
    for (changed, why) in [
        (format!("\u{feff}{text}"), "byte order mark"),
        (text.replacen('{', r#"{"$schema":"x","#, 1), "`$schema`"),
    ] {
        laptop.write(CODEX_HOOKS, &changed);
        assert_says(&said(), why);
        assert_says(&laptop.protect("--yes --hooks").unwrap_err(), why);
    }
    let mut settings = laptop.json(CLAUDE_SETTINGS);
    settings["env"] = json!({ "CLAUDE_CODE_SIMPLE": "1" });
    laptop.write(CLAUDE_SETTINGS, &settings.to_string());
    assert_says(&said(), "`env.CLAUDE_CODE_SIMPLE` in");
}

#[test]
fn undoing_all_finds_the_hook_of_another_profile_and_warns_of_a_lost_review() {
    let laptop = with_claude_code();
    let file = "home/job/hooks.json";
    laptop.write("home/job/config.toml", "");
    let mut protect = laptop.program_in("home/shop", "tollgate");
    protect.env("CODEX_HOME", laptop.path("home/job"));
    let output = protect.args(["protect", "--yes", "--hooks"]).output();
    assert!(output.unwrap().status.success());
    let own = json!({ "hooks": [{ "type": "command", "command": "lint" }] });
    let mut settings = laptop.json(file);
    let groups = settings["hooks"]["PreToolUse"].as_array_mut().unwrap();
    groups.push(own.clone());
    laptop.write(file, &settings.to_string());

    let said = laptop.protect("--undo --yes --all").unwrap();
    assert_says(&said, "trust them again");
    assert_eq!(
        laptop.json(file),
        json!({ "hooks": { "PreToolUse": [own] } })
    );
}

#[test]
fn a_hook_whose_program_lacks_the_command_does_not_count() {
    let laptop = hooked();
    let older = laptop.path("tollgate-older");
    fs::copy("/bin/false", &older).unwrap();
    let settings = laptop.read(CLAUDE_SETTINGS);
    laptop.write(
        CLAUDE_SETTINGS,
        &settings.replace(r#""tollgate""#, &json!(older).to_string()),
    );
    let mut status = laptop.program_in("home", &laptop.path("bin/tollgate"));
    let said = status.env("PATH", "/usr/bin:/bin").arg("status").output();
    assert_says(
        &daemon_tests_support::told(&said.unwrap()),
        "tollgate-older, which is too old",
    );
    laptop.protect("--yes --hooks").unwrap();
    assert_eq!(laptop.read(CLAUDE_SETTINGS), settings);
}

#[test]
fn without_the_hook_a_shadowed_server_is_not_counted_in_any_worktree() {
    let laptop = with_claude_code();
    let servers = json!({ "mcpServers": { "db": demo_entry() } }).to_string();
    laptop.write("home/.claude.json", &servers);
    laptop.protect("--yes --hooks").unwrap();
    laptop.write(
        "home/blog/.claude/settings.local.json",
        r#"{"disableAllHooks":true}"#,
    );
    laptop.write("home/blog/.git/worktrees/draft/commondir", "../..");
    let link = format!("gitdir: {}", laptop.path("home/blog/.git/worktrees/draft"));
    laptop.write("home/draft/.git", &link);
    laptop.write("home/draft/.mcp.json", &servers);
    let (Ok(said) | Err(said)) = laptop.run_in("home/draft", "status");
    assert_says(
        &said,
        "Claude Code in ~/draft: none of its MCP tools is guarded",
    );
}
