//! One account for all callers: `oauth: client` and `oauth: shared`.

use super::{Site, caller, config, vault, whoami};
use daemon_tests_support::{
    hosted::{Habit, Hosted},
    setups::credentials::{Browser, VAULT_KEY, operate},
    *,
};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{fs, thread, time::Duration};

fn shared(site: &Site) -> Value {
    json!({ "url": site.url(), "oauth": "shared" })
}

fn link(gate: &Gate) -> String {
    operate(gate, "server connect s", "").unwrap()
}

fn state(gate: &Gate) -> Value {
    let listed = operate(gate, "server connections s --json", "").unwrap();
    serde_json::from_str::<Value>(&listed).unwrap()["connections"][0].clone()
}

#[track_caller]
fn assert_has_no_token(client: &Client) {
    let reply = client.call("whoami", json!({}));
    assert_eq!(
        (reply.status, reply.header("www-authenticate")),
        (502, None),
        "{}",
        reply.text()
    );
    assert!(
        reply.text().contains("wants an OAuth sign-in"),
        "{}",
        reply.text()
    );
}

#[test]
fn client_credentials_are_fetched_once_replaced_after_a_401_and_widened_after_a_403() {
    let (site, token) = (Site::accounts(), new_token());
    let server = |secret| json!({ "url": site.url(), "oauth": "client", "client_id": "robot", "client_secret": secret });
    let gate = Gate::start(&config(&server("the secret"), &[&token], &json!(null)));
    let mut client = gate.client("s", &token);
    assert_eq!(whoami(&client)["account"], "robot");
    client.initialize("2025-11-25");
    let in_session = |tool| caller(&client.legacy_call(tool, json!({})).message());
    let session = in_session("whoami")["session"].take();
    assert_eq!(site.count("client_credentials"), 1);
    site.get("/expire");
    assert_eq!(in_session("whoami")["session"], session);
    assert_eq!(in_session("write")["account"], "robot");
    let asked = site.seen("grants");
    let scopes: Vec<_> = asked.iter().map(|form| &form["scope"]).collect();
    assert_eq!(scopes, ["read", "read", "read write"]);
    assert!(asked.iter().all(|form| form["resource"] == site.url()));
    assert_eq!(
        site.seen("executed"),
        ["whoami", "whoami", "whoami", "write"]
    );
    assert_eq!(client.legacy_call("admin", json!({})).status, 502);
    assert_eq!(in_session("whoami")["account"], "robot");
    site.get("/expire");
    assert_eq!(in_session("write")["account"], "robot");
    assert!(operate(&gate, "tools s", "").unwrap().contains("whoami"));

    gate.rewrite(&config(&server("another"), &[&token], &json!(null)));
    let client = gate.client("s", &token);
    eventually("the wrong secret counts", || {
        client.call("whoami", json!({})).status == 502
    });
    assert_has_no_token(&client);
    let why = operate(&gate, "check --live", "").unwrap_err();
    assert!(
        why.contains("check its `client_id` and `client_secret`"),
        "{why}"
    );
    site.assert_no_token_in(&gate.log());
}

#[test]
fn the_dashboard_connects_and_disconnects_the_account_for_all() {
    let (site, token) = (Site::accounts(), new_token());
    let gate = Gate::start(&config(&shared(&site), &[&token], &vault()));
    let (tab, name) = (
        daemon_tests_support::dashboard::Tab::open(&gate),
        ("name", "s"),
    );
    assert!(
        tab.page("servers/show?name=s")
            .contains("No account is connected")
    );
    let page = tab.post("servers/connect", &[name]).text();
    let link = daemon_tests_support::dashboard::between(&page, "href=\"http", "\"");
    Browser::of("team").connect(&format!("http{}", link.replace("&amp;", "&")));
    assert_eq!(whoami(&gate.client("s", &token))["account"], "team");
    let page = tab.page("servers/show?name=s");
    assert!(page.contains("all callers"), "{page}");
    site.assert_no_token_in(&page);
    tab.post("servers/disconnect", &[name, ("holder", "shared")]);
    eventually("it has no token", || {
        gate.client("s", &token).call("whoami", json!({})).status == 502
    });
}

