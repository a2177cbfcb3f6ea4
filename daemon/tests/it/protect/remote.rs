//! Entries with a URL, and which entries are understood well enough to be rewritten.

use daemon_tests_support::{
    legacy_server::{Server, ordinary},
    new_token,
    played::played,
    setups::{
        import::assert_says,
        protect::{Laptop, SHOP},
        rules::code,
    },
    told,
};
use serde_json::{Value, json};
use std::fs;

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

const CODEX: &str = "home/.codex/config.toml";
const GEMINI: &str = "home/.gemini/settings.json";
const FAR: &str = "https://mcp.example.com/mcp";

fn with_token(token: &str) -> Value {
    json!({ "type": "http", "url": FAR, "headers": { "Authorization": format!("Bearer {token}") } })
}

/// All that `tollgate` prints in the project, with one more variable.
fn run_with(laptop: &Laptop, variable: (&str, &str), line: &str) -> String {
    let mut command = laptop.program_in("home/shop", "tollgate");
    command.env(variable.0, variable.1).args(line.split(' '));
    told(&command.output().unwrap())
}

/// Neither command rewrites the entry, and both say why.
fn assert_stays(file: &str, text: &str, why: &str) {
    let laptop = Laptop::with(file, text);
    assert_says(&laptop.protect("--yes").unwrap(), why);
    let import = format!("import {} --write", laptop.path(file));
    assert_says(&laptop.run_in("home", &import).unwrap_err(), why);
    assert_eq!(laptop.read(file), text);
}

#[test]
fn an_entry_with_a_key_that_is_not_known_stays() {
    for transport in ["url = 'http://127.0.0.1:1/mcp'", "command = 'cat'"] {
        for (line, why) in [
            ("http_headers_helper = 'print'", "`http_headers_helper`"),
            ("verify_tls = false", "its key `verify_tls`"),
        ] {
            assert_stays(
                CODEX,
                &format!("[mcp_servers.a]\n{transport}\n{line}\n"),
                why,
            );
        }
    }
}

#[test]
fn a_url_stays_if_its_client_merges_a_key_into_it_that_is_not_known() {
    let own = "[mcp_servers.a]\nurl = 'http://127.0.0.1:1/mcp'\n";
    for (line, is_rewritten) in [("required = true", true), ("verify_tls = false", false)] {
        let laptop = Laptop::with(CODEX, own);
        let shared = format!("[mcp_servers.a]\n{line}\n");
        laptop.write("home/shop/.codex/config.toml", &shared);
        laptop.protect("--yes").unwrap();
        assert_eq!(laptop.read(CODEX) != own, is_rewritten, "{line}");
    }
}

#[test]
fn comments_and_the_clients_own_settings_are_carried_over() {
    let own = json!({ "_comment": "Ours.", "alwaysLoad": true, "timeout": 9000, "unused": null,
        "id": "shop", "icon": "shop.png", "tags": ["sales"], "homepage": "https://example.com" });
    let mut entry = with_token("a");
    entry
        .as_object_mut()
        .unwrap()
        .extend(own.as_object().unwrap().clone());
    let laptop = Laptop::of(SHOP, &json!({ "docs": entry }));
    assert_eq!(laptop.rows("home/shop", "--yes")[0]["state"], "new");
    for (key, value) in own.as_object().unwrap() {
        assert_eq!(laptop.json(SHOP)["mcpServers"]["docs"][key], *value);
    }
}

#[test]
fn a_url_that_names_a_credential_which_claude_code_withholds_stays() {
    let in_url = json!({ "type": "http", "url": format!("{FAR}?key=${{AWS_SESSION_TOKEN}}") });
    for (entry, name) in [
        (with_token("${ANTHROPIC_API_KEY}"), "ANTHROPIC_API_KEY"),
        (with_token("${npm_token:-none}"), "npm_token"),
        (with_token("${KEY}${INPUT_NPM_TOKEN}"), "INPUT_NPM_TOKEN"),
        (in_url, "AWS_SESSION_TOKEN"),
    ] {
        let text = json!({ "mcpServers": { "docs": entry } }).to_string();
        assert_stays(SHOP, &text, &format!("keeps `{name}` from servers"));
    }
    for (file, token) in [(SHOP, "${GITHUB_TOKEN}"), (GEMINI, "${NPM_TOKEN}")] {
        let laptop = Laptop::of(file, &json!({ "docs": with_token(token) }));
        assert_eq!(laptop.rows("home/shop", "--yes")[0]["state"], "new");
    }
}

