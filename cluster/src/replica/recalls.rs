//! Moves quota to nodes that wait for it: recalls it from other holders, and announces when a counter has quota again.
//! No guarantee depends on this, so every message may be lost, and everything is forgotten when
//! leadership ends.

use super::proposals::QueuedRequest;
use crate::wire::{Push, Request};
use proto_ledger::{
    command::{Command, NodeId, Reply},
    limit::{
        CounterKey, Identity,
        lease::LeaseRequest,
        ledger::{self, CounterHolder, LeaseOutcome, Ledger, Refusal},
    },
};
use std::collections::{BTreeMap, VecDeque};

/// The holders of a counter are recalled at most once per this time.
const RECALL_NS: u64 = 20 * MS;
/// While a call waits for many units at once, other nodes' requests for the same counter are delayed for this long …
const PAUSE_NS: u64 = 50 * MS;
/// … but the next such pause begins only this long after the last one.
const PAUSE_AGAIN_NS: u64 = 500 * MS;
/// Most counters that are remembered as recalled, paused or refused, each.
const COUNTERS_MAX: usize = 65_536;
/// Most nodes that are notified when a counter has quota again.
const NODES_MAX: usize = 64;
/// Most requests that are delayed at once.
const DELAYED_MAX: usize = 4_096;
const MS: u64 = 1_000_000;

#[derive(Debug, Default)]
pub(super) struct LeaseRecalls {
    /// When each counter was last recalled, and the same in order of time.
    recalled: BTreeMap<CounterKey, u64>,
    recalls: VecDeque<(u64, CounterKey)>,
    /// The nodes that were refused quota, and the same in order of time.
    refused: BTreeMap<CounterKey, RefusedLease>,
    refusals: BTreeMap<u64, CounterKey>,
    count: u64,
    /// Counters that are paused, and the same in order of time.
    paused: BTreeMap<CounterKey, Pause>,
    pauses: VecDeque<(u64, CounterKey)>,
    delayed: VecDeque<(u64, CounterKey, QueuedRequest)>,
}

#[derive(Debug)]
struct RefusedLease {
    /// Its key in `refusals`.
    number: u64,
    generation: u64,
    nodes: Vec<NodeId>,
}

#[derive(Debug)]
struct Pause {
    since_ns: u64,
    /// When the pause ends; 0: it has ended.
    until_ns: u64,
    node: NodeId,
}

impl LeaseRecalls {
    /// Delays a request if its counter is paused for another node. Returns the request if it is not.
    pub(super) fn delay(&mut self, queued: QueuedRequest, now_ns: u64) -> Option<QueuedRequest> {
        let key = match &queued.request {
            Request::Lease { request, .. } => request.key,
            // Other counters must not wait with it.
            Request::LeaseBatch { batch, .. } => match (&batch.balances[..], &batch.orders[..]) {
                ([], [order]) => order.request.key,
                _ => return Some(queued),
            },
            _ => return Some(queued),
        };
        let until_ns = match self.paused.get(&key) {
            Some(pause) if pause.node != queued.requester.node => pause.until_ns,
            _ => 0,
        };
        if until_ns <= now_ns || self.delayed.len() >= DELAYED_MAX {
            return Some(queued);
        }
        // All pauses are equally long, so the queue is sorted by their ends.
        self.delayed.push_back((until_ns, key, queued));
        None
    }

    /// Requests whose pause has ended.
    pub(super) fn release(&mut self, now_ns: u64) -> Vec<QueuedRequest> {
        let is_over = |until_ns: u64, key: &CounterKey| {
            until_ns <= now_ns
                || self
                    .paused
                    .get(key)
                    .is_none_or(|pause| pause.until_ns <= now_ns)
        };
        let mut released = Vec::new();
        let mut kept = VecDeque::new();
        for (until_ns, key, queued) in std::mem::take(&mut self.delayed) {
            if is_over(until_ns, &key) {
                released.push(queued);
            } else {
                kept.push_back((until_ns, key, queued));
            }
        }
        self.delayed = kept;
        while let Some((_, key)) = self
            .pauses
            .pop_front_if(|(since, _)| since.saturating_add(PAUSE_AGAIN_NS) <= now_ns)
        {
            self.paused.remove(&key);
        }
        while let Some((_, key)) = self
            .recalls
            .pop_front_if(|(at, _)| at.saturating_add(RECALL_NS) <= now_ns)
        {
            self.recalled.remove(&key);
        }
        released
    }

