//! Sign-in over HTTP/2, with curl.

use daemon_tests_support::{
    Gate,
    issuer::Issuer,
    program,
    setups::sign_in::{config, has_keys, staff},
    told, upstream,
};
use serde_json::json;

#[test]
fn pages_and_tokens_are_served_over_http2_too() {
    let (server, issuer) = (upstream(), Issuer::start());
    let (dir, made) = (
        tempfile::tempdir().unwrap(),
        rcgen::generate_simple_self_signed(["localhost".into()]).unwrap(),
    );
    std::fs::write(dir.path().join("cert.pem"), made.cert.pem()).unwrap();
    std::fs::write(dir.path().join("key.pem"), made.signing_key.serialize_pem()).unwrap();
    let listeners =
        "listeners: [{ address: '127.0.0.1:0', tls: { cert: cert.pem, key: key.pem } }]\n";
    let auth = json!({ "issuer": issuer.url, "lend": "lent" });
    let gate = Gate::start_in(dir, &(config(&server, &auth, &staff("open")) + listeners));
    has_keys(&gate);
    let origin = format!("https://localhost:{}", gate.address.port());
    let curl = |path: &str, more: &[&str]| {
        let output = program("curl")
            .args([
                "-sS",
                "--http2",
                "--noproxy",
                "*",
                "-w",
                " HTTP/%{http_version} %{http_code}",
                "--cacert",
            ])
            .arg(gate.path("cert.pem"))
            .arg(format!("{origin}{path}"))
            .args(more)
            .output();
        Some(told(&output.ok()?))
    };
    let metadata =
        curl("/.well-known/oauth-protected-resource/mcp/s", &[]).expect("curl is installed");
    assert!(
        metadata.contains(&format!(r#""resource":"{origin}/mcp/s""#))
            && metadata.ends_with("HTTP/2 200"),
        "{metadata}"
    );
    let registered = curl("/register", &["-d", r#"{"client_name":"x"}"#]).unwrap();
    assert!(
        registered.contains(r#""client_id":"lent""#) && registered.ends_with("HTTP/2 201"),
        "{registered}"
    );
    let bearer = format!(
        "Authorization: Bearer {}",
        issuer.token(json!({ "aud": origin }))
    );
    let ping = r#"{"jsonrpc":"2.0","id":1,"method":"ping"}"#;
    let pinged = curl(
        "/mcp/s",
        &[
            "-H",
            &bearer,
            "-H",
            "Content-Type: application/json",
            "-d",
            ping,
        ],
    )
    .unwrap();
    assert!(pinged.ends_with("HTTP/2 200"), "{pinged}");
}
