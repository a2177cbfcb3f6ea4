//! The authorization code flow with PKCE: a link for a browser, and tokens for the code that it brings back.

use super::{
    Problem,
    challenge::Challenge,
    discovery,
    record::{Connection, Pending, Record},
    registration::ClientNeed,
    store::Place,
    tokens::{advice, is_about_client},
    vault,
};
use crate::auth::oauth::{OFFLINE, Parameters, is_same, random_text};
use daemon_base::{
    net::fetch::Fetcher,
    view::{Hidden, OAuth},
};
use std::time::Duration;
use url::form_urlencoded;

/// How long a link is good.
pub const LINK_LIFE: Duration = Duration::from_secs(600);

/// How long the answer to a code is waited for. A code is good once, so giving up costs a whole sign-in.
const CODE_WAIT: Duration = Duration::from_secs(30);

/// Where the browser comes back.
pub(super) struct Callback {
    pub redirect_uri: String,
    pub state: String,
    /// The URL of the gateway's client metadata document.
    pub document: Option<String>,
    /// Nobody has chosen the host 127.0.0.1, so `localhost` may take its place for a provider that wants it.
    pub has_default_host: bool,
    /// The value of a cookie that the browser must come back with.
    pub browser: Option<Hidden>,
}

/// Stores a pending sign-in for the holder with this name. Returns the link to the authorization server, and what [`finish`] needs.
pub(super) async fn begin(
    place: &Place<'_>,
    name: &str,
    oauth: &OAuth,
    challenge: Option<Challenge>,
    mut callback: Callback,
) -> Result<(String, Pending), Problem> {
    let (record, _) = place.read().await?;
    let fetcher = Fetcher::of_authorization_server(place.target).await?;
    let provider = discovery::required(place.target, &fetcher, oauth, challenge).await?;
    let endpoint = provider.authorization_endpoint(&fetcher, oauth)?;
    if callback.has_default_host && provider.habits.wants_localhost {
        callback.redirect_uri = callback
            .redirect_uri
            .replacen("//127.0.0.1:", "//localhost:", 1);
    }
    let scopes = record.scopes_at(&provider, oauth);
    let need = ClientNeed {
        provider: &provider,
        callback: &callback,
        scopes: &scopes,
        unanswered: record.pending.as_ref().map(|pending| &pending.terms.client),
    };
    let client = Box::pin(need.client(place, &fetcher, oauth)).await?;
    let terms = provider.terms(oauth, client, scopes);
    let verifier = random_text();
    // OpenID Connect issues a refresh token only after it has asked (Core §11).
    let asks_consent = terms.scopes.iter().any(|scope| scope == OFFLINE)
        && !provider.habits.refuses_consent_prompt;
    let request = Parameters::for_code(
        &terms.client.id,
        &callback.redirect_uri,
        &callback.state,
        &verifier,
    )
    .with([
        ("resource", &*terms.resource),
        ("audience", oauth.audience.as_deref().unwrap_or_default()),
        ("scope", &terms.scopes.join(" ")),
        ("prompt", if asks_consent { "consent" } else { "" }),
    ])
    .with(provider.habits.offline_parameters.iter().copied())
    .with(oauth.params.iter());
    let pending = Pending {
        terms,
        state: Hidden(callback.state),
        verifier: Hidden(verifier),
        redirect_uri: callback.redirect_uri,
        needs_iss: provider
            .metadata
            .authorization_response_iss_parameter_supported,
        issuer_alias: Some(provider.metadata.issuer),
        browser: callback.browser,
        expires_ms: place.store.now_ms() + LINK_LIFE.as_millis() as u64,
    };
    let wait = |record: &mut Record| {
        record.name = name.to_owned();
        record.pending = Some(pending.clone());
    };
    place.update(wait).await?;
    Ok((request.link(endpoint.as_str()), pending))
}

/// The one value of a parameter of a query or a form.
pub(super) fn parameter(query: &str, name: &str) -> Option<String> {
    let mut values = form_urlencoded::parse(query.as_bytes()).filter(|(key, _)| key == name);
    let (_, value) = values.next()?;
    values.next().is_none().then(|| value.into_owned())
}

/// Takes the stored sign-in with this `state`, whose browser has come back.
pub(super) async fn take_pending(
    place: &Place<'_>,
    state: &str,
) -> Result<Option<Pending>, Problem> {
    let mut taken = None;
    place
        .update(|record| {
            taken = record
                .pending
                .take_if(|pending| is_same(&pending.state.0, state))
        })
        .await?;
    Ok(taken)
}

