//! The token endpoint: a code or a refresh token for an access token.
//!
//! ```text
//! read the sign-in ─► judge the ticket ─► claim the record ─► ask the provider ─► store, and reply
//!                                         └─ one task, which the end of the process waits for ─┘
//! ```
//!
//! Of all nodes one spends the provider's refresh token, since a provider that sees a rotated one
//! twice ends the sign-in. The gateway's own refresh token rotates only if its client gets the next.

use super::{
    Endpoint, OwnTokens, Reply,
    arrival::{client_claims, life_ms, token_claims},
    refusal,
    shared_token::shares_token,
    sign_ins::{IDLE_MS, Name, SignInRecord, SignIns},
    subjects::NoSubject,
};
use crate::auth::{
    identity::{
        AccessToken, ConnectionChange, Occasion, REFRESH_WAIT, VouchError, is_endpoint,
        page::{json, oauth_error},
    },
    oauth::{is_same, renewals},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use daemon_base::{
    attempts::source,
    clock,
    hash::{fingerprint, sha256},
    net::fetch::in_background,
    tasks::spawn_local,
    view::{Hidden, Issuer, View},
};
use http::StatusCode;
use proto::{
    http1::FieldName,
    identity::quoted,
    oauth::{Form, OAuthError, TokenRequest, Use, covers},
};
use std::{sync::Arc, time::Duration};
use tokio::{sync::oneshot, time::sleep};

/// Most requests that wait for the ledger or the provider at once.
pub(super) const OPEN_MAX: usize = 256;
/// An address that has sent so many unknown tickets in a minute shares a few places with the others
/// that have. It is not shut out, since a company's people or a hosted client share one address.
const UNKNOWN_MINUTE_MAX: usize = 60;
const OPEN_OF_SUSPECTS_MAX: usize = 2;
/// How long a claim keeps other nodes from asking the provider: for its tokens, and its userinfo.
pub(super) const CLAIM: Duration = REFRESH_WAIT.saturating_add(Duration::from_secs(20));
/// How long a request waits for another's claim, and how often it looks.
pub(super) const CLAIM_WAIT: Duration = Duration::from_secs(15);
pub(super) const CLAIM_POLL: Duration = Duration::from_millis(50);
/// How long the provider's new refresh token is offered to a ledger that does not take it.
const STORE_WAIT: Duration = Duration::from_secs(3_600);
const STORE_PAUSE: Duration = Duration::from_millis(500);
/// Clients are told to refresh up to this much early. Some answer a 401 with a new sign-in.
const EARLY_MS_MAX: u64 = 30_000;

enum Failure {
    Refused(OAuthError),
    /// This request has ended the sign-in.
    Ended(Box<ConnectionChange>),
    /// The same request may succeed later. The sentence is for the operator.
    Unavailable(String),
}

const UNKNOWN: Failure = Failure::Refused(TokenRequest::UNKNOWN);

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self::Unavailable(why)
    }
}

impl Endpoint<'_> {
    pub(super) async fn exchange(self, form: &Form<'_>) -> (Reply, Option<ConnectionChange>) {
        let node = self.node;
        // No client that signs people in has been given a secret, so there is none to check.
        let in_header = self.client_in_header().map(|(id, _)| id);
        let request = match TokenRequest::read(form, in_header.as_deref()) {
            Ok(request) => request,
            Err(error) => return (refusal(error), None),
        };
        let source = source(self.visit.source);
        let is_suspect = (node.unknown_tickets).blocked(&source, UNKNOWN_MINUTE_MAX, clock::now());
        let permit = match is_suspect {
            Some(_) => node.open_of_suspects.try_take(OPEN_OF_SUSPECTS_MAX),
            None => node.open.try_take(OPEN_MAX),
        };
        let Some(permit) = permit else {
            return (unavailable(), None);
        };
        let (sender, answer) = oneshot::channel();
        let exchange = Exchange {
            node: node.clone(),
            view: self.view.clone(),
            issuer: self.issuer.clone(),
            name: Name::of(&request.ticket),
        };
        // The work goes on after its answer, and if its client leaves.
        let work = in_background(async move || {
            let _permit = permit;
            exchange.run(&request, sender).await;
        });
        let answer = tokio::select! {
            biased;
            answer = answer => answer.ok(),
            Some(()) = async { work.await.is_none().then_some(()) } => None,
        };
        let reply = match answer {
            Some(Ok(tokens)) => json(StatusCode::OK, tokens),
            Some(Err(Failure::Ended(change))) => {
                return (refusal(TokenRequest::UNKNOWN), Some(*change));
            }
            Some(Err(Failure::Refused(error))) => {
                node.unknown_tickets.count(&source, clock::now());
                refusal(error)
            }
            Some(Err(Failure::Unavailable(why))) => {
                node.log("a token cannot be issued now", &why);
                unavailable()
            }
            None => unavailable(),
        };
        (reply, None)
    }
}