#[test]
fn a_shared_connection_outlasts_a_renewal_a_restart_and_a_new_key_and_then_ends() {
    let (site, token) = (Site::accounts(), new_token());
    let with = |auth: Value| config(&shared(&site), &[&token], &auth);
    let gate = Gate::start(&with(vault()));
    assert_has_no_token(&gate.client("s", &token));
    eventually("the log says what to do", || {
        gate.log().contains("tollgate server connect s")
    });
    assert!(
        operate(&gate, "tools s", "")
            .unwrap_err()
            .contains("tollgate server connect s")
    );
    let link = link(&gate);
    assert_eq!(state(&gate)["state"], "waiting");
    Browser::of("team").connect(&link);
    assert_eq!(whoami(&gate.client("s", &token))["account"], "team");
    assert!(operate(&gate, "tools s", "").unwrap().contains("whoami"));
    assert!(
        operate(&gate, "check --live", "")
            .unwrap()
            .contains("whoami")
    );
    let registered = &site.seen("registered")[0];
    assert_eq!(
        registered["grant_types"],
        json!(["authorization_code", "refresh_token"])
    );
    assert_eq!(registered["application_type"], "native");

    let (mut gate, next) = (gate, "the next key, which is long enough too");
    for keys in [json!([VAULT_KEY]), json!([next, VAULT_KEY]), json!([next])] {
        gate.rewrite(&with(json!({ "vault_key": keys })));
        gate = gate.restart(Signal::TERM);
        site.get("/expire");
        let client = gate.client("s", &token);
        assert_eq!(client.modern("tools/list", json!({})).status, 200);
        assert_eq!(whoami(&client)["account"], "team");
    }
    assert_eq!(
        (site.count("refresh_token"), site.seen("reused").len()),
        (3, 0)
    );
    for entry in fs::read_dir(gate.state()).unwrap() {
        let bytes = fs::read(entry.unwrap().path()).unwrap_or_default();
        site.assert_no_token_in(&String::from_utf8_lossy(&bytes));
    }
    site.assert_no_token_in(&(gate.log() + &state(&gate).to_string()));
    assert!(
        !json!(site.seen("headers"))
            .to_string()
            .contains(&token.text)
    );

    operate(&gate, "server disconnect s", "").unwrap();
    assert_eq!(site.seen("revoked").last(), site.seen("issued").last());
    assert_has_no_token(&gate.client("s", &token));
    assert!(
        operate(&gate, "server disconnect s", "")
            .unwrap_err()
            .contains("no connection")
    );
}

#[test]
fn a_server_is_listed_as_soon_as_it_is_connected() {
    let (site, token) = (Site::accounts(), new_token());
    let gate = Gate::start(&config(&shared(&site), &[&token], &vault()));
    let mut browser = Browser::of("team");
    let (callback, _) = browser.go_until(&link(&gate), "/oauth/callback");
    operate(&gate, "tools s", "").unwrap_err();
    browser.connect(&callback);
    assert!(operate(&gate, "tools s", "").unwrap().contains("whoami"));
}

#[test]
fn connecting_again_asks_for_the_union_of_scopes_and_mends_a_connection_that_has_ended() {
    let (site, token) = (Site::accounts(), new_token());
    let gate = Gate::start(&config(&shared(&site), &[&token], &vault()));
    let client = gate.client("s", &token);
    Browser::of("team").connect(&link(&gate));
    let refused = client.call("write", json!({}));
    assert_eq!(
        (refused.status, refused.header("www-authenticate")),
        (502, None)
    );
    assert_eq!(state(&gate)["state"], "needs_scopes");
    assert_eq!(whoami(&client)["account"], "team");
    let wider = link(&gate);
    assert!(wider.contains("scope=read+write"), "{wider}");
    Browser::of("team").connect(&wider);
    assert_eq!(
        caller(&client.call("write", json!({})).message())["account"],
        "team"
    );

    site.get("/end");
    assert_has_no_token(&client);
    let ended = state(&gate);
    assert_eq!(ended["state"], "ended");
    assert!(
        ended["reason"].as_str().unwrap().contains("invalid_grant"),
        "{ended}"
    );
    site.assert_no_token_in(&(gate.log() + &ended.to_string()));
    Browser::of("team").connect(&link(&gate));
    let first = client.call("write", json!({})).text();
    assert!(first.contains("[SESSION RESTARTED]"), "{first}");
    assert_eq!(
        caller(&client.call("write", json!({})).message())["account"],
        "team"
    );
    let registered = site.seen("registered");
    assert_eq!(
        Vec::from_iter(registered.iter().map(|client| &client["scope"])),
        ["read", "read write"]
    );
}

