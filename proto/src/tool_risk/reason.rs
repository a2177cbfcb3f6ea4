//! Writes the reason of a rating: a clause, and in brackets the word that it was guessed from.
//!
//! Both are `'static`, so no text of a server can get into the question that a person is asked.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

/// A `Rating` borrows its reason for ever, so each is written once and kept. Their number is
/// bounded by the clauses and words in the binary.
static REASONS: Mutex<BTreeMap<(&str, Option<&str>), &str>> = Mutex::new(BTreeMap::new());

pub(super) fn guessed(clause: &'static str, word: Option<&'static str>) -> &'static str {
    REASONS
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .entry((clause, word))
        .or_insert_with(|| match word {
            Some(word) => format!("{clause} (guessed from `{word}`)").leak(),
            None => format!("{clause} (guessed)").leak(),
        })
}
