//! Protected entries as servers. None is started: their tools come from their pins, and their health
//! from their trails.

use super::{Entry, Wraps, refusal, trail};
use crate::protect::{shown, wraps::block_on};
use anyhow::{anyhow, ensure};
use daemon_base::clock;
use http::StatusCode;
use proto::{
    admin::{
        control::{Resource, Resources, Search, SearchPage, Show, Shown},
        members::Done,
        pins::{Changes, SettleTool},
        servers::{GetHealth, Health, HealthList, HealthState},
        trail::{AuditLine, GetAudit},
    },
    policy::outlook::ServerOutlook,
};
use proto_ledger::{control::Kind, time::parse_rfc3339};
use std::collections::BTreeSet;

/// The calls of this span are counted, as in a gateway.
const RECENT_MS: u64 = 5 * 60_000;
/// Most records from which a server's health is found.
const RECORDS_MAX: u32 = 1_000;

fn only_servers(kind: Kind) -> anyhow::Result<()> {
    let why = "Only a gateway has this.";
    ensure!(
        kind == Kind::Server,
        refusal((StatusCode::NOT_FOUND, why.to_owned()))
    );
    Ok(())
}

pub(super) fn list(wraps: &Wraps, kind: Kind) -> anyhow::Result<Resources> {
    only_servers(kind)?;
    Ok(Resources {
        resources: wraps.entries.iter().map(Entry::resource).collect(),
        version: 0,
        age_ms: None,
    })
}

pub(super) fn search(wraps: &Wraps, request: &Search) -> anyhow::Result<SearchPage> {
    let text = request.text.as_deref().unwrap_or_default().to_lowercase();
    let mut found = list(wraps, request.kind)?.resources;
    found.retain(|server| server.name.to_lowercase().contains(&text));
    Ok(SearchPage {
        total: found.len(),
        resources: found
            .into_iter()
            .skip(request.skip)
            .take(request.limit)
            .collect(),
    })
}

pub(super) fn show(wraps: &Wraps, request: &Show) -> anyhow::Result<Shown> {
    only_servers(request.kind)?;
    Ok(Shown {
        resources: vec![wraps.entry(&request.name)?.resource()],
        document: None,
        grants: None,
    })
}

pub(super) fn health(wraps: &Wraps, request: &GetHealth) -> anyhow::Result<HealthList> {
    let is_wanted = |entry: &&Entry| {
        request
            .server
            .as_ref()
            .is_none_or(|title| *title == entry.title || *title == entry.server.label)
    };
    let mut servers = Vec::new();
    for entry in wraps.entries.iter().filter(is_wanted) {
        let query = GetAudit {
            server: Some(entry.title.clone()),
            limit: Some(RECORDS_MAX),
            ..GetAudit::default()
        };
        let pinned = entry
            .server
            .pins()
            .and_then(|store| block_on(store.read(""))?.map_err(|why| anyhow!(why)));
        let pinned = pinned.ok().map(|(document, _)| document);
        servers.push(Health {
            server: entry.title.clone(),
            tools: pinned.as_ref().map(|document| document.tools().count()),
            changed_definitions: pinned.map_or(0, |document| document.count_changed()),
            ..health_by(&trail::find(wraps, query)?.lines)
        });
    }
    Ok(HealthList {
        servers,
        unheard: Vec::new(),
    })
}

/// `lines` begin with the newest.
fn health_by(lines: &[AuditLine]) -> Health {
    let has_failed = |line: &&AuditLine| {
        line.decision.as_deref() == Some("error")
            || line
                .rest
                .get("result")
                .is_some_and(|result| result == "failure")
    };
    let sent = lines
        .iter()
        .filter(|line| matches!(line.decision.as_deref(), Some("allow" | "shadow" | "error")));
    let since_ms = clock::now().unix_ms.saturating_sub(RECENT_MS);
    let is_recent = |line: &&AuditLine| parse_rfc3339(&line.time).is_ok_and(|ms| ms >= since_ms);
    let calls = Vec::from_iter(
        sent.clone()
            .filter(|line| line.tool.is_some())
            .filter(is_recent),
    );
    let errors = calls.iter().copied().filter(has_failed).count() as u64;
    let mut latencies = Vec::from_iter(calls.iter().filter_map(|line| line.server_latency_us()));
    latencies.sort_unstable();
    let time = |line: &AuditLine| line.time.clone();
    Health {
        state: match sent.clone().next() {
            None => HealthState::Unused,
            Some(last) if has_failed(&last) => HealthState::Failing,
            Some(_) if errors > 0 => HealthState::Degraded,
            Some(_) => HealthState::Healthy,
        },
        last_success: sent.clone().find(|line| !has_failed(line)).map(time),
        last_failure: sent.clone().find(has_failed).map(time),
        calls: calls.len() as u64,
        errors,
        p50_us: latencies.get(latencies.len() / 2).copied(),
        p99_us: latencies.get(latencies.len() * 99 / 100).copied(),
        ..Health::default()
    }
}

