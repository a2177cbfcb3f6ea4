//! The dry run of a policy, its history, and the way back.

use daemon_tests_support::*;
use serde_json::{Value, json};
use std::process::Output;

fn policy(max: u64) -> String {
    format!(
        "# At most {max}.\nversion: '1'\ndefault: deny\ntools:\n  echo: {{ limits: [{{ counter: c, window: day, max: {max} }}] }}\n"
    )
}

fn put(gate: &Gate, text: &str, more: &[&str]) -> Output {
    let file = gate.path("p.yaml");
    std::fs::write(&file, text).unwrap();
    ask(
        gate,
        &[&["policy", "put", "p", file.to_str().unwrap()], more].concat(),
    )
}

#[track_caller]
fn done(output: Output) -> String {
    assert!(output.status.success(), "{}", told(&output));
    told(&output)
}

#[track_caller]
fn refused(output: Output, why: &str) {
    let said = told(&output);
    assert!(
        output.status.code() == Some(1) && said.contains(why),
        "{said}"
    );
}

#[track_caller]
fn reply(gate: &Gate, arguments: &[&str]) -> Value {
    done(ask(gate, &[arguments, &["--json"]].concat()))
        .parse()
        .unwrap()
}

fn versions(gate: &Gate) -> Vec<Value> {
    let history = reply(gate, &["policy", "history", "p"]);
    history["versions"].as_array().unwrap().clone()
}

#[test]
fn a_policy_that_is_replaced_by_mistake_is_announced_recorded_and_brought_back() {
    let upstream = upstream();
    let gate = Gate::start(&format!(
        "servers: {{ s: {{ url: '{}' }} }}\n",
        upstream.url()
    ));
    assert!(done(put(&gate, &policy(5), &[])).contains("the policy is new"));
    let created = ask(
        &gate,
        &["grant", "create", "--id", "shop", "--server", "s=p"],
    );
    let token = Token {
        text: String::from_utf8_lossy(&created.stdout).trim().to_owned(),
        sha256: String::new(),
    };
    let denial = || {
        gate.client("s", &token)
            .call("delete_account", json!({}))
            .denial()
    };
    let open = "version: '1'\ndefault: allow\n";
    let planned = done(put(&gate, open, &["--dry-run"]));
    assert_eq!(
        (denial().as_deref(), versions(&gate).len()),
        (Some("default"), 1)
    );
    refused(
        put(&gate, "version: '1'\ndefault: maybe\n", &["--dry-run"]),
        "2:10",
    );
    let made = done(put(&gate, open, &[]));
    assert_eq!(denial(), None);
    for line in [
        "default: allows more: deny → allow",
        "this limit no longer applies",
        "grants that have it (1): shop",
    ] {
        assert!(
            planned.contains(line) && made.contains(line),
            "{planned}{made}"
        );
    }

    let planned = done(ask(&gate, &["policy", "rollback", "p", "--dry-run"]));
    assert!(planned.contains("default: allow → deny") && denial().is_none());
    let made = done(ask(&gate, &["policy", "rollback", "p"]));
    assert!(made.contains("default: allow → deny"), "{made}");
    assert_eq!(denial().as_deref(), Some("default"));
    assert_eq!(
        reply(&gate, &["policy", "show", "p"])["document"],
        policy(5)
    );

    let versions = versions(&gate);
    let [strict, lax] = [0, 1].map(|at| versions[at]["revision"].as_str().unwrap());
    let is_change = |line: &Value| line["target"] == "p";
    let lines = gate.audit(3, is_change);
    let lines = lines
        .iter()
        .map(|line| json!([line["action"], line["detail"]]));
    let expected = [
        ("policy.put", "none", strict),
        ("policy.put", strict, lax),
        ("policy.rollback", lax, strict),
    ];
    let expected = expected.map(|(action, old, new)| {
        let effect = if new == lax {
            ", which may allow more"
        } else {
            ""
        };
        json!([
            action,
            format!("old revision {old}, new revision {new}{effect}")
        ])
    });
    assert_eq!(lines.collect::<Vec<_>>(), expected);
}

