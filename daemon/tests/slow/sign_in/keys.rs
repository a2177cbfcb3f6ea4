//! How the gateway gets an issuer's keys while that issuer hangs.

use daemon_tests_support::{
    clock,
    issuer::{self, Fault, Issuer, changed},
    operator::done,
    setups::sign_in::{config, echo, staff},
    unix_ms, upstream, *,
};
use rustix::process::Signal;
use serde_json::{Value, json};

#[test]
fn ten_thousand_unknown_keys_cause_one_fetch_and_known_tokens_go_on_while_it_hangs() {
    let (server, issuer) = (upstream(), Issuer::start());
    let text = config(&server, &issuer.auth(), &staff("open"));
    let view = daemon_config::load_text(&text, "/".as_ref(), 1)
        .unwrap()
        .view;
    let identities = daemon_core::auth::identity::Identities::default();
    let verify = async |token: &str| identities.verify(&view.auth, token, unix_ms()).await;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        identities.sweep(&view, 0);
        while verify(&issuer.token(json!({}))).await.is_err() {
            tokio::task::yield_now().await;
        }
        // A token that is dated before the last fetch would get 401, since its key cannot be new.
        let rest = issuer.token(json!({ "iat": null }));
        let rest = rest.split_once('.').unwrap().1;
        let unknown = |n: usize| {
            format!(
                "{}.{rest}",
                issuer::encoded(format!(r#"{{"alg":"ES256","kid":"{n}"}}"#))
            )
        };
        issuer.change(|state| (state.fault, state.asked) = (Fault::Hangs, Vec::new()));
        let (began, tokens) = (clock::instant(), Vec::from_iter((0..10_000).map(unknown)));
        let mut flood = std::pin::pin!(futures_util::future::join_all(
            tokens.iter().map(|token| verify(token))
        ));
        assert!(futures_util::FutureExt::now_or_never(flood.as_mut()).is_none());
        let good = futures_util::FutureExt::now_or_never(verify(&issuer.token(json!({}))));
        assert!(
            good.is_some_and(|good| good.is_ok()),
            "a token of a known key waits for nothing"
        );
        let is_unavailable = |one: &Result<_, _>| {
            matches!(
                one,
                Err(daemon_core::auth::identity::TokenError::Unavailable(_))
            )
        };
        assert!(flood.await.iter().all(is_unavailable));
        assert!(is_unavailable(&verify(&unknown(0)).await));
        assert!((1..=1 + clock::since(began).as_secs() as usize / 30).contains(&issuer.asked("/")));
    });
}

fn with_token(grants: Value, token: &Token) -> Value {
    let own = json!({ "id": "own", "token_sha256": token.sha256, "servers": { "s": "open" } });
    grants
        .as_array()
        .unwrap()
        .iter()
        .cloned()
        .chain([own])
        .collect()
}

#[test]
fn start_reload_and_restart_need_no_provider() {
    let (server, issuer, own) = (upstream(), Issuer::start(), new_token());
    issuer.change(|state| state.fault = Fault::Down);
    let grants = with_token(staff("open"), &own);
    let gate = Gate::start(&config(&server, &issuer.auth(), &grants));
    assert_eq!(echo(&gate, &own.text).status, 200);
    assert_eq!(echo(&gate, &issuer.token(json!({}))).status, 503);
    assert!(done(&gate, &["status"]).contains("NO KEYS"));

    issuer.change(|state| state.fault = Fault::None);
    eventually("the keys come", || {
        echo(&gate, &issuer.token(json!({}))).status == 200
    });
    let stored = format!(
        "issuers/{}.json",
        daemon_base::hash::fingerprint(&issuer.url)
    );
    eventually("they are stored", || gate.state().join(&stored).exists());

    issuer.change(|state| state.fault = Fault::Hangs);
    let auth = changed(issuer.auth(), &json!({ "audience": "renamed" }));
    gate.rewrite(&config(&server, &auth, &grants));
    let renamed = || issuer.token(json!({ "aud": "renamed" }));
    eventually("the reload is active", || {
        echo(&gate, &renamed()).status == 200
    });
    let gate = gate.restart(Signal::KILL);
    eventually("the node is up", || echo(&gate, &renamed()).status == 200);
    assert_eq!(echo(&gate, &own.text).status, 200);

    std::fs::write(gate.state().join(&stored), "{\"version\":1,\"iss").unwrap();
    let gate = gate.restart(Signal::KILL);
    assert_eq!(
        [
            echo(&gate, &own.text).status,
            echo(&gate, &renamed()).status
        ],
        [200, 503]
    );
}
