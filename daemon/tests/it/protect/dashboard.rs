//! The dashboard without a gateway.

use serde_json::json;
use std::fs;
use support::{
    dashboard::{Tab, between, parts, request},
    piped::Piped,
    setups::{
        import::assert_says,
        protect::{Laptop, SHOP, demo_entry},
        rules::code,
    },
};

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

#[test]
fn a_person_sees_calls_and_answers_them() {
    let laptop = Laptop::protected();
    let mut wrap = laptop.start("home/shop").initialized();
    wrap.call("echo", &json!({ "message": "order 7" }));
    assert_eq!(delete(&mut wrap, "c1").as_deref(), Some("approval"));
    let dashboard = laptop.dashboard();
    let tab = &dashboard.tab;
    support::eventually("the call is shown", || tab.page("").contains("order 7"));
    for (page, parts) in [
        ("activity?server=demo", ["Claude Code", "home/shop"]),
        ("activity?by=server,tool", ["demo", "echo"]),
        ("approvals", ["it deletes", "Claude Code"]),
        ("servers", ["~/shop/.mcp.json", "healthy"]),
        (
            "servers/show?name=demo",
            ["create_charge", "it can move money"],
        ),
        ("policies", ["demo", "Claude Code"]),
        (
            "policies/edit?name=demo",
            [
                "The baseline holds its calls for a person",
                "A posture holds",
            ],
        ),
    ] {
        let page = tab.page(page);
        parts.iter().for_each(|part| assert_says(&page, part));
        assert!(
            !page.contains("/grants") && !page.contains("/new"),
            "{page}"
        );
    }

    assert_says(&answer(tab, "true"), "may be called once");
    assert_eq!(delete(&mut wrap, "c1"), None);
    assert_eq!(delete(&mut wrap, "c2").as_deref(), Some("approval"));
    assert_says(&answer(tab, "always"), "no longer asks");
    assert_eq!(delete(&mut wrap, "c3"), None);

    wrap.call("echo", &json!({ "message": laptop.path(SHOP) }));
    assert!(!tab.page("approvals").contains("Always allow"));
    assert_says(&answer(tab, "always"), "the next will ask again");
    assert!(!laptop.holds("home/.config/tollgate/exceptions", "echo"));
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
    assert_eq!(servers.matches("not protected").count(), 1, "{servers}");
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
