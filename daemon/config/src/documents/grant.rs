//! What a stored grant's document says about its state, and the edits of that state and its tokens.

use super::{DocumentFields, Object, StoredGrant, object_of, unplaced};
use crate::raw;
use daemon_base::hash::fingerprint;
use proto::{
    doc::{self, Entry, OneOrMany, Spanned},
    grant::TokenHash,
    identity::Who,
};
use proto_ledger::{
    control::{Change, Kind, Resource},
    time::{parse_rfc3339, rfc3339},
};
use serde_json::Value;
use std::{cmp::Reverse, mem::take};

/// Most former tokens that are kept.
const FORMER_MAX: usize = 8;

/// The key of a stored grant that only the gateway writes, if an earlier grant has had its id.
pub(crate) const GENERATION: &str = "generation";
/// The same for an imported grant that a folder has had, and that pruning may thus delete.
pub(crate) const APPLIED: &str = "applied";
const TOKEN_KEYS: [&str; 2] = ["token_sha256", "former_tokens"];

/// Why a grant's present state does not allow an edit.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnfitGrant {
    #[error(
        "it is a restriction, which gives nothing that could be revoked. `tollgate grant delete` \
         lifts it, and `tollgate grant revoke --who CLAIM=VALUE` refuses people"
    )]
    RevokesRestriction,
    #[error(
        "it has `who`, and revoking it would refuse those people under every grant. `tollgate grant \
         delete` takes only this grant from them, and `tollgate grant revoke --who CLAIM=VALUE` \
         refuses people"
    )]
    RevokesPeople,
    #[error("it has `who`, and its people get their tokens from the issuer")]
    HasNoTokens,
    #[error("it is revoked, and a revoked grant gets no new token: create another")]
    Revoked,
    #[error(
        "it expired at {0}, and a new token would be refused, too: `tollgate grant set ID --expires \
         90d` first"
    )]
    Expired(String),
    #[error("it has no server `{0}`, which is to be taken from it")]
    LacksServer(String),
    #[error(
        "its access set `{set}` has the server `{server}`, so it could still use that. Take the set \
         from it too, or give it `{server}` without a policy, which denies every call"
    )]
    KeepsServer { server: String, set: String },
    #[error("a budget needs an amount besides its window")]
    WindowWithoutAmount,
}

impl DocumentFields for raw::Grant {
    fn to_object(&self) -> Object {
        let mut keys = object_of(self);
        if let [only] = &self.token_sha256.0[..] {
            keys[TOKEN_KEYS[0]] = only.as_str().into();
        }
        keys
    }

    /// A revocation by 0.5.0 or earlier has left the key in another spelling beside its own.
    fn repair(entries: &mut Vec<Entry>) {
        let revokes =
            |entry: &Entry| entry.key == "revoked" && entry.value.value == doc::Value::Bool(true);
        if entries.iter().any(revokes) {
            entries.retain(|entry| revokes(entry) || !entry.key.eq_ignore_ascii_case("revoked"));
        }
    }
}

impl StoredGrant {
    /// The grant that a change puts. `None`: it puts none, or none that can be read.
    pub fn put_by(change: &Change) -> Option<Self> {
        Self::of_kind(change.kind, change.body.as_deref()?)
    }

    /// The same for a resource that is stored.
    pub fn of(resource: &Resource) -> Option<Self> {
        Self::of_kind(resource.kind, resource.body.as_deref()?)
    }

    fn of_kind(kind: Kind, body: &[u8]) -> Option<Self> {
        match kind {
            Kind::Grant => Self::read(body).ok(),
            Kind::Access | Kind::Server | Kind::Policy | Kind::Stop => None,
        }
    }

    /// The id and the document of the grant that revokes these people. `pairs` are the
    /// `CLAIM=VALUE` that they were named by.
    pub fn revocation(who: &Who, pairs: &[String]) -> (String, Self) {
        let value = pairs
            .first()
            .and_then(|pair| pair.split_once('='))
            .map_or("everyone", |(_, value)| value);
        let word: String = value
            .chars()
            .filter(char::is_ascii_alphanumeric)
            .take(24)
            .collect();
        let id = format!(
            "revoked-{word}-{}",
            fingerprint(&who.to_value().to_string())
        );
        let mut grant = Self::default();
        grant.set_who(who);
        grant.fields.revoked = true;
        (id, grant)
    }

