//! From a server to its authorization server (RFC 9728, RFC 8414), with the checks that MCP demands.

use super::{
    challenge::{Challenge, union},
    fetch::Fetcher,
};
use crate::view::OAuth;
use serde::Deserialize;
use serde_json::Value;
use url::{Position, Url};

/// What an authorization server says about itself.
#[derive(Clone, Debug, Deserialize)]
pub(super) struct Metadata {
    pub issuer: String,
    pub token_endpoint: String,
    pub authorization_endpoint: Option<String>,
    pub registration_endpoint: Option<String>,
    pub revocation_endpoint: Option<String>,
    pub scopes_supported: Option<Vec<String>>,
    pub code_challenge_methods_supported: Option<Vec<String>>,
    pub token_endpoint_auth_methods_supported: Option<Vec<String>>,
    pub client_id_metadata_document_supported: Option<bool>,
    pub authorization_response_iss_parameter_supported: Option<bool>,
}

/// Whether a list of the metadata has this entry.
pub(super) fn lists(list: &Option<Vec<String>>, entry: &str) -> bool {
    list.iter().flatten().any(|known| known == entry)
}

/// Where tokens for a server come from, and what is asked for there.
#[derive(Clone, Debug)]
pub(super) struct Provider {
    pub metadata: Metadata,
    /// The server's name for itself, as it has published it.
    pub resource: String,
    pub scopes: Vec<String>,
}

/// `None`: the server has no sign of OAuth. Without a challenge, the server is asked for one.
pub(super) async fn discover(
    fetcher: &Fetcher<'_>,
    oauth: &OAuth,
    challenge: Option<Challenge>,
) -> Result<Option<Provider>, String> {
    let challenge = match challenge {
        Some(challenge) => challenge,
        None => Challenge::of(&fetcher.probe().await?).unwrap_or_default(),
    };
    let (url, origin) = (&fetcher.url, &fetcher.url[..Position::BeforePath]);
    let well_known = format!("{origin}/.well-known/oauth-protected-resource");
    let named = challenge.metadata.as_ref();
    let mut places: Vec<String> = (named.and_then(|named| url.join(named).ok()).into_iter())
        .map(String::from)
        .collect();
    places.push(format!("{well_known}{}", url.path().trim_end_matches('/')));
    places.push(well_known);
    // The server names these places, so a private `issuer` opens no private address to them.
    let own = Fetcher::new(fetcher.target, None).await?;
    let published = first(&own, places, "resource").await?;
    let (issuer, resource, supported) = match &published {
        Some(document) => {
            let resource = document["resource"].as_str().unwrap_or_default();
            if !covers(resource, url) {
                return Err(format!(
                    "its metadata are those of another resource, {resource:.200}: if that is the server, make it its URL"
                ));
            }
            let issuer = choose(&texts(&document["authorization_servers"]), oauth)?;
            (issuer, resource, texts(&document["scopes_supported"]))
        }
        // In 2025-03-26 a server is its own authorization server.
        None => (
            oauth.issuer.clone().unwrap_or_else(|| origin.to_owned()),
            url[..Position::AfterPath].trim_end_matches('/'),
            Vec::new(),
        ),
    };
    let is_guessed = published.is_none() && oauth.issuer.is_none();
    let metadata = match metadata(fetcher, &issuer, is_guessed).await? {
        Some(metadata) => metadata,
        None if is_guessed && named.is_none() => return Ok(None),
        None if is_guessed => return Err("the metadata that it names are not there".into()),
        None => return Err(no_metadata(&issuer)),
    };
    let scopes = match (&oauth.scopes[..], &challenge.scopes[..]) {
        ([], []) => union(supported, []),
        ([], asked) | (asked, _) => asked.to_vec(),
    };
    Ok(Some(Provider {
        metadata,
        resource: resource.to_owned(),
        scopes,
    }))
}

/// As [`discover`], for a server that must have OAuth.
pub(super) async fn required(
    fetcher: &Fetcher<'_>,
    oauth: &OAuth,
    challenge: Option<Challenge>,
) -> Result<Provider, String> {
    let why = "it publishes no OAuth metadata: check its URL, set its `issuer`, or give it a key in `headers` (--header)";
    discover(fetcher, oauth, challenge)
        .await?
        .ok_or_else(|| why.to_owned())
}

pub(super) fn no_metadata(issuer: &str) -> String {
    format!("the authorization server {issuer:.200} publishes no metadata")
}

fn choose(named: &[&str], oauth: &OAuth) -> Result<String, String> {
    let same = |one: &str, other: &str| one.trim_end_matches('/') == other.trim_end_matches('/');
    match (&oauth.issuer, named.first()) {
        (Some(issuer), None) => Ok(issuer.clone()),
        (Some(issuer), Some(first)) => match named.iter().find(|named| same(named, issuer)) {
            Some(named) => Ok((*named).to_owned()),
            None => Err(format!(
                "it names the authorization server {first:.200}, which is not its `issuer`"
            )),
        },
        (None, Some(first)) => Ok((*first).to_owned()),
        (None, None) => Err("its metadata name no authorization server: set its `issuer`".into()),
    }
}

/// The metadata of an issuer. `is_guessed`: nobody has named it, so it may write its origin with a slash.
pub(super) async fn metadata(
    fetcher: &Fetcher<'_>,
    issuer: &str,
    is_guessed: bool,
) -> Result<Option<Metadata>, String> {
    let url = fetcher.check(issuer)?;
    let (origin, path) = (
        &url[..Position::BeforePath],
        url.path().trim_end_matches('/'),
    );
    let places = vec![
        format!("{origin}/.well-known/oauth-authorization-server{path}"),
        format!("{origin}/.well-known/openid-configuration{path}"),
        format!("{origin}{path}/.well-known/openid-configuration"),
    ];
    let Some(document) = first(fetcher, places, "issuer").await? else {
        return Ok(None);
    };
    let metadata: Metadata = serde_json::from_value(document).map_err(|error| {
        let error = error.to_string();
        format!("the metadata of {issuer:.200} cannot be read: {error:.200}")
    })?;
    // An empty path and `/` are the same URL (RFC 3986 §6.2.3), and SDKs write either.
    let is_same_origin = (path.is_empty() || is_guessed)
        && metadata.issuer.trim_end_matches('/') == issuer.trim_end_matches('/');
    if metadata.issuer != issuer && !is_same_origin {
        return Err(format!(
            "the metadata of {issuer:.200} are those of another issuer, {:.200}",
            metadata.issuer
        ));
    }
    fetcher.check(&metadata.token_endpoint)?;
    Ok(Some(metadata))
}

/// The first document that has this key.
async fn first(
    fetcher: &Fetcher<'_>,
    places: Vec<String>,
    key: &str,
) -> Result<Option<Value>, String> {
    let mut failure = None;
    for (at, place) in places.iter().enumerate() {
        if places[..at].contains(place) {
            continue;
        }
        match fetcher.get(place).await {
            Ok(Some(document)) if document[key].is_string() => return Ok(Some(document)),
            Ok(_) => {}
            Err(why) => failure = failure.or(Some(why)),
        }
    }
    failure.map_or(Ok(None), Err)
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
