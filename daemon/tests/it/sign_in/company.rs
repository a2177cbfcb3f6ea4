//! One record of each person serves clients, `/connect` and the dashboard (docs/src/own-tokens.md).

use super::serve;
use daemon_tests_support::{
    operator::done,
    setups::{
        company::{Company, person},
        own_tokens::{App, Browser, REDIRECT, Tokens, URL, error, location, register},
        sign_in::{echo, field, json_of},
        stored::assert_has,
    },
    *,
};
use serde_json::{Value, json};
use std::time::Duration;

#[test]
fn a_person_in_a_thousand_groups_signs_in_and_a_later_restriction_finds_each_of_them() {
    let mut company = Company::default();
    let groups: Vec<_> = (0..1_000)
        .map(|n| daemon_core::auth::identity::person_key("group", &n.to_string()))
        .collect();
    company.grants[0]["who"] = json!({ "groups": groups[700] });
    let (gate, _) = serve(&company);
    let claims = json!({ "sub": "ana", "groups": groups });
    company.is_at_provider(&claims);
    let tokens = App::new(gate.address).sign_in(&company.issuer, &claims);
    assert!(tokens.access.len() < 2_000);
    assert_eq!(echo(&gate, &tokens.access).denial(), None);
    let restrict = |id: &str, group: &str| {
        let who = format!("groups={group}");
        done(
            &gate,
            &[
                "grant",
                "create",
                "--id",
                id,
                "--who",
                &who,
                "--restricts",
                "--server",
                "s=quiet",
            ],
        );
    };
    restrict("of-others", "others");
    assert_eq!(echo(&gate, &tokens.access).denial(), None);
    restrict("late", &groups[999]);
    assert!(echo(&gate, &tokens.access).denial().is_some());
}

#[test]
fn the_page_for_people_lists_each_of_forty_grants_and_what_to_do_comes_first() {
    let company = Company::default();
    let name = |n: usize| format!("department-of-something-{n:02}");
    let mut servers: Value = (0..40)
        .map(|n| (name(n), json!({ "url": company.server.url() })))
        .collect();
    servers[name(39)]["headers"] = json!({ "X-Key": { "personal": "Your key" } });
    let grant =
        |n| json!({ "id": name(n), "who": { "groups": "staff" }, "servers": { name(n): "all" } });
    let grants: Value = (0..40).map(grant).collect();
    let policies = json!({ "all": { "inline": { "version": "1", "default": "allow" } } });
    let auth = &company.auth;
    let gate = setups::sign_in::start(&format!(
        "servers: {servers}\npolicies: {policies}\nauth: {auth}\ngrants: {grants}\n"
    ));
    done(&gate, &["stop", "server", &name(0), "--reason", "Repairs"]);
    let id_token = company.is_at_provider(&person("ana", &["staff"]));
    let page = company
        .open_connect(&mut Browser::at(gate.address), &id_token)
        .text();
    assert_eq!(page.matches("Ready").count(), 38);
    assert!(
        page.find("Needs your account").unwrap() < page.find("Stopped by an operator").unwrap()
    );

    let mut browser = Browser::at(gate.address);
    let departure = browser.get(&format!("/connect/{}", name(39)));
    let arrived = browser.visit_provider(&departure, &company.issuer, &id_token);
    assert_has(browser.get(location(&arrived)).text(), &["Your key"]);
}

