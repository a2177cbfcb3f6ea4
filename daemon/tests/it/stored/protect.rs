//! The files of `tollgate protect`, in each version and as e75d3df and 3dc3db6 wrote them.

use daemon_tests_support::setups::{
    protect::{BASELINE, Laptop, SHOP},
    rules::code,
    stored::{Home, assert_has},
};
use serde_json::json;
use std::fs;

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
        let name = daemon_base::hash::fingerprint(file);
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

/// e75d3df gave each copy of a project files of its own, whose names end in a number.
#[test]
fn two_policies_of_one_server_both_apply_and_a_deleted_copy_leaves_no_exception() {
    let (laptop, _) = laptop_with("protect-e75d3df");
    let own = |folder: &str| format!("home/.config/tollgate/{folder}/demo-p057c71b7.yaml");
    let of_copy = |path: &str| path.replace("p057c71b7", "p057c71b7-2");
    let registration = "home/.local/state/tollgate/wrap/demo-p057c71b7/entry.json";
    let text = laptop.read(registration);
    laptop.write(&of_copy(registration), &text);
    laptop.write(
        registration,
        &text.replace("/home/ana", &laptop.path("home")),
    );
    let copy = |folder: &str, tool: &str, other: &str| {
        laptop.write(
            &of_copy(&own(folder)),
            &laptop.read(&own(folder)).replace(tool, other),
        );
    };
    copy("policies", "echo", "inpaint");
    copy("exceptions", "delete_customer", "delete_account");

    let mut wrap = laptop.start("home/shop").initialized();
    for (tool, expected) in [
        ("echo", Some("hidden")),
        ("inpaint", Some("hidden")),
        ("list_customers", None),
        ("delete_customer", None),
        ("delete_account", Some("approval")),
    ] {
        assert_eq!(code(&wrap.call(tool, &json!({}))), expected, "{tool}");
    }
    copy("policies", "echo", "list_customers");
    assert_eq!(
        code(&wrap.call("list_customers", &json!({}))),
        Some("hidden")
    );
    assert_has(
        laptop.protect("--yes").unwrap(),
        &["all of these policies apply", "demo-p057c71b7-2.yaml"],
    );
    let page = laptop
        .dashboard()
        .tab
        .page("activity?server=demo-p057c71b7");
    assert_has(page, &["demo@shop", "inpaint"]);
}

#[test]
fn an_earlier_exception_outlasts_another_id_and_lapses_with_a_variable() {
    let (laptop, _) = laptop_with("protect-e75d3df");
    laptop.start("home/shop").finish();
    let mut file = laptop.json(SHOP);
    file["mcpServers"]["demo"]["args"][2] = json!("pcolleague");
    for (variables, expected) in [(json!({}), None), (json!({ "DB": "x" }), Some("approval"))] {
        file["mcpServers"]["demo"]["env"] = variables;
        laptop.write(SHOP, &file.to_string());
        let mut wrap = laptop.start("home/shop").initialized();
        assert_eq!(code(&wrap.call("echo", &json!({}))), Some("hidden"));
        assert_eq!(code(&wrap.call("delete_customer", &json!({}))), expected);
        let said = laptop.protect("--yes").unwrap();
        assert_eq!(said.contains("has lapsed"), expected.is_some(), "{said}");
    }
}

#[test]
fn the_list_of_servers_and_an_exception_with_a_target_apply() {
    let fixture = Home::of("protect-2");
    let laptop = Laptop::with(SHOP, &fixture.text("shop/.mcp.json"));
    for folder in [".config", ".local", ".cursor"] {
        fs::rename(fixture.path(folder), laptop.path(&format!("home/{folder}"))).unwrap();
    }
    let mut of_project = laptop.start("home/shop").initialized();
    assert_eq!(code(&of_project.call("echo", &json!({}))), Some("hidden"));
    let entry = &laptop.json("home/.cursor/mcp.json")["mcpServers"]["demo"];
    let mut of_user = laptop.start_entry("home/shop", entry).initialized();
    for tool in ["echo", "delete_customer"] {
        assert_eq!(code(&of_user.call(tool, &json!({}))), None, "{tool}");
    }
}