    /// When the next pause of a delayed request ends.
    pub(super) fn deadline_ns(&self) -> Option<u64> {
        self.delayed.front().map(|(until_ns, _, _)| *until_ns)
    }

    /// Forgets everything. Returns the delayed requests.
    pub(super) fn clear(&mut self) -> Vec<QueuedRequest> {
        let held = std::mem::take(self).delayed;
        held.into_iter().map(|(_, _, queued)| queued).collect()
    }

    /// Adds the pushes that follow from an applied command.
    pub(super) fn command_applied(
        &mut self,
        command: &Command,
        reply: &Reply,
        ledger: &Ledger,
        now_ns: u64,
        pushes: &mut Vec<(NodeId, Push)>,
    ) {
        match (command, reply) {
            (Command::Lease { session, request }, Reply::Lease(verdict)) => {
                let outcome = LeaseOutcome {
                    verdict: *verdict,
                    breakdown: None,
                };
                if let Some(node) = ledger.node_of(*session) {
                    self.lease_applied(node, request, &outcome, ledger, now_ns, pushes);
                }
            }
            (Command::LeaseBatch { session, batch }, Reply::LeaseBatch(reply)) => {
                let Some(node) = ledger.node_of(*session) else {
                    return;
                };
                for balance in batch.balances.iter().filter(|one| one.returned_total > 0) {
                    self.notify_renewed(balance.key, ledger, pushes);
                }
                for (order, outcome) in batch.orders.iter().zip(&reply.leases) {
                    self.lease_applied(node, &order.request, outcome, ledger, now_ns, pushes);
                }
            }
            (Command::Return { lease_return, .. }, Reply::Done) => {
                self.notify_renewed(lease_return.key, ledger, pushes)
            }
            (Command::Credit { key }, Reply::Credited(_)) => {
                self.notify_renewed(*key, ledger, pushes);
            }
            (Command::Reset { key }, Reply::Done) => {
                // Before version 7 of the rules, nodes would spend uncounted what they hold.
                recall_all(*key, ledger, pushes);
                announce_reset(*key, ledger, pushes);
                self.notify_renewed(*key, ledger, pushes);
            }
            (
                Command::Define { last: true, .. }
                | Command::OpenWindows { .. }
                | Command::Release { .. }
                | Command::CloseSession { .. },
                Reply::Done,
            ) => {
                let keys: Vec<CounterKey> = self.refused.keys().copied().collect();
                keys.into_iter()
                    .for_each(|key| self.notify_renewed(key, ledger, pushes));
            }
            _ => {}
        }
    }

    /// Adds the pushes that follow from one request for quota.
    fn lease_applied(
        &mut self,
        node: NodeId,
        request: &LeaseRequest,
        outcome: &LeaseOutcome,
        ledger: &Ledger,
        now_ns: u64,
        pushes: &mut Vec<(NodeId, Push)>,
    ) {
        // A request contains its node's returns, and no other message announces those.
        if let Some(status) = outcome.status()
            && let Some(refused) = self.refused.get(&request.key)
            && refused.generation < status.generation
        {
            self.notify_renewed(request.key, ledger, pushes);
        }
        let Err(Refusal::Exhausted(status)) = outcome.verdict else {
            return self.end_pause(node, request.key);
        };
        self.record_refusal(node, request.key, status.generation);
        // A lease client's own, smaller `max` can be used up while there is quota left. Others need
        // not return theirs for it, unless what they hold is the reason.
        let left = ledger.available(request.key).map(|(left, _)| left);
        let is_used_up = left.is_none_or(|left| left < request.min);
        let would_help = (outcome.breakdown).is_some_and(|breakdown| breakdown.held > 0);
        if request.waiting && (is_used_up || would_help) {
            self.pause(node, request, now_ns);
            self.recall(node, request, ledger, now_ns, pushes);
        }
    }

    fn record_refusal(&mut self, node: NodeId, key: CounterKey, generation: u64) {
        if let Some(refused) = self.refused.get_mut(&key) {
            refused.generation = refused.generation.max(generation);
            if !refused.nodes.contains(&node) && refused.nodes.len() < NODES_MAX {
                refused.nodes.push(node);
            }
            return;
        }
        if self.refused.len() >= COUNTERS_MAX
            && let Some((_, oldest)) = self.refusals.pop_first()
        {
            self.refused.remove(&oldest);
        }
        self.count += 1;
        self.refusals.insert(self.count, key);
        let refused = RefusedLease {
            number: self.count,
            generation,
            nodes: vec![node],
        };
        self.refused.insert(key, refused);
    }

