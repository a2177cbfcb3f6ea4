//! Whose rules apply among clones, worktrees and projects with the same names.

use daemon_tests_support::{
    dashboard::between,
    piped::Piped,
    setups::{
        import::assert_says,
        protect::{Laptop, SHOP, demo_entry},
        rules::code,
    },
};
use serde_json::{Value, json};
use std::fs;

pub(super) const ALLOW: &str = "--allow demo/delete_customer";

pub fn git(laptop: &Laptop, folder: &str, line: &str) {
    let mut git = laptop.program_in(folder, "git");
    git.args(["-c", "user.name=Ana", "-c", "user.email=ana@example.com"]);
    let output = git.args(line.split(' ')).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Protects `demo` in a new repository, gives it these rules, and makes the first commit.
pub(super) fn add_repository(laptop: &Laptop, folder: &str, rules: &str) {
    let file = json!({ "mcpServers": { "demo": demo_entry() } });
    laptop.write(&format!("{folder}/.mcp.json"), &file.to_string());
    laptop.write(&format!("{folder}/.git/HEAD"), "ref: refs/heads/main\n");
    git(laptop, folder, "init");
    fs::write(
        laptop.policy(folder),
        format!("version: \"1\"\ndefault: allow\n{rules}\n"),
    )
    .unwrap();
    git(laptop, folder, "add .");
    git(laptop, folder, "commit -m first");
}

/// In the repository `shop`, `echo` is hidden and `delete_customer` is excepted.
pub(super) fn shop() -> Laptop {
    let laptop = Laptop::of(SHOP, &json!({}));
    add_repository(&laptop, "home/shop", "hide: [echo]");
    laptop.start("home/shop").finish();
    laptop.answering("y", ALLOW).unwrap();
    laptop
}

pub(super) fn edit(laptop: &Laptop, folder: &str, change: impl FnOnce(&mut Value)) {
    let path = format!("{folder}/.mcp.json");
    let mut file = laptop.json(&path);
    change(&mut file["mcpServers"]["demo"]);
    laptop.write(&path, &file.to_string());
}

/// What becomes of `echo`, `list_customers` and `delete_customer`.
pub(super) fn verdicts(wrap: Piped) -> [String; 3] {
    let mut wrap = wrap.initialized();
    ["echo", "list_customers", "delete_customer"].map(|tool| {
        code(&wrap.call(tool, &json!({})))
            .unwrap_or("runs")
            .to_owned()
    })
}

#[test]
fn a_policy_follows_the_repository_and_an_exception_the_clone_whatever_the_id() {
    let laptop = shop();
    git(&laptop, "home/shop", "worktree add ../tree");
    git(&laptop, "home", "clone shop second");
    git(&laptop, "home", "clone --no-local --depth 1 shop shallow");
    for (name, deletion) in [
        ("tree", "runs"),
        ("shop", "runs"),
        ("second", "approval"),
        ("shallow", "approval"),
    ] {
        let folder = format!("home/{name}");
        edit(&laptop, &folder, |entry| entry["args"][2] = json!(name));
        assert_eq!(
            verdicts(laptop.start(&folder)),
            ["hidden", "runs", deletion],
            "{name}"
        );
    }
    let policy = laptop.policy("home/second");
    assert!(policy.ends_with("policies/demo@shop.yaml"), "{policy}");
}

#[test]
fn outside_its_project_a_server_gets_all_restrictions_and_no_exception() {
    let laptop = Laptop::of(SHOP, &json!({}));
    add_repository(&laptop, "home/shop", "hide: [echo]");
    let entry = &laptop.json(SHOP)["mcpServers"]["demo"];
    let in_home = || verdicts(laptop.start_entry("home", entry));
    for folder in ["home", "home/shop"] {
        assert_eq!(verdicts(laptop.start_entry(folder, entry))[2], "approval");
        laptop.answering("y", ALLOW).unwrap();
    }
    assert_eq!(in_home(), ["hidden", "runs", "runs"]);
    git(&laptop, "home", "clone shop second");
    laptop.policy("home/second");
    assert_eq!(in_home(), ["hidden", "runs", "approval"]);
    fs::remove_dir_all(laptop.path("home/second")).unwrap();
    assert_eq!(in_home(), ["hidden", "runs", "runs"]);

    add_repository(&laptop, "home/blog", "hide: [list_customers]");
    assert_eq!(in_home(), ["hidden", "hidden", "approval"]);
    assert_eq!(
        verdicts(laptop.start("home/shop")),
        ["hidden", "runs", "runs"]
    );
    assert_eq!(
        verdicts(laptop.start("home/blog")),
        ["runs", "hidden", "approval"]
    );
}

#[test]
fn each_of_several_policies_counts_its_whole_limit_in_its_own_state() {
    let laptop = Laptop::of(SHOP, &json!({}));
    for (folder, name, max) in [("home/shop", "ech*", 3), ("home/blog", "echo", 4)] {
        let limit = format!("{{ counter: calls, max: {max}, window: day }}");
        laptop.write(&format!("{folder}/name"), folder);
        add_repository(
            &laptop,
            folder,
            &format!("tools: {{ '{name}': {{ limits: [{limit}] }} }}"),
        );
    }
    let passing = |wrap: Piped| {
        let mut wrap = wrap.initialized();
        (0..5)
            .filter(|_| code(&wrap.call("echo", &json!({ "message": "a" }))).is_none())
            .count()
    };
    let entry = &laptop.json(SHOP)["mcpServers"]["demo"];
    assert_eq!(passing(laptop.start_entry("home", entry)), 3);
    assert_eq!(passing(laptop.start("home/shop")), 0);
    assert_eq!(passing(laptop.start("home/blog")), 1);
}

#[test]
fn a_server_whose_possible_policies_contradict_each_other_starts_and_says_so() {
    let laptop = Laptop::of(SHOP, &json!({}));
    for name in ["shop", "blog"] {
        let rules = format!("tools: {{ echo: {{ set: {{ args.message: {name} }} }} }}");
        add_repository(&laptop, &format!("home/{name}"), &rules);
    }
    let entry = &laptop.json(SHOP)["mcpServers"]["demo"];
    let reply = laptop
        .start_entry("home", entry)
        .initialized()
        .call("echo", &json!({}));
    assert_says(&reply.to_string(), "cannot be combined");
}

#[test]
fn an_exception_lapses_with_a_variable_and_protect_says_so() {
    let laptop = shop();
    let lapsed = || laptop.rows("home/shop", "--yes")[0]["lapsed_exceptions"].clone();
    assert_eq!(lapsed(), Value::Null);
    edit(&laptop, "home/shop", |entry| {
        entry["env"] = json!({ "DB": "${DB}" })
    });
    assert_says(
        &laptop.protect("--yes").unwrap(),
        "demo/delete_customer has lapsed",
    );
    assert_says(&laptop.answering("y", ALLOW).unwrap_err(), "has not run");

    let deletion_at = |database: &str| {
        let mut entry = laptop.json(SHOP)["mcpServers"]["demo"].take();
        entry["env"]["DB"] = json!(database);
        verdicts(laptop.start_entry("home/shop", &entry))[2].clone()
    };
    assert_eq!(deletion_at("db-of-tests"), "approval");
    laptop.answering("y", ALLOW).unwrap();
    assert_eq!(deletion_at("db-of-tests"), "runs");
    assert_eq!(lapsed(), Value::Null);
    assert_eq!(deletion_at("db-of-customers"), "approval");
    assert_eq!(lapsed(), json!(["delete_customer"]));
    assert!(!laptop.holds("home", "db-of-"));
}

#[test]
fn always_allow_is_for_the_target_that_has_asked_and_not_for_the_latest() {
    let laptop = Laptop::protected();
    let mut first = laptop.start("home/shop").initialized();
    edit(&laptop, "home/shop", |entry| {
        entry["env"] = json!({ "DB": "production" })
    });
    let mut latest = laptop.start("home/shop").initialized();
    first.call("delete_customer", &json!({ "customer_id": "c1" }));
    let dashboard = laptop.dashboard();
    let page = dashboard.tab.page("approvals");
    let id = between(&page, r#"name="id" value=""#, "\"");
    let fields = [("id", id), ("yes", "always"), ("return", "approvals")];
    assert_says(
        &dashboard.tab.submit("approvals/answer", &fields),
        "no longer asks",
    );
    assert_eq!(code(&first.call("delete_customer", &json!({}))), None);
    assert_eq!(
        code(&latest.call("delete_customer", &json!({}))),
        Some("approval")
    );
}
