//! The authorization code flow with PKCE: a link for a browser, and tokens for the code that it brings back.

use super::{
    Problem,
    challenge::{Challenge, union},
    discovery::{self, Metadata, Provider, lists},
    fetch::{Fetcher, zone_of},
    record::{Connection, Pending, Record, Registration, Terms},
    store::Place,
    tokens::{Client, Endpoint, random_text},
};
use crate::{
    clock,
    hash::sha256,
    view::{Hidden, OAuth, Zone},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use std::time::Duration;
use url::{Url, form_urlencoded};

/// How long a link is good.
pub const LINK_LIFE: Duration = Duration::from_secs(600);

/// The scope for a refresh token.
const OFFLINE: &str = "offline_access";

/// Where the browser comes back.
pub(super) struct Callback {
    pub redirect_uri: String,
    pub state: String,
    /// The URL of the gateway's client metadata document.
    pub document: Option<String>,
}

/// The link to the authorization server, and what [`finish`] needs.
pub(super) async fn begin(
    place: &Place<'_>,
    oauth: &OAuth,
    challenge: Option<Challenge>,
    callback: Callback,
) -> Result<(String, Pending), Problem> {
    let (record, _) = place.read().await?;
    let fetcher = Fetcher::new(place.target, oauth.issuer.as_deref()).await?;
    let provider = discovery::required(&fetcher, oauth, challenge).await?;
    let (metadata, issuer) = (&provider.metadata, &provider.metadata.issuer);
    if !lists(&metadata.code_challenge_methods_supported, "S256") {
        let why = "does not list S256 in `code_challenge_methods_supported`, without which a code can be stolen";
        return Err(format!("{issuer:.200} {why}").into());
    }
    let mut link = fetcher.check(
        (metadata.authorization_endpoint.as_ref())
            .ok_or_else(|| format!("{issuer:.200} has no `authorization_endpoint`"))?,
    )?;
    let client = client(place, &fetcher, oauth, metadata, &callback).await?;
    let scopes = record.scopes_at(&provider);
    let verifier = random_text();
    let challenge = URL_SAFE_NO_PAD.encode(sha256(verifier.as_bytes()));
    let scope = scopes.join(" ");
    // OpenID Connect issues a refresh token only after it has asked (Core §11).
    let is_offline = scopes.iter().any(|scope| scope == OFFLINE);
    let fields = [
        ("response_type", "code"),
        ("client_id", &*client.id),
        ("redirect_uri", &*callback.redirect_uri),
        ("state", &*callback.state),
        ("code_challenge", &*challenge),
        ("code_challenge_method", "S256"),
        ("resource", &*provider.resource),
        ("audience", oauth.audience.as_deref().unwrap_or_default()),
        ("scope", &*scope),
        ("prompt", if is_offline { "consent" } else { "" }),
    ];
    link.query_pairs_mut()
        .extend_pairs(fields.iter().filter(|(_, value)| !value.is_empty()));
    let pending = Pending {
        terms: Terms {
            issuer: issuer.clone(),
            token_endpoint: metadata.token_endpoint.clone(),
            revocation_endpoint: metadata.revocation_endpoint.clone(),
            client,
            resource: provider.resource.clone(),
            scopes,
        },
        state: Hidden(callback.state),
        verifier: Hidden(verifier),
        redirect_uri: callback.redirect_uri,
        needs_iss: metadata.authorization_response_iss_parameter_supported == Some(true),
        browser: None,
        expires_ms: clock::now().unix_ms + LINK_LIFE.as_millis() as u64,
    };
    Ok((link.into(), pending))
}

impl Record {
    /// Those that the next connection needs, beside what the server asks of every one.
    pub fn scopes(&self) -> Vec<String> {
        let held = self.connection.iter().flat_map(|known| &known.terms.scopes);
        union(held, &self.wanted)
    }

    /// Those that a sign-in asks for. `offline_access` alone would take the place of the default ones.
    pub fn scopes_at(&self, provider: &Provider) -> Vec<String> {
        let scopes = union(&self.scopes(), &provider.scopes);
        let is_offered = !scopes.is_empty() && lists(&provider.metadata.scopes_supported, OFFLINE);
        union(scopes, is_offered.then(|| OFFLINE.to_owned()))
    }
}

/// The configured client, else the one of the metadata document, else a registered one.
async fn client(
    place: &Place<'_>,
    fetcher: &Fetcher<'_>,
    oauth: &OAuth,
    metadata: &Metadata,
    callback: &Callback,
) -> Result<Client, Problem> {
    if let Some(id) = &oauth.client_id {
        return Ok(Client::new(id, oauth.client_secret.clone(), metadata));
    }
    // The authorization server must be able to fetch the document.
    if metadata.client_id_metadata_document_supported == Some(true)
        && let Some(document) = &callback.document
        && let Ok(url) = Url::parse(document)
        && url.scheme() == "https"
        && zone_of(&url).await == Zone::Public
    {
        return Ok(Client::new(document, None, metadata));
    }
    let (shelf, soon_ms) = (
        place.of_client(),
        clock::now().unix_ms + LINK_LIFE.as_millis() as u64,
    );
    if let Some(known) = shelf.read().await?.0.registration
        && (&known.issuer, &known.redirect_uri) == (&metadata.issuer, &callback.redirect_uri)
        && known.expires_ms.is_none_or(|at| at > soon_ms)
    {
        return Ok(known.client);
    }
    let (client, expires_ms) = Client::register(fetcher, metadata, &callback.redirect_uri).await?;
    let registration = Registration {
        issuer: metadata.issuer.clone(),
        redirect_uri: callback.redirect_uri.clone(),
        client: client.clone(),
        expires_ms,
    };
    let keep = |record: &mut Record| record.registration = Some(registration.clone());
    shelf.update(keep).await?;
    Ok(client)
}

/// The one value of a parameter of a query or a form.
pub(super) fn parameter(query: &str, name: &str) -> Option<String> {
    let mut values = form_urlencoded::parse(query.as_bytes()).filter(|(key, _)| key == name);
    let (_, value) = values.next()?;
    values.next().is_none().then(|| value.into_owned())
}

pub(super) fn is_same(ours: &str, theirs: &str) -> bool {
    aws_lc_rs::constant_time::verify_slices_are_equal(ours.as_bytes(), theirs.as_bytes()).is_ok()
}

/// Turns the query of a callback into a connection. The caller has compared `state`, and sees to it that this happens once.
pub(super) async fn finish(
    place: &Place<'_>,
    oauth: &OAuth,
    pending: Pending,
    query: &str,
) -> Result<(), Problem> {
    let terms = &pending.terms;
    if pending.expires_ms < clock::now().unix_ms {
        return Err("the link has expired: begin again".to_owned().into());
    }
    let has_iss = form_urlencoded::parse(query.as_bytes()).any(|(key, _)| key == "iss");
    if (has_iss || pending.needs_iss) && parameter(query, "iss").as_ref() != Some(&terms.issuer) {
        let issuer = &terms.issuer;
        return Err(format!("the response does not come from {issuer:.200} (`iss`)").into());
    }
    let Some(code) = parameter(query, "code") else {
        let said = ["error", "error_description"].map(|name| parameter(query, name));
        let said = said.into_iter().flatten().collect::<Vec<_>>().join(": ");
        return Err(format!("{:.200} gave no access ({said:.300})", terms.issuer).into());
    };
    let fetcher = Fetcher::new(place.target, oauth.issuer.as_deref()).await?;
    let fields = [
        ("grant_type", "authorization_code"),
        ("code", &*code),
        ("redirect_uri", &*pending.redirect_uri),
        ("code_verifier", &*pending.verifier.0),
        ("resource", &*terms.resource),
    ];
    let tokens = match terms.endpoint(&fetcher, oauth).request(&fields).await {
        Ok(tokens) => tokens,
        Err(refusal) => {
            if refusal.error == "invalid_client" {
                place.forget_client(&terms.client).await;
            }
            return Err(refusal.why.into());
        }
    };
    let connection = Connection {
        terms: terms.clone(),
        tokens,
        claimed_ms: 0,
    };
    let connect = |record: &mut Record| {
        record.connection = Some(connection.clone());
        (record.since_ms, record.lost) = (clock::now().unix_ms, None);
        record.wanted.clear();
    };
    place.update(connect).await?;
    Ok(())
}

/// Ends a connection and forgets the keys. Returns whether there were any.
pub(super) async fn disconnect(place: &Place<'_>, oauth: Option<&OAuth>) -> Result<bool, Problem> {
    let record = place.remove().await?;
    // It is gone here whatever the authorization server says (RFC 7009).
    if let (Some(Connection { terms, tokens, .. }), Some(oauth)) = (&record.connection, oauth)
        && let Some(url) = &terms.revocation_endpoint
        && let Ok(fetcher) = Fetcher::new(place.target, oauth.issuer.as_deref()).await
    {
        let endpoint = Endpoint {
            url,
            ..terms.endpoint(&fetcher, oauth)
        };
        let token = tokens.refresh.as_ref().unwrap_or(&tokens.access);
        let _ = endpoint.post(&[("token", &token.0)]).await;
    }
    Ok(record.connection.is_some() || !record.keys.is_empty())
}
