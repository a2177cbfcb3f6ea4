//! What a server, an agent or a label says stays text on every screen.

use daemon_tests_support::{
    Gate, Simulation,
    dashboard::{Tab, between},
    eventually, new_token,
};
use loadtest_server::{Options, Upstream};
use serde_json::json;

const TOOL: &str = "<img/src=x/onerror=alert(1)>";
const ESCAPED: &str = "&lt;img/src=x/onerror=alert(1)&gt;";

#[test]
fn markup_in_a_tool_a_label_an_argument_and_a_reason_is_shown_as_text() {
    let _simulation = Simulation::start();
    let tools = vec![TOOL.to_owned()];
    let (server, token) = (
        Upstream::start(Options {
            tools,
            ..Options::default()
        })
        .unwrap(),
        new_token(),
    );
    let rules = json!({
        "deny_if": [{ "conditions": [{ "path": "args.deny", "op": "exists", "value": true }] }],
        "approve": [{ "conditions": [{ "path": "args.ask", "op": "exists", "value": true }], "message": TOOL }],
        "limits": [{ "counter": "calls", "window": "day", "max": 1, "scope": "grant" }],
    });
    let gate = Gate::start(&format!(
        "servers: {{ s: {{ url: '{}' }} }}\npolicies: {{ p: {{ inline: {} }} }}\ngrants: {}\napprovals: {{ hold: 1s }}\n",
        server.url(),
        json!({ "version": "1", "default": "deny", "tools": { TOOL: rules } }),
        json!([{ "id": "g", "label": format!("=1+1 {TOOL}"), "token_sha256": token.sha256, "servers": { "s": "p" } }]),
    ));
    let (tab, client) = (Tab::open(&gate), gate.client("s", &token));
    let asked = json!({ "ask": format!("<!channel> {TOOL} \u{202e}gnp.exe"), "list": [[], { "n": 9_007_199_254_740_993_u64 }] });
    for arguments in [asked, json!({ "deny": true, TOOL: 1 }), json!({})] {
        client.call(TOOL, arguments);
    }
    eventually("the call's row says that it waits", || {
        tab.page("activity").contains("waiting")
    });
    let waiting = tab.page("approvals");
    let arguments = between(&waiting, "<pre id=\"arguments-", "</pre>");
    assert!(
        arguments.contains("&lt;!channel&gt;") && arguments.contains("U+202E"),
        "{arguments}"
    );
    assert!(
        arguments.contains("[\n    [],\n    {\n      &quot;n&quot;: 9007199254740993\n    }\n  ]"),
        "{arguments}"
    );
    let id = between(&waiting, r#"name="id" value=""#, "\"");
    let shows_text = |path: &str| {
        eventually(path, || tab.page(path).contains(ESCAPED));
        let page = tab.page(path);
        for markup in ["<img", "<!channel", "\u{202e}", " style="] {
            assert!(!page.contains(markup), "{path}: {markup}");
        }
    };
    for path in [
        "",
        "servers/show?name=s",
        "grants",
        "grants/show?name=g",
        "grants/change?name=g",
        "activity",
        "activity?show=all",
        "activity?by=server,tool",
        "approvals",
        &format!("approvals/{id}"),
        "cluster",
        "policies/edit?name=p&server=s",
    ] {
        shows_text(path);
    }
    let exported = tab.page("activity.csv?show=denied");
    assert!(
        exported.starts_with("time,event,") && exported.contains(",'=1+1 <img"),
        "{exported}"
    );
    assert!(
        tab.submit(
            "approvals/answer",
            &[("id", id), ("yes", "false"), ("note", TOOL)]
        )
        .contains("Refused")
    );
    shows_text("approvals/answered");
    shows_text(&format!("approvals/{id}"));
    tab.submit("stop", &[("what", "all"), ("reason", TOOL)]);
    for path in ["servers", "stops", "policies", "grants?q=%22%3E%3Cimg%3E"] {
        shows_text(path);
    }
}
