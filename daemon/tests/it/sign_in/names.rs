//! People's names, which are strangers' text, and the stop of a person.

use daemon_tests_support::{
    dashboard::Tab,
    issuer::{Issuer, changed},
    operator::Operator,
    setups::{
        sign_in::{client, config, echo, has_keys, staff, start},
        stored::assert_has,
        webhooks::Receiver,
    },
    *,
};
use rustix::process::Signal;
use serde_json::{Value, json};

fn ana() -> Value {
    json!({ "sub": "00u1", "name": "Ana Silva", "email": "ana@example.com" })
}

fn operator(gate: &Gate) -> Operator {
    Operator::today(gate.path("admin/admin.sock"))
}

/// Calls as this person, and waits until their address leads to them.
fn introduce(gate: &Gate, issuer: &Issuer, claims: &Value) -> String {
    let token = issuer.token(claims.clone());
    assert_eq!(echo(gate, &token).status, 200);
    let line = format!(
        "audit --person {} --json",
        claims["email"].as_str().unwrap()
    );
    eventually("the address is known", || {
        operator(gate).run(&line).1.contains("echo")
    });
    token
}

#[test]
fn an_address_finds_its_person_after_a_restart_and_a_stop_by_name_needs_a_confirmation() {
    let server = upstream();
    let issuer = Issuer::start();
    let grants = json!([
        { "id": "one", "who": "everyone", "servers": { "s": "open" } },
        { "id": "two", "who": "everyone", "servers": { "t": "open" } },
    ]);
    let gate = start(&config(&server, &issuer.auth(), &grants));
    let token = introduce(&gate, &issuer, &ana());
    let record = gate.audit(1, |line| line["tool"] == "echo").remove(0);
    assert_eq!(record["person"], "00u1");
    assert_eq!(record["person_name"], "Ana Silva");
    let gate = gate.restart(Signal::TERM);
    has_keys(&gate);
    let operator = operator(&gate);
    eventually("she is known", || {
        operator.run("auth people ana@").1.contains("00u1")
    });

    let stop = "stop person ANA@example.com --reason Lost";
    let (code, _, why) = operator.run(stop);
    assert!(
        code != 0 && why.contains("00u1") && why.contains("--yes"),
        "{why}"
    );
    assert_eq!(echo(&gate, &token).denial(), None);
    operator.done(&format!("{stop} --yes"));
    for path in ["/mcp/s", "/mcp/t"] {
        let denial = client(&gate, path, &token).call("echo", json!({})).denial();
        assert_eq!(denial.as_deref(), Some("stopped"));
    }
    assert_eq!(
        echo(&gate, &issuer.token(json!({ "sub": "bob" }))).denial(),
        None
    );
    let page = Tab::open(&gate).page("grants/person?name=ana@example.com");
    assert_has(page, &["Ana Silva", "00u1", "stopped", ">one<", ">two<"]);
    operator.done("resume person 00u1");
    assert_eq!(echo(&gate, &token).denial(), None);
}

#[test]
fn a_subject_wins_over_a_name_and_an_unknown_or_ambiguous_name_is_said_to_be_so() {
    let server = upstream();
    let issuer = Issuer::start();
    let gate = start(&config(&server, &issuer.auth(), &staff("open")));
    let people = [("00u1", "Sam"), ("00u2", "Sam"), ("00u3", "00u1")];
    let tokens = people.map(|(sub, name)| {
        let claims = json!({ "sub": sub, "name": name, "email": format!("{sub}@example.com") });
        introduce(&gate, &issuer, &claims)
    });
    let operator = operator(&gate);
    let (code, _, why) = operator.run("stop person Sam --yes --reason Drill");
    assert!(code != 0 && why.contains("ambiguous"), "{why}");
    let (code, _, why) = operator.run("audit --person nobody@example.com");
    assert!(code == 0 && why.contains("no person"), "{why}");
    operator.done("stop person 00u1 --reason Drill");
    let stopped = tokens.map(|token| echo(&gate, &token).denial().is_some());
    assert_eq!(stopped, [true, false, false]);
}

#[test]
fn a_name_stays_text_in_pages_terminals_webhooks_and_spreadsheets() {
    let server = upstream();
    let issuer = Issuer::start();
    let receiver = Receiver::start(&["200 OK"]);
    let text = config(&server, &issuer.auth(), &staff("open"));
    let text = text.replace(r#""tools":{}"#, r#""tools":{"slow":{"approve":[{}]}}"#);
    let approvals = json!({ "hold": "0s", "notify": [{ "url": receiver.url, "format": "slack" }] });
    let gate = start(&format!("{text}approvals: {approvals}\n"));
    let claims = changed(ana(), &json!({ "name": "=1+1<script><!channel>\u{1b}[2J" }));
    let token = introduce(&gate, &issuer, &claims);
    let mut session = client(&gate, "/mcp/s", &token);
    session.initialize("2025-11-25");
    assert!(
        session
            .legacy_call("slow", json!({ "ms": 1 }))
            .denial()
            .is_some()
    );

    let message = receiver.wait_for(1).remove(0).1.to_string();
    assert!(
        message.contains("=1+1") && message.contains("00u1"),
        "{message}"
    );
    assert!(!message.contains("<!channel>"), "{message}");
    let sentence = "(00u1) wants to call the tool slow on the server s, using the grant ";
    assert_has(&message, &[sentence]);
    let operator = operator(&gate);
    for line in ["audit", "approvals", "auth people", "audit --by person"] {
        let out = operator.done(line);
        assert!(
            out.contains("=1+1") && !out.contains('\u{1b}'),
            "{line}: {out}"
        );
    }
    for line in ["audit --csv", "audit --by person --csv"] {
        assert_has(operator.done(line), &["'=1+1"]);
    }
    let tab = Tab::open(&gate);
    for path in [
        "approvals",
        "activity",
        "grants/people",
        "grants/person?name=00u1",
    ] {
        let page = tab.page(path);
        assert!(
            page.contains("=1+1&lt;script&gt;") && !page.contains("1<script>"),
            "{path}"
        );
    }
}

#[test]
fn names_can_be_kept_out() {
    let server = upstream();
    let issuer = Issuer::start();
    let auth = changed(issuer.auth(), &json!({ "names": false }));
    let gate = start(&config(&server, &auth, &staff("open")));
    assert_eq!(echo(&gate, &issuer.token(ana())).status, 200);
    let record = gate
        .audit(1, |line| line["tool"] == "echo")
        .remove(0)
        .to_string();
    for shown in [record, operator(&gate).done("auth people")] {
        assert!(
            shown.contains("00u1") && !shown.contains("Ana") && !shown.contains("ana@"),
            "{shown}"
        );
    }
}

#[test]
fn a_dry_run_of_a_revocation_of_people_revokes_nobody() {
    let server = upstream();
    let issuer = Issuer::start();
    let gate = start(&config(&server, &issuer.auth(), &staff("open")));
    assert_eq!(
        operator(&gate)
            .run("grant revoke --who sub=00u1 --dry-run")
            .0,
        2
    );
    assert_eq!(echo(&gate, &issuer.token(ana())).status, 200);
}
