//! The data directory of a lease client of each release.

use serde_json::json;
use support::setups::{releases::Release, stored::assert_has};

#[test]
fn a_lease_client_without_a_leader_enforces_its_stored_stops() {
    Release::each(|release| {
        let home = release.gateway();
        let gate = home.serve("lease-client.yaml");
        let reply = gate
            .client("s", &home.token("local"))
            .legacy_call("wipe", json!({}));
        assert_has(reply.text(), &["stopped this tool: Drill"]);
    });
}