pub(super) fn unavailable() -> Reply {
    let why = "The identity provider or the gateway's cluster does not answer: try again with the same token";
    let mut reply = oauth_error(
        StatusCode::SERVICE_UNAVAILABLE,
        "temporarily_unavailable",
        why,
    );
    reply.headers.insert(FieldName::RetryAfter, "5");
    reply
}

/// RFC 6749 §5.1
pub(super) fn tokens(record: &SignInRecord, name: Name, key: &Hidden, now_ms: u64) -> String {
    let left_ms = record.access.expires_ms.saturating_sub(now_ms);
    let mut tokens = serde_json::json!({
        "access_token": record.access.seal(key),
        "token_type": "Bearer",
        "expires_in": ((left_ms - (left_ms / 10).min(EARLY_MS_MAX)) / 1_000).max(1),
    });
    if let Some(scope) = record
        .access
        .claims
        .text("scope")
        .filter(|own| !own.is_empty())
    {
        tokens["scope"] = scope.into();
    }
    if record.refresh.is_some() {
        let next = record.ticket(name, record.rotation.generation);
        tokens["refresh_token"] = next.to_string().into();
    }
    tokens.to_string()
}

/// The JSON of the tokens, or why there are none.
type Answer = Result<String, Failure>;

/// The work on one sign-in, for a request of the token endpoint or for a call that needs the
/// provider's token.
pub(super) struct Exchange {
    pub node: Arc<OwnTokens>,
    pub view: Arc<View>,
    pub issuer: Arc<Issuer>,
    pub name: Name,
}

/// Where a ticket has led without the provider.
enum Progress {
    Answered(String),
    /// This request has claimed the record, and must ask the provider with this token.
    Claimed(Box<SignInRecord>, Hidden),
}

impl Exchange {
    async fn run(self, request: &TokenRequest, client: oneshot::Sender<Answer>) {
        let sign_ins = match self.node.sign_ins(&self.view.auth) {
            Ok(sign_ins) => sign_ins,
            Err(why) => return drop(client.send(Err(why.into()))),
        };
        let _running = renewals::begin();
        match self.advance(&sign_ins, request).await {
            Ok(Progress::Claimed(claimed, token)) => {
                let generation = Some(request.ticket.generation);
                self.refresh(&sign_ins, *claimed, &token, generation, client)
                    .await
            }
            Ok(Progress::Answered(tokens)) => drop(client.send(Ok(tokens))),
            Err(failure) => drop(client.send(Err(failure))),
        }
    }

