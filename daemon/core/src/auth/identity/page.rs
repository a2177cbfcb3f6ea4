//! Requests for paths outside `/mcp`, and their replies. `downstream/pages.rs` says which module serves which path.

use crate::net::http_io::Response;
use bytes::Bytes;
use http::{Method, StatusCode};
use proto::http1::{FieldName, Fields};
use std::{borrow::Cow, net::IpAddr, sync::Arc};
use url::form_urlencoded;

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
}

/// The fields of a query or of a form.
pub(super) struct Form<'a>(Vec<(Cow<'a, str>, Cow<'a, str>)>);

impl<'a> Form<'a> {
    pub(super) fn read(text: &'a [u8]) -> Self {
        Self(form_urlencoded::parse(text).collect())
    }

    /// A field that is empty, or that comes twice, is none (RFC 6749 §3.1).
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        let mut all = self.0.iter().filter(|(own, _)| own == name);
        let (_, value) = all.next()?;
        (all.next().is_none() && !value.is_empty()).then_some(&**value)
    }

    /// Those of these names that it has.
    pub(super) fn pick<'s>(&'s self, names: &[&'s str]) -> Vec<(&'s str, &'s str)> {
        let found = names
            .iter()
            .filter_map(|name| Some((*name, self.get(name)?)));
        found.collect()
    }
}

pub(super) fn json(status: StatusCode, body: impl Into<Bytes>) -> Response<Bytes> {
    let mut reply = Response::new(body.into());
    reply.status = status;
    reply
        .headers
        .insert(FieldName::ContentType, "application/json");
    reply.headers.insert(FieldName::CacheControl, "no-store");
    reply
}

/// RFC 6749 §5.2
pub(super) fn oauth_error(status: StatusCode, error: &str, description: &str) -> Response<Bytes> {
    let body = serde_json::json!({ "error": error, "error_description": description });
    json(status, body.to_string())
}

pub(super) fn only(method: &'static str) -> Response<Bytes> {
    let description = format!("This path takes {method}");
    let mut reply = oauth_error(
        StatusCode::METHOD_NOT_ALLOWED,
        "invalid_request",
        &description,
    );
    reply.headers.insert(FieldName::Allow, method);
    reply
}
