//! The everyday commands on a machine that has protected servers.

use daemon_tests_support::setups::{
    import::assert_says,
    protect::{BASELINE, Laptop, SHOP, demo_entry},
    wrap::limited,
};
use serde_json::{Value, json};
use std::fs;

const SOURCE: &str = "Using the state of `tollgate protect`";
const OF_A_GATEWAY: [&str; 5] = [
    "status",
    "audit",
    "server list",
    "policy list",
    "limits show",
];

/// Its server hides one tool, limits another, and has been called twice.
fn used_laptop() -> Laptop {
    let laptop = Laptop::protected();
    let tools = json!({ "echo": limited(5) });
    let policy = format!("version: \"1\"\ndefault: allow\nhide: [inpaint]\ntools: {tools}\n");
    fs::write(laptop.policy("home/shop"), policy).unwrap();
    let mut wrap = laptop.start("home/shop").initialized();
    wrap.request("tools/list", &json!({}));
    wrap.call("echo", &json!({ "message": "a" }));
    wrap.call("delete_customer", &json!({ "customer_id": "c1" }));
    wrap.finish();
    laptop
}

/// What a command prints outside of any project, without the padding of its tables.
fn answer(laptop: &Laptop, line: &str) -> String {
    let said = laptop.run_in("home", line).unwrap();
    Vec::from_iter(said.split_whitespace()).join(" ")
}

