//! The official clients and a real provider, npm's `oidc-provider`.

use super::web::{balance, browse, form, post_form};
use crate::installed::{Client as Official, OidcProvider};
use daemon_tests_support::{
    Client, Gate, Reply, eventually, issuer,
    nodes::four,
    operator::done,
    setups::sign_in::{config, echo, field, get, has_keys, json_of, origin, staff, start},
    upstream,
};
use loadtest_server::Running;
use serde_json::{Value, json};

const CALLBACK: &str = "http://127.0.0.1:1/callback";
const VERIFIER: &str = "a-verifier-of-at-least-forty-three-characters";

fn challenge() -> String {
    issuer::encoded(daemon_base::hash::sha256(VERIFIER.as_bytes()))
}

fn authorization(endpoint: &str, client_id: &str, redirect_uri: &str, resource: &str) -> String {
    let challenge = challenge();
    let fields = [
        ("response_type", "code"),
        ("client_id", client_id),
        ("redirect_uri", redirect_uri),
        ("scope", "mcp"),
        ("resource", resource),
        ("code_challenge", &challenge),
        ("code_challenge_method", "S256"),
    ];
    format!("{endpoint}?{}", form(&fields))
}

/// What the token endpoint answers to a client whose user has signed in.
fn tokens(authorize: &str, token: &str, client_id: &str, person: &str, resource: &str) -> Value {
    let back = browse(
        &authorization(authorize, client_id, CALLBACK, resource),
        person,
        CALLBACK,
    )
    .unwrap();
    let code = field(&back, "code").unwrap_or_else(|| panic!("{back}"));
    let fields = [
        ("grant_type", "authorization_code"),
        ("client_id", client_id),
        ("code", &code),
        ("redirect_uri", CALLBACK),
        ("code_verifier", VERIFIER),
        ("resource", resource),
    ];
    json_of(&post_form(token, &fields))
}

fn is_echo(answer: &Value) -> bool {
    answer["result"]["content"][0]["text"] == "{}"
}

/// A node of [`four`] denies while it has not heard of the cluster for a second, which a loaded machine can cause.
fn patient(config: &str) -> Vec<daemon_tests_support::nodes::Node> {
    let mut nodes = four(config);
    for node in &mut nodes[..3] {
        node.config = node
            .config
            .replace("freshness_max: 1s", "freshness_max: 60s");
        node.kill();
        node.start();
        has_keys(node.gate());
    }
    nodes.truncate(3);
    nodes
}

#[test]
fn the_official_clients_sign_in_and_call_through_three_nodes_and_ten_clients_of_one_person_share_one_limit()
 {
    let public = |n| json!({ "client_id": format!("c{n}"), "token_endpoint_auth_method": "none", "redirect_uris": [CALLBACK] });
    let provider = OidcProvider::start(&json!({ "clients": Vec::from_iter((0..10).map(public)) }));
    let (server, issuer) = (upstream(), &provider.issuer);
    let grants = json!([
        { "id": "support", "who": { "groups": "support" }, "servers": { "s": "open" } },
        { "id": "sales", "who": { "groups": "sales" }, "servers": { "s": "few" } },
    ]);
    let front = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = front.local_addr().unwrap();
    let nodes = patient(&config(
        &server,
        &json!({ "issuer": issuer, "scopes": "mcp", "url": format!("http://{address}") }),
        &grants,
    ));
    balance(
        front,
        nodes.iter().map(|node| node.gate().address).collect(),
    );
    let url = format!("http://{address}/mcp/s");
    let (authorize, token) = (format!("{issuer}/auth"), format!("{issuer}/token"));
    let signed_in = |n: usize, person: &str| Client {
        address,
        path: "/mcp/s".into(),
        token: tokens(&authorize, &token, &format!("c{n}"), person, &url)["access_token"]
            .as_str()
            .unwrap()
            .into(),
        session: None,
    };
    let first = signed_in(0, "alice");
    let is_served = |reply: Reply| reply.status == 200 && reply.denial().is_none();
    eventually("all nodes serve", || {
        (0..3).all(|_| is_served(first.call("list_customers", json!({}))))
    });
    for official in Official::ALL {
        let answers = official.sign_in(&url, "alice", 6);
        assert!(
            answers.len() == 6 && answers.iter().all(is_echo),
            "{official:?}: {answers:?}"
        );
    }
    for node in &nodes {
        node.gate().audit(1, |line| {
            line["tool"] == "echo" && line["person"] == "alice" && line["grant"] == "support"
        });
    }

    let (before, clients) = (
        server.recorder().count("echo"),
        Vec::from_iter((0..10).map(|n| signed_in(n, "bob"))),
    );
    std::thread::scope(|scope| {
        for client in &clients {
            scope.spawn(|| {
                (0..6).for_each(|_| assert_eq!(client.call("echo", json!({})).status, 200))
            });
        }
    });
    eventually("the whole limit is used", || {
        clients[0].call("echo", json!({}));
        server.recorder().count("echo") >= before + 5
    });
    assert!(
        clients
            .iter()
            .all(|client| client.call("echo", json!({})).denial().is_some())
    );
    assert_eq!(server.recorder().count("echo"), before + 5);
}

