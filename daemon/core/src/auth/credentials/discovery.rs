//! From a server to its authorization server (RFC 9728, RFC 8414), with the checks that MCP demands.

use super::{
    challenge::{Challenge, union},
    configured::scope_basis,
    record::Terms,
    tokens::Client,
};
use crate::auth::oauth::{
    Habits, Metadata,
    metadata::{FirstDocument, NoDocument, is_same_issuer, search},
};
use daemon_base::{
    bounds::Bounds,
    net::{
        fetch::{Fetcher, Request},
        http_client::HttpClient,
    },
    view::{HttpTarget, OAuth, OAuthMode},
};
use proto::http1::FieldName;
use serde_json::Value;
use url::{Position, Url};

/// Where tokens for a server come from, and what is asked for there.
#[derive(Clone, Debug)]
pub(super) struct Provider {
    /// The URL whose metadata were read. Those may have another name for it, or none if the operator has named the endpoints.
    pub issuer: String,
    pub metadata: Metadata,
    pub habits: &'static Habits,
    /// The server's name for itself, as it has published it.
    resource: String,
    pub scopes: Vec<String>,
}

/// `None`: the server has no sign of OAuth. Without a challenge, the server is asked for one. An error begins with its step.
pub(super) async fn discover(
    target: &HttpTarget,
    fetcher: &Fetcher,
    oauth: &OAuth,
    challenge: Option<Challenge>,
) -> Result<Option<Provider>, String> {
    let challenge = match challenge {
        Some(challenge) => challenge,
        None => Box::pin(probe(target, fetcher)).await?,
    };
    let failed = |why: &str| format!("resource metadata: {why}");
    let published = Box::pin(resource_metadata(target, oauth, &challenge))
        .await
        .map_err(|why| failed(&why))?;
    let named = texts(&published["authorization_servers"]).first().copied();
    let issuer = match (
        oauth.issuer.as_ref().or(oauth.endpoints.token.as_ref()),
        named,
    ) {
        (Some(vouched), _) => vouched,
        (None, Some(named)) => named,
        // In 2025-03-26 a server is its own authorization server.
        (None, None) => &fetcher.url[..Position::BeforePath],
    };
    let is_guessed = published.is_null() && !oauth.is_vouched();
    let mut provider = match Box::pin(Provider::at(fetcher, issuer, oauth)).await {
        Ok(provider) => provider,
        Err(NoDocument::Absent(_) | NoDocument::Redirected(_))
            if is_guessed && challenge.metadata.is_none() =>
        {
            return Ok(None);
        }
        Err(NoDocument::Absent(_) | NoDocument::Redirected(_)) if is_guessed => {
            return Err(failed(
                "the metadata that it names are not there: set its `issuer` (--issuer)",
            ));
        }
        Err(missing) => {
            let other = named.filter(|named| !is_same_issuer(named, issuer));
            let hint = other
                .map(|named| format!(". The server names {named:.200}, which is not its `issuer`"));
            return Err(no_metadata(issuer, missing) + &hint.unwrap_or_default());
        }
    };
    let url = fetcher.url[..Position::AfterPath].trim_end_matches('/');
    provider.resource = published["resource"].as_str().unwrap_or(url).to_owned();
    provider.scopes = match (&oauth.scopes[..], &challenge.scopes[..]) {
        ([], []) => union(texts(&published["scopes_supported"]), []),
        ([], asked) | (asked, _) => asked.to_vec(),
    };
    Ok(Some(provider))
}

/// As [`discover`], for a server that must have OAuth.
pub(super) async fn required(
    target: &HttpTarget,
    fetcher: &Fetcher,
    oauth: &OAuth,
    challenge: Option<Challenge>,
) -> Result<Provider, String> {
    let why = "resource metadata: it publishes no OAuth metadata: check its URL, set its `issuer` or `token_endpoint`, or give it \
               a key in `headers` (--header)";
    discover(target, fetcher, oauth, challenge)
        .await?
        .ok_or_else(|| why.to_owned())
}

