//! The control plane on several nodes: what is put on one holds on all, and a node that is cut off refuses what it cannot
//! vouch for.

use daemon_tests_support::{
    nodes::{Node, four},
    *,
};
use serde_json::json;
use std::{process::Output, time::Duration};

/// Longer than the nodes' `freshness_max`.
const STALE_AFTER: Duration = Duration::from_millis(1_100);

/// The server `s`, the policy `q` and the grant `of-file` in every node's files.
fn files(upstream: &str, own: &Token) -> String {
    // Waiting for a grant asks with it over and over.
    format!(
        "bounds: {{ failed_tokens_minute: 100000 }}\nservers:\n  s: {{ url: {upstream} }}\npolicies:\n{}grants:\n  - id: of-file\n    token_sha256: {}\n    servers: {{ s: q }}\n",
        inline(
            "q",
            &json!({ "version": "1", "default": "allow", "tools": {} })
        ),
        own.sha256
    )
}

fn done(node: &Node, arguments: &[&str]) -> Output {
    let output = ask(node.gate(), arguments);
    assert!(output.status.success(), "{arguments:?}: {}", told(&output));
    output
}

fn create(node: &Node, id: &str) -> Token {
    let server = [
        "grant", "create", "--id", id, "--server", "t=p", "--server", "s=q",
    ];
    let output = done(node, &server);
    Token {
        text: String::from_utf8(output.stdout).unwrap().trim().to_owned(),
        sha256: String::new(),
    }
}

#[test]
fn what_is_put_or_revoked_on_one_node_holds_on_all_and_a_node_that_is_cut_off_denies() {
    let (upstream, own) = (upstream(), new_token());
    let mut nodes = four(&files(&upstream.url(), &own));
    let policy = nodes[0].gate().path("p.yaml");
    std::fs::write(
        &policy,
        "version: \"1\"\ndefault: deny\ntools: { echo: {} }\n",
    )
    .unwrap();
    done(&nodes[0], &["server", "put", "t", "--url", &upstream.url()]);
    done(&nodes[0], &["policy", "put", "p", policy.to_str().unwrap()]);
    let (first, second) = (create(&nodes[0], "first"), create(&nodes[1], "second"));
    for node in &nodes {
        for (server, token) in [("t", &first), ("s", &first), ("t", &second), ("s", &own)] {
            eventually("it is served everywhere", || {
                let reply = node.call(server, token);
                reply.status == 200 && reply.denial().is_none()
            });
        }
    }
    let lease_client = told(&ask(nodes[3].gate(), &["grant", "revoke", "first"]));
    assert!(lease_client.contains("is a lease client"), "{lease_client}");

    done(&nodes[2], &["grant", "revoke", "first"]);
    assert_eq!(
        nodes[2].call("t", &first).status,
        401,
        "in force where it was asked"
    );
    pause(STALE_AFTER);
    for node in &nodes {
        let reply = node.call("t", &first);
        assert!(reply.status == 401 || reply.denial().is_some(), "{reply:?}");
        eventually("it is refused everywhere", || {
            node.call("t", &first).status == 401
        });
    }
    assert_eq!(nodes[0].call("t", &second).status, 200);

    // Nobody is left to vouch for anything: grants of the log end with their freshness, those of the files do not.
    nodes[1].kill();
    nodes[2].kill();
    pause(STALE_AFTER);
    for at in [0, 3] {
        let node = &nodes[at];
        let denial = node.call("t", &second).denial();
        assert_eq!(denial.as_deref(), Some("unreachable"));
        assert_eq!(node.call("s", &own).denial(), None, "files go on");
    }
    let list = nodes[0]
        .gate()
        .client("t", &second)
        .modern("tools/list", json!({}));
    assert_eq!(list.status, 503, "{}", list.text());
    let status = told(&ask(nodes[0].gate(), &["status"]));
    assert!(status.contains("TOO OLD"), "{status}");
    let written = ask(nodes[0].gate(), &["grant", "revoke", "second"]);
    assert!(!written.status.success(), "acknowledged without a majority");

    // What files revoke does not wait for the ledger, what they add does.
    let config = &nodes[0].config;
    let newcomer = new_token();
    let more = format!(
        "  - {{ id: newcomer, token_sha256: {}, servers: {{ s: q }} }}\ncluster:",
        newcomer.sha256
    );
    let config = config
        .replace("- id: of-file", "- id: of-file\n    revoked: true")
        .replacen("cluster:", &more, 1);
    nodes[0].gate().rewrite(&config);
    eventually("a file revokes without a ledger", || {
        nodes[0].call("s", &own).status == 401
    });

    nodes[1].start();
    eventually("a majority vouches again", || {
        nodes[0].call("s", &newcomer).status == 200
            && [0, 1, 3].iter().all(|at| {
                // The revocation above may or may not have been carried out.
                let reply = nodes[*at].call("t", &second);
                reply.status == 401 || (reply.status == 200 && reply.denial().is_none())
            })
    });
    let third = create(&nodes[0], "third");
    eventually("the log goes on", || {
        nodes[3].call("t", &third).denial().is_none()
    });
    for node in &nodes {
        if node.gate.is_some() {
            assert_eq!(
                node.call("t", &first).status,
                401,
                "what was acknowledged stays"
            );
        }
    }
}

