//! What operators and people do with a gateway's credentials: connect, enter keys, disconnect. A sign-in that one node begins,
//! any other can finish.

use super::{
    Credentials, Problem, SHARED,
    authorize::{self, Callback, is_same, parameter},
    discovery,
    fetch::Fetcher,
    record::{self, Record},
    store::{self, CLIENT, Store},
};
use crate::{
    clock,
    view::{Hidden, HttpTarget, OAuthMode, View},
};
use aws_lc_rs::hmac;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use proto::{
    admin::connections::{Connection, ConnectionState},
    vault::{Change, Query},
};
use std::sync::Arc;

pub const CALLBACK: &str = "/oauth/callback";
pub(super) const CLIENT_DOCUMENT: &str = "/oauth/client.json";
/// Longest personal key, bytes.
pub(super) const KEY_BYTES_MAX: usize = 3 << 10;

/// The holder that stands for a person, by the hash of issuer and subject.
pub fn person_holder(key: &str) -> String {
    format!("person/{key}")
}

/// The holder that stands for a grant with a token.
pub fn grant_holder(id: &str) -> String {
    format!("grant/{id}")
}

/// Who connects.
#[derive(Clone)]
pub struct Holder {
    pub key: String,
    /// What operators see.
    pub name: String,
}

/// What a person is shown before they connect.
#[derive(Default)]
pub(super) struct Outlook {
    pub is_connected: bool,
    /// The authorization server; `None`: only keys are asked for.
    pub issuer: Option<String>,
    pub scopes: Vec<String>,
}

/// Names a person at a server, and only the gateway can make it. It is no secret: it opens nothing without that person.
fn tag(vault_key: &Hidden, server: &str, person: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, vault_key.0.as_bytes());
    let tag = hmac::sign(&key, format!("link {server} {person}").as_bytes());
    tag.as_ref()[..10]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect()
}

impl Credentials {
    /// Where the person with this key connects a server. `base` is the gateway's URL.
    pub fn link(&self, base: &str, server: &str, person: &str) -> String {
        let query = self
            .store
            .keys()
            .map(|keys| format!("?for={}", tag(&keys[0], server, person)));
        format!("{base}/connect/{server}{}", query.unwrap_or_default())
    }

    /// Whether a link with this tag was made for this person.
    pub(super) fn is_for(&self, theirs: &str, server: &str, person: &str) -> bool {
        let keys = self.store.keys().unwrap_or_default();
        keys.iter()
            .any(|key| is_same(&tag(key, server, person), theirs))
    }

    pub(super) async fn outlook(
        self: &Arc<Self>,
        target: &HttpTarget,
        holder: String,
    ) -> Result<Outlook, Problem> {
        self.run(target, async move |this, target| {
            let (record, _) = this.place(&target, &holder).read().await?;
            let mut outlook = Outlook {
                is_connected: record.connection.is_some() || !record.keys.is_empty(),
                ..Outlook::default()
            };
            if let Some(oauth) = target
                .oauth()
                .filter(|oauth| oauth.mode == OAuthMode::Person)
            {
                let fetcher = Fetcher::new(&target, oauth.issuer.as_deref()).await?;
                let provider = discovery::required(&fetcher, oauth, None).await?;
                outlook.scopes = record.scopes_at(&provider);
                outlook.issuer = Some(provider.metadata.issuer);
            }
            Ok(outlook)
        })
        .await
    }

    /// Begins a sign-in at the server's authorization server, and returns the link to it. `base` is the gateway's URL.
    /// With `browser`, only a browser that has this cookie can finish it.
    pub async fn begin(
        self: &Arc<Self>,
        target: &HttpTarget,
        holder: Holder,
        base: &str,
        browser: Option<Hidden>,
    ) -> Result<String, Problem> {
        let named = format!("{} {}", target.server, holder.key);
        let callback = Callback {
            redirect_uri: format!("{base}{CALLBACK}"),
            state: self.seal("state", &named)?,
            document: Some(format!("{base}{CLIENT_DOCUMENT}")),
        };
        self.run(target, async move |this, target| {
            let place = this.place(&target, &holder.key);
            let oauth = target.oauth().cloned().unwrap_or_default();
            let (link, mut pending) = authorize::begin(&place, &oauth, None, callback).await?;
            pending.browser = browser;
            let wait = |record: &mut Record| {
                (record.name, record.pending) = (holder.name.clone(), Some(pending.clone()));
            };
            place.update(wait).await?;
            Ok(link)
        })
        .await
    }