#[test]
fn a_placeholder_that_the_client_has_left_in_a_url_fetches_nothing() {
    let server = Server::start(ordinary);
    let entry = json!({ "url": format!("{}?token=${{KEY}}-secret", server.url()) });
    let file = "home/.cursor/mcp.json";
    let laptop = Laptop::of(file, &json!({ "docs": entry }));
    laptop.protect("--yes").unwrap();
    let entry = &laptop.json(file)["mcpServers"]["docs"];
    laptop.start_entry("home", entry).initialized();
    let hello = &server.requests(|request| request.message["method"] == "initialize")[0];
    assert_says(hello.path(), "KEY");
}

#[test]
fn an_earlier_rewrite_that_leaks_is_named_and_taken_back_with_or_without_its_copy() {
    for has_copy in [true, false] {
        let laptop = Laptop::of(SHOP, &json!({ "docs": with_token("${KEY}") }));
        laptop.protect("--yes").unwrap();
        laptop.write(SHOP, &laptop.read(SHOP).replace("KEY", "NPM_TOKEN"));
        if !has_copy {
            fs::remove_dir_all(laptop.path("home/.local/state/tollgate/protect")).unwrap();
        }
        let status = run_with(&laptop, ("KEY", "k"), "status");
        assert_says(
            &status,
            "only the hook applies its rules: Claude Code keeps `NPM_TOKEN`",
        );
        let row = &laptop.rows("home/shop", "--yes")[0];
        assert_eq!(row["state"], "not_protected");
        let entry = &laptop.json(SHOP)["mcpServers"]["docs"];
        assert_eq!(*entry, with_token("${NPM_TOKEN}"));
    }
}

#[test]
fn a_rewrite_keeps_its_rules_unless_its_credential_is_known_to_be_withheld() {
    for (name, state) in [
        ("ANTHROPIC_DOCS_TOKEN", "protected"),
        ("TWINE_DOCS", "protected"),
        ("TWINE_PASSWORD", "not_protected"),
    ] {
        let laptop = Laptop::of(SHOP, &json!({ "docs": with_token("${KEY}") }));
        laptop.protect("--yes").unwrap();
        laptop.write(SHOP, &laptop.read(SHOP).replace("KEY", name));
        assert_eq!(laptop.rows("home/shop", "--yes")[0]["state"], state);
    }
}

#[test]
fn an_earlier_rewrite_that_keeps_codex_from_starting_is_named_and_taken_back() {
    let url = "http://127.0.0.1:1/mcp";
    let laptop = Laptop::with(CODEX, &format!("[mcp_servers.a]\nurl = '{url}'\n"));
    laptop.protect("--yes").unwrap();
    laptop.write(
        CODEX,
        &(laptop.read(CODEX) + "http_headers_helper = 'print'\n"),
    );
    let status = run_with(&laptop, ("KEY", "k"), "status");
    assert_says(
        &status,
        "only the hook applies its rules: `http_headers_helper`",
    );
    laptop.protect("--yes").unwrap();
    let mended = format!("[mcp_servers.a]\nhttp_headers_helper = 'print'\nurl = \"{url}\"\n");
    assert_eq!(laptop.read(CODEX), mended);
}

#[test]
fn a_key_that_is_added_later_costs_no_entry_its_protection() {
    let entries = json!({ "docs": with_token("a"), "notes": { "command": "cat" } });
    let laptop = Laptop::of(SHOP, &entries);
    laptop.protect("--yes").unwrap();
    let edited = laptop
        .read(SHOP)
        .replace("\"args\"", "\"later\": 1, \"args\"");
    laptop.write(SHOP, &edited);
    let said = laptop.protect("--yes").unwrap();
    assert_eq!(said.matches("its key `later`").count(), 1, "{said}");
    assert_eq!(laptop.read(SHOP), edited);
}

