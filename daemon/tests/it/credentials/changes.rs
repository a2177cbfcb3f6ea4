//! What becomes of stored credentials when the configuration changes.

use super::office::Office;
use daemon_tests_support::{
    hosted::Hosted,
    setups::{
        credentials::{Browser, VAULT_KEY},
        sign_in::field,
    },
};
use serde_json::json;

#[test]
fn a_new_secret_never_goes_to_the_former_issuer_whether_that_was_named_or_not() {
    for is_named in [true, false] {
        let [old, new] = [(); 2].map(|()| Hosted::start(&[]));
        let servers = |issuer: &Hosted, secret: &str| {
            let entry = old.entry("shared", &json!({ "issuer": is_named.then_some(&issuer.origin), "client_id": "fixed", "client_secret": secret }));
            json!({ "renewed": entry, "revoked": entry, "pending": entry })
        };
        let office = Office::start(&servers(&old, "old"));
        office.connect_shared("renewed");
        office.connect_shared("revoked");
        let link = office.link("pending");
        old.state().issuer = Some(new.origin.clone());
        old.expire();
        office.change(&servers(&new, "new"), &[VAULT_KEY]);
        assert_eq!(office.call("renewed").status, 502);
        assert_eq!(office.connection("renewed")["state"], "ended");
        assert_eq!(office.json("server disconnect revoked")["unrevoked"], 0);
        office.json("server disconnect renewed");
        assert!(old.state().refresh.is_empty(), "both tokens are revoked");
        Browser::of("").go(&link);
        office.connect_shared("renewed");
        assert_eq!(
            [&old, &new].map(|issuer| issuer.count("client_secret", "new")),
            [0, 1]
        );
    }
}

#[test]
fn another_client_ends_a_connection_and_fewer_scopes_bound_the_next_sign_in() {
    let hosted = Hosted::start(&[]);
    let servers = |client: &str, scopes: &str| json!({ "s": hosted.entry("shared", &json!({ "client_id": client, "scopes": scopes })) });
    let office = Office::start(&servers("fixed", "read write"));
    office.connect_shared("s");
    office.change(&servers("other", "read write"), &[VAULT_KEY]);
    assert_eq!(office.call("s").status, 502);
    office.change(&servers("fixed", "read"), &[VAULT_KEY]);
    office.assert_works("s");
    assert_eq!(field(&office.link("s"), "scope").unwrap(), "read");
    hosted.expire();
    hosted.state().refresh.clear();
    assert_eq!(office.call("s").status, 502);
    assert_eq!(field(&office.link("s"), "scope").unwrap(), "read");
}

#[test]
fn disconnecting_all_revokes_and_what_a_deleted_server_leaves_is_listed() {
    let hosted = Hosted::start(&[]);
    let kept = hosted.entry("person", &json!({}));
    let office =
        Office::start(&json!({ "kept": kept, "gone": hosted.entry("shared", &json!({})) }));
    office.connect_person("kept");
    assert_eq!(
        office.json("server disconnect kept --all"),
        json!({ "disconnected": 1, "unrevoked": 0 })
    );
    assert!(hosted.state().refresh.is_empty());
    office.connect_shared("gone");
    office.change(&json!({ "kept": kept }), &[VAULT_KEY]);
    assert_eq!(
        office.json("vault status")["servers"],
        json!([{ "server": "gone", "records": 2, "old_key": 0, "unreadable": 2, "orphaned": 2 }])
    );
    assert_eq!(office.connection("gone")["holder"], "shared");
    assert_eq!(
        office.json("server disconnect gone --holder shared"),
        json!({ "disconnected": 1, "unrevoked": 1 })
    );
    office.run("server disconnect gone --all").unwrap();
    assert_eq!(
        office.run("vault status").unwrap(),
        "no credentials are stored"
    );
    assert!(
        office
            .run("server connections gone")
            .unwrap_err()
            .contains("there is no server")
    );
}

#[test]
fn a_disconnection_ends_the_streams_of_a_persons_account() {
    disconnect_while_listening("person", Office::connect_person);
}

#[test]
fn a_disconnection_ends_the_streams_of_a_shared_account() {
    disconnect_while_listening("shared", Office::connect_shared);
}

fn disconnect_while_listening(mode: &str, connect: fn(&Office, &str)) {
    let hosted = Hosted::start(&[]);
    let office = Office::start(&json!({ "s": hosted.entry(mode, &json!({})) }));
    connect(&office, "s");
    let wanted = json!({ "notifications": { "toolsListChanged": true } });
    let request =
        daemon_tests_support::Client::modern_body("subscriptions/listen", wanted).to_string();
    let headers = [
        ("MCP-Protocol-Version", "2026-07-28"),
        ("Mcp-Method", "subscriptions/listen"),
    ];
    let mut stream =
        daemon_tests_support::calls::Open::new(&office.client("s"), "POST", &headers, &request);
    assert_eq!(stream.next()["method"], "notifications/tools/list_changed");
    office.run("server disconnect s --all").unwrap();
    daemon_tests_support::eventually("the stream ends", || stream.data().is_none());
}

