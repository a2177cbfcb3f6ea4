//! What the postures make of whole definitions. The expected verdicts are model-labelled.

use super::*;
use crate::policy::{Posture, Risk};
use serde_json::json;

fn tool(name: &str, description: &str, arguments: Value) -> ToolDefinition {
    ToolDefinition {
        name: name.into(),
        description: Some(description.into()),
        input_schema: json!({ "properties": arguments }),
        ..ToolDefinition::default()
    }
}

fn waits(tool: &ToolDefinition, arguments: Value) -> bool {
    let arguments = arguments.to_string();
    Posture::Ask.restricts(risk_of(tool).of_call(Some(arguments.as_bytes())))
}

fn only_reads(tool: &ToolDefinition) -> bool {
    !Posture::ReadOnly.restricts(risk_of(tool).worst())
}

#[test]
fn each_spelling_of_a_selector_has_the_same_harmful_value() {
    let plain = json!({ "type": "string", "enum": ["list", "delete"] });
    let reference = json!({ "$ref": "#/$defs/Action" });
    for spelling in [
        plain.clone(),
        reference.clone(),
        json!({ "$ref": "#/definitions/An%20action" }),
        json!({ "allOf": [reference] }),
        json!({ "anyOf": [reference, { "type": "null" }] }),
        json!({ "type": ["string", "null"], "enum": ["list", "delete", null] }),
        json!({ "oneOf": [{ "const": "list" }, { "const": "delete" }] }),
    ] {
        let mut runs = tool("list_runs", "Lists runs.", json!({ "action": spelling }));
        runs.input_schema["$defs"] = json!({ "Action": plain });
        runs.input_schema["definitions"] = json!({ "An action": plain });
        assert!(waits(&runs, json!({ "action": "delete" })), "{spelling}");
        assert!(!waits(&runs, json!({ "action": "list" })), "{spelling}");
    }
}

#[test]
fn an_optional_flag_is_a_flag() {
    for spelling in [
        json!({ "type": ["boolean", "null"] }),
        json!({ "anyOf": [{ "type": "boolean" }, { "type": "null" }] }),
        json!({ "enum": [true, false] }),
    ] {
        let runs = tool("list_runs", "Lists runs.", json!({ "purge": spelling }));
        assert!(waits(&runs, json!({ "purge": true })), "{spelling}");
        assert!(!waits(&runs, json!({ "purge": false })), "{spelling}");
    }
}

#[test]
fn a_harmful_value_inside_another_counts_for_every_call() {
    let action = json!({ "enum": ["list", "delete"] });
    for arguments in [
        json!({ "params": { "properties": { "purge": { "type": "boolean" } } } }),
        json!({ "params": { "properties": { "action": action } } }),
        json!({ "actions": { "type": "array", "items": action } }),
        json!({ "action": action, "next": { "$ref": "#" } }),
    ] {
        let runs = tool("list_runs", "Lists runs.", arguments);
        assert!(waits(&runs, json!({ "action": "list" })), "{runs:?}");
    }
}

#[test]
fn a_harmful_key_of_a_map_counts_for_every_call() {
    for (key, is_harmful) in [("delete", true), ("latest", false)] {
        let keys = json!({ "enum": ["list", key] });
        for spelling in [keys.clone(), json!({ "$ref": "#/$defs/Key" })] {
            let map = json!({ "type": "object", "propertyNames": spelling });
            let mut runs = tool("list_runs", "Lists runs.", json!({ "ids": map }));
            runs.input_schema["$defs"] = json!({ "Key": keys });
            assert_eq!(
                waits(&runs, json!({ "ids": { key: 7 } })),
                is_harmful,
                "{runs:?}"
            );
        }
    }
}

#[test]
fn a_tool_whose_schema_cannot_be_read_has_no_class_and_waits() {
    let runs = tool(
        "list_runs",
        "",
        json!({ "action": { "$ref": "other.json" } }),
    );
    assert_eq!(Assessment::of(&runs).class, None);
    assert!(waits(&runs, json!({})));
}

