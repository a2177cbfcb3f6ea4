//! Joins two changes of one text, line by line.

use similar::{DiffTag, TextDiff};
use std::{ops::Range, time::Duration};

/// After this time a comparison settles for a coarser answer.
const COMPARE_WAIT: Duration = Duration::from_millis(250);

/// The text with both changes; none if they touch the same lines. Of lines added in one place, theirs come first.
pub fn merge(base: &str, theirs: &str, ours: &str) -> Option<String> {
    let [base, theirs, ours] = [base, theirs, ours].map(|text| text.lines().collect::<Vec<_>>());
    let mut all = changes(&base, &theirs);
    all.extend(changes(&base, &ours));
    all.sort_by_key(|(range, _)| (range.start, range.end));
    all.dedup();
    let (mut merged, mut done) = (Vec::<&str>::new(), 0);
    for (range, lines) in all {
        merged.extend(base.get(done..range.start)?);
        merged.extend(lines);
        done = range.end;
    }
    merged.extend(base.get(done..)?);
    Some(merged.join("\n") + "\n")
}

/// The lines of the base that are replaced, each with what replaces them.
fn changes<'t>(base: &[&'t str], new: &[&'t str]) -> Vec<(Range<usize>, Vec<&'t str>)> {
    let diff = TextDiff::configure()
        .timeout(COMPARE_WAIT)
        .diff_slices(base, new);
    let (mut found, mut at) = (Vec::new(), 0);
    for op in diff.ops() {
        let end = at + op.old_range().len();
        if op.tag() != DiffTag::Equal {
            found.push((at..end, new[op.new_range()].to_vec()));
        }
        at = end;
    }
    found
}
