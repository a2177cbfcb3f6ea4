//! Names the declared secrets of servers, as `unmask` takes them.

use super::findings::Findings;
use daemon_base::view::View;
use std::path::Path;

/// Prints a line for each server of a file or a folder that has declared secrets.
pub(super) fn report(out: &mut Findings, place: &Path, view: &View) {
    for (name, server) in &view.servers {
        if let Some(line) = line(name, &server.rules.declared_secrets) {
            out.line(format!("{}: {line}", place.display()));
        }
    }
}

pub(super) fn line(server: &str, names: &[String]) -> Option<String> {
    let first = names.first()?;
    Some(format!(
        "server {server}: replies never show the secrets `{}`; if agents need one, write \
         `{{ server: {server}, unmask: {first} }}` under `baseline.except`",
        names.join("`, `")
    ))
}
