use super::{
    reader::{DEPTH_MAX, STEPS_MAX},
    *,
};
use serde_json::{Value as Json, json};

fn is_readable(schema: &Json) -> bool {
    Schema::read(schema.to_string().as_bytes()).is_readable()
}

/// The types of the argument `a`, with a question mark if they are not certain.
fn types_of_a(schema: &Json) -> String {
    let text = schema.to_string();
    let schema = Schema::read(text.as_bytes());
    let shape = &schema[schema[Schema::ROOT].member("a").unwrap()];
    Vec::from_iter(shape.types.names()).join("|") + if shape.is_certain { "" } else { "?" }
}

#[test]
fn a_type_is_certain_only_if_every_call_must_have_it() {
    let model = |kind: &str| json!({ "type": "object", "properties": { "a": { "type": kind } } });
    let open = json!({ "properties": { "a": { "description": "Any" } } });
    for (keyword, other, expected) in [
        ("allOf", model("integer"), "integer"),
        ("allOf", open.clone(), "number"),
        ("allOf", model("string"), "string|number?"),
        ("anyOf", json!({ "type": "null" }), "number"),
        ("anyOf", json!({ "type": "object" }), "number?"),
        ("anyOf", open, "number?"),
        ("oneOf", model("string"), "string|number?"),
    ] {
        let schema = json!({ keyword: [other, model("number")] });
        assert_eq!(types_of_a(&schema), expected, "{schema}");
    }
    assert_eq!(types_of_a(&json!({ "then": model("number") })), "number?");
}

#[test]
fn a_recursive_model_is_a_cycle() {
    let schema = Schema::read(
        br##"{"$ref":"#","properties":{"next":{"anyOf":[{"$ref":"#"},{"$ref":"#"}]}}}"##,
    );
    let next = |id: ShapeId| schema[id].member("next").unwrap();
    let inner = next(next(Schema::ROOT));
    assert_eq!(next(inner), inner);
    assert!(schema.is_readable());
}

#[test]
fn a_schema_beyond_a_bound_is_unreadable() {
    let wrappers: [fn(Json) -> Json; 2] = [
        |inner| json!({ "items": inner }),
        |inner| json!({ "allOf": [inner] }),
    ];
    for wrap in wrappers {
        let deep = |depth| (0..depth).fold(json!({}), |inner, _| wrap(inner));
        assert!(is_readable(&deep(DEPTH_MAX)));
        assert!(!is_readable(&deep(DEPTH_MAX + 1)));
    }
    assert!(!is_readable(&json!({ "anyOf": vec![true; STEPS_MAX] })));
}

#[test]
fn an_unreadable_argument_leaves_the_others_their_types() {
    let doubling =
        |at: usize| json!({ "anyOf": vec![json!({ "$ref": format!("#/$defs/{at}") }); 2] });
    let models = Json::from_iter((1..=13).map(doubling).chain([json!({})]));
    for reference in ["#/$defs/0", "#/absent", "#anchor", "other.json"] {
        let properties = json!({ "0": { "$ref": reference }, "a": { "type": "integer" } });
        let schema = json!({ "properties": properties, "$defs": models });
        assert!(!is_readable(&schema), "{reference}");
        assert_eq!(types_of_a(&schema), "integer", "{reference}");
    }
}
