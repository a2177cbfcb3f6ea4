//! Finds what is wrong with this node and with its cluster, by the kinds of [`troubles`].

use super::{departures, names, quorum};
use crate::{AdminState, calls::limits, control::unstartable_commands};
use ::cluster::wire;
use daemon_base::{clock, lock, view::View};
use proto::admin::{
    LostQuota, UsedUp,
    control::kind_word,
    members::{ClockOffset, StrayNode},
    troubles::{self, Trouble},
};
use proto_ledger::{command::Role, time::rfc3339};
use std::{sync::Arc, time::Duration};

/// Most troubles of one kind.
const OF_KIND_MAX: usize = 10;
/// A clock that is further off than this is wrong.
pub const CLOCK_OFFSET_MS_MAX: i64 = 5_000;
const METRIC_PAUSE: Duration = Duration::from_secs(5);

/// What only the leader knows, if it replies.
pub(crate) struct LedgerFacts {
    pub status: Result<wire::Status, String>,
    pub used_up: Option<UsedUp>,
    pub lost: Vec<LostQuota>,
    failing_disks: Option<String>,
    pub strays: Vec<StrayNode>,
}

impl LedgerFacts {
    pub(crate) async fn ask(state: &AdminState) -> Self {
        let handle = &state.cluster;
        let (status, used_up, lost, failing_disks, strays) = tokio::join!(
            quorum::status(handle),
            limits::used_up(handle),
            limits::losses(handle),
            quorum::failing_disks_text(handle),
            tokio::time::timeout(quorum::LEADER_WAIT, departures::strays(state)),
        );
        Self {
            status,
            used_up,
            lost,
            failing_disks,
            strays: strays.ok().and_then(Result::ok).unwrap_or_default(),
        }
    }

    /// What an operator should know about slow disks, with what to do.
    pub(crate) fn slow_disk(&self, state: &AdminState) -> Option<String> {
        let own = state.cluster.local().slow_disk();
        let sentences = own.into_iter().chain(self.failing_disks.clone());
        sentences.reduce(|first, second| format!("{first}. {second}"))
    }

    /// The troubles of the cluster as a whole.
    pub(crate) fn troubles(&self) -> Vec<Trouble> {
        let kind = if self.status.is_ok() {
            troubles::CLOCK_WAITS
        } else {
            troubles::NO_LEADER
        };
        let mut all: Vec<_> = quorum::problem(&self.status)
            .map(|why| kind.with(why))
            .into_iter()
            .collect();
        all.extend(
            self.failing_disks
                .iter()
                .map(|why| troubles::FAILING_DISK.with(why)),
        );
        if let Ok(status) = &self.status {
            let voters = status
                .members
                .iter()
                .filter(|own| own.role == Role::Voter && !own.leaving);
            let away = voters.filter(|own| !own.reachable && own.node != status.leader);
            all.extend(away.map(|own| offline(&own.name)));
            let old = status
                .members
                .iter()
                .filter_map(|member| too_old(member, status));
            all.extend(old.take(OF_KIND_MAX));
            all.extend((!status.conflicts.is_empty()).then(|| troubles::LIMITS_DIFFER.with(
                "the smallest maximum of a voter applies, and `tollgate cluster status` names the limit",
            )));
        }
        all.extend(self.used_up.iter().map(|own| {
            let UsedUp { limits, end, .. } = own;
            troubles::USED_UP.with(format!(
                "{limits} limits deny calls until {end} at the latest"
            ))
        }));
        all.extend(self.lost.iter().take(OF_KIND_MAX).map(|own| {
            let LostQuota { node, end, .. } = own;
            let unless = if own.ended {
                ""
            } else {
                ", unless that node answers again"
            };
            troubles::LOST_QUOTA.with(format!(
                "no call can use what {node} had, until {end} at the latest{unless}"
            ))
        }));
        all.extend(self.strays.iter().take(OF_KIND_MAX).map(|StrayNode { name, .. }| {
            troubles::STRAY.with(format!(
                "{name} has not heard of its removal. If it no longer runs: `tollgate cluster forget {name}`"
            ))
        }));
        all
    }
}

/// The trouble with a member whose release is too old. One that has ended hinders nothing, unless
/// it is a voter that keeps the cluster's rules from being raised.
fn too_old(member: &wire::MemberStatus, status: &wire::Status) -> Option<Trouble> {
    let holds_rules_back = member.role == Role::Voter && status.rules_version < wire::RULES_MIN;
    let effect = match member.rules_max {
        known if known >= wire::rules_required(status.rules_version) => return None,
        _ if holds_rules_back => "so no newer node serves",
        1.. if member.reachable => "and is refused",
        _ => return None,
    };
    let name = &member.name;
    let release = if member.rules_max < wire::RULES_MIN {
        "a release before 0.5.0"
    } else {
        "release 0.5.0"
    };
    Some(troubles::OLD_NODE.with(format!(
        "{name} has {release}, {effect}: upgrade it, or run `tollgate cluster remove {name}`"
    )))
}

