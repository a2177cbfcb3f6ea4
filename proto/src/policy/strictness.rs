//! Whether a rule stops every call that another one stops. Where that cannot be shown the answer is no, so that a comparison
//! never overlooks what allows more.

use crate::policy::ir::{Approval, Check, Condition, Limit, Step, Test};

pub(super) fn json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

impl Step {
    /// Whether it stops every call that `other` stops.
    pub fn is_as_strict_as(&self, other: &Self) -> bool {
        is_as_strict(self, other)
    }
}

pub(super) fn is_as_strict(new: &Step, old: &Step) -> bool {
    match (&new.what, &old.what) {
        _ if new.always_denies() => true,
        _ if !new.after.iter().all(|mark| old.after.contains(mark)) => false,
        (Check::Require(new), Check::Require(old)) => old
            .iter()
            .all(|old| new.iter().any(|new| implies(new, old))),
        (Check::DenyIf(new), Check::DenyIf(old)) => all_imply(old, new),
        (Check::Approve(new), Check::Approve(old)) => {
            all_imply(&old.conditions, &new.conditions) && asks_as_much(new, old)
        }
        (Check::Limit(new), Check::Limit(old)) => limits_as_much(new, old),
        _ => false,
    }
}

/// A condition that is left out would no longer deny an argument of the wrong type, so both must have the same number.
fn all_imply(these: &[Condition], those: &[Condition]) -> bool {
    these.len() == those.len()
        && these
            .iter()
            .zip(those)
            .all(|(this, that)| implies(this, that))
}

fn implies(this: &Condition, that: &Condition) -> bool {
    json(&this.subject) == json(&that.subject)
        && match (&this.test, &that.test) {
            (Test::Lt(this), Test::Lt(that)) | (Test::Lte(this), Test::Lte(that)) => this <= that,
            (Test::Gt(this), Test::Gt(that)) | (Test::Gte(this), Test::Gte(that)) => this >= that,
            (this, that) => json(this) == json(that),
        }
}

fn asks_as_much(new: &Approval, old: &Approval) -> bool {
    let has_no_other_people =
        old.by.is_empty() || !new.by.is_empty() && new.by.iter().all(|name| old.by.contains(name));
    new.asked == old.asked
        && has_no_other_people
        && new.needs >= old.needs
        && new.excludes_caller >= old.excludes_caller
        && (old.needs == 1 || new.counts_accounts <= old.counts_accounts)
        && new.expires_ms <= old.expires_ms
        && old.hide.iter().all(|path| new.hide.contains(path))
}

pub(super) fn limits_as_much(new: &Limit, old: &Limit) -> bool {
    let is_no_higher = new.max == old.max
        || new
            .max
            .is_some_and(|new| old.max.is_none_or(|old| new <= old));
    is_no_higher
        && json(&Limit {
            max: old.max,
            wait_ms: old.wait_ms,
            rolls_by_default: old.rolls_by_default,
            ..new.clone()
        }) == json(old)
}
