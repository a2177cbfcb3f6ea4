//! A person is the same with an account and with a token (docs/src/identity.md).

use super::{
    Office,
    accounts::{arrive, tab},
};
use daemon_tests_support::{
    approver::Approver,
    dashboard::{Tab, between, request},
    issuer::Issuer,
    operator::done,
    setups::sign_in::{client, has_keys},
    *,
};
use rustix::process::Signal;
use serde_json::{Value, json};

/// All three admins have tokens. Ana's entry names her subject, Ben's his address, and Cy's no
/// account. The group `leads` approves with accounts.
struct Team {
    office: Office,
    issuer: Issuer,
    server: loadtest_server::Running,
    ben: Token,
    cy: Token,
}

fn claims(name: &str) -> Value {
    json!({ "sub": name, "email": format!("{name}@example.com"), "groups": ["leads"] })
}

impl Team {
    fn start(rule: &Value) -> Self {
        let issuer = Issuer::start();
        let server = upstream();
        let [ben, cy] = [(); 2].map(|()| new_token());
        let policy = json!({ "version": "1", "default": "allow", "tools": { "echo": { "approve": [rule] } } });
        let grants = json!([
            { "id": "staff", "who": "everyone", "servers": { "s": "p" } },
            { "id": "g", "token_sha256": new_token().sha256, "servers": { "s": "p" } },
        ]);
        let files = format!(
            "auth: {{ issuer: '{}', audience: gate, client_id: gate }}\n\
             approvals: {{ hold: 0s }}\nservers: {{ s: {{ url: '{}' }} }}\n\
             policies: {{ p: {{ inline: {policy} }} }}\ngrants: {grants}",
            issuer.url,
            server.url()
        );
        let mut office = Office::start("admin, who: { sub: ana }", &files);
        let address = json!({ "email": "ben@example.com" });
        for entry in [
            json!({ "name": "leads", "role": "admin", "who": { "groups": "leads" } }),
            json!({ "name": "ben", "role": "admin", "token_sha256": ben.sha256, "who": address }),
            json!({ "name": "cy", "role": "admin", "token_sha256": cy.sha256 }),
        ] {
            office.config += &format!("    - {entry}\n");
        }
        office.gate.rewrite(&office.config);
        has_keys(&office.gate);
        operator::reload(&office.gate);
        Self {
            office,
            issuer,
            server,
            ben,
            cy,
        }
    }

    fn restart(mut self) -> Self {
        self.office.gate = self.office.gate.restart(Signal::INT);
        has_keys(&self.office.gate);
        self
    }

    fn api(&self, token: &Token, line: &str, body: &str) -> Reply {
        let bearer = format!("Bearer {}", token.text);
        request(
            self.office.address,
            line,
            &[("Authorization", &bearer)],
            body,
        )
    }

    /// Whether the tokens of Ana, Ben and Cy are accepted.
    fn admins(&self) -> [bool; 3] {
        [&self.office.token, &self.ben, &self.cy]
            .map(|token| self.api(token, "GET /v1/me", "").status == 200)
    }

    /// Returns whether the call of this person's agent was executed.
    fn call(&self, name: &str) -> bool {
        let before = self.server.recorder().count("echo");
        client(
            &self.office.gate,
            "/mcp/s",
            &self.issuer.token(claims(name)),
        )
        .call("echo", json!({ "message": name }));
        self.server.recorder().count("echo") > before
    }

    /// Returns the id of the approval for which the call of this person's agent waits.
    fn held(&self, name: &str) -> String {
        assert!(!self.call(name));
        Approver::at(&self.office.gate).asked(name).id
    }

    fn approves(&self, token: &Token, id: &str) -> bool {
        let answer = json!({ "id": id, "yes": true, "note": "" }).to_string();
        self.api(token, "POST /v1/approvals/answer", &answer).status == 200
    }