#[test]
fn twenty_earlier_versions_outlast_a_restart_and_the_policys_deletion() {
    let gate = Gate::start("");
    for max in 1..=23 {
        done(put(&gate, &policy(max), &[]));
    }
    let gate = gate.restart(rustix::process::Signal::KILL);
    eventually("it answers", || ask(&gate, &["status"]).status.success());
    let numbers = |gate| Value::from_iter(versions(gate).iter().map(|row| row["version"].clone()));
    assert_eq!(numbers(&gate), Value::from_iter((3..=23).rev()));
    assert_eq!(
        done(ask(&gate, &["policy", "history", "p", "3"])),
        policy(3)
    );
    let rollback = |more: &[&str]| ask(&gate, &[&["policy", "rollback"], more].concat());
    refused(rollback(&["p", "2"]), "has no version 2");
    refused(rollback(&["p", "23"]), "is the present version");
    refused(rollback(&["p", "--if-version", "22"]), "its version is 23");
    refused(rollback(&["pp"]), "there is no policy `pp`");
    done(rollback(&["p", "7", "--if-version", "23"]));

    done(ask(&gate, &["policy", "delete", "p"]));
    assert!(done(ask(&gate, &["policy", "history", "p"])).contains("it is deleted"));
    done(rollback(&["p"]));
    assert_eq!(
        reply(&gate, &["policy", "show", "p"])["document"],
        policy(7)
    );
}

#[test]
fn a_policy_of_the_files_can_be_compared_and_has_no_history() {
    let written = json!({ "version": "1", "default": "allow" });
    let gate = Gate::start(&format!("policies:\n{}", inline("p", &written)));
    for part in ["default: allow → deny", "is in the node's files"] {
        refused(put(&gate, &policy(1), &["--dry-run"]), part);
    }
    refused(ask(&gate, &["policy", "history", "p"]), "this node's files");
}

#[test]
fn an_unknown_approver_is_named_once_whether_or_not_a_grant_has_the_policy() {
    let upstream = upstream();
    let gate = Gate::start(&format!(
        "servers: {{ s: {{ url: '{}' }} }}\n",
        upstream.url()
    ));
    let warns_of = |name: &str| {
        let text = format!(
            "version: '1'\ndefault: deny\ntools:\n  echo: {{ approve: [{{ by: [{name}] }}] }}\n"
        );
        for options in [&["--dry-run"][..], &[]] {
            let said = done(put(&gate, &text, options));
            let warning = format!("policy p: `by` names {name}, who is no approver");
            assert_eq!(said.matches(&warning).count(), 1, "{said}");
        }
    };
    warns_of("legal");
    done(ask(&gate, &["grant", "create", "--server", "s=p"]));
    warns_of("finance");
}

#[test]
fn apply_and_check_name_an_unknown_approver_in_a_policy_that_no_grant_has() {
    let _simulation = Simulation::beside_processes();
    let policy = json!({ "version": "1", "default": "deny", "tools": { "echo": { "approve": [{ "by": ["legal"] }] } } });
    let gate = Gate::start(&format!("policies:\n{}", inline("in-file", &policy)));
    let folder = tempfile::TempDir::new().unwrap();
    std::fs::create_dir(folder.path().join("policies")).unwrap();
    std::fs::write(
        folder.path().join("policies/applied.json"),
        policy.to_string(),
    )
    .unwrap();
    let (folder, config) = (folder.path().to_str().unwrap(), gate.path("tollgate.yaml"));
    for (name, output) in [
        (
            "applied",
            ask_skipping(&gate, &["apply", folder, "--dry-run"]),
        ),
        ("applied", ask_skipping(&gate, &["apply", folder])),
        ("in-file", tollgate(&["check", config.to_str().unwrap()])),
    ] {
        let said = told(&output);
        let warning = format!("policy {name}: `by` names legal, who is no approver");
        assert_eq!(said.matches(&warning).count(), 1, "{said}");
    }
}

const SHADOW: &str = "version: '1'\ndefault: deny\nmode: shadow\n";

