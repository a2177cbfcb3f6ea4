//! Sends a node's requests to the leader, whoever leads, and keeps the node's session.
//!
//! ```text
//! send_request ──► pending ──Send──► target ──► response ──► Finished
//!                  ▲  │                │
//!                  │  └─ deadline: Finished(None)
//!                  └──── NotLeader (hint or next voter), silence, lost connection, Unknown; with growing, jittered pauses
//! ```
//!
//! A request may be applied more than once and its response may arrive late. That is safe because requests carry
//! absolute totals: repeating one changes nothing, and every response to it is equally good. Only an operator's write
//! is not repeated where it may have been applied, except for a removal: a removed node stays removed.

mod pending;
mod timing;

use crate::{
    rng::Rng,
    wire::{Operate, Push, Request, Response},
};
use pending::PendingRequest;
#[cfg(feature = "faults")]
use proto_ledger::faults::{Fault, Faults};
use proto_ledger::{
    command::NodeId,
    limit::{
        Identity,
        lease::RoundTrip,
        ledger::{NodeSession, Refusal},
    },
    time::Now,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use timing::ResponseTimes;

/// Low bits of a nonce that the client itself counts up, when it has to give up a session without a restart.
pub const NONCE_SPARE_BITS: u32 = 24;
/// The client turns to the next voter when its target has not responded to a request for this long.
const SILENCE_NS: u64 = 500 * MS;
/// First and longest pause while nobody leads.
const PAUSE_NS: (u64, u64) = (25 * MS, 400 * MS);
/// First and longest pause before a refused Hello is sent again.
const HELLO_PAUSE_NS: (u64, u64) = (250 * MS, 5_000 * MS);
const MS: u64 = 1_000_000;

/// What the driver must do for a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send the request to this voter.
    Send {
        to: NodeId,
        /// Echoed in the response.
        id: u64,
        request: Request,
    },
    /// A request has its response or was given up.
    Finished {
        /// As returned by [`Client::send_request`].
        ticket: u64,
        /// `None`: no response before the deadline, or too many requests were outstanding.
        response: Option<Response>,
    },
    /// A session began. Everything held under an earlier one is void.
    Session(NodeSession),
    /// The leader sent a push.
    Push(Push),
    /// A voter named this node as leader, but it is not in [`Client::set_voters`]: the known members are outdated. Any
    /// voter answers [`Request::Members`].
    UnknownLeader(NodeId),
}

#[derive(Clone, Debug)]
pub struct ClientSettings {
    /// Greater than at any earlier start without the low [`NONCE_SPARE_BITS`], most of which must be unused.
    pub nonce: u64,
    pub secret_check: u64,
    pub rules_max: u32,
    /// Beyond this many outstanding requests the next one finishes with `None` at once.
    pub outstanding_max: usize,
    pub seed: u64,
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Client {
    settings: ClientSettings,
    rng: Rng,
    voters: Vec<NodeId>,
    /// The voter that was last chosen in turn. Hints from other voters do not change it.
    voter_index: usize,
    /// The voter that is believed to lead.
    target: Option<NodeId>,
    /// The leader that this node's own voter has last named.
    followed: Option<NodeId>,
    /// Boot clock, nanoseconds.
    target_since_ns: u64,
    target_response_ns: Option<u64>,
    times: ResponseTimes,
    /// Changes of the target since the last useful response.
    failures: u32,
    /// No request is sent before this time.
    resume_ns: u64,
    session: Option<NodeSession>,
    /// The newest session so far, kept after it ended.
    former: Option<NodeSession>,
    hello: HelloState,
    /// Why the last Hello was refused, if the one before it was refused too.
    refusal: Option<Refusal>,
    tickets: u64,
    pending: BTreeMap<u64, PendingRequest>,
    /// When to look at each pending request: time and ticket.
    due: BTreeSet<(u64, u64)>,
    actions: VecDeque<Action>,
    /// The limits whose [`Push::Lowered`] was passed on in the latest round.
    lowered: BTreeSet<Identity>,
    lowered_round: u64,
    #[cfg(feature = "faults")]
    faults: Faults,
}

/// The state of the session's handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HelloState {
    /// A session is open.
    Done,
    /// To be sent at this time, after this many refusals.
    Due {
        at_ns: u64,
        refusals: u32,
    },
    Sent {
        ticket: u64,
        refusals: u32,
    },
    /// The session is being closed and no other is wanted.
    Closing,
}

