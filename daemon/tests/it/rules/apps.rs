//! MCP Apps under the recommended policies (docs/src/endpoints.md, docs/src/masks.md).

use daemon_tests_support::{
    Gate, Token,
    calls::text,
    new_token,
    played::{Played, played},
    setups::rules::{config, done, policy},
};
use serde_json::{Value, json};

const PAGE: &str = "ui://app/view.html";

/// A server with a tool for the model, one for its page alone, and a page of over 4 KiB that begins
/// with `name`.
fn app(name: &'static str, is_modern: bool) -> Played {
    played(is_modern, move |asked| match asked.method {
        "tools/list" => {
            let tool = |name, visibility| {
                json!({
                    "name": name, "description": "Shows the order.", "inputSchema": { "type": "object" },
                    "_meta": { "ui": { "resourceUri": PAGE, "visibility": [visibility] } },
                })
            };
            asked.result(
                json!({ "tools": [tool("get_order", "model"), tool("confirm_order", "app")] }),
            );
        }
        "resources/read"
            if asked.params["uri"] == PAGE && !asked.head.contains("tollgate.server") =>
        {
            let page = format!("{name} {} </html>", "<p>text</p>".repeat(400));
            asked.result(
                json!({ "contents": [{ "uri": PAGE, "text": page }], "cacheScope": "public" }),
            );
        }
        "tools/call" => asked.text("ran"),
        _ => asked.error(-32601),
    })
}

fn gate(servers: &[&Played], grant: &Token, more: &str) -> Gate {
    let names = ["a", "b"].into_iter().take(servers.len());
    let entries = Value::from_iter(
        names
            .clone()
            .zip(servers)
            .map(|(name, server)| (name, server.entry())),
    );
    let keys = json!({ "all_tools": { "result_max": "1KiB", "mask": [{ "find": ["secrets"] }] } });
    Gate::start(&format!(
        "servers: {entries}\npolicies: {}\ngrants: {}\n{more}",
        json!({ "p": { "inline": policy(keys) } }),
        json!([{ "id": "g", "token_sha256": grant.sha256, "servers": Value::from_iter(names.map(|name| (name, "p"))) }]),
    ))
}

#[test]
fn each_tool_gets_the_whole_page_of_its_own_server() {
    let one = app("a", true);
    let other = app("b", false);
    let grant = new_token();
    let gate = gate(&[&one, &other], &grant, "");
    let client = gate.client("", &grant);
    let listed = client.modern("tools/list", json!({})).message();
    let tools = listed["result"]["tools"].as_array().unwrap();
    assert_eq!(tools.len(), 4, "{listed}");
    for tool in tools {
        let read = client
            .modern(
                "resources/read",
                json!({ "uri": tool["_meta"]["ui"]["resourceUri"] }),
            )
            .message();
        let page = read["result"]["contents"][0]["text"]
            .as_str()
            .unwrap_or_else(|| panic!("{read}"));
        assert!(
            tool["name"].as_str().unwrap().starts_with(&page[..1]) && page.ends_with("</html>"),
            "{tool}: {page}"
        );
    }
}

#[test]
fn a_search_leaves_out_a_tool_that_is_for_its_page_alone() {
    let server = app("a", true);
    let grant = new_token();
    let gate = gate(&[&server], &grant, "endpoints: { few: { search: true } }\n");
    let client = gate.client("few", &grant);
    let call = |name: &str| text(&client.call("call_tool", json!({ "name": name })).message());
    assert!(
        call("a_confirm_order").starts_with("There is no such tool. The nearest is a_get_order")
    );
    assert_eq!(call("a_get_order"), "ran");
    let found = text(
        &client
            .call("find_tools", json!({ "query": "confirm order" }))
            .message(),
    );
    assert!(
        found.contains("a_get_order") && !found.contains("confirm"),
        "{found}"
    );
    assert_eq!(
        text(&client.call("a_confirm_order", json!({})).message()),
        "ran"
    );
}

#[test]
fn a_draft_allows_the_page_of_its_tools_and_no_cache_shares_it() {
    let server = app("a", true);
    let grant = new_token();
    let gate = Gate::start(&config(&server.entry(), json!({}), &[&grant]));
    let config_file = gate.path("tollgate.yaml");
    let draft = daemon_tests_support::tollgate(&[
        "policy",
        "draft",
        "s",
        "--config",
        config_file.to_str().unwrap(),
    ]);
    let draft = proto::doc::parse(&String::from_utf8_lossy(&draft.stdout)).unwrap();
    gate.rewrite(&config(
        &server.entry(),
        proto::doc::from_node(&draft).unwrap(),
        &[&grant],
    ));
    done(&gate, "reload");
    let read = |uri: &str| {
        gate.client("s", &grant)
            .modern("resources/read", json!({ "uri": uri }))
            .message()
    };
    assert_eq!(
        read(PAGE)["result"]["cacheScope"],
        "private",
        "{}",
        read(PAGE)
    );
    assert!(
        read("ui://app/other.html")
            .to_string()
            .contains("denies by default")
    );
}

#[test]
fn without_a_section_a_page_passes_only_at_the_server_whose_tool_is_allowed() {
    let servers = [app("a", true), app("b", false)];
    let grant = new_token();
    let allowing = |tool: &str| json!({ "inline": policy(json!({ "default": "deny", "tools": { tool: {} } })) });
    let gate = Gate::start(&format!(
        "servers: {}\npolicies: {}\ngrants: {}\n",
        json!({ "a": servers[0].entry(), "b": servers[1].entry() }),
        json!({ "orders": allowing("get_order"), "other": allowing("search") }),
        json!([{ "id": "g", "token_sha256": grant.sha256, "servers": { "a": "orders", "b": "other" } }]),
    ));
    let read = |uri: &str| {
        let client = gate.client("", &grant);
        client
            .modern("resources/read", json!({ "uri": uri }))
            .text()
    };
    let of_allowed = read(PAGE);
    assert!(of_allowed.contains("a <p>"), "{of_allowed}");
    let of_denied = read(&format!("{PAGE}?dev.tollgate.server=b"));
    assert!(of_denied.contains("denies by default"), "{of_denied}");
}
