//! Keeps in a grant's record its tokens, which a later grant with the same id does not have.

use super::{
    Credentials, Problem, grant_holder,
    record::{GrantEnd, Record},
    store::Place,
};
use daemon_base::view::HttpTarget;
use proto::grant::TokenHash;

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
            .tokens_of(id)
            .filter(|(_, grant)| !grant.revoked);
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
}
