//! What a deleted grant, an earlier sink or a slip of the hand leaves behind reaches nobody unannounced.

use daemon_tests_support::*;
use serde_json::json;

fn grants(all: &[(&str, &Token)]) -> String {
    let entry = |(id, token): &(&str, &Token)| json!({ "id": id, "token_sha256": token.sha256, "servers": { "s": "p" } });
    serde_json::Value::from_iter(all.iter().map(entry)).to_string()
}

#[test]
fn a_new_grant_with_a_deleted_ones_id_has_neither_its_counters_nor_its_marks() {
    let _simulation = Simulation::start();
    let server = upstream();
    let limits = json!([
        { "counter": "own", "window": "month", "max": 1 },
        { "counter": "each", "window": "month", "max": 1, "key": "args.message" },
        { "counter": "shared", "window": "month", "max": 2, "scope": "server" },
    ]);
    let tools = json!({ "echo": { "limits": limits, "marks": ["seen"] }, "slow": { "deny_if": [{ "after": ["seen"] }] } });
    let policy = json!({ "version": "1", "default": "deny", "tools": tools });
    let gate = Gate::start(&format!(
        "servers: {{ s: {{ url: '{}' }} }}\npolicies: {{ p: {{ inline: {policy} }} }}\n",
        server.url()
    ));
    let renew = || {
        ask(&gate, &["grant", "delete", "s"]);
        let created = ask_skipping(&gate, &["grant", "create", "--id", "s", "--server", "s=p"]);
        assert!(created.status.success(), "{created:?}");
        let text = String::from_utf8(created.stdout).unwrap().trim().to_owned();
        let client = gate.client(
            "s",
            &Token {
                text,
                sha256: String::new(),
            },
        );
        move || client.call("echo", json!({ "message": "m" })).denial()
    };
    let is_marked = || told(&ask(&gate, &["marks"])).contains("seen");
    let first = renew();
    assert_eq!([first(), first()], [None, Some("limit".into())]);
    assert!(is_marked());
    let second = renew();
    assert!(!is_marked());
    eventually("its own counters are new", || second().is_none());
    assert_eq!(
        renew()().as_deref(),
        Some("limit"),
        "the server's counter stays"
    );
}

#[test]
fn a_new_grant_has_its_own_counters_for_values_that_the_node_has_forgotten() {
    let _simulation = Simulation::start();
    let server = upstream();
    let limit = json!({ "counter": "each", "window": "month", "max": 1, "key": "args.message", "keys_max": 1 });
    let policy =
        json!({ "version": "1", "default": "deny", "tools": { "echo": { "limits": [limit] } } });
    let mut gate = Gate::start(&format!(
        "servers: {{ s: {{ url: '{}' }} }}\npolicies: {{ p: {{ inline: {policy} }} }}\n",
        server.url()
    ));
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join("grants")).unwrap();
    std::fs::write(
        folder.path().join("grants/g.yaml"),
        "{ label: L, servers: { s: p } }",
    )
    .unwrap();
    for _ in 0..3 {
        let created = ask_skipping(&gate, &["grant", "create", "--id", "g", "--server", "s=p"]);
        let mut token = new_token();
        token.text = operator::out(&created).trim().to_owned();
        let call = || {
            gate.client("s", &token)
                .call("echo", json!({ "message": "m" }))
                .denial()
        };
        assert_eq!(call(), None);
        for said in ["1 changed", "0 changed"] {
            let applied = ask_skipping(&gate, &["apply", folder.path().to_str().unwrap()]);
            assert!(told(&applied).contains(said), "{applied:?}");
        }
        assert_eq!(
            call().as_deref(),
            Some("limit"),
            "a change keeps the counter"
        );
        operator::done(&gate, &["grant", "delete", "g"]);
        gate = gate.restart(rustix::process::Signal::INT);
    }
}

