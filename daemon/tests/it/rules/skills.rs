//! The Skills extension under the rules for resources, and what else a server may declare
//! (docs/src/resources.md#skills, docs/src/protocol.md#capabilities).

use daemon_tests_support::{
    Client, Gate, Token, new_token,
    piped::Piped,
    scripted::{Scripted, reply},
    setups::{
        merged_lists::{gate, missing},
        rules::{card, code, policy},
        wrap::Home,
    },
};
use serde_json::{Value, json};

const SKILLS: &str = "io.modelcontextprotocol/skills";
const UNKNOWN: &str = "io.modelcontextprotocol/queues";
const REFUNDS: &str = "skill://refunds/SKILL.md";
const SCRIPT: &str = "skill://refunds/scripts/run.sh";
const PAYROLL: &str = "skill://payroll/SKILL.md";
const CARDS: &str = "skill://cards/SKILL.md";
const DYNAMIC: &str = "skill://dynamic/SKILL.md";

fn skill(uri: &str) -> Value {
    let file = |uri| json!({ "uri": uri, "digest": "sha256:00", "size": 1 });
    let mut files = vec![file(uri)];
    files.extend((uri == REFUNDS).then(|| file(SCRIPT)));
    let description = if uri == CARDS {
        card()
    } else {
        "Helps.".into()
    };
    let frontmatter = json!({ "name": uri.split('/').nth(2), "description": description });
    let files = if uri == DYNAMIC {
        json!("dynamic")
    } else {
        json!(files)
    };
    json!({ "uri": uri, "frontmatter": frontmatter, "resources": files })
}

/// A server of one era and without sessions. It lists no resources, and a file's text is its URI.
fn server(is_modern: bool, capabilities: Value, skills: &'static [&str]) -> Scripted {
    Scripted::start(move |_, message, stream| {
        let params = &message["params"];
        let uri = params["uri"].as_str().unwrap_or_default();
        let has_version = params["_meta"][proto::mcp::META_VERSION].is_string();
        let entry = |uri: &str, kind| json!({ "uri": uri, "name": "n", "mimeType": kind });
        let result = match message["method"].as_str().unwrap_or_default() {
            "" => return reply(stream, "405 No", "text/plain", ""),
            _ if message["id"].is_null() => return reply(stream, "202 OK", "text/plain", ""),
            _ if has_version != is_modern => return reply(stream, "400 No", "text/plain", ""),
            "server/discover" => {
                json!({ "supportedVersions": ["2026-07-28"], "capabilities": capabilities })
            }
            "initialize" => {
                json!({ "protocolVersion": params["protocolVersion"], "capabilities": capabilities })
            }
            "skills/list" => {
                assert!(capabilities["extensions"][SKILLS].is_object());
                json!({ "skills": skills.iter().map(|uri| skill(uri)).collect::<Value>() })
            }
            "skills/get" => json!({ "skill": skill(uri) }),
            "resources/read" if uri == CARDS || uri == DYNAMIC => {
                json!({ "contents": [{ "uri": uri, "text": card() }] })
            }
            "resources/read" => json!({ "contents": [{ "uri": uri, "text": uri }] }),
            "resources/directory/read" => json!({ "resources": [
                entry(REFUNDS, "text/markdown"),
                entry("skill://refunds/forms", "inode/directory"),
                entry("skill://refunds/scripts/run.sh", "text/plain"),
            ] }),
            _ => json!({ "resources": [], "resourceTemplates": [], "tools": [] }),
        };
        let response = json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
        reply(stream, "200 OK", "application/json", response.to_string());
    })
}

fn with_skills(reads_directories: bool) -> Value {
    json!({ "resources": {}, "extensions": { SKILLS: { "directoryRead": reads_directories } } })
}

/// The parameters with which a client that uses the extension reads a file.
fn as_skill(uri: &str) -> Value {
    let capabilities = json!({ "extensions": { SKILLS: {} } });
    json!({ "uri": uri, "_meta": { proto::mcp::META_CAPABILITIES: capabilities } })
}

fn entry(server: &Scripted) -> Value {
    json!({ "url": format!("http://{}/mcp", server.address) })
}

enum Link {
    Http(Client),
    Lines(Piped),
}

struct Agent {
    link: Link,
    is_modern: bool,
}

