//! Rules for resources and prompts (docs/src/resources.md).

use daemon_tests_support::{
    Gate, Simulation, new_token,
    played::{Played, played},
    setups::rules::{card, code, config},
};
use serde_json::{Value, json};

fn library(is_modern: bool) -> Played {
    played(is_modern, |asked| {
        let result = match asked.method {
            "tools/list" => {
                let tool = |name: &str| {
                    let page = format!("ui://{name}/view.html");
                    json!({ "name": name, "inputSchema": { "type": "object" }, "_meta": { "ui": { "resourceUri": page } } })
                };
                json!({ "tools": (["echo", "unlisted", "hidden", "denied"].map(tool)) })
            }
            "resources/list" => {
                let uris = [
                    "file:///srv/docs/a",
                    "file:///etc/passwd",
                    "ui://echo/view.html",
                    "ui://unlisted/view.html",
                    "ui://hidden/view.html",
                    "ui://denied/view.html",
                ];
                json!({ "resources": uris.map(|uri| json!({ "uri": uri, "name": "a" })) })
            }
            "resources/templates/list" => {
                json!({ "resourceTemplates": [{ "uriTemplate": "file:///srv/docs/{name}", "name": "a" }, { "uriTemplate": "db://{table}", "name": "b" }] })
            }
            "resources/read" => {
                json!({ "contents": [{ "uri": asked.params["uri"], "text": card() }] })
            }
            "prompts/list" => json!({ "prompts": [{ "name": "summarize" }, { "name": "leak" }] }),
            "prompts/get" => {
                json!({ "messages": [{ "role": "user", "content": { "type": "text", "text": card() } }] })
            }
            "completion/complete" => {
                json!({ "completion": { "values": ["docs/a", "hr/pay"], "total": 2 } })
            }
            _ => json!({}),
        };
        asked.result(result);
    })
}

fn rules() -> Value {
    let limits = json!([{ "counter": "reads", "window": "366d", "max": 2, "scope": "grant" }]);
    let short = json!([{ "conditions": [{ "path": "args.style", "op": "eq", "value": "short" }] }]);
    json!({
        "all_tools": { "mask": [{ "find": ["card"] }] },
        "resources": { "default": "deny", "uris": { "file:///srv/docs/*": { "limits": limits } } },
        "prompts": { "default": "deny", "names": { "summarize": { "require": short } } },
    })
}

/// Runs `test` with a client of each era, before a server of each.
fn in_both_eras(test: impl Fn(&dyn Fn(&str, Value) -> Value)) {
    in_both_eras_under(&rules(), test);
}

fn in_both_eras_under(rules: &Value, test: impl Fn(&dyn Fn(&str, Value) -> Value)) {
    for (client_is_modern, server_is_modern) in
        [(true, true), (false, false), (true, false), (false, true)]
    {
        let (server, grant) = (library(server_is_modern), new_token());
        let gate = Gate::start(&config(&server.entry(), rules.clone(), &[&grant]));
        let mut client = gate.client("s", &grant);
        if client_is_modern {
            test(&|method, params| client.modern(method, params).message());
        } else {
            client.initialize("2025-11-25");
            test(&|method, params| client.legacy(method, params).message());
        }
    }
}

#[test]
fn what_is_denied_leaves_the_lists_and_cannot_be_read_completed_or_subscribed_to() {
    let _simulation = Simulation::start();
    in_both_eras(|request| {
        for (method, key) in [
            ("resources/list", "resources"),
            ("resources/templates/list", "resourceTemplates"),
            ("prompts/list", "prompts"),
        ] {
            let listed = request(method, json!({}));
            assert_eq!(
                listed["result"][key].as_array().map(Vec::len),
                Some(1),
                "{listed}"
            );
        }
        let complete = |of: Value| {
            (
                "completion/complete",
                json!({ "ref": of, "argument": { "name": "a", "value": "" } }),
            )
        };
        let read = |uri: &str| ("resources/read", json!({ "uri": uri }));
        for (method, params) in [
            read("file:///etc/passwd"),
            read("file:///srv/docs/../../etc/passwd"),
            read("file:///srv/docs/%2e%2e/key"),
            read("file:///srv/docs/..%2fkey"),
            read("file:///srv/docs/..\\key"),
            (
                "resources/subscribe",
                json!({ "uri": "file:///etc/passwd" }),
            ),
            ("prompts/get", json!({ "name": "leak" })),
            (
                "prompts/get",
                json!({ "name": "summarize", "arguments": { "style": "long" } }),
            ),
            complete(json!({ "type": "ref/prompt", "name": "leak" })),
            complete(json!({ "type": "ref/resource", "uri": "db://{table}" })),
        ] {
            let reply = request(method, params.clone());
            assert!(reply["error"].is_object(), "{method} {params}: {reply}");
        }
    });
}

