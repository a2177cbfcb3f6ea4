//! What e75d3df was the first release to store: changes of imported grants, postures, recorded
//! arguments and the names of accounts. The tests in `releases` and `protect` open the rest.

use daemon_tests_support::{
    setups::{
        releases::E75D3DF,
        stored::{Home, assert_has},
    },
    *,
};
use serde_json::json;
use std::{fs, net::TcpStream, path::Path};

/// The configuration that `import` wrote, for a copy of its folder with this data directory.
fn imported_config(home: &Home, data_dir: &str) -> String {
    let root = home.0.path().to_str().unwrap();
    home.text("tollgate.yaml")
        .replace("dir: /home/ana/project", &format!("dir: {root}"))
        .replace("data_dir: data", &format!("data_dir: {root}/{data_dir}"))
        .replace("file: secrets/", &format!("file: {root}/secrets/"))
        .replace("path: audit/", "path: ")
}

/// The file gives all four grants the same policy, so only their stored copies make them differ.
fn serve_and_check_changed_grants(home: &Home, config: &str) {
    let mut command = home.command("");
    command.env("PATH", Path::new(tollgate_binary()).parent().unwrap());
    let gate = Gate::start_by(command, config);
    operator::resume_if_restored(&gate);
    let call = |server: &str, token: &str, tool: &str| {
        let mut client = gate.client(server, &home.token(token));
        client.initialize("2025-11-25");
        client.legacy_call(tool, json!({}))
    };
    for grant in ["untouched", "narrowed", "rotated"] {
        eventually(&format!("{grant} lists the customers"), || {
            call(grant, grant, "list_customers").text().contains("Ada")
        });
    }
    for (server, token) in [("rotated", "rotated away"), ("revoked", "revoked")] {
        let client = gate.client(server, &home.token(token));
        let reply = client.legacy_call("list_customers", json!({}));
        assert_eq!(reply.status, 401, "{token}: {}", reply.text());
    }

    // The stored policy's posture is `read-only`.
    assert_has(
        call("narrowed", "narrowed", "generate_image").text(),
        &["Only reading is allowed"],
    );
    let echoed = call("narrowed", "narrowed", "echo");
    assert_eq!((echoed.status, echoed.denial()), (200, None));
    // The baseline's posture is `ask`.
    let held = call("rotated", "rotated", "delete_account");
    assert_eq!(held.denial().as_deref(), Some("approval"));
    let line = &gate.audit(1, |line| line["tool"] == "delete_account")[0];
    assert_eq!(
        [&line["rule"], &line["client"]],
        ["(baseline)", "Claude Code"]
    );
}

#[test]
fn the_changes_of_imported_grants_hold() {
    let home = E75D3DF.home("grants");
    serve_and_check_changed_grants(&home, &imported_config(&home, "data"));
}

#[test]
fn the_changes_of_imported_grants_hold_after_a_restore() {
    let home = E75D3DF.home("grants");
    let config = imported_config(&home, "restored");
    fs::write(home.path("restored.yaml"), &config).unwrap();
    let restored = home.run("cluster restore backup.state -c restored.yaml");
    assert_has(restored, &["narrowed", "rotated"]);
    serve_and_check_changed_grants(&home, &config);
}

