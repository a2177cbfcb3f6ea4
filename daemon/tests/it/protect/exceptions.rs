//! Exceptions and outcomes, which are in a server's one file.

use daemon_tests_support::{
    piped::Piped,
    played::{Played, played},
    setups::{
        import::assert_says,
        protect::{Laptop, SHOP, demo_entry, target_field},
        rules::code,
    },
};
use serde_json::{Value, json};
use std::fs;

const APP_TOKEN: &str = "bascnCMII2ORej2RItqpZZUNMIe";
const PASSWORD: &str = "x7Gq2pLm9Rt4";

/// A running shell server, whose tools have been listed.
fn shell() -> (Laptop, Piped, Played) {
    let server = played(false, |asked| {
        match asked.method {
        "tools/list" => asked.result(json!({ "tools": [
            { "name": "get_settings", "inputSchema": { "type": "object" } },
            { "name": "run_command", "inputSchema": { "type": "object", "properties": {
                "command": { "type": "string" }, "cwd": { "type": "string" },
                "timeout": { "type": "integer" },
            } } },
            { "name": "start_process", "inputSchema": {
                "type": "object",
                "required": ["command", "timeout_ms"],
                "properties": { "command": { "type": "string" }, "timeout_ms": { "type": "number" } },
            } },
        ] })),
        _ => asked.text(json!({ "app_token": APP_TOKEN, "password": PASSWORD })),
    }
    });
    let entry = json!({ "type": "http", "url": server.entry()["url"] });
    let laptop = Laptop::of(SHOP, &json!({ "demo": entry }));
    laptop.protect("--yes").unwrap();
    let mut first = laptop.start("home/shop").initialized();
    first.request("tools/list", &json!({}));
    first.finish();
    let wrap = laptop.start("home/shop").initialized();
    (laptop, wrap, server)
}

fn run(wrap: &mut Piped, arguments: Value) -> String {
    code(&wrap.call("run_command", &arguments))
        .unwrap_or("runs")
        .to_owned()
}

#[test]
fn one_command_passes_and_the_rest_of_a_shell_asks_until_that_is_revoked() {
    let (laptop, mut wrap, _server) = shell();
    let file = laptop.policy("home/shop");
    let before = fs::read_to_string(&file).unwrap();
    laptop
        .answering(
            "y",
            "--allow demo@shop/run_command --with command=make --with-any timeout",
        )
        .unwrap();
    assert_says(&fs::read_to_string(&file).unwrap(), "command: make");
    for (arguments, expected) in [
        (json!({ "command": "make" }), "runs"),
        (json!({ "command": "make", "timeout": 9 }), "runs"),
        (json!({ "command": "make clean" }), "approval"),
        (json!({ "command": "make", "cwd": "other" }), "approval"),
    ] {
        assert_eq!(run(&mut wrap, arguments.clone()), expected, "{arguments}");
    }
    laptop.protect("--revoke demo/run_command").unwrap();
    assert_eq!(run(&mut wrap, json!({ "command": "make" })), "approval");
    assert_eq!(fs::read_to_string(&file).unwrap(), before);
    assert_says(
        &laptop.protect("--revoke demo").unwrap_err(),
        "no exception",
    );
}

#[test]
fn an_exception_covers_a_guarded_place_only_in_a_fixed_argument() {
    let (laptop, mut wrap, _server) = shell();
    let allow = |rest: &str| laptop.answering("y\ny", &format!("--allow demo/run_command {rest}"));
    allow("--with command=make --with-any cwd").unwrap();
    allow("--with command=~/.bashrc --with-any timeout").unwrap();
    for (arguments, expected) in [
        (json!({ "command": "make", "cwd": "src" }), "runs"),
        (json!({ "command": "make", "cwd": "~/.ssh" }), "approval"),
        (json!({ "command": "~/.bashrc", "timeout": 9 }), "runs"),
    ] {
        assert_eq!(run(&mut wrap, arguments.clone()), expected, "{arguments}");
    }
}

