//! The policy files of protected entries.

use super::{Entry, Wraps, refusal};
use crate::protect::{
    registry::Applicable,
    rules::{BaselineFile, POLICY},
    server_file, shown,
    wraps::{block_on, policy::compile},
};
use anyhow::ensure;
use daemon_api::policies::shadow::{self, EndsEnforcement};
use daemon_base::hash::sha256;
use daemon_config::{client_files::read, policy_form::draft};
use proto::{
    admin::{
        control::{Put, Written},
        editor::{Drafted, Policies, PolicyText, PolicyUse, Tried, TryCall},
        policies::Compared,
    },
    policy,
    tool_risk::GuessedTools,
};
use proto_ledger::{control::Kind, time::rfc3339};
use std::{collections::BTreeSet, path::Path, time::UNIX_EPOCH};

/// A file has no versions, so its content stands for one. 0 would mean that there is no policy.
fn version(text: &str) -> u64 {
    u64::from_le_bytes(sha256(text.as_bytes()).as_chunks().0[0]) | 1
}

pub(super) fn list(wraps: &Wraps) -> Policies {
    let policies = wraps.entries.iter().map(Entry::policy_use).collect();
    Policies { policies }
}

pub(super) fn try_call(wraps: &Wraps, request: &TryCall, document: &[u8]) -> anyhow::Result<Tried> {
    let entry = wraps.entry(request.server.as_deref().unwrap_or_default())?;
    entry.try_call(&entry.server.present_rules()?, request, document)
}

pub(super) fn save(wraps: &Wraps, request: &Put, document: &[u8]) -> anyhow::Result<Written> {
    ensure!(
        request.kind == Kind::Policy,
        "only `tollgate protect` adds servers"
    );
    let entry = wraps.entry(&request.name)?;
    let text = str::from_utf8(document)?;
    let path = entry.server.policy();
    compile(text, &shown(&path), &entry.server.present_baseline()?)?;
    let _lock = entry.server.lock_files()?;
    let old = entry.text()?;
    ensure!(
        request.if_version == Some(version(&old)),
        "the policy has changed meanwhile"
    );
    ensure!(
        request.allow_shadow || !shadow::replaces_enforced(old.as_bytes(), document),
        EndsEnforcement(request.name.clone())
    );
    let whole = server_file::with_policy(&read(&path)?.unwrap_or_default(), text)?;
    entry.server.exceptions_in(&path, &whole)?;
    server_file::save([(path, whole)])?;
    Ok(Written {
        version: version(&entry.text()?),
        active: true,
        in_force: true,
        remarks: Vec::new(),
        compared: None,
        nodes: None,
    })
}

/// The editor knows only policies, so it gets a server's file without the exceptions.
fn policy_in(path: &Path) -> anyhow::Result<String> {
    server_file::policy_part(read(path)?.as_deref().unwrap_or(POLICY))
}

fn strictness(tried: &Tried) -> u8 {
    match &*tried.code {
        _ if tried.admitted => 0,
        "undetermined" => 1,
        "approval" => 2,
        _ => 3,
    }
}

impl Entry {
    /// The strictest verdict of `document` and of the other policies that apply.
    fn try_call(
        &self,
        rules: &Applicable,
        request: &TryCall,
        document: &[u8],
    ) -> anyhow::Result<Tried> {
        let baseline = rules.present_baseline()?;
        let around = proto::trial::Circumstances {
            baseline: Some((&baseline, daemon_base::view::WRAP_NAME)),
            ..Default::default()
        };
        let tools = self.server.tools().ok();
        let under = |text: &[u8]| {
            daemon_api::policies::trial::tried(request, text, around, tools.as_deref())
                .map_err(refusal)
        };
        let mut strictest = under(document)?;
        for path in rules.servers[1..].iter().map(|other| other.policy()) {
            let mut tried = under(policy_in(&path)?.as_bytes())?;
            if strictness(&tried) > strictness(&strictest) {
                tried.line = None;
                tried
                    .details
                    .push(format!("This rule is in {}.", shown(&path)));
                strictest = tried;
            }
        }
        Ok(strictest)
    }

    fn text(&self) -> anyhow::Result<String> {
        policy_in(&self.server.policy())
    }

    /// Why its rules keep it from starting.
    pub(super) fn problem(&self) -> Option<String> {
        let path = self.server.policy();
        let check = || {
            let baseline = BaselineFile::new()?;
            baseline.parse(&baseline.text()?)?;
            ensure!(
                path.exists() || !self.server.has_policy,
                "{} has vanished: put it back, or save a new policy",
                shown(&path)
            );
            ensure!(
                policy::dialect::load_kept(&self.text()?).is_ok(),
                "{} has an error",
                shown(&path)
            );
            self.server.stored_exceptions().map(drop)
        };
        check().err().map(|error| format!("{error:#}"))
    }

    fn policy_use(&self) -> PolicyUse {
        let path = self.server.policy();
        let changed = path.metadata().and_then(|about| about.modified()).ok();
        let changed = changed.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let locations = self.server.locations.iter();
        let clients = BTreeSet::from_iter(locations.map(|own| own.client.client().name));
        PolicyUse {
            name: self.title.clone(),
            origin: "protect".to_owned(),
            file: Some(shown(&path)),
            version: self.text().ok().as_deref().map(version),
            changed: changed.map(|since| rfc3339(since.as_secs() * 1_000)),
            by: None,
            why: Vec::from_iter(self.problem()),
            servers: vec![self.title.clone()],
            grants_total: clients.len(),
            grants: clients.into_iter().map(String::from).collect(),
        }
    }

    pub(super) fn policy(&self) -> anyhow::Result<PolicyText> {
        let document = self.text()?;
        let policy = PolicyUse {
            version: Some(version(&document)),
            ..self.policy_use()
        };
        Ok(PolicyText { policy, document })
    }

    pub(super) fn draft(&self) -> anyhow::Result<Drafted> {
        let tools = GuessedTools::of_shown(&self.server.tools()?);
        let document =
            draft::draft_of_guesses(&tools.0, draft::Dialect::Native, None, |_| String::new());
        Ok(Drafted { document })
    }

    pub(super) fn compare(&self, new: &[u8]) -> anyhow::Result<Compared> {
        let old = self.text()?;
        // The review of a policy that does not load shows its errors by itself.
        if let Some(text) = str::from_utf8(new)
            .ok()
            .filter(|text| policy::load(text).is_ok())
        {
            let path = shown(&self.server.policy());
            compile(text, &path, &self.server.present_baseline()?)?;
        }
        let compared = daemon_api::policies::alone::compare_alone(
            &self.title,
            version(&old),
            [old.as_bytes(), new],
        );
        let PolicyUse {
            grants,
            grants_total,
            ..
        } = self.policy_use();
        Ok(Compared {
            grants,
            grants_total,
            ..block_on(compared)?.map_err(refusal)?
        })
    }
}
