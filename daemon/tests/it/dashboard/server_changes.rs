//! A server's prices, and changes that keep what they do not touch.

use crate::policy_editor::Screen;
use daemon_tests_support::{operator::Operator, *};
use serde_json::{Value, json};

const CHANGE: &str = "servers/change?name=s";

/// A gateway that stores the server `s` with this URL, and has the policy `p`.
fn storing(url: &str) -> (Gate, Operator) {
    let gate = Gate::start("policies: { p: { inline: { version: '1', default: allow } } }\n");
    let operator = Operator::today(gate.path("admin/admin.sock"));
    operator.done(&format!("server put s --url {url}"));
    (gate, operator)
}

fn document(operator: &Operator) -> Value {
    serde_json::from_str(operator.json("server show s")["document"].as_str().unwrap()).unwrap()
}

fn set_price<'t>(tab: &'t mut Screen, [tool, price, times]: [&str; 3]) -> &'t mut Screen {
    tab.open("servers/show?name=s").use_form(r#"id="price""#);
    tab.set("tool", tool).set("price", price);
    tab.set("times", times).press("")
}

#[test]
fn prices_are_set_in_fields_and_those_that_count_nothing_are_named() {
    let server = upstream();
    let (gate, operator) = storing(&server.url());
    let (_, _, said) = operator.run("grant create --id g --server s=p --budget 5");
    assert!(said.contains("its budget counts nothing"), "{said}");
    let mut tab = Screen::of(&gate);
    set_price(&mut tab, ["echo", "lots", ""]).says("write a number");
    assert_eq!(tab.use_form(r#"id="price""#).field("price"), "lots");
    set_price(&mut tab, ["generate_image", "0.04", "count"]).says("0.04 × args.count");
    set_price(&mut tab, ["ecoh", "1", ""]);
    tab.open("servers/show?name=s").says("has no tool ecoh");
    set_price(&mut tab, ["generate_image", "0.04", "cuont"]);
    tab.open("servers/show?name=s")
        .says("has the argument args.cuont");
    let fields = [("name", "s"), ("tool", "ecoh"), ("remove", "true")];
    dashboard::Tab::open(&gate).submit("servers/price", &fields);
    assert_eq!(
        document(&operator)["prices"],
        json!({ "generate_image": { "price": 0.04, "times": "args.cuont" } })
    );
}

#[test]
fn a_price_has_a_default_count_that_its_next_edit_keeps() {
    let server = upstream();
    let (gate, operator) = storing(&server.url());
    let mut tab = Screen::of(&gate);
    for (times, default, said) in [
        ("", "4", "needs the argument"),
        ("steps", "many", "a whole number from 1"),
        ("steps", "4", "0.04 × args.steps (default 4)"),
    ] {
        tab.open("servers/show?name=s").use_form(r#"id="price""#);
        tab.set("tool", "generate_image").set("price", "0.04");
        tab.set("times", times).set("default", default);
        tab.press("").says(said);
    }
    assert_eq!(
        document(&operator)["prices"]["generate_image"],
        json!({ "price": 0.04, "times": "args.steps", "default": 4 })
    );
    assert!(tab.html.contains("times=args.steps&amp;default=4#price"));
}

#[test]
fn a_change_keeps_the_hidden_query_and_joins_that_of_somebody_else() {
    let server = upstream();
    let (gate, operator) = storing(&format!("{}?tenant=acme", server.url()));
    let mut ours = Screen::of(&gate);
    ours.open(CHANGE).use_form("servers/save");
    assert!(!ours.html.contains("acme"));
    *ours.field("document") += "timeout: 9s\nprices: { echo: 3 }\n";
    let mut theirs = Screen::of(&gate);
    set_price(&mut theirs, ["echo", "2", ""]);
    set_price(&mut theirs, ["slow", "7", ""]);

    ours.press("").says("Not saved yet").says("+  slow: 7");
    ours.says("both changed prices.echo");
    assert_eq!(document(&operator)["timeout"], Value::Null);
    ours.use_form("servers/save").press("").says("is saved");
    let saved = document(&operator);
    assert_eq!(
        json!([saved["timeout"], saved["prices"]]),
        json!(["9s", { "echo": 3, "slow": 7 }])
    );
    server.recorder().clear();
    operator.done("server test s");
    let sent = server.recorder().requests();
    assert!(sent[0].path.ends_with("?tenant=acme"));

    ours.open(CHANGE).use_form("servers/save");
    ours.set("document", "url: http://127.0.0.1:9/mcp?…");
    ours.press("").says("only for the same host");
}
