//! Who judges a call: `wrap` where it has started the server, and otherwise the hook.

use super::{allowing, hooked, status};
use daemon_tests_support::{
    piped::Piped,
    setups::{
        hooks::{HookedCall, Verdict},
        import::assert_says,
        protect::{Laptop, SHOP, demo_entry},
        rules::code,
    },
};
use serde_json::{Value, json};
use std::fs;

const DEMO: (&str, &str) = ("project", "demo");
const RUNNING: &str = "home/.local/state/tollgate/running";

fn listed(wrap: Piped) -> Piped {
    let mut wrap = wrap.initialized();
    wrap.request("tools/list", &json!({}));
    wrap
}

const CODEX_CONFIG: &str = "home/.codex/config.toml";

/// Codex has the protected server `crm`, which an earlier session has listed.
fn with_crm(rules: &str) -> Laptop {
    let laptop = hooked();
    let entry = "[mcp_servers.crm]\ncommand = 'tollgate'\nargs = ['demo', 'server', '--stdio']\n";
    laptop.write(CODEX_CONFIG, entry);
    laptop.protect("--yes").unwrap();
    laptop.write(
        "home/.config/tollgate/policies/crm@user.yaml",
        &allowing(rules),
    );
    start_crm(&laptop).finish();
    laptop
}

fn start_crm(laptop: &Laptop) -> Piped {
    let file: Value = toml_edit::de::from_str(&laptop.read(CODEX_CONFIG)).unwrap();
    listed(laptop.start_entry("home/shop", &file["mcp_servers"]["crm"]))
}

fn crm_call<'l>(laptop: &'l Laptop, tool: &str) -> HookedCall<'l> {
    laptop.codex_call("home/shop", &format!("crm__{tool}"))
}

#[test]
fn the_hook_steps_back_only_for_the_claim_of_a_living_wrap_of_its_own_client() {
    let laptop = hooked();
    let deletion = laptop.claude_call("home/shop", DEMO, "delete_customer");
    let asks = |call: &HookedCall<'_>| matches!(call.before(), Verdict::Asks(_));
    assert!(asks(&deletion), "a protected entry is no claim");

    let mut wrap = listed(laptop.start("home/shop"));
    assert_eq!(deletion.before(), Verdict::Runs);
    assert_eq!(
        code(&deletion.send_to(&mut wrap, "delete_customer")),
        Some("approval")
    );
    let secret = json!([{ "type": "text", "text": format!("ghp_{}", "aB3dE6gH9".repeat(4)) }]);
    assert_eq!(deletion.after(secret), Value::Null);
    laptop.write(SHOP, &laptop.read(SHOP));
    assert_eq!(deletion.before(), Verdict::Runs, "the entry is the same");

    let mut of_other_window = deletion.clone();
    of_other_window.is_of_other_process = true;
    assert!(asks(&of_other_window));
    // A subagent, and the session after `/clear`, use the servers of their process.
    assert!(!asks(&deletion.clone().with("session_id", "2")));
    assert!(!asks(&deletion.clone().with("agent_id", "1")));
    let of_subagent = laptop.claude_call("home/shop", ("agent", "demo"), "delete_customer");
    assert!(asks(&of_subagent));
    assert!(asks(&laptop.claude_call(
        "home/shop",
        ("dynamic", "demo"),
        "delete_customer"
    )));
    laptop
        .codex_call("home/shop", "demo__delete_customer")
        .before()
        .denial();

    assert_eq!(deletion.before(), Verdict::Runs);
    wrap.child.kill().unwrap();
    wrap.child.wait().unwrap();
    assert!(asks(&deletion));
    assert_eq!(fs::read_dir(laptop.path(RUNNING)).unwrap().count(), 0);
}

#[test]
fn a_limit_admits_its_number_of_calls_whoever_judges_the_first() {
    for scope in ["grant", "session"] {
        let limit = format!("{{ counter: calls, window: 366d, max: 4, scope: {scope} }}");
        let laptop = with_crm(&format!("all_tools: {{ limits: [{limit}] }}"));
        let mut wrap = start_crm(&laptop);
        let mut codes = Vec::new();
        for id in 0..5 {
            let call = crm_call(&laptop, "list_customers").with("tool_use_id", id.to_string());
            assert_eq!(call.before(), Verdict::Runs);
            codes.push(code(&call.send_to(&mut wrap, "list_customers")).is_some());
        }
        assert_eq!(codes, [false, false, false, false, true], "{scope}");
        wrap.finish();
        assert_eq!(laptop.recorded_calls().len(), 5);
    }
}

