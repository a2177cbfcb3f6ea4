//! The sign-ins in the ledger, one sealed record each. A code or a refresh token works only while
//! its record says so, and so a record that is missing refuses.
//!
//! ```text
//! #sign-in/<the person's key>/<the sign-in's id, and 16 more random hexadecimal digits>
//! ```

use super::{
    OwnTokens,
    challenges::ProviderChallenge,
    exchange::{CLAIM_POLL, CLAIM_WAIT},
    subjects::HeldTokens,
};
use crate::{
    auth::identity::{AccessToken, ClaimSources},
    state::storage::for_each_record,
};
use aws_lc_rs::{constant_time::verify_slices_are_equal, hmac};
use cluster::handle::Handle;
use daemon_base::{
    clock,
    hash::fingerprint,
    seal::vault,
    view::{Auth, Hidden, SignInTag, View},
};
use proto::{
    admin::connections::{VaultCounts, VaultPage},
    oauth::{Authorization, Rotation, Ticket},
};
use proto_ledger::{
    time::rfc3339,
    vault::{Change, Query, Record, Refusal, SIGN_IN_PREFIX as PREFIX},
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub(super) const VERSION: u32 = 1;
/// A sign-in ends when it has not been refreshed for this long.
pub(super) const IDLE_MS: u64 = 30 * 86_400_000;
/// Most sign-ins of one person with a browser, and most by assertions. A further one ends that which
/// was used longest ago.
const OF_PERSON_MAX: usize = 20;
/// What `tollgate vault` calls these records. No server can have this name.
const SURVEYED_AS: &str = "(sign-ins)";

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct SignInRecord {
    pub version: u32,
    /// The proofs of its tickets are derived from this.
    pub seed: Hidden,
    /// The fingerprint of its client's id.
    pub client: String,
    /// What that client calls itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_name: Option<String>,
    pub asked: Authorization,
    pub rotation: Rotation,
    /// What the last access token says, and the fingerprint of the key that has sealed it.
    pub access: AccessToken,
    pub access_key: String,
    /// How long its access tokens last.
    pub life_ms: u64,
    /// The provider's refresh token.
    pub refresh: Option<Hidden>,
    /// The scopes that are asked for with it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub refresh_scope: String,
    pub sources: ClaimSources,
    #[serde(default, skip_serializing_if = "HeldTokens::is_empty")]
    pub held: HeldTokens,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub challenge: Option<ProviderChallenge>,
}

/// Tells a sign-in from all others.
#[derive(Clone, Copy)]
pub(super) struct Name {
    person: [u8; 16],
    sign_in: [u8; 16],
}

impl Name {
    pub fn new(person_key: &str, sign_in: [u8; 16]) -> Self {
        let person = u128::from_str_radix(person_key, 16).unwrap_or_default();
        Self {
            person: person.to_be_bytes(),
            sign_in,
        }
    }

    /// That of a sign-in by an assertion, which has zeros in the place of the random digits.
    pub fn of_assertion(person_key: &str, id: [u8; 8]) -> Self {
        let number = u128::from(u64::from_be_bytes(id)) << 64;
        Self::new(person_key, number.to_be_bytes())
    }

    pub fn is_of_assertion(self) -> bool {
        self.sign_in[8..] == [0; 8] && !self.is_shared()
    }

    pub fn of(ticket: &Ticket) -> Self {
        Self {
            person: ticket.person,
            sign_in: ticket.sign_in,
        }
    }

    pub fn of_key(key: &str) -> Option<Self> {
        let (person, sign_in) = key.strip_prefix(PREFIX)?.split_once('/')?;
        Some(Self::new(
            person,
            u128::from_str_radix(sign_in, 16).ok()?.to_be_bytes(),
        ))
    }

    /// The record whose token of the provider all sign-ins of this person share. No ticket opens
    /// it.
    pub fn shared(self) -> Self {
        Self {
            sign_in: [0; 16],
            ..self
        }
    }

    pub fn is_shared(self) -> bool {
        self.sign_in == [0; 16]
    }

    pub fn person(self) -> String {
        format!("{:032x}", u128::from_be_bytes(self.person))
    }

    /// The id by which people and tokens name the sign-in.
    pub fn id(self) -> String {
        format!("{:016x}", u128::from_be_bytes(self.sign_in) >> 64)
    }

    fn prefix(self) -> String {
        format!("{PREFIX}{}/", self.person())
    }

    pub fn key(self) -> Arc<str> {
        format!(
            "{}{:032x}",
            self.prefix(),
            u128::from_be_bytes(self.sign_in)
        )
        .into()
    }
}

impl SignInRecord {
    /// A record without a date counts as older than every end.
    pub fn tag(&self, name: Name) -> SignInTag {
        SignInTag {
            id: Some(name.id()),
            began_ms: self.access.sign_in.as_ref().map_or(0, |tag| tag.began_ms),
        }
    }

    /// When it ends unless it is refreshed.
    pub fn until_ms(&self, auth: &Auth) -> u64 {
        let dated = self.access.sign_in.as_ref().zip(auth.with_own_tokens());
        let last_ms =
            dated.map(|(tag, issuer)| tag.began_ms + issuer.sign_in_max.as_millis() as u64);
        self.rotation.expires_ms.min(last_ms.unwrap_or(u64::MAX))
    }

    pub fn is_over(&self, name: Name, view: &View, now_ms: u64) -> bool {
        self.until_ms(&view.auth) <= now_ms || view.ends.cover(&name.person(), &self.tag(name))
    }

    pub fn ticket(&self, name: Name, generation: u32) -> Ticket {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.seed.0.as_bytes());
        let mut proof = [0; 32];
        proof.copy_from_slice(hmac::sign(&key, &generation.to_be_bytes()).as_ref());
        Ticket {
            person: name.person,
            sign_in: name.sign_in,
            generation,
            proof,
        }
    }

    pub fn has_issued(&self, ticket: &Ticket) -> bool {
        let own = self.ticket(Name::of(ticket), ticket.generation);
        verify_slices_are_equal(&own.proof, &ticket.proof).is_ok()
    }
}

