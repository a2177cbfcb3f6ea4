//! Every request to an identity provider's endpoints, whether for a sign-in, a program or a server.
//!
//! They share the metadata that the [`Provider`] keeps, and each tells its health how it has ended.
//! So `tollgate status` and the alert see an outage whichever request has met it.
//!
//! An answer that refuses one token is no failure of the provider. A failure is a request without
//! an answer, or an answer that is about the provider's own state or about the gateway's client.

use super::{
    health::Purpose,
    provider::{Provider, RENEWAL},
};
use crate::auth::oauth::{
    ClientCredentials, ClientProof, Metadata, Parameters, Refresh,
    metadata::{FirstDocument, NoDocument, is_same_issuer},
};
use bytes::Bytes;
use daemon_base::{
    clock, lock,
    net::{
        fetch::{self, Fetcher},
        http_io::Response,
    },
    view::{KeySource, OAuthClient},
};
use proto::{http1::FieldName, identity::quoted, oauth::is_lasting_refusal};
use std::{sync::Arc, time::Duration};

/// How long the answer to a refresh token is waited for. Giving up ends the sign-in if the provider
/// has spent the token.
pub(in crate::auth) const REFRESH_WAIT: Duration = Duration::from_secs(20);
const EXCHANGE_WAIT: Duration = Duration::from_secs(10);

/// An error is a sentence for the operator about a request that got no answer.
type Answered = Result<Response<Bytes>, String>;

/// Whether the provider has refused what it was shown, so that asking again with that is useless.
pub(super) fn is_refusal(reply: &Response<Bytes>) -> bool {
    let challenge = reply.headers.get(FieldName::WwwAuthenticate);
    is_lasting_refusal(reply.status.as_u16(), challenge, &reply.body)
}

/// Says what an endpoint has answered in the place of what it was asked for.
pub(super) fn complaint(endpoint: &str, reply: &Response<Bytes>) -> String {
    let body = fetch::json(reply);
    let error = body["error"].as_str();
    let said = body["error_description"].as_str().or(error);
    let said = said.map_or_default(|text| format!(": {}", quoted(text)));
    let advice = match error {
        Some("invalid_client" | "unauthorized_client") => {
            ". Check the client's id and secret, and which grant types the provider allows it"
        }
        _ => "",
    };
    format!(
        "its {endpoint} endpoint answers {}{said}{advice}",
        reply.status
    )
}

impl Purpose {
    /// Why this reply shows that the provider is failing.
    fn failure_in(&self, reply: &Response<Bytes>) -> Option<String> {
        let is_success = reply.status.is_success();
        let (endpoint, is_failure) = match self {
            Self::SignIn | Self::Refresh | Self::Exchange(_) => {
                let body = fetch::json(reply);
                let has_token = body["access_token"].is_string() || body["id_token"].is_string();
                ("token", !(is_success && has_token) && !is_refusal(reply))
            }
            Self::Userinfo => ("userinfo", !is_success && !is_refusal(reply)),
            Self::Introspection => ("introspection", !is_success),
            // The client is the program's own, and so are its mistakes.
            Self::Program => ("token", reply.status.is_server_error()),
        };
        is_failure.then(|| complaint(endpoint, reply))
    }
}

impl Provider {
    /// The provider's metadata, also where `auth.jwks` spares the node from reading them for keys.
    pub(in crate::auth) async fn endpoints(self: &Arc<Self>) -> Result<Arc<Metadata>, String> {
        if self.issuer.keys == KeySource::Metadata {
            return self.metadata().await;
        }
        let known = lock(&self.discovered).clone();
        if let Some((metadata, fetched)) = &known
            && clock::since(*fetched) < RENEWAL[1]
        {
            return Ok(metadata.clone());
        }
        let name = &self.issuer.name;
        let fetcher = self.fetcher()?;
        let is_own = |named: &str| is_same_issuer(named, name);
        let found = Metadata::discover(&fetcher, name, FirstDocument::OpenId, is_own).await;
        let metadata = match (found, known) {
            (Ok(found), _) => Arc::new(found),
            (Err(_), Some((known, _))) => known,
            (
                Err(
                    NoDocument::Absent(why) | NoDocument::Redirected(why) | NoDocument::Failed(why),
                ),
                None,
            ) => return Err(format!("the metadata of {name} cannot be read: {why}")),
        };
        *lock(&self.discovered) = Some((metadata.clone(), clock::instant()));
        Ok(metadata)
    }

    /// Redeems the code of a sign-in.
    pub(super) async fn redeem(
        self: &Arc<Self>,
        client: &OAuthClient,
        form: Parameters,
    ) -> Answered {
        self.ask(Purpose::SignIn, async |metadata| {
            let url = self.token_endpoint(metadata)?;
            credentials(client, metadata)
                .post(&self.fetcher()?, url, form)
                .await
        })
        .await
    }

