//! Which tokens are accepted, and what the others are told.

use super::explain;
use daemon_tests_support::{
    issuer::{Issuer, Key, changed, now_s},
    operator::done,
    setups::sign_in::{self, client, config, echo, get, json_of, origin, request, staff, start},
    *,
};
use proto::identity::{Claims, Fit, Who};
use serde_json::{Value, json};
use std::io::Write;

fn cases(yaml: &str) -> Vec<Value> {
    proto::doc::from_node(&proto::doc::parse(yaml).unwrap()).unwrap()
}

/// A case with its placeholders filled in.
fn filled(case: &Value, gate: &str, issuer: &str) -> Value {
    match case {
        Value::String(text) => text.replace("GATE", gate).replace("ISSUER", issuer).into(),
        Value::Array(all) => all.iter().map(|one| filled(one, gate, issuer)).collect(),
        Value::Object(all) => match all.get("now").and_then(Value::as_i64) {
            Some(seconds) => (now_s() as i64 + seconds).into(),
            None => all
                .iter()
                .map(|(name, one)| (name.clone(), filled(one, gate, issuer)))
                .collect(),
        },
        other => other.clone(),
    }
}

#[test]
fn each_rule_refuses_with_401_and_a_reason_that_holds_no_token() {
    let (server, issuer) = (upstream(), Issuer::at("", Key::new("RS256", "k1")));
    let others = ["ES256", "ES384", "EdDSA"].map(|algorithm| Key::new(algorithm, algorithm));
    issuer.change(|state| state.keys.extend(others.iter().map(Key::jwk)));
    let gate = start(&config(
        &server,
        &json!({ "issuer": issuer.url }),
        &staff("open"),
    ));
    let url = format!("{}/mcp/s", origin(&gate));
    let good = || issuer.claims(&json!({ "aud": url }));
    let made = cases(include_str!("tokens.yaml")).into_iter().map(|case| {
        let case = filled(&case, &origin(&gate), &issuer.url);
        let token = issuer
            .key
            .sign(&case["header"], &changed(good(), &case["claims"]));
        (
            case["name"].to_string(),
            token,
            case["rule"].as_str().map(str::to_owned),
        )
    });
    let (header, claims) = (r#"{"alg":"RS256","kid":"k1"}"#, good().to_string());
    let with = |member: &str| claims.replacen('{', &format!("{{{member},"), 1);
    let sign = |header: &str, claims: &str| issuer.key.sign_texts(header, claims);
    let (one, other) = (sign(header, &claims), sign(header, &with(r#""a":1"#)));
    let written = [
        ("sub twice", sign(header, &with(r#""sub":"bob""#)), "form"),
        (
            "sub twice, escaped",
            sign(header, &with(r#""\u0073ub":"bob""#)),
            "form",
        ),
        (
            "an inner name twice",
            sign(header, &with(r#""a":{"b":1,"b":2}"#)),
            "form",
        ),
        (
            "alg twice",
            sign(r#"{"alg":"none","alg":"RS256"}"#, &claims),
            "form",
        ),
        ("claims that are a list", sign(header, "[]"), "form"),
        ("no JWT", "opaque".into(), "form"),
        (
            "too long",
            sign(header, &with(&format!(r#""a":"{}""#, "x".repeat(16 << 10)))),
            "token",
        ),
        (
            "another token's signature",
            format!(
                "{}.{}",
                one.rsplit_once('.').unwrap().0,
                other.rsplit_once('.').unwrap().1
            ),
            "signature",
        ),
    ];
    let written =
        written.map(|(name, token, rule)| (name.to_owned(), token, Some(rule.to_owned())));
    let by_others = others
        .iter()
        .map(|key| (key.id.clone(), key.sign(&Value::Null, &good()), None));
    let (mut accepted, mut signatures) = (0, Vec::new());
    for (name, token, rule) in made.chain(written).chain(by_others) {
        let reply = echo(&gate, &token);
        signatures.extend(
            token
                .split('.')
                .nth(2)
                .filter(|part| !part.is_empty())
                .map(str::to_owned),
        );
        let Some(rule) = rule else {
            assert_eq!(reply.status, 200, "{name}: {}", reply.text());
            accepted += 1;
            continue;
        };
        assert_eq!(reply.status, 401, "{name}: {}", reply.text());
        let challenge = reply.header("www-authenticate").unwrap();
        assert!(
            challenge.starts_with(r#"Bearer error="invalid_token", resource_metadata="#),
            "{name}"
        );
        let (told, succeeds) = explain(&gate, &token, &["--url", &url]);
        assert!(
            !succeeds && told.contains(&format!("NO  {rule} ")),
            "{name}: {told}"
        );
    }
    assert_eq!(server.recorder().count("echo"), accepted);
    assert_eq!(issuer.asked("/elsewhere"), 0);
    eventually("the reason is logged", || {
        gate.log().contains("the token is bound to a key")
    });
    let written = gate.log() + &std::fs::read_to_string(gate.path("audit.jsonl")).unwrap();
    assert!(
        signatures
            .iter()
            .all(|signature| !written.contains(signature))
    );
}

#[test]
fn who_matches_claims_as_the_cases_say() {
    for case in cases(include_str!("who.yaml")) {
        let who = Who::read(&case["who"]).unwrap();
        let claims = Claims::read(case["claims"].to_string().as_bytes()).unwrap();
        let fit = match who.fit(&claims) {
            Fit::Yes => "match".to_owned(),
            Fit::LacksScope(scope) => format!("lacks {scope}"),
            Fit::No(claim) => claim.to_owned(),
        };
        assert_eq!(case["fit"], fit, "{case}");
        assert_eq!(Who::read(&who.to_value()), Ok(who));
    }
}

/// The configuration that the book prints for the provider of a case.
fn recipe(case: &Value) -> Value {
    let page = include_str!("../../../../docs/src/providers.md");
    let heading = format!("\n## {}\n", case["name"].as_str().unwrap());
    let mut blocks = page.split_once(&heading).unwrap().1.split("```");
    let block = blocks
        .find(|block| block.starts_with("text\nauth:"))
        .unwrap();
    let mut text = block.trim_start_matches("text").to_owned();
    for (name, value) in case["fill"].as_object().into_iter().flatten() {
        text = text.replace(&format!("<{name}>"), value.as_str().unwrap());
    }
    assert!(!text.contains('<'), "{text}");
    proto::doc::from_node(&proto::doc::parse(&text).unwrap()).unwrap()
}

#[test]
fn each_recipe_of_the_book_accepts_a_token_in_its_providers_shape_and_refuses_another() {
    let _simulation = Simulation::start();
    let server = upstream();
    for case in cases(include_str!("providers.yaml")) {
        let recipe = recipe(&case);
        let address = recipe["auth"]["issuer"]
            .as_str()
            .unwrap()
            .trim_start_matches("https://");
        let path: &'static str = address.trim_start_matches(|c| c != '/').to_owned().leak();
        let (issuer, name) = (Issuer::at(path, Key::new("RS256", "k1")), &case["name"]);
        issuer.change(|state| {
            state.metadata = json!({ "scopes_supported": ["openid", "offline_access"] })
        });
        let auth = changed(recipe["auth"].clone(), &json!({ "issuer": issuer.url }));
        let grants = json!([{ "id": "support", "who": recipe["grants"][0]["who"], "servers": { "s": "open" } }]);
        let gate = start(&config(&server, &auth, &grants));
        let claims = issuer.claims(&filled(&case["claims"], &origin(&gate), &issuer.url));
        let token = issuer.key.sign(&case["header"], &claims);
        assert_eq!(echo(&gate, &token).status, 200, "{name}");
        assert_eq!(
            gate.audit(1, |line| line["tool"] == "echo")[0]["person"],
            case["person"]
        );
        let refused = issuer
            .key
            .sign(&case["header"], &changed(claims, &case["refused"]));
        assert!(matches!(echo(&gate, &refused).status, 401 | 403), "{name}");
        if let Some(client) = auth["lend"].as_str() {
            let query = format!(
                "client_id={client}&response_type=code&code_challenge=x&code_challenge_method=S256"
            );
            let reply = get(&format!("{}/authorize?{query}", origin(&gate)));
            let scope = sign_in::field(reply.header("location").unwrap(), "scope");
            assert_eq!(scope.as_deref(), case["asks"].as_str(), "{name}");
        }
        for (key, named) in case["without"].as_object().unwrap() {
            gate.rewrite(&config(
                &server,
                &changed(auth.clone(), &json!({ key: null })),
                &grants,
            ));
            eventually("the token is refused", || echo(&gate, &token).status == 401);
            let (told, _) = explain(&gate, &token, &[]);
            assert!(told.contains(named.as_str().unwrap()), "{name}: {told}");
        }
    }
}

#[test]
fn a_client_without_a_token_is_led_to_the_issuer() {
    let _simulation = Simulation::beside_processes();
    let (server, issuer) = (upstream(), Issuer::start());
    let auth = changed(issuer.auth(), &json!({ "scopes": "mcp" }));
    let more = "origins: [https://app.example.com]\nbounds: { failed_tokens_minute: 1 }\n";
    let gate = start(&(config(&server, &auth, &staff("open")) + more));
    let origin = origin(&gate);
    // Others behind the same address have used up its wrong tokens.
    let wrong = [new_token(), new_token()].map(|token| echo(&gate, &token.text).status);
    assert_eq!(wrong[0], 401);
    assert_eq!(echo(&gate, &issuer.token(json!({ "exp": 1 }))).status, 401);
    for path in ["/mcp/s", "/mcp/unknown", "/mcp", "/mcp/s/sse"] {
        let reply = request(
            "POST",
            &format!("{origin}{path}"),
            "Origin: https://app.example.com\r\n",
            "",
        );
        let metadata = format!("{origin}/.well-known/oauth-protected-resource{path}");
        let challenge = format!(r#"Bearer resource_metadata="{metadata}", scope="mcp""#);
        assert_eq!(
            (reply.status, reply.header("www-authenticate")),
            (401, Some(&*challenge))
        );
        assert!(
            reply
                .header("access-control-expose-headers")
                .unwrap()
                .contains("WWW-Authenticate")
        );
        let reply = request(
            "GET",
            &metadata,
            "Origin: https://any.example.com\r\nX-Forwarded-Host: evil\r\n",
            "",
        );
        assert_eq!(reply.header("access-control-allow-origin"), Some("*"));
        let wanted = json!({
            "resource": format!("{origin}{path}"),
            "authorization_servers": [issuer.url],
            "bearer_methods_supported": ["header"],
            "scopes_supported": ["mcp"],
        });
        assert_eq!(json_of(&reply), wanted);
    }
    let metadata = format!("{origin}/.well-known/oauth-protected-resource");
    assert_eq!(json_of(&get(&metadata))["resource"], origin);
    assert_eq!(request("OPTIONS", &metadata, "", "").status, 204);
    assert_eq!(
        request("POST", &metadata, "", &"x".repeat(70_000)).status,
        413
    );
    for path in [
        "/.well-known/oauth-protected-resource/other",
        "/.well-known/oauth-authorization-server",
        "/token",
    ] {
        assert_eq!(get(&format!("{origin}{path}")).status, 404, "{path}");
    }
    let foreign =
        "GET /.well-known/oauth-protected-resource HTTP/1.1\r\nHost: evil.example.com\r\n\r\n";
    assert_eq!(send(gate.address, foreign).status, 403);
}

#[test]
fn only_a_name_that_the_operator_wrote_counts_as_audience() {
    let (server, issuer) = (upstream(), Issuer::start());
    let plain = config(&server, &json!({ "issuer": issuer.url }), &staff("open"));
    let listeners = "listeners: [{ address: '127.0.0.1:0', proxy_protocol: [127.0.0.1] }]\n";
    let gate = start(&format!("{plain}{listeners}hosts: [gate.example.com]\n"));
    // The load balancer says where the client is; nothing is sent there.
    let status = |source: &str, host: &str, audience: &str| {
        let token = issuer.token(json!({ "aud": audience }));
        let preface = format!("PROXY TCP4 {source} 127.0.0.1 1000 443\r\n");
        let head =
            format!("PUT /mcp/s HTTP/1.1\r\nHost: {host}\r\nAuthorization: Bearer {token}\r\n\r\n");
        // An unknown method is rejected only after its caller is identified.
        send(gate.address, preface + &head).status
    };
    assert_eq!(
        status(
            "192.0.2.1",
            "Gate.Example.com:443",
            "https://gate.example.com/mcp/s"
        ),
        405
    );
    assert_eq!(
        status(
            "192.0.2.1",
            "gate.example.com",
            "http://gate.example.com/mcp/s"
        ),
        401
    );
    let own = gate.address.port();
    for (source, origin, wanted) in [
        ("127.0.0.1", format!("http://localhost:{own}"), 405),
        ("192.0.2.1", format!("http://localhost:{own}"), 401),
        ("127.0.0.1", "http://localhost:3000".into(), 401),
        ("192.0.2.1", format!("https://gate.example.com:{own}"), 405),
        ("192.0.2.1", "https://gate.example.com:8443".into(), 401),
    ] {
        let host = origin.split_once("//").unwrap().1;
        assert_eq!(status(source, host, &origin), wanted, "{source} {origin}");
    }
    let of_neighbour = issuer.token(json!({ "aud": "https://gate.example.com:8443" }));
    assert!(
        explain(&gate, &of_neighbour, &[])
            .0
            .contains("NO  audience")
    );

    let auth = json!({ "issuer": issuer.url, "url": "https://example.com/gate/" });
    let gate = start(&config(&server, &auth, &staff("open")));
    let for_audience = |audience: String| echo(&gate, &issuer.token(json!({ "aud": audience })));
    assert_eq!(
        for_audience("https://example.com/gate/mcp/s".into()).status,
        200
    );
    assert_eq!(for_audience("https://example.com".into()).status, 401);
    let refused = for_audience(origin(&gate));
    let challenge = refused.header("www-authenticate").unwrap();
    assert!(
        challenge.contains("https://example.com/gate/.well-known/oauth-protected-resource/mcp/s")
    );
    for path in ["/mcp/s", "/gate/mcp/s"] {
        let metadata = get(&format!(
            "{}/.well-known/oauth-protected-resource{path}",
            origin(&gate)
        ));
        assert_eq!(
            json_of(&metadata)["resource"],
            "https://example.com/gate/mcp/s"
        );
    }
}

#[test]
fn one_issuer_cannot_speak_for_another_with_the_same_kid() {
    let (server, one, other) = (upstream(), Issuer::start(), Issuer::start());
    let grant = |id, issuer: &Issuer, policy| json!({ "id": id, "who": { "iss": issuer.url }, "servers": { "s": policy } });
    let grants = json!([grant("one", &one, "open"), grant("other", &other, "quiet")]);
    let gate = start(&config(
        &server,
        &json!([one.auth(), other.auth()]),
        &grants,
    ));
    assert_eq!(echo(&gate, &one.token(json!({}))).denial(), None);
    assert!(echo(&gate, &other.token(json!({}))).denial().is_some());
    assert_eq!(
        echo(&gate, &other.token(json!({ "iss": one.url }))).status,
        401
    );
    assert_eq!(
        echo(&gate, &one.token(json!({ "iss": other.url }))).status,
        401
    );
    let people: Value = serde_json::from_str(&done(&gate, &["auth", "people", "--json"])).unwrap();
    assert_eq!(people["total"], 2, "each issuer has an alice of its own");
}

#[test]
fn a_token_counts_only_in_one_authorization_header_and_reaches_neither_log_nor_server() {
    let seen = std::sync::Arc::new(std::sync::Mutex::new(String::new()));
    let heads = seen.clone();
    let server = daemon_tests_support::scripted::Scripted::start(move |head, message, stream| {
        heads.lock().unwrap().push_str(head);
        let answer = json!({ "jsonrpc": "2.0", "id": message["id"], "result": { "content": [] } });
        daemon_tests_support::scripted::reply(
            stream,
            "200 OK",
            "application/json",
            answer.to_string(),
        );
    });
    let (issuer, unused) = (Issuer::start(), upstream());
    let config = config(&unused, &issuer.auth(), &staff("open"));
    let gate = start(&config.replace(&unused.url(), &format!("http://{}/mcp", server.address)));
    let (token, url) = (issuer.token(json!({})), format!("{}/mcp/s", origin(&gate)));
    let bearer = format!("Authorization: Bearer {token}\r\n");
    for (url, headers, body, status) in [
        (
            format!("{url}?access_token={token}"),
            String::new(),
            String::new(),
            401,
        ),
        (
            url.clone(),
            String::new(),
            format!("access_token={token}"),
            401,
        ),
        (
            url.clone(),
            format!("Cookie: access_token={token}\r\n"),
            String::new(),
            401,
        ),
        (
            url.clone(),
            format!("Authorization: DPoP {token}\r\n"),
            String::new(),
            401,
        ),
        (url.clone(), bearer.repeat(2), String::new(), 400),
    ] {
        assert_eq!(
            request("POST", &url, &headers, &body).status,
            status,
            "{headers}"
        );
    }
    echo(&gate, &token);
    gate.audit(1, |line| line["tool"] == "echo");
    let seen = seen.lock().unwrap().to_lowercase();
    assert!(
        seen.contains("post /mcp")
            && !seen.contains("authorization")
            && !seen.contains("tollgate-url"),
        "{seen}"
    );
    let written = gate.log() + &std::fs::read_to_string(gate.path("audit.jsonl")).unwrap();
    assert!(token.split('.').skip(1).all(|part| !written.contains(part)));
}

#[test]
fn a_connection_remembers_its_token_only_while_every_byte_is_the_same() {
    let (server, issuer) = (upstream(), Issuer::start());
    let gate = start(&config(&server, &issuer.auth(), &staff("open")));
    let token = issuer.token(json!({}));
    for at in (0..token.len() - 1).step_by(7).chain([token.len() - 2]) {
        let mut forged = token.clone().into_bytes();
        forged[at] = if forged[at] == b'A' { b'B' } else { b'A' };
        let mut connection = std::io::BufReader::new(open(gate.address));
        let statuses = [token.as_bytes(), &forged].map(|token| {
            let bytes =
                client(&gate, "/mcp/s", str::from_utf8(token).unwrap()).bytes("GET", &[], b"");
            // Without a session it is rejected, but only after its caller is identified.
            connection.get_mut().write_all(&bytes).unwrap();
            read_reply(&mut connection).unwrap().status
        });
        assert!(matches!(statuses, [405, 401 | 503]), "{at}: {statuses:?}");
    }
}

#[test]
fn refusals_of_one_rule_are_logged_ten_times_a_minute() {
    let (server, issuer) = (upstream(), Issuer::start());
    let gate = start(&config(&server, &issuer.auth(), &staff("open")));
    for _ in 0..60 {
        assert_eq!(
            echo(&gate, &issuer.token(json!({ "aud": "a\n\u{1b}[2Jb" }))).status,
            401
        );
    }
    echo(&gate, &issuer.token(json!({ "exp": 1 })));
    eventually("another rule is logged", || {
        gate.log().contains("the token expired at 1970")
    });
    let lines = gate
        .log()
        .matches(r"the token is for `a\n\u{1b}[2Jb`")
        .count();
    assert!(
        (10..=20).contains(&lines),
        "a minute may have ended, and no more: {lines}"
    );
}