pub(super) fn no_metadata(issuer: &str, missing: NoDocument) -> String {
    match missing {
        NoDocument::Absent(why) | NoDocument::Redirected(why) => format!(
            "issuer metadata: {issuer:.200} publishes no metadata ({why}): set another `issuer` (--issuer), or name its \
             `token_endpoint` and `authorization_endpoint`"
        ),
        NoDocument::Failed(why) => format!("issuer metadata: {why}"),
    }
}

/// The challenge with which the server answers a harmless request without a token.
async fn probe(target: &HttpTarget, fetcher: &Fetcher) -> Result<Challenge, String> {
    const LIST: &str = r#"{"jsonrpc":"2.0","id":0,"method":"tools/list"}"#;
    let mut request = match target.is_sse() {
        true => Request::get(target, fetcher.wait),
        false => Request::post(target, "application/json", LIST.into(), fetcher.wait),
    };
    request
        .head
        .headers
        .insert(FieldName::Accept, "application/json, text/event-stream");
    let reply = request
        .send(&HttpClient::default(), &Bounds::default())
        .await;
    Ok(Challenge::of(&reply.map_err(|error| error.detail)?.headers).unwrap_or_default())
}

/// The server's own metadata, or null if it has none.
async fn resource_metadata(
    target: &HttpTarget,
    oauth: &OAuth,
    challenge: &Challenge,
) -> Result<Value, String> {
    // The server names these places, so a private `issuer` opens no private address to them.
    let fetcher = Fetcher::of_server(target).await?;
    let url = &fetcher.url;
    let well_known = format!(
        "{}/.well-known/oauth-protected-resource",
        &url[..Position::BeforePath]
    );
    let named = challenge
        .metadata
        .as_ref()
        .and_then(|named| url.join(named).ok());
    let mut places = Vec::from_iter(named.map(String::from));
    places.push(format!("{well_known}{}", url.path().trim_end_matches('/')));
    places.push(well_known);
    let document = match search(&fetcher, &places, "resource", |_| true)
        .await
        .map(|found| found.1)
    {
        Ok(document) => document,
        Err(NoDocument::Absent(_) | NoDocument::Redirected(_)) => return Ok(Value::Null),
        Err(NoDocument::Failed(_)) if oauth.is_vouched() => return Ok(Value::Null),
        Err(NoDocument::Failed(why)) => {
            return Err(format!("{why}: if that lasts, set its `issuer` (--issuer)"));
        }
    };
    let resource = document["resource"].as_str().unwrap_or_default();
    if !covers(resource, url) && oauth.params.get("resource").is_none() {
        return Err(format!(
            "they are those of another resource, {resource:.200}: if that is the server, make it its URL, or its `resource` in \
             `oauth_params` (--oauth-param)"
        ));
    }
    Ok(document)
}