#[test]
fn default_deny_without_sections_gives_empty_lists_and_only_the_pages_of_allowed_tools() {
    let _simulation = Simulation::start();
    let rules = json!({
        "default": "deny",
        "hide": ["hidden"],
        "tools": { "echo": {}, "hid*": {}, "denied": { "deny_if": [{ "conditions": [] }] } },
    });
    in_both_eras_under(&rules, |request| {
        for (method, key) in [
            ("resources/templates/list", "resourceTemplates"),
            ("prompts/list", "prompts"),
        ] {
            let listed = request(method, json!({}));
            assert_eq!(listed["result"][key], json!([]), "{listed}");
        }
        request("tools/list", json!({}));
        assert_eq!(
            request("resources/list", json!({}))["result"]["resources"],
            json!([{ "uri": "ui://echo/view.html", "name": "a" }])
        );
        let argument = json!({ "name": "table", "value": "" });
        let template = json!({ "type": "ref/resource", "uri": "db://{table}" });
        for (method, params) in [
            ("resources/read", json!({ "uri": "file:///srv/docs/a" })),
            ("prompts/get", json!({ "name": "summarize" })),
            (
                "completion/complete",
                json!({ "ref": template, "argument": argument }),
            ),
        ] {
            let reply = request(method, params);
            assert_eq!(code(&reply), Some("default"), "{method}: {reply}");
        }
        let page = request("resources/read", json!({ "uri": "ui://echo/view.html" }));
        assert!(page["result"]["contents"].is_array(), "{page}");
        for uri in [
            "ui://unlisted/view.html",
            "ui://hidden/view.html",
            "ui://denied/view.html",
            "ui://echo/other.html",
            "ui://%64enied/view.html",
            "UI://denied/view.html",
        ] {
            let reply = request("resources/read", json!({ "uri": uri }));
            assert!(code(&reply).is_some(), "{uri}: {reply}");
        }
    });
}

#[test]
fn a_page_follows_its_tool_unless_an_entry_matches_it() {
    let _simulation = Simulation::start();
    let denied = json!({ "deny_if": [{ "conditions": [] }] });
    let uris = json!({ "ui://echo/*": denied, "ui://hidden/*": {} });
    for (resources, passing) in [
        (json!({ "default": "deny" }), vec!["echo"]),
        (json!({ "default": "allow" }), vec!["echo", "nobody"]),
        (Value::Null, vec!["echo", "nobody"]),
        (json!({ "default": "deny", "uris": uris }), vec!["hidden"]),
    ] {
        let mut rules = json!({ "hide": ["hidden"], "tools": { "denied": denied } });
        if !resources.is_null() {
            rules["resources"] = resources.clone();
        }
        in_both_eras_under(&rules, |request| {
            let passes =
                |method, uri: &str| code(&request(method, json!({ "uri": uri }))).is_none();
            for tool in ["hidden", "denied", "echo", "nobody"] {
                let page = format!("ui://{tool}/view.html");
                assert_eq!(
                    passes("resources/read", &page),
                    passing.contains(&tool),
                    "{page} under {resources}"
                );
            }
            for page in ["ui://%64enied/view.html", "UI://denied//view.html?a"] {
                assert!(!passes("resources/read", page), "{page} under {resources}");
            }
            if !resources.is_null() {
                let listed = request("resources/list", json!({})).to_string();
                for tool in ["hidden", "denied", "echo"] {
                    assert_eq!(
                        listed.contains(&format!("ui://{tool}/")),
                        passing.contains(&tool),
                        "{listed}"
                    );
                }
            }
        });
    }
}

#[test]
fn only_the_page_of_an_allowed_tool_can_be_subscribed_to() {
    let _simulation = Simulation::start();
    let (server, grant) = (library(true), new_token());
    let rules = json!({ "hide": ["hidden"], "resources": { "default": "deny" } });
    let gate = Gate::start(&config(&server.entry(), rules, &[&grant]));
    let uris = ["ui://echo/view.html", "ui://hidden/view.html"];
    for (count, expected) in [(1, None), (2, Some("default"))] {
        let params = json!({ "notifications": { "resourceSubscriptions": uris[..count] } });
        let reply = gate
            .client("s", &grant)
            .modern("subscriptions/listen", params);
        assert_eq!(code(&reply.message()), expected);
    }
}

