//! What needs no server: addresses, challenges, the configuration, and the sealed format.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use daemon_base::view::{Hidden, HttpTarget, Zone};
use daemon_core::auth::credentials::{Challenge, open_stored};
use serde_json::Value;
use std::path::Path;

#[test]
fn a_server_sends_the_gateway_to_no_address_that_is_closer_than_its_own() {
    let (public, private, loopback) = (
        Some(Zone::Public),
        Some(Zone::Private),
        Some(Zone::Loopback),
    );
    for (addresses, least) in [
        (
            "93.184.216.34 172.32.0.1 100.128.0.1 2606:4700::1 64:ff9b::5db8:d822",
            public,
        ),
        (
            "10.0.0.1 172.16.0.1 172.31.255.255 192.168.1.1 100.64.0.1 198.18.0.1",
            private,
        ),
        (
            "fc00::1 fd12::1 fec0::1 ::ffff:10.0.0.1 64:ff9b::a00:1 2002:c0a8:101::1",
            private,
        ),
        ("127.0.0.1 127.9.9.9 ::1 ::ffff:127.0.0.1", loopback),
        (
            "169.254.169.254 ::ffff:169.254.169.254 64:ff9b::a9fe:a9fe 2002:a9fe:a9fe:: fe80::1",
            None,
        ),
        (
            "fd00:ec2::254 100.100.100.200 168.63.129.16 192.0.0.192",
            None,
        ),
        (
            "0.0.0.0 0.1.2.3 :: ::7f00:1 64:ff9b::7f00:1 224.0.0.1 255.255.255.255 ff02::1 2001::1",
            None,
        ),
    ] {
        for address in addresses.split(' ') {
            for server in [Zone::Public, Zone::Private, Zone::Loopback] {
                let is_admitted = least.is_some_and(|least| server >= least);
                assert_eq!(
                    server.admits(address.parse().unwrap()),
                    is_admitted,
                    "{address} from {server:?}"
                );
            }
        }
    }
}

