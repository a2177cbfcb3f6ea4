//! Runs a node on one thread: passes inputs to the cores and performs their effects.
//!
//! ```text
//! handles ──► client ──► transport ──► the leader                  log thread ◄─write─┐ ┌─persisted─►
//!              ▲    └─(this node leads)──► replica ──effects──► states thread ◄──────┴─┘
//! transport ───┴── events ──────────────────┘
//! ```
//!
//! The loop never waits for a disk: separate threads write the Raft log and the machine's states. While the log's queue
//! is full, Raft makes no progress. A lease client has neither a replica nor a log.

mod freshness;
mod members;
mod refusal;
mod startup;
mod states;
mod syncs;
mod voter;
mod writer;

pub(crate) use freshness::FreshnessPoller;
pub(crate) use states::{Done as StateDone, States};
pub(crate) use voter::Voter;
pub(crate) use writer::{Writer, Written};

use crate::{
    client::{Action, Client},
    handle::{Awaited, DriverRequest, Failure, LocalStatus, Shared},
    identity::{DataDir, Identity},
    replica::{Effects, Stop},
    snapshot_file,
    transport::{Event, Incoming, Transport, Unsent},
    wire::{LogPosition, Push, Request, Response, rules_required},
};
use cluster_platform::{clock, simulated::ClockBrake};
use members::{MemberList, WARN_NS};
use proto_ledger::{command::NodeId, control, time::Now};
use raft::eraftpb::{Message, MessageType};
use refusal::RefusalLog;
use startup::Startup;
use states::Job;
use std::{
    collections::HashMap,
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::sync::{mpsc, oneshot};

/// Most inputs of one kind that are taken before effects are performed.
const BURST: usize = 1_024;
/// Most rounds between client and replica before other inputs are taken again.
const ROUNDS: usize = 64;
const IDLE: Duration = Duration::from_secs(1);
/// How long a stopping node waits for another leader.
const STOP: Duration = Duration::from_secs(2);
/// How long it then waits for its disk: closing the log takes several syncs.
const STOP_DISK: Duration = Duration::from_secs(4);

pub(crate) struct Driver {
    pub(crate) shared: Arc<Shared>,
    pub(crate) client: Client,
    pub(crate) voter: Option<Voter>,
    pub(crate) transport: Option<Transport>,
    pub(crate) data: DataDir,
    pub(crate) identity: Identity,
    /// The `host:port` that other nodes should know this voter by; empty if it has none.
    pub(crate) address: String,
    pub(crate) freshness: FreshnessPoller,
    members: MemberList,
    refusals: RefusalLog,
    startup: Startup,
    waiting: HashMap<u64, Waiter>,
    local: LocalStatus,
}

pub(crate) struct Inputs {
    pub(crate) requests: mpsc::Receiver<DriverRequest>,
    pub(crate) events: Option<Incoming>,
    pub(crate) written: Option<mpsc::Receiver<Written>>,
    pub(crate) states: Option<mpsc::Receiver<StateDone>>,
}

/// Who waits for the response to a request.
enum Waiter {
    Handle {
        reply: oneshot::Sender<Option<Response>>,
    },
    /// This node: how fresh its copy of the control plane is. Holds the time of the request.
    Freshness(Now),
    /// This node: the members of the cluster.
    Members,
    /// This node: its new address was announced.
    Address,
    /// This node: whether it may begin to serve.
    Startup,
}

#[expect(clippy::large_enum_variant, reason = "matched at once, never stored")]
enum Input {
    Requests(usize),
    Event(Option<Event>),
    Written(Option<Written>),
    State(Option<StateDone>),
    Time,
}

/// Whether the loop continues.
enum Next {
    Continue,
    Stop(Option<oneshot::Sender<()>>),
}

impl Driver {
    #[expect(clippy::too_many_arguments, reason = "made once, by `node`")]
    pub(crate) fn new(
        shared: Arc<Shared>,
        client: Client,
        voter: Option<Voter>,
        transport: Option<Transport>,
        data: DataDir,
        identity: Identity,
        address: String,
        freshness: FreshnessPoller,
    ) -> Self {
        let awaited = voter.as_ref().map(|_| Awaited::Leader);
        shared.local.send_modify(|local| local.awaited = awaited);
        Self {
            shared,
            client,
            voter,
            transport,
            data,
            identity,
            address,
            freshness,
            members: MemberList::default(),
            refusals: RefusalLog::default(),
            startup: Startup::new(),
            waiting: HashMap::new(),
            local: LocalStatus::default(),
        }
    }

    /// Runs until the node is stopped or fails.
    pub(crate) async fn run(mut self, mut inputs: Inputs) {
        self.members
            .begin(&self.identity, self.transport.as_ref(), &self.shared);
        let mut requests = Vec::with_capacity(BURST);
        let mut is_busy = true;
        let reply = loop {
            let now = self.now();
            let sleep = if is_busy {
                Duration::ZERO
            } else {
                self.sleep(now)
            };
            let input = wait(&mut inputs, &mut requests, sleep).await;
            let now = self.now();
            let next = self.handle_input(input, &mut inputs, &mut requests, now);
            is_busy = self.pump(now);
            self.refresh(now);
            if self.shared.failed.borrow().is_some() {
                break None;
            }
            if let Next::Stop(reply) = next {
                break reply;
            }
        };
        Box::pin(self.stop(&mut inputs)).await;
        if let Some(reply) = reply {
            let _ = reply.send(());
        }
    }

    fn now(&self) -> Now {
        (self.shared.clock)()
    }

    /// The time until something is due.
    fn sleep(&self, now: Now) -> Duration {
        let voter = self.voter.as_ref().map(Voter::deadline_ns);
        let due_ns = [
            voter,
            self.client.deadline_ns(),
            self.has_present_rules()
                .then(|| self.freshness.deadline_ns()),
            self.startup.due_ns,
        ];
        let due_ns = due_ns.into_iter().flatten().min().unwrap_or(u64::MAX);
        Duration::from_nanos(due_ns.saturating_sub(now.boot_ns)).min(IDLE)
    }

    /// Takes one input, and everything else that is already queued.
    fn handle_input(
        &mut self,
        input: Input,
        inputs: &mut Inputs,
        requests: &mut Vec<DriverRequest>,
        now: Now,
    ) -> Next {
        if let Some(voter) = &mut self.voter {
            voter.catch_up(now);
        }
        match input {
            Input::Requests(0) => return Next::Stop(None),
            Input::Event(None) => inputs.events = None,
            Input::Event(Some(event)) => self.handle_event(event, now),
            Input::Written(written) => self.handle_written(written, now),
            Input::State(Some(done)) => self.handle_state_done(done, now),
            Input::State(None) => inputs.states = None,
            Input::Requests(_) | Input::Time => {}
        }
        if let Some(events) = &mut inputs.events {
            for _ in 0..BURST {
                let Some(event) = events.try_next() else {
                    break;
                };
                self.handle_event(event, now);
            }
        }
        if let Some(receiver) = &mut inputs.written {
            while let Ok(written) = receiver.try_recv() {
                self.handle_written(Some(written), now);
            }
        }
        while requests.len() < BURST
            && let Ok(request) = inputs.requests.try_recv()
        {
            requests.push(request);
        }
        for request in requests.drain(..) {
            match request {
                DriverRequest::Send {
                    request,
                    deadline_ns,
                    reply,
                } => {
                    let ticket = self.client.send_request(request, deadline_ns, now);
                    self.waiting.insert(ticket, Waiter::Handle { reply });
                }
                DriverRequest::Tokens { applied, reply } => {
                    let machine = self.voter.as_ref().map(|voter| voter.replica.machine());
                    let machine = machine.filter(|machine| machine.index() >= applied);
                    let _ = reply.send(machine.map(|machine| machine.tokens().copied().collect()));
                }
                DriverRequest::Confirm => self.freshness.hurry(),
                DriverRequest::Members { reply } => drop(reply.send(self.known_members())),
                DriverRequest::Counters { counters, reply } => {
                    let ledger = self
                        .voter
                        .as_ref()
                        .map(|voter| voter.replica.machine().ledger());
                    let _ = reply.send(ledger.map(|ledger| ledger.rows(&counters)));
                }
                DriverRequest::Max { identity, reply } => {
                    let ledger = self
                        .voter
                        .as_ref()
                        .map(|voter| voter.replica.machine().ledger());
                    let _ = reply.send(ledger.and_then(|ledger| ledger.defined_max(identity)));
                }
                DriverRequest::Snapshot {
                    path,
                    attachments,
                    reply,
                } => self.export(path, attachments, reply),
                // Requests queued after a shutdown end as unreachable.
                DriverRequest::Shutdown { reply } => return Next::Stop(Some(reply)),
            }
        }
        if let Some(voter) = &mut self.voter {
            voter.tick(now);
        }
        Next::Continue
    }

    fn handle_event(&mut self, event: Event, now: Now) {
        if let Event::Request { from, request, .. } = &event {
            self.refuse_if_removed(*from);
            let required = rules_required(self.shared.rules_version.load(Ordering::Acquire));
            if matches!(request, Request::Hello { rules_max, .. } if *rules_max < required) {
                let name = self.members.name(*from);
                let mistake = format!(
                    "{name} is refused, because its release is too old for this cluster: upgrade it"
                );
                self.log_mistake(&mistake, now);
            }
        }
        let voter = self.voter.as_mut();
        match event {
            Event::Response { from, id, response } => self.receive(from, id, response, now),
            Event::Push(from, push) => self.client.receive_push(from, push, now),
            Event::Connected(node) => self.members.accepted_by(node),
            Event::Refused(node) => self.rejected_by(node),
            Event::Replaced => self.log_mistake(
                "another process uses this node's identity, because the data directory was copied: stop one of the two, \
                 and let it join with an empty directory and a token of its own",
                now,
            ),
            Event::Lost(node) => {
                self.client.connection_lost(node, now);
                if let Some(voter) = voter {
                    voter.replica.unreachable(node);
                }
            }
            Event::Request { from, id, request } => match voter {
                Some(voter) => voter.replica.handle_request(from, id, request, now),
                None => self.respond(from, id, &Response::NotLeader { leader: None }),
            },
            Event::Raft(message) => {
                if let Some(voter) = voter {
                    voter.replica.step(message, now);
                }
            }
            Event::Extra(from, extra) => {
                if let Some(voter) = voter {
                    voter.replica.handle_extra(from, extra, now);
                }
            }
            Event::Snapshot(message, file) => {
                if let Some(voter) = voter {
                    voter.load(message, file);
                }
            }
            Event::SnapshotSent { to, ok } => {
                if let Some(voter) = voter {
                    voter.snapshot_sent(to, ok);
                }
            }
        }
    }

    fn respond(&self, to: NodeId, id: u64, response: &Response) {
        if let Some(transport) = &self.transport {
            transport.send_response(to, id, response);
        }
    }

    /// Takes the response of a voter, which may be this node.
    fn receive(&mut self, from: NodeId, id: u64, response: Response, now: Now) {
        if let Some(at) = stamped(&response) {
            self.shared.update_time(at, now);
            self.local.term = self.local.term.max(at.term);
        }
        if response == Response::Removed {
            self.rejected_by(from);
        }
        self.client.receive(from, id, response, now);
    }

    /// Performs what the cores want. Returns whether there is more.
    fn pump(&mut self, now: Now) -> bool {
        for _ in 0..ROUNDS {
            let sent = self.pump_client(now);
            let performed = self.pump_voter(now);
            if !sent && !performed {
                return false;
            }
        }
        true
    }

    fn pump_client(&mut self, now: Now) -> bool {
        if let Some(voter) = &self.voter {
            self.client.follow(voter.replica.leader(), now);
        }
        let mut any = false;
        for _ in 0..BURST {
            let Some(action) = self.client.poll(now) else {
                break;
            };
            any = true;
            match action {
                Action::Send { to, id, request } => self.send(to, id, request, now),
                Action::Finished { ticket, response } => self.finish_request(ticket, response, now),
                Action::Session(_) => {}
                Action::UnknownLeader(_) => self.members.invalidate(),
                Action::Push(Push::Control { version }) => {
                    self.freshness.newer_version(version, now)
                }
                // No receiver, or a slow one. Pushes may be lost.
                Action::Push(push) => drop(self.shared.pushes.send(push)),
            }
        }
        let session = self.client.session().filter(|_| self.has_present_rules());
        self.shared.session.send_if_modified(|known| {
            let changed = *known != session;
            *known = session;
            changed
        });
        any
    }

    fn send(&mut self, to: NodeId, id: u64, request: Request, now: Now) {
        if to == self.shared.info.node
            && let Some(voter) = &mut self.voter
        {
            return voter.replica.handle_request(to, id, request, now);
        }
        let sent = match &self.transport {
            Some(transport) => transport.send_request(to, id, &request),
            None => Err(Unsent::NotConnected),
        };
        match sent {
            // The client sends it again after a while.
            Ok(()) | Err(Unsent::Full) => {}
            Err(Unsent::NotConnected) => self.client.connection_lost(to, now),
            Err(Unsent::TooLarge) => {
                let response = Response::Control(control::Refusal::TooLarge);
                self.client.receive(to, id, response, now);
            }
        }
    }

    fn finish_request(&mut self, ticket: u64, response: Option<Response>, now: Now) {
        match self.waiting.remove(&ticket) {
            // The caller may have gone.
            Some(Waiter::Handle { reply }) => drop(reply.send(response)),
            Some(Waiter::Freshness(sent)) => {
                if let Some(version) = self.freshness.receive(response, sent, now, &self.shared) {
                    self.members.set_latest_version(version);
                }
            }
            Some(Waiter::Members) => self.receive_members(response, now),
            Some(Waiter::Address) => self.members.address_response(response, now),
            Some(Waiter::Startup) => self.receive_startup(response, now),
            None => {}
        }
    }

    /// Sends the node's own requests that are due, and publishes its status.
    fn refresh(&mut self, now: Now) {
        if let Some(voter) = &self.voter {
            self.freshness
                .follow_log(voter.replica.machine(), &self.shared);
        }
        self.refresh_startup(now);
        if self.has_present_rules() && self.freshness.is_due(now) {
            let (request, deadline_ns) = self.freshness.next_request(now);
            let ticket = self.client.send_request(request, deadline_ns, now);
            self.waiting.insert(ticket, Waiter::Freshness(now));
        }
        self.refresh_members(now);
        let local = LocalStatus {
            leader: match &self.voter {
                Some(voter) => voter.replica.leader(),
                None => self.client.leader(),
            },
            awaited: self.awaited(),
            outstanding: self.client.outstanding(),
            round_trip: self.client.round_trip(),
            slow_commit: self.client.slow_commit_ns(now).map(Duration::from_nanos),
            refusal: self.refusals.report(self.client.refusal(), now),
            ..self.local.clone()
        };
        let local = match &mut self.voter {
            Some(voter) => voter.with_replica_status(local, now),
            None => local,
        };
        if must_accept_clock(&local) && !must_accept_clock(&self.local) {
            tracing::error!(
                "no quota can be leased: the wall clock contradicts the cluster's time; see `tollgate cluster status`"
            );
        }
        let own = self.shared.info.node;
        match (
            is_disk_failing(&self.local, own),
            is_disk_failing(&local, own),
        ) {
            (false, true) => tracing::warn!(
                "this node cannot write its Raft log in time, and leaves the lead to voters that can: check its disk"
            ),
            (true, false) => tracing::info!("this node writes its Raft log in time again"),
            _ => {}
        }
        self.local = local;
        self.shared.local.send_if_modified(|known| {
            let changed = *known != self.local;
            if changed {
                known.clone_from(&self.local);
            }
            changed
        });
    }

    /// Sends a request on behalf of this node.
    fn send_own_request(&mut self, waiter: Waiter, request: Request, now: Now) {
        let deadline_ns = now.boot_ns.saturating_add(freshness::REQUEST_TIMEOUT_NS);
        let ticket = self.client.send_request(request, deadline_ns, now);
        self.waiting.insert(ticket, waiter);
    }

    fn fail(&self, failure: Failure) {
        tracing::error!(%failure, "the node stops");
        self.shared.failed.send_if_modified(|known| {
            let is_first = known.is_none();
            if is_first {
                *known = Some(failure);
            }
            is_first
        });
    }

    /// Hands leadership over, waits for the disk and closes all connections. Requests that still wait end as
    /// unreachable.
    async fn stop(mut self, inputs: &mut Inputs) {
        let until = clock::tokio_instant() + STOP;
        let own = Some(self.shared.info.node);
        let leader = |driver: &Self| driver.voter.as_ref().and_then(|v| v.replica.leader());
        let is_needed = self.shared.failed.borrow().is_none() && leader(&self) == own;
        if let Some(voter) = &mut self.voter
            && is_needed
        {
            voter.replica.resign();
        }
        // Until another node leads, this one's vote may be needed.
        let is_over = |driver: &Self| leader(driver).is_some_and(|leader| Some(leader) != own);
        let mut requests = Vec::new();
        while is_needed
            && !is_over(&self)
            && self.members.has_others()
            && clock::tokio_instant() < until
        {
            let sleep = self.sleep(self.now()).min(Duration::from_millis(10));
            let input = wait(inputs, &mut requests, sleep).await;
            let now = self.now();
            if let Next::Stop(_) = self.handle_input(input, inputs, &mut requests, now) {
                break;
            }
            self.pump(now);
            if self.shared.failed.borrow().is_some() {
                break;
            }
        }
        if is_needed && self.members.has_others() {
            match is_over(&self) {
                true => tracing::info!("leadership was handed over to another voter"),
                false => tracing::warn!(
                    "no voter took leadership over within {STOP:?}: no new quota is leased until one is elected"
                ),
            }
        }
        if let Some(voter) = &mut self.voter {
            voter.writer.close();
        }
        if let Some(written) = &mut inputs.written {
            let mut brake = ClockBrake::default();
            brake.set(true);
            // The channel closes once the thread has written everything that was queued.
            let closed = async { while written.recv().await.is_some() {} };
            let _ = tokio::time::timeout(STOP_DISK, closed).await;
        }
        if let Some(transport) = &self.transport {
            transport.close().await;
        }
        self.shared.session.send_replace(None);
    }

    /// A voter refuses this node because it is no member. This is how a removed node learns of its removal, and it is
    /// final: a voter refuses a node only after it has applied the removal. By then a majority of the remaining voters
    /// has the removal on disk, whatever the refusing voter has synced (see `propose` in `replica/leader.rs`).
    fn rejected_by(&mut self, node: NodeId) {
        if self.members.rejected_by(node, self.shared.info.node) {
            self.fail(Failure::Stopped(Stop::Removed));
        }
    }

    /// Logs a mistake in the setup of this node, and repeats that rarely.
    fn log_mistake(&mut self, mistake: &str, now: Now) {
        if self.members.warned_ns <= now.boot_ns {
            self.members.warned_ns = now.boot_ns.saturating_add(WARN_NS);
            tracing::error!("{mistake}");
        }
    }

    /// Performs the replica's next effects, if there are any.
    fn pump_voter(&mut self, now: Now) -> bool {
        let Some(voter) = &mut self.voter else {
            return false;
        };
        match voter.poll(now) {
            Some(effects) => {
                self.perform(effects, now);
                true
            }
            None => false,
        }
    }

    fn perform(&mut self, effects: Effects, now: Now) {
        if let Some(stop) = effects.stop {
            return self.fail(Failure::Stopped(stop));
        }
        for message in effects.messages {
            self.send_raft(message);
        }
        if let Some(transport) = &self.transport {
            for (to, extra) in &effects.extras {
                transport.send_extra(*to, extra);
            }
        }
        if let Some(voter) = &mut self.voter {
            if let Some(persist) = effects.persist {
                let newest = persist.compact.as_ref().map(|(snapshot, _)| snapshot);
                let newest = newest.or(persist.install.as_ref());
                let newest = newest.map(|snapshot| snapshot.get_metadata().index);
                if let Err(why) = voter.writer.write(persist) {
                    return self.fail(Failure::Storage(why));
                }
                if let Some(newest) = newest {
                    voter.newest = Some(newest);
                }
            }
            if let Some(image) = effects.image {
                let manifest = image.manifest;
                if !voter.states.queue(Job::Write(image)) {
                    voter.replica.image_written(manifest, false, now);
                }
            }
        }
        let own = self.shared.info.node;
        for (to, id, response) in effects.responses {
            if to == own {
                self.receive(own, id, response, now);
            } else {
                self.respond(to, id, &response);
            }
        }
        for (to, push) in effects.pushes {
            if to == own {
                self.client.receive_push(own, push, now);
            } else if let Some(transport) = &self.transport {
                transport.send_push(to, &push);
            }
        }
    }

    fn send_raft(&mut self, message: Message) {
        let (Some(transport), Some(voter)) = (&self.transport, &mut self.voter) else {
            return;
        };
        if message.get_msg_type() == MessageType::MsgSnapshot {
            let index = message.get_snapshot().get_metadata().index;
            voter.sending.insert(NodeId(message.to), index);
            let file = snapshot_file::path(&voter.dir, index);
            transport.send_snapshot(message, file);
        } else {
            transport.send_raft(&message);
        }
    }

    fn handle_written(&mut self, written: Option<Written>, now: Now) {
        let Some(voter) = &mut self.voter else {
            return;
        };
        match written {
            Some(Written::Upto(number)) => {
                voter.writer.written();
                voter.replica.persisted(number, now);
                if voter.writer.is_idle()
                    && let Some(newest) = voter.newest.take()
                {
                    voter.remove_old_states(newest);
                }
            }
            Some(Written::Failed(why)) => self.fail(Failure::Storage(why)),
            None => self.fail(Failure::Storage("the log's thread ended".into())),
        }
    }

    fn handle_state_done(&mut self, done: StateDone, now: Now) {
        let Some(voter) = &mut self.voter else {
            return;
        };
        match done {
            StateDone::Written(manifest, written) => {
                if let Err(error) = &written {
                    tracing::error!(
                        error,
                        "a snapshot cannot be written: the log is not shortened"
                    );
                }
                voter.replica.image_written(manifest, written.is_ok(), now);
            }
            StateDone::Loaded(message, Ok(machine)) => {
                voter.replica.step_snapshot(*message, *machine, now);
            }
            StateDone::Loaded(_, Err(error)) => {
                tracing::error!(error, "a snapshot from a peer cannot be used");
            }
        }
    }

    /// Writes the machine's state to a file of the operator's choice.
    fn export(
        &mut self,
        path: PathBuf,
        attachments: snapshot_file::Attachments,
        reply: oneshot::Sender<Result<u64, String>>,
    ) {
        let Some(voter) = &mut self.voter else {
            let _ = reply.send(Err(
                "this node is no voter and has no snapshot: run the command on a voter".into(),
            ));
            return;
        };
        let image = voter.replica.machine().image();
        // If the queue is full, the job is dropped, and with it the sender: the caller gets an error.
        let _ = voter.states.queue(Job::Export {
            image,
            secret: self.shared.info.secret.0,
            attachments,
            path,
            reply,
        });
    }
}

/// Waits for an input, at most this long.
async fn wait(inputs: &mut Inputs, requests: &mut Vec<DriverRequest>, sleep: Duration) -> Input {
    let Inputs {
        requests: from,
        events,
        written,
        states,
    } = inputs;
    tokio::select! {
        biased;
        written = receive(written) => Input::Written(written),
        event = next(events) => Input::Event(event),
        state = receive(states) => Input::State(state),
        count = from.recv_many(requests, BURST) => Input::Requests(count),
        () = tokio::time::sleep(sleep) => Input::Time,
    }
}

async fn receive<T>(from: &mut Option<mpsc::Receiver<T>>) -> Option<T> {
    match from {
        Some(from) => from.recv().await,
        None => std::future::pending().await,
    }
}

async fn next(from: &mut Option<Incoming>) -> Option<Event> {
    match from {
        Some(from) => from.next().await,
        None => std::future::pending().await,
    }
}

/// Whether this node leads and waits for `tollgate cluster accept-clock`.
fn must_accept_clock(local: &LocalStatus) -> bool {
    let figures = local.figures.as_ref();
    figures.is_some_and(|figures| figures.leads && figures.clock_problem)
}

fn is_disk_failing(local: &LocalStatus, node: NodeId) -> bool {
    let figures = local.figures.as_ref();
    figures.is_some_and(|figures| figures.failing_disks.contains(&node))
}

/// The position of a response whose command was committed.
fn stamped(response: &Response) -> Option<LogPosition> {
    match response {
        Response::Session { at, .. }
        | Response::Done { at }
        | Response::Lease { at, .. }
        | Response::LeaseBatch { at, .. }
        | Response::Allowed { at, .. } => Some(*at),
        _ => None,
    }
}
