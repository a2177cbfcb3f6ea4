//! `oauth: id_jag`: the identity provider asserts who a person is, and the server's authorization
//! server takes that assertion for a token (MCP's enterprise-managed authorization).
//!
//! ```text
//! claim the record ─► the provider: an assertion ─► the server's issuer: a token ─► store both
//! ```
//!
//! Providers ration assertions. So one node asks while the others wait, all share the token, and
//! an assertion is used until it expires. While assertions are of no use, each further one is asked
//! for after twice the pause.

use super::{
    Credentials, Problem,
    challenge::{Challenge, union},
    configured::scope_basis,
    discovery,
    record::{Assertion, Connection, Record, Retries, Terms},
    tokens::{Client, Tokens},
};
use crate::auth::oauth::{JWT_BEARER, Parameters, metadata::is_same_issuer, renewals};
use daemon_base::{
    clock,
    net::fetch::Fetcher,
    view::{Account, Hidden, HttpTarget, OAuth, SignInTag},
};
use proto::identity::Jwt;
use proto_ledger::time::rfc3339;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const ID_JAG: &str = "urn:ietf:params:oauth:token-type:id-jag";
/// How long a node may take for both requests, and how long its claim keeps the others waiting.
const WORK_WAIT: Duration = Duration::from_secs(25);
const CLAIM_MS: u64 = 30_000;
const CLAIM_POLL: Duration = Duration::from_millis(50);
/// The provider is asked again after this time, however long the server's token lasts.
const TOKEN_MS_MAX: u64 = 86_400_000;
const FIRST_PAUSE_MS: u64 = 10_000;
const PAUSE_MS_MAX: u64 = 3_600_000;
const USELESS: &str = "the server refuses its token";

/// One call's need for a token.
pub(super) struct Redemption<'a> {
    pub credentials: &'a Credentials,
    pub target: &'a HttpTarget,
    pub oauth: &'a OAuth,
    pub caller: &'a Account,
    pub challenge: Option<Challenge>,
    /// The further scopes that the server has asked for.
    pub wanted: &'a [String],
    /// The token that the server has just refused.
    pub refused: Option<&'a Hidden>,
}

