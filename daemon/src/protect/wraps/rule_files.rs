//! Follows the files from which the policy of a `wrap` is made.
//!
//! At the start all of them must be usable. Afterwards each file has its own last good text, so a
//! slip in one neither lifts a rule nor keeps a change of another from acting.

use crate::wrap::PolicySource;
use proto::policy::Policy;

pub(crate) trait RuleFiles: 'static {
    /// Always reads the same files, in the same order.
    fn read(&mut self) -> Vec<anyhow::Result<String>>;

    fn compile(&self, texts: &[String]) -> anyhow::Result<Policy>;
}

/// Returns the present policy, and the source of later ones.
pub(crate) fn follow(mut files: impl RuleFiles) -> anyhow::Result<(Policy, PolicySource)> {
    let good: Vec<String> = files.read().into_iter().collect::<anyhow::Result<_>>()?;
    let policy = files.compile(&good)?;
    let seen = good.iter().cloned().map(Ok).collect();
    let mut followed = FollowedFiles { files, good, seen };
    Ok((policy, Box::new(move || followed.changed_policy())))
}

struct FollowedFiles<F> {
    files: F,
    /// The texts of the policy in force.
    good: Vec<String>,
    /// What the last reading gave, so that a fault is not reported at each message.
    seen: Vec<Result<String, String>>,
}

impl<F: RuleFiles> FollowedFiles<F> {
    fn changed_policy(&mut self) -> Option<Policy> {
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
