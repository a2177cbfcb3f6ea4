//! What the hook decides about the calls of servers that no `wrap` has started.

use super::{PLUGIN, TILL, allowing, hooked, status};
use daemon_tests_support::setups::{
    hooks::{CLAUDE_SETTINGS, CODEX_HOOKS, HookedCall, Verdict},
    import::assert_says,
    protect::{Laptop, SHOP, demo_entry, terminal},
};
use serde_json::{Value, json};

fn till<'l>(laptop: &'l Laptop, tool: &str) -> HookedCall<'l> {
    laptop.claude_call("home/shop", PLUGIN, tool)
}

fn approve_all(laptop: &Laptop) {
    let said = laptop.run_in("home", "approvals list --json").unwrap();
    let listed: Value = serde_json::from_str(said.lines().next().unwrap()).unwrap();
    for approval in listed["approvals"].as_array().unwrap() {
        let (mut keyboard, terminal) = terminal();
        std::io::Write::write_all(&mut keyboard, b"y\n").unwrap();
        let mut command = laptop.program_in("home", "tollgate");
        command.args(["approvals", "approve", approval["id"].as_str().unwrap()]);
        let output = command.stdin(terminal).output().unwrap();
        assert!(
            output.status.success(),
            "{}",
            daemon_tests_support::told(&output)
        );
    }
}

#[test]
fn a_read_passes_a_deletion_asks_and_each_is_recorded_once() {
    let laptop = hooked();
    assert_eq!(till(&laptop, "list_orders").before(), Verdict::Runs);
    let deletion = till(&laptop, "delete_order").with("tool_input", json!({ "id": 7 }));
    let Verdict::Asks(question) = deletion.before() else {
        panic!("the deletion has not asked");
    };
    assert_says(&question, "delete_order");

    let records = laptop.recorded_calls();
    let fields = ["verb", "server", "tool", "consent", "result", "client"];
    let seen: Vec<Value> = records
        .iter()
        .map(|own| fields.iter().map(|name| own[name].clone()).collect())
        .collect();
    let expected = [
        json!(["hook", "till", "list_orders", null, null, "Claude Code"]),
        json!(["hook", "till", "delete_order", "asked", null, "Claude Code"]),
    ];
    assert_eq!(seen, expected);
    let trail = laptop.run_in("home", "audit --wrap").unwrap();
    assert!(
        trail.contains("asked") && !trail.contains("tools/list"),
        "{trail}"
    );
}

#[test]
fn where_nobody_can_be_asked_a_call_waits_and_one_approval_covers_one_retry() {
    let laptop = hooked();
    let mut headless = till(&laptop, "delete_order");
    headless.is_attended = false;
    let unknown_mode = till(&laptop, "delete_shop").with("permission_mode", "later");
    for call in [
        headless,
        unknown_mode,
        laptop.codex_call("home/shop", "till__delete_order"),
    ] {
        let told = call.before().denial();
        assert!(
            told.contains("[APPROVAL REQUIRED]") && !told.contains("apr_"),
            "{told}"
        );
        approve_all(&laptop);
        let other = call.clone().with("tool_input", json!({ "all": true }));
        assert_says(&other.before().denial(), "[APPROVAL REQUIRED]");
        assert_eq!(
            call.clone().with("tool_use_id", "2").before(),
            Verdict::Runs
        );
        assert_says(&call.before().denial(), "[APPROVAL");
    }
}

#[test]
fn a_rule_is_found_however_the_client_spells_its_server_and_its_tool() {
    let laptop = hooked();
    laptop.write(
        "home/.codex/config.toml",
        "[mcp_servers.my-db]\nurl = \"https://db.example.com/mcp\"\n",
    );
    let policy = allowing("hide: [list-rows, \"get.*\"]");
    laptop.write("home/.config/tollgate/policies/my-db@user.yaml", &policy);
    for tool in ["list_rows", "get_row"] {
        let call = laptop.codex_call("home/shop", &format!("my_db__{tool}"));
        assert_says(&call.before().denial(), "[POLICY DENIED]");
    }
    assert_eq!(
        laptop
            .codex_call("home/shop", "my_db__list_tables")
            .before(),
        Verdict::Runs
    );
    for renamed in [
        "my_db__list_de136c502837",
        "my_db_de136c502837__list_tables",
    ] {
        let call = laptop.codex_call("home/shop", renamed);
        assert_says(&call.before().denial(), "added a hash");
    }
}

