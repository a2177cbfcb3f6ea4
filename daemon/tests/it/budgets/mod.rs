//! Prices, budgets, the totals of usage, and loops (docs/src/budgets.md, docs/src/usage.md).

mod charges;
mod configuration;
mod defaults;
mod ended;
mod loops;
mod streaks;
mod usage;

use daemon_tests_support::{issuer::changed, operator::Operator, *};
use loadtest_server::Running;
use serde_json::{Value, json};

/// The servers `s` and `t` with prices, and the grant `g` with both under this policy and budget.
fn config(server: &Running, token: &Token, policy: &Value, budget: &Value) -> String {
    let prices = json!({
        "generate_image": { "price": 0.04, "times": "args.count" }, "flux_*": 0.25, "ask": 1, "http_status": 0.5,
    });
    let servers = json!({
        "s": { "url": server.url(), "prices": prices },
        "t": { "url": server.url(), "prices": { "img2img": 0.1 } },
    });
    let policy = changed(json!({ "version": "1", "default": "allow" }), policy);
    let grant =
        json!({ "id": "g", "token_sha256": token.sha256, "servers": { "s": "p", "t": "p" } });
    let grant = changed(grant, &json!({ "budget": budget }));
    format!("servers: {servers}\npolicies: {{ p: {{ inline: {policy} }} }}\ngrants: [{grant}]\n")
}

fn operator(gate: &Gate) -> Operator {
    Operator::today(gate.path("admin/admin.sock"))
}

fn draw(client: &Client, count: Value) -> Reply {
    client.call("generate_image", json!({ "prompt": "p", "count": count }))
}

fn edit(client: &Client) -> Reply {
    client.call("img2img", json!({ "prompt": "p", "image_url": "u" }))
}
