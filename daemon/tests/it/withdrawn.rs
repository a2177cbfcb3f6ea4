//! Authority at `admin.tcp` that a reload withdraws is gone, and no reload widens it (docs/src/roles.md).

use daemon_tests_support::{
    dashboard::Tab,
    operator::reload,
    setups::admin_tls::{Authority, Secured},
    *,
};
use serde_json::{Value, json};
use std::{io::Read, net::TcpStream, path::PathBuf};
use tempfile::TempDir;

#[test]
fn a_certificate_of_the_authority_gains_no_role_when_its_person_or_the_token_goes() {
    let (authority, token) = (Authority::new(), new_token());
    let [listed, renewed] = ["listed", "renewed"].map(|name| authority.issue(name));
    let tcp = json!({ "tls": { "client_ca": authority.file() } });
    let ana = json!({ "name": "ana", "role": "viewer", "certificate_sha256": listed.sha256, "token_sha256": token.sha256 });
    let mut office = Secured::start(authority, &json!({ "tcp": tcp, "people": [ana] }), "");
    assert_eq!(office.role(None, Some(&listed)).as_deref(), Some("viewer"));
    assert_eq!(
        office.role(Some(&token), Some(&renewed)).as_deref(),
        Some("viewer")
    );
    assert_eq!(office.role(None, Some(&renewed)), None);
    assert_eq!(
        office.role(Some(&new_token()), Some(&listed)),
        None,
        "a wrong token"
    );

    for people in [json!([]), Value::Null] {
        let reloaded = office.reload(&json!({ "tcp": tcp, "people": people }), "");
        assert_eq!(reloaded["needs_restart"], json!([]));
        assert_eq!(office.role(None, Some(&listed)), None);
    }
    let reloaded = office.reload(&json!({ "tcp": tcp }), "");
    assert_eq!(office.role(None, Some(&listed)), None);
    for _ in 0..2 {
        office.gate = office.gate.restart(rustix::process::Signal::INT);
        let status = told(&ask(&office.gate, &["status"]));
        assert_eq!(office.role(None, Some(&listed)), None);
        assert!(status.contains("keep the role `none`"), "{status}");
    }
    assert_eq!(reloaded["needs_restart"], json!([]));

    let mut named = json!({ "tcp": tcp, "people": [] });
    named["tcp"]["tls"]["client_ca_role"] = json!("operator");
    assert_eq!(office.reload(&named, "")["needs_restart"], json!([]));
    assert_eq!(
        office.role(None, Some(&listed)).as_deref(),
        Some("operator")
    );
}

#[test]
fn an_authority_that_is_added_as_the_only_proof_is_admin_after_a_restart_which_says_so() {
    let authority = Authority::new();
    let certificate = authority.issue("ana");
    let added = json!({ "tcp": { "tls": { "client_ca": authority.file() } } });
    let mut office = Secured::start(authority, &json!({}), "");
    assert_eq!(
        office.reload(&added, "")["needs_restart"],
        json!(["admin.tcp.tls.client_ca_role"])
    );
    office.gate = office.gate.restart(rustix::process::Signal::INT);
    eventually("it is admin", || {
        office.role(None, Some(&certificate)).as_deref() == Some("admin")
    });
    eventually("the log says so", || {
        (office.gate.log()).contains("every certificate of `client_ca` is admin")
    });
}

#[test]
fn the_admin_token_and_the_authority_follow_a_reload() {
    let (authority, other) = (Authority::new(), Authority::new());
    let (first, second) = (authority.issue("first"), other.issue("second"));
    let with_authority = |file: PathBuf| json!({ "tcp": { "tls": { "client_ca": file } } });
    let start = with_authority(authority.file());
    let office = Secured::start(authority, &start, "");
    let roles = || [&first, &second].map(|certificate| office.role(None, Some(certificate)));
    assert_eq!(roles(), [Some("admin".into()), None]);
    office.reload(&with_authority(other.file()), "");
    assert_eq!(roles(), [None, Some("admin".into())]);

    let tokens = [new_token(), new_token()];
    for (at, token) in tokens.iter().enumerate() {
        let reloaded = office.reload(&json!({ "tcp": { "token_sha256": token.sha256 } }), "");
        assert_eq!(reloaded["needs_restart"], json!([]));
        assert_eq!(roles(), [None, None]);
        assert_eq!(office.role(Some(token), None).as_deref(), Some("admin"));
        assert_eq!(office.role(Some(&tokens[1 - at]), None), None);
    }
    office.reload(&json!({}), "");
    assert_eq!(
        office.role(Some(&tokens[1]), None),
        None,
        "the last proof was deleted"
    );
}

