//! Gets a token, or the next one. Of all processes that share a connection, one spends its refresh token: an authorization
//! server that sees a rotated one twice ends the connection (RFC 9700 §4.14).

use super::{
    Problem,
    challenge::{Challenge, union},
    discovery::{self, Provider},
    fetch::Fetcher,
    record::{Connection, Record, Terms},
    store::Place,
    tokens::{Client, Endpoint, NoToken, Tokens},
};
use crate::view::{Hidden, HttpTarget, Issuer, OAuth, OAuthMode};
use std::time::{Duration, Instant};
use tokio::time::sleep;
use url::{Position, Url};

/// How long a claim keeps others from renewing. A request to the token endpoint takes a third of it at most.
const CLAIM_MS: u64 = 30_000;
const CLAIM_POLL: Duration = Duration::from_millis(50);
/// Longest wait for the renewal of another process, or for the store to take new tokens.
const RENEWAL_WAIT: Duration = Duration::from_secs(45);

impl Terms {
    pub fn endpoint<'a>(&'a self, fetcher: &'a Fetcher<'a>, oauth: &'a OAuth) -> Endpoint<'a> {
        Endpoint {
            fetcher,
            issuer: &self.issuer,
            url: &self.token_endpoint,
            client: &self.client,
            oauth,
        }
    }
}

/// The record at a place, renewed if its access token is due or is the one that the server has refused. With it comes why a
/// token that is still good was not renewed.
pub(super) async fn current(
    place: &Place<'_>,
    oauth: &OAuth,
    refused: Option<&Hidden>,
) -> Result<(Record, Option<Problem>), Problem> {
    let began = Instant::now();
    loop {
        let (mut record, version) = place.read().await?;
        let Some(connection) = &mut record.connection else {
            return Ok((record, None));
        };
        let is_refused = refused == Some(&connection.tokens.access);
        let is_usable = !is_refused && !connection.tokens.has_expired();
        let now_ms = place.store.now_ms();
        let is_claimed = connection.claimed_ms > now_ms;
        let refresh = connection.tokens.refresh.clone();
        if is_usable && (is_claimed || refresh.is_none() || !connection.tokens.is_due()) {
            return Ok((record, None));
        }
        let Some(refresh) = refresh else {
            record.end("its token has ended, and there is no refresh token".into());
            return Ok((record, None));
        };
        if !is_claimed {
            let fetcher = Fetcher::new(place.target, oauth.issuer.as_deref()).await?;
            connection.claimed_ms = place.store.now_ms() + CLAIM_MS;
            let connection = connection.clone();
            if place.write(version, &record).await? {
                return match spend(place, &fetcher, oauth, &connection, &refresh).await {
                    Err(problem) if is_usable => Ok((record, Some(problem))),
                    renewed => Ok((renewed?, None)),
                };
            }
        }
        if began.elapsed() > RENEWAL_WAIT {
            return Err("another process has not finished renewing its token"
                .to_owned()
                .into());
        }
        sleep(CLAIM_POLL).await;
    }
}

/// Renews a connection that this process has claimed, and stores the result before anybody uses it.
async fn spend(
    place: &Place<'_>,
    fetcher: &Fetcher<'_>,
    oauth: &OAuth,
    claimed: &Connection,
    refresh: &Hidden,
) -> Result<Record, Problem> {
    let terms = &claimed.terms;
    let fields = [
        ("grant_type", "refresh_token"),
        ("refresh_token", &*refresh.0),
        ("resource", &*terms.resource),
    ];
    let renewed = terms.endpoint(fetcher, oauth).request(&fields).await;
    let is_unknown =
        |refusal: &NoToken| refusal.error == "invalid_client" && terms.client.is_registered;
    let is_final = |refusal: &NoToken| {
        is_unknown(refusal) || matches!(&*refusal.error, "invalid_grant" | "bad_refresh_token")
    };
    let settle = |record: &mut Record| {
        // Its holder may have disconnected or connected again meanwhile.
        let Some(connection) =
            (record.connection.as_mut()).filter(|connection| connection.tokens == claimed.tokens)
        else {
            return;
        };
        connection.claimed_ms = 0;
        match &renewed {
            Ok(tokens) => {
                connection.tokens = tokens.clone();
                connection
                    .tokens
                    .refresh
                    .get_or_insert_with(|| refresh.clone());
            }
            Err(refusal) if is_final(refusal) => record.end(refusal.why.clone()),
            Err(_) => {}
        }
    };
    let began = Instant::now();
    let record = loop {
        match place.update(&settle).await {
            Err(_) if renewed.is_ok() && began.elapsed() < RENEWAL_WAIT => {
                sleep(10 * CLAIM_POLL).await
            }
            stored => break stored?,
        }
    };
    match renewed {
        Err(refusal) if is_unknown(&refusal) => {
            place.forget_client(&terms.client).await;
            Ok(record)
        }
        Err(refusal) if !is_final(&refusal) => Err(refusal.why.into()),
        Ok(_) | Err(_) => Ok(record),
    }
}

