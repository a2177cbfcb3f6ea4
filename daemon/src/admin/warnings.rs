//! What the lists of the servers show to be wrong in a view.

use crate::view::View;
use proto::{id::ServerName, policy::Glob};
use std::collections::{BTreeMap, BTreeSet};

/// Most warnings about names.
const WARNINGS_MAX: usize = 50;
/// Many clients accept no more tools than this.
const TOOLS_MANY: usize = 100;

/// The names of the tools of each server whose whole list is known.
pub type ToolNames = BTreeMap<ServerName, BTreeSet<String>>;

/// The view's own warnings, names in policies and prices that match no tool, and endpoints with
/// too many tools.
pub fn warnings(view: &View, tools: &ToolNames) -> Vec<String> {
    let used: Vec<_> = view.policies.iter().collect();
    let unmatched = used.chunk_by(|a, b| a.0.0 == b.0.0).filter_map(|uses| {
        let known: Option<Vec<_>> = uses
            .iter()
            .map(|((_, server), _)| tools.get(server))
            .collect();
        let known = known?.into_iter().flatten().map(String::as_str).collect();
        let policy = &uses.first()?.1.policy;
        let problems = policy.unmatched(&known).into_iter();
        Some(problems.map(|problem| {
            format!(
                "policy {}, line {}: {}",
                policy.name, problem.at.line, problem.message
            )
        }))
    });
    (view
        .admin_access
        .iter()
        .filter_map(|access| access.warning()))
    .chain(view.warnings.iter().cloned())
    .chain(idle_prices(view, tools))
    .chain(unmatched.flatten())
    .take(WARNINGS_MAX)
    .chain(crowded_endpoints(view, tools))
    .collect()
}

/// Sentences about prices whose name or pattern matches no tool of their server.
pub fn idle_prices(view: &View, tools: &ToolNames) -> Vec<String> {
    let mut sentences = Vec::new();
    for (server, listed) in tools {
        let known = view.servers.get(server);
        let Some(prices) = known.and_then(|own| own.rules.prices.as_ref()) else {
            continue;
        };
        for (name, _) in &prices.written {
            let glob = Glob::new(name);
            if !listed.iter().any(|tool| glob.matches(tool)) {
                sentences.push(format!(
                    "server {server} has no tool `{name}`, so its price counts nothing"
                ));
            }
        }
    }
    sentences
}

pub fn crowded_endpoints(view: &View, tools: &ToolNames) -> Vec<String> {
    let shown = view.policies.iter().map(|((policy, server), used)| {
        let listed = tools
            .get(server)
            .into_iter()
            .flatten()
            .filter(|tool| used.policy.lists(tool));
        ((&**policy, &**server), listed.count())
    });
    let shown: BTreeMap<_, _> = shown.collect();
    let endpoints = view
        .endpoints
        .iter()
        .filter(|(_, endpoint)| !endpoint.search);
    let crowded = endpoints.filter_map(|(name, endpoint)| {
        let counts = view.grants.values().filter(|grant| !grant.revoked && !grant.terms.restricts).map(|grant| {
            let bindings = grant.servers.values().filter(|binding| endpoint.has(&binding.server));
            let counts = bindings.filter_map(|binding| shown.get(&(&*binding.policy.as_ref()?.name, &*binding.server.name)));
            (counts.sum::<usize>(), &grant.id)
        });
        let (_, grant) = counts.max().filter(|(count, _)| *count > TOOLS_MANY)?;
        Some(format!(
            "{} lists over {TOOLS_MANY} tools for grant {grant}, more than many clients accept: hide some, or give it an endpoint \
             with fewer servers or with `search: true`",
            format!("/mcp/{name}").trim_end_matches("/*")
        ))
    });
    crowded.collect()
}