#[test]
fn a_token_that_cannot_be_renewed_early_goes_on_and_its_renewal_pauses() {
    let (site, token) = (
        Site::start("accounts.mjs", &json!({ "seconds": 12 })),
        new_token(),
    );
    let gate = Gate::start(&config(&shared(&site), &[&token], &vault()));
    Browser::of("team").connect(&link(&gate));
    site.get("/down");
    pause(Duration::from_secs(6));
    let (client, began) = (gate.client("s", &token), clock::instant());
    for _ in 0..6 {
        assert_eq!(whoami(&client)["account"], "team");
    }
    let most = 1 + clock::since(began).as_secs() as usize / 2;
    assert!((1..=most).contains(&site.count("refresh_token")));
}

#[test]
fn a_connection_does_not_follow_its_server_to_another_url() {
    let (site, token) = (Site::accounts(), new_token());
    let gate = Gate::start(&config(&shared(&site), &[&token], &vault()));
    Browser::of("team").connect(&link(&gate));
    let moved = json!({ "url": format!("{}/open", site.origin), "oauth": "shared" });
    gate.rewrite(&config(&moved, &[&token], &vault()));
    eventually("it has moved", || state(&gate)["state"] == "ended");
    assert_has_no_token(&gate.client("s", &token));
    site.assert_no_token_in(&json!(site.seen("headers")).to_string());
    assert_eq!(
        operate(&gate, "server disconnect s --all", "").unwrap(),
        "disconnected: 1"
    );
    assert_eq!(state(&gate), Value::Null);
}

#[test]
fn a_code_is_not_sent_for_a_second_callback_or_with_a_foreign_state_or_iss() {
    let (site, token) = (Site::accounts(), new_token());
    let gate = Gate::start(&config(&shared(&site), &[&token], &vault()));
    let mut browser = Browser::of("team");
    let callback = || {
        Browser::of("team")
            .go_until(&link(&gate), "/oauth/callback")
            .0
    };
    let replaced = callback();
    let changes: [fn(String) -> String; 5] = [
        |url| url.replace("state=", "state=A"),
        |url| url.replace("state=", "other="),
        |url| url.replace("iss=http", "iss=https"),
        |url| url.replace("iss=", "other="),
        |url| url + "&iss=x",
    ];
    for url in changes
        .into_iter()
        .map(|change| change(callback()))
        .chain([replaced])
    {
        let page = browser.go(&url);
        assert!(
            page.status >= 400 && page.text().contains("Not connected"),
            "{url}"
        );
        assert_eq!(site.count("authorization_code"), 0, "{url}");
    }
    let good = callback();
    browser.connect(&good);
    assert_eq!(browser.go(&good).status, 400);
    assert_eq!(site.count("authorization_code"), 1);
}

