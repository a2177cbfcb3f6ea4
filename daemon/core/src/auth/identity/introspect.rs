//! Tokens that are no JWT: their issuer is asked what they say (RFC 7662).

use super::{TokenError, provider::Provider};
use daemon_base::{
    clock,
    hash::hash_token,
    lock,
    permit::Permits,
    tasks::spawn,
    view::{Identity, Issuer},
};
use http::StatusCode;
use proto::{
    grant::TokenHash,
    identity::{Claims, Refusal, quoted},
};
use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use tokio::sync::watch;
use zeroize::Zeroizing;

/// For how long an answer is believed.
const REMEMBERED: Duration = Duration::from_secs(60);
/// Most questions at once.
const OPEN_MAX: usize = 64;
/// A token that was never active is asked about only while fewer are open, so that strangers cannot shut out the others.
const OPEN_STRANGE_MAX: usize = 48;
/// Most questions at once for sources that have sent too many wrong tokens, and how long a wrong one keeps its place. Good tokens
/// from such an address, which may be a load balancer's, still get through.
const OPEN_SUSPECT_MAX: usize = 4;
const SUSPECT_PAUSE: Duration = Duration::from_millis(500);
/// Most tokens of which it is remembered that they were active.
const ACTIVE_MAX: usize = 50_000;
/// Most tokens of which it is remembered that they are refused.
const REFUSED_MAX: usize = 10_000;

type Answer = Result<Claims, TokenError>;

#[derive(Default)]
pub(super) struct Questions {
    open: Mutex<HashMap<TokenHash, watch::Receiver<Option<Answer>>>>,
    refused: Mutex<HashMap<TokenHash, (Instant, Refusal)>>,
    active: Mutex<HashSet<TokenHash>>,
    suspects: Permits,
}

impl Questions {
    pub(super) fn was_active(&self, hash: &TokenHash) -> bool {
        lock(&self.active).contains(hash)
    }

    /// All who come with one token wait for one question.
    pub(super) async fn ask(
        self: &Arc<Self>,
        provider: Arc<Provider>,
        token: &str,
        is_suspect: bool,
    ) -> Answer {
        let hash = hash_token(token.as_bytes());
        if let Some((at, refusal)) = lock(&self.refused).get(&hash)
            && clock::since(*at) < REMEMBERED
        {
            return Err(refusal.clone().into());
        }
        let mut answers = self.join(provider, hash, token, is_suspect)?;
        let answer = answers.wait_for(Option::is_some).await.ok();
        let answer = answer.and_then(|answer| answer.clone());
        answer.unwrap_or_else(|| Err(TokenError::Unavailable("the gateway is stopping".into())))
    }

    fn join(
        self: &Arc<Self>,
        provider: Arc<Provider>,
        hash: TokenHash,
        token: &str,
        is_suspect: bool,
    ) -> Result<watch::Receiver<Option<Answer>>, TokenError> {
        let mut open = lock(&self.open);
        if let Some(answers) = open.get(&hash) {
            return Ok(answers.clone());
        }
        let place = is_suspect.then(|| {
            self.suspects
                .try_take(OPEN_SUSPECT_MAX)
                .ok_or(TokenError::Throttled)
        });
        let place = place.transpose()?;
        let most = if self.was_active(&hash) {
            OPEN_MAX
        } else {
            OPEN_STRANGE_MAX
        };
        if open.len() >= most {
            let why = format!(
                "{most} introspections are waiting for {} already",
                provider.issuer.name
            );
            return Err(TokenError::Unavailable(why));
        }
        let (answered, answers) = watch::channel(None);
        open.insert(hash, answers.clone());
        let (questions, token) = (self.clone(), Zeroizing::new(token.to_owned()));
        spawn(async move {
            let answer = question(&provider, &token).await;
            if let Err(TokenError::Refused(refusal)) = &answer {
                let mut refused = lock(&questions.refused);
                if refused.len() >= REFUSED_MAX {
                    refused.clear();
                }
                refused.insert(hash, (clock::instant(), refusal.clone()));
            }
            let is_active = answer.is_ok();
            if is_active {
                let mut active = lock(&questions.active);
                if active.len() >= ACTIVE_MAX {
                    active.retain(|kept| kept.0[0] % 4 != hash.0[0] % 4);
                }
                active.insert(hash);
            }
            answered.send_replace(Some(answer));
            lock(&questions.open).remove(&hash);
            if place.is_some() && !is_active {
                tokio::time::sleep(SUSPECT_PAUSE).await;
            }
        });
        Ok(answers)
    }
}

async fn question(provider: &Arc<Provider>, token: &str) -> Answer {
    let issuer = &provider.issuer;
    let silent = |why: String| TokenError::Unavailable(format!("the introspection failed: {why}"));
    let client = issuer.client.as_ref();
    let client = client.ok_or_else(|| silent("`auth.client_id` is missing".into()))?;
    let reply = provider.introspect(client, token).await.map_err(silent)?;
    if reply.status != StatusCode::OK {
        return Err(silent(format!(
            "{} answered {}: check `auth.client_id` and `auth.client_secret`, and that this client may introspect",
            issuer.name, reply.status
        )));
    }
    let mut claims = Claims::read(&reply.body).map_err(|why| silent(format!("the reply {why}")))?;
    if claims.get("active").is_none_or(|active| active != true) {
        let why = format!("{} says that the token is not active", issuer.name);
        return Err(Refusal::new("inactive", why).into());
    }
    if let Some(named) = claims.text("iss").filter(|named| **named != *issuer.name) {
        let why = format!(
            "the token's issuer is {}, not {}",
            quoted(named),
            issuer.name
        );
        return Err(Refusal::new("issuer", why).into());
    }
    if let Some(kind) = claims.text("token_type")
        && !["bearer", "access_token"]
            .iter()
            .any(|own| kind.eq_ignore_ascii_case(own))
    {
        let why = format!(
            "the token's `token_type` is {}: send an access token",
            quoted(kind)
        );
        return Err(Refusal::new("kind", why).into());
    }
    claims.set("iss", &issuer.name);
    // A program's token has no subject but the program.
    if claims.get(&issuer.subject).is_none()
        && claims.get("sub").is_none()
        && let Some(client) = claims.text("client_id").map(str::to_owned)
    {
        claims.set(&issuer.subject, &client);
    }
    claims.accept(&issuer.subject, daemon_base::clock::now().unix_ms)?;
    Ok(claims)
}

pub(super) fn identity(issuer: &Issuer, claims: Claims, at_ms: u64) -> Result<Identity, Refusal> {
    let accepted = claims.accept(&issuer.subject, at_ms)?;
    let until_ms = at_ms + REMEMBERED.as_millis() as u64;
    // The issuer has answered by its own clock, so that of the gateway needs no leeway before it asks again.
    let ends_ms = accepted
        .expires_ms
        .saturating_sub(proto::identity::LEEWAY_MS);
    Ok(Identity {
        checked_until_ms: until_ms.min(ends_ms),
        ..super::identity(issuer, claims, &accepted, Arc::default())
    })
}