/// A gateway that lends the client `lent` of a provider which, like Entra, takes neither registrations nor `resource`.
fn lending(server: &Running) -> (OidcProvider, Gate) {
    let grant_types = ["authorization_code", "refresh_token", "client_credentials"];
    let client = json!({ "client_id": "lent", "client_secret": "s3cret", "redirect_uris": [CALLBACK], "grant_types": grant_types });
    let provider = OidcProvider::start(&json!({ "clients": [client], "audience": "api://gate" }));
    let lend = json!({ "client_id": "lent", "client_secret": "s3cret" });
    let auth = json!({ "issuer": provider.issuer, "audience": "api://gate", "scopes": "mcp", "lend": lend });
    let gate = start(&config(server, &auth, &staff("open")));
    (provider, gate)
}

#[test]
fn the_official_clients_sign_in_with_the_lent_client() {
    let server = upstream();
    let (_provider, gate) = lending(&server);
    for official in Official::ALL {
        let answers = official.sign_in(&format!("{}/mcp/s", origin(&gate)), "alice", 1);
        assert!(is_echo(&answers[0]), "{official:?}: {answers:?}");
    }
    gate.audit(4, |line| {
        line["tool"] == "echo" && line["person"] == "alice"
    });
}

#[test]
fn the_lent_client_gives_no_code_to_a_foreign_address_and_no_token_without_a_person() {
    let server = upstream();
    let (provider, gate) = lending(&server);
    let (origin, foreign) = (origin(&gate), "http://127.0.0.1:1/foreign");
    let (authorize, token) = (format!("{origin}/authorize"), format!("{origin}/token"));
    let refused = browse(
        &authorization(&authorize, "lent", foreign, &origin),
        "alice",
        foreign,
    )
    .unwrap_err();
    assert!(
        refused.status == 400 && refused.text().contains("redirect_uri"),
        "{refused:?}"
    );
    let good = authorization(&authorize, "lent", CALLBACK, &origin);
    for bad in [
        good.replace("=lent", "=other"),
        good.replace("S256", "plain"),
        good.replace("=code&", "=token&"),
    ] {
        let reply = get(&bad);
        assert_eq!(
            (reply.status, reply.header("location")),
            (400, None),
            "{bad}"
        );
    }
    for (fields, error) in [
        (
            [("grant_type", "client_credentials"), ("client_id", "lent")],
            "unsupported_grant_type",
        ),
        (
            [("grant_type", "authorization_code"), ("client_id", "lent")],
            "invalid_request",
        ),
        (
            [("grant_type", "refresh_token"), ("client_id", "other")],
            "invalid_client",
        ),
    ] {
        assert_eq!(json_of(&post_form(&token, &fields))["error"], error);
    }
    assert_eq!(
        json_of(&get(&format!("{}/counts", provider.issuer))),
        json!({})
    );

    // A client that names itself by its metadata document is served too, and the document is not fetched.
    let id = "https://client.invalid/metadata.json";
    let first = tokens(&authorize, &token, id, "alice", &origin);
    let refresh = first["refresh_token"]
        .as_str()
        .unwrap_or_else(|| panic!("{first}"));
    let fields = [
        ("grant_type", "refresh_token"),
        ("client_id", id),
        ("refresh_token", refresh),
        ("resource", &origin),
    ];
    let renewed = json_of(&post_form(&token, &fields));
    assert_eq!(
        echo(&gate, renewed["access_token"].as_str().unwrap()).status,
        200
    );
}

#[test]
fn lending_at_a_provider_that_names_itself_is_reported_and_opaque_tokens_are_introspected() {
    let client = json!({
        "client_id": "job", "client_secret": "s3cret", "token_endpoint_auth_method": "client_secret_post",
        "grant_types": ["client_credentials"], "response_types": [], "redirect_uris": [],
    });
    let own = json!({ "client_id": "gate", "client_secret": "s3cret", "grant_types": [], "response_types": [], "redirect_uris": [] });
    let provider = OidcProvider::start(&json!({ "clients": [client, own], "opaque": true }));
    let auth = json!({ "issuer": provider.issuer, "introspect": true, "client_id": "gate", "client_secret": "s3cret", "lend": "x" });
    let server = upstream();
    let gate = start(&config(&server, &auth, &staff("open")));
    assert!(done(&gate, &["status"]).contains("`auth.lend` cannot work with this provider"));
    assert_eq!(
        get(&format!(
            "{}/.well-known/oauth-authorization-server",
            origin(&gate)
        ))
        .status,
        500
    );

    let resource = format!("{}/mcp/s", origin(&gate));
    let fields = [
        ("grant_type", "client_credentials"),
        ("client_id", "job"),
        ("client_secret", "s3cret"),
        ("resource", &resource),
    ];
    let answer = json_of(&post_form(&format!("{}/token", provider.issuer), &fields));
    let token = answer["access_token"]
        .as_str()
        .unwrap_or_else(|| panic!("{answer}"));
    assert!(!token.contains('.'));
    assert_eq!(
        [echo(&gate, token).status, echo(&gate, "unknown").status],
        [200, 401]
    );
    gate.audit(1, |line| line["tool"] == "echo" && line["person"] == "job");
}
