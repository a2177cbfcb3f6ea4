//! A form for the arguments of a tool, from its JSON Schema.

use crate::ui::field::{Field, Problems};
use maud::{Markup, html};
use proto::schema::Schema;
use serde_json::{Map, Value};
use std::collections::HashMap;

/// Most arguments that get a field, and most values of a choice. [`OTHERS`] takes the rest.
const FIELDS_MAX: usize = 100;
const HINT_CHARS: usize = 200;
/// The field for arguments that have none of their own.
const OTHERS: &str = "others";

/// What a form has sent, by the names of its fields.
pub(super) type Typed = HashMap<String, String>;

struct ArgumentField {
    name: String,
    /// It differs between tools, so that what was typed for one does not reach another.
    id: String,
    is_required: bool,
    /// Its one type besides `null`; empty if it has several, or none.
    kind: &'static str,
    /// The values to choose from, as they would be typed.
    choices: Vec<String>,
    hint: String,
}

fn fields(tool: &str, schema: &Value) -> Vec<ArgumentField> {
    let json = schema.to_string();
    let schema = Schema::read(json.as_bytes());
    let fields = schema.members(Schema::ROOT).map(|(member, shape)| {
        let name = member.name.to_string();
        let kind = shape.types.single().unwrap_or_default();
        let listed = shape.values().take(FIELDS_MAX).map(|value| {
            let text = value.as_str().filter(|_| kind == "string");
            text.unwrap_or_else(|| String::from_utf8_lossy(value.raw()))
        });
        ArgumentField {
            id: format!(
                "a{}",
                daemon_base::hash::fingerprint(&format!("{tool} {name}"))
            ),
            name,
            is_required: member.is_required,
            kind,
            choices: match kind {
                "boolean" => vec!["true".into(), "false".into()],
                // Another alternative may allow values that are not listed.
                _ if kind.is_empty() || shape.takes_any_text => Vec::new(),
                _ => listed.map(String::from).collect(),
            },
            hint: shape.description().chars().take(HINT_CHARS).collect(),
        }
    });
    fields.take(FIELDS_MAX).collect()
}

impl ArgumentField {
    fn read(&self, typed: &str) -> Result<Value, &'static str> {
        let json = serde_json::from_str::<Value>(typed).ok();
        match self.kind {
            "string" => Ok(typed.into()),
            "number" | "integer" => json
                .filter(Value::is_number)
                .ok_or("Enter a number, such as `30`."),
            "array" => json
                .filter(Value::is_array)
                .ok_or(r#"Enter a list in JSON, such as `["a", "b"]`."#),
            "object" => json
                .filter(Value::is_object)
                .ok_or(r#"Enter an object in JSON, such as `{"a": 1}`."#),
            _ => Ok(json.unwrap_or_else(|| typed.into())),
        }
    }

    fn show(&self, typed: &Typed, problems: &Problems) -> Markup {
        let Self { choices, hint, .. } = self;
        let options: Vec<_> = [("", "not given")]
            .into_iter()
            .chain(choices.iter().map(|choice| (&**choice, &**choice)))
            .collect();
        let field = Field::new(
            &self.id,
            &self.name,
            typed.get(&self.id).map_or("", String::as_str),
        )
        .problems(problems);
        let field = match self.kind {
            _ if !choices.is_empty() => field.select(&options),
            "array" | "object" => field.area(3).placeholder("JSON"),
            "number" | "integer" => field.placeholder("a number"),
            _ => field,
        };
        let field = if hint.is_empty() {
            field
        } else {
            field.hint(hint)
        };
        html! { @if self.is_required { (field) } @else { (field.optional()) } }
    }
}

pub(super) fn show(tool: &str, schema: &Value, typed: &Typed, problems: &Problems) -> Markup {
    let others = typed.get(OTHERS).map_or("", String::as_str);
    html! {
        @for field in fields(tool, schema) { (field.show(typed, problems)) }
        (Field::new(OTHERS, "Other arguments, as a JSON object", others).area(2).optional().problems(problems))
    }
}

/// An empty field is left out even if the tool requires it, since what a policy makes of that is worth trying.
pub(super) fn read(tool: &str, schema: &Value, typed: &Typed, problems: &mut Problems) -> Value {
    let given = |id: &str| typed.get(id).filter(|text| !text.trim().is_empty());
    let mut arguments = Map::new();
    for field in fields(tool, schema) {
        let value = given(&field.id).and_then(|text| problems.check(&field.id, field.read(text)));
        arguments.extend(value.map(|value| (field.name, value)));
    }
    if let Some(text) = given(OTHERS) {
        let others = serde_json::from_str::<Map<_, _>>(text)
            .map_err(|error| format!("This is no JSON object: {error}."));
        arguments.extend(problems.check(OTHERS, others).unwrap_or_default());
    }
    arguments.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_field_is_read_as_the_type_that_its_schema_names() {
        let schema = json!({ "properties": {
            "text": { "anyOf": [{ "type": "string" }, { "type": "null" }] },
            "number": { "type": ["integer", "null"] },
            "same": { "$ref": "#/properties/text" },
            "any": {},
            "list": { "type": "array" },
        } });
        let mut typed: Typed = fields("t", &schema)
            .into_iter()
            .map(|field| (field.id, "5".into()))
            .collect();
        typed.insert(OTHERS.into(), r#"{"more": true}"#.into());
        let mut problems = Problems::default();
        assert_eq!(
            read("t", &schema, &typed, &mut problems),
            json!({ "text": "5", "number": 5, "same": "5", "any": 5, "more": true })
        );
        assert!(!problems.is_empty(), "5 is no list");
    }
}
