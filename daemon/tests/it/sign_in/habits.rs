//! Identity providers that depart from the specifications.

use super::explain;
use daemon_tests_support::{
    Simulation, eventually,
    issuer::{Issuer, changed},
    setups::sign_in::{config, echo, field, get, origin, staff, start},
    upstream,
};
use serde_json::json;

#[test]
fn the_lent_client_asks_for_a_refresh_token_in_its_providers_way() {
    let server = upstream();
    let issuer = Issuer::start();
    issuer.change(|state| state.metadata = json!({ "scopes_supported": ["offline_access"] }));
    for (keys, expected) in [
        (json!({}), ["mcp offline_access", "login consent", ""]),
        (
            json!({ "provider": "entra" }),
            ["mcp offline_access", "login", ""],
        ),
        (
            json!({ "oauth_params": { "scope": "openid", "prompt": null, "audience": "api" } }),
            ["openid", "", "api"],
        ),
    ] {
        let auth = changed(json!({ "issuer": issuer.url, "lend": "lent" }), &keys);
        let gate = start(&config(&server, &auth, &staff("open")));
        let query = "client_id=lent&response_type=code&code_challenge=c&code_challenge_method=S256&scope=mcp&prompt=login+consent";
        let reply = get(&format!("{}/authorize?{query}", origin(&gate)));
        let passed = ["scope", "prompt", "audience"]
            .map(|name| field(reply.header("location").unwrap(), name).unwrap_or_default());
        assert_eq!(passed, expected);
    }
}

#[test]
fn access_tokens_with_at_hash_pass_after_the_key_that_the_explanation_names() {
    let _simulation = Simulation::start();
    let server = upstream();
    let issuer = Issuer::start();
    let token = issuer.token(json!({ "at_hash": "abc" }));
    let gate = start(&config(&server, &issuer.auth(), &staff("open")));
    assert!(
        matches!(explain(&gate, &token, &[]), (said, false) if said.contains("`auth.accept_id_tokens`"))
    );
    let auth = changed(issuer.auth(), &json!({ "accept_id_tokens": true }));
    gate.rewrite(&config(&server, &auth, &staff("open")));
    eventually("it passes", || echo(&gate, &token).status == 200);
    for other in [
        json!({ "at_hash": "abc", "aud": "other" }),
        json!({ "events": {} }),
    ] {
        assert_eq!(echo(&gate, &issuer.token(other)).status, 401);
    }
}
