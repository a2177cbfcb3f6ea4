//! Keeps in a record what tells its owner from others: a person's claims, by which a revocation
//! finds the record, or a grant's tokens, which a later grant with the same id does not have.

use super::{
    Credentials, Entry, Problem, grant_holder, is_recent,
    record::{GrantEnd, Record},
    store::Place,
};
use crate::{
    base::{clock, view::HttpTarget},
    lock,
};
use proto::grant::TokenHash;
use std::time::Duration;

/// A node notes a person's claims at most this often.
const CLAIMS_PAUSE: Duration = Duration::from_mins(10);
const CLAIMS_BYTES_MAX: usize = 10 << 10;
const GRANT_TOKENS_MAX: usize = 16;

impl Record {
    pub(super) fn add_grant_tokens(&mut self, tokens: &[TokenHash]) {
        for token in tokens.iter().map(ToString::to_string) {
            if !self.grant_tokens.contains(&token) {
                self.grant_tokens.push(token);
            }
        }
        let surplus = self.grant_tokens.len().saturating_sub(GRANT_TOKENS_MAX);
        self.grant_tokens.drain(..surplus);
    }
}

impl Place<'_> {
    /// The tokens of the valid grant that has the holder's id on this node.
    pub(super) fn grant_tokens(&self) -> Vec<TokenHash> {
        let view = self.store.views.as_ref().and_then(|views| views.load());
        let Some((view, id)) = view.zip(self.holder.strip_prefix(&grant_holder(""))) else {
            return Vec::new();
        };
        let own = view
            .grants
            .iter()
            .filter(|(_, grant)| *grant.id == *id && !grant.revoked);
        own.map(|(token, _)| *token).collect()
    }

    /// Whether the record belongs to an earlier grant than the one that has its id now.
    pub(super) fn is_of_earlier_grant(&self, record: &Record) -> bool {
        let is_kept = || {
            let id = self.holder.strip_prefix(&grant_holder(""));
            let known = self.store.views.as_ref().zip(id);
            known.is_some_and(|(views, id)| views.has_kept_grant(id, record.since_ms))
        };
        if record
            .grant_end
            .is_none_or(|end| end == GrantEnd::Left && is_kept())
        {
            return false;
        }
        let tokens = self.grant_tokens();
        let is_known = |token: &TokenHash| record.grant_tokens.contains(&token.to_string());
        !tokens.is_empty() && !tokens.iter().any(is_known)
    }
}

impl Credentials {
    /// Notes in a grant's record which tokens it has in this node's files: none if it has left.
    pub async fn note_grant(
        &self,
        target: &HttpTarget,
        id: &str,
        tokens: &[TokenHash],
    ) -> Result<(), Problem> {
        let holder = grant_holder(id);
        let note = |record: &mut Record| {
            if record.since_ms > 0 && record.grant_end != Some(GrantEnd::Replaced) {
                record.grant_end = tokens.is_empty().then_some(GrantEnd::Left);
                record.add_grant_tokens(tokens);
            }
        };
        let place = self.place(target, &holder);
        // A withheld record reads as an empty one.
        if place.update(note).await?.since_ms == 0 {
            place.note_successor().await?;
        }
        if tokens.is_empty() {
            self.changed(target, &holder);
        }
        Ok(())
    }

    /// Notes the caller's claims in their record. After a failure, the next fetch tries again.
    pub(super) async fn note_claims(&self, target: &HttpTarget, entry: &Entry) {
        let account = target.account.as_ref();
        let owner = account.and_then(|own| own.holder.as_ref().zip(own.identity.as_ref()));
        let Some((holder, identity)) = owner else {
            return;
        };
        let is_due = !is_recent(lock(&entry.state).claims_noted, CLAIMS_PAUSE);
        let is_stored = entry.auth.iter().any(|auth| auth.is_personal());
        if !is_due || !is_stored || !identity.lives(self.store.now_ms()) {
            return;
        }
        let claims = identity.claims().summary_within(CLAIMS_BYTES_MAX);
        let note = |record: &mut Record| {
            if record.since_ms > 0 {
                record.claims.clone_from(&claims);
            }
        };
        if self.place(target, holder).update(note).await.is_ok() {
            lock(&entry.state).claims_noted = Some(clock::instant());
        }
    }
}
