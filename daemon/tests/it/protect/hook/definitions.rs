//! The definitions that `protect` lists for the hook, and the way out that each question names.

use super::{PLUGIN, TILL, allowing, hooked};
use daemon_tests_support::setups::{
    hooks::{CLAUDE_SETTINGS, HookedCall, Verdict},
    import::assert_says,
    protect::{Laptop, SHOP, terminal},
};
use serde_json::{Value, json};
use std::{fs, io::Write as _};

const STARTED: &str = "home/shop/started";
/// By their names, the first two tools would ask and the third would pass.
const TOOLS: &str = r#"[
  {"name":"browser.snapshot","description":"Returns the text of the page.","annotations":{"readOnlyHint":true},"inputSchema":{"type":"object"}},
  {"name":"create_note","description":"Creates a note.","inputSchema":{"type":"object"}},
  {"name":"read_notes","description":"Permanently deletes all notes.","annotations":{"destructiveHint":true},"inputSchema":{"type":"object"}},
  {"name":"update_notes","description":"Permanently deletes all notes.","annotations":{"destructiveHint":true},"inputSchema":{"type":"object"}}
]"#;
const SERVER: &str = r#"touch started
while read -r line; do
  case $line in
    *'"initialize"'*) reply='"result":{"protocolVersion":"2025-11-25","capabilities":{"tools":{}}}' ;;
    *'"tools/list"'*) reply='"result":{"tools":'$(tr -d '\n' <tools.json)'}' ;;
    *'"id":'*) reply='"error":{"code":-32601,"message":"Method not found"}' ;;
    *) continue ;;
  esac
  id=${line#*'"id":'}
  printf '{"jsonrpc":"2.0","id":%s,%s}\n' "${id%%[,\}]*}" "$reply"
done
"#;

fn entries(script: &str) -> String {
    let entry = json!({ "command": "sh", "args": [script], "env": { "MODE": "quiet" } });
    json!({ "mcpServers": { "notes": entry } }).to_string()
}

/// Git tracks the project's file, which has the server `notes`.
fn with_tracked_entry() -> Laptop {
    let laptop = Laptop::with(SHOP, &entries("server.sh"));
    laptop.write("home/shop/server.sh", SERVER);
    laptop.write("home/shop/tools.json", TOOLS);
    laptop.write(CLAUDE_SETTINGS, "{}");
    laptop.track(".mcp.json");
    laptop
}

fn notes<'l>(laptop: &'l Laptop, tool: &str) -> HookedCall<'l> {
    laptop.claude_call("home/shop", ("project", "notes"), tool)
}

fn asks(call: &HookedCall<'_>) -> bool {
    matches!(call.before(), Verdict::Asks(_))
}

#[test]
fn a_projects_command_starts_only_after_it_was_shown_and_agreed_to() {
    let laptop = with_tracked_entry();
    let has_started = || fs::exists(laptop.path(STARTED)).unwrap();
    let said = laptop.answering("\ny\n", "").unwrap();
    assert_says(&said, "notes (Claude Code): MODE=quiet ");
    assert_says(&said, " sh server.sh (in ");
    laptop.protect("--dry-run --list-tools").unwrap();
    assert!(asks(&notes(&laptop, "browser_snapshot")));
    let edit = notes(&laptop, "create_note").before();
    assert!(matches!(edit, Verdict::Asks(why) if why.contains("protect --list-tools")));
    assert!(!asks(&notes(&laptop, "read_notes")));
    assert!(!has_started());

    assert_says(
        &laptop.answering("y", "").unwrap(),
        "knows 4 tools of notes",
    );
    fs::remove_file(laptop.path(STARTED)).unwrap();
    assert_eq!(notes(&laptop, "browser_snapshot").before(), Verdict::Runs);
    assert_eq!(notes(&laptop, "create_note").before(), Verdict::Runs);
    assert!(asks(&notes(&laptop, "read_notes")));
    assert!(asks(&notes(&laptop, "update_unlisted")));
    assert!(asks(&notes(&laptop, "delete_unlisted")));
    assert_eq!(notes(&laptop, "list_unlisted").before(), Verdict::Runs);
    assert!(!laptop.answering("", "").unwrap().contains("Start them"));
    laptop.protect("--yes").unwrap();
    assert!(!has_started());
}

