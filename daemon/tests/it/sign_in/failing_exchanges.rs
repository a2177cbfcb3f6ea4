//! A person works while the provider fails, voids its tokens or wants a second factor, in drawn
//! mixtures and past the expiry of every token. `TOLLGATE_SIGN_IN_SEED` selects other mixtures.

use super::{
    failing_provider::{FAILURES, seed},
    products::{CHALLENGE, Product, SERVER_TOKEN_S, SERVERS, SIGN_IN_TOKEN_S},
    site::{Agent, Site},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use daemon_tests_support::{
    Simulation,
    issuer::now_s,
    pause,
    setups::{
        sign_in::client,
        single_sign_on::{EXCHANGE, ID_JAG, call},
        stored::assert_has,
    },
};
use loadtest_server::Rng;
use serde_json::{Value, json};
use std::time::Duration;

/// A node remembers a failure for a moment, and refreshes after a refusal twice a minute at most.
const AFTER_OUTAGE_S: u64 = 3;
const AFTER_REFUSAL_S: u64 = 31;
/// Within this time a node asks for a new token, so that it meets each trouble.
const TOKEN_USE_S: u64 = 365;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Trouble {
    Outage,
    VoidTokens,
    Challenge,
}

/// The entries of both servers, each with the keys for its name.
fn entries(of_server: impl Fn(&str) -> Value) -> Value {
    SERVERS
        .into_iter()
        .map(|name| (name, of_server(name)))
        .collect()
}

fn keycloak() -> Site {
    let servers = entries(|name| json!({ "oauth": "exchange", "audience": name }));
    Site::start(Product::Keycloak, &json!({}), &servers)
}

fn entra() -> Site {
    let scope = "profile email offline_access api://gate/mcp";
    let keys = json!({ "provider": "entra", "subject": "oid", "oauth_params": { "scope": scope } });
    let servers = entries(
        |name| json!({ "oauth": "on_behalf_of", "scopes": format!("api://{name}/.default") }),
    );
    Site::start(Product::Entra, &keys, &servers)
}

fn with_assertions() -> Site {
    let entry =
        json!({ "oauth": "id_jag", "client_id": "at-vendor", "client_secret": "known there" });
    Site::start(Product::Standard, &json!({}), &entries(|_| entry.clone()))
}

fn wait(seconds: u64) {
    pause(Duration::from_secs(seconds));
}

fn set_outage(site: &Site, failure: Option<(&'static str, &str)>) {
    site.provider.issuer.change(|state| {
        state.replies.clear();
        let replies = failure.map(|(status, body)| ("/token", (status, body.to_owned())));
        state.replies.extend(replies);
    });
}

/// Calls the servers in drawn order and with drawn pauses. During an outage, a call fails only if
/// the token that its server has last taken is at its end, or the caller's own token is.
fn work(site: &Site, agent: &mut Agent<'_>, random: &mut Rng, is_down: bool, trial: &str) {
    let end_s = now_s() + TOKEN_USE_S;
    while now_s() < end_s {
        wait(AFTER_REFUSAL_S + random.below(60));
        let first = random.below(2) as usize;
        for at in [first, 1 - first] {
            if !is_down {
                agent.assert_reaches(SERVERS[at], trial);
                continue;
            }
            let reply = agent.call(SERVERS[at]);
            let last = site.servers[at].taken().pop().unwrap();
            let has_token = now_s() + 2 < last.expires_s;
            let text = reply.text();
            assert!(
                reply.status == 200 || reply.status == 401 || !has_token,
                "{trial}: {text}"
            );
            assert!(!text.contains("wants an OAuth sign-in"), "{trial}: {text}");
        }
    }
}

fn live_through_troubles(start: fn() -> Site) {
    let _simulation = Simulation::start();
    let seed = seed();
    let mut random = Rng::new(seed);
    let site = start();
    let mut agent = site.agent();
    for server in SERVERS {
        agent.assert_reaches(server, "the first call");
    }
    // Each trouble comes once, and is joined by each other one at a chance of a third.
    let mut order = [Trouble::Outage, Trouble::VoidTokens, Trouble::Challenge];
    order.sort_by_cached_key(|_| random.below(1 << 20));
    for main in order {
        let drawn = order
            .iter()
            .filter(|other| **other == main || random.below(3) == 0);
        let troubles: Vec<_> = drawn.copied().collect();
        let trial = format!("seed {seed}: {troubles:?}");
        if troubles.contains(&Trouble::Outage) {
            let passing: Vec<_> = FAILURES.iter().filter(|(.., lasts)| !lasts).collect();
            let (status, body, _) = passing[random.below(passing.len() as u64) as usize];
            let trial = format!("{trial} with {status} {body}");
            set_outage(&site, Some((status, body)));
            work(&site, &mut agent, &mut random, true, &trial);
            assert!(site.problem().is_some(), "{trial}: `status` is content");
            set_outage(&site, None);
            wait(AFTER_OUTAGE_S);
        }
        site.provider.books().demands_challenge |= troubles.contains(&Trouble::Challenge);
        if troubles.contains(&Trouble::VoidTokens) {
            // The sign-in has fresh tokens when the servers' have expired.
            wait(SERVER_TOKEN_S);
            assert_eq!(agent.refresh(), 200, "{trial}");
            site.provider.books().withdraw_tokens();
            agent.assert_reaches(SERVERS[0], &trial);
        }
        work(&site, &mut agent, &mut random, false, &trial);
        let has_challenge = site.provider.books().demands_challenge;
        assert!(agent.sign_ins <= 1 + usize::from(has_challenge), "{trial}");
        assert_eq!(site.problem(), None, "{trial}");
    }
    for server in &site.servers {
        let taken = server.taken();
        assert!(taken.iter().all(|token| token.audiences.is_string()));
    }
    assert_eq!(site.provider.issuer.asked("/.well-known"), 1);
}

#[test]
fn exchanges_at_keycloak_recover_from_every_trouble() {
    live_through_troubles(keycloak);
}

#[test]
fn exchanges_on_behalf_at_entra_recover_from_every_trouble() {
    live_through_troubles(entra);
}

#[test]
fn assertions_recover_from_every_trouble() {
    live_through_troubles(with_assertions);
}

#[test]
fn a_valid_token_outlasts_an_outage_that_status_names_until_it_is_over() {
    let _simulation = Simulation::start();
    let site = keycloak();
    let token = site.provider.books().lasting_token();
    let tickets = || call(&site.gate, "tickets", &token);
    assert_eq!(tickets().status, 200);

    set_outage(&site, Some(("503 Service Unavailable", "")));
    wait(TOKEN_USE_S);
    assert_eq!(tickets().status, 200);
    assert_has(site.problem().unwrap(), &["exchanges for `tickets`", "503"]);
    wait(SERVER_TOKEN_S - TOKEN_USE_S);
    assert_has(tickets().text(), &["identity provider is failing"]);

    set_outage(&site, None);
    wait(AFTER_OUTAGE_S);
    assert_eq!(tickets().status, 200);
    assert_eq!(site.problem(), None);
}

#[test]
fn a_client_with_the_providers_token_gets_the_challenge_in_its_401() {
    let site = entra();
    let token = site.provider.books().lasting_token();
    site.provider.books().demands_challenge = true;
    let reply = call(&site.gate, "tickets", &token);
    assert_eq!(reply.status, 401);
    let claims = format!(r#"claims="{}""#, STANDARD.encode(CHALLENGE));
    assert_has(
        reply.header("www-authenticate").unwrap(),
        &["insufficient_claims", "resource_metadata", &claims],
    );
}

#[test]
fn a_challenge_that_only_a_list_meets_ends_no_sign_in_and_reaches_the_next() {
    let site = entra();
    site.provider.books().demands_challenge = true;
    let mut agent = site.agent();
    let listed = client(&site.gate, "/mcp", &agent.tokens.access).modern("tools/list", json!({}));
    assert_ne!(listed.status, 401);
    assert_eq!(agent.refresh(), 200);
    let mut next = site.agent();
    next.assert_reaches("tickets", "the next sign-in");
    assert_eq!(next.sign_ins, 1);
}

#[test]
fn a_person_who_cannot_meet_a_challenge_can_still_sign_in() {
    let site = entra();
    site.provider.books().demands_challenge = true;
    site.provider.books().fails_challenge = true;
    let mut first = site.agent();
    for _ in 0..3 {
        client(&site.gate, "/mcp", &first.tokens.access).modern("tools/list", json!({}));
        assert_eq!(site.agent().refresh(), 200);
    }
    assert_eq!(first.call("tickets").status, 401);
    assert!(first.sign_ins > 1);
}

#[test]
fn status_names_an_exchange_that_the_provider_calls_invalid() {
    let site = keycloak();
    let mut agent = site.agent();
    let refusal = r#"{"error":"invalid_request","error_description":"no such audience"}"#;
    site.provider.issuer.change(|state| {
        let mut usual = state.grants.take().unwrap();
        state.grants = Some(Box::new(move |form, answer| {
            if form["grant_type"] == EXCHANGE {
                serde_json::from_str(refusal).unwrap()
            } else {
                usual(form, answer)
            }
        }));
    });
    assert_eq!(agent.call("wiki").status, 502);
    assert_has(site.problem().unwrap(), &["`wiki`", "no such audience"]);
}

#[test]
fn a_person_whom_the_provider_keeps_refusing_causes_few_refreshes() {
    let _simulation = Simulation::start();
    let site = keycloak();
    let agent = site.agent();
    let issuer = &site.provider.issuer;
    issuer.change(|state| {
        let mut usual = state.grants.take().unwrap();
        state.grants = Some(Box::new(move |form, answer| {
            if form["grant_type"] == EXCHANGE {
                json!({ "error": "access_denied" })
            } else {
                usual(form, answer)
            }
        }));
    });
    for _ in 0..8 {
        let reply = call(&site.gate, "tickets", &agent.tokens.access);
        assert_has(reply.text(), &["access_denied"]);
        wait(AFTER_OUTAGE_S);
    }
    assert_eq!(issuer.forms("refresh_token").len(), 1);
    assert_eq!(site.problem(), None);
}

#[test]
fn a_token_that_would_open_another_server_is_not_sent() {
    for (of_wiki, audiences) in [
        (json!({ "oauth": "exchange" }), ["tickets", "Wiki"]),
        (json!({ "oauth": "exchange" }), ["tickets-api", "wiki-api"]),
        (
            json!({ "oauth": "exchange", "audience": "pages" }),
            ["tickets", "pages"],
        ),
    ] {
        let servers = json!({ "tickets": { "oauth": "exchange" }, "wiki": of_wiki });
        let site = Site::start(Product::Keycloak, &json!({}), &servers);
        site.provider.books().clients_with_roles = json!(audiences);
        let told = site.agent().call("tickets").text();
        assert_has(&told, &["another server", "`audience`"]);
        assert_eq!(site.servers[0].taken().len(), 0);
        assert_has(site.problem().unwrap(), &["`wiki`", "`audience`"]);
    }
}

#[test]
fn servers_may_share_an_audience() {
    let servers = entries(|_| json!({ "oauth": "exchange", "audience": "tickets" }));
    let site = Site::start(Product::Keycloak, &json!({}), &servers);
    site.agent().assert_reaches("tickets", "one audience");
}

#[test]
fn the_expiry_of_a_token_whose_life_was_not_named_is_no_failure() {
    let _simulation = Simulation::start();
    let site = with_assertions();
    site.provider.books().omits_life = true;
    let mut agent = site.agent();
    for round in 1..=6 {
        agent.assert_reaches("wiki", "an ordinary expiry");
        assert_eq!(site.provider.issuer.forms(ID_JAG).len(), round);
        wait(AFTER_OUTAGE_S);
        site.provider
            .books()
            .expire_tokens_for(&site.servers[1].url);
    }
}

#[test]
fn a_disabled_person_is_signed_out_although_the_provider_does_not_list_offline_access() {
    let _simulation = Simulation::start();
    let servers = json!({ "tickets": { "oauth": "exchange" } });
    let site = Site::start(Product::HidesOffline, &json!({}), &servers);
    let mut agent = site.agent();
    assert_eq!(agent.refresh(), 200);
    site.provider.books().is_person_disabled = true;
    wait(SIGN_IN_TOKEN_S);
    assert_eq!(agent.refresh(), 400);
}

#[test]
fn a_provider_that_refuses_a_scope_is_asked_without_it() {
    let written = json!({ "oauth_params": { "scope": "profile" } });
    for (product, keys) in [
        (Product::RefusesOffline, json!({})),
        (Product::FailsAtOffline, json!({ "provider": "google" })),
        (Product::FailsAtOffline, json!({ "provider": "gitlab" })),
        (Product::FailsAtOffline, written),
        (Product::RefusesScopeInRefresh, json!({})),
    ] {
        let servers = json!({ "tickets": { "oauth": "exchange" } });
        let site = Site::start(product, &keys, &servers);
        let mut agent = site.agent();
        assert_eq!([agent.refresh(), agent.refresh()], [200; 2], "{product:?}");
        agent.assert_reaches("tickets", &format!("{product:?}"));
    }
}
