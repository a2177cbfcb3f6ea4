//! What in an entry makes `import` and `protect` leave it alone. An entry is rewritten only if each
//! of its keys is known, since any other may belong to the transport that a rewrite replaces.

use super::{
    app::{self, TRANSPORT_KEYS, URL_KEYS},
    clients::App,
    document::{Entry, members},
    withheld,
};
use anyhow::{bail, ensure};
use serde_json::Value;

/// What is to stand between a client and its server.
#[derive(Clone, Copy, PartialEq)]
pub enum Mediator {
    Gateway,
    Wrap,
}

/// Keys with which a client signs in to a server.
#[rustfmt::skip]
pub const SIGN_IN_KEYS: &[&str] = &[
    "oauth", "oauthClient", "oauthClientId", "oauthScopes", "auth", "authProviderType", "oauth_resource", "scopes", "targetAudience",
    "targetServiceAccount",
];

/// Keys that only describe a server or switch it off.
#[rustfmt::skip]
const DESCRIPTIVE_KEYS: &[&str] = &[
    "disabled", "enabled", "description", "name", "displayName", "display_name", "title", "comment", "note", "notes",
    "gallery", "version", "bundled", "metadata", "id", "icon", "tags", "homepage",
];

/// Keys that a client applies by itself, in the same way to a command and to a URL.
#[rustfmt::skip]
const CLIENTS_OWN_KEYS: &[&str] = &[
    // Which tools the model gets, and how.
    "tools", "includeTools", "excludeTools", "disabledTools", "enabled_tools", "disabled_tools", "available_tools",
    "omit_tools_from", "alwaysLoad", "deferTools", "disableToolCache", "tool_input_schema_max_bytes",
    "supports_parallel_tool_calls", "filterMapping", "disableSecretMasking", "events", "notifications",
    // Which calls run without a question.
    "trust", "autoApprove", "alwaysAllow", "default_tools_approval_mode",
    // How long the client waits.
    "timeout", "request_timeout_ms", "tool_timeout_sec", "startup_timeout_sec", "startup_timeout_ms",
    "startup_readiness", "required", "slowConnectionThresholdMs",
    // When it restarts the server, and what it notes about it.
    "watchPaths", "dev", "settings", "isDefaultServer", "safeForTelemetry",
];

/// Keys whose effect would be lost, so that a server would not work or would be less safe. A row
/// that names a mediator holds only for that one.
#[rustfmt::skip]
const UNSUPPORTED: [(&[&str], Option<Mediator>, &str); 7] = [
    (SIGN_IN_KEYS, Some(Mediator::Gateway), "add it to the configuration yourself, with `oauth: shared` or `oauth: person`"),
    (&["envFile"], Some(Mediator::Gateway), "put its variables under `env`"),
    (&["oidc"], None, "only the client can get its token, so put another under `headers`"),
    (&["headersHelper"], None, "put the headers under `headers`"),
    (&["http_headers_helper", "http_headers_helper_env_vars"], None, "put the headers under `http_headers`"),
    (&["sandboxEnabled"], None, "Tollgate cannot work in the client's sandbox, so put a sandbox into the command instead"),
    (&["remote", "environment_id", "experimental_environment"], None, "its command runs on another machine, so write `tollgate wrap` for that machine by hand"),
];

pub fn is_set(value: &Value) -> bool {
    !value.is_null() && *value != false
}

pub(super) fn is_unsupported(key: &str) -> bool {
    UNSUPPORTED.iter().any(|(keys, ..)| keys.contains(&key))
}

/// JSON has no comments, so people write them as keys that begin with a sign.
pub(super) fn is_descriptive(key: &str) -> bool {
    DESCRIPTIVE_KEYS.contains(&key) || key.starts_with(['_', '$', '/', '#'])
}

/// Whether a key is known to mean the same beside a command and beside a URL.
pub(super) fn fits_any_transport(key: &str) -> bool {
    is_descriptive(key) || CLIENTS_OWN_KEYS.contains(&key)
}

pub(super) fn is_disabled(entry: &Value) -> bool {
    entry["disabled"] == true || entry["enabled"] == false
}

/// An error says why the entry must stay as it is.
pub fn check(app: App, entry: &Entry, mediator: Mediator) -> anyhow::Result<()> {
    check_known_obstacles(app, entry, mediator)?;
    let is_known =
        |key: &str| TRANSPORT_KEYS.contains(&key) || is_unsupported(key) || fits_any_transport(key);
    for (key, value) in members(&entry.value) {
        ensure!(
            value.is_null() || is_known(key),
            "Tollgate does not know whether its key `{}` would still work: remove that key if it is not needed",
            key.escape_debug()
        );
    }
    Ok(())
}

/// As [`check`], but unknown keys pass.
pub fn check_known_obstacles(app: App, entry: &Entry, mediator: Mediator) -> anyhow::Result<()> {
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
    check_effects(app, value, mediator)?;
    check_doubtful_credentials(app, value)?;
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

/// Fails if a rewrite of this entry may give its server a credential.
pub fn check_doubtful_credentials(app: App, value: &Value) -> anyhow::Result<()> {
    if let Some(name) = withheld::doubtful_variable(app, value) {
        bail!(
            "Claude Code may keep `{name}` from servers at a URL, and Tollgate would send it: if this server should get that \
             credential, put it into a variable of another name"
        );
    }
    Ok(())
}

/// Fails if a rewrite of this entry is known to break it, or to give its server a credential.
pub fn check_effects(app: App, entry: &Value, mediator: Mediator) -> anyhow::Result<()> {
    for (keys, only_for, remedy) in UNSUPPORTED {
        if only_for.is_none_or(|only| only == mediator)
            && let Some(key) = keys
                .iter()
                .find(|key| is_set(&entry[**key]) && entry[**key] != "local")
        {
            bail!("`{key}` is not supported: {remedy}");
        }
    }
    if let Some(name) = withheld::variable(app, entry) {
        bail!(
            "Claude Code keeps `{name}` from servers at a URL, and Tollgate would send it: if this server should get that \
             credential, put it into a variable of another name"
        );
    }
    Ok(())
}
