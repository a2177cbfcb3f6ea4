//! What the everyday commands show of the protected servers, where there is no gateway to ask.
//!
//! No server is started for that. `cli/nearby.rs` decides when a command reads this.

mod files;
mod status;

pub(in crate::cli) use super::server_file::load_server_file;
pub(in crate::cli) use files::{RuleFile, RuleKind};
pub(in crate::cli) use status::Protection;

use super::{ProtectedServer, WrapAdmin, rules::BaselineFile, shown};
use crate::{
    admin::{LocalAdmin as _, stored_counter},
    cli::table::{plain, table},
    limiter::StoredCount,
};
use anyhow::{anyhow, bail};
use proto::{
    admin::{
        AdminCall as _, COUNTERS_MAX, Counter, GetLimits, Limits,
        control::{List, Resources},
    },
    control::Kind,
    policy::outlook::ServerOutlook,
};
use std::cmp::Reverse;

/// Whether the user has run `protect`, or a client has started a protected entry. A damaged list
/// counts too, so that the command reports it.
pub(in crate::cli) fn is_in_use() -> bool {
    BaselineFile::new().is_ok_and(|baseline| {
        baseline.marker.exists() || !ProtectedServer::all().is_ok_and(|all| all.is_empty())
    })
}

/// The server with this name, as the dashboard shows it or as its files have it.
pub(in crate::cli) fn server(name: &str) -> anyhow::Result<ProtectedServer> {
    let all = ProtectedServer::titled()?;
    let by_title = all.iter().find(|(title, _)| title == name);
    match by_title.or_else(|| all.iter().find(|(_, server)| server.label == name)) {
        Some((_, server)) => Ok(server.clone()),
        None if all.is_empty() => bail!("no server is protected: run `tollgate protect`"),
        None => {
            let titles = Vec::from_iter(all.iter().map(|(title, _)| plain(title)));
            bail!(
                "no protected server is called `{name}`: name one of {}, or give a URL or `-- COMMAND`",
                titles.join(", ")
            )
        }
    }
}

/// The servers, or the policy of each, which is in the same state as its server.
pub(in crate::cli) fn resources(kind: Kind) -> anyhow::Result<Resources> {
    let request = serde_json::to_value(List { kind: Kind::Server })?;
    let reply = WrapAdmin.call(List::PATH, request, &[]);
    let mut all: Resources = serde_json::from_value(reply.map_err(|(_, why)| anyhow!(why))?)?;
    if kind == Kind::Policy {
        for resource in &mut all.resources {
            resource.kind = kind;
            resource.summary = shown(&server(&resource.name)?.policy());
        }
    }
    Ok(all)
}

/// What will happen to each tool of a server.
pub(in crate::cli) fn outlook_text(outlook: &ServerOutlook) -> String {
    let rows = outlook.tools.iter().map(|tool| {
        let mut why = vec![tool.reason.clone()];
        why.extend(
            tool.excepted_calls
                .iter()
                .map(|call| format!("{call} passes")),
        );
        if tool.varies && tool.excepted_calls.is_empty() {
            why.push("a single call may fare differently".to_owned());
        }
        [
            tool.name.clone(),
            tool.outcome.as_str().to_owned(),
            why.join("; "),
        ]
    });
    let mut text = table(&["TOOL", "OUTCOME", "BECAUSE"], &[], rows);
    text += &format!("\nIts rules are in {}.\n", plain(&outlook.files.join(", ")));
    if let Some(project) = &outlook.project {
        text += &format!("This is for its last start, in {}.\n", plain(project));
    }
    text
}

/// The counters of all protected servers. One that cannot be read hides no other's.
pub(in crate::cli) fn limits(query: &GetLimits) -> anyhow::Result<Limits> {
    let mut counters = Vec::new();
    let mut missing = Vec::new();
    for (title, server) in ProtectedServer::titled()? {
        match counters_of(&title, &server) {
            Ok(own) => counters.extend(own),
            Err(error) => missing.push(plain(&format!("NOT SHOWN: {title}: {error:#}"))),
        }
    }
    if let Some(text) = &query.filter {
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
    let site = format!("{}/{}", crate::wrap::NAME, policy.name);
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
