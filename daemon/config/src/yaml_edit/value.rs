//! Values that are put into a document, and how they are written in YAML and JSON.

use proto::{
    doc::{self, Entry, Node, Pos, Value},
    printable,
};

/// Longest value that is read from one field, bytes.
const LINE_BYTES_MAX: usize = 16 << 10;

/// Reads a list or mapping that was typed as one line of YAML.
pub(crate) fn parse_line(line: &str) -> Result<Node, String> {
    if line.len() > LINE_BYTES_MAX || line.contains(['\n', '\r']) {
        return Err("A field has one line of at most 16 KiB: change this in the text.".to_owned());
    }
    let root = doc::parse(&format!("value: {line}")).map_err(|problems| {
        let why = problems.first().map_or("", |problem| &problem.message);
        format!("This cannot be read as YAML: {why}")
    })?;
    root.child("value")
        .cloned()
        .ok_or_else(|| "Enter a value.".to_owned())
}

pub(crate) fn node(value: Value) -> Node {
    Node {
        at: Pos::default(),
        value,
    }
}

pub fn text(text: impl Into<String>) -> Node {
    node(Value::String(text.into()))
}

pub(crate) fn number(digits: impl ToString) -> Node {
    node(Value::Number(digits.to_string()))
}

pub(crate) fn list(items: impl IntoIterator<Item = Node>) -> Node {
    node(Value::List(items.into_iter().collect()))
}

pub fn map<'k>(entries: impl IntoIterator<Item = (&'k str, Node)>) -> Node {
    let entries = entries.into_iter().map(|(key, value)| Entry {
        key: key.to_owned(),
        key_at: Pos::default(),
        value,
    });
    node(Value::Map(entries.collect()))
}

pub fn of_json(json: &serde_json::Value) -> Node {
    use serde_json::Value as Json;
    match json {
        Json::Null => node(Value::Null),
        Json::Bool(is) => node(Value::Bool(*is)),
        Json::Number(digits) => number(digits),
        Json::String(words) => text(words),
        Json::Array(items) => list(items.iter().map(of_json)),
        Json::Object(entries) => map(entries.iter().map(|(key, own)| (&**key, of_json(own)))),
    }
}

/// A mapping with this one member, or without a key a list.
pub fn around(key: Option<&str>, member: Node) -> Node {
    match key {
        Some(key) => map([(key, member)]),
        None => list([member]),
    }
}

/// The items of a list; none for another value or for none.
pub(crate) fn items(node: Option<&Node>) -> &[Node] {
    match node.map(|node| &node.value) {
        Some(Value::List(items)) => items,
        _ => &[],
    }
}

/// The items of a key that takes a list or a single value.
pub(crate) fn one_or_many(node: Option<&Node>) -> &[Node] {
    match node {
        Some(one) if !matches!(one.value, Value::List(_)) => std::slice::from_ref(one),
        list => items(list),
    }
}

/// The members of a list or mapping, each with its key.
pub fn members(node: &Node) -> Vec<(Option<&str>, &Node)> {
    match &node.value {
        Value::List(items) => items.iter().map(|item| (None, item)).collect(),
        Value::Map(entries) => entries.iter().map(|e| (Some(&*e.key), &e.value)).collect(),
        _ => Vec::new(),
    }
}

/// The members of a list or mapping as one text.
pub fn joined(node: &Node, between: &str, each: impl Fn(Option<&str>, &Node) -> String) -> String {
    let texts = members(node)
        .into_iter()
        .map(|(key, value)| each(key, value));
    texts.collect::<Vec<_>>().join(between)
}

/// Whether two values are equal, wherever they are written.
pub(crate) fn same(a: &Node, b: &Node) -> bool {
    match (&a.value, &b.value) {
        (Value::List(a), Value::List(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b))
        }
        (Value::Map(a), Value::Map(b)) => {
            let equal = |(a, b): (&Entry, &Entry)| a.key == b.key && same(&a.value, &b.value);
            a.len() == b.len() && a.iter().zip(b).all(equal)
        }
        (a, b) => a == b,
    }
}