/// A gateway with a plain `admin.tcp`, and the text of its configuration with these people.
pub fn plain(
    people: &Value,
) -> (
    Gate,
    std::net::SocketAddr,
    impl Fn(&Value) -> String + use<>,
) {
    let dir = TempDir::new().unwrap();
    let address = std::net::SocketAddr::from(([127, 0, 0, 1], free_port()));
    let socket = dir.path().join("admin/admin.sock");
    let config = move |people: &Value| {
        format!(
            "admin: {}\n",
            json!({ "socket": socket, "tcp": { "address": address }, "people": people })
        )
    };
    let gate = Gate::start_in(dir, &config(people));
    eventually("it listens", || TcpStream::connect(address).is_ok());
    (gate, address, config)
}

#[test]
fn a_session_of_the_dashboard_never_changes_its_person_and_hears_what_a_reload_could_not_do() {
    let _simulation = Simulation::start();
    let token = new_token();
    let person = |name| json!([{ "name": name, "role": "admin", "token_sha256": token.sha256 }]);
    let (gate, address, config) = plain(&person("ana"));
    let tab = Tab::sign_in(address, &token);

    gate.rewrite(&(config(&person("ana")) + "runtimes: 7\nbounds: { quota_wait: 1500ms }\n"));
    assert_eq!(
        reload(&gate)["needs_restart"],
        json!(["runtimes", "bounds.quota_wait"])
    );
    assert!(
        told(&ask(&gate, &["status"]))
            .contains("NEEDED for the changes of runtimes, bounds.quota_wait")
    );
    assert!(tab.page("").contains("A restart is needed"));
    gate.rewrite(&(config(&json!([])) + "no_such_key: 1\n"));
    eventually("every page says that the people stay", || {
        tab.page("").contains("The last reload was rejected")
    });

    gate.rewrite(&config(&person("ben")));
    assert_eq!(reload(&gate)["needs_restart"], json!([]));
    assert_eq!(tab.get("grants", &[]).status, 403);
}

#[test]
fn idle_connections_give_their_places_to_an_operator() {
    let token = new_token();
    let (gate, address, _) =
        plain(&json!([{ "name": "ana", "role": "operator", "token_sha256": token.sha256 }]));
    let mut idle: Vec<_> = (0..300).map(|_| open(address)).collect();
    let request = format!(
        "GET /v1/me HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {}\r\n\r\n",
        token.text
    );
    assert_eq!(send(address, request).status, 200);
    assert!(
        ask(&gate, &["stop", "all", "--reason", "Drill"])
            .status
            .success()
    );
    // Neither has waited for the newest of them to reach its timeout.
    let newest = idle.last_mut().unwrap();
    newest.set_nonblocking(true).unwrap();
    let still_open = newest.read(&mut [0]).unwrap_err();
    assert_eq!(still_open.kind(), std::io::ErrorKind::WouldBlock);
    assert_eq!(idle[0].read(&mut [0]).unwrap(), 0);
}

