//! Renews a stored connection. Of all processes that share it, one spends its refresh token: an authorization server that sees
//! a rotated one twice ends the connection (RFC 9700 §4.14).
//!
//! ```text
//! claim the record ─► ask for tokens ─► store them, which ends the claim
//!                     └─ one task, which outlives its caller and which the end of the process waits for ─┘
//! ```

use super::{
    Problem,
    record::{Connection, Record},
    revoke,
    store::Place,
    tokens::{NoToken, Tokens},
};
use crate::auth::oauth::renewals::{self, RENEWAL_WAIT};
use daemon_base::{
    clock,
    net::fetch::Fetcher,
    tasks::spawn_local,
    view::{Hidden, OAuth},
};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The answer to a refresh token is waited for until this much of the claim is left. Giving up loses the connection if the token
/// was spent.
const STORE_MARGIN: Duration = Duration::from_secs(5);
/// How long a claim keeps others from renewing. In a cluster it also covers a partition after the answer.
const FILE_CLAIM: Duration = Duration::from_secs(50);
const CLUSTER_CLAIM: Duration = Duration::from_secs(120);
/// How long a claim that has run out is still respected. After an outage of the whole cluster, its owner stores its tokens first.
const CLAIM_GRACE: Duration = Duration::from_secs(5);
const CLAIM_POLL: Duration = Duration::from_millis(50);
/// How long and how often new tokens are offered to a store that does not take them.
const STORE_WAIT: Duration = Duration::from_secs(86_400);
const STORE_PAUSE: Duration = Duration::from_millis(500);
/// A refresh token that was refused in words that leave its fate open is not tried for this long.
const REFUSED_PAUSE_MS: u64 = 300_000;

pub(super) const NOT_RENEWABLE: &str = "its token has ended, and there is no refresh token";

const INTERRUPTED: &str = "a renewal was interrupted, and may have spent its refresh token";

/// The record at a place, renewed if its access token is due or is the one that the server has refused. It has no connection
/// that cannot be used. With it comes why a token that is still good was not renewed.
pub(super) async fn current(
    place: &Place<'_>,
    oauth: &OAuth,
    refused: Option<&Hidden>,
) -> Result<(Record, Option<Problem>), Problem> {
    let began = clock::instant();
    let mut claims = ClaimWatch::new(if place.store.is_of_node() {
        CLUSTER_CLAIM
    } else {
        FILE_CLAIM
    });
    let ended = |mut record: Record, why| {
        record.end(why, oauth);
        Ok((record, None))
    };
    loop {
        let (mut record, version) = place.read().await?;
        let Some(connection) = &mut record.connection else {
            return Ok((record, None));
        };
        if let Some(why) = connection.terms.conflict(oauth) {
            return ended(record, why);
        }
        let now_ms = place.store.now_ms();
        let is_accepted =
            refused != Some(&connection.tokens.access) && !connection.tokens.has_expired(now_ms);
        if connection.tokens.refresh.is_none() {
            if is_accepted {
                return Ok((record, None));
            }
            // Only the status changes. The next call tries the token again, since one 401 may be the server's mistake.
            if connection.refusal.replace(NOT_RENEWABLE.into()).is_none() {
                let _ = place.write(version, &record).await;
            }
            return ended(record, NOT_RENEWABLE.into());
        }
        if let Some(why) = connection.refusal.clone()
            && now_ms < connection.retry_ms
            && !connection.terms.has_old_secret(oauth)
        {
            return ended(record, why);
        }
        let is_usable = is_accepted && connection.refusal.is_none();
        let is_claimed = claims.holds(connection.claimed_ms, now_ms, clock::since(began));
        if is_usable && (is_claimed || !connection.tokens.is_due(now_ms)) {
            return Ok((record, None));
        }
        // Whoever has left this claim was killed, or is cut off and will still store the new tokens.
        if !is_claimed && connection.claimed_ms != 0 && !connection.keeps_refresh_token {
            connection.refusal = Some(INTERRUPTED.into());
            connection.retry_ms = u64::MAX;
            if place.write(version, &record).await? {
                return ended(record, INTERRUPTED.into());
            }
        } else if !is_claimed {
            let renewal = Renewal {
                place,
                oauth,
                is_usable,
            };
            match Box::pin(renewal.claim(record.clone(), version, claims.life)).await {
                Ok(Some(renewed)) => {
                    return match renewed
                        .connection
                        .as_ref()
                        .and_then(|connection| connection.refusal.clone())
                    {
                        Some(why) => ended(renewed, why),
                        None => Ok((renewed, None)),
                    };
                }
                Ok(None) => {}
                Err(problem) if is_usable => return Ok((record, Some(problem))),
                Err(problem) => return Err(problem),
            }
        }
        if clock::since(began) > RENEWAL_WAIT {
            return Err("another process has not finished renewing its token"
                .to_owned()
                .into());
        }
        sleep((clock::since(began) / 10).clamp(CLAIM_POLL, STORE_PAUSE)).await;
    }
}

