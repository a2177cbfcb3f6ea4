//! Exchanges a token that stands for a caller at its own issuer (RFC 8693). That token is the
//! caller's, or under `own_tokens` one that their sign-in holds.
//!
//! ```text
//! ask ─► refused? ─► refresh the sign-in, and ask again ─► does the provider want the person?
//! ```
//!
//! A refusal may be about the token and not about its person, as after the provider has withdrawn
//! a signing key. So only the second refusal counts.

use super::{
    Credentials, Problem,
    audience::{ForeignAudience, foreign_audience},
    challenge::union,
    person_holder,
    record::Terms,
    tokens::{Client, NoToken, Tokens},
};
use crate::auth::{
    identity::Provider,
    oauth::{Habits, JWT_BEARER, Parameters, TOKEN_EXCHANGE, TokenKind},
    own_tokens::{NoSubject, OwnTokens, SubjectToken},
};
use daemon_base::view::{Account, Hidden, HttpTarget, Identity, Issuer, OAuth, OAuthMode, View};
use proto::identity::quoted;
use std::sync::Arc;

/// Takes the place of a token's scopes for the page for people, whose tokens no call may use.
const OF_PAGE: &str = "(page)";

impl From<NoSubject> for Problem {
    fn from(missing: NoSubject) -> Self {
        match missing {
            NoSubject::Ended(why) => Self::SignInNeeded(why),
            NoSubject::Lacking(why) => Self::Refused(why),
            NoSubject::Unavailable(why) => Self::ProviderDown(why),
        }
    }
}

impl From<NoToken> for Problem {
    fn from(failure: NoToken) -> Self {
        match Self::from(failure.why) {
            Self::Failed(why) if failure.is_refusal => Self::Refused(why),
            other => other,
        }
    }
}

impl Credentials {
    /// Gets a token as this person's next call would, so that their page can say whether it works.
    pub(in crate::auth) async fn try_exchange(
        self: &Arc<Self>,
        target: &HttpTarget,
        identity: &Arc<Identity>,
    ) -> Result<(), Problem> {
        let account = Account {
            holder: Some(person_holder(&identity.key).into()),
            identity: Some(identity.clone()),
            token_scopes: OF_PAGE.into(),
            ..Account::default()
        };
        let target = HttpTarget {
            account: Some(account.into()),
            ..target.clone()
        };
        self.present(&target).await.map(drop)
    }

    /// A token for the server in the place of the caller's, and the scopes that were asked for.
    pub(super) async fn exchanged(
        &self,
        target: &HttpTarget,
        oauth: &OAuth,
        caller: &Account,
        wanted: &[String],
    ) -> Result<(Tokens, Vec<String>), Problem> {
        let scopes = union(&oauth.scopes, wanted);
        let url = url::Url::parse(&target.url.to_string()).map_err(|error| error.to_string())?;
        let asked = [
            ("requested_token_type", TokenKind::Access.urn()),
            match &oauth.audience {
                Some(audience) => ("audience", audience.as_str()),
                None => ("resource", &url[..url::Position::AfterPath]),
            },
        ];
        let exchange = self.begin_exchange(target, oauth, caller)?;
        let tokens = exchange.token(&asked, &scopes).await?;
        exchange.check_audience(&tokens.access)?;
        Ok((tokens, scopes))
    }

    /// The caller's issuer is asked as the client in `oauth`, or else as the gateway's own.
    pub(super) fn begin_exchange<'a>(
        &'a self,
        target: &'a HttpTarget,
        oauth: &OAuth,
        caller: &'a Account,
    ) -> Result<TokenExchange<'a>, Problem> {
        let view = self.store.views.as_ref().and_then(|views| views.load());
        let (Some(own_tokens), Some(view), Some(identity)) =
            (self.own_tokens.get(), view, &caller.identity)
        else {
            return Err("the caller has no token to exchange".to_owned().into());
        };
        let issuer = view.auth.issuer(&identity.issuer).cloned();
        let issuer = issuer.ok_or_else(|| "the caller's issuer is not in `auth`".to_owned())?;
        Ok(TokenExchange {
            credentials: self,
            own_tokens,
            provider: own_tokens.identities.provider(&issuer),
            oauth: OAuth {
                provider: oauth.provider.or(issuer.provider),
                ..oauth.clone()
            },
            issuer,
            view,
            target,
            identity,
            sent: caller.subject.as_ref(),
        })
    }
}

/// One caller's need for a token of their provider.
pub(super) struct TokenExchange<'a> {
    credentials: &'a Credentials,
    own_tokens: &'a Arc<OwnTokens>,
    provider: Arc<Provider>,
    issuer: Arc<Issuer>,
    view: Arc<View>,
    target: &'a HttpTarget,
    oauth: OAuth,
    identity: &'a Identity,
    /// The caller's token, unless it is one of the gateway's.
    sent: Option<&'a Hidden>,
}

