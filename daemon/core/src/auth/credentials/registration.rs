//! Chooses the client with which a sign-in is made, and registers one where none is configured (RFC 7591).

use super::{
    Problem,
    authorize::{Callback, LINK_LIFE},
    discovery::Provider,
    record::{Record, Registration},
    store::Place,
    tokens::{Client, refusal, text},
};
use daemon_base::{
    net::fetch::{self, Fetcher, is_loopback, zone_of},
    view::{OAuth, Zone},
};
use serde_json::{Value, json};
use url::Url;

/// What a sign-in needs a client for.
pub(super) struct ClientNeed<'a> {
    pub provider: &'a Provider,
    pub callback: &'a Callback,
    pub scopes: &'a [String],
    /// The client of this holder's last sign-in, if its browser never came back. That is the only sign that an authorization
    /// server has forgotten a client, since it sends no browser back to one that it does not know (RFC 6749 §4.1.2.1).
    pub unanswered: Option<&'a Client>,
}

impl ClientNeed<'_> {
    /// The configured client, else the one of the metadata document, else a registered one.
    pub async fn client(
        &self,
        place: &Place<'_>,
        fetcher: &Fetcher,
        oauth: &OAuth,
    ) -> Result<Client, Problem> {
        let metadata = &self.provider.metadata;
        if let Some(client) = Client::configured(oauth, metadata) {
            return Ok(client);
        }
        // The authorization server must be able to fetch the document.
        if metadata.client_id_metadata_document_supported
            && let Some(document) = &self.callback.document
            && let Ok(url) = Url::parse(document)
            && url.scheme() == "https"
            && zone_of(&url).await == Zone::Public
        {
            return Ok(Client::new(document, None, metadata));
        }
        let shelf = place.of_client();
        let soon_ms = place.store.now_ms() + LINK_LIFE.as_millis() as u64;
        let known = shelf.read().await?.0.registration.filter(|known| {
            known.issuer == self.provider.issuer
                && known.redirect_uri == self.callback.redirect_uri
                && known.expires_ms.is_none_or(|at| at > soon_ms)
        });
        if let Some(known) = &known
            && self.unanswered != Some(&known.client)
            && self.scopes.iter().all(|scope| known.scopes.contains(scope))
        {
            return Ok(known.client.clone());
        }
        match (self.register(fetcher).await, known) {
            (Ok(registration), _) => {
                shelf
                    .update(|record: &mut Record| record.registration = Some(registration.clone()))
                    .await?;
                Ok(registration.client)
            }
            // Registrations are often rationed, and the known client may well be good.
            (Err(_), Some(known)) => Ok(known.client),
            (Err(why), None) => Err(advice(&why, &self.callback.redirect_uri).into()),
        }
    }

    async fn register(&self, fetcher: &Fetcher) -> Result<Registration, String> {
        let Provider {
            issuer, metadata, ..
        } = self.provider;
        let url = endpoint(self.provider)?;
        let wanted = ["none", "client_secret_post"]
            .into_iter()
            .find(|method| metadata.has_auth_method(method))
            .unwrap_or("client_secret_basic");
        let post = async |scopes: &[String]| {
            let mut body = description(&self.callback.redirect_uri, wanted);
            if !scopes.is_empty() {
                body["scope"] = scopes.join(" ").into();
            }
            fetcher
                .post(url, "application/json", None, body.to_string().into())
                .await
        };
        let mut answer = post(self.scopes).await?;
        // Some authorization servers grant a sign-in scopes that they let no registration name.
        if matches!(answer.status.as_u16(), 400 | 403 | 422) && !self.scopes.is_empty() {
            answer = post(&[]).await?;
        }
        let reply = fetch::json(&answer);
        let Some(id) = text(&reply, "client_id").filter(|_| answer.status.is_success()) else {
            return Err(format!(
                "{issuer:.200} refused the registration ({:.300})",
                refusal(answer.status, &reply)
            ));
        };
        let method = reply["token_endpoint_auth_method"]
            .as_str()
            .unwrap_or(wanted);
        let secret = text(&reply, "client_secret").filter(|_| method != "none");
        let expires_s = reply["client_secret_expires_at"]
            .as_u64()
            .filter(|at| *at > 0 && secret.is_some());
        Ok(Registration {
            issuer: issuer.clone(),
            redirect_uri: self.callback.redirect_uri.clone(),
            client: Client {
                id: id.0,
                secret,
                posts_secret: method == "client_secret_post",
                is_registered: true,
            },
            expires_ms: expires_s.map(|at| at.saturating_mul(1_000)),
            scopes: self.scopes.to_vec(),
        })
    }
}

pub(super) fn endpoint(provider: &Provider) -> Result<&str, String> {
    let url = provider.metadata.registration_endpoint.as_deref();
    url.ok_or_else(|| format!("{:.200} lets no client register itself", provider.issuer))
}

pub(super) fn advice(why: &str, redirect_uri: &str) -> String {
    format!(
        "client registration: {why}: register a client there with the redirect URI {redirect_uri}, and give it as `client_id` (--client-id)"
    )
}

/// What the gateway says about itself, in a registration and in its metadata document.
pub(super) fn description(redirect_uri: &str, auth_method: &str) -> Value {
    let is_native = Url::parse(redirect_uri).is_ok_and(|url| is_loopback(&url));
    json!({
        "client_name": "Tollgate",
        "redirect_uris": [redirect_uri],
        "grant_types": ["authorization_code", "refresh_token"],
        "response_types": ["code"],
        "application_type": if is_native { "native" } else { "web" },
        "token_endpoint_auth_method": auth_method,
    })
}