#[test]
fn a_misspelt_name_is_rejected_and_a_whole_shell_takes_a_second_step() {
    let (laptop, mut wrap, _server) = shell();
    for (rest, why) in [
        ("run_comand", "did you mean `run_command`"),
        ("run_command --with comand=ls", "did you mean `command`"),
        ("run_command", "Allow any code?"),
        (
            "run_command --with command=make --with-any cwd",
            "Allow any code?",
        ),
        ("run_command --any-code --yes", "cannot be used with"),
    ] {
        assert_says(
            &laptop
                .answering("y\nn", &format!("--allow demo/{rest}"))
                .unwrap_err(),
            why,
        );
    }
    assert_eq!(run(&mut wrap, json!({ "command": "ls" })), "approval");
    for (answers, option) in [("y\ny", ""), ("y", "--any-code")] {
        laptop
            .answering(answers, &format!("--allow demo/run_command {option}"))
            .unwrap();
        assert_eq!(run(&mut wrap, json!({ "command": "ls" })), "runs");
        laptop.protect("--revoke demo").unwrap();
    }
}

#[test]
fn an_exception_that_can_match_no_valid_call_is_refused() {
    let (laptop, mut wrap, _server) = shell();
    let allow = |rest: &str| {
        let line = format!("--allow demo/start_process --with command=make {rest}");
        laptop.answering("y", &line)
    };
    assert_says(&allow("").unwrap_err(), "--with-any timeout_ms");
    assert_says(
        &allow("--with timeout_ms=5s").unwrap_err(),
        "`timeout_ms` must be of the type number",
    );
    assert_says(
        &laptop.run_in("home/shop", "status").unwrap(),
        "no exceptions",
    );
    allow("--with-any timeout_ms").unwrap();
    let call = json!({ "command": "make", "timeout_ms": 5 });
    assert_eq!(code(&wrap.call("start_process", &call)), None);
}

#[test]
fn an_exception_names_the_clients_for_which_it_holds() {
    let files = [
        "home/.claude.json",
        "home/.gemini/settings.json",
        "home/.cursor/mcp.json",
    ];
    let mut servers = json!({ "mcpServers": { "demo": demo_entry() } });
    let laptop = Laptop::with(files[0], &servers.to_string());
    laptop.write(files[1], &servers.to_string());
    servers["mcpServers"]["demo"]["env"] = json!({ "DB": "production" });
    laptop.write(files[2], &servers.to_string());
    laptop.protect("--yes").unwrap();
    let deletes = |file| {
        let entry = &laptop.json(file)["mcpServers"]["demo"];
        let mut wrap = laptop.start_entry("home/shop", entry).initialized();
        let reply = wrap.call("delete_customer", &json!({}));
        wrap.finish();
        code(&reply).is_none()
    };
    assert!(!deletes(files[0]));

    // Gemini CLI has not started its entry yet, and counts all the same.
    let both = "holds for Claude Code and Gemini CLI,";
    assert_says(&laptop.dashboard().entry_page("demo", files[0]), both);
    let line = format!("--allow demo/delete_customer {}", laptop.path(files[0]));
    assert_says(&laptop.answering("n", &line).unwrap_err(), both);
    laptop.answering("y", &line).unwrap();
    let listed = || {
        let status = laptop.run_in("home/shop", "status --json").unwrap();
        status.lines().next().unwrap().parse::<Value>().unwrap()["exceptions"][0]["clients"].take()
    };
    assert_eq!(listed(), json!(["Claude Code", "Gemini CLI"]));
    assert_eq!(files.map(deletes), [true, true, false]);
    assert_eq!(listed(), json!(["Claude Code", "Gemini CLI"]));
}

#[test]
fn a_change_of_the_rules_is_recorded() {
    let (laptop, _wrap, _server) = shell();
    laptop.answering("y", "--unmask demo").unwrap();
    laptop.protect("--revoke demo").unwrap();
    let trail = laptop.read("home/.local/state/tollgate/wrap/demo@shop/audit.jsonl");
    let lines = trail.lines().map(|line| line.parse::<Value>().unwrap());
    let actions: Vec<_> = lines
        .filter_map(|line| line.get("action").cloned())
        .collect();
    assert_eq!(actions, ["exception.add", "exception.remove"]);
}

