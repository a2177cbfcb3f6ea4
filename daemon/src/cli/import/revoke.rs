//! Ends the tokens that `import --undo` has taken out of a client's file.

use super::{app, document::Document, quoted, read, setup, stored};
use crate::{
    cli::{resources, status::Gateway},
    config::grant_entry,
    hash::hash_token,
};
use anyhow::{Context as _, ensure};
use proto::{
    admin::{GetGrants, control::Revoke},
    grant::is_imported,
};
use std::{
    collections::{BTreeSet, HashSet},
    path::{Path, PathBuf},
    process::ExitCode,
};

/// A token that its entry no longer has.
struct UnusedToken<'a> {
    text: &'a str,
    /// The label that an import gives the entry's grant.
    label: String,
}

/// Revokes the imported grants whose tokens only `before` has. It fails if one is known to remain.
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
    for config in configs {
        let is_new = config.canonicalize().is_ok_and(|path| seen.insert(path));
        if is_new
            && !tokens.is_empty()
            && let Err(why) = revoke(&config, &mut tokens)
        {
            remark!("error: {}: {why:#}", config.display());
            code = ExitCode::FAILURE;
        }
    }
    for token in tokens {
        remark!(
            "warning: a token may still be valid: run `tollgate grant revoke --label {}` at its gateway",
            quoted(Path::new(&token.label))
        );
    }
    code
}

/// Leaves the tokens that this configuration's gateway has not ended.
fn revoke(config: &Path, tokens: &mut Vec<UnusedToken<'_>>) -> anyhow::Result<()> {
    let text = read(config)?.unwrap_or_default();
    let moved = grant_entry::moved(&text);
    let grants = grant_entry::read(&text).map(|(_, grants)| grants);
    let imported = grants
        .iter()
        .flatten()
        .filter(|grant| is_imported(grant.label.as_ref().map(|label| label.as_str())));
    if let Some(gateway) = stored::running(config) {
        let ids = moved.iter().filter_map(|grant| grant["id"].as_str());
        let ids = ids.chain(imported.map(|grant| grant.id.as_str())).collect();
        return revoke_at(&gateway, &ids, tokens);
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
        "start its gateway, and run `tollgate grant revoke` for these stored grants: {}",
        stored.join(", ")
    );
    Ok(())
}

/// A running gateway ends a grant on every node. `imported` has the ids of grants that count as
/// imported even if a command has changed their labels; other grants may have further users.
fn revoke_at(
    gateway: &Gateway,
    imported: &BTreeSet<&str>,
    tokens: &mut Vec<UnusedToken<'_>>,
) -> anyhow::Result<()> {
    let mut is_confirmed = true;
    for grant in gateway.call(&GetGrants {})?.grants {
        let is_own = |token: &UnusedToken<'_>| stored::has_token(&grant, token.text);
        let is_of_import = imported.contains(&*grant.id) || is_imported(grant.label.as_deref());
        if !is_of_import || !tokens.iter().any(is_own) {
            continue;
        }
        if grant.state != "revoked" {
            let written = gateway.call(&Revoke {
                name: grant.id.clone(),
                skip_confirmation: false,
            })?;
            resources::explain(&format!("grant {}: revoked", grant.id), &written);
            is_confirmed &= written.nodes.is_none_or(|nodes| nodes.unheard.is_empty());
        }
        tokens.retain(|token| !is_own(token));
    }
    ensure!(is_confirmed, "not every node has confirmed the revocations");
    Ok(())
}
