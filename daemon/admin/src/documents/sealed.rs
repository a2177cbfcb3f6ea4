//! The sealed secrets of stored servers: making one, and moving all to a new key.

use super::control;
use crate::AdminState;
use daemon_api::{
    caller::Caller,
    error::{AdminError, bad, conflict},
};
use daemon_base::{
    seal::secret::{SecretKeys, sealed_values},
    view::{NO_VAULT_KEY, View},
};
use daemon_config::documents::respelled;
use http::StatusCode;
use proto::admin::{
    connections::{VaultCounts, VaultPage},
    control::Put,
    editor::SealedSecret,
};
use proto_ledger::control::Kind;

const SECRET_BYTES_MAX: usize = 16 << 10;

fn sealed(keys: &SecretKeys, secret: &str) -> Result<String, AdminError> {
    keys.seal(secret).map_err(|error| {
        (
            StatusCode::INTERNAL_SERVER_ERROR,
            format!("secrets.key in the data directory cannot be used: {error}"),
        )
    })
}

pub(crate) fn seal(
    state: &AdminState,
    view: &View,
    secret: &[u8],
) -> Result<SealedSecret, AdminError> {
    let secret = str::from_utf8(secret)
        .ok()
        .filter(|text| (1..=SECRET_BYTES_MAX).contains(&text.len()));
    let secret = secret.ok_or_else(|| {
        bad(format!(
            "a secret is a text of 1 to {SECRET_BYTES_MAX} bytes"
        ))
    })?;
    // Other nodes would lack a key that this one made for itself.
    if view.auth.vault_keys.is_empty() && !state.is_alone {
        return Err(conflict(NO_VAULT_KEY.to_owned()));
    }
    Ok(SealedSecret {
        sealed: sealed(
            &SecretKeys::new(&view.auth.vault_keys, &state.data_dir),
            secret,
        )?,
    })
}

/// Adds the sign-ins and the sealed secrets to the last page of the vault. With `resealer`, those that need an old key are first stored anew in
/// that caller's name.
pub(crate) async fn survey(
    state: &AdminState,
    view: &View,
    resealer: Option<&Caller>,
    mut page: VaultPage,
) -> Result<VaultPage, AdminError> {
    if page.next.is_some() {
        return Ok(page);
    }
    let sign_ins = state
        .own_tokens
        .survey(&view.auth, resealer.is_some(), &mut page);
    sign_ins
        .await
        .map_err(|why| (StatusCode::SERVICE_UNAVAILABLE, why))?;
    let people = state
        .identities
        .directory
        .survey(&view.auth, resealer.is_some(), &mut page);
    people
        .await
        .map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
    let keys = SecretKeys::new(&view.auth.vault_keys, &state.data_dir);
    let stored = state.cluster.control().borrow().clone();
    for server in stored.iter(Kind::Server) {
        let body = server.body.as_deref().unwrap_or_default();
        let document = respelled(Kind::Server, body).unwrap_or_default();
        let before = page.resealed;
        let mut text = document.to_string();
        for value in sealed_values(&document) {
            let mut counts = VaultCounts {
                server: server.name.clone(),
                records: 1,
                old_key: 0,
                unreadable: 0,
                orphaned: 0,
            };
            match keys.open(value) {
                None => counts.unreadable = 1,
                Some((secret, false)) if resealer.is_some() => {
                    text = text.replace(value, &sealed(&keys, &secret)?);
                    page.resealed += 1;
                }
                Some((_, is_current)) => counts.old_key = (!is_current).into(),
            }
            page.add(counts);
        }
        if let Some(caller) = resealer.filter(|_| page.resealed > before) {
            let put = Put {
                kind: Kind::Server,
                name: server.name.clone(),
                if_version: Some(server.version),
                allow_shadow: false,
            };
            Box::pin(control::put(state, caller, put, text.as_bytes())).await?;
        }
    }
    Ok(page)
}
