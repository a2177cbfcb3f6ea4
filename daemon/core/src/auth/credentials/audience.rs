//! Whether an exchanged token would open another server than the one that it was asked for.
//!
//! A provider need not grant what was asked for. Keycloak ignores `resource`, and without
//! `audience` it issues a token for every service at which the person has a role. The server that
//! got such a token could call all of those in that person's name.

use daemon_base::view::{HttpTarget, OAuthMode, View};
use proto::identity::Jwt;

/// Another server, and the audience by which a token names it.
#[derive(Debug, PartialEq)]
pub(super) struct ForeignAudience {
    pub server: String,
    pub audience: String,
}

/// The names by which tokens for a server may call it.
fn audiences_of(target: &HttpTarget) -> Vec<String> {
    let url = target.url.to_string();
    let mut names = vec![url.split('?').next().unwrap_or_default()];
    if let Some(oauth) = target.oauth() {
        names.extend(oauth.audience.as_deref());
        names.extend(
            ["audience", "resource"]
                .into_iter()
                .filter_map(|name| oauth.params.get(name)),
        );
        // At Entra, `api://ID/.default` asks for a token whose audience is `api://ID` or `ID`.
        for (api, _) in oauth
            .scopes
            .iter()
            .filter_map(|scope| scope.rsplit_once('/'))
        {
            names.extend([api, api.trim_start_matches("api://")]);
        }
        // A provider that was not told an audience uses its own name for the server.
        if oauth.mode == OAuthMode::Exchange && oauth.audience.is_none() {
            names.push(&target.server);
        }
    }
    let names = names.into_iter().map(|name| name.trim_end_matches('/'));
    names.map(str::to_lowercase).collect()
}

/// Whether a provider that ignores `resource` gets the same request for both servers.
fn are_asked_for_alike(one: &HttpTarget, other: &HttpTarget) -> bool {
    one.server != other.server
        && one.oauth() == other.oauth()
        && one
            .oauth()
            .is_some_and(|oauth| oauth.mode == OAuthMode::Exchange && oauth.audience.is_none())
}

/// An audience of this token that is another configured server's and not the target's own. Nothing
/// can be said about a token that is no JWT.
pub(super) fn foreign_audience(
    token: &str,
    target: &HttpTarget,
    view: &View,
) -> Option<ForeignAudience> {
    let jwt = Jwt::of_provider(token).ok()?;
    let named = jwt.claims.audiences();
    let named: Vec<_> = named
        .map(|name| name.trim_end_matches('/').to_lowercase())
        .collect();
    let own = audiences_of(target);
    let further: Vec<_> = named.iter().filter(|name| !own.contains(name)).collect();
    // The provider's names for the servers are not known then, but each gets all that any needs.
    let is_for_all = named.len() > 1 && further.len() == named.len();
    let mut servers = view.servers.values().filter_map(|server| server.http());
    servers.find_map(|other| {
        let audience = if is_for_all && are_asked_for_alike(target, other) {
            named.join(" ")
        } else {
            let mut audiences = audiences_of(other).into_iter();
            audiences.find(|name| further.contains(&name))?
        };
        Some(ForeignAudience {
            audience,
            server: other.server.to_string(),
        })
    })
}
