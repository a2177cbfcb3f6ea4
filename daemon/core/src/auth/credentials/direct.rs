//! Tokens for the gateway's own client, which need no browser, and which a node keeps only in memory.

use super::{
    Problem,
    challenge::{Challenge, union},
    discovery,
    tokens::{Client, Tokens},
};
use crate::auth::oauth::Parameters;
use daemon_base::{
    net::fetch::Fetcher,
    view::{HttpTarget, OAuth},
};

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
