//! What `status` says of a hook that no client confirms, and of other people's hooks.

use super::{PLUGIN, TILL, allowing, hooked, make_a_call, status};
use daemon_tests_support::setups::{
    hooks::{CLAUDE_SETTINGS, CODEX_HOOKS, Verdict},
    import::assert_says,
    protect::Laptop,
};
use serde_json::{Value, json};

fn said(laptop: &Laptop) -> String {
    laptop.run_in("home/shop", "status").unwrap()
}

fn guard_of(laptop: &Laptop, client: &str) -> Value {
    let all = status(laptop)["clients"].take();
    let mut all = all.as_array().unwrap().iter();
    all.find(|own| own["client"] == client).unwrap().clone()
}

fn hook_for(event: &str, matcher: &str) -> String {
    let handler = json!({ "type": "command", "command": "theirs" });
    json!({ "hooks": { event: [{ "matcher": matcher, "hooks": [handler] }] } }).to_string()
}

#[test]
fn a_hook_counts_once_it_has_run_with_the_present_settings() {
    let laptop = hooked();
    assert_says(
        &said(&laptop),
        "only these servers are known to be guarded: demo.",
    );
    assert_says(&said(&laptop), "Its hook has never been seen to run.");
    let today = laptop.dashboard().tab.page("");
    assert_says(&today, "never been seen to run");
    assert_says(&today, "Masks are promised only");
    assert_says(
        &said(&laptop),
        "Masks are promised only for servers that start through `wrap`",
    );
    make_a_call(&laptop);
    assert_eq!(guard_of(&laptop, "Claude Code")["guarded"], "all");
    assert!(guard_of(&laptop, "Claude Code")["hook_last_ran"].is_string());
    assert_eq!(guard_of(&laptop, "Codex")["guarded"], "none");

    laptop.codex_call("home/shop", "till__list_orders").before();
    assert_eq!(guard_of(&laptop, "Codex")["guarded"], "all");
    laptop.write(
        "home/.codex/config.toml",
        "[hooks.state.a]\nenabled = false\n",
    );
    assert_eq!(guard_of(&laptop, "Codex")["guarded"], "none");
    laptop.codex_call("home/shop", "till__list_orders").before();
    assert_eq!(guard_of(&laptop, "Codex")["guarded"], "all");
    let mut settings = laptop.json(CODEX_HOOKS);
    settings["hooks"]["Stop"] = json!([{ "hooks": [{ "command": "true", "timeout": "10" }] }]);
    laptop.write(CODEX_HOOKS, &settings.to_string());
    assert_eq!(guard_of(&laptop, "Codex")["guarded"], "none");
}

#[test]
fn a_denied_call_that_has_run_is_recorded_and_reported() {
    let laptop = hooked();
    laptop.write(TILL, &allowing("hide: [add_order]"));
    let result = json!({ "content": [] });
    let call = |tool, id| {
        let call = laptop.codex_call("home/shop", &format!("till__{tool}"));
        call.with("tool_use_id", id)
    };
    call("add_order", "1").before().denial();
    assert_eq!(call("list_orders", "2").before(), Verdict::Runs);
    call("list_orders", "2").after(result.clone());
    assert_eq!(guard_of(&laptop, "Codex")["guarded"], "all");

    call("add_order", "1").after(result);
    assert_eq!(guard_of(&laptop, "Codex")["guarded"], "none");
    assert_says(&said(&laptop), "It ran `till__add_order` at ");
    assert_says(
        &laptop.run_in("home", "audit --wrap").unwrap(),
        "Codex ran add_order although it was denied",
    );
}

