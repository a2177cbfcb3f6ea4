//! `tollgate check --live`: the names and paths in policies against what servers list now.

use super::{dispatchers::inner_calls, findings::Findings};
use crate::cli::{
    status::Gateway,
    tools::{RatedTools, adopt_enforced, guessed, list_by_gateway},
};
use anyhow::bail;
use daemon_admin::documents::warnings::{crowded_endpoints, idle_settings};
use daemon_api::client::ClientError;
use daemon_base::view::Server;
use daemon_config::{FileProblem, Loaded, PolicyDocument};
use daemon_core::{
    auth::credentials,
    servers::catalog::{Lister, shown_name},
};
use proto::{
    admin::{GetView, View, sentences, servers::GetTools},
    doc::{Problem, Severity},
    policy::{
        Glob, TargetKind,
        report::{self, Declared},
    },
    schema::Schema,
};
use proto_ledger::id::ServerName;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

/// The tools that each server has listed.
pub(super) type Definitions = BTreeMap<ServerName, RatedTools>;

/// A longer prefix takes more than a third of a shortened name.
const PREFIX_BYTES_ADVISED: usize = 13;

/// Whether a list has failed although nothing may be wrong with its server.
fn cannot_be_checked(error: &anyhow::Error) -> bool {
    match error.downcast_ref() {
        // A gateway of an earlier release cannot list tools.
        Some(ClientError::NoRoute { .. }) => true,
        Some(ClientError::Rejected { error, .. }) => sentences::needs_caller(error),
        _ => matches!(
            error.downcast_ref(),
            Some(credentials::Problem::NotConnected(_))
        ),
    }
}

/// Warns of a server's settings that fit none of its tools, and names the tools without a price.
/// The gateway answers for a server that the files do not have.
fn check_settings(
    out: &mut Findings,
    name: &ServerName,
    listed: &RatedTools,
    of_files: Option<&Arc<Server>>,
    gateway: Option<&Gateway>,
) -> anyhow::Result<()> {
    let mut free: BTreeSet<&str> = listed.iter().map(|(tool, _)| &*tool.name).collect();
    let mut warnings = Vec::new();
    if let Some(server) = of_files {
        let prices = server.rules.prices.as_ref();
        free.retain(|tool| prices.is_some_and(|prices| prices.of(tool).is_none()));
        warnings = idle_settings(
            server,
            declared(listed).map(|tool| (tool.name, tool.schema)),
        );
    } else if let Some(gateway) = gateway {
        let request = GetTools {
            server: name.to_string(),
            ..GetTools::default()
        };
        let reply = gateway.call(&request)?;
        let prices = reply.prices.as_ref();
        free.retain(|tool| prices.is_some_and(|prices| !prices.contains_key(*tool)));
        if let Some(line) = super::secrets::line(name, &reply.declared_secrets) {
            out.line(line);
        }
        warnings = reply.warnings;
    }
    if !free.is_empty() {
        let free = free.into_iter().collect::<Vec<_>>().join(", ");
        let note = "these tools have no price, so no budget counts them";
        out.remark("note", format!("note: server {name}: {note}: {free}"));
    }
    for warning in warnings {
        out.remark("warning", format!("warning: {warning}"));
    }
    Ok(())
}

fn declared(tools: &RatedTools) -> impl Iterator<Item = Declared<'_>> {
    tools.iter().map(|(tool, _)| Declared {
        kind: TargetKind::Tool,
        name: &tool.name,
        schema: &tool.input_schema,
    })
}

