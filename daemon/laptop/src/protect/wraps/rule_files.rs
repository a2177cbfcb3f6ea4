//! Follows the files from which the policy of a `wrap` is made.
//!
//! At the start all of them must be usable. Afterwards each file has its own last good text, so a
//! slip in one neither lifts a rule nor keeps a change of another from acting. Rules that may be
//! those of a newer release are no slip: they deny everything until the client is restarted.

use super::policy::compile;
use crate::protect::release;
use daemon_base::remark;
use daemon_core::front::wrap::PolicySource;
use proto::{
    doc,
    policy::{Baseline, Policy},
};
use serde_json::json;

const OUTDATED: &str = "The rules of this server cannot be read by the Tollgate that it was started with, \
    and may need a newer one. Your user must restart this client";

pub trait RuleFiles: 'static {
    /// Always reads the same files, in the same order.
    fn read(&mut self) -> Vec<anyhow::Result<String>>;

    fn compile(&self, texts: &[String]) -> anyhow::Result<Policy>;
}

/// Returns the present policy, and the source of later ones.
pub fn follow(mut files: impl RuleFiles) -> anyhow::Result<(Policy, PolicySource)> {
    let good: Vec<String> = files.read().into_iter().collect::<anyhow::Result<_>>()?;
    let policy = files.compile(&good)?;
    let seen = good.iter().cloned().map(Ok).collect();
    let mut followed = FollowedFiles {
        files,
        good,
        seen,
        is_outdated: false,
    };
    Ok((policy, Box::new(move || followed.changed_policy())))
}

struct FollowedFiles<F> {
    files: F,
    /// The texts of the policy in force.
    good: Vec<String>,
    /// What the last reading gave, so that a fault is not reported at each message.
    seen: Vec<Result<String, String>>,
    /// The policy in force denies everything.
    is_outdated: bool,
}

impl<F: RuleFiles> FollowedFiles<F> {
    fn changed_policy(&mut self) -> Option<Policy> {
        let adopted = self.adopt_changes();
        let was_outdated = self.is_outdated;
        let mut files = self.seen.iter().zip(&self.good);
        self.is_outdated = files.any(|(seen, good)| {
            seen.as_ref() != Ok(good)
                && (release::is_superseded() || seen.as_deref().is_ok_and(has_newer_version))
        });
        match (was_outdated, self.is_outdated) {
            (false, false) => adopted,
            (false, true) => {
                remark!(
                    "tollgate: warning: the rules may need a newer Tollgate, so all is denied: restart this client"
                );
                denying_all(OUTDATED)
            }
            (true, true) => None,
            (true, false) => adopted.or_else(|| self.files.compile(&self.good).ok()),
        }
    }

    fn adopt_changes(&mut self) -> Option<Policy> {
        let mut newest = None;
        for (at, read) in self.files.read().into_iter().enumerate() {
            let read = read.map_err(|error| format!("{error:#}"));
            if read == self.seen[at] {
                continue;
            }
            self.seen[at].clone_from(&read);
            match read.and_then(|text| self.adopt(at, text)) {
                Ok(policy) => newest = Some(policy),
                Err(why) => {
                    remark!("tollgate: warning: the last good rules stay in force:");
                    why.lines().for_each(|line| remark!("tollgate: {line}"));
                }
            }
        }
        newest
    }

    fn adopt(&mut self, at: usize, text: String) -> Result<Policy, String> {
        let mut texts = self.good.clone();
        texts[at] = text;
        let compiled = self.files.compile(&texts);
        let policy = compiled.map_err(|error| format!("{error:#}"))?;
        self.good = texts;
        Ok(policy)
    }
}

/// Every dialect of policies has the version 1.
fn has_newer_version(text: &str) -> bool {
    let version = doc::parse(text)
        .ok()
        .and_then(|root| root.child("version")?.as_str()?.parse::<u32>().ok());
    version.is_some_and(|number| number > 1)
}

pub(in crate::protect) fn denying_all(why: &str) -> Option<Policy> {
    let rule = json!({ "deny_if": [{ "conditions": [], "on_deny": why }] });
    let text = json!({
        "version": "1",
        "default": "allow",
        "all_tools": rule,
        "resources": { "default": "deny" },
        "prompts": { "default": "deny" },
        "events": { "default": "deny" },
    });
    compile(&text.to_string(), "(outdated)", &Baseline::default()).ok()
}