#[test]
fn a_grant_in_both_places_needs_its_entry_until_a_command_moves_it() {
    let home = E75D3DF.home("grants");
    let mut command = home.command("");
    command.env("PATH", Path::new(tollgate_binary()).parent().unwrap());
    let gate = Gate::start_by(command, &imported_config(&home, "data"));
    let path = gate.path("tollgate.yaml");
    let original = fs::read_to_string(&path).unwrap();
    let reload = |text: &str| {
        fs::write(gate.path("next.yaml"), text).unwrap();
        fs::rename(gate.path("next.yaml"), &path).unwrap();
        ask(&gate, &["reload"])
    };
    let is_rejected = || {
        let client = gate.client("rotated", &home.token("rotated"));
        client.legacy_call("list_customers", json!({})).status == 401
    };
    let refused = reload(&original.replace("rotated: allow-all", "rotated: null"));
    assert!(!refused.status.success());
    assert_has(told(&refused), &["cannot apply", "`rotated`"]);

    let entry = original.find("- id: rotated").unwrap()..original.find("- id: revoked").unwrap();
    assert!(
        reload(&original.replace(&original[entry], ""))
            .status
            .success()
    );
    assert!(is_rejected());
    let set = || ask(&gate, &["grant", "set", "rotated", "--expires", "90d"]);
    assert!(!set().status.success() && is_rejected());
    assert!(reload(&original).status.success());
    eventually("the gateway applies the newest rules", || {
        let status = ask(&gate, &["cluster", "status", "--json"]);
        let status: serde_json::Value = serde_json::from_slice(&status.stdout).unwrap_or_default();
        status["led"]["rules_version"] == proto_ledger::command::RULES_VERSION
    });
    assert_has(told(&set()), &["has moved"]);
    assert!(!fs::read_to_string(&path).unwrap().contains("id: rotated"));
    assert!(!is_rejected());
}

/// The demo server's `echo` is guessed to read, so the stored policy meets one that is not.
#[test]
fn a_stored_risk_overrules_the_guess() {
    let server = played::played(true, |asked| match asked.method {
        "tools/list" => {
            asked.result(json!({ "tools": [{ "name": "echo", "description": "Updates a note." }] }))
        }
        _ => asked.text("updated"),
    });
    let home = E75D3DF.home("grants");
    let mut config = imported_config(&home, "data");
    let entry = config.find("  narrowed:").unwrap()..config.find("  rotated:").unwrap();
    config.replace_range(entry, &format!("  narrowed: {}\n", server.entry()));
    let mut command = home.command("");
    command.env("PATH", Path::new(tollgate_binary()).parent().unwrap());
    let gate = Gate::start_by(command, &config);
    let client = gate.client("narrowed", &home.token("narrowed"));
    eventually("the stored posture holds", || {
        client
            .call("other", json!({}))
            .text()
            .contains("Only reading is allowed")
    });
    let guess = ask(&gate, &["tools", "narrowed", "--json"]).stdout;
    let guess: serde_json::Value = serde_json::from_slice(&guess).unwrap();
    assert_eq!(guess["tools"][0]["only_reads"], false);
    assert_has(client.call("echo", json!({})).text(), &["updated"]);
}

#[test]
fn the_trail_has_the_reason_and_the_arguments_of_a_call_that_the_baseline_held() {
    assert_has(
        E75D3DF
            .home("grants")
            .run("audit audit/audit.jsonl --search c1"),
        &[
            "delete_customer",
            "(baseline)",
            "it deletes or ends something",
            r#"{"customer_id":"c1"}"#,
        ],
    );
}

/// Revokes the subject `alice`, and then asks who has the token of an operator that is listed by
/// Alice's address.
fn whoami_after_a_revocation(home: &Home) -> String {
    let token = new_token();
    fs::write(home.path("token"), &token.text).unwrap();
    let address = format!("127.0.0.1:{}", free_port());
    let admin = json!({
        "socket": "admin/admin.sock",
        "tcp": { "address": address },
        "people": [{
            "name": "alice",
            "role": "admin",
            "who": { "email": "alice@example.com" },
            "token_sha256": token.sha256,
        }],
    });
    let config = format!("{}admin: {admin}\n", home.text("tollgate.yaml"));
    fs::write(home.path("people.yaml"), config).unwrap();
    let gate = home.serve("people.yaml");
    eventually("it listens", || TcpStream::connect(&address).is_ok());
    let revoked = ask(&gate, &["grant", "revoke", "--who", "sub=alice"]);
    assert_has(told(&revoked), &["revoked, version"]);
    home.run(&format!(
        "whoami --admin-url http://{address} --admin-token-file token"
    ))
}

#[test]
fn a_revocation_finds_an_operator_by_the_stored_names_of_their_account() {
    let said = whoami_after_a_revocation(&E75D3DF.gateway());
    assert_has(said, &["your account is revoked"]);

    let home = E75D3DF.gateway();
    fs::remove_file(home.path("data/withdrawals.json")).unwrap();
    assert_has(whoami_after_a_revocation(&home), &["alice", "role admin"]);
}
