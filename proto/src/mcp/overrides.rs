//! An operator's changes to the definitions of a server's tools. Agents see the changed ones; policies, limits and the audit
//! trail keep each tool's own name.

use crate::scan::{Object, Value, value::Type};
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ToolOverride {
    pub name: Option<String>,
    pub title: Option<String>,
    pub description: Option<String>,
    /// Members of `annotations`, each with its value as JSON text.
    pub annotations: Vec<(String, String)>,
    /// Its schemas keep only what says which values are valid.
    pub hides_schema_descriptions: bool,
}

/// By the tools' own names. No two of them are shown under one name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ToolOverrides(pub BTreeMap<String, ToolOverride>);

impl ToolOverrides {
    /// The own name of the tool that agents call by this name. `Err`: that tool is now called by the other name.
    pub fn own_name<'n>(&'n self, called: &'n str) -> Result<&'n str, &'n str> {
        let renamed = self
            .0
            .iter()
            .find(|(_, tool)| tool.name.as_deref() == Some(called));
        match (
            renamed,
            self.0.get(called).and_then(|tool| tool.name.as_deref()),
        ) {
            (Some((own, _)), _) => Ok(own),
            (None, Some(shown)) => Err(shown),
            (None, None) => Ok(called),
        }
    }

    /// The own name and the shown name of each tool that is renamed.
    pub fn renamed(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .iter()
            .filter_map(|(own, tool)| Some((own.as_str(), tool.name.as_deref()?)))
    }

    /// Whether another tool has taken this tool's name, so that it cannot be called.
    pub fn is_displaced(&self, own: &str) -> bool {
        self.0.get(own).is_none_or(|tool| tool.name.is_none()) && self.own_name(own) != Ok(own)
    }

    /// A tool's definition as agents see it. `None`: it has no override.
    pub fn applied(&self, own: &str, definition: &[u8]) -> Option<Vec<u8>> {
        let tool = self.0.get(own)?;
        Some(Object::edited_valid(definition, |definition| {
            for (key, text) in [
                ("name", &tool.name),
                ("title", &tool.title),
                ("description", &tool.description),
            ] {
                text.iter().for_each(|text| definition.set_text(key, text));
            }
            for key in ["inputSchema", "outputSchema"] {
                if let Some(schema) = definition
                    .get(key)
                    .filter(|_| tool.hides_schema_descriptions)
                {
                    definition.set(key, without_prose(Value::new(schema)));
                }
            }
            definition.edit("annotations", |annotations| {
                // Clients of older versions show this title.
                if let Some(title) = tool
                    .title
                    .as_ref()
                    .filter(|_| annotations.get("title").is_some())
                {
                    annotations.set_text("title", title);
                }
                tool.annotations
                    .iter()
                    .for_each(|(key, json)| annotations.set(key, json.as_bytes()));
            });
        }))
    }
}

/// The keywords that hold schemas by name, those that hold one or a list, and those with values.
const NAMED_SCHEMAS: &str =
    "properties patternProperties dependentSchemas dependencies $defs definitions";
const SCHEMAS: &str = "allOf anyOf oneOf not if then else items prefixItems additionalItems \
    unevaluatedItems contains additionalProperties unevaluatedProperties propertyNames";
const VALUES: &str = "$schema $id $ref $anchor $dynamicRef $dynamicAnchor type nullable enum const \
    required dependentRequired format pattern minLength maxLength minimum maximum exclusiveMinimum \
    exclusiveMaximum multipleOf minItems maxItems uniqueItems minContains maxContains \
    minProperties maxProperties x-mcp-header";

/// Keeps only the keywords above, because a model reads text under any other too. The scanner has
/// bounded the depth.
fn without_prose(schema: Value<'_>) -> Vec<u8> {
    if schema.kind() == Type::Array {
        let all = Vec::from_iter(schema.elements().map(without_prose));
        return [b"[", &all.join(&b',')[..], b"]"].concat();
    }
    with_members(schema, |key, value| {
        let is_among = |keywords: &str| keywords.split(' ').any(|keyword| keyword == key);
        if is_among(NAMED_SCHEMAS) {
            Some(with_members(value, |_, named| Some(without_prose(named))))
        } else if is_among(SCHEMAS) {
            Some(without_prose(value))
        } else {
            is_among(VALUES).then(|| value.raw().to_vec())
        }
    })
}

/// Replaces or removes each member.
fn with_members(object: Value<'_>, change: fn(&str, Value<'_>) -> Option<Vec<u8>>) -> Vec<u8> {
    if object.kind() != Type::Object {
        return object.raw().to_vec();
    }
    let members = object.members().filter_map(|(key, value)| {
        Some([serde_json::to_vec(&key).ok()?, change(&key, value)?].join(&b':'))
    });
    [b"{", &Vec::from_iter(members).join(&b',')[..], b"}"].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_loses_its_prose_but_no_argument_or_value_that_is_named_like_it() {
        let schema = br#"{"title":"x","properties":{"title":{"x-note":"x","const":{"title":1}}},
            "$defs":{"a":{"anyOf":[true,{"items":{"description":"x","default":"x"}}]}}}"#;
        let expected = concat!(
            r#"{"properties":{"title":{"const":{"title":1}}},"#,
            r#""$defs":{"a":{"anyOf":[true,{"items":{}}]}}}"#
        );
        assert_eq!(without_prose(Value::new(schema)), expected.as_bytes());
    }

    #[test]
    fn a_renamed_tool_is_called_only_by_its_new_name() {
        let renamed = ToolOverride {
            name: Some("find".into()),
            description: Some("Finds.".into()),
            ..ToolOverride::default()
        };
        let overrides = ToolOverrides([("query".to_owned(), renamed)].into());
        assert_eq!(
            ["find", "query", "other"].map(|name| overrides.own_name(name)),
            [Ok("query"), Err("find"), Ok("other")]
        );
        assert!(
            overrides.is_displaced("find")
                && !overrides.is_displaced("query")
                && !overrides.is_displaced("other")
        );
        let applied = overrides
            .applied("query", br#"{"name":"query","inputSchema":{}}"#)
            .unwrap();
        assert_eq!(
            applied,
            br#"{"name":"find","inputSchema":{},"description":"Finds."}"#
        );
    }
}
