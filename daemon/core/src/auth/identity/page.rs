//! Requests for paths outside `/mcp`, and their replies. `downstream/pages.rs` says which module serves which path.

use bytes::Bytes;
use daemon_base::{clock, net::http_io::Response, view::Identity};
use http::{Method, StatusCode};
use proto::{
    audit::Operation,
    http1::{FieldName, Fields},
};
use std::{net::IpAddr, sync::Arc};

/// Largest body of such a request, bytes.
pub const PAGE_BODY_BYTES_MAX: usize = 64 << 10;

/// A whole request whose `Host` was checked, in any version of HTTP.
pub struct Visit {
    pub method: Method,
    pub path: String,
    /// Empty if there is none.
    pub query: String,
    pub headers: Fields,
    pub body: Bytes,
    /// The gateway's URL as the visitor knows it, without a slash at its end.
    pub base: Arc<str>,
    pub source: IpAddr,
}

impl Visit {
    /// All cookies, as one `Cookie` header has them. HTTP/2 sends them in several.
    pub fn cookies(&self) -> String {
        let headers = self.headers.iter().filter(|field| field.name() == "cookie");
        headers
            .map(|field| field.value())
            .collect::<Vec<_>>()
            .join("; ")
    }

    /// Whether a form was sent from one of the gateway's own pages, as far as its browser tells.
    pub fn is_same_origin(&self) -> bool {
        let site = self.headers.named("sec-fetch-site");
        site.is_none_or(|site| site == "same-origin")
    }

    /// With `__Host-`, no other host can set a cookie. Browsers take that prefix only over TLS.
    fn cookie_guards(&self) -> (&'static str, &'static str) {
        if self.base.starts_with("https://") {
            ("__Host-", "; Secure")
        } else {
            ("", "")
        }
    }

    /// The values of the gateway's cookies whose names begin like this.
    pub fn cookies_named(&self, start: &str) -> Vec<String> {
        let start = format!("{}{start}", self.cookie_guards().0);
        let cookies = self.cookies();
        let values = cookies.split(';').filter_map(|cookie| {
            let (_, value) = cookie.trim().strip_prefix(&start)?.split_once('=')?;
            Some(value.to_owned())
        });
        values.collect()
    }

    /// The value of a `Set-Cookie` header. It is `Lax`, since browsers come back from other sites.
    pub fn set_cookie(&self, name: &str, value: &str, seconds: u64) -> String {
        let (prefix, secure) = self.cookie_guards();
        format!("{prefix}{name}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}")
    }
}

/// What a visitor has changed, for the audit trail.
pub struct ConnectionChange {
    /// The person's subject, or `link` for whoever has followed an operator's link.
    pub by: String,
    /// What that person calls themselves, if it is known.
    pub name: Option<String>,
    pub action: &'static str,
    pub server: String,
    pub holder: Option<String>,
}

impl From<ConnectionChange> for Operation {
    fn from(change: ConnectionChange) -> Self {
        Self {
            person: change.name.as_ref().map(|_| change.by.clone()),
            person_name: change.name,
            detail: change.holder,
            ..Self::done(
                clock::now().unix_ms,
                &change.by,
                change.action,
                change.server,
            )
        }
    }
}

impl ConnectionChange {
    /// A new sign-in of this person, for the client with this claim `client_id`.
    pub(in crate::auth) fn sign_in(identity: &Identity, client: &str) -> Self {
        Self {
            by: identity.subject.to_string(),
            name: identity.names.person_name.clone(),
            action: "person.sign_in",
            server: client.to_owned(),
            holder: None,
        }
    }

    /// The end of the sign-in with this id, or of `all`.
    pub(in crate::auth) fn sign_out(subject: &str, id: &str, why: &str) -> Self {
        Self {
            by: subject.to_owned(),
            name: None,
            action: "person.sign_out",
            server: id.to_owned(),
            holder: Some(why.to_owned()),
        }
    }
}

pub(in crate::auth) fn json(status: StatusCode, body: impl Into<Bytes>) -> Response<Bytes> {
    let mut reply = Response::new(body.into());
    reply.status = status;
    reply
        .headers
        .insert(FieldName::ContentType, "application/json");
    reply.headers.insert(FieldName::CacheControl, "no-store");
    reply
}

/// RFC 6749 §5.2
pub(in crate::auth) fn oauth_error(
    status: StatusCode,
    error: &str,
    description: &str,
) -> Response<Bytes> {
    let body = serde_json::json!({ "error": error, "error_description": description });
    json(status, body.to_string())
}

pub(in crate::auth) fn only(method: &'static str) -> Response<Bytes> {
    let description = format!("This path takes {method}");
    let mut reply = oauth_error(
        StatusCode::METHOD_NOT_ALLOWED,
        "invalid_request",
        &description,
    );
    reply.headers.insert(FieldName::Allow, method);
    reply
}
