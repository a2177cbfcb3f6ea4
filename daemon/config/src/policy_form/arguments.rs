//! The arguments of a tool that conditions can test, read from its schema.

use super::{row::Effect, value::quoted};
use proto::schema::{Schema, ShapeId, Types};
use serde_json::Value;

/// Most arguments that are offered for one tool. Others can be named in the text.
const ARGUMENTS_MAX: usize = 40;
/// Most levels of objects and lists that are looked into.
const DEPTH_MAX: usize = 3;
const PATH_BYTES_MAX: usize = 80;
/// Most values of an `enum` that are offered, and the longest of them in bytes.
const CHOICES_MAX: usize = 24;
const CHOICE_BYTES_MAX: usize = 48;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Argument {
    /// As a condition writes it.
    pub path: String,
    pub kind: Kind,
    pub required: bool,
    /// The texts that its schema allows, if it lists them.
    pub choices: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Text,
    /// A text whose name says that it is a file or a directory.
    File,
    Number,
    Boolean,
    List,
    Object,
    Unknown,
}

impl Kind {
    /// The operators that fit, the most useful one first.
    pub fn operators(self, effect: Effect) -> &'static [&'static str] {
        match (self, effect) {
            (Self::Text, _) => &[
                "eq", "neq", "in", "not_in", "like", "not_like", "contains", "regex", "within",
                "exists",
            ],
            (Self::File, _) => &[
                "within", "eq", "neq", "in", "not_in", "like", "not_like", "contains", "regex",
                "exists",
            ],
            (Self::Number, Effect::Require) => &[
                "lte", "lt", "gte", "gt", "eq", "neq", "in", "not_in", "exists",
            ],
            (Self::Number, _) => &[
                "gt", "gte", "lt", "lte", "eq", "neq", "in", "not_in", "exists",
            ],
            (Self::Boolean, _) => &["eq", "neq", "exists"],
            (Self::List, _) => &["contains", "exists"],
            (Self::Object, _) => &["exists"],
            (Self::Unknown, _) => &[
                "eq", "neq", "in", "not_in", "gt", "gte", "lt", "lte", "like", "not_like",
                "contains", "regex", "within", "exists",
            ],
        }
    }

    pub fn is_text(self) -> bool {
        matches!(self, Self::Text | Self::File)
    }

    /// The kind of the argument at a path.
    pub fn at(arguments: &[Argument], path: &str) -> Self {
        let found = arguments.iter().find(|argument| argument.path == path);
        found.map_or(Self::Unknown, |argument| argument.kind)
    }

    fn of(types: Types, path: &str) -> Self {
        let name = path.rsplit('.').next().unwrap_or(path).to_lowercase();
        let name = name.trim_end_matches("[*]").trim_end_matches('s');
        let files = ["path", "file", "filename", "dir", "directory", "folder"];
        match types.single() {
            Some("string") if files.iter().any(|word| name.ends_with(word)) => Self::File,
            Some("string") => Self::Text,
            Some("number" | "integer") => Self::Number,
            Some("boolean") => Self::Boolean,
            Some("array") => Self::List,
            Some("object") => Self::Object,
            _ => Self::Unknown,
        }
    }
}

/// The arguments of an `inputSchema`: the outer ones first, so that the bound cuts off only the deepest.
pub fn arguments(schema: &Value) -> Vec<Argument> {
    let json = schema.to_string();
    let schema = Schema::read(json.as_bytes());
    let mut found = Vec::new();
    let mut level = vec![("args".to_owned(), Schema::ROOT)];
    for depth in 0..DEPTH_MAX {
        let inner = level
            .iter()
            .flat_map(|(path, outer)| inside(path, &schema, *outer));
        let inner = inner.filter(|(path, ..)| path.len() <= PATH_BYTES_MAX);
        let mut next = Vec::new();
        for (path, own, required) in inner.take(ARGUMENTS_MAX - found.len()) {
            let choices = schema[own].values().filter_map(|value| value.as_str());
            let choices = choices.filter(|choice| choice.len() <= CHOICE_BYTES_MAX);
            found.push(Argument {
                kind: Kind::of(schema[own].types, &path),
                path: path.clone(),
                required: required && depth == 0,
                choices: choices.take(CHOICES_MAX).map(String::from).collect(),
            });
            next.push((path, own));
        }
        level = next;
    }
    found
}

/// The members or elements of a value, each with its path and whether it is required.
fn inside(path: &str, schema: &Schema<'_>, id: ShapeId) -> Vec<(String, ShapeId, bool)> {
    let members = schema.members(id).take(ARGUMENTS_MAX).map(|(member, _)| {
        let name = &*member.name;
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-$".contains(c);
        let path = match !name.is_empty() && name.chars().all(is_plain) {
            true => format!("{path}.{name}"),
            false => format!("{path}[{}]", quoted(name)),
        };
        (path, member.shape, member.is_required)
    });
    let elements = schema[id].items.filter(|_| path != "args");
    let elements = elements.map(|items| (format!("{path}[*]"), items, false));
    members.chain(elements).collect()
}
