//! The files with the rules of protected servers. They are known by their places, because a gateway
//! would reject some of their keys.

use crate::protect::{ProtectedServer, policy_folder, rules::BaselineFile};
use anyhow::Context as _;
use proto::policy::report::baseline_effects;
use std::path::{Path, PathBuf};

pub struct RuleFile {
    pub path: PathBuf,
    pub kind: RuleKind,
}

pub enum RuleKind {
    Baseline,
    Policy(ProtectedServer),
    /// An earlier release has kept these beside the policy.
    Exceptions(ProtectedServer),
}

impl RuleFile {
    /// Those that are there, or that a server would miss.
    pub fn all() -> anyhow::Result<Vec<Self>> {
        let mut files = Vec::<Self>::new();
        let mut add = |path: PathBuf, is_needed: bool, kind| {
            if (is_needed || path.exists()) && files.iter().all(|own| own.path != path) {
                files.push(Self { path, kind });
            }
        };
        let baseline = BaselineFile::new()?;
        add(baseline.path, baseline.marker.exists(), RuleKind::Baseline);
        let listed = ProtectedServer::all()?;
        for server in &listed {
            for other in policy_folder::unowned(std::slice::from_ref(server), &listed) {
                add(other.policy(), false, RuleKind::Policy(server.clone()));
            }
            let is_needed = server.has_policy && server.present_locations().next().is_some();
            add(server.policy(), is_needed, RuleKind::Policy(server.clone()));
            add(
                server.first_exceptions(),
                false,
                RuleKind::Exceptions(server.clone()),
            );
        }
        Ok(files)
    }

    pub fn at(path: &Path) -> Option<Self> {
        let real = path.canonicalize().ok()?;
        let mut all = Self::all().ok()?.into_iter();
        let found = all.find(|own| own.path.canonicalize().is_ok_and(|own| own == real))?;
        Some(Self {
            path: path.to_owned(),
            kind: found.kind,
        })
    }

    /// Reads it as a starting server would, and says what it does.
    pub fn effects(&self) -> anyhow::Result<Vec<String>> {
        let mut effects = Vec::new();
        match &self.kind {
            RuleKind::Baseline => {
                let file = BaselineFile::new()?;
                let own = baseline_effects(&file.parse(&file.text()?)?);
                effects.push("fine".to_owned());
                effects.extend(own.iter().map(|effect| format!("the baseline {effect}")));
            }
            RuleKind::Policy(server) => {
                server.present_policy().context("its server cannot start")?;
                effects.push(format!(
                    "your baseline and exceptions apply too: `tollgate tools {}` shows the outcome",
                    server.label
                ));
            }
            RuleKind::Exceptions(server) => {
                server.stored_exceptions()?;
                effects.push("fine; `tollgate status` lists its exceptions".to_owned());
            }
        }
        Ok(effects)
    }
}
