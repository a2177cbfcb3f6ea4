//! One approval: which calls it answers, and how answers change it.

use super::{
    Answer, Approval, Approver, Details, PEOPLE_MAX, REFUSAL_MS, Refusal, State, TEXT_BYTES_MAX,
    Terms,
};
use crate::digest::Digest;

impl Approval {
    /// The answer that refused it.
    pub fn refusal(&self) -> Option<&Answer> {
        let mut answers = self.answers.iter().map(|(_, answer)| answer);
        answers.find(|answer| !answer.yes)
    }

    pub(super) fn state_at(&self, now_ms: u64) -> State {
        match self.state {
            State::Open | State::Approved if now_ms >= self.until_ms => State::Expired,
            state => state,
        }
    }

    pub(super) fn is_pending(&self, now_ms: u64) -> bool {
        matches!(self.state_at(now_ms), State::Open | State::Approved)
    }

    /// Whether it is for a call with these terms. One that an earlier release has opened is for any, unless it shows only a
    /// part of its arguments.
    pub fn covers(&self, terms: &Terms) -> bool {
        match &self.details.terms {
            Some(own) => (own.grant_key, own.target) == (terms.grant_key, terms.target),
            None => self.state != State::Open || self.is_whole(),
        }
    }

    pub(super) fn is_same_call(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint
            && other
                .details
                .terms
                .as_ref()
                .is_none_or(|terms| self.covers(terms))
    }

    /// Whether its question has all of the arguments.
    pub fn is_whole(&self) -> bool {
        match &self.details.terms {
            Some(terms) => terms.whole_arguments.is_none(),
            None => !self.question.arguments.contains(" bytes, SHA-256 "),
        }
    }

    /// Whether it answers a call with its fingerprint.
    pub(super) fn holds_at(&self, now_ms: u64) -> bool {
        self.state != State::Used && now_ms < self.until_ms
    }

    pub(super) fn at(&self, now_ms: u64) -> Self {
        Self {
            state: self.state_at(now_ms),
            ..self.clone()
        }
    }

    /// A no also takes back a yes that is not spent yet. With an `approver` it is kept beside a spent one, which may come back.
    pub(super) fn answer(
        &mut self,
        answer: &Answer,
        approver: Option<&Approver>,
        now_ms: u64,
    ) -> Result<(), Refusal> {
        if self.answers.iter().any(|(_, earlier)| earlier == answer)
            || self.details.approvers.contains_key(&answer.nonce)
        {
            return Ok(());
        }
        if answer.by.len().max(answer.note.len()) > TEXT_BYTES_MAX
            || approver.is_some_and(|approver| !approver.fits())
        {
            return Err(Refusal::TooLarge);
        }
        let state = self.state_at(now_ms);
        match (state, answer.yes) {
            (State::Open, _) | (State::Approved, false) => {}
            (State::Used, false) if approver.is_some() && self.refusal().is_none() => {}
            (state, _) => return Err(Refusal::Is(state)),
        }
        if !self.question.by.is_empty() && !self.question.by.contains(&answer.by) {
            return Err(Refusal::NotNamed);
        }
        if answer.yes {
            self.check_new_person(&answer.by, approver)?;
        }
        self.answers.push((now_ms, answer.clone()));
        self.details
            .approvers
            .extend(approver.map(|approver| (answer.nonce, approver.clone())));
        if !answer.yes && state != State::Used {
            (self.state, self.until_ms) = (State::Refused, now_ms.saturating_add(REFUSAL_MS));
        } else if answer.yes && self.answers.len() >= usize::from(self.question.needs) {
            self.state = State::Approved;
        }
        Ok(())
    }

    /// Whether a yes under this name counts beside the earlier ones.
    fn check_new_person(&self, name: &str, approver: Option<&Approver>) -> Result<(), Refusal> {
        let terms = self.details.terms.as_ref();
        let account = approver.and_then(|approver| Some(&approver.account.as_ref()?.key));
        if account.is_some() && account == terms.and_then(|terms| terms.excluded_account.as_ref()) {
            return Err(Refusal::OwnCall);
        }
        let proof = approver
            .map(|approver| &approver.proof)
            .filter(|proof| !proof.is_empty());
        let is_same_person = |(_, earlier): &(u64, Answer)| {
            let theirs = self.details.account_of(earlier).map(|account| &account.key);
            match account.zip(theirs) {
                Some((ours, theirs)) if ours == theirs => true,
                Some(_) if terms.is_some_and(|terms| terms.counts_accounts) => false,
                Some(_) => earlier.by == name,
                // A person who is being renamed has another name on some nodes.
                None => {
                    earlier.by == name
                        || proof.is_some()
                            && proof
                                == self
                                    .details
                                    .approvers
                                    .get(&earlier.nonce)
                                    .map(|known| &known.proof)
                }
            }
        };
        // Answers that were taken back stay among the approvers, which must have a bound.
        match self.answers.iter().any(is_same_person)
            || self.details.approvers.len() >= 2 * PEOPLE_MAX
        {
            true => Err(Refusal::Answered),
            false => Ok(()),
        }
    }

    /// Its approver stays among the details, so that a late copy of the answer changes nothing.
    pub(super) fn retract(&mut self, nonce: u64, now_ms: u64) {
        let at = self
            .answers
            .iter()
            .position(|(_, answer)| answer.nonce == nonce);
        if let Some(at) = at.filter(|_| self.is_pending(now_ms)) {
            self.answers.remove(at);
            self.state = State::Open;
        }
    }

    /// The question never changes, so its fingerprint stands for it.
    pub(super) fn digest(&self) -> u64 {
        let (attempt, request) = self.used_by.unwrap_or_default();
        let digest = Digest::new("approval")
            .word(self.id.0.into())
            .bytes(&self.fingerprint.0)
            .bytes(self.state.as_str().as_bytes())
            .word(self.asked_ms)
            .word(self.until_ms)
            .word(attempt)
            .wide(request)
            .word(self.released.unwrap_or_default())
            .word(self.notified.len() as u64);
        let answers = self.answers.iter();
        let digest = answers.fold(digest, |digest, (at_ms, answer)| {
            digest.word(*at_ms).word(answer.nonce)
        });
        match self.details == Details::default() {
            // Earlier releases have no details, and must arrive at the same hash.
            true => digest.finish(),
            false => digest
                .bytes(&serde_json::to_vec(&self.details).unwrap_or_default())
                .finish(),
        }
    }
}
