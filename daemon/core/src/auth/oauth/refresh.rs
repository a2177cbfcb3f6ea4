//! The request that spends a refresh token (RFC 6749 §6), for sign-ins and for connections alike.
//!
//! The specification makes `scope` optional there, but real servers differ. Entra refuses some
//! refreshes without it, and Salesforce refuses all that have it. So a refresh repeats the granted
//! scopes, and is sent once more without them if the server objects to the request itself.

use super::{ClientCredentials, OFFLINE, Parameters};
use bytes::Bytes;
use daemon_base::net::{
    fetch::{self, Fetcher},
    http_io::Response,
};

/// These ask for an ID token, its claims and a refresh token, and not for a right at some API.
const OPENID_SCOPES: [&str; 4] = ["openid", "profile", "email", OFFLINE];
/// The longest `scope` of an answer that is stored with its tokens.
pub const GRANTED_BYTES_MAX: usize = 2 << 10;

/// An empty `scope` or `resource` is not sent.
#[derive(Clone, Copy)]
pub struct Refresh<'a> {
    pub token: &'a str,
    pub scope: &'a str,
    pub resource: &'a str,
}

/// The `scope` with which to refresh a sign-in that has `asked` for these scopes. `granted` is the
/// `scope` of the answer, which a server may leave out if it has granted all (RFC 6749 §5.1).
///
/// An answer without `openid` may describe the access token alone, as Entra's does. A refresh with
/// only those scopes would bring neither an ID token nor the next refresh token.
pub fn scope_of_refresh(asked: &str, granted: Option<&str>) -> String {
    let Some(granted) = granted.filter(|text| (1..=GRANTED_BYTES_MAX).contains(&text.len())) else {
        return asked.to_owned();
    };
    let mut scopes: Vec<_> = granted.split_ascii_whitespace().collect();
    if !scopes.contains(&"openid") {
        for scope in asked.split_ascii_whitespace() {
            if OPENID_SCOPES.contains(&scope) && !scopes.contains(&scope) {
                scopes.push(scope);
            }
        }
    }
    scopes.join(" ")
}

/// Whether an OAuth error may be about the scopes of its request. Few servers say `invalid_scope`.
pub fn may_concern_scope(error: &str, description: &str) -> bool {
    error == "invalid_scope" || description.to_ascii_lowercase().contains("scope")
}

impl ClientCredentials<'_> {
    pub async fn refresh(
        &self,
        fetcher: &Fetcher,
        url: &str,
        refresh: Refresh<'_>,
    ) -> Result<Response<Bytes>, String> {
        let form = Parameters::of([
            ("grant_type", "refresh_token"),
            ("refresh_token", refresh.token),
            ("resource", refresh.resource),
        ]);
        let with_scope = form.clone().with([("scope", refresh.scope)]);
        let reply = self.post(fetcher, url, with_scope).await?;
        let body = fetch::json(&reply);
        let error = body["error"].as_str().unwrap_or_default();
        let description = body["error_description"].as_str().unwrap_or_default();
        // After an outage the token may be spent, and after a plain `invalid_grant` it is dead.
        let is_unexplained = error == "invalid_request" || reply.status == 400 && error.is_empty();
        let has_objected = !reply.status.is_server_error()
            && (is_unexplained || may_concern_scope(error, description));
        if has_objected && !refresh.scope.is_empty() {
            return self.post(fetcher, url, form).await;
        }
        Ok(reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refresh_asks_for_what_was_granted_and_keeps_its_id_token() {
        let asked = "openid email offline_access read write";
        for (granted, expected) in [
            (None, asked),
            (Some(""), asked),
            (Some("openid read"), "openid read"),
            (Some("read"), "read openid email offline_access"),
            (Some("email read"), "email read openid offline_access"),
        ] {
            assert_eq!(scope_of_refresh(asked, granted), expected, "{granted:?}");
        }
    }
}
