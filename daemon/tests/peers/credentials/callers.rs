//! What a server learns of each caller: forwarded headers, claims, exchanged tokens, and the keys of grants.

use super::{Site, caller, config, tool_names, vault, whoami};
use daemon_tests_support::{
    Client, Gate, new_token,
    setups::credentials::{Browser, client_with, operate, text},
};
use serde_json::{Value, json};

fn open(site: &Site, mut server: Value) -> Value {
    server["url"] = json!(format!("{}/open", site.origin));
    server
}

/// The server's own authorization server stands for the company's provider.
fn company(site: &Site) -> Value {
    json!({
        "issuer": format!("{}/", site.origin), "audience": "gate",
        "client_id": "gate", "client_secret": "the secret",
    })
}

fn person(site: &Site, gate: &Gate, subject: &str) -> Client {
    let token = site.get(&format!("/person?aud=gate&sub={subject}"));
    client_with(gate, "/mcp/s", token.as_str().unwrap())
}

#[test]
fn forwarded_headers_pass_and_two_values_share_no_session() {
    let (site, token) = (Site::accounts(), new_token());
    for state in ["grant", "none"] {
        let server = open(
            &site,
            json!({ "forward_headers": ["X-Tenant"], "state": state }),
        );
        let gate = Gate::start(&config(&server, &[&token], &json!(null)));
        let post = |client: &Client, tenant, message: Value| {
            let mut headers = vec![("X-Tenant", tenant), ("X-Other", "1")];
            if client.session.is_none() && message["method"] != "initialize" {
                let name = message["params"]["name"].as_str().unwrap();
                headers.extend([
                    ("MCP-Protocol-Version", "2026-07-28"),
                    ("Mcp-Method", "tools/call"),
                    ("Mcp-Name", name),
                ]);
            }
            client.request("POST", &headers, message.to_string().as_bytes())
        };
        for (path, tool) in [("/mcp/s", "whoami"), ("/mcp", "s_whoami")] {
            let mut client = client_with(&gate, path, &token.text);
            let modern = Client::modern_body("tools/call", json!({ "name": tool }));
            let [a, b, again] = ["a", "b", "a"]
                .map(|tenant| caller(&post(&client, tenant, modern.clone()).message()));
            assert_eq!(
                (&a["headers"]["x-tenant"], &b["headers"]["x-tenant"]),
                (&json!("a"), &json!("b"))
            );
            assert_eq!(a["headers"]["x-other"], Value::Null);
            assert!(
                a["session"] != b["session"] && a["session"] == again["session"],
                "{state} {path}"
            );

            let hello = json!({ "protocolVersion": "2025-11-25", "capabilities": {}, "clientInfo": { "name": "t", "version": "1" } });
            let begun = post(
                &client,
                "a",
                json!({ "jsonrpc": "2.0", "id": 1, "method": "initialize", "params": hello }),
            );
            client.session = begun.header("mcp-session-id").map(str::to_owned);
            let call = json!({ "jsonrpc": "2.0", "id": 2, "method": "tools/call", "params": { "name": tool } });
            let own = caller(&post(&client, "a", call.clone()).message());
            assert_eq!(own["headers"]["x-tenant"], "a");
            let other = post(&client, "b", call);
            match path {
                "/mcp" => assert_ne!(caller(&other.message())["session"], own["session"]),
                _ => assert_eq!(other.status, 404),
            }
        }
    }
}

#[test]
fn claims_name_the_caller_and_a_call_without_them_is_refused() {
    let (site, token) = (Site::accounts(), new_token());
    let headers = json!({ "X-User": { "claim": "sub", "prefix": "user:" }, "X-Groups": { "claim": "groups" } });
    let server = open(&site, json!({ "headers": headers, "state": "none" }));
    let gate = Gate::start(&config(&server, &[&token], &company(&site)));
    let [alice, odd] = ["alice", "%20alice"].map(|subject| whoami(&person(&site, &gate, subject)));
    assert_eq!(alice["headers"]["x-user"], "user:alice");
    assert_eq!(alice["headers"]["x-groups"], "a%2Cb, %C3%BC");
    assert_eq!(odd["headers"]["x-user"], "user:%20alice");
    assert_ne!(alice["session"], odd["session"]);
    let refused = gate.client("s", &token).call("whoami", json!({}));
    assert!(
        refused.status == 403 && refused.text().contains("names nobody"),
        "{}",
        refused.text()
    );
    assert_eq!(site.seen("executed").len(), 2);
}