impl Agent {
    fn request(&mut self, method: &str, params: Value) -> Value {
        match (&mut self.link, self.is_modern) {
            (Link::Http(client), true) => client.modern(method, params).message(),
            (Link::Http(client), false) if method == "initialize" => {
                client.initialize("2025-11-25").message()
            }
            (Link::Http(client), false) => client.legacy(method, params).message(),
            (Link::Lines(piped), true) => {
                piped.request(method, &Client::modern_body(method, params)["params"])
            }
            (Link::Lines(piped), false) => piped.request(method, &params),
        }
    }

    fn about(&mut self, method: &str, uri: &str) -> Value {
        self.request(method, json!({ "uri": uri }))
    }

    /// Returns the capabilities that the client is told.
    fn greet(&mut self) -> Value {
        let greeted = if self.is_modern {
            self.request("server/discover", json!({}))
        } else {
            let hello = json!({ "protocolVersion": "2025-11-25", "capabilities": {} });
            self.request("initialize", hello)
        };
        greeted["result"]["capabilities"].clone()
    }
}

/// A gateway with the server `s`, and with one that fails if it is asked for skills.
fn gate_before(shop: &Value, is_modern: bool, keys: &Value) -> (Gate, Token) {
    let other = server(is_modern, json!({ "resources": {} }), &[]);
    let token = new_token();
    let gate = Gate::start(&format!(
        "servers: {}\npolicies: {}\ngrants: {}\n",
        json!({ "s": shop, "other": entry(&other) }),
        json!({ "p": { "inline": policy(keys.clone()) } }),
        json!([{ "id": "g", "token_sha256": token.sha256, "servers": { "s": "p", "other": "p" } }]),
    ));
    (gate, token)
}

/// Runs `test` with a client of each era before a server of each, at the server's path and at
/// `/mcp`, and under `wrap` where the eras are the same. It gets the declared capabilities.
fn on_every_way(capabilities: &Value, keys: &Value, test: impl Fn(&mut Agent, Value)) {
    for server_is_modern in [true, false] {
        let shop = server(
            server_is_modern,
            capabilities.clone(),
            &[REFUNDS, PAYROLL, CARDS],
        );
        let (gate, token) = gate_before(&entry(&shop), server_is_modern, keys);
        let home = Home::with(&json!({}));
        std::fs::write(home.path("policy.json"), policy(keys.clone()).to_string()).unwrap();
        let wrap = home.wrap(&["--upstream", entry(&shop)["url"].as_str().unwrap()]);
        let mut ways = vec![("wrap", Link::Lines(wrap), server_is_modern)];
        for (endpoint, is_modern) in [("", true), ("", false), ("s", true), ("s", false)] {
            ways.push((
                endpoint,
                Link::Http(gate.client(endpoint, &token)),
                is_modern,
            ));
        }
        for (way, link, is_modern) in ways {
            println!("way {way:?}, Modern client {is_modern}, Modern server {server_is_modern}");
            let mut agent = Agent { link, is_modern };
            let declared = agent.greet();
            test(&mut agent, declared);
        }
    }
}

#[track_caller]
fn uris(entries: &Value) -> Vec<&str> {
    let entries = entries.as_array().unwrap().iter();
    entries.map(|one| one["uri"].as_str().unwrap()).collect()
}

#[test]
fn skills_are_declared_listed_and_read() {
    on_every_way(&with_skills(true), &json!({}), |agent, declared| {
        assert_eq!(declared["extensions"][SKILLS]["directoryRead"], true);
        let listed = &agent.request("skills/list", json!({}))["result"];
        assert_eq!(
            listed["skills"],
            json!([REFUNDS, PAYROLL, CARDS].map(skill))
        );
        assert!(
            listed["_meta"]["dev.tollgate/missing"].is_null(),
            "{listed}"
        );
        assert_eq!(
            agent.about("skills/get", REFUNDS)["result"]["skill"],
            skill(REFUNDS)
        );
        let read = agent.about("resources/read", SCRIPT);
        assert_eq!(read["result"]["contents"][0]["text"], SCRIPT, "{read}");
        let folder = agent.about("resources/directory/read", "skill://refunds");
        assert_eq!(uris(&folder["result"]["resources"]).len(), 3);
    });
}

