//! What follows a server's 401 or 403: another token, more scopes, or a word to whoever must connect.

use super::{
    Credentials, Entry, PAUSE, Presented, Problem,
    challenge::{Challenge, union},
    connection_holder, discovery, holder, is_recent,
    record::Record,
};
use daemon_base::{
    clock, lock,
    net::fetch::Fetcher,
    view::{HttpTarget, OAuth, OAuthMode},
};
use http::StatusCode;
use std::sync::Arc;

/// A server's 401 or 403.
pub struct Rejection {
    pub status: StatusCode,
    pub challenge: Option<Challenge>,
    /// The request was a repeat already.
    pub is_repeat: bool,
}

impl Credentials {
    /// What to repeat a rejected request with. `None`: no other credential would do better, and the reply stands.
    pub async fn rejected(
        self: &Arc<Self>,
        target: &HttpTarget,
        used: Arc<Presented>,
        rejection: Rejection,
    ) -> Result<Option<Arc<Presented>>, Problem> {
        let auth = target.auth.clone().unwrap_or_default();
        let lacks_scopes = rejection.challenge.iter().any(|said| said.lacks_scopes);
        let is_unauthorized = rejection.status == StatusCode::UNAUTHORIZED;
        let Some(oauth) = auth.oauth.clone() else {
            let why = "it has refused the key that was entered";
            return match is_unauthorized && auth.is_personal() {
                true => Err(Problem::NotConnected(why.into())),
                false => Ok(None),
            };
        };
        if !is_unauthorized && !lacks_scopes {
            return Ok(None);
        }
        let entry = self.entry(target);
        self.run(target, async move |this, target| {
            let _turn = entry.turn.lock().await;
            // The scopes of one call must not become those of every token. A user's next sign-in needs them.
            if rejection.challenge.is_some() && (!lacks_scopes || oauth.mode == OAuthMode::User) {
                lock(&entry.state)
                    .challenge
                    .clone_from(&rejection.challenge);
            }
            match rejection.challenge {
                Some(challenge) if lacks_scopes && used.token().is_some() => {
                    let asked = challenge.scopes;
                    this.widen(&target, &entry, &oauth, &used, asked, rejection.is_repeat)
                        .await
                }
                _ => {
                    this.replace(&target, &entry, &oauth, &used, rejection.is_repeat)
                        .await
                }
            }
        })
        .await
    }

    /// Notes that the server has taken a token which it had refused before.
    pub async fn accepted(self: &Arc<Self>, target: &HttpTarget) {
        let clear = |record: &mut Record| {
            if let Some(connection) = record
                .connection
                .as_mut()
                .filter(|connection| connection.tokens.refresh.is_none())
            {
                connection.refusal = None;
            }
        };
        let cleared = self.run(target, async move |this, target| {
            this.place(&target, connection_holder(&target))
                .update(clear)
                .await
        });
        if cleared.await.is_ok() {
            self.read_again(target);
        }
    }

    /// After a 401.
    async fn replace(
        &self,
        target: &HttpTarget,
        entry: &Entry,
        oauth: &OAuth,
        used: &Presented,
        is_repeat: bool,
    ) -> Result<Option<Arc<Presented>>, Problem> {
        if is_repeat {
            lock(&entry.state).futile = Some(clock::instant());
        }
        if is_repeat && oauth.mode == OAuthMode::IdJag {
            let place = self.place(target, holder(target).unwrap_or_default());
            place
                .update(|record| record.note_useless(used.token()))
                .await?;
        }
        let is_futile = is_recent(lock(&entry.state).futile, PAUSE);
        let next = match entry.known(false, self.store.now_ms()) {
            _ if is_repeat => None,
            Some(Ok(known)) if known.token() != used.token() => Some(known),
            _ if is_futile && used.token().is_some() => None,
            _ => Some(self.fetch(target, entry, used.token()).await?),
        };
        match next {
            Some(next) if next.token().is_some() && next.token() != used.token() => Ok(Some(next)),
            None if !is_stored(oauth.mode) => {
                let why = "it refuses the tokens of its authorization server: check its `scopes` and `audience`";
                Err(why.to_owned().into())
            }
            None => Err(self.unconnected(target, Some("it refuses the token, even a new one"))),
            Some(_) if oauth.mode != OAuthMode::User => Ok(None),
            // A server may want a key, which its own reply says best.
            Some(_) => {
                let challenge = lock(&entry.state).challenge.clone().unwrap_or_default();
                let fetcher = Fetcher::of_authorization_server(target).await?;
                let is_named =
                    challenge.metadata.is_some() || oauth.is_vouched() || used.token().is_some();
                if is_named
                    || matches!(
                        discovery::discover(target, &fetcher, oauth, Some(challenge)).await,
                        Ok(Some(_))
                    )
                {
                    return Err(self.unconnected(target, None));
                }
                Ok(None)
            }
        }
    }

    /// After a 403 that names scopes.
    async fn widen(
        &self,
        target: &HttpTarget,
        entry: &Entry,
        oauth: &OAuth,
        used: &Presented,
        asked: Vec<String>,
        is_repeat: bool,
    ) -> Result<Option<Arc<Presented>>, Problem> {
        let (wanted, named) = (union(&used.scopes, &asked), asked.join(" "));
        // A stored token from an assertion would otherwise hide for a day that the scope is granted.
        if wanted == used.scopes && (is_repeat || oauth.mode != OAuthMode::IdJag) {
            let why =
                format!("it wants the scopes `{named:.300}`, which were asked for and not granted");
            return Err(why.into());
        }
        if !is_stored(oauth.mode) {
            // If the wider token is refused, only this call fails: the present one is still good.
            let before = std::mem::replace(&mut lock(&entry.state).wanted, wanted);
            let wider = self.obtain(target, entry, used.token()).await.map(Arc::new);
            let mut state = lock(&entry.state);
            match &wider {
                Ok(wider) => state.current = Some((wider.clone(), clock::instant())),
                Err(_) => state.wanted = before,
            }
            return wider.map(Some);
        }
        let want = |record: &mut Record| record.want(&asked, oauth);
        self.place(target, connection_holder(target))
            .update(want)
            .await?;
        let why = format!("it wants further scopes, `{named:.300}`");
        Err(self.unconnected(target, Some(&why)))
    }
}

/// Whether the tokens come from a sign-in, and so cannot be had again without one.
fn is_stored(mode: OAuthMode) -> bool {
    matches!(
        mode,
        OAuthMode::Shared | OAuthMode::Person | OAuthMode::User
    )
}