/// A machine with the files of 3dc3db6, which name the project by its path.
fn laptop_of_3dc3db6() -> (Laptop, String) {
    let (laptop, original) = laptop_with("protect-3dc3db6");
    let of_user = Home::of("protect-3dc3db6").text(".cursor/mcp.json");
    let of_user = of_user.replace("/home/bin/", "");
    laptop.write("home/.cursor/mcp.json", &of_user);
    for file in [
        "home/.local/state/tollgate/wrap/protected.json",
        "home/.config/tollgate/policies/demo@shop.yaml",
        "home/.config/tollgate/policies/demo@user.yaml",
    ] {
        let text = laptop.read(file);
        laptop.write(file, &text.replace("/home/ana", &laptop.path("home")));
    }
    (laptop, original)
}

#[test]
fn the_policies_by_name_and_the_users_exception_apply() {
    let (laptop, original) = laptop_of_3dc3db6();
    let mut of_project = laptop.start("home/shop").initialized();
    let entry = &laptop.json("home/.cursor/mcp.json")["mcpServers"]["demo"];
    let mut of_user = laptop.start_entry("home/shop", entry).initialized();
    assert_eq!(code(&of_project.call("echo", &json!({}))), Some("hidden"));
    for (wrap, expected) in [(&mut of_project, Some("approval")), (&mut of_user, None)] {
        assert_eq!(code(&wrap.call("delete_account", &json!({}))), expected);
    }
    laptop.protect("--undo --yes").unwrap();
    assert_eq!(laptop.read(SHOP), original);
}

/// An exception is bound to the canonical path of its clone, which on macOS cannot be in `/tmp`.
#[cfg(target_os = "linux")]
#[test]
fn each_kind_of_exception_of_a_project_applies() {
    use daemon_tests_support::setups::stored::place_policy;
    let desk = "/tmp/tollgate-desk-3dc3db6";
    let entries = Home::of("protect-3dc3db6").text("desk/.mcp.json");
    fs::create_dir_all(format!("{desk}/.git")).unwrap();
    place_policy(&format!("{desk}/.git/HEAD"), b"");
    place_policy(&format!("{desk}/.mcp.json"), entries.as_bytes());
    let (laptop, _) = laptop_of_3dc3db6();
    let mut wrap = laptop.start(desk).initialized();
    let charge = |amount: u32| json!({ "amount": amount, "currency": "eur" });
    for (tool, arguments, expected) in [
        ("delete_customer", json!({}), None),
        ("delete_account", json!({}), Some("approval")),
        ("create_charge", charge(5), None),
        ("create_charge", charge(6), Some("approval")),
    ] {
        let reply = wrap.call(tool, &arguments);
        assert_eq!(code(&reply), expected, "{tool} with {arguments}");
    }
    let status = laptop.run_in(desk, "status").unwrap();
    let unmasked = status.lines().find(|line| line.contains("app_token"));
    assert_has(unmasked.unwrap(), &["in force"]);
}

