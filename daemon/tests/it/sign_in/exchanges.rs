//! One sign-in reaches servers by token exchange and by ID-JAG (docs/src/single-sign-on.md).

use daemon_tests_support::{
    operator::done,
    setups::{
        company::person,
        own_tokens::{App, Browser, Tokens},
        sign_in::start,
        single_sign_on::{EXCHANGE, Federation, ID_JAG, JWT_BEARER, assertion, call, present},
        stored::assert_has,
    },
    *,
};
use serde_json::json;
use std::time::Duration;

fn signed_in(federation: &Federation) -> (Gate, App, Tokens) {
    let gate = start(&federation.config());
    let app = App::new(gate.address);
    let tokens = federation.sign_in(&app, &person("ana", &[]));
    (gate, app, tokens)
}

fn connect_page(federation: &Federation, gate: &Gate) -> String {
    let company = &federation.company;
    // This sign-in must not replace the tokens that the provider takes.
    let mut grants = None;
    company.issuer.change(|state| grants = state.grants.take());
    let mut browser = Browser::at(gate.address);
    let departure = browser.get("/connect");
    let id_token = company.is_at_provider(&person("ana", &[]));
    browser.visit_provider(&departure, &company.issuer, &id_token);
    company.issuer.change(|state| state.grants = grants);
    browser.get("/connect").text()
}

#[test]
fn one_sign_in_reaches_both_servers_and_each_gets_only_its_own_token() {
    let federation = Federation::default();
    let (gate, _, tokens) = signed_in(&federation);
    for server in ["s", "t", "s", "t"] {
        assert_eq!(call(&gate, server, &tokens.access).status, 200);
    }
    let company = &federation.company;
    for (server, own, other) in [
        (&company.server, "meant-for-s", "meant-for-t"),
        (&federation.vendor, "meant-for-t", "meant-for-s"),
    ] {
        let seen = format!("{:?}", server.recorder().requests());
        assert_has(&seen, &[own]);
        for secret in [other, "access-1", "tga_", "eyJ"] {
            assert!(
                !seen.contains(secret) && !gate.log().contains(secret),
                "{secret}"
            );
        }
    }
    let [exchanged, asserted] = &company.issuer.forms(EXCHANGE)[..] else {
        panic!("each token is asked for once");
    };
    assert_eq!(exchanged["subject_token"], "access-1");
    assert_eq!(exchanged["resource"], company.server.url());
    assert_has(&asserted["subject_token_type"], &["id_token"]);
    assert_eq!(asserted["audience"], federation.vendors_issuer.url);
    assert_eq!(asserted["resource"], federation.vendor.url());
    assert_eq!(
        [&asserted["scope"], &asserted["client_id"]],
        ["read", "gate"]
    );
    assert!(asserted["Authorization"].is_null());
    let redeemed = federation.vendors_issuer.forms(JWT_BEARER);
    assert_eq!(redeemed.len(), 1);
    assert_ne!(redeemed[0]["assertion"], asserted["subject_token"]);
    let page = connect_page(&federation, &gate);
    assert_eq!(
        page.matches("Connected by your sign-in").count(),
        2,
        "{page}"
    );
    assert_eq!(company.issuer.forms(ID_JAG).len(), 1);
}

#[test]
fn a_server_that_is_added_later_renews_the_providers_token_and_the_client_stays_signed_in() {
    let mut federation = Federation::default();
    federation.servers["s"]["oauth"] = json!(null);
    let (gate, app, tokens) = signed_in(&federation);
    federation.servers["s"]["oauth"] = "on_behalf_of".into();
    federation.servers["s"]["scopes"] = "api://s/.default".into();
    gate.rewrite(&federation.config());
    done(&gate, &["reload"]);
    assert_eq!(call(&gate, "s", &tokens.access).status, 200);
    let issuer = &federation.company.issuer;
    assert_eq!(issuer.forms("on_behalf_of")[0]["assertion"], "access-2");
    Tokens::of(&app.refresh(&tokens.refresh));
    assert_eq!(issuer.forms("refresh-1").len(), 1);
}

