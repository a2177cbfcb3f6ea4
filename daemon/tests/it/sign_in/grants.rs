//! From claims to a grant: order, limits, sessions, streams and revocation.

use super::explain;
use daemon_tests_support::{
    calls::{Open, askable, command, text},
    issuer::{Issuer, changed, now_s},
    nodes::{at, four_patient},
    operator::done,
    setups::sign_in::{allowed, client, config, echo, has_keys, origin, staff, start},
    *,
};
use loadtest_server::Running;
use serde_json::json;

/// The servers `s` and `t` are commands, which live on one node.
fn with_commands(server: &Running, config: &str) -> String {
    config.replace(
        &json!({ "url": server.url() }).to_string(),
        &command().to_string(),
    )
}

#[test]
fn the_first_grant_that_matches_and_names_the_server_holds_and_counts_each_person_at_every_endpoint()
 {
    let (server, issuer) = (upstream(), Issuer::start());
    let grants = json!([
        { "id": "gone", "who": "everyone", "expires": "2001-01-01T00:00:00Z", "servers": { "s": "open", "t": "open" } },
        { "id": "support", "who": { "groups": "support" }, "servers": { "t": "few" } },
        { "id": "staff", "who": { "kind": "employee" }, "servers": { "s": "few", "t": "quiet" } },
    ]);
    let gate = start(&config(&server, &issuer.auth(), &grants));
    let alice = |path| {
        client(
            &gate,
            path,
            &issuer.token(json!({ "kind": "employee", "groups": ["support"], "name": "Alice" })),
        )
    };
    for name in ["s", "t"] {
        let (own, merged) = (alice(format!("/mcp/{name}").leak()), alice("/mcp"));
        assert_eq!(
            allowed(&own, "echo", 2) + allowed(&merged, &format!("{name}_echo"), 5),
            5,
            "{name}"
        );
    }
    for line in gate.audit(14, |line| line["method"] == "tools/call") {
        let grant = if line["server"] == "t" {
            "support"
        } else {
            "staff"
        };
        assert_eq!(
            (&line["grant"], &line["person"]),
            (&json!(grant), &json!("alice")),
            "{line}"
        );
    }
    let bob = issuer.token(json!({ "sub": "bob", "kind": "employee" }));
    assert_eq!(allowed(&client(&gate, "/mcp/s", &bob), "echo", 7), 5);
    assert_eq!(allowed(&client(&gate, "/mcp/t", &bob), "echo", 1), 0);
    assert_eq!(
        client(&gate, "/mcp/none", &bob)
            .call("echo", json!({}))
            .status,
        404
    );

    let guest = issuer.token(json!({ "sub": "guest", "groups": ["sales"] }));
    for path in ["/mcp/s", "/mcp", "/mcp/none"] {
        let reply = client(&gate, path, &guest).call("echo", json!({}));
        assert_eq!(
            (reply.status, reply.header("www-authenticate")),
            (403, None),
            "{path}"
        );
    }
    let (told, succeeds) = explain(&gate, &format!("Authorization: Bearer {guest}\r\n"), &[]);
    assert!(
        !succeeds
            && told.contains(
                r#"`support` is for groups=support, and for `groups` the token has `["sales"]`"#
            ),
        "{told}"
    );
    let (told, succeeds) = explain(&gate, &json!({ "access_token": bob }).to_string(), &[]);
    assert!(
        succeeds && told.contains("t: the grant `staff`, with the policy `quiet`"),
        "{told}"
    );
    let people = done(&gate, &["auth", "people"]);
    let subjects: Vec<_> = people
        .lines()
        .skip(1)
        .map(|line| line.split(' ').next().unwrap())
        .collect();
    assert_eq!(subjects, ["guest", "bob", "alice"], "{people}");
    assert_eq!(done(&gate, &["auth", "people", "ALI"]).lines().count(), 2);
}