impl Record {
    /// Ends the connection. The next one is asked for the same scopes.
    fn end(&mut self, why: String) {
        if let Some(connection) = self.connection.take() {
            self.wanted = union(&connection.terms.scopes, &self.wanted);
        }
        self.lost = Some(why);
    }
}

/// A token for the gateway's client credentials, and the scopes that were asked for.
pub(super) async fn own_token(
    target: &HttpTarget,
    oauth: &OAuth,
    challenge: Option<Challenge>,
    wanted: &[String],
) -> Result<(Tokens, Vec<String>), Problem> {
    let fetcher = Fetcher::new(target, oauth.issuer.as_deref()).await?;
    let Provider {
        metadata,
        resource,
        scopes,
    } = discovery::required(&fetcher, oauth, challenge).await?;
    let id = oauth.client_id.as_deref().unwrap_or_default();
    let endpoint = Endpoint {
        fetcher: &fetcher,
        issuer: &metadata.issuer,
        url: &metadata.token_endpoint,
        client: &Client::new(id, None, &metadata),
        oauth,
    };
    let scopes = union(&scopes, wanted);
    let scope = scopes.join(" ");
    let fields = [
        ("grant_type", "client_credentials"),
        ("scope", &*scope),
        ("resource", &*resource),
        ("audience", oauth.audience.as_deref().unwrap_or_default()),
    ];
    let tokens = endpoint.request(&fields).await;
    let advised = |refusal: NoToken| match &*refusal.error {
        "invalid_client" => format!("{}: check its `client_id` and `client_secret`", refusal.why),
        "invalid_scope" => format!("{}: set its `scopes`", refusal.why),
        _ => refusal.why,
    };
    Ok((tokens.map_err(advised)?, scopes))
}

/// A token for the server in the place of the caller's, which goes only to its own issuer.
pub(super) async fn exchanged(
    target: &HttpTarget,
    oauth: &OAuth,
    at: &Issuer,
    token: &Hidden,
    wanted: &[String],
) -> Result<(Tokens, Vec<String>), Problem> {
    const ACCESS_TOKEN: &str = "urn:ietf:params:oauth:token-type:access_token";
    let mut fetcher = Fetcher::new(target, Some(&*at.name)).await?;
    (fetcher.files, fetcher.proxy) = (at.tls.clone(), at.proxy.clone());
    let metadata = discovery::metadata(&fetcher, &at.name, false).await?;
    let metadata = metadata.ok_or_else(|| discovery::no_metadata(&at.name))?;
    let client = match (&oauth.client_id, &at.client) {
        (Some(id), _) => Client::new(id, None, &metadata),
        (None, Some(own)) => {
            let secret = own.secret.as_ref().map(|secret| Hidden(secret.to_string()));
            Client::new(&own.id, secret, &metadata)
        }
        (None, None) => {
            let why = "an exchange needs a client at the issuer: set `auth.client_id` and `auth.client_secret`";
            return Err(why.to_owned().into());
        }
    };
    let scopes = union(&oauth.scopes, wanted);
    let (scope, audience) = (scopes.join(" "), oauth.audience.as_deref());
    let resource = Some(&fetcher.url[..Position::AfterPath]).filter(|_| audience.is_none());
    let fields = match oauth.mode == OAuthMode::OnBehalfOf || is_entra(&at.name) {
        true => vec![
            ("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer"),
            ("assertion", &*token.0),
            ("requested_token_use", "on_behalf_of"),
            ("scope", &*scope),
        ],
        false => vec![
            (
                "grant_type",
                "urn:ietf:params:oauth:grant-type:token-exchange",
            ),
            ("subject_token", &*token.0),
            ("subject_token_type", ACCESS_TOKEN),
            ("requested_token_type", ACCESS_TOKEN),
            ("resource", resource.unwrap_or_default()),
            ("audience", audience.unwrap_or_default()),
            ("scope", &*scope),
        ],
    };
    let endpoint = Endpoint {
        fetcher: &fetcher,
        issuer: &metadata.issuer,
        url: &metadata.token_endpoint,
        client: &client,
        oauth,
    };
    let tokens = endpoint
        .request(&fields)
        .await
        .map_err(|refusal| refusal.why)?;
    if tokens.access == *token {
        let why = "the issuer returned the caller's own token, which no server gets";
        return Err(why.to_owned().into());
    }
    Ok((tokens, scopes))
}

fn is_entra(issuer: &str) -> bool {
    Url::parse(issuer).is_ok_and(|url| {
        matches!(
            url.host_str(),
            Some("login.microsoftonline.com" | "login.microsoftonline.us" | "sts.windows.net")
        )
    })
}
