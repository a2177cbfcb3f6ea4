//! `like`, conditions on claims, and `set` (docs/src/policies.md).

use super::on_every_way;
use daemon_tests_support::{
    calls::text,
    issuer::Issuer,
    setups::rules::{code, policy},
    *,
};
use serde_json::{Value, json};

#[test]
fn a_fixed_argument_replaces_every_spelling_and_leaves_the_schema_on_every_way_in() {
    let tools = json!({ "create_charge": { "set": { "args.currency": "eur" } }, "echo": { "set": { "args.message": "fixed" } } });
    on_every_way(json!({ "tools": tools }), |_, mut agent| {
        let echoed = agent.call("echo", json!({ "MESSAGE": "mine", "other": 1 }));
        assert_eq!(
            text(&echoed).parse::<Value>().unwrap(),
            json!({ "message": "fixed", "other": 1 })
        );
        let listed = agent.request("tools/list", json!({})).to_string();
        assert!(listed.contains("Return the arguments"), "{listed}");
        assert!(!listed.contains(r#""currency""#), "{listed}");
    });
}

#[test]
fn only_one_address_of_the_domain_is_like_it() {
    let outside = json!([{ "conditions": [{ "path": "args.to[*]", "op": "not_like", "value": ["*@example.com"] }] }]);
    on_every_way(
        json!({ "tools": { "echo": { "deny_if": outside } } }),
        |_, mut agent| {
            assert_eq!(
                code(&agent.call("echo", json!({ "to": ["ana@example.com"] }))),
                None
            );
            for to in [
                "a@evil.example,b@example.com",
                "\"x@example.com\" <a@evil.example>",
                "a@evil.example b@example.com",
                "a@example.com.evil.example",
            ] {
                let reply = agent.call("echo", json!({ "to": ["ana@example.com", to] }));
                assert!(code(&reply).is_some(), "{to}: {reply}");
            }
        },
    );
}

fn by_claims() -> Value {
    let own_team = json!([{ "conditions": [{ "path": "args.team", "op": "in", "value": { "claim": "groups" } }] }]);
    policy(
        json!({ "tools": { "echo": { "require": own_team, "set": { "args.owner": { "claim": "sub" } } } } }),
    )
}

#[test]
fn claims_decide_and_fill_arguments_and_a_caller_without_them_is_denied() {
    let (server, issuer, robot) = (upstream(), Issuer::start(), new_token());
    let grants = json!([
        { "id": "staff", "who": "everyone", "servers": { "s": "p" } },
        { "id": "robot", "token_sha256": robot.sha256, "servers": { "s": "p" } },
    ]);
    let gate = Gate::start(&format!(
        "servers: {{ s: {{ url: '{}' }} }}\npolicies:\n{}auth: {}\ngrants: {grants}\n",
        server.url(),
        inline("p", &by_claims()),
        issuer.auth()
    ));
    let call = |token: String, team: &str| {
        let client = Client {
            token,
            ..gate.client("s", &robot)
        };
        client
            .call("echo", json!({ "team": team, "owner": "bob" }))
            .message()
    };
    let alice = || issuer.token(json!({ "groups": ["ops", "web"] }));
    assert_eq!(
        text(&call(alice(), "web")).parse::<Value>().unwrap(),
        json!({ "team": "web", "owner": "alice" })
    );
    for reply in [
        call(alice(), "pay"),
        call(issuer.token(json!({})), "web"),
        call(robot.text.clone(), "web"),
    ] {
        assert!(code(&reply).is_some(), "{reply}");
    }
    assert_eq!(server.recorder().count("echo"), 1);
}

#[test]
fn wrap_refuses_a_policy_that_it_cannot_enforce() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("policy.json");
    let asks = policy(json!({ "tools": { "echo": { "authorize": ["cerbos"] } } }));
    for (policy, named) in [(by_claims(), "claim"), (asks, "authorize")] {
        std::fs::write(&file, policy.to_string()).unwrap();
        let output = tollgate(&["wrap", "--policy", file.to_str().unwrap(), "--", "true"]);
        assert!(
            !output.status.success() && told(&output).contains(named),
            "{}",
            told(&output)
        );
    }
}
