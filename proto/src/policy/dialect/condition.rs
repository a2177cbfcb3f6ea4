//! Conditions as documents write them, the same in every dialect.

use super::{Diagnostics, below, limit, slips};
use crate::{
    doc::{Any, Pos, Spanned},
    policy::{
        directory::Directory,
        ir::{Condition, Literal, SourceLocation, Subject, Test},
        like::LikePattern,
        number::Decimal,
        path::{Path, Segment, segments},
        pattern::Syntax,
    },
};
use schemars::JsonSchema;
use serde::Deserialize;

/// Longest name of a claim, bytes.
const CLAIM_BYTES_MAX: usize = 256;
/// Most patterns of one condition.
const LIKE_PATTERNS_MAX: usize = 1_000;

/// One condition.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::policy) struct ConditionIn {
    /// What is looked at: `args.amount`, `args.items.0`, `args.items[*].price`, `args["a.b"]`; in Intercept's form also
    /// `state.<tool>.<counter>`. Required.
    pub path: Spanned<String>,
    /// How it is compared. Required.
    pub op: Op,
    /// What it is compared with: a list for `in` and `not_in`, a number for `lt`, `lte`, `gt` and `gte`, a pattern for
    /// `regex`, a directory for `within`, one or more patterns with `*` for `like` and `not_like`, true or false for
    /// `exists`. For `eq`, `neq`, `in` and `not_in` it may be `{ claim: NAME }`. Required.
    #[schemars(required)]
    pub value: Option<Spanned<Any>>,
}

/// The operators.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub(in crate::policy) enum Op {
    /// Equal, of the same type.
    Eq,
    /// Not equal.
    Neq,
    /// Equal to one of a list.
    In,
    /// Equal to none of a list.
    NotIn,
    /// Less than a number.
    Lt,
    /// At most a number.
    Lte,
    /// More than a number.
    Gt,
    /// At least a number.
    Gte,
    /// Matches a pattern somewhere.
    Regex,
    /// Has a substring, or an element.
    Contains,
    /// Is there and not null.
    Exists,
    /// Is a path to this directory or into it.
    Within,
    /// Fits a pattern with `*`, or one of a list.
    Like,
    /// Fits none of them.
    NotLike,
}

/// Reads a condition; `None` if it has errors, which are in `diagnostics`.
pub(super) fn condition(
    read: &Spanned<ConditionIn>,
    pointer: String,
    intercept: bool,
    diagnostics: &mut Diagnostics,
) -> Option<Condition> {
    let subject = subject(&read.path, &pointer, intercept, diagnostics);
    let test = match &read.value.value {
        Some(value) => test(read, value, &pointer, intercept, diagnostics),
        None => {
            diagnostics.error(
                read.at,
                pointer.as_str(),
                "`value` is missing (null is the same as absent: use `exists: false`)",
            );
            None
        }
    };
    Some(Condition {
        place: SourceLocation::new(read.at, pointer),
        subject: subject?,
        test: test?,
    })
}

fn subject(
    path: &Spanned<String>,
    pointer: &str,
    counters: bool,
    diagnostics: &mut Diagnostics,
) -> Option<Subject> {
    let pointer = below(pointer, "path");
    if !path.starts_with("state") {
        return argument(path, pointer, diagnostics).map(Subject::Args);
    }
    if !counters {
        diagnostics.error(
            path.at,
            pointer,
            "conditions on counters exist only in Intercept's dialect; here a limit denies calls itself",
        );
        return None;
    }
    match segments(path).as_deref() {
        Ok(
            [
                Segment::Key(state),
                Segment::Key(tool),
                Segment::Key(counter),
            ],
        ) if state == "state" => Some(Subject::Counter {
            tool: (tool != "_global").then(|| tool.clone()),
            counter: counter.clone(),
        }),
        _ => {
            diagnostics.error(
                path.at,
                pointer,
                "not a counter: write state.<tool>.<counter>, or state[\"a.b\"].<counter> for a tool with dots",
            );
            None
        }
    }
}

/// A path into the arguments.
pub(super) fn argument(
    path: &Spanned<String>,
    pointer: String,
    diagnostics: &mut Diagnostics,
) -> Option<Path> {
    let read = Path::parse(path)
        .map_err(|why| diagnostics.error(path.at, &*pointer, why))
        .ok()?;
    if let Some(message) = slips::of_path(&read) {
        diagnostics.slip(path.at, pointer, message);
    } else if !path.contains("[\"") && path.contains(' ') {
        let message = "a space is a part of this key: write args[\"…\"] if it is meant";
        diagnostics.warning(path.at, pointer, message);
    }
    Some(read)
}

