//! Clients that come with an ID-JAG: the threats of docs/src/single-sign-on.md.

use daemon_tests_support::{
    issuer::{Issuer, now_s},
    operator::done,
    setups::{
        company::{Company, person},
        own_tokens::{App, Browser, Tokens, URL, error},
        sign_in::{echo, json_of, start},
        single_sign_on::{CLAUDE, assertion, call, present},
        stored::assert_has,
    },
    *,
};
use serde_json::{Value, json};
use std::time::Duration;

fn token(company: &Company, gate: &Gate, claims: &Value) -> String {
    Tokens::of(&present(
        gate.address,
        &assertion(&company.issuer, claims),
        &json!({}),
    ))
    .access
}

fn sign_ins(gate: &Gate) -> Vec<Value> {
    let found: Value = serde_json::from_str(&done(gate, &["auth", "sign-ins", "--json"])).unwrap();
    found["sign_ins"].as_array().unwrap().clone()
}

/// A company that revokes no group, which an assertion without groups could not rule out.
fn without_revocations() -> Company {
    let mut company = Company::default();
    company.grants.as_array_mut().unwrap().pop();
    company
}

#[test]
fn an_assertion_gives_a_token_for_its_resource_and_only_to_its_admitted_client() {
    let mut company = without_revocations();
    let listed = "https://agents.example.com/client.json";
    company.auth["clients"] = json!(["loopback", "claude", listed]);
    company.grants[0]["servers"]["t"] = "open".into();
    company.grants[0]["who"] = json!({ "client_id": ["claude", listed] });
    let gate = start(&company.config());
    let issuer = &company.issuer;
    let stranger = Issuer::start();
    let of = |changes: Value| assertion(issuer, &changes);
    for (name, refused) in [
        (
            "another audience",
            of(json!({ "aud": "https://other.example.com" })),
        ),
        ("two audiences", of(json!({ "aud": [URL, "other"] }))),
        ("another client", of(json!({ "client_id": listed }))),
        ("expired", of(json!({ "exp": now_s() - 100 }))),
        ("undated", of(json!({ "iat": null }))),
        ("bound to a key", of(json!({ "cnf": { "jkt": "k" } }))),
        ("another issuer", assertion(&stranger, &json!({}))),
        (
            "another key",
            assertion(&stranger, &json!({ "iss": issuer.url })),
        ),
        (
            "an ID token",
            issuer.token(json!({ "aud": URL, "client_id": CLAUDE })),
        ),
    ] {
        assert_eq!(
            error(&present(gate.address, &refused, &json!({}))),
            "invalid_grant",
            "{name}"
        );
    }
    let registered = App::new(gate.address).id;
    for id in [
        &registered,
        "loopback",
        "https://chatgpt.com/oauth/client.json",
    ] {
        let client = json!({ "client_id": id });
        assert_eq!(
            error(&present(gate.address, &of(client.clone()), &client)),
            "invalid_client"
        );
    }
    let narrow = of(json!({ "groups": [], "resource": format!("{URL}/mcp/s") }));
    for (asserted, fields) in [
        (&narrow, json!({ "resource": URL })),
        (
            &of(json!({ "resource": "https://other.example.com" })),
            json!({}),
        ),
    ] {
        assert_eq!(
            error(&present(gate.address, asserted, &fields)),
            "invalid_target"
        );
    }
    assert_eq!(
        (echo(&gate, &narrow).status, sign_ins(&gate).len()),
        (401, 0)
    );

    for _ in 0..2 {
        let reply = present(gate.address, &narrow, &json!({}));
        assert!(json_of(&reply)["expires_in"].as_u64() > Some(86_000));
        let tokens = Tokens::of(&reply);
        assert_eq!(
            (echo(&gate, &tokens.access).denial(), &*tokens.refresh),
            (None, "")
        );
        assert_eq!(call(&gate, "t", &tokens.access).status, 401);
    }
    assert_eq!(sign_ins(&gate).len(), 1);
    gate.audit(1, |line| line["action"] == "person.sign_in");
    let client = json!({ "client_id": listed });
    Tokens::of(&present(gate.address, &of(client.clone()), &client));
}

#[test]
fn an_assertion_without_groups_lifts_no_restriction_and_no_revocation() {
    let mut company = Company::default();
    let gate = start(&company.config());
    let refused = present(
        gate.address,
        &assertion(&company.issuer, &json!({})),
        &json!({}),
    );
    assert_has(
        refused.text(),
        &["invalid_grant", &format!("{URL}/connect")],
    );

    company.grants.as_array_mut().unwrap().pop();
    gate.rewrite(&company.config());
    done(&gate, &["reload"]);
    assert!(
        echo(&gate, &token(&company, &gate, &json!({})))
            .denial()
            .is_some()
    );
    let with_groups = token(&company, &gate, &json!({ "groups": ["staff"] }));
    assert_eq!(echo(&gate, &with_groups).denial(), None);
    // An assertion is not kept as the person's record.
    assert!(
        echo(&gate, &token(&company, &gate, &json!({})))
            .denial()
            .is_some()
    );
    let restrict = "grant create --id late --who roles=temporary --restricts --server s=quiet";
    done(&gate, &restrict.split(' ').collect::<Vec<_>>());
    assert!(echo(&gate, &with_groups).denial().is_some());
}

