//! What a call needs from people before it is forwarded (docs/src/approvals.md).

use super::{
    ir::{Approval, Asked},
    text,
};

/// What is asked for one rule, and for the rules that a yes to it satisfies too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question<'a> {
    pub rule: &'a str,
    pub message: String,
    /// The message as a client's form shows it.
    pub prompt: String,
    pub asked: Asked,
    /// Who may answer; none: every approver.
    pub by: &'a [String],
    /// How many different people must say yes.
    pub needs: u8,
    /// See [`Approval`].
    pub excludes_caller: bool,
    pub counts_accounts: bool,
    pub expires_ms: u64,
    /// The meanings of its rules: a yes does not outlast a change to one of them.
    pub meaning: String,
}

impl<'a> Question<'a> {
    pub(super) fn new(rule: &'a str, message: &str, approval: &'a Approval, meaning: &str) -> Self {
        Self {
            rule,
            message: message.to_owned(),
            prompt: message.to_owned(),
            asked: approval.asked,
            by: &approval.by,
            needs: approval.needs,
            excludes_caller: approval.excludes_caller,
            counts_accounts: approval.counts_accounts,
            expires_ms: approval.expires_ms,
            meaning: meaning.to_owned(),
        }
    }

    /// Whether all answers that satisfy this question satisfy the other too.
    fn covers(&self, other: &Self) -> bool {
        let are_its_people = !self.by.is_empty() && self.by.iter().all(|by| other.by.contains(by));
        let is_as_strict = self.excludes_caller >= other.excludes_caller
            && (other.needs == 1 || self.counts_accounts <= other.counts_accounts);
        self.asked == other.asked
            && is_as_strict
            && self.needs >= other.needs
            && (other.by.is_empty() || are_its_people)
    }

    fn absorb(&mut self, other: &Self) {
        if !self.message.contains(&other.message) {
            self.message = text::join(&self.message, &other.message);
            self.prompt = text::join(&self.prompt, &other.prompt);
        }
        self.expires_ms = self.expires_ms.min(other.expires_ms);
        self.meaning += &other.meaning;
    }

    /// Every rule that matches must be satisfied, but nobody is asked twice where one yes will do.
    pub(super) fn add_to(mut self, questions: &mut Vec<Self>) {
        if let Some(stricter) = questions.iter_mut().find(|own| own.covers(&self)) {
            return stricter.absorb(&self);
        }
        questions.retain(|own| {
            let is_covered = self.covers(own);
            if is_covered {
                self.absorb(own);
            }
            !is_covered
        });
        match self.asked {
            Asked::User => questions.insert(0, self),
            Asked::Approvers => questions.push(self),
        }
    }

    /// `the approval of 2 of ana, ben, cy within 30m`
    pub fn demand(&self) -> String {
        text::demand(&Approval {
            conditions: Vec::new(),
            asked: self.asked,
            by: self.by.to_vec(),
            needs: self.needs,
            excludes_caller: self.excludes_caller,
            counts_accounts: self.counts_accounts,
            expires_ms: self.expires_ms,
            hide: Vec::new(),
        })
    }
}