impl Client {
    /// Starts with a Hello.
    pub fn new(settings: ClientSettings, voters: Vec<NodeId>, now: Now) -> Self {
        let mut client = Self {
            rng: Rng::new(settings.seed),
            settings,
            voters: Vec::new(),
            voter_index: 0,
            target: None,
            followed: None,
            target_since_ns: 0,
            target_response_ns: None,
            times: ResponseTimes::default(),
            failures: 0,
            resume_ns: 0,
            session: None,
            former: None,
            hello: HelloState::Due {
                at_ns: now.boot_ns,
                refusals: 0,
            },
            refusal: None,
            tickets: 0,
            pending: BTreeMap::new(),
            due: BTreeSet::new(),
            actions: VecDeque::new(),
            lowered: BTreeSet::new(),
            lowered_round: 0,
            #[cfg(feature = "faults")]
            faults: Faults::default(),
        };
        client.set_voters(voters, now);
        client
    }

    #[cfg(feature = "faults")]
    pub fn set_faults(&mut self, faults: Faults) {
        self.faults = faults;
    }

    /// Replaces the voters. Requests are sent to no other node.
    pub fn set_voters(&mut self, voters: Vec<NodeId>, now: Now) {
        self.voters = voters;
        if !self.target.is_some_and(|t| self.voters.contains(&t)) {
            let start = self.rng.below(self.voters.len() as u64) as usize;
            self.voter_index = start;
            self.set_target(self.voters.get(start).copied(), now);
        }
    }

    /// This node's own voter knows a leader. If that is news, requests go there at once, without
    /// waiting for the silence of the former leader or for the end of a pause.
    pub fn follow(&mut self, leader: Option<NodeId>, now: Now) {
        let is_news = std::mem::replace(&mut self.followed, leader) != leader;
        if is_news && leader.is_some_and(|leader| self.voters.contains(&leader)) {
            self.resume_ns = now.boot_ns;
            self.failures = 0;
            if self.target != leader {
                self.times.leader_lost();
            }
            self.set_target(leader, now);
        }
    }

    /// The open session.
    pub fn session(&self) -> Option<NodeSession> {
        self.session
    }

    /// Why the ledger opens no session for this node. A single refusal does not count: it may concern the session
    /// before.
    pub fn refusal(&self) -> Option<Refusal> {
        self.refusal
    }

    /// The voter that is believed to lead.
    pub fn leader(&self) -> Option<NodeId> {
        self.target
    }

    /// The time between a request and its response, with and without a commit.
    pub fn round_trip(&self) -> RoundTrip {
        self.times.round_trip
    }

    /// How much longer than the way to the leader the latest commits took, if that is long.
    pub fn slow_commit_ns(&self, now: Now) -> Option<u64> {
        self.times.slow_commit_ns(now)
    }

    /// Requests without a response yet, including a Hello.
    pub fn outstanding(&self) -> usize {
        self.pending.len()
    }

    /// Queues a request for the leader and returns its ticket; exactly one [`Action::Finished`] follows for each
    /// ticket, at the latest at `deadline_ns` (boot clock). A request under another session than [`Client::session`] is
    /// refused with [`Refusal::UnknownSession`]. An operator's write other than a removal is sent again only if it was
    /// certainly not applied; where that is not known it finishes with [`Response::Unknown`].
    pub fn send_request(&mut self, request: Request, deadline_ns: u64, now: Now) -> u64 {
        self.tickets += 1;
        let ticket = self.tickets;
        if request
            .session()
            .is_some_and(|session| self.session != Some(session))
        {
            self.finish(ticket, Some(Response::Refused(Refusal::UnknownSession)));
        } else if self.pending.len() >= self.settings.outstanding_max {
            self.finish(ticket, None);
        } else {
            if matches!(
                request,
                Request::Return {
                    close_session: true,
                    ..
                }
            ) {
                self.hello = HelloState::Closing;
            }
            self.add_pending(ticket, request, deadline_ns, now);
        }
        ticket
    }

