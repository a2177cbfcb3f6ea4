//! What the lists of the servers show to be wrong in a view.

use daemon_base::view::{Server, View};
use daemon_core::servers::catalog::Catalog;
use proto::{
    admin::servers::Tool,
    policy::{
        Glob, TargetKind,
        report::{self, Declared},
    },
};
use proto_ledger::id::ServerName;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Most warnings about names.
const WARNINGS_MAX: usize = 50;
/// Many clients accept no more tools than this.
const TOOLS_MANY: usize = 100;

/// The names of the tools of each server whose whole list is known.
pub type ToolNames = BTreeMap<ServerName, BTreeSet<String>>;

/// The view's own warnings, names in policies and servers that match no tool, and endpoints with
/// too many tools.
pub fn warnings(view: &View, tools: &ToolNames, catalog: &Catalog) -> Vec<String> {
    let used: Vec<_> = view.policies.iter().collect();
    let unmatched = used.chunk_by(|a, b| a.0.0 == b.0.0).filter_map(|uses| {
        let known: Option<Vec<_>> = uses
            .iter()
            .map(|((_, server), _)| tools.get(server))
            .collect();
        let known = known?.into_iter().flatten().map(String::as_str).collect();
        let policy = &uses.first()?.1.policy;
        let problems = policy.unmatched(&known);
        let mut servers = uses.iter().map(|((_, server), _)| server);
        if problems.is_empty()
            || servers.any(|server| catalog.may_hide_tools(server, &tools[server]))
        {
            return None;
        }
        Some(problems.into_iter().map(|problem| {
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
    .chain(idle_settings_of_all(view, tools, catalog))
    .chain(unmatched.flatten())
    .take(WARNINGS_MAX)
    .chain(crowded_endpoints(view, tools))
    .collect()
}

/// [`idle_settings`] of each server whose tools this node has listed to a client, or else to an
/// operator.
fn idle_settings_of_all(view: &View, tools: &ToolNames, catalog: &Catalog) -> Vec<String> {
    let mut sentences = Vec::new();
    for (name, server) in &view.servers {
        let Some(listed) = tools.get(name) else {
            if let Some(assessed) = catalog.last_assessed(name) {
                sentences.extend(idle_settings_among(server, &assessed.tools));
            }
            continue;
        };
        let prices = server.rules.prices.as_ref();
        let declared = catalog.tools(name);
        // Only the schemas of tools with a `times` are read.
        let schema_of = |tool: &str| -> Option<Value> {
            prices?.of(tool)?.times.as_ref()?;
            serde_json::from_slice(declared.as_ref()?.schema(tool)?).ok()
        };
        let schemas: Vec<_> = listed
            .iter()
            .map(|tool| schema_of(tool).unwrap_or_default())
            .collect();
        let names = listed.iter().map(String::as_str);
        sentences.extend(idle_settings(server, names.zip(&schemas)));
    }
    sentences
}

/// [`idle_settings`] for a list that an operator has asked for.
pub(crate) fn idle_settings_among(server: &Server, tools: &[Tool]) -> Vec<String> {
    idle_settings(
        server,
        tools.iter().map(|tool| (&*tool.name, &tool.input_schema)),
    )
}

/// Sentences about the overrides, limits, prices and `times` of a server that fit none of its
/// tools, which are given as names with schemas. This is the one check for servers in files and in
/// the store.
pub fn idle_settings<'t>(
    server: &Server,
    tools: impl Iterator<Item = (&'t str, &'t Value)>,
) -> Vec<String> {
    let kind = TargetKind::Tool;
    let tools: Vec<_> = tools
        .map(|(name, schema)| Declared { kind, name, schema })
        .collect();
    let lacks = |name: &str| format!("server {} has no tool `{name}`", server.name);
    let mut sentences = Vec::new();
    for name in server
        .rules
        .overrides
        .iter()
        .flat_map(|overrides| overrides.0.keys())
    {
        if tools.iter().all(|tool| tool.name != name) {
            sentences.push(format!("{}, so its override changes nothing", lacks(name)));
        }
    }
    for pattern in server.rules.limits.iter().flat_map(|own| &own.tools) {
        if !tools.iter().any(|tool| pattern.matches(tool.name)) {
            let lacks = lacks(pattern.as_str());
            sentences.push(format!("{lacks}, so its limit does not count that"));
        }
    }
    let Some(prices) = &server.rules.prices else {
        return sentences;
    };
    for (name, _) in &prices.written {
        let glob = Glob::new(name);
        if !tools.iter().any(|tool| glob.matches(tool.name)) {
            sentences.push(format!("{}, so its price counts nothing", lacks(name)));
        }
    }
    let counts = report::unmatched_counts(prices, &tools).into_iter();
    sentences.extend(counts.map(|sentence| format!("server {}: {sentence}", server.name)));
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
        let counts = view.grants.samples().into_iter().filter(|grant| !grant.revoked && !grant.terms.restricts).map(|grant| {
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
