//! Joins a removed rule and the new one that is its edit. A comparison knows only that they differ.

use proto::policy::report::PolicyChange;

/// One row for each pair of rules of a tool that differ in a single word, such as a threshold.
pub(super) fn joined<'c>(changes: impl Iterator<Item = &'c PolicyChange>) -> Vec<PolicyChange> {
    let mut rows: Vec<_> = changes.cloned().collect();
    let mut at = 0;
    while let Some(row) = rows.get(at) {
        let mut edits = rows.iter().enumerate();
        if let Some((other, what)) = edits.find_map(|(other, new)| Some((other, edit(row, new)?))) {
            rows[at].what = what;
            rows[at].allows_more |= rows[other].allows_more;
            rows.remove(other);
            at -= usize::from(other < at);
        }
        at += 1;
    }
    rows
}

fn edit(old: &PolicyChange, new: &PolicyChange) -> Option<String> {
    let before = old.what.strip_prefix("removed rule: ")?.split(' ');
    let after = new.what.strip_prefix("new rule: ")?.split(' ');
    let is_alike = (old.part, &old.name) == (new.part, &new.name)
        && before.clone().count() == after.clone().count();
    let pairs = before.zip(after);
    (is_alike && pairs.clone().filter(|(was, is)| was != is).count() == 1).then(|| {
        let word = |(was, is): (&str, &str)| {
            if was == is {
                is.to_owned()
            } else {
                format!("{was} → {is}")
            }
        };
        format!(
            "changed rule: {}",
            pairs.map(word).collect::<Vec<_>>().join(" ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::policy::{self, report};

    #[test]
    fn a_changed_threshold_is_one_row_and_another_tool_keeps_its_own() {
        let rule = |max| {
            format!("{{ deny_if: [{{ conditions: [{{ path: args.n, op: gt, value: {max} }}] }}] }}")
        };
        let [old, new] = [
            format!("pay: {}", rule(5)),
            format!("pay: {}, tip: {}", rule(9), rule(7)),
        ]
        .map(|tools| format!("{{ version: '1', default: allow, tools: {{ {tools} }} }}"))
        .map(|text| policy::load(&text).unwrap());
        let changes: Vec<PolicyChange> =
            report::compare(&old, &new).iter().map(Into::into).collect();
        let rows = joined(changes.iter());
        assert_eq!(rows.len(), changes.len() - 1);
        assert_eq!(
            rows[0].what,
            "changed rule: denies calls where args.n is more than 5 → 9"
        );
        assert!(rows[0].allows_more);
    }
}
