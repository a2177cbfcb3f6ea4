//! Credentials that die, and renewals that are interrupted.

use super::office::Office;
use daemon_tests_support::{
    Client, Simulation, eventually,
    hosted::{Habit, Hosted, error, plain},
    open,
    piped::Piped,
    setups::credentials::{Browser, User, VAULT_KEY},
};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::io::Write as _;

fn connected(hosted: &Hosted, keys: &Value) -> Office {
    let office = Office::start(&json!({ "s": hosted.entry("shared", keys) }));
    office.connect_shared("s");
    office
}

#[test]
fn a_renewal_that_is_refused_in_any_words_leads_to_the_link_and_is_not_repeated() {
    let hosted = Hosted::start(&[]);
    let office =
        Office::start(&json!({ "s": hosted.entry("person", &json!({ "client_id": "fixed" })) }));
    let user = User::new();
    // A request that is called invalid is sent once more without its scopes.
    for (refusal, requests) in [
        (error(400, "invalid_request"), 2),
        (error(403, "unauthorized_client"), 1),
        (error(200, "invalid_refresh_token"), 1),
        (error(200, "token_revoked"), 1),
        (plain(401, Value::Null), 1),
    ] {
        office.connect_person("s");
        office.assert_works("s");
        user.sign_in(&hosted.url());
        let before = hosted.renewals();
        hosted.state().refusal = Some(refusal);
        hosted.expire();
        for _ in 0..2 {
            assert!(office.call("s").text().contains("/connect/s"));
            assert!(
                user.run(&format!("tools {}", hosted.url()))
                    .1
                    .contains("tollgate login")
            );
        }
        assert_eq!(office.connection("s")["state"], "ended");
        assert_eq!(hosted.renewals(), before + 2 * requests);
    }
}

#[test]
fn an_outage_ends_no_sign_in() {
    let hosted = Hosted::start(&[]);
    let user = User::new();
    let tools = format!("tools {}", hosted.url());
    user.sign_in(&hosted.url());
    hosted.expire();
    for outage in [
        error(503, "invalid_grant"),
        error(429, "invalid_request"),
        error(400, "temporarily_unavailable"),
        plain(200, Value::Null),
    ] {
        hosted.state().refusal = Some(outage);
        assert!(
            matches!(user.run(&tools), (false, said) if said.contains("token request:") && !said.contains("tollgate login"))
        );
    }
    hosted.state().refusal = None;
    assert!(user.run(&tools).0);
}

#[test]
fn a_token_endpoint_that_asks_for_a_pause_gets_it() {
    let _simulation = Simulation::start();
    let hosted = Hosted::start(&[]);
    let office = connected(&hosted, &json!({}));
    hosted.state().refusal = Some((
        429,
        "retry-after: Fri, 01 Jan 2100 00:00:00 GMT\r\n".into(),
        Value::Null,
    ));
    hosted.expire();
    eventually("a further renewal is held back", || {
        office
            .run("server test s")
            .unwrap_err()
            .contains("Retry-After")
    });
    assert_eq!(hosted.renewals(), 1);
    assert_eq!(office.connection("s")["state"], "connected");
}

#[test]
fn a_mistyped_secret_costs_no_connection() {
    let hosted = Hosted::start(&[]);
    let keys = |secret| json!({ "client_id": "fixed", "client_secret": secret });
    let office = connected(&hosted, &keys("first"));
    hosted.expire();
    office.change(
        &json!({ "s": hosted.entry("shared", &keys("mistyped")) }),
        &[VAULT_KEY],
    );
    assert_eq!(office.call("s").status, 502);
    assert!(
        office.connection("s")["reason"]
            .as_str()
            .unwrap()
            .contains("`client_secret`")
    );
    office.change(
        &json!({ "s": hosted.entry("shared", &keys("second")) }),
        &[VAULT_KEY],
    );
    office.assert_works("s");
    assert_eq!(hosted.count("client_secret", "second"), 1);
}