#[test]
fn a_token_for_an_assertion_is_no_connected_account() {
    let mut federation = Federation::default();
    let (gate, _, tokens) = signed_in(&federation);
    assert_eq!(call(&gate, "t", &tokens.access).status, 200);
    federation.servers["t"]["oauth"] = "person".into();
    gate.rewrite(&federation.config());
    done(&gate, &["reload"]);
    call(&gate, "t", &tokens.access);
    assert_eq!(federation.vendor.recorder().count("echo"), 1);
    assert_has(
        done(&gate, &["server", "connections", "t"]),
        &["`oauth` has changed"],
    );
}

#[test]
fn without_an_id_token_after_a_refresh_the_refresh_token_stands_for_the_person() {
    let mut federation = Federation::default();
    federation.servers["t"]["oauth"] = "person".into();
    let gate = start(&federation.config().replace(r#","t":"open""#, ""));
    let tokens = federation.sign_in(&App::new(gate.address), &person("ana", &[]));
    federation.servers["t"]["oauth"] = "id_jag".into();
    gate.rewrite(&federation.config());
    done(&gate, &["reload"]);
    let issuer = &federation.company.issuer;
    issuer.change(|state| state.answer["id_token"] = json!(null));
    assert_eq!(call(&gate, "t", &tokens.access).status, 200);
    let asked = &issuer.forms(ID_JAG)[0];
    assert_eq!(asked["subject_token"], "refresh-2");
    assert_has(&asked["subject_token_type"], &["refresh_token"]);
}

#[test]
fn an_assertion_is_used_until_it_expires_or_its_server_refuses_it_a_second_time() {
    let _simulation = Simulation::beside_processes();
    let federation = Federation::default();
    let (gate, app, tokens) = signed_in(&federation);
    let counts_after_call = |token: &str| {
        assert_eq!(call(&gate, "t", token).status, 200);
        let redeemed = federation.vendors_issuer.forms(JWT_BEARER).len();
        (federation.company.issuer.forms(ID_JAG).len(), redeemed)
    };
    assert_eq!(counts_after_call(&tokens.access), (1, 1));
    pause(Duration::from_secs(61));
    assert_eq!(counts_after_call(&tokens.access), (1, 2));

    let used = federation.vendors_issuer.forms(JWT_BEARER)[0]["assertion"].clone();
    federation.vendors_issuer.change(|state| {
        state.grants = Some(Box::new(move |form, usual| {
            let refusal = (form["assertion"] == used).then(|| json!({ "error": "invalid_grant" }));
            refusal.unwrap_or(usual.clone())
        }));
    });
    pause(Duration::from_secs(61));
    assert_eq!(counts_after_call(&tokens.access), (2, 4));
    pause(Duration::from_secs(301));
    let next = Tokens::of(&app.refresh(&tokens.refresh));
    assert_eq!(counts_after_call(&next.access), (3, 5));
}

#[test]
fn a_refusal_tells_the_person_and_the_operator_why_and_no_other_token_goes_to_the_server() {
    let federation = Federation::default();
    let (gate, _, tokens) = signed_in(&federation);
    federation.company.issuer.change(|state| {
        state.grants = Some(Box::new(|form, usual| {
            match form["requested_token_type"].as_str() {
                Some(ID_JAG) => json!({ "access_token": "for-anything" }),
                None => usual.clone(),
                _ => json!({ "error": "access_denied", "error_description": "not <b>assigned" }),
            }
        }));
    });
    for (server, why) in [
        ("s", "access_denied: not <b>assigned"),
        ("t", "is no ID-JAG"),
    ] {
        assert_has(
            call(&gate, server, &tokens.access).text(),
            &["in your name", why],
        );
        eventually("the log says why", || gate.log().contains(why));
    }
    assert_has(gate.log(), &["no token for `ana`"]);
    assert_eq!(federation.vendors_issuer.asked("/token"), 0);
    assert_has(
        connect_page(&federation, &gate),
        &["Not connected", "not &lt;b&gt;assigned", "is no ID-JAG"],
    );
}

#[test]
fn a_stop_a_sign_out_and_an_offboarding_end_the_use_of_a_servers_token() {
    let federation = Federation::default();
    let revocation =
        json!({ "revocation_endpoint": format!("{}/revoke", federation.vendors_issuer.url) });
    federation.vendors_issuer.change(|state| {
        state.metadata = revocation;
        state.replies.insert("/revoke", ("200 OK", String::new()));
    });
    let (gate, app, tokens) = signed_in(&federation);
    let served = |tokens: &Tokens| {
        let replies = ["s", "t"].map(|server| call(&gate, server, &tokens.access));
        replies.map(|reply| reply.status == 200 && reply.denial().is_none())
    };
    assert_eq!(served(&tokens), [true; 2]);
    done(&gate, &["stop", "person", "ana", "--reason", "Drill"]);
    assert_eq!(served(&tokens), [false; 2]);
    done(&gate, &["resume", "person", "ana"]);
    done(&gate, &["auth", "sign-out", "ana"]);
    assert_eq!(served(&tokens), [false; 2]);

    let again = federation.sign_in(&app, &person("ana", &[]));
    eventually("the new sign-in gets a new assertion", || {
        served(&again) == [true; 2] && federation.company.issuer.forms(ID_JAG).len() == 2
    });
    done(&gate, &["auth", "offboard", "ana", "--yes"]);
    assert_eq!(served(&again), [false; 2]);
    eventually("the token is revoked", || {
        federation.vendors_issuer.asked("/revoke") > 0
    });
}

#[test]
fn a_client_with_an_assertion_shares_the_persons_id_jag_but_no_exchange() {
    let federation = Federation::default();
    let gate = start(&federation.config());
    let asserted = assertion(&federation.company.issuer, &json!({ "groups": [] }));
    let token = Tokens::of(&present(gate.address, &asserted, &json!({}))).access;
    assert_has(
        call(&gate, "t", &token).text(),
        &["needs a sign-in with a browser"],
    );
    federation.sign_in(&App::new(gate.address), &person("ana", &[]));
    eventually("it is served", || call(&gate, "t", &token).status == 200);
    assert_has(
        call(&gate, "s", &token).text(),
        &["needs a sign-in with a browser"],
    );
}

#[test]
fn each_sign_in_exchanges_its_own_token() {
    let federation = Federation::default();
    let (gate, app, older) = signed_in(&federation);
    // The provider takes only the tokens of the latest sign-in.
    let newer = federation.sign_in(&app, &person("ana", &[]));
    assert_eq!(call(&gate, "s", &older.access).status, 401);
    assert_eq!(call(&gate, "s", &newer.access).status, 200);
    assert_eq!(call(&gate, "s", &older.access).status, 401);
}

#[test]
fn useless_assertions_are_asked_for_after_growing_pauses() {
    let _simulation = Simulation::beside_processes();
    let mut federation = Federation::default();
    federation.servers["t"]["audience"] = "api://t".into();
    let (gate, _, tokens) = signed_in(&federation);
    let vendor = &federation.vendors_issuer;
    vendor.change(|state| {
        state.grants = Some(Box::new(|_, _| json!({ "error": "invalid_grant" })));
    });
    let assertions_after = |seconds| {
        pause(Duration::from_secs(seconds));
        assert_has(call(&gate, "t", &tokens.access).text(), &["invalid_grant"]);
        federation.company.issuer.forms(ID_JAG).len()
    };
    assert_eq!([0, 3, 3, 8, 12].map(assertions_after), [1, 2, 2, 3, 3]);
    vendor.change(|state| state.grants = None);
    pause(Duration::from_secs(3));
    assert_eq!(call(&gate, "t", &tokens.access).status, 200);
}