/// Judges the claims of others while this process waits.
struct ClaimWatch {
    life: Duration,
    /// The claim that was seen last, and how long this process had waited when it first saw that.
    seen: (u64, Duration),
}

impl ClaimWatch {
    fn new(life: Duration) -> Self {
        Self {
            life,
            seen: (0, Duration::ZERO),
        }
    }

    /// A clock that was set back cannot make a claim last longer than its life, since `waited` does not follow it.
    fn holds(&mut self, claimed_ms: u64, now_ms: u64, waited: Duration) -> bool {
        if self.seen.0 != claimed_ms {
            self.seen = (claimed_ms, waited);
        }
        claimed_ms != 0
            && waited - self.seen.1
                < if claimed_ms > now_ms {
                    self.life
                } else {
                    CLAIM_GRACE
                }
    }
}

struct Renewal<'a> {
    place: &'a Place<'a>,
    oauth: &'a OAuth,
    /// The access token is still good, so a refusal changes nothing unless it is beyond doubt.
    is_usable: bool,
}

impl Renewal<'_> {
    /// Claims the record's connection and renews it. `None`: somebody else has changed the record first.
    async fn claim(
        &self,
        mut record: Record,
        version: u64,
        life: Duration,
    ) -> Result<Option<Record>, Problem> {
        let Self {
            place,
            oauth,
            is_usable,
        } = *self;
        let Some(connection) = &mut record.connection else {
            return Ok(Some(record));
        };
        let mut fetcher = Fetcher::of_authorization_server(place.target).await?;
        if !connection
            .terms
            .adopt_secret(place.target, &fetcher, oauth)
            .await?
        {
            // The tokens stay, so that disconnecting can revoke them.
            connection.refusal =
                Some("it names another authorization server than when it was connected".into());
            record.forget_scopes();
            return Ok(place.write(version, &record).await?.then_some(record));
        }
        fetcher.wait = life - STORE_MARGIN;
        fetcher.outlasts_freeze = true;
        connection.claimed_ms = place.store.now_ms() + life.as_millis() as u64;
        let claimed = connection.clone();
        let running = renewals::begin();
        let unconfirmed = match place.write(version, &record).await {
            Ok(true) => None,
            Ok(false) => return Ok(None),
            Err(problem) => Some(problem),
        };
        let is_confirmed = unconfirmed.is_none();
        let store = place.store.clone();
        let target = place.target.clone();
        let holder = place.holder.to_owned();
        let oauth = oauth.clone();
        let task = spawn_local(async move {
            let _running = running.filter(|_| is_confirmed);
            let place = Place {
                store: &store,
                target: &target,
                holder: &holder,
            };
            let renewal = Renewal {
                place: &place,
                oauth: &oauth,
                is_usable,
            };
            match is_confirmed {
                true => renewal.spend(&fetcher, claimed).await,
                // The claim may have been written all the same, and would be taken for an interrupted renewal.
                false => renewal.store(|record| release(record, &claimed)).await,
            }
        });
        if let Some(problem) = unconfirmed {
            return Err(problem);
        }
        match timeout(RENEWAL_WAIT, task).await {
            Ok(Ok(renewed)) => renewed.map(Some),
            Ok(Err(_)) | Err(_) => Err("its renewed token could not be stored yet"
                .to_owned()
                .into()),
        }
    }

    /// Sends the refresh token, and stores the result before anybody uses it.
    async fn spend(&self, fetcher: &Fetcher, claimed: Connection) -> Result<Record, Problem> {
        let Self { place, oauth, .. } = *self;
        let terms = &claimed.terms;
        let answer = terms
            .refresh(fetcher, oauth, &claimed.tokens, place.store.now_ms())
            .await;
        // Only a process that was suspended fails after its claim. It may have missed the answer, so the claim stays as a sign.
        if let Err(failure) = &answer
            && !failure.is_answered
            && place.store.now_ms() > claimed.claimed_ms
        {
            return Err(failure.why.clone().into());
        }
        let record = self
            .store(|record| self.settle(record, &claimed, &answer))
            .await?;
        match answer {
            // The disconnection has revoked only the tokens from before this renewal.
            Ok(tokens) if record.connection.is_none() => {
                Box::pin(revoke::tokens(
                    place.target,
                    Connection { tokens, ..claimed },
                ))
                .await;
            }
            Ok(_) => {}
            Err(failure) if failure.has_forgotten(&terms.client) => {
                place.forget_client(&terms.client).await
            }
            Err(failure) if failure.is_dead_token() || failure.is_refusal && !self.is_usable => {}
            Err(failure) => return Err(failure.why.into()),
        }
        Ok(record)
    }

    /// Changes the record, however long its store is away.
    async fn store(&self, change: impl Fn(&mut Record)) -> Result<Record, Problem> {
        let began = clock::instant();
        loop {
            match self.place.update(&change).await {
                Err(_) if clock::since(began) < STORE_WAIT => sleep(STORE_PAUSE).await,
                stored => return stored,
            }
        }
    }

    fn settle(&self, record: &mut Record, claimed: &Connection, answer: &Result<Tokens, NoToken>) {
        release(record, claimed);
        // Its holder may have disconnected or connected again meanwhile.
        let Some(connection) = record
            .connection
            .as_mut()
            .filter(|connection| connection.tokens == claimed.tokens)
        else {
            return;
        };
        connection.claimed_ms = 0;
        match answer {
            Ok(tokens) => {
                let refresh = tokens.refresh.clone().or(claimed.tokens.refresh.clone());
                connection.keeps_refresh_token = refresh == claimed.tokens.refresh;
                connection.tokens = Tokens {
                    refresh,
                    ..tokens.clone()
                };
                connection.refusal = None;
            }
            Err(failure)
                if failure.is_dead_token() || failure.has_forgotten(&claimed.terms.client) =>
            {
                record.end(failure.why.clone(), self.oauth)
            }
            // The cause may be a mistyped secret or a firewall's page, which must not cost everybody their connection.
            Err(failure) if failure.is_refusal && !self.is_usable => {
                connection.refusal = Some(failure.why.clone());
                connection.retry_ms = self.place.store.now_ms() + REFUSED_PAUSE_MS;
            }
            Err(_) => {}
        }
    }
}

/// Ends this claim, and takes back what others have concluded from it.
fn release(record: &mut Record, claimed: &Connection) {
    if let Some(connection) = &mut record.connection
        && connection.claimed_ms == claimed.claimed_ms
    {
        connection.claimed_ms = 0;
        connection.refusal.clone_from(&claimed.refusal);
        connection.retry_ms = claimed.retry_ms;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_holds_for_a_grace_after_its_end_and_never_beyond_its_life() {
        let mut claims = ClaimWatch::new(FILE_CLAIM);
        assert!(!claims.holds(0, 1_000, Duration::ZERO));
        assert!(claims.holds(500, 1_000, Duration::ZERO));
        assert!(!claims.holds(500, 1_000, CLAIM_GRACE));
        assert!(claims.holds(u64::MAX, 1_000, CLAIM_GRACE));
        assert!(claims.holds(u64::MAX, 1_000, CLAIM_GRACE + FILE_CLAIM - STORE_MARGIN));
        assert!(!claims.holds(u64::MAX, 1_000, CLAIM_GRACE + FILE_CLAIM));
    }
}
