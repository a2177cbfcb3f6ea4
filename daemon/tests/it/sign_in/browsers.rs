//! `SignIn`, with which the dashboard and the pages for connections learn who a browser's user is.

use daemon_tests_support::{
    issuer::{Issuer, Key, changed},
    setups::sign_in::{CALLBACK, Nodes, field},
};
use serde_json::{Value, json};

#[test]
fn an_id_token_of_another_sign_in_client_issuer_or_key_names_nobody() {
    let (issuer, stranger) = (Issuer::start(), Key::new("ES256", "k1"));
    let nodes = Nodes::new(&issuer.url);
    for (key, changes, is_accepted) in [
        (&issuer.key, json!({}), true),
        (
            &issuer.key,
            json!({ "aud": ["gate", "other"], "azp": "gate" }),
            true,
        ),
        (&issuer.key, json!({ "aud": ["gate", "other"] }), false),
        (&issuer.key, json!({ "azp": "other" }), false),
        (&issuer.key, json!({ "aud": "other" }), false),
        (&issuer.key, json!({ "nonce": "another" }), false),
        (&issuer.key, json!({ "nonce": null }), false),
        (
            &issuer.key,
            json!({ "iss": "https://other.example.com" }),
            false,
        ),
        (&issuer.key, json!({ "exp": 1 }), false),
        (&stranger, json!({}), false),
    ] {
        let began = nodes.begin();
        let claims = issuer.claims(&json!({ "nonce": field(&began.location, "nonce") }));
        let token = key.sign(&Value::Null, &changed(claims, &changes));
        issuer.change(|state| state.answer = json!({ "id_token": token }));
        let back = format!(
            "{CALLBACK}?code=c&state={}",
            field(&began.location, "state").unwrap()
        );
        assert_eq!(
            nodes.finish(&back, &began).is_ok(),
            is_accepted,
            "{changes}"
        );
    }
}

#[test]
fn only_at_okta_the_sub_of_an_id_token_stands_for_uid() {
    let issuer = Issuer::start();
    for (provider, subject, person) in [
        ("okta", "uid", Some("alice")),
        ("okta", "oid", None),
        ("none", "uid", None),
    ] {
        let nodes = Nodes::with(
            &issuer.url,
            &json!({ "provider": provider, "subject": subject }),
        );
        let began = nodes.begin();
        let token = issuer.token(json!({ "nonce": field(&began.location, "nonce") }));
        issuer.change(|state| state.answer = json!({ "id_token": token }));
        let back = format!(
            "{CALLBACK}?code=c&state={}",
            field(&began.location, "state").unwrap()
        );
        let arrival = nodes.finish(&back, &began).ok();
        assert_eq!(
            arrival.as_ref().map(|arrival| &*arrival.identity.subject),
            person
        );
    }
}