    pub fn is_for_people(&self) -> bool {
        self.fields.who.is_some()
    }

    pub fn who(&self) -> Option<Who> {
        Who::read(&self.fields.who.as_ref()?.0).ok()
    }

    pub fn set_who(&mut self, who: &Who) {
        self.fields.who = Some(raw::Who(unplaced(who.to_value())));
    }

    pub fn set_token(&mut self, token: TokenHash) {
        self.fields.token_sha256 = OneOrMany(vec![unplaced(token.to_string())]);
    }

    /// Whatever does not plainly say that the grant is valid counts as a revocation.
    pub fn is_revoked(&self) -> bool {
        self.fields.revoked || self.is_unclear("revoked")
    }

    /// Likewise, a grant is taken for a restriction in case of doubt.
    pub fn is_restriction(&self) -> bool {
        self.fields.restricts || self.is_unclear("restricts")
    }

    fn is_unclear(&self, flag: &str) -> bool {
        let written = self.written.get(flag);
        written.is_some_and(|value| !value.is_null() && !value.is_boolean())
    }

    pub fn expires_ms(&self) -> Option<u64> {
        parse_rfc3339(self.fields.expires.as_ref()?).ok()
    }

    /// The token of the imported grant in a file whose place it takes.
    pub fn replaced_token(&self) -> Option<TokenHash> {
        TokenHash::parse(self.fields.replaces.as_ref()?).ok()
    }

