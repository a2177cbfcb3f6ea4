//! The issuer's keys: rotation, outages, and answers that are no key set.

use daemon_tests_support::{
    issuer::{Fault, Issuer, Key, changed, now_s},
    operator::done,
    setups::sign_in::{config, echo, staff, start},
    *,
};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::Duration;

#[test]
fn a_new_key_is_fetched_for_its_first_token_and_a_withdrawn_one_ends_its_tokens() {
    let (server, issuer, next) = (upstream(), Issuer::start(), Key::new("EdDSA", "k2"));
    let gate = start(&config(&server, &issuer.auth(), &staff("open")));
    let old = issuer.token(json!({}));
    assert_eq!(echo(&gate, &old).status, 200);
    let odd = [
        json!("text"),
        json!({ "kty": "RSA", "kid": "k2", "n": "not base64!", "e": "AQAB" }),
        json!({ "kty": "EC", "crv": "P-521", "x": "AA", "y": "AA" }),
        json!({ "kty": "oct", "k": "AA" }),
        json!({ "kty": "OKP", "kid": 7 }),
        changed(issuer.key.jwk(), &json!({ "use": "enc" })),
    ];
    issuer.change(|state| state.keys = odd.into_iter().chain([next.jwk()]).collect());
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                let token = next.sign(&Value::Null, &issuer.claims(&json!({})));
                eventually("the new key is known", || {
                    let status = echo(&gate, &token).status;
                    assert_ne!(status, 401, "a client would throw its good token away");
                    status == 200
                });
            });
        }
    });
    assert_eq!(
        issuer.asked("/keys"),
        2,
        "one at the start, and one for all of them"
    );
    assert_eq!(echo(&gate, &old).status, 401);
    assert!(
        done(&gate, &["status"]).contains(&format!("issuer    {}: 1 keys, fetched ", issuer.url))
    );
}

#[test]
fn an_unknown_key_gets_401_after_a_fetch_and_503_while_none_may_follow() {
    let (server, issuer) = (upstream(), Issuer::start());
    let gate = start(&config(&server, &issuer.auth(), &staff("open")));
    let by = |id| {
        echo(
            &gate,
            &Key::new("ES256", id).sign(&Value::Null, &issuer.claims(&json!({}))),
        )
    };
    assert_eq!(by("a").status, 401);
    let forged = Key::new("ES256", "").sign(&json!({ "kid": null }), &issuer.claims(&json!({})));
    assert_eq!(echo(&gate, &forged).status, 401, "it announces no new key");
    let second = by("b");
    assert_eq!(
        (second.status, second.header("retry-after")),
        (503, Some("5"))
    );
    assert_eq!(
        (second.header("www-authenticate"), issuer.asked("/keys")),
        (None, 2)
    );
}

#[test]
fn tokens_of_a_key_that_is_long_gone_get_401_and_leave_the_fetch_to_the_next_key() {
    let (server, issuer) = (upstream(), Issuer::start());
    let gate = start(&config(&server, &issuer.auth(), &staff("open")));
    let gone = Key::new("ES256", "k0");
    for times in [
        json!({ "iat": now_s() - 600 }),
        json!({ "iat": null, "exp": now_s() - 300 }),
    ] {
        let token = gone.sign(&Value::Null, &issuer.claims(&times));
        assert_eq!([(); 3].map(|()| echo(&gate, &token).status), [401; 3]);
    }
    let next = Key::new("ES256", "k2");
    issuer.change(|state| state.keys.push(next.jwk()));
    let token = next.sign(&Value::Null, &issuer.claims(&json!({})));
    eventually("the next key is known", || {
        echo(&gate, &token).status == 200
    });
    assert_eq!(issuer.asked("/keys"), 3);
}

#[test]
fn a_new_key_is_fetched_for_a_token_that_its_issuer_has_dated_back() {
    let _simulation = Simulation::start();
    let (server, issuer) = (upstream(), Issuer::start());
    let gate = start(&config(&server, &issuer.auth(), &staff("open")));
    let next = Key::new("ES256", "k2");
    issuer.change(|state| state.keys.push(next.jwk()));
    let claims = issuer.claims(&json!({ "iat": now_s() - 300 }));
    assert_eq!(echo(&gate, &next.sign(&Value::Null, &claims)).status, 200);
}

