//! The gateway as the authorization server: one test for each threat of docs/src/own-tokens.md.

use daemon_tests_support::{
    dashboard::{between, encoded, request},
    issuer::{Fault, Issuer, changed},
    operator::done,
    setups::{
        own_tokens::{App, Browser, REDIRECT, Tokens, URL, auth, error, location, register, vouch},
        sign_in::{allowed, client, config, echo, field, json_of, start},
        stored::assert_has,
    },
    *,
};
use loadtest_server::Running;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::Duration;
use tempfile::TempDir;

struct Office {
    gate: Gate,
    issuer: Issuer,
    app: App,
    server: Running,
    auth: Value,
    _keys: TempDir,
}

fn grants() -> Value {
    json!([{ "id": "staff", "who": { "groups": "staff" }, "servers": { "s": "few", "t": "open" } }])
}

fn alice() -> Value {
    json!({ "groups": ["staff"] })
}

impl Office {
    /// `changes` are those of `auth`.
    fn with(changes: &Value) -> Self {
        let server = upstream();
        let issuer = Issuer::start();
        let keys = TempDir::new().unwrap();
        let auth = changed(auth(&issuer, keys.path()), changes);
        let gate = start(&config(&server, &auth, &grants()));
        Self {
            app: App::new(gate.address),
            gate,
            issuer,
            server,
            auth,
            _keys: keys,
        }
    }

    fn start() -> Self {
        Self::with(&json!({}))
    }

    fn browser(&self) -> Browser {
        Browser::at(self.gate.address)
    }

    fn sign_in(&self) -> Tokens {
        self.app.sign_in(&self.issuer, &alice())
    }

    fn status(&self, tokens: &Tokens) -> u16 {
        echo(&self.gate, &tokens.access).status
    }

    fn stored_sign_ins(&self) -> u64 {
        let status = done(&self.gate, &["vault", "status"]);
        let row = status.lines().find(|line| line.starts_with("(sign-ins)"));
        row.map_or(0, |row| {
            row.split_whitespace().nth(1).unwrap().parse().unwrap()
        })
    }
}

#[test]
fn a_client_finds_the_gateway_signs_in_and_stays_signed_in_across_a_restart() {
    let mut office = Office::start();
    let found = |path: &str| json_of(&office.browser().get(&format!("/.well-known/{path}")));
    let resource = found("oauth-protected-resource/mcp/s");
    assert_eq!(resource["authorization_servers"], json!([URL]));
    let metadata = found("oauth-authorization-server");
    assert_eq!(metadata["issuer"], URL);
    assert_eq!(
        metadata["code_challenge_methods_supported"],
        json!(["S256"])
    );

    let arrived = office.app.arrive(&office.issuer, &alice());
    let back = location(&arrived);
    assert!(back.starts_with(REDIRECT), "{back}");
    assert_eq!(field(back, "state").unwrap(), "mine");
    assert_eq!(field(back, "iss").unwrap(), URL);
    let tokens = Tokens::of(&office.app.redeem(&field(back, "code").unwrap(), &json!({})));
    assert_eq!(echo(&office.gate, &tokens.access).denial(), None);
    let passed_on = format!("{:?}", office.server.recorder().requests());
    assert!(!passed_on.contains(&tokens.access));

    office.gate = office.gate.restart(Signal::TERM);
    eventually("the token works again", || office.status(&tokens) == 200);
    let app = office.app.at(office.gate.address);
    eventually("it refreshes", || {
        app.refresh(&tokens.refresh).status == 200
    });
    assert!(!office.gate.log().contains(&tokens.refresh));
}

#[test]
fn a_person_has_the_same_counters_with_either_kind_of_token() {
    let office = Office::with(&json!({ "audience": "api" }));
    let of_provider = office
        .issuer
        .token(changed(alice(), &json!({ "aud": "api" })));
    let calls = [office.sign_in().access, of_provider]
        .map(|token| allowed(&client(&office.gate, "/mcp/s", &token), "echo", 3));
    assert_eq!(calls, [3, 2]);
}

