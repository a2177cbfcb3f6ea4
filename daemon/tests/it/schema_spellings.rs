//! Each way in which SDKs spell a schema means the same to all that read schemas.

use daemon_config::policy_form::{self, Kind};
use daemon_tests_support::{played::played, told, tollgate};
use proto::{
    policy::{
        self, ArgumentTypes, Posture, TargetKind, ToolCall, Usage, Verdict,
        compile::Site,
        report::{self, Declared},
    },
    scan,
    tool_risk::{ToolDefinition, risk_of},
};
use proto_ledger::limit::{CounterKey, HashKey, Limit};
use serde_json::{Value, json};

/// Spells a subschema anew. The schema also has it under `$defs`, by the given name.
type Spelling = fn(Value, &str) -> Value;

const SPELLINGS: [(&str, Spelling); 12] = [
    ("inline", |plain, _| plain),
    ("reference", |_, name| reference(name)),
    (
        "escaped reference",
        |_, name| json!({ "$ref": format!("#/%24defs/{name}") }),
    ),
    (
        "allOf",
        |_, name| json!({ "allOf": [reference(name), { "title": name }] }),
    ),
    (
        "anyOf with null",
        |_, name| json!({ "anyOf": [reference(name), { "type": "null" }] }),
    ),
    (
        "oneOf with null",
        |plain, _| json!({ "oneOf": [{ "type": "null" }, plain] }),
    ),
    ("nested combinations", |plain, _| {
        (0..5).fold(plain, |inner, _| json!({ "anyOf": [inner] }))
    }),
    (
        "type beside a reference",
        |plain, name| json!({ "type": plain["type"], "$ref": reference(name)["$ref"] }),
    ),
    ("list of types", |mut plain, _| {
        plain["type"] = json!([plain["type"], "null"]);
        plain
    }),
    ("enum alone", |plain, _| match plain.get("enum") {
        Some(values) => json!({ "enum": values }),
        None => plain,
    }),
    ("constants", |plain, _| match plain["enum"].as_array() {
        Some(values) => {
            let constants = values.iter().map(|value| json!({ "const": value }));
            json!({ "oneOf": Value::from_iter(constants) })
        }
        None => plain,
    }),
    ("inherited members", |mut plain, _| {
        if let Some(Value::Object(all)) = plain.as_object_mut().unwrap().shift_remove("properties")
        {
            let models = all
                .into_iter()
                .map(|(key, own)| json!({ "properties": { key: own } }));
            plain["allOf"] = models.collect();
        }
        plain
    }),
];

const POLICY: &str = "version: '1'
default: allow
tools:
  list_runs:
    require:
      - conditions:
          - { path: args.action, op: exists, value: true }
          - { path: 'args.filter.ids[*]', op: exists, value: true }
    deny_if:
      - conditions: [{ path: args.filter.idz, op: eq, value: 1 }]
";

fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/$defs/{name}") })
}

/// One schema, with this spelling at every level.
fn spelled(spelling: Spelling) -> Value {
    let mut definitions = json!({});
    let mut spell = |name: &str, plain: Value| {
        definitions[name] = plain.clone();
        spelling(plain, name)
    };
    let action = spell(
        "Action",
        json!({ "type": "string", "enum": ["list", "delete"] }),
    );
    let id = spell("Id", json!({ "type": "integer", "enum": [1, 2] }));
    let ids = spell("Ids", json!({ "type": "array", "items": id }));
    let filter = spell(
        "Filter",
        json!({ "type": "object", "properties": { "ids": ids } }),
    );
    let properties = json!({ "filter": filter, "action": action });
    let mut root = spell(
        "Root",
        json!({ "type": "object", "properties": properties, "required": ["action"] }),
    );
    root["$defs"] = definitions;
    root
}

struct Unused;

impl Usage for Unused {
    fn used(&self, _: &Limit, _: CounterKey, _: u64) -> u64 {
        0
    }

    fn known_refusal(&self, _: &Limit, _: CounterKey, _: u64, _: u64) -> Option<Option<u64>> {
        None
    }
}

#[test]
fn each_spelling_means_the_same_to_every_reader() {
    let loaded = policy::load(POLICY).unwrap();
    let site = Site {
        server: "s",
        policy: "p",
        secret: &HashKey([0; 16]),
        sessions_per_grant: 1,
    };
    let policy = policy::compile(&loaded.policy, site).unwrap();
    for (name, spelling) in SPELLINGS {
        let schema = spelled(spelling);
        let text = schema.to_string();

        let risk = risk_of(&ToolDefinition {
            name: "list_runs".into(),
            description: Some("Lists runs.".into()),
            input_schema: schema.clone(),
            ..ToolDefinition::default()
        });
        let waits = |call: &str| Posture::Ask.restricts(risk.of_call(Some(call.as_bytes())));
        assert!(waits(r#"{"action":"delete"}"#), "the guess: {name}");
        assert!(!waits(r#"{"action":"list"}"#), "the guess: {name}");

        let types = ArgumentTypes::read(scan::Value::new(text.as_bytes()), &mut 100);
        for (arguments, fits) in [
            (r#"{"action":"list","filter":{"ids":[1]}}"#, true),
            (r#"{"action":"list","filter":{"ids":["1"]}}"#, false),
            (r#"{"action":1,"filter":{"ids":[1]}}"#, false),
        ] {
            let call = ToolCall {
                tool: "list_runs",
                arguments: Some(arguments.as_bytes()),
                types: types.as_ref(),
                grant: "g",
                keys: None,
                session: None,
                unix_ms: 0,
            };
            let is_admitted = matches!(policy.evaluate(&call, &Unused), Verdict::Admit { .. });
            assert_eq!(is_admitted, fits, "rules: {name}: {arguments}");
            let found = policy::contradiction(arguments.as_bytes(), Some(text.as_bytes()));
            assert_eq!(found.is_none(), fits, "deciders: {name}: {arguments}");
        }

        let declared = Declared {
            kind: TargetKind::Tool,
            name: "list_runs",
            schema: &schema,
        };
        let warnings = report::unmatched_paths(&loaded, &[declared]);
        assert_eq!(warnings.len(), 1, "check: {name}");
        assert!(
            warnings[0]
                .message
                .ends_with("idz; `list_runs` has filter, action"),
            "check: {name}"
        );

        let offered = policy_form::arguments(&schema);
        let kinds = Vec::from_iter(
            offered
                .iter()
                .map(|own| (&*own.path, own.kind, own.required)),
        );
        let expected = [
            ("args.filter", Kind::Object, false),
            ("args.action", Kind::Text, true),
            ("args.filter.ids", Kind::List, false),
            ("args.filter.ids[*]", Kind::Number, false),
        ];
        assert_eq!(kinds, expected, "the editor: {name}");
        assert_eq!(offered[1].choices, ["list", "delete"], "the editor: {name}");

        let server = played(true, move |asked| {
            asked.result(json!({ "tools": [{ "name": "list_runs", "inputSchema": schema }] }))
        });
        let output = tollgate(&["tools", server.entry()["url"].as_str().unwrap()]);
        let shown = told(&output).replace("|null", "");
        assert!(
            shown.contains("filter: object, action*: string"),
            "tools: {name}: {shown}"
        );
    }
}
