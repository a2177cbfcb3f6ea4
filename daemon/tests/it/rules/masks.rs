//! Masks and `result_max` (docs/src/masks.md).

use super::{on_every_way, token};
use daemon_tests_support::{
    Gate, ask,
    calls::text,
    new_token,
    played::played,
    setups::rules::{card, code, config},
    told, upstream,
};
use serde_json::{Value, json};

fn secrets_everywhere() -> Value {
    json!({ "all_tools": { "mask": [{ "find": ["secrets", "card"], "fields": ["password"] }] } })
}

#[test]
fn a_result_is_masked_and_its_placeholder_is_not_written_back_on_every_way_in() {
    on_every_way(secrets_everywhere(), |_, mut agent| {
        let message = format!("Pay with {} or {}, order 1741003200000", card(), token());
        let arguments = json!({ "message": message, "Pass_Word": "opensesame" });
        let masked = text(&agent.call("echo", arguments.clone()));
        for value in [card(), token(), "opensesame".into()] {
            assert!(!masked.contains(&value), "{masked}");
        }
        assert!(
            masked.contains("Pay with [masked card ") && masked.contains("order 1741003200000"),
            "{masked}"
        );
        assert_eq!(
            text(&agent.call("echo", arguments)),
            masked,
            "equal values look equal"
        );
        let read: Value = masked.parse().unwrap();
        let saved = agent.call("echo", json!({ "message": read["message"] }));
        assert_eq!(code(&saved), Some("mask"), "{saved}");
    });
}

#[test]
fn a_result_that_is_masked_on_another_thread_comes_whole_on_every_way_in() {
    on_every_way(secrets_everywhere(), |_, mut agent| {
        // A large body is kept for only a second while the gateway finds its server's era.
        agent.call("echo", json!({}));
        let filling = "word ".repeat(40_000);
        let message = format!("{} {filling}{}", card(), token());
        let masked = text(&agent.call("echo", json!({ "message": message })));
        assert!(masked.contains(&filling), "{masked:.300}");
        assert!(!masked.contains(&card()) && !masked.contains(&token()));
        assert_eq!(masked.matches("[masked ").count(), 2);
    });
}

#[test]
fn a_secret_in_arguments_reaches_no_server_on_any_way_in() {
    let tools = json!({
        "echo": { "mask": [{ "in": "args", "find": ["secrets"], "action": "mask" }] },
        "fail": { "mask": [{ "in": "args", "find": ["secrets"] }] },
    });
    on_every_way(json!({ "tools": tools }), |world, mut agent| {
        let arguments = json!({ "message": format!("key={}", token()) });
        let echoed = text(&agent.call("echo", arguments.clone()));
        assert!(echoed.contains("key=[masked "), "{echoed}");
        let denied = agent.call("fail", arguments);
        assert_eq!(code(&denied), Some("mask"), "{denied}");
        assert!(!denied.to_string().contains(&token()), "{denied}");
        let requests = world
            .server(agent.way)
            .map(|server| server.recorder().requests());
        assert!(
            requests
                .iter()
                .flatten()
                .all(|request| !request.body.contains(&token()))
        );
    });
}

#[test]
fn a_long_result_is_cut_on_every_way_in() {
    on_every_way(
        json!({ "all_tools": { "result_max": "4KiB" } }),
        |_, mut agent| {
            assert_eq!(
                text(&agent.call("big", json!({ "bytes": 1000 }))).len(),
                1000
            );
            let cut = agent.call("big", json!({ "bytes": 300_000 }));
            assert!(
                text(&cut).starts_with("xxxx") && cut.to_string().len() < 5_000,
                "{cut:.300}"
            );
            let last = cut["result"]["content"].as_array().unwrap().last().unwrap();
            let saved = agent.call("echo", json!({ "message": last["text"] }));
            assert_eq!(code(&saved), Some("mask"), "{saved:.300}");
        },
    );
}

#[test]
fn the_trail_and_the_metrics_count_finds_and_have_no_value() {
    let (server, grant) = (upstream(), new_token());
    let gate = Gate::start(&config(
        &json!({ "url": server.url() }),
        secrets_everywhere(),
        &[&grant],
    ));
    gate.client("s", &grant)
        .call("echo", json!({ "message": format!("{0} and {0}", card()) }));
    let line = gate.audit(1, |line| line["tool"] == "echo").remove(0);
    assert_eq!(line["found_in_result"], json!({ "card": 2 }), "{line}");
    assert_eq!(line["masked_by"], "/all_tools/mask/0", "{line}");
    assert!(!line.to_string().contains(&card()) && !gate.log().contains(&card()));
    let metrics = gate.metrics();
    let mut finds = metrics
        .lines()
        .filter(|line| line.starts_with("tollgate_mask_finds_total{"));
    assert!(
        finds.any(|line| line.contains("card") && line.ends_with(" 2")),
        "{metrics}"
    );
}