pub(crate) fn clock(state: &AdminState) -> ClockOffset {
    let now = clock::now();
    ClockOffset {
        offset_ms: now
            .unix_ms
            .wrapping_sub(state.cluster.ledger_ms(now))
            .cast_signed(),
    }
}

fn offline(voter: &str) -> Trouble {
    troubles::VOTER_OFFLINE.with(format!(
        "{voter}. Quota is leased only while most voters run: start it again, or remove it if it is lost for good"
    ))
}

/// The troubles that this node has by itself.
pub(crate) fn of_node(state: &AdminState) -> Vec<Trouble> {
    let mut all = Vec::new();
    let now = clock::now();
    let audit = state.audit.status();
    if !audit.ready && !state.draining.load(std::sync::atomic::Ordering::Relaxed) {
        let why = audit
            .problem
            .as_deref()
            .unwrap_or("its audit sink takes no lines");
        all.push(troubles::AUDIT.with(format!("it cannot record calls: {why}")));
    }
    if state.audit.is_short_of_space() {
        all.push(troubles::DISK_FULL.with(
            "the disk of its audit file has less than `min_free`, and calls are denied when it is full: make room, or lower `keep`",
        ));
    }
    if let Some(error) = state.reload_state.error() {
        let first = error.lines().next().unwrap_or_default();
        all.push(troubles::RELOAD.with(format!("its last reload has failed: {first}")));
    }
    let keys = state.reload_state.needs_restart().join(", ");
    if !keys.is_empty() {
        all.push(troubles::RESTART.with(format!("it needs a restart for the changes to {keys}")));
    }
    if let Err(error) = &*state.views.stored_stops.borrow() {
        all.push(troubles::STOPS.with(format!("it cannot store its stops: {error}")));
    }
    let offset_ms = clock(state).offset_ms;
    if !state.freshness.is_fresh(now) {
        all.push(troubles::UNCONFIRMED.with(
            "no leader has confirmed its grants and stops lately, so it refuses stored and imported grants, and the others by `cluster.when_silent`",
        ));
    } else if !state.is_alone && offset_ms.abs() > CLOCK_OFFSET_MS_MAX {
        all.push(troubles::WRONG_CLOCK.with(format!(
            "its clock differs from the cluster's by {offset_ms} ms: run NTP there"
        )));
    }
    let local = state.cluster.local();
    all.extend(local.slow_disk().map(|why| troubles::SLOW_DISK.with(why)));
    if state.metrics.has_backup_failed() {
        all.push(troubles::BACKUP.with("its last scheduled backup was not made: its log says why"));
    }
    let budgets = state.metrics.nearly_spent_budgets();
    all.extend(
        budgets
            .iter()
            .take(OF_KIND_MAX)
            .map(|own| troubles::BUDGET.with(own.to_string())),
    );
    for (file, life) in lock(&state.reload_state.certificates).values() {
        let end = rfc3339(life.until_ms);
        let why = format!("{file} is valid only until {end}: renew it");
        all.extend(
            life.is_ending(now.unix_ms)
                .then(|| troubles::CERTIFICATE.with(why)),
        );
    }
    all.extend(
        state
            .views
            .load()
            .iter()
            .flat_map(|view| of_view(state, view)),
    );
    all
}

fn of_view(state: &AdminState, view: &View) -> Vec<Trouble> {
    let inactive = view.unresolved.iter().take(OF_KIND_MAX).map(|found| {
        let kind = kind_word(found.kind);
        let why = found.why.join("; ");
        troubles::INACTIVE.with(format!("the {kind} {} is not active: {why}", found.name))
    });
    let commands = unstartable_commands(&view.servers).take(OF_KIND_MAX);
    let issuers = state.identities.status(&view.auth).into_iter();
    let issuers = issuers.filter_map(|own| Some(format!("{}: {}", own.issuer, own.problem?)));
    let outages = state.outages.warnings(view).into_iter();
    inactive
        .chain(commands.map(|why| troubles::COMMAND.with(why)))
        .chain(issuers.map(|why| troubles::ISSUER.with(why)))
        .chain(outages.map(|why| troubles::DECIDER.with(why)))
        .collect()
}

/// Keeps `tollgate_trouble` up to date. Of the cluster's troubles, a node that does not lead reports
/// only those that it knows without asking the leader.
pub async fn export(state: Arc<AdminState>) {
    let handle = &state.cluster;
    loop {
        tokio::time::sleep(METRIC_PAUSE).await;
        let mut all = of_node(&state);
        let local = handle.local();
        if local.leader == Some(handle.node()) {
            all.extend(LedgerFacts::ask(&state).await.troubles());
        } else {
            let members = handle.members().await;
            let why = quorum::no_leader(handle, &members).or(local.refusal.map(str::to_owned));
            all.extend(why.map(|why| troubles::NO_LEADER.with(why)));
            if handle.role() == Role::Voter {
                let away = members
                    .iter()
                    .filter(|own| own.votes && own.reachable == Some(false));
                all.extend(away.map(|own| offline(&names::member(own))));
                let failing = quorum::failing_disks_text(handle).await;
                all.extend(failing.map(|why| troubles::FAILING_DISK.with(why)));
            }
        }
        state.metrics.set_troubles(all);
    }
}
