//! Which entry a command, a page, an exception and a file of rules are about.

use super::repositories::{ALLOW, add_repository, edit, git, shop, verdicts};
use daemon_tests_support::setups::{
    import::assert_says,
    protect::{Laptop, SHOP, demo_entry, target_field, terminal},
    rules::code,
};
use serde_json::{Value, json};
use std::{fs, io::Write as _};

/// What a command prints, without the padding of its tables.
fn said(laptop: &Laptop, folder: &str, line: &str) -> String {
    Vec::from_iter(laptop.run_in(folder, line).unwrap().split_whitespace()).join(" ")
}

fn list_tools(laptop: &Laptop, folder: &str) {
    let mut wrap = laptop.start(folder).initialized();
    wrap.request("tools/list", &json!({}));
    wrap.finish();
}

fn to_production(entry: &mut Value) {
    entry["env"] = json!({ "DB_HOST": "production" });
}

const OF_USER: &str = "home/.claude.json";

/// What becomes of a deletion where the client has filled in this database.
fn deletion_at(laptop: &Laptop, file: &str, folder: &str, database: &str) -> String {
    fs::create_dir_all(laptop.path(folder)).unwrap();
    let mut entry = laptop.json(file)["mcpServers"]["demo"].take();
    entry["env"]["DB"] = json!(database);
    let mut wrap = laptop.start_entry(folder, &entry).initialized();
    wrap.request("tools/list", &json!({}));
    let reply = wrap.call("delete_customer", &json!({}));
    wrap.finish();
    code(&reply).unwrap_or("runs").to_owned()
}

fn with_database(file: &str, written: &str) -> Laptop {
    let mut entry = demo_entry();
    entry["env"] = json!({ "DB": written });
    let laptop = Laptop::of(file, &json!({ "demo": entry }));
    laptop.protect("--yes").unwrap();
    laptop
}

#[test]
fn an_exception_is_for_the_last_start_in_the_place_where_it_is_given() {
    for file in [SHOP, OF_USER] {
        let laptop = with_database(file, "${DB}");
        laptop.write("home/shop/.git/HEAD", "ref: refs/heads/main\n");
        for line in [
            "init",
            "add .",
            "commit --allow-empty -m first",
            "worktree add ../tree",
        ] {
            git(&laptop, "home/shop", line);
        }
        let deletions = || {
            [("home/shop", "tests"), ("home/tree", "production")]
                .map(|(folder, database)| deletion_at(&laptop, file, folder, database))
        };
        assert_eq!(deletions(), ["approval"; 2]);
        assert_says(
            &laptop.answering("y", ALLOW).unwrap(),
            "last started in ~/shop",
        );
        assert_eq!(deletions(), ["runs", "approval"], "{file}");
        assert_says(
            &said(&laptop, "home/shop", "tools demo"),
            "delete_customer passes",
        );
        assert_says(
            &said(&laptop, "home/tree", "tools demo"),
            "delete_customer asks",
        );
        assert_says(
            &said(&laptop, "home/tree", "status"),
            "in force Claude Code ~/shop",
        );
        assert!(!said(&laptop, "home/tree", "protect --yes").contains("lapsed"));
        let line = format!("protect {ALLOW}");
        assert_says(
            &laptop.run_in("home", &line).unwrap_err(),
            &format!("`tollgate {line} ~/"),
        );
        assert_eq!(deletion_at(&laptop, file, "home/tree", "tests"), "runs");
        assert_says(&laptop.protect("--revoke demo").unwrap(), "~/shop)");
    }
}

#[test]
fn an_exception_of_a_users_command_keeps_to_its_folder_whatever_its_values_look_like() {
    for path in ["sqlite:///app.db", "data", "new.db", "./app.db", ""] {
        let laptop = with_database(OF_USER, path);
        let deletion = |folder: &str| deletion_at(&laptop, OF_USER, folder, path);
        assert_eq!(deletion("home/shop"), "approval");
        let question = laptop.answering("y", ALLOW).unwrap();
        assert_eq!(
            ["home/shop", "home/blog"].map(deletion),
            ["runs", "approval"],
            "{path}"
        );
        assert_says(&question, "~/shop, and holds there");
    }
}

