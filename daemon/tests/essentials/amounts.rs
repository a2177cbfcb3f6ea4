//! Calls that are charged more or less than one unit.

use daemon_tests_support::*;
use serde_json::json;
use std::time::Duration;

#[test]
fn the_last_call_that_fits_is_admitted_although_the_node_holds_only_a_part_of_its_amount() {
    let _simulation = Simulation::start();
    let (upstream, token) = (upstream(), new_token());
    let limit = json!({ "counter": "c", "window": "300d", "max": 21, "scope": "grant",
        "increment_from": "args.amount", "key": "args.account" });
    let policy =
        json!({ "version": "1", "default": "allow", "tools": { "echo": { "limits": [limit] } } });
    let gate = Gate::before(&upstream, &inline("p", &policy), &[("g", &token, "p")], "");
    let client = gate.client("s", &token);
    for (account, first) in [("whole", 1.0), ("fraction", 0.5)] {
        let call = |amount: f64| {
            let arguments = json!({ "amount": amount, "account": account });
            client.call("echo", arguments).denial()
        };
        assert_eq!(call(first), None);
        // A large call reserves the rest of the lease for a moment. Afterwards that is in the bucket again.
        assert_eq!(call(21.0).as_deref(), Some("limit"));
        pause(Duration::from_millis(100));
        assert_eq!(call(21.0 - first), None, "{account}");
        assert_eq!(call(first).as_deref(), Some("limit"));
    }
}