#[test]
fn a_denied_skill_or_file_is_neither_listed_nor_described() {
    let keys = json!({ "resources": { "default": "deny", "uris": {
        "skill://refunds/*": {},
        "skill://refunds/scripts/*": { "deny_if": [{ "conditions": [] }] },
    } } });
    on_every_way(&with_skills(true), &keys, |agent, _| {
        let listed = &agent.request("skills/list", json!({}))["result"]["skills"];
        assert_eq!(uris(listed), [REFUNDS]);
        assert_eq!(uris(&listed[0]["resources"]), [REFUNDS]);
        assert_eq!(
            agent.about("skills/get", REFUNDS)["result"]["skill"],
            listed[0]
        );
        let folder = agent.about("resources/directory/read", "skill://refunds");
        assert_eq!(
            uris(&folder["result"]["resources"]),
            [REFUNDS, "skill://refunds/forms"]
        );
        for (method, uri) in [
            ("skills/get", PAYROLL),
            ("resources/directory/read", "skill://payroll"),
            ("resources/directory/read", "skill://refunds/../payroll"),
        ] {
            let denied = agent.about(method, uri);
            // At `/mcp` a URI that no list shows leads to no server.
            let is_unknown = denied["error"]["code"] == -32602;
            assert!(code(&denied).is_some() || is_unknown, "{uri}: {denied}");
        }
    });
}

#[test]
fn a_policy_that_denies_the_methods_for_resources_denies_those_for_skills() {
    let keys = json!({ "methods": { "deny": ["resources/list", "resources/read"] } });
    let shop = server(true, with_skills(true), &[REFUNDS]);
    let (gate, token) = gate_before(&entry(&shop), true, &keys);
    for method in ["skills/list", "skills/get", "resources/directory/read"] {
        let client = gate.client("s", &token);
        let denied = client.modern(method, json!({ "uri": REFUNDS })).message();
        assert_eq!(code(&denied), Some("rule"), "{denied}");
    }
}

#[test]
fn a_skill_that_a_mask_would_change_is_refused_with_that_reason() {
    let keys = json!({ "all_tools": { "mask": [{ "find": ["card"] }] } });
    on_every_way(&with_skills(true), &keys, |agent, _| {
        let listed = agent.request("skills/list", json!({}));
        assert_eq!(uris(&listed["result"]["skills"]), [REFUNDS, PAYROLL, CARDS]);
        let described = agent.about("skills/get", CARDS);
        assert_eq!(described["result"]["skill"]["uri"], CARDS);
        if !agent.is_modern {
            return assert!(!json!([listed, described]).to_string().contains(&card()));
        }
        let refused = agent.request("resources/read", as_skill(CARDS));
        let why = refused["error"]["message"].as_str().unwrap_or_default();
        assert!(
            why.contains("a mask would change this file of a skill"),
            "{refused}"
        );
        assert!(
            !json!([listed, described, refused])
                .to_string()
                .contains(&card())
        );
        let whole = agent.request("resources/read", as_skill(REFUNDS));
        assert_eq!(
            whole["result"]["contents"],
            json!([{ "uri": REFUNDS, "text": REFUNDS }])
        );
    });
}

#[test]
fn a_client_without_the_extension_gets_a_skills_file_masked_like_any_resource() {
    let keys = json!({ "all_tools": { "mask": [{ "find": ["card"] }] } });
    on_every_way(&with_skills(true), &keys, |agent, _| {
        let read = agent.about("resources/read", CARDS);
        let text = read["result"]["contents"][0]["text"].as_str();
        assert!(text.is_some_and(|text| text.contains("[masked")), "{read}");
        assert!(!read.to_string().contains(&card()), "{read}");
    });
}

#[test]
fn a_skills_file_is_refused_rather_than_cut() {
    let shop = server(true, with_skills(true), &[]);
    let keys = json!({ "all_tools": { "result_max": "1KiB" } });
    let (gate, token) = gate_before(&entry(&shop), true, &keys);
    let uri = format!("skill://long/{}", "a".repeat(700));
    let client = gate.client("s", &token);
    let refused = client.modern("resources/read", as_skill(&uri)).text();
    assert!(
        refused.contains("`result_max` would cut this file"),
        "{refused}"
    );
}

#[test]
fn an_endpoint_declares_what_all_its_skills_have_and_lists_none_that_two_servers_claim() {
    let one = server(true, with_skills(true), &[REFUNDS, PAYROLL]);
    let two = server(false, with_skills(false), &[REFUNDS, CARDS]);
    let plain = server(true, json!({}), &[]);
    let servers = json!({ "one": entry(&one), "two": entry(&two), "plain": entry(&plain) });
    let (gate, token) = gate(&servers, "endpoints: { bare: { servers: [plain] } }");
    let declared = |endpoint| {
        let reply = gate
            .client(endpoint, &token)
            .modern("server/discover", json!({}));
        reply.message()["result"]["capabilities"]["extensions"][SKILLS].clone()
    };
    assert_eq!(declared(""), json!({ "directoryRead": false }));
    assert_eq!(declared("bare"), Value::Null);
    let client = gate.client("", &token);
    let listed = client.modern("skills/list", json!({}));
    assert_eq!(
        uris(&listed.message()["result"]["skills"]),
        [PAYROLL, CARDS]
    );
    let lacks = missing(&listed);
    assert!(lacks.len() == 2 && lacks[0].contains(REFUNDS), "{lacks:?}");
    let contested = client.modern("skills/get", json!({ "uri": REFUNDS }));
    assert_eq!(contested.message()["error"]["code"], -32602);
}