#[test]
fn a_receipt_works_once_and_only_for_its_own_call() {
    let laptop = with_crm("all_tools: { limits: [{ counter: calls, window: 366d, max: 1 }] }");
    let mut wrap = start_crm(&laptop);
    let call = crm_call(&laptop, "list_customers");
    assert_eq!(call.before(), Verdict::Runs);
    let mut is_denied =
        |call: &HookedCall<'_>, tool| code(&call.send_to(&mut wrap, tool)).is_some();
    assert!(is_denied(&call, "echo"));
    assert!(is_denied(
        &call.clone().with("tool_use_id", "2"),
        "list_customers"
    ));
    assert!(!is_denied(&call, "list_customers"));
    assert!(is_denied(&call, "list_customers"));
}

#[test]
fn arguments_that_another_hook_changes_void_the_receipt_but_not_the_claim() {
    let laptop = with_crm("all_tools: { limits: [{ counter: calls, window: 366d, max: 4 }] }");
    let mut wrap = start_crm(&laptop);
    let mut is_denied = Vec::new();
    for id in 0..4 {
        let call = crm_call(&laptop, "list_customers").with("tool_use_id", id.to_string());
        assert_eq!(call.before(), Verdict::Runs);
        let changed = call.with("tool_input", json!({ "by": "ana" }));
        is_denied.push(code(&changed.send_to(&mut wrap, "list_customers")).is_some());
        changed.after(json!({ "content": [] }));
    }
    // Both have judged the first call, each with the arguments that it saw.
    assert_eq!(is_denied, [false, false, false, true]);
}

#[test]
fn a_receipt_answers_only_the_questions_that_the_hook_has_asked() {
    let laptop = hooked();
    let mut wrap = listed(laptop.start("home/shop"));
    let unclaimed = |tool| {
        let mut call = laptop.claude_call("home/shop", DEMO, tool);
        call.is_of_other_process = true;
        call
    };
    let deletion = unclaimed("delete_customer");
    assert!(matches!(deletion.before(), Verdict::Asks(_)));
    assert_eq!(code(&deletion.send_to(&mut wrap, "delete_customer")), None);

    for (rules, denial) in [
        (
            "tools: { list_customers: { approve: [{ message: Sure }] } }",
            "approval",
        ),
        ("hide: [list_customers]", "hidden"),
    ] {
        fs::write(laptop.policy("home/shop"), allowing("")).unwrap();
        let call = unclaimed("list_customers");
        assert_eq!(call.before(), Verdict::Runs);
        fs::write(laptop.policy("home/shop"), allowing(rules)).unwrap();
        assert_eq!(
            code(&call.send_to(&mut wrap, "list_customers")),
            Some(denial)
        );
    }
}

#[test]
fn a_first_call_has_the_exceptions_and_the_arguments_of_its_wrap() {
    let laptop = with_crm("tools: { echo: { set: { args.message: fixed } } }");
    crm_call(&laptop, "delete_customer").before().denial();
    laptop
        .answering("y", "--allow crm/delete_customer")
        .unwrap();
    assert_eq!(crm_call(&laptop, "delete_customer").before(), Verdict::Runs);

    let echo = crm_call(&laptop, "echo").with("tool_input", json!({ "message": "mine" }));
    let mut greeted = echo.clone();
    greeted.is_greeted = true;
    let why = greeted.before().denial();
    assert!(why.contains("must silence the shell"), "{why}");
    let output = echo.run("PreToolUse", echo.input.to_string().as_bytes());
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let changed = &answer["hookSpecificOutput"]["updatedInput"];
    assert_eq!(*changed, json!({ "message": "fixed" }), "{output:?}");
    let mut wrap = start_crm(&laptop);
    let reply = echo
        .with("tool_input", changed.clone())
        .send_to(&mut wrap, "echo");
    assert_eq!(code(&reply), None);
    wrap.finish();
    assert_eq!(laptop.recorded_calls().len(), 4);
}

#[test]
fn a_call_that_has_reached_no_wrap_is_masked_and_ends_the_claim() {
    let laptop = with_crm("hide: [echo]");
    let mut wrap = start_crm(&laptop);
    let call = crm_call(&laptop, "list_customers");
    assert_eq!(call.before(), Verdict::Runs);
    call.send_to(&mut wrap, "list_customers");
    let hidden = crm_call(&laptop, "echo");
    assert_eq!(hidden.before(), Verdict::Runs);
    let text = format!("ghp_{}", "aB3dE6gH9".repeat(4));
    let answer = hidden.after(json!({ "content": [{ "type": "text", "text": text }] }));
    assert_eq!(answer["decision"], "block");
    hidden.before().denial();
}

#[test]
fn a_claim_of_codex_lapses_when_its_entry_may_have_been_another_meanwhile() {
    let laptop = with_crm("hide: [echo]");
    let mut wrap = start_crm(&laptop);
    let call = crm_call(&laptop, "list_customers");
    assert_eq!(call.before(), Verdict::Runs);
    call.send_to(&mut wrap, "list_customers");
    let mut hidden = crm_call(&laptop, "echo");
    assert_eq!(hidden.before(), Verdict::Runs);
    // This dates the files after the claim.
    hidden.is_restarted = false;
    hidden.before().denial();
}

