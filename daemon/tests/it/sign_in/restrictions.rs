//! Grants with `restricts` (docs/src/restrictions.md).

use super::explain;
use daemon_tests_support::{
    approver::Approver,
    dashboard::Tab,
    issuer::{Issuer, changed},
    operator::Operator,
    setups::{
        sign_in::{allowed, client, config, echo, start},
        stored::assert_has,
    },
    *,
};
use serde_json::{Value, json};

fn staff(policy: &str) -> Value {
    json!({ "id": "staff", "who": "everyone", "servers": { "s": policy, "t": policy } })
}

fn restriction(policy: &str) -> Value {
    json!({ "id": "contractors", "who": { "groups": "contractors" }, "restricts": true, "servers": { "*": policy } })
}

fn contractor(issuer: &Issuer) -> String {
    issuer.token(json!({ "groups": ["contractors"] }))
}

fn operator(gate: &Gate) -> Operator {
    Operator::today(gate.path("admin/admin.sock"))
}

#[test]
fn a_restriction_gives_nothing_and_is_named_where_it_denies() {
    let server = upstream();
    let issuer = Issuer::start();
    let only_s = json!({ "id": "staff", "who": "everyone", "servers": { "s": "open" } });
    let gate = start(&config(
        &server,
        &issuer.auth(),
        &json!([only_s, restriction("quiet")]),
    ));
    let token = contractor(&issuer);
    let call = |path, tool| client(&gate, path, &token).call(tool, json!({}));
    assert_eq!(call("/mcp/s", "list_customers").denial(), None);
    assert_ne!(call("/mcp/t", "list_customers").status, 200);
    assert_has(call("/mcp/s", "echo").text(), &["DENIED", "contractors"]);
    let listed = client(&gate, "/mcp", &token)
        .modern("tools/list", json!({}))
        .text();
    assert!(
        listed.contains("s_list_customers") && !listed.contains("s_echo"),
        "{listed}"
    );
    assert_eq!(
        echo(&gate, &issuer.token(json!({ "sub": "bob" }))).denial(),
        None
    );

    gate.audit(1, |line| {
        line["restriction"] == "contractors" && line["tool"] == "echo"
    });
    let url = format!("http://{}/mcp/s", gate.address);
    assert_has(explain(&gate, &token, &["--url", &url]).0, &["contractors"]);
}

#[test]
fn a_restriction_matches_loosely_and_when_its_claim_is_withheld() {
    let server = upstream();
    let issuer = Issuer::start();
    let grants = json!([restriction("quiet"), staff("open")]);
    let gate = start(&config(&server, &issuer.auth(), &grants));
    for (claims, is_restricted) in [
        (json!({ "groups": ["Contractors"] }), true),
        (json!({ "_claim_names": { "groups": "src1" } }), true),
        (json!({ "groups": ["staff"] }), false),
    ] {
        let denial = echo(&gate, &issuer.token(claims.clone())).denial();
        assert_eq!(denial.is_some(), is_restricted, "{claims}");
    }
}

#[test]
fn its_limits_are_charged_once_even_if_the_grant_has_the_same_policy() {
    for policy in ["open", "few"] {
        let server = upstream();
        let issuer = Issuer::start();
        let second = changed(restriction("few"), &json!({ "id": "again" }));
        let grants = json!([staff(policy), restriction("few"), second]);
        let gate = start(&config(&server, &issuer.auth(), &grants));
        assert_eq!(
            allowed(&client(&gate, "/mcp/s", &contractor(&issuer)), "echo", 8),
            5
        );
    }
}