/// The records with the keys that open them. Errors are sentences for the operator.
pub(super) struct SignIns<'a> {
    cluster: &'a Handle,
    keys: Arc<[Hidden]>,
}

pub(super) fn unanswered(error: impl std::fmt::Display) -> String {
    format!("the ledger cannot be used now: {error}")
}

impl SignIns<'_> {
    /// The key that seals.
    pub fn key(&self) -> &Hidden {
        &self.keys[0]
    }

    /// The record, and the place of the key that has opened it.
    fn open(&self, stored: &Record) -> Option<(SignInRecord, usize)> {
        let (json, place) = vault::open(&self.keys, &["sign-in", &stored.key], &stored.value)?;
        let record: SignInRecord = serde_json::from_slice(&json).ok()?;
        (record.version == VERSION).then_some((record, place))
    }

    /// The record with its version. One that no key opens counts as missing.
    pub async fn read(&self, key: &Arc<str>) -> Result<Option<(SignInRecord, u64)>, String> {
        let page = self.cluster.vault(Query::One(key.clone())).await;
        let stored = page.map_err(unanswered)?.records.pop();
        Ok(stored.and_then(|stored| Some((self.open(&stored)?.0, stored.version))))
    }

    /// The version of a record, even of one that no key opens. It is 0 if there is none.
    pub async fn version(&self, key: &Arc<str>) -> Result<u64, String> {
        let page = self.cluster.vault(Query::One(key.clone())).await;
        Ok(page
            .map_err(unanswered)?
            .records
            .pop()
            .map_or(0, |stored| stored.version))
    }

    /// Replaces or deletes the record of this version. Returns `false` if it has another by now.
    pub async fn write(
        &self,
        key: &Arc<str>,
        version: u64,
        record: Option<&SignInRecord>,
    ) -> Result<bool, String> {
        let sealed = record.map(|record| {
            let json = serde_json::json!(record).to_string().into_bytes();
            vault::seal(self.key(), &["sign-in", key], json).into()
        });
        let change = Change {
            key: key.clone(),
            expect: Some(version),
            value: sealed,
        };
        let changed = match self.cluster.change_vault(change.clone()).await {
            // The same change does nothing if the first has arrived.
            Err(_) => self.cluster.change_vault(change).await,
            changed => changed,
        };
        match changed.map_err(unanswered)? {
            Ok(_) => Ok(true),
            Err(Refusal::Changed(_)) => Ok(false),
            Err(refusal @ (Refusal::TooLarge | Refusal::Full)) => Err(unanswered(refusal)),
        }
    }

    /// Returns the sign-ins that must end to make room for this one.
    pub async fn create(&self, name: Name, record: &SignInRecord) -> Result<Vec<Name>, String> {
        self.write(&name.key(), 0, Some(record)).await?;
        // Sign-ins at several nodes at once each see the others here, so the bound holds.
        let mut own = self.list(&name.prefix()).await?;
        // A client that brings many assertions must not end its person's sign-ins with a browser.
        let is_alike =
            |other: Name| !other.is_shared() && other.is_of_assertion() == name.is_of_assertion();
        own.retain(|stored| Name::of_key(&stored.key).is_some_and(is_alike));
        own.sort_by_key(|stored| std::cmp::Reverse((stored.changed_ms, stored.version)));
        let surplus = own.iter().skip(OF_PERSON_MAX);
        Ok(surplus
            .filter_map(|stored| Name::of_key(&stored.key))
            .collect())
    }

    /// Those of one person or of all that a key opens.
    pub async fn all(&self, person: Option<&str>) -> Result<Vec<(Name, SignInRecord)>, String> {
        let prefix = person.map_or(PREFIX.to_owned(), |person| format!("{PREFIX}{person}/"));
        let mut all = Vec::new();
        for stored in self.list(&prefix).await? {
            all.extend(Name::of_key(&stored.key).zip(self.open(&stored).map(|opened| opened.0)));
            tokio::task::coop::consume_budget().await;
        }
        Ok(all)
    }

    /// Deletes a record, whatever a refresh has made of it meanwhile.
    pub async fn delete(&self, name: Name) -> Result<(), String> {
        let deletion = Change {
            key: name.key(),
            expect: None,
            value: None,
        };
        let deleted = self.cluster.change_vault(deletion).await;
        deleted.map(drop).map_err(unanswered)
    }

    async fn list(&self, prefix: &str) -> Result<Vec<Record>, String> {
        let mut all = Vec::new();
        let listing = for_each_record(self.cluster, prefix, |stored| all.push(stored));
        listing.await.map_err(unanswered)?;
        Ok(all)
    }
}