    /// Takes a response. Late, repeated and invented ones are ignored.
    pub fn receive(&mut self, from: NodeId, id: u64, response: Response, now: Now) {
        let Some(pending) = self.pending.get(&id) else {
            return;
        };
        let is_latest = pending.sent.is_some_and(|(to, _)| to == from);
        let may_repeat = self.may_repeat(&pending.request);
        match response {
            Response::NotLeader { .. } | Response::Unknown if !is_latest => {}
            Response::NotLeader { leader } => {
                // The voter did not apply it, so even a write may be sent to another one.
                if let Some(pending) = self.pending.get_mut(&id) {
                    (pending.sent, pending.first_sent) = (None, None);
                }
                self.schedule(id, now.boot_ns);
                if let Some(leader) = leader.filter(|node| !self.voters.contains(node)) {
                    self.actions.push_back(Action::UnknownLeader(leader));
                }
                if self.target == Some(from) {
                    let hint = leader.filter(|node| *node != from && self.voters.contains(node));
                    self.change_target(hint, now);
                }
            }
            Response::Unknown if may_repeat => {
                self.target_responded(from, now);
                let unknowns = self.pending.get_mut(&id).map_or(1, |pending| {
                    pending.first_sent = None;
                    pending.unknowns = pending.unknowns.saturating_add(1);
                    pending.unknowns
                });
                let pause = self.rng.backoff(unknowns, PAUSE_NS);
                self.schedule(id, now.boot_ns.saturating_add(pause));
            }
            response => {
                self.times.responded(pending, from, now);
                self.target_responded(from, now);
                self.failures = 0;
                self.complete(id, response, now);
            }
        }
    }

    /// Takes a push. Pushes for another session are dropped, because their totals belong to that session.
    pub fn receive_push(&mut self, from: NodeId, push: Push, now: Now) {
        self.target_responded(from, now);
        let mut leases = self.pending.values().filter(|pending| pending.is_lease());
        if matches!(push, Push::Control { .. })
            && let Some(age_ns) = leases.find_map(|lease| lease.age_ns(from, now))
        {
            self.times.still_committing(age_ns, now);
        }
        if self.actions.len() >= self.settings.outstanding_max.saturating_mul(2) {
            return;
        }
        let is_news = match push {
            Push::Unused => false,
            Push::RecallOf { session, .. } => self.session == Some(session),
            Push::Lowered { identity, round } => {
                if std::mem::replace(&mut self.lowered_round, round) != round {
                    self.lowered.clear();
                }
                self.lowered.insert(identity)
            }
            Push::Renewed { .. } | Push::Reset { .. } | Push::Control { .. } => true,
        };
        if is_news {
            self.actions.push_back(Action::Push(push));
        }
    }

    /// The connection to a voter was lost or could not be made.
    pub fn connection_lost(&mut self, node: NodeId, now: Now) {
        let sent: Vec<u64> = self
            .pending
            .iter()
            .filter(|(_, p)| p.sent.is_some_and(|(to, _)| to == node))
            .map(|(ticket, _)| *ticket)
            .collect();
        for ticket in sent {
            self.schedule(ticket, now.boot_ns);
        }
        if self.target == Some(node) {
            self.change_target(None, now);
        }
    }

    /// The next action, if there is one.
    pub fn poll(&mut self, now: Now) -> Option<Action> {
        if let HelloState::Due { at_ns, refusals } = self.hello
            && at_ns <= now.boot_ns
        {
            self.tickets += 1;
            let ticket = self.tickets;
            self.hello = HelloState::Sent { ticket, refusals };
            let request = Request::Hello {
                nonce: self.settings.nonce,
                secret_check: self.settings.secret_check,
                rules_max: self.settings.rules_max,
            };
            self.add_pending(ticket, request, u64::MAX, now);
        }
        while let Some((at_ns, ticket)) = self.due.first().copied()
            && at_ns <= now.boot_ns
        {
            self.due.remove(&(at_ns, ticket));
            self.send_due(ticket, now);
        }
        self.actions.pop_front()
    }

    /// The latest time for the next `poll`, boot clock nanoseconds.
    pub fn deadline_ns(&self) -> Option<u64> {
        if !self.actions.is_empty() {
            return Some(0);
        }
        let due = self.due.first().map(|(at_ns, _)| *at_ns);
        let hello = match self.hello {
            HelloState::Due { at_ns, .. } => Some(at_ns),
            _ => None,
        };
        due.into_iter().chain(hello).min()
    }

