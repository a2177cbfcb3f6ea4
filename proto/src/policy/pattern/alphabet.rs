//! Makes patterns with Unicode classes small. One `\w` is an automaton of 50 KB, and `\w{1,64}` has 64 of them; yet this
//! pattern knows only two kinds of characters beyond ASCII. So one character stands for each kind, in the pattern and in
//! the text, and the pattern matches exactly what it did.

use super::rebuilt;
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind};
use std::collections::{BTreeSet, HashMap};

const BEYOND_ASCII: char = '\u{80}';

/// The characters beyond ASCII of a class, as ranges.
type Ranges = Vec<(char, char)>;

/// The first character of each stretch in which a pattern tells none from another, and the one that stands for them.
#[derive(Debug)]
pub(super) struct Alphabet(Box<[(char, char)]>);

impl Alphabet {
    /// The alphabet of a pattern and the pattern in it; `None` if its classes are ASCII. `take` is told the cost first.
    pub(super) fn of(
        hir: &Hir,
        take: impl FnOnce(usize) -> Result<(), String>,
    ) -> Result<Option<(Self, Hir)>, String> {
        let (mut sets, mut literals) = (BTreeSet::new(), BTreeSet::new());
        collect(hir, &mut sets, &mut literals);
        if sets.is_empty() {
            return Ok(None);
        }
        sets.extend(literals.into_iter().map(|c| vec![(c, c)]));
        if hir.properties().look_set().contains_word_unicode()
            && let Ok(word) = regex_syntax::parse(r"\w")
        {
            collect(&word, &mut sets, &mut BTreeSet::new());
        }
        let edges = sets.iter().flatten();
        let edges = edges.flat_map(|(first, last)| [Some(*first), (*last..=char::MAX).nth(1)]);
        let mut starts: Vec<char> = edges.flatten().chain([BEYOND_ASCII]).collect();
        starts.sort_unstable();
        starts.dedup();
        let covered = |(first, last): &(char, char)| {
            starts.partition_point(|c| c < first)..starts.partition_point(|c| c <= last)
        };
        let steps: usize = sets.iter().flatten().map(|r| covered(r).len()).sum();
        take(steps + starts.len() * size_of::<(char, char)>())?;
        // Each set splits every kind that it has a part of. A kind is named by its first character.
        let (mut kinds, mut count) = (vec![0; starts.len()], 0);
        for set in &sets {
            let mut split = HashMap::<usize, usize, foldhash::fast::FixedState>::default();
            for range in set {
                for kind in kinds.get_mut(covered(range)).unwrap_or_default() {
                    *kind = *split.entry(*kind).or_insert_with(|| {
                        count += 1;
                        count
                    });
                }
            }
        }
        let mut names = HashMap::<usize, char, foldhash::fast::FixedState>::default();
        let stretches = starts.iter().zip(kinds);
        let stretches =
            stretches.map(|(start, kind)| (*start, *names.entry(kind).or_insert(*start)));
        let alphabet = Self(stretches.collect());
        let used = names.values().map(|c| (*c, *c)).chain([('\0', '\u{7f}')]);
        let used = ClassUnicode::new(used.map(|(first, last)| ClassUnicodeRange::new(first, last)));
        Ok(Some((alphabet, rebuilt(hir, Some(&used)))))
    }

    /// A text in this alphabet.
    pub(super) fn spell(&self, text: &str) -> String {
        let letter = |c: char| {
            let (before, _) = self.0.split_at(self.0.partition_point(|s| s.0 <= c));
            before.last().map_or(c, |(_, letter)| *letter)
        };
        let letters = text
            .chars()
            .map(|c| if c.is_ascii() { c } else { letter(c) });
        letters.collect()
    }
}

fn collect(hir: &Hir, sets: &mut BTreeSet<Ranges>, literals: &mut BTreeSet<char>) {
    if let HirKind::Class(Class::Unicode(class)) = hir.kind()
        && !class.is_ascii()
    {
        let beyond = class.iter().filter(|range| range.end() >= BEYOND_ASCII);
        let beyond = beyond.map(|range| (range.start().max(BEYOND_ASCII), range.end()));
        sets.insert(beyond.collect());
    }
    if let HirKind::Literal(literal) = hir.kind() {
        let text = String::from_utf8_lossy(&literal.0);
        literals.extend(text.chars().filter(|c| !c.is_ascii()));
    }
    for part in hir.kind().subs() {
        collect(part, sets, literals);
    }
}