/// A path that names one value.
pub(super) fn one_argument(
    path: &Spanned<String>,
    pointer: String,
    diagnostics: &mut Diagnostics,
) -> Option<Path> {
    let read = argument(path, pointer.clone(), diagnostics)?;
    if read.has_each() {
        diagnostics.error(path.at, pointer, "this must name one value: [*] names many");
        return None;
    }
    Some(read)
}

fn test(
    read: &Spanned<ConditionIn>,
    value: &Spanned<Any>,
    condition: &str,
    intercept: bool,
    diagnostics: &mut Diagnostics,
) -> Option<Test> {
    let pointer = &below(condition, "value");
    let is_claim = matches!(&value.value, Any::Map(entries) if entries.iter().any(|(key, _)| key.starts_with("claim")));
    if matches!(read.op, Op::Eq | Op::Neq | Op::In | Op::NotIn) {
        spaces_around(value, pointer, diagnostics);
    }
    match read.op {
        Op::Eq | Op::In if is_claim => claim(value, pointer, diagnostics).map(Test::InClaim),
        Op::Neq | Op::NotIn if is_claim => claim(value, pointer, diagnostics).map(Test::NotInClaim),
        _ if is_claim => {
            diagnostics.error(
                value.at,
                pointer,
                "a claim is compared with `eq`, `neq`, `in` or `not_in`",
            );
            None
        }
        Op::Like => like_patterns(value, pointer, diagnostics).map(Test::Like),
        Op::NotLike => like_patterns(value, pointer, diagnostics).map(Test::NotLike),
        Op::Eq => literal(value, pointer, diagnostics).map(|one| Test::In(vec![one])),
        Op::Neq => literal(value, pointer, diagnostics).map(|one| Test::NotIn(vec![one])),
        Op::In => literals(value, pointer, diagnostics).map(Test::In),
        Op::NotIn => literals(value, pointer, diagnostics).map(Test::NotIn),
        Op::Lt => bound(value, pointer, diagnostics).map(Test::Lt),
        Op::Lte => bound(value, pointer, diagnostics).map(Test::Lte),
        Op::Gt => bound(value, pointer, diagnostics).map(Test::Gt),
        Op::Gte => bound(value, pointer, diagnostics).map(Test::Gte),
        Op::Regex => {
            let Any::String(pattern) = &value.value else {
                return misfit("text", value, pointer, diagnostics);
            };
            let syntax = if intercept { Syntax::Go } else { Syntax::Rust };
            let pattern = diagnostics.patterns.compile(pattern, syntax);
            let pattern = pattern
                .map_err(|why| diagnostics.error(read.at, condition, why))
                .ok()?;
            if let Some(why) = pattern.not_go() {
                let message = format!(
                    "not a pattern for Go ({why}), so it is read in Rust's syntax, where \\w, \\d and \\s are Unicode"
                );
                diagnostics.warning(value.at, pointer, message);
            }
            Some(Test::Regex(pattern))
        }
        Op::Contains => literal(value, pointer, diagnostics).map(Test::Contains),
        Op::Exists => {
            let Any::Bool(wanted) = value.value else {
                return misfit("true or false", value, pointer, diagnostics);
            };
            Some(Test::Exists(wanted))
        }
        Op::Within => {
            let Any::String(text) = &value.value else {
                return misfit("text", value, pointer, diagnostics);
            };
            let directory = Directory::new(text);
            if directory.is_none() {
                let message = format!(
                    "`{text}` is not a directory that every server reads alike: write docs/, /srv/docs, \
                     'C:\\docs' or, for all relative paths, `.`"
                );
                diagnostics.error(value.at, pointer, message);
            }
            directory.map(Test::Within)
        }
    }
}

/// The name in `{ claim: NAME }`.
pub(super) fn claim(
    value: &Spanned<Any>,
    pointer: &str,
    diagnostics: &mut Diagnostics,
) -> Option<String> {
    if let Any::Map(entries) = &value.value
        && let [
            (
                key,
                Spanned {
                    value: Any::String(name),
                    ..
                },
            ),
        ] = &entries[..]
        && key == "claim"
        && (1..=CLAIM_BYTES_MAX).contains(&name.len())
        && !name.contains(|c: char| c.is_whitespace() || c == ',')
    {
        return Some(name.clone());
    }
    diagnostics.error(
        value.at,
        pointer,
        "write { claim: NAME } with the name of one claim, such as sub, email or groups",
    );
    None
}