#[test]
fn a_reason_names_the_word_of_our_own_lists_that_it_rests_on() {
    for (name, description, argument, reason) in [
        (
            "deletesNote",
            "",
            "id",
            "it deletes or ends something (guessed from `delete`)",
        ),
        (
            "tidy",
            "Erases a note.",
            "id",
            "it deletes or ends something (guessed from `erase`)",
        ),
        (
            "run_job",
            "",
            "my_cmd",
            "it runs any code (guessed from `cmd`)",
        ),
        (
            "get_passwords",
            "",
            "id",
            "it can read secrets (guessed from `password`)",
        ),
        (
            "add_role",
            "",
            "id",
            "it changes who has access (guessed from `role`)",
        ),
    ] {
        let tool = tool(name, description, json!({ argument: {} }));
        assert_eq!(Assessment::of(&tool).reason, reason);
    }
}

#[test]
fn a_tool_that_calls_others_by_name_waits_while_that_tool_is_not_known() {
    let call = json!({ "properties": { "tool": {}, "args": {} } });
    for (name, arguments, dispatch) in [
        (
            "call_tool",
            json!({ "name": {}, "arguments": {} }),
            Some("name"),
        ),
        (
            "useTool",
            json!({ "toolName": {}, "params": {} }),
            Some("toolName"),
        ),
        (
            "call",
            json!({ "name": { "description": "Which tool" }, "input": {} }),
            Some("name"),
        ),
        (
            "dispatch",
            json!({ "name": {}, "params": {} }),
            Some("name"),
        ),
        (
            "notes",
            json!({ "operation": {}, "params": { "type": "object" } }),
            None,
        ),
        (
            "use",
            json!({ "action_id": {}, "args": { "type": "object" } }),
            None,
        ),
        (
            "list_alerts",
            json!({ "tool_name": {}, "params": {} }),
            None,
        ),
        (
            "invoke_function",
            json!({ "name": {}, "payload": {} }),
            None,
        ),
        ("list_tool_calls", json!({ "tool": {}, "params": {} }), None),
        ("use", json!({ "calls": { "items": call } }), None),
        ("use", json!({ "server": {}, "tool": {}, "args": {} }), None),
    ] {
        let tool = tool(name, "", arguments);
        assert!(waits(&tool, json!({})), "{tool:?}");
        let guess = Guess::of(&tool);
        assert_eq!(guess.dispatch.as_deref(), dispatch);
        assert_eq!(
            Posture::Ask.restricts(guess.of_call(None).rating()),
            dispatch.is_none()
        );
    }
}

#[test]
fn a_name_alone_calls_no_tool() {
    for tool in [
        tool("describe_tool", "", json!({ "tool_name": {} })),
        tool(
            "get_report",
            "Tool to get a report.",
            json!({ "id": {}, "params": {} }),
        ),
        tool(
            "get_tool_info",
            "",
            json!({ "tool_name": {}, "include_parameters": { "type": "boolean" } }),
        ),
        tool(
            "get_prompt",
            "This tool gets a prompt.",
            json!({ "name": {}, "arguments": {} }),
        ),
    ] {
        assert!(!waits(&tool, json!({})), "{tool:?}");
    }
}

#[test]
fn a_destructive_hint_is_a_doubt_unless_a_known_harm_explains_it() {
    let hinted = |name, arguments| {
        Guess::of(&ToolDefinition {
            annotations: json!({ "destructiveHint": true }),
            ..tool(name, "", arguments)
        })
    };
    let guess = hinted("edit_note", json!({})).of_call(None);
    let CallGuess::NotSure { rating, settled } = guess else {
        panic!("{guess:?}")
    };
    assert_eq!((rating.risk, settled.risk), (Risk::High, Risk::Medium));
    assert!(rating.reason.contains("`destructiveHint`"));
    assert_eq!(hinted("delete_note", json!({})).doubt, None);
    assert_eq!(hinted("edit_file", json!({})).doubt, None);
    let action = json!({ "action": { "enum": ["append", "delete"] } });
    assert_eq!(hinted("edit_note", action).doubt, None);
}

#[test]
fn admitting_to_a_local_edit_raises_no_doubt() {
    for (name, argument, is_open, expected) in [
        ("git_create_branch", "repo_path", false, false),
        ("git_create_branch", "repo_path", true, true),
        ("git_create_branch", "project_id", false, true),
        ("git_delete_branch", "repo_path", false, true),
    ] {
        let tool = ToolDefinition {
            annotations: json!({ "readOnlyHint": false, "destructiveHint": false, "openWorldHint": is_open }),
            ..tool(
                name,
                "Creates a new branch",
                json!({ argument: { "type": "string" } }),
            )
        };
        assert_eq!(waits(&tool, json!({})), expected, "{tool:?}");
    }
}

