//! Entries with a URL.

use serde_json::json;
use support::{
    played::played,
    setups::{
        import::assert_says,
        protect::{Laptop, SHOP},
        rules::code,
    },
};

#[test]
fn a_server_at_a_url_gets_its_header_and_no_command_line_has_it() {
    let server = played(false, |asked| match asked.method {
        "tools/list" => asked.result(json!({ "tools": [
            { "name": "get_page", "inputSchema": { "type": "object" } },
            { "name": "delete_page", "inputSchema": { "type": "object" } },
        ] })),
        _ => asked.text(asked.head.contains("hunter2")),
    });
    let entry = json!({ "type": "http", "url": server.entry()["url"], "headers": { "X-Api-Key": "hunter2" } });
    let laptop = Laptop::of(SHOP, &json!({ "demo": entry }));
    let original = laptop.read(SHOP);
    laptop.protect("--yes").unwrap();
    let protected = &laptop.json(SHOP)["mcpServers"]["demo"];
    assert!(
        protected["type"] == "stdio" && !protected["args"].to_string().contains("hunter2"),
        "{protected}"
    );
    let mut wrap = laptop.start("home/shop").initialized();
    assert_says(
        &wrap.call("get_page", &json!({})).to_string(),
        r#""text":"true""#,
    );
    let held = wrap.call("delete_page", &json!({}));
    assert_eq!(code(&held), Some("approval"), "{held}");
    laptop.protect("--undo --yes").unwrap();
    assert_eq!(laptop.read(SHOP), original);
}

#[test]
fn secrets_and_placeholders_stay_in_variables_that_the_client_fills_in() {
    let url = "https://mcp.example.com/mcp?api_key=${KEY}";
    let entry =
        json!({ "type": "http", "url": url, "headers": { "Authorization": "Bearer ${KEY}" } });
    let laptop = Laptop::of(SHOP, &json!({ "demo": entry }));
    laptop.protect("--yes").unwrap();
    let protected = &laptop.json(SHOP)["mcpServers"]["demo"];
    assert!(
        !protected["args"].to_string().contains("KEY"),
        "{protected}"
    );
    assert_eq!(
        protected["env"],
        json!({ "TOLLGATE_UPSTREAM": url, "TOLLGATE_HEADER_1": "Bearer ${KEY}" })
    );
}

#[test]
fn an_undo_keeps_a_new_token_and_a_new_name() {
    let entry = |token: &str| json!({ "type": "http", "url": "https://mcp.example.com/mcp", "headers": { "Authorization": token } });
    let laptop = Laptop::of(SHOP, &json!({ "docs": entry("Bearer old") }));
    laptop.protect("--yes").unwrap();
    let edited = laptop.read(SHOP).replace("Bearer old", "Bearer new");
    laptop.write(SHOP, &edited.replace("\"docs\":", "\"manual\":"));
    laptop.protect("--undo --yes").unwrap();
    assert_eq!(
        laptop.json(SHOP)["mcpServers"],
        json!({ "manual": entry("Bearer new") })
    );
}

#[test]
fn a_server_that_may_sign_in_is_protected_only_on_request() {
    let entry = json!({ "type": "http", "url": "https://mcp.example.com/mcp" });
    let laptop = Laptop::of(SHOP, &json!({ "docs": entry }));
    let state = |options: &str| laptop.rows("home/shop", options)[0]["state"].clone();
    assert_eq!(state("--yes"), "not_protected");
    assert_says(&laptop.protect("--include doc").unwrap_err(), "`doc`");
    assert_eq!(state("--yes --include docs"), "new");
}

#[test]
fn a_header_is_written_only_if_wrap_takes_it() {
    for (header, state) in [
        ("Accept", "new"),
        ("Host", "not_protected"),
        ("Two words", "not_protected"),
    ] {
        let entry =
            json!({ "type": "http", "url": "http://127.0.0.1:1/mcp", "headers": { header: "a" } });
        let laptop = Laptop::of(SHOP, &json!({ "docs": entry }));
        assert_eq!(
            laptop.rows("home/shop", "--yes")[0]["state"],
            state,
            "{header}"
        );
        assert!(!laptop.read(SHOP).contains("--header"));
    }
}

#[test]
fn an_entry_with_the_proxy_of_an_earlier_release_comes_back_byte_for_byte() {
    let entry = json!({ "type": "http", "url": "https://mcp.example.com/mcp", "headers": { "Accept": "*/*", "X-Api-Key": "a" } });
    let laptop = Laptop::of(SHOP, &json!({ "docs": entry }));
    let original = laptop.read(SHOP);
    laptop.protect("--yes").unwrap();
    laptop.write(
        SHOP,
        &laptop
            .read(SHOP)
            .replace(r#""--transport""#, r#""--proxy", "env", "--transport""#),
    );
    laptop.protect("--undo --yes").unwrap();
    assert_eq!(laptop.read(SHOP), original);
}

#[test]
fn connect_with_any_url_is_not_taken_for_a_gateway() {
    let entry =
        json!({ "command": "tollgate", "args": ["connect", "https://mcp.example.com/mcp"] });
    let laptop = Laptop::of(SHOP, &json!({ "far": entry }));
    assert_says(&laptop.protect("--yes").unwrap(), "--include far");
    assert_eq!(
        laptop.rows("home/shop", "--yes --include far")[0]["state"],
        "new"
    );
    laptop.protect("--undo --yes").unwrap();
    assert_eq!(laptop.json(SHOP)["mcpServers"]["far"], entry);
}
