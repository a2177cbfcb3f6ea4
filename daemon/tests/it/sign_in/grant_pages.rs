//! The pages of a grant for people show its own people and their counters, by name.

use daemon_tests_support::{
    dashboard::Tab,
    issuer::Issuer,
    operator::Operator,
    setups::{
        sign_in::{client, has_keys, start},
        stored::assert_has,
    },
    *,
};
use rustix::process::Signal;
use serde_json::{Value, json};

/// Each grant has one of the priced servers `s` and `t`, under a limit that counts by caller.
fn company(url: &str, issuer: &Issuer, grants: &Value) -> Gate {
    let server = json!({ "url": url, "prices": { "echo": 1 } });
    let limit = json!({ "counter": "calls", "window": "366d", "max": 50, "scope": "caller" });
    let policy = json!({ "version": "1", "default": "allow", "all_tools": { "limits": [limit] } });
    start(&format!(
        "servers: {}\npolicies: {}\nauth: {}\ngrants: {grants}\n",
        json!({ "s": server, "t": server }),
        json!({ "p": { "inline": policy } }),
        issuer.auth()
    ))
}

fn call(gate: &Gate, issuer: &Issuer, path: &str, subject: &str, group: &str) {
    let claims = json!({ "sub": subject, "name": format!("Name of {subject}"), "groups": [group] });
    let reply = client(gate, path, &issuer.token(claims)).call("echo", json!({}));
    assert_eq!((reply.status, reply.denial()), (200, None));
}

#[test]
fn a_grants_page_and_its_list_of_people_show_no_stranger() {
    let server = upstream();
    let issuer = Issuer::start();
    let grants = json!([
        { "id": "staff", "who": { "groups": "staff" }, "servers": { "t": "p" } },
        { "id": "extra", "who": { "sub": "owner" }, "servers": { "s": "p" } },
    ]);
    let gate = company(&server.url(), &issuer, &grants);
    // The owner has `extra` without ever having used it, and so many others would crowd her out.
    call(&gate, &issuer, "/mcp/t", "owner", "staff");
    for number in 0..70 {
        call(
            &gate,
            &issuer,
            "/mcp/t",
            &format!("stranger{number}"),
            "staff",
        );
    }
    let tab = Tab::open(&gate);
    eventually("all have their counter", || {
        tab.page("grants/show?name=staff")
            .contains("leaves out 51 more")
    });
    for path in ["grants/show?name=extra", "grants/people?grant=extra"] {
        let page = tab.page(path);
        assert!(page.contains("Name of owner"), "{path}: {page}");
        assert!(!page.contains("stranger"), "{path}: {page}");
    }
    assert_has(tab.page("grants/show?name=extra"), &["people?grant=extra"]);
    let found = tab.page("grants/people?grant=staff&q=OWNER");
    assert!(found.contains("Name of owner") && !found.contains("stranger"));
    assert_eq!(tab.get("grants/people?grant=none", &[]).status, 404);
}

#[test]
fn a_node_names_counters_that_it_has_not_served_and_a_reset_names_its_limit() {
    let server = upstream();
    let issuer = Issuer::start();
    let budget = json!({ "max": 15, "per_person": 5 });
    let grants =
        json!([{ "id": "design", "who": "everyone", "servers": { "s": "p" }, "budget": budget }]);
    let gate = company(&server.url(), &issuer, &grants);
    call(&gate, &issuer, "/mcp/s", "ana", "design");
    eventually("she is in the ledger", || {
        let operator = Operator::today(gate.path("admin/admin.sock"));
        operator.done("auth who-can s").contains("Name of ana")
    });
    let gate = gate.restart(Signal::TERM);
    has_keys(&gate);
    let operator = Operator::today(gate.path("admin/admin.sock"));
    eventually("both of her counters have her name", || {
        let shown = operator.run("limits show --json").1;
        shown.matches("Name of ana").count() == 2
    });
    let tab = Tab::open(&gate);
    let of_team = "Reset “Budget of design” for everybody who has the grant design?";
    let her_own = "budget in design” for Name of ana";
    assert_has(tab.page("grants/show?name=design"), &[of_team, her_own]);
    let her_page = tab.page("grants/person?name=ana");
    assert_has(&her_page, &["Budget of design", her_own]);
    assert!(!her_page.contains(of_team));
}
