//! Where a server sends the gateway: by a redirect, or by the `endpoint` event of HTTP+SSE. The gateway's credentials go
//! there, so it is never another origin.
//!
//! The gateway follows up to five redirects with status 307 or 308, and for a GET also 301 to 303.
//! A redirect that only adds or removes the trailing slash may name `http` instead of `https`, as
//! servers behind a load balancer do. If such a redirect or a 308 comes before the first successful
//! request, later requests go straight to the new path.

use daemon_base::view::HttpTarget;
use http::{Method, StatusCode, Uri};
// `url` needs a back end, and the workspace chooses the one without tables.
use idna_adapter as _;
use proto::http1::{FieldName, Fields, RequestHead};
use url::{Position, Url};

/// Most redirects of one request.
pub(super) const HOPS_MAX: usize = 5;

pub(super) struct Hop {
    pub path: Uri,
    /// Other sessions may go there at once. A temporary redirect, or one with a new query, may be for this one alone.
    pub holds_for_all: bool,
}

/// The path and query that a reference means at the server's URL; `None`: it is no URL, or one of another origin.
pub fn resolve(target: &HttpTarget, reference: &str) -> Option<Uri> {
    let base = url_of(target, &target.path)?;
    let url = joined(target, &base, reference)?;
    path_of(&url).filter(|_| url.origin() == base.origin())
}

/// Where a request goes after this redirect. An error says why it is not followed.
pub(super) fn hop(
    target: &HttpTarget,
    request: &RequestHead,
    status: StatusCode,
    headers: &Fields,
) -> Result<Hop, String> {
    let urls = url_of(target, &request.uri).and_then(|from| {
        let to = joined(target, &from, headers.get(FieldName::Location)?)?;
        Some((from, to))
    });
    let (from, mut to) = urls.ok_or_else(|| format!("the server answered {status}"))?;
    // A server behind a load balancer that ends TLS names `http` when it adds or removes the last slash.
    let only_slash = to[Position::BeforeHost..Position::AfterPort]
        == from[Position::BeforeHost..Position::AfterPort]
        && (to.scheme() == from.scheme() || to.scheme() == "http")
        && to.path() != from.path()
        && to.path().trim_end_matches('/') == from.path().trim_end_matches('/');
    if only_slash && to.query().is_none() {
        to.set_query(from.query());
    }
    // After the other statuses clients turn a POST into a GET, which is no message.
    let keeps_request = matches!(status.as_u16(), 307 | 308)
        || request.method == Method::GET && matches!(status.as_u16(), 301..=303);
    match path_of(&to).filter(|_| keeps_request && (only_slash || to.origin() == from.origin())) {
        Some(path) => Ok(Hop {
            path,
            holds_for_all: to.query() == from.query()
                && (only_slash && request.method != Method::GET
                    || status == StatusCode::PERMANENT_REDIRECT),
        }),
        // Viewers see this, and hosted servers have keys in their paths.
        None => Err(format!(
            "the server answered {status}: if it is at {}://{:.200}, make that its `url`",
            to.scheme(),
            daemon_base::view::without_secrets(&to[Position::BeforeHost..Position::AfterPath])
        )),
    }
}

/// A server that is sent another `Host` than that of its URL names itself by that one.
fn joined(target: &HttpTarget, base: &Url, reference: &str) -> Option<Url> {
    let url = base.join(reference).ok()?;
    let host = &url[Position::BeforeHost..Position::AfterPort];
    if target
        .own_host()
        .is_some_and(|own| own.eq_ignore_ascii_case(host))
    {
        let own = &base[..Position::AfterPort];
        return Url::parse(&format!("{own}{}", &url[Position::BeforePath..])).ok();
    }
    Some(url)
}

fn url_of(target: &HttpTarget, path: &Uri) -> Option<Url> {
    let (scheme, path) = (target.url.scheme_str()?, path.path_and_query()?);
    Url::parse(&format!("{scheme}://{}{path}", target.host)).ok()
}

fn path_of(url: &Url) -> Option<Uri> {
    let path: http::uri::PathAndQuery = url[Position::BeforePath..Position::AfterQuery]
        .parse()
        .ok()?;
    Some(path.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_leads_to_the_origin_of_the_server_alone() {
        let target =
            HttpTarget::new(Uri::from_static("https://a.test/x/sse"), Vec::new(), None).unwrap();
        for (reference, path) in [
            ("/m?s=1", Some("/m?s=1")),
            ("m?s=a:b", Some("/x/m?s=a:b")),
            ("./m", Some("/x/m")),
            ("../m?s=a b#c", Some("/m?s=a%20b")),
            ("?s=1", Some("/x/sse?s=1")),
            ("https://A.test:443/m", Some("/m")),
            ("//a.test/m", Some("/m")),
            ("http://a.test/m", None),
            ("https://a.test:8/m", None),
            ("https://a.test@b.test/m", None),
            ("//b.test/m", None),
            ("\\\\b.test/m", None),
        ] {
            assert_eq!(
                resolve(&target, reference),
                path.map(Uri::from_static),
                "{reference}"
            );
        }
    }
}
