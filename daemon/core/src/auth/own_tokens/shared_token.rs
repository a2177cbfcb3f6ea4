//! One refresh token of the provider for all sign-ins of a person.
//!
//! Dex keeps one for each person and client, and the gateway is one client, so a second sign-in
//! would end the first. With other providers each sign-in keeps its own: a new sign-in must not
//! revive a stolen one that the provider has ended.

use super::{
    exchange::{CLAIM, CLAIM_POLL, CLAIM_WAIT},
    sign_ins::{IDLE_MS, Name, SignInRecord, SignIns},
};
use crate::auth::{
    identity::{Identities, Issued, VouchError},
    oauth::{Habits, random_text},
};
use daemon_base::{
    clock,
    view::{Hidden, Issuer, SignInTag},
};
use proto::oauth::Rotation;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

const REPLACEMENT_WAIT: Duration = Duration::from_secs(1);

pub(super) fn shares_token(issuer: &Issuer) -> bool {
    Habits::of(&issuer.name, issuer.provider).keeps_one_refresh_token
}

impl SignIns<'_> {
    /// Makes the provider's token in this record the shared one, unless its person has one already.
    pub async fn share(
        &self,
        name: Name,
        record: &SignInRecord,
        now_ms: u64,
    ) -> Result<(), String> {
        let shared = SignInRecord {
            seed: Hidden(random_text()),
            rotation: Rotation {
                expires_ms: now_ms + IDLE_MS,
                ..Rotation::default()
            },
            held: Default::default(),
            ..record.clone()
        };
        let key = name.shared().key();
        if self.read(&key).await?.is_none() {
            self.write(&key, self.version(&key).await?, Some(&shared))
                .await?;
        }
        Ok(())
    }

    /// Replaces the shared token, if there is one. Its new seed tells that to a refresh that runs.
    pub async fn replace_shared(&self, name: Name, token: &Hidden) -> Result<(), String> {
        let key = name.shared().key();
        while let Some((mut shared, version)) = self.read(&key).await? {
            shared.seed = Hidden(random_text());
            shared.refresh = Some(token.clone());
            shared.rotation.claimed_until_ms = 0;
            shared.rotation.expires_ms = clock::now().unix_ms + IDLE_MS;
            // The token lasts as long as the sign-ins that use it, and no end of an earlier one covers it.
            shared.access.sign_in = Some(SignInTag {
                id: None,
                began_ms: clock::now().unix_ms,
            });
            if self.write(&key, version, Some(&shared)).await? {
                break;
            }
        }
        Ok(())
    }

    /// Spends the shared token, while the person's other sign-ins wait. `None`: there is none.
    pub async fn refresh_shared(
        &self,
        identities: &Identities,
        issuer: &Arc<Issuer>,
        name: Name,
    ) -> Option<Result<Issued, VouchError>> {
        let (mut shared, token) = match self.claim_shared(identities, name).await {
            Ok(claimed) => claimed?,
            Err(why) => return Some(Err(VouchError::Unavailable(why))),
        };
        // The token is that of the latest sign-in, whose scopes may not be those of the record.
        let issued = identities.refresh(issuer, &token, "").await;
        if matches!(issued, Err(VouchError::Refused(_))) {
            // A sign-in that has just replaced the token needs a moment to store the new one.
            sleep(REPLACEMENT_WAIT).await;
        }
        let seed = shared.seed.clone();
        shared.rotation.claimed_until_ms = 0;
        if let Ok(issued) = &issued {
            shared.refresh = issued.refresh.clone().or(shared.refresh);
            shared.rotation.expires_ms = identities.directory.now_ms() + IDLE_MS;
        }
        let key = name.shared().key();
        let stored = async {
            loop {
                let Some((_, version)) = self
                    .read(&key)
                    .await?
                    .filter(|(known, _)| known.seed == seed)
                else {
                    return Err("a new sign-in has replaced the provider's token".to_owned());
                };
                if self.write(&key, version, Some(&shared)).await? {
                    return Ok(());
                }
            }
        };
        Some(stored.await.map_err(VouchError::Unavailable).and(issued))
    }

    async fn claim_shared(
        &self,
        identities: &Identities,
        name: Name,
    ) -> Result<Option<(SignInRecord, Hidden)>, String> {
        let key = name.shared().key();
        let began = clock::instant();
        while clock::since(began) < CLAIM_WAIT {
            let Some((mut shared, version)) = self.read(&key).await? else {
                return Ok(None);
            };
            let now_ms = identities.directory.now_ms();
            if now_ms < shared.rotation.claimed_until_ms {
                sleep(CLAIM_POLL).await;
                continue;
            }
            shared.rotation.claimed_until_ms = now_ms + CLAIM.as_millis() as u64;
            if self.write(&key, version, Some(&shared)).await? {
                return Ok(shared.refresh.clone().map(|token| (shared, token)));
            }
        }
        Err("another sign-in of this person has not finished its refresh".to_owned())
    }
}
