//! The table of learned word weights, which judges what the plain verbs leave open.
//!
//! Each row of `weights.tsv` has a feature and its weights in two logistic regressions, in
//! hundredths. The first tells acting from reading, and the second a dangerous action from an
//! ordinary edit. The rows are sorted and searched in place, so nothing is loaded, and all
//! arithmetic is in integers, so every machine gives the same answer. `training` writes the file.

use super::features::{FULL, Features, singular};
use std::{cmp::Ordering, collections::BTreeMap};

/// A weight of one, as the file writes it.
pub(super) const UNIT: i32 = 100;
/// Between these two chances that a tool acts, the plain verbs alone say whether it reads.
const READS_BELOW_PERMILLE: i32 = 200;
const ACTS_FROM_PERMILLE: i32 = 500;
/// This is far below one half, because a doubt costs only one question.
const HARMS_FROM_PERMILLE: i32 = 150;

#[derive(Clone, Copy)]
pub(super) struct WeightTable(pub &'static str);

/// What the table makes of a tool.
pub(super) struct Estimate {
    acts_permille: i32,
    pub harms_permille: i32,
    /// How much the first words of name and description speak for acting.
    verbs: i32,
    /// The word that speaks most for harm, from the name if one there does.
    pub word: Option<&'static str>,
}

impl Estimate {
    /// Harmless nouns do not make up for a verb that acts.
    pub(super) fn reads(&self) -> bool {
        self.verbs <= 0 && self.acts_permille < READS_BELOW_PERMILLE
    }

    pub(super) fn has_reading_verb(&self) -> bool {
        self.verbs < 0
    }

    pub(super) fn acts(&self) -> bool {
        self.acts_permille >= ACTS_FROM_PERMILLE
    }

    pub(super) fn may_harm(&self) -> bool {
        self.harms_permille >= HARMS_FROM_PERMILLE
    }
}

impl WeightTable {
    pub(super) const BUILT_IN: Self = Self(include_str!("weights.tsv"));

    pub(super) fn estimate(self, features: &Features) -> Estimate {
        let mut acts = 0;
        let mut harms = 0;
        let mut verbs = 0;
        let mut words = BTreeMap::<_, (bool, i32)>::new();
        for (feature, strength) in features {
            let Some((feature, of_acting, of_harm)) = self.row(feature) else {
                continue;
            };
            acts += of_acting * strength;
            harms += of_harm * strength;
            if let Some((place, word)) = feature.split_once(':') {
                if place == "verb" {
                    verbs += of_acting;
                }
                let (is_in_name, weight) = words.entry(word).or_default();
                *is_in_name |= place == "name";
                *weight += of_harm * strength;
            }
        }
        let acts_permille = logistic_permille(acts / FULL);
        let gravest = words
            .iter()
            .filter(|(_, (_, weight))| *weight > 0)
            .max_by_key(|(_, rank)| **rank);
        Estimate {
            acts_permille,
            harms_permille: acts_permille * logistic_permille(harms / FULL) / 1000,

            verbs,
            word: gravest.map(|(word, _)| *word),
        }
    }

    /// Whether it has learned this word from names or descriptions.
    pub(super) fn knows(self, word: &str) -> bool {
        let word = singular(word);
        let mut places = ["name", "summary", "verb", "text"].into_iter();
        places.any(|place| self.row(&format!("{place}:{word}")).is_some())
    }

    fn row(self, feature: &str) -> Option<(&'static str, i32, i32)> {
        let mut rows = self.0;
        loop {
            let start = rows
                .get(..rows.len() / 2)?
                .rfind('\n')
                .map_or(0, |at| at + 1);
            let (row, later) = rows[start..].split_once('\n')?;
            let (own, weights) = row.split_once('\t')?;
            match feature.cmp(own) {
                Ordering::Less => rows = &rows[..start],
                Ordering::Greater => rows = later,
                Ordering::Equal => {
                    // Git may have ended the line with a carriage return.
                    let (acts, harms) = weights.trim_end().split_once('\t')?;
                    return Some((own, acts.parse().ok()?, harms.parse().ok()?));
                }
            }
        }
    }
}

/// The logistic function, as straight lines between its values at each half unit.
fn logistic_permille(sum: i32) -> i32 {
    const VALUES: [i32; 13] = [
        500, 622, 731, 818, 881, 924, 953, 971, 982, 989, 993, 996, 998,
    ];
    const STEP: i32 = UNIT / 2;
    let value = |at: i32| VALUES.get(at as usize).copied().unwrap_or(999);
    let at = sum.abs() / STEP;
    let above = value(at) + (value(at + 1) - value(at)) * (sum.abs() % STEP) / STEP;
    if sum < 0 { 1000 - above } else { above }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_is_found_and_no_other() {
        let table = WeightTable::BUILT_IN;
        for line in table.0.lines() {
            let (feature, acts, harms) = table.row(line.split('\t').next().unwrap()).unwrap();
            assert_eq!(format!("{feature}\t{acts}\t{harms}"), line);
            assert_eq!(table.row(&format!("{feature}!")), None);
        }
        assert_eq!(table.row(""), None);
    }

    #[test]
    fn the_logistic_function_in_integers_is_near_the_real_one() {
        for sum in -1000..1000 {
            let real = 1000.0 / (1.0 + (-f64::from(sum) / f64::from(UNIT)).exp());
            assert!(
                (f64::from(logistic_permille(sum)) - real).abs() < 5.0,
                "{sum}"
            );
        }
    }
}
