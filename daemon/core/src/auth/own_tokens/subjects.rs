//! The provider's tokens that a sign-in holds, which stand for their person in an exchange for a
//! server's token (RFC 8693). They go to the provider and nowhere else.

use super::{
    OwnTokens,
    exchange::{CLAIM, CLAIM_POLL, CLAIM_WAIT, Exchange},
    sign_ins::{Name, SignIns},
};
use crate::auth::{identity::Issued, oauth::TokenKind};
use daemon_base::{
    clock, lock,
    view::{Hidden, Identity, OAuthMode, View},
};
use proto::identity::{Jwt, TOKEN_BYTES_MAX};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio::time::sleep;

/// How long an access token is used whose life the provider has not named.
const UNDATED_MS: u64 = 300_000;
/// A sign-in is refreshed because of a refused exchange at most once in this time. A person whom
/// the provider keeps from a server would otherwise cause a refresh with every call.
const REFUSAL_PAUSE_MS: u64 = 30_000;
/// Most sign-ins that are tried for a caller who may use any of their person's.
const TRIED_MAX: usize = 3;

const NO_SIGN_IN: &str = "it needs a sign-in with a browser, which this person lacks: sign in from an application that opens one";
const NO_TOKEN: &str =
    "the sign-in has no token of the identity provider that is still good: sign in again";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct HeldToken {
    token: Hidden,
    until_ms: u64,
}

/// Each is kept only while some server needs it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct HeldTokens {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    access: Option<HeldToken>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    id: Option<HeldToken>,
    /// When the sign-in was last refreshed because the provider had refused one of these.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    refused_ms: Option<u64>,
}

/// The token that stands for a caller in an exchange.
#[derive(Clone)]
pub struct SubjectToken {
    pub kind: TokenKind,
    pub token: Hidden,
    /// The sign-in that holds it. `None`: the caller has sent it.
    held_by: Option<Name>,
}

impl SubjectToken {
    pub fn of_caller(token: Hidden) -> Self {
        Self {
            kind: TokenKind::Access,
            token,
            held_by: None,
        }
    }

    /// Whether a new sign-in of this caller would replace it. A client that has come with an
    /// assertion borrows the token of another sign-in.
    pub fn is_replaceable_by(&self, identity: &Identity) -> bool {
        self.held_by.is_none_or(|name| is_callers(name, identity))
    }
}

fn is_callers(name: Name, identity: &Identity) -> bool {
    identity.sign_in.id == Some(name.id())
}

/// Why a person's sign-ins give no token. Each has a sentence.
pub enum NoSubject {
    /// The caller's own sign-in can give none any more, so their client must sign in again.
    Ended(String),
    /// The person can mend that, and is told.
    Lacking(String),
    Unavailable(String),
}

impl From<String> for NoSubject {
    fn from(why: String) -> Self {
        Self::Unavailable(why)
    }
}

impl HeldTokens {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The tokens to keep after this answer of the provider. Some refreshes bring no ID token.
    pub fn after(&self, issued: &Issued, view: &View) -> Self {
        let held = |token: &Option<Hidden>, end_ms: u64| {
            let token = token
                .clone()
                .filter(|token| token.0.len() <= TOKEN_BYTES_MAX)?;
            // The last twentieth of its life is left for the way to the provider.
            let until_ms = end_ms - end_ms.saturating_sub(issued.asked_ms) / 20;
            Some(HeldToken { token, until_ms })
        };
        let life_ms = issued
            .life_s
            .map_or(UNDATED_MS, |life_s| life_s.saturating_mul(1_000));
        let id_end_ms = issued
            .id_token
            .as_ref()
            .and_then(|token| Jwt::of_provider(&token.0).ok()?.claims.end_ms());
        let mut next = Self {
            refused_ms: self.refused_ms,
            ..Self::default()
        };
        for auth in view.servers.values().filter_map(|server| server.auth()) {
            if auth.mode() == Some(OAuthMode::IdJag) {
                next.id = held(&issued.id_token, id_end_ms.unwrap_or(0)).or(self.id.clone());
            } else if auth.exchanges() {
                next.access = held(&issued.access, issued.asked_ms.saturating_add(life_ms));
            }
        }
        next
    }

    fn get(&self, kind: TokenKind, now_ms: u64) -> Option<Hidden> {
        let held = if kind == TokenKind::Id {
            &self.id
        } else {
            &self.access
        };
        let good = held.as_ref().filter(|held| now_ms < held.until_ms)?;
        Some(good.token.clone())
    }
}

impl OwnTokens {
    /// A token of the provider for the caller with this identity. If the provider has `refused` the
    /// one that is held, the sign-in is refreshed first.
    pub(in crate::auth) async fn subject(
        self: &Arc<Self>,
        view: &Arc<View>,
        identity: &Identity,
        kind: TokenKind,
        refused: Option<&Hidden>,
    ) -> Result<SubjectToken, NoSubject> {
        let sign_ins = self.sign_ins(&view.auth)?;
        let mut why_not = NO_SIGN_IN.to_owned();
        for name in self.holding(&sign_ins, view, identity, kind).await? {
            match self.held_by(name, view, kind, refused).await {
                Ok((kind, token)) => {
                    let held_by = Some(name);
                    return Ok(SubjectToken {
                        kind,
                        token,
                        held_by,
                    });
                }
                Err(NoSubject::Lacking(why)) => why_not = why,
                Err(NoSubject::Ended(why)) if !is_callers(name, identity) => why_not = why,
                Err(other) => return Err(other),
            }
        }
        Err(NoSubject::Lacking(why_not))
    }

