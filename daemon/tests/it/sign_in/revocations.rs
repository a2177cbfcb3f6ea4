//! A revocation of people takes effect, or says that it does not (docs/src/identity.md#revoking-a-person).

use daemon_tests_support::{
    issuer::Issuer,
    operator::{done, reload},
    setups::sign_in::{config, echo, staff, start},
    *,
};
use serde_json::json;

#[test]
fn a_revocation_with_a_slip_revokes_or_does_not_load() {
    let (server, issuer) = (upstream(), Issuer::start());
    let base = config(&server, &issuer.auth(), &staff("open"));
    let gate = start(&base);
    let [alice, carol] = ["alice", "carol"]
        .map(|sub| issuer.token(json!({ "sub": sub, "email": format!("{sub}@example.com") })));
    let with = |entry: &str| {
        std::fs::write(gate.path("revoked.yaml"), format!("- id: gone\n{entry}\n")).unwrap();
        format!("{base}grants_files: [revoked.yaml]\n")
    };
    for who in [
        "sub: bob, alice",
        "sub: 'alice '",
        "Sub: alice",
        "sub: “alice”",
        "sub: alice\u{a0}",
        "sub:\n      - bob\n        - alice",
        "user: alice",
        "email: Alice@Example.com",
        &format!("sub: alice\n    iss: {}/", issuer.url),
    ] {
        gate.rewrite(&with(&format!("  revoked: true\n  who:\n    {who}")));
        reload(&gate);
        assert_eq!(
            [&alice, &carol].map(|token| echo(&gate, token).status),
            [403, 200],
            "{who}"
        );
    }
    for (entry, is_error, said) in [
        (
            "  who:\n    sub: alice\n    revoked: true",
            true,
            "indent it as far as `who`",
        ),
        (
            "  revoked: true\n  who: { sub: alice, iss: 'https://other.example' }",
            false,
            "revokes nobody",
        ),
        (
            "  servers: { s: quiet }\n  who:\n    groups: a, b",
            false,
            "matches only as a whole",
        ),
    ] {
        gate.rewrite(&with(entry));
        let checked = tollgate(&["check", gate.path("tollgate.yaml").to_str().unwrap()]);
        assert!(
            checked.status.success() != is_error && told(&checked).contains(said),
            "{}",
            told(&checked)
        );
    }
}

#[test]
fn the_command_says_whom_it_has_matched() {
    let (server, issuer) = (upstream(), Issuer::start());
    let gate = start(&config(&server, &issuer.auth(), &staff("open")));
    let alice = issuer.token(json!({ "sub": "u1", "name": "Alice", "email": "alice@example.com" }));
    assert_eq!(echo(&gate, &alice).status, 200);

    let refused = ask(
        &gate,
        &[
            "grant",
            "revoke",
            "--who",
            "sub=u1",
            "--who",
            "iss=https://other.example",
        ],
    );
    assert!(
        !refused.status.success() && told(&refused).contains("nobody was revoked"),
        "{}",
        told(&refused)
    );
    assert!(done(&gate, &["grant", "revoke", "--who", "team=none"]).contains("matches NOBODY"));
    assert_eq!(echo(&gate, &alice).status, 200);
    assert!(
        done(
            &gate,
            &["grant", "revoke", "--who", "email=Alice@example.com"]
        )
        .contains("it matches u1 (Alice)")
    );
    assert_eq!(echo(&gate, &alice).status, 403);
}

#[test]
fn an_address_that_is_not_verified_identifies_nobody() {
    let (server, issuer) = (upstream(), Issuer::start());
    let by_address =
        json!([{ "id": "ann", "who": { "email": "ann@example.com" }, "servers": { "s": "open" } }]);
    let mut as_subject = issuer.auth();
    as_subject["subject"] = json!("email");
    for (auth, grants, refusal) in [
        (issuer.auth(), by_address, 403),
        (as_subject, staff("open"), 401),
    ] {
        let gate = start(&config(&server, &auth, &grants));
        let status = |is_verified: bool| {
            let claims = json!({ "email": "ann@example.com", "email_verified": is_verified });
            echo(&gate, &issuer.token(claims)).status
        };
        assert_eq!([true, false].map(status), [200, refusal]);
    }
}

