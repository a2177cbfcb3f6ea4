//! The records of people, in the ledger. Every node can so say who a subject is, whom a name stands
//! for, and what they may do, also after a restart.
//!
//! [`Directory::note`] queues a sighting, and [`Directory::keep`] writes it off the way of any
//! call.

use super::record::{Listed, Sighting};
use crate::state::storage::for_each_record;
use cluster::handle::{Error, Handle};
use daemon_base::{
    clock, lock,
    view::{Auth, split_grant_id},
};
use futures_util::{StreamExt as _, stream};
use proto::{
    admin::{
        approvals::Approval,
        connections::{VaultCounts, VaultPage},
    },
    identity::{Claims, PersonName},
};
use proto_ledger::vault::{Change, Query, Record, Refusal};
use std::{
    collections::HashMap,
    sync::{Mutex, OnceLock},
    time::Duration,
};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

const PREFIX: &str = "#person/";
const DAY_MS: u64 = 86_400_000;
/// For how long somebody who is away is kept. Reports of usage go back as far.
const KEPT_MS: u64 = 400 * DAY_MS;
/// Beyond this number, those who have been away longest are deleted.
const PEOPLE_MAX: usize = 100_000;
/// Most people who wait to be written, and most who are written at once.
const QUEUED_MAX: usize = 10_000;
const AT_ONCE: usize = 8;
/// Most sightings of one person that wait.
const OF_PERSON_MAX: usize = 8;
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long a sign-in or a token waits for a record. Both work without one.
const WAIT: Duration = Duration::from_secs(2);
/// What `tollgate vault` calls these records. No server can have this name.
const SURVEYED_AS: &str = "(people)";

/// Names that were stored before `auth.names: false` are not shown either.
fn shown(mut listed: Listed, auth: &Auth) -> Listed {
    if auth
        .issuer(&listed.issuer)
        .is_some_and(|issuer| !issuer.shows_names)
    {
        listed.names = PersonName::default();
    }
    listed
}

/// `None`: there is no record, and none of these begins one.
fn after(known: Option<Listed>, sightings: &[Sighting]) -> Option<Listed> {
    sightings.iter().fold(known, |known, sighting| {
        let begun = || sighting.begins_record.then(|| Listed::empty(sighting));
        Some(known.or_else(begun)?.after(sighting))
    })
}

#[derive(Default)]
pub struct Directory {
    cluster: OnceLock<Handle>,
    queued: Mutex<HashMap<String, Vec<Sighting>>>,
    has_queued: Notify,
}

impl Directory {
    /// Without a cluster the directory stays empty.
    pub fn keep_in(&self, cluster: Handle) {
        let _ = self.cluster.set(cluster);
    }

    /// The ledger's time, by which sign-ins, their ends and claims are dated.
    pub fn now_ms(&self) -> u64 {
        let now = clock::now();
        self.cluster
            .get()
            .map_or(now.unix_ms, |cluster| cluster.ledger_ms(now))
    }

    pub(in crate::auth) fn note(&self, sighting: Sighting) {
        let mut queued = lock(&self.queued);
        // Strangers must not take the places of people with a grant.
        let most = QUEUED_MAX / if sighting.begins_record { 1 } else { 2 };
        if self.cluster.get().is_some() && queued.len() < most {
            let waiting = queued.entry(sighting.identity.key.to_string()).or_default();
            waiting.retain(|earlier| !sighting.replaces(earlier));
            if waiting.len() < OF_PERSON_MAX {
                waiting.push(sighting);
            }
            self.has_queued.notify_one();
        }
    }

    /// Writes a sighting, or queues it if the ledger does not answer. Returns the date of the
    /// claims that the record then has from a sign-in.
    pub async fn write(&self, sighting: Sighting) -> Option<u64> {
        let writing = store(self.cluster.get()?, std::slice::from_ref(&sighting));
        if let Ok(Ok(listed)) = timeout(WAIT, writing).await {
            return Some(listed?.vouched(&sighting.auth)?.1);
        }
        self.note(sighting);
        None
    }

    /// The person with this key, with what this node has not written yet.
    pub async fn get(&self, auth: &Auth, key: &str) -> Result<Option<Listed>, Error> {
        let Some(cluster) = self.cluster.get() else {
            return Ok(None);
        };
        let queued = lock(&self.queued).get(key).cloned().unwrap_or_default();
        let listed = match read(cluster, key).await {
            Ok((known, _)) => after(known, &queued),
            Err(error) => Some(after(None, &queued).ok_or(error)?),
        };
        Ok(listed.map(|listed| shown(listed, auth)))
    }

    /// Puts back into a token's claims those that were too long for it, if the ledger answers.
    /// A token from an assertion also gets those that it lacks, if the provider has confirmed them
    /// within a day. Returns until when those hold.
    pub(in crate::auth) async fn restore(
        &self,
        auth: &Auth,
        key: &str,
        claims: &mut Claims,
    ) -> Option<u64> {
        let listed = timeout(WAIT, self.get(auth, key)).await.ok()?.ok()??;
        let (whole, recorded_ms) = listed.vouched(auth)?;
        claims.restore(&whole, recorded_ms);
        let until_ms = recorded_ms + DAY_MS;
        let is_completed = claims.needs_record() && self.now_ms() < until_ms;
        if is_completed {
            claims.complete_by_record(whole);
        }
        is_completed.then_some(until_ms)
    }