    /// Asks the other holders of a counter to return unused quota.
    fn recall(
        &mut self,
        requester: NodeId,
        request: &LeaseRequest,
        ledger: &Ledger,
        now_ns: u64,
        pushes: &mut Vec<(NodeId, Push)>,
    ) {
        let key = request.key;
        let is_recent = |at: &u64| at.saturating_add(RECALL_NS) > now_ns;
        if self.recalled.get(&key).is_some_and(is_recent) || self.recalled.len() >= COUNTERS_MAX {
            return;
        }
        let Some(recalls) = recalls_of(request.identity, key, ledger) else {
            return;
        };
        pushes.extend(recalls.filter(|(node, _)| *node != requester));
        self.recalled.insert(key, now_ns);
        self.recalls.push_back((now_ns, key));
    }

    /// If the counter has quota again, tells the nodes that were refused.
    fn notify_renewed(
        &mut self,
        key: CounterKey,
        ledger: &Ledger,
        pushes: &mut Vec<(NodeId, Push)>,
    ) {
        if !self.refused.contains_key(&key) {
            return;
        }
        let query = ledger::Counters {
            key: Some(key),
            most: 1,
            ..ledger::Counters::default()
        };
        let (rows, _) = ledger.rows(&query);
        if rows
            .first()
            .is_some_and(|row| row.used >= u128::from(row.max))
        {
            return;
        }
        if let Some(refused) = self.refused.remove(&key) {
            self.refusals.remove(&refused.number);
            // The counter was credited or raised since, so its generation has increased by at least one.
            let generation = refused.generation.saturating_add(1);
            let renewed = Push::Renewed { key, generation };
            pushes.extend(refused.nodes.into_iter().map(|node| (node, renewed)));
        }
    }

    /// A call needs more units than are available. For a moment, returned units are kept for it.
    fn pause(&mut self, node: NodeId, request: &LeaseRequest, now_ns: u64) {
        let is_free = self
            .paused
            .get(&request.key)
            .is_none_or(|pause| pause.since_ns.saturating_add(PAUSE_AGAIN_NS) <= now_ns);
        if request.min < 2 || !is_free || self.paused.len() >= COUNTERS_MAX {
            return;
        }
        let pause = Pause {
            since_ns: now_ns,
            until_ns: now_ns.saturating_add(PAUSE_NS),
            node,
        };
        self.paused.insert(request.key, pause);
        self.pauses.push_back((now_ns, request.key));
    }

    /// The node got its quota.
    fn end_pause(&mut self, node: NodeId, key: CounterKey) {
        if let Some(pause) = self.paused.get_mut(&key)
            && pause.node == node
        {
            pause.until_ns = 0;
        }
    }
}

/// Asks every holder of a counter that the ledger knows to return its unused quota.
pub(super) fn recall_all(key: CounterKey, ledger: &Ledger, pushes: &mut Vec<(NodeId, Push)>) {
    if let Some(identity) = ledger.identity_of(key) {
        pushes.extend(recalls_of(identity, key, ledger).into_iter().flatten());
    }
}

/// Conditions read what a node knows of a counter, so every node that has used it must hear of this.
fn announce_reset(key: CounterKey, ledger: &Ledger, pushes: &mut Vec<(NodeId, Push)>) {
    let query = ledger::Counters {
        key: Some(key),
        most: 1,
        ..ledger::Counters::default()
    };
    let (rows, _) = ledger.rows(&query);
    let Some((row, (_, generation))) = rows.first().zip(ledger.available(key)) else {
        return;
    };
    let window = row.window;
    let nodes = row.holders.iter().map(|holding| holding.node);
    pushes.extend(nodes.map(|node| {
        (
            node,
            Push::Reset {
                key,
                window,
                generation,
            },
        )
    }));
}

/// A recall for each node that holds quota of a counter. `None`: the limit is unknown.
fn recalls_of(
    identity: Identity,
    key: CounterKey,
    ledger: &Ledger,
) -> Option<impl Iterator<Item = (NodeId, Push)>> {
    let (window, holders) = ledger.holders(identity, key)?;
    Some(holders.into_iter().map(move |holder| {
        let CounterHolder {
            node,
            session,
            granted_total,
            ..
        } = holder;
        let recall = Push::RecallOf {
            session,
            identity,
            key,
            window,
            granted_total,
        };
        (node, recall)
    }))
}
