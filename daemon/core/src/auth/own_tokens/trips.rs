//! The trips of a browser to the provider during a client's sign-in. Mostly there is one.
//!
//! Two things become known only after the first. The provider may refuse `offline_access`, which it
//! does not list. And only now is it known who the person is, so only now can a challenge be found
//! that the provider has set them (see `challenges`). A person who does not meet that challenge is
//! signed in without it. Each of these happens once at most.

use super::{Endpoint, Reply};
use crate::auth::{
    html::{self, SIGN_IN},
    identity::{Arrival, Lasting, SignIn},
};
use daemon_base::sign_in::SignInError;
use proto::oauth::Authorization;
use serde::{Deserialize, Serialize};

/// Begins what a client's sign-in carries through the provider.
pub const CARRIED: &str = "{";

/// What a person has consented to, and what their earlier trips have shown.
#[derive(Serialize, Deserialize)]
pub(super) struct Pending {
    /// The fingerprint of the client's id.
    pub client: String,
    #[serde(default)]
    pub client_name: Option<String>,
    pub scope: String,
    pub asked: Authorization,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_offline_refused: bool,
    #[serde(default)]
    pub challenge: ChallengeTrip,
}

/// Where a sign-in is with respect to the trip that carries a challenge.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum ChallengeTrip {
    #[default]
    Before,
    During,
    Failed,
}

impl Pending {
    pub fn read(carried: &str) -> Result<Self, SignInError> {
        serde_json::from_str(carried).map_err(|_| SignInError::Stale)
    }

    fn lasting(&self) -> Lasting<'_> {
        Lasting {
            scope: &self.scope,
            is_offline_refused: self.is_offline_refused,
            claims: None,
        }
    }
}

impl Endpoint<'_> {
    /// Sends the browser to the provider.
    pub(super) async fn depart(
        self,
        pending: &Pending,
        claims: Option<&str>,
    ) -> Result<Reply, SignInError> {
        let back = format!("{}{SIGN_IN}", self.visit.base);
        let sign_in = SignIn::new(&self.node.identities, self.view, &back)?;
        let lasting = Lasting {
            claims,
            ..pending.lasting()
        };
        let carried = serde_json::json!(pending).to_string();
        let departure = sign_in.begin_lasting(&carried, lasting).await?;
        Ok(html::redirect(
            &departure.location,
            &[&departure.set_cookie],
        ))
    }

    /// The scopes that a trip asks the provider for.
    pub(super) async fn asked_scope(self, pending: &Pending) -> Result<String, SignInError> {
        let sign_in = SignIn::new(&self.node.identities, self.view, "")?;
        sign_in.scope_of(pending.lasting()).await
    }

    /// Asks again without what the provider may have declined a trip for: a challenge, or the
    /// unlisted `offline_access`. Otherwise it returns the error.
    pub(in crate::auth) async fn recover(self, error: SignInError) -> Result<Reply, SignInError> {
        let SignInError::Declined {
            may_concern_scope,
            carried,
            ..
        } = &error
        else {
            return Err(error);
        };
        let Ok(mut pending) = Pending::read(carried) else {
            return Err(error);
        };
        if pending.challenge == ChallengeTrip::During {
            self.node.log(
                "a person has not met the provider's challenge",
                &error.to_string(),
            );
            pending.challenge = ChallengeTrip::Failed;
            return self.depart(&pending, None).await;
        }
        let declined = self.asked_scope(&pending).await?;
        pending.is_offline_refused = true;
        if *may_concern_scope && self.asked_scope(&pending).await? != declined {
            return self.depart(&pending, None).await;
        }
        Err(error)
    }

    /// Sends a person back to the provider with the challenge that it has set them, if there is
    /// one.
    pub(in crate::auth) async fn carry_challenge(
        self,
        arrival: &Arrival,
    ) -> Result<Option<Reply>, SignInError> {
        let mut pending = Pending::read(&arrival.carried)?;
        if pending.challenge != ChallengeTrip::Before {
            return Ok(None);
        }
        let taken = self.node.take_challenge(self.view, &arrival.identity.key);
        let Some(claims) = taken.await.map_err(SignInError::Ledger)? else {
            return Ok(None);
        };
        pending.challenge = ChallengeTrip::During;
        self.depart(&pending, Some(&claims)).await.map(Some)
    }
}
