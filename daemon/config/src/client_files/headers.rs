//! The headers that a client sends for an entry with a URL.

use super::document::{members, scalar};
use anyhow::{Context as _, ensure};
use serde_json::Value;

/// Headers that Tollgate sets as a client does, whatever an entry says.
#[rustfmt::skip]
pub const PROTOCOL_HEADERS: &[&str] = &["accept", "connection", "content-length", "content-type", "mcp-protocol-version"];

pub struct Header<'e> {
    pub name: &'e str,
    pub source: HeaderSource<'e>,
}

/// Codex has keys that name variables, where other clients have placeholders.
pub enum HeaderSource<'e> {
    /// It may have the client's placeholders.
    Written(String),
    /// The header counts only if this variable has a value.
    Variable(&'e str),
    BearerVariable(&'e str),
}

impl Header<'_> {
    pub fn is_of_protocol(&self) -> bool {
        PROTOCOL_HEADERS.contains(&&*self.name.to_ascii_lowercase())
    }
}

/// A later header overrules an earlier one of its name.
pub fn of(entry: &Value) -> anyhow::Result<Vec<Header<'_>>> {
    let mut headers = Vec::new();
    let mut add = |name, source| headers.push(Header { name, source });
    let not_text = |name: &str| format!("its `{name}` is not text");
    for key in ["headers", "http_headers"] {
        ensure!(
            entry[key].is_null() || entry[key].is_object(),
            "its `{key}` is not a mapping"
        );
        for (name, value) in members(&entry[key]).filter(|(_, value)| !value.is_null()) {
            let text = value.as_str().map(str::to_owned).or_else(|| scalar(value));
            add(
                name.as_str(),
                HeaderSource::Written(text.with_context(|| not_text(name))?),
            );
        }
    }
    for (name, variable) in members(&entry["env_http_headers"]) {
        add(
            name.as_str(),
            HeaderSource::Variable(variable.as_str().with_context(|| not_text(name))?),
        );
    }
    if let Some(token) = entry["bearer_token"].as_str() {
        add(
            "Authorization",
            HeaderSource::Written(format!("Bearer {token}")),
        );
    }
    if let Some(variable) = entry["bearer_token_env_var"].as_str() {
        add("Authorization", HeaderSource::BearerVariable(variable));
    }
    // Some clients send such a header and others drop it, so what it means is not known.
    ensure!(
        !headers
            .iter()
            .any(|header| header.name.eq_ignore_ascii_case("host")),
        "a client usually sets `Host` itself: remove it, or give it to Tollgate by hand if its server needs that"
    );
    Ok(headers)
}
