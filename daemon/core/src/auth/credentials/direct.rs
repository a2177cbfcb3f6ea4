//! Tokens that need no browser, and that a node keeps only in memory: for the gateway's own client, or in exchange for a caller's.

use super::{
    Problem,
    challenge::{Challenge, union},
    discovery::{self, Provider},
    tokens::{Client, Tokens},
};
use crate::{
    auth::oauth::Parameters,
    base::view::{Hidden, HttpTarget, Issuer, OAuth, OAuthMode},
    net::fetch::Fetcher,
};
use std::time::Duration;

const ACCESS_TOKEN: &str = "urn:ietf:params:oauth:token-type:access_token";
const EXCHANGE_WAIT: Duration = Duration::from_secs(10);

/// A token for the gateway's client credentials, and the scopes that were asked for.
pub(super) async fn own_token(
    target: &HttpTarget,
    oauth: &OAuth,
    challenge: Option<Challenge>,
    wanted: &[String],
    now_ms: u64,
) -> Result<(Tokens, Vec<String>), Problem> {
    let fetcher = Fetcher::of_authorization_server(target).await?;
    let provider = discovery::required(target, &fetcher, oauth, challenge).await?;
    let client = Client::configured(oauth, &provider.metadata)
        .ok_or_else(|| "it has no `client_id`".to_owned())?;
    let terms = provider.terms(oauth, client, union(&provider.scopes, wanted));
    let form = Parameters::of([
        ("grant_type", "client_credentials"),
        ("scope", &terms.scopes.join(" ")),
        ("resource", &terms.resource),
        ("audience", oauth.audience.as_deref().unwrap_or_default()),
    ]);
    let tokens = terms
        .request(&fetcher, oauth, form.with(oauth.params.iter()), now_ms)
        .await;
    Ok((tokens.map_err(|failure| failure.why)?, terms.scopes))
}

/// A token for the server in the place of the caller's, which goes only to its own issuer.
pub(super) async fn exchanged(
    target: &HttpTarget,
    oauth: &OAuth,
    at: &Issuer,
    token: &Hidden,
    wanted: &[String],
    now_ms: u64,
) -> Result<(Tokens, Vec<String>), Problem> {
    let oauth = &OAuth {
        provider: oauth.provider.or(at.provider),
        issuer: Some(at.name.to_string()),
        ..oauth.clone()
    };
    let mut fetcher = Fetcher::of_issuer(at)?;
    fetcher.wait = EXCHANGE_WAIT;
    let provider = Provider::at(&fetcher, &at.name, oauth)
        .await
        .map_err(|missing| discovery::no_metadata(&at.name, missing))?;
    let own = at.client.as_ref().map(|own| {
        let secret = own.secret.as_ref().map(|secret| Hidden(secret.to_string()));
        Client::new(&own.id, secret, &provider.metadata)
    });
    let Some(client) = Client::configured(oauth, &provider.metadata).or(own) else {
        let why = "an exchange needs a client at the issuer: set `auth.client_id` and `auth.client_secret`";
        return Err(why.to_owned().into());
    };
    let terms = provider.terms(oauth, client, union(&oauth.scopes, wanted));
    let url = url::Url::parse(&target.url.to_string()).map_err(|error| error.to_string())?;
    let form = match oauth.mode == OAuthMode::OnBehalfOf || provider.habits.exchanges_on_behalf {
        true => Parameters::of([
            ("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer"),
            ("assertion", &token.0),
            ("requested_token_use", "on_behalf_of"),
        ]),
        false => Parameters::of([
            (
                "grant_type",
                "urn:ietf:params:oauth:grant-type:token-exchange",
            ),
            ("subject_token", &token.0),
            ("subject_token_type", ACCESS_TOKEN),
            ("requested_token_type", ACCESS_TOKEN),
            match &oauth.audience {
                Some(audience) => ("audience", audience.as_str()),
                None => ("resource", &url[..url::Position::AfterPath]),
            },
        ]),
    };
    let form = form
        .with([("scope", &*terms.scopes.join(" "))])
        .with(oauth.params.iter());
    let tokens = terms
        .request(&fetcher, oauth, form, now_ms)
        .await
        .map_err(|failure| failure.why)?;
    if tokens.access == *token {
        let why = "the issuer returned the caller's own token, which no server gets";
        return Err(why.to_owned().into());
    }
    Ok((tokens, terms.scopes))
}