#[test]
fn a_token_that_is_dated_back_gets_503_while_its_new_key_cannot_be_fetched() {
    let server = upstream();
    let issuer = Issuer::start();
    let gate = start(&config(&server, &issuer.auth(), &staff("open")));
    issuer.change(|state| state.fault = Fault::Down);
    let claims = issuer.claims(&json!({ "iat": now_s() - 300 }));
    let token = Key::new("ES256", "k2").sign(&Value::Null, &claims);
    assert_eq!([(); 2].map(|()| echo(&gate, &token).status), [503; 2]);
}

#[test]
fn a_withdrawn_key_that_comes_back_is_fetched_as_soon_as_the_pause_is_over() {
    let _simulation = Simulation::start();
    let server = upstream();
    let issuer = Issuer::start();
    let next = Key::new("ES256", "k2");
    let gate = start(&config(&server, &issuer.auth(), &staff("open")));
    issuer.change(|state| state.keys = vec![next.jwk()]);
    let token = next.sign(&Value::Null, &issuer.claims(&json!({})));
    assert_eq!(echo(&gate, &token).status, 200);

    // A token that is rejected during the pause must not begin another one.
    pause(Duration::from_secs(20));
    assert_eq!(echo(&gate, &issuer.token(json!({}))).status, 401);
    pause(Duration::from_secs(12));
    issuer.change(|state| state.keys.push(issuer.key.jwk()));
    assert_eq!(echo(&gate, &issuer.token(json!({}))).status, 200);
    assert_eq!(issuer.asked("/keys"), 3);
}

#[test]
fn a_bad_signature_holds_up_no_key_even_if_its_fetch_fails() {
    for fault in [Fault::None, Fault::HtmlKeys] {
        let _simulation = Simulation::start();
        let server = upstream();
        let issuer = Issuer::start();
        let gate = start(&config(&server, &issuer.auth(), &staff("open")));
        issuer.change(|state| state.fault = fault);
        let forged = Key::new("ES256", "k1").sign(&Value::Null, &issuer.claims(&json!({})));
        assert_eq!(
            (echo(&gate, &forged).status, issuer.asked("/keys")),
            (401, 2)
        );

        let next = Key::new("ES256", "k2");
        issuer.change(|state| (state.fault, state.keys) = (Fault::None, vec![next.jwk()]));
        let old = next.sign(
            &Value::Null,
            &issuer.claims(&json!({ "iat": now_s() - 600 })),
        );
        assert_eq!(echo(&gate, &old).status, 200, "{fault:?}");
    }
}

#[test]
fn a_new_key_whose_extra_fetch_fails_is_fetched_when_the_first_pause_ends() {
    let _simulation = Simulation::start();
    let server = upstream();
    let issuer = Issuer::start();
    let gate = start(&config(&server, &issuer.auth(), &staff("open")));
    let claims = issuer.claims(&json!({ "iat": now_s() - 600 }));
    let old = Key::new("ES256", "k0").sign(&Value::Null, &claims);
    assert_eq!(echo(&gate, &old).status, 401);

    let next = Key::new("ES256", "k2");
    let token = next.sign(&Value::Null, &issuer.claims(&json!({})));
    pause(Duration::from_secs(20));
    issuer.change(|state| state.fault = Fault::HtmlKeys);
    assert_eq!(
        (echo(&gate, &token).status, issuer.asked("/keys")),
        (503, 3)
    );

    pause(Duration::from_secs(12));
    issuer.change(|state| (state.fault, state.keys) = (Fault::None, vec![next.jwk()]));
    assert_eq!(echo(&gate, &token).status, 200);
}

#[test]
fn an_extra_fetch_does_not_put_off_the_renewal() {
    let _simulation = Simulation::start();
    let server = upstream();
    let issuer = Issuer::start();
    issuer.change(|state| state.is_short_lived = true);
    let gate = start(&config(&server, &issuer.auth(), &staff("open")));
    pause(Duration::from_secs(60));
    let forged = Key::new("ES256", "k1").sign(&Value::Null, &issuer.claims(&json!({})));
    assert_eq!(
        (echo(&gate, &forged).status, issuer.asked("/keys")),
        (401, 2)
    );
    pause(Duration::from_secs(270));
    assert_eq!(issuer.asked("/keys"), 3);
}