impl OwnTokens {
    pub(super) fn sign_ins(&self, auth: &Auth) -> Result<SignIns<'_>, String> {
        Ok(SignIns {
            cluster: &self.cluster,
            keys: self.identities.token_keys(auth)?,
        })
    }

    /// Changes a record if it is still there. A refresh that runs is awaited, because it would lose
    /// the provider's next refresh token if its record changed meanwhile.
    pub(super) async fn update(
        &self,
        view: &View,
        name: Name,
        change: impl Fn(&mut SignInRecord),
    ) -> Result<(), String> {
        let sign_ins = self.sign_ins(&view.auth)?;
        let began = clock::instant();
        while clock::since(began) < CLAIM_WAIT {
            let Some((stored, version)) = sign_ins.read(&name.key()).await? else {
                return Ok(());
            };
            let mut record = stored.clone();
            change(&mut record);
            if self.now_ms() < stored.rotation.claimed_until_ms {
                tokio::time::sleep(CLAIM_POLL).await;
            } else if record == stored
                || sign_ins.write(&name.key(), version, Some(&record)).await?
            {
                return Ok(());
            }
        }
        Err("another request has not finished refreshing this sign-in".to_owned())
    }

    /// Deletes the sign-ins that are over, and then their ends. One node of a cluster does that.
    pub async fn sweep(&self, view: &View) -> Result<(), String> {
        let auth = &view.auth;
        // A gateway that no longer issues tokens needs no key to find what is too old.
        let sign_ins = match auth.with_own_tokens() {
            Some(_) => self.sign_ins(auth)?,
            None => SignIns {
                cluster: &self.cluster,
                keys: Arc::default(),
            },
        };
        let now_ms = self.now_ms();
        for stored in sign_ins.list(PREFIX).await? {
            let is_over = match Name::of_key(&stored.key).zip(sign_ins.open(&stored)) {
                Some((name, (record, _))) => record.is_over(name, view, now_ms),
                None => stored.changed_ms + IDLE_MS <= now_ms,
            };
            if is_over {
                sign_ins.write(&stored.key, stored.version, None).await?;
            }
            tokio::task::coop::consume_budget().await;
        }
        self.delete_expired_ends().await
    }

    /// Adds the sign-ins to a survey of the vault. With `reseals`, those that need an old key are
    /// first sealed with the present one.
    pub async fn survey(
        &self,
        auth: &Auth,
        reseals: bool,
        page: &mut VaultPage,
    ) -> Result<(), String> {
        if auth.with_own_tokens().is_none() {
            return Ok(());
        }
        let sign_ins = self.sign_ins(auth)?;
        let present_key = fingerprint(&sign_ins.key().0);
        let mut needed_until_ms = 0;
        for stored in sign_ins.list(PREFIX).await? {
            // A sign-in whose key is gone has ended, and its person signs in again.
            let Some((record, place)) = sign_ins.open(&stored) else {
                continue;
            };
            if record.rotation.generation > 0 && record.access_key != present_key {
                needed_until_ms = needed_until_ms.max(record.access.expires_ms);
            }
            if place > 0 && reseals {
                // A record that has changed meanwhile was sealed anew by that change.
                sign_ins
                    .write(&stored.key, stored.version, Some(&record))
                    .await?;
                page.resealed += 1;
            }
            page.add(VaultCounts {
                server: SURVEYED_AS.to_owned(),
                records: 1,
                old_key: (place > 0 && !reseals).into(),
                ..VaultCounts::default()
            });
            tokio::task::coop::consume_budget().await;
        }
        page.tokens_need_old_key_until =
            (needed_until_ms > self.now_ms()).then(|| rfc3339(needed_until_ms));
        Ok(())
    }
}