#[test]
fn a_forgotten_registration_heals_after_a_renewal_a_lost_browser_or_a_logout() {
    let hosted = Hosted::start(&[]);
    let office = connected(&hosted, &json!({}));
    office.connect_shared("s");
    assert_eq!(hosted.count("path", "/register"), 1);
    hosted.state().clients.clear();
    assert_eq!(Browser::of("").go(&office.link("s")).status, 400);
    office.connect_shared("s");
    hosted.state().clients.clear();
    hosted.expire();
    assert_eq!(office.call("s").status, 502);
    office.connect_shared("s");
    office.assert_works("s");

    let user = User::new();
    user.sign_in(&hosted.url());
    hosted.state().clients.clear();
    assert!(user.run(&format!("logout {}", hosted.url())).0);
    user.sign_in(&hosted.url());
    hosted.state().clients.clear();
    let abandoned =
        Piped::start(&mut user.command(&format!("login {} --no-browser", hosted.url())));
    abandoned.line();
    drop(abandoned);
    user.sign_in(&hosted.url());
}

#[test]
fn a_connection_without_a_refresh_token_says_so_from_the_start_and_when_it_has_ended() {
    let _simulation = Simulation::start();
    let hosted = Hosted::start(&[Habit::NeedsAccessType]);
    let office = Office::start(&json!({ "s": hosted.entry("shared", &json!({})) }));
    for said in [
        Browser::of("").go(&office.link("s")).text(),
        office.run("server connections s").unwrap(),
        User::new().sign_in(&hosted.url()),
    ] {
        assert!(
            said.contains("cannot be renewed: it lasts until 2"),
            "{said}"
        );
    }
    let tokens = std::mem::take(&mut hosted.state().access);
    assert_eq!(office.call("s").status, 502);
    assert_eq!(office.connection("s")["state"], "ended");
    hosted.state().access = tokens;
    eventually("the server takes the token again", || {
        office.call("s").status == 200
    });
    assert_eq!(office.connection("s")["state"], "connected");
}

#[test]
fn a_shutdown_waits_for_a_renewal_whose_call_has_ended() {
    let hosted = Hosted::start(&[]);
    let mut office = connected(&hosted, &json!({}));
    office.assert_works("s");
    office.change(
        &json!({ "s": hosted.entry("shared", &json!({ "timeout": "2s" })) }),
        &[VAULT_KEY],
    );
    hosted.expire();
    hosted.state().holds_answers = true;
    let body = Client::modern_body("tools/list", json!({})).to_string();
    let headers = [
        ("MCP-Protocol-Version", "2026-07-28"),
        ("Mcp-Method", "tools/list"),
    ];
    let mut stream = open(office.gate.address);
    stream
        .write_all(&office.client("s").bytes("POST", &headers, body.as_bytes()))
        .unwrap();
    eventually("the refresh token is spent", || hosted.renewals() == 1);
    drop(stream);
    office.gate.signal(Signal::INT);
    eventually("only the renewal is left", || {
        office.gate.log().contains("waiting for the renewal")
    });
    hosted.state().holds_answers = false;
    assert_eq!(office.gate.wait(), Some(0));
    office.gate = office.gate.restart_ended();
    eventually("it works", || office.call("s").status == 200);
    assert_eq!(hosted.renewals(), 1);
}

#[test]
fn tokens_that_arrive_after_a_disconnection_are_revoked() {
    let hosted = Hosted::start(&[]);
    let office = connected(&hosted, &json!({}));
    hosted.expire();
    hosted.state().holds_answers = true;
    let client = office.client("s");
    let call = std::thread::spawn(move || client.call("read_note", json!({})).status);
    eventually("the refresh token is spent", || hosted.renewals() == 1);
    office.run("server disconnect s").unwrap();
    hosted.state().holds_answers = false;
    assert_eq!(call.join().unwrap(), 502);
    assert!(hosted.state().refresh.is_empty());
}

#[test]
fn a_disconnection_also_revokes_the_connections_that_were_replaced() {
    let hosted = Hosted::start(&[]);
    let office = connected(&hosted, &json!({}));
    office.connect_shared("s");
    office.connect_shared("s");
    assert_eq!(hosted.state().refresh.len(), 3);
    assert_eq!(office.json("server disconnect s")["unrevoked"], 0);
    assert!(hosted.state().refresh.is_empty());
    office.run("server disconnect s").unwrap_err();
    office.gate.audit(1, |line| {
        line["action"] == "server.disconnect" && line["outcome"] == "refused"
    });
    (0..10).for_each(|_| office.connect_shared("s"));
    assert_eq!(office.json("server disconnect s")["unrevoked"], 1);
}
