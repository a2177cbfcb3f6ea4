//! The values that a message has under a telling name, and may have elsewhere without it: in the
//! text beside its structured content, or in a URL below the line that sets a password.

use super::{Find, Unsearchable};
use crate::mask::{
    escapes::{begins_word, ends_word},
    randomness::is_plain_word,
    rule::{Mask, MaskAction},
};
use aho_corasick::{AhoCorasick, AhoCorasickKind, MatchKind};
use std::{
    collections::BTreeMap,
    ops::{Range, RangeInclusive},
};

/// A shorter value often means something else in another place.
const VALUE_BYTES: RangeInclusive<usize> = 8..=1_024;
/// The automaton takes about 30 bytes for each byte of the values.
const ALL_BYTES_MAX: usize = 256 << 10;

#[derive(Default)]
pub(super) struct RepeatedValues<'m> {
    /// The label and the mask of each value, while they are collected.
    values: BTreeMap<Box<[u8]>, (&'m str, &'m Mask)>,
    bytes: usize,
    /// The same in the order of the automaton's patterns, once they are searched.
    searched: Option<(AhoCorasick, Vec<(&'m str, &'m Mask)>)>,
    needs_escapes: bool,
}

impl<'m> RepeatedValues<'m> {
    pub(super) fn add(&mut self, value: &[u8], find: &Find<'m>) {
        if find.mask.action != MaskAction::Record
            && self.searched.is_none()
            && VALUE_BYTES.contains(&value.len())
            && self.bytes + value.len() <= ALL_BYTES_MAX
            && !is_plain_word(value)
            && self
                .values
                .insert(value.into(), (find.label, find.mask))
                .is_none()
        {
            self.bytes += value.len();
        }
    }

    /// Ends the collection. Returns whether there is anything to search.
    pub(super) fn begin_search(&mut self) -> Result<bool, Unsearchable> {
        if self.values.is_empty() {
            return Ok(false);
        }
        let values = std::mem::take(&mut self.values);
        let is_escaped = |byte: &u8| *byte < b' ' || b"\"\\".contains(byte);
        self.needs_escapes = values.keys().any(|value| value.iter().any(is_escaped));
        let automaton = AhoCorasick::builder()
            .kind(Some(AhoCorasickKind::NoncontiguousNFA))
            .match_kind(MatchKind::LeftmostLongest)
            .dense_depth(1)
            .build(values.keys())
            .map_err(|_| Unsearchable::TooManyFinds)?;
        self.searched = Some((automaton, values.into_values().collect()));
        Ok(true)
    }

    pub(super) fn is_searched(&self) -> bool {
        self.searched.is_some()
    }

    /// Whether JSON writes one of the values with escapes.
    pub(super) fn needs_escapes(&self) -> bool {
        self.needs_escapes
    }

    pub(super) fn search(
        &self,
        text: &[u8],
        mut found: impl FnMut(&'m str, &'m Mask, Range<usize>),
    ) {
        let Some((automaton, rules)) = &self.searched else {
            return;
        };
        for hit in automaton.find_iter(text) {
            let is_number = text[hit.range()].iter().all(u8::is_ascii_digit);
            if !is_number || begins_word(text, hit.start()) && ends_word(text, hit.end()) {
                let (label, mask) = rules[hit.pattern()];
                found(label, mask, hit.range());
            }
        }
    }
}