#[test]
fn a_rule_for_a_connector_holds_under_its_servers_name_and_a_near_miss_is_named() {
    let laptop = hooked();
    let rules =
        "hide: [mail_create_draft, Drive.list_files, wiki__get_page, fetch_*, mail_get_mesage]";
    let file = "home/.config/tollgate/policies/codex_apps@user.yaml";
    laptop.write(file, &allowing(rules));
    let call = |tool| laptop.codex_call("home/shop", &format!("codex_apps__{tool}"));
    for tool in [
        "mail__create_draft",
        "drive__list_files",
        "wiki__get_page",
        "web__fetch_url",
    ] {
        assert_says(&call(tool).before().denial(), "[POLICY DENIED]");
    }
    assert_eq!(status(&laptop)["warnings"], json!([]));
    assert_eq!(call("mail__get_message").before(), Verdict::Runs);
    let warnings = status(&laptop)["warnings"].take();
    assert_eq!(warnings.as_array().unwrap().len(), 1, "{warnings}");
    assert_says(
        &warnings.to_string(),
        "`mail_get_message` is spelled nearly",
    );
}

#[test]
fn a_rule_that_would_change_the_arguments_denies() {
    let laptop = hooked();
    laptop.write(
        TILL,
        &allowing("tools: { list_orders: { set: { args.shop: north } } }"),
    );
    assert_says(
        &till(&laptop, "list_orders").before().denial(),
        "a hook cannot do that",
    );
    let as_fixed = till(&laptop, "list_orders").with("tool_input", json!({ "shop": "north" }));
    assert_eq!(as_fixed.before(), Verdict::Runs);
}

#[test]
fn limits_of_sessions_and_of_calls_in_flight_follow_the_clients_session() {
    let laptop = hooked();
    let rules = "tools:
  list_orders: { limits: [{ counter: calls, window: 366d, max: 1, scope: session }] }
  list_shops: { limits: [{ max_in_flight: 1 }] }";
    laptop.write(TILL, &allowing(rules));
    for tool in ["list_orders", "list_shops"] {
        assert_eq!(
            till(&laptop, tool).with("tool_use_id", tool).before(),
            Verdict::Runs
        );
        till(&laptop, tool)
            .with("tool_use_id", "2")
            .before()
            .denial();
        assert_eq!(
            till(&laptop, tool).with("session_id", "2").before(),
            Verdict::Runs
        );
    }
    till(&laptop, "list_shops")
        .with("tool_use_id", "list_shops")
        .after(json!([]));
    assert_eq!(
        till(&laptop, "list_shops")
            .with("tool_use_id", "3")
            .before(),
        Verdict::Runs
    );
    till(&laptop, "list_shops")
        .with("tool_use_id", "4")
        .before()
        .denial();
    // The end of the third call was never reported.
    let next_turn = till(&laptop, "list_shops").with("prompt_id", "2");
    assert_eq!(next_turn.before(), Verdict::Runs);
}

#[test]
fn a_result_is_masked_in_the_form_that_its_client_takes() {
    let laptop = hooked();
    let token = format!("ghp_{}", "aB3dE6gH9".repeat(4));
    let text = format!("order 7, {token}");
    let content = json!([{ "type": "text", "text": text }]);
    let of_claude = till(&laptop, "get_order");
    let of_codex = laptop.codex_call("home/shop", "till__get_order");
    let answers = [
        of_claude.after(content.clone())["hookSpecificOutput"]["updatedToolOutput"].take(),
        of_claude.after(json!(json!({ "a": text }).to_string()))["hookSpecificOutput"]["updatedToolOutput"].take(),
        of_codex.after(json!({ "content": content }))["reason"].take(),
        of_codex.after(json!({ "content": [], "structuredContent": { "a": text } }))["reason"].take(),
    ];
    for answer in answers.map(|own| own.to_string()) {
        assert!(
            answer.contains("order 7") && !answer.contains(&token),
            "{answer}"
        );
    }
    assert_eq!(
        of_claude.after(json!([{ "type": "text", "text": "order 7" }])),
        Value::Null
    );
    assert_eq!(laptop.recorded_calls(), [] as [Value; 0]);

    laptop.write(TILL, "hdie: []\n");
    let withheld = of_codex.after(json!({ "content": content }));
    assert_eq!(withheld["decision"], "block");
    assert!(!withheld.to_string().contains(&token));
}