#[test]
fn one_command_seals_idle_credentials_with_a_new_key() {
    const NEXT: &str = "the next key, which is long enough too";
    let hosted = Hosted::start(&[]);
    let servers = json!({ "s": hosted.entry("person", &json!({})) });
    let office = Office::start(&servers);
    office.connect_person("s");
    office.change(&servers, &[NEXT]);
    assert!(
        office
            .run("vault reseal")
            .unwrap_err()
            .contains("cannot be resealed")
    );
    office.change(&servers, &[NEXT, VAULT_KEY]);
    assert_eq!(office.json("vault status")["servers"][0]["old_key"], 2);
    // The third is the person's record.
    assert_eq!(office.json("vault reseal")["resealed"], 3);
    office.change(&servers, &[NEXT]);
    assert_eq!(office.json("vault status")["servers"][0]["unreadable"], 0);
    office.assert_works("s");
}

#[test]
fn somebody_elses_revocation_does_not_disturb_a_sign_in() {
    let hosted = Hosted::start(&[]);
    let office = Office::start(&json!({ "s": hosted.entry("person", &json!({})) }));
    let mut browser = Browser::of("");
    let link = office.persons_link(&mut browser, "s").unwrap();
    office.run("grant revoke --who sub=bob").unwrap();
    browser.connect(&link);
    office.assert_works("s");
}

#[test]
fn a_revocation_by_address_ends_a_connection_after_a_restart() {
    let hosted = Hosted::start(&[]);
    let mut office = Office::start(&json!({ "s": hosted.entry("person", &json!({})) }));
    office.connect_person("s");
    office.gate = office.gate.restart(rustix::process::Signal::INT);
    daemon_tests_support::operator::done(
        &office.gate,
        &["grant", "revoke", "--who", "email=alice@example.com"],
    );
    daemon_tests_support::eventually("the connection is revoked", || {
        hosted.state().refresh.is_empty()
    });
}

#[test]
fn a_revocation_by_a_claim_of_the_sign_in_or_of_a_call_ends_a_connection_after_a_restart() {
    for who in ["groups=sales", "roles=role199"] {
        let hosted = Hosted::start(&[]);
        let mut office = Office::start(&json!({ "s": hosted.entry("person", &json!({})) }));
        office.connect_person("s");
        office.run("grant revoke --who groups=guests").unwrap();
        office.assert_works("s");
        office.gate = office.gate.restart(rustix::process::Signal::INT);
        daemon_tests_support::operator::done(&office.gate, &["grant", "revoke", "--who", who]);
        daemon_tests_support::eventually(who, || hosted.state().refresh.is_empty());
    }
}

#[test]
fn the_revocation_of_a_group_during_a_sign_in_raises_no_alarm() {
    let hosted = Hosted::start(&[]);
    let office = Office::start(&json!({ "s": hosted.entry("person", &json!({})) }));
    let mut browser = Browser::of("");
    let link = office.persons_link(&mut browser, "s").unwrap();
    // Her cookie has no room for this claim, so the revocation may cover her.
    office.run("grant revoke --who teams=other").unwrap();
    let page = browser.go(&link).text();
    assert!(page.contains("sign in again"), "{page}");
    office.connect_person("s");
}

#[test]
fn revoking_a_person_or_deleting_a_stored_server_ends_its_connections_at_the_provider() {
    let hosted = Hosted::start(&[]);
    let office = Office::start(&json!({ "s": hosted.entry("person", &json!({})) }));
    let document = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&document, hosted.entry("shared", &json!({})).to_string()).unwrap();
    let put = format!("server put stored {}", document.path().display());
    office.run(&put).unwrap();
    office.connect_shared("stored");
    office.run("server delete stored").unwrap();
    assert!(hosted.state().refresh.is_empty());
    office.run(&put).unwrap();
    assert_eq!(
        office.json("server connections stored")["connections"],
        json!([])
    );

    office.connect_person("s");
    let subject = office.connection("s")["name"].clone();
    office
        .run(&format!(
            "grant revoke --who sub={}",
            subject.as_str().unwrap()
        ))
        .unwrap();
    daemon_tests_support::eventually("the connection is revoked", || {
        hosted.state().refresh.is_empty()
    });
    assert_eq!(
        office.json("server connections s")["connections"],
        json!([])
    );
}