    /// Finishes a sign-in with the query of its callback and the nonces in its browser's cookies, and returns the server's name.
    pub(super) async fn finish(
        self: &Arc<Self>,
        view: &View,
        query: String,
        nonces: Vec<String>,
    ) -> Result<(String, String), Problem> {
        let unknown = || {
            Problem::NotConnected(
                "This link was used already, or a newer one has replaced it.".into(),
            )
        };
        let state = parameter(&query, "state").ok_or_else(unknown)?;
        let named = self.unseal("state", &state).ok_or_else(unknown)?;
        let (server, holder) = named.split_once(' ').ok_or_else(unknown)?;
        let target = view.servers.get(server).and_then(|server| server.http());
        let holder = holder.to_owned();
        self.run(target.ok_or_else(unknown)?, async move |this, target| {
            let (place, mut taken) = (this.place(&target, &holder), None);
            let take = |record: &mut Record| {
                taken = record.pending.take_if(|pending| is_same(&pending.state.0, &state));
            };
            place.update(take).await?;
            let pending = taken.ok_or_else(unknown)?;
            let is_other = |ours: &Hidden| !nonces.iter().any(|theirs| is_same(&ours.0, theirs));
            if pending.browser.as_ref().is_some_and(is_other) {
                let why = "This sign-in was begun in another browser, so nothing was connected. If somebody sent you \
                           the link, they may have wanted your account.";
                return Err(Problem::NotConnected(why.into()));
            }
            let oauth = target.oauth().cloned().unwrap_or_default();
            authorize::finish(&place, &oauth, pending, &query).await?;
            this.changed(&target, &holder);
            tracing::info!(server = %target.server, holder, "connected");
            Ok((target.server.to_string(), holder))
        })
        .await
    }

    /// Stores personal keys, by the names of their headers.
    pub async fn enter_keys(
        self: &Arc<Self>,
        target: &HttpTarget,
        holder: Holder,
        keys: Vec<(String, Hidden)>,
    ) -> Result<(), Problem> {
        self.run(target, async move |this, target| {
            let enter = |record: &mut Record| {
                record.keys.extend(keys.iter().cloned());
                (record.name, record.since_ms) = (holder.name.clone(), clock::now().unix_ms);
            };
            this.place(&target, &holder.key).update(enter).await?;
            this.changed(&target, &holder.key);
            Ok(())
        })
        .await
    }

    /// Ends a holder's connection and forgets its keys. Returns whether there were any.
    pub async fn disconnect(
        self: &Arc<Self>,
        target: &HttpTarget,
        holder: &str,
    ) -> Result<bool, Problem> {
        let holder = holder.to_owned();
        self.run(target, async move |this, target| {
            let ended = authorize::disconnect(&this.place(&target, &holder), target.oauth()).await;
            this.changed(&target, &holder);
            ended
        })
        .await
    }

    /// Deletes everything of a server, which may be gone, without opening it. Returns how many records there were.
    pub async fn forget(&self, server: &str) -> Result<u64, Problem> {
        let (mut count, prefix) = (0, format!("{server} "));
        loop {
            let (records, _) = self.stored(server, "", u32::MAX).await?;
            let (Store::Vault(peers, _), false) = (&self.store, records.is_empty()) else {
                self.entries.retain(|key, _| !key.starts_with(&prefix));
                return Ok(count);
            };
            for record in records {
                count += u64::from(holder_of(&record) != CLIENT);
                let change = Change {
                    key: record.key,
                    expect: None,
                    value: None,
                };
                let deleted = peers.handle().change_vault(change).await;
                deleted
                    .map_err(store::unanswered)?
                    .map_err(store::unanswered)?;
            }
        }
    }

