//! The frame of the few pages that a browser sees while it connects.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use maud::{DOCTYPE, Markup, PreEscaped, html};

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

pub(super) fn connected(server: &str, warning: Option<&str>) -> String {
    let text = "You can close this page and go back to your agent.";
    page(
        &format!("{server} is connected"),
        &html! { p { (text) } @if let Some(warning) = warning { p.problem { (warning) } } },
    )
}

/// Those of every page: no script, no framing, no cache, and no URL for another site.
pub(super) fn headers() -> [(&'static str, String); 5] {
    let style = STANDARD.encode(crate::base::hash::sha256(STYLE.as_bytes()));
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
