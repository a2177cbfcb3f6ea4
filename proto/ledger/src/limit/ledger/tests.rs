mod model;
mod reference;
mod rests;
mod unit;
mod variants;

use super::*;
use crate::{
    command::{Command, Member, NodeId},
    limit::{CounterKey, Identity, Window},
};

/// Small ones, so that every one is reached.
const BOUNDS: Bounds = Bounds {
    counters_max: 4,
    limits_max: 2,
    nodes_max: 3,
    hold_ms: 5_000,
};
const START_MS: u64 = 6_000_000;

/// What came of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Done,
    Session(NodeSession),
    Lease(LeaseStatus),
    /// To a batch with one order.
    Ordered(LeaseOutcome),
    /// To a batch with one balance.
    Recorded(bool),
    Allowed(u64),
    Credited(u128),
    Refused(Refusal),
}

/// Applies a command as the machine does.
fn apply(ledger: &mut Ledger, command: &Command) -> Answer {
    let answer = match command {
        Command::OpenSession {
            node,
            nonce,
            secret_check,
            rules_max,
        } => ledger
            .open_session(*node, *nonce, *secret_check, *rules_max)
            .map(|session| {
                if is_client(*node) {
                    ledger.set_client(session);
                }
                Answer::Session(session)
            }),
        Command::Define {
            session,
            revision,
            definitions,
            last,
        } => ledger
            .define(*session, *revision, definitions, *last)
            .map(|()| Answer::Done),
        Command::Lease { session, request } => ledger.lease(*session, request).map(Answer::Lease),
        Command::Return {
            session,
            lease_return: back,
        } => ledger.return_lease(*session, back).map(|()| Answer::Done),
        Command::LeaseBatch { session, batch } => {
            ledger
                .lease_batch(*session, batch)
                .map(|reply| match reply.leases.first() {
                    Some(outcome) => Answer::Ordered(*outcome),
                    None => Answer::Recorded(reply.recorded[0]),
                })
        }
        Command::Allow { session, windows } => {
            (ledger.allow(*session, windows)).map(|units| Answer::Allowed(units[0]))
        }
        Command::Release { session, windows } => {
            ledger.release(*session, windows).map(|()| Answer::Done)
        }
        Command::CloseSession { session } => ledger.close_session(*session).map(|()| Answer::Done),
        Command::Credit { key } => ledger.credit(*key).map(Answer::Credited),
        Command::Reset { key } => ledger.reset(*key).map(|()| Answer::Done),
        Command::ReportSpent { session, reports } => ledger
            .report_spent(*session, reports)
            .map(|()| Answer::Done),
        Command::OpenWindows { limits } => ledger
            .open_windows(limits.as_deref())
            .map(|()| Answer::Done),
        Command::ExpireSession { session } => {
            ledger.expire_session(*session);
            Ok(Answer::Done)
        }
        Command::SetClock { now_ms } => {
            ledger.set_clock(*now_ms);
            Ok(Answer::Done)
        }
        Command::Member(Member::Remove { node }) => {
            ledger.remove_node(*node);
            Ok(Answer::Done)
        }
        other => panic!("not the ledger's: {other:?}"),
    };
    answer.unwrap_or_else(Answer::Refused)
}

fn node(who: usize) -> NodeId {
    NodeId(who as u64 + 7)
}

/// Whether the node is a lease client.
fn is_client(node: NodeId) -> bool {
    node.0 > 8
}

fn identity(n: usize) -> Identity {
    Identity(n as u128 + 1)
}

/// The windows of the limits of the tests.
fn length_ms(identity: Identity) -> u64 {
    [10_000, 60_000, 7_000][identity.0 as usize - 1]
}

fn definition(n: usize, max: u64) -> Definition {
    Definition {
        identity: identity(n),
        window: Window::Duration(length_ms(identity(n))),
        max,
    }
}

fn counter(key: usize) -> CounterKey {
    // Spread over the shards as hashes are.
    CounterKey((key as u128 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835))
}

/// The first keys are a group of the first limit.
fn limit_of(key: usize) -> usize {
    key.saturating_sub(3)
}

fn request(key: usize, want: u64, min: u64) -> LeaseRequest {
    LeaseRequest {
        identity: identity(limit_of(key)),
        key: counter(key),
        window_hint: 0,
        want,
        min,
        seen_granted: 0,
        returned_total: 0,
        group: (key < 4).then_some(Group {
            key: CounterKey(99),
            keys_max: 3,
        }),
        waiting: true,
    }
}

fn name(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::Exhausted(_) => "exhausted",
        Refusal::KeysFull { .. } => "keys full",
        Refusal::CountersFull => "counters full",
        Refusal::LimitsFull => "limits full",
        Refusal::NodesFull => "nodes full",
        Refusal::Undefined => "undefined",
        Refusal::Conflict => "conflict",
        Refusal::UnknownSession => "unknown session",
        Refusal::Quarantined => "quarantined",
        Refusal::Secret => "secret",
        Refusal::UnknownCounter => "unknown counter",
        Refusal::Overflow => "overflow",
    }
}