    fn add_pending(&mut self, ticket: u64, request: Request, deadline_ns: u64, now: Now) {
        let pending = PendingRequest::new(request, deadline_ns, now);
        self.due.insert((now.boot_ns, ticket));
        self.pending.insert(ticket, pending);
    }

    /// Sends a pending request (again), or gives it up at its deadline.
    fn send_due(&mut self, ticket: u64, now: Now) {
        let Some(pending) = self.pending.get(&ticket) else {
            return;
        };
        let is_write = matches!(pending.request, Request::Operate(_));
        let was_sent = pending.sent.is_some();
        if pending.deadline_ns <= now.boot_ns || (was_sent && !self.may_repeat(&pending.request)) {
            let unknown = (is_write && was_sent).then_some(Response::Unknown);
            self.pending.remove(&ticket);
            return self.finish(ticket, unknown);
        }
        if let Some((to, sent_ns)) = pending.sent {
            let silent = self
                .target_response_ns
                .is_none_or(|heard_ns| heard_ns <= sent_ns);
            let waited = now.boot_ns.saturating_sub(sent_ns) >= SILENCE_NS;
            // With a single voter the new target is the old one; requests sent before the change prove nothing about
            // it.
            let silent = silent && sent_ns >= self.target_since_ns;
            if self.target == Some(to) && silent && waited {
                self.change_target(None, now);
            }
        }
        let resume_ns = self.resume_ns;
        let (Some(to), true) = (self.target, resume_ns <= now.boot_ns) else {
            return self.schedule(
                ticket,
                resume_ns.max(now.boot_ns.saturating_add(PAUSE_NS.0)),
            );
        };
        let Some(pending) = self.pending.get_mut(&ticket) else {
            return;
        };
        pending.send_to(to, now);
        self.actions.push_back(Action::Send {
            to,
            id: ticket,
            request: pending.request.clone(),
        });
        // A write is not repeated by itself. Its response, the end of its connection or its deadline comes next.
        let again_ns = if is_write {
            u64::MAX
        } else {
            now.boot_ns.saturating_add(SILENCE_NS)
        };
        self.schedule(ticket, again_ns);
    }

    /// Looks at a request again at this time, or at its deadline if that is earlier.
    fn schedule(&mut self, ticket: u64, at_ns: u64) {
        if let Some(pending) = self.pending.get_mut(&ticket) {
            self.due.remove(&(pending.due_ns, ticket));
            pending.due_ns = at_ns.min(pending.deadline_ns);
            self.due.insert((pending.due_ns, ticket));
        }
    }

    /// Whether a request may be sent again although it may have been applied. A removal must be: its response comes when
    /// the removal is complete, which takes another leader if the present one is removed.
    fn may_repeat(&self, request: &Request) -> bool {
        match request {
            #[cfg(feature = "faults")]
            Request::Operate(_) if self.faults.has(Fault::RemovalNotRepeated) => false,
            Request::Operate(operate) => matches!(operate, Operate::Remove { .. }),
            _ => true,
        }
    }

    fn target_responded(&mut self, from: NodeId, now: Now) {
        if self.target == Some(from) {
            self.target_response_ns = Some(now.boot_ns);
        }
    }

    /// The target does not lead or does not respond: turns to the hinted voter, or to the next one.
    fn change_target(&mut self, hint: Option<NodeId>, now: Now) {
        self.failures = self.failures.saturating_add(1);
        self.times.leader_lost();
        // Hints do not advance the turn. Otherwise a removed voter that does not know of its removal would keep the
        // client between itself and the leader that it remembers.
        let next = hint.or_else(|| self.next_voter());
        let rounds = u32::try_from(self.voters.len()).unwrap_or(u32::MAX);
        self.resume_ns = match self.failures.checked_sub(rounds) {
            None | Some(0) => now.boot_ns,
            Some(more) => now.boot_ns.saturating_add(self.rng.backoff(more, PAUSE_NS)),
        };
        self.set_target(next, now);
    }

    /// The next voter in turn, skipping the current target if there is another voter.
    fn next_voter(&mut self) -> Option<NodeId> {
        for _ in 0..2 {
            self.voter_index = (self.voter_index + 1)
                .checked_rem(self.voters.len())
                .unwrap_or(0);
            if self.voters.get(self.voter_index).copied() != self.target {
                break;
            }
        }
        self.voters.get(self.voter_index).copied()
    }

