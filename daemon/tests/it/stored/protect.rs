//! The files of `tollgate protect`, in their first version and as e75d3df wrote them.

use serde_json::json;
use std::fs;
use support::setups::{
    protect::{BASELINE, Laptop, SHOP},
    rules::code,
    stored::{Home, assert_has},
};

const FIXTURES: [&str; 2] = ["protect-1", "protect-e75d3df"];

/// A machine with the files of a fixture, and the text that its client's file had before `protect`.
fn laptop_with(fixture: &str) -> (Laptop, String) {
    let fixture = Home::of(fixture);
    let laptop = Laptop::with(SHOP, &fixture.text("shop/.mcp.json"));
    for folder in [".config", ".local"] {
        fs::rename(fixture.path(folder), laptop.path(&format!("home/{folder}"))).unwrap();
    }
    // The copy of a client's file is named after that file's path.
    let copy = |file: &str| {
        let name = daemon::hash::fingerprint(file);
        format!("home/.local/state/tollgate/protect/{name}.original-1")
    };
    let original = laptop.read(&copy("/home/ana/shop/.mcp.json"));
    laptop.write(&copy(&laptop.path(SHOP)), &original);
    (laptop, original)
}

#[test]
fn the_policy_the_exception_and_the_original_of_a_protected_entry_apply() {
    for fixture in FIXTURES {
        let (laptop, original) = laptop_with(fixture);
        let mut wrap = laptop.start("home/shop").initialized();
        for (tool, expected) in [
            ("echo", Some("hidden")),
            ("delete_customer", None),
            ("delete_account", Some("approval")),
        ] {
            let reply = wrap.call(tool, &json!({}));
            assert_eq!(code(&reply), expected, "{tool} in {fixture}");
        }
        laptop.protect("--undo --yes").unwrap();
        assert_eq!(laptop.read(SHOP), original, "{fixture}");
    }
}

/// Only `has-baseline` and the entry's `entry.json` say that these files have been there.
#[test]
fn a_protected_entry_misses_its_baseline_and_its_policy() {
    let policy = "home/.config/tollgate/policies/demo-p057c71b7.yaml";
    for fixture in FIXTURES {
        for file in [BASELINE, policy] {
            let (laptop, _) = laptop_with(fixture);
            fs::remove_file(laptop.path(file)).unwrap();
            let (_, said) = laptop.start("home/shop").finish();
            assert_has(said, &[&format!("{file} has vanished")]);
        }
    }
}

#[test]
fn the_calls_and_the_approval_of_a_protected_entry_are_listed() {
    let home = Home::of("protect-e75d3df");
    assert_has(
        home.run("audit --wrap --tool delete_customer"),
        &["Claude Code (shop)", "demo", r#"{"customer_id":"c1"}"#],
    );
    assert_has(
        home.run("approvals list"),
        &["apr_wcgjk6", "Claude Code", "demo/delete_customer"],
    );
}