#[test]
fn metadata_that_cannot_be_trusted_gives_no_link() {
    let silent = Hosted::start(&[Habit::HasNoMetadata]);
    for (metadata, server, why) in [
        (
            json!({ "code_challenge_methods_supported": ["plain"] }),
            json!({}),
            "does not list S256",
        ),
        (
            json!({ "issuer": "https://other.example" }),
            json!({}),
            "another issuer",
        ),
        (
            json!({ "authorization_endpoint": "javascript:alert(1)" }),
            json!({}),
            "not an https URL",
        ),
        (
            json!({ "registration_endpoint": null }),
            json!({}),
            "give it as `client_id`",
        ),
        (
            json!({}),
            json!({ "issuer": silent.origin }),
            "not its `issuer`",
        ),
    ] {
        let site = Site::start("accounts.mjs", &json!({ "metadata": metadata }));
        let mut server = server;
        (server["url"], server["oauth"]) = (json!(site.url()), json!("shared"));
        let gate = Gate::start(&config(&server, &[], &vault()));
        let said = operate(&gate, "server connect s", "").unwrap_err();
        assert!(said.contains(why), "{said}");
        assert!(site.seen("registered").is_empty());
    }
}

#[test]
fn twenty_calls_on_three_nodes_at_expiry_cause_one_renewal() {
    const SECONDS: u64 = 4;
    let site = Site::start("accounts.mjs", &json!({ "seconds": SECONDS }));
    let mut world = daemon_tests_support::setups::shipped_cluster::World::new();
    for node in ["a", "b", "c"] {
        let path = world.path(&format!("config/cluster/{node}.yaml"));
        let text = fs::read_to_string(&path).unwrap();
        fs::write(path, format!("{text}\nauth: {}\n", vault())).unwrap();
    }
    world.form();
    let on_a = |line: &str| {
        world.done(
            &line
                .split(' ')
                .chain(["-c", "config/cluster/a.yaml"])
                .collect::<Vec<_>>(),
        )
    };
    let server = json!({ "url": site.url(), "oauth": "shared", "state": "none" });
    fs::write(world.path("s.json"), server.to_string()).unwrap();
    fs::write(world.path("all.yaml"), "version: '1'\ndefault: allow\n").unwrap();
    on_a("server put s s.json");
    on_a("policy put all all.yaml");
    let token = on_a("grant create --id robot --server s=all");
    let clients = [7411, 7412, 7413].map(|port| Client {
        address: world.address(port),
        path: "/mcp/s".into(),
        token: token.trim().into(),
        session: None,
    });
    for client in &clients {
        eventually("the node has the grant", || {
            client.call("whoami", json!({})).status == 502
        });
    }
    // The browser comes back to another node than the one that has made the link.
    let link = on_a(&format!(
        "server connect s --url http://{}",
        clients[2].address
    ));
    Browser::of("team").connect(link.trim());
    pause(Duration::from_secs(SECONDS));
    let began = clock::instant();
    thread::scope(|scope| {
        for client in clients.iter().cycle().take(20) {
            scope.spawn(move || assert_eq!(whoami(client)["account"], "team"));
        }
    });
    // On a slow machine the new token becomes due too.
    let due = 1 + (clock::since(began).as_secs() / (SECONDS / 2)) as usize;
    assert!(
        (1..=due).contains(&site.count("refresh_token")),
        "{}",
        site.count("refresh_token")
    );
    assert!(site.seen("reused").is_empty());
}

#[test]
fn a_new_accounts_token_never_travels_in_a_session_of_the_old_account() {
    let (site, token) = (Site::accounts(), new_token());
    let gate = Gate::start(&config(&shared(&site), &[&token], &vault()));
    Browser::of("old").connect(&link(&gate));
    let bridged = gate.client("s", &token);
    let mut own = bridged.clone();
    own.initialize("2025-11-25");
    let calls = || {
        [
            bridged.call("whoami", json!({})).message(),
            own.legacy_call("whoami", json!({})).message(),
        ]
    };
    let sessions = calls().map(|reply| caller(&reply)["session"].take());
    Browser::of("new").connect(&link(&gate));
    let before = site.seen("headers").len();
    assert!(calls()[1].to_string().contains("[SESSION RESTARTED]"));
    assert_eq!(
        calls().map(|reply| caller(&reply)["account"].take()),
        ["new", "new"]
    );
    assert!(
        site.seen("headers")[before..]
            .iter()
            .all(|headers| !sessions.contains(&headers["mcp-session-id"]))
    );
}
