//! The provider's wish to see a person again before it gives a token for some server, as Entra has
//! it under a policy of Conditional Access.
//!
//! ```text
//! an exchange is refused ─► note ─► the client gets 401: announce ─► its refresh is refused
//!                            └────► the person's next sign-in: take ─► a trip with `claims`
//! ```
//!
//! MCP clients know nothing of such challenges. They answer a 401 with a refresh, and sign in only
//! if that is refused. So the challenge waits in the record of the sign-in that has met it.
//!
//! A person may be unable to meet a challenge, and the provider may then keep their browser. They
//! must still be able to sign in for the other servers. So only a 401 ends a sign-in, and its
//! challenge is carried once. One that only lists have met is carried at most once an hour.

use super::{
    OwnTokens,
    sign_ins::{Name, SignInRecord},
};
use daemon_base::view::{Identity, View};
use serde::{Deserialize, Serialize};

/// How long an ended sign-in keeps its challenge at least. After that, the next sign-in meets the
/// challenge anew.
const KEPT_MS: u64 = 600_000;
const UNANNOUNCED_PAUSE_MS: u64 = 3_600_000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct ProviderChallenge {
    /// The parameter `claims` for the next sign-in. `None`: any new sign-in will do.
    claims: Option<String>,
    /// The sign-in's client has been told to sign in again.
    is_announced: bool,
    /// When a new sign-in has last taken it to the provider.
    carried_ms: Option<u64>,
}

/// Which of a person's challenges their new sign-in carries.
fn to_carry(challenges: &[&ProviderChallenge], now_ms: u64) -> Option<usize> {
    let is_awaited = |challenge: &&ProviderChallenge| {
        challenge.claims.is_some() && challenge.is_announced && challenge.carried_ms.is_none()
    };
    let last_ms = challenges
        .iter()
        .filter_map(|challenge| challenge.carried_ms)
        .max();
    let is_paused = last_ms.is_some_and(|at_ms| now_ms < at_ms + UNANNOUNCED_PAUSE_MS);
    let is_due = |challenge: &&ProviderChallenge| {
        challenge.claims.is_some() && !challenge.is_announced && !is_paused
    };
    let awaited = challenges.iter().position(is_awaited);
    awaited.or_else(|| challenges.iter().position(is_due))
}

impl SignInRecord {
    /// Takes the refresh token from a sign-in whose client has been told to sign in again, and
    /// returns whether it was such a one.
    pub(super) fn yield_to_challenge(&mut self, now_ms: u64) -> bool {
        let challenge = self.challenge.as_ref();
        if !challenge.is_some_and(|challenge| challenge.is_announced) {
            return false;
        }
        self.rotation.expires_ms = self.access.expires_ms.max(now_ms + KEPT_MS);
        self.refresh.take().is_some()
    }
}

impl OwnTokens {
    pub(super) async fn note_challenge(
        &self,
        view: &View,
        name: Name,
        claims: Option<&str>,
    ) -> Result<(), String> {
        let note = |record: &mut SignInRecord| {
            record.challenge.get_or_insert_default().claims = claims.map(str::to_owned);
        };
        self.update(view, name, note).await
    }

    /// Makes the next refresh of this caller fail if their sign-in has met a challenge. It must be
    /// done before the caller gets the 401.
    pub async fn announce_challenge(&self, view: &View, identity: &Identity) {
        let announce = |record: &mut SignInRecord| {
            if let Some(challenge) = &mut record.challenge {
                challenge.is_announced = true;
                challenge.carried_ms = None;
            }
        };
        let announced = async {
            for (name, _) in self.records(view, Some(&identity.key)).await? {
                if identity.sign_in.id == Some(name.id()) {
                    self.update(view, name, announce).await?;
                }
            }
            Ok::<_, String>(())
        };
        if let Err(why) = announced.await {
            self.log("a client cannot be made to sign in again", &why);
        }
    }

    /// The `claims` that a new sign-in of this person is to carry now, if any.
    pub(super) async fn take_challenge(
        &self,
        view: &View,
        person: &str,
    ) -> Result<Option<String>, String> {
        let records = self.records(view, Some(person)).await?;
        let (names, challenges): (Vec<_>, Vec<_>) = records
            .iter()
            .filter_map(|(name, record)| Some((*name, record.challenge.as_ref()?)))
            .unzip();
        let now_ms = self.now_ms();
        let Some(index) = to_carry(&challenges, now_ms) else {
            return Ok(None);
        };
        let note = |record: &mut SignInRecord| {
            record.challenge.get_or_insert_default().carried_ms = Some(now_ms);
        };
        self.update(view, names[index], note).await?;
        Ok(challenges[index].claims.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn challenge(is_announced: bool, carried_ms: Option<u64>) -> ProviderChallenge {
        ProviderChallenge {
            claims: Some("{}".into()),
            is_announced,
            carried_ms,
        }
    }

    #[test]
    fn each_401_is_followed_by_one_challenge_and_lists_by_one_in_an_hour() {
        let of_list = challenge(false, None);
        let awaited = challenge(true, None);
        let carried = challenge(true, Some(0));
        assert_eq!(to_carry(&[&of_list], 0), Some(0));
        assert_eq!(to_carry(&[&of_list, &carried, &awaited], 0), Some(2));
        assert_eq!(to_carry(&[&of_list, &carried], 0), None);
        assert_eq!(
            to_carry(&[&carried, &of_list], UNANNOUNCED_PAUSE_MS),
            Some(1)
        );
        assert_eq!(to_carry(&[&carried], UNANNOUNCED_PAUSE_MS), None);
    }
}