/// A whole document in YAML.
pub fn yaml(root: &Node) -> String {
    joined(root, "\n", |key, value| Style::YAML.block(key, value, "")) + "\n"
}

/// A text in double quotes, which JSON and YAML read alike.
pub fn quoted(text: &str) -> String {
    printable::json(&serde_json::Value::from(text).to_string()).into_owned()
}

/// How a document writes its values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Style<'a> {
    pub json: bool,
    /// One level of indentation.
    pub step: &'a str,
}

impl Style<'_> {
    pub(crate) const YAML: Style<'static> = Style {
        json: false,
        step: "  ",
    };

    /// A member of a block collection, with `indent` before each of its lines.
    pub(crate) fn block(self, key: Option<&str>, value: &Node, indent: &str) -> String {
        let lines = |indent: &str| joined(value, "\n", |key, value| self.block(key, value, indent));
        match key {
            Some(name)
                if name == "value"
                    || is_list_of_words(name, value)
                    || members(value).is_empty() =>
            {
                format!("{indent}{}", self.line(key, value))
            }
            Some(key) => {
                let deeper = format!("{indent}{}", self.step);
                format!("{indent}{}:\n{}", self.word(key), lines(&deeper))
            }
            None if members(value).is_empty() => format!("{indent}- {}", self.line(None, value)),
            None => format!("{indent}- {}", lines(&format!("{indent}  ")).trim_start()),
        }
    }

    /// A member of a flow collection that begins at `indent`, on as many lines as it needs.
    pub(crate) fn flow(self, key: Option<&str>, value: &Node, indent: &str) -> String {
        if is_short(value) {
            return self.line(key, value);
        }
        let deeper = format!("{indent}{}", self.step);
        let lines = joined(value, ",\n", |key, value| {
            format!("{deeper}{}", self.flow(key, value, &deeper))
        });
        match value.value {
            Value::Map(_) => format!("{}{{\n{lines}\n{indent}}}", self.label(key)),
            _ => format!("{}[\n{lines}\n{indent}]", self.label(key)),
        }
    }

    /// A member on one line.
    pub fn line(self, key: Option<&str>, value: &Node) -> String {
        let inner = joined(value, ", ", |key, value| self.line(key, value));
        let value = match &value.value {
            Value::Null => "null".to_owned(),
            Value::Bool(is) => is.to_string(),
            Value::Number(digits) => digits.clone(),
            Value::String(text) => self.word(text),
            Value::List(_) => format!("[{inner}]"),
            Value::Map(_) if inner.is_empty() => "{}".to_owned(),
            Value::Map(_) => format!("{{ {inner} }}"),
        };
        self.label(key) + &value
    }

    fn label(self, key: Option<&str>) -> String {
        key.map_or_else(String::new, |key| self.word(key) + ": ")
    }

    /// A text, without quotes only where no reader of YAML takes it for something else.
    fn word(self, text: &str) -> String {
        const RESERVED: [&str; 9] = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];
        let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic())
            && (text.chars()).all(|c| c.is_ascii_alphanumeric() || "_-./".contains(c))
            && !RESERVED.iter().any(|word| word.eq_ignore_ascii_case(text));
        match is_plain && !self.json {
            true => text.to_owned(),
            false => quoted(text),
        }
    }
}

/// Whether a value reads well on one line: it has no mapping inside.
fn is_short(value: &Node) -> bool {
    let fits = |node: &Node| !matches!(node.value, Value::Map(_)) && is_short(node);
    members(value).into_iter().all(|(_, node)| fits(node))
}

/// Whether a key has a list of a few words. `hide` can be long, and has a line for each tool.
fn is_list_of_words(key: &str, value: &Node) -> bool {
    ["find", "fields", "marks", "after", "authorize"].contains(&key)
        && matches!(value.value, Value::List(_))
}
