//! The data directory of a lease client of f283558.

use serde_json::json;
use support::setups::stored::{Home, assert_has};

#[test]
fn a_lease_client_without_a_leader_enforces_its_stored_stops() {
    let home = Home::of_gateway();
    let gate = home.serve("lease-client.yaml");
    let reply = gate
        .client("s", &home.token("local"))
        .legacy_call("wipe", json!({}));
    assert_has(reply.text(), &["stopped this tool: Drill"]);
}
