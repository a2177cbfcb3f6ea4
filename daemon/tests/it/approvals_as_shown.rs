//! An approval means what its approver saw, and lasts no longer than what it was given for (docs/src/approvals.md).

use crate::held_calls::Setup;
use daemon_tests_support::{
    Simulation, ask,
    calls::{Open, askable, text},
    eventually,
    setups::held_calls::{always, files, state},
    told, upstream,
};
use serde_json::json;

#[test]
fn an_approval_does_not_follow_its_server_to_another_address() {
    let (setup, other) = (Setup::start(&always(), "0s"), upstream());
    setup.echo("m");
    setup.approver.approve("m");
    setup.reload(&other.url(), &always(), "0s");
    assert_eq!(state(&setup.echo("m")), "open");
    assert_eq!(other.recorder().count("echo") + setup.executions(), 0);
}

#[test]
fn the_newest_of_equal_requests_gets_the_result_and_a_repeat_is_offered_with_a_warning() {
    let _simulation = Simulation::start();
    let setup = Setup::start(&always(), "1m");
    let client = askable(setup.client.clone());
    let call = |id: u32| {
        let params = json!({ "name": "echo", "arguments": { "message": "m" }, "_meta": { "progressToken": id } });
        let mut call = Open::new(
            &client,
            "POST",
            &[],
            &json!({ "jsonrpc": "2.0", "id": id, "method": "tools/call", "params": params })
                .to_string(),
        );
        call.begin();
        assert_eq!(call.next()["method"], "notifications/progress");
        call
    };
    let (_abandoned, mut live) = (call(1), call(2));
    let id = setup.approver.approve("m");
    let response = std::iter::repeat_with(|| live.next())
        .find(|message| message["id"] == 2)
        .unwrap();
    assert_eq!(text(&response), r#"{"message":"m"}"#);
    assert_eq!(setup.executions(), 1);

    let _again = call(3);
    let repeat = setup.approver.asked("m").id;
    assert!(told(&ask(&setup.gate, &["approvals", "show", &repeat])).contains(&id));
}

#[test]
fn a_held_call_ends_with_its_grant_and_leaves_the_list() {
    let setup = Setup::start(&always(), "1m");
    let client = askable(setup.client.clone());
    let call = std::thread::spawn(move || client.legacy_call("echo", json!({ "message": "m" })));
    setup.approver.asked("m");
    setup
        .gate
        .rewrite(&files(&setup.server.url(), &always(), &[], "1m"));
    daemon_tests_support::operator::reload(&setup.gate);
    assert!(call.join().unwrap().message()["error"].is_object());
    eventually("nobody is asked", || setup.approver.open().is_empty());
}

#[test]
fn an_argument_that_a_rule_hides_is_not_shown_as_the_key_of_a_limit() {
    let large = json!([{ "path": "args.amount", "op": "gt", "value": 50 }]);
    let rules = json!({
        "limits": [{ "counter": "k", "window": "day", "max": 100, "key": "args.cardNo" }],
        "approve": [{ "conditions": large, "hide": ["args.card_no"] }],
    });
    let setup = Setup::start(&rules, "0s");
    assert_eq!(
        setup
            .client
            .call("echo", json!({ "amount": 1, "cardNo": "card-4242" }))
            .denial(),
        None
    );
    let limits = told(&ask(&setup.gate, &["limits", "show", "--json"]));
    assert!(
        limits.contains("(hidden)") && !limits.contains("card-4242"),
        "{limits}"
    );
}
