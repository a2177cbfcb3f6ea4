//! Reads [`Node`]s into serde types and finds *every* problem, although serde stops at the first.
//!
//! ```text
//! run ──error at a node──► note the problem, skip the node from now on ──► run again …  until a run succeeds
//! ```
//! A skipped value counts as absent. What fails only because of that (a missing key, a parent that cannot be built) is
//! not reported. A missing key gets a made-up value, so that the rest of its mapping is still read.

mod access;
mod choice;
mod error;
mod fabricate;
mod spelling;

use super::{
    Entry, Node, PROBLEMS_MAX, Pos, Problem, ProblemKind, Value, any, number_in, pointer_token,
    spanned, suggest,
};
use access::{Fields, Items, Spot};
use choice::Choice;
use error::{Error, ErrorPlace, Kind};
use serde::de::{self, DeserializeOwned, Visitor, value::StrDeserializer};
use spelling::Spellings;
use std::{cell::RefCell, collections::HashSet, ptr};

/// Most runs over one document. Every problem costs one, and one more for each parent that cannot be built without the
/// value.
const RUNS_MAX: usize = 4 * PROBLEMS_MAX;

pub(super) fn from_node_lossy<T: DeserializeOwned>(node: &Node) -> (Option<T>, Vec<Problem>) {
    read_with(node, &Ctx::default())
}

pub(super) fn respelled<T: DeserializeOwned>(node: &Node) -> Result<(T, Node), Vec<Problem>> {
    let ctx = Ctx::default();
    let (read, problems) = read_with(node, &ctx);
    Ok((read.ok_or(problems)?, ctx.spellings.applied_to(node)))
}

fn read_with<T: DeserializeOwned>(node: &Node, ctx: &Ctx) -> (Option<T>, Vec<Problem>) {
    let mut read = None;
    let problems = problems_of(node, ctx, &mut |de| {
        T::deserialize(de).map(|value| read = Some(value))
    });
    (read, problems)
}

type Run<'r> = dyn for<'a> FnMut(De<'a, '_>) -> Result<(), Error<'a>> + 'r;

/// Repeats a run until it succeeds, or nothing is left to read.
fn problems_of(node: &Node, ctx: &Ctx, run: &mut Run<'_>) -> Vec<Problem> {
    let mut is_read = false;
    for _ in 0..RUNS_MAX {
        let de = De {
            ctx,
            node,
            path: &Path::Root,
        };
        match de.within(&mut *run) {
            Ok(()) => {
                is_read = true;
                break;
            }
            Err(error) => ctx.record_error(error),
        }
        if ctx.is_skipped(node) || ctx.problems.borrow().len() >= PROBLEMS_MAX {
            break;
        }
    }
    let mut problems = ctx.problems.take();
    if problems.is_empty() && !is_read {
        problems.push(Problem::error(node.at, "", "this cannot be read"));
    }
    problems.sort_by_key(|problem| problem.at);
    problems.truncate(PROBLEMS_MAX);
    problems
}

/// The results of earlier runs. Nodes are identified by their addresses: positions and names may repeat.
#[derive(Default)]
struct Ctx {
    problems: RefCell<Vec<Problem>>,
    skipped: RefCell<HashSet<usize>>,
    fabricated: RefCell<HashSet<(usize, &'static str)>>,
    spellings: Spellings,
}

fn address(node: &Node) -> usize {
    ptr::from_ref(node).addr()
}

impl Ctx {
    fn is_skipped(&self, node: &Node) -> bool {
        self.skipped.borrow().contains(&address(node))
    }

    fn note(&self, problem: Problem) {
        let mut problems = self.problems.borrow_mut();
        if problems.len() < PROBLEMS_MAX {
            problems.push(problem);
        }
    }

    fn record_error(&self, error: Error<'_>) {
        let Some(ErrorPlace { node, at, pointer }) = error.place else {
            return self.note(Problem::error(Pos::default(), "", error.to_string()));
        };
        match error.kind {
            Kind::Missing(field) => {
                let misspelt = |entry: &Entry| {
                    self.is_skipped(&entry.value) && suggest(&entry.key, [field]).is_some()
                };
                if !node.entries().iter().any(misspelt) {
                    self.note(Problem::error(at, pointer, format!("`{field}` is missing")));
                }
                if self.fabricated.borrow_mut().insert((address(node), field)) {
                    return;
                }
            }
            Kind::Other(kind, message) => {
                if !self.has_skipped_parts(node) {
                    self.note(Problem::error(at, pointer, message).with_kind(kind));
                }
            }
            Kind::Silent => {}
        }
        self.skipped.borrow_mut().insert(address(node));
    }

