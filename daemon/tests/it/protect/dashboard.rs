//! The dashboard without a gateway.

use daemon_tests_support::{
    dashboard::{Tab, between, parts, request},
    piped::Piped,
    played::{self, Played, played},
    setups::{
        import::assert_says,
        protect::{Laptop, SHOP, demo_entry, target_field},
        rules::code,
    },
};
use serde_json::json;
use std::fs;

fn delete(wrap: &mut Piped, customer: &str) -> Option<String> {
    let response = wrap.call("delete_customer", &json!({ "customer_id": customer }));
    code(&response).map(str::to_owned)
}

fn answer(tab: &Tab, button: &str) -> String {
    let page = tab.page("approvals");
    let id = between(&page, r#"name="id" value=""#, "\"");
    tab.submit(
        "approvals/answer",
        &[("id", id), ("yes", button), ("return", "approvals")],
    )
}

const SERVER_PAGE: &str = "servers/show?name=demo";

fn outcome<'p>(page: &'p str, tool: &str) -> &'p str {
    between(page, &format!(r#"data-tool="{tool}" data-outcome=""#), "\"")
}

/// Submits a form of the server's page.
fn change(tab: &Tab, path: &str, fields: &[(&str, &str)]) -> String {
    let page = tab.page(SERVER_PAGE);
    tab.submit(
        path,
        &[
            &[
                ("name", "demo"),
                target_field(&page),
                ("return", SERVER_PAGE),
            ],
            fields,
        ]
        .concat(),
    )
}

fn remove_exception(tab: &Tab) -> String {
    let page = tab.page(SERVER_PAGE);
    let id = between(&page, r#"name="id" value=""#, "\"");
    change(tab, "servers/remove-exception", &[("id", id)])
}

fn start_with_tools(laptop: &Laptop, tab: &Tab) -> Piped {
    let mut wrap = laptop.start("home/shop").initialized();
    wrap.request("tools/list", &json!({}));
    daemon_tests_support::eventually("the tools are pinned", || {
        tab.page(SERVER_PAGE).contains("data-tool")
    });
    wrap
}

fn laptop_with_shell() -> (Laptop, Played) {
    let mut list = played::tools(["run_command"]);
    list["tools"][0]["description"] = json!("Runs a shell command");
    list["tools"][0]["inputSchema"]["properties"] = json!({ "command": { "type": "string" } });
    let server = played(false, move |asked| match asked.method {
        "tools/list" => asked.result(list.clone()),
        "tools/call" => asked.text("done"),
        _ => asked.raw("405 No", ""),
    });
    let entry = json!({ "type": "http", "url": server.entry()["url"] });
    let laptop = Laptop::of(SHOP, &json!({ "demo": entry }));
    laptop.protect("--yes").unwrap();
    (laptop, server)
}

/// A server with `hinted` ordinary edits, one deletion and three unknown tools, which all have a
/// `destructiveHint`, and one tool that reads.
fn laptop_with_hints(hinted: usize) -> (Laptop, Played) {
    let edits = (0..hinted).map(|number| format!("update_note_{number}"));
    let others = ["delete_note", "frobnicate", "gronk", "zorch"].map(String::from);
    let mut list = played::tools(edits.chain(others).chain(["find_notes".to_owned()]));
    for tool in &mut list["tools"].as_array_mut().unwrap()[..hinted + 4] {
        tool["annotations"] = json!({ "destructiveHint": true });
    }
    let server = played(false, move |asked| match asked.method {
        "tools/list" => asked.result(list.clone()),
        "tools/call" => asked.text("done"),
        _ => asked.raw("405 No", ""),
    });
    let entry = json!({ "type": "http", "url": server.entry()["url"] });
    let laptop = Laptop::of(SHOP, &json!({ "demo": entry }));
    laptop.protect("--yes").unwrap();
    (laptop, server)
}

fn asks(wrap: &mut Piped, tool: &str) -> bool {
    code(&wrap.call(tool, &json!({}))) == Some("approval")
}

#[test]
fn a_hint_on_all_of_ten_writing_tools_asks_nothing_under_protect_alone() {
    let tools = ["update_note_0", "delete_note", "frobnicate"];
    for (hinted, expected) in [(5, [true; 3]), (6, [false, true, true])] {
        let (laptop, server) = laptop_with_hints(hinted);
        let mut wrap = laptop.start("home/shop").initialized();
        assert_eq!(tools.map(|tool| asks(&mut wrap, tool)), expected);
        wrap.finish();
        let page = laptop.dashboard().tab.page(SERVER_PAGE);
        assert_eq!(tools.map(|tool| outcome(&page, tool) == "asks"), expected);

        let policy = "version: \"1\"\ndefault: allow\nposture: ask\n";
        laptop.write("home/ask.yaml", policy);
        let mut command = laptop.program_in("home", "tollgate");
        command.args(["wrap", "--policy", "ask.yaml", "--hold", "0s", "--upstream"]);
        command.arg(server.entry()["url"].as_str().unwrap());
        assert!(asks(
            &mut Piped::start(&mut command).initialized(),
            tools[0]
        ));
    }
}

#[test]
fn one_control_settles_a_doubt_and_one_answer_settles_all() {
    let (laptop, _server) = laptop_with_hints(6);
    let dashboard = laptop.dashboard();
    let tab = &dashboard.tab;
    let mut wrap = start_with_tools(&laptop, tab);
    let page = tab.page(SERVER_PAGE);
    let rows = page.split(r#"data-tool=""#).skip(1);
    let order: Vec<_> = rows.filter_map(|row| row.split('"').next()).collect();
    assert_eq!(
        order[..5],
        ["delete_note", "frobnicate", "gronk", "zorch", "find_notes"]
    );
    assert!(!page.contains(r#"servers/settle""#), "{page}");
    let digests = |page: &str| -> Vec<String> {
        let fields = page.split(r#"name="digest" value=""#).skip(1);
        fields.map(|rest| rest[..32].to_owned()).collect()
    };
    let settle_all = |digests: &[String]| {
        let fields: Vec<_> = digests.iter().map(|own| ("digest", &**own)).collect();
        change(tab, "servers/settle-all", &fields)
    };
    let mut shown = digests(&page);
    assert_eq!(shown.len(), 3);

    let passes = [("tool", "frobnicate"), ("outcome", "passes")];
    let page = change(tab, "servers/outcome", &passes);
    assert_says(&page, "until its definition changes");
    assert!(!laptop.holds("home/.config/tollgate/policies", "frobnicate"));
    let tools = ["frobnicate", "gronk", "zorch", "delete_note"];
    let mut asking = || tools.map(|tool| asks(&mut wrap, tool));
    assert_eq!(asking(), [false, true, true, true]);

    shown[0] = "0".repeat(32);
    assert_says(&settle_all(&shown), "Nothing was changed");
    assert_eq!(asking(), [false, true, true, true]);
    assert!(digests(&settle_all(&digests(&page))).is_empty());
    assert_eq!(asking(), [false, false, false, true]);
}

#[test]
fn one_yes_at_a_terminal_settles_the_doubts_that_no_rule_asks_about() {
    let (laptop, _server) = laptop_with_hints(6);
    let policy = "version: \"1\"\ndefault: allow\ntools: { zorch: { approve: [{}] } }\n";
    fs::write(laptop.policy("home/shop"), policy).unwrap();
    let mut wrap = start_with_tools(&laptop, &laptop.dashboard().tab);
    let tools = ["frobnicate", "gronk", "zorch", "delete_note"];
    assert_says(
        &laptop.protect("--settle demo").unwrap_err(),
        "in a terminal",
    );
    let question = laptop.answering("n", "--settle demo").unwrap_err();
    assert_eq!(
        tools.map(|tool| question.contains(tool)),
        [true, true, false, false]
    );
    assert_eq!(tools.map(|tool| asks(&mut wrap, tool)), [true; 4]);
    laptop.answering("y", "--settle demo").unwrap();
    assert_eq!(
        tools.map(|tool| asks(&mut wrap, tool)),
        [false, false, true, true]
    );
    assert_says(&laptop.protect("--settle demo").unwrap(), "No tool");
}

#[test]
fn a_command_is_offered_as_an_exception_once_it_was_approved_twice() {
    let (laptop, _server) = laptop_with_shell();
    let dashboard = laptop.dashboard();
    let tab = &dashboard.tab;
    let mut wrap = start_with_tools(&laptop, tab);
    for command in ["rm -r docs", "npm test", "npm test"] {
        let arguments = json!({ "command": command });
        wrap.call("run_command", &arguments);
        answer(tab, "true");
        assert_eq!(code(&wrap.call("run_command", &arguments)), None);
    }
    wrap.finish();
    let page = tab.page(SERVER_PAGE);
    let offers = between(&page, "Approved lately", "</section>");
    assert!(
        offers.contains("npm test") && !offers.contains("rm -r"),
        "{offers}"
    );
}

#[test]
fn each_choice_on_the_page_of_a_server_is_what_the_next_call_gets() {
    let laptop = Laptop::protected();
    let dashboard = laptop.dashboard();
    let tab = &dashboard.tab;
    assert_says(&tab.page(SERVER_PAGE), "not known yet");
    let mut wrap = start_with_tools(&laptop, tab);
    let page = tab.page(SERVER_PAGE);
    let tools = ["echo", "delete_customer"];
    assert_eq!(tools.map(|tool| outcome(&page, tool)), ["passes", "asks"]);
    for tool in tools {
        for wanted in ["denied", "passes", "asks", "denied", "asks", "passes"] {
            let page = change(
                tab,
                "servers/outcome",
                &[("tool", tool), ("outcome", wanted)],
            );
            let got = match code(&wrap.call(tool, &json!({}))) {
                None => "passes",
                Some("approval") => "asks",
                Some(_) => "denied",
            };
            assert_eq!([outcome(&page, tool), got], [wanted; 2], "{tool}");
        }
    }

    let mut file = laptop.json(SHOP);
    file["mcpServers"]["demo"]["env"] = json!({ "DB": "production" });
    laptop.write(SHOP, &file.to_string());
    let page = tab.page(SERVER_PAGE);
    assert_says(&page, "Lapsed");
    assert_eq!(outcome(&page, "delete_customer"), "asks");
    assert!(!remove_exception(tab).contains("Lapsed"));
}

#[test]
fn one_command_is_allowed_by_a_click_and_a_whole_shell_by_two() {
    let (laptop, _server) = laptop_with_shell();
    let dashboard = laptop.dashboard();
    let tab = &dashboard.tab;
    let mut wrap = start_with_tools(&laptop, tab);
    let mut runs =
        |command| code(&wrap.call("run_command", &json!({ "command": command }))).is_none();
    assert!(!runs("npm test"));
    assert_says(&tab.page("approvals"), "Always allow this call");
    assert_says(&answer(tab, "call"), "no longer asks about exactly");
    assert_eq!(
        ["npm test", "npm test", "rm -r docs"].map(&mut runs),
        [true, true, false]
    );
    assert_says(
        between(&tab.page(SERVER_PAGE), "Passes: ", "</p>"),
        "npm test",
    );

    let whole = [
        ("tool", "run_command"),
        ("outcome", "passes"),
        ("confirmed", "true"),
    ];
    assert_says(
        &change(tab, "servers/outcome", &whole[..2]),
        "Allow any code",
    );
    let second_step = answer(tab, "always");
    assert_says(&second_step, "Allow any code");
    assert!(!runs("rm -r docs"));
    let id = between(&second_step, r#"name="id" value=""#, "\"");
    tab.submit(
        "approvals/answer",
        &[("id", id), ("yes", "always"), whole[2]],
    );
    assert!(runs("ls"));
    change(tab, "servers/outcome", &[whole[0], ("outcome", "asks")]);
    assert!(!runs("ls"));
    change(tab, "servers/outcome", &whole);
    assert!(runs("ls"));
}

#[test]
fn the_mask_that_is_shown_is_the_one_in_force() {
    let laptop = Laptop::protected();
    let dashboard = laptop.dashboard();
    let tab = &dashboard.tab;
    let mut wrap = start_with_tools(&laptop, tab);
    let mut shown_and_done = |page: String| {
        let echoed = wrap.call("echo", &json!({ "message": "DB_PASSWORD=x8Kq2mVz7Lp4" }));
        [
            page.contains("Masks secrets in results"),
            echoed.to_string().contains("[masked"),
        ]
    };
    assert_eq!(shown_and_done(tab.page(SERVER_PAGE)), [true; 2]);
    assert_eq!(
        shown_and_done(change(tab, "servers/unmask", &[])),
        [false; 2]
    );
    assert_eq!(shown_and_done(remove_exception(tab)), [true; 2]);
    let page = change(tab, "servers/unmask", &[("field", "app_token")]);
    assert_says(&page, "No mask for <code>app_token");
    assert_eq!(shown_and_done(page), [true; 2]);
}

#[test]
fn today_has_each_agent_a_refusal_a_denial_and_what_is_not_protected() {
    let laptop = Laptop::protected();
    let policy = "version: \"1\"\ndefault: allow\ntools: { echo: { deny_if: [{ conditions: [], reason: Not today }] } }\n";
    fs::write(laptop.policy("home/shop"), policy).unwrap();
    let mut file = laptop.json(SHOP);
    file["mcpServers"]["<later>"] = json!({ "command": "notes" });
    laptop.write(SHOP, &file.to_string());
    let dashboard = laptop.dashboard();
    let tab = &dashboard.tab;
    assert_says(&tab.page(""), "No tool has been called today");
    let mut wrap = start_with_tools(&laptop, tab);
    delete(&mut wrap, "c1");
    assert_says(
        between(&tab.page(""), "Waiting for you", "</section>"),
        "customer_id: c1",
    );
    answer(tab, "false");
    delete(&mut wrap, "c1");
    wrap.call(
        "echo",
        &json!({ "path": format!("{}/cart.rs", "/folder".repeat(30)) }),
    );
    wrap.finish();
    let page = tab.page("");
    assert_says(&page, "0 approved, 1 refused");
    for (card, parts) in [
        ("Claude Code in", [">shop<", "2 calls"]),
        ("Asked you", ["customer_id: c1", "refused"]),
        ("Denied", ["folder/cart.rs", "Not today."]),
        ("Not protected", ["&lt;later&gt;", "tollgate protect"]),
    ] {
        let card = between(&page, &format!("<h2>{card}"), "</section>");
        parts.iter().for_each(|part| assert_says(card, part));
    }
    assert_says(&tab.page("activity"), "A person said no.");
}

#[test]
fn a_person_sees_calls_and_answers_them() {
    let laptop = Laptop::protected();
    let mut wrap = laptop.start("home/shop").initialized();
    wrap.call("echo", &json!({ "message": "order 7" }));
    assert_eq!(delete(&mut wrap, "c1").as_deref(), Some("approval"));
    let dashboard = laptop.dashboard();
    let tab = &dashboard.tab;
    daemon_tests_support::eventually("the call is shown", || {
        tab.page("activity").contains("order 7")
    });
    for (page, parts) in [
        ("activity?server=demo", ["Claude Code", "home/shop"]),
        ("activity?by=server,tool", ["demo", "echo"]),
        ("approvals", ["it deletes", "Claude Code"]),
        ("servers", ["~/shop/.mcp.json", "healthy"]),
        (
            "servers/show?name=demo",
            ["create_charge", "can move money"],
        ),
        ("policies", ["demo", "Claude Code"]),
        (
            "policies/edit?name=demo",
            ["In force now", "Masks secrets in results"],
        ),
    ] {
        let page = tab.page(page);
        parts.iter().for_each(|part| assert_says(&page, part));
        assert!(
            ![
                "/grants",
                "/new",
                "/policies\"",
                "uid:",
                "revision",
                "type=\"radio"
            ]
            .iter()
            .any(|part| page.contains(part)),
            "{page}"
        );
    }

    assert_says(&answer(tab, "true"), "may be called once");
    assert_eq!(delete(&mut wrap, "c1"), None);
    daemon_tests_support::eventually("the approved call is offered", || {
        tab.page(SERVER_PAGE).contains("servers/allow-call")
    });
    let offered = between(&tab.page(SERVER_PAGE), r#"name="arguments" value=""#, "\"")
        .replace("&quot;", "\"");
    let page = change(
        tab,
        "servers/allow-call",
        &[("tool", "delete_customer"), ("arguments", &offered)],
    );
    assert!(!page.contains("servers/allow-call"), "{page}");
    assert_eq!(delete(&mut wrap, "c1"), None);
    assert_eq!(delete(&mut wrap, "c2").as_deref(), Some("approval"));
    assert_says(&answer(tab, "always"), "no longer asks");
    assert_eq!(delete(&mut wrap, "c3"), None);

    wrap.call("create_charge", &json!({ "path": laptop.path(SHOP) }));
    assert!(!tab.page("approvals").contains("Always allow"));
    assert_says(&answer(tab, "always"), "the next will ask again");
    assert!(!laptop.holds("home/.config/tollgate/policies", "create_charge"));
}

#[test]
fn a_policy_is_reviewed_and_saved_to_its_file_unless_that_has_changed() {
    let laptop = Laptop::protected();
    let file = laptop.policy("home/shop");
    let mut wrap = laptop.start("home/shop").initialized();
    wrap.request("tools/list", &json!({}));
    let dashboard = laptop.dashboard();
    let editor = "policies/edit?name=demo";
    let version = || {
        between(
            &dashboard.tab.page(editor),
            r#"name="version" value=""#,
            "\"",
        )
        .to_owned()
    };
    let send = |button: &str, version: &str, text: &str| {
        let fields = [
            ("name", "demo"),
            ("version", version),
            ("text", text),
            ("do", button),
        ];
        dashboard.tab.post(editor, &fields)
    };
    let strict = "version: \"1\"\ndefault: allow\nhide: [echo]\n";
    let first = version();
    assert_says(&send("review", &first, strict).text(), "Save policy");
    assert_eq!(code(&wrap.call("echo", &json!({}))), None);
    assert_eq!(send("save", &first, strict).status, 303);
    assert_eq!(fs::read_to_string(&file).unwrap(), strict);
    assert_eq!(code(&wrap.call("echo", &json!({}))), Some("hidden"));

    let open = "version: \"1\"\ndefault: allow\n";
    assert_says(
        &send("save", &first, open).text(),
        "was changed while you were editing",
    );
    let for_gateways = format!("{open}all_tools: {{ authorize: [opa] }}\n");
    assert_says(&send("save", &version(), &for_gateways).text(), "Not saved");
    assert_eq!(fs::read_to_string(&file).unwrap(), strict);
}

#[test]
fn servers_of_two_projects_with_one_name_are_kept_apart() {
    let laptop = Laptop::protected();
    let file = json!({ "mcpServers": { "demo": demo_entry() } });
    laptop.write("home/blog/.mcp.json", &file.to_string());
    laptop.run_in("home/blog", "protect --yes").unwrap();
    for folder in ["home/shop", "home/blog"] {
        let mut wrap = laptop.start(folder).initialized();
        wrap.call("echo", &json!({ "message": "hello" }));
        wrap.finish();
    }
    let dashboard = laptop.dashboard();
    let page = dashboard.tab.page("activity?server=demo%40blog");
    assert!(
        page.contains("home/blog") && !page.contains("home/shop"),
        "{page}"
    );
    laptop.protect("--undo --yes").unwrap();
    let servers = dashboard.tab.page("servers");
    assert_eq!(servers.matches(">not protected<").count(), 1, "{servers}");
}

#[test]
fn only_a_person_at_the_terminal_gets_in() {
    let laptop = Laptop::protected();
    assert_says(
        &laptop.run_in("home", "dashboard").unwrap_err(),
        "only in a terminal",
    );
    let dashboard = laptop.dashboard();
    let tab = &dashboard.tab;
    let (address, link) = parts(&dashboard.link);
    assert!(address.ip().is_loopback());
    for target in [link, &format!("{}approvals", tab.base)] {
        assert_eq!(
            request(address, &format!("GET {target}"), &[], "").status,
            403
        );
    }
    for header in [("Host", "evil.example"), ("Origin", "http://127.0.0.1:1")] {
        assert_eq!(tab.get("approvals", &[header]).status, 403);
    }
    let without_token = Tab {
        form_token: String::new(),
        ..tab.clone()
    };
    assert_eq!(without_token.post("approvals/answer", &[]).status, 403);
}