#[test]
fn a_failed_renewal_begins_the_pause_again() {
    let _simulation = Simulation::start();
    let server = upstream();
    let issuer = Issuer::start();
    issuer.change(|state| state.fault = Fault::HtmlKeys);
    let gate = Gate::start(&config(&server, &issuer.auth(), &staff("open")));
    // The fifth and the sixth attempt are 16 s apart, and the first pause ends between them.
    within(Duration::from_secs(60), "the fifth attempt", || {
        issuer.asked("/keys") == 5
    });
    pause(Duration::from_secs(15));
    let status = echo(&gate, &issuer.token(json!({}))).status;
    assert_eq!((status, issuer.asked("/keys")), (503, 5));
}

#[test]
fn a_new_key_under_the_old_id_causes_one_fetch() {
    let (server, issuer) = (upstream(), Issuer::start());
    let gate = start(&config(&server, &issuer.auth(), &staff("open")));
    let next = Key::new("ES256", "k1");
    issuer.change(|state| state.keys = vec![next.jwk()]);
    let token = next.sign(&Value::Null, &issuer.claims(&json!({})));
    eventually("the new key is known", || echo(&gate, &token).status == 200);
    assert_eq!(echo(&gate, &issuer.token(json!({}))).status, 401);
    assert_eq!(issuer.asked("/keys"), 2);
}

#[test]
fn an_answer_that_is_no_key_set_loses_no_key() {
    let server = upstream();
    for (fault, why) in [
        (Fault::HtmlKeys, "the reply is not JSON"),
        (Fault::EndlessKeys, "the reply has over 262144 bytes"),
        (Fault::None, "the key set has no RSA"),
    ] {
        let issuer = Issuer::start();
        let gate = start(&config(&server, &issuer.auth(), &staff("open")));
        issuer.change(|state| (state.fault, state.keys) = (fault, Vec::new()));
        let of_next_key = Key::new("ES256", "k2").sign(&Value::Null, &issuer.claims(&json!({})));
        assert_eq!(echo(&gate, &of_next_key).status, 503, "{fault:?}");
        assert_eq!(
            echo(&gate, &issuer.token(json!({}))).status,
            200,
            "{fault:?}"
        );
        eventually(why, || done(&gate, &["status"]).contains(why));
    }
}

#[test]
fn keys_that_the_first_format_stored_verify_a_token() {
    let fixture = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored/issuers-1");
    // Its issuer is a port of loopback at which nothing listens.
    let (server, auth) = (
        upstream(),
        json!({ "issuer": "http://127.0.0.1:1", "audience": "gate" }),
    );
    let gate = Gate::start(&config(&server, &auth, &staff("open")));
    let (name, kept) = ("10d8eb39449320b2.json", gate.state().join("issuers"));
    std::fs::create_dir(&kept).unwrap();
    std::fs::copy(fixture.join(name), kept.join(name)).unwrap();
    let gate = gate.restart(Signal::KILL);
    let token = std::fs::read_to_string(fixture.join("token")).unwrap();
    eventually("the token is accepted", || {
        echo(&gate, token.trim()).status == 200
    });
    assert!(
        done(&gate, &["auth", "people"]).contains("ad41e36c633f55b77ce80c66c8178c8e"),
        "counters are stored under this key"
    );
}

#[test]
fn metadata_of_another_issuer_or_with_a_url_without_tls_is_not_used() {
    let server = upstream();
    for (change, why) in [
        (
            json!({ "issuer": "https://other.example.com" }),
            "its metadata calls it `https://other.example.com`",
        ),
        (
            json!({ "token_endpoint": "http://login.invalid/token" }),
            "which is no https URL",
        ),
        (json!({ "jwks_uri": null }), "has no `jwks_uri`"),
    ] {
        let issuer = Issuer::start();
        issuer.change(|state| state.metadata = change);
        let gate = Gate::start(&config(&server, &issuer.auth(), &staff("open")));
        eventually(why, || done(&gate, &["status"]).contains(why));
        assert_eq!(
            (
                echo(&gate, &issuer.token(json!({}))).status,
                issuer.asked("/keys")
            ),
            (503, 0)
        );
    }
}

