//! Programs that sign in by client credentials: the threats of docs/src/single-sign-on.md.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use daemon_tests_support::{
    dashboard::request,
    issuer::{Issuer, changed},
    setups::{
        company::Company,
        own_tokens::{App, Tokens, URL, error, form},
        sign_in::{echo, json_of, start},
        stored::assert_has,
    },
    *,
};
use serde_json::{Value, json};

fn basic(pair: &str) -> String {
    format!("Basic {}", STANDARD.encode(pair))
}

fn ask_as(gate: &Gate, pair: &str, changes: &Value) -> Reply {
    let usual = json!({ "grant_type": "client_credentials", "resource": format!("{URL}/mcp/s") });
    let header = basic(pair);
    let headers = [("Authorization", header.as_str())];
    let headers = if pair.is_empty() { &[][..] } else { &headers };
    request(
        gate.address,
        "POST /token",
        headers,
        &form(&changed(usual, changes)),
    )
}

/// Has the provider answer with a token of the program `job`.
fn issue(issuer: &Issuer, changes: &Value) {
    let token = issuer.token(changed(json!({ "sub": "job", "aud": URL }), changes));
    let answer = json!({ "access_token": token, "expires_in": 600, "refresh_token": "kept-back" });
    issuer.change(|state| state.answer = answer);
}

#[test]
fn a_program_gets_the_providers_token_with_its_own_secret_and_never_with_the_gateways() {
    let mut company = Company::default();
    company.auth["client_secret"] = "of the gateway".into();
    let gate = start(&company.config());
    issue(&company.issuer, &json!({}));
    for (pair, fields) in [
        ("", json!({})),
        ("", json!({ "client_id": "job" })),
        ("job:", json!({})),
        ("gate:guess", json!({})),
        ("gate%3Agu:ess", json!({})),
        ("%2567ate:guess", json!({})),
        ("%47ate:guess", json!({ "client_id": "job" })),
        ("", json!({ "client_id": "gate", "client_secret": "guess" })),
    ] {
        assert_eq!(
            error(&ask_as(&gate, pair, &fields)),
            "invalid_client",
            "{pair} {fields}"
        );
    }
    let foreign = json!({ "resource": "https://other.example.com" });
    assert_eq!(error(&ask_as(&gate, "job:s", &foreign)), "invalid_target");
    assert_eq!(company.issuer.asked("/token"), 0);

    let tokens = Tokens::of(&ask_as(
        &gate,
        "job:s",
        &json!({ "scope": "read", "other": "x" }),
    ));
    assert_eq!(
        (echo(&gate, &tokens.access).status, &*tokens.refresh),
        (200, "")
    );
    Tokens::of(&ask_as(
        &gate,
        "",
        &json!({ "client_id": "job", "client_secret": "s" }),
    ));
    let usual = json!({ "grant_type": "client_credentials", "resource": format!("{URL}/mcp/s") });
    let expected = [
        json!({ "scope": "read", "Authorization": basic("job:s") }),
        json!({ "client_id": "job", "client_secret": "s" }),
    ];
    assert_eq!(
        company.issuer.forms("client_credentials"),
        expected.map(|more| changed(usual.clone(), &more))
    );
}

#[test]
fn only_a_token_that_opens_something_is_returned_and_strangers_reach_the_provider_rarely() {
    let mut company = Company::default();
    company.grants[0]["who"] = json!({ "sub": ["job", "alice"] });
    let gate = start(&company.config());
    for (changes, why) in [
        (json!({ "aud": "https://payroll.example.com" }), "payroll"),
        (json!({ "sub": "other" }), "no access to any server"),
        (json!({ "groups": ["gone"] }), "revoked"),
    ] {
        issue(&company.issuer, &changes);
        let refused = ask_as(&gate, "job:s", &json!({}));
        assert_has(refused.text(), &["unauthorized_client", why]);
        assert!(json_of(&refused)["access_token"].is_null());
    }
    company.reply_at(
        "/token",
        "401 Unauthorized",
        r#"{"error":"invalid_client"}"#,
    );
    let statuses: Vec<_> = (0..125)
        .map(|number| ask_as(&gate, &format!("job:guess{number}"), &json!({})).status)
        .collect();
    assert_eq!(statuses[0], 401);
    // A new minute may begin meanwhile, but one of the two has over 60 requests.
    assert!(statuses.contains(&429));
    assert!(gate.log().contains("a program is refused") && !gate.log().contains("guess"));
    // People have a bound of their own.
    company.sign_in(&App::new(gate.address), &json!({ "sub": "alice" }));
}

#[test]
fn a_program_with_a_wrong_secret_shuts_out_no_other_at_its_address() {
    let company = Company::default();
    let gate = start(&company.config());
    let refusal = r#"{"error":"invalid_client"}"#;
    company.reply_at("/token", "401 Unauthorized", refusal);
    let replies: Vec<_> = (0..125)
        .map(|_| ask_as(&gate, "job:outdated", &json!({})))
        .collect();
    let throttled = replies.iter().find(|reply| reply.status == 429).unwrap();
    assert_has(throttled.text(), &["refused", "secret"]);
    company.issuer.change(|state| state.replies.clear());
    issue(&company.issuer, &json!({}));
    assert_eq!(ask_as(&gate, "job:right", &json!({})).status, 200);
}

#[test]
fn at_entra_a_program_without_a_scope_gets_that_of_the_gateways_audience() {
    let mut company = Company::default();
    company.auth["provider"] = "entra".into();
    company.auth["audience"] = "second-client".into();
    let gate = start(&company.config());
    issue(&company.issuer, &json!({ "aud": "second-client" }));
    assert_eq!(ask_as(&gate, "job:s", &json!({})).status, 200);
    assert_eq!(company.issuer.forms("second-client/.default").len(), 1);
}

#[test]
fn programs_may_have_another_issuer_with_its_own_resource() {
    let mut company = Company::default();
    let of_programs = Issuer::start();
    let second = json!({
        "issuer": of_programs.url, "programs": true, "audience": "api://gate",
        "oauth_params": { "resource": null },
    });
    company.auth = json!([company.auth, second]);
    company.grants =
        json!([{ "id": "jobs", "who": { "iss": of_programs.url }, "servers": { "s": "open" } }]);
    let gate = start(&company.config());
    issue(&of_programs, &json!({ "aud": "api://gate" }));
    let tokens = Tokens::of(&ask_as(&gate, "job:s", &json!({})));
    assert_eq!(echo(&gate, &tokens.access).status, 200);
    assert!(of_programs.forms("client_credentials")[0]["resource"].is_null());
    assert_eq!(company.issuer.asked("/token"), 0);
}

#[test]
fn an_operator_can_turn_programs_away() {
    let mut company = Company::default();
    company.auth["programs"] = false.into();
    let gate = start(&company.config());
    let reply = ask_as(&gate, "job:secret", &json!({}));
    assert_eq!(error(&reply), "unsupported_grant_type");
    assert_eq!(company.issuer.asked("/token"), 0);
}