impl Redemption<'_> {
    /// The stored token or a new one. With it comes why a token that is still good was not renewed.
    pub async fn token(self) -> Result<(Connection, Option<Problem>), Problem> {
        let holder = self.caller.holder.as_deref().unwrap_or_default();
        let place = self.credentials.place(self.target, holder);
        let began = clock::instant();
        while clock::since(began) < renewals::RENEWAL_WAIT {
            let (mut record, version) = place.read().await?;
            if self.predates_sign_out(&record) {
                record.connection = None;
                record.assertion = None;
                record.retries = None;
            }
            let now_ms = place.store.now_ms();
            let is_claimed = now_ms < record.asking_until_ms;
            let usable =
                record
                    .connection
                    .clone()
                    .filter(|Connection { tokens, terms, .. }| {
                        self.fits(terms)
                            && self.refused != Some(&tokens.access)
                            && !tokens.has_expired(now_ms)
                    });
            if let Some(connection) = &usable
                && (is_claimed || !connection.tokens.is_due(now_ms))
            {
                return Ok((connection.clone(), None));
            }
            if is_claimed {
                sleep(CLAIM_POLL.max(clock::since(began) / 10)).await;
                continue;
            }
            let _running = renewals::begin();
            record.asking_until_ms = now_ms + CLAIM_MS;
            record.name = self
                .caller
                .identity
                .iter()
                .map(|identity| &*identity.subject)
                .collect();
            if !place.write(version, &record).await? {
                continue;
            }
            let late = || Err("no token came in time".to_owned().into());
            let redeemed = timeout(WORK_WAIT, self.redeem(&mut record)).await;
            let redeemed = redeemed.unwrap_or_else(|_| late());
            // The person may have been offboarded meanwhile, which has deleted the claim too.
            let settle = |stored: &mut Record| {
                if stored.asking_until_ms == record.asking_until_ms {
                    stored.assertion.clone_from(&record.assertion);
                    stored.retries.clone_from(&record.retries);
                    let is_useless = self.refused.is_some() && self.wanted.is_empty();
                    stored.settle(&redeemed, is_useless, now_ms);
                }
            };
            place.update(settle).await?;
            return match (redeemed, usable) {
                (Ok((tokens, terms)), _) => Ok((Connection::new(terms, tokens), None)),
                (Err(problem), Some(usable)) if !problem.is_refusal() => {
                    Ok((usable, Some(problem)))
                }
                (Err(problem), _) => Err(problem),
            };
        }
        Err("another node has not finished getting its token"
            .to_owned()
            .into())
    }

    /// What was obtained before a person was signed out everywhere is not used after it.
    fn predates_sign_out(&self, record: &Record) -> bool {
        let view = self
            .credentials
            .store
            .views
            .as_ref()
            .and_then(|views| views.load());
        let tag = SignInTag {
            id: None,
            began_ms: record.since_ms,
        };
        view.zip(self.caller.identity.as_ref())
            .is_some_and(|(view, identity)| view.ends.cover(&identity.key, &tag))
    }

    fn fits(&self, terms: &Terms) -> bool {
        terms.conflict(self.oauth).is_none()
            && terms.scope_basis == scope_basis(self.oauth)
            && self.wanted.iter().all(|scope| terms.scopes.contains(scope))
    }

    /// The record gets the new assertion even if the server refuses that.
    async fn redeem(&self, record: &mut Record) -> Result<(Tokens, Terms), Problem> {
        let Self { target, oauth, .. } = *self;
        let store = &self.credentials.store;
        let fetcher = Fetcher::of_authorization_server(target).await?;
        let provider = discovery::required(target, &fetcher, oauth, self.challenge.clone()).await?;
        let client = Client::configured(oauth, &provider.metadata);
        let client = client.ok_or_else(|| "it has no `client_id`".to_owned())?;
        let terms = provider.terms(oauth, client, union(&provider.scopes, self.wanted));
        let present = async |assertion: &Assertion| {
            let form = Parameters::of([
                ("grant_type", JWT_BEARER),
                ("assertion", &assertion.token.0),
                ("resource", &terms.resource),
            ]);
            terms.request(&fetcher, oauth, form, store.now_ms()).await
        };
        let now_ms = store.now_ms();
        let kept = record.assertion.as_ref();
        if let Some(kept) = kept.filter(|kept| kept.terms == terms && now_ms < kept.expires_ms) {
            match present(kept).await {
                Ok(tokens) => return Ok((tokens, terms)),
                // Some authorization servers take an assertion only once.
                Err(failure) if failure.is_refusal => {}
                Err(failure) => return Err(failure.into()),
            }
        }
        // A token that the server has taken before may just have expired, which is no failure.
        let lacks_scopes = self.refused.is_some() && !self.wanted.is_empty();
        let failure = record
            .lost
            .clone()
            .or(lacks_scopes.then(|| USELESS.to_owned()));
        let retries =
            failure.map(|why| Retries::next(record.retries.as_ref(), &terms, why, now_ms));
        let retries = retries.transpose()?;
        let token = self.ask_provider(&terms).await?;
        record.retries = retries.or(record.retries.take());
        let assertion = record.assertion.insert(self.read(token, &terms)?);
        let tokens = present(assertion).await?;
        Ok((tokens, terms))
    }

    /// Asks the caller's issuer, as the client through which people sign in there.
    async fn ask_provider(&self, terms: &Terms) -> Result<Hidden, Problem> {
        let at_provider = OAuth {
            mode: self.oauth.mode,
            params: self.oauth.params.clone(),
            ..OAuth::default()
        };
        let asked = [
            ("requested_token_type", ID_JAG),
            ("audience", self.audience(terms)),
            ("resource", &terms.resource),
        ];
        let exchange = self
            .credentials
            .begin_exchange(self.target, &at_provider, self.caller)?;
        Ok(exchange.token(&asked, &terms.scopes).await?.access)
    }

    fn audience<'s>(&'s self, terms: &'s Terms) -> &'s str {
        self.oauth.audience.as_ref().unwrap_or(&terms.issuer)
    }

    /// A provider that ignores what was asked for returns a token that is meant for others.
    fn read(&self, token: Hidden, terms: &Terms) -> Result<Assertion, Problem> {
        let is_asked = |audience: &str| {
            audience == self.audience(terms) || is_same_issuer(audience, &terms.issuer)
        };
        let jwt = Jwt::read(&token.0).ok();
        let jwt = jwt.filter(|jwt| jwt.is_assertion() && jwt.claims.audiences().any(is_asked));
        let expires_ms = jwt.and_then(|jwt| jwt.claims.end_ms()).ok_or_else(|| {
            Problem::Refused(format!(
                "the identity provider's answer is no ID-JAG for {:.200}: it may not issue any",
                terms.issuer
            ))
        })?;
        Ok(Assertion {
            token,
            expires_ms,
            terms: terms.clone(),
        })
    }
}

