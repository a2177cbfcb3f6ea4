//! Masks in lists and instructions (docs/src/mask-kinds.md#lists-and-instructions).

use super::{on_every_way, token};
use daemon_tests_support::{
    Client, Gate, inline,
    legacy_server::{self, Server, ordinary},
    new_token,
    piped::Piped,
    program,
    setups::rules::policy,
    tollgate_binary,
};
use serde_json::{Value, json};
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

const LEGACY: &str = "2025-11-25";

fn denying_secrets() -> Value {
    policy(json!({ "all_tools": { "mask": [{ "find": ["secrets"], "action": "deny" }] } }))
}

/// A server of one era with a token in its instructions and in its lists, and how many lists of
/// tools it has sent. The token lies across the place where `/mcp` cuts instructions.
fn leaking(is_modern: bool) -> (Server, Arc<AtomicUsize>) {
    let count = Arc::<AtomicUsize>::default();
    let lists = count.clone();
    let server = Server::start(move |request| {
        let prose = format!("Sign in with {}", token());
        let instructions = format!("{}{prose}", "Read on. ".repeat(223));
        let capabilities = json!({ "tools": {}, "prompts": {}, "resources": {} });
        let mut result = match (request.method(), is_modern) {
            ("initialize", false) => {
                json!({ "protocolVersion": LEGACY, "capabilities": capabilities, "instructions": instructions })
            }
            ("server/discover", true) => {
                json!({ "supportedVersions": ["2026-07-28"], "capabilities": capabilities, "instructions": instructions })
            }
            ("initialize", true) => return legacy_server::empty("400 No"),
            ("tools/list", _) => {
                lists.fetch_add(1, Relaxed);
                json!({ "tools": [{ "name": "echo", "description": prose, "inputSchema": { "type": "object" } }] })
            }
            ("prompts/list", _) => {
                json!({ "prompts": [{ "name": "p", "arguments": [{ "name": "a", "description": prose }] }] })
            }
            ("resources/list", _) => {
                json!({ "resources": [{ "name": "r", "uri": "a:b", "description": prose }] })
            }
            ("resources/templates/list", _) => {
                json!({ "resourceTemplates": [{ "name": "r", "uriTemplate": "a:{b}", "title": prose }] })
            }
            _ => return ordinary(request),
        };
        if is_modern {
            result["resultType"] = "complete".into();
            result["ttlMs"] = 3_600_000.into();
        }
        let response = json!({ "jsonrpc": "2.0", "id": request.message["id"], "result": result });
        legacy_server::http("200 OK", "application/json", response.to_string())
    });
    (server, count)
}

const LISTS: [&str; 4] = [
    "tools/list",
    "prompts/list",
    "resources/list",
    "resources/templates/list",
];

/// The server's description and its lists, for a client of each era.
fn all_replies(mut client: Client) -> Vec<String> {
    let mut replies = vec![client.modern("server/discover", json!({}))];
    replies.extend(LISTS.map(|method| client.modern(method, json!({}))));
    replies.push(client.initialize(LEGACY));
    replies.extend(LISTS.map(|method| client.legacy(method, json!({}))));
    replies.iter().map(|reply| reply.text()).collect()
}

#[track_caller]
fn assert_masked(reply: &str) {
    assert!(
        reply.contains("Sign in with [masked secret ") && !reply.contains("ghp_"),
        "{reply}"
    );
}

/// A gateway, and the tokens of a grant without masks and of two with the same masks.
fn gate_before(entry: &Value) -> (Gate, [daemon_tests_support::Token; 3]) {
    let tokens = [(); 3].map(|()| new_token());
    let policies = inline("open", &policy(json!({}))) + &inline("masked", &denying_secrets());
    let grants = [
        ("a", &tokens[0], "open"),
        ("b", &tokens[1], "masked"),
        ("c", &tokens[2], "masked"),
    ];
    let sections = daemon_tests_support::sections(&policies, &grants);
    let config = format!(
        "servers: {{ s: {entry} }}\nendpoints: {{ found: {{ search: true }} }}\n{sections}"
    );
    (Gate::start(&config), tokens)
}

#[test]
fn each_grant_gets_lists_and_instructions_under_its_own_masks_whoever_asks_first() {
    for (is_modern, is_masked_first) in [(true, true), (true, false), (false, true), (false, false)]
    {
        let (server, _) = leaking(is_modern);
        let (gate, [open, masked, _]) =
            gate_before(&json!({ "url": server.url(), "pin": "enforce" }));
        for endpoint in ["", "s"] {
            for is_masked in [is_masked_first, !is_masked_first, is_masked_first] {
                let token = if is_masked { &masked } else { &open };
                for reply in all_replies(gate.client(endpoint, token)) {
                    if is_masked {
                        assert_masked(&reply);
                    } else {
                        assert!(reply.contains("Sign in with ghp_"), "{reply}");
                    }
                }
            }
        }
        let found = gate
            .client("found", &masked)
            .call("find_tools", json!({ "query": "echo" }));
        assert_masked(&found.text());
        assert_eq!(
            gate.client("", &masked).call("s_echo", json!({})).denial(),
            None
        );
        let listed = gate.audit(1, |line| {
            line["grant"] == "b" && line["method"] == "tools/list"
        });
        assert_eq!(listed[0]["found_in_result"], json!({ "secret": 1 }));
    }
}

#[test]
fn a_masked_list_is_reused_only_under_the_same_policy() {
    let (server, lists) = leaking(true);
    let (gate, [open, first, second]) = gate_before(&json!({ "url": server.url() }));
    let list = |token| {
        gate.client("", token)
            .modern("tools/list", json!({}))
            .text()
    };
    // No list is kept until the server's era is known.
    list(&open);
    assert!(list(&open).contains(&token()));
    assert_masked(&list(&first));
    let before = lists.load(Relaxed);
    assert_masked(&list(&second));
    assert!(list(&open).contains(&token()));
    assert_eq!(lists.load(Relaxed), before);
}

#[test]
fn wrap_masks_lists_and_instructions() {
    for is_modern in [true, false] {
        let (server, _) = leaking(is_modern);
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("policy.json");
        std::fs::write(&file, denying_secrets().to_string()).unwrap();
        let mut command = program(tollgate_binary());
        command.env("XDG_STATE_HOME", home.path());
        command.args(["wrap", "--upstream", &server.url(), "--state"]);
        command
            .arg(home.path().join("state"))
            .arg("--policy")
            .arg(file);
        let mut wrap = Piped::start(&mut command);
        let hello = json!({ "protocolVersion": LEGACY, "capabilities": {}, "clientInfo": { "name": "t", "version": "1" } });
        assert_masked(&wrap.request("initialize", &hello).to_string());
        for method in LISTS {
            assert_masked(&wrap.request(method, &json!({})).to_string());
        }
    }
}

#[test]
fn a_description_is_masked_and_its_tool_can_be_called_on_every_way_in() {
    let mask = json!({ "patterns": { "word": "(?i)[a-z]+" }, "action": "deny" });
    let keys = json!({ "tools": { "fail": { "mask": [mask] } } });
    on_every_way(keys, |_, mut agent| {
        let listed = agent.request("tools/list", json!({})).to_string();
        assert!(
            listed.contains("[masked word ") && listed.contains("echo"),
            "{listed}"
        );
        let called = agent.call("echo", json!({ "message": "hello" }));
        assert!(
            daemon_tests_support::calls::text(&called).contains("hello"),
            "{called}"
        );
    });
}