    /// Redirects all pending requests to this voter.
    fn set_target(&mut self, target: Option<NodeId>, now: Now) {
        self.target = target;
        self.target_since_ns = now.boot_ns;
        self.target_response_ns = None;
        let at_ns = self.resume_ns.max(now.boot_ns);
        let elsewhere: Vec<u64> = self
            .pending
            .iter()
            .filter(|(_, p)| !matches!(p.request, Request::Operate(_)) || p.sent.is_none())
            .filter(|(_, p)| p.sent.is_none_or(|(to, _)| Some(to) != target))
            .map(|(ticket, _)| *ticket)
            .collect();
        for ticket in elsewhere {
            self.schedule(ticket, at_ns);
        }
    }

    fn complete(&mut self, id: u64, response: Response, now: Now) {
        let Some(pending) = self.pending.remove(&id) else {
            return;
        };
        self.due.remove(&(pending.due_ns, id));
        if let HelloState::Sent { ticket, refusals } = self.hello
            && ticket == id
        {
            return self.receive_hello_response(response, refusals, now);
        }
        let refusal = match &response {
            Response::Refused(refusal) => Some(*refusal),
            Response::Lease { verdict, .. } => verdict.err(),
            _ => None,
        };
        let session = pending.request.session();
        if matches!(
            pending.request,
            Request::Return {
                close_session: true,
                ..
            }
        ) {
            self.session = None;
        }
        self.finish(id, Some(response));
        let is_void = matches!(
            refusal,
            Some(Refusal::UnknownSession | Refusal::Quarantined)
        );
        if is_void && session.is_some() && session == self.session {
            self.session_lost(now);
        }
    }

    fn receive_hello_response(&mut self, response: Response, refusals: u32, now: Now) {
        match response {
            // A session that was given up must not be resumed: its totals are forgotten here but not in the ledger.
            Response::Session { session, .. }
                if self.former.is_none_or(|former| former < session) =>
            {
                self.hello = HelloState::Done;
                self.refusal = None;
                self.session = Some(session);
                self.former = Some(session);
                self.actions.push_back(Action::Session(session));
            }
            response => {
                let refusal = match response {
                    Response::Refused(refusal) => Some(refusal),
                    Response::Session { .. } => Some(Refusal::UnknownSession),
                    _ => None,
                };
                // A later start of this node took over, or the session was closed. Only a greater nonce can open a
                // session now.
                if refusal == Some(Refusal::UnknownSession) {
                    self.next_nonce();
                }
                self.refusal = refusal.filter(|_| refusals > 0);
                self.hello = HelloState::Due {
                    at_ns: now.boot_ns.saturating_add(
                        self.rng.backoff(refusals.saturating_add(1), HELLO_PAUSE_NS),
                    ),
                    refusals: refusals.saturating_add(1),
                };
            }
        }
    }

    /// The session is void. Requests under it are refused, and a new session is opened with a new nonce so that it
    /// cannot be the old one.
    fn session_lost(&mut self, now: Now) {
        self.session = None;
        self.next_nonce();
        let void: Vec<u64> = self
            .pending
            .iter()
            .filter(|(_, p)| p.request.session().is_some())
            .map(|(ticket, _)| *ticket)
            .collect();
        for ticket in void {
            if let Some(pending) = self.pending.remove(&ticket) {
                self.due.remove(&(pending.due_ns, ticket));
            }
            self.finish(ticket, Some(Response::Refused(Refusal::UnknownSession)));
        }
        if self.hello == HelloState::Done {
            self.hello = HelloState::Due {
                at_ns: now.boot_ns,
                refusals: 0,
            };
        }
    }

    /// Stays within the bits that no other start uses.
    fn next_nonce(&mut self) {
        let spare = (1 << NONCE_SPARE_BITS) - 1;
        if self.settings.nonce & spare < spare {
            self.settings.nonce += 1;
        }
    }

    fn finish(&mut self, ticket: u64, response: Option<Response>) {
        self.actions
            .push_back(Action::Finished { ticket, response });
    }
}

#[cfg(test)]
mod tests;
