//! Several policies of one server, of which a call must pass each.
//!
//! The first [`Policy`] stands for all. It has the sum of what they need from the gateway, and asks
//! the others in turn. Their rules are never merged, and each keeps its own counters.

use super::{
    baseline,
    call::{ToolCall, Usage},
    compile::{Policy, SetConflict, revision},
    decision::{Hold, Verdict},
    evaluate::narrowness,
};
use std::sync::Arc;

impl Policy {
    /// Lets pass only what `other` does too. Both were compiled for one server under one baseline,
    /// and the result stays on that server. Beside a policy that is enforced, one in shadow mode is
    /// left out, because that mode holds for a whole call.
    pub fn and(mut self, mut other: Self, conflict: SetConflict) -> Self {
        if self.shadow != other.shadow {
            return if self.shadow { other } else { self };
        }
        for (own, more) in [
            (&mut self.resources, other.resources.take()),
            (&mut self.prompts, other.prompts.take()),
        ] {
            let both = own.take().into_iter().chain(more);
            *own = both.reduce(|own, more| Box::new(own.and(*more, conflict)));
        }
        // Both have the baseline's masks, which need search a message only once.
        for guards in [&mut other.all_guards, &mut other.item_guards] {
            let known = &self.all_guards.masks;
            guards
                .masks
                .retain(|mask| !known.iter().any(|own| Arc::ptr_eq(own, mask)));
        }
        baseline::add(&mut self.item_guards, &other.item_guards);
        if other.uses.leaves_placeholders {
            self.mask_key = other.mask_key.clone();
        }
        if other.has_posture() {
            self.postures.get_or_insert_default();
        }
        self.uses.add(&other.uses);
        self.limits.extend_from_slice(&other.limits);
        self.names = self.names.iter().chain(&*other.names).cloned().collect();
        self.approvers = Arc::new(&*self.approvers | &*other.approvers);
        self.terse |= other.terse;
        self.reads_arguments |= other.reads_arguments;
        self.asks_people |= other.asks_people;
        self.withholds_tools |= other.withholds_tools;
        self.revision = revision(&[&*self.revision, &*other.revision]);
        self.list_revision = self.list_revision.rotate_left(1) ^ other.list_revision;
        self.set_conflict = conflict;
        let further = std::mem::take(&mut other.others);
        self.others.push(other);
        self.others.extend(further);
        self
    }

    /// This policy, and then those that [`Self::and`] has added.
    pub fn each(&self) -> impl Iterator<Item = &Self> {
        std::iter::once(self).chain(&self.others)
    }

    /// The first denial decides. Otherwise a call has the charges and the questions of all.
    #[cold]
    pub(super) fn evaluate_each<'a>(
        &'a self,
        call: &ToolCall<'a>,
        usage: &dyn Usage,
    ) -> Verdict<'a> {
        // The keys that a grant keeps are those of one policy.
        let call = ToolCall {
            keys: None,
            ..*call
        };
        let mut all = Hold::default();
        for policy in self.each() {
            let own = match policy.evaluate_alone(&call, usage) {
                denied @ Verdict::Deny(_) => return denied,
                Verdict::Admit { charges, shadow } => Hold {
                    charges,
                    shadow,
                    ..Hold::default()
                },
                Verdict::Hold(hold) => *hold,
            };
            all.charges.extend(own.charges);
            all.after.extend(own.after);
            all.shadow = all.shadow.or(own.shadow);
            all.posture_reason = all.posture_reason.or(own.posture_reason);
            for question in own.questions {
                if !all.questions.contains(&question) {
                    all.add(question);
                }
            }
        }
        all.charges.sort_by_key(narrowness);
        if all.questions.is_empty() {
            return Verdict::Admit {
                charges: all.charges,
                shadow: all.shadow,
            };
        }
        if let Some(denial) = self.lasting_denial(&all.charges, usage, call.unix_ms) {
            return Verdict::Deny(denial);
        }
        all.hide = self.hidden_arguments(call.tool);
        Verdict::Hold(Box::new(all))
    }
}
