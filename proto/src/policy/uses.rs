//! What a policy needs of the gateway beyond a call's own bytes. A gateway does none of that work for a policy that does not.

use super::ir::{FixedValue, Guards, Policy, ResultMax, Scan};
use crate::mask::{Mask, MaskAction, MaskSide};
use proto_ledger::marks;
use std::{collections::BTreeSet, sync::Arc};

#[derive(Clone, Debug)]
pub struct Uses {
    /// It has any of what follows, apart from sections: those cost the call of a tool nothing.
    pub any: bool,
    /// It has rules for resources, prompts or events.
    pub has_sections: bool,
    /// It has masks or scans for arguments, or `set`.
    pub edits_arguments: bool,
    /// Its callers may be given placeholders, or results that were cut.
    pub leaves_placeholders: bool,
    pub reads_claims: bool,
    /// It has `audit_args`.
    pub audits_arguments: bool,
    /// All masks for results.
    pub result_masks: Arc<[Arc<Mask>]>,
    /// All scans of results.
    pub result_scans: Arc<[Arc<Scan>]>,
    /// The smallest of all.
    pub result_max: Option<ResultMax>,
    /// The names under `marks`, under `after` and under `authorize`.
    pub marks_set: BTreeSet<String>,
    pub marks_read: BTreeSet<String>,
    pub deciders: BTreeSet<String>,
    pub scanners: BTreeSet<String>,
    /// The marks that a call gives without a scanner's finding.
    pub marks_of_calls: BTreeSet<String>,
    pub marks_last_ms: u64,
    /// Whether the policy says how long marks last.
    pub has_marks_last: bool,
}

impl Uses {
    /// Whether it masks, scans or cuts any result.
    pub fn screens_results(&self) -> bool {
        !self.result_masks.is_empty() || self.result_max.is_some() || !self.result_scans.is_empty()
    }

    /// Adds what a further policy of the same server needs.
    pub(super) fn add(&mut self, other: &Self) {
        let is_new =
            |mask: &&Arc<Mask>| !self.result_masks.iter().any(|own| Arc::ptr_eq(own, mask));
        let masks = self
            .result_masks
            .iter()
            .chain(other.result_masks.iter().filter(is_new));
        let sizes = self.result_max.iter().chain(&other.result_max);
        *self = Self {
            any: self.any || other.any,
            has_sections: self.has_sections || other.has_sections,
            edits_arguments: self.edits_arguments || other.edits_arguments,
            leaves_placeholders: self.leaves_placeholders || other.leaves_placeholders,
            reads_claims: self.reads_claims || other.reads_claims,
            audits_arguments: self.audits_arguments || other.audits_arguments,
            result_masks: masks.cloned().collect(),
            result_max: sizes.min_by_key(|max| max.bytes).cloned(),
            marks_set: &self.marks_set | &other.marks_set,
            marks_read: &self.marks_read | &other.marks_read,
            deciders: &self.deciders | &other.deciders,
            scanners: &self.scanners | &other.scanners,
            result_scans: [&*self.result_scans, &*other.result_scans].concat().into(),
            marks_of_calls: &self.marks_of_calls | &other.marks_of_calls,
            marks_last_ms: self.marks_last_ms.max(other.marks_last_ms),
            has_marks_last: self.has_marks_last || other.has_marks_last,
        };
    }

    /// Adds what a policy in shadow mode needs to judge calls and to give its marks.
    pub(super) fn add_observed(&mut self, other: &Self) {
        self.add(&Self {
            edits_arguments: false,
            leaves_placeholders: false,
            audits_arguments: false,
            result_masks: Arc::default(),
            result_max: None,
            deciders: BTreeSet::new(),
            scanners: BTreeSet::new(),
            result_scans: Arc::default(),
            ..other.clone()
        });
    }

    pub fn of(policy: &Policy) -> Self {
        let mut all_masks = Vec::new();
        let mut all_fixed = Vec::new();
        let mut sizes = Vec::new();
        let mut marks_of_calls = BTreeSet::new();
        let mut all_scans = Vec::new();
        let mut all_deciders = BTreeSet::new();
        let mut audits_arguments = false;
        for (_, guards) in policy.all_guards() {
            let Guards {
                masks,
                result_max,
                marks,
                set,
                deciders,
                scans,
                audit_args,
            } = guards;
            all_masks.extend(masks);
            all_fixed.extend(set);
            sizes.extend(result_max);
            marks_of_calls.extend(marks.iter().cloned());
            all_scans.extend(scans);
            all_deciders.extend(deciders.iter().cloned());
            audits_arguments |= audit_args.is_some();
        }
        let steps = || policy.parts().flat_map(Policy::steps).map(|(_, step)| step);
        let masks = |side| {
            all_masks
                .iter()
                .copied()
                .filter(move |mask| mask.side == side)
        };
        let fixed = || all_fixed.iter();
        let scans = |side| all_scans.iter().filter(move |scan| scan.side == side);
        let marks_of_scans = all_scans.iter().flat_map(|scan| &scan.marks);
        let result_max = sizes.into_iter().min_by_key(|max| max.bytes).cloned();
        let has_sections = policy.sections().next().is_some();
        let marks_read = BTreeSet::from_iter(steps().flat_map(|step| step.after.clone()));
        let reads_claims = fixed().any(|fixed| matches!(fixed.value, FixedValue::Claim(_)))
            || steps()
                .flat_map(|step| step.what.conditions())
                .any(|condition| condition.test.claim().is_some());
        // Many entries have the same mask, which need be tried only once.
        let mut meanings = BTreeSet::new();
        let different = masks(MaskSide::Result)
            .filter(|mask| meanings.insert(serde_json::to_string(mask).unwrap_or_default()));
        Self {
            any: reads_claims
                || !marks_read.is_empty()
                || policy.all_guards().any(|(_, guards)| !guards.is_empty()),
            edits_arguments: masks(MaskSide::Args).next().is_some()
                || scans(MaskSide::Args).next().is_some()
                || fixed().next().is_some(),
            leaves_placeholders: !policy.shadows_guards()
                && (result_max.is_some()
                    || scans(MaskSide::Result).any(|scan| !scan.only_records)
                    || masks(MaskSide::Result).any(|mask| mask.action != MaskAction::Record)),
            audits_arguments,
            result_masks: different.cloned().collect(),
            result_scans: scans(MaskSide::Result).copied().cloned().collect(),
            scanners: all_scans.iter().map(|scan| scan.scanner.clone()).collect(),
            marks_set: marks_of_scans.chain(&marks_of_calls).cloned().collect(),
            marks_of_calls,
            deciders: all_deciders,
            marks_last_ms: policy.marks_last_ms.unwrap_or(marks::LAST_MS),
            has_marks_last: policy.marks_last_ms.is_some(),
            has_sections,
            reads_claims,
            result_max,
            marks_read,
        }
    }
}