/// A gateway whose grant `shop` has the enforced policy `p`, and a test of whether `p` denies.
fn enforcing(upstream: &loadtest_server::Running) -> (Gate, impl Fn() -> bool + use<>) {
    let url = upstream.url();
    let gate = Gate::start(&format!("servers: {{ s: {{ url: '{url}' }} }}\n"));
    done(put(&gate, &policy(5), &[]));
    let operator = operator::Operator::today(gate.path("admin/admin.sock"));
    let client = gate.client("s", &operator.token("grant create --id shop --server s=p"));
    let denies = move || client.call("delete_account", json!({})).denial().is_some();
    (gate, denies)
}

#[test]
fn a_trial_replaces_an_enforced_policy_only_if_the_operator_says_so() {
    let upstream = upstream();
    let (gate, denies) = enforcing(&upstream);
    let folder = tempfile::TempDir::new().unwrap();
    std::fs::create_dir(folder.path().join("policies")).unwrap();
    let file = folder.path().join("policies/p.yaml");
    std::fs::write(&file, SHADOW).unwrap();
    let (folder, file) = (folder.path().to_str().unwrap(), file.to_str().unwrap());
    for command in [&["policy", "put", "p", file][..], &["apply", folder]] {
        let run = |more: &[&str]| ask(&gate, &[command, more].concat());
        refused(run(&[]), "add --allow-shadow");
        refused(run(&["--dry-run"]), "add --allow-shadow");
        done(run(&["--dry-run", "--allow-shadow"]));
        assert!(denies(), "{command:?}");
        done(run(&["--allow-shadow"]));
        assert!(!denies(), "{command:?}");
        // A trial that has begun goes on without the flag.
        done(put(&gate, &format!("# again\n{SHADOW}"), &[]));
        done(put(&gate, &policy(5), &[]));
    }
    done(ask(&gate, &["grant", "revoke", "shop"]));
    done(put(&gate, SHADOW, &[]));
}

#[test]
fn a_rollback_skips_trials_and_says_first_what_it_allows() {
    let upstream = upstream();
    let (gate, denies) = enforcing(&upstream);
    done(put(&gate, SHADOW, &["--allow-shadow"]));
    done(put(&gate, &policy(3), &[]));
    let rows = versions(&gate);
    let modes: Vec<_> = rows.iter().map(|row| row["mode"].clone()).collect();
    assert_eq!(modes, ["enforce", "shadow", "enforce"]);
    let table = done(ask(&gate, &["policy", "history", "p"]));
    assert!(
        table.contains("MODE") && table.contains("shadow"),
        "{table}"
    );

    let rollback = |more: &[&str]| ask(&gate, &[&["policy", "rollback", "p"], more].concat());
    let said = done(rollback(&[]));
    assert!(
        said.trim_start().starts_with("warning: going back"),
        "{said}"
    );
    let document = || reply(&gate, &["policy", "show", "p"])["document"].clone();
    assert_eq!(document(), policy(5));
    let said = done(rollback(&[]));
    assert!(!said.contains("allows more"), "{said}");

    let trial = rows[1]["version"].as_u64();
    let number = trial.unwrap().to_string();
    refused(rollback(&[&number]), "add --allow-shadow");
    refused(rollback(&[&number, "--dry-run"]), "add --allow-shadow");
    let by_api = |version| {
        let request = proto::admin::policies::Rollback {
            name: "p".into(),
            version,
            if_version: None,
            allow_shadow: false,
        };
        operator::admin(&gate, &request)
    };
    let refusal = by_api(trial).unwrap_err().to_string();
    assert!(refusal.contains("is in shadow mode"), "{refusal}");
    assert!(denies());
    done(rollback(&[&number, "--allow-shadow"]));
    assert!(!denies());

    done(put(&gate, &policy(1), &[]));
    by_api(None).unwrap();
    assert_eq!(document(), policy(3));
}

#[test]
fn a_rollback_does_not_fall_back_to_a_trial_for_want_of_another_version() {
    let gate = Gate::start("");
    done(put(&gate, SHADOW, &[]));
    done(put(&gate, &policy(1), &[]));
    refused(
        ask(&gate, &["policy", "rollback", "p"]),
        "all in shadow mode",
    );
}
