//! A gateway with little memory serves and revokes despite large patterns and renamed tools.

use daemon_tests_support::{
    scripted::{http, raw_server},
    setups::files::{capped, create, revoke},
    *,
};
use serde_json::{Value, json};
use std::fs;

fn with_patterns(patterns: impl Iterator<Item = String>) -> String {
    let rule = |(i, pattern)| {
        let conditions = json!([{ "path": "args.a", "op": "regex", "value": pattern }]);
        (
            format!("t{i}"),
            json!({ "require": [{ "conditions": conditions }] }),
        )
    };
    let tools: Value = patterns.enumerate().map(rule).collect();
    json!({ "version": "1", "default": "allow", "tools": tools }).to_string()
}

#[test]
fn large_patterns_and_renamed_tools_leave_a_small_gateway_serving_and_revoking() {
    let name = |i| format!("list_the_records_of_kind_{i}");
    let renamed =
        (0..3000).map(|i| json!({ "name": format!("v2_{}", name(i)), "inputSchema": {} }));
    let renamed: Value = renamed.collect();
    let server = raw_server(move |request| {
        let result = match request["method"].as_str() {
            Some("tools/list") => json!({ "resultType": "complete", "tools": renamed }),
            _ => json!({ "resultType": "complete", "content": [] }),
        };
        let reply = json!({ "jsonrpc": "2.0", "id": request["id"], "result": result });
        http(200, "application/json", &reply.to_string())
    });
    let tools: Value = (0..3000).map(|i| (name(i), json!({}))).collect();
    let policy = inline(
        "p",
        &json!({ "version": "1", "default": "allow", "tools": tools }),
    );
    let config = format!("servers: {{s: {{url: 'http://{server}/mcp'}}}}\npolicies:\n{policy}");
    let gate = Gate::start_by(capped(), &config);
    let (kept, revoked) = (create(&gate, "kept"), create(&gate, "revoked"));
    assert_eq!(kept.modern("tools/list", json!({})).status, 200);
    revoke(&gate, "revoked", &revoked);
    let status = || told(&ask(&gate, &["status"]));
    eventually("the names are reported", || {
        status().contains("did you mean `v2_list_")
    });

    let reload = |file: &str, text: String| {
        fs::write(gate.path(file), text).unwrap();
        gate.rewrite(&format!("{config}  q: {{file: {file}}}\n"));
        gate.signal(rustix::process::Signal::HUP);
    };
    reload(
        "long.json",
        with_patterns([r"\w".repeat(300_000)].into_iter()),
    );
    eventually("it is refused", || {
        status().contains("a pattern has at most")
    });
    reload(
        "many.json",
        with_patterns((0..500).map(|i| format!(r"^\w{{1,16}}-{i}$"))),
    );
    // A debug build compiles these patterns for seconds, and other tests share its cores.
    within(6 * PATIENCE, "they are loaded", || {
        !status().contains("a pattern has at most")
    });
    assert!(!status().contains("pattern"), "{}", status());
    assert_eq!(kept.call("echo", json!({})).denial(), None);
}
