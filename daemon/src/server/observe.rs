//! Metrics of the cluster, updated now and then, so that no request does it.

use cluster::{
    handle::{Handle, KnownMember, LocalStatus},
    transport::Stats,
};
use daemon_base::{
    clock,
    metrics::{LedFigures, Ledger, LedgerFigures, MemberFigures, VoterFigures},
};
use proto_ledger::command::Role;
use std::time::Duration;

const EVERY: Duration = Duration::from_secs(2);
/// How long the leader, which is this node itself, may take.
const STATUS_WAIT: Duration = Duration::from_secs(1);

/// Keeps the metrics up to date for as long as the node runs.
pub(super) async fn observe(handle: Handle, ledger: &Ledger) {
    loop {
        let mut figures = figures(&handle.local(), handle.connections());
        figures.members = members(&handle.members().await);
        if figures.voter.as_ref().is_some_and(|voter| voter.leads) {
            let status = tokio::time::timeout(STATUS_WAIT, handle.status()).await;
            figures.led = status.ok().and_then(Result::ok).map(|status| LedFigures {
                counters: status.counters,
                conflicts: status.conflicts.len(),
            });
        }
        ledger.show(&figures);
        clock::beat(EVERY).await;
    }
}

fn figures(local: &LocalStatus, peers: Stats) -> LedgerFigures {
    LedgerFigures {
        has_leader: local.leader.is_some(),
        outstanding: local.outstanding,
        term: local.term,
        connections: [peers.voters, peers.requesters],
        lost: [peers.raft_lost, peers.pushes_lost],
        slow: peers.slow,
        voter: local.figures.as_ref().map(|figures| VoterFigures {
            leads: figures.leads,
            index: [
                figures.last,
                figures.committed,
                figures.applied,
                figures.snapshot,
            ],
            elections: figures.elections,
            batches: figures.batches,
            commands: figures.commands,
            requests: figures.requests,
            refused: figures.refused,
            ignored: figures.ignored,
            log_bytes: local.log_bytes,
            clock_offset_ms: figures.clock_offset_ms,
            clock_waits: figures.clock_problem,
        }),
        members: MemberFigures::default(),
        led: None,
    }
}

fn members(known: &[KnownMember]) -> MemberFigures {
    let voters = || known.iter().filter(|member| member.votes);
    MemberFigures {
        voters: voters().count(),
        voters_reachable: voters()
            .filter(|voter| voter.reachable == Some(true))
            .count(),
        clients: known
            .iter()
            .filter(|member| member.role == Role::Client)
            .count(),
    }
}