#[test]
fn the_page_for_people_shows_every_stop_signs_out_and_offers_a_retry() {
    let company = Company::default();
    let gate = setups::sign_in::start(&company.config());
    let mut browser = Browser::at(gate.address);
    let id_token = company.is_at_provider(&person("ana", &["staff"]));
    assert_has(
        company.open_connect(&mut browser, &id_token).text(),
        &["Ready"],
    );
    for what in [&["grant", "staff"][..], &["person", "ana"], &["all"]] {
        done(&gate, &[&["stop"], what, &["--reason", "Drill"]].concat());
        let page = browser.get("/connect").text();
        assert!(page.contains("Stopped by an operator") && !page.contains("Ready"));
        done(&gate, &[&["resume"], what].concat());
    }

    let left = browser.send("POST /connect", &[], "leave=true");
    assert_has(left.text(), &["You are signed out", "Sign in again"]);
    assert_eq!(browser.get("/connect").status, 303);
    let failed = browser.get("/oauth/sign-in?code=old&state=old");
    assert_has(failed.text(), &["Not signed in", r#"/connect">Try again"#]);
}

#[test]
fn a_sign_in_ends_with_its_longest_life_although_the_provider_goes_on() {
    let _simulation = Simulation::beside_processes();
    let mut company = Company::default();
    company.auth["sign_in_max"] = "200s".into();
    let gate = setups::sign_in::start(&company.config());
    let app = App::new(gate.address);
    let ana = person("ana", &[]);
    let first = company.sign_in(&app, &ana);
    pause(Duration::from_secs(150));
    company.is_at_provider(&ana);
    let second = Tokens::of(&app.refresh(&first.refresh));
    assert_eq!(echo(&gate, &second.access).status, 200);
    pause(Duration::from_secs(51));
    company.is_at_provider(&ana);
    assert_eq!(echo(&gate, &second.access).status, 401);
    assert_eq!(error(&app.refresh(&second.refresh)), "invalid_grant");
}

#[test]
fn a_session_of_the_dashboard_gets_its_claims_anew_each_hour_and_keeps_an_open_form() {
    let _simulation = Simulation::beside_processes();
    let company = Company::default();
    let (gate, dashboard) = serve(&company);
    let id_token = company.is_at_provider(&person("ana", &["admins"]));
    let tab = company.open_dashboard(dashboard, &id_token).unwrap();
    let renew = |tab: &dashboard::Tab| {
        let departure = tab.get("grants", &[]);
        assert_eq!(departure.status, 403);
        let (name, value) = departure
            .header("set-cookie")
            .unwrap()
            .split_once('=')
            .unwrap();
        let mut browser = Browser::at(dashboard);
        browser
            .cookies
            .insert(name.into(), value.split(';').next().unwrap().into());
        let url = departure
            .header("refresh")
            .unwrap()
            .strip_prefix("0; url=")
            .unwrap();
        company.return_to_dashboard(&mut browser, url, &id_token)
    };
    pause(Duration::from_secs(3_601));
    let form = [("person", "ana")];
    let kept = tab.post("grants/offboard", &form);
    assert_eq!(kept.status, 403);
    assert_has(
        kept.text(),
        &[r#"name="person" value="ana""#, "Send the form again"],
    );
    let renewed = renew(&tab).unwrap();
    assert_eq!(
        (&renewed.base, &renewed.form_token),
        (&tab.base, &tab.form_token)
    );
    assert_eq!(
        done(&gate, &["auth", "sign-ins"])
            .matches("dashboard")
            .count(),
        1
    );

    company.is_at_provider(&person("ana", &["staff"]));
    pause(Duration::from_secs(3_601));
    assert!(renew(&renewed).is_err());
}

#[test]
fn a_refresh_is_judged_by_the_redirect_of_its_sign_in_and_a_local_client_may_have_any_document() {
    let mut company = Company::default();
    let hosted = "https://agents.example.com/callback";
    company.auth["clients"] = json!(["loopback", hosted]);
    let gate = setups::sign_in::start(&company.config());
    let id_token = company.is_at_provider(&person("ana", &[]));
    let sign_in = |app: &App, redirect_uri: &str| {
        let redirect = json!({ "redirect_uri": redirect_uri });
        let query = app.query(&redirect) + &format!("&resource={URL}");
        let mut browser = Browser::at(gate.address);
        let departure = browser.answer(&query, "allow");
        let arrived = browser.visit_provider(&departure, &company.issuer, &id_token);
        Tokens::of(&app.redeem(&field(location(&arrived), "code").unwrap(), &redirect))
    };
    let app = |id: &str| App {
        node: gate.address,
        id: id.to_owned(),
    };
    let registered = json_of(&register(
        gate.address,
        &json!({ "redirect_uris": [hosted, REDIRECT] }),
    ));
    let both = app(registered["client_id"].as_str().unwrap());
    let with_document = app("https://editor.invalid/client.json");
    let of_site = sign_in(&both, hosted);
    let local = sign_in(&with_document, REDIRECT);
    gate.rewrite(&company.config().replace(&format!(",\"{hosted}\""), ""));
    done(&gate, &["reload"]);
    assert_eq!(error(&both.refresh(&of_site.refresh)), "invalid_grant");
    assert_eq!(with_document.refresh(&local.refresh).status, 200);
}

#[test]
fn the_operator_sets_the_scopes_and_a_page_asks_for_no_refresh_token() {
    let mut company = Company::default();
    company.auth["oauth_params"] = json!({ "scope": "email offline_access" });
    let (gate, _) = serve(&company);
    let mut browser = Browser::at(gate.address);
    let of_client = browser.answer(&App::new(gate.address).query(&json!({})), "allow");
    let asked =
        [of_client, browser.get("/connect")].map(|reply| field(location(&reply), "scope").unwrap());
    assert_eq!(asked, ["openid email offline_access", "openid email"]);
}

#[test]
fn a_restriction_that_matches_nobody_is_named_with_the_nearest_values_also_after_a_restart() {
    let company = Company::default();
    let gate = setups::sign_in::start(&company.config());
    company.sign_in(
        &App::new(gate.address),
        &person("carl", &["contractors", "sales"]),
    );
    let create = [
        "grant",
        "create",
        "--id",
        "slip",
        "--who",
        "groups=contracters",
        "--restricts",
        "--server",
        "s=quiet",
    ];
    let warning = [
        "`slip` matches none of the known people",
        "are `contractors`",
    ];
    assert_has(told(&ask(&gate, &create)), &warning);
    let gate = gate.restart(rustix::process::Signal::TERM);
    eventually("status names it", || {
        told(&ask(&gate, &["status"])).contains(warning[0])
    });
    assert!(!told(&ask(&gate, &["status"])).contains("`contractors` matches none"));
}

#[test]
fn a_rotation_of_the_vault_key_covers_the_claims_in_the_records() {
    let mut company = Company::default();
    let gate = setups::sign_in::start(&company.config());
    let id_token = company.is_at_provider(&person("ana", &["staff"]));
    company.open_connect(&mut Browser::at(gate.address), &id_token);
    let new = json!({ "file": gate.path("new.key") });
    std::fs::write(gate.path("new.key"), "n".repeat(40)).unwrap();
    for keys in [json!([new, company.auth["vault_key"]]), new.clone()] {
        company.auth["vault_key"] = keys;
        gate.rewrite(&company.config());
        done(&gate, &["reload"]);
        done(&gate, &["vault", "reseal"]);
    }
    let revoked = told(&ask(&gate, &["grant", "revoke", "--who", "groups=staff"]));
    assert_has(revoked, &["it matches ana (ANA)"]);
}
