//! Signing in with an account at the identity provider.

use super::Office;
use daemon_tests_support::{
    dashboard::{Tab, between, request},
    issuer::Issuer,
    setups::sign_in::field,
    *,
};
use serde_json::{Value, json};

/// Leaves for the provider, which then vouches for these claims, and comes back.
pub(super) fn arrive(office: &Office, issuer: &Issuer, mut claims: Value) -> Reply {
    let welcome = request(office.address, "GET /grants", &[], "").text();
    let departure = between(&welcome, r#"href="/sign-in/"#, "\"");
    let left = request(
        office.address,
        &format!("GET /sign-in/{departure}"),
        &[],
        "",
    );
    let url = left.header("location").unwrap();
    let callback = format!("http://{}/sign-in/callback", office.address);
    assert_eq!(field(url, "redirect_uri"), Some(callback));
    claims["nonce"] = field(url, "nonce").into();
    let token = issuer.token(claims);
    issuer.change(|state| state.answer = json!({ "id_token": token }));
    let cookie = left
        .header("set-cookie")
        .unwrap()
        .split(';')
        .next()
        .unwrap();
    let line = format!(
        "GET /sign-in/callback?code=c&state={}",
        field(url, "state").unwrap()
    );
    assert_eq!(
        request(office.address, &line, &[], "").status,
        403,
        "another browser"
    );
    let headers = [
        ("Cookie", cookie),
        ("Sec-Fetch-Site", "cross-site"),
        ("Sec-Fetch-Dest", "document"),
    ];
    request(office.address, &line, &headers, "")
}

pub(super) fn tab(office: &Office, arrived: &Reply) -> Tab {
    let next = arrived
        .header("refresh")
        .unwrap_or_else(|| panic!("{}", arrived.text()));
    Tab {
        address: office.address,
        base: between(next, "0; url=", "grants").to_owned(),
        cookie: arrived
            .header("set-cookie")
            .unwrap()
            .split(';')
            .next()
            .unwrap()
            .to_owned(),
        form_token: String::new(),
    }
}

#[test]
fn an_account_that_matches_gets_its_role_until_it_is_revoked_or_its_entry_changes() {
    let issuer = Issuer::start();
    let auth = format!("auth: {{ issuer: '{}', client_id: gate }}", issuer.url);
    let office = Office::start("viewer, who: { groups: audit }", &auth);
    let stranger = arrive(
        &office,
        &issuer,
        json!({ "sub": "mallory", "groups": ["sales"] }),
    );
    assert_eq!(
        (stranger.status, stranger.header("set-cookie")),
        (403, None)
    );
    let why = "your account, mallory, has no access to this dashboard";
    assert!(stranger.text().contains(why));

    let sign_in = |sub| {
        tab(
            &office,
            &arrive(&office, &issuer, json!({ "sub": sub, "groups": ["audit"] })),
        )
    };
    let alice = sign_in("alice");
    let page = alice.page("grants");
    assert!(page.contains(">ana<") && !page.contains("Create grant"));
    office.gate.audit(1, |line| {
        line["action"] == "dashboard.sign_in" && line["target"] == "alice" && line["by"] == "ana"
    });

    let revoked = "grants: [{ id: gone, who: { sub: alice }, revoked: true }]\n";
    office.gate.rewrite(&format!("{revoked}{}", office.config));
    eventually("alice is out", || alice.get("grants", &[]).status == 403);
    let bob = sign_in("bob");
    bob.page("grants");
    office
        .gate
        .rewrite(&office.config.replace("groups: audit", "groups: board"));
    eventually("bob is out", || bob.get("grants", &[]).status == 403);
}

#[test]
fn a_stopped_person_changes_nothing_until_somebody_else_resumes_them() {
    let issuer = Issuer::start();
    let auth = format!("auth: {{ issuer: '{}', client_id: gate }}", issuer.url);
    let office = Office::start("admin, who: { groups: admins }", &auth);
    let claims = json!({ "sub": "alice", "groups": ["admins"] });
    let mut alice = tab(&office, &arrive(&office, &issuer, claims));
    alice.form_token = between(&alice.page(""), r#"name="form_token" value=""#, "\"").to_owned();
    let operate = |words: &[&str]| operator::done(&office.gate, words);

    operate(&["stop", "person", "alice", "--reason", "Lost"]);
    let refused = alice.post("stops/resume", &[("scope", "person"), ("target", "alice")]);
    assert_eq!(refused.status, 403, "{}", refused.text());
    assert!(operate(&["stop", "list"]).contains("Lost"));
    assert!(!alice.page("grants").contains("Create grant"));

    operate(&["resume", "person", "alice"]);
    operate(&["stop", "all", "--reason", "Drill"]);
    alice.submit("stops/resume", &[("scope", "all"), ("target", "")]);
    assert!(!operate(&["stop", "list"]).contains("Drill"));
}

#[test]
fn a_revocation_by_any_claim_ends_a_session() {
    let issuer = Issuer::start();
    let auth = format!("auth: {{ issuer: '{}', client_id: gate }}", issuer.url);
    let office = Office::start("viewer, who: { groups: audit }", &auth);
    let claims = json!({ "sub": "alice", "groups": ["audit"], "email": "alice@example.com" });
    let alice = tab(&office, &arrive(&office, &issuer, claims.clone()));
    alice.page("grants");
    let revoked = "grants: [{ id: gone, who: { email: alice@example.com }, revoked: true }]\n";
    office.gate.rewrite(&format!("{revoked}{}", office.config));
    eventually("she is out", || alice.get("grants", &[]).status == 403);
    assert_eq!(arrive(&office, &issuer, claims.clone()).status, 403);
    office.gate.rewrite(&office.config);
    daemon_tests_support::operator::reload(&office.gate);
    tab(&office, &arrive(&office, &issuer, claims)).page("grants");
    assert_eq!(alice.get("grants", &[]).status, 403);
}

#[test]
fn a_grant_for_people_is_made_in_the_form_and_its_page_shows_them() {
    let (issuer, server) = (Issuer::start(), upstream());
    let limits = json!([{ "counter": "c", "window": "day", "max": 5, "scope": "grant" }]);
    let policy =
        json!({ "version": "1", "default": "deny", "tools": { "echo": { "limits": limits } } });
    let gate = Gate::start(&format!(
        "auth: {}\nservers: {{ s: {{ url: '{}' }} }}\npolicies: {{ p: {{ inline: {policy} }} }}\n",
        issuer.auth(),
        server.url()
    ));
    let tab = Tab::open(&gate);
    assert!(tab.page("grants/new").contains(r#"name="who""#));
    let made = tab.submit(
        "grants/save",
        &[
            ("name", "team"),
            ("who", "groups=support"),
            ("server", "s"),
            ("policy", "p"),
        ],
    );
    assert!(
        made.contains("groups=support") && !made.contains("Rotate"),
        "{made}"
    );
    let token = Token {
        text: issuer.token(json!({ "groups": ["support"] })),
        sha256: String::new(),
    };
    eventually("alice calls", || {
        gate.client("s", &token).call("echo", json!({})).status == 200
    });
    eventually("her counter and her calls", || {
        let page = tab.page("grants/show?name=team");
        page.contains("alice</a> on s") && page.contains("People in the last hour")
    });
    assert!(tab.page("activity?person=alice").contains(">alice<"));
}

#[test]
fn check_warns_of_an_entry_whose_removal_would_raise_a_role() {
    let issuer = Issuer::start();
    let office = Office::start("viewer", "");
    let people = |first, second| {
        format!(
            "auth: {{ issuer: '{}', client_id: gate }}\nadmin: {{ people: [{{ name: lu, role: {first}, who: {{ sub: lu }} }}, {{ name: leads, role: {second}, who: {{ groups: leads }} }}] }}",
            issuer.url
        )
    };
    for (config, is_warned) in [
        (people("viewer", "admin"), true),
        (people("admin", "viewer"), false),
    ] {
        let path = office.gate.path("other.yaml");
        std::fs::write(&path, config).unwrap();
        let said = told(&daemon_tests_support::tollgate(&[
            "check",
            path.to_str().unwrap(),
        ]));
        assert_eq!(
            said.contains("gets the higher role of `leads` when the issuer takes it out of `lu`"),
            is_warned,
            "{said}"
        );
    }
}

#[test]
fn an_account_is_recorded_and_is_not_another_approver_for_each_rule() {
    let (issuer, server, grant) = (Issuer::start(), upstream(), new_token());
    let rules = json!({ "echo": { "approve": [{ "by": ["ana"] }, { "by": ["sec"] }] } });
    let policy = inline(
        "p",
        &json!({ "version": "1", "default": "allow", "tools": rules }),
    );
    let more = format!(
        "auth: {{ issuer: '{}', client_id: gate }}\napprovals: {{ hold: 0s }}\nservers: {{ s: {{ url: '{}' }} }}\n{}",
        issuer.url,
        server.url(),
        sections(&policy, &[("g", &grant, "p")])
    );
    let office = Office::start(
        "approver, who: { groups: ana } }\n    - { name: sec, role: approver, who: { groups: sec }",
        &more,
    );
    let mut client = office.gate.client("s", &grant);
    client.initialize("2025-11-25");
    let is_held = || client.legacy_call("echo", json!({})).denial().is_some();
    assert!(is_held());
    let open = ask(&office.gate, &["approvals", "--json"]);
    let open: Value = serde_json::from_slice(&open.stdout).unwrap();
    let approve = |sub: &str, entry: &str| {
        let mut tab = tab(
            &office,
            &arrive(&office, &issuer, json!({ "sub": sub, "groups": [entry] })),
        );
        tab.form_token = between(&tab.page(""), r#"name="form_token" value=""#, "\"").to_owned();
        let mut all = open["approvals"].as_array().unwrap().iter();
        let id = &all.find(|approval| approval["by"][0] == entry).unwrap()["id"];
        tab.post(
            "approvals/answer",
            &[("id", id.as_str().unwrap()), ("yes", "true")],
        );
    };
    approve("ann", "ana");
    approve("ann", "sec");
    assert!(is_held());
    approve("bob", "sec");
    assert!(!is_held());
    let lines = office
        .gate
        .audit(3, |line| line["action"] == "approval.approve");
    let answers = Value::from_iter(
        lines
            .iter()
            .map(|line| json!([line["person"], line["outcome"]])),
    );
    assert_eq!(
        answers,
        json!([["ann", "done"], ["ann", "refused"], ["bob", "done"]])
    );
}

#[test]
fn removing_an_entry_gives_its_accounts_no_later_role_until_that_is_renamed() {
    let issuer = Issuer::start();
    let auth = format!("auth: {{ issuer: '{}', client_id: gate }}", issuer.url);
    let lower = ", who: { groups: interns } }";
    let mut office = Office::start(
        &format!("viewer{lower}\n    - {{ name: staff, role: admin, who: {{ groups: staff }}"),
        &auth,
    );
    let intern = json!({ "sub": "ivy", "groups": ["interns", "staff"] });
    let is_admin = |office: &Office, claims: &Value| {
        tab(office, &arrive(office, &issuer, claims.clone()))
            .page("grants")
            .contains("Create grant")
    };
    assert!(!is_admin(&office, &intern));

    let without = office
        .config
        .replace(&format!("- {{ name: ana, role: viewer{lower}"), "");
    office.gate.rewrite(&without);
    daemon_tests_support::operator::reload(&office.gate);
    assert!(!is_admin(&office, &intern));
    office
        .gate
        .rewrite(&without.replace("groups: staff", "groups: [staff, board]"));
    office.gate = office.gate.restart(rustix::process::Signal::INT);
    let page = tab(&office, &arrive(&office, &issuer, intern.clone())).page("grants");
    assert!(page.contains("does not give it the higher role") && !page.contains("Create grant"));
    assert!(is_admin(
        &office,
        &json!({ "sub": "sam", "groups": ["staff"] })
    ));

    office
        .gate
        .rewrite(&without.replace("name: staff", "name: all-staff"));
    daemon_tests_support::operator::reload(&office.gate);
    assert!(is_admin(&office, &intern));
}