    /// Whether something below the node was skipped or made up: a problem of the whole node may be due to that.
    fn has_skipped_parts(&self, node: &Node) -> bool {
        let own = address(node);
        let below = |child: &Node| self.is_skipped(child) || self.has_skipped_parts(child);
        self.fabricated.borrow().iter().any(|(at, _)| *at == own)
            || match &node.value {
                Value::List(items) => items.iter().any(below),
                Value::Map(entries) => entries.iter().any(|entry| below(&entry.value)),
                _ => false,
            }
    }

    fn unknown_key(&self, entry: &Entry, siblings: &[Entry], fields: &[&str], path: &Path<'_>) {
        if !self.skipped.borrow_mut().insert(address(&entry.value)) {
            return;
        }
        let key = &entry.key;
        let absent = fields
            .iter()
            .filter(|field| !siblings.iter().any(|entry| entry.key == **field));
        let meant = suggest(key, absent.copied());
        // In braces a comma ends the value.
        let is_rest_of_number = key.len() == 3 && key.bytes().all(|b| b.is_ascii_digit());
        let kind = if meant.is_some() || is_rest_of_number {
            ProblemKind::Other
        } else {
            ProblemKind::UnknownKey
        };
        let message = match meant {
            _ if is_rest_of_number => format!(
                "`,{key}` is read as a key of its own: write the number without a separator, or with a decimal point"
            ),
            Some(known) => format!("unknown key `{key}`; did you mean `{known}`?"),
            None if super::may_be_secret(key) => {
                "unknown key, which looks like a secret: write it as `key: \"value\"`".to_owned()
            }
            None if fields.is_empty() => format!("unknown key `{key}`; nothing is known here"),
            None => format!("unknown key `{key}`; known here: {}", fields.join(", ")),
        };
        let pointer = Path::Key(path, key).pointer();
        self.note(Problem::error(entry.key_at, pointer, message).with_kind(kind));
    }
}

enum Path<'p> {
    Root,
    Key(&'p Path<'p>, &'p str),
    Index(&'p Path<'p>, usize),
}

impl Path<'_> {
    fn pointer(&self) -> String {
        let (mut pointer, token) = match self {
            Path::Root => return String::new(),
            Path::Key(parent, key) => (parent.pointer(), (*key).to_owned()),
            Path::Index(parent, index) => (parent.pointer(), index.to_string()),
        };
        pointer_token(&mut pointer, &token);
        pointer
    }
}

#[derive(Clone, Copy)]
struct De<'a, 'p> {
    ctx: &'a Ctx,
    node: &'a Node,
    path: &'p Path<'p>,
}

impl<'a> De<'a, '_> {
    /// Runs a step. An error without a position gets this one, so the innermost position is reported.
    fn within<T>(self, step: impl FnOnce(Self) -> Result<T, Error<'a>>) -> Result<T, Error<'a>> {
        step(self).map_err(|error| error.at(self.node, self.node.at, self.path))
    }

    fn misfit<T>(self, expected: &str) -> Result<T, Error<'a>> {
        let message = format!("expected {expected}, found {}", self.node.kind());
        Err(Error::other(message).at(self.node, self.node.at, self.path))
    }

    fn visit<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error<'a>> {
        match &self.node.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(*value),
            Value::Number(text) => visit_number(text, visitor),
            Value::String(text) => visitor.visit_str(text),
            Value::List(items) => visitor.visit_seq(Items {
                de: self,
                items: items.iter().enumerate(),
            }),
            Value::Map(entries) => visitor.visit_map(Fields::new(self, entries, &[])),
        }
    }
}