    /// Keeps the `claims` with which the provider has refused a token for the next sign-in.
    pub(in crate::auth) async fn keep_challenge(
        &self,
        view: &View,
        identity: &Identity,
        subject: &SubjectToken,
        claims: Option<&str>,
    ) -> Result<(), String> {
        match subject.held_by {
            Some(name) => self.note_challenge(view, name, claims).await?,
            None => *lock(&identity.challenge) = claims.map(Box::from),
        }
        Ok(())
    }

    /// The token of one sign-in. One that has expired is renewed under the claim that a client's
    /// refresh takes too, so the two never spend the same refresh token.
    async fn held_by(
        self: &Arc<Self>,
        name: Name,
        view: &Arc<View>,
        kind: TokenKind,
        refused: Option<&Hidden>,
    ) -> Result<(TokenKind, Hidden), NoSubject> {
        let lacking = |why: &str| NoSubject::Lacking(why.to_owned());
        let issuer = view.auth.with_own_tokens();
        let issuer = issuer.ok_or_else(|| lacking(NO_TOKEN))?;
        let sign_ins = self.sign_ins(&view.auth)?;
        let began = clock::instant();
        let mut is_refreshed = false;
        while clock::since(began) < CLAIM_WAIT {
            let stored = sign_ins.read(&name.key()).await?;
            let (mut record, version) = stored.ok_or_else(|| lacking(NO_TOKEN))?;
            let now_ms = self.now_ms();
            // Some providers void the access token at a refresh, so that is awaited.
            if now_ms < record.rotation.claimed_until_ms {
                sleep(CLAIM_POLL.max(clock::since(began) / 10)).await;
                continue;
            }
            if let Some(token) = record.held.get(kind, now_ms) {
                let refused_ms = record.held.refused_ms;
                let may_refresh = record.refresh.is_some()
                    && refused_ms.is_none_or(|at_ms| at_ms + REFUSAL_PAUSE_MS <= now_ms);
                if Some(&token) != refused || !is_refreshed && !may_refresh {
                    return Ok((kind, token));
                }
                record.held.refused_ms = Some(now_ms);
            }
            let ended = || NoSubject::Ended(NO_TOKEN.to_owned());
            let refresh = record.refresh.clone().ok_or_else(ended)?;
            match (is_refreshed, kind) {
                // A provider may take its refresh token in the place of an ID token.
                (true, TokenKind::Id) => return Ok((TokenKind::Refresh, refresh)),
                (true, _) => return Err(lacking(NO_TOKEN)),
                (false, _) => {}
            }
            record.rotation.claimed_until_ms = now_ms + CLAIM.as_millis() as u64;
            if sign_ins.write(&name.key(), version, Some(&record)).await? {
                let exchange = Exchange {
                    node: self.clone(),
                    view: view.clone(),
                    issuer: issuer.clone(),
                    name,
                };
                exchange.renew_held(record, refresh).await?;
                is_refreshed = true;
            }
        }
        Err("another request has not finished refreshing this sign-in"
            .to_owned()
            .into())
    }

    /// The caller's own sign-in. The page for people has none, and takes those that were used
    /// last. So does a sign-in by an assertion, but only for a token that all of the person's
    /// clients share anyway.
    async fn holding(
        &self,
        sign_ins: &SignIns<'_>,
        view: &View,
        identity: &Identity,
        kind: TokenKind,
    ) -> Result<Vec<Name>, String> {
        let mut all = sign_ins.all(Some(&identity.key)).await?;
        let now_ms = self.now_ms();
        all.retain(|(name, record)| !name.is_shared() && !record.is_over(*name, view, now_ms));
        let mut own = identity.sign_in.id.as_ref();
        let is_asserted = all
            .iter()
            .any(|(name, _)| name.is_of_assertion() && own == Some(&name.id()));
        own.take_if(|_| is_asserted && kind == TokenKind::Id);
        all.retain(|(name, _)| !name.is_of_assertion() && own.is_none_or(|id| name.id() == *id));
        all.sort_by_key(|(_, record)| std::cmp::Reverse(record.rotation.rotated_ms));
        Ok(all.iter().take(TRIED_MAX).map(|(name, _)| *name).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_is_read_and_written() {
        let stored = r#"{"access":{"token":"a","until_ms":100},"id":{"token":"i","until_ms":200}}"#;
        let held: HeldTokens = serde_json::from_str(stored).unwrap();
        assert_eq!(held.get(TokenKind::Access, 99), Some(Hidden("a".into())));
        assert_eq!(held.get(TokenKind::Access, 100), None);
        assert_eq!(held.get(TokenKind::Id, 100), Some(Hidden("i".into())));
        assert_eq!(serde_json::to_string(&held).unwrap(), stored);
    }
}
