//! Compiles a policy for one `wrap`.

use super::default_states;
use crate::protect::running::Presence;
use anyhow::{Context as _, anyhow, ensure};
use daemon_base::{bounds::Bounds, clock, remark, state_file::StateFile};
use daemon_core::front::wrap::{self, PolicySource};
use proto::{
    doc::{Problem, Severity},
    policy::{self, Baseline, Policy, compile::Site, ir, report::problems_text},
};
use proto_ledger::limit::HashKey;
use std::path::{Path, PathBuf};

/// A policy with the places that go with it.
pub struct PolicyInUse {
    pub policy: Policy,
    pub state: PathBuf,
    /// What records call the server.
    pub server: String,
    /// What approvals call it, if that is more.
    pub name_in_approvals: Option<String>,
    /// The client and the project that records name.
    pub origin: Option<(String, String)>,
    pub later_policies: Option<PolicySource>,
    /// It tells the hook of a protected `wrap` for as long as it is kept.
    pub presence: Option<Presence>,
    pub receipts: Option<wrap::hook::ReceiptSource>,
}

pub fn compile(text: &str, file: &str, baseline: &Baseline) -> anyhow::Result<Policy> {
    compile_loaded(&load(text, file)?, file, baseline)
}

fn unusable(problems: &[Problem], file: &str) -> anyhow::Error {
    anyhow!(
        "the policy cannot be used\n{}",
        problems_text(problems, file).trim_end()
    )
}

/// Reads a policy's text, which is that of the `file`, and tells its warnings.
fn load(text: &str, file: &str) -> anyhow::Result<ir::Policy> {
    let loaded = policy::load(text).map_err(|problems| unusable(&problems, file))?;
    let warnings = loaded
        .remarks
        .iter()
        .filter(|remark| remark.severity == Severity::Warning);
    for line in problems_text(&warnings.cloned().collect::<Vec<_>>(), file).lines() {
        remark!("tollgate: {line}");
    }
    Ok(loaded.policy)
}

pub(crate) fn compile_loaded(
    loaded: &ir::Policy,
    file: &str,
    baseline: &Baseline,
) -> anyhow::Result<Policy> {
    let folded = baseline.over(loaded, daemon_base::view::WRAP_NAME);
    let mut policy =
        policy::compile(&folded, site(file)?).map_err(|problems| unusable(&problems, file))?;
    fit_to_wrap(&mut policy)?;
    if policy.approvers().next().is_some() {
        remark!(
            "tollgate: warning: only you answer here, by your user's name: leave `by` and `needs` out of the policy"
        );
    }
    Ok(policy)
}

/// Where the policy with this name applies.
pub fn site(policy: &str) -> anyhow::Result<Site<'_>> {
    Ok(Site {
        server: daemon_base::view::WRAP_NAME,
        policy,
        // Keys of counters never leave the user's own directory.
        secret: &HashKey([0; 16]),
        sessions_per_grant: Bounds::default().session_limit_factor.try_into()?,
    })
}

/// Refuses a policy with rules that need a gateway, and gives placeholders the key that all `wrap`s of the user share.
fn fit_to_wrap(policy: &mut Policy) -> anyhow::Result<()> {
    let uses = &policy.uses;
    ensure!(
        !uses.reads_claims,
        "the policy reads the caller's claims, and nobody signs in to `wrap`: use it with `tollgate serve`, or write the values themselves"
    );
    ensure!(
        uses.deciders.is_empty(),
        "the policy has `authorize`, and only a gateway's configuration can name `deciders`: use it with `tollgate serve`"
    );
    ensure!(
        uses.scanners.is_empty(),
        "the policy has `scan`, and only a gateway's configuration can name `scanners`: use it with `tollgate serve`"
    );
    let uses_marks = !uses.marks_set.is_empty() || !uses.marks_read.is_empty();
    let directory = default_states();
    ensure!(
        directory.is_some() || !uses_marks,
        "the policy has marks, which all `wrap`s of a user share in the home directory, and there is none: set HOME or XDG_STATE_HOME"
    );
    if uses.leaves_placeholders {
        let kept = directory
            .context("there is no home directory")
            .and_then(|directory| placeholder_key(&directory));
        policy.mask_key = kept.unwrap_or_else(|error| {
            remark!("tollgate: warning: your other servers will not know that a placeholder must not be written back: {error:#}");
            HashKey(clock::random())
        });
    }
    Ok(())
}

fn placeholder_key(directory: &Path) -> anyhow::Result<HashKey> {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Stored {
        version: u32,
        key: [u8; 16],
    }
    let file = StateFile {
        path: directory.join(wrap::PLACEHOLDER_KEY),
        version_max: 1,
        bytes_max: 1 << 10,
        without_it: "to get a new key",
    };
    let _lock = file
        .lock()
        .with_context(|| directory.display().to_string())?;
    if let Some(Stored { key, .. }) = file.read()? {
        return Ok(HashKey(key));
    }
    let key = clock::random();
    file.write(&Stored { version: 1, key })?;
    Ok(HashKey(key))
}
