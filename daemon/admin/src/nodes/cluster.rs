//! Calls about the cluster, its nodes and its counters.

use super::{
    names::{self, Nodes},
    quorum,
    troubles::{LedgerFacts, clock},
};
use crate::{
    AdminState,
    operate::{ChangeError, ChangeResult, audited},
};
use ::cluster::handle::KnownMember;
use ::cluster::snapshot_file::Attachments;
use ::cluster::wire::{self, Operate};
use cluster_platform::sys::DirBuilderExt as _;
use daemon_api::{
    caller::Caller,
    error::{AdminError, bad, conflict},
};
use daemon_base::{clock, seal::secret::SecretKeys};
use proto::admin::{
    members::{self as api, Cluster, Conflict, Led, Member},
    nodes::Difference,
    troubles::FILES_DIFFER,
};
use proto_ledger::{command::Role, limit::Scale, time::rfc3339};
use std::{
    collections::BTreeSet,
    fs::DirBuilder,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::timeout;

/// How long a copy of the state may take.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(30);
/// How long lease clients may take to say what their clocks show.
const CLOCK_WAIT: Duration = Duration::from_millis(500);
/// Longest life of a join token, seconds.
const TOKEN_LIFE_MAX_S: u64 = 86_400;

pub(crate) async fn status(state: &AdminState) -> Cluster {
    let handle = &state.cluster;
    let (ledger, members, fleet) = tokio::join!(
        Box::pin(LedgerFacts::ask(state)),
        handle.members(),
        Box::pin(super::comparison::all(state))
    );
    let mut troubles = ledger.troubles();
    let differences = fleet.differences.iter().map(Difference::sentence);
    troubles.extend(differences.map(|why| FILES_DIFFER.with(why)));
    let local = handle.local();
    let asked_ns = handle.freshness().borrow().asked_ns;
    let age_ns = clock::now().boot_ns.saturating_sub(asked_ns);
    let mut known: Vec<_> = members.iter().map(known_member).collect();
    known.sort_by(|a, b| {
        let rank = |member: &api::KnownMember| member.role == Role::Client;
        (rank(a), &a.name, &a.node).cmp(&(rank(b), &b.name, &b.node))
    });
    let mut led = ledger
        .status
        .as_ref()
        .ok()
        .map(|status| shown(state, status));
    if let Some(led) = &mut led {
        add_clocks(state, &mut led.members).await;
        led.strays.clone_from(&ledger.strays);
    }
    let reported = fleet.nodes.iter().filter(|node| node.is_starting);
    let mut starting: BTreeSet<_> = reported.map(|node| node.name.clone()).collect();
    if let Ok(status) = &ledger.status {
        let learners = status
            .members
            .iter()
            .filter(|member| status.is_vote_due(member));
        starting.extend(learners.map(|member| member.name.clone()));
    }
    Cluster {
        starting: starting.into_iter().collect(),
        cluster: format!("{:032x}", handle.cluster()),
        node: names::id(handle.node()),
        name: handle.name().to_owned(),
        role: handle.role(),
        leader: local.leader.map(names::id),
        term: local.term,
        committed: local.committed,
        applied: local.applied,
        log_bytes: local.log_bytes,
        fresh_age_ms: (asked_ns > 0).then_some(age_ns / 1_000_000),
        known,
        problem: quorum::problem(&ledger.status),
        slow_disk: ledger.slow_disk(state),
        troubles,
        led,
        fleet: Some(fleet),
    }
}

/// The leader measures only the clocks of voters, so lease clients are asked for theirs.
async fn add_clocks(state: &AdminState, members: &mut [Member]) {
    let is_client = |member: &Member| member.role == Role::Client && member.reachable;
    if !members.iter().any(is_client) {
        return;
    }
    let mut clocks = super::fleet::ask(state, &api::GetClock {}, CLOCK_WAIT)
        .await
        .replies;
    clocks.push((state.cluster.name().to_owned(), clock(state)));
    for member in members.iter_mut().filter(|member| is_client(member)) {
        let at = clocks.iter().position(|(name, _)| *name == member.name);
        member.clock_offset_ms = at.map(|at| clocks.remove(at).1.offset_ms);
    }
}

fn known_member(member: &KnownMember) -> api::KnownMember {
    api::KnownMember {
        node: names::id(member.node),
        name: names::member(member),
        address: member.address.clone(),
        role: member.role,
        votes: member.votes,
        reachable: member.reachable,
    }
}

fn shown(state: &AdminState, status: &wire::Status) -> Led {
    let nodes = Nodes::of(status);
    let figures = state.cluster.local().figures;
    let failing = figures.map(|own| own.failing_disks).unwrap_or_default();
    let view = state.views.load();
    let known = view.as_deref().map(names::Limits::of).unwrap_or_default();
    let mut members: Vec<Member> = status
        .members
        .iter()
        .map(|member| Member {
            node: names::id(member.node),
            name: member.name.clone(),
            address: member.address.clone(),
            role: member.role,
            leader: member.node == status.leader,
            learner: member.learner,
            leaving: member.leaving,
            reachable: member.reachable,
            matched: member.matched,
            clock_offset_ms: member.clock_offset_ms,
            rules_max: member.rules_max,
            has_failing_disk: failing.contains(&member.node),
        })
        .collect();
    let rank = |member: &Member| (member.role == Role::Client, member.learner);
    members.sort_by(|a, b| {
        let (a, b) = ((rank(a), &a.name, &a.node), (rank(b), &b.name, &b.node));
        a.cmp(&b)
    });
    let conflicts = status.conflicts.iter().map(|conflict| {
        let limit = known.limit(conflict.identity);
        let identity = format!("{:032x}", conflict.identity.0);
        let scale = limit.map_or(Scale::Integer, |limit| limit.scale);
        let sources = conflict.sources.iter();
        Conflict {
            limit: limit.map_or_else(|| identity.clone(), |limit| limit.label.to_string()),
            sources: sources
                .map(|(node, max)| (nodes.name(*node), scale.show(*max)))
                .collect(),
            identity,
        }
    });
    Led {
        now_ms: status.now_ms,
        rules_version: status.rules_version,
        counters: status.counters,
        limits: status.limits,
        control_version: status.control_version,
        clock_problem: status.clock_problem.clone(),
        conflicts: conflicts.collect(),
        strays: Vec::new(),
        members,
    }
}

/// Carries out a change that has no reply of its own.
async fn done(
    state: &AdminState,
    caller: &Caller,
    action: &'static str,
    target: Option<&str>,
    operate: Operate,
) -> Result<api::Done, AdminError> {
    let change = quorum::change(&state.cluster, async {
        state.cluster.operate(operate).await?;
        Ok(ChangeResult::plain(()))
    });
    audited(state, caller, action, target, change).await?;
    Ok(api::Done {})
}

pub(crate) async fn accept_clock(
    state: &AdminState,
    caller: &Caller,
) -> Result<api::Done, AdminError> {
    let action = "cluster.accept_clock";
    done(state, caller, action, None, Operate::AcceptClock).await
}

pub(crate) async fn token(
    state: &AdminState,
    caller: &Caller,
    request: api::NewToken,
) -> Result<api::Token, AdminError> {
    if !(1..=TOKEN_LIFE_MAX_S).contains(&request.ttl_s) {
        return Err(bad(format!("`ttl_s` goes from 1 to {TOKEN_LIFE_MAX_S}")));
    }
    let role = match request.role {
        Role::Voter => "voter",
        Role::Client => "client",
    };
    let ttl = Duration::from_secs(request.ttl_s);
    let make = quorum::change(&state.cluster, async {
        let made = state.cluster.token(request.role, ttl).await?;
        Ok(ChangeResult::plain(made))
    });
    let made = audited(state, caller, "cluster.token", Some(role), make).await?;
    let token = made.ok_or_else(|| {
        let why = "this node is a cluster of its own that nobody can join: stop it, give it `cluster.listen`, and run \
                   `tollgate cluster init`";
        conflict(why)
    })?;
    let members = state.cluster.members().await;
    let voters = members.iter().filter(|member| member.role == Role::Voter);
    let addresses = voters.map(|voter| voter.address.clone());
    Ok(api::Token {
        token: token.reveal(),
        peers: addresses.filter(|address| !address.is_empty()).collect(),
        obstacle: join_obstacle(&members),
    })
}

/// Why no node can join now, although it has a token.
fn join_obstacle(members: &[KnownMember]) -> Option<String> {
    match members.iter().find(|member| member.has_ca_key) {
        Some(holder) if holder.reachable == Some(true) => None,
        Some(holder) => Some(format!(
            "{} has the key of the cluster's CA and does not answer: no node can join until it runs",
            names::member(holder)
        )),
        None => Some(
            "no known member has the key of the cluster's CA: join through the voter that has `ca.key` in its data \
             directory"
                .to_owned(),
        ),
    }
}

pub(crate) async fn snapshot(
    state: &AdminState,
    caller: &Caller,
    request: api::Snapshot,
) -> Result<api::Snapped, AdminError> {
    if state.cluster.role() != Role::Voter {
        let why = "a lease client stores nothing: run the command on a voter";
        return Err(conflict(why));
    }
    let path: PathBuf = match &request.path {
        Some(path) if Path::new(path).is_absolute() => path.into(),
        Some(_) => return Err(bad("`path` is absolute")),
        None => {
            let stamp = rfc3339(clock::now().unix_ms).replace(':', "");
            let folder = state.data_dir.join("backups");
            let made = DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(&folder);
            made.map_err(|error| conflict(format!("{}: {error}", folder.display())))?;
            folder.join(format!("{stamp}.snapshot"))
        }
    };
    if path.symlink_metadata().is_ok() {
        let path = path.display();
        return Err(conflict(format!("{path}: there is something already")));
    }
    let target = path.display().to_string();
    let out_of_touch = state.cluster.catch_up().await.err();
    let totals = match &state.usage {
        Some(copies) => copies.backup().await,
        None => Box::new(std::iter::empty()),
    };
    let secrets_key = SecretKeys::of_active(&state.views, &state.data_dir)
        .map_err(|error| conflict(error.to_string()))?
        .for_backup();
    let attachments = Attachments {
        totals,
        secrets_key,
    };
    let copy = async {
        let copied = timeout(
            SNAPSHOT_WAIT,
            state.cluster.snapshot_to(path.clone(), attachments),
        )
        .await;
        let copied = copied.unwrap_or_else(|_elapsed| {
            Err("it takes too long: see the gateway's log messages".into())
        });
        copied
            .map(ChangeResult::plain)
            .map_err(|why| ChangeError::refused(conflict(why)))
    };
    let index = audited(state, caller, "cluster.snapshot", Some(&target), copy).await?;
    let bytes = std::fs::metadata(&path).map_or(0, |meta| meta.len());
    Ok(api::Snapped {
        path: target,
        index,
        bytes,
        unconfirmed_since: out_of_touch.map(|own| rfc3339(own.state_ms)),
    })
}