#[test]
fn the_key_of_a_grant_that_left_during_an_outage_goes_to_no_other_and_outlasts_an_outdated_file() {
    use daemon_tests_support::setups::{
        credentials::{VAULT_KEY, operate},
        own_reply::two_nodes,
    };
    use rustix::process::Signal;
    let server = upstream();
    let [kept, replaced, gone, successor] = [(); 4].map(|()| new_token());
    let first = grants(&[("kept", &kept), ("replaced", &replaced), ("gone", &gone)]);
    let second = grants(&[("kept", &kept), ("replaced", &successor)]);
    let [mut voter, mut client] = two_nodes(&format!(
        "auth: {{ vault_key: '{VAULT_KEY}' }}\ngrants: {first}\n\
         servers: {{ s: {{ url: '{}', headers: {{ X-Key: {{ personal: Key }} }} }} }}\n\
         policies: {{ p: {{ inline: {{ version: '1', default: allow }} }} }}\n",
        server.url()
    ));
    for id in ["kept", "replaced", "gone"] {
        eventually("it has a key", || {
            operate(voter.gate(), &format!("grant secret {id} s"), "k").is_ok()
        });
    }
    client.kill();
    let mut gate = voter.gate.take().unwrap();
    gate.signal(Signal::INT);
    gate.wait();
    gate.rewrite(&voter.config.replace(&first, "[]"));
    let gate = gate.restart_ended();
    within(REAL_PATIENCE, "the voter misses the grants", || {
        gate.log().contains("until every node has answered")
    });

    gate.rewrite(&voter.config.replace(&first, &second));
    operator::reload(&gate);
    let has_key = |token| {
        let before = server.recorder().count("echo");
        gate.client("s", token).call("echo", json!({}));
        server.recorder().count("echo") > before
    };
    assert!(has_key(&kept) && !has_key(&successor));
    operate(&gate, "grant secret replaced s", "own").unwrap();
    let is_stored = || {
        operate(&gate, "server connections s", "")
            .unwrap()
            .contains("grant/gone")
    };
    assert!(is_stored());

    client.config = client.config.replace(&first, &second);
    client.start();
    eventually("no node has the grant, so its key is deleted", || {
        operator::reload(&gate);
        !is_stored()
    });
    assert!(has_key(&kept) && has_key(&successor));
}

#[test]
fn a_silent_node_keeps_the_keys_of_its_grants_through_a_rotation_unless_the_id_was_given_anew() {
    use daemon_tests_support::setups::{
        credentials::{VAULT_KEY, operate},
        own_reply::two_nodes,
    };
    let server = upstream();
    let [kept, old, rotated, replaced, successor] = [(); 5].map(|()| new_token());
    let first = grants(&[("kept", &kept), ("rotated", &old), ("replaced", &replaced)]);
    let [voter, mut client] = two_nodes(&format!(
        "auth: {{ vault_key: '{VAULT_KEY}' }}\ngrants: {first}\n\
         servers: {{ s: {{ url: '{}', headers: {{ X-Key: {{ personal: Key }} }} }} }}\n\
         policies: {{ p: {{ inline: {{ version: '1', default: allow }} }} }}\n",
        server.url()
    ));
    let gate = voter.gate();
    for id in ["kept", "rotated", "replaced"] {
        eventually("it has a key", || {
            operate(gate, &format!("grant secret {id} s"), "k").is_ok()
        });
    }
    client.kill();
    let sweeps = || gate.log().matches("until every node has answered").count();
    for next in [grants(&[]), grants(&[("replaced", &successor)])] {
        // The first sweep to end may have begun before the change.
        gate.rewrite(&voter.config.replace(&first, &next));
        for _ in 0..2 {
            let before = sweeps();
            operator::reload(gate);
            within(REAL_PATIENCE, "the voter has swept", || sweeps() > before);
        }
    }

    let last = grants(&[
        ("kept", &kept),
        ("rotated", &rotated),
        ("replaced", &successor),
    ]);
    client.config = client.config.replace(&first, &last);
    client.start();
    let has_key = |token| {
        let before = server.recorder().count("echo");
        client.gate().client("s", token).call("echo", json!({}));
        server.recorder().count("echo") > before
    };
    eventually("a reload elsewhere keeps the key", || has_key(&kept));
    assert!(has_key(&rotated) && !has_key(&successor));
}

