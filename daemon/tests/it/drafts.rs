//! The classes that `tools` and `policy draft` give (docs/src/policies.md). The expected classes are model-labelled.

use daemon_config::policy_form::draft::{Dialect, draft, draft_of_posture};
use daemon_tests_support::{
    program,
    scripted::{Scripted, reply},
    tollgate_binary,
};
use proto::{
    doc::Severity,
    policy::{Posture, Risk},
    tool_risk::{
        Guess,
        ToolClass::{self, *},
        ToolDefinition, risk_of,
    },
    trial::{Circumstances, Trial, trial},
};
use serde_json::{Value, json};

fn class(name: &str, description: &str, arguments: &Value, hints: &Value) -> ToolClass {
    ToolClass::of(&ToolDefinition {
        name: name.into(),
        description: Some(description.into()),
        input_schema: json!({ "properties": arguments }),
        annotations: hints.clone(),
        ..ToolDefinition::default()
    })
}

/// The class, which is the same if the server claims that the tool only reads.
#[track_caller]
fn assert_class(name: &str, description: &str, arguments: &Value, expected: ToolClass) {
    for hints in [
        json!({}),
        json!({ "readOnlyHint": true, "destructiveHint": false }),
    ] {
        let found = class(name, description, arguments, &hints);
        assert_eq!(found, expected, "{name}: {description} {arguments} {hints}");
    }
}

#[test]
fn whole_words_of_a_name_count_in_the_meaning_that_they_have_there() {
    for (name, description, expected) in [
        ("list_payments", "", Read),
        ("shop_list_orders", "", Read),
        ("list_updates", "", Read),
        ("get_pipeline_run", "", Read),
        ("get_dropdown_payload", "", Read),
        ("update_status", "", Write),
        ("status_update", "", Write),
        ("search_and_frobnicate", "", Write),
        ("search_delete_index", "Lists nothing", Destructive),
        ("find_and_delete", "", Destructive),
        ("batchDeleteRows", "", Destructive),
        ("DBDelete", "", Destructive),
        ("empty_trash", "", Destructive),
        ("RUN_JOB", "", Execute),
        ("page_evaluate", "", Execute),
        ("placeOrder", "", Financial),
        ("cancel-invoices", "", Financial),
        ("set_sort_order", "", Write),
        ("git_checkout", "", Write),
        ("checkout", "Goes to another branch", Write),
        ("checkout", "", Financial),
        (
            "checkout",
            "Completes the cart at a branch of the shop",
            Financial,
        ),
        ("page_drop", "Lets go of a file that is dragged", Write),
        ("drop_table", "Also by drag", Destructive),
        ("git_reset", "Unstages what was added", Write),
        (
            "git_reset",
            "Unstages, or with --hard throws changes away",
            Destructive,
        ),
        ("transfer_issue", "", Write),
        ("transfer", "", Financial),
    ] {
        assert_class(name, description, &json!({}), expected);
    }
}

#[test]
fn a_description_settles_a_name_or_raises_its_class_and_never_lowers_it() {
    for (name, description, expected) in [
        (
            "folder_tree",
            "Returns a tree. Call delete_file to delete one",
            Read,
        ),
        ("wiki_page", "Wiki | Retrieve one page", Read),
        ("find_rows", "Runs a search", Read),
        ("get_or_make", "", Write),
        ("get_ticket", "Creates a ticket", Write),
        ("hide_marker", "Removes the marker", Write),
        ("get_answer", "Runs the given Python code", Execute),
        ("tidy", "Removes old files", Destructive),
        ("get_message", "Gets a message and deletes it", Destructive),
        (
            "archive_all",
            "Makes room. It permanently removes the oldest",
            Destructive,
        ),
        ("get_ticket", "Buys a ticket", Financial),
        ("delete_file", "Gets a file", Destructive),
    ] {
        assert_class(name, description, &json!({}), expected);
    }
}

