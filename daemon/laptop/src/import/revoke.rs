//! Ends the tokens that `import --undo` has taken out of a client's file.

use super::{app, document::Document, read, setup, stored};
use anyhow::{Context as _, ensure};
use daemon_api::client::{
    blocking::call_socket,
    running::{self, GatewayNote},
    written::explain,
};
use daemon_base::{hash::hash_token, remark};
use daemon_config::{default_admin_socket, grant_entry};
use proto::{
    admin::{GetGrants, control::Revoke},
    grant::is_imported,
};
use std::{
    collections::{BTreeMap, HashSet},
    path::{Path, PathBuf},
    process::ExitCode,
};

/// A token that its entry no longer has.
struct UnusedToken<'a> {
    text: &'a str,
    /// The label that an import gives the entry's grant.
    label: String,
}

/// Revokes the imported grants whose tokens only `before` has. It fails if one may remain.
pub(super) fn unused_grants(
    before: &Document,
    after: &Document,
    configs: impl Iterator<Item = PathBuf>,
) -> ExitCode {
    let kept: HashSet<_> = after
        .imported()
        .filter_map(|entry| app::token(&entry.value))
        .collect();
    let mut tokens = Vec::from_iter(before.imported().filter_map(|entry| {
        Some(UnusedToken {
            text: app::token(&entry.value).filter(|token| !kept.contains(token))?,
            label: setup::label(&before.path, &entry.title()),
        })
    }));
    let mut code = ExitCode::SUCCESS;
    let mut seen = HashSet::new();
    let mut configs = configs.chain(std::iter::once_with(running_configs).flatten());
    while !tokens.is_empty()
        && let Some(config) = configs.next()
    {
        let is_new = config.canonicalize().is_ok_and(|path| seen.insert(path));
        if is_new && let Err(why) = revoke(&config, &mut tokens) {
            remark!("error: {}: {why:#}", config.display());
            code = ExitCode::FAILURE;
        }
    }
    for token in tokens {
        remark!(
            "error: the token of {} may still be valid: repeat this while its gateway runs, and name that gateway's folder with --out",
            token.label
        );
        code = ExitCode::FAILURE;
    }
    code
}

/// The configurations of this user's running gateways.
fn running_configs() -> Vec<PathBuf> {
    let sockets = running::elsewhere()
        .into_iter()
        .chain([default_admin_socket()]);
    sockets
        .filter_map(|socket| GatewayNote::read(&socket)?.config)
        .collect()
}

/// Leaves the tokens that this configuration's gateway has not ended.
fn revoke(config: &Path, tokens: &mut Vec<UnusedToken<'_>>) -> anyhow::Result<()> {
    let text = read(config)?.unwrap_or_default();
    let moved = grant_entry::moved(&text);
    let grants = grant_entry::read(&text);
    let imported = grants
        .iter()
        .flatten()
        .filter(|grant| is_imported(grant.label.as_ref().map(|label| label.as_str())));
    if let Some(socket) = stored::running(config) {
        let of_notes = moved
            .iter()
            .filter_map(|grant| grant["id"].as_str().zip(grant["label"].as_str()));
        let of_entries =
            imported.filter_map(|grant| Some((grant.id.as_str(), grant.label.as_ref()?.as_str())));
        return revoke_at(&socket, &of_notes.chain(of_entries).collect(), tokens);
    }
    grants.as_ref().context("the file has errors")?;
    let id_of = |token: &UnusedToken<'_>| {
        let hash = hash_token(token.text.as_bytes()).to_string();
        let holder = imported
            .clone()
            .find(|grant| grant.token_sha256.0.iter().any(|own| own.value == hash));
        holder.map(|grant| grant.id.as_str())
    };
    let ids = Vec::from_iter(tokens.iter().filter_map(id_of));
    if !ids.is_empty() {
        grant_entry::rewrite(config, |text| grant_entry::revoke(text, &ids))?;
        remark!("revoked in {}: {}", config.display(), ids.join(", "));
        tokens.retain(|token| id_of(token).is_none());
    }
    let stored = moved
        .iter()
        .filter(|grant| tokens.iter().any(|token| grant["label"] == token.label));
    let stored = Vec::from_iter(stored.filter_map(|grant| grant["id"].as_str()));
    ensure!(
        stored.is_empty(),
        "only a running gateway can revoke these stored grants: {}",
        stored.join(", ")
    );
    Ok(())
}

/// A running gateway ends a grant on every node. `labels` has those that imports gave, by id, since
/// a command may have changed them. A grant that no import made may have other users, and stays.
fn revoke_at(
    socket: &Path,
    labels: &BTreeMap<&str, &str>,
    tokens: &mut Vec<UnusedToken<'_>>,
) -> anyhow::Result<()> {
    let mut is_confirmed = true;
    let grants = call_socket(socket, &GetGrants {})?.grants;
    // A rotation has replaced these entries' tokens, or their grants are gone.
    let is_unknown = |token: &&UnusedToken<'_>| {
        !grants
            .iter()
            .any(|grant| stored::has_token(grant, token.text))
    };
    let replaced: HashSet<String> = tokens
        .iter()
        .filter(is_unknown)
        .map(|token| token.label.clone())
        .collect();
    for grant in &grants {
        let is_own = |token: &UnusedToken<'_>| stored::has_token(grant, token.text);
        let label = labels.get(&*grant.id).copied().or(grant.label.as_deref());
        let is_rotated = grant.origin != "file" && label.is_some_and(|own| replaced.contains(own));
        let is_unused = is_imported(label) && tokens.iter().any(is_own);
        if !is_rotated && !is_unused {
            continue;
        }
        if grant.state != "revoked" {
            let written = call_socket(
                socket,
                &Revoke {
                    name: grant.id.clone(),
                    skip_confirmation: false,
                },
            )?;
            explain(&format!("grant {}: revoked", grant.id), &written);
            is_confirmed &= written.nodes.is_none_or(|nodes| nodes.unheard.is_empty());
        }
        tokens.retain(|token| !is_own(token));
    }
    tokens.retain(|token| {
        !replaced.contains(&token.label) || !labels.values().any(|own| *own == token.label)
    });
    ensure!(is_confirmed, "not every node has confirmed the revocations");
    Ok(())
}