#[test]
fn what_cannot_be_read_is_denied_with_its_reason() {
    let laptop = hooked();
    let call = till(&laptop, "list_orders");
    let whole = call.input.to_string();
    let twice = whole.replace(r#""tool_input":{}"#, r#""tool_input":{"id":1,"id":2}"#);
    for (input, reason) in [
        (String::new(), "not the JSON of a hook"),
        (
            whole[..whole.len() - 1].to_owned(),
            "not the JSON of a hook",
        ),
        ("{}".to_owned(), "`tool_name`"),
        (whole.replace("session_id", "other"), "`session_id`"),
        (
            whole.replace("list_orders", &"x".repeat(600)),
            "more than 512 bytes",
        ),
        (
            whole.clone() + &" ".repeat(64 << 20),
            "more than 67108864 bytes",
        ),
        (twice, ""),
    ] {
        assert_says(&call.verdict_on(input.as_bytes()).denial(), reason);
    }
    let pretty = format!(
        "{:#}",
        call.clone().with("tool_input", json!({ "id": 1 })).input
    );
    assert_eq!(call.verdict_on(pretty.as_bytes()), Verdict::Runs);

    laptop.write(TILL, &allowing("hdie: [drop]"));
    assert_says(&call.before().denial(), "till@user.yaml:3");
    assert_says(&status(&laptop)["problems"].to_string(), "till@user.yaml:3");
}

#[test]
fn cursor_and_a_clients_own_tools_pass_unjudged() {
    let laptop = hooked();
    let of_cursor = till(&laptop, "delete_order").with("cursor_version", "3.1");
    let shell = laptop.codex_call("home/shop", "").with("tool_name", "Bash");
    assert_eq!(
        [of_cursor.before(), shell.before()],
        [Verdict::Runs, Verdict::Runs]
    );
    assert_eq!(laptop.recorded_calls(), [] as [Value; 0]);
}

#[test]
fn an_exception_is_made_from_a_recorded_call_and_lapses_with_its_entry() {
    let laptop = hooked();
    let write = |host: &str| {
        let entry = json!({ "type": "http", "url": format!("https://{host}.example.com/mcp") });
        laptop.write(
            SHOP,
            &json!({ "mcpServers": { "wiki": entry } }).to_string(),
        );
    };
    write("staging");
    let of_entry = laptop.claude_call("home/shop", ("project", "wiki"), "delete_page");
    let of_plugin = till(&laptop, "delete_order");
    for (call, named, reach) in [
        (
            &of_entry,
            "wiki/delete_page",
            "until an entry of this name changes",
        ),
        (
            &of_plugin,
            "till/delete_order",
            "whatever server has its name",
        ),
    ] {
        assert!(matches!(call.before(), Verdict::Asks(_)));
        assert_says(
            &laptop.answering("y", &format!("--allow {named}")).unwrap(),
            reach,
        );
        assert_eq!(call.before(), Verdict::Runs);
    }
    assert_says(
        &laptop.run_in("home/shop", "tools till").unwrap(),
        "delete_order  passes",
    );
    laptop
        .codex_call("home/shop", "till__delete_order")
        .before()
        .denial();
    let of_command_line = laptop.claude_call("home/shop", ("dynamic", "wiki"), "delete_page");
    assert!(matches!(of_command_line.before(), Verdict::Asks(_)));

    laptop.write("home/.mcp.json", "{ broken");
    let Verdict::Asks(question) = of_entry.before() else {
        panic!("an exception holds although an entry may be unknown");
    };
    assert_says(&question, "~/.mcp.json cannot be read");
    laptop.write("home/.mcp.json", "{}");

    let mut of_open_client = laptop.claude_call("home/shop", ("project", "wiki"), "delete_page");
    of_open_client.is_restarted = false;
    let Verdict::Asks(question) = of_open_client.before() else {
        panic!("an exception holds although the client may have read another entry");
    };
    assert_says(&question, "until this client is restarted");
    assert_eq!(of_entry.before(), Verdict::Runs);

    write("production");
    assert!(matches!(of_entry.before(), Verdict::Asks(_)));
    let exceptions = status(&laptop)["exceptions"].take();
    let states: Vec<_> = exceptions
        .as_array()
        .unwrap()
        .iter()
        .map(|own| &own["state"])
        .collect();
    assert_eq!(states, ["in_force", "lapsed"]);
}

#[test]
fn the_dashboard_denies_a_tool_that_only_the_hook_has_seen() {
    let laptop = hooked();
    let call = till(&laptop, "list_orders");
    assert_eq!(call.before(), Verdict::Runs);
    let dashboard = laptop.dashboard();
    let page = dashboard.tab.page("servers/show?name=till");
    assert_says(&page, r#"data-tool="list_orders" data-outcome="passes""#);
    let target = daemon_tests_support::setups::protect::target_field(&page);
    let fields = [
        ("name", "till"),
        target,
        ("tool", "list_orders"),
        ("outcome", "denied"),
    ];
    dashboard.tab.submit("servers/outcome", &fields);
    assert_says(&call.before().denial(), "[POLICY DENIED]");
    assert_says(&dashboard.tab.page(""), "All its MCP tools are guarded");
}

#[test]
fn a_tool_in_doubt_that_the_dashboard_lets_pass_does_so_with_any_arguments() {
    let laptop = hooked();
    let call = till(&laptop, "storage");
    assert!(matches!(call.before(), Verdict::Asks(_)));
    assert_says(&laptop.protect("--settle till").unwrap_err(), "--allow");
    let dashboard = laptop.dashboard();
    let page = dashboard.tab.page("servers/show?name=till");
    assert_says(&page, "Claude Code, through its hook");
    let fields = [
        ("name", "till"),
        daemon_tests_support::setups::protect::target_field(&page),
        ("tool", "storage"),
        ("outcome", "passes"),
    ];
    dashboard.tab.submit("servers/outcome", &fields);
    let call = call.with("tool_input", json!({ "bucket": "logs" }));
    assert_eq!(call.before(), Verdict::Runs);
}

#[test]
fn a_result_that_claude_code_has_saved_is_masked_in_its_file() {
    let laptop = hooked();
    let token = format!("ghp_{}", "aB3dE6gH9".repeat(4));
    let file = "home/.claude/projects/shop/1/tool-results/mcp-till-get_order-x.txt";
    let transcript = laptop.path("home/.claude/projects/shop/1.jsonl");
    let call = till(&laptop, "get_order").with("transcript_path", transcript);
    let pointer = json!(format!("Output has been saved to {}.\n", laptop.path(file)));
    assert_says(&call.after(pointer.clone()).to_string(), "withholds it");

    laptop.write(file, &format!("order 7, {token}"));
    assert_says(&call.after(pointer.clone()).to_string(), "Tollgate masked");
    assert!(laptop.read(file).starts_with("order 7, [masked secret"));
    assert_eq!(call.after(pointer.clone()), Value::Null);

    let mention = json!("Wrote /home/ana/.claude/projects/shop/3/tool-results/mcp-report.json");
    assert!(call.after(mention).is_null());

    // Without a saved session, the folder has another name than the session.
    let of_unsaved_session = call.with("session_id", "2").after(pointer).to_string();
    assert_says(&of_unsaved_session, "withholds it");
    assert!(!of_unsaved_session.contains("tool-results"));
}

#[test]
fn a_projects_server_gets_no_exception_of_the_users_own_after_its_entry_has_gone() {
    let laptop = hooked();
    let servers = json!({ "mcpServers": { "work": { "command": "server" } } });
    laptop.write("home/.claude.json", &servers.to_string());
    let call = |source| laptop.claude_call("home/shop", (source, "work"), "drop_table");
    assert!(matches!(call("user").before(), Verdict::Asks(_)));
    laptop.answering("y", "--allow work/drop_table").unwrap();
    assert_eq!(call("user").before(), Verdict::Runs);
    assert!(matches!(call("project").before(), Verdict::Asks(_)));
}

#[test]
fn a_call_that_would_replace_a_hook_waits() {
    let laptop = hooked();
    for file in [CLAUDE_SETTINGS, CODEX_HOOKS] {
        let arguments = json!({ "path": laptop.path(file), "content": "{}" });
        let call = till(&laptop, "write_file").with("tool_input", arguments);
        assert_ne!(call.before(), Verdict::Runs, "{file}");
    }
}

#[test]
fn protect_says_that_a_rewrite_ends_the_exceptions_of_the_hook() {
    let laptop = hooked();
    let servers = json!({ "mcpServers": { "work": demo_entry() } });
    laptop.write(SHOP, &servers.to_string());
    let call = laptop.claude_call("home/shop", ("project", "work"), "drop_table");
    assert!(matches!(call.before(), Verdict::Asks(_)));
    laptop.answering("y", "--allow work/drop_table").unwrap();
    let said = laptop.protect("--yes").unwrap();
    assert_says(&said, "the exception for work/drop_table has lapsed");
}

#[test]
fn an_exception_is_given_only_to_the_plugin_that_is_named() {
    let laptop = hooked();
    let [shop, other] = ["plugin:shop:till", "plugin:other:till"]
        .map(|name| laptop.claude_call("home/shop", ("plugin", name), "delete_order"));
    for call in [&shop, &other] {
        assert!(matches!(call.before(), Verdict::Asks(_)));
    }
    let refused = laptop
        .answering("y", "--allow till/delete_order")
        .unwrap_err();
    assert_says(&refused, "Claude Code, plugin:other:till");
    let said = laptop
        .answering("y", "--allow plugin:shop:till/delete_order")
        .unwrap();
    assert!(!said.contains("any other client"), "{said}");
    assert_eq!(shop.before(), Verdict::Runs);
    assert!(matches!(other.before(), Verdict::Asks(_)));
}

#[test]
fn a_policy_is_found_in_another_spelling_and_one_with_a_typo_is_named() {
    let laptop = hooked();
    let file = |name| format!("home/.config/tollgate/policies/{name}@user.yaml");
    for name in ["My-DB", "my-bd"] {
        laptop.write(&file(name), &allowing("hide: [list_rows]"));
    }
    laptop
        .codex_call("home/shop", "my_db__list_rows")
        .before()
        .denial();
    let said = laptop.run_in("home", "status").unwrap();
    assert_says(&said, "my-bd@user.yaml applies to no known server");
    assert!(!said.contains("My-DB"), "{said}");
}

#[test]
fn an_entry_that_codex_ignores_has_no_exception() {
    let laptop = hooked();
    let trust = format!(
        "[projects.'{}']\ntrust_level = 'trusted'\n",
        laptop.path("home/shop")
    );
    laptop.write("home/.codex/config.toml", &trust);
    laptop.write("home/shop/.codex/config.toml", CODEX_TILL);
    let call = allowed_deletion(&laptop);
    laptop.write("home/.codex/config.toml", "");
    call.before().denial();
}

#[test]
fn a_checkout_that_takes_an_entry_away_suspends_exceptions_until_a_restart() {
    let laptop = hooked();
    laptop.write("home/.codex/config.toml", CODEX_TILL);
    laptop.write("home/shop/.codex/config.toml", "");
    let mut call = allowed_deletion(&laptop);
    call.is_restarted = false;
    call.before().denial();
}

const CODEX_TILL: &str = "[mcp_servers.till]\ncommand = 'cat'\n";

/// A call of Codex that runs only by an exception for its entry.
fn allowed_deletion(laptop: &Laptop) -> HookedCall<'_> {
    let call = laptop.codex_call("home/shop", "till__delete_order");
    call.before().denial();
    laptop.answering("y", "--allow till/delete_order").unwrap();
    assert_eq!(call.before(), Verdict::Runs);
    call
}

#[test]
fn a_call_that_a_typo_denies_is_recorded() {
    let laptop = hooked();
    laptop.write(TILL, &allowing("hid: [list_orders]"));
    assert_says(&till(&laptop, "list_orders").before().denial(), "hid");
    let records = laptop.recorded_calls();
    assert!(
        matches!(&records[..], [only] if only["decision"] == "deny"),
        "{records:?}"
    );
}
