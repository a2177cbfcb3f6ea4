//! The lent client: for a provider at which MCP clients cannot register, the gateway looks like its authorization server and
//! gives them all one client. It issues no code and no token, and the provider checks the redirect URIs.

use super::{
    page::{Visit, json, oauth_error, only},
    provider::Provider,
    strangers::Strangers,
};
use crate::auth::oauth::{Habits, Metadata, OFFLINE, Parameters};
use bytes::Bytes;
use daemon_base::{
    net::{fetch::retry_after, http_io::Response},
    permit::Permits,
    view::{Issuer, OAuthClient},
};
use http::{Method, StatusCode};
use proto::{http1::FieldName, oauth::Form};
use serde_json::{Map, Value, json};
use std::sync::Arc;

const METADATA: &str = "/.well-known/oauth-authorization-server";
/// Most requests for tokens that wait for the provider at once.
const OPEN_MAX: usize = 64;
const GRANT_TYPES: [&str; 2] = ["authorization_code", "refresh_token"];
/// What is passed on of a client's fields. `resource` is not, since some providers refuse it.
const AUTHORIZE_FIELDS: [&str; 10] = [
    "response_type",
    "redirect_uri",
    "state",
    "scope",
    "code_challenge",
    "code_challenge_method",
    "nonce",
    "prompt",
    "login_hint",
    "claims",
];
const CODE_FIELDS: [&str; 4] = ["grant_type", "code", "redirect_uri", "code_verifier"];

#[derive(Default)]
pub(super) struct Lending {
    open: Permits,
    strangers: Strangers,
}

pub(in crate::auth) fn has_path(path: &str) -> bool {
    matches!(path, "/register" | "/authorize" | "/token") || path.starts_with(METADATA)
}

/// Why this issuer's client cannot be lent.
pub(super) fn obstacle(issuer: &Issuer, metadata: &Metadata) -> Option<&'static str> {
    issuer.lent.as_ref()?;
    if metadata.authorization_response_iss_parameter_supported {
        return Some(
            "`auth.lend` cannot work with this provider: it names itself in its answers (RFC 9207), and clients refuse \
             those when they have asked the gateway. Replace `lend` by `own_tokens: true`, or let clients register there",
        );
    }
    let has_endpoints =
        metadata.authorization_endpoint.is_some() && metadata.token_endpoint.is_some();
    (!has_endpoints).then_some(
        "`auth.lend` needs a provider with an `authorization_endpoint` and a `token_endpoint`",
    )
}

impl Lending {
    pub(super) async fn serve(
        &self,
        provider: &Arc<Provider>,
        visit: &Visit,
    ) -> Option<Response<Bytes>> {
        let (issuer, path) = (&provider.issuer, visit.path.as_str());
        let client = issuer.lent.as_ref().filter(|_| has_path(path))?;
        let metadata = match provider.metadata().await {
            Ok(metadata) => metadata,
            Err(_) => return Some(unavailable()),
        };
        if let Some(why) = obstacle(issuer, &metadata) {
            return Some(oauth_error(
                StatusCode::INTERNAL_SERVER_ERROR,
                "server_error",
                why,
            ));
        }
        Some(match (path, &visit.method) {
            ("/register", &Method::POST) => register(client, &visit.body),
            ("/token", &Method::POST) => self.token(provider, client, visit).await,
            ("/register" | "/token", _) => only("POST"),
            ("/authorize", &Method::GET) => authorize(issuer, client, &metadata, &visit.query),
            (_, &Method::GET) => own_metadata(issuer, &metadata, &visit.base),
            _ => only("GET"),
        })
    }

    async fn token(
        &self,
        provider: &Arc<Provider>,
        client: &OAuthClient,
        visit: &Visit,
    ) -> Response<Bytes> {
        let form = Form::read(&visit.body);
        // A client that sends a header in place of the field has been given no secret, so there is nothing to check in it.
        let has_header = visit.headers.contains(FieldName::Authorization);
        if !form
            .get("client_id")
            .map_or(has_header, |id| is_lent(client, id))
        {
            return oauth_error(StatusCode::UNAUTHORIZED, "invalid_client", UNKNOWN_CLIENT);
        }
        match form.get("grant_type") {
            Some("authorization_code") if form.get("code_verifier").is_none() => {
                return invalid(NEEDS_PKCE);
            }
            Some(grant) if GRANT_TYPES.contains(&grant) => {}
            _ => {
                let why = "Only authorization_code and refresh_token are passed on: ask the provider for others";
                return oauth_error(StatusCode::BAD_REQUEST, "unsupported_grant_type", why);
            }
        }
        let permit = self.open.try_take(OPEN_MAX);
        let Some(_permit) = permit.filter(|_| self.strangers.may_ask(visit.source)) else {
            return unavailable();
        };
        let params = &provider.issuer.params;
        let answered = if form.get("grant_type") == Some("refresh_token") {
            // The client's own scopes were never granted if the operator's have replaced them.
            let scope = params.get("scope").or(form.get("scope"));
            let token = form.get("refresh_token").unwrap_or_default();
            provider
                .refresh(client, token, scope.unwrap_or_default())
                .await
        } else {
            let resource = params.get("resource").unwrap_or_default();
            let passed = Parameters::of(form.pick(&CODE_FIELDS)).with([("resource", resource)]);
            provider.redeem(client, passed).await
        };
        let Ok(theirs) = answered else {
            return unavailable();
        };
        if theirs.status.is_client_error() {
            self.strangers.count(visit.source);
        }
        let mut reply = match theirs.status.is_success() || theirs.status.is_client_error() {
            true => json(theirs.status, theirs.body),
            false => unavailable(),
        };
        if let Some(pause) = retry_after(&theirs.headers) {
            reply
                .headers
                .insert(FieldName::RetryAfter, &pause.as_secs().to_string());
        }
        reply
    }
}

