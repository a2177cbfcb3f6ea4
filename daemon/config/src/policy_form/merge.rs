//! Joins two changes of one policy, line by line.

use super::PolicyForm;
use similar::{DiffTag, TextDiff};
use std::{collections::BTreeMap, ops::Range, time::Duration};

/// After this time a comparison settles for a coarser answer.
const COMPARE_WAIT: Duration = Duration::from_millis(250);

/// The policy with both changes; none if they touch the same lines or the same tool. Lines alone do not tell: one that is added
/// behind the other's new tool becomes a rule of that tool.
pub fn merge(base: &str, theirs: &str, ours: &str) -> Option<String> {
    let merged = merge_lines(base, theirs, ours)?;
    let [base, theirs, ours, both] = [base, theirs, ours, &merged].map(meaning);
    let (base, theirs, ours, both) = (base?, theirs?, ours?, both?);
    let mut parts = [&theirs, &ours, &both].into_iter().flat_map(BTreeMap::keys);
    let is_as_meant = parts.all(|part| {
        let [base, theirs, ours, both] = [&base, &theirs, &ours, &both].map(|all| all.get(part));
        ours == base && both == theirs || (theirs == base || theirs == ours) && both == ours
    });
    is_as_meant.then_some(merged)
}

/// What a policy says about each name, and under the empty one about everything else.
fn meaning(text: &str) -> Option<BTreeMap<String, String>> {
    let mut policy = PolicyForm::read(text).ok()?.loaded.policy.clone();
    let mut parts = BTreeMap::new();
    for tool in std::mem::take(&mut policy.tools) {
        parts.insert(
            format!("tool {}", tool.name),
            serde_json::to_string(&tool).ok()?,
        );
    }
    for hidden in std::mem::take(&mut policy.hide) {
        parts
            .entry(format!("tool {}", hidden.name))
            .or_default()
            .push_str(" hidden");
    }
    policy.all_first &= !policy.all.is_empty();
    parts.insert(String::new(), serde_json::to_string(&policy).ok()?);
    Some(parts)
}

/// Of lines added in one place, theirs come first.
fn merge_lines(base: &str, theirs: &str, ours: &str) -> Option<String> {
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