#[test]
fn an_entry_that_leads_to_a_gateway_does_not_show_where_a_session_sends_its_calls() {
    let laptop = hooked();
    let entries = json!({
        "own": { "command": "tollgate", "args": ["wrap", "--policy", "own.yaml", "--", "server"] },
        "team": { "type": "http", "url": "http://127.0.0.1:7420/mcp/team" },
    });
    laptop.write(
        "home/.claude.json",
        &json!({ "mcpServers": entries }).to_string(),
    );
    laptop.write(
        "home/.codex/config.toml",
        "[mcp_servers.crew]\nurl = 'http://127.0.0.1:7420/mcp/team'\n",
    );
    let overridden = laptop.codex_call("home/shop", "crew__delete_all");
    assert_says(&overridden.before().denial(), "[APPROVAL REQUIRED]");
    for name in ["own", "team"] {
        let call = |tool| {
            laptop
                .claude_call("home/shop", ("user", name), tool)
                .before()
        };
        assert_eq!(call("list_orders"), Verdict::Runs);
        assert!(matches!(call("delete_all"), Verdict::Asks(_)));
        laptop
            .answering("y", &format!("--allow {name}/delete_all"))
            .unwrap();
        assert_eq!(call("delete_all"), Verdict::Runs);
    }
}

#[test]
fn wrap_and_the_hook_count_in_one_limit() {
    let laptop = hooked();
    let limit = "all_tools: { limits: [{ counter: calls, window: 366d, max: 2 }] }";
    fs::write(laptop.policy("home/shop"), allowing(limit)).unwrap();
    let mut wrap = listed(laptop.start("home/shop"));
    let mut by_hook = laptop.claude_call("home/shop", DEMO, "list_customers");
    by_hook.is_of_other_process = true;
    assert_eq!(code(&wrap.call("list_customers", &json!({}))), None);
    assert_eq!(by_hook.before(), Verdict::Runs);
    assert_eq!(
        code(&wrap.call("list_customers", &json!({}))),
        Some("limit")
    );
    by_hook.before().denial();
}

#[test]
fn the_users_restrictions_cover_a_projects_entry_that_shadows_hers() {
    let laptop = Laptop::of("home/.claude.json", &json!({ "demo": demo_entry() }));
    fs::write(laptop.policy("home/shop"), allowing("hide: [echo]")).unwrap();
    laptop.write(
        SHOP,
        &json!({ "mcpServers": { "demo": demo_entry() } }).to_string(),
    );
    assert_says(
        &laptop.protect("--yes").unwrap(),
        "all of these policies apply",
    );
    assert_eq!(
        code(&laptop.start("home/shop").initialized().echo()),
        Some("hidden")
    );
}

#[test]
fn a_client_that_runs_an_older_wrap_is_named() {
    let laptop = hooked();
    let wrap = listed(laptop.start("home/shop"));
    assert_eq!(status(&laptop)["outdated"], json!([]));
    let files = fs::read_dir(laptop.path(RUNNING)).unwrap();
    for path in files
        .map(|file| file.unwrap().path())
        .filter(|path| path.is_file())
    {
        let mut described: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        described["release"] = "0.3.0".into();
        fs::write(path, described.to_string()).unwrap();
    }
    let warning = "Claude Code in ~/shop still runs an older Tollgate for demo";
    assert_says(&laptop.run_in("home", "status").unwrap(), warning);
    assert_says(&laptop.protect("--yes").unwrap(), warning);
    assert_says(&laptop.dashboard().tab.page(""), warning);
    assert_eq!(status(&hooked())["outdated"], json!([]));
    wrap.finish();
    assert_eq!(status(&laptop)["outdated"], json!([]));
}

#[test]
fn rules_that_may_need_a_newer_release_deny_and_a_typo_does_not() {
    let laptop = hooked();
    let policy = laptop.policy("home/shop");
    let mut wrap = listed(laptop.start("home/shop"));
    let mut is_denied = |text: &str| {
        fs::write(&policy, text).unwrap();
        let reply = wrap.call("list_customers", &json!({}));
        assert_eq!(
            code(&reply).is_some(),
            reply.to_string().contains("must restart this client"),
            "{reply}"
        );
        code(&reply).is_some()
    };
    assert!(!is_denied(&allowing("later_key: 1")));
    assert!(is_denied("version: \"2\"\ndefault: allow\n"));
    assert!(!is_denied(&allowing("")));
    let note = json!({ "version": 1, "release": "999.0.0" });
    laptop.write(
        "home/.local/state/tollgate/newest-release.json",
        &note.to_string(),
    );
    assert!(!is_denied(&allowing("hide: [echo]")));
    assert!(is_denied(&allowing("later_key: 1")));
    let by_hook = laptop.claude_call("home/shop", ("dynamic", "demo"), "list_customers");
    assert_says(&by_hook.before().denial(), "restart this client");
}