#[test]
fn no_acknowledged_write_is_lost_while_voters_are_killed_one_after_the_other() {
    let (upstream, own) = (upstream(), new_token());
    let mut nodes = four(&files(&upstream.url(), &own));
    let policy = nodes[0].gate().path("p.yaml");
    std::fs::write(
        &policy,
        "version: \"1\"\ndefault: deny\ntools: { echo: {} }\n",
    )
    .unwrap();
    done(&nodes[0], &["server", "put", "t", "--url", &upstream.url()]);
    done(&nodes[0], &["policy", "put", "p", policy.to_str().unwrap()]);
    let (mut standing, mut revoked) = (Vec::new(), Vec::new());
    for round in 0..6 {
        let (killed, asked) = (round % 3, (round + 1) % 3);
        let id = format!("g{round}");
        // Of two grants that are acknowledged one is revoked by somebody else, as its voter dies.
        standing.push((id.clone(), create(&nodes[asked], &id)));
        let doomed = create(&nodes[asked], &format!("doomed{round}"));
        nodes[killed].kill();
        let name = format!("doomed{round}");
        eventually("the others take the revocation", || {
            let output = ask(nodes[asked].gate(), &["grant", "revoke", &name]);
            told(&output).contains("revoked, version")
        });
        revoked.push(doomed);
        nodes[killed].start();
    }
    for node in &nodes {
        for (id, token) in &standing {
            eventually("what was created stands", || {
                let reply = node.call("t", token);
                reply.status == 200 && reply.denial().is_none()
            });
            let shown = told(&ask(node.gate(), &["grant", "show", id]));
            assert!(shown.contains("active"), "{shown}");
        }
        for token in &revoked {
            assert_eq!(
                node.call("t", token).status,
                401,
                "what was revoked stays so"
            );
        }
    }
}

#[test]
fn a_node_whose_leader_answers_late_in_its_start_serves_the_clusters_grants() {
    let (upstream, port) = (upstream(), free_port());
    let files = files(&upstream.url(), &new_token());
    let mut voter = Node::new("a", "voter", Some(port), &[], &files);
    voter.init();
    voter.start();
    done(&voter, &["server", "put", "t", "--url", &upstream.url()]);
    let created = done(&voter, &["grant", "create", "--id", "g", "--server", "t=q"]);
    let token = Token {
        text: String::from_utf8(created.stdout).unwrap().trim().to_owned(),
        sha256: String::new(),
    };
    let mut client = Node::new("b", "client", None, &[port], &files);
    client.join(&voter, "client");
    client.kill();

    voter.gate().signal(rustix::process::Signal::STOP);
    std::thread::scope(|scope| {
        scope.spawn(|| client.start());
        // The client has stopped waiting for a leader, and its first view waits for the ledger.
        pause(Duration::from_secs(4));
        voter.gate().signal(rustix::process::Signal::CONT);
    });
    eventually("the stored grant is served", || {
        let reply = client.call("t", &token);
        reply.status == 200 && reply.denial().is_none()
    });
}