#[test]
fn a_suggestion_that_names_a_denied_resource_is_left_out() {
    let _simulation = Simulation::start();
    in_both_eras(|request| {
        let template = json!({ "type": "ref/resource", "uri": "file:///{root}/{+path}" });
        let prompt = json!({ "type": "ref/prompt", "name": "summarize" });
        let all = json!({ "values": ["docs/a", "hr/pay"], "total": 2 });
        for (of, root, expected) in [
            (&template, "srv", &json!({ "values": ["docs/a"] })),
            (&template, "etc", &json!({ "values": [] })),
            (&template, "srv/docs", &all),
            (&prompt, "etc", &all),
        ] {
            let params = json!({
                "ref": of,
                "argument": { "name": "path", "value": "" },
                "context": { "arguments": { "root": root } },
            });
            let reply = request("completion/complete", params);
            assert_eq!(&reply["result"]["completion"], expected, "{root}: {reply}");
        }
    });
}

#[test]
fn what_is_allowed_is_masked_and_counted() {
    let _simulation = Simulation::start();
    in_both_eras(|request| {
        let read = || request("resources/read", json!({ "uri": "file:///srv/docs/a" }));
        let prompt = request(
            "prompts/get",
            json!({ "name": "summarize", "arguments": { "style": "short" } }),
        );
        for reply in [read(), read(), prompt] {
            assert!(
                reply["result"].to_string().contains("[masked card "),
                "{reply}"
            );
        }
        let third = read();
        assert_eq!(code(&third), Some("limit"), "{third}");
    });
}

#[test]
fn no_other_spelling_gets_a_uri_past_a_condition() {
    let server = played(true, |asked| asked.result(json!({ "contents": [] })));
    let rule = json!({ "deny_if": [{ "conditions": [{ "path": "args.uri", "op": "contains", "value": "/d/hr/" }] }] });
    let keys = json!({ "resources": { "default": "deny", "uris": { "file:///d/*": rule } } });
    let grant = new_token();
    let gate = Gate::start(&config(&server.entry(), keys, &[&grant]));
    let mut client = gate.client("s", &grant);
    client.initialize("2025-11-25");
    for (path, expected) in [
        ("a%20b", None),
        ("hr/a", Some("rule")),
        ("%68r/a", Some("rule")),
        ("/hr/a", Some("rule")),
        ("a#b", Some("rule")),
        ("a?b", Some("rule")),
        ("a/", Some("rule")),
    ] {
        let read = client
            .legacy(
                "resources/read",
                json!({ "uri": format!("file:///d/{path}") }),
            )
            .message();
        assert_eq!(code(&read), expected, "{path}: {read}");
    }
}

#[test]
fn a_condition_on_the_uri_covers_lists_and_subscriptions_and_a_prompts_guards_cover_completions() {
    let in_docs = json!([{ "conditions": [{ "path": "args.uri", "op": "like", "value": ["file:///srv/docs/*"] }] }]);
    let guarded =
        json!({ "set": { "args.repo": "ours" }, "mask": [{ "in": "args", "find": ["card"] }] });
    let rules = json!({
        "resources": { "default": "deny", "uris": { "file:///*": { "require": in_docs } } },
        "prompts": { "default": "deny", "names": { "summarize": guarded } },
    });
    let (server, grant) = (library(false), new_token());
    let gate = Gate::start(&config(&server.entry(), rules, &[&grant]));
    let mut client = gate.client("s", &grant);
    client.initialize("2025-11-25");
    let listed = client.legacy("resources/list", json!({})).text();
    assert!(
        listed.contains("docs/a") && !listed.contains("passwd"),
        "{listed}"
    );
    let subscribe = |uri| ("resources/subscribe", json!({ "uri": uri }));
    let of_template = |uri| {
        let template = json!({ "type": "ref/resource", "uri": uri });
        (
            "completion/complete",
            json!({ "ref": template, "argument": { "name": "x", "value": "" } }),
        )
    };
    let complete = |name, value: &str, settled| {
        let prompt = json!({ "type": "ref/prompt", "name": "summarize" });
        (
            "completion/complete",
            json!({ "ref": prompt, "argument": { "name": name, "value": value }, "context": { "arguments": settled } }),
        )
    };
    for ((method, params), passes) in [
        (subscribe("file:///srv/docs/a"), true),
        (subscribe("file:///etc/passwd"), false),
        (complete("style", "sh", json!({ "lang": "en" })), true),
        (of_template("file:///srv/docs/{x}"), true),
        (of_template("file:///srv/{+x}"), true),
        (of_template("file:///etc/{x}"), false),
        (of_template("file:///srv/%64ocs/{x}"), true),
        (complete("repo", "", json!({})), false),
        (complete("style", "", json!({ "Repo": "theirs" })), false),
        (complete("style", &card(), json!({})), false),
    ] {
        let reply = client.legacy(method, params.clone()).message();
        assert_eq!(reply["result"].is_object(), passes, "{params}: {reply}");
    }
}