const UNKNOWN_CLIENT: &str = "This client is not known: register again";
const NEEDS_PKCE: &str = "The code flow with PKCE (S256) is required";

/// A client that names itself by the URL of a metadata document gets the lent one too. The document is not fetched: it could
/// add nothing to the redirect URIs that the provider accepts.
fn is_lent(client: &OAuthClient, id: &str) -> bool {
    id == client.id || id.starts_with("https://")
}

fn own_metadata(issuer: &Issuer, theirs: &Metadata, base: &str) -> Response<Bytes> {
    let mut document = json!({
        "issuer": base,
        "authorization_endpoint": format!("{base}/authorize"),
        "token_endpoint": format!("{base}/token"),
        "registration_endpoint": format!("{base}/register"),
        "response_types_supported": ["code"],
        "grant_types_supported": GRANT_TYPES,
        "code_challenge_methods_supported": ["S256"],
        "token_endpoint_auth_methods_supported": ["none"],
    });
    if !issuer.scopes.is_empty() {
        let mut scopes = issuer.scopes.clone();
        scopes.extend(theirs.has_scope(OFFLINE).then(|| OFFLINE.into()));
        document["scopes_supported"] = scopes.into();
    }
    json(StatusCode::OK, document.to_string())
}

/// RFC 7591 §3.2.1. Nothing is stored.
fn register(client: &OAuthClient, body: &[u8]) -> Response<Bytes> {
    let Ok(mut document) = serde_json::from_slice::<Map<String, Value>>(body) else {
        return oauth_error(
            StatusCode::BAD_REQUEST,
            "invalid_client_metadata",
            "The body is not a JSON object",
        );
    };
    document.shift_remove("client_secret");
    document.insert("client_id".into(), client.id.clone().into());
    document.insert("token_endpoint_auth_method".into(), "none".into());
    json(StatusCode::CREATED, Value::Object(document).to_string())
}

/// The browser is sent to the provider and never to the client's redirect URI, which only the provider can judge.
fn authorize(
    issuer: &Issuer,
    client: &OAuthClient,
    theirs: &Metadata,
    query: &str,
) -> Response<Bytes> {
    let form = Form::read(query.as_bytes());
    if !form.get("client_id").is_some_and(|id| is_lent(client, id)) {
        return oauth_error(StatusCode::BAD_REQUEST, "invalid_client", UNKNOWN_CLIENT);
    }
    // The gateway adds the secret for whoever has a code, so only PKCE keeps a stolen one useless.
    let has_pkce =
        form.get("code_challenge").is_some() && form.get("code_challenge_method") == Some("S256");
    if form.get("response_type") != Some("code") || !has_pkce {
        return invalid(NEEDS_PKCE);
    }
    let mut scope = form
        .get("scope")
        .map_or_else(|| issuer.scopes.join(" "), str::to_owned);
    // Some clients never ask for a refresh token. Alone, its scope would take the place of the provider's default ones.
    if theirs.has_scope(OFFLINE)
        && !scope.is_empty()
        && !scope.split(' ').any(|asked| asked == OFFLINE)
    {
        scope = format!("{scope} {OFFLINE}");
    }
    let habits = Habits::of(&issuer.name, issuer.provider);
    let prompts = form.get("prompt").unwrap_or_default().split(' ');
    let prompts: Vec<_> = prompts
        .filter(|prompt| !habits.refuses_consent_prompt || *prompt != "consent")
        .collect();
    let request = Parameters::of(form.pick(&AUTHORIZE_FIELDS))
        .with([
            ("client_id", &*client.id),
            ("scope", &scope),
            ("prompt", &prompts.join(" ")),
        ])
        .with(habits.offline_parameters.iter().copied())
        .with(issuer.params.iter());
    let endpoint = theirs.authorization_endpoint.as_deref().unwrap_or_default();
    let mut reply = Response::new(Bytes::new());
    reply.status = StatusCode::FOUND;
    reply
        .headers
        .insert_named("location", &request.link(endpoint));
    reply.headers.insert(FieldName::CacheControl, "no-store");
    reply
}

fn invalid(why: &str) -> Response<Bytes> {
    oauth_error(StatusCode::BAD_REQUEST, "invalid_request", why)
}

fn unavailable() -> Response<Bytes> {
    let why = "The identity provider does not answer: try again";
    let mut reply = oauth_error(
        StatusCode::SERVICE_UNAVAILABLE,
        "temporarily_unavailable",
        why,
    );
    reply.headers.insert(FieldName::RetryAfter, "5");
    reply
}
