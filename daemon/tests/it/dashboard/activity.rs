//! The activity and the approvals, in the words of agents and tools.

use super::rules::office;
use daemon_tests_support::{
    ask,
    dashboard::{Tab, between},
    told, upstream,
};
use serde_json::json;

#[test]
fn the_activity_opens_with_tool_calls_and_one_field_finds_them() {
    let upstream = upstream();
    for (role, sees_arguments) in [("viewer", false), ("approver", true)] {
        let more = "baseline: { audit_args: true }\n";
        let (office, client) = office(role, &json!({ "url": upstream.url() }), &json!({}), more);
        client.modern("tools/list", json!({}));
        client.call("echo", json!({ "message": "Quarterly" }));
        client.call("echo", json!({ "message": "Yearly" }));
        office.gate.audit(3, |line| line["event"] == "request");
        let tab = Tab::sign_in(office.address, &office.token);
        let rows = |query: &str| {
            let page = tab.page(&format!("activity?{query}"));
            page.matches(r#"<details id="line-"#).count()
        };
        assert_eq!([rows(""), rows("show=calls")], [2, 3]);
        assert_eq!([rows("search=ECH"), rows("search=nothing")], [2, 0]);
        assert_eq!(rows("search=echo+quarter"), usize::from(sees_arguments));
        let page = tab.page("activity");
        assert_eq!(page.contains("Quarterly"), sees_arguments);
        let export = between(&page, "activity.csv?", "\"");
        assert!(
            !tab.page(&format!("activity.csv?{export}"))
                .contains("tools/list")
        );
        assert!(tab.page("activity.csv").contains("tools/list"));
        let listed = told(&ask(&office.gate, &["audit", "--search", "yearly"]));
        assert_eq!(listed.matches("echo").count(), 1, "{listed}");
    }
}

#[test]
fn an_approval_says_who_wants_to_do_what() {
    let upstream = upstream();
    let tools = json!({ "echo": { "approve": [{}] } });
    let server = json!({ "url": upstream.url() });
    let (office, client) = office("approver", &server, &tools, "approvals: { hold: 0s }\n");
    let denial = client.call("echo", json!({})).denial();
    assert_eq!(denial.as_deref(), Some("approval"));
    let page = Tab::sign_in(office.address, &office.token).page("approvals");
    assert_eq!(between(&page, "<h2>", "</h2>"), "echo");
    assert!(page.contains("g wants to call this on s"));
    assert!(!page.contains(">/tools/echo/approve/0<"));
}

#[test]
fn a_denial_says_what_its_rule_is() {
    let upstream = upstream();
    let conditions = json!([{ "path": "args.amount", "op": "lte", "value": 5 }]);
    let tools = json!({ "echo": { "require": [{ "conditions": conditions }] } });
    let (office, client) = office("viewer", &json!({ "url": upstream.url() }), &tools, "");
    client.call("echo", json!({ "amount": 6 }));
    office.gate.audit(1, |line| line["code"] == "rule");
    let tab = Tab::sign_in(office.address, &office.token);
    for page in ["", "activity"].map(|path| tab.page(path)) {
        assert!(
            page.contains("requires that args.amount is at most 5."),
            "{page}"
        );
    }
}