impl TokenExchange<'_> {
    /// `asked` are the parameters that say what is wanted.
    pub async fn token(
        &self,
        asked: &[(&str, &str)],
        scopes: &[String],
    ) -> Result<Tokens, Problem> {
        let terms = self.terms().await?;
        let request = async |subject: &SubjectToken| {
            let form = self
                .form(subject, asked)
                .with([("scope", &*scopes.join(" "))])
                .with(self.oauth.params.iter());
            let began_ms = self.credentials.store.now_ms();
            let client = terms.credentials(&self.oauth, &terms.token_endpoint);
            let asking = self.provider.exchange(&self.target.server, &client, form);
            let reply = Box::pin(asking).await.map_err(Problem::ProviderDown)?;
            Ok::<_, Problem>(terms.tokens_in(&reply, &self.oauth, began_ms))
        };
        let mut subject = self.subject(None).await?;
        let mut answer = request(&subject).await?;
        let may_be_stale = subject.kind != TokenKind::Refresh;
        if may_be_stale && answer.as_ref().is_err_and(|failure| failure.is_refusal) {
            match self.subject(Some(&subject.token)).await {
                Ok(newer) if newer.token != subject.token => {
                    subject = newer;
                    answer = request(&subject).await?;
                }
                Err(ended @ NoSubject::Ended(_)) => return Err(ended.into()),
                // The refusal stands, or an outage would prolong the token that the node has.
                Ok(_) | Err(NoSubject::Lacking(_) | NoSubject::Unavailable(_)) => {}
            }
        }
        match answer {
            Ok(tokens) if tokens.access == subject.token => {
                let why = "the issuer returned the caller's own token, which no server gets";
                Err(why.to_owned().into())
            }
            Ok(tokens) => Ok(tokens),
            Err(failure) => Err(self.refusal(failure, &subject).await),
        }
    }

    async fn terms(&self) -> Result<Terms, Problem> {
        let server = &self.target.server;
        let failing = |why: String| {
            self.provider.note_failed_exchange(server, why.clone());
            Problem::ProviderDown(why)
        };
        let metadata = self.provider.endpoints().await.map_err(failing)?;
        let token_endpoint = self.provider.token_endpoint(&metadata).map_err(failing)?;
        let of_gateway = self.issuer.client.as_ref().map(|client| {
            let secret = client.secret.as_ref();
            Client::new(
                &client.id,
                secret.map(|secret| Hidden(secret.to_string())),
                &metadata,
            )
        });
        let Some(client) = Client::configured(&self.oauth, &metadata).or(of_gateway) else {
            let why = "an exchange needs a client at the issuer: set `auth.client_id` and `auth.client_secret`";
            return Err(why.to_owned().into());
        };
        Ok(Terms {
            issuer: self.issuer.name.to_string(),
            token_endpoint: token_endpoint.to_owned(),
            revocation_endpoint: None,
            client,
            resource: String::new(),
            scopes: Vec::new(),
            scope_basis: String::new(),
            is_asserted: false,
        })
    }

    fn form(&self, subject: &SubjectToken, asked: &[(&str, &str)]) -> Parameters {
        let is_on_behalf = match self.oauth.mode {
            OAuthMode::IdJag => false,
            OAuthMode::OnBehalfOf => true,
            _ => Habits::of(&self.issuer.name, self.oauth.provider).exchanges_on_behalf,
        };
        if is_on_behalf {
            return Parameters::of([
                ("grant_type", JWT_BEARER),
                ("assertion", &subject.token.0),
                ("requested_token_use", "on_behalf_of"),
            ]);
        }
        Parameters::of(asked.iter().copied()).with([
            ("grant_type", TOKEN_EXCHANGE),
            ("subject_token", &subject.token.0),
            ("subject_token_type", subject.kind.urn()),
        ])
    }

    /// The token that stands for the caller. An assertion is asked for with an ID token if their
    /// sign-in has one.
    async fn subject(&self, refused: Option<&Hidden>) -> Result<SubjectToken, NoSubject> {
        if let Some(token) = self.sent {
            return Ok(SubjectToken::of_caller(token.clone()));
        }
        let kind = if self.oauth.mode == OAuthMode::IdJag {
            TokenKind::Id
        } else {
            TokenKind::Access
        };
        self.own_tokens
            .subject(&self.view, self.identity, kind, refused)
            .await
    }

    /// Gives a refusal to whoever can mend it: the person, or the operator.
    async fn refusal(&self, failure: NoToken, subject: &SubjectToken) -> Problem {
        if failure.may_concern_settings() {
            self.provider
                .note_failed_exchange(&self.target.server, failure.why.clone());
        }
        if !failure.wants_person() {
            return failure.into();
        }
        let claims = failure.claims.as_deref();
        let keeping = self
            .own_tokens
            .keep_challenge(&self.view, self.identity, subject, claims);
        if let Err(why) = keeping.await {
            return why.into();
        }
        let why = format!(
            "{}. Sign in again in your application",
            proto::printable::line(&failure.why)
        );
        if subject.is_replaceable_by(self.identity) {
            Problem::SignInNeeded(why)
        } else {
            Problem::Refused(why)
        }
    }

    fn check_audience(&self, token: &Hidden) -> Result<(), Problem> {
        let Some(ForeignAudience { server, audience }) =
            foreign_audience(&token.0, self.target, &self.view)
        else {
            return Ok(());
        };
        let own = &self.target.server;
        let remedy = if self.oauth.audience.is_some() {
            format!("have the provider leave all but the `audience` of `{own}` out of its tokens")
        } else {
            format!("set the `audience` of `{own}` to the provider's name for that server")
        };
        let why = format!(
            "the tokens would also open `{server}`, by the audience {}, and are not sent: {remedy}",
            quoted(&audience)
        );
        self.provider.note_failed_exchange(own, why);
        // The caller may not know of the other server.
        Err(Problem::Refused(format!(
            "the provider's token would open another server too, so it is not sent. The gateway's \
             operator must {remedy}"
        )))
    }
}