#[test]
fn the_calls_the_approvals_and_the_settled_doubt_of_a_named_server_are_listed() {
    let home = Home::of("protect-3dc3db6");
    assert_has(
        home.run("audit --wrap --tool delete_customer"),
        &["Claude Code (shop)", "demo", r#"{"customer_id":"c1"}"#],
    );
    assert_has(home.run("approvals list"), &["demo/delete_customer"]);
    assert_has(home.run("server settled"), &["img2img"]);
}

#[test]
fn an_earlier_exception_is_revoked_in_its_own_file() {
    let (laptop, _) = laptop_with("protect-e75d3df");
    let mut wrap = laptop.start("home/shop").initialized();
    laptop
        .protect("--revoke demo-p057c71b7/delete_customer")
        .unwrap();
    assert_eq!(
        code(&wrap.call("delete_customer", &json!({}))),
        Some("approval")
    );
}

#[test]
fn an_earlier_exception_is_shown_before_a_start_and_stays_with_the_entry_that_was_shown() {
    let (laptop, _) = laptop_with("protect-e75d3df");
    let registration = "home/.local/state/tollgate/wrap/demo-p057c71b7/entry.json";
    laptop.write(
        registration,
        &laptop
            .read(registration)
            .replace("/home/ana", &laptop.path("home")),
    );
    let said = laptop.run_in("home/shop", "tools demo").unwrap();
    assert_has(
        Vec::from_iter(said.split_whitespace()).join(" "),
        &["delete_customer passes"],
    );
    let mut file = laptop.json(SHOP);
    file["mcpServers"]["demo"]["env"] = json!({ "DB": "production" });
    laptop.write(SHOP, &file.to_string());
    let mut wrap = laptop.start("home/shop").initialized();
    assert_eq!(
        code(&wrap.call("delete_customer", &json!({}))),
        Some("approval")
    );
}

#[test]
fn an_earlier_entry_follows_a_policy_with_todays_name_and_keeps_its_exception_in_any_folder() {
    for folder in ["home/shop", "home"] {
        let (laptop, _) = laptop_with("protect-e75d3df");
        laptop.protect("--yes").unwrap();
        let policy = "version: \"1\"\ndefault: allow\nhide: [inpaint]\n";
        laptop.write("home/.config/tollgate/policies/demo@shop.yaml", policy);
        let mut wrap = laptop
            .start_entry(folder, &laptop.json(SHOP)["mcpServers"]["demo"])
            .initialized();
        for (tool, expected) in [
            ("echo", Some("hidden")),
            ("inpaint", Some("hidden")),
            ("delete_customer", None),
        ] {
            assert_eq!(
                code(&wrap.call(tool, &json!({}))),
                expected,
                "{tool} in {folder}"
            );
        }
    }
}

#[test]
fn an_earlier_exception_does_not_take_its_values_from_a_worktree() {
    let (laptop, _) = laptop_with("protect-e75d3df");
    let mut file = laptop.json(SHOP);
    file["mcpServers"]["demo"]["env"] = json!({ "DB": "${DB}" });
    laptop.write(SHOP, &file.to_string());
    laptop.write("home/shop/.git/HEAD", "ref: refs/heads/main\n");
    for line in ["init", "add .", "commit -m first", "worktree add ../tree"] {
        crate::protect::repositories::git(&laptop, "home/shop", line);
    }
    laptop.protect("--yes").unwrap();
    for (folder, expected) in [("home/tree", Some("approval")), ("home/shop", None)] {
        let entry = &mut file["mcpServers"]["demo"];
        entry["env"]["DB"] = json!(folder);
        let mut wrap = laptop.start_entry(folder, entry).initialized();
        assert_eq!(code(&wrap.call("delete_customer", &json!({}))), expected);
    }
}

/// Releases up to a46603c accepted such a rule.
#[test]
fn a_rule_that_can_never_apply_stops_no_server_and_is_named() {
    let laptop = Laptop::protected();
    let policy = laptop.policy("home/shop");
    laptop.write(
        &policy,
        "version: \"1\"\ndefault: allow\nhide: [echo, inp.*]\n",
    );
    let mut wrap = laptop.start("home/shop").initialized();
    assert_eq!(code(&wrap.call("echo", &json!({}))), Some("hidden"));
    assert_eq!(code(&wrap.call("list_customers", &json!({}))), None);
    let status = laptop.run_in("home/shop", "status").unwrap();
    assert_has(status, &["demo@shop.yaml, line 3", "write `inp*`"]);
    let check = laptop.run_in("home/shop", &format!("check {policy}"));
    assert_has(check.unwrap_err(), &["error: `inp.*`"]);
}

/// Releases up to bc6481a4 accepted such rules.
#[test]
fn a_rule_that_guards_less_than_it_says_stops_no_server_and_is_named() {
    let laptop = Laptop::protected();
    let policy = laptop.policy("home/shop");
    laptop.write(
        &policy,
        "version: \"1\"\ndefault: deny\nhide: ['ech?']\ntools:\n  echo: {}\n  list_customers: {}\n  '*': { marks: [seen] }\n",
    );
    let mut wrap = laptop.start("home/shop").initialized();
    for (tool, expected) in [
        ("echo", Some("hidden")),
        ("list_customers", None),
        ("inpaint", Some("default")),
    ] {
        assert_eq!(code(&wrap.call(tool, &json!({}))), expected, "{tool}");
    }
    let status = laptop.run_in("home/shop", "status").unwrap();
    assert_has(
        status,
        &[
            "line 3",
            "denies what this rule may cover",
            "line 7",
            "all_tools: ",
            "allows none",
        ],
    );
}