impl Provider {
    /// The authorization server at `issuer`, with the endpoints that the operator has named.
    pub async fn at(fetcher: &Fetcher, issuer: &str, oauth: &OAuth) -> Result<Self, NoDocument> {
        let named = oauth.endpoints.clone();
        let origin = &fetcher.url[..Position::BeforePath];
        let habits = Habits::of(issuer, oauth.provider);
        let mut metadata = match named.token.is_some() && oauth.issuer.is_none() {
            true => Metadata::default(),
            false => {
                match Metadata::discover(fetcher, issuer, FirstDocument::OAuth, |own| {
                    is_same_issuer(own, issuer)
                })
                .await
                {
                    Err(NoDocument::Absent(_) | NoDocument::Redirected(_))
                        if named.token.is_some() =>
                    {
                        Metadata {
                            issuer: issuer.to_owned(),
                            ..Metadata::default()
                        }
                    }
                    // These are the defaults of 2025-03-26 for a server that is its own authorization server.
                    Err(NoDocument::Absent(_))
                        if oauth.is_vouched() && is_same_issuer(issuer, origin) =>
                    {
                        Metadata {
                            issuer: origin.to_owned(),
                            authorization_endpoint: Some(format!("{origin}/authorize")),
                            token_endpoint: Some(format!("{origin}/token")),
                            registration_endpoint: Some(format!("{origin}/register")),
                            ..Metadata::default()
                        }
                    }
                    found => found?,
                }
            }
        };
        let is_same = is_same_issuer(&metadata.issuer, issuer);
        if !is_same && !oauth.is_vouched() && !habits.accepts_alias(issuer, &metadata.issuer) {
            return Err(NoDocument::Failed(format!(
                "those of {issuer:.200} name another issuer, {:.200}. If you trust {issuer:.200}, set it as `issuer` (--issuer)",
                metadata.issuer
            )));
        }
        metadata.authorization_endpoint = named.authorization.or(metadata.authorization_endpoint);
        metadata.token_endpoint = named.token.or(metadata.token_endpoint);
        metadata.registration_endpoint = named.registration.or(metadata.registration_endpoint);
        metadata.revocation_endpoint = named.revocation.or(metadata.revocation_endpoint);
        let token_endpoint = metadata.token_endpoint.as_ref().ok_or_else(|| {
            format!("{issuer:.200} has no `token_endpoint`: name it (--token-endpoint)")
        });
        token_endpoint
            .and_then(|url| fetcher.check(url))
            .map_err(NoDocument::Failed)?;
        Ok(Self {
            issuer: if is_same { &metadata.issuer } else { issuer }.to_owned(),
            metadata,
            habits,
            resource: String::new(),
            scopes: Vec::new(),
        })
    }

    /// Where a browser signs in, if a code from there is protected by PKCE.
    pub fn authorization_endpoint(&self, fetcher: &Fetcher, oauth: &OAuth) -> Result<Url, String> {
        let issuer = &self.issuer;
        let refusal = format!(
            "PKCE: {issuer:.200} does not list S256 in `code_challenge_methods_supported`, without which a code can be stolen"
        );
        match &self.metadata.code_challenge_methods_supported {
            Some(methods) if methods.iter().any(|method| method == "S256") => {}
            Some(_) => return Err(refusal + ": have its operator turn S256 on"),
            None if oauth.is_vouched() || self.habits.has_unlisted_pkce => {}
            None => {
                return Err(
                    refusal + ". If you know that it checks S256, set it as `issuer` (--issuer)"
                );
            }
        }
        let url = self.metadata.authorization_endpoint.as_ref();
        let url = url.ok_or_else(|| {
            format!(
                "{issuer:.200} has no `authorization_endpoint`: name it (--authorization-endpoint)"
            )
        });
        url.and_then(|url| fetcher.check(url))
            .map_err(|why| format!("issuer metadata: {why}"))
    }

    pub fn terms(&self, oauth: &OAuth, client: Client, scopes: Vec<String>) -> Terms {
        let usual = if self.habits.refuses_resource(&self.issuer) {
            ""
        } else {
            &self.resource
        };
        Terms {
            issuer: self.issuer.clone(),
            token_endpoint: self.metadata.token_endpoint.clone().unwrap_or_default(),
            revocation_endpoint: self.metadata.revocation_endpoint.clone(),
            client,
            resource: oauth.params.get("resource").unwrap_or(usual).to_owned(),
            scopes,
            scope_basis: scope_basis(oauth),
            is_asserted: oauth.mode == OAuthMode::IdJag,
        }
    }
}

fn texts(list: &Value) -> Vec<&str> {
    let elements = list.as_array().into_iter().flatten();
    elements.filter_map(Value::as_str).collect()
}

/// Whether a token for this resource is meant for this URL: the same origin, and the same path or one above it.
fn covers(resource: &str, url: &Url) -> bool {
    Url::parse(resource).is_ok_and(|resource| {
        let below = url
            .path()
            .strip_prefix(resource.path().trim_end_matches('/'));
        resource.origin() == url.origin()
            && resource.fragment().is_none()
            && below.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    })
}
