//! Changed definitions, overrides, marks and the effects of rules, as the dashboard shows them.

use super::Office;
use crate::policy_editor::Screen;
use daemon_tests_support::{
    dashboard::Tab,
    played::played,
    scripted::{Scripted, reply},
    *,
};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};

/// A gateway with the server `s`, a person of this role, and the grant `g` under a policy with these tools.
pub(super) fn office(role: &str, server: &Value, tools: &Value, more: &str) -> (Office, Client) {
    let token = new_token();
    let policy = inline(
        "p",
        &json!({ "version": "1", "default": "allow", "tools": tools }),
    );
    let sections = sections(&policy, &[("g", &token, "p")]);
    let office = Office::start(
        role,
        &format!("servers: {}\n{sections}{more}", json!({ "s": server })),
    );
    let client = office.gate.client("s", &token);
    (office, client)
}

#[test]
fn recorded_arguments_are_shown_from_the_role_approver_on() {
    let upstream = upstream();
    for (role, is_shown) in [("viewer", false), ("approver", true)] {
        let more = "baseline: { audit_args: true }\n";
        let (office, client) = office(role, &json!({ "url": upstream.url() }), &json!({}), more);
        client.call("echo", json!({ "message": "<b>quarterly" }));
        office.gate.audit(1, |line| line["arguments"].is_string());
        let page = Tab::sign_in(office.address, &office.token).page("activity");
        assert!(
            page.contains("echo") && !page.contains("<b>quarterly"),
            "{page}"
        );
        assert_eq!(page.contains("quarterly"), is_shown, "{role}");
    }
}

#[test]
fn an_admin_accepts_exactly_the_definitions_that_the_page_has_shown() {
    const CHANGES: &str = "servers/definitions?name=s";
    let description = Arc::new(Mutex::new("The first text."));
    let current = description.clone();
    let server = played(true, move |asked| {
        let text = *current.lock().unwrap();
        let tools = ["a", "b"].map(|name| json!({ "name": name, "description": text, "inputSchema": { "type": "object" } }));
        asked.result(json!({ "tools": tools }));
    });
    let mut entry = server.entry();
    entry["pin"] = "enforce".into();
    entry["tools"] = json!({ "a": { "name": "find", "description": "Our text." } });
    let (office, client) = office("operator", &entry, &json!({}), "");
    let listed_with = |text| {
        *description.lock().unwrap() = text;
        client.modern("tools/list", json!({})).message()["result"]["tools"]
            .as_array()
            .unwrap()
            .len()
    };
    let operator = Tab::sign_in(office.address, &office.token);
    let wait_for =
        |page: &str, words: &str| eventually(words, || operator.page(page).contains(words));
    assert_eq!(listed_with("The first text."), 2);
    wait_for(CHANGES, "is accepted");
    let second = "<img src=x>\u{200b}The second text.";
    assert_eq!(listed_with(second), 0);
    for page in ["", "servers/show?name=s"] {
        wait_for(page, "has 2 new or changed definitions");
    }
    wait_for("servers/show?name=s", "description: Our text.\nname: find");

    let mut admin = Screen::of(&office.gate);
    admin
        .open(CHANGES)
        .says("The first text.")
        .says("<img src=x><U+200B>The second text.");
    assert!(
        ["<img", "\u{200b}", "data-live"]
            .iter()
            .all(|sign| !admin.html.contains(sign))
    );
    let digests = admin.use_form("accept").field("digests").clone();
    assert!(!operator.page(CHANGES).contains("servers/accept"));
    assert_eq!(
        operator
            .post("servers/accept", &[("name", "s"), ("digests", &digests)])
            .status,
        403
    );

    assert_eq!(listed_with("The third text."), 0);
    wait_for(CHANGES, "The third text.");
    admin
        .press("")
        .says("Accepted 2 definitions")
        .says("The third text.");
    assert_eq!(listed_with("The third text."), 0);
    eventually("the accepted text is listed", || listed_with(second) == 2);
}

#[test]
fn a_mark_is_shown_with_its_call_until_it_is_cleared() {
    let _simulation = Simulation::start();
    let server = upstream();
    let tools = json!({ "list_customers": { "marks": ["untrusted"] }, "echo": { "approve": [{ "after": ["untrusted"] }] } });
    let (office, client) = office(
        "approver",
        &json!({ "url": server.url() }),
        &tools,
        "approvals: { hold: 0s }",
    );
    client.call("list_customers", json!({}));
    assert!(client.call("echo", json!({})).denial().is_some());
    let approver = Tab::sign_in(office.address, &office.token);
    for shown in [
        approver.page("approvals"),
        told(&ask(&office.gate, &["approvals"])),
    ] {
        assert!(
            shown.contains("marked untrusted by its call of s/list_customers"),
            "{shown}"
        );
    }
    let marking = office
        .gate
        .audit(1, |line| line["tool"] == "list_customers");
    let page = approver.page("marks");
    assert!(
        page.contains(marking[0]["request"].as_str().unwrap()) && !page.contains("marks/clear"),
        "{page}"
    );
    assert_eq!(approver.post("marks/clear", &[("caller", "g")]).status, 403);

    let mut admin = Screen::of(&office.gate);
    admin.open("marks?q=nobody").says("No mark matches");
    admin
        .open("marks")
        .says("list_customers on s")
        .use_form("marks/clear");
    assert_eq!(admin.field("caller"), "g");
    admin
        .press("")
        .says("cleared on every node")
        .says("No call has left a mark");
    assert_eq!(
        client.call("echo", json!({ "message": "again" })).denial(),
        None
    );
}

#[test]
fn the_activity_and_the_audit_command_say_what_rules_did() {
    let card = format!("4{}", "1".repeat(15));
    let result = format!("{card} {}", "word ".repeat(1_000));
    let server = played(true, move |asked| asked.text(&result));
    let decider = Scripted::start(|_, _, stream| {
        reply(stream, "200 OK", "application/json", r#"{"decision":true}"#)
    });
    let deciders = json!({ "pdp": { "url": format!("http://{}/access/v1/evaluation", decider.address), "timeout": "10s" } });
    let rules = json!({ "mask": [{ "find": ["card"] }], "result_max": "1KiB", "marks": ["private"], "set": { "args.top": 5 }, "authorize": ["pdp"] });
    let (office, client) = office(
        "viewer",
        &server.entry(),
        &json!({ "read": rules }),
        &format!("deciders: {deciders}"),
    );
    assert_eq!(client.call("read", json!({})).denial(), None);
    client.modern("resources/read", json!({ "uri": "db://orders" }));
    office.gate.audit(2, |line| line["event"] == "request");
    let viewer = Tab::sign_in(office.address, &office.token);
    for shown in [
        viewer.page("activity?show=all"),
        told(&ask(&office.gate, &["audit"])),
    ] {
        for words in [
            "result masked; found 1 card in the result; result cut by",
            "args.top set; caller marked private; authorized by pdp",
            "db://orders",
        ] {
            assert!(
                shown.contains(words) && !shown.contains(&card),
                "{words}: {shown}"
            );
        }
    }
    for csv in [
        viewer.page("activity.csv"),
        told(&ask(&office.gate, &["audit", "--csv"])),
    ] {
        assert!(
            csv.contains(",masked_by,") && csv.contains(",/tools/read/mask/0,"),
            "{csv}"
        );
    }
}