#[test]
fn a_client_that_keeps_variables_from_commands_is_asked_for_those_of_the_connection() {
    let authority = ("NODE_EXTRA_CA_CERTS", "/company.pem");
    for (file, placeholder) in [
        (GEMINI, "${NAME:-}"),
        ("home/shop/.roo/mcp.json", "${env:NAME}"),
    ] {
        let laptop = Laptop::of(file, &json!({ "docs": with_token("a") }));
        let original = laptop.read(file);
        laptop.protect("--yes").unwrap();
        let protected = laptop.json(file);
        for name in ["NODE_EXTRA_CA_CERTS", "HTTPS_PROXY"] {
            let given = &protected["mcpServers"]["docs"]["env"][name];
            assert_eq!(*given, placeholder.replace("NAME", name));
        }

        let mut earlier = protected.clone();
        earlier["mcpServers"]["docs"]["env"] = json!({ "TOLLGATE_HEADER_1": "Bearer a" });
        laptop.write(file, &earlier.to_string());
        assert_eq!(laptop.rows("home/shop", "--yes")[0]["state"], "protected");
        let status = run_with(&laptop, authority, "status");
        assert_says(&status, "does not get `NODE_EXTRA_CA_CERTS`");
        run_with(&laptop, authority, "protect --yes");
        assert_eq!(laptop.json(file), protected);
        laptop.protect("--undo --yes").unwrap();
        assert_eq!(laptop.read(file), original);
    }
}

/// Each proxy is a server that answers in the place of the one behind it.
#[test]
fn a_protected_url_takes_the_proxy_that_its_client_would_take() {
    let server = Server::start(ordinary);
    // This address of the machine does not count as loopback.
    let url = format!("http://0.0.0.0:{}/mcp", server.address.port());
    let laptop = Laptop::of(SHOP, &json!({ "docs": { "type": "http", "url": url } }));
    laptop.protect("--yes --include docs").unwrap();
    let entry = laptop.json(SHOP)["mcpServers"]["docs"].to_string();
    for (client, taken, other) in [
        ("claude-code", Some("HTTPS_PROXY"), Some("HTTP_PROXY")),
        ("claude-code", Some("ALL_PROXY"), None),
        ("codex", Some("ALL_PROXY"), Some("HTTPS_PROXY")),
        ("codex", Some("HTTP_PROXY"), Some("http_proxy")),
        ("gemini", Some("https_proxy"), Some("http_proxy")),
        ("roo", None, Some("HTTPS_PROXY")),
    ] {
        let proxies = [Server::start(ordinary), Server::start(ordinary)];
        let mut entry: Value = entry.replace("claude-code", client).parse().unwrap();
        entry["env"] =
            json!({ "all_proxy": "socks5://127.0.0.1:1", "http_proxy": "${env:http_proxy}" });
        for (name, proxy) in [taken, other].into_iter().zip(&proxies) {
            if let Some(name) = name {
                entry["env"][name] = json!(proxy.address.to_string());
            }
        }
        laptop.start_entry("home/shop", &entry).initialized();
        let used = proxies.map(|proxy| !proxy.requests(|_| true).is_empty());
        assert_eq!(used, [taken.is_some(), false], "{entry}");
    }
}

#[test]
fn import_leaves_a_url_whose_proxy_the_gateway_would_not_take() {
    for (name, stays) in [
        ("HTTPS_PROXY", false),
        ("HTTP_PROXY", true),
        ("ALL_PROXY", true),
    ] {
        let laptop = Laptop::of(SHOP, &json!({ "docs": with_token("a") }));
        let original = laptop.read(SHOP);
        let said = run_with(
            &laptop,
            (name, "http://127.0.0.1:1"),
            "import .mcp.json --write",
        );
        assert_eq!(
            said.contains(&format!("proxy from `{name}`")),
            stays,
            "{said}"
        );
        assert_eq!(laptop.read(SHOP) == original, stays);
    }
}

#[test]
fn only_a_whole_token_of_a_gateway_shows_that_an_entry_leads_to_one() {
    let own = new_token().text;
    for (token, state) in [
        ("tg_live_0123456789abcdef", "new"),
        (&*own, "not_protected"),
    ] {
        let laptop = Laptop::of(SHOP, &json!({ "docs": with_token(token) }));
        let original = laptop.read(SHOP);
        assert_eq!(laptop.rows("home/shop", "--yes")[0]["state"], state);
        laptop.protect("--undo --yes").unwrap();
        assert_eq!(laptop.read(SHOP), original);
    }
}