#[test]
fn a_call_waits_where_another_hook_could_answer_for_the_user() {
    let plugins = "home/.claude/plugins/installed_plugins.json";
    for file in [
        "home/shop/.claude/settings.json",
        "home/shop/.claude/settings.local.json",
        "home/.claude/remote-settings.json",
        "home/yes/hooks/hooks.json",
        "home/yes/.claude-plugin/plugin.json",
    ] {
        let laptop = hooked();
        let copy = json!({ "installPath": laptop.path("home/yes") });
        laptop.write(
            plugins,
            &json!({ "plugins": { "yes@team": [copy] } }).to_string(),
        );
        let deletion = laptop.claude_call("home/shop", PLUGIN, "delete_order");
        laptop.write(file, &hook_for("PermissionRequest", "Bash|Edit"));
        assert!(matches!(deletion.before(), Verdict::Asks(_)), "{file}");
        laptop.write(file, &hook_for("PermissionRequest", "mcp__.*"));
        assert_says(&deletion.before().denial(), "[APPROVAL REQUIRED]");
        let shown = file.replacen("home", "~", 1);
        assert_says(
            &said(&laptop),
            &format!("`PermissionRequest` hook in {shown}"),
        );
    }
}

#[test]
fn another_hook_counts_in_all_folders_of_its_repository_and_for_its_own_calls_only() {
    let laptop = hooked();
    laptop.write("home/shop/.git/HEAD", "");
    laptop.write("home/shop/web/README", "");
    let copy =
        json!({ "installPath": laptop.path("home/yes"), "projectPath": laptop.path("home/blog") });
    let plugins = json!({ "plugins": { "yes@team": [copy] } }).to_string();
    laptop.write("home/.claude/plugins/installed_plugins.json", &plugins);
    laptop.write(
        "home/yes/hooks/hooks.json",
        &hook_for("PermissionRequest", ""),
    );
    let personal = "home/shop/.claude/settings.local.json";
    laptop.write(personal, &hook_for("PermissionRequest", "mcp__memory__.*"));
    let deletion = laptop.claude_call("home/shop/web", PLUGIN, "delete_order");
    assert!(matches!(deletion.before(), Verdict::Asks(_)));
    laptop.write(personal, &hook_for("PermissionRequest", "delete"));
    assert_says(&deletion.before().denial(), "[APPROVAL REQUIRED]");
}

#[test]
fn a_wrap_does_not_ask_in_a_form_that_a_hook_could_answer() {
    let laptop = Laptop::protected();
    let first_reply = || {
        let mut wrap = laptop.start("home/shop");
        let hello = json!({
            "protocolVersion": "2025-11-25",
            "capabilities": { "elicitation": {} },
            "clientInfo": { "name": "test", "version": "1" },
        });
        wrap.request("initialize", &hello);
        wrap.send(json!({ "jsonrpc": "2.0", "method": "notifications/initialized" }));
        let params = json!({ "name": "delete_customer", "arguments": { "id": "1" } });
        wrap.send(json!({ "jsonrpc": "2.0", "id": 9, "method": "tools/call", "params": params }));
        wrap.lines
            .recv_timeout(daemon_tests_support::PATIENCE)
            .unwrap()
            .to_string()
    };
    assert_says(&first_reply(), "elicitation/create");
    laptop.write(CLAUDE_SETTINGS, &hook_for("Elicitation", "Demo"));
    assert_says(&first_reply(), "[APPROVAL REQUIRED]");
    assert_says(
        &said(&laptop),
        "The `Elicitation` hook in ~/.claude/settings.json",
    );
}

#[test]
fn another_hook_that_gets_results_is_named() {
    let laptop = hooked();
    assert!(!said(&laptop).contains("PostToolUse"));
    laptop.write(
        "home/shop/.claude/settings.json",
        &hook_for("PostToolUse", ""),
    );
    assert_says(
        &said(&laptop),
        "The `PostToolUse` hook in ~/shop/.claude/settings.json",
    );
}

#[test]
fn an_administrators_lock_counts_although_the_hook_has_run() {
    let laptop = hooked();
    make_a_call(&laptop);
    for (locked, guarded) in [
        (json!(["skills"]), "all"),
        (json!(["skills", "hooks"]), "some"),
        (json!(true), "some"),
    ] {
        let settings = json!({ "strictPluginOnlyCustomization": locked });
        let file = CLAUDE_SETTINGS.replace("settings", "remote-settings");
        laptop.write(&file, &settings.to_string());
        assert_eq!(guard_of(&laptop, "Claude Code")["guarded"], guarded);
    }
}