#[test]
fn a_stream_ends_when_the_issuer_calls_its_opaque_token_inactive() {
    let _simulation = Simulation::start();
    let (server, issuer) = (upstream(), Issuer::start());
    let auth = daemon_tests_support::issuer::changed(
        issuer.auth(),
        &json!({ "introspect": true, "client_id": "gate", "client_secret": "s" }),
    );
    let gate = start(&config(&server, &auth, &staff("open")));
    issuer.change(|state| state.answer = issuer.claims(&json!({ "active": true })));
    let streams = ["/mcp/s", "/mcp"].map(|path| {
        let client = daemon_tests_support::calls::askable(
            daemon_tests_support::setups::sign_in::client(&gate, path, "opaque"),
        );
        let mut stream = Connection::to(gate.address);
        std::io::Write::write_all(&mut stream, &client.bytes("GET", &[], b"")).unwrap();
        let mut stream = std::io::BufReader::new(stream);
        assert_eq!(read_head(&mut stream).unwrap().status, 200);
        stream
    });
    issuer.change(|state| state.answer = json!({ "active": false }));
    for mut stream in streams {
        // A comment comes every 15 seconds.
        assert!(
            std::iter::from_fn(|| read_chunk(&mut stream))
                .nth(10)
                .is_none()
        );
    }
}

#[test]
fn a_revocation_in_a_folder_gains_people_and_loses_none() {
    let _simulation = Simulation::beside_processes();
    let (server, issuer) = (upstream(), Issuer::start());
    let gate = start(&config(&server, &issuer.auth(), &staff("open")));
    let tokens = ["a", "b", "c"].map(|sub| issuer.token(json!({ "sub": sub })));
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("grants")).unwrap();
    for (subjects, succeeds, said, statuses) in [
        ("a", true, "create grant leavers\n", [403, 200, 200]),
        ("a, b", true, "revoke grant leavers", [403, 403, 200]),
        ("b", true, "stays as it is stored", [403, 403, 200]),
        ("c", false, "can only gain people", [403, 403, 200]),
    ] {
        let document = format!("{{ who: {{ sub: [{subjects}] }}, revoked: true }}");
        std::fs::write(folder.path().join("grants/leavers.yaml"), document).unwrap();
        let output = ask_skipping(&gate, &["apply", folder.path().to_str().unwrap()]);
        assert!(
            output.status.success() == succeeds && told(&output).contains(said),
            "{}",
            told(&output)
        );
        assert_eq!(
            tokens.each_ref().map(|token| echo(&gate, token).status),
            statuses
        );
    }
}

#[test]
fn a_revocation_with_a_mistyped_issuer_is_refused_and_apply_says_whom_one_matches() {
    let _simulation = Simulation::beside_processes();
    let (server, issuer) = (upstream(), Issuer::start());
    let base = config(&server, &issuer.auth(), &staff("open"));
    let gate = start(&base);
    assert_eq!(
        echo(&gate, &issuer.token(json!({ "sub": "ann" }))).status,
        200
    );
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("grants")).unwrap();
    for (iss, is_fine, said) in [
        (issuer.url.replace("http://", ""), false, "revokes nobody"),
        (format!("{}/v2.0", issuer.url), false, "revokes nobody"),
        (issuer.url.clone(), true, "it matches ann"),
    ] {
        let mut revocation = json!({ "who": { "sub": "ann", "iss": iss }, "revoked": true });
        std::fs::write(folder.path().join("grants/r.json"), revocation.to_string()).unwrap();
        let output = ask_skipping(&gate, &["apply", folder.path().to_str().unwrap()]);
        assert!(
            output.status.success() == is_fine && told(&output).contains(said),
            "{}",
            told(&output)
        );
        revocation["id"] = "in-a-file".into();
        std::fs::write(gate.path("revoked.yaml"), json!([revocation]).to_string()).unwrap();
        gate.rewrite(&format!("{base}grants_files: [revoked.yaml]\n"));
        let checked = tollgate(&["check", gate.path("tollgate.yaml").to_str().unwrap()]);
        assert_eq!(checked.status.success(), is_fine, "{}", told(&checked));
    }
}

#[test]
fn a_revocation_closes_an_approval_from_before_a_restart() {
    let (server, issuer) = (upstream(), Issuer::start());
    let asks =
        json!({ "version": "1", "default": "allow", "tools": { "echo": { "approve": [{}] } } });
    let files = config(&server, &issuer.auth(), &staff("asks"));
    let files = files.replace(
        "policies: {",
        &format!("policies: {{ asks: {{ inline: {asks} }}, "),
    );
    let gate = start(&format!("{files}approvals: {{ hold: 0s }}\n"));
    echo(&gate, &issuer.token(json!({ "sub": "ann" })));
    let gate = gate.restart(rustix::process::Signal::INT);
    let waits = || told(&ask(&gate, &["approvals", "list", "*/ec*"])).contains("echo");
    eventually("the call still waits", waits);
    assert!(
        ask(&gate, &["grant", "revoke", "--who", "sub=ann"])
            .status
            .success()
    );
    eventually("its approval is closed", || !waits());
}
