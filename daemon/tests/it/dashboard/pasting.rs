//! Servers that are pasted as clients write them, and their secrets.

use daemon_tests_support::{Gate, ask, dashboard::Tab, new_token, told, upstream};
use serde_json::json;

#[test]
fn a_command_line_in_any_field_says_what_to_allow() {
    let gate = Gate::start("cluster: { commands_from_cluster: false }\n");
    let tab = Tab::open(&gate);
    for field in ["url", "command", "document"] {
        let refused = tab.post(
            "servers/save",
            &[
                ("name", "m"),
                ("kind", field),
                (field, "npx -y some-server"),
            ],
        );
        assert_eq!(refused.status, 422);
        assert!(
            daemon_tests_support::dashboard::between(&refused.text(), r#"class="problem""#, "</p>")
                .contains("commands_from_cluster")
        );
    }
}

#[test]
fn a_pasted_secret_reaches_its_server_alone_through_restarts_and_new_keys() {
    let server = upstream();
    let secret = new_token().sha256.split_off(20);
    let gate = Gate::start("");
    let block = json!({ "mcpServers": { "My CRM": { "type": "http", "url": server.url(), "headers": { "X-Api-Key": secret } } } });
    let tab = Tab::open(&gate);
    let saved = tab.submit(
        "servers/save",
        &[("kind", "url"), ("url", &block.to_string())],
    );
    let stored = told(&ask(&gate, &["server", "show", "My-CRM"]));
    assert!(stored.contains("sealed") && ![saved, stored, gate.log()].concat().contains(&secret));

    let arrives = |gate: &Gate| {
        server.recorder().clear();
        daemon_tests_support::eventually("it is active", || {
            ask(gate, &["server", "test", "My-CRM"]).status.success()
        });
        assert_eq!(
            server.recorder().requests()[0].header("x-api-key"),
            Some(&*secret)
        );
    };
    let form = tab.page("servers/change?name=My-CRM");
    let document = daemon_tests_support::dashboard::between(&form, "<textarea", "</textarea>")
        .split_once('>')
        .unwrap()
        .1
        .replace("&quot;", "\"")
        .replace("&gt;", ">");
    let version =
        daemon_tests_support::dashboard::between(&form, r#"name="version" value=""#, "\"");
    tab.submit(
        "servers/save",
        &[
            ("name", "My-CRM"),
            ("kind", "document"),
            ("document", &document),
            ("version", version),
        ],
    );
    arrives(&gate);

    std::fs::write(gate.path("vault.key"), new_token().text).unwrap();
    gate.rewrite("auth: { vault_key: { file: vault.key } }\n");
    let gate = gate.restart(rustix::process::Signal::KILL);
    arrives(&gate);
    assert!(told(&ask(&gate, &["vault", "reseal", "--json"])).contains(r#""resealed":1"#));
    std::fs::remove_file(gate.state().join("secrets.key")).unwrap();
    arrives(&gate.restart(rustix::process::Signal::INT));
}

#[test]
fn a_block_with_a_wrong_entry_comes_back_without_its_saved_servers_and_its_secrets() {
    let secret = new_token().sha256.split_off(20);
    let gate = Gate::start("");
    let url = "http://127.0.0.1:9/mcp";
    let wrong = json!({ "url": url, "disabledTools": ["drop"], "headers": { "X-Api-Key": { "sealed": secret } } });
    let block = json!({ "mcpServers": { "good": { "url": url }, "wrong": wrong } }).to_string();
    let page = Tab::open(&gate)
        .post(
            "servers/save",
            &[("kind", "document"), ("document", &block)],
        )
        .text();
    let left = daemon_tests_support::dashboard::between(&page, "<textarea", "</textarea>");
    assert!(
        left.contains("disabledTools") && !left.contains("good") && !page.contains(&secret),
        "{page}"
    );
    assert!(page.contains("<code>good</code> is saved"));
}

#[test]
fn a_first_command_is_added_in_one_attempt_and_a_block_as_an_import_would() {
    let gate = Gate::start("cluster: { commands_from_cluster: true }\n");
    let tab = Tab::open(&gate);
    let line = "sh -c 'exec cat' @example/server-notes@1.2";
    let fields = [("kind", "url"), ("url", line), ("same_user", "true")];
    tab.submit("servers/save", &fields);
    assert!(ask(&gate, &["server", "show", "notes"]).status.success());

    let entry = json!({ "command": "cat", "args": ["${KEY_OF_NOBODY:-7}"], "timeout": 7_200_000 });
    let block = json!({ "mcpServers": { "memory": entry } }).to_string();
    // The form comes with this box ticked where the gateway cannot change users.
    let is_ticked = !rustix::process::geteuid().is_root();
    let mut fields = vec![("kind", "document"), ("document", &block)];
    fields.extend(is_ticked.then_some(("same_user", "true")));
    tab.submit("servers/save", &fields);
    let stored = told(&ask(&gate, &["server", "show", "memory"])).replace(['"', ' '], "");
    for key in ["state:client", "timeout:7200s"] {
        assert!(stored.contains(key), "{key}: {stored}");
    }
    assert_eq!(stored.contains("same_user"), is_ticked, "{stored}");
    assert!(!stored.contains("roots"), "{stored}");
}
