//! What an authorization server says about itself (RFC 8414), and the search for such documents.

use daemon_base::{
    clock,
    net::fetch::{self, Fetcher},
};
use proto::identity::quoted;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use url::Position;

/// What is used of an issuer's metadata (RFC 8414 §2). An identity provider's are stored, without the parts that only
/// servers' authorization servers need.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Metadata {
    #[serde(skip_serializing)]
    pub issuer: String,
    pub jwks_uri: Option<String>,
    pub authorization_endpoint: Option<String>,
    pub token_endpoint: Option<String>,
    pub introspection_endpoint: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub userinfo_endpoint: Option<String>,
    #[serde(skip_serializing)]
    pub registration_endpoint: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revocation_endpoint: Option<String>,
    pub scopes_supported: Option<Vec<String>>,
    pub token_endpoint_auth_methods_supported: Option<Vec<String>>,
    #[serde(skip_serializing)]
    pub code_challenge_methods_supported: Option<Vec<String>>,
    #[serde(skip_serializing)]
    pub client_id_metadata_document_supported: bool,
    /// It names itself in the answer to a sign-in (RFC 9207).
    pub authorization_response_iss_parameter_supported: bool,
    /// They come from its OAuth document, which need not name its userinfo endpoint.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_oauth_document: bool,
}

/// Which of an issuer's two documents is asked for first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FirstDocument {
    /// As MCP has its clients do.
    OAuth,
    /// For an identity provider, whose OAuth document may lack keys, scopes and userinfo.
    OpenId,
}

/// Ends the text of an absence where the document may exist elsewhere.
pub const UNFOLLOWED: &str =
    ", a redirect to another origin or without an end, which is not followed";

/// Why a search has found no document.
#[derive(Debug)]
pub enum NoDocument {
    /// Every place has answered. The text says how the most telling one did.
    Absent(String),
    /// A place has answered with a redirect that is not followed, so the document may exist.
    Redirected(String),
    Failed(String),
}

impl Metadata {
    /// The first metadata whose `issuer` is wanted, or else the first that have one. The caller compares `issuer`.
    pub async fn discover(
        fetcher: &Fetcher,
        issuer: &str,
        first: FirstDocument,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Self, NoDocument> {
        let url = fetcher.check(issuer).map_err(NoDocument::Failed)?;
        let origin = &url[..Position::BeforePath];
        let path = url.path().trim_end_matches('/');
        // RFC 8414 §3.1 and §5
        let of_oauth = format!("{origin}/.well-known/oauth-authorization-server{path}");
        let mut places = [
            of_oauth.clone(),
            format!("{origin}/.well-known/openid-configuration{path}"),
            format!("{origin}{path}/.well-known/openid-configuration"),
        ];
        if first == FirstDocument::OpenId {
            places.reverse();
        }
        let (place, mut document) = search(fetcher, &places, "issuer", is_wanted).await?;
        if let Some(members) = document.as_object_mut() {
            members.retain(|_, value| !value.is_null());
            members.insert("is_oauth_document".into(), (*place == of_oauth).into());
        }
        serde_json::from_value(document).map_err(|error| {
            NoDocument::Failed(format!(
                "its metadata cannot be read: {}",
                quoted(&error.to_string())
            ))
        })
    }

    /// Whether a client's secret goes into `Authorization`, and not into the form.
    pub fn takes_basic(&self) -> bool {
        self.token_endpoint_auth_methods_supported.is_none()
            || self.has_auth_method("client_secret_basic")
    }

    pub fn has_auth_method(&self, method: &str) -> bool {
        self.token_endpoint_auth_methods_supported
            .iter()
            .flatten()
            .any(|has| has == method)
    }

    pub fn has_scope(&self, scope: &str) -> bool {
        self.scopes_supported
            .iter()
            .flatten()
            .any(|has| has == scope)
    }
}

/// SDKs and people write an issuer with or without a final slash, and both lead to the same metadata.
pub fn is_same_issuer(one: &str, other: &str) -> bool {
    one.trim_end_matches('/') == other.trim_end_matches('/')
}

/// The first JSON object whose text under `key` is wanted, or else the first that has such a text
/// at all, with its place.
pub async fn search<'p>(
    fetcher: &Fetcher,
    places: &'p [String],
    key: &str,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<(&'p String, Value), NoDocument> {
    let mut unwanted = None;
    let mut failure = None;
    let mut absence = None;
    for (at, place) in places.iter().enumerate() {
        if places[..at].contains(place) {
            continue;
        }
        let began = clock::instant();
        let reply = match fetcher.get(place).await {
            Ok(reply) => reply,
            Err(why) => {
                failure.get_or_insert(why);
                // A host that is silent at one path is silent at the next.
                let origin = |place: &String| url::Url::parse(place).map(|url| url.origin());
                match clock::since(began) >= fetcher.wait
                    && places[at..]
                        .iter()
                        .all(|next| origin(next) == origin(place))
                {
                    true => break,
                    false => continue,
                }
            }
        };
        let document = fetch::json(&reply);
        let answered = format!("{}: the reply is {}", quoted(place), reply.status);
        match (reply.status.as_u16(), document[key].as_str()) {
            (200..300, Some(text)) if is_wanted(text) => return Ok((place, document)),
            (200..300, Some(_)) => unwanted = unwanted.or(Some((place, document))),
            (429 | 500.., _) => failure = failure.or(Some(answered)),
            (300..400, _) => absence = Some(NoDocument::Redirected(answered + UNFOLLOWED)),
            _ if absence.is_some() => {}
            (200..300, None) => {
                let why = format!("{answered}, but not JSON with `{key}`");
                absence = Some(NoDocument::Absent(why));
            }
            _ => absence = Some(NoDocument::Absent(answered)),
        }
    }
    let missing = failure.map(NoDocument::Failed).or(absence);
    unwanted.ok_or(missing.unwrap_or(NoDocument::Absent(String::new())))
}
