//! The style sheet, the script and the icon. Their addresses contain a hash of them, so browsers keep them for good.

use axum::response::{IntoResponse as _, Response};
use daemon_base::hash::fingerprint;
use http::header;
use std::sync::LazyLock;

const STYLE: &str = concat!(
    include_str!("assets/console.css"),
    include_str!("policies/policies.css"),
    include_str!("laptop/laptop.css")
);
const SCRIPT: &str = concat!(
    include_str!("assets/console.js"),
    include_str!("policies/policies.js")
);
const ICON: &str = include_str!("assets/icon.svg");

static VERSION: LazyLock<String> = LazyLock::new(|| fingerprint(&[STYLE, SCRIPT, ICON].concat()));

pub(super) fn url(name: &str) -> String {
    format!("/assets/{name}?v={}", *VERSION)
}

pub(super) fn find(path: &str) -> Option<Response> {
    let (kind, content) = match path.strip_prefix("/assets/")? {
        "console.css" => ("text/css; charset=utf-8", STYLE),
        "console.js" => ("text/javascript; charset=utf-8", SCRIPT),
        "icon.svg" => ("image/svg+xml", ICON),
        _ => return None,
    };
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CACHE_CONTROL, "max-age=31536000, immutable"),
    ];
    Some((headers, content).into_response())
}