    /// A page of a server's connections, and the holder after which the next one begins.
    pub async fn connections(
        &self,
        target: &HttpTarget,
        after: &str,
        most: u32,
    ) -> Result<(Vec<Connection>, Option<String>), Problem> {
        self.store.keys()?;
        let (records, has_more) = self.stored(&target.server, after, most).await?;
        let mut rows = Vec::new();
        for stored in records.iter().filter(|stored| holder_of(stored) != CLIENT) {
            let holder = holder_of(stored);
            let (record, _) = self.place(target, holder).opened(&stored.value)?;
            rows.push(row(holder, record));
        }
        let next = records.last().filter(|_| has_more);
        Ok((rows, next.map(|last| holder_of(last).to_owned())))
    }

    async fn stored(
        &self,
        server: &str,
        after: &str,
        most: u32,
    ) -> Result<(Vec<proto::vault::Record>, bool), Problem> {
        let Store::Vault(peers, _) = &self.store else {
            return Ok((Vec::new(), false));
        };
        let query = Query::List {
            prefix: format!("{server}/"),
            after: format!("{server}/{after}"),
            most,
        };
        let page = peers
            .handle()
            .vault(query)
            .await
            .map_err(store::unanswered)?;
        let has_more = page.total > page.records.len() as u64;
        Ok((page.records, has_more))
    }

    /// A text for a browser to keep, which every node can open for the same purpose.
    pub(super) fn seal(&self, purpose: &str, text: &str) -> Result<String, Problem> {
        let sealed = record::seal(&self.store.keys()?[0], &[purpose], text.into());
        Ok(URL_SAFE_NO_PAD.encode(sealed))
    }

    pub(super) fn unseal(&self, purpose: &str, sealed: &str) -> Option<String> {
        let sealed = URL_SAFE_NO_PAD.decode(sealed).ok()?;
        let (text, _) = record::open(&self.store.keys().ok()?, &[purpose], &sealed)?;
        String::from_utf8(text).ok()
    }
}

/// A key as it was pasted, if a header can carry it.
pub fn checked_key(text: &str) -> Result<Hidden, String> {
    let key = text.trim_matches(|c: char| c.is_whitespace() || proto::doc::is_invisible(c));
    match key {
        "" => Err("the key is empty".into()),
        _ if key.len() > KEY_BYTES_MAX => Err(format!("the key has over {KEY_BYTES_MAX} bytes")),
        _ if !key.bytes().all(|byte| (b' '..=b'~').contains(&byte)) => {
            Err("the key has several lines, or characters that are not ASCII".into())
        }
        _ => Ok(Hidden(key.to_owned())),
    }
}

fn holder_of(record: &proto::vault::Record) -> &str {
    record.key.split_once('/').map_or("", |(_, holder)| holder)
}

fn row(holder: &str, record: Record) -> Connection {
    let is_waiting = record
        .pending
        .iter()
        .any(|pending| pending.expires_ms > clock::now().unix_ms);
    let state = match &record.connection {
        Some(_) if !record.wanted.is_empty() => ConnectionState::NeedsScopes,
        Some(_) => ConnectionState::Connected,
        None if is_waiting => ConnectionState::Waiting,
        None if record.lost.is_some() || record.keys.is_empty() => ConnectionState::Ended,
        None => ConnectionState::Connected,
    };
    let since = jiff::Timestamp::from_second((record.since_ms / 1_000) as i64).ok();
    Connection {
        holder: holder.to_owned(),
        name: if holder == SHARED {
            String::new()
        } else {
            record.name.clone()
        },
        state,
        since: since
            .filter(|_| record.since_ms > 0)
            .map(|at| at.to_string()),
        scopes: record.scopes(),
        keys: record.keys.keys().cloned().collect(),
        reason: record.lost,
    }
}
