//! The file of `--policy`. Records call the server by its name, and its path names the counters.

use super::WrapArgs;
use anyhow::Context as _;
use daemon_base::{file, hash::fingerprint, remark};
use daemon_config::exposure;
use daemon_laptop::protect::wraps::{
    default_states,
    policy::{PolicyInUse, compile},
    rule_files::{RuleFiles, follow},
};
use proto::policy::{Baseline, Policy};
use std::{
    env,
    path::{Path, PathBuf},
};

struct PolicyFile {
    path: PathBuf,
    /// The path without links, as it was at the start.
    name: String,
}

impl RuleFiles for PolicyFile {
    fn read(&mut self) -> Vec<anyhow::Result<String>> {
        vec![file::document(&self.path).with_context(|| unreadable(&self.path))]
    }

    fn compile(&self, texts: &[String]) -> anyhow::Result<Policy> {
        compile(&texts[0], &self.name, &Baseline::default())
    }
}

fn unreadable(path: &Path) -> String {
    format!("cannot read the policy {}", path.display())
}

pub(super) fn start(args: &WrapArgs, path: &Path) -> anyhow::Result<PolicyInUse> {
    // Clients start their servers in directories that their users do not expect.
    let absolute = std::path::absolute(path)?;
    let about = absolute.metadata().with_context(|| unreadable(&absolute))?;
    let name = dunce::canonicalize(path)
        .context("the policy must be a file and no pipe, because its path names its counters")?;
    let name = name.display().to_string();
    let state = args.state.clone();
    let state = state.or_else(|| Some(default_states()?.join(fingerprint(&name))));
    let (policy, later_policies) = follow(PolicyFile {
        path: absolute.clone(),
        name,
    })?;
    let state = state
        .context("there is no home directory to count limits in: name a directory with --state")?;
    let mut files = vec![absolute];
    files.extend((!policy.limits.is_empty()).then(|| state.join("counters.json")));
    files.extend(policy.asks_people().then(|| state.join("approvals.json")));
    let arguments = args.command.get(1..).unwrap_or_default();
    for warning in exposure::of_command(arguments, env::current_dir().ok().as_deref(), &files) {
        remark!("tollgate: warning: {warning}");
    }
    Ok(PolicyInUse {
        policy,
        state,
        server: path
            .file_stem()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned(),
        name_in_approvals: None,
        origin: None,
        presence: None,
        receipts: None,
        // A named pipe can be read only once.
        later_policies: about.is_file().then_some(later_policies),
    })
}