#[test]
fn each_command_answers_without_a_gateway_and_says_what_it_has_read() {
    let laptop = used_laptop();
    for (line, parts) in [
        ("status", &["demo Claude Code ~/shop", "no exceptions"][..]),
        ("audit", &["echo", "delete_customer"]),
        ("check", &["baseline.yaml: fine", "policies/demo"]),
        (
            "tools demo",
            &["echo passes", "delete_customer asks", "inpaint denied"],
        ),
        (
            "tools demo --json",
            &[r#""outcome":"asks""#, "input_schema"],
        ),
        ("approvals", &["demo/delete_customer"]),
        ("server list", &["demo active", "~/shop/.mcp.json"]),
        ("policy list", &["demo active ~/.config/tollgate/policies/"]),
        ("limits show", &["demo/echo/calls", " 1 5 20.0 %"]),
        ("limits show demo@shop", &["demo/echo/calls"]),
        ("audit --server demo@shop", &["delete_customer"]),
        ("limits show other", &["no counters in use match"]),
    ] {
        let said = answer(&laptop, line);
        assert_says(&said, SOURCE);
        parts.iter().for_each(|part| assert_says(&said, part));
    }
    assert_says(
        &laptop.run_in("home", "tools dmeo").unwrap_err(),
        "one of demo",
    );
}

#[test]
fn beside_a_stopped_gateway_monitors_fail_and_their_remedy_works() {
    let laptop = used_laptop();
    let links = laptop.path("home/.local/state/tollgate-gateways");
    fs::create_dir_all(&links).unwrap();
    std::os::unix::fs::symlink(laptop.path("home/shop/.mcp.json"), format!("{links}/a")).unwrap();
    for (monitor, part) in [
        ("status", "demo Claude Code"),
        ("audit", "delete_customer"),
        ("check", "baseline.yaml: fine"),
        ("limits show", "demo/echo/calls"),
        ("limits top", "demo/echo/calls"),
    ] {
        assert_says(&laptop.run_in("home", monitor).unwrap_err(), "add --wrap");
        assert_says(&answer(&laptop, &format!("{monitor} --wrap")), part);
    }
    for lookup in ["tools demo", "server list", "policy list", "approvals"] {
        assert_says(&answer(&laptop, lookup), SOURCE);
    }
}

#[test]
fn they_answer_before_any_server_has_started() {
    let laptop = Laptop::protected();
    for line in OF_A_GATEWAY.into_iter().chain(["audit --by tool"]) {
        assert_says(&answer(&laptop, line), SOURCE);
    }
    assert_says(
        &laptop.run_in("home", "tools demo").unwrap_err(),
        "start its client",
    );
}

#[test]
fn status_names_a_server_that_was_added_and_an_exception_that_has_lapsed() {
    let laptop = used_laptop();
    laptop
        .answering("y", "--allow demo/delete_customer")
        .unwrap();
    assert_says(&answer(&laptop, "status"), "demo delete_customer in force");
    assert_says(&answer(&laptop, "tools demo"), "delete_customer passes");
    assert_says(&answer(&laptop, "check"), "exceptions apply too");

    let mut file = laptop.json(SHOP);
    file["mcpServers"]["demo"]["env"] = json!({ "DATABASE": "production" });
    file["mcpServers"]["later"] = demo_entry();
    laptop.write(SHOP, &file.to_string());
    let said = answer(&laptop, "status");
    assert_says(&said, "demo delete_customer lapsed");
    assert_says(&said, "Not protected: later (Claude Code, ~/shop)");
    let status: Value = serde_json::from_str(&answer(&laptop, "status --wrap --json")).unwrap();
    assert_eq!(status["unprotected"][0]["name"], "later");
    assert_eq!(status["exceptions"][0]["state"], "lapsed");
}

#[test]
fn check_and_status_fail_with_rules_under_which_a_server_would_not_start() {
    let laptop = Laptop::protected();
    for path in [laptop.path(BASELINE), laptop.policy("home/shop")] {
        let of_file = format!("check --strict {path}");
        laptop.run_in("home", &of_file).unwrap();
        let good = fs::read_to_string(&path).unwrap();
        fs::write(&path, format!("{good}hdie: [echo]\n")).unwrap();
        for line in [&*of_file, "check", "status"] {
            assert_says(&laptop.run_in("home", line).unwrap_err(), "hdie");
        }
        fs::write(&path, good).unwrap();
    }
}

#[test]
fn a_gateway_that_is_configured_and_silent_stays_an_error() {
    let laptop = Laptop::protected();
    let assert_fails = |folder: &str, line: &str| {
        let mut command = laptop.program_in(folder, "tollgate");
        let output = command.args(line.split(' ')).output().unwrap();
        assert_says(
            &String::from_utf8_lossy(&output.stderr),
            "no gateway answers",
        );
        assert_eq!(output.status.code(), Some(1), "{line}");
    };
    laptop.write("home/gateway/tollgate.yaml", "servers: {}\n");
    OF_A_GATEWAY
        .iter()
        .for_each(|line| assert_fails("home/gateway", line));
    assert_fails("home", "status --config gateway/tollgate.yaml");
    assert_fails("home", "approvals --socket none.sock");
    assert_says(
        &laptop.run_in("home/gateway", "status --wrap").unwrap(),
        "demo",
    );

    let services = [
        "home/.config/systemd/user/tollgate.service",
        "home/Library/LaunchAgents/tollgate.gateway.plist",
    ];
    services.iter().for_each(|file| laptop.write(file, ""));
    assert_fails("home", "status");
    services
        .iter()
        .for_each(|file| fs::remove_file(laptop.path(file)).unwrap());

    // A gateway that was killed has left its socket.
    laptop.write("run/tollgate/admin.sock", "");
    assert_fails("home", "status");
}

#[test]
fn the_help_begins_with_the_commands_that_need_no_gateway() {
    let help = Laptop::of(SHOP, &json!({}))
        .run_in("home", "--help")
        .unwrap();
    let commands = help
        .lines()
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    assert_eq!(
        Vec::from_iter(commands.take(6)),
        [
            "protect",
            "status",
            "dashboard",
            "tools",
            "approvals",
            "audit"
        ]
    );
}

#[test]
fn status_knows_of_a_list_that_denies_a_server_before_or_after_protect() {
    let list = json!({ "deniedMcpServers": [{ "serverCommand": ["notes"] }] }).to_string();
    let laptop = Laptop::of(SHOP, &json!({ "demo": { "command": "notes" } }));
    let settings = "home/.claude/settings.json";
    laptop.write(settings, &list);
    laptop.protect("--yes").unwrap();
    assert_says(&answer(&laptop, "status"), "No server is protected");
    laptop.write(settings, "{}");
    laptop.protect("--yes").unwrap();
    laptop.write(settings, &list);
    assert_says(&answer(&laptop, "status"), "should not have been rewritten");
}

#[test]
fn protect_shows_the_mistake_in_a_policy_on_a_line_of_its_own() {
    let laptop = Laptop::protected();
    fs::write(laptop.policy("home/shop"), "a: [").unwrap();
    assert_says(
        &laptop.protect("--yes").unwrap(),
        "the policy cannot be used\n",
    );
}
