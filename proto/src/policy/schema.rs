//! The types that a tool's `inputSchema` declares for its arguments.

use crate::scan::{Value, value::Type};

/// Deeper schemas are left open: each level passes over all that is in it.
const DEPTH_MAX: usize = 8;
/// Most references and combinations that lead to one value. Further ones are left open.
const LINKS_MAX: usize = 4;
/// References may make a schema this many times as long as it is written.
const EXPANSION_MAX: usize = 8;
/// Most bytes that are searched for the targets of one schema's references.
const SEARCHED_MAX: usize = 4 << 20;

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
        let mut reader = Reader {
            root: schema,
            parts,
            expansion_left: schema.raw().len().saturating_mul(EXPANSION_MAX),
            searches_left: SEARCHED_MAX / schema.raw().len().max(1),
            open_references: Vec::new(),
        };
        reader.read(schema, 0, 0)
    }

    fn of(allowed: Types) -> Self {
        Self {
            allowed,
            properties: Box::default(),
            items: None,
        }
    }

    /// What satisfies both. Where both describe the inside of a value, the first one counts.
    fn and(self, other: Self) -> Self {
        let has_properties = !self.properties.is_empty();
        Self {
            allowed: Types(self.allowed.0 & other.allowed.0),
            properties: if has_properties {
                self.properties
            } else {
                other.properties
            },
            items: self.items.or(other.items),
        }
    }

    /// What satisfies either. The inside of a value is left open if both allow its type.
    fn or(self, other: Self) -> Self {
        let allows = |kind| (self.allowed.contains(kind), other.allowed.contains(kind));
        Self {
            allowed: Types(self.allowed.0 | other.allowed.0),
            properties: match allows(Type::Object) {
                (true, false) => self.properties,
                (false, true) => other.properties,
                _ => Box::default(),
            },
            items: match allows(Type::Array) {
                (true, false) => self.items,
                (false, true) => other.items,
                _ => None,
            },
        }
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

struct Reader<'s, 'p> {
    root: Value<'s>,
    parts: &'p mut usize,
    expansion_left: usize,
    searches_left: usize,
    /// The references that lead to the present schema. A recursive model is read once.
    open_references: Vec<&'s [u8]>,
}

impl<'s> Reader<'s, '_> {
    fn read(&mut self, schema: Value<'s>, depth: usize, links: usize) -> Option<ArgumentTypes> {
        *self.parts = self.parts.checked_sub(1)?;
        let mut types = ArgumentTypes::of(Types::ANY);
        let mut combined = types.clone();
        let mut listed = Types::ANY;
        let mut has_prefix = false;
        for (key, value) in schema
            .members()
            .take_while(|_| depth < DEPTH_MAX && links <= LINKS_MAX)
        {
            match &*key {
                // In older drafts it replaces everything beside it.
                "$ref" => return self.referred(value, depth, links + 1),
                "type" => types.allowed = Types::read(value),
                "const" => listed = Types(Types::bit(value.kind())),
                "enum" => {
                    let bits = value.elements().map(|one| Types::bit(one.kind()));
                    listed = bits.reduce(|all, bit| all | bit).map_or(Types::ANY, Types);
                }
                "allOf" | "anyOf" | "oneOf" => {
                    let join = if key == "allOf" {
                        ArgumentTypes::and
                    } else {
                        ArgumentTypes::or
                    };
                    let each = value.elements().map(|one| self.read(one, depth, links + 1));
                    let joined = each.collect::<Option<Vec<_>>>()?.into_iter().reduce(join);
                    combined = joined.into_iter().fold(combined, ArgumentTypes::and);
                }
                "prefixItems" => has_prefix = true,
                "items" => types.items = Some(self.read(value, depth + 1, 0)?.into()),
                "properties" => {
                    let properties = value.members().map(|(name, schema)| {
                        Some(((*name).into(), self.read(schema, depth + 1, 0)?))
                    });
                    types.properties = properties.collect::<Option<_>>()?;
                    types.properties.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
                }
                _ => {}
            }
        }
        // Then `items` describes only the elements after those.
        types.items = types.items.filter(|_| !has_prefix);
        // Some servers list the values of an array's elements beside `type: array`.
        if types.allowed == Types::ANY {
            types.allowed = listed;
        }
        Some(types.and(combined))
    }

    fn referred(
        &mut self,
        reference: Value<'s>,
        depth: usize,
        links: usize,
    ) -> Option<ArgumentTypes> {
        let Some(target) = self.target_of(reference) else {
            return Some(ArgumentTypes::of(Types::ANY));
        };
        self.open_references.push(reference.raw());
        let types = self.read(target, depth, links);
        self.open_references.pop();
        types
    }

    fn target_of(&mut self, reference: Value<'s>) -> Option<Value<'s>> {
        if self.open_references.contains(&reference.raw()) {
            return None;
        }
        self.searches_left = self.searches_left.checked_sub(1)?;
        let pointer = reference.as_str()?;
        let mut steps = pointer.strip_prefix("#/")?.split('/');
        let target = steps.try_fold(self.root, |inside, step| {
            if inside.kind() == Type::Array {
                inside.elements().nth(step.parse().ok()?)
            } else {
                inside.get(&step.replace("~1", "/").replace("~0", "~"))
            }
        })?;
        self.expansion_left = self.expansion_left.checked_sub(target.raw().len())?;
        Some(target)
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
                "any":{"anyOf":[{"type":"integer"},{}]},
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
    fn each_spelling_of_a_model_declares_the_same_types() {
        let model = r##"{"type":"object","properties":{
            "next":{"$ref":"#/$defs/Model"},
            "count":{"anyOf":[{"enum":[1,2]},{"const":3},{"type":"null"}]}}}"##;
        let reference = r##"{"$ref":"#/$defs/Model"}"##;
        for spelling in [
            model.to_owned(),
            reference.to_owned(),
            format!(r#"{{"allOf":[{reference}]}}"#),
            format!(r#"{{"anyOf":[{reference},{{"type":"null"}}]}}"#),
            format!(r#"{{"oneOf":[{{"type":"null"}},{model}]}}"#),
        ] {
            let types = read(&format!(
                r#"{{"$defs":{{"Model":{model}}},"properties":{{"p":{spelling}}}}}"#
            ));
            let outer = types.property("p").unwrap();
            let names = [outer, outer.property("count").unwrap()].map(|one| one.allowed().names());
            assert_eq!(names, ["an object", "a number"], "{spelling}");
        }
    }

    #[test]
    fn references_that_multiply_cost_no_more_than_a_multiple_of_the_text() {
        let model = |at: usize| {
            let next = format!(r##"{{"$ref":"#/$defs/{}"}}"##, at + 1);
            format!(r#""{at}":{{"anyOf":[{}]}}"#, vec![next; 100].join(","))
        };
        let models = Vec::from_iter((0..3).map(model)).join(",");
        let schema = format!(r##"{{"$ref":"#/$defs/0","$defs":{{{models}}}}}"##);
        assert!(ArgumentTypes::read(Value::new(schema.as_bytes()), &mut 3_000).is_some());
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