#[test]
fn protecting_again_names_the_exceptions_that_hold_again() {
    for file in [SHOP, OF_USER] {
        let laptop = with_database(file, "tests");
        let deletion = || deletion_at(&laptop, file, "home/shop", "tests");
        assert_eq!(deletion(), "approval");
        laptop.answering("y", ALLOW).unwrap();
        laptop.protect("--undo --yes").unwrap();
        let plan = laptop.protect("--yes").unwrap();
        assert_eq!(deletion(), "runs");
        assert_says(&plan, "which --revoke removes: delete_customer");
    }
}

#[test]
fn a_server_that_starts_in_its_project_and_at_home_gets_an_exception_in_each() {
    let laptop = with_database(SHOP, "tests");
    let deletions =
        || ["home/shop", "home"].map(|folder| deletion_at(&laptop, SHOP, folder, "tests"));
    assert_eq!(deletions(), ["approval"; 2]);
    for (folder, expected) in [("home/shop", ["runs", "approval"]), ("home", ["runs"; 2])] {
        let (mut keyboard, terminal) = terminal();
        writeln!(keyboard, "y").unwrap();
        let mut protect = laptop.program_in(folder, "tollgate");
        protect.arg("protect").args(ALLOW.split(' '));
        let output = protect.stdin(terminal).output().unwrap();
        assert_eq!(deletions(), expected, "{output:?}");
    }
}

#[test]
fn with_several_entries_the_page_and_its_confirmation_say_how_far_a_change_reaches() {
    let laptop = shop();
    list_tools(&laptop, "home/shop");
    let dashboard = laptop.dashboard();
    let reach = "Denying a tool, or undoing that, holds for all entries";
    assert!(!dashboard.entry_page("demo", SHOP).contains(reach));
    git(&laptop, "home", "clone shop second");
    list_tools(&laptop, "home/second");
    let page = dashboard.entry_page("demo", SHOP);
    assert_says(&page, reach);
    let fields = [
        ("name", "demo"),
        ("tool", "list_customers"),
        ("outcome", "denied"),
        target_field(&page),
    ];
    assert_says(
        &dashboard.tab.submit("servers/outcome", &fields),
        &format!("is now denied. {reach}"),
    );
}

#[test]
fn tools_is_not_about_an_entry_that_an_unprotected_one_overrides() {
    let laptop = Laptop::protected();
    list_tools(&laptop, "home/shop");
    let project = laptop.path("home/shop");
    let file = json!({ "projects": { project: { "mcpServers": { "demo": demo_entry() } } } });
    laptop.write(OF_USER, &file.to_string());
    assert_says(
        &laptop.run_in("home/shop", "tools demo").unwrap_err(),
        "is not protected",
    );
}

#[test]
fn tools_is_about_the_entry_of_the_working_directory() {
    let laptop = shop();
    git(&laptop, "home/shop", "worktree add ../tree");
    git(&laptop, "home", "clone shop second");
    let expect = |folder: &str, outcome: &str| {
        assert_says(
            &said(&laptop, folder, "tools demo"),
            &format!("delete_customer {outcome}"),
        );
    };
    for last in ["home/tree", "home/second"] {
        list_tools(&laptop, last);
        expect("home/shop", "passes");
        expect("home/second", "asks");
    }
    edit(&laptop, "home/shop", to_production);
    expect("home/shop", "asks");
    expect("home/tree", "passes");
    assert_says(
        &said(&laptop, "home", "status"),
        "in force Claude Code ~/tree",
    );
    edit(&laptop, "home/shop", |entry| *entry = demo_entry());
    assert_says(
        &laptop.run_in("home/shop", "tools demo").unwrap_err(),
        "is not protected",
    );
    assert_says(
        &said(&laptop, "home", "status"),
        "`tollgate protect ~/shop/.mcp.json`",
    );
}

#[test]
fn in_a_project_a_name_means_its_server_and_not_that_of_the_user() {
    let laptop = shop();
    let file = json!({ "mcpServers": { "demo": demo_entry() } });
    laptop.write("home/.cursor/mcp.json", &file.to_string());
    laptop.protect("--yes").unwrap();
    list_tools(&laptop, "home/shop");
    assert_says(&said(&laptop, "home/shop", "tools demo"), "echo denied");
    assert_says(
        &laptop.run_in("home", "protect --revoke demo").unwrap_err(),
        "no exception",
    );
    assert_says(&laptop.protect("--revoke demo").unwrap(), "of demo@shop");
}