#[test]
fn a_callers_token_is_exchanged_at_its_issuer_and_never_reaches_the_server() {
    for (mode, grant_type, field) in [
        (
            "exchange",
            "urn:ietf:params:oauth:grant-type:token-exchange",
            ("audience", "tickets"),
        ),
        (
            "on_behalf_of",
            "urn:ietf:params:oauth:grant-type:jwt-bearer",
            ("requested_token_use", "on_behalf_of"),
        ),
    ] {
        let site = Site::accounts();
        let server =
            json!({ "url": site.url(), "oauth": mode, "scopes": "read", "audience": "tickets" });
        let gate = Gate::start(&config(&server, &[], &company(&site)));
        let people = ["alice", "bob"].map(|subject| (subject, person(&site, &gate, subject)));
        for (subject, client) in people.iter().chain(&people) {
            assert_eq!(whoami(client)["account"], *subject);
            assert!(
                !json!(site.seen("headers"))
                    .to_string()
                    .contains(&client.token)
            );
        }
        assert_eq!(site.count(grant_type), 2);
        assert_eq!(site.seen("grants")[0][field.0], field.1);
        site.get("/expire");
        assert_eq!(whoami(&people[1].1)["account"], "bob");
        assert!(
            operate(&gate, "tools s", "")
                .unwrap_err()
                .contains("as each person")
        );
        operate(&gate, "check --live", "").unwrap();

        let before = site.count(grant_type);
        assert_eq!(
            whoami(&person(&site, &gate, "bob&scope=narrow"))["account"],
            "bob"
        );
        assert_eq!(site.count(grant_type), before + 1);
        site.get("/end");
        assert_eq!(people[0].1.call("whoami", json!({})).status, 502);
        let health = operate(&gate, "server list", "").unwrap();
        assert!(health.contains("healthy"), "{health}");
    }
}

#[test]
fn each_grant_has_the_key_that_the_operator_has_stored_for_it() {
    let (site, tokens) = (Site::accounts(), [new_token(), new_token()]);
    let server = open(
        &site,
        json!({ "headers": { "X-Api-Key": { "personal": "Your key" } }, "state": "none" }),
    );
    let gate = Gate::start(&config(&server, &[&tokens[0], &tokens[1]], &vault()));
    let clients = [0, 1].map(|at| gate.client("s", &tokens[at]));
    let is_asked = |client: &Client, grant: &str| {
        let told = client.call("whoami", json!({})).message();
        text(&told).contains(&format!("tollgate grant secret {grant} s"))
    };
    assert!(is_asked(&clients[0], "g0") && site.seen("headers").is_empty());
    for (line, input, why) in [
        ("grant secret g0 s", "\n", "empty"),
        ("grant secret g0 s", "a\nb", "several lines"),
        ("grant secret g9 s", "a", "no grant `g9`"),
        ("grant secret g0 s --header Other", "a", "x-api-key"),
    ] {
        let said = operate(&gate, line, input).unwrap_err();
        assert!(said.contains(why), "{said}");
    }
    operate(&gate, "grant secret g0 s", "\u{feff}key-of-g0\r\n").unwrap();
    let last_key = || site.seen("headers").pop().unwrap()["x-api-key"].take();
    let repeated = whoami(&clients[0])["headers"]["x-api-key"].to_string();
    assert!(repeated.contains("[masked secret "), "{repeated}");
    assert_eq!(last_key(), "key-of-g0");
    assert_eq!(
        tool_names(&clients[1].modern("tools/list", json!({})).message()),
        ["connect"]
    );
    operate(&gate, "grant secret g1 s", "wrong").unwrap();
    assert!(is_asked(&clients[1], "g1"));
    operate(&gate, "grant secret g1 s", "key-of-g1").unwrap();
    let [first, second] = [0, 1].map(|at| whoami(&clients[at]));
    assert_eq!(last_key(), "key-of-g1");
    assert_ne!(first["session"], second["session"]);
    operate(&gate, "server disconnect s --holder grant/g0", "").unwrap();
    assert!(is_asked(&clients[0], "g0"));
    let audit = gate.audit(3, |line| line["action"] == "grant.secret");
    assert!(!(json!(audit).to_string() + &gate.log()).contains("key-of-"));
}