#[test]
fn audit_names_the_sink_that_has_the_earlier_records() {
    let folder = tempfile::tempdir().unwrap();
    let config = |name: &str| {
        format!(
            "audit: {{ sink: {{ file: {{ path: {:?} }} }} }}\n",
            folder.path().join(name)
        )
    };
    let gate = Gate::start(&config("first.jsonl"));
    assert!(ask(&gate, &["audit", "--since", "1h"]).status.success());
    gate.rewrite(&config("second.jsonl"));
    let gate = gate.restart(rustix::process::Signal::INT);
    let partial = ask(&gate, &["audit", "--since", "1h"]);
    assert!(
        !partial.status.success() && told(&partial).contains("first.jsonl"),
        "{partial:?}"
    );
    assert!(told(&ask(&gate, &["audit", "--by", "tool"])).contains("first.jsonl"));
}

#[test]
fn check_does_not_repeat_a_secret_that_stands_where_a_name_belongs() {
    let secret = format!("key_a1{}", &new_token().sha256[7..37]);
    let file = tempfile::NamedTempFile::new().unwrap();
    for server in [
        json!({ "command": format!("server --key {secret}") }),
        json!({ "command": format!("KEY={secret} /bin/server") }),
        json!({ "command": "sh", "env": { format!("TOKEN={secret}"): "" } }),
        json!({ "command": "sh", format!("client_secret:{secret}"): null }),
        json!({ "command": "sh", "env": { "KEY": { &secret: null } } }),
        json!({ "command": "sh", "pass_env": [secret] }),
        json!({ "command": "sh", "env": { "KEY": { "env": secret } } }),
        json!({ "command": "sh", "env": { "KEY": { "file": secret } } }),
        json!({ "command": "sh", "env": { "KEY": format!("${{{secret}}}") } }),
    ] {
        std::fs::write(&file, json!({ "servers": { "s": server } }).to_string()).unwrap();
        let said = told(&tollgate(&["check", file.path().to_str().unwrap()]));
        assert!(said.contains(":1:") && !said.contains(&secret), "{said}");
    }
}

#[test]
fn a_stored_grant_does_not_take_the_key_of_a_grant_in_another_nodes_files() {
    let mut world = daemon_tests_support::setups::shipped_cluster::World::new();
    let keyed = "servers:\n  keyed: { url: 'http://127.0.0.1:9/mcp', headers: { X-Key: { personal: Key } } }\n";
    let own = format!(
        "grants:\n  - {{ id: own, token_sha256: '{}', servers: {{ keyed: images }} }}\n",
        new_token().sha256
    );
    let vault = format!("auth: {{ vault_key: '{}' }}\n", new_token().sha256);
    for (node, grants) in [("a", "grants:\n"), ("b", &own), ("c", "grants:\n")] {
        let path = world.path(&format!("config/cluster/{node}.yaml"));
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::write(
            path,
            text.replacen("servers:\n", keyed, 1)
                .replacen("grants:\n", grants, 1)
                + &vault,
        )
        .unwrap();
    }
    world.form();
    let secret = proto::admin::connections::PutSecret {
        grant: "own".into(),
        server: "keyed".into(),
        header: None,
        key: "k".into(),
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let socket = world.path("target/cluster/b.sock");
    eventually("it has a key", || {
        runtime
            .block_on(daemon_api::client::call(&socket, &secret))
            .is_ok()
    });

    let on_a =
        |words: &[&str]| told(&world.tollgate(&[words, &["-c", "config/cluster/a.yaml"]].concat()));
    eventually("it is refused", || {
        on_a(&["grant", "create", "--id", "own"]).contains("files of another node")
    });
    eventually("the key stays", || {
        on_a(&["server", "connections", "keyed"]).contains("grant/own")
    });
}
