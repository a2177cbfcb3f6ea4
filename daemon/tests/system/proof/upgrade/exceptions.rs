//! What a person has spent under an exception still counts at a node that has been replaced.

use super::last_release;
use daemon_tests_support::{
    issuer::Issuer,
    nodes::{Node, four_with},
    setups::sign_in::{client, config, has_keys},
    *,
};
use rustix::process::Signal;
use serde_json::json;

#[test]
#[ignore = "run by .ci/long upgrade"]
fn the_amount_of_an_exception_is_spent_once_across_a_rolling_upgrade() {
    let (server, issuer) = (upstream(), Issuer::start());
    let grants = json!([
        { "id": "team", "who": "everyone", "servers": { "s": "open" }, "budget": { "max": 500 } },
        {
            "id": "launch", "who": { "sub": "ana" }, "extends": "team",
            "expires": "2199-01-01T00:00:00Z", "budget": { "per_person": 6 },
        },
    ]);
    let url = format!(r#""url":"{}""#, server.url());
    let priced = format!(r#"{url},"prices":{{"echo":1}}"#);
    let files = config(&server, &issuer.auth(), &grants).replace(&url, &priced);
    let mut nodes = four_with(&files, |node| node.program = last_release().into());
    let token = issuer.token(json!({ "sub": "ana" }));
    let denial = |node: &Node| {
        has_keys(node.gate());
        let reply = client(node.gate(), "/mcp/s", &token).call("echo", json!({}));
        reply.denial()
    };
    let executed = || server.recorder().count("echo");
    eventually("four calls have run", || {
        denial(&nodes[0]).is_none() && executed() == 4
    });
    for node in &mut nodes {
        let mut gate = node.gate.take().unwrap();
        gate.signal(Signal::TERM);
        gate.wait();
        node.program = tollgate_binary().into();
        node.start();
        denial(node);
    }
    eventually("the amount is spent", || {
        denial(&nodes[1]).as_deref() == Some("limit")
    });
    assert_eq!(executed(), 6);
}
