//! The rules under which a protected server runs.

use daemon_tests_support::{
    piped::Piped,
    setups::{
        import::assert_says,
        protect::{BASELINE, Laptop, SHOP},
        rules::code,
        wrap::limited,
    },
};
use serde_json::{Value, json};
use std::{fs, os::unix::fs::symlink};

const NO_ECHO: &str = "version: \"1\"\ndefault: allow\nhide: [echo]\n";

fn echo(wrap: &mut Piped, message: &str) -> Value {
    wrap.call("echo", &json!({ "message": message }))
}

fn deletion_waits(wrap: &mut Piped) -> bool {
    let response = wrap.call("delete_customer", &json!({ "customer_id": "c1" }));
    assert!(response["result"].is_object(), "{response}");
    code(&response) == Some("approval")
}

#[test]
fn reading_passes_harm_waits_and_secrets_are_masked_also_on_a_colleagues_machine() {
    let own = Laptop::protected();
    let colleague = Laptop::with(SHOP, &own.read(SHOP));
    let token = format!("ghp_{}", "aB3dE6gH9".repeat(4));
    for laptop in [own, colleague] {
        let mut wrap = laptop.start("home/shop").initialized();
        let echoed = echo(&mut wrap, &format!("order 7, {token}")).to_string();
        assert!(
            echoed.contains("order 7") && !echoed.contains(&token),
            "{echoed}"
        );
        laptop.run_in("home", "approvals list").unwrap();
        assert!(deletion_waits(&mut wrap));
        let waiting = laptop.run_in("home", "approvals list").unwrap();
        assert_says(&waiting, "demo/delete_customer");
        wrap.finish();

        let trail = laptop.run_in("home", "audit --wrap --tool echo --json");
        let record: Value = serde_json::from_str(&trail.unwrap()).unwrap();
        assert_eq!(
            [&record["client"], &record["server"], &record["project"]],
            ["Claude Code", "demo", &laptop.path("home/shop")]
        );
        assert_says(record["arguments"].as_str().unwrap(), "order 7");
        assert!(!laptop.holds("home", &token));
    }
}

#[test]
fn a_running_server_follows_its_rules_and_keeps_the_last_good_ones() {
    let laptop = Laptop::protected();
    let policy = laptop.policy("home/shop");
    let mut wrap = laptop.start("home/shop").initialized();
    assert_eq!(code(&echo(&mut wrap, "a")), None);
    fs::write(&policy, NO_ECHO).unwrap();
    assert_eq!(code(&echo(&mut wrap, "a")), Some("hidden"));
    for slip in ["version: \"1\"\ndefault: allow\nhdie: [echo]\n", ""] {
        fs::write(&policy, slip).unwrap();
        assert_eq!(code(&echo(&mut wrap, "a")), Some("hidden"));
    }
    fs::remove_file(&policy).unwrap();
    assert_eq!(code(&echo(&mut wrap, "a")), Some("hidden"));

    assert_says(
        &laptop.protect("--yes --posture read-only").unwrap(),
        "had vanished",
    );
    assert_eq!(code(&wrap.call("list_customers", &json!({}))), None);
    assert_eq!(code(&wrap.call("inpaint", &json!({}))), Some("rule"));
    assert_says(&wrap.finish().1, "the last good rules stay in force");
}

#[test]
fn a_limit_that_is_added_later_counts() {
    let laptop = Laptop::protected();
    let mut wrap = laptop.start("home/shop").initialized();
    let limited = json!({ "version": "1", "default": "allow", "tools": { "echo": limited(1) } });
    fs::write(laptop.policy("home/shop"), limited.to_string()).unwrap();
    assert_eq!(code(&echo(&mut wrap, "a")), None);
    assert_eq!(code(&echo(&mut wrap, "a")), Some("limit"));
    let mut again = laptop.start("home/shop").initialized();
    assert_eq!(code(&echo(&mut again, "a")), Some("limit"));
}

#[test]
fn rules_that_cannot_be_read_or_have_vanished_open_nothing() {
    for is_baseline in [false, true] {
        for (text, cause) in [(Some("posture: asks\n"), "asks"), (None, "has vanished")] {
            let laptop = Laptop::protected();
            let mut path = laptop.policy("home/shop");
            if is_baseline {
                path = laptop.path(BASELINE);
            }
            match text {
                Some(text) => fs::write(&path, format!("{NO_ECHO}{text}")).unwrap(),
                None => fs::remove_file(&path).unwrap(),
            }
            let (status, said) = laptop.start("home/shop").finish();
            assert_eq!(status, Some(1), "{said}");
            assert_says(&said, &path);
            assert_says(&said, cause);
        }
    }
}

#[test]
fn a_project_without_commits_keeps_its_policy_when_it_is_moved_or_copied() {
    let laptop = Laptop::protected();
    fs::write(laptop.policy("home/shop"), NO_ECHO).unwrap();
    laptop.start("home/shop").finish();
    laptop
        .answering("y", "--allow demo/delete_customer")
        .unwrap();
    laptop.write("home/copy/.mcp.json", &laptop.read(SHOP));
    let echoes = |folder: &str| code(&echo(&mut laptop.start(folder).initialized(), "a")).is_none();
    assert!(!echoes("home/copy"));
    assert!(deletion_waits(&mut laptop.start("home/copy").initialized()));
    assert_eq!(laptop.policy("home/copy"), laptop.policy("home/shop"));

    fs::rename(laptop.path("home/shop"), laptop.path("home/linked")).unwrap();
    symlink("linked", laptop.path("home/shop")).unwrap();
    assert!(!echoes("home/linked"));
    assert_says(&laptop.protect("--yes").unwrap(), "has lapsed");
    fs::rename(laptop.path("home/linked"), laptop.path("home/moved")).unwrap();
    for options in ["--undo --yes", "--yes"] {
        laptop
            .run_in("home/moved", &format!("protect {options}"))
            .unwrap();
    }
    assert_eq!([echoes("home/moved"), echoes("home/copy")], [false, false]);
}