fn like_patterns(
    value: &Spanned<Any>,
    pointer: &str,
    diagnostics: &mut Diagnostics,
) -> Option<Vec<LikePattern>> {
    let items = match &value.value {
        Any::List(items) => items
            .iter()
            .enumerate()
            .map(|(i, item)| (item, below(pointer, i)))
            .collect(),
        Any::Null | Any::Bool(_) | Any::Number(_) | Any::String(_) | Any::Map(_) => {
            vec![(value, pointer.to_owned())]
        }
    };
    if !(1..=LIKE_PATTERNS_MAX).contains(&items.len()) {
        diagnostics.error(
            value.at,
            pointer,
            format!("this operator needs 1 to {LIKE_PATTERNS_MAX} patterns"),
        );
        return None;
    }
    let one = |(item, pointer): (&Spanned<Any>, String)| {
        let Any::String(text) = &item.value else {
            return misfit("text", item, &pointer, diagnostics);
        };
        if !text.contains("://")
            && (text.contains(['%', '^', '$', '\\', '?']) || text.contains(".*"))
        {
            diagnostics.warning(
                item.at,
                pointer.as_str(),
                "the one wildcard is `*`, and every other character matches only itself",
            );
        }
        LikePattern::new(text)
            .map_err(|why| diagnostics.error(item.at, pointer, why))
            .ok()
    };
    let read: Vec<_> = items.into_iter().map(one).collect();
    read.into_iter().collect()
}

/// A block of text in YAML ends with a line end, which no argument has.
fn spaces_around(value: &Spanned<Any>, pointer: &str, diagnostics: &mut Diagnostics) {
    if let Any::List(items) = &value.value {
        for (i, item) in items.iter().enumerate() {
            spaces_around(item, &below(pointer, i), diagnostics);
        }
    }
    if let Any::String(text) = &value.value
        && ![text.len(), 0].contains(&text.trim_ascii().len())
    {
        let message = "the space or the line end around this text is a part of it";
        diagnostics.warning(value.at, pointer, message);
    }
}

/// Reports a value of a type that the operator cannot compare with.
fn misfit<T>(
    needed: &str,
    value: &Spanned<Any>,
    pointer: &str,
    diagnostics: &mut Diagnostics,
) -> Option<T> {
    let message = format!("this operator needs {needed}, found {}", value.kind());
    diagnostics.error(value.at, pointer, message);
    None
}

fn bound(value: &Spanned<Any>, pointer: &str, diagnostics: &mut Diagnostics) -> Option<Decimal> {
    if let Some(why) = limit::no_number(value) {
        diagnostics.error(value.at, pointer, why);
        return None;
    }
    let Any::Number(text) = &value.value else {
        return misfit("a number", value, pointer, diagnostics);
    };
    decimal(text, value.at, pointer, diagnostics)
}

fn literals(
    value: &Spanned<Any>,
    pointer: &str,
    diagnostics: &mut Diagnostics,
) -> Option<Vec<Literal>> {
    let Any::List(items) = &value.value else {
        return misfit("a list", value, pointer, diagnostics);
    };
    if items.is_empty() {
        diagnostics.error(value.at, pointer, "an empty list: no value would ever fit");
        return None;
    }
    // All are read before the first failure counts, so that every problem is reported.
    let read: Vec<Option<Literal>> = items
        .iter()
        .enumerate()
        .map(|(i, item)| literal(item, &below(pointer, i), diagnostics))
        .collect();
    read.into_iter().collect()
}

fn literal(value: &Spanned<Any>, pointer: &str, diagnostics: &mut Diagnostics) -> Option<Literal> {
    match &value.value {
        Any::String(text) => Some(Literal::String(text.clone())),
        Any::Bool(is) => Some(Literal::Bool(*is)),
        Any::Number(text) => decimal(text, value.at, pointer, diagnostics).map(Literal::Number),
        Any::Null => {
            diagnostics.error(
                value.at,
                pointer,
                "null is the same as absent: use `exists: false`",
            );
            None
        }
        Any::List(_) | Any::Map(_) => {
            let message = format!(
                "text, a number, true or false is compared with, not {}",
                value.kind()
            );
            diagnostics.error(value.at, pointer, message);
            None
        }
    }
}

pub(super) fn decimal(
    text: &str,
    at: Pos,
    pointer: &str,
    diagnostics: &mut Diagnostics,
) -> Option<Decimal> {
    Decimal::read(text)
        .map_err(|why| diagnostics.error(at, pointer, format!("`{text}`: {why}")))
        .ok()
}
