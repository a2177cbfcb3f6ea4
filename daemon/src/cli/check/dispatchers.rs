//! What `tollgate check` says about servers with a tool that calls others.

use crate::{
    cli::tools::RatedTools,
    config::{FileProblem, PolicyDocument},
};
use proto::policy::report::{self, Dispatcher};

/// A warning for each such tool through which calls escape a rule.
pub(super) fn bypassed_rules(policy: &PolicyDocument, tools: &RatedTools) -> Vec<FileProblem> {
    let dispatchers = tools.iter().filter(|(tool, _)| tool.calls_others());
    let problems = dispatchers.filter_map(|(tool, guess)| {
        let dispatcher = Dispatcher {
            tool: &tool.name,
            argument: guess.dispatch.as_deref(),
        };
        Some(FileProblem {
            file: policy.file.clone(),
            problem: report::bypassed_rules(&policy.loaded, dispatcher)?,
        })
    });
    problems.collect()
}
