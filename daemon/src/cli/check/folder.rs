//! `tollgate check DIR`: the folder that `tollgate apply` takes, checked without a gateway.

use super::{Checked, findings::Findings};
use crate::cli::apply;
use anyhow::Context as _;
use daemon_admin::control::review::review;
use daemon_base::file;
use daemon_config::PolicyDocument;
use proto::{doc::Severity, policy::dialect};
use proto_ledger::control::Kind;
use std::{path::Path, sync::Arc};

/// Stands in for the gateway's configuration. Whether its nodes run commands is not the folder's
/// matter.
const NO_CONFIG: &str = "cluster: { commands_from_cluster: true }";

/// Prints the folder's problems. `config` is the configuration of the gateway that it is for.
pub(super) fn read(
    out: &mut Findings,
    dir: &Path,
    config: Option<&Path>,
    summarise: bool,
) -> anyhow::Result<Option<Checked>> {
    let documents = apply::read(dir, "this is no folder for `tollgate apply`")?.documents;
    anyhow::ensure!(
        !documents.is_empty(),
        "{}: this folder has no documents in servers/, policies/, access/ or grants/",
        dir.display()
    );
    let text = match config {
        Some(path) => file::document(path).with_context(|| path.display().to_string())?,
        None => NO_CONFIG.to_owned(),
    };
    let files = match daemon_config::load_for_review(config.unwrap_or(dir), &text) {
        Ok(files) => files,
        Err(problems) => {
            out.problems(problems);
            return Ok(None);
        }
    };
    let (served, remarks) = match review(&files, &documents) {
        Ok(reviewed) => reviewed,
        Err(problems) => {
            problems
                .lines()
                .for_each(|line| out.remark("error", line.to_owned()));
            if config.is_none() {
                let note = "note: if the folder refers to issuers, servers or policies of the gateway's \
                            configuration, name that with --config FILE";
                out.remark("note", note.to_owned());
            }
            return Ok(None);
        }
    };
    for remark in remarks {
        let severity = if remark.severity == Severity::Warning {
            "warning"
        } else {
            "note"
        };
        out.remark(severity, remark.line);
    }
    if summarise {
        out.line(format!(
            "{}: fine; documents: {}",
            dir.display(),
            documents.len()
        ));
        super::secrets::report(out, dir, &served.view);
    }
    let policies = documents
        .into_iter()
        .filter(|document| document.kind == Kind::Policy);
    let policies = policies.filter_map(|document| {
        let loaded = dialect::load(&document.text).ok()?;
        Some(Arc::new(PolicyDocument::new(
            document.name,
            document.file,
            loaded,
        )))
    });
    Ok(Some(Checked {
        policies: policies.chain(files.policies().cloned()).collect(),
        served: Some(served),
    }))
}