#[test]
fn it_holds_beside_a_policy_in_shadow_mode() {
    let server = upstream();
    let issuer = Issuer::start();
    let text = config(
        &server,
        &issuer.auth(),
        &json!([staff("open"), restriction("quiet")]),
    );
    let shadow = r#""default":"deny","mode":"shadow","tools":{}"#;
    let text = text.replace(r#""default":"allow","tools":{}"#, shadow);
    assert!(text.contains(shadow), "{text}");
    let gate = start(&text);
    let client = client(&gate, "/mcp/s", &contractor(&issuer));
    assert!(client.call("echo", json!({})).denial().is_some());
    assert_eq!(client.call("list_customers", json!({})).denial(), None);
}

#[test]
fn storing_a_restriction_warns_of_a_pattern_that_matches_no_server() {
    let issuer = Issuer::start();
    let gate = start(&config(
        &upstream(),
        &issuer.auth(),
        &json!([staff("open")]),
    ));
    let (_, out, errors) = operator(&gate).run(
        "grant add --id r --who groups=contractors --restricts --server S*=quiet --server s*=quiet",
    );
    let said = out + &errors;
    assert_has(said.clone(), &["warning: `S*` matches no server"]);
    assert!(!said.contains("`s*`"), "{said}");
}

#[test]
fn a_stored_restriction_acts_on_an_open_session_and_covers_a_later_server() {
    let server = upstream();
    let issuer = Issuer::start();
    let gate = start(&config(&server, &issuer.auth(), &json!([staff("open")])));
    let operator = operator(&gate);
    let token = contractor(&issuer);
    let mut session = client(&gate, "/mcp/s", &token);
    session.initialize("2025-11-25");
    assert_eq!(session.legacy_call("echo", json!({})).denial(), None);
    operator
        .done("grant add --id contractors --who groups=contractors --restricts --server *=quiet");
    assert!(session.legacy_call("echo", json!({})).denial().is_some());

    operator.done(&format!("server put later --url {}", server.url()));
    operator.done("grant add --id more --who everyone --server later=open");
    assert!(
        client(&gate, "/mcp/later", &token)
            .call("echo", json!({}))
            .denial()
            .is_some()
    );
    assert_has(
        Tab::open(&gate).page("grants/show?name=contractors"),
        &["A restriction"],
    );

    for line in [
        "grant revoke contractors",
        "stop grant contractors --reason Drill",
        "grant set contractors --rank 1",
        "grant set contractors --expires 1d",
    ] {
        let (code, _, why) = operator.run(line);
        assert!(code != 0 && why.contains("restriction"), "{line}: {why}");
    }
    let (code, out, why) = operator.run("grant delete contractors");
    assert!(
        code == 0 && format!("{out}{why}").contains("allows more"),
        "{out}{why}"
    );
    assert_eq!(session.legacy_call("echo", json!({})).denial(), None);
}

#[test]
fn a_new_restriction_ends_a_call_that_waits_for_an_approval() {
    let server = upstream();
    let issuer = Issuer::start();
    let text = config(&server, &issuer.auth(), &json!([staff("open")]));
    let gate = start(&text.replace(r#""tools":{}"#, r#""tools":{"echo":{"approve":[{}]}}"#));
    let operator = operator(&gate);
    let waiting = client(&gate, "/mcp/s", &contractor(&issuer)).begin_call("echo", json!({}));
    eventually("it waits", || operator.done("approvals").contains("echo"));
    operator
        .done("grant add --id contractors --who groups=contractors --restricts --server *=quiet");
    assert_has(waiting.reply().text(), &["DENIED", "contractors"]);
    assert_eq!(server.recorder().count("echo"), 0);
    eventually("its approval is closed", || {
        !operator.done("approvals").contains("echo")
    });
}

#[test]
fn a_new_restriction_closes_the_approvals_of_the_tools_that_it_denies() {
    let by_name = json!({ "version": "1", "default": "deny", "tools": { "list_customers": {} } });
    let by_risk = json!({ "version": "1", "default": "allow", "posture": "read-only" });
    for policy in [by_name, by_risk] {
        let server = upstream();
        let issuer = Issuer::start();
        let text = config(&server, &issuer.auth(), &json!([staff("open")]))
            .replace(r#""tools":{}"#, r#""all_tools":{"approve":[{}]}"#)
            .replace(
                "policies: {",
                &format!("policies: {{ narrow: {{ inline: {policy} }},"),
            );
        let gate = start(&format!("{text}approvals: {{ hold: 0s }}\n"));
        let approver = Approver::at(&gate);
        let restricted = client(&gate, "/mcp/s", &contractor(&issuer));
        let bob = |groups: &[&str]| {
            let token = issuer.token(json!({ "sub": "bob", "groups": groups }));
            client(&gate, "/mcp/s", &token)
        };
        bob(&[]).call("delete_customer", json!({}));
        restricted.call("list_customers", json!({}));
        restricted.call("delete_customer", json!({}));
        // The token that has asked decides, and not the person's latest.
        bob(&["contractors"]).modern("tools/list", json!({}));
        let mut expected = approver.open();
        expected.retain(|open| open.tool == "list_customers" || open.person == Some("bob".into()));
        assert_eq!((approver.open().len(), expected.len()), (3, 2));

        operator(&gate)
            .done("grant add --id r --who groups=contractors --restricts --server *=narrow");
        // A posture needs the tool's definition, which the gateway learns from a list.
        restricted.modern("tools/list", json!({}));
        eventually("one approval is closed", || approver.open().len() < 3);
        assert_eq!(json!(approver.open()), json!(expected), "{policy}");
    }
}

#[test]
fn an_emptied_file_keeps_its_restrictions() {
    let server = upstream();
    let issuer = Issuer::start();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("grants.yaml");
    std::fs::write(&file, json!([restriction("quiet")]).to_string()).unwrap();
    let text = config(&server, &issuer.auth(), &json!([staff("open")]));
    let gate = start(&format!("{text}grants_files: [{}]\n", file.display()));
    assert!(echo(&gate, &contractor(&issuer)).denial().is_some());
    std::fs::write(&file, "").unwrap();
    operator(&gate).run("reload");
    assert!(echo(&gate, &contractor(&issuer)).denial().is_some());
}

#[test]
fn check_refuses_a_restriction_that_could_end_or_allow() {
    let server = upstream();
    let auth = json!({ "issuer": "https://id.example.com", "url": "https://gate.example.com" });
    for (changes, expected) in [
        (json!({ "who": null }), "needs `who`"),
        (json!({ "expires": "2099-01-01T00:00:00Z" }), "no `expires`"),
        (json!({ "revoked": true }), "cannot be `revoked`"),
        (json!({ "servers": { "*": "watching" } }), "mode: shadow"),
    ] {
        let text = config(
            &server,
            &auth,
            &json!([changed(restriction("quiet"), &changes)]),
        );
        let watching =
            r#"policies: {"watching":{"inline":{"version":"1","default":"deny","mode":"shadow"}},"#;
        let text = text.replace("policies: {", watching);
        let problems = daemon_config::load_text(&text, "/".as_ref(), 1)
            .err()
            .unwrap();
        assert_has(format!("{problems:?}"), &[expected]);
    }
}

#[test]
fn a_date_after_which_another_grant_may_allow_more_is_warned_of() {
    let server = upstream();
    let issuer = Issuer::start();
    let gate = start(&config(&server, &issuer.auth(), &json!([])));
    let operator = operator(&gate);
    operator.done("grant add --id team --who groups=team --server s=open");
    operator.done("grant add --id guests --who groups=guests --server s=quiet");
    let (code, out, why) = operator.run("grant set guests --expires 30d");
    assert_eq!(code, 0, "{why}");
    assert_has(out + &why, &["may allow more", "`restricts`"]);
}

#[test]
fn a_folder_with_temporary_access_passes_a_strict_check() {
    let issuer = Issuer::start();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("tollgate.yaml");
    let folder = dir.path().join("stored");
    std::fs::write(&file, format!("auth: {}", issuer.auth())).unwrap();
    for (path, text) in [
        ("servers/s.yaml", "url: http://127.0.0.1:1/mcp"),
        ("policies/all.yaml", "{ version: '1', default: allow }"),
        (
            "policies/few.yaml",
            "{ version: '1', default: deny, tools: { echo: {} } }",
        ),
        (
            "grants/staff.yaml",
            "{ who: { groups: staff }, servers: { s: few } }",
        ),
        (
            "grants/oncall.yaml",
            "{ who: { groups: oncall }, servers: { s: all }, expires: '2099-01-01T00:00:00Z' }",
        ),
    ] {
        let path = folder.join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    let [file, folder] = [&file, &folder].map(|path| path.to_str().unwrap());
    let checked = tollgate(&["check", folder, "--strict", "--config", file]);
    assert_has(told(&checked), &["may allow more"]);
    assert!(checked.status.success(), "{}", told(&checked));
}