#[test]
fn a_person_who_was_absent_from_one_start_does_not_get_their_session_back() {
    let (token, other) = (new_token(), new_token());
    let people = |name, token: &Token| json!([{ "name": name, "role": "admin", "token_sha256": token.sha256 }]);
    let (mut gate, address, config) = plain(&people("ana", &token));
    let tab = Tab::sign_in(address, &token);
    for (name, token, status) in [
        ("ana", &token, 200),
        ("ben", &other, 403),
        ("ana", &token, 403),
    ] {
        gate.signal(rustix::process::Signal::INT);
        gate.wait();
        gate.rewrite(&config(&people(name, token)));
        gate = gate.restart_ended();
        eventually("it listens", || TcpStream::connect(address).is_ok());
        assert_eq!(tab.get("grants", &[]).status, status, "{name}");
    }
}

#[test]
fn the_trail_has_a_role_that_a_file_has_raised_and_no_token_that_was_typed_as_a_name() {
    let _simulation = Simulation::start();
    let token = new_token();
    let people = |role| json!([{ "name": "ana", "role": role, "token_sha256": token.sha256 }]);
    let (gate, _, config) = plain(&people("viewer"));
    gate.rewrite(&config(&people("admin")));
    gate.signal(rustix::process::Signal::HUP);
    let changed = gate.audit(1, |line| line["action"] == "files.change");
    assert_eq!(
        changed[0]["detail"],
        "person ana: allows more: the role viewer → admin"
    );
    for command in [["grant", "revoke"], ["stop", "grant"]] {
        let output = ask(&gate, &[command[0], command[1], &token.text]);
        assert!(!output.status.success() && !told(&output).contains(&token.text));
    }
    let as_claim = ask(
        &gate,
        &["grant", "revoke", "--who", &format!("sub={}", token.text)],
    );
    assert!(told(&as_claim).contains("and no token"));
    let as_label = ask(
        &gate,
        &[
            "grant",
            "create",
            "--id",
            "g",
            "--label",
            &token.text,
            "--server",
            "s=p",
        ],
    );
    assert!(
        told(&as_label).contains("must not contain a token"),
        "{}",
        told(&as_label)
    );
    ask(&gate, &["stop", "all", "--reason", &token.text]);
    assert!(told(&ask(&gate, &["stop", "list"])).contains("(a token)"));
    let refused = gate.audit(1, |line| line["outcome"] == "refused");
    assert!(!json!(refused).to_string().contains(&token.text));
}

#[test]
fn a_comparison_of_configurations_names_what_widens_access_outside_policies() {
    let grant = |id| json!({ "id": id, "who": { "groups": id }, "servers": { "s": "p" } });
    let old = json!({
        "auth": { "issuer": "https://login.example.com" },
        "servers": { "s": { "url": "http://127.0.0.1:9/mcp", "pin": "enforce" } },
        "policies": { "p": { "inline": { "version": "1", "default": "allow" } } },
        "grants": [grant("interns"), grant("staff"),
            { "id": "g", "token_sha256": new_token().sha256, "expires": "2020-01-01T00:00:00Z", "servers": { "s": "p" } }],
    });
    let dir = TempDir::new().unwrap();
    let compared = |edit: &dyn Fn(&mut Value)| {
        let mut new = old.clone();
        edit(&mut new);
        let [old, new] = [("old.yaml", &old), ("new.yaml", &new)].map(|(name, config)| {
            std::fs::write(dir.path().join(name), config.to_string()).unwrap();
            dir.path().join(name).display().to_string()
        });
        told(&tollgate(&["check", &new, "--against", &old]))
    };
    assert!(!compared(&|_| {}).contains(" more: "));
    for (said, expected) in [
        (
            compared(&|new| new["grants"].as_array_mut().unwrap().swap(0, 1)),
            "grant staff: may allow more: now comes before the grant interns",
        ),
        (
            compared(&|new| new["grants"][2]["expires"] = "2090-01-01T00:00:00Z".into()),
            "grant g: may allow more: expires 2020",
        ),
        (
            compared(&|new| new["grants"][2]["token_sha256"] = new_token().sha256.into()),
            "grant g: allows more: takes another token",
        ),
        (
            compared(&|new| new["servers"]["s"]["pin"] = "watch".into()),
            "server s: may allow more: `pin`, from enforce to watch",
        ),
    ] {
        assert!(said.contains(expected), "{said}");
    }
}
