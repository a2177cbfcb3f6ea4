//! Ends connections, here and at their authorization servers (RFC 7009). A connection is gone here whatever those say.

use super::{
    Credentials, Problem, SHARED,
    record::{Connection, Record},
    store::CLIENT,
    vault::split_key,
};
use crate::auth::oauth::Parameters;
use daemon_base::{
    clock,
    net::fetch::Fetcher,
    view::{HttpTarget, OAuth},
};
use futures_util::future::join_all;
use std::sync::Arc;

/// Most revocations at once.
const BATCH_MAX: usize = 32;
/// An authorization server that takes this long to fail a whole batch is not sent the others.
const SILENCE: std::time::Duration = std::time::Duration::from_secs(5);

/// What a disconnection has done.
#[derive(Clone, Copy, Debug, Default)]
pub struct Disconnection {
    /// How many holders had a connection or a key.
    pub count: u64,
    /// How many of them may still have a valid token.
    pub unrevoked: u64,
}

/// Returns whether the authorization server has confirmed the revocation.
pub(super) async fn tokens(target: &HttpTarget, connection: Connection) -> bool {
    let Connection {
        mut terms,
        tokens,
        replaced,
        ..
    } = connection;
    // Settings that are meant for another issuer or client, above all their secret, do not go to this one.
    let unconfigured = OAuth::default();
    let oauth = target
        .oauth()
        .filter(|oauth| terms.conflict(oauth).is_none())
        .unwrap_or(&unconfigured);
    let Some(url) = oauth
        .endpoints
        .revocation
        .clone()
        .or(terms.revocation_endpoint.clone())
    else {
        return false;
    };
    let Ok(fetcher) = Fetcher::of_authorization_server(target).await else {
        return false;
    };
    let _ = terms.adopt_secret(target, &fetcher, oauth).await;
    let client = terms.credentials(oauth, &url);
    let all = replaced
        .into_iter()
        .chain([tokens.refresh.unwrap_or(tokens.access)]);
    let replies = join_all(
        all.map(|token| client.post(&fetcher, &url, Parameters::of([("token", &*token.0)]))),
    )
    .await;
    replies.into_iter().all(|reply| {
        reply.is_ok_and(|reply| {
            reply.status.is_success() && daemon_base::net::fetch::json(&reply)["error"].is_null()
        })
    })
}

/// Whether a removed record leaves a token behind that may be valid.
async fn stays_valid(target: &HttpTarget, record: Record) -> bool {
    match record.connection {
        Some(connection) => {
            !Box::pin(tokens(target, connection)).await || record.has_dropped_tokens
        }
        None => record.is_unreadable() || record.has_dropped_tokens,
    }
}

impl Credentials {
    /// Ends a holder's connection and forgets its keys. Returns whether there were any.
    pub async fn disconnect(
        self: &Arc<Self>,
        target: &HttpTarget,
        holder: &str,
    ) -> Result<bool, Problem> {
        Ok(self.revoke(target, holder).await?.count > 0)
    }

    /// As [`Self::disconnect`], and says whether the token was revoked.
    pub async fn revoke(
        self: &Arc<Self>,
        target: &HttpTarget,
        holder: &str,
    ) -> Result<Disconnection, Problem> {
        let holder = holder.to_owned();
        self.run(target, async move |this, target| {
            let place = this.place(&target, &holder);
            let record = place.remove().await?;
            this.changed(&target, &holder);
            // Whoever disconnects to start afresh must not meet a client that the authorization server has forgotten.
            if holder == SHARED {
                let _ = place.of_client().remove().await;
            } else if let Some(pending) = &record.pending {
                place.forget_client(&pending.terms.client).await;
            }
            Ok(Disconnection {
                count: (record.connection.is_some()
                    || record.lost.is_some()
                    || !record.keys.is_empty())
                .into(),
                unrevoked: stays_valid(&target, record).await.into(),
            })
        })
        .await
    }

    /// Ends everybody's connection to a server. It goes on if its caller leaves.
    pub async fn revoke_all(
        self: &Arc<Self>,
        target: &HttpTarget,
    ) -> Result<Disconnection, Problem> {
        self.run(target, async move |this, target| {
            // All are deleted first, so that a slow authorization server keeps nobody connected.
            let (deleted, outcome) = this.delete_all(&target.server).await;
            let mut done = Disconnection::default();
            let mut is_silent = false;
            for batch in deleted.chunks(BATCH_MAX) {
                let began = clock::instant();
                let holders = batch.iter().filter(|stored| split_key(stored).1 != CLIENT);
                let left = join_all(holders.map(async |stored| {
                    match this
                        .place(&target, split_key(stored).1)
                        .opened(&stored.value)
                    {
                        Ok((record, _)) if !is_silent => stays_valid(&target, record).await,
                        Ok(_) | Err(_) => true,
                    }
                }))
                .await;
                done.count += left.len() as u64;
                done.unrevoked += left.iter().filter(|stays| **stays).count() as u64;
                is_silent |= clock::since(began) >= SILENCE && !left.contains(&false);
            }
            outcome.map(|()| done)
        })
        .await
    }
}