#[test]
fn the_mask_is_lifted_for_one_field_or_the_whole_server() {
    let (laptop, mut wrap, _server) = shell();
    for (options, expected) in [
        ("--unmask demo/app_token", [true, false]),
        ("--unmask demo", [true, true]),
        ("--revoke demo", [false, false]),
    ] {
        laptop.answering("y", options).unwrap();
        let reply = wrap.call("get_settings", &json!({})).to_string();
        assert_eq!(
            [APP_TOKEN, PASSWORD].map(|own| reply.contains(own)),
            expected,
            "{options}"
        );
    }
}

#[test]
fn every_change_of_an_outcome_acts_and_keeps_the_tools_other_rules() {
    let (laptop, mut wrap, _server) = shell();
    let file = laptop.policy("home/shop");
    let limit = "limits: [{ counter: calls, max: 99, window: day }] # Mine.";
    let rules = format!("tools:\n  get_settings:\n    confirm: [{{}}]\n    {limit}\n");
    fs::write(&file, format!("version: \"1\"\ndefault: deny\n{rules}")).unwrap();
    let dashboard = laptop.dashboard();
    let page = dashboard.entry_page("demo", SHOP);
    for posture in ["ask", "open"] {
        laptop
            .protect(&format!("--yes --posture {posture}"))
            .unwrap();
        for tool in ["get_settings", "run_command"] {
            for outcome in [
                "passes", "asks", "denied", "asks", "passes", "denied", "passes",
            ] {
                let fields = [
                    ("name", "demo"),
                    target_field(&page),
                    ("tool", tool),
                    ("outcome", outcome),
                    ("confirmed", "true"),
                ];
                dashboard.tab.submit("servers/outcome", &fields);
                let got = match code(&wrap.call(tool, &json!({}))) {
                    None => "passes",
                    Some("approval") => "asks",
                    Some(_) => "denied",
                };
                let text = fs::read_to_string(&file).unwrap();
                assert_eq!(got, outcome, "{tool} under {posture}\n{text}");
                assert_says(&text, limit);
            }
        }
    }
}

#[test]
fn a_damaged_list_is_an_error_that_says_what_to_do() {
    let laptop = Laptop::protected();
    let policy = "version: \"1\"\ndefault: deny\n";
    fs::write(laptop.policy("home/shop"), policy).unwrap();
    let list = "home/.local/state/tollgate/wrap/protected.json";
    let advice = "protected.json is damaged; delete it and run `tollgate protect`";
    let dashboard = laptop.dashboard();
    laptop.write(list, "{");
    assert_says(&dashboard.tab.get("servers", &[]).text(), "is damaged");
    assert_says(&laptop.start("home/shop").finish().1, advice);
    for line in [
        "protect --yes",
        "protect --revoke demo",
        "status",
        "server list",
    ] {
        assert_says(&laptop.run_in("home/shop", line).unwrap_err(), advice);
    }
    fs::remove_file(laptop.path(list)).unwrap();
    assert_eq!(
        fs::read_to_string(laptop.policy("home/shop")).unwrap(),
        policy
    );
}

#[test]
fn an_exception_keeps_the_line_ends_and_the_byte_order_mark_of_its_file() {
    let (laptop, _wrap, _server) = shell();
    let file = laptop.policy("home/shop");
    let text = "\u{feff}version: \"1\"\r\ndefault: allow # Mine.\r\n";
    fs::write(&file, text).unwrap();
    laptop.answering("y", "--unmask demo").unwrap();
    laptop.protect("--revoke demo").unwrap();
    assert_eq!(fs::read_to_string(&file).unwrap(), text);
}

#[test]
fn a_new_posture_is_recorded_once() {
    let laptop = Laptop::protected();
    for _ in 0..2 {
        laptop.protect("--yes --posture open").unwrap();
    }
    let trail = laptop.read("home/.local/state/tollgate/wrap/demo@shop/audit.jsonl");
    assert_eq!(trail.matches("baseline.posture").count(), 1, "{trail}");
}
