//! Chooses the directory of an import without `--out`, so that no agent can rewrite its own policy.

use super::{ImportArgs, document::Document, names, plan, setup::CONFIG, wrap};
use crate::{hash::fingerprint, protect::config_folder};
use anyhow::bail;
use std::path::PathBuf;

/// The working directory, unless an imported server can open that or an earlier import has avoided
/// it. Each place is tried by a plan that is not carried out.
pub(super) fn choose(args: &mut ImportArgs, file: &Document) -> anyhow::Result<PathBuf> {
    let here = PathBuf::from(".");
    if args.undo || !args.wrap && here.join(CONFIG).exists() {
        return Ok(here);
    }
    // The `policies` in the user's directory itself are those of `protect`.
    let of_user = config_folder().map(|folder| {
        if args.wrap {
            folder.join("wrap").join(folder_name(file))
        } else {
            folder
        }
    });
    let has_config = of_user
        .as_ref()
        .is_ok_and(|folder| folder.join(CONFIG).exists());
    let is_continued = has_config && file.imported().next().is_some();
    let first = (!is_continued).then(|| here.clone());
    let mut exposed = String::new();
    for place in first.into_iter().chain(of_user) {
        args.folder.clone_from(&place);
        let mut plan = plan::make(args, file)?;
        // A client's roots name the folder in which its user works.
        let is_root = place == here && file.origin.app.client().may_send_roots;
        let mut entries = plan.entries.iter();
        match plan.exposures.pop() {
            Some(warning) => exposed = warning,
            None if is_root && entries.any(|(entry, _)| wrap::opens_folders(file, entry)) => {
                exposed = "a server may open the client's roots, and so this directory".to_owned();
            }
            None => return Ok(place),
        }
    }
    bail!("nothing was changed: name a directory that no server is given with --out\n{exposed}")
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