#[test]
fn an_issuer_that_is_no_oauth_server_has_its_keys_at_a_url_or_in_a_file() {
    let _simulation = Simulation::start();
    let (server, issuer, dir) = (upstream(), Issuer::start(), tempfile::tempdir().unwrap());
    let write = |key: &Key| {
        std::fs::write(
            dir.path().join("keys.json"),
            json!({ "keys": [key.jwk()] }).to_string(),
        )
    };
    write(&issuer.key).unwrap();
    let auth = json!([
        { "issuer": "kubernetes/serviceaccount", "audience": "gate", "jwks": dir.path().join("keys.json") },
        { "issuer": "ci", "audience": "gate", "jwks": format!("{}/keys", issuer.url) },
    ]);
    let grants = json!([{ "id": "jobs", "who": { "iss": ["kubernetes/serviceaccount", "ci"] }, "servers": { "s": "open" } }]);
    let gate = start(&config(&server, &auth, &grants));
    let [of_file, of_url] =
        ["kubernetes/serviceaccount", "ci"].map(|name| issuer.token(json!({ "iss": name })));
    assert_eq!(
        [echo(&gate, &of_file).status, echo(&gate, &of_url).status],
        [200, 200]
    );
    assert_eq!(issuer.asked("/.well-known"), 0);
    write(&Key::new("ES256", "k2")).unwrap();
    eventually("the file's old key is gone", || {
        echo(&gate, &of_file).status == 401
    });
    assert_eq!(echo(&gate, &of_url).status, 200);
}

#[test]
fn an_opaque_token_is_asked_about_once_and_a_silent_provider_means_503() {
    let _simulation = Simulation::start();
    let (server, issuer) = (upstream(), Issuer::start());
    let auth = changed(
        issuer.auth(),
        &json!({ "introspect": true, "client_id": "gate", "client_secret": "s" }),
    );
    let gate = start(&config(&server, &auth, &staff("open")));
    let answer = |changes: Value| {
        issuer.change(|state| {
            state.answer = changed(issuer.claims(&json!({ "active": true })), &changes)
        })
    };
    answer(json!({}));
    // A call that comes between the answer and its storing would ask again.
    issuer.change(|state| state.fault = Fault::Slow);
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| assert_eq!(echo(&gate, "good").status, 200));
        }
    });
    assert_eq!(issuer.asked("/introspect"), 1);
    issuer.change(|state| state.fault = Fault::None);
    for (token, changes) in [
        ("inactive", json!({ "active": false })),
        ("active-as-text", json!({ "active": "true" })),
        (
            "of-another-issuer",
            json!({ "iss": "https://other.example.com" }),
        ),
        ("of-a-neighbour", json!({ "aud": "other" })),
        ("refresh", json!({ "token_type": "refresh_token" })),
        ("endless", json!({ "exp": null })),
    ] {
        answer(changes);
        assert_eq!(
            [echo(&gate, token).status, echo(&gate, token).status],
            [401, 401],
            "{token}"
        );
    }
    assert_eq!(echo(&gate, "tg_mistyped").status, 401);
    assert_eq!(
        issuer.asked("/introspect"),
        1 + 6,
        "neither twice, nor about a grant's token"
    );
    issuer.change(|state| state.fault = Fault::Down);
    assert_eq!(
        [echo(&gate, "new").status, echo(&gate, "good").status],
        [503, 200]
    );
}

#[test]
fn an_address_that_sends_junk_gets_429_and_few_questions_while_good_tokens_pass() {
    let _simulation = Simulation::start();
    let (server, issuer) = (upstream(), Issuer::start());
    let auth = changed(
        issuer.auth(),
        &json!({ "introspect": true, "client_id": "gate", "client_secret": "s" }),
    );
    let gate =
        start(&(config(&server, &auth, &staff("open")) + "bounds: { failed_tokens_minute: 3 }\n"));
    // An answer that ends now is asked for again with each request.
    let active = issuer.claims(&json!({ "active": true, "exp": issuer::now_s() }));
    issuer.change(|state| state.answer = active.clone());
    assert_eq!(echo(&gate, "known").status, 200);

    issuer.change(|state| (state.answer, state.asked) = (json!({ "active": false }), Vec::new()));
    let began = clock::instant();
    let statuses: Vec<_> = (0..100)
        .map(|n| echo(&gate, &format!("junk-{n}")).status)
        .collect();
    let throttled = statuses.iter().filter(|status| **status == 429).count();
    assert!(
        statuses[0] == 401 && throttled >= 94,
        "a minute may have ended, and no more: {statuses:?}"
    );
    let most = 2 * 3 + 4 * (1 + clock::since(began).as_millis() as usize / 500);
    assert!(issuer.asked("/introspect") <= most);

    issuer.change(|state| state.answer = active);
    assert_eq!(echo(&gate, "known").status, 200);
    eventually("a new token gets its turn", || {
        echo(&gate, "new").status == 200
    });
}