#[test]
fn the_record_completes_an_assertion_for_a_day_and_an_ended_one_stays_ended() {
    let _simulation = Simulation::beside_processes();
    let company = without_revocations();
    let gate = start(&company.config());
    let visit = |person: &Value| {
        company.open_connect(
            &mut Browser::at(gate.address),
            &company.is_at_provider(person),
        );
    };
    visit(&person("ana", &["staff"]));
    visit(&person("carl", &["contractors"]));
    let carls = token(&company, &gate, &json!({ "sub": "carl" }));
    assert!(echo(&gate, &carls).denial().is_some());
    let id = sign_ins(&gate)[0]["id"].as_str().unwrap().to_owned();
    done(&gate, &["auth", "sign-out", "carl", "--id", &id]);

    let pass = |seconds| {
        leap(Duration::from_secs(seconds));
        pause(Duration::from_secs(10));
    };
    pass(23 * 3_600);
    assert_eq!(echo(&gate, &carls).status, 401);
    let anas = token(&company, &gate, &json!({}));
    assert_eq!(echo(&gate, &anas).denial(), None);
    pass(3_600);
    assert!(echo(&gate, &anas).denial().is_some());
    visit(&person("ana", &["staff"]));
    pass(30);
    assert_eq!(echo(&gate, &anas).denial(), None);
}

#[test]
fn a_revocation_by_address_holds_although_the_record_keeps_no_names() {
    for claim in ["email", "sub"] {
        let mut company = without_revocations();
        company.auth["names"] = false.into();
        let gate = start(&company.config());
        let visit = |name| {
            let id_token = company.is_at_provider(&person(name, &["staff"]));
            company.open_connect(&mut Browser::at(gate.address), &id_token);
        };
        let revoke = |who: &str| done(&gate, &["grant", "revoke", "--who", who]);
        visit("ana");
        visit("ben");
        let anas = token(&company, &gate, &json!({}));
        revoke("sub=cy");
        assert_eq!(echo(&gate, &anas).status, 200);

        revoke(&format!("{claim}=ana@example.com"));
        assert_eq!(echo(&gate, &anas).status, 403, "{claim}");
        let ask = |name| {
            let asserted = assertion(&company.issuer, &json!({ "sub": name }));
            present(gate.address, &asserted, &json!({}))
        };
        assert_has(ask("ben").text(), &["invalid_grant", "/connect"]);
        visit("ana");
        visit("ben");
        assert_eq!(error(&ask("ana")), "invalid_grant");
        assert_eq!(echo(&gate, &Tokens::of(&ask("ben")).access).status, 200);
    }
}

#[test]
fn a_stop_a_sign_out_and_an_offboarding_end_its_tokens_and_refuse_earlier_assertions() {
    let company = Company::default();
    let gate = start(&company.config());
    let dated = |iat: u64| assertion(&company.issuer, &json!({ "groups": [], "iat": iat }));
    let ask = |assertion: &str| present(gate.address, assertion, &json!({}));
    let [first, second, unused] = [(); 3].map(|()| dated(now_s()));
    let lost = Tokens::of(&ask(&first)).access;
    let id = sign_ins(&gate)[0]["id"].as_str().unwrap().to_owned();
    let kept = Tokens::of(&ask(&second)).access;
    done(&gate, &["stop", "person", "ana", "--reason", "Drill"]);
    assert!(echo(&gate, &kept).denial().is_some());
    done(&gate, &["resume", "person", "ana"]);

    done(&gate, &["auth", "sign-out", "ana", "--id", &id]);
    assert_eq!(
        [&lost, &kept].map(|token| echo(&gate, token).status),
        [401, 200]
    );
    assert_eq!(error(&ask(&first)), "invalid_grant");
    done(&gate, &["auth", "sign-out", "ana"]);
    assert_eq!(echo(&gate, &kept).status, 401);
    assert_eq!(error(&ask(&unused)), "invalid_grant");

    let later = Tokens::of(&ask(&dated(now_s() + 2))).access;
    assert_eq!(echo(&gate, &later).status, 200);
    done(&gate, &["auth", "offboard", "ana", "--yes"]);
    assert_eq!(echo(&gate, &later).status, 403);
    assert_eq!(error(&ask(&dated(now_s() + 2))), "invalid_grant");
}

#[test]
fn many_assertions_end_the_oldest_of_their_kind_and_no_sign_in_with_a_browser() {
    let company = Company::default();
    let gate = start(&company.config());
    let app = App::new(gate.address);
    let of_browser = company.sign_in(&app, &person("ana", &[]));
    let tokens: Vec<_> = (0..21)
        .map(|_| token(&company, &gate, &json!({})))
        .collect();
    eventually("the oldest ends", || echo(&gate, &tokens[0]).status == 401);
    assert_eq!(sign_ins(&gate).len(), 21);
    assert_eq!(app.refresh(&of_browser.refresh).status, 200);
}
