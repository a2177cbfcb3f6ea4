//! `tollgate check --live`: the names in policies against the tools that servers have now.

use crate::{
    admin::crowded_endpoints,
    catalog::Lister,
    config::{FileProblem, Loaded},
};
use anyhow::bail;
use proto::policy::report;
use std::collections::{BTreeMap, BTreeSet};

/// Prints the tools of each server. Returns warnings about names that no server of their policy has; `Err`: a server could
/// not be reached, after all others were.
pub(super) fn check(loaded: &Loaded) -> anyhow::Result<Vec<FileProblem>> {
    let lister = Lister::start()?;
    let (view, mut tools, mut failed) = (&loaded.view, BTreeMap::new(), Vec::new());
    for (name, server) in &view.servers {
        match lister.list(server, &view.bounds) {
            Ok(found) => {
                let names: Vec<String> = found.into_iter().map(|tool| tool.name).collect();
                report!("server {name}: {} tools: {}", names.len(), names.join(", "));
                tools.insert(name.clone(), BTreeSet::from_iter(names));
            }
            Err(error) => failed.push(format!("server {name}: {error:#}")),
        }
    }
    for warning in crowded_endpoints(view, &tools) {
        remark!("warning: {warning}");
    }
    let mut problems = Vec::new();
    for policy in loaded.policies() {
        let used = view.policies.keys();
        let servers = used.filter(|(name, _)| **name == *policy.name);
        let known: Option<Vec<_>> = servers.map(|(_, server)| tools.get(server)).collect();
        // Without the tools of each of its servers nothing is certain, nor without a server.
        let Some(known) = known.filter(|known| !known.is_empty()) else {
            continue;
        };
        let known: BTreeSet<&str> = known.into_iter().flatten().map(String::as_str).collect();
        let unmatched = report::unmatched(&policy.loaded, &known).into_iter();
        problems.extend(unmatched.map(|problem| FileProblem {
            file: policy.file.clone(),
            problem,
        }));
    }
    match failed.is_empty() {
        true => Ok(problems),
        false => {
            problems.iter().for_each(|problem| remark!("{problem}"));
            bail!("{}", failed.join("\n"))
        }
    }
}
