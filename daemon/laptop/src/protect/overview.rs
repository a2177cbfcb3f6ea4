//! What the everyday commands show of the protected servers, where there is no gateway to ask.
//!
//! No server is started for that. `cli/nearby.rs` decides when a command reads this.

pub mod counters;
mod files;
mod status;

pub use super::{policy_folder::unused_policies, server_file::check_server_file};
pub use files::{RuleFile, RuleKind};
pub use status::Protection;

use super::{
    ProtectedServer,
    admin::listed_servers,
    discovery,
    named::{NamedServer, with_title},
    rules::BaselineFile,
    shown, undo,
};
use crate::protect::overview::counters::stored_counter;
use anyhow::Context as _;
use daemon_core::state::limiter::StoredCount;
use proto::{
    admin::{COUNTERS_MAX, Counter, GetLimits, Limits, control::Resources, servers::Tool},
    policy::outlook::ServerOutlook,
    printable,
};
use proto_ledger::control::Kind;
use std::cmp::Reverse;

/// Whether the user has run `protect`, or a client has started a protected entry. A damaged list
/// counts too, so that the command reports it.
pub fn is_in_use() -> bool {
    BaselineFile::new().is_ok_and(|baseline| {
        baseline.marker.exists()
            || undo::folder().is_ok_and(|own| own.exists())
            || !ProtectedServer::all().is_ok_and(|all| all.is_empty())
    })
}

/// The tools of the server that has this name here, and what will happen to them.
pub fn tools(name: &str) -> anyhow::Result<(Vec<Tool>, ServerOutlook)> {
    let NamedServer {
        servers, targets, ..
    } = NamedServer::find(name, &discovery::files(&[])?.documents)?;
    let tools = servers[0].tools();
    let outlook = servers[0].outlook(&targets, None, tools.as_deref().unwrap_or_default())?;
    Ok((
        tools.with_context(|| format!("the tools of {name} are not known"))?,
        outlook,
    ))
}

/// The server that a filter such as `files@shop` means. Its records have only its plain name.
pub fn by_full_name(filter: &str) -> Option<ProtectedServer> {
    with_title(&ProtectedServer::titled().ok()?, filter)
        .filter(|own| own.name != filter)
        .cloned()
}

/// The servers, or the policy of each, which is in the same state as its server.
pub fn resources(kind: Kind) -> anyhow::Result<Resources> {
    let mut all = listed_servers()?;
    if kind == Kind::Policy {
        let titled = ProtectedServer::titled()?;
        for resource in &mut all.resources {
            resource.kind = kind;
            resource.summary = with_title(&titled, &resource.name)
                .map(|own| shown(&own.policy()))
                .unwrap_or_default();
        }
    }
    Ok(all)
}

/// The counters of all protected servers. One that cannot be read hides no other's.
pub fn limits(query: &GetLimits) -> anyhow::Result<Limits> {
    let mut counters = Vec::new();
    let mut missing = Vec::new();
    let named = query.filter.as_deref().and_then(by_full_name);
    let mut titled = ProtectedServer::titled()?;
    titled.retain(|(_, server)| named.as_ref().is_none_or(|own| own.label == server.label));
    for (title, server) in titled {
        match counters_of(&title, &server) {
            Ok(own) => counters.extend(own),
            Err(error) => missing
                .push(printable::line(&format!("NOT SHOWN: {title}: {error:#}")).into_owned()),
        }
    }
    if let Some(text) = &query.filter
        && named.is_none()
    {
        counters.retain(|own| own.limit.contains(text) || own.counter == *text);
    }
    counters.sort_by(|one, other| one.limit.cmp(&other.limit));
    if query.top.is_some() {
        counters.sort_by_key(|own| Reverse(own.used_permille));
    }
    let total = counters.len();
    counters.truncate(query.top.unwrap_or(COUNTERS_MAX).min(COUNTERS_MAX));
    Ok(Limits {
        counters,
        total,
        ledger: true,
        problem: None,
        used_up: None,
        incomplete: (!missing.is_empty()).then(|| missing.join("\n")),
    })
}

/// Counters whose limit the policy no longer has are left out.
fn counters_of(title: &str, server: &ProtectedServer) -> anyhow::Result<Vec<Counter>> {
    let counts = StoredCount::all_in(&server.state())?;
    if counts.is_empty() {
        return Ok(Vec::new());
    }
    let policy = server.present_policy()?;
    let site = format!("{}/{}", daemon_base::view::WRAP_NAME, policy.name);
    let counters = counts.iter().filter_map(|count| {
        let limit = policy
            .limits
            .iter()
            .find(|own| own.identity == count.limit)?;
        Some(Counter {
            limit: limit.label.replacen(&site, title, 1),
            ..stored_counter(count, limit)
        })
    });
    Ok(counters.collect())
}