    fn sign_in(&self, name: &str) -> Tab {
        let mut tab = tab(
            &self.office,
            &arrive(&self.office, &self.issuer, claims(name)),
        );
        tab.form_token = between(&tab.page(""), r#"name="form_token" value=""#, "\"").to_owned();
        tab
    }

    fn revoke(&self, who: &str) -> String {
        done(&self.office.gate, &["grant", "revoke", "--who", who])
    }

    fn readmit(&self, said: &str) {
        let id = between(said, "grant delete ", "\n");
        done(&self.office.gate, &["grant", "delete", id]);
    }
}

fn approve(tab: &Tab, id: &str) {
    tab.post("approvals/answer", &[("id", id), ("yes", "true")]);
}

#[test]
fn a_revocation_takes_the_role_the_session_and_the_approvals_of_a_token() {
    let _simulation = Simulation::beside_processes();
    let team = Team::start(&json!({}));
    let session = Tab::sign_in(team.office.address, &team.office.token);
    assert!(team.approves(&team.office.token, &team.held("dora")));
    let said = team.revoke("sub=ana");
    assert_eq!(team.admins(), [false, true, true]);
    assert!(
        said.contains("are refused too: ana\n") && said.contains("still work: ben, cy."),
        "{said}"
    );
    team.readmit(&said);
    assert_eq!(team.admins(), [true; 3]);
    assert_eq!(session.get("grants", &[]).status, 403);
    assert!(!team.call("dora"));
}

#[test]
fn a_revocation_finds_an_entry_by_another_claim_of_its_account_also_after_a_restart() {
    let _simulation = Simulation::beside_processes();
    let team = Team::start(&json!({}));
    team.sign_in("ana");
    let agent = |claims| {
        client(&team.office.gate, "/mcp/s", &team.issuer.token(claims))
            .modern("tools/list", json!({}))
    };
    agent(claims("ben"));
    agent(json!({ "sub": "eve", "email": "ben@example.com", "email_verified": false }));
    let said = team.revoke("sub=eve");
    assert_eq!(team.admins(), [true; 3]);
    let team = team.restart();
    team.revoke("sub=ben");
    team.revoke("email=ana@example.com");
    assert_eq!(team.admins(), [false, false, true]);
    assert_eq!(team.restart().admins(), [false, false, true]);
    assert!(said.contains("still work: cy."), "{said}");
}

#[test]
fn nobody_approves_their_own_call_with_their_token() {
    let _simulation = Simulation::beside_processes();
    let team = Team::start(&json!({ "self": false }));
    let id = team.held("ana");
    assert!(!team.approves(&team.office.token, &id));
    assert!(team.approves(&team.ben, &id) && team.call("ana"));

    // This token does not show the address by which Ben's entry knows him.
    let token = team.issuer.token(json!({ "sub": "ben" }));
    client(&team.office.gate, "/mcp/s", &token).call("echo", json!({ "message": "unnamed" }));
    let id = Approver::at(&team.office.gate).asked("unnamed").id;
    assert!(!team.approves(&team.ben, &id));
    assert!(!team.approves(&team.ben, &team.held("ben")));
}

#[test]
fn an_account_and_its_token_are_not_two_approvers() {
    let _simulation = Simulation::beside_processes();
    let team = Team::start(&json!({ "needs": 2 }));
    let id = team.held("dora");
    assert!(!team.approves(&team.ben, &id), "his account is not known");
    approve(&team.sign_in("ben"), &id);
    assert!(!team.approves(&team.ben, &id) && !team.call("dora"));
    assert!(team.approves(&team.office.token, &id) && team.call("dora"));
    assert!(team.approves(&team.ben, &team.held("eve")));
}

#[test]
fn check_names_the_approvers_whose_accounts_a_rule_cannot_know() {
    let _simulation = Simulation::beside_processes();
    for (rule, is_warned) in [
        (json!({ "self": false }), true),
        (json!({ "needs": 2 }), true),
        (json!({ "self": false, "by": ["ana"] }), false),
        (json!({}), false),
    ] {
        let team = Team::start(&rule);
        let file = team.office.gate.path("tollgate.yaml");
        let said = told(&tollgate(&["check", file.to_str().unwrap()]));
        assert_eq!(
            said.contains("which accounts belong to cy,"),
            is_warned,
            "{said}"
        );
    }
}

#[test]
fn an_admin_does_not_approve_their_own_trial_call() {
    let _simulation = Simulation::beside_processes();
    let team = Team::start(&json!({ "self": false }));
    let ana = &team.office.token;
    for (name, own, other) in [
        ("ana", ana, &team.cy),
        ("cy", &team.cy, &team.ben),
        ("ben", &team.ben, ana),
    ] {
        let line = "POST /v1/grants/call?grant=g&server=s&tool=echo";
        let is_held = |token| {
            team.api(token, line, r#"{"message":"trial"}"#)
                .text()
                .contains("APPROVAL REQUIRED")
        };
        assert!(is_held(own));
        let asked = Approver::at(&team.office.gate).asked("trial");
        assert!(!team.approves(own, &asked.id), "{name}");
        assert_eq!(asked.person, Some(format!("{name} (trial call)")));
        if name != "cy" {
            approve(&team.sign_in(name), &asked.id);
        }
        assert!(is_held(own), "{name}");
        assert!(team.approves(other, &asked.id), "{name}");
        if name == "ben" {
            assert!(is_held(other), "the approver cannot use the approval");
        }
        assert!(!is_held(own));
    }
    assert_eq!(team.server.recorder().count("echo"), 3);
}

#[test]
fn revoking_one_person_leaves_the_sessions_and_approvals_of_the_others() {
    let _simulation = Simulation::beside_processes();
    let team = Team::start(&json!({}));
    let [lea, max] = ["lea", "max"].map(|name| team.sign_in(name));
    approve(&lea, &team.held("dora"));
    approve(&max, &team.held("eve"));
    assert!(team.approves(&team.office.token, &team.held("finn")));
    let said = team.revoke("email=max@example.com");
    let statuses = || [&lea, &max].map(|tab| tab.get("grants", &[]).status);
    assert_eq!(statuses(), [200, 403]);
    assert_eq!(
        ["dora", "eve", "finn"].map(|name| team.call(name)),
        [true, false, true]
    );
    team.readmit(&said);
    assert_eq!(statuses(), [200, 403]);
    team.readmit(&team.revoke("groups=leads"));
    assert_eq!(statuses(), [403, 403]);
}

#[test]
fn revoking_a_group_ends_only_the_sessions_and_approvals_of_its_members() {
    let _simulation = Simulation::beside_processes();
    let team = Team::start(&json!({}));
    let lea = team.sign_in("lea");
    approve(&lea, &team.held("dora"));
    approve(&lea, &team.held("eve"));
    team.revoke("groups=guests");
    assert_eq!(lea.get("grants", &[]).status, 200);
    assert!(team.call("dora"));
    team.readmit(&team.revoke("groups=leads"));
    assert_eq!(lea.get("grants", &[]).status, 403);
    assert!(!team.call("eve"));
}

#[test]
fn after_a_restart_a_revocation_closes_only_the_approvals_of_its_person() {
    let _simulation = Simulation::beside_processes();
    let team = Team::start(&json!({}));
    let [stays, goes] = ["dora", "eve"].map(|name| team.held(name));
    let team = team.restart();
    team.revoke("email=eve@example.com");
    let approver = Approver::at(&team.office.gate);
    eventually("hers is closed", || {
        approver.open().iter().all(|open| open.id != goes)
    });
    pause(std::time::Duration::from_secs(6));
    assert!(team.approves(&team.cy, &stays) && team.call("dora"));
}

#[test]
fn a_cookie_that_was_signed_out_stays_so_after_a_restart() {
    let _simulation = Simulation::beside_processes();
    let team = Team::start(&json!({}));
    let tabs = [(); 2].map(|()| Tab::sign_in(team.office.address, &team.cy));
    assert_eq!(tabs[0].post("sign-out", &[]).status, 303);
    let _team = team.restart();
    assert_eq!(tabs.map(|tab| tab.get("grants", &[]).status), [403, 200]);
}
