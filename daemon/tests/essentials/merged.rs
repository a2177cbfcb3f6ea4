//! One endpoint for several servers (docs/src/endpoints.md).

use daemon_tests_support::{
    calls::{Open, askable, config, names, only, text},
    setups::merged::with_tools,
    *,
};
use loadtest_server::Eras;
use serde_json::{Value, json};
use std::sync::Arc;

#[test]
fn a_tool_has_one_policy_and_one_counter_whichever_way_it_is_reached() {
    let _simulation = Simulation::start();
    let (old, new, token) = (only(Eras::Legacy), only(Eras::Modern), new_token());
    let servers =
        json!({ "old": { "url": old.url() }, "new": { "url": new.url(), "prefix": "n" } });
    let limit = json!({ "echo": { "limits": [{ "counter": "c", "window": "366d", "max": 3 }] } });
    let endpoints = "endpoints: { desk: { servers: [old] }, all: { search: true } }\n";
    let gate = Gate::start(&(config(&servers, &limit, &[&token]) + endpoints));
    let at = |endpoint| gate.client(endpoint, &token);
    let session = askable(at(""));
    for (server, prefix, upstream) in [("old", "old", &old), ("new", "n", &new)] {
        let each_way = |tool: &str| {
            let name = format!("{prefix}_{tool}");
            let replies = [
                at("").call(&name, json!({})),
                session.legacy_call(&name, json!({})),
                at("all").call(
                    "call_tool",
                    json!({ "name": name, "arguments": { "message": "x" } }),
                ),
                at(server).call(tool, json!({})),
            ];
            replies.map(|reply| reply.denial().unwrap_or_default())
        };
        assert_eq!(each_way("echo"), ["", "", "", "limit"]);
        assert_eq!(each_way("delete_account"), ["hidden"; 4]);
        assert_eq!(upstream.recorder().calls().len(), 3);
        assert_eq!(
            upstream.recorder().calls()[2].arguments,
            json!({ "message": "x" })
        );
        gate.audit(4, |line| line["server"] == server && line["tool"] == "echo");
        let mut asking = Open::call(
            &session,
            &format!("{prefix}_ask"),
            json!({ "question": "Sure?" }),
        );
        assert_eq!(
            asking.answer(&session, "accept")["params"]["message"],
            format!("{server}: Sure?")
        );
        assert!(text(&asking.next()).contains("accept"));
    }
    assert_eq!(
        names(&at("all").modern("tools/list", json!({}))),
        ["find_tools", "call_tool"]
    );
    let found = text(
        &at("all")
            .call("find_tools", json!({ "query": "delete account" }))
            .message(),
    );
    assert!(
        found.contains("n_delete_customer") && !found.contains("delete_account"),
        "{found}"
    );

    let is_unknown = |reply: Reply| reply.message()["error"]["code"] == -32602;
    assert!(is_unknown(at("desk").call("n_fail", json!({}))));
    let call = br#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"fail"}}"#;
    assert!(is_unknown(at("desk").request(
        "POST",
        &[("Tollgate-Server", "new")],
        call
    )));
    let read = |endpoint| at(endpoint).modern("resources/read", json!({ "uri": "demo://readme" }));
    assert!(is_unknown(read("")), "both have it");
    assert!(read("desk").message()["result"]["contents"].is_array());
    assert!(
        session
            .legacy("prompts/get", json!({ "name": "n_greet" }))
            .message()["result"]["messages"]
            .is_array()
    );
}

#[test]
fn long_lists_have_pages_odd_names_are_changed_and_the_operator_is_warned() {
    let _simulation = Simulation::start();
    let odd = ["files.read".to_owned(), "x".repeat(60)];
    let tools = odd
        .iter()
        .cloned()
        .chain((0..1_000).map(|n| format!("t{n}")));
    let (server, token) = (
        with_tools(tools.collect(), Arc::new(true.into())),
        new_token(),
    );
    let mut gate = server.gate(
        &token,
        &json!({ "version": "1", "default": "allow", "hide": ["files.raed"] }),
        "",
    );
    let first = gate.client("", &token).modern("tools/list", json!({}));
    gate = gate.restart(rustix::process::Signal::INT);
    let client = gate.client("", &token);
    for (shown, own) in names(&first).iter().zip(odd) {
        assert!(shown.len() <= 48 && !shown.contains('.'), "{shown}");
        assert_eq!(text(&client.call(shown, json!({})).message()), own);
    }
    let page = |cursor: &Value| client.modern("tools/list", json!({ "cursor": cursor }));
    assert_eq!(
        names(&page(&first.message()["result"]["nextCursor"])),
        ["s_t998", "s_t999"]
    );
    assert_eq!(
        page(&json!("0000000000000000.1")).message()["error"]["code"],
        -32602
    );
    for warning in ["did you mean `files.read`?", "/mcp lists over 100 tools"] {
        assert!(
            told(&ask(&gate, &["status"])).contains(warning),
            "{warning}"
        );
        eventually(warning, || gate.log().contains(warning));
    }
}