#[test]
fn consent_comes_before_the_provider_and_cannot_be_framed_or_forged() {
    let office = Office::start();
    let query = office.app.query(&json!({}));
    let mut browser = office.browser();
    let page = browser.get(&format!("/authorize?{query}"));
    assert_eq!(page.status, 200);
    assert_has(page.text(), &[REDIRECT, "A program on this computer"]);
    let policy = page.header("content-security-policy").unwrap();
    assert_has(policy, &["frame-ancestors 'none'"]);

    let csrf = between(&page.text(), r#"name="csrf" value=""#, "\"").to_owned();
    let form = |csrf| encoded(&[("request", &query), ("csrf", csrf), ("answer", "allow")]);
    let line = "POST /oauth/consent";
    let forged = [
        browser.send(line, &[], &form(&csrf[1..])),
        browser.send(line, &[("Sec-Fetch-Site", "cross-site")], &form(&csrf)),
        browser.send(
            line,
            &[("Origin", "https://other.example.com")],
            &form(&csrf),
        ),
        office.browser().send(line, &[], &form(&csrf)),
    ];
    assert_eq!(forged.map(|reply| reply.status), [403; 4]);

    // Whoever has consented cannot have another browser finish that sign-in.
    let departure = browser.send(line, &[("Origin", URL)], &form(&csrf));
    let other = office
        .browser()
        .visit_provider(&departure, &office.issuer, &alice());
    assert_eq!(other.header("location"), None);

    let denied = browser.answer(&query, "deny");
    assert_eq!(field(location(&denied), "error").unwrap(), "access_denied");
    assert_eq!(office.stored_sign_ins(), 0);
}

#[test]
fn no_browser_is_sent_to_a_foreign_redirect_and_no_strangers_document_is_fetched() {
    let office = Office::start();
    let foreign = "https://other.example.com/callback";
    let refused = register(office.gate.address, &json!({ "redirect_uris": [foreign] }));
    assert_eq!(error(&refused), "invalid_redirect_uri");
    let document = format!("{}/client.json", office.issuer.url);
    for changes in [
        json!({ "redirect_uri": foreign }),
        json!({ "redirect_uri": foreign, "response_type": "token" }),
        json!({ "redirect_uri": "http://127.0.0.1:4711/elsewhere" }),
        json!({ "client_id": "https://claude.ai/oauth/mcp-oauth-client-metadata", "redirect_uri": foreign }),
        json!({ "client_id": document }),
    ] {
        let reply = office
            .browser()
            .get(&format!("/authorize?{}", office.app.query(&changes)));
        assert_eq!(
            (reply.status, reply.header("location")),
            (400, None),
            "{changes}"
        );
    }
    assert_eq!(office.issuer.asked("/client.json"), 0);
    let other_port = office
        .app
        .query(&json!({ "redirect_uri": "http://127.0.0.1:9/callback" }));
    assert_eq!(
        office
            .browser()
            .get(&format!("/authorize?{other_port}"))
            .status,
        200
    );
}

#[test]
fn a_list_of_clients_replaces_the_default_and_ends_the_sign_ins_of_others() {
    let office = Office::start();
    let tokens = office.sign_in();
    let auth = changed(office.auth.clone(), &json!({ "clients": ["claude"] }));
    office
        .gate
        .rewrite(&config(&office.server, &auth, &grants()));
    done(&office.gate, &["reload"]);
    assert_eq!(error(&office.app.refresh(&tokens.refresh)), "invalid_grant");
    let refused = register(office.gate.address, &json!({ "redirect_uris": [REDIRECT] }));
    assert_eq!(error(&refused), "invalid_redirect_uri");
}

#[test]
fn a_local_client_gains_nothing_by_its_name_which_stays_text() {
    let office = Office::start();
    let metadata = json!({ "client_name": "claude<script>", "redirect_uris": [REDIRECT] });
    let id = json_of(&register(office.gate.address, &metadata))["client_id"].clone();
    let app = App {
        node: office.gate.address,
        id: id.as_str().unwrap().to_owned(),
    };
    let page = office
        .browser()
        .get(&format!("/authorize?{}", app.query(&json!({}))));
    assert_has(
        page.text(),
        &[
            "claude&lt;script&gt;",
            "Any program can give itself any name",
        ],
    );

    let grants = json!([
        { "id": "hosted", "who": { "client_id": "claude" }, "servers": { "s": "open" } },
        { "id": "local", "who": { "client_id": "loopback" }, "servers": { "s": "quiet" } },
    ]);
    office
        .gate
        .rewrite(&config(&office.server, &office.auth, &grants));
    done(&office.gate, &["reload"]);
    let tokens = app.sign_in(&office.issuer, &json!({ "client_id": "claude" }));
    assert!(echo(&office.gate, &tokens.access).denial().is_some());
}

#[test]
fn a_stolen_code_is_useless_without_its_verifier_client_and_redirect() {
    let office = Office::start();
    for changes in [
        json!({ "code_challenge": null }),
        json!({ "code_challenge_method": "plain" }),
    ] {
        let reply = office
            .browser()
            .get(&format!("/authorize?{}", office.app.query(&changes)));
        assert_eq!(field(location(&reply), "error").unwrap(), "invalid_request");
    }
    let code = office.app.code(&office.issuer, &alice());
    let other = json!({ "client_name": "other", "redirect_uris": [REDIRECT] });
    let other = json_of(&register(office.gate.address, &other))["client_id"].clone();
    for (changes, expected) in [
        (json!({ "code_verifier": null }), "invalid_request"),
        (json!({ "code_verifier": "x".repeat(43) }), "invalid_grant"),
        (json!({ "client_id": other }), "invalid_grant"),
        (
            json!({ "redirect_uri": "http://127.0.0.1:9/callback" }),
            "invalid_grant",
        ),
    ] {
        assert_eq!(
            error(&office.app.redeem(&code, &changes)),
            expected,
            "{changes}"
        );
    }
    assert_eq!(error(&office.app.refresh(&code)), "invalid_grant");
    assert_eq!(office.app.redeem(&code, &json!({})).status, 200);
}

#[test]
fn a_code_or_a_refresh_token_that_is_used_again_later_ends_its_sign_in() {
    let _simulation = Simulation::beside_processes();
    let office = Office::start();
    let code = office.app.code(&office.issuer, &alice());
    let of_code = Tokens::of(&office.app.redeem(&code, &json!({})));
    assert_eq!(
        error(&office.app.redeem(&code, &json!({}))),
        "invalid_grant"
    );
    let first = office.sign_in();
    let second = Tokens::of(&office.app.refresh(&first.refresh));
    assert_ne!(first.refresh, second.refresh);
    let repeated = Tokens::of(&office.app.refresh(&first.refresh));
    assert_eq!(repeated.refresh, second.refresh);

    pause(Duration::from_secs(31));
    assert_eq!(
        error(&office.app.redeem(&code, &json!({}))),
        "invalid_grant"
    );
    for token in [&of_code.refresh, &first.refresh, &second.refresh] {
        assert_eq!(error(&office.app.refresh(token)), "invalid_grant");
    }
    assert_has(office.gate.log(), &["may be stolen"]);
}

#[test]
fn access_tokens_and_codes_expire() {
    let _simulation = Simulation::beside_processes();
    let office = Office::start();
    let tokens = office.sign_in();
    let code = office.app.code(&office.issuer, &alice());
    pause(Duration::from_secs(290));
    assert_eq!(office.status(&tokens), 200);
    pause(Duration::from_secs(311));
    assert_eq!(office.status(&tokens), 401);
    assert_eq!(
        error(&office.app.redeem(&code, &json!({}))),
        "invalid_grant"
    );
    vouch(&office.issuer, &alice());
    assert_eq!(
        office.status(&Tokens::of(&office.app.refresh(&tokens.refresh))),
        200
    );
}

#[test]
fn a_token_opens_only_its_resource_and_never_the_admin_api() {
    let port = free_port();
    let office = Office::start();
    let tokens = office.sign_in();
    let call = |path| {
        client(&office.gate, path, &tokens.access)
            .call("echo", json!({}))
            .status
    };
    assert_eq!(["/mcp/s", "/mcp/t", "/mcp"].map(call), [200, 401, 401]);
    let elsewhere = json!({ "resource": "https://other.example.com/mcp" });
    let asked = office
        .browser()
        .get(&format!("/authorize?{}", office.app.query(&elsewhere)));
    assert_eq!(field(location(&asked), "error").unwrap(), "invalid_target");
    let code = office.app.code(&office.issuer, &alice());
    let wider = json!({ "resource": format!("{URL}/mcp/t") });
    assert_eq!(error(&office.app.redeem(&code, &wider)), "invalid_target");
    let altered = format!("{}A", &tokens.access[..tokens.access.len() - 2]);
    assert_eq!(echo(&office.gate, &altered).status, 401);

    let people = json!([{ "name": "alice", "role": "admin", "who": { "sub": "alice" } }]);
    let admin = json!({ "tcp": { "address": format!("127.0.0.1:{port}") }, "people": people });
    let text = config(&office.server, &office.auth, &grants());
    let gate = Gate::start(&format!("{text}admin: {admin}\n"));
    eventually("it takes the token", || {
        echo(&gate, &tokens.access).status == 200
    });
    let bearer = format!("Bearer {}", tokens.access);
    let address = ([127, 0, 0, 1], port).into();
    let reply = request(address, "GET /v1/status", &[("Authorization", &bearer)], "");
    assert_eq!(reply.status, 401);
}

#[test]
fn each_refresh_asks_the_provider_and_its_outage_signs_nobody_out() {
    let _simulation = Simulation::beside_processes();
    let office = Office::start();
    let mut tokens = office.sign_in();
    office.issuer.change(|state| state.fault = Fault::Down);
    assert_eq!(office.app.refresh(&tokens.refresh).status, 503);
    office.issuer.change(|state| {
        state.fault = Fault::None;
        state.answer = json!({ "error": "invalid_client" });
    });
    pause(Duration::from_secs(60));
    assert_eq!(office.app.refresh(&tokens.refresh).status, 503);

    for (claims, status) in [(alice(), 200), (json!({ "groups": [] }), 403)] {
        vouch(&office.issuer, &claims);
        tokens = Tokens::of(&office.app.refresh(&tokens.refresh));
        assert_eq!(office.status(&tokens), status);
    }
    office
        .issuer
        .change(|state| state.answer = json!({ "error": "invalid_grant" }));
    assert_eq!(error(&office.app.refresh(&tokens.refresh)), "invalid_grant");
    vouch(&office.issuer, &alice());
    assert_eq!(error(&office.app.refresh(&tokens.refresh)), "invalid_grant");
}

#[test]
fn a_refresh_without_claims_or_with_another_persons_gives_no_token() {
    let office = Office::start();
    let other = office
        .issuer
        .token(json!({ "sub": "bob", "groups": ["staff"] }));
    for answer in [json!({ "access_token": "a" }), json!({ "id_token": other })] {
        let tokens = office.sign_in();
        office.issuer.change(|state| state.answer = answer);
        assert_eq!(error(&office.app.refresh(&tokens.refresh)), "invalid_grant");
    }
}

#[test]
fn a_client_cannot_have_the_provider_asked_for_other_scopes() {
    let office = Office::start();
    let query = office.app.query(&json!({ "scope": "mail.read" }));
    let departure = office.browser().answer(&query, "allow");
    let scope = field(location(&departure), "scope").unwrap();
    assert!(
        scope.contains("openid") && !scope.contains("mail.read"),
        "{scope}"
    );
}

#[test]
fn a_stranger_is_told_why_and_stores_nothing_and_a_person_stores_twenty_sign_ins() {
    let office = Office::start();
    let stranger = office
        .app
        .arrive(&office.issuer, &json!({ "sub": "mallory" }));
    assert_eq!(stranger.status, 403);
    assert_has(
        stranger.text(),
        &["mallory", "has no access to any server", "groups"],
    );
    eventually("the operator is told", || {
        office.gate.log().contains("has no access to any server")
    });
    assert_eq!(office.stored_sign_ins(), 0);

    let all: Vec<_> = (0..22).map(|_| office.sign_in()).collect();
    assert_eq!(office.stored_sign_ins(), 20);
    assert_eq!(error(&office.app.refresh(&all[0].refresh)), "invalid_grant");
    assert_eq!(office.app.refresh(&all[21].refresh).status, 200);
}

#[test]
fn revocations_and_stops_act_at_once_and_a_removed_key_ends_its_tokens() {
    let office = Office::start();
    let tokens = office.sign_in();
    assert_eq!(office.status(&tokens), 200);
    done(
        &office.gate,
        &["stop", "person", "alice", "--reason", "Drill"],
    );
    assert_eq!(
        echo(&office.gate, &tokens.access).denial().unwrap(),
        "stopped"
    );
    done(&office.gate, &["resume", "person", "alice"]);
    let bob = office
        .app
        .sign_in(&office.issuer, &changed(alice(), &json!({ "sub": "bob" })));
    done(&office.gate, &["grant", "revoke", "--who", "sub=bob"]);
    assert_eq!(office.status(&bob), 403);

    let keys = TempDir::new().unwrap();
    let mut next = auth(&office.issuer, keys.path());
    let new_key = next["vault_key"].clone();
    let reload = |auth: &Value| {
        office
            .gate
            .rewrite(&config(&office.server, auth, &grants()));
        done(&office.gate, &["reload"]);
    };
    next["vault_key"] = json!([new_key, office.auth["vault_key"]]);
    reload(&next);
    assert_eq!(office.status(&tokens), 200);
    assert_has(done(&office.gate, &["vault", "status"]), &["until"]);
    done(&office.gate, &["vault", "reseal"]);
    next["vault_key"] = new_key;
    reload(&next);
    assert_eq!(office.status(&tokens), 401);
    vouch(&office.issuer, &alice());
    assert_eq!(
        office.status(&Tokens::of(&office.app.refresh(&tokens.refresh))),
        200
    );
}

#[test]
fn a_person_who_lacks_an_account_sees_their_page_before_the_client_gets_its_code() {
    let office = Office::start();
    let personal =
        json!({ "url": office.server.url(), "headers": { "X-Key": { "personal": "Your key" } } });
    let text = config(&office.server, &office.auth, &grants());
    let plain = json!({ "url": office.server.url() });
    office
        .gate
        .rewrite(&text.replace(&format!("\"t\":{plain}"), &format!("\"t\":{personal}")));
    done(&office.gate, &["reload"]);
    let mut browser = office.browser();
    let home = browser.send("GET /", &[("Accept", "text/html")], "");
    assert_eq!(location(&home), format!("{URL}/connect"));

    let departure = browser.answer(&office.app.query(&json!({})), "allow");
    let claims = changed(alice(), &json!({ "name": "<b>Alice" }));
    let arrived = browser.visit_provider(&departure, &office.issuer, &claims);
    let page = browser.get(location(&arrived)).text();
    assert_has(
        &page,
        &[
            "&lt;b&gt;Alice",
            "Needs your account",
            "Go on without them",
            "left of 5",
        ],
    );
    assert_eq!(
        browser.send("POST /connect", &[], "client=guessed").status,
        403
    );
    let client = between(&page, r#"name="client" value=""#, "\"");
    let back = browser.send("POST /connect", &[], &encoded(&[("client", client)]));
    let code = field(location(&back), "code").unwrap();
    assert_eq!(
        office.status(&Tokens::of(&office.app.redeem(&code, &json!({})))),
        200
    );
    assert_has(
        browser.get("/connect").text(),
        &["left of 5", "Set up a client", "Claude Code"],
    );
}

#[test]
fn check_refuses_what_cannot_work_with_own_tokens() {
    let usual = json!({ "issuer": "https://id.example.com", "url": URL, "client_id": "gate", "own_tokens": true });
    let id_jag = "servers: { s: { url: 'https://s.example.com', oauth: id_jag } }";
    let cluster = "cluster: { listen: '127.0.0.1:1', data_dir: /nowhere }";
    for (changes, more, expected) in [
        (json!({ "client_id": null }), "", "/oauth/sign-in"),
        (json!({ "clients": ["cloud"] }), "", "claude-code"),
        (
            json!({ "own_tokens": null, "clients": ["claude"] }),
            "",
            "needs `own_tokens: true`",
        ),
        (json!({}), id_jag, "`oauth: id_jag` needs `issuer`"),
        (json!({}), id_jag, "needs `auth.vault_key`"),
        (
            json!({ "own_tokens": null, "programs": true }),
            "",
            "`programs` needs an issuer with",
        ),
        (json!({}), cluster, "auth.vault_key"),
    ] {
        let text = format!("auth: {}\n{more}\n", changed(usual.clone(), &changes));
        let problems = daemon_config::load_text(&text, "/".as_ref(), 1)
            .err()
            .unwrap();
        assert_has(format!("{problems:?}"), &[expected]);
    }
}
