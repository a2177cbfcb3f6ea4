//! The ways in which a sign-in ends on one node (docs/src/leaving.md).

use super::serve;
use daemon_tests_support::{
    dashboard::{between, encoded, request},
    operator::done,
    setups::{
        company::{Company, person},
        own_tokens::{App, Browser, Tokens, error},
        sign_in::echo,
        stored::assert_has,
    },
    *,
};
use serde_json::{Value, json};

fn ids(gate: &Gate, person: &str) -> Vec<String> {
    let found: Value =
        serde_json::from_str(&done(gate, &["auth", "sign-ins", person, "--json"])).unwrap();
    let all = found["sign_ins"].as_array().unwrap().iter();
    all.map(|sign_in| sign_in["id"].as_str().unwrap().to_owned())
        .collect()
}

#[track_caller]
fn assert_ended(gate: &Gate, app: &App, tokens: &Tokens) {
    eventually("the access token is refused", || {
        echo(gate, &tokens.access).status == 401
    });
    assert_eq!(error(&app.refresh(&tokens.refresh)), "invalid_grant");
}

#[test]
fn an_operator_ends_one_sign_in_or_all_and_the_person_can_sign_in_again() {
    let mut company = Company::default();
    company.auth["audience"] = "gate".into();
    let (gate, dashboard) = serve(&company);
    let app = App::new(gate.address);
    let ana = person("ana", &["admins"]);
    let lost = company.sign_in(&app, &ana);
    let id = ids(&gate, "ana@example.com").remove(0);
    let kept = company.sign_in(&app, &ana);
    let tab = company
        .open_dashboard(dashboard, &company.is_at_provider(&ana))
        .unwrap();
    let of_provider = company.issuer.token(ana.clone());
    assert_eq!(ids(&gate, "ana").len(), 3);
    assert_has(
        told(&ask(&gate, &["auth", "sign-out", "ana", "--id", "7"])),
        &["nothing was done"],
    );

    assert_has(
        done(&gate, &["auth", "sign-out", "ana", "--id", &id]),
        &[&id],
    );
    assert_ended(&gate, &app, &lost);
    assert_eq!(
        [&kept.access, &of_provider].map(|token| echo(&gate, token).status),
        [200; 2]
    );
    assert_has(
        tab.page("grants/person?name=ana"),
        &["Sign out everywhere", "dashboard", "Offboard"],
    );
    assert_eq!(company.issuer.asked("/revoke"), 0);

    done(&gate, &["auth", "sign-out", "ana"]);
    assert_ended(&gate, &app, &kept);
    assert_eq!(echo(&gate, &of_provider).status, 401);
    assert_eq!(tab.get("grants", &[]).status, 403);
    assert_eq!(
        (ids(&gate, "ana").len(), company.issuer.asked("/revoke")),
        (0, 1)
    );
    gate.audit(2, |line| line["action"] == "person.sign_out");
    assert!(!done(&gate, &["stop", "list"]).contains("person"));
    assert_eq!(echo(&gate, &company.sign_in(&app, &ana).access).status, 200);
}

#[test]
fn a_client_ends_its_own_sign_in_and_a_person_ends_all_of_theirs() {
    let company = Company::default();
    let (gate, _) = serve(&company);
    let app = App::new(gate.address);
    let ana = person("ana", &[]);
    let [first, second, third] = [(); 3].map(|()| company.sign_in(&app, &ana));
    let bens = company.sign_in(&app, &person("ben", &[]));
    for token in [&first.refresh, &second.access, "tgr_unknown"] {
        let revoked = request(
            gate.address,
            "POST /revoke",
            &[],
            &encoded(&[("token", token)]),
        );
        assert_eq!(revoked.status, 200);
    }
    assert_ended(&gate, &app, &first);
    assert_ended(&gate, &app, &second);
    assert_eq!(echo(&gate, &third.access).status, 200);

    let mut browser = Browser::at(gate.address);
    let page = company
        .open_connect(&mut browser, &company.is_at_provider(&ana))
        .text();
    assert_eq!(
        browser
            .send("POST /connect", &[], "sign_out=all&csrf=guessed")
            .status,
        403
    );
    let form = encoded(&[
        ("sign_out", "all"),
        ("csrf", between(&page, r#"name="csrf" value=""#, "\"")),
    ]);
    assert_has(
        browser.send("POST /connect", &[], &form).text(),
        &["You are signed out"],
    );
    assert_ended(&gate, &app, &third);
    assert_eq!(browser.get("/connect").status, 303);
    assert_eq!(echo(&gate, &bens.access).status, 200);
}

#[test]
fn lifting_a_revocation_revives_no_sign_in() {
    let company = Company::default();
    let (gate, _) = serve(&company);
    let app = App::new(gate.address);
    let tokens = company.sign_in(&app, &person("ana", &[]));
    let revoked = told(&ask(
        &gate,
        &["grant", "revoke", "--who", "email=ana@example.com"],
    ));
    done(
        &gate,
        &["grant", "delete", between(&revoked, "grant delete ", "\n")],
    );
    company.is_at_provider(&json!({ "sub": "ana", "email": "new@example.com" }));
    assert_ended(&gate, &app, &tokens);
}

#[test]
fn a_stop_of_a_person_names_their_issuer() {
    let server = upstream();
    let issuers = [(); 2].map(|()| issuer::Issuer::start());
    let auth: Value = issuers.iter().map(|issuer| issuer.auth()).collect();
    let grant = |(id, issuer): (&str, &issuer::Issuer)| json!({ "id": id, "who": { "iss": issuer.url }, "servers": { "s": "open" } });
    let grants: Value = ["a", "b"].into_iter().zip(&issuers).map(grant).collect();
    let gate = setups::sign_in::start(&setups::sign_in::config(&server, &auth, &grants));
    let tokens = issuers.each_ref().map(|issuer| issuer.token(json!({})));
    let is_stopped = || {
        tokens
            .each_ref()
            .map(|token| echo(&gate, token).denial().is_some())
    };
    assert_eq!(is_stopped(), [false, false]);
    assert_has(
        told(&ask(
            &gate,
            &["stop", "person", "alice", "--reason", "Lost"],
        )),
        &["ambiguous"],
    );
    let key = daemon_core::auth::identity::person_key(&issuers[1].url, "alice");
    done(&gate, &["stop", "person", &key, "--reason", "Lost"]);
    assert_eq!(is_stopped(), [false, true]);
    done(&gate, &["resume", "person", &key]);
    assert_eq!(is_stopped(), [false, false]);
}

#[test]
fn a_twenty_first_sign_in_ends_the_oldest_with_its_access_token() {
    let company = Company::default();
    let (gate, _) = serve(&company);
    let app = App::new(gate.address);
    let all = [(); 21].map(|()| company.sign_in(&app, &person("ana", &[])));
    assert_ended(&gate, &app, &all[0]);
    assert_eq!(echo(&gate, &all[1].access).status, 200);
}