#[test]
fn a_declared_handle_passes_and_a_repeated_secret_counts_once() {
    const HANDLE: &str = "bascnT3k9Wd6PqY2hN8xLv5Mf1g";
    let server = played(true, |asked| {
        if asked.method == "tools/list" {
            let schema = json!({ "type": "object", "properties": { "app_token": {} } });
            return asked.result(json!({ "tools": [{ "name": "rows", "inputSchema": schema }] }));
        }
        let data = json!({ "app_token": HANDLE, "other_token": "q8Zr3LkT0vXw7NbY2mHc" });
        let content = json!([{ "type": "text", "text": data.to_string() }]);
        asked.result(json!({ "content": content, "structuredContent": data }));
    });
    let grant = new_token();
    let gate = Gate::start(&config(&server.entry(), secrets_everywhere(), &[&grant]));
    let client = gate.client("s", &grant);
    client.modern("tools/list", json!({}));
    let reply = client.call("rows", json!({})).message();
    assert!(
        text(&reply).contains(HANDLE) && !reply.to_string().contains("q8Zr"),
        "{reply}"
    );
    assert_eq!(
        reply["result"]["content"][1]["text"],
        proto::mask::PLACEHOLDER_NOTE
    );
    let line = gate.audit(1, |line| line["tool"] == "rows").remove(0);
    assert_eq!(line["found_in_result"], json!({ "secret": 1 }), "{line}");
}

#[test]
fn a_secret_as_the_name_of_an_argument_stays_out_of_the_trail() {
    let (server, grant) = (upstream(), new_token());
    let keys = json!({ "all_tools": { "mask": [{ "in": "args", "find": ["secrets"] }] } });
    let gate = Gate::start(&config(&json!({ "url": server.url() }), keys, &[&grant]));
    gate.client("s", &grant).call("echo", json!({ token(): 1 }));
    let line = gate.audit(1, |line| line["code"] == "mask").remove(0);
    assert!(!line.to_string().contains(&token()), "{line}");
}

#[test]
fn in_shadow_mode_masks_and_cuts_only_record() {
    let (server, grant) = (upstream(), new_token());
    let keys = json!({ "mode": "shadow", "all_tools": { "mask": [{ "in": ["args", "result"], "find": ["card"] }], "result_max": "1KiB" } });
    let gate = Gate::start(&config(&json!({ "url": server.url() }), keys, &[&grant]));
    let arguments = json!({ "message": format!("{} {}", card(), "y".repeat(3_000)) });
    let reply = gate.client("s", &grant).call("echo", arguments.clone());
    assert_eq!(text(&reply.message()), arguments.to_string());
    let line = gate.audit(1, |line| line["tool"] == "echo").remove(0);
    assert_eq!(
        (
            &line["found_in_args"]["card"],
            &line["found_in_result"]["card"]
        ),
        (&json!(1), &json!(1)),
        "{line}"
    );
}

#[test]
fn the_credential_that_a_server_was_given_does_not_come_back_in_any_message() {
    let key = format!("plain-{}", "q7".repeat(8));
    let server = played(true, |asked| {
        let key = asked
            .head
            .lines()
            .find_map(|line| line.strip_prefix("x-api-key: "))
            .unwrap()
            .to_owned();
        let progress = json!({ "jsonrpc": "2.0", "method": "notifications/progress", "params": { "progressToken": asked.params["_meta"]["progressToken"], "progress": 1, "message": key } });
        let error = json!({ "jsonrpc": "2.0", "id": asked.message["id"], "error": { "code": -32000, "message": format!("bad key {key}") } });
        asked.raw(
            "200 OK\r\ncontent-type: text/event-stream",
            &format!("data: {progress}\n\ndata: {error}\n\n"),
        );
    });
    let (mut entry, grant) = (server.entry(), new_token());
    entry["headers"] = json!({ "X-Api-Key": key });
    let gate = Gate::start(&config(&entry, secrets_everywhere(), &[&grant]));
    let params = json!({ "name": "t", "arguments": {}, "_meta": { "progressToken": "p" } });
    let reply = gate.client("s", &grant).modern("tools/call", params);
    assert_eq!(
        reply.text().matches("[masked ").count(),
        2,
        "{}",
        reply.text()
    );
    assert!(!reply.text().contains(&key));
}

#[test]
fn a_reply_that_cannot_be_searched_is_withheld() {
    let server = played(true, |asked| {
        let (head, body) = match asked.params["name"].as_str().unwrap() {
            "page" => ("200 OK\r\ncontent-type: text/html", card()),
            "failure" => ("500 Oops\r\ncontent-type: text/plain", card()),
            "coded" => (
                "200 OK\r\ncontent-type: application/json\r\ncontent-encoding: br",
                card(),
            ),
            _ => (
                "200 OK\r\ncontent-type: application/json",
                format!(
                    r#"{{"jsonrpc":"2.0","id":{},"result":{{"content":[{{"type":"text","text":"{}"#,
                    asked.message["id"],
                    card()
                ),
            ),
        };
        asked.raw(head, &body);
    });
    let grant = new_token();
    let gate = Gate::start(&config(&server.entry(), secrets_everywhere(), &[&grant]));
    for tool in ["page", "failure", "coded", "unfinished"] {
        let reply = gate.client("s", &grant).call(tool, json!({})).text();
        assert!(!reply.contains(&card()), "{tool}: {reply}");
    }
}

