//! What `tollgate check` says about `auth` and `who`.

use daemon_config::{load_text, print_config};

const ISSUER: &str = "auth: { issuer: https://login.example.com }\n";
const TWO: &str = "auth: [{ issuer: https://a.example.com }, { issuer: https://b.example.com }]\n";

fn problems(text: &str) -> String {
    let found =
        load_text(text, "/".as_ref(), 1).map_or_else(|problems| problems, |loaded| loaded.remarks);
    found.iter().map(|problem| format!("{problem}\n")).collect()
}

#[test]
fn mistakes_in_auth_say_what_to_write() {
    for (keys, told) in [
        (
            "issuer: login.example.com",
            "error: `issuer` is a URL that starts with https://",
        ),
        (
            "issuer: http://login.example.com",
            "error: `issuer` is a URL that starts with https://",
        ),
        (
            "issuer: https://a.example/x/.well-known/openid-configuration",
            "the issuer is `https://a.example/x`",
        ),
        (
            "issuer: https://login.microsoftonline.com/common/v2.0",
            "<tenant id>",
        ),
        ("audience: gate", "error: `issuer` is missing"),
        (
            "issuer: https://a.example, audiences: x",
            "did you mean `audience`?",
        ),
        (
            "issuer: https://a.example, scopes: mcp offline_access",
            "error: `offline_access` is for clients",
        ),
        (
            "issuer: https://a.example, scopes: 'a\"b'",
            "error: a scope is visible ASCII",
        ),
        (
            "issuer: https://a.example, introspect: true",
            "error: `introspect` needs `client_id`",
        ),
        (
            "issuer: https://a.example, client_secret: '${HOME}'",
            "error: `client_secret` needs a `client_id`",
        ),
        (
            "issuer: https://a.example, client_id: c, client_secret: s",
            "warning: keep `client_secret` out of this file",
        ),
        (
            "issuer: https://a.example, lend: c, audience: c",
            "warning: if this is a client's id",
        ),
        (
            "issuer: https://a.example, lend: { id: c }",
            "error: unknown key `id`",
        ),
        (
            "issuer: https://a.example, url: https://gate.example/mcp",
            "error: `url` is what comes before `/mcp`",
        ),
        (
            "issuer: a, jwks: https://a.example/keys, lend: c",
            "remove `jwks`",
        ),
        ("issuer: a, jwks: /etc/passwd", "expected a JSON key set"),
    ] {
        let found = problems(&format!("auth: {{ {keys} }}\n"));
        assert!(found.contains(told), "{keys}: {found}");
    }
    assert!(problems(&TWO.replace("//b.", "//a.")).contains("error: this issuer is listed twice"));
}

#[test]
fn mistakes_in_who_say_what_to_write() {
    let hash = format!("sha256:{}", "0".repeat(64));
    for (auth, keys, told) in [
        ("", "who: { groups: a }", "error: `who` needs an issuer"),
        (ISSUER, "who: {}", "error: `who` is `everyone`, or claims"),
        (
            ISSUER,
            "who: everybody",
            "error: `who` is `everyone`, or claims",
        ),
        (
            ISSUER,
            "who: null",
            "error: the grant `g` has no token: give it `token_sha256`, or `who`",
        ),
        (
            ISSUER,
            "who: { groups: [] }",
            "error: `groups` in `who` takes 1 to 1024 values",
        ),
        (
            ISSUER,
            "who: { sub: 110169484474386276334 }",
            "put it in quotes",
        ),
        (
            ISSUER,
            "who: { realm_access: { roles: a } }",
            "join the names with dots",
        ),
        (ISSUER, "who: { scope: read write }", "takes one scope"),
        (
            ISSUER,
            &format!("who: everyone, token_sha256: '{hash}'"),
            "error: a grant has tokens or `who`, not both",
        ),
        (
            ISSUER,
            "who: everyone",
            "warning: this grant is for everyone",
        ),
        (
            ISSUER,
            "who: { email: a@example.com }",
            "warning: people can often change their `email`",
        ),
        (
            TWO,
            "who: { groups: a }",
            "error: with several issuers `who` must name one",
        ),
    ] {
        let found = problems(&format!("{auth}grants: [{{ id: g, {keys} }}]\n"));
        assert!(found.contains(told), "{keys}: {found}");
    }
    let revocation = format!("{TWO}grants: [{{ id: g, who: {{ sub: a }}, revoked: true }}]\n");
    assert_eq!(
        problems(&revocation),
        "",
        "a revocation holds for all issuers"
    );
}

#[test]
fn the_printed_configuration_keeps_the_order_of_grants_and_hides_secrets() {
    let text = "auth: { issuer: https://a.example, client_id: c, client_secret: s3cret, lend: { client_id: l, client_secret: s3cret } }\n\
                grants: [{ id: z, who: { groups: [a, b] } }, { id: a, who: everyone }]\n";
    let printed = print_config(&load_text(text, "/".as_ref(), 1).unwrap());
    assert!(!printed.contains("s3cret"), "{printed}");
    let view = load_text(&printed, "/".as_ref(), 1).unwrap().view;
    let shown = view
        .grants_of_people()
        .map(|grant| format!("{} {}", grant.id, grant.who.as_ref().unwrap()));
    assert_eq!(shown.collect::<Vec<_>>(), ["z groups=a|b", "a everyone"]);
}
