//! What the hook has done about a call, which the `wrap` that gets the call does not repeat.

use daemon_base::hash::fingerprint;
use proto::{admit::counts_in_flight, policy::Hold, scan::Envelope};
use proto_ledger::limit::{Charge, Scope};
use serde::{Deserialize, Serialize};

/// Gives the receipt of a call, once.
pub type ReceiptSource = Box<dyn Fn(&Envelope<'_>) -> Option<HookReceipt> + Send + Sync>;

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct HookReceipt {
    /// The identities of the limits that the hook has charged.
    pub limits: Vec<u128>,
    /// The fingerprints of the questions without whose approval the call reaches no server.
    pub questions: Vec<String>,
    /// The hook has changed the arguments, so a placeholder in them is Tollgate's own.
    pub has_new_arguments: bool,
}

impl HookReceipt {
    pub(in crate::gateway) fn questions_of(hold: &Hold<'_>) -> Vec<String> {
        let questions = hold.questions.iter();
        questions
            .map(|question| fingerprint(&format!("{:?}", (question.rule, &question.meaning))))
            .collect()
    }

    pub(in crate::gateway) fn answers(&self, hold: &Hold<'_>) -> bool {
        let wanted = Self::questions_of(hold);
        wanted
            .iter()
            .all(|question| self.questions.contains(question))
    }

    /// A `wrap` counts its session and its calls in flight by itself, apart from the hook.
    pub(in crate::gateway) fn has_paid(&self, charge: &Charge<'_>) -> bool {
        self.limits.contains(&charge.limit.identity.0)
            && charge.limit.scope != Scope::Session
            && !counts_in_flight(charge)
    }
}