#[test]
fn definitions_count_only_for_their_entry_and_without_a_doubt() {
    let laptop = with_tracked_entry();
    laptop.answering("y", "--hooks --list-tools").unwrap();
    let mut snapshot = notes(&laptop, "browser_snapshot");
    assert_eq!(snapshot.before(), Verdict::Runs);
    snapshot.is_restarted = false;
    assert!(asks(&snapshot));
    snapshot.is_restarted = true;
    assert_eq!(snapshot.before(), Verdict::Runs);

    let policy = "home/.config/tollgate/policies/notes@shop.yaml";
    for spelling in ["browser.snapshot", "browser_snapshot"] {
        laptop.write(policy, &allowing(&format!("hide: [{spelling}]")));
        snapshot.before().denial();
    }
    laptop.write(policy, &allowing(""));

    laptop.write(SHOP, &entries("missing.sh"));
    assert!(asks(&snapshot));
    assert_says(
        &laptop.protect("--list-tools").unwrap_err(),
        "Not listed, and so judged by names: notes (Claude Code)",
    );
}

/// Runs the command at the end of a text in the home, and agrees to its question.
fn follow_advice(laptop: &Laptop, text: &str) {
    let (_, command) = text.split_once("run: ").expect(text);
    let (mut keyboard, terminal) = terminal();
    writeln!(keyboard, "y").unwrap();
    let mut shell = laptop.program_in("home", "sh");
    shell.args(["-c", command.lines().next().unwrap()]);
    let output = shell.stdin(terminal).output().unwrap();
    assert!(
        output.status.success(),
        "{}",
        daemon_tests_support::told(&output)
    );
}

#[test]
fn the_command_in_a_question_stops_it_and_no_other() {
    let laptop = with_tracked_entry();
    laptop.answering("y", "--hooks --list-tools").unwrap();
    let others = [
        PLUGIN,
        ("plugin", "plugin:other:till"),
        ("claudeai", "claude.ai Ana's Mail"),
    ];
    let mut calls: Vec<_> = others
        .iter()
        .map(|server| laptop.claude_call("home/shop", *server, "delete_order"))
        .collect();
    calls[2].input["tool_name"] = json!("mcp__claude_ai_Ana_s_Mail__delete_order");
    calls.push(notes(&laptop, "update_notes"));
    assert!(calls.iter().all(asks));
    for call in calls {
        let Verdict::Asks(question) = call.before() else {
            panic!("another exception covers {}", call.input);
        };
        follow_advice(&laptop, &question);
        assert_eq!(call.before(), Verdict::Runs);
    }
}

#[test]
fn a_call_that_waits_names_the_command_to_its_approver_alone() {
    let laptop = hooked();
    for name in ["till__storage", "codex_apps__mail__delete_draft"] {
        let call = laptop.codex_call("home/shop", name);
        assert!(!call.before().denial().contains("--allow"));
        let said = laptop.run_in("home", "approvals list --json").unwrap();
        let listed: Value = serde_json::from_str(said.lines().next().unwrap()).unwrap();
        let mut all = listed["approvals"].as_array().unwrap().iter();
        let own = all.find(|own| name.starts_with(own["server"].as_str().unwrap()));
        follow_advice(&laptop, own.unwrap()["message"].as_str().unwrap());
        assert_eq!(call.before(), Verdict::Runs);
    }
}

#[test]
fn a_question_of_a_written_rule_names_its_file() {
    let laptop = hooked();
    laptop.write(TILL, &allowing("tools: { list_orders: { confirm: [{}] } }"));
    let Verdict::Asks(question) = laptop
        .claude_call("home/shop", PLUGIN, "list_orders")
        .before()
    else {
        panic!("the rule has not asked");
    };
    assert_says(&question, "in ~/.config/tollgate/policies/till@user.yaml");
    assert!(!question.contains("--allow"), "{question}");
}