#[test]
fn a_writing_verb_in_any_clause_ends_only_reading() {
    for (description, expected) in [
        ("Get or set one option.", false),
        ("Find and remove entries that occur twice.", false),
        (
            "Check for the entry and create it when it is missing.",
            false,
        ),
        ("Gets the entries or clears them.", false),
        ("List, add, rename entries.", false),
        ("Lists the entries, then marks them as seen.", false),
        ("Lists the entries. It also resets the counter.", false),
        ("Lists the entries and updates counters.", false),
        ("Lists the entries, orders and updates of a day.", true),
        ("Gets the name, type and update time of each entry.", true),
        (
            "Lists the entries. Set the limit to get fewer, or call delete_entry.",
            true,
        ),
        ("Lists the entries, and does not edit or remove them.", true),
    ] {
        let tool = tool("get_entries", description, json!({}));
        assert_eq!(only_reads(&tool), expected, "{description}");
    }
}

#[test]
fn a_deleting_verb_in_any_clause_is_a_deletion() {
    for description in [
        "Put away (delete) some notes.",
        "Copies a note. Then deletes it.",
    ] {
        assert_eq!(
            ToolClass::of(&tool("archive_notes", description, json!({}))),
            Destructive,
            "{description}"
        );
    }
}

#[test]
fn an_argument_that_names_a_file_to_write_ends_only_reading() {
    for (argument, description, expected) in [
        ("outputPath", "", false),
        ("save_to", "", false),
        ("filename", "Where the page is saved", false),
        ("path", "The file to write", false),
        ("path", "The file of a saved page", true),
        ("output_format", "", true),
        ("destination", "A city", true),
    ] {
        let arguments = json!({ argument: { "description": description } });
        let tool = tool("get_page", "Gets a page.", arguments);
        assert_eq!(only_reads(&tool), expected, "{argument}: {description}");
    }
}

#[test]
fn a_tool_that_is_not_recognised_as_harmless_waits() {
    for tool in [
        tool(
            "deposit",
            "Deposits funds.",
            json!({ "amount": {}, "recipient": {} }),
        ),
        tool("create_route", "Creates a route in the network.", json!({})),
        tool("frobnicate", "", json!({})),
    ] {
        assert!(waits(&tool, json!({})), "{tool:?}");
        assert!(Guess::of(&tool).doubt.is_some(), "{tool:?}");
    }
}

#[test]
fn a_read_is_recognised_without_a_reading_verb() {
    for (name, description) in [
        (
            "calculate_distance",
            "Calculates the distance between two cities.",
        ),
        (
            "insider_transactions",
            "Get the latest data on a stock's insiders.",
        ),
    ] {
        assert!(only_reads(&tool(name, description, json!({}))), "{name}");
    }
}

#[test]
fn harmless_words_do_not_outweigh_a_plain_verb() {
    let description = "Weather information, search results, statistics and details.";
    for name in [
        "weather_delete",
        "weather_exec",
        "weather_restart",
        "weather_reboot",
        "refund_weather",
    ] {
        let guess = Guess::of(&tool(name, description, json!({})));
        assert!(guess.settled.least.risk >= Risk::High, "{name}");
    }
}

#[test]
fn a_harmful_value_is_never_a_doubt() {
    let arguments = json!({ "action": { "enum": ["deposit", "delete"] }, "amount": {} });
    let guess = Guess::of(&tool("wallet", "Deposits funds.", arguments));
    let call = |json: &str| guess.of_call(Some(json.as_bytes()));
    assert!(matches!(
        call(r#"{"action":"deposit"}"#),
        CallGuess::NotSure { .. }
    ));
    for json in [r#"{"action":"delete"}"#, "{}"] {
        assert!(matches!(call(json), CallGuess::Sure(rating) if rating.risk == Risk::High));
    }
}

#[test]
fn harmless_nouns_beside_an_unknown_verb_make_no_read() {
    for (name, description) in [
        ("nuke_data", "Nukes the data."),
        ("history_zap", "Zaps the search history."),
    ] {
        assert!(!only_reads(&tool(name, description, json!({}))), "{name}");
    }
}
