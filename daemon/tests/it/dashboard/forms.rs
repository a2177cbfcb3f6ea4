//! Every form works without the script.

use daemon_tests_support::{
    dashboard::{Tab, between},
    scripted::{http, raw_server},
    *,
};
use serde_json::json;

/// The token that a page hands over.
fn token_in(page: &str) -> Token {
    let text = between(page, r#"<pre id="token">"#, "<").to_owned();
    Token {
        text,
        sha256: String::new(),
    }
}

/// A refused form: its message stands at this field, and everything that was typed is still there.
fn assert_refused(tab: &Tab, path: &str, fields: &[(&str, &str)], field: &str, message: &str) {
    let reply = tab.post(path, fields);
    let page = reply.text();
    assert_eq!(reply.status, 422, "{page}");
    let note = between(
        &page,
        &format!(r#"class="problem" id="field-{field}-note""#),
        "</p>",
    );
    assert!(note.contains(message), "{note}");
    for (name, value) in fields {
        assert!(
            page.contains(&format!("value=\"{value}\"")),
            "{name} is lost: {page}"
        );
    }
}

fn open_policy() -> String {
    format!(
        "policies:\n{}",
        inline("open", &json!({ "version": "1", "default": "allow" }))
    )
}

#[test]
fn a_server_and_a_grant_are_made_changed_stopped_and_removed() {
    let (server, gate) = (upstream(), Gate::start(&open_policy()));
    let tab = Tab::open(&gate);
    let secret = gate.path("secret");
    std::fs::write(&secret, "s3cr3t\n").unwrap();
    let url = server.url();
    let form = [
        ("name", "crm"),
        ("url", &url),
        ("secret", "file"),
        ("source", secret.to_str().unwrap()),
        ("prefix", "Bearer"),
    ];
    assert!(
        tab.submit("servers/save", &[&form[..], &[("test", "true")]].concat())
            .contains("It answered in")
    );
    assert!(tab.page("servers").contains("No servers yet"));
    assert!(tab.submit("servers/save", &form).contains("is saved"));
    eventually("its tools", || {
        tab.page("servers/show?name=crm&q=ech").contains(">echo<")
    });
    let change = tab.page("servers/change?name=crm");
    assert!(
        change.contains("Authorization")
            && change.contains("Bearer ")
            && !change.contains("s3cr3t"),
        "{change}"
    );

    let made = tab.submit(
        "grants/save",
        &[
            ("name", "bot"),
            ("expires", "90d"),
            ("server", "crm"),
            ("policy", "open"),
        ],
    );
    let token = token_in(&made);
    assert!(made.contains(&format!("http://{}/mcp/crm", gate.address)));
    assert!(!tab.page("grants/show?name=bot").contains(&token.text));
    let call = |token: &Token| gate.client("crm", token).call("echo", json!({}));
    assert_eq!((call(&token).status, call(&token).denial()), (200, None));

    let stopped = tab.submit(
        "stop",
        &[
            ("what", "grant"),
            ("target", "bot"),
            ("reason", "runs wild"),
            ("time", "1h"),
        ],
    );
    assert!(stopped.contains("Stopped on 1 node"), "{stopped}");
    assert!(tab.page("cluster").contains("runs wild"));
    assert_eq!(call(&token).denial().as_deref(), Some("stopped"));
    tab.submit("stops/resume", &[("scope", "grant"), ("target", "bot")]);
    assert_eq!(call(&token).denial(), None);

    let newer = token_in(&tab.submit("grants/rotate", &[("name", "bot")]));
    assert_eq!((call(&token).status, call(&newer).status), (401, 200));
    let change = [
        ("name", "bot"),
        ("origin", "cluster"),
        ("label", "The bot"),
        ("opened", r#"{"servers":{"crm":"open"}}"#),
        ("server", "crm"),
        ("policy", ""),
    ];
    assert!(tab.submit("grants/save", &change).contains("The bot"));
    assert_eq!(call(&newer).denial().as_deref(), Some("no_policy"));

    assert!(
        tab.submit("servers/delete", &[("name", "crm")])
            .contains("bot")
    );
    tab.submit("grants/revoke", &[("name", "bot")]);
    assert_eq!(call(&newer).status, 401);
    assert!(
        tab.submit("grants/delete", &[("name", "bot")])
            .contains("No grants yet")
    );
    assert!(
        tab.submit("servers/delete", &[("name", "crm")])
            .contains("No servers yet")
    );
}

#[test]
fn a_wrong_entry_gets_a_message_beside_its_field_and_nothing_typed_is_lost() {
    let gate = Gate::start(&format!(
        "servers: {{ s: {{ url: 'http://127.0.0.1:1/' }} }}\n{}",
        open_policy()
    ));
    let tab = Tab::open(&gate);
    let (name, url) = (("name", "crm"), ("url", "http://127.0.0.1:1/mcp"));
    for (fields, field, message) in [
        (&[("name", "my crm"), url][..], "name", "without spaces"),
        (&[("name", "s"), url], "name", "files"),
        (&[name, ("url", "crm.example.com")], "url", "whole URL"),
        (
            &[name, url, ("secret", "env"), ("source", "sk-12.34")],
            "source",
            "not the secret itself",
        ),
        (
            &[name, url, ("secret", "env"), ("source", "TOLLGATE_UNSET")],
            "source",
            "TOLLGATE_UNSET",
        ),
        (&[name, url, ("test", "true")], "url", "refused"),
    ] {
        assert_refused(&tab, "servers/save", fields, field, message);
    }
    let (name, label) = (("name", "bot"), ("label", "Typed with care"));
    for (fields, field, message) in [
        (&[name, label, ("expires", "soon")][..], "expires", "90d"),
        (&[name, label, ("expires", "2001-01-01")], "expires", "past"),
        (
            &[name, label, ("server", "s"), ("policy", "opne")],
            "policy-0",
            "open",
        ),
        (
            &[name, label, ("server", "s"), ("server", "s")],
            "server-1",
            "another row",
        ),
        (
            &[name, ("server", "gone"), ("policy", "open")],
            "server-0",
            "gone",
        ),
    ] {
        assert_refused(&tab, "grants/save", fields, field, message);
    }
    assert_refused(
        &tab,
        "stop",
        &[("what", "server"), ("target", "s")],
        "reason",
        "reason",
    );
    assert_refused(
        &tab,
        "stop",
        &[("what", "all"), ("reason", "why"), ("time", "long")],
        "time",
        "",
    );
    let too_long = [("what", "all"), ("reason", "why"), ("time", "400d")];
    assert_refused(&tab, "stop", &too_long, "time", "366 days");
    for (query, field) in [
        ("since=whenever", "since"),
        ("request=xyz", "request"),
        ("since=1h&until=since", "until"),
    ] {
        let note = format!(r#"class="problem" id="field-{field}-note""#);
        assert!(
            tab.page(&format!("activity?{query}")).contains(&note),
            "{query}"
        );
    }
}

#[test]
fn the_words_in_a_name_do_not_choose_the_field_of_a_message() {
    let gate = Gate::start(&open_policy());
    let tab = Tab::open(&gate);
    let grant = [("name", "bot"), ("server", "who"), ("policy", "open")];
    assert_refused(&tab, "grants/save", &grant, "server-0", "no server");
}

#[test]
fn the_advice_for_a_server_follows_its_status_and_not_its_words() {
    let gate = Gate::start(&open_policy());
    let tab = Tab::open(&gate);
    for (status, said, advice) in [
        (421, "no", "does not serve this host name"),
        (400, "no", "and its <code>transport</code></span>"),
        (500, "check its (421 )", "endpoint for MCP"),
    ] {
        let server = raw_server(move |request| {
            let error = json!({ "code": -32000, "message": said });
            let response = json!({ "jsonrpc": "2.0", "id": request["id"], "error": error });
            http(status, "application/json", &response.to_string())
        });
        let url = format!("http://{server}/mcp");
        let form = [("name", "crm"), ("url", &url), ("test", "true")];
        assert_refused(&tab, "servers/save", &form, "url", advice);
    }
}

#[test]
fn what_a_file_defines_is_not_changed_and_its_text_is_shown_instead() {
    let (server, token) = (upstream(), new_token());
    let policy = inline("p", &json!({ "version": "1", "default": "allow" }));
    let gate = Gate::before(&server, &policy, &[("g", &token, "p")], "");
    let tab = Tab::open(&gate);
    assert!(!tab.page("grants/show?name=g").contains("Revoke"));
    assert!(
        tab.page("grants/change?name=g")
            .contains("defined in a file")
    );
    let text = tab.submit(
        "grants/save",
        &[
            ("name", "g"),
            ("origin", "file"),
            ("label", "Renamed"),
            ("server", "s"),
        ],
    );
    assert!(between(&text, r#"<pre id="text">"#, "<").contains("label: Renamed"));
    assert!(
        tab.submit("grants/rotate", &[("name", "g")])
            .contains("token_sha256: sha256:")
    );
    let text = tab.submit(
        "servers/save",
        &[
            ("name", "s"),
            ("version", "file"),
            ("url", "http://127.0.0.1:2/"),
        ],
    );
    assert!(between(&text, r#"<pre id="text">"#, "<").contains("127.0.0.1:2"));
    assert_eq!(
        gate.client("s", &token).call("echo", json!({})).denial(),
        None
    );
}

#[test]
fn long_lists_are_paged_and_searched() {
    let tokens: Vec<_> = (0..120)
        .map(|n| (format!("g{n:03}"), new_token()))
        .collect();
    let grants: Vec<_> = tokens
        .iter()
        .map(|(id, token)| (id.as_str(), token, "p"))
        .collect();
    let policy = inline("p", &json!({ "version": "1", "default": "allow" }));
    let gate = Gate::before(&upstream(), &policy, &grants, "");
    let tab = Tab::open(&gate);
    let rows = |query: &str| {
        tab.page(&format!("grants?{query}"))
            .matches(r#"class="name""#)
            .count()
    };
    assert_eq!(
        [
            rows(""),
            rows("page=3"),
            rows("page=99"),
            rows("q=G11"),
            rows("q=nobody")
        ],
        [50, 20, 20, 10, 0]
    );
    assert!(tab.page("grants?q=g0&page=2").contains("51–100 of 100"));
    assert_eq!(tab.get("grants?page=minus", &[]).status, 400);
    assert_eq!(tab.get("grants/show?name=nobody", &[]).status, 404);
}

#[test]
fn a_grants_form_undoes_no_change_that_somebody_else_has_made_meanwhile() {
    let servers =
        "servers: { a: { url: 'http://127.0.0.1:1/' }, b: { url: 'http://127.0.0.1:1/' } }";
    let gate = Gate::start(&format!("{servers}\n{}", open_policy()));
    let tab = Tab::open(&gate);
    let (name, a, b) = (
        ("name", "bot"),
        [("server", "a"), ("policy", "open")],
        [("server", "b"), ("policy", "open")],
    );
    tab.submit("grants/save", &[&[name][..], &a, &b].concat());
    let page = tab.page("grants/change?name=bot");
    let opened = between(&page, r#"name="opened" value=""#, "\"").replace("&quot;", "\"");
    let form = [name, ("origin", "cluster"), ("opened", &opened)];
    tab.submit(
        "grants/save",
        &[&form[..], &a, &[("expires", "30d")]].concat(),
    );
    let page = tab.submit(
        "grants/save",
        &[&form[..], &a, &b, &[("label", "Renamed")]].concat(),
    );
    assert!(
        page.contains("Renamed")
            && page.contains("servers/show?name=a")
            && page.contains("in 29 days"),
        "{page}"
    );
    assert!(!page.contains("servers/show?name=b"));
}

#[test]
fn the_text_for_a_server_of_a_file_has_no_key_that_the_form_has_not_seen_whole() {
    let gate = Gate::start(
        "servers: { web: { url: 'http://127.0.0.1:1/mcp?team=a' }, local: { command: cat, args: ['-u'], same_user: true } }\n",
    );
    let tab = Tab::open(&gate);
    let secret = [
        ("version", "file"),
        ("secret", "env"),
        ("source", "KEY"),
        ("variable", "TOKEN"),
    ];
    for (name, kind) in [("web", "url"), ("local", "command")] {
        let page = tab.page(&format!("servers/change?name={name}"));
        let shown = between(&page, &format!(r#"name="{kind}" value=""#), "\"");
        let page = tab.submit(
            "servers/save",
            &[
                &secret[..],
                &[("name", name), ("kind", kind), (kind, shown)],
            ]
            .concat(),
        );
        let text = between(&page, r#"<pre id="text">"#, "<");
        assert!(
            text.contains("env: KEY") && !text.contains(kind) && !text.contains("args"),
            "{text}"
        );
    }
}

#[test]
fn a_stop_that_covers_no_tool_says_so_and_a_wrong_time_is_marked() {
    let server = upstream();
    let gate = Gate::start(&format!(
        "servers: {{ s: {{ url: '{}' }} }}\n",
        server.url()
    ));
    let tab = Tab::open(&gate);
    eventually("its tools", || {
        tab.page("servers/show?name=s").contains(">echo<")
    });
    let stop = [
        ("what", "tool"),
        ("target", "s/zzz_*"),
        ("reason", "a drill"),
    ];
    assert_refused(
        &tab,
        "stop",
        &[&stop[..], &[("time", "400d")]].concat(),
        "time",
        "366 days",
    );
    let page = tab.submit("stop", &stop);
    let said = between(&page, r#"id="said""#, r#"id="gone""#);
    assert!(said.contains("zzz_*") && !said.contains("brief"), "{said}");
}

#[test]
fn a_dead_node_that_was_removed_can_be_forgotten_on_the_same_page() {
    let token = new_token();
    let policy = inline("p", &json!({ "version": "1", "default": "allow" }));
    let sections = sections(&policy, &[("g", &token, "p")]);
    let files = format!("servers: {{ s: {{ url: 'http://127.0.0.1:1/mcp' }} }}\n{sections}");
    let port = free_port();
    let mut voter = nodes::Node::new("near", "voter", Some(port), &[], &files);
    voter.init();
    voter.start();
    let mut client = nodes::Node::new("far", "client", None, &[port], &files);
    client.join(&voter, "client");
    client.kill();
    let tab = Tab::open(voter.gate());
    eventually("it is missed", || tab.page("cluster").contains("not heard"));
    let page = tab.submit("cluster/remove", &[("node", "far"), ("return", "cluster")]);
    assert!(page.contains("The node is removed"), "{page}");
    let page = tab.page("cluster");
    assert!(
        page.contains("may still serve") && page.contains("Forget far"),
        "{page}"
    );
    tab.submit(
        "cluster/forget",
        &[("node", between(&page, r#"id="forget-"#, "\""))],
    );
    let page = tab.page("cluster");
    assert!(
        !page.contains("may still serve") && !page.contains("Forget far"),
        "{page}"
    );
}
