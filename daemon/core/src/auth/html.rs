//! The frame of the few pages that a browser sees while its person signs in or connects.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use daemon_base::net::http_io::Response;
use http::StatusCode;
use maud::{DOCTYPE, Markup, PreEscaped, html};
use proto::http1::FieldName;

/// The page for people, and the path to which the identity provider sends a browser back.
pub(super) const PORTAL: &str = "/connect";
pub(super) const SIGN_IN: &str = "/oauth/sign-in";

const STYLE: &str = include_str!("page.css");

pub(super) fn page(title: &str, content: &Markup) -> String {
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · Tollgate" }
                style { (PreEscaped(STYLE)) }
            }
            body { main { p.brand { "Tollgate" } h1 { (title) } (content) } }
        }
    };
    page.into_string()
}

/// A page with one paragraph.
pub(super) fn notice(title: &str, text: &str) -> String {
    page(title, &html! { p { (text) } })
}

/// A page with one paragraph, and a link with which its reader goes on.
pub(super) fn notice_with_link(title: &str, text: &str, label: &str, url: &str) -> String {
    page(
        title,
        &html! { p { (text) } p { a.button href=(url) { (label) } } },
    )
}

pub(super) fn connected(server: &str, warning: Option<&str>) -> String {
    let text = "You can close this page and go back to your agent.";
    page(
        &format!("{server} is connected"),
        &html! { p { (text) } @if let Some(warning) = warning { p.problem { (warning) } } },
    )
}

/// Those of every page: no script, no framing, no cache, and no URL for another site.
pub(super) fn headers() -> [(&'static str, String); 5] {
    let style = STANDARD.encode(daemon_base::hash::sha256(STYLE.as_bytes()));
    let policy = format!(
        "default-src 'none'; style-src 'sha256-{style}'; frame-ancestors 'none'; base-uri 'none'"
    );
    [
        ("content-type", "text/html; charset=utf-8".into()),
        ("content-security-policy", policy),
        ("x-frame-options", "DENY".into()),
        ("cache-control", "no-store".into()),
        ("referrer-policy", "same-origin".into()),
    ]
}

pub(super) fn reply(status: StatusCode, page: String) -> Response<Bytes> {
    let mut reply = Response::new(Bytes::from(page));
    reply.status = status;
    for (name, value) in headers() {
        reply.headers.insert_named(name, &value);
    }
    reply
}

/// Says why a sign-in has failed.
pub(super) fn failure(status: StatusCode, why: &str) -> Response<Bytes> {
    reply(status, notice("Not signed in", why))
}

pub(super) fn redirect(location: &str, cookies: &[&str]) -> Response<Bytes> {
    let mut reply = reply(StatusCode::SEE_OTHER, String::new());
    reply.headers.insert(FieldName::Location, location);
    for cookie in cookies {
        reply.headers.append_named("set-cookie", cookie);
    }
    reply
}