#[test]
fn an_argument_that_takes_a_program_or_deletes_raises_the_class() {
    let text = |about: &str| json!({ "type": "string", "description": about });
    let steps = json!({ "type": "array", "items": { "properties": { "initScript": text("") } } });
    for (name, arguments, expected) in [
        ("get_output", json!({ "command": text("") }), Execute),
        ("get_value", json!({ "code": text("JavaScript") }), Execute),
        (
            "get_city",
            json!({ "postal_code": text(""), "script_id": text("") }),
            Read,
        ),
        (
            "search",
            json!({ "expression": text("A regular one"), "query": text("") }),
            Read,
        ),
        ("set_steps", json!({ "steps": steps }), Execute),
        (
            "set_probes",
            json!({ "probes": text("Each has an expression that is evaluated") }),
            Execute,
        ),
        (
            "write_query",
            json!({ "query": text("SQL that changes rows") }),
            Destructive,
        ),
        ("get_rows", json!({ "sql": text("") }), Destructive),
        (
            "read_query",
            json!({ "query": text("SQL, a SELECT") }),
            Read,
        ),
        ("query", json!({ "sql": text("It is read-only") }), Execute),
        (
            "list_labels",
            json!({ "action": { "enum": ["list", "delete"] } }),
            Destructive,
        ),
        (
            "list_events",
            json!({ "kind": { "enum": ["create", "delete"] } }),
            Read,
        ),
        (
            "copy_folder",
            json!({ "delete_extra": { "type": "boolean" } }),
            Destructive,
        ),
        (
            "list_files",
            json!({ "include_deleted": { "type": "boolean" } }),
            Read,
        ),
        (
            "send",
            json!({ "amount": { "type": "number" }, "currency": text("") }),
            Financial,
        ),
    ] {
        assert_class(name, "", &arguments, expected);
    }
}

#[test]
fn a_hint_settles_an_unclear_tool_and_may_take_one_from_the_reading_ones() {
    for (name, hints, expected) in [
        ("page_snapshot", json!({}), Write),
        ("page_snapshot", json!({ "readOnlyHint": true }), Read),
        ("page_snapshot", json!({ "readOnlyHint": "true" }), Write),
        (
            "page_snapshot",
            json!({ "readOnlyHint": true, "destructiveHint": true }),
            Write,
        ),
        ("shuffle_list", json!({}), Write),
        ("get_page", json!({ "readOnlyHint": false }), Write),
        ("write_file", json!({ "destructiveHint": true }), Write),
        ("", json!(5), Write),
    ] {
        assert_eq!(
            class(name, "", &json!({}), &hints),
            expected,
            "{name} {hints}"
        );
    }
}

fn definition(name: &str, description: &str, arguments: &Value) -> ToolDefinition {
    ToolDefinition {
        name: name.into(),
        description: Some(description.into()),
        input_schema: json!({ "properties": arguments }),
        ..ToolDefinition::default()
    }
}

#[test]
fn a_risk_is_high_for_what_sends_changes_production_or_access_or_returns_credentials() {
    let risk = |name: &str| risk_of(&definition(name, "", &json!({}))).worst().risk;
    for name in "send_email post_message merge_pull_request scale_deployment create_cluster update_webhook \
                 set_config_value create_api_key add_user get_secret get_connection_string git_push remove_tag"
        .split(' ')
    {
        assert!(risk(name) >= Risk::High, "{name}");
    }
    for name in "create_merge_request reply_to_comment push_files update_page remove_reaction list_clusters \
                 start_search remove_label_from_issue manage_notification_subscription"
        .split(' ')
    {
        let guess = Guess::of(&definition(name, "", &json!({})));
assert!(guess.settled.worst().risk < Risk::High, "{name}");
let is_doubted = ["reply_to_comment", "push_files"].contains(&name);
assert_eq!(guess.doubt.is_some(), is_doubted, "{name}");
    }
}