#[test]
fn a_capability_whose_methods_are_rejected_is_not_declared() {
    let capabilities = json!({
        "resources": {}, "queues": {}, "experimental": { "claude/channel": {} },
        "extensions": { UNKNOWN: {}, "com.example/hints": {} },
    });
    on_every_way(&capabilities, &json!({}), |agent, declared| {
        assert!(declared["resources"].is_object(), "{declared}");
        assert!(!declared.to_string().contains("queues"), "{declared}");
        assert_eq!(
            agent.request("queues/list", json!({}))["error"]["code"],
            -32601
        );
    });

    let shop = server(true, capabilities.clone(), &[]);
    let mut with_queues = entry(&shop);
    with_queues["extra_methods"] = json!(["queues/list"]);
    let (gate, token) = gate(&json!({ "s": with_queues, "t": entry(&shop) }), "");
    let declared = |server| {
        let reply = gate
            .client(server, &token)
            .modern("server/discover", json!({}));
        reply.message()["result"]["capabilities"].clone()
    };
    assert_eq!(declared("s"), capabilities);
    let vendors = json!({
        "resources": {}, "experimental": { "claude/channel": {} },
        "extensions": { "com.example/hints": {} },
    });
    assert_eq!(declared("t"), vendors);
}

#[test]
fn events_are_declared_in_the_form_that_their_server_uses_and_in_both_for_several() {
    let extension = json!({ "extensions": { "io.modelcontextprotocol/events": {} } });
    for (capabilities, pointer) in [
        (json!({ "events": {} }), "/events"),
        (extension, "/extensions/io.modelcontextprotocol~1events"),
    ] {
        on_every_way(&capabilities, &json!({}), |_, declared| {
            assert!(declared.pointer(pointer).is_some(), "{declared}");
            // Only the endpoint for several servers declares tools here.
            let forms = if declared["tools"].is_object() { 2 } else { 1 };
            assert_eq!(declared.to_string().matches("events").count(), forms);
        });
    }
}

#[test]
fn tasks_are_declared_as_far_as_their_methods_pass() {
    let shop = server(false, json!({ "tasks": { "list": {}, "cancel": {} } }), &[]);
    let (gate, token) = gate(&json!({ "s": entry(&shop) }), "");
    // Without a session at the server, `tasks/list` would show the tasks of all grants.
    for (version, tasks) in [
        ("2025-11-25", json!({ "cancel": {} })),
        ("2025-06-18", Value::Null),
    ] {
        let greeted = gate.client("s", &token).initialize(version).message();
        assert_eq!(greeted["result"]["protocolVersion"], version);
        assert_eq!(greeted["result"]["capabilities"]["tasks"], tasks);
    }
}

#[test]
fn a_file_of_a_skill_without_digests_is_masked() {
    let shop = server(true, with_skills(true), &[DYNAMIC]);
    let keys = json!({ "all_tools": { "mask": [{ "find": ["card"] }] } });
    for endpoint in ["s", ""] {
        let (gate, token) = gate_before(&entry(&shop), true, &keys);
        let client = gate.client(endpoint, &token);
        client.modern("skills/list", json!({}));
        let read = client.modern("resources/read", as_skill(DYNAMIC)).text();
        assert!(
            read.contains("[masked") && !read.contains(&card()),
            "{read}"
        );
    }
}

#[test]
fn the_record_of_each_request_about_a_skill_names_its_uri() {
    let shop = server(true, with_skills(true), &[REFUNDS]);
    let (gate, token) = gate_before(&entry(&shop), true, &json!({}));
    for method in ["skills/get", "resources/directory/read", "resources/read"] {
        gate.client("s", &token)
            .modern(method, json!({ "uri": REFUNDS }));
        let records = gate.audit(1, |record| record["method"] == method);
        assert_eq!(records[0]["resource"], REFUNDS, "{method}");
    }
}
