//! Reads documents that people write (configuration, policies): YAML or JSON. Every value has its position, and all
//! problems are reported at once.
//!
//! ```text
//! bytes ──decode──► text (UTF-8 or UTF-16) ──paste──► text without what copying added
//! text ──yaml | json──► Node (every value knows its line and column; duplicate keys are problems)
//! Node ──de::from_node──► T: any serde type, with *every* unknown key and misfit reported, not only the first
//! ```

mod any;
mod de;
mod doubt;
mod encoding;
mod json;
mod paste;
mod scalar;
mod spanned;
mod suggest;
#[cfg(test)]
mod tests;
mod tree;
mod yaml;

pub use any::Any;
pub use doubt::{Cause, Doubt, Doubts, character_name, is_grouped, is_invisible, is_quote};
pub use encoding::{decode, decode_stored};
pub use paste::{shortened, with_plain_spaces, without_fence};
pub use scalar::number_in;
pub use spanned::{Entries, OneOrMany, Spanned};
pub use suggest::suggest;

use std::{borrow::Cow, fmt};

/// Longest document, bytes.
pub const BYTES_MAX: usize = 4 << 20;
pub const DEPTH_MAX: usize = 64;
/// Most values in a document, anchors and aliases expanded.
pub const NODES_MAX: usize = 200_000;
/// Most problems that are reported for one document.
pub const PROBLEMS_MAX: usize = 100;

/// A position in a document.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Pos {
    /// Line, from 1.
    pub line: u32,
    /// Column in characters, from 1.
    pub column: u32,
}

impl Pos {
    /// The position of what follows this text.
    fn after(text: &str) -> Self {
        let count = |n: usize| u32::try_from(n + 1).unwrap_or(u32::MAX);
        let line = text.rsplit('\n').next().unwrap_or_default();
        Self {
            line: count(text.matches('\n').count()),
            column: count(line.chars().count()),
        }
    }
}

impl fmt::Display for Pos {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.line, self.column)
    }
}

/// How bad a problem is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Error,
    /// The document can be used, but the author probably meant something else.
    Warning,
    /// The document can be used; the author may want to know this.
    Note,
}

/// The kinds of problem that the program treats differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProblemKind {
    InvalidJson,
    InvalidYaml,
    /// A key that resembles none of the missing ones, so its mapping makes sense without it.
    UnknownKey,
    /// The problem reports a [`Doubt`].
    Doubt,
    /// A mask has nothing to search for.
    EmptyMask,
    /// Something is wrong with the file or the variable that has a secret.
    SecretSource,
    /// This process may not give a command a user of its own.
    NeedsSameUser,
    /// The rules of a pattern make an entry of a policy ineffective.
    OverruledEntry,
    /// A rule or a bound can never apply. The document still has one meaning, so a stored one keeps
    /// it.
    VoidRule,
    /// A rule guards less than it says. In a stored policy it denies what it may cover.
    Slip,
    /// The rules of an entry for every tool would lift `default: deny`. In a stored policy they
    /// apply to all tools and allow none.
    LiftedDefault,
    Other,
}

/// A problem with a part of a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: ProblemKind,
    pub severity: Severity,
    pub at: Pos,
    /// JSON Pointer (RFC 6901) of the value, `""` for the document.
    pub pointer: String,
    /// What is wrong, and how to correct it.
    pub message: String,
}

impl Problem {
    /// An error at a place.
    pub fn error(at: Pos, pointer: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            kind: ProblemKind::Other,
            severity: Severity::Error,
            at,
            pointer: pointer.into(),
            message: message.into(),
        }
    }
    /// A warning at a place.
    pub fn warning(at: Pos, pointer: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            kind: ProblemKind::Other,
            severity: Severity::Warning,
            at,
            pointer: pointer.into(),
            message: message.into(),
        }
    }
    /// A note at a place.
    pub fn note(at: Pos, pointer: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            kind: ProblemKind::Other,
            severity: Severity::Note,
            at,
            pointer: pointer.into(),
            message: message.into(),
        }
    }

    pub fn with_kind(self, kind: ProblemKind) -> Self {
        Self { kind, ..self }
    }
}

/// One value of a document with its position.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// Where the value starts.
    pub at: Pos,
    pub value: Value,
}

/// A document's value. Numbers keep their digits: nothing is rounded before the type is known.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// `null`, `~` or nothing
    Null,
    /// `true` or `false`
    Bool(bool),
    /// A number in JSON's grammar: from JSON as written; from YAML without `+`, a bare `.` filled with `0`, hexadecimal
    /// and octal turned into decimal
    Number(String),
    String(String),
    List(Vec<Node>),
    /// A mapping in document order. Keys are text, and all of them differ.
    Map(Vec<Entry>),
}

/// One entry of a mapping.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    pub key: String,
    /// Where the key starts.
    pub key_at: Pos,
    pub value: Node,
}

impl Node {
    pub fn entry(&self, key: &str) -> Option<&Entry> {
        self.entries().iter().find(|entry| entry.key == key)
    }
    pub fn child(&self, key: &str) -> Option<&Node> {
        self.entry(key).map(|entry| &entry.value)
    }
    /// The value of a key of the format, which [`from_node`] reads in any case.
    pub fn field(&self, key: &str) -> Option<&Node> {
        let mut entries = self.entries().iter();
        let entry = entries.find(|entry| entry.key.eq_ignore_ascii_case(key))?;
        Some(&entry.value)
    }
    /// The entries of a mapping; empty for other values.
    pub fn entries(&self) -> &[Entry] {
        match &self.value {
            Value::Map(entries) => entries,
            _ => &[],
        }
    }
    pub fn as_str(&self) -> Option<&str> {
        match &self.value {
            Value::String(text) => Some(text),
            _ => None,
        }
    }
    /// The type's name in messages: `a list`, `text` …
    pub fn kind(&self) -> &'static str {
        match &self.value {
            Value::Null => "nothing",
            Value::Bool(_) => "true or false",
            Value::Number(_) => "a number",
            Value::String(_) => "text",
            Value::List(_) => "a list",
            Value::Map(_) => "a mapping",
        }
    }
}

