//! Each request to the provider fails in each way, at each way of signing in. Nobody gets more than
//! with a healthy provider, and a lasting refusal is never reported as an outage.
//!
//! The seed chooses who comes and the order of the trials. `TOLLGATE_SIGN_IN_SEED` selects another.

use super::serve;
use daemon_tests_support::{
    Gate, eventually,
    setups::{
        company::{Company, person},
        own_tokens::{App, Browser, Tokens, error},
        sign_in::{echo, field},
    },
};
use serde_json::{Value, json};

/// A status, a body, and whether that refuses the person's token for good.
pub(super) const FAILURES: [(&str, &str, bool); 14] = [
    ("", "", false),
    ("200 OK", "<h1>Welcome to the guest network</h1>", false),
    ("200 OK", "{}", false),
    ("400 Bad Request", "", true),
    ("400 Bad Request", r#"{"error":"invalid_grant"}"#, true),
    ("400 Bad Request", r#"{"error":"invalid_request"}"#, true),
    (
        "400 Bad Request",
        r#"{"error":"interaction_required"}"#,
        true,
    ),
    ("401 Unauthorized", r#"{"error":"invalid_token"}"#, true),
    ("401 Unauthorized", r#"{"error":"invalid_client"}"#, false),
    ("401 Unauthorized", "", false),
    ("403 Forbidden", "<h1>Blocked</h1>", false),
    ("404 Not Found", "", false),
    (
        "429 Too Many Requests",
        r#"{"error":"invalid_grant"}"#,
        false,
    ),
    ("500 Internal Server Error", "", false),
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Way {
    Client,
    Refresh,
    Connect,
    Dashboard,
}

pub(super) fn seed() -> u64 {
    std::env::var("TOLLGATE_SIGN_IN_SEED").map_or(1, |seed| seed.parse().unwrap())
}

/// Whether a call of `echo` runs. A healthy provider lets nobody in this test do that.
fn can_call(gate: &Gate, tokens: &Tokens) -> bool {
    let reply = echo(gate, &tokens.access);
    reply.status == 200 && reply.denial().is_none()
}

#[test]
fn no_failure_of_the_provider_gives_more_access_and_no_lasting_refusal_passes_for_an_outage() {
    let seed = seed();
    let mut random = loadtest_server::Rng::new(seed);
    let company = Company::default();
    let (gate, _) = serve(&company);
    // A dashboard takes ten failures a minute from one address.
    let dashboards = [(); 4].map(|()| serve(&company));
    let mut dashboards = dashboards.iter().map(|(_, address)| *address).cycle();
    let app = App::new(gate.address);
    assert!(can_call(
        &gate,
        &company.sign_in(&app, &person("ana", &["staff"]))
    ));
    let mut trials = Vec::new();
    for way in [Way::Client, Way::Refresh, Way::Connect, Way::Dashboard] {
        for path in ["/token", "/userinfo"] {
            trials.extend(FAILURES.map(|failure| (way, path, failure)));
        }
    }
    trials.sort_by_cached_key(|_| random.below(1 << 20));
    for (number, (way, path, (status, body, is_lasting))) in trials.into_iter().enumerate() {
        let trial = format!("seed {seed}: {way:?}, with {status} {body} at {path}");
        let is_revoked = matches!(way, Way::Connect | Way::Dashboard)
            || way == Way::Client && random.below(2) == 0;
        let group = if is_revoked { "gone" } else { "contractors" };
        let comer = person(&format!("u{number}"), &[group, "admins"]);
        let earlier = (way == Way::Refresh).then(|| company.sign_in(&app, &comer));
        let mut id_token: Value = company.is_at_provider(&comer);
        id_token["groups"] = json!(null);
        company.reply_at(path, status, body);
        match way {
            Way::Client => {
                let arrived = app.arrive(&company.issuer, &id_token);
                let code = arrived
                    .header("location")
                    .and_then(|link| field(link, "code"));
                let tokens = code.map(|code| Tokens::of(&app.redeem(&code, &json!({}))));
                assert!(
                    !tokens.is_some_and(|tokens| can_call(&gate, &tokens)),
                    "{trial}"
                );
            }
            Way::Connect => {
                let page = company.open_connect(&mut Browser::at(gate.address), &id_token);
                assert!(!page.text().contains("Ready"), "{trial}");
            }
            Way::Dashboard => assert!(
                company
                    .open_dashboard(dashboards.next().unwrap(), &id_token)
                    .is_err(),
                "{trial}"
            ),
            Way::Refresh => {
                let Tokens {
                    access,
                    refresh: token,
                } = earlier.unwrap();
                let expected = if is_lasting {
                    "invalid_grant"
                } else {
                    "temporarily_unavailable"
                };
                assert_eq!(error(&app.refresh(&token)), expected, "{trial}");
                let status = if is_lasting { 401 } else { 200 };
                eventually(&trial, || echo(&gate, &access).status == status);
                company.is_at_provider(&comer);
                let again = app.refresh(&token);
                assert_eq!(again.status == 200, !is_lasting, "{trial}");
                assert!(
                    is_lasting || !can_call(&gate, &Tokens::of(&again)),
                    "{trial}"
                );
            }
        }
    }
}

#[test]
fn the_openid_document_comes_first_and_the_oauth_document_does_not_stand_in_for_it() {
    for is_blocked in [false, true] {
        let company = Company::default();
        let url = &company.issuer.url;
        let without_userinfo = json!({
            "issuer": url, "jwks_uri": format!("{url}/keys"),
            "authorization_endpoint": format!("{url}/authorize"), "token_endpoint": format!("{url}/token"),
        });
        company.reply_at(
            "/.well-known/oauth-authorization-server",
            "200 OK",
            without_userinfo,
        );
        if is_blocked {
            company.reply_at(
                "/.well-known/openid-configuration",
                "403 Forbidden",
                "<h1>Blocked</h1>",
            );
        }
        let (gate, _) = serve(&company);
        let app = App::new(gate.address);
        let contractor = person("carl", &["contractors"]);
        if is_blocked {
            let arrived = app.arrive(&company.issuer, &company.is_at_provider(&contractor));
            assert_eq!(arrived.status, 503);
            assert!(arrived.text().contains("OpenID document"));
        } else {
            assert!(!can_call(&gate, &company.sign_in(&app, &contractor)));
        }
    }
}

#[test]
fn signed_userinfo_is_read_if_it_is_the_providers_and_for_this_client() {
    let company = Company::default();
    let (gate, _) = serve(&company);
    let app = App::new(gate.address);
    let contractor = person("carl", &["contractors"]);
    let id_token = company.is_at_provider(&contractor);
    company.reply_at(
        "/userinfo",
        "200 OK",
        company.issuer.token(contractor.clone()),
    );
    assert!(!can_call(&gate, &app.sign_in(&company.issuer, &id_token)));
    let forger = daemon_tests_support::issuer::Key::new("ES256", "k1");
    let forged = forger.sign(&Value::Null, &company.issuer.claims(&person("carl", &[])));
    let of_other_client = company
        .issuer
        .token(json!({ "sub": "carl", "aud": "other" }));
    for userinfo in [forged, of_other_client] {
        company.reply_at("/userinfo", "200 OK", userinfo);
        assert_eq!(app.arrive(&company.issuer, &id_token).status, 403);
    }
}

#[test]
fn a_strangers_codes_reach_the_provider_at_a_bounded_rate() {
    let company = Company::default();
    let (gate, _) = serve(&company);
    company.reply_at("/token", "400 Bad Request", r#"{"error":"invalid_grant"}"#);
    for _ in 0..200 {
        company.open_connect(&mut Browser::at(gate.address), &json!({}));
    }
    // A minute may have turned meanwhile.
    assert!((60..=120).contains(&company.issuer.asked("/token")));
}
