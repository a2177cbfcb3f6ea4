//! Ranks tools for a query by BM25F: a word counts more the fewer tools have it, and more in a name than in a description.

use super::merged::ListEntry;
use foldhash::fast::FixedState;
use frostem::{Algorithm, Stemmer};
use proto::{scan::Value, schema::Schema, tool_risk::STOP_WORDS};
use std::{collections::HashMap, hash::BuildHasher, sync::LazyLock};

/// Most words of a query that count, and most bytes of a query and of each field of a tool.
const WORDS_MAX: usize = 32;
const FIELD_BYTES_MAX: usize = 2 << 10;
/// The two constants of BM25: how soon repetitions stop counting, and how much less a word counts in a longer field.
const SATURATION: f32 = 1.2;
const LENGTH_EFFECT: f32 = 0.6;
/// What a word counts that only means about the same as one of the query.
const SYNONYM_WEIGHT: f32 = 0.7;

/// A part of a tool's definition, with what a word there counts and how many words it usually has.
struct Field(f32, f32);
const NAME: Field = Field(3.0, 3.0);
const PREFIX: Field = Field(1.5, 1.0);
const SUMMARY: Field = Field(1.5, 8.0);
const DETAILS: Field = Field(0.6, 25.0);
const ARGUMENTS: Field = Field(0.5, 25.0);

/// On each line, words that people use for the same thing.
const SYNONYMS: &str = include_str!("rank/synonyms.txt");

/// The hash of the stem of a word.
type Term = u64;

/// How often a tool has each term, weighted by field and length.
#[derive(Debug)]
pub(super) struct Terms(Vec<(Term, f32)>);

/// The words of a text or a name, as terms. A capital letter after a small one begins a word too.
fn terms(text: &str) -> Vec<Term> {
    static STOP: LazyLock<Vec<&str>> = LazyLock::new(|| STOP_WORDS.split_whitespace().collect());
    let mut spaced = String::new();
    for c in text[..text.floor_char_boundary(FIELD_BYTES_MAX)].chars() {
        if c.is_uppercase() && spaced.ends_with(char::is_lowercase) {
            spaced.push(' ');
        }
        spaced.push(if c.is_alphanumeric() { c } else { ' ' });
    }
    let (spaced, stemmer) = (spaced.to_lowercase(), Stemmer::new(Algorithm::English));
    let words = spaced
        .split_whitespace()
        .filter(|word| !STOP.contains(word));
    words
        .map(|word| FixedState::default().hash_one(stemmer.stem(word)))
        .collect()
}

impl Terms {
    fn of(tool: &ListEntry) -> Self {
        let json = Value::new(&tool.json);
        let text = |value: Option<Value<'_>>| {
            value
                .and_then(|value| Some(value.as_str()?.into_owned()))
                .unwrap_or_default()
        };
        let description = text(json.get("description"));
        let description = description.trim_start();
        let ends = [description.find(". "), description.find('\n')];
        let (summary, details) = description.split_at(
            ends.into_iter()
                .flatten()
                .min()
                .unwrap_or(description.len()),
        );
        let title = text(
            json.get("title")
                .or_else(|| json.get("annotations")?.get("title")),
        );
        let schema = json.get("inputSchema").unwrap_or(Value::new(b"{}"));
        let schema = Schema::read(schema.raw());
        let mut arguments = String::new();
        for (member, shape) in schema.members(Schema::ROOT) {
            if arguments.len() < FIELD_BYTES_MAX {
                arguments += &format!("{} {} ", member.name, shape.description());
            }
        }
        let prefix = tool
            .shown
            .as_deref()
            .and_then(|shown| shown.strip_suffix(&tool.own));
        let mut counts = HashMap::<Term, f32>::new();
        for (Field(weight, usual), text) in [
            (NAME, &*tool.own),
            (PREFIX, prefix.unwrap_or_default()),
            (SUMMARY, &format!("{title} {summary}")),
            (DETAILS, details),
            (ARGUMENTS, &arguments),
        ] {
            let terms = terms(text);
            let length = 1.0 - LENGTH_EFFECT + LENGTH_EFFECT * terms.len() as f32 / usual;
            for term in terms {
                *counts.entry(term).or_default() += weight / length;
            }
        }
        let mut counts: Vec<_> = counts.into_iter().collect();
        counts.sort_unstable_by_key(|(term, _)| *term);
        Self(counts)
    }

    fn count(&self, term: Term) -> Option<f32> {
        let at = self.0.binary_search_by_key(&term, |(term, _)| *term);
        Some(self.0[at.ok()?].1)
    }
}

/// The terms of a query. A URL, a file's name or a number in it also stands for its kind, which is what a tool describes.
fn query_terms(query: &str) -> Vec<Term> {
    let kinds = query.split_whitespace().take(WORDS_MAX).filter_map(|word| {
        let word = word.trim_matches(|c: char| !c.is_alphanumeric());
        match word.rsplit_once('.') {
            _ if word.parse::<f64>().is_ok() => Some("number "),
            Some((_, "com" | "org" | "net" | "io")) => Some("url "),
            _ if word.contains("://") => Some("url "),
            Some((_, end)) if (2..=4).contains(&end.len()) => Some("file "),
            _ => None,
        }
    });
    let mut all = terms(query);
    all.truncate(WORDS_MAX);
    all.extend(terms(&kinds.collect::<String>()));
    all.sort_unstable();
    all.dedup();
    all
}

/// The tools that match a query, best first. A query without any telling word matches all.
pub fn ranked<'t>(tools: &[&'t ListEntry], query: &str) -> Vec<&'t ListEntry> {
    static GROUPS: LazyLock<Vec<Vec<Term>>> =
        LazyLock::new(|| SYNONYMS.lines().map(terms).collect());
    let known = tools
        .iter()
        .map(|tool| tool.terms.get_or_init(|| Terms::of(tool)));
    let (known, wanted): (Vec<_>, _) = (known.collect(), query_terms(query));
    let rarity = |term: Term| {
        let having = known.iter().filter_map(|terms| terms.count(term)).count() as f32;
        (1.0 + (tools.len() as f32 - having + 0.5) / (having + 0.5)).ln()
    };
    let mut scores = vec![0.0_f32; tools.len()];
    for &word in &wanted {
        let most = rarity(word);
        let similar = GROUPS
            .iter()
            .filter(|group| group.contains(&word))
            .flatten();
        // A rare synonym must not count more than the common word that it stands for.
        let similar = similar.map(|&term| (term, SYNONYM_WEIGHT * rarity(term).min(most)));
        let readings: Vec<_> = similar.chain([(word, most)]).collect();
        for (score, terms) in scores.iter_mut().zip(&known) {
            let each = readings.iter().filter_map(|&(term, weight)| {
                terms
                    .count(term)
                    .map(|count| weight * count / (count + SATURATION))
            });
            *score += each.fold(0.0, f32::max);
        }
    }
    let is_named = |tool: &ListEntry| {
        let mut names = tool.shown.iter().chain([&tool.own]);
        names.any(|name| name.eq_ignore_ascii_case(query.trim()))
    };
    let scored = tools
        .iter()
        .zip(scores)
        .map(|(tool, score)| (if is_named(tool) { f32::MAX } else { score }, *tool));
    let mut found: Vec<_> = scored
        .filter(|(score, _)| *score > 0.0 || wanted.is_empty())
        .collect();
    found.sort_by(|a, b| b.0.total_cmp(&a.0));
    found.into_iter().map(|(_, tool)| tool).collect()
}