    /// Spends the provider's refresh token in a record that the caller has claimed. The client's
    /// tokens stay as they are.
    pub async fn renew_held(self, claimed: SignInRecord, token: Hidden) -> Result<(), NoSubject> {
        let (sender, answer) = oneshot::channel();
        let running = renewals::begin();
        spawn_local(async move {
            let _running = running;
            if let Ok(sign_ins) = self.node.sign_ins(&self.view.auth) {
                self.refresh(&sign_ins, claimed, &token, None, sender).await;
            }
        });
        match answer.await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(Failure::Unavailable(why))) => Err(why.into()),
            Ok(Err(_)) | Err(_) => Err(NoSubject::Ended(
                "the identity provider no longer renews this sign-in: sign in again".into(),
            )),
        }
    }

    async fn advance(
        &self,
        sign_ins: &SignIns<'_>,
        request: &TokenRequest,
    ) -> Result<Progress, Failure> {
        let began = clock::instant();
        let key = self.name.key();
        let generation = request.ticket.generation;
        while clock::since(began) < CLAIM_WAIT {
            let (mut record, version) = sign_ins.read(&key).await?.ok_or(UNKNOWN)?;
            self.check(&record, request)?;
            let now_ms = self.node.now_ms();
            if record.is_over(self.name, &self.view, now_ms) {
                return Err(UNKNOWN);
            }
            if self.view.revocation(&record.access.claims).is_some() {
                return Err(self.end(&record, "a revocation covers its person").await);
            }
            match record.rotation.judge(generation, now_ms) {
                Use::Refuse => return Err(UNKNOWN),
                Use::Repeat => return Ok(Progress::Answered(self.tokens(sign_ins, &record))),
                Use::Wait => sleep(CLAIM_POLL.max(clock::since(began) / 10)).await,
                Use::End => {
                    let why = "a code or a refresh token was used again, so it may be stolen";
                    return Err(self.end(&record, why).await);
                }
                Use::Redeem if generation == 0 => {
                    self.rotate(sign_ins, &mut record, generation);
                    if sign_ins.write(&key, version, Some(&record)).await? {
                        return Ok(Progress::Answered(self.tokens(sign_ins, &record)));
                    }
                }
                Use::Redeem if record.yield_to_challenge(now_ms) => {
                    if sign_ins.write(&key, version, Some(&record)).await? {
                        return Err(self.ended(&record, "the provider wants a new sign-in"));
                    }
                }
                Use::Redeem => {
                    let token = record.refresh.clone().ok_or(UNKNOWN)?;
                    record.rotation.claimed_until_ms = now_ms + CLAIM.as_millis() as u64;
                    if sign_ins.write(&key, version, Some(&record)).await? {
                        return Ok(Progress::Claimed(record.into(), token));
                    }
                }
            }
        }
        Err("another request has not finished refreshing this sign-in"
            .to_owned()
            .into())
    }

    /// A request that fails here leaves the sign-in as it is, so that nobody can end another's.
    fn check(&self, record: &SignInRecord, request: &TokenRequest) -> Result<(), Failure> {
        let TokenRequest {
            client_id,
            ticket,
            verifier,
            redirect_uri,
            resources,
        } = request;
        let asked = &record.asked;
        let challenge = |verifier: &String| URL_SAFE_NO_PAD.encode(sha256(verifier.as_bytes()));
        let is_own = record.has_issued(ticket)
            && record.client == fingerprint(client_id)
            && self
                .issuer
                .own_tokens
                .iter()
                .any(|list| list.admits_sign_in(client_id, &asked.back.redirect_uri))
            && self
                .view
                .auth
                .url
                .iter()
                .all(|url| covers(url, &asked.resource, is_endpoint))
            && record.access.claims.text("iss") == Some(&*self.issuer.name)
            && verifier
                .iter()
                .all(|own| is_same(&challenge(own), &asked.challenge))
            && redirect_uri
                .iter()
                .all(|own| *own == asked.back.redirect_uri);
        if !is_own {
            return Err(UNKNOWN);
        }
        if resources
            .iter()
            .all(|resource| covers(&asked.resource, resource, is_endpoint))
        {
            return Ok(());
        }
        let why = "This sign-in is for another resource";
        Err(Failure::Refused(OAuthError::new("invalid_target", why)))
    }

    /// Begins the life of a new access token, and makes the next refresh token the one that works.
    fn rotate(&self, sign_ins: &SignIns<'_>, record: &mut SignInRecord, generation: u32) {
        let now_ms = self.node.now_ms();
        let mut tag = record.tag(self.name);
        if tag.began_ms == 0 {
            tag.began_ms = self.view.ends.beginning(&self.name.person(), now_ms);
        }
        let last_ms = tag.began_ms + self.issuer.sign_in_max.as_millis() as u64;
        record.access.sign_in = Some(tag);
        record.access.expires_ms = last_ms.min(now_ms + record.life_ms);
        record.access_key = fingerprint(&sign_ins.key().0);
        let life_ms = if record.refresh.is_some() {
            IDLE_MS
        } else {
            record.life_ms
        };
        record
            .rotation
            .advance(generation, now_ms, now_ms + life_ms);
    }

    fn tokens(&self, sign_ins: &SignIns<'_>, record: &SignInRecord) -> String {
        tokens(record, self.name, sign_ins.key(), self.node.now_ms())
    }

    /// `generation` is that of the client's ticket. `None`: no client has asked.
    async fn refresh(
        &self,
        sign_ins: &SignIns<'_>,
        claimed: SignInRecord,
        token: &Hidden,
        generation: Option<u32>,
        client: oneshot::Sender<Answer>,
    ) {
        // `released` is the sign-in with whatever the provider has replaced, and the same ticket.
        let mut released = claimed.clone();
        released.rotation.claimed_until_ms = 0;
        let asked = self.ask_provider(sign_ins, &mut released, token).await;
        let (next, answer) = match (asked, generation) {
            (Ok(access), Some(generation)) if !client.is_closed() => {
                let mut next = SignInRecord {
                    access,
                    ..released.clone()
                };
                self.rotate(sign_ins, &mut next, generation);
                let tokens = self.tokens(sign_ins, &next);
                (Some(next), Ok(tokens))
            }
            (Ok(_), None) => (Some(released.clone()), Ok(String::new())),
            // A sign-in that the provider refuses ends at its client's refresh, which the trail records.
            (Ok(_), Some(_)) | (Err(VouchError::Refused(_)), None) => {
                (Some(released.clone()), Err(UNKNOWN))
            }
            (Err(VouchError::Unavailable(why) | VouchError::Invalid(why)), _) => {
                let why = format!("the identity provider {}: {why}", self.issuer.name);
                (Some(released.clone()), Err(why.into()))
            }
            (Err(VouchError::Refused(why)), Some(_)) => {
                let why = format!("the provider no longer vouches for its person: {why}");
                // Clients refresh shortly before their token expires, so most need no end.
                if claimed.access.expires_ms > self.node.now_ms() + EARLY_MS_MAX {
                    return drop(client.send(Err(self.end(&claimed, &why).await)));
                }
                (None, Err(self.ended(&claimed, &why)))
            }
        };
        let why = match self.replace(sign_ins, &[&claimed], next.as_ref()).await {
            Ok(true) => return drop(client.send(answer)),
            Ok(false) => "the sign-in has changed during its refresh".to_owned(),
            Err(why) => why,
        };
        let _ = client.send(Err(why.into()));
        // The client keeps its ticket, so a rotation that was stored after all is taken back.
        let began = clock::instant();
        let earlier: Vec<_> = [&claimed].into_iter().chain(&next).collect();
        let kept = next.as_ref().map(|_| &released);
        while self.replace(sign_ins, &earlier, kept).await.is_err()
            && clock::since(began) < STORE_WAIT
        {
            sleep(STORE_PAUSE).await;
        }
    }

    /// The next access token. `record` gets the provider's next refresh token, also after a failure.
    async fn ask_provider(
        &self,
        sign_ins: &SignIns<'_>,
        record: &mut SignInRecord,
        token: &Hidden,
    ) -> Result<AccessToken, VouchError> {
        let identities = &self.node.identities;
        let mut shared = None;
        if shares_token(&self.issuer) {
            shared = sign_ins
                .refresh_shared(identities, &self.issuer, self.name)
                .await;
        }
        let issued = match shared {
            Some(issued) => issued?,
            None => {
                identities
                    .refresh(&self.issuer, token, &record.refresh_scope)
                    .await?
            }
        };
        record.refresh = issued.refresh.clone().or(record.refresh.take());
        record.life_ms = life_ms(issued.life_s, true);
        // The new tokens are kept only once they are known to be this person's.
        let held = std::mem::take(&mut record.held);
        let earlier = &record.access.claims;
        let occasion = Occasion::Refresh {
            subject: earlier.text("sub").unwrap_or_default(),
            sources: &record.sources,
        };
        let vouched = identities
            .vouch(&self.view, &self.issuer, &issued, occasion)
            .await?;
        record.held = held.after(&issued, &self.view);
        let scope = issued.scope.as_deref().or(earlier.text("scope"));
        let claims = client_claims(&vouched.identity, &record.asked, scope.unwrap_or_default());
        let claims = token_claims(claims, &self.view, vouched.recorded_ms);
        let too_many = || VouchError::Refused("the account has too many claims for a token".into());
        Ok(AccessToken {
            claims: claims.ok_or_else(too_many)?,
            ..record.access.clone()
        })
    }

    /// Replaces the record if it is one of `earlier`. Returns `false` if somebody else has changed it.
    async fn replace(
        &self,
        sign_ins: &SignIns<'_>,
        earlier: &[&SignInRecord],
        next: Option<&SignInRecord>,
    ) -> Result<bool, String> {
        let key = self.name.key();
        // A record that was only sealed anew has another version.
        loop {
            let stored = sign_ins.read(&key).await?;
            let Some((_, version)) = stored.filter(|(own, _)| earlier.contains(&own)) else {
                return Ok(false);
            };
            if sign_ins.write(&key, version, next).await? {
                return Ok(true);
            }
        }
    }

    /// Ends the sign-in with its access tokens.
    async fn end(&self, record: &SignInRecord, why: &str) -> Failure {
        let person = self.name.person();
        match self
            .node
            .end(&self.view, &person, Some(&self.name.id()), "gateway")
            .await
        {
            Ok(_) => self.ended(record, why),
            Err(why) => why.into(),
        }
    }

    fn ended(&self, record: &SignInRecord, why: &str) -> Failure {
        let subject = record.access.claims.text("sub").unwrap_or_default();
        self.node.log(
            "a sign-in has ended",
            &format!("{}: {why}", quoted(subject)),
        );
        Failure::Ended(ConnectionChange::sign_out(subject, &self.name.id(), why).into())
    }
}