/// Prints the tools of each server. Returns warnings about names that no server of their policy has; `Err`: a server could
/// not be reached, after all others were.
pub(super) fn check(
    out: &mut Findings,
    loaded: &Loaded,
    socket: Option<&Path>,
    needs_risks: bool,
    definitions: &mut Definitions,
) -> anyhow::Result<Vec<FileProblem>> {
    let lister = Lister::start()?;
    let (view, mut tools, mut failed) = (&loaded.view, BTreeMap::new(), Vec::new());
    let running = running(socket.or(loaded.settings.admin.unix.as_deref()));
    let of_files = view.servers.iter();
    let of_files = of_files.map(|(name, server)| {
        let has = |active: &View| active.servers.iter().any(|known| *known.name == **name);
        let listed = match &running {
            Some((gateway, active)) if server.has_shared_connection() && has(active) => {
                list_by_gateway(gateway, name)
            }
            _ => lister.list(server, &view.bounds).map(guessed),
        };
        (name.clone(), listed)
    });
    let of_cluster = running.iter().flat_map(|(gateway, active)| {
        let stored = active.servers.iter().filter(|server| {
            server.origin == "cluster" && !view.servers.contains_key(&*server.name)
        });
        stored.map(|server| {
            (
                ServerName::new(&server.name),
                list_by_gateway(gateway, &server.name),
            )
        })
    });
    for (name, listed) in of_files.chain(of_cluster) {
        match listed {
            Err(error) if cannot_be_checked(&error) => {
                out.remark("warning", format!("server {name}: not checked: {error}"));
            }
            Ok(mut found) => {
                let is_listed_here = view
                    .servers
                    .get(&name)
                    .is_some_and(|server| !server.has_shared_connection());
                if let Some((gateway, _)) =
                    running.as_ref().filter(|_| needs_risks && is_listed_here)
                    && let Err(error) = adopt_enforced(gateway, &name, &mut found)
                {
                    out.remark("note", format!("note: server {name}: {error:#}"));
                }
                let names: Vec<String> = found.iter().map(|(tool, _)| tool.name.clone()).collect();
                definitions.insert(name.clone(), found);
                out.line(format!(
                    "server {name}: {} tools: {}",
                    names.len(),
                    names.join(", ")
                ));
                tools.insert(name.clone(), BTreeSet::from_iter(names));
            }
            Err(error) => failed.push(format!("server {name}: {error:#}")),
        }
    }
    failed.extend(super::scanners::try_all(out, view)?);
    for (name, server) in &view.servers {
        let is_cut = |tool: &&String| !shown_name(&server.prefix, tool).contains(tool.as_str());
        let cut = tools.get(name).into_iter().flatten().find(is_cut);
        if let Some(tool) = cut.filter(|_| server.prefix.len() > PREFIX_BYTES_ADVISED) {
            let shown = shown_name(&server.prefix, tool);
            out.remark("note", format!(
                "note: server {name}: at an endpoint for several servers, `{tool}` is shortened to `{shown}`: a shorter `prefix` leaves more of it"
            ));
        }
    }
    for warning in crowded_endpoints(view, &tools) {
        out.remark("warning", format!("warning: {warning}"));
    }
    let gateway = running.as_ref().map(|(gateway, _)| gateway);
    for (name, listed) in &*definitions {
        check_settings(out, name, listed, view.servers.get(name), gateway)?;
    }
    for own in &view.baseline.except {
        let glob = Glob::new(&own.tool);
        if tools
            .get(&*own.server)
            .is_some_and(|all| !all.iter().any(|tool| glob.matches(tool)))
        {
            let warning = format!(
                "warning: server {} has no tool `{}`, so the baseline's exception changes nothing",
                own.server, own.tool
            );
            out.remark("warning", warning);
        }
    }
    let mut problems: Vec<FileProblem> = Vec::new();
    for policy in loaded.policies() {
        let own = view
            .policies
            .keys()
            .filter(|(name, _)| **name == *policy.name);
        let mut has_dispatcher = false;
        for (_, name) in own.clone() {
            let Some(tools) = definitions.get(name) else {
                continue;
            };
            problems.extend(inner_calls(policy, tools));
            has_dispatcher |= tools.iter().any(|(_, guess)| guess.calls_others());
        }
        for (tool, _) in own
            .filter_map(|(_, server)| definitions.get(server))
            .flatten()
        {
            let json = tool.input_schema.to_string();
            let schema = Schema::read(json.as_bytes());
            let arguments = schema.argument_names();
            let found =
                report::unguarded_arguments(&policy.loaded, &tool.name, &arguments).into_iter();
            problems.extend(found.map(|problem| FileProblem {
                file: policy.file.clone(),
                problem,
            }));
        }
        let used = view.policies.keys();
        let servers = used.filter(|(name, _)| **name == *policy.name);
        let active = running.iter().flat_map(|(_, active)| &active.policies);
        let active = active.filter(|used| *used.name == *policy.name);
        let stored = active.filter(|used| !view.servers.contains_key(&*used.server));
        let stored = stored.filter_map(|used| tools.get(&*used.server)).map(Some);
        let of_files = servers.map(|(_, server)| tools.get(server));
        let known: Option<Vec<_>> = of_files.chain(stored).collect();
        // Without the tools of each of its servers nothing is certain, nor without a server.
        let Some(known) = known.filter(|known| !known.is_empty()) else {
            continue;
        };
        let known: BTreeSet<&str> = known.into_iter().flatten().map(String::as_str).collect();
        let mut unmatched = report::unmatched(&policy.loaded, &known);
        // A server need not list the tools that one of its tools calls by name.
        for problem in unmatched.iter_mut().filter(|_| has_dispatcher) {
            problem.severity = Severity::Note;
            problem.message += "; the rule still holds for a tool that is called by name";
        }
        let servers = view
            .policies
            .keys()
            .filter(|(name, _)| **name == *policy.name);
        let servers = Vec::from_iter(servers.filter_map(|(_, server)| view.servers.get(server)));
        let tools = servers
            .iter()
            .filter_map(|server| definitions.get(&server.name));
        let declared: Vec<_> = tools.flat_map(declared).collect();
        unmatched.extend(report::unmatched_paths(&policy.loaded, &declared));
        unmatched.extend(in_sections(out, &lister, policy, &servers));
        unmatched.extend(in_events(out, &lister, policy, &servers));
        let is_said = |new: &Problem| {
            problems
                .iter()
                .any(|said| said.file == policy.file && said.problem.pointer == new.pointer)
        };
        unmatched.retain(|new| !is_said(new));
        problems.extend(unmatched.into_iter().map(|problem| FileProblem {
            file: policy.file.clone(),
            problem,
        }));
    }
    match failed.is_empty() {
        true => Ok(problems),
        false => {
            out.problems(problems);
            bail!(
                "the files are fine, but not every server answers:\n{}",
                failed.join("\n")
            )
        }
    }
}