#[test]
fn revoke_and_rotate_name_a_node_that_has_not_confirmed() {
    let upstream = upstream();
    let port = free_port();
    let issuer = issuer::Issuer::start();
    let files = format!(
        "auth: {}\n{}",
        issuer.auth(),
        files(&upstream.url(), &new_token())
    );
    let mut voter = Node::new("a", "voter", Some(port), &[], &files);
    voter.init();
    voter.start();
    let mut client = Node::new("b", "client", None, &[port], &files);
    client.join(&voter, "client");
    let operator = operator::Operator::today(voter.gate().path("admin/admin.sock"));
    let [first, ..] = ["g", "h", "i", "j"]
        .map(|id| operator.token(&format!("grant create --id {id} --label old --server s=q")));
    eventually("it is served", || client.call("s", &first).status == 200);
    assert_eq!(
        operator.json("grant rotate g")["nodes"]["confirmed"],
        serde_json::json!(["a", "b"])
    );
    assert_eq!(client.call("s", &first).status, 401);

    client.kill();
    for change in [
        "rotate g",
        "revoke h",
        "revoke --label old",
        "revoke --who sub=ann",
    ] {
        let (code, out, said) = operator.run(&format!("grant {change}"));
        assert!(
            code == 1 && said.contains("confirmed by a\nNOT CONFIRMED by b"),
            "{change}: {said}"
        );
        if change == "rotate g" {
            let token = Token {
                text: out.trim().to_owned(),
                sha256: String::new(),
            };
            assert_eq!(voter.call("s", &token).status, 200);
        }
    }
}

#[test]
fn a_sign_out_and_a_revoked_admin_hold_on_another_node_and_at_its_start_without_a_leader() {
    let issuer = issuer::Issuer::start();
    let token = new_token();
    let port = free_port();
    let addresses = [(); 2].map(|()| std::net::SocketAddr::from(([127, 0, 0, 1], free_port())));
    let mut nodes = [
        Node::new("a", "voter", Some(port), &[], ""),
        Node::new("b", "client", None, &[port], ""),
    ];
    for (node, address) in nodes.iter_mut().zip(addresses) {
        node.config += &format!(
            "auth: {{ issuer: '{}', client_id: gate }}\n\
             admin: {{ socket: {:?}, tcp: {{ address: '{address}' }}, people: \
             [{{ name: ana, role: admin, who: {{ sub: ana }}, token_sha256: '{}' }}] }}\n",
            issuer.url,
            node.state.path().join("admin/admin.sock"),
            token.sha256
        );
    }
    let [voter, client] = &mut nodes;
    voter.init();
    voter.start();
    let operator = operator::Operator::today(voter.state.path().join("admin/admin.sock"));
    let invite = format!(
        "cluster token --role client --out {}/token",
        client.state.path().display()
    );
    eventually("a token is made", || operator.run(&invite).0 == 0);
    client.start();

    let tab = dashboard::Tab::sign_in(addresses[0], &token);
    let copy = dashboard::Tab {
        address: addresses[1],
        ..tab.clone()
    };
    copy.page("grants");
    tab.post("sign-out", &[]);
    assert_eq!(copy.get("grants", &[]).status, 403);

    operator.done("grant revoke --who sub=ana");
    let is_refused = || dashboard::try_token(addresses[1], &token.text, "").status == 403;
    assert!(is_refused());
    let file = client.state.path().join("data/withdrawals.json");
    eventually("it is saved", || {
        std::fs::read_to_string(&file).is_ok_and(|text| text.contains("revocation"))
    });
    voter.kill();
    client.kill();
    client.start();
    assert!(is_refused());
}