fn visit_number<'de, 'a, V: Visitor<'de>>(text: &str, visitor: V) -> Result<V::Value, Error<'a>> {
    if let Ok(n) = text.parse::<u64>() {
        visitor.visit_u64(n)
    } else if let Ok(n) = text.parse::<i64>() {
        visitor.visit_i64(n)
    } else if let Ok(n) = text.parse::<f64>()
        && n.is_finite()
    {
        visitor.visit_f64(n)
    } else {
        Err(Error::other(format!("`{text}` is too large a number")))
    }
}

macro_rules! numbers {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error<'a>> {
            self.within(|de| match de.node.as_str().and_then(number_in) {
                Some(number) => {
                    let number = number.map_err(Error::other)?;
                    de.ctx.spellings.note_value(de.node, Value::Number(number.to_string()));
                    visit_number(&number, visitor)
                }
                None => de.visit(visitor),
            })
        }
    )*};
}

/// The known word that differs from this one in case only; otherwise the word itself.
fn spelled<'w>(word: &'w str, known: &[&'static str]) -> &'w str {
    let mut known = known.iter().copied();
    let same = known.find(|known| known.eq_ignore_ascii_case(word));
    same.unwrap_or(word)
}

impl<'de, 'a> de::Deserializer<'de> for De<'a, '_> {
    type Error = Error<'a>;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error<'a>> {
        self.within(|de| de.visit(visitor))
    }

    serde::forward_to_deserialize_any! {
        i128 u128 char bytes byte_buf unit unit_struct seq tuple tuple_struct map identifier
    }

    numbers! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_u8 deserialize_u16
        deserialize_u32 deserialize_u64 deserialize_f32 deserialize_f64
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error<'a>> {
        match self.node.as_str() {
            Some("yes" | "Yes" | "on" | "On" | "no" | "No" | "off" | "Off") => {
                self.misfit("true or false")
            }
            Some(text) if let Ok(value) = spelled(text, &["true", "false"]).parse() => {
                self.ctx.spellings.note_value(self.node, Value::Bool(value));
                visitor.visit_bool(value)
            }
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error<'a>> {
        match &self.node.value {
            Value::Number(text) => {
                self.misfit(&format!("text (in quotes if it is meant: \"{text}\")"))
            }
            Value::Bool(value) => {
                self.misfit(&format!("text (in quotes if it is meant: \"{value}\")"))
            }
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error<'a>> {
        self.deserialize_str(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error<'a>> {
        visitor.visit_unit()
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error<'a>> {
        self.within(|de| match de.node.value {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(de),
        })
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error<'a>> {
        self.within(|de| match name {
            spanned::NAME => visitor.visit_seq(Spot::new(de.node.at, Some(de))),
            spanned::ONE_OR_MANY => match de.node.value {
                Value::List(_) => de.visit(visitor),
                _ => visitor.visit_newtype_struct(de),
            },
            any::NAME => match &de.node.value {
                Value::Number(text) => visitor.visit_newtype_struct(StrDeserializer::new(text)),
                _ => de.visit(visitor),
            },
            _ => visitor.visit_newtype_struct(de),
        })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error<'a>> {
        let Value::Map(entries) = &self.node.value else {
            return self.misfit("a mapping");
        };
        let is_unknown = |entry: &&Entry| !fields.contains(&spelled(&entry.key, fields));
        for entry in entries.iter().filter(is_unknown) {
            self.ctx.unknown_key(entry, entries, fields, self.path);
        }
        self.within(|de| visitor.visit_map(Fields::new(de, entries, fields)))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error<'a>> {
        let choice = match &self.node.value {
            Value::String(text) => Choice {
                de: self,
                at: self.node.at,
                name: spelled(text, variants),
                content: None,
            },
            Value::Map(entries) if matches!(entries.as_slice(), [_]) => match entries.first() {
                Some(entry) if !self.ctx.is_skipped(&entry.value) => Choice {
                    de: self,
                    at: entry.key_at,
                    name: spelled(&entry.key, variants),
                    content: Some(&entry.value),
                },
                _ => return Err(Error::silent().at(self.node, self.node.at, self.path)),
            },
            _ => return self.misfit(&format!("one of {}", variants.join(", "))),
        };
        let spellings = &self.ctx.spellings;
        match self.node.entries().first() {
            Some(entry) => spellings.note_key(entry, choice.name),
            None => spellings.note_value(self.node, Value::String(choice.name.to_owned())),
        }
        self.within(|_| visitor.visit_enum(choice))
    }
}
