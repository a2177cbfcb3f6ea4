//! The command that a client runs: how it answers, and where it finds Tollgate.

use super::{TILL, allowing, hooked, make_a_call, status};
use daemon_tests_support::{
    setups::{
        hooks::{CLAUDE_SETTINGS, CODEX_HOOKS, Verdict},
        import::assert_says,
        protect::{Laptop, SHOP},
    },
    tollgate_binary,
};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::symlink};

/// Both clients' settings come from a machine that has Tollgate in another place.
fn with_shared_settings() -> Laptop {
    let laptop = hooked();
    for file in [CLAUDE_SETTINGS, CODEX_HOOKS] {
        let text = laptop
            .read(file)
            .replace(&laptop.path("bin"), "/Users/ana/bin");
        assert!(!text.contains(&laptop.path("")), "{text}");
        laptop.write(file, &text);
    }
    laptop
}

#[test]
fn codex_gets_a_denial_and_a_masked_result_although_the_shell_prints() {
    for laptop in [hooked(), with_shared_settings()] {
        let mut call = laptop.codex_call("home/shop", "till__delete_order");
        call.is_greeted = true;
        let told = call.before().denial();
        assert_says(&told, "[APPROVAL REQUIRED]");
        // The agent reads this, so it must have no command that approves.
        assert!(!told.contains("apr_") && !told.contains("gone"), "{told}");
        let token = format!("ghp_{}", "aB3dE6gH9".repeat(4));
        let result =
            json!({ "content": [{ "type": "text", "text": format!("order 7, {token}") }] });
        let told = call.after(result)["reason"].to_string();
        assert!(told.contains("order 7") && !told.contains(&token), "{told}");
    }
}

#[test]
fn a_program_that_crashes_denies() {
    let laptop = hooked();
    let program = laptop.path("bin/tollgate");
    fs::remove_file(&program).unwrap();
    for stand_in in ["/bin/false", "/dev/null"] {
        symlink(stand_in, &program).unwrap();
        let call = laptop.codex_call("home/shop", "till__list_orders");
        assert_says(&call.before().denial(), "MCP calls are denied");
        fs::remove_file(&program).unwrap();
    }
}

#[test]
fn shared_settings_work_on_another_machine_and_stay_as_they_are() {
    let laptop = with_shared_settings();
    let shared = [CLAUDE_SETTINGS, CODEX_HOOKS].map(|file| laptop.read(file));
    let read = laptop.codex_call("home/shop", "till__list_orders");
    assert_eq!(read.before(), Verdict::Runs);
    make_a_call(&laptop);
    assert!(!status(&laptop).to_string().contains("which is gone"));
    laptop.protect("--yes --hooks").unwrap();
    assert_eq!(
        [CLAUDE_SETTINGS, CODEX_HOOKS].map(|file| laptop.read(file)),
        shared
    );
}

fn program_of_claude_code(laptop: &Laptop) -> Value {
    laptop.json(CLAUDE_SETTINGS)["hooks"]["PreToolUse"][0]["hooks"][0]["command"].take()
}

#[test]
fn claude_codes_hook_gets_a_path_where_the_name_would_soon_not_be_found() {
    for folder in ["cache/node_modules/.bin", "venv/bin", "home/shop/tools"] {
        let laptop = Laptop::of(SHOP, &json!({}));
        laptop.write(CLAUDE_SETTINGS, "{}");
        laptop.write("venv/pyvenv.cfg", "");
        let program = laptop.path(&format!("{folder}/tollgate"));
        fs::create_dir_all(laptop.path(folder)).unwrap();
        fs::rename(laptop.path("bin/tollgate"), &program).unwrap();
        let mut protect = laptop.program_in("home/shop", &program);
        protect.env("PATH", format!("{}:/usr/bin:/bin", laptop.path(folder)));
        let output = protect
            .args(["protect", "--yes", "--hooks"])
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{}",
            daemon_tests_support::told(&output)
        );
        assert_eq!(program_of_claude_code(&laptop), program);
    }
}

