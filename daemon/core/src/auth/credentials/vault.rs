//! The cluster's vault as operators see it: lists of connections, what is left of deleted servers, and the change of its key.

use super::{
    Credentials, Problem, SHARED, grant_holder,
    record::Record,
    renew::NOT_RENEWABLE,
    store::{CLIENT, open_stored, unanswered},
};
use daemon_base::view::{HttpTarget, OAuth, OAuthMode, View};
use futures_util::future::join_all;
use proto::{
    admin::connections::{Connection, ConnectionState, VaultCounts, VaultPage},
    identity::Claims,
};
use proto_ledger::vault::{Change, Query, Record as SealedRecord};
use std::collections::HashSet;

/// Most records of one page of a survey, and most that are written at once.
const SURVEY_MAX: u32 = 500;
const WRITES_MAX: usize = 16;

/// The server and the holder of a record.
pub(super) fn split_key(record: &SealedRecord) -> (&str, &str) {
    record.key.split_once('/').unwrap_or_default()
}

impl Credentials {
    /// Deletes everything of a server, which may be gone, without opening it. Returns how many records there were.
    pub async fn forget(&self, server: &str) -> Result<u64, Problem> {
        let (deleted, outcome) = self.delete_all(server).await;
        outcome.map(|()| {
            deleted
                .iter()
                .filter(|stored| split_key(stored).1 != CLIENT)
                .count() as u64
        })
    }

    pub async fn has_record(&self, server: &str, holder: &str) -> Result<bool, Problem> {
        Ok(!self
            .stored(Query::One(format!("{server}/{holder}").into()))
            .await?
            .0
            .is_empty())
    }

    /// Deletes one holder's record without opening it. Returns whether there was one.
    pub async fn forget_holder(&self, server: &str, holder: &str) -> Result<bool, Problem> {
        match self
            .stored(Query::One(format!("{server}/{holder}").into()))
            .await?
            .0
            .first()
        {
            Some(stored) => self.delete(stored).await,
            None => Ok(false),
        }
    }

    /// Returns the records that were deleted, also if the others could not be.
    pub(super) async fn delete_all(
        &self,
        server: &str,
    ) -> (Vec<SealedRecord>, Result<(), Problem>) {
        let mut deleted = Vec::new();
        let outcome = async {
            loop {
                let (records, _) = self.stored(of_server(server, "", u32::MAX)).await?;
                if records.is_empty() {
                    return Ok(());
                }
                for stored in records {
                    if self.delete(&stored).await? {
                        deleted.push(stored);
                    }
                }
            }
        }
        .await;
        self.entries.retain(|key, _| key.server != server);
        (deleted, outcome)
    }

    /// `false`: the record has changed since it was read, and stays.
    async fn delete(&self, stored: &SealedRecord) -> Result<bool, Problem> {
        let Some(handle) = self.store.handle() else {
            return Ok(false);
        };
        let change = Change {
            key: stored.key.clone(),
            expect: Some(stored.version),
            value: None,
        };
        Ok(handle
            .change_vault(change)
            .await
            .map_err(unanswered)?
            .is_ok())
    }

    /// A page of a server's connections, and the holder after which the next one begins.
    pub async fn connections(
        &self,
        target: &HttpTarget,
        after: &str,
        most: u32,
    ) -> Result<(Vec<Connection>, Option<String>), Problem> {
        self.store.keys()?;
        self.rows(of_server(&target.server, after, most), |holder, sealed| {
            let (record, _) = self.place(target, holder).opened(sealed)?;
            Ok(row(holder, record, target.oauth(), self.store.now_ms()))
        })
        .await
    }

    /// As [`Self::connections`], with a row for each set of claims that a record has of its holder.
    pub async fn owners(
        &self,
        target: &HttpTarget,
        after: &str,
        most: u32,
    ) -> Result<(Vec<(String, Claims)>, Option<String>), Problem> {
        self.store.keys()?;
        let rows = self.rows(of_server(&target.server, after, most), |holder, sealed| {
            let (record, _) = self.place(target, holder).opened(sealed)?;
            let claims = record.names.unwrap_or_else(|| {
                let mut claims = Claims::default();
                claims.set("sub", &record.name);
                claims
            });
            Ok((holder.to_owned(), claims))
        });
        rows.await
    }

    /// As [`Self::connections`], for a server that is gone.
    pub async fn orphans(
        &self,
        server: &str,
        after: &str,
        most: u32,
    ) -> Result<(Vec<Connection>, Option<String>), Problem> {
        let record = Record {
            lost: Some(format!(
                "no server uses it: `tollgate server disconnect {server} --all` deletes it"
            )),
            ..Record::default()
        };
        self.rows(of_server(server, after, most), |holder, _| {
            Ok(row(holder, record.clone(), None, 0))
        })
        .await
    }

