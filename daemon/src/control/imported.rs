//! Lets commands change a grant that `tollgate import` has written into a file.
//!
//! The first change stores a copy whose `replaces` names one of the grant's tokens. The copy takes
//! the grant's place for as long as the file has that token and does not revoke it. So its id, its
//! counters and its client's token stay, and an edit of the file can still end it. No edit brings
//! the file's own grant back while the copy exists, since that may allow more.

use crate::{
    config::GrantDocument,
    view::{DefinedIn, Grant, View},
};
use proto::{
    grant::{TokenHash, is_imported},
    time::{parse_rfc3339, rfc3339},
};
use serde_json::{Map, Value, json};

/// The token that a stored grant's document names under `replaces`.
pub(super) fn replaced_token(body: &[u8]) -> Option<TokenHash> {
    let document: Value = serde_json::from_slice(body).ok()?;
    TokenHash::parse(document["replaces"].as_str()?).ok()
}

/// The grant of a file that has this id and this token, unless that file revokes it.
pub(super) fn original<'v>(view: &'v View, id: &str, token: TokenHash) -> Option<&'v Grant> {
    let grant = view.grants.get(&token)?;
    let is_meant = grant.origin == DefinedIn::File && *grant.id == *id && grant.who.is_none();
    (is_meant && !grant.revoked).then_some(grant)
}

/// The end of the file's grant, if it makes this change to the copy useless.
pub(super) fn outlasts(
    original: &Grant,
    stored: Option<&[u8]>,
    new: &[u8],
    now_ms: u64,
) -> Option<String> {
    let end_ms = original.expires_ms?;
    let end_of = |body: &[u8]| {
        let document: Value = serde_json::from_slice(body).ok()?;
        parse_rfc3339(document["expires"].as_str()?).ok()
    };
    let is_revoked = serde_json::from_slice::<Value>(new).is_ok_and(|own| own["revoked"] == true);
    let is_extended = end_of(new).is_none_or(|own_ms| own_ms > end_ms)
        && (stored == Some(new) || stored.is_none_or(|stored| end_of(stored) != end_of(new)));
    (!is_revoked && (is_extended || end_ms <= now_ms)).then(|| rfc3339(end_ms))
}

/// Says so if a file's grant has got a token, or lost a policy, since its copy took its place.
pub(super) fn ignored_edit(
    (token, grant): (&TokenHash, &Grant),
    copy: &GrantDocument,
) -> Option<String> {
    let replaced = copy.replaces.filter(|_| !grant.revoked && !copy.revoked)?;
    let is_known = *token == replaced || copy.tokens.iter().any(|own| own.hash == *token);
    let is_closed = |server: &str| {
        grant
            .servers
            .get(server)
            .is_some_and(|own| own.policy.is_none())
    };
    let mut opened = copy.servers.0.iter().filter(|(_, policy)| policy.is_some());
    let (edit, command) = if !is_known && !grant.former {
        ("its new token", "rotate")
    } else if opened.any(|(server, _)| is_closed(server)) {
        ("a server without a policy", "set")
    } else {
        return None;
    };
    Some(format!(
        "a command has changed the grant `{0}`, so {edit} in the file does not count: use `tollgate grant {command} {0}`",
        grant.id
    ))
}

/// Whether a first copy of that grant may be stored.
pub(super) fn is_replaceable(view: &View, id: &str, token: TokenHash) -> bool {
    original(view, id, token).is_some_and(|grant| is_imported(grant.label.as_deref()))
}

/// The document of the copy, if the view still has this imported grant as its file does.
pub(super) fn copy(view: &View, id: &str) -> Option<Vec<u8>> {
    let own = (view.grants.iter()).filter(|(token, _)| is_replaceable(view, id, **token));
    let (former, present): (Vec<_>, Vec<_>) = own.partition(|(_, grant)| grant.former);
    let (token, grant) = present.first()?;
    let servers = grant.servers.iter().map(|(server, binding)| {
        let policy = binding.policy.as_ref().map(|policy| &*policy.name);
        (server.to_string(), json!(policy))
    });
    let former = former.iter().map(|(token, grant)| {
        json!({ "token_sha256": token.to_string(), "until": grant.expires_ms.map(rfc3339) })
    });
    let mut document = json!({
        "replaces": token.to_string(),
        "label": grant.label.as_deref(),
        "client": grant.client_name(),
        "token_sha256": Value::from_iter(present.iter().map(|(token, _)| token.to_string())),
        "former_tokens": Value::from_iter(former),
        "expires": grant.expires_ms.map(rfc3339),
        "servers": Map::from_iter(servers),
    });
    let keys = document.as_object_mut()?;
    keys.retain(|_, value| !value.is_null() && *value != json!([]));
    Some(document.to_string().into_bytes())
}
