//! Prices and budgets in files, in the store and in the dashboard's forms.

use super::{config, draw, operator};
use daemon_tests_support::{dashboard::Tab, setups::stored::assert_has, *};
use serde_json::{Value, json};

fn check(text: &str, more: &[&str]) -> (String, bool) {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("tollgate.yaml");
    std::fs::write(&file, text).unwrap();
    let output = tollgate(&[&["check", file.to_str().unwrap()], more].concat());
    (told(&output), output.status.success())
}

#[test]
fn a_wrong_price_or_budget_gets_its_line_and_a_remedy() {
    let text = config(&upstream(), &new_token(), &json!({}), &json!({ "max": 77 }));
    for (old, new, line, expected) in [
        ("0.25", r#""$0.25""#, 1, "without a currency"),
        ("0.25", "0.0000001", 1, "at most 6 decimals"),
        ("0.25", "-1", 1, "negative"),
        (
            r#""price""#,
            r#""cost""#,
            1,
            "{ price: 0.04, times: args.count }",
        ),
        ("0.04", r#"0.04,"default":1.5"#, 1, "a whole number from 1"),
        (
            "0.25",
            r#"{"price":1,"default":2}"#,
            1,
            "`default` needs `times`",
        ),
        ("args.count", "count", 1, "such as `args.count`"),
        (
            r#"{"max":77}"#,
            "{}",
            3,
            "needs `max`, `per_person` or both",
        ),
        (r#"{"max":77}"#, "null", 3, "expected a mapping"),
        (r#""max":77"#, r#""max":null"#, 3, "`max` has no value"),
        (
            r#""max":77"#,
            r#""max":1,"per_person":null"#,
            3,
            "`per_person` has no value",
        ),
        (r#""max":77"#, r#""per_person":1"#, 3, "write `max`"),
        (r#""max":77"#, r#""max":1,"window":"year""#, 3, "month"),
    ] {
        let (said, is_valid) = check(&text.replace(old, new), &[]);
        assert!(!is_valid, "{new}: {said}");
        assert_has(said, &[&format!("tollgate.yaml:{line}:"), expected]);
    }
}

#[test]
fn check_names_a_budget_that_no_price_reaches_and_the_tools_without_a_price() {
    let server = upstream();
    let text = config(&server, &new_token(), &json!({}), &json!({ "max": 1 }));
    assert_has(
        check(&text, &["--live"]).0,
        &["server t: these tools have no price", "echo"],
    );
    let url = json!({ "url": server.url() });
    let free = format!(
        "servers: {{ s: {url}, t: {url} }}\n{}",
        text.split_once('\n').unwrap().1
    );
    assert_has(check(&free, &[]).0, &["grant g: its budget counts nothing"]);
}

#[test]
fn check_names_a_count_that_no_priced_tool_takes() {
    let server = upstream();
    let text = config(&server, &new_token(), &json!({}), &json!({ "max": 1 }));
    let said = |path| check(&text.replace("args.count", path), &["--live"]).0;
    assert_has(
        said("args.stepps"),
        &["warning: server s: no tool", "args.stepps", "height, steps"],
    );
    assert!(!said("args.steps").contains("args.steps"));

    let price = r#"{"price":1,"times":"args.steps"}"#;
    let equal = format!(r#""echo":{price},"progress":{price}"#);
    let (said, _) = check(&text.replace(r#""ask":1"#, &equal), &["--live"]);
    assert_has(said, &["the price of `echo` has the argument args.steps"]);
}

#[test]
fn a_misspelled_price_of_a_stored_server_is_reported() {
    let server = upstream();
    let gate = Gate::start("policies: { p: { inline: { version: '1', default: allow } } }\n");
    let operator = operator(&gate);
    operator.done(&format!(
        "server put s --url {} --price Echo=1",
        server.url()
    ));
    let socket = gate.path("admin/admin.sock");
    let (said, _) = check("{}", &["--live", "--cluster-of", socket.to_str().unwrap()]);
    assert_has(said, &["server s: these tools have no price", "echo"]);
    let token = operator.token("grant create --id g --server s=p");
    gate.client("s", &token).modern("tools/list", json!({}));
    let (_, out, errors) = operator.run("status");
    assert_has(out + &errors, &["server s has no tool `Echo`"]);
}

#[test]
fn status_names_a_count_that_no_priced_tool_takes_once_a_client_has_listed() {
    let server = upstream();
    let token = new_token();
    let text = config(&server, &token, &json!({}), &json!({ "max": 1 }));
    let gate = Gate::start(&text.replace("args.count", "args.stepps"));
    gate.client("s", &token).modern("tools/list", json!({}));
    let (_, out, errors) = operator(&gate).run("status");
    assert_has(out + &errors, &["has the argument args.stepps"]);
}

#[test]
fn every_command_names_a_stored_servers_count_that_no_priced_tool_takes() {
    let server = upstream();
    let gate = Gate::start("");
    let operator = operator(&gate);
    let socket = gate.path("admin/admin.sock");
    let file = gate.path("server.json");
    for (path, is_wrong) in [("args.stepps", true), ("args.steps", false)] {
        let prices = json!({ "generate_image": { "price": 1, "times": path } });
        std::fs::write(
            &file,
            json!({ "url": server.url(), "prices": prices }).to_string(),
        )
        .unwrap();
        let put = format!("server put s {}", file.display());
        let test = format!("server test s {}", file.display());
        for line in [&*put, "status", "server test s", &*test] {
            let (_, out, errors) = operator.run(line);
            let said = out + &errors;
            let is_named = said.contains(&format!("has the argument {path}"));
            assert_eq!(is_named, is_wrong, "{line}: {said}");
        }
        let options = [
            "--live",
            "--strict",
            "--cluster-of",
            socket.to_str().unwrap(),
        ];
        let (said, passes) = check("{}", &options);
        assert_eq!(
            [said.contains(path), passes],
            [is_wrong, !is_wrong],
            "{said}"
        );
    }
}

#[test]
fn the_comparison_tells_a_higher_budget_and_a_lower_price_from_their_opposites() {
    let server = upstream();
    let token = new_token();
    let text = |budget: Value| config(&server, &token, &json!({}), &budget);
    let present = text(json!({ "max": 5 }));
    let dir = tempfile::tempdir().unwrap();
    let old = dir.path().join("old.yaml");
    std::fs::write(&old, &present).unwrap();
    for (new, allows_more) in [
        (text(json!({ "max": 4.5 })), false),
        (present.replace("0.25", "0.3"), false),
        (text(json!({ "max": 6 })), true),
        (text(json!({ "max": 5, "window": "day" })), true),
        (text(Value::Null), true),
        (present.replace("0.25", "0.2"), true),
        (
            present.replace(r#""ask":1"#, r#""ask":1,"flux_edit_image":0"#),
            true,
        ),
    ] {
        let (said, passes) = check(&new, &["--strict", "--against", old.to_str().unwrap()]);
        assert_eq!(passes, !allows_more, "{said}");
    }
}

#[test]
fn commands_and_forms_store_prices_and_budgets() {
    let server = upstream();
    let gate = Gate::start("policies: { p: { inline: { version: '1', default: allow } } }\n");
    let operator = operator(&gate);
    operator.done(&format!(
        "server put s --url {} --price generate_image=0.5",
        server.url()
    ));
    let token = operator.token("grant create --id g --server s=p --budget 0.5");
    let client = gate.client("s", &token);
    let passes = || draw(&client, json!(1)).denial().is_none();
    assert_eq!([passes(), passes()], [true, false]);
    assert_has(
        operator.run("grant set g --budget lots").2,
        &["write a number"],
    );
    operator.done("grant set g --budget 1");
    eventually("the higher max applies", passes);
    assert!(!passes());

    let tab = Tab::open(&gate);
    assert_has(
        tab.page("servers/show?name=s"),
        &["Price", "0.5", "no price"],
    );
    let opened = json!({ "servers": { "s": "p" }, "budget": ["1", "", ""] }).to_string();
    let usual = [
        ("name", "g"),
        ("origin", "cluster"),
        ("opened", &opened),
        ("server", "s"),
        ("policy", "p"),
    ];
    let wrong = tab.post("grants/save", &[&usual[..], &[("budget", "1,50")]].concat());
    assert_has(wrong.text(), &["write a number"]);
    assert_has(
        tab.submit("grants/save", &[&usual[..], &[("budget", "1.5")]].concat()),
        &["1.5 per month"],
    );
    assert_has(tab.page("grants/change?name=g"), &[r#"value="1.5""#]);
    operator.done("grant set g --budget none");
    assert_eq!([passes(), passes()], [true, true]);
}