#[test]
fn a_person_has_one_counter_under_a_policy_whichever_grant_their_token_fits() {
    let (server, issuer) = (upstream(), Issuer::start());
    let grants = json!([
        { "id": "writers", "who": { "scope": "write" }, "servers": { "s": "few" } },
        { "id": "staff", "who": "everyone", "servers": { "s": "few" } },
    ]);
    let gate = start(&config(&server, &issuer.auth(), &grants));
    let calls = |scope: &str| {
        allowed(
            &client(&gate, "/mcp/s", &issuer.token(json!({ "scope": scope }))),
            "echo",
            3,
        )
    };
    assert_eq!([calls("read"), calls("write"), calls("read")], [3, 2, 0]);
    assert!(done(&gate, &["limits", "show"]).contains("person/"));
}

#[test]
fn a_missing_scope_is_named_with_all_others() {
    let (server, issuer) = (upstream(), Issuer::start());
    let grants = json!([
        { "id": "writers", "who": { "groups": "a", "scope": "write" }, "servers": { "s": "open" } },
        { "id": "staff", "who": "everyone", "servers": { "t": "open" } },
    ]);
    let gate = start(&config(
        &server,
        &changed(issuer.auth(), &json!({ "scopes": ["mcp"] })),
        &grants,
    ));
    for (name, claims, status, scopes) in [
        ("t", json!({}), 403, Some("mcp")),
        ("t", json!({ "scope": "mcp" }), 200, None),
        ("s", json!({ "groups": "a" }), 403, Some("mcp write")),
        (
            "s",
            json!({ "groups": "a", "scope": "mcp" }),
            403,
            Some("mcp write"),
        ),
        ("s", json!({ "groups": "b", "scope": "mcp" }), 403, None),
        (
            "s",
            json!({ "groups": "a", "scp": ["write", "mcp"] }),
            200,
            None,
        ),
    ] {
        let client = client(
            &gate,
            &format!("/mcp/{name}"),
            &issuer.token(claims.clone()),
        );
        let metadata = format!(
            "{}/.well-known/oauth-protected-resource/mcp/{name}",
            origin(&gate)
        );
        let challenge = scopes.map(|scopes| format!(r#"Bearer error="insufficient_scope", resource_metadata="{metadata}", scope="{scopes}""#));
        for reply in [
            client.call("echo", json!({})),
            client.call("echo", json!({})),
        ] {
            assert_eq!(
                (reply.status, reply.header("www-authenticate")),
                (status, challenge.as_deref()),
                "{claims}"
            );
        }
    }
}

#[test]
fn a_call_that_one_more_scope_would_allow_asks_for_it_and_any_other_is_denied() {
    let (server, issuer) = (upstream(), Issuer::start());
    let grants = json!([
        { "id": "useless", "who": { "scope": "other" }, "servers": { "s": "quiet" } },
        { "id": "writers", "who": { "groups": "a", "scope": "write" }, "servers": { "s": "open" } },
        { "id": "staff", "who": "everyone", "servers": { "s": "quiet" } },
    ]);
    let gate = start(&config(&server, &issuer.auth(), &grants));
    let reader = issuer.token(json!({ "groups": "a" }));
    assert_eq!(
        allowed(&client(&gate, "/mcp/s", &reader), "list_customers", 1),
        1
    );
    for (path, tool) in [("/mcp/s", "echo"), ("/mcp", "s_echo")] {
        let reply = client(&gate, path, &reader).call(tool, json!({}));
        let challenge = reply
            .header("www-authenticate")
            .unwrap_or_else(|| panic!("{}", reply.text()));
        assert!(
            reply.status == 403 && challenge.ends_with(&format!(r#"{path}", scope="write""#)),
            "{challenge}"
        );
    }
    assert!(
        echo(&gate, &issuer.token(json!({ "groups": "b" })))
            .denial()
            .is_some()
    );
    assert_eq!(server.recorder().count("echo"), 0);
    assert_eq!(
        echo(
            &gate,
            &issuer.token(json!({ "groups": "a", "scope": "write" }))
        )
        .denial(),
        None
    );
}

#[test]
fn a_session_is_its_persons_on_every_node_and_with_every_token_until_they_are_revoked() {
    let (server, issuer) = (upstream(), Issuer::start());
    let grants = json!([
        { "id": "support", "who": { "groups": "support" }, "servers": { "t": "open" } },
        { "id": "staff", "who": "everyone", "servers": { "s": "open" } },
    ]);
    let nodes = four_patient(&with_commands(
        &server,
        &config(&server, &json!({ "issuer": issuer.url }), &grants),
    ));
    nodes.iter().for_each(|node| has_keys(node.gate()));
    // Each node has a port of its own, and so a token of its own, which the node with the process must accept too.
    let on = |node: usize, subject: &str, like: &Client| {
        let claims =
            json!({ "sub": subject, "groups": "support", "aud": origin(nodes[node].gate()) });
        Client {
            token: issuer.token(claims),
            ..at(&nodes[node], like)
        }
    };
    for (path, tools) in [
        ("/mcp/s", &["echo"][..]),
        ("/mcp", &["s_echo", "t_echo"][..]),
    ] {
        let mut alice = on(0, "alice", &client(nodes[0].gate(), path, ""));
        eventually("the session begins", || {
            alice.initialize("2025-11-25").status == 200
        });
        for (node, tool) in (0..4).flat_map(|node| tools.iter().map(move |tool| (node, tool))) {
            let mut reply = on(node, "alice", &alice).legacy_call(tool, json!({}));
            eventually("the node is up to date", || {
                if reply.status == 503 || reply.denial().is_some() {
                    reply = on(node, "alice", &alice).legacy_call(tool, json!({}));
                }
                reply.status != 503 && reply.denial().is_none()
            });
            assert_eq!(text(&reply.message()), "{}", "{path} {node}");
            assert_eq!(
                on(node, "bob", &alice).legacy_call(tool, json!({})).status,
                404
            );
        }
    }

    let alice = askable(on(1, "alice", &client(nodes[0].gate(), "/mcp/s", "")));
    let mut waiting = Open::call(&on(2, "alice", &alice), "ask", json!({}));
    waiting.next();
    let mut stream = Open::new(&on(3, "alice", &alice), "GET", &[], "");
    stream.begin();
    let revoked = done(nodes[0].gate(), &["grant", "revoke", "--who", "sub=alice"]);
    assert!(waiting.next()["error"].is_object());
    assert_eq!(stream.data(), None);
    let plain = client(nodes[0].gate(), "/mcp/s", "");
    let status = |node, subject| on(node, subject, &plain).call("echo", json!({})).status;
    for node in 0..4 {
        eventually("alice is refused", || status(node, "alice") == 403);
        eventually("bob is not", || status(node, "bob") == 200);
    }
    let way_back: Vec<_> = revoked
        .split("tollgate ")
        .last()
        .unwrap()
        .split_whitespace()
        .collect();
    let people = done(nodes[1].gate(), &["auth", "people", "alice"]);
    assert!(
        people.contains(&format!("revoked by {}", way_back[2])),
        "{people}"
    );
    done(nodes[1].gate(), &way_back);
    for node in 0..4 {
        eventually("alice is back", || status(node, "alice") == 200);
    }
}

#[test]
fn grants_for_people_are_made_in_the_cluster_and_mistakes_are_explained() {
    let (server, issuer) = (upstream(), Issuer::start());
    let grants = json!([{ "id": "z", "who": { "groups": "quiet" }, "servers": { "s": "quiet" } }]);
    let gate = start(&config(&server, &issuer.auth(), &grants));
    let made = ask(
        &gate,
        &[
            "grant", "add", "--id", "b", "--who", "everyone", "--server", "s=open",
        ],
    );
    assert!(
        made.status.success() && made.stdout.is_empty(),
        "{}",
        told(&made)
    );
    assert!(told(&made).contains("each new identity has limits of its own"));
    done(
        &gate,
        &[
            "grant",
            "add",
            "--id",
            "a",
            "--who",
            "groups=x",
            "--who",
            "groups=quiet",
            "--server",
            "s=few",
        ],
    );
    let calls = |group: &str| {
        allowed(
            &client(&gate, "/mcp/s", &issuer.token(json!({ "groups": [group] }))),
            "echo",
            6,
        )
    };
    assert_eq!(
        [calls("quiet"), calls("x"), calls("other")],
        [0, 5, 6],
        "files first, then the cluster by name"
    );
    assert!(done(&gate, &["grant", "list"]).contains("for groups=x|quiet"));
    for (arguments, why) in [
        (
            &["grant", "revoke", "a"][..],
            "`tollgate grant delete` takes only this grant",
        ),
        (
            &["grant", "rotate", "a"],
            "get their tokens from the issuer",
        ),
        (&["grant", "add", "--who", "alice"], "write CLAIM=VALUE"),
        (&["grant", "revoke", "--who", "sub="], "needs text"),
        (
            &["grant", "add", "--who", "iss=https://other.example.com"],
            "is no issuer of `auth`",
        ),
    ] {
        let output = ask(&gate, arguments);
        assert!(
            !output.status.success() && told(&output).contains(why),
            "{}",
            told(&output)
        );
    }
    done(&gate, &["grant", "delete", "a"]);
    assert_eq!(calls("x"), 6);
    let doubt = "it matches NOBODY";
    assert!(done(&gate, &["grant", "revoke", "--who", "sub=alicia"]).contains(doubt));
    assert_eq!(calls("x"), 6);
    assert!(!done(&gate, &["grant", "revoke", "--who", "sub=alice"]).contains("NOBODY"));
    assert_eq!(calls("x"), 0);
}

#[test]
fn people_whose_grant_cannot_be_used_do_not_pass_on_to_a_later_one() {
    let _simulation = Simulation::start();
    let (server, issuer) = (upstream(), Issuer::start());
    let without_set = config(&server, &issuer.auth(), &json!([]));
    let gate = start(&format!(
        "{without_set}access: {{ little: {{ servers: {{ s: quiet }} }} }}\n"
    ));
    done(
        &gate,
        &[
            "grant",
            "add",
            "--id",
            "a",
            "--who",
            "groups=guests",
            "--access",
            "little",
        ],
    );
    done(
        &gate,
        &[
            "grant", "add", "--id", "b", "--who", "everyone", "--server", "s=open",
        ],
    );
    let guest = issuer.token(json!({ "groups": "guests" }));
    assert!(echo(&gate, &guest).denial().is_some());
    gate.rewrite(&without_set);
    eventually("the guest must wait", || echo(&gate, &guest).status == 503);
    assert_eq!(server.recorder().count("echo"), 0);
    assert_eq!(echo(&gate, &issuer.token(json!({}))).status, 200);
}

#[test]
fn a_token_that_expires_ends_its_endless_streams_and_not_a_call_that_was_admitted() {
    let _simulation = Simulation::start();
    let (server, issuer) = (upstream(), Issuer::start());
    let text_of = |more: &str| {
        with_commands(&server, &config(&server, &issuer.auth(), &staff("open"))) + more
    };
    let gate = start(&text_of(""));
    let renewed = askable(client(&gate, "/mcp/s", &issuer.token(json!({}))));
    let short = Client {
        token: issuer.token(json!({ "exp": now_s() - 60 + 4 })),
        ..renewed.clone()
    };
    let mut call = Open::call(&short, "ask", json!({}));
    let question = call.next();
    let mut stream = Open::new(&short, "GET", &[], "");
    stream.begin();
    eventually("the token has expired", || {
        short.legacy("ping", json!({})).status == 401
    });
    // A new view has every stream checked at once, which otherwise happens with its next keep-alive.
    gate.rewrite(&text_of("hosts: [gate.example.com]\n"));
    assert_eq!(stream.data(), None);
    let answer =
        json!({ "jsonrpc": "2.0", "id": question["id"], "result": { "action": "accept" } });
    assert_eq!(renewed.post(answer.to_string().as_bytes()).status, 202);
    assert!(text(&call.next()).contains("accept"));
}