#[test]
fn read_only_holds_in_spite_of_an_exception_and_of_a_slip_in_another_file() {
    let laptop = Laptop::protected();
    let mut wrap = laptop.start("home/shop").initialized();
    laptop
        .answering("y", "--allow demo/delete_customer")
        .unwrap();
    assert!(!deletion_waits(&mut wrap));
    fs::write(laptop.policy("home/shop"), "a: [").unwrap();
    laptop.protect("--yes --posture read-only").unwrap();
    assert_eq!(
        code(&wrap.call("delete_customer", &json!({}))),
        Some("rule")
    );
}

#[test]
fn a_copied_entry_is_said_to_share_its_policy_and_a_lost_program_is_replaced() {
    let laptop = Laptop::protected();
    let mut file = laptop.json(SHOP);
    let servers = &mut file["mcpServers"];
    servers["a-copy"] = servers["demo"].clone();
    servers["demo"]["command"] = json!("/opt/gone/tollgate");
    let words = servers["demo"]["args"].clone();
    laptop.write(SHOP, &file.to_string());
    let rows = laptop.rows("home/shop", "--yes");
    assert_eq!(rows[0]["policy"], rows[1]["policy"]);
    assert_says(
        &laptop.protect("--yes").unwrap(),
        "a-copy has the policy of demo",
    );
    assert_eq!(
        laptop.json(SHOP)["mcpServers"]["demo"],
        json!({ "command": "tollgate", "args": words })
    );
}

#[test]
fn a_call_that_names_the_rules_or_a_clients_file_waits() {
    let laptop = Laptop::protected();
    fs::rename(laptop.path(SHOP), laptop.path("home/dotfile")).unwrap();
    symlink("../dotfile", laptop.path(SHOP)).unwrap();
    let mut wrap = laptop.start("home/shop").initialized();
    let moves_folder = wrap.call("inpaint", &json!({ "source": "~/.config" }));
    assert_eq!(code(&moves_folder), Some("approval"));
    assert_eq!(
        code(&wrap.call("list_customers", &json!({ "in": "~/.config" }))),
        None
    );
    assert_eq!(code(&echo(&mut wrap, "baseline.yaml")), Some("approval"));
    for path in [BASELINE, SHOP, "home/.local/state/tollgate", "home/dotfile"] {
        let response = echo(&mut wrap, &laptop.path(path));
        assert_eq!(code(&response), Some("approval"), "{response}");
    }
    assert_eq!(code(&echo(&mut wrap, &laptop.path("home/shop/a.rs"))), None);
    for path in [
        ".claude/settings.json",
        ".claude/settings.local.json",
        "~/.claude/plugins/installed_plugins.json",
        "~/.codex/work.config.toml",
        "~/.gemini/extensions/extension-enablement.json",
        "~/.claude/settings.work.json",
        ".claude/hooks/check.sh",
        "~/.codex/hooks.json",
        ".codex/config.toml",
    ] {
        assert_eq!(code(&echo(&mut wrap, path)), Some("approval"), "{path}");
    }
    for path in [
        ".claude/worktrees/fix/a.rs",
        "~/.codex/worktrees/1f2e/shop/a.rs",
        "src/plugin.json",
    ] {
        assert_eq!(code(&echo(&mut wrap, path)), None, "{path}");
    }
}

#[test]
fn writing_to_a_place_that_grants_access_or_runs_code_later_waits() {
    let laptop = Laptop::protected();
    let mut wrap = laptop.start("home/shop").initialized();
    for path in [
        "~/.ssh/authorized_keys",
        "~/.bashrc",
        ".git/hooks/pre-commit",
    ] {
        let written = wrap.call("inpaint", &json!({ "path": path }));
        assert_eq!(code(&written), Some("approval"), "{written}");
        assert_says(&written.to_string(), "grants access or runs code later");
        let read = wrap.call("list_customers", &json!({ "path": path }));
        assert_eq!(code(&read), None, "{path}");
    }
    let ordinary = wrap.call("inpaint", &json!({ "path": ".gitignore" }));
    assert_eq!(code(&ordinary), None);
    let page = laptop.dashboard().tab.page("approvals");
    assert!(page.contains(".bashrc") && !page.contains("Always allow"));
}

#[test]
fn a_person_excepts_a_tool_until_the_command_changes() {
    let laptop = Laptop::protected();
    let allow = "--allow demo/delete_customer";
    let mut wrap = laptop.start("home/shop").initialized();
    assert_says(&laptop.protect(allow).unwrap_err(), "in a terminal");
    assert!(deletion_waits(&mut wrap));
    assert_says(
        &laptop.answering("y", allow).unwrap(),
        "own policy still apply",
    );
    assert!(!deletion_waits(&mut wrap));
    assert_eq!(
        code(&wrap.call("delete_account", &json!({}))),
        Some("approval")
    );

    let same_program = format!("\"--\",\"{}\"", laptop.path("bin/tollgate"));
    let text = laptop.json(SHOP).to_string();
    laptop.write(SHOP, &text.replace("\"--\",\"tollgate\"", &same_program));
    assert!(deletion_waits(&mut laptop.start("home/shop").initialized()));
}