    /// A key for tokens that was written, even without a value.
    pub fn token_key(&self) -> Option<&'static str> {
        let mut keys = TOKEN_KEYS.into_iter();
        keys.find(|key| self.written.contains_key(*key))
    }

    /// Removes the `id` that a file may repeat. The name of a stored grant is its id.
    pub fn take_id(&mut self) -> Option<Value> {
        self.written.shift_remove("id")
    }

    pub fn is_applied(&self) -> bool {
        self.written.contains_key(APPLIED)
    }

    pub fn set_applied(&mut self) {
        self.written.insert(APPLIED.into(), true.into());
    }

    pub fn set_generation(&mut self, generation: u64) {
        self.written.insert(GENERATION.into(), generation.into());
    }

    /// Takes over from the document that it replaces what only the gateway writes.
    pub fn inherit(&mut self, present: &Self) {
        if present.fields.replaces.is_some() {
            self.fields.replaces.clone_from(&present.fields.replaces);
        }
        self.fields.moved |= present.fields.moved;
        self.written.shift_remove(GENERATION);
        for key in [APPLIED, GENERATION] {
            if let Some(value) = present.written.get(key) {
                self.written.insert(key.to_owned(), value.clone());
            }
        }
    }

    /// What it means for its callers.
    pub(super) fn terms(self) -> Object {
        let mut keys = self.meaning();
        keys.retain(|key, _| key != APPLIED && !TOKEN_KEYS.contains(&key.as_str()));
        keys
    }

    /// Refuses the grant from now on; its name stays.
    pub fn revoke(&mut self) -> Result<(), UnfitGrant> {
        if self.is_restriction() {
            return Err(UnfitGrant::RevokesRestriction);
        }
        if self.is_for_people() && !self.fields.revoked {
            return Err(UnfitGrant::RevokesPeople);
        }
        self.fields.revoked = true;
        Ok(())
    }

    /// Gives the grant one new token. Its present ones stay valid until `until_ms`; `None`: they
    /// are refused at once.
    pub fn rotate(
        &mut self,
        token: TokenHash,
        now_ms: u64,
        until_ms: Option<u64>,
    ) -> Result<(), UnfitGrant> {
        if self.is_for_people() {
            return Err(UnfitGrant::HasNoTokens);
        }
        if self.fields.revoked {
            return Err(UnfitGrant::Revoked);
        }
        if let Some(expires) = &self.fields.expires
            && self.expires_ms().is_some_and(|end_ms| end_ms <= now_ms)
        {
            return Err(UnfitGrant::Expired(expires.value.clone()));
        }
        let former = take(&mut self.fields.former_tokens).into_iter();
        let former = former.map(|old| (old.token_sha256, parse_rfc3339(&old.until).unwrap_or(0)));
        let present = take(&mut self.fields.token_sha256.0).into_iter();
        // No earlier token outlasts the overlap: a rotation without one is how a leak is ended.
        let mut kept: Vec<(Spanned<String>, u64)> = former
            .chain(present.map(|hash| (hash, u64::MAX)))
            .map(|(hash, end_ms)| (hash, end_ms.min(until_ms.unwrap_or(0))))
            .filter(|(_, end_ms)| *end_ms > now_ms)
            .collect();
        // Of too many, those that would end first are dropped.
        kept.sort_by_key(|(_, end_ms)| Reverse(*end_ms));
        kept.truncate(FORMER_MAX);
        let kept = kept.into_iter().map(|(hash, end_ms)| raw::FormerToken {
            token_sha256: hash,
            until: unplaced(rfc3339(end_ms)),
        });
        self.fields.former_tokens = kept.collect();
        self.set_token(token);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const NEW: TokenHash = TokenHash([7; 32]);

    fn grant(text: &str) -> StoredGrant {
        StoredGrant::read(text.as_bytes()).unwrap()
    }

    fn rotated(text: &str, now_ms: u64, until_ms: Option<u64>) -> Result<Value, UnfitGrant> {
        let mut grant = grant(text);
        grant.rotate(NEW, now_ms, until_ms)?;
        Ok(grant.to_json())
    }

    #[test]
    fn revoking_keeps_what_this_build_does_not_know() {
        let mut grant = grant(r#"{"token_sha256": "sha256:ab", "Revoked": "no", "later": [1]}"#);
        grant.revoke().unwrap();
        let expected = json!({ "token_sha256": "sha256:ab", "revoked": true, "later": [1] });
        assert_eq!(grant.to_json(), expected);
        assert!(StoredGrant::read(b"[]").is_err());
    }

    #[test]
    fn a_revocation_that_stands_beside_its_other_spelling_is_read() {
        let grant = grant(r#"{"Revoked":false,"revoked":true}"#);
        assert!(grant.is_revoked());
        assert_eq!(grant.to_json(), json!({ "revoked": true }));
    }

    #[test]
    fn a_rotation_replaces_the_token_at_once_or_lets_it_end_later() {
        let body = r#"{"Token_SHA256": ["sha256:a", "sha256:b"],
            "former_tokens": [{"token_sha256": "sha256:old", "Until": "1970-01-01T00:00:05.000Z"}]}"#;
        let at_once = rotated(body, 10_000, None).unwrap();
        assert_eq!(at_once, json!({ "token_sha256": NEW.to_string() }));
        let later = rotated(body, 1_000, Some(60_000)).unwrap();
        let former = later["former_tokens"].as_array().unwrap();
        assert_eq!(former.len(), 3);
        assert_eq!(former[0]["until"], json!("1970-01-01T00:01:00.000Z"));
        assert_eq!(former[2]["token_sha256"], json!("sha256:old"));
        let sooner = rotated(body, 1_000, Some(2_000)).unwrap();
        let mut former = sooner["former_tokens"].as_array().unwrap().iter();
        assert!(former.all(|token| token["until"] == "1970-01-01T00:00:02.000Z"));
        let revoked = rotated(r#"{"revoked": "true"}"#, 0, None);
        assert_eq!(revoked, Err(UnfitGrant::Revoked));
    }

    #[test]
    fn an_expired_grant_gets_no_token() {
        let body = r#"{"token_sha256": "sha256:a", "expires": "1970-01-01T00:00:05.000Z"}"#;
        assert!(rotated(body, 4_999, None).is_ok());
        let refused = rotated(body, 5_000, None).unwrap_err().to_string();
        assert!(refused.contains("expired at 1970"), "{refused}");
    }

    #[test]
    fn many_rotations_keep_the_tokens_that_end_last() {
        let mut grant = grant(r#"{"token_sha256": "sha256:first"}"#);
        for number in 0..20 {
            let until_ms = Some(1_000 + u64::from(number));
            grant.rotate(TokenHash([number; 32]), 0, until_ms).unwrap();
        }
        let former = grant.fields.former_tokens;
        assert_eq!(former.len(), FORMER_MAX);
        assert_eq!(*former[0].token_sha256, TokenHash([18; 32]).to_string());
    }
}