/// Appends one reference token to a JSON Pointer, escaped.
pub fn pointer_token(pointer: &mut String, token: &str) {
    pointer.push('/');
    for c in token.chars() {
        match c {
            '~' => pointer.push_str("~0"),
            '/' => pointer.push_str("~1"),
            c => pointer.push(c),
        }
    }
}

/// A document that was parsed.
#[derive(Clone, Debug)]
pub struct Document {
    pub root: Node,
    pub doubts: Doubts,
}

impl Document {
    /// Moves the positions in each line to the left by so many columns.
    pub fn outdent(&mut self, columns: impl Fn(u32) -> u32) {
        fn each(node: &mut Node, moved: &impl Fn(Pos) -> Pos) {
            node.at = moved(node.at);
            match &mut node.value {
                Value::List(items) => items.iter_mut().for_each(|item| each(item, moved)),
                Value::Map(entries) => entries.iter_mut().for_each(|entry| {
                    entry.key_at = moved(entry.key_at);
                    each(&mut entry.value, moved);
                }),
                _ => {}
            }
        }
        let moved = |at: Pos| Pos {
            column: at.column.saturating_sub(columns(at.line)).max(1),
            ..at
        };
        each(&mut self.root, &moved);
        let found = std::mem::take(&mut self.doubts.found).into_iter();
        self.doubts.found = found.map(|(at, doubt)| (moved(at), doubt)).collect();
    }
}

/// Parses a document, which may be inside a Markdown fence. It is JSON if it begins with `{` or `[` and parses as JSON
/// with comments and trailing commas; everything else is YAML.
///
/// An error result contains at least one problem that is an error. Bounds: [`BYTES_MAX`], [`DEPTH_MAX`], [`NODES_MAX`].
pub fn read(text: &str) -> Result<Document, Vec<Problem>> {
    let start = Pos { line: 1, column: 1 };
    if text.len() > BYTES_MAX {
        let message = format!("the document is longer than {BYTES_MAX} bytes");
        return Err(vec![Problem::error(start, "", message)]);
    }
    let text = text.trim_start_matches('\u{feff}');
    let text = text.trim_end_matches(['\0', '\u{1a}']);
    let text: Cow<'_, str> = match text.contains('\r') {
        true => text.replace("\r\n", "\n").replace('\r', "\n").into(),
        false => text.into(),
    };
    if let Some(problem) = paste::zero_byte(&text) {
        return Err(vec![problem]);
    }
    let text = without_fence(&text);
    let failure = match json::begins(&text).then(|| json::parse(&text)) {
        Some(Ok(document)) => return Ok(document),
        Some(Err(failure)) => Some(failure),
        None => None,
    };
    let text = with_plain_spaces(&text);
    yaml::parse(&text, failure.is_some()).map_err(|problems| {
        let of_json = failure.filter(|failure| !failure.maybe_yaml);
        paste::explain(&text, of_json.map_or(problems, |json| json.problems))
    })
}

/// Like [`read`], for callers that show no warnings.
pub fn parse(text: &str) -> Result<Node, Vec<Problem>> {
    let document = read(text)?;
    let problems = document.doubts.problems();
    let errors = problems.filter(|problem| problem.severity == Severity::Error);
    let errors: Vec<_> = errors.take(PROBLEMS_MAX).collect();
    match errors.is_empty() {
        true => Ok(document.root),
        false => Err(errors),
    }
}

/// Reads a node into a serde type. Unknown keys (with a suggestion), wrong types and missing keys are all reported at
/// once. Keys and choices are read in any case, and numbers, `true` and `false` in quotes too.
///
/// `#[serde(flatten)]`, `untagged` and internally tagged enums work but lose the positions of their content: avoid
/// them. Problems are returned in the document's order.
pub fn from_node<T: serde::de::DeserializeOwned>(node: &Node) -> Result<T, Vec<Problem>> {
    match de::from_node_lossy(node) {
        (Some(read), problems) if problems.is_empty() => Ok(read),
        (_, problems) => Err(problems),
    }
}

/// Like [`from_node`], for callers that continue checking after problems. Parts with problems are left out, and missing
/// keys have made-up values (empty text, 0, the first variant; position 0:0). Use the value only to find further
/// problems.
pub fn from_node_lossy<T: serde::de::DeserializeOwned>(node: &Node) -> (Option<T>, Vec<Problem>) {
    de::from_node_lossy(node)
}

/// Reads a node like [`from_node_lossy`], and also returns it as `T` spells it: keys and choices in
/// their own case, and numbers, `true` and `false` without quotes. All else stays as it is written,
/// so the copy has the same meaning and the same problems. It fails only if no part can be read.
pub fn respelled<T: serde::de::DeserializeOwned>(node: &Node) -> Result<(T, Node), Vec<Problem>> {
    de::respelled(node)
}

/// Whether a key or a tag may be a secret that a slip has put there, so that no message may quote it.
fn may_be_secret(text: &str) -> bool {
    let mut runs = text.split(|c: char| !c.is_ascii_alphanumeric());
    runs.any(|run| {
        let count = |test: fn(&u8) -> bool| run.bytes().filter(test).count();
        let is_mixed = count(u8::is_ascii_uppercase) > 3 && count(u8::is_ascii_lowercase) > 0;
        run.len() >= 8 && (is_mixed || count(u8::is_ascii_digit) > 0)
    })
}