/// Warnings about the entries of `resources` and `prompts`, and about the arguments of prompts.
fn in_sections(
    out: &mut Findings,
    lister: &Lister,
    policy: &PolicyDocument,
    servers: &[&Arc<Server>],
) -> Vec<Problem> {
    const LISTS: [(&str, &str); 3] = [
        ("prompts/list", "prompts"),
        ("resources/list", "resources"),
        ("resources/templates/list", "resourceTemplates"),
    ];
    if servers.is_empty()
        || policy
            .loaded
            .policy
            .sections()
            .filter(|section| section.kind != TargetKind::Event)
            .all(|section| section.is_inherited || section.tools.is_empty())
    {
        return Vec::new();
    }
    let mut schemas = Vec::new();
    let mut uris = Vec::new();
    for server in servers {
        let [prompts, resources, templates] = match lister.entries(server, LISTS) {
            Ok(entries) => entries,
            Err(error) => {
                let name = &server.name;
                out.remark(
                    "warning",
                    format!(
                        "server {name}: its prompts and resources were not checked: {}",
                        error.detail
                    ),
                );
                return Vec::new();
            }
        };
        schemas.extend(prompts.iter().filter_map(|prompt| {
            let arguments = prompt["arguments"].as_array().into_iter().flatten();
            let properties =
                arguments.filter_map(|argument| Some((argument["name"].as_str()?, json!({}))));
            Some((
                prompt["name"].as_str()?.to_owned(),
                json!({ "properties": Value::from_iter(properties) }),
            ))
        }));
        let listed = resources.iter().map(|resource| &resource["uri"]);
        let listed = listed.chain(templates.iter().map(|template| &template["uriTemplate"]));
        uris.extend(listed.filter_map(Value::as_str).map(str::to_owned));
    }
    let declared = Vec::from_iter(schemas.iter().map(|(name, schema)| Declared {
        kind: TargetKind::Prompt,
        name,
        schema,
    }));
    let names = declared.iter().map(|prompt| prompt.name).collect();
    [
        report::unmatched_prompts(&policy.loaded, &names),
        report::unmatched_paths(&policy.loaded, &declared),
        report::unmatched_resources(&policy.loaded, &uris),
    ]
    .concat()
}

/// Warnings about the entries of `events`, and about their arguments.
fn in_events(
    out: &mut Findings,
    lister: &Lister,
    policy: &PolicyDocument,
    servers: &[&Arc<Server>],
) -> Vec<Problem> {
    let section = policy.loaded.policy.events.as_ref();
    if servers.is_empty() || section.is_none_or(|section| section.tools.is_empty()) {
        return Vec::new();
    }
    let mut listed = Vec::new();
    for server in servers {
        match lister.entries(server, [("events/list", "events")]) {
            Ok([events]) => listed.extend(events),
            Err(error) => {
                let name = &server.name;
                let why = format!(
                    "server {name}: its events were not checked: {}",
                    error.detail
                );
                out.remark("warning", why);
                return Vec::new();
            }
        }
    }
    let declared = Vec::from_iter(listed.iter().filter_map(|event| {
        Some(Declared {
            kind: TargetKind::Event,
            name: event["name"].as_str()?,
            schema: &event["inputSchema"],
        })
    }));
    let names = declared.iter().map(|event| event.name).collect();
    [
        report::unmatched_events(&policy.loaded, &names),
        report::unmatched_paths(&policy.loaded, &declared),
    ]
    .concat()
}

/// The gateway at this socket with its view, if one runs. Only it knows the servers of its cluster.
fn running(socket: Option<&Path>) -> Option<(Gateway, View)> {
    let gateway = Gateway::at(socket?.to_owned());
    let view = gateway.call(&GetView {}).ok()?;
    Some((gateway, view))
}
