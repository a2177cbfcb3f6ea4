//! The types that a tool's `inputSchema` declares for its arguments.

use crate::scan::{Value, value::Type};

/// Deeper schemas are left open: each level passes over all that is in it.
const DEPTH_MAX: usize = 8;

/// The types that a schema allows for a value and for what is in it. Where it leaves them open, every type is allowed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ArgumentTypes {
    allowed: Types,
    /// Sorted by name.
    properties: Box<[(Box<str>, ArgumentTypes)]>,
    items: Option<Box<ArgumentTypes>>,
}

/// A set of types: a bit for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Types(u8);

impl Types {
    const ANY: Types = Types(u8::MAX);

    /// Reads the keyword `type`: a name, or a list of names.
    fn read(declared: Value<'_>) -> Self {
        let names: Vec<_> = if declared.kind() == Type::Array {
            declared.elements().map(|name| name.as_str()).collect()
        } else {
            vec![declared.as_str()]
        };
        let bits = names.iter().map(|name| match name.as_deref()? {
            "null" => Some(Self::bit(Type::Null)),
            "boolean" => Some(Self::bit(Type::Bool)),
            "integer" | "number" => Some(Self::bit(Type::Number)),
            "string" => Some(Self::bit(Type::String)),
            "array" => Some(Self::bit(Type::Array)),
            "object" => Some(Self::bit(Type::Object)),
            _ => None,
        });
        let all: Option<Vec<u8>> = bits.collect();
        all.map_or(Self::ANY, |bits| {
            Types(bits.iter().fold(0, |all, bit| all | bit))
        })
    }

    fn bit(kind: Type) -> u8 {
        1 << kind as u8
    }

    pub(super) fn contains(self, kind: Type) -> bool {
        self.0 & Self::bit(kind) != 0
    }

    /// As a sentence has them: `an array or an object`.
    pub(super) fn names(self) -> String {
        let kinds = [
            Type::Bool,
            Type::Number,
            Type::String,
            Type::Array,
            Type::Object,
        ];
        let names = kinds
            .into_iter()
            .filter(|kind| self.contains(*kind))
            .map(kind_name);
        names.collect::<Vec<_>>().join(" or ")
    }
}

impl ArgumentTypes {
    /// Reads a JSON Schema. `parts` is how many schemas within schemas may still be kept; `None` if there are more.
    pub fn read(schema: Value<'_>, parts: &mut usize) -> Option<Self> {
        Self::read_at(schema, 0, parts)
    }

    fn read_at(schema: Value<'_>, depth: usize, parts: &mut usize) -> Option<Self> {
        *parts = parts.checked_sub(1)?;
        let open = Self {
            allowed: Types::ANY,
            properties: Box::default(),
            items: None,
        };
        let mut types = open.clone();
        let mut has_prefix = false;
        for (key, value) in schema.members().take_while(|_| depth < DEPTH_MAX) {
            match &*key {
                // In older drafts it replaces everything beside it.
                "$ref" => return Some(open),
                "type" => types.allowed = Types::read(value),
                "prefixItems" => has_prefix = true,
                "items" => types.items = Some(Self::read_at(value, depth + 1, parts)?.into()),
                "properties" => {
                    let properties = value.members().map(|(name, schema)| {
                        Some(((*name).into(), Self::read_at(schema, depth + 1, parts)?))
                    });
                    types.properties = properties.collect::<Option<_>>()?;
                    types.properties.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
                }
                _ => {}
            }
        }
        // Then `items` describes only the elements after those.
        types.items = types.items.filter(|_| !has_prefix);
        Some(types)
    }

    pub(super) fn allowed(&self) -> Types {
        self.allowed
    }

    pub(super) fn property(&self, name: &str) -> Option<&Self> {
        let found = self
            .properties
            .binary_search_by(|(own, _)| (**own).cmp(name))
            .ok()?;
        self.properties.get(found).map(|(_, types)| types)
    }

    pub(super) fn items(&self) -> Option<&Self> {
        self.items.as_deref()
    }
}

/// As a sentence has it.
pub(super) fn kind_name(kind: Type) -> &'static str {
    match kind {
        Type::Null => "null",
        Type::Bool => "true or false",
        Type::Number => "a number",
        Type::String => "a string",
        Type::Array => "an array",
        Type::Object => "an object",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(schema: &str) -> ArgumentTypes {
        ArgumentTypes::read(Value::new(schema.as_bytes()), &mut 100).unwrap()
    }

    #[test]
    fn types_are_known_only_where_the_schema_is_plain_about_them() {
        let types = read(
            r##"{"type":"object","properties":{
                "opts":{"type":"object","properties":{"force":{"type":["boolean","null"]}}},
                "ids":{"type":"array","items":{"type":"integer"}},
                "pair":{"type":"array","items":{"type":"string"},"prefixItems":[{"type":"integer"}]},
                "any":{"anyOf":[{"type":"integer"},{"type":"null"}]},
                "other":{"$ref":"#/$defs/x","type":"string"},
                "odd":{"type":"file"},
                "true":true}}"##,
        );
        let names = |types: Option<&ArgumentTypes>| types.unwrap().allowed().names();
        let any = Types::ANY.names();
        assert_eq!(names(types.property("opts")), "an object");
        let force = types
            .property("opts")
            .and_then(|opts| opts.property("force"));
        assert_eq!(names(force), "true or false");
        assert_eq!(
            names(types.property("ids").and_then(|ids| ids.items())),
            "a number"
        );
        assert_eq!(types.property("pair").unwrap().items(), None);
        for open in ["any", "other", "odd", "true"] {
            assert_eq!(names(types.property(open)), any, "{open}");
        }
        assert_eq!(types.property("absent"), None);
    }

    #[test]
    fn a_schema_of_any_size_and_depth_costs_little() {
        let wide = |count| {
            let properties: Vec<String> = (0..count).map(|n| format!(r#""p{n}":{{}}"#)).collect();
            format!(r#"{{"properties":{{{}}}}}"#, properties.join(","))
        };
        let mut parts = 100;
        assert!(ArgumentTypes::read(Value::new(wide(99).as_bytes()), &mut parts).is_some());
        assert_eq!(parts, 0);
        let mut parts = 100;
        assert_eq!(
            ArgumentTypes::read(Value::new(wide(100).as_bytes()), &mut parts),
            None
        );
        let deep = r#"{"items":"#.repeat(60) + "{}" + &"}".repeat(60);
        let mut parts = 100;
        assert!(ArgumentTypes::read(Value::new(deep.as_bytes()), &mut parts).is_some());
        assert_eq!(parts, 100 - DEPTH_MAX - 1);
    }
}