impl Entry {
    fn resource(&self) -> Resource {
        let server = &self.server;
        let mut locations = Vec::from_iter(server.present_locations());
        let targets = server.is_hooked().then(|| server.targets().ok());
        let hooked = targets.iter().flatten().flatten();
        let hooked: BTreeSet<_> = hooked
            .filter(|own| own.rules.is_of_hook())
            .map(|own| format!("{}, through its hook", own.listed.client))
            .collect();
        let has_left = locations.is_empty() && hooked.is_empty() && !server.locations.is_empty();
        if has_left {
            locations.extend(&server.locations);
        }
        let files = locations
            .iter()
            .map(|own| format!("{}, {}", own.client.client().name, shown(&own.file)))
            .chain(hooked);
        let mut why = Vec::from_iter(self.problem());
        let state = if has_left {
            why = vec!["its client's file no longer has this protected entry".to_owned()];
            "not protected"
        } else if why.is_empty() {
            "active"
        } else {
            "not active"
        };
        Resource {
            kind: Kind::Server,
            name: self.title.clone(),
            origin: "protect".to_owned(),
            version: None,
            changed: None,
            by: None,
            state: state.to_owned(),
            summary: format!("wrap {}", Vec::from_iter(files).join("; ")),
            label: None,
            expires: None,
            why,
            grant: None,
        }
    }

    /// A server that has not run yet has its rules, and no tools.
    pub(super) fn outlook(&self, key: Option<&str>) -> anyhow::Result<ServerOutlook> {
        let server = &self.server;
        server.outlook(&server.targets()?, key, &server.tools().unwrap_or_default())
    }

    pub(super) fn changes(&self) -> anyhow::Result<Changes> {
        let (document, _) = block_on(self.server.pins()?.read(""))?.map_err(|why| anyhow!(why))?;
        Ok(Changes {
            server: self.title.clone(),
            pin: "watch".to_owned(),
            pinned: document.has_pins(),
            changes: document.changes(),
        })
    }

    pub(super) fn settle(&self, request: &SettleTool) -> anyhow::Result<Done> {
        self.server.settle(&request.tool, &request.digest)?;
        Ok(Done {})
    }

    pub(super) fn accept(&self, digests: &[u8]) -> anyhow::Result<Done> {
        let digests = Vec::from_iter(
            str::from_utf8(digests)?
                .split_whitespace()
                .map(String::from),
        );
        let store = self.server.pins()?;
        let accepted = store.update("", move |document| {
            let mut changed = document.clone();
            let is_known = changed.accept(&digests).is_empty();
            if is_known {
                *document = changed;
            }
            is_known
        });
        let (_, is_known) = block_on(accepted)?.map_err(|why| anyhow!(why))?;
        ensure!(
            is_known,
            "nothing was accepted, because the definitions have changed again: look at them anew"
        );
        Ok(Done {})
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_wait_for_a_person_is_no_latency() {
        let time = proto_ledger::time::rfc3339(clock::now().unix_ms);
        let lines = [
            ("result", "ok", 900),
            ("approval", "apr_1", 63_000_000),
            ("consent", "approved", 8_000_000),
        ];
        let lines = lines.map(|(field, value, us)| {
            let line = json!({ "time": time, "tool": "t", "decision": "allow", field: value, "latency_us": us });
            serde_json::from_value(line).unwrap()
        });
        let health = health_by(&lines);
        assert_eq!((health.calls, health.p99_us), (3, Some(900)));
    }
}