impl Retries {
    /// Counts one more, or says why that must wait. `why` is the failure, if it is the first.
    fn next(last: Option<&Self>, terms: &Terms, why: String, now_ms: u64) -> Result<Self, Problem> {
        let is_recent = |last: &&Self| now_ms < last.issued_ms + 2 * PAUSE_MS_MAX;
        let last = last.filter(|last| last.terms == *terms).filter(is_recent);
        if let Some(last) = last {
            let pause_ms = (FIRST_PAUSE_MS << last.count.min(16)).min(PAUSE_MS_MAX);
            if now_ms < last.issued_ms + pause_ms {
                return Err(Problem::Refused(format!(
                    "{}. Assertions are rationed, so the next is asked for at {}",
                    last.why,
                    rfc3339(last.issued_ms + pause_ms)
                )));
            }
        }
        Ok(Self {
            count: last.map_or(0, |last| last.count + 1),
            issued_ms: now_ms,
            terms: terms.clone(),
            why: last.map_or(why, |last| last.why.clone()),
        })
    }
}

impl Record {
    /// Notes that the server has refused a token which was new, so that the next assertion counts
    /// as a retry on every node.
    pub(super) fn note_useless(&mut self, token: Option<&Hidden>) {
        let stored = self
            .connection
            .as_ref()
            .map(|connection| &connection.tokens.access);
        if stored.is_some() && stored == token {
            self.lost = Some(USELESS.to_owned());
        }
    }

    /// Ends the claim that was taken at `claimed_ms`. An outage leaves the last token as it is, and
    /// so does a refusal unless that token `is_useless`.
    fn settle(
        &mut self,
        redeemed: &Result<(Tokens, Terms), Problem>,
        is_useless: bool,
        claimed_ms: u64,
    ) {
        self.asking_until_ms = 0;
        // The sessions that were begun with a personal key go on.
        self.first_since_ms = (!self.keys.is_empty()).then(|| self.account_ms());
        self.since_ms = claimed_ms;
        self.lost = redeemed.as_ref().err().map(Problem::to_string);
        match redeemed {
            Ok((tokens, terms)) => {
                let bounded = |at_ms: Option<u64>| {
                    Some(at_ms.unwrap_or(u64::MAX).min(claimed_ms + TOKEN_MS_MAX))
                };
                let tokens = Tokens {
                    access: tokens.access.clone(),
                    // A refresh token would outlast the provider's word.
                    refresh: None,
                    granted: None,
                    renew_ms: bounded(tokens.renew_ms),
                    expires_ms: bounded(tokens.expires_ms),
                };
                self.connection = Some(Connection::new(terms.clone(), tokens));
            }
            Err(problem)
                if problem.is_refusal() && (is_useless || self.has_run_out(claimed_ms)) =>
            {
                self.connection = None
            }
            Err(_) => {}
        }
    }

    /// A token that is not due was to be widened, and still serves the calls that need no more.
    fn has_run_out(&self, now_ms: u64) -> bool {
        self.connection
            .iter()
            .any(|connection| connection.tokens.is_due(now_ms))
    }
}
