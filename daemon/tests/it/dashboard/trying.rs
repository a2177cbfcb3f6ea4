//! Trying a call as a grant, and watching it arrive.

use super::Office;
use daemon_tests_support::{
    dashboard::{Tab, between},
    *,
};
use serde_json::json;

fn office(role: &str, server: &loadtest_server::Running) -> (Office, Tab) {
    let require =
        json!([{ "conditions": [{ "path": "args.message", "op": "eq", "value": "hello" }] }]);
    let tools = json!({ "echo": { "require": require, "limits": [{ "counter": "c", "window": "month", "max": 1 }] } });
    office_with(
        role,
        server,
        &json!({ "version": "1", "default": "deny", "tools": tools }),
    )
}

fn office_with(
    role: &str,
    server: &loadtest_server::Running,
    policy: &serde_json::Value,
) -> (Office, Tab) {
    let policy = inline("p", policy);
    let office = Office::start(
        role,
        &format!(
            "servers: {{ s: {{ url: '{}' }} }}\n{}",
            server.url(),
            sections(&policy, &[("g", &new_token(), "p")])
        ),
    );
    let tab = Tab::sign_in(office.address, &office.token);
    (office, tab)
}

fn attempt(tab: &Tab, message: &str, send: &str) -> String {
    let others = json!({ "message": message }).to_string();
    tab.submit(
        "grants/try",
        &[
            ("name", "g"),
            ("server", "s"),
            ("tool", "echo"),
            ("others", &others),
            ("send", send),
        ],
    )
}

#[test]
fn only_an_admins_second_click_runs_the_call_and_it_counts() {
    let server = upstream();
    let (admins, tab) = office("admin", &server);
    let refreshed = || {
        tab.get("activity?show=denied", &[("Tollgate-Live", "1")])
            .text()
    };
    assert!(refreshed().contains("Nothing matches"));
    let decided = attempt(&tab, "hello", "");
    assert!(decided.contains("The policy allows this call."));
    let send = between(&decided, r#"name="send" value=""#, "\"");
    assert!(attempt(&tab, "changed", send).contains("The policy requires that args.message"));
    let (_operators, operator) = office("operator", &server);
    assert!(!attempt(&operator, "hello", send).contains("What the agent gets"));
    assert_eq!(server.recorder().count("echo"), 0);

    assert!(between(&attempt(&tab, "hello", send), r#"id="result">"#, "<").contains("hello"));
    let denied = attempt(&tab, "hello", send);
    assert!(denied.contains("so the tool has not run. It would exceed a limit."));
    let request = between(&denied, "activity?request=", "\"");
    admins.gate.audit(1, |line| {
        line["request"] == request && line["code"] == "limit"
    });
    assert_eq!(server.recorder().count("echo"), 1);
    admins.gate.audit(2, |line| {
        line["action"] == "grant.call" && line["by"] == "ana"
    });
    eventually("a refresh has the denial", || {
        refreshed().contains("Limit of 1 ")
    });
    assert_eq!(refreshed().matches("Limit of 1 ").count(), 1);
}

#[test]
fn a_call_that_a_stop_cuts_may_have_run_and_one_without_a_session_has_not() {
    let server = upstream();
    let (office, tab) = office("admin", &server);
    office.gate.rewrite(
        &office
            .config
            .replace(r#""default":"deny""#, r#""default":"allow""#),
    );
    daemon_tests_support::operator::reload(&office.gate);
    let slow = |send: &str| {
        let call = [("name", "g"), ("server", "s"), ("tool", "slow")];
        tab.submit(
            "grants/try",
            &[&call[..], &[("others", r#"{"ms":40000}"#), ("send", send)]].concat(),
        )
    };
    let decided = slow("");
    let send = between(&decided, r#"name="send" value=""#, "\"");
    std::thread::scope(|scope| {
        let page = scope.spawn(|| slow(send));
        eventually("it runs", || server.recorder().count("slow") == 1);
        let stop = ["stop", "server", "s", "--reason", "a test", "--cut"];
        assert!(ask(&office.gate, &stop).status.success());
        assert!(
            page.join()
                .unwrap()
                .contains("A stop has ended the call. The tool may have run.")
        );
    });
    assert!(slow(send).contains("The call was not sent, because no session could be opened"));
    assert_eq!(server.recorder().count("slow"), 1);
}

#[test]
fn a_held_call_ends_with_its_admins_role() {
    let server = upstream();
    let (office, tab) = office("admin", &server);
    let held = office.config.replace("require", "approve");
    office.gate.rewrite(&held);
    daemon_tests_support::operator::reload(&office.gate);
    let decided = attempt(&tab, "hello", "");
    std::thread::scope(|scope| {
        let page = scope.spawn(|| {
            attempt(
                &tab,
                "hello",
                between(&decided, r#"name="send" value=""#, "\""),
            )
        });
        eventually("it waits", || tab.page("approvals").contains("apr_"));
        office
            .gate
            .rewrite(&held.replace("role: admin", "role: viewer"));
        assert!(page.join().unwrap().contains("your access has changed"));
    });
    assert_eq!(server.recorder().count("echo"), 0);
}

#[test]
fn the_decision_shows_what_the_server_gets_and_that_shadow_mode_stops_nothing() {
    let server = upstream();
    let fixed = json!({ "version": "1", "default": "deny", "tools": { "echo": { "set": { "args.message": "fixed" } } } });
    let (_office, tab) = office_with("admin", &server, &fixed);
    assert!(between(&attempt(&tab, "typed", ""), "The server gets", "</p>").contains("fixed"));
    let shadow = json!({ "version": "1", "default": "deny", "mode": "shadow" });
    let (_office, tab) = office_with("admin", &server, &shadow);
    let decided = attempt(&tab, "typed", "");
    assert!(decided.contains("so this call runs") && !decided.contains("The agent reads"));
}
