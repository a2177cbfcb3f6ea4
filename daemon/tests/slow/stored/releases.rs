//! The data directory of a lease client of each release.

use daemon_tests_support::{
    setups::{
        releases::{AA4567E, Release},
        stored::assert_has,
    },
    upstream,
};
use serde_json::json;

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

/// The lease client had admitted three of five calls without its voter when it was killed.
#[test]
fn a_lease_client_goes_on_counting_what_it_has_admitted_in_an_outage() {
    let server = upstream();
    let home = AA4567E.home("limits");
    home.pad("lease-client/journal", 65_536);
    home.move_server("lease-client.yaml", &server.url());
    let gate = home.serve("lease-client.yaml");
    let client = gate.client("s", &home.token("a"));
    let denials = [(); 3].map(|()| client.call("outage", json!({})).denial());
    assert_eq!(denials, [None, None, Some("unreachable".into())]);
}