    /// Everybody whom `is_wanted` accepts, by key.
    pub async fn find(
        &self,
        auth: &Auth,
        is_wanted: impl Fn(&Listed) -> bool,
    ) -> Result<Vec<Listed>, Error> {
        let mut found = Vec::new();
        if let Some(cluster) = self.cluster.get() {
            let keep = |record: Record| {
                let listed = Listed::parse(&record.value).map(|listed| shown(listed, auth));
                found.extend(listed.filter(&is_wanted));
            };
            for_each_record(cluster, PREFIX, keep).await?;
        }
        Ok(found)
    }

    /// Adds the name of the person who has asked, if the ledger has it.
    pub async fn name_asker(&self, auth: &Auth, approval: &mut Approval) {
        if let (_, Some(key)) = split_grant_id(&approval.grant)
            && let Ok(Some(listed)) = self.get(auth, key).await
        {
            approval.names = listed.names;
        }
    }

    /// Writes whoever is queued, until it is dropped.
    pub async fn keep(&self) {
        let Some(cluster) = self.cluster.get() else {
            return;
        };
        loop {
            self.has_queued.notified().await;
            let queued = lock(&self.queued).clone();
            let store = async |(key, sightings): (String, Vec<Sighting>)| {
                let is_stored = store(cluster, &sightings).await.is_ok();
                let mut queued = lock(&self.queued);
                if let Some(waiting) = queued.get_mut(&key).filter(|_| is_stored) {
                    waiting.retain(|new| !sightings.iter().any(|stored| stored.is_same(new)));
                    if waiting.is_empty() {
                        queued.remove(&key);
                    }
                }
                is_stored
            };
            let stored = stream::iter(queued).map(store).buffer_unordered(AT_ONCE);
            if !stored.all(std::future::ready).await {
                sleep(RETRY_PAUSE).await;
                self.has_queued.notify_one();
            }
        }
    }

    /// Adds the records whose claims need an old key to a survey of the vault. With `reseals`, they
    /// are sealed with the present one.
    pub async fn survey(
        &self,
        auth: &Auth,
        reseals: bool,
        page: &mut VaultPage,
    ) -> Result<(), Error> {
        let Some(cluster) = self.cluster.get().filter(|_| !auth.vault_keys.is_empty()) else {
            return Ok(());
        };
        let mut all = Vec::new();
        for_each_record(cluster, PREFIX, |record| all.push(record)).await?;
        for record in all {
            tokio::task::coop::consume_budget().await;
            let listed = Listed::parse(&record.value);
            let Some(resealed) = listed.and_then(|listed| listed.resealed(auth)) else {
                continue;
            };
            if reseals {
                // A record that has changed meanwhile is counted by the next survey.
                let _ = cluster
                    .change_vault(change(&resealed, record.version))
                    .await?;
                page.resealed += 1;
            }
            page.add(VaultCounts {
                server: SURVEYED_AS.to_owned(),
                records: 1,
                old_key: (!reseals).into(),
                ..VaultCounts::default()
            });
        }
        Ok(())
    }

    /// Deletes those who have been away for too long, or are too many.
    pub async fn sweep(&self) -> Result<(), Error> {
        let Some(cluster) = self.cluster.get() else {
            return Ok(());
        };
        let mut all = Vec::new();
        let note = |own: Record| all.push((own.changed_ms, own.key, own.version));
        for_each_record(cluster, PREFIX, note).await?;
        all.sort_unstable();
        let surplus = all.len().saturating_sub(PEOPLE_MAX);
        let oldest_ms = cluster.ledger_ms(clock::now()).saturating_sub(KEPT_MS);
        let away = all.partition_point(|(changed_ms, ..)| *changed_ms < oldest_ms);
        for (_, key, version) in all.into_iter().take(surplus.max(away)) {
            let deletion = Change {
                key,
                expect: Some(version),
                value: None,
            };
            // A refusal means that the person has called again.
            let _ = cluster.change_vault(deletion).await?;
        }
        Ok(())
    }
}

fn name(key: &str) -> std::sync::Arc<str> {
    format!("{PREFIX}{key}").into()
}

fn change(listed: &Listed, version: u64) -> Change {
    Change {
        key: name(&listed.key()),
        expect: Some(version),
        value: Some(serde_json::json!(listed).to_string().into_bytes().into()),
    }
}

/// A person's record and its version, which is 0 if there is none.
async fn read(cluster: &Handle, key: &str) -> Result<(Option<Listed>, u64), Error> {
    let stored = cluster.vault(Query::One(name(key))).await?.records.pop();
    Ok(stored.map_or((None, 0), |stored| {
        (Listed::parse(&stored.value), stored.version)
    }))
}

/// Adds sightings of one person to their record. Most say what it has already, and cost no write.
async fn store(cluster: &Handle, sightings: &[Sighting]) -> Result<Option<Listed>, Error> {
    let key = sightings.first().map_or("", |first| &first.identity.key);
    loop {
        let (known, version) = read(cluster, key).await?;
        let next = after(known.clone(), sightings);
        let Some(next) = next.filter(|next| Some(next) != known.as_ref()) else {
            return Ok(known);
        };
        match cluster.change_vault(change(&next, version)).await? {
            Ok(_) => return Ok(Some(next)),
            Err(Refusal::Changed(_)) => {}
            // A full ledger only leaves this person without a record.
            Err(Refusal::Full | Refusal::TooLarge) => return Ok(None),
        }
    }
}