#[test]
fn a_challenge_is_read_among_those_of_other_schemes() {
    let read = |header| {
        Challenge::parse(header).map(|said| {
            (
                said.metadata.unwrap_or_default(),
                said.scopes.join(" "),
                said.lacks_scopes,
            )
        })
    };
    for (header, metadata, scopes, lacks) in [
        ("Bearer", "", "", false),
        (
            r#"bearer resource_metadata="https://a/b?c=d,e", scope="a  b a""#,
            "https://a/b?c=d,e",
            "a b",
            false,
        ),
        (
            r#"Basic realm="x", scope="no", Bearer error=insufficient_scope,scope = w"#,
            "",
            "w",
            true,
        ),
        (
            r#"Bearer error_description="say \"scope=x\", ü", DPoP scope="no""#,
            "",
            "",
            false,
        ),
        (r#"Bearer scope="open"#, "", "open", false),
    ] {
        assert_eq!(
            read(header),
            Some((metadata.into(), scopes.into(), lacks)),
            "{header}"
        );
    }
    assert_eq!(read(r#"Basic realm="Bearer""#), None);
}

#[test]
fn mistakes_in_the_configuration_say_what_to_do() {
    let load = |keys: &str, more: &str| {
        let text = format!("servers: {{ s: {{ url: 'https://a.example/mcp', {keys} }} }}\n{more}");
        daemon_config::load_text(&text, Path::new("/"), 1)
    };
    let key = "auth: { vault_key: 'a key for tests, which is long enough' }";
    for (keys, more, why) in [
        ("oauth: shared", "", "openssl rand -base64 32"),
        ("headers: { K: { personal: Key } }", "", "`auth.vault_key`"),
        (
            "oauth: shared",
            "auth: { vault_key: short }",
            "at least 32 characters",
        ),
        ("oauth: shared", "auth: { client_id: a }", "`issuer`"),
        ("oauth_params: { a: b }", "", "is for a server with `oauth`"),
        (
            "oauth: shared, oauth_params: { code_challenge: null }",
            key,
            "sets `code_challenge` itself",
        ),
        (
            "oauth: shared, oauth_params: { 'a=b': null }",
            key,
            "the name of a parameter",
        ),
        (
            "oauth: shared, oauth_params: { scope: a }",
            key,
            "as `scopes`",
        ),
        ("oauth: shared, token_endpoint: /token", key, "a whole URL"),
        (
            "oauth: shared, authorization_endpoint: 'https://b.example'",
            key,
            "also name `issuer`",
        ),
        (
            "oauth: shared, client_key_id: a",
            key,
            "need `client_key_file`",
        ),
        ("oauth: shared, provider: azure", key, "entra"),
        (
            "",
            "auth: { issuer: 'https://a.example', accept_id_tokens: true }",
            "needs `audience`",
        ),
        ("oauth: user", key, "shared"),
        ("oauth: client", "", "needs `client_id`"),
        ("oauth: exchange", "", "`auth.issuer`"),
        ("headers: { U: { claim: sub } }", "", "`auth.issuer`"),
        ("client_id: a", "", "is for a server with `oauth`"),
        (
            "oauth: shared, client_secret: a",
            key,
            "needs its `client_id`",
        ),
        (
            "oauth: shared, headers: { authorization: a }",
            key,
            "remove one of the two",
        ),
        (
            "headers: { K: { claim: sub, env: A } }",
            "",
            "exactly one of",
        ),
        ("forward_headers: [Authorization]", "", "never forwarded"),
        ("forward_headers: [Cookie]", "", "never forwarded"),
        ("forward_headers: [X_Forwarded_For]", "", "never forwarded"),
        ("forward_headers: [Host]", "", "never forwarded"),
        ("forward_headers: [Mcp-Session-Id]", "", "never forwarded"),
        (
            "forward_headers: [X_User], headers: { x-user: a }",
            "",
            "must not replace it",
        ),
    ] {
        let problems = load(keys, more)
            .err()
            .unwrap_or_else(|| panic!("{keys} {more}"));
        let errors = problems.iter().filter(|problem| problem.is_error());
        assert!(
            errors
                .into_iter()
                .any(|error| error.to_string().contains(why)),
            "{keys}: {problems:?}"
        );
    }
    let remarks = load(
        "oauth: person",
        &key.replace("{ ", "{ issuer: 'https://a.example', "),
    )
    .unwrap()
    .remarks;
    assert!(
        remarks
            .iter()
            .any(|remark| remark.to_string().contains("`auth.client_id`"))
    );
    let loaded = load("oauth: shared, client_id: a, client_secret: hush", key).unwrap();
    let shown = format!("{}{:?}", daemon_config::print_config(&loaded), loaded.view);
    assert!(
        !shown.contains("hush") && !shown.contains("long enough"),
        "{shown}"
    );
}

#[test]
fn the_first_sealed_format_opens_only_for_its_key_server_url_and_holder() {
    let sealed = STANDARD
        .decode(include_str!("../../stored/credentials-1/sealed.txt").trim())
        .unwrap();
    let open = |[key, name, url, holder]: [&str; 4]| {
        let mut target = HttpTarget::new(url.parse().unwrap(), Vec::new(), None).unwrap();
        target.server = proto_ledger::id::ServerName::new(name);
        let opened = open_stored(
            &[Hidden("newer".into()), Hidden(key.into())],
            &target,
            holder,
            &sealed,
        );
        opened.map(|(json, _)| serde_json::from_slice::<Value>(&json).unwrap())
    };
    let right = [
        daemon_tests_support::setups::credentials::VAULT_KEY,
        "notes",
        "https://notes.example.com/mcp",
        "person/0123",
    ];
    let mut plain: Value =
        serde_json::from_str(include_str!("../../stored/credentials-1/user.json")).unwrap();
    plain.as_object_mut().unwrap().remove("version");
    assert_eq!(open(right), Some(plain));
    for (at, other) in [
        "another key",
        "notes2",
        "https://notes.example.com/mcp2",
        "person/0124",
    ]
    .into_iter()
    .enumerate()
    {
        let mut wrong = right;
        wrong[at] = other;
        assert_eq!(open(wrong), None, "{other}");
    }
}
