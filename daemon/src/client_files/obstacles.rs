//! What in an entry makes `import` and `protect` leave it alone.

use super::{
    app::{self, URL_KEYS},
    document::Entry,
};
use anyhow::{bail, ensure};
use serde_json::Value;

/// What is to stand between a client and its server.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Mediator {
    Gateway,
    Wrap,
}

/// Keys with which a client signs in to a server.
#[rustfmt::skip]
pub(crate) const SIGN_IN_KEYS: &[&str] = &[
    "oauth", "oauthClient", "oauthClientId", "oauthScopes", "auth", "authProviderType", "oauth_resource", "scopes", "targetAudience",
];

/// Keys whose effect would be lost, so that a server would not work or would be less safe. A row
/// that names a mediator holds only for that one.
#[rustfmt::skip]
const UNSUPPORTED: [(&[&str], Option<Mediator>, &str); 6] = [
    (SIGN_IN_KEYS, Some(Mediator::Gateway), "add it to the configuration yourself, with `oauth: shared` or `oauth: person`"),
    (&["envFile"], Some(Mediator::Gateway), "put its variables under `env`"),
    (&["oidc"], None, "only the client can get its token, so put another under `headers`"),
    (&["headersHelper"], None, "put the headers under `headers`"),
    (&["sandboxEnabled"], None, "Tollgate cannot work in the client's sandbox, so put a sandbox into the command instead"),
    (&["remote"], None, "its command runs on another machine, so write `tollgate wrap` for that machine by hand"),
];

pub(crate) fn is_set(value: &Value) -> bool {
    !value.is_null() && *value != false
}

pub(super) fn is_unsupported(key: &str) -> bool {
    UNSUPPORTED.iter().any(|(keys, ..)| keys.contains(&key))
}

pub(super) fn is_disabled(entry: &Value) -> bool {
    entry["disabled"] == true || entry["enabled"] == false
}

/// An error says why the entry must stay as it is.
pub(crate) fn check(entry: &Entry, mediator: Mediator) -> anyhow::Result<()> {
    let value = &entry.value;
    ensure!(value.is_object(), "it is not a mapping: correct it");
    ensure!(
        mediator == Mediator::Wrap || !is_disabled(value),
        "it is disabled"
    );
    ensure!(
        entry.keys[0] != "powers",
        "it belongs to a power, whose entries Kiro writes itself: move it among your own servers"
    );
    for (keys, only_for, remedy) in UNSUPPORTED {
        if only_for.is_none_or(|only| only == mediator)
            && let Some(key) = keys.iter().find(|key| is_set(&value[**key]))
        {
            bail!("`{key}` is not supported: {remedy}");
        }
    }
    if let Some(name @ ("ws" | "websocket" | "sdk")) = app::declared_type(value) {
        bail!("Tollgate has no transport `{name}`: reach the server by HTTP or by a command");
    }
    let has_url = URL_KEYS.iter().any(|key| !value[*key].is_null());
    let has_command = !value["command"].is_null();
    ensure!(
        has_command || has_url,
        "it has neither a command nor a URL: add one"
    );
    ensure!(
        !has_command || !has_url,
        "it has a command and a URL: remove one of them"
    );
    Ok(())
}