#[test]
fn a_listed_schema_promises_nothing_that_a_mask_would_break() {
    let server = played(true, |asked| {
        let schema = json!({ "type": "object", "properties": { "mail": { "type": "string", "format": "email" } }, "required": ["mail"] });
        let tool = |name| json!({ "name": name, "inputSchema": { "type": "object" }, "outputSchema": schema });
        asked.result(json!({ "tools": [tool("masked"), tool("plain")] }));
    });
    let (grant, keys) = (
        new_token(),
        json!({ "tools": { "masked": { "mask": [{ "find": ["email"] }] } } }),
    );
    let gate = Gate::start(&config(&server.entry(), keys, &[&grant]));
    let listed = gate
        .client("s", &grant)
        .modern("tools/list", json!({}))
        .message();
    // A response on a resumed stream gets all masks of the policy, so the other tool's schema is relaxed too.
    for at in 0..2 {
        let mail = &listed["result"]["tools"][at]["outputSchema"]["properties"]["mail"];
        assert_eq!(*mail, json!({ "type": "string" }), "{listed}");
    }
}

#[test]
fn the_result_of_a_task_has_the_rules_of_its_own_tool() {
    let long = format!("{} {}", card(), "x".repeat(5_000));
    let sent = long.clone();
    let server = played(false, move |asked| match asked.method {
        "tools/call" => {
            asked.result(json!({ "task": { "taskId": asked.params["name"], "status": "working" } }))
        }
        "tasks/result" => asked.text(&sent),
        _ => asked.error(-32601),
    });
    let keys =
        json!({ "tools": { "strict": { "result_max": "1KiB", "mask": [{ "find": ["card"] }] } } });
    let grant = new_token();
    let gate = Gate::start(&config(&server.entry(), keys, &[&grant]));
    for (path, prefix) in [("s", ""), ("", "s_")] {
        let mut client = gate.client(path, &grant);
        client.initialize("2025-11-25");
        let [free, strict] = ["free", "strict"].map(|tool| {
            let begun = client
                .legacy(
                    "tools/call",
                    json!({ "name": format!("{prefix}{tool}"), "task": {} }),
                )
                .message();
            text(
                &client
                    .legacy(
                        "tasks/result",
                        json!({ "taskId": begun["result"]["task"]["taskId"] }),
                    )
                    .message(),
            )
        });
        assert_eq!(free, long);
        assert!(
            strict.starts_with("[masked card") && strict.len() < 1_024,
            "{strict}"
        );
    }
}

#[test]
fn a_key_that_a_server_quotes_in_an_error_reaches_no_list_and_no_log() {
    let server = daemon_tests_support::scripted::Scripted::start(|head, message, stream| {
        let quoted = head.lines().find(|line| line.contains("sesame"));
        let error = json!({ "jsonrpc": "2.0", "id": message["id"], "error": { "code": -32000, "message": quoted } });
        daemon_tests_support::scripted::reply(
            stream,
            "200 OK",
            "application/json",
            error.to_string(),
        );
    });
    let entry = json!({ "url": format!("http://{}/mcp?key=opensesame", server.address) });
    let grant = new_token();
    let gate = Gate::start(&config(&entry, json!({}), &[&grant]));
    let listed = gate
        .client("", &grant)
        .modern("tools/list", json!({}))
        .text();
    let said = listed + &told(&ask(&gate, &["server", "test", "s"])) + &gate.log();
    assert!(
        said.contains("key=***") && !said.contains("sesame"),
        "{said}"
    );
}

#[test]
fn the_colours_and_line_numbers_of_a_terminal_hide_no_value() {
    let server = played(true, |asked| {
        asked.text(
            asked.params["arguments"]["text"]
                .as_str()
                .unwrap_or_default(),
        )
    });
    let grant = new_token();
    let gate = Gate::start(&config(&server.entry(), secrets_everywhere(), &[&grant]));
    for printed in [
        token().replace('_', "_\x1b[m\x1b[K"),
        "\x1b[31mAuthorization\x1b[m: Bearer aB3dE6gH9".to_owned(),
        "{\x1b[34;1m\"password\"\x1b[0m: \x1b[0;32m\"aB3dE6gH9\"\x1b[0m}".to_owned(),
        "2\t\"password\":\n3\t\"aB3dE6gH9\"".to_owned(),
    ] {
        let shown = text(
            &gate
                .client("s", &grant)
                .call("t", json!({ "text": printed }))
                .message(),
        );
        assert!(
            shown.contains("[masked ") && !shown.contains("aB3"),
            "{shown:?}"
        );
    }
}