#[test]
fn a_form_gives_no_exception_to_values_that_its_page_has_not_shown() {
    let laptop = Laptop::protected();
    list_tools(&laptop, "home/shop");
    let dashboard = laptop.dashboard();
    let page = dashboard.entry_page("demo", SHOP);
    edit(&laptop, "home/shop", to_production);
    list_tools(&laptop, "home/shop");
    let fields = [
        ("name", "demo"),
        ("tool", "delete_customer"),
        ("outcome", "passes"),
        target_field(&page),
    ];
    assert_says(
        &dashboard.tab.submit("servers/outcome", &fields),
        "changed meanwhile",
    );
    dashboard.tab.submit("servers/outcome", &fields[..3]);
    assert_eq!(verdicts(laptop.start("home/shop"))[2], "approval");
}

#[test]
fn an_exception_does_not_reach_an_unknown_copy_with_a_further_variable() {
    for (folder, file) in [
        ("home", "home/other/.mcp.json"),
        ("home/shop", "home/shop/prod.json"),
        ("home/shop", "home/far/away/prod.json"),
    ] {
        let laptop = Laptop::protected();
        let deletion = |file: &str| {
            verdicts(laptop.start_entry(folder, &laptop.json(file)["mcpServers"]["demo"]))[2]
                .clone()
        };
        assert_eq!(deletion(SHOP), "approval");
        laptop.answering("y", ALLOW).unwrap();
        let mut copy = laptop.json(SHOP);
        to_production(&mut copy["mcpServers"]["demo"]);
        laptop.write(file, &copy.to_string());
        assert_eq!([file, SHOP].map(deletion), ["approval", "runs"], "{file}");
    }
}

#[test]
fn a_policy_outlasts_the_state_whichever_clone_starts_first() {
    let laptop = Laptop::of(SHOP, &json!({}));
    let rules = "hide: [echo]\ntools: { list_customers: { limits: [{ counter: n, max: 1, window: day }] } }";
    add_repository(&laptop, "home/shop", rules);
    git(&laptop, "home", "clone shop fix");
    fs::remove_dir_all(laptop.path("home/.local/state")).unwrap();
    assert_eq!(
        verdicts(laptop.start("home/fix")),
        ["hidden", "runs", "approval"]
    );
    assert_says(&laptop.protect("--yes").unwrap(), "demo@shop.yaml");
    add_repository(&laptop, "home/unrelated/shop", "");
    assert_eq!(
        verdicts(laptop.start("home/shop")),
        ["hidden", "limit", "approval"]
    );
    assert_says(&said(&laptop, "home", "check --strict"), "demo@shop.yaml");
}

#[test]
fn check_and_status_name_the_policy_of_a_renamed_server() {
    let laptop = shop();
    laptop.write(
        SHOP,
        &json!({ "mcpServers": { "renamed": demo_entry() } }).to_string(),
    );
    laptop.protect("--yes").unwrap();
    for line in ["check", "status"] {
        assert_says(
            &said(&laptop, "home", line),
            "demo@shop.yaml applies to no known server",
        );
    }
}

#[test]
fn undoing_all_reaches_a_worktree_in_which_nothing_has_started() {
    let laptop = shop();
    git(&laptop, "home/shop", "worktree add ../tree");
    laptop.run_in("home", "protect --undo --all --yes").unwrap();
    assert_eq!(
        laptop.json("home/tree/.mcp.json")["mcpServers"]["demo"],
        demo_entry()
    );
}

#[test]
fn an_exception_is_given_only_where_its_command_has_started() {
    for (file, path) in [(OF_USER, "app.db"), (SHOP, "./app.db")] {
        let laptop = with_database(file, path);
        let folders = ["home/shop", "home/shop/production"];
        let deletion = |folder: &str| deletion_at(&laptop, file, folder, path);
        assert_eq!(deletion(folders[1]), "approval");
        assert_says(
            &laptop.answering("y", ALLOW).unwrap_err(),
            "has not started here",
        );
        assert_eq!(deletion(folders[0]), "approval");
        laptop.answering("y", ALLOW).unwrap();
        assert_eq!(folders.map(deletion), ["runs", "approval"], "{file}");
    }
}

#[test]
fn tools_is_not_about_another_project_where_the_users_own_entry_is_unprotected() {
    let laptop = Laptop::protected();
    list_tools(&laptop, "home/shop");
    let file = json!({ "mcpServers": { "demo": demo_entry() } });
    laptop.write(OF_USER, &file.to_string());
    assert_says(
        &laptop.run_in("home", "tools demo").unwrap_err(),
        "is not protected",
    );
}