#[test]
fn a_draft_asks_about_a_critical_tool_and_about_the_harmful_value_of_an_everyday_one() {
    let choice = |values: &[&str]| json!({ "type": "string", "enum": values });
    let fields =
        json!({ "type": "array", "items": { "properties": { "delete": { "type": "boolean" } } } });
    let tools = [
        definition(
            "start_process",
            "",
            &json!({ "command": { "type": "string" } }),
        ),
        definition(
            "edit_issue",
            "",
            &json!({ "method": choice(&["create", "update"]), "fields": fields }),
        ),
        definition(
            "label_write",
            "Create or delete a label",
            &json!({ "sub-action": choice(&["create", "delete"]) }),
        ),
        definition(
            "get_rows",
            "",
            &json!({ "op": choice(&["list", "add"]), "purge": { "type": "boolean" } }),
        ),
    ];
    let calls = [
        (0, json!({ "command": "rm" })),
        (1, json!({ "method": "update" })),
        (2, json!({ "sub-action": "create" })),
        (2, json!({ "sub-action": "delete" })),
        (2, json!({})),
        (3, json!({ "op": "list", "purge": false })),
        (3, json!({ "op": "add", "purge": false })),
        (3, json!({ "op": "list", "purge": true })),
    ];
    let decisions = |document: &str| {
        let loaded = proto::policy::load(document).unwrap();
        assert_eq!(
            loaded
                .remarks
                .iter()
                .find(|remark| remark.severity != Severity::Note),
            None
        );
        let decision = |(tool, arguments): &(usize, Value)| {
            let around = Circumstances {
                tools: Some(&risk_of(&tools[*tool])),
                ..Circumstances::default()
            };
            let arguments = arguments.to_string();
            let call = Trial::of_tool(&tools[*tool].name, &arguments, 0);
            trial(around, &loaded, &call).unwrap().code
        };
        calls.iter().map(decision).collect::<Vec<_>>().join(" ")
    };
    let asked = "approval admit admit approval approval admit admit approval";
    assert_eq!(
        decisions(&draft(&tools, Dialect::Native, |_| String::new())),
        asked
    );
    for (posture, expected) in [
        (Posture::Ask, asked),
        (
            Posture::ReadOnly,
            "rule rule rule rule rule admit rule rule",
        ),
    ] {
        assert_eq!(
            decisions(&draft_of_posture(&tools, posture, |_| String::new())),
            expected
        );
        let written = json!({ "version": "1", "default": "allow", "posture": posture });
        assert_eq!(decisions(&written.to_string()), expected);
    }
    for dialect in [Dialect::Intercept, Dialect::Catalogue] {
        let found = decisions(&draft(&tools, dialect, |_| String::new()));
        assert!(found.starts_with("approval admit approval"), "{found}");
    }
}

#[test]
fn an_odd_tool_is_named_and_denied_and_costs_no_other() {
    let server = Scripted::start(|_, message, stream| {
        let deep = "[".repeat(300) + &"]".repeat(300);
        let tools = [
            r#"{"name":"get_sound"}"#,
            r#"{"name":"get_half","description":"\ud83d"}"#,
            r#"{"name":"get_number","description":5}"#,
            &format!(r#"{{"name":"get_deep","inputSchema":{deep}}}"#),
            r#"{"name":"get_twice"},{"name":"get_twice","description":"Deletes"}"#,
            r#"{"description":"no name"},null"#,
        ];
        let result = match message["method"].as_str() {
            Some("tools/list") => format!(r#"{{"tools":[{}]}}"#, tools.join(",")),
            _ => json!({ "supportedVersions": ["2026-07-28"] }).to_string(),
        };
        let id = &message["id"];
        let response = format!(r#"{{"jsonrpc":"2.0","id":{id},"result":{result}}}"#);
        reply(stream, "200 OK", "application/json", response);
    });
    let printed = |command: &[&str]| {
        let mut tollgate = program(tollgate_binary());
        let url = format!("http://{}/mcp", server.address);
        let output = tollgate.args(command).arg(url).output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{said}");
        // The one that is too deep does not come as far as its name.
        assert!(
            said.contains("cannot be read strictly (tools: 1)"),
            "{said}"
        );
        for name in ["get_number", "get_twice", "(entry 6)", "(entry 7)"] {
            assert!(said.contains(&format!("warning: tool {name}: ")), "{said}");
        }
        String::from_utf8(output.stdout).unwrap()
    };
    let table = printed(&["tools"]);
    let table = table.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        table.contains("get_number unknown high its definition cannot be read get_sound read low"),
        "{table}"
    );
    let policy = proto::policy::load(&printed(&["policy", "draft"]))
        .unwrap()
        .policy;
    let names: Vec<_> = policy
        .tools
        .iter()
        .map(|tool| tool.name.to_string())
        .collect();
    assert_eq!(names, ["get_half", "get_sound"]);
    assert_eq!(
        policy.guards.masks[0].find,
        [proto::mask::DataKind::Secrets]
    );
    for section in [policy.resources, policy.prompts] {
        assert_eq!(section.unwrap().unlisted, proto::policy::ir::Unlisted::Deny);
    }
}
