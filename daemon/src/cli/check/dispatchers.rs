//! What `tollgate check` says about servers with a tool that calls others.

use crate::cli::tools::RatedTools;
use daemon_config::{FileProblem, PolicyDocument};
use proto::policy::report;

/// A warning for each such tool that is always denied.
pub(super) fn inner_calls(policy: &PolicyDocument, tools: &RatedTools) -> Vec<FileProblem> {
    let calling = tools.iter().filter(|(_, guess)| guess.calls_others());
    let calling: Vec<_> = calling
        .filter_map(|(tool, guess)| Some((&*tool.name, guess.calls.as_ref()?)))
        .collect();
    let problems = report::inner_calls(&policy.loaded, &calling).into_iter();
    problems
        .map(|problem| FileProblem {
            file: policy.file.clone(),
            problem,
        })
        .collect()
}
