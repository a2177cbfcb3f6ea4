//! Chooses the directory of an import without `--out`, so that no agent can rewrite its own policy.

use super::{
    ImportArgs,
    document::Document,
    names, plan, quoted, read,
    setup::{self, CONFIG},
};
use crate::protect::config_folder;
use anyhow::{Context as _, bail, ensure};
use daemon_base::hash::fingerprint;
use proto::doc;
use serde_json::Value;
use std::path::{Path, PathBuf};

/// The working directory if it has a configuration, and otherwise the user's folder. A plan that is
/// not carried out shows whether a server is given that folder.
pub(super) fn choose(args: &mut ImportArgs, file: &Document) -> anyhow::Result<PathBuf> {
    let here = PathBuf::from(".");
    if !args.wrap && here.join(CONFIG).exists() {
        return Ok(here);
    }
    if args.undo {
        return Ok(config_folder().unwrap_or(here));
    }
    let mut folder = config_folder().context("nothing was changed: name a directory with --out")?;
    if args.wrap {
        // The `policies` in the user's directory itself are those of `protect`.
        folder.extend(["wrap", &folder_name(file)]);
    }
    ensure!(
        !args.force || !has_other_grants(&folder, file)?,
        "nothing was changed: --force would also end the grants that other files have in {}. If that is meant, add \
         --out {}",
        folder.join(CONFIG).display(),
        quoted(&folder)
    );
    args.folder.clone_from(&folder);
    if let Some(exposed) = plan::make(args, file)?.exposures.pop() {
        bail!(
            "nothing was changed: name a directory that no server is given with --out\n{exposed}"
        );
    }
    Ok(folder)
}

/// Whether the configuration that all projects share has a grant for no entry of this file.
fn has_other_grants(folder: &Path, file: &Document) -> anyhow::Result<bool> {
    let Some(text) = read(&folder.join(CONFIG))? else {
        return Ok(false);
    };
    // Nothing says whose grants a configuration has that cannot be read.
    let Some(config) = doc::parse(&text)
        .ok()
        .and_then(|root| doc::from_node::<Value>(&root).ok())
    else {
        return Ok(true);
    };
    let entries = file.entries.iter();
    let labels: Vec<_> = entries
        .map(|entry| setup::label(&file.path, &entry.title()))
        .collect();
    let mut grants = config["grants"].as_array().into_iter().flatten();
    Ok(grants.any(|grant| !labels.iter().any(|label| grant["label"] == *label)))
}

/// Each client's file gets a folder of its own, since two projects may use one name for two servers.
fn folder_name(file: &Document) -> String {
    let project = file.origin.base.file_name().unwrap_or_default();
    let path = std::path::absolute(&file.path).unwrap_or_default();
    format!(
        "{}-{}",
        names::plain(&project.to_string_lossy(), "_-", 40),
        fingerprint(&path.to_string_lossy())
    )
}
