//! A tool that calls others is recognised by its shape, and an ordinary tool is left alone.

use daemon_config::policy_form::draft::{Dialect, draft};
use daemon_tests_support::{
    played::played,
    setups::{
        import::Project,
        rules::{code, policy},
    },
    *,
};
use proto::tool_risk::ToolDefinition;
use serde_json::{Value, json};

/// Each is a tool's name, the arguments that its schema declares, and a call of the tool `NAME`. In
/// a schema, `""` stands for any text, `{}` for any object, and a list for its elements.
fn calling() -> Value {
    let amount = json!({ "amount": 900 });
    json!([
        ["invoke", { "tool": "", "data": {} }, { "tool": "NAME", "data": amount }],
        ["invoke_api_endpoint", { "endpoint_name": "", "args": {} }, { "endpoint_name": "NAME", "args": amount }],
        ["storage", { "intent": "", "command": "", "parameters": {} }, { "command": "NAME", "parameters": amount }],
        ["execute_tool", { "tool_path": "", "arguments": {} }, { "tool_path": "NAME", "arguments": amount }],
        ["in_text", { "name": "", "args_json": "" }, { "name": "NAME", "args_json": amount.to_string() }],
        ["call_tool", {}, { "name": "NAME", "arguments": amount }],
        ["run_tool", { "tool": "" }, { "tool": "NAME", "amount": 900 }],
        ["batch_execute", { "commands": [{}] }, { "commands": [{ "tool": "NAME", "params": amount }] }],
        ["steps", { "steps": [{}] }, { "steps": [{ "name": "NAME", "arguments": amount }] }],
        ["several", { "tool_calls": "" }, { "tool_calls": r#"[{"name":"NAME"}]"# }],
        ["execute_operation", { "operation": "", "data": {} }, { "operation": "NAME", "data": amount }],
        ["sequence", { "operations": [{ "op": "", "args": {} }] }, { "operations": [{ "op": "NAME", "args": amount }] }],
        ["perform", { "server_name": "", "action_name": "", "query_params": "" }, { "server_name": "a", "action_name": "NAME" }],
    ])
}

fn ordinary() -> Value {
    json!([
        ["edit_tool", { "tool_id": "", "name": "", "input_schema": {} }, { "tool_id": "t1", "name": "mine", "input_schema": {} }],
        ["create_agent", { "name": "", "tools": [{ "name": "", "input_schema": {} }] }, { "name": "a" }],
        ["enable_tools", { "tools": [""] }, { "tools": ["NAME"] }],
        ["describe_tool", { "tool_name": "" }, { "tool_name": "NAME" }],
        ["create_page", { "name": "", "properties": {} }, { "name": "NAME", "properties": { "name": "NAME" } }],
        ["run_query", { "id": "", "params": {} }, { "id": 7, "params": { "amount": 900 } }],
        ["batch_insert", { "rows": [{}] }, { "rows": [{ "tool": "hammer", "params": {} }] }],
        ["calls_batch_read", { "inputs": [{ "id": "" }] }, { "inputs": [{ "id": "7" }] }],
        ["recall", { "user_id": "", "session_id": "", "filters": {} }, { "user_id": "a", "session_id": "b" }],
        ["create_call", { "agent_id": "", "phone_id": "", "metadata": {} }, { "agent_id": "a", "phone_id": "b" }],
        ["add_nodes", { "nodes": [{}] }, { "nodes": [{ "name": "a", "parameters": { "body": r#"{"t":"caf\u00e9"}"# } }] }],
        ["run_command", { "command": "", "args": [""] }, { "command": "NAME", "args": ["-l"] }],
    ])
}

fn schema(example: &Value) -> Value {
    match example {
        Value::Array(items) => json!({ "type": "array", "items": schema(&items[0]) }),
        Value::Object(members) => {
            let properties: Value = members
                .iter()
                .map(|(key, inner)| (key, schema(inner)))
                .collect();
            json!({ "type": "object", "properties": properties })
        }
        _ => json!({ "type": "string" }),
    }
}

/// The tools whose calls are denied, when those name this tool.
fn denied(tools: &Value, named: &str, rules: Value) -> Vec<String> {
    let tools = tools.as_array().unwrap();
    let listed = tools
        .iter()
        .map(|tool| json!({ "name": tool[0], "inputSchema": schema(&tool[1]) }));
    let list = json!({ "tools": listed.collect::<Value>() });
    let server = played(true, move |asked| match asked.method {
        "tools/list" => asked.result(list.clone()),
        "tools/call" => asked.text("done".to_owned()),
        _ => asked.raw("405 No", ""),
    });
    let token = new_token();
    let gate = Gate::start(&format!(
        "servers: {{ s: {} }}\npolicies: {{ p: {{ inline: {rules} }} }}\ngrants: [{{ id: g, token_sha256: '{}', servers: {{ s: p }} }}]\n",
        server.at("mcp"),
        token.sha256
    ));
    let client = gate.client("s", &token);
    let denial = |tool: &Value| {
        let name = tool[0].as_str().unwrap();
        let arguments = serde_json::from_str(&tool[2].to_string().replace("NAME", named)).unwrap();
        code(&client.call(name, arguments).message()).map(|_| name.to_owned())
    };
    tools.iter().filter_map(denial).collect()
}

fn over_100() -> Value {
    let conditions = json!([{ "path": "args.amount", "op": "gt", "value": 100 }]);
    policy(json!({ "tools": { "refund": { "deny_if": [{ "conditions": conditions }] } } }))
}

#[test]
fn a_rule_holds_through_each_shape() {
    let tools = calling();
    assert_eq!(denied(&tools, "refund", over_100()), names(&tools));
    assert_eq!(denied(&tools, "no_tool", over_100()), [""; 0]);
}

/// A policy with `default: deny` that has this entry for each of the tools.
fn only(tools: &Value, entry: &Value) -> Value {
    let entries: Value = names(tools)
        .into_iter()
        .map(|name| (name, entry.clone()))
        .collect();
    policy(json!({ "default": "deny", "tools": entries }))
}

fn names(tools: &Value) -> Vec<&str> {
    let tools = tools.as_array().unwrap().iter();
    tools.map(|tool| tool[0].as_str().unwrap()).collect()
}

#[test]
fn default_deny_holds_through_each_shape() {
    let tools = calling();
    assert_eq!(
        denied(&tools, "wipe", only(&tools, &json!({}))),
        names(&tools)
    );
    // This one surely calls the tool that it names, so that tool needs an entry in any case.
    let unchecked = only(&tools, &json!({ "unchecked_calls": "allow" }));
    assert_eq!(denied(&tools, "wipe", unchecked), ["call_tool"]);
}

#[test]
fn a_tool_of_doubtful_shape_passes_default_deny_with_the_names_that_it_requires() {
    let tools = json!([calling()[2]]);
    let conditions = json!([{ "path": "args.command", "op": "in", "value": ["list"] }]);
    let rules = only(
        &tools,
        &json!({ "require": [{ "conditions": conditions }] }),
    );
    assert_eq!(denied(&tools, "list", rules.clone()), [""; 0]);
    assert_eq!(denied(&tools, "wipe", rules), ["storage"]);
}

#[test]
fn a_tool_of_doubtful_shape_is_denied_behind_another_too() {
    let outer = json!(["call_tool", { "name": "", "arguments": {} }, { "name": "storage", "arguments": { "command": "NAME" } }]);
    let tools = json!([outer, calling()[2]]);
    assert_eq!(
        denied(&tools, "wipe", only(&tools, &json!({}))),
        names(&tools)
    );
}

#[test]
fn a_draft_denies_each_shape_and_its_comment_allows_one_name() {
    let definitions = |tools: &Value| -> Vec<ToolDefinition> {
        let tools = tools.as_array().unwrap().iter();
        let read = |tool: &Value| ToolDefinition {
            name: tool[0].as_str().unwrap().into(),
            input_schema: schema(&tool[1]),
            ..ToolDefinition::default()
        };
        tools.map(read).collect()
    };
    let as_json = |text: &str| proto::doc::from_node(&proto::doc::parse(text).unwrap()).unwrap();
    for dialect in [Dialect::Native, Dialect::Intercept, Dialect::Catalogue] {
        let drafted = |tools: &Value| draft(&definitions(tools), dialect, |_| String::new());
        let all = calling();
        assert_eq!(denied(&all, "wipe", as_json(&drafted(&all))), names(&all));

        let tools = json!([all[2]]);
        let text = drafted(&tools);
        let (head, _) = text.split_once("  \"storage\": ").unwrap();
        let rules = head.split('`').find(|part| part.contains("NAME")).unwrap();
        let allowing = format!("{head}  storage: {}", rules.replace("NAME", "list"));
        assert_eq!(denied(&tools, "list", as_json(&allowing)), [""; 0]);
        assert_eq!(denied(&tools, "wipe", as_json(&allowing)), ["storage"]);
    }
}

#[test]
fn a_call_without_inner_arguments_is_followed_at_a_node_that_has_not_listed() {
    for tool in [
        json!(["storage", { "command": "", "parameters": {} }, { "command": "NAME" }]),
        json!(["execute", { "tool_path": "", "arguments": {} }, { "tool_path": "NAME" }]),
    ] {
        assert_eq!(
            denied(&json!([tool]), "refund", over_100()).len(),
            1,
            "{tool}"
        );
    }
}

#[test]
fn an_ordinary_tool_passes() {
    assert_eq!(denied(&ordinary(), "refund", over_100()), [""; 0]);
}

#[test]
fn each_format_can_leave_a_batch_unchecked() {
    let tools = json!([calling()[7]]);
    let catalogue = |entry| json!({ "tools": { "refund": { "rules": [{ "action": "deny" }] }, "batch_execute": entry } });
    let intercept =
        |entry| json!({ "version": "1", "hide": ["refund"], "tools": { "batch_execute": entry } });
    for document in [catalogue, intercept] {
        assert_eq!(
            denied(&tools, "refund", document(json!({ "rules": [] }))).len(),
            1
        );
        let unchecked = json!({ "rules": [], "unchecked_calls": "allow" });
        assert_eq!(denied(&tools, "refund", document(unchecked)), [""; 0]);
    }
}

#[test]
fn check_follows_a_call_by_its_shape_without_definitions() {
    let project = Project::with("p.json", &over_100().to_string());
    let file = project.path("p.json");
    let arguments = r#"{"name":"refund","arguments":{"amount":900}}"#;
    let checked = tollgate(&[
        "check",
        &file,
        "--call",
        "call_tool",
        "--args",
        arguments,
        "--expect",
        "deny",
    ]);
    assert!(checked.status.success(), "{}", told(&checked));
}