#[test]
fn a_path_that_is_gone_is_named_and_replaced_by_the_name() {
    let laptop = hooked();
    let settings = laptop.read(CLAUDE_SETTINGS);
    laptop.write(
        CLAUDE_SETTINGS,
        &settings.replace(r#""tollgate""#, r#""/Users/ana/bin/tollgate""#),
    );
    assert_says(
        &status(&laptop).to_string(),
        "/Users/ana/bin/tollgate, which is gone",
    );
    laptop.protect("--yes").unwrap();
    assert_eq!(program_of_claude_code(&laptop), "tollgate");
}

#[test]
fn a_client_that_ignores_the_arguments_of_claude_codes_hook_is_told_to_deny() {
    let laptop = hooked();
    let handler = laptop.json(CLAUDE_SETTINGS)["hooks"]["PreToolUse"][0]["hooks"][0].take();
    let bare = laptop
        .program_in("home/shop", handler["command"].as_str().unwrap())
        .output();
    assert_eq!(bare.unwrap().status.code(), Some(2));
}

#[test]
fn the_command_runs_no_tollgate_of_the_project() {
    let laptop = with_shared_settings();
    for folder in ["home/shop/src/tools", "home/shop/tools", "home/tools"] {
        fs::create_dir_all(laptop.path(folder)).unwrap();
        symlink(
            tollgate_binary(),
            laptop.path(&format!("{folder}/tollgate")),
        )
        .unwrap();
    }
    symlink(laptop.path("home/shop/tools"), laptop.path("link")).unwrap();
    let absolute = |folder| laptop.path(folder);
    let command = laptop.json(CODEX_HOOKS)["hooks"]["PreToolUse"][0]["hooks"][0]["command"].take();
    let line = format!(
        r#"echo '{{"tool_name":"Bash"}}' | ({})"#,
        command.as_str().unwrap()
    );
    for (folder, path, status) in [
        ("home/shop/src", "tools:../../tools:".to_owned(), 2),
        ("home/shop/src", absolute("home/shop/tools"), 2),
        ("home/shop/src", absolute("link"), 2),
        ("home/shop/src", absolute("home/tools"), 0),
        ("home", absolute("home/tools"), 0),
    ] {
        let mut shell = laptop.program_in(folder, "/bin/sh");
        let output = shell
            .env("PATH", &path)
            .args(["-c", &line])
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(status), "{path} in {folder}");
    }
}

/// Gives Codex the hooks of the first release, and notes that its user has trusted a hook.
fn trust_first_command(laptop: &Laptop) -> String {
    let mut settings = laptop.json(CODEX_HOOKS);
    for (event, word) in [("PreToolUse", "before"), ("PostToolUse", "after")] {
        settings["hooks"][event][0]["hooks"][0]["command"] = json!(format!(
            "{} hook --client codex {word} || sh -c 'echo \"$0\" >&2; exit 2' 'Tollgate is gone or too old, so MCP \
             calls are denied. Install it and run tollgate protect, or delete the hooks that run tollgate from {}'",
            laptop.path("bin/tollgate"),
            laptop.path(CODEX_HOOKS)
        ));
    }
    laptop.write(CODEX_HOOKS, &settings.to_string());
    laptop.write(
        "home/.codex/config.toml",
        "[hooks.state.a]\ntrusted_hash = 'b'\n",
    );
    settings.to_string()
}

#[test]
fn a_trusted_command_keeps_denying_and_is_replaced_only_after_a_yes() {
    let laptop = hooked();
    let current = laptop.json(CODEX_HOOKS);
    let first = trust_first_command(&laptop);
    laptop.write(TILL, &allowing("hide: [add_order]"));
    let call = laptop.codex_call("home/shop", "till__add_order");
    let output = call.run("PreToolUse", call.input.to_string().as_bytes());
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(output.status.success());
    assert_eq!(answer["hookSpecificOutput"]["permissionDecision"], "deny");
    let said = laptop.run_in("home", "status").unwrap();
    assert_says(&said, "Codex: all its MCP tools are guarded.");
    assert_says(&said, "if your shell prints a line");

    assert_says(
        &laptop.protect("--yes --hooks").unwrap(),
        "keeps its command",
    );
    assert_says(&laptop.answering("", "").unwrap(), "Codex is unguarded");
    assert_eq!(laptop.read(CODEX_HOOKS), first);
    laptop.answering("y\ny", "").unwrap();
    assert_eq!(laptop.json(CODEX_HOOKS), current);
}