    pub(super) async fn refresh(
        self: &Arc<Self>,
        client: &OAuthClient,
        token: &str,
        scope: &str,
    ) -> Answered {
        let refresh = Refresh {
            token,
            scope,
            resource: self.issuer.params.get("resource").unwrap_or_default(),
        };
        self.ask(Purpose::Refresh, async |metadata| {
            let mut fetcher = self.fetcher()?;
            fetcher.wait = REFRESH_WAIT;
            let url = self.token_endpoint(metadata)?;
            credentials(client, metadata)
                .refresh(&fetcher, url, refresh)
                .await
        })
        .await
    }

    pub(super) async fn userinfo(self: &Arc<Self>, url: &str, token: &str) -> Answered {
        self.ask(Purpose::Userinfo, async |_| {
            self.fetcher()?.get_with(url, token).await
        })
        .await
    }

    pub(super) async fn introspect(
        self: &Arc<Self>,
        client: &OAuthClient,
        token: &str,
    ) -> Answered {
        let form = Parameters::of([("token", token), ("token_type_hint", "access_token")]);
        self.ask(Purpose::Introspection, async |metadata| {
            let url = self.named("introspection_endpoint", &metadata.introspection_endpoint)?;
            credentials(client, metadata)
                .post(&self.fetcher()?, url, form)
                .await
        })
        .await
    }

    /// Many providers have no such endpoint, so only the command that has asked reports a failure.
    pub(super) async fn revoke(self: &Arc<Self>, client: &OAuthClient, token: &str) -> Answered {
        let metadata = self.endpoints().await?;
        let url = self.named("revocation_endpoint", &metadata.revocation_endpoint)?;
        let form = Parameters::of([("token", token), ("token_type_hint", "refresh_token")]);
        credentials(client, &metadata)
            .post(&self.fetcher()?, url, form)
            .await
    }

    /// Passes a program's request for a token on, with the program's own credentials.
    pub(in crate::auth) async fn admit_program(
        self: &Arc<Self>,
        client: &ClientCredentials<'_>,
        form: Parameters,
    ) -> Answered {
        self.ask(Purpose::Program, async |metadata| {
            let url = self.token_endpoint(metadata)?;
            client.post(&self.fetcher()?, url, form).await
        })
        .await
    }

    /// Asks for a token of a server. The reply has a token or refuses, and all else is an error.
    pub(in crate::auth) async fn exchange(
        self: &Arc<Self>,
        server: &str,
        client: &ClientCredentials<'_>,
        form: Parameters,
    ) -> Answered {
        let purpose = Purpose::Exchange(server.to_owned());
        let asking = self.ask(purpose.clone(), async |metadata| {
            let mut fetcher = self.fetcher()?;
            fetcher.wait = EXCHANGE_WAIT;
            // No stranger can cause an exchange, and so none can earn a pause for the others.
            fetcher.pauses = true;
            let url = self.token_endpoint(metadata)?;
            client.post(&fetcher, url, form).await
        });
        let reply = asking.await?;
        purpose.failure_in(&reply).map_or(Ok(reply), Err)
    }

    /// Notes that the provider gives a server no usable token, whoever calls.
    pub(in crate::auth) fn note_failed_exchange(&self, server: &str, why: String) {
        self.note(Purpose::Exchange(server.to_owned()), Some(why));
    }

    async fn ask(
        self: &Arc<Self>,
        purpose: Purpose,
        request: impl AsyncFnOnce(&Metadata) -> Answered,
    ) -> Answered {
        let answered = match self.endpoints().await {
            Ok(metadata) => request(&metadata).await,
            Err(why) => Err(why),
        };
        let failure = match &answered {
            Ok(reply) => purpose.failure_in(reply),
            Err(why) => Some(why.clone()),
        };
        self.note(purpose, failure);
        answered
    }

    fn note(&self, purpose: Purpose, failure: Option<String>) {
        let failure = failure.map(|why| proto::printable::line(&why).into_owned());
        lock(&self.health).note(purpose, failure, clock::instant());
    }

    /// Anybody can cause most requests, and a pause that one caller has earned must not shut out
    /// the others.
    fn fetcher(&self) -> Result<Fetcher, String> {
        let mut fetcher = Fetcher::of_issuer(&self.issuer)?;
        fetcher.pauses = false;
        Ok(fetcher)
    }

    pub(in crate::auth) fn token_endpoint<'m>(
        &self,
        metadata: &'m Metadata,
    ) -> Result<&'m str, String> {
        self.named("token_endpoint", &metadata.token_endpoint)
    }

    fn named<'m>(&self, endpoint: &str, url: &'m Option<String>) -> Result<&'m str, String> {
        let missing = || format!("the metadata of {} has no `{endpoint}`", self.issuer.name);
        url.as_deref().ok_or_else(missing)
    }
}

fn credentials<'c>(client: &'c OAuthClient, metadata: &Metadata) -> ClientCredentials<'c> {
    let secret = client.secret.as_ref().map(|secret| secret.as_str());
    ClientCredentials {
        id: &client.id,
        proof: ClientProof::of_secret(secret, metadata.takes_basic()),
    }
}
