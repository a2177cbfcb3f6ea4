//! A server that hangs at `/mcp` does not affect the others.

use daemon_tests_support::{
    calls::{Open, askable, command, config, names, text},
    setups::merged::with_tools,
    *,
};
use serde_json::json;
use std::{
    net::TcpListener,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

#[test]
fn a_server_that_hangs_or_fails_changes_nothing_for_the_others() {
    let _simulation = Simulation::beside_processes();
    let (silent, token) = (TcpListener::bind("127.0.0.1:0").unwrap(), new_token());
    let is_up = Arc::new(AtomicBool::new(false));
    let shaky = with_tools(vec!["echo".into()], is_up.clone());
    let url = |address| json!({ "url": format!("http://{address}/mcp") });
    let servers =
        json!({ "c": command(), "b": url(silent.local_addr().unwrap()), "a": url(shaky.address) });
    let gate =
        Gate::start(&(config(&servers, &json!({}), &[&token]) + "bounds: { list_wait: 3s }\n"));
    let client = askable(gate.client("", &token));
    assert_eq!(
        text(&client.legacy_call("c_echo", json!({})).message()),
        "{}"
    );
    let mut changes = Open::new(&client, "GET", &[], "");
    let list = || client.legacy("tools/list", json!({}));
    let first = names(&list());
    assert!(
        first.len() > 10
            && first
                .iter()
                .all(|name| name.starts_with("c_") && name != "c_delete_account"),
        "{first:?}"
    );
    is_up.store(true, Relaxed);
    assert_eq!(
        skipping(|| changes.next())["method"],
        "notifications/tools/list_changed"
    );
    let whole = list();
    assert_eq!(names(&whole), [vec!["a_echo".to_owned()], first].concat());
    for round in 0..100 {
        is_up.store(round % 2 == 1, Relaxed);
        let [now, first] = [&list(), &whole].map(|own| own.message()["result"]["tools"].take());
        assert_eq!(now, first);
    }
}