/// Whether `iss` is what the metadata have called the issuer. Entra's have a placeholder for the tenant that signs in.
fn fits_alias(iss: &str, alias: &str) -> bool {
    match alias.split_once("/{tenantid}/") {
        Some((before, after)) => iss
            .strip_prefix(before)
            .and_then(|rest| rest.strip_prefix('/')?.split_once('/'))
            .is_some_and(|(_, rest)| rest == after),
        None => alias.is_empty() || iss == alias,
    }
}

/// Turns the query of a callback into a connection, and returns a warning if that cannot be renewed. The caller has compared
/// `state`, and sees to it that this happens once.
pub(super) async fn finish(
    place: &Place<'_>,
    oauth: &OAuth,
    pending: Pending,
    query: &str,
) -> Result<Option<String>, Problem> {
    let terms = &pending.terms;
    if pending.expires_ms < place.store.now_ms() || terms.conflict(oauth).is_some() {
        return Err("the link has expired: begin again".to_owned().into());
    }
    let code = code(place, oauth, &pending, query)
        .await
        .map_err(|why| format!("authorization: {why}"))?;
    let mut fetcher = Fetcher::of_authorization_server(place.target).await?;
    fetcher.wait = CODE_WAIT;
    let form = Parameters::with_code(&code, &pending.redirect_uri, &pending.verifier.0)
        .with([("resource", &*terms.resource)]);
    let tokens = match terms
        .request(&fetcher, oauth, form, place.store.now_ms())
        .await
    {
        Ok(tokens) => tokens,
        Err(failure) => {
            if failure.has_forgotten(&terms.client) {
                place.forget_client(&terms.client).await;
            }
            return Err(failure.why.into());
        }
    };
    let connection = Connection::new(pending.terms, tokens);
    let now_ms = place.store.now_ms();
    let connect = |record: &mut Record| {
        let is_step_up = record.connection.is_some() && !record.wanted.is_empty();
        record.first_since_ms = is_step_up.then(|| record.account_ms());
        let mut replaced = Vec::new();
        if let Some(old) = &record.connection {
            replaced = old.left_to(&connection.terms);
            record.has_dropped_tokens |=
                replaced.len() < old.tokens.refresh.iter().chain(&old.replaced).count();
        }
        record.connection = Some(Connection {
            replaced,
            ..connection.clone()
        });
        record.since_ms = now_ms;
        record.lost = None;
        record.wanted.clear();
    };
    let remark = vault::row(
        place.holder,
        place.update(connect).await?,
        Some(oauth),
        now_ms,
    )
    .remark();
    Ok(remark.map(|remark| format!("There is no refresh token, so this connection {remark}.")))
}

/// The code of a callback. After an error, the next sign-in goes without what the authorization server has objected to.
async fn code(
    place: &Place<'_>,
    oauth: &OAuth,
    pending: &Pending,
    query: &str,
) -> Result<String, String> {
    let issuer = &pending.terms.issuer;
    let client = &pending.terms.client;
    let has_iss = form_urlencoded::parse(query.as_bytes()).any(|(key, _)| key == "iss");
    let is_issuer = |iss: String| {
        iss == *issuer
            || pending
                .issuer_alias
                .iter()
                .any(|alias| fits_alias(&iss, alias))
    };
    if (has_iss || pending.needs_iss) && !parameter(query, "iss").is_some_and(is_issuer) {
        return Err(format!(
            "the response does not come from {issuer:.200} (`iss`). For a provider that you know to misname itself, set \
             `authorization_endpoint` and `token_endpoint` in the place of `issuer`"
        ));
    }
    if let Some(code) = parameter(query, "code") {
        return Ok(code);
    }
    let error = parameter(query, "error").unwrap_or_default();
    if error == "invalid_scope" {
        let _ = place.update(Record::forget_scopes).await;
    }
    if error == "invalid_scope" || is_about_client(&error) {
        place.forget_client(client).await;
    }
    let description = parameter(query, "error_description").map(|text| format!(": {text:.300}"));
    Err(format!(
        "{issuer:.200} gave no access ({error:.64}{}){}",
        description.unwrap_or_default(),
        advice(&error, client, oauth)
    ))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_placeholder_for_a_tenant_stands_for_one_segment_of_the_path() {
        let fits = |iss| super::fits_alias(iss, "https://a.example/{tenantid}/v2.0");
        assert!(fits("https://a.example/1234/v2.0"));
        assert!(!fits("https://a.example/12/34/v2.0"));
        assert!(!fits("https://a.example.example/1234/v2.0"));
    }
}