    async fn rows<T>(
        &self,
        query: Query,
        row: impl Fn(&str, &[u8]) -> Result<T, Problem>,
    ) -> Result<(Vec<T>, Option<String>), Problem> {
        let (records, has_more) = self.stored(query).await?;
        let holders = records
            .iter()
            .filter(|stored| split_key(stored).1 != CLIENT);
        let rows = holders
            .map(|stored| row(split_key(stored).1, &stored.value))
            .collect::<Result<_, _>>()?;
        Ok((
            rows,
            records
                .last()
                .filter(|_| has_more)
                .map(|last| split_key(last).1.to_owned()),
        ))
    }

    /// Counts a page of all records. With `reseals`, those that need an old key are first sealed with the present one.
    pub async fn survey(
        &self,
        view: &View,
        after: String,
        reseals: bool,
    ) -> Result<VaultPage, Problem> {
        let query = Query::List {
            prefix: String::new(),
            after,
            most: SURVEY_MAX,
        };
        let (records, has_more) = self.stored(query).await?;
        let grants: HashSet<_> = view
            .grants
            .values()
            .map(|grant| grant_holder(&grant.id))
            .collect();
        let mut page = VaultPage {
            next: records
                .last()
                .filter(|_| has_more)
                .map(|last| last.key.to_string()),
            ..VaultPage::default()
        };
        let mut outdated = Vec::new();
        // The table also has pins and running tasks, which the vault key does not seal.
        for stored in records.iter().filter(|stored| !stored.key.starts_with('#')) {
            let (name, holder) = split_key(stored);
            let target = view.servers.get(name).and_then(|server| server.http());
            let opened = target.and_then(|target| {
                open_stored(&view.auth.vault_keys, target, holder, &stored.value)
            });
            let has_old_key = opened.as_ref().is_some_and(|(_, position)| *position > 0);
            let is_used = target
                .is_some_and(|target| target.auth.iter().any(|auth| auth.is_stored()))
                && (!holder.starts_with(&grant_holder("")) || grants.contains(holder));
            outdated.extend(
                target
                    .filter(|_| has_old_key && reseals)
                    .map(|target| self.place(target, holder)),
            );
            page.add(VaultCounts {
                server: name.to_owned(),
                records: 1,
                old_key: (has_old_key && !reseals).into(),
                unreadable: opened.is_none().into(),
                orphaned: (!is_used).into(),
            });
        }
        for batch in outdated.chunks(WRITES_MAX) {
            for resealed in join_all(batch.iter().map(|place| place.reseal())).await {
                resealed?;
                page.resealed += 1;
            }
        }
        Ok(page)
    }

    /// Also says whether there are more.
    async fn stored(&self, query: Query) -> Result<(Vec<SealedRecord>, bool), Problem> {
        let Some(handle) = self.store.handle() else {
            return Ok((Vec::new(), false));
        };
        let page = handle.vault(query).await.map_err(unanswered)?;
        let has_more = page.total > page.records.len() as u64;
        Ok((page.records, has_more))
    }
}

fn of_server(server: &str, after: &str, most: u32) -> Query {
    Query::List {
        prefix: format!("{server}/"),
        after: format!("{server}/{after}"),
        most,
    }
}

/// What operators and people are shown of a record.
pub(super) fn row(holder: &str, record: Record, oauth: Option<&OAuth>, now_ms: u64) -> Connection {
    // The next call renews such a token, without a refresh token.
    let asserts = oauth.is_some_and(|oauth| oauth.mode == OAuthMode::IdJag);
    let unusable = record
        .connection
        .as_ref()
        .zip(oauth)
        .and_then(|(connection, oauth)| {
            let has_run_out = connection.tokens.refresh.is_none()
                && connection.tokens.has_expired(now_ms)
                && !asserts;
            connection
                .terms
                .conflict(oauth)
                .or(connection.refusal.clone())
                .or(has_run_out.then(|| NOT_RENEWABLE.into()))
        });
    let tokens = record
        .connection
        .as_ref()
        .filter(|_| unusable.is_none())
        .map(|connection| &connection.tokens);
    let reason = unusable.or(record.lost.clone());
    let state = match tokens {
        Some(_) if !record.wanted.is_empty() => ConnectionState::NeedsScopes,
        Some(_) => ConnectionState::Connected,
        None if record
            .pending
            .iter()
            .any(|pending| pending.expires_ms > now_ms) =>
        {
            ConnectionState::Waiting
        }
        None if reason.is_some() || record.keys.is_empty() => ConnectionState::Ended,
        None => ConnectionState::Connected,
    };
    let time = |ms: u64| {
        Some(
            jiff::Timestamp::from_second((ms / 1_000) as i64)
                .ok()?
                .to_string(),
        )
    };
    Connection {
        holder: holder.to_owned(),
        name: if holder == SHARED {
            String::new()
        } else {
            record.name.clone()
        },
        state,
        since: time(record.since_ms).filter(|_| record.since_ms > 0),
        scopes: record.scopes(),
        keys: record.keys.keys().cloned().collect(),
        reason,
        renewable: tokens.map(|tokens| tokens.refresh.is_some() || asserts),
        until: tokens
            .filter(|tokens| tokens.refresh.is_none() && !asserts)
            .and_then(|tokens| time(tokens.expires_ms?)),
    }
}