#[test]
fn the_operator_connects_a_personal_server_for_a_grant_with_a_token() {
    let (site, token) = (Site::accounts(), new_token());
    let gate = Gate::start(&config(
        &json!({ "url": site.url(), "oauth": "person" }),
        &[&token],
        &vault(),
    ));
    let client = gate.client("s", &token);
    assert!(
        text(&client.call("whoami", json!({})).message())
            .contains("tollgate server connect s --grant g0")
    );
    assert!(
        operate(&gate, "server connect s", "")
            .unwrap_err()
            .contains("--grant")
    );
    Browser::of("robot").connect(&operate(&gate, "server connect s --grant g0", "").unwrap());
    assert_eq!(whoami(&client)["account"], "robot");
}

#[test]
fn a_grant_with_the_id_of_a_deleted_one_does_not_get_its_key() {
    let (site, tokens) = (Site::accounts(), [new_token(), new_token()]);
    let server = open(
        &site,
        json!({ "headers": { "X-Api-Key": { "personal": "Your key" } }, "state": "none" }),
    );
    let gate = Gate::start(&config(&server, &[&tokens[0]], &vault()));
    let is_asked = |token: &str| {
        text(
            &client_with(&gate, "/mcp/s", token)
                .call("whoami", json!({}))
                .message(),
        )
        .contains("tollgate grant secret")
    };
    let create = || {
        operate(&gate, "grant create --id ci --server s=all", "")
            .unwrap()
            .trim()
            .to_owned()
    };
    daemon_tests_support::approver::Approver::at(&gate);
    let first = create();
    for (grant, token) in [("ci", &first), ("g0", &tokens[0].text)] {
        operate(&gate, &format!("grant secret {grant} s"), "key").unwrap();
        assert!(!is_asked(token));
    }
    for _ in 0..3 {
        let rotated = operate(&gate, "grant rotate ci", "").unwrap();
        assert!(!is_asked(rotated.trim()), "a rotation keeps the key");
    }
    operate(&gate, "grant delete ci", "").unwrap();
    assert!(is_asked(&create()));

    gate.rewrite(&config(&server, &[], &vault()));
    daemon_tests_support::eventually("its key is deleted", || {
        !operate(&gate, "server connections s", "")
            .unwrap()
            .contains("g0")
    });
    gate.rewrite(&config(&server, &[&tokens[1]], &vault()));
    daemon_tests_support::operator::reload(&gate);
    assert!(is_asked(&tokens[1].text));

    operate(&gate, "grant secret g0 s", "key").unwrap();
    operate(&gate, "grant secret ci s", "key").unwrap();
    let mut gate = gate;
    gate.signal(rustix::process::Signal::INT);
    gate.wait();
    gate.rewrite(&config(&server, &[], &vault()));
    let gate = gate.restart_ended();
    daemon_tests_support::eventually("the start deletes it", || {
        operate(&gate, "server connections s", "")
            .is_ok_and(|rows| !rows.contains("g0") && rows.contains("grant/ci"))
    });
    operate(&gate, "grant revoke ci", "").unwrap();
    daemon_tests_support::eventually("a revocation deletes it", || {
        !operate(&gate, "server connections s", "")
            .unwrap()
            .contains("grant/ci")
    });
}
