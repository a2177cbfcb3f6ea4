//! What the table of weights sees of a tool, both when it is trained and when it is used.
//!
//! A feature is a place and a word, such as `name:deposit`.

use super::{Signs, ToolClass::*, prose, words::Words};
use crate::policy::{Choice, Risk};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

/// The strength of a feature that counts in full.
pub(super) const FULL: i32 = 100;
/// Later parts of a description are mostly examples, and advice about other tools.
const DESCRIPTION_BYTES_MAX: usize = 600;
/// Most words that are read in one place, which also keeps the sums of weights small.
const WORDS_MAX: usize = 200;
/// These say nothing of a tool, and would make a poor reason.
static STOP_WORDS: LazyLock<BTreeSet<&str>> =
    LazyLock::new(|| super::STOP_WORDS.split_ascii_whitespace().collect());

/// The strength of each feature.
pub(super) type Features = BTreeMap<String, i32>;

impl Signs<'_> {
    /// The features of the calls that choose no harmful value, from what `split` has returned.
    pub(super) fn features(&self, choices: &[Choice]) -> Features {
        let values = choices.iter().flat_map(|choice| &choice.values);
        let mild = values.filter(|(_, rating)| rating.risk < Risk::High);
        let actions = Vec::from_iter(
            mild.filter_map(|(value, _)| value.as_str())
                .flat_map(|value| Words::of(value).0),
        );
        let name = &self.name.0;
        let sentence = &self.first_sentence.0;
        let verb = self.first_verb.as_ref();
        // A model that only wraps the arguments must not change the guess.
        let arguments = self.arguments.iter().filter(|argument| !argument.is_object);
        let arguments = arguments.map(|argument| &argument.name.0);
        let end = self.description.floor_char_boundary(DESCRIPTION_BYTES_MAX);
        let text = prose(&self.description[..end], "").0;
        let text = self.stems(name.iter().chain(&text).chain(arguments.clone().flatten()));
        let arguments = self.stems(arguments.filter_map(|name| name.last()));

        let mut features = Features::new();
        for (place, words) in [
            ("name", self.stems(name.iter().chain(&actions))),
            ("summary", self.stems(name.iter().chain(sentence))),
            ("verb", self.stems(name.first().into_iter().chain(verb))),
            ("argument", arguments),
            ("text", text),
        ] {
            // More than four words share their strength, so that length alone decides nothing.
            let strength = (4 * FULL * FULL / words.len().max(4) as i32).isqrt();
            features.extend(
                words
                    .iter()
                    .map(|word| (format!("{place}:{word}"), strength)),
            );
        }
        // With the verdict of the plain verbs at hand, the table learns only what they miss.
        let class = if self.class_by_words().is_some() {
            self.class().as_str()
        } else {
            "none"
        };
        let risk = self.rating(self.class()).risk.as_str();

        features.insert(format!("class={class}"), FULL);
        features.insert(format!("risk={risk}"), FULL);
        features.insert("always".to_owned(), FULL);
        if let Some(hint) = self.hints["readOnlyHint"].as_bool() {
            features.insert(format!("readOnlyHint={hint}"), FULL);
        }
        features
    }

    /// The telling words among these, without the verbs of harmful values, which are rated apart.
    fn stems<'w>(&self, words: impl Iterator<Item = &'w String>) -> BTreeSet<String> {
        let is_rated_apart = |word: &str| {
            let mut harmful = self.selectable.iter().filter(|class| **class > Write);
            harmful.any(|class| self.vocabulary.class(word) == Some(*class))
        };
        words
            .take(WORDS_MAX)
            .filter(|word| {
                word.len() > 1
                    && word.is_ascii()
                    && !STOP_WORDS.contains(word.as_str())
                    && !is_rated_apart(word)
            })
            .map(|word| singular(word))
            .collect()
    }
}

/// Cuts no more than a plural's ending, since a reason shows the word.
pub(super) fn singular(word: &str) -> String {
    let ends_with = |endings: &[&str]| endings.iter().any(|ending| word.ends_with(ending));
    match word.strip_suffix("ies") {
        Some(stem) => format!("{stem}y"),
        None if word.len() < 4 || ends_with(&["ss", "us", "is"]) => word.to_owned(),
        None if ends_with(&["sses", "shes", "ches", "xes"]) => word[..word.len() - 2].to_owned(),
        None => word.strip_suffix('s').unwrap_or(word).to_owned(),
    }
}
