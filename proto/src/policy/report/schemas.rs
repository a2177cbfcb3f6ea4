//! What a tool's schema shows to be wrong with its rules or its price.

use crate::{
    doc::Problem,
    names::{Glob, PAIRS_MAX, fold},
    policy::{
        Loaded, Prices,
        ir::{Amount, Guards, SourceLocation, Step, Subject, TargetKind, Test},
        path::{Path, Segment},
    },
    schema::Schema,
};
use serde_json::Value;
use std::ptr;

/// The usual names of the argument that says who gets a message, and of those that send copies; folded.
const RECIPIENTS: [&str; 5] = [
    "to",
    "recipient",
    "recipients",
    "torecipients",
    "toaddresses",
];
const COPIES: [&str; 6] = [
    "cc",
    "bcc",
    "ccrecipients",
    "bccrecipients",
    "ccaddresses",
    "bccaddresses",
];

/// Warnings about the rules of a tool whose schema has these arguments.
pub fn unguarded_arguments(loaded: &Loaded, tool: &str, arguments: &[&str]) -> Vec<Problem> {
    let policy = &loaded.policy;
    let entries = policy.entries_in_force(tool);
    let steps = entries
        .iter()
        .flat_map(|entry| &entry.steps)
        .chain(&policy.all);
    let conditions: Vec<_> = steps
        .flat_map(|step| step.what.conditions())
        .filter_map(|condition| match &condition.subject {
            Subject::Args(path) => Some((folded(first_key(path)), &condition.place)),
            Subject::Counter { .. } => None,
        })
        .collect();
    let mut problems = Vec::new();
    if let Some((_, place)) = conditions
        .iter()
        .find(|(key, _)| RECIPIENTS.contains(&&**key))
    {
        let copies = arguments
            .iter()
            .filter(|name| COPIES.contains(&&*folded(name)));
        for name in copies.filter(|name| !conditions.iter().any(|(key, _)| *key == folded(name))) {
            let message = format!(
                "`{tool}` also takes `{name}`, which no rule reads: a message can reach anybody through it"
            );
            problems.push(Problem::warning(place.at, place.pointer.as_str(), message));
        }
    }
    let fixed = entries
        .iter()
        .filter(|entry| entry.name == tool)
        .flat_map(|entry| &entry.guards.set);
    for fixed in
        fixed.filter(|fixed| !arguments.is_empty() && !arguments.contains(&first_key(&fixed.path)))
    {
        let message = format!(
            "`{tool}` has no argument `{}`, so this may fix nothing; it has {}",
            first_key(&fixed.path),
            arguments.join(", ")
        );
        problems.push(Problem::warning(
            fixed.place.at,
            fixed.place.pointer.as_str(),
            message,
        ));
    }
    problems
}

/// A tool or a prompt that a server lists.
pub struct Declared<'a> {
    pub kind: TargetKind,
    pub name: &'a str,
    /// The JSON Schema of its arguments.
    pub schema: &'a Value,
}

/// Warnings about the paths that lead to no argument of any tool or prompt that their entry
/// matches.
pub fn unmatched_paths(loaded: &Loaded, declared: &[Declared<'_>]) -> Vec<Problem> {
    let entries = loaded.policy.parts().flat_map(|part| {
        let listed = part
            .tools
            .iter()
            .map(|entry| (&*entry.name, &entry.steps, &entry.guards));
        let all = listed.chain([("*", &part.all, &part.guards)]);
        all.map(|(name, steps, guards)| (part.kind, name, paths_of(steps, guards)))
    });
    let entries = entries.filter(|(.., paths)| !paths.is_empty());
    let texts = Vec::from_iter(declared.iter().map(|one| one.schema.to_string()));
    let schemas = Vec::from_iter(texts.iter().map(|text| Schema::read(text.as_bytes())));
    let mut problems = Vec::new();
    for (kind, name, paths) in entries.take(PAIRS_MAX / declared.len().max(1)) {
        let glob = Glob::new(name);
        let matched = declared
            .iter()
            .zip(&schemas)
            .filter(|(one, _)| one.kind == kind && glob.matches(one.name));
        let matched = Vec::from_iter(matched);
        let Some((first, schema)) = matched.first() else {
            continue;
        };
        let is_unmatched = |path: &Path| !matched.iter().any(|(_, own)| may_have(own, path));
        for (path, place) in paths.into_iter().filter(|(path, _)| is_unmatched(path)) {
            let arguments = schema.argument_names().join(", ");
            let message = format!(
                "no {} that this rule is for has the argument {path}; `{}` has {}",
                kind.noun(),
                first.name,
                if arguments.is_empty() {
                    "none"
                } else {
                    &arguments
                }
            );
            problems.push(Problem::warning(place.at, place.pointer.as_str(), message));
        }
    }
    problems
}

/// Sentences about each `times` that leads to no argument of any of the tools with its price.
pub fn unmatched_counts(prices: &Prices, tools: &[Declared<'_>]) -> Vec<String> {
    let sentences = prices.written.iter().filter_map(|(name, price)| {
        let path = &price.times.as_ref()?.path;
        // Another entry may have an equal price.
        let has_price = |tool: &str| prices.of(tool).is_some_and(|own| ptr::eq(own, price));
        let priced = tools.iter().filter(|tool| has_price(tool.name));
        let texts: Vec<_> = priced.map(|tool| tool.schema.to_string()).collect();
        let schemas: Vec<_> = texts
            .iter()
            .map(|text| Schema::read(text.as_bytes()))
            .collect();
        let arguments = schemas.first()?.argument_names().join(", ");
        (!schemas.iter().any(|schema| may_have(schema, path))).then(|| {
            format!(
                "no tool with the price of `{name}` has the argument {path}, so no call \
                 gives its count; the arguments are [{arguments}]"
            )
        })
    });
    sentences.collect()
}

/// A rule against the presence of an argument may well name one that no schema has.
fn paths_of<'p>(steps: &'p [Step], guards: &'p Guards) -> Vec<(&'p Path, &'p SourceLocation)> {
    let mut paths = Vec::from_iter(guards.set.iter().map(|fixed| (&fixed.path, &fixed.place)));
    for step in steps {
        for condition in step.what.conditions() {
            if let Subject::Args(path) = &condition.subject
                && !matches!(condition.test, Test::Exists(false))
            {
                paths.push((path, &condition.place));
            }
        }
        let limit = step.what.limit();
        let amount = limit.and_then(|limit| match &limit.amount {
            Amount::From(path) => Some(path),
            Amount::Fixed(_) => None,
        });
        let hidden = step
            .what
            .approval()
            .into_iter()
            .flat_map(|approval| &approval.hide);
        let others = hidden
            .chain(amount)
            .chain(limit.into_iter().flat_map(|limit| limit.key_paths()));
        paths.extend(others.map(|path| (path, &step.place)));
    }
    paths
}

/// Only a schema that lists its properties, and is not open to others, rules a path out.
fn may_have(schema: &Schema<'_>, path: &Path) -> bool {
    let mut shape = &schema[Schema::ROOT];
    for segment in path.segments() {
        let member = match segment {
            Segment::Key(key) => shape.member(key),
            Segment::Each => None,
        };
        match member.or(shape.items) {
            Some(inner) => shape = &schema[inner],
            None => return matches!(segment, Segment::Each) || !shape.is_closed,
        }
    }
    true
}

fn first_key(path: &Path) -> &str {
    match path.segments().first() {
        Some(Segment::Key(key)) => key,
        Some(Segment::Each) | None => "",
    }
}

fn folded(key: &str) -> String {
    String::from_utf8_lossy(&fold(key.as_bytes())).into_owned()
}
