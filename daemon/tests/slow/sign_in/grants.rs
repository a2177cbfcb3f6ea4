//! A node without its voters stops serving people.

use daemon_tests_support::{
    issuer::Issuer,
    nodes::four,
    setups::sign_in::{allowed, client, config, staff},
    *,
};
use serde_json::json;

#[test]
fn a_node_that_cannot_hear_of_revocations_serves_no_person() {
    let (server, issuer, own) = (upstream(), Issuer::start(), new_token());
    let mut grants = staff("open");
    let of_file = json!({ "id": "own", "token_sha256": own.sha256, "servers": { "s": "open" } });
    grants.as_array_mut().unwrap().push(of_file);
    let mut nodes = four(&config(&server, &issuer.auth(), &grants));
    let token = issuer.token(json!({}));
    let is_served =
        |gate: &Gate, token: &str| allowed(&client(gate, "/mcp/s", token), "echo", 1) == 1;
    eventually("alice is served", || is_served(nodes[3].gate(), &token));
    nodes[..3].iter_mut().for_each(|node| node.kill());
    eventually("alice is not", || !is_served(nodes[3].gate(), &token));
    assert!(is_served(nodes[3].gate(), &own.text));
}
