//! One voter: Raft, the replicated machine, the queue that turns requests into batches, and the clock.
//!
//! The driver passes inputs ([`Replica::tick`], [`Replica::step`], [`Replica::handle_request`] …), then calls
//! [`Replica::poll`] until it returns `None` and performs the effects it returns. Writes may be asynchronous: `poll`
//! can be called before they are complete, and [`Replica::persisted`] reports a write and all earlier ones as complete.

mod api;
mod check;
mod completion;
mod disk_health;
mod disks;
mod hashes;
mod images;
mod leader;
mod logger;
mod lowered;
mod patience;
mod proposals;
mod reads;
mod recalls;
mod removals;
mod rules;
mod store;
mod succession;
mod time;

pub use api::{Effects, Figures, Persist, Recovered, ReplicaSettings, Stop};

use crate::{
    clock::{ReplicatedClock, YIELD_NS_MAX},
    codec,
    machine::{Image, Machine, MachineError},
    membership::{self, Configuration},
    rng::Rng,
    wire::{Extra, HASH_EVERY, LogPosition, Request, Response},
};
use check::MessageCheck;
use disks::Disks;
use hashes::Hashes;
use images::Images;
use lowered::LoweredLimits;
use proposals::{ProposalQueue, Requester};
#[cfg(feature = "faults")]
use proto_ledger::faults::Fault;
use proto_ledger::{
    command::{Batch, Command, NodeId, Reply},
    time::Now,
};
use raft::{
    Config, RawNode, SnapshotStatus, StateRole,
    eraftpb::{Entry, EntryType, HardState, Message, MessageType, Snapshot},
};
use recalls::LeaseRecalls;
use std::collections::{BTreeMap, VecDeque};
use store::Store;
use succession::Candidacy;

/// Most bytes of entries in one message, unless a single entry is larger.
const MESSAGE_BYTES_MAX: u64 = 1 << 20;
/// Most unacknowledged messages with entries to one peer.
const MESSAGES_MAX: usize = 64;
/// Most bytes of uncommitted entries. Beyond them requests wait.
const UNCOMMITTED_BYTES_MAX: u64 = 64 << 20;
/// Most bytes of entries applied before other work is done.
const APPLIED_BYTES_MAX: u64 = 4 << 20;
/// How often voters exchange their clocks; four times as often while a new leader may be needed.
const CLOCK_INTERVAL_NS: u64 = 1_000_000_000;

pub struct Replica {
    settings: ReplicaSettings,
    raft: RawNode<Store>,
    machine: Machine,
    clock: ReplicatedClock,
    proposals: ProposalQueue,
    recalls: LeaseRecalls,
    lowered: LoweredLimits,
    hashes: Hashes,
    disks: Disks,
    /// The effects that the next `poll` returns.
    effects: Effects,
    /// Numbers of the last write issued and of the last one known to be on disk.
    issued: u64,
    durable: u64,
    /// Each outstanding write and the number of Raft's `Ready` that it belongs to.
    readies: VecDeque<(u64, u64)>,
    /// Messages that must not be sent before a write is on disk.
    messages_after_write: VecDeque<(u64, Vec<Message>)>,
    /// The machine of a peer's snapshot, until Raft installs the snapshot.
    received_machine: Option<Machine>,
    /// The outstanding write that installs a snapshot, and the snapshot's index.
    installing: Option<(u64, u64)>,
    images: Images,
    /// A new snapshot and the index up to which the log is to be compacted.
    compaction: Option<(Snapshot, u64)>,
    /// The term in which this node leads, and since when.
    leadership: Option<(u64, u64)>,
    leaderless_since_ns: Option<u64>,
    /// Set while this voter is to stand for election without waiting for a timeout.
    candidacy: Option<Candidacy>,
    /// This node is about to stop, so another one is to lead.
    is_resigning: bool,
    /// It has resigned since the last poll.
    is_invitation_due: bool,
    /// The voter that was last invited to lead in its place.
    invited: Option<NodeId>,
    /// When each node was last heard from.
    last_contact_ns: BTreeMap<NodeId, u64>,
    /// The nodes that this leader refuses, with the rules that they have announced.
    too_old: BTreeMap<NodeId, u32>,
    clocks_requested_ns: Option<u64>,
    maintained_ns: u64,
    /// Elections started by this node. They are part of the seed for the next election timeout.
    elections: u64,
    read_number: u64,
    /// A node requested the time since the last entry was proposed.
    time_requested: bool,
    /// An applied index, and the replicated time at which its state needs the next batch.
    time_due: Option<(u64, u64)>,
    /// The index and term of the last entry that was on disk at the start.
    last_recovered: (u64, u64),
    /// The last version of the control plane that was announced to the nodes.
    pushed_version: u64,
    /// When nodes that wait for a commit are next told that this leader is alive.
    life_due_ns: Option<u64>,
    stop: StopState,
    ignored: u64,
    rejected: u64,
    batches: u64,
    commands: u64,
    /// The fault `GrantBeforeCommit`: the state as if every proposed entry were committed.
    #[cfg(feature = "faults")]
    uncommitted: Option<Machine>,
}

enum StopState {
    Running,
    Requested(Stop),
    Reported,
}

/// The first state of a new cluster: write the image, then start from the rest.
pub fn initial_state(machine: Machine) -> (Recovered, Image) {
    let image = machine.image();
    let snapshot = snapshot_of(&image, 1, machine.configuration());
    let hard_state = HardState {
        term: 1,
        commit: machine.index(),
        ..HardState::default()
    };
    let recovered = Recovered {
        hard_state,
        snapshot,
        machine: Some(machine),
        entries: Vec::new(),
    };
    (recovered, image)
}

/// The snapshot that describes an image.
fn snapshot_of(image: &Image, term: u64, configuration: &Configuration) -> Snapshot {
    let mut snapshot = Snapshot {
        data: image.manifest.encode().into(),
        ..Snapshot::default()
    };
    let meta = snapshot.mut_metadata();
    (meta.index, meta.term) = (image.manifest.index, term);
    meta.set_conf_state(configuration.to_conf_state());
    snapshot
}

impl Replica {
    /// Starts from what is on disk. Fails if that is inconsistent.
    pub fn new(settings: ReplicaSettings, recovered: Recovered, now: Now) -> Result<Self, String> {
        let node = settings.node;
        let index = recovered.snapshot.get_metadata().index;
        let joining = || Machine::joining(settings.cluster, settings.ledger);
        let mut machine = recovered.machine.unwrap_or_else(joining);
        if machine.index() != index || machine.cluster() != settings.cluster {
            return Err("the state does not belong to the snapshot or to this cluster".to_owned());
        }
        if index > 0
            && Configuration::from_conf_state(recovered.snapshot.get_metadata().get_conf_state())
                .as_ref()
                != Some(machine.configuration())
        {
            return Err("the state and the snapshot have different voters".to_owned());
        }
        machine.set_rules_max(settings.rules_max);
        #[cfg(feature = "faults")]
        let machine = machine.with_faults(settings.faults);
        let known_ms = newest_ms(&recovered.entries).unwrap_or(machine.now_ms());
        let store = Store::new(recovered.hard_state, recovered.snapshot, recovered.entries)?;
        let config = Config {
            id: node.0,
            election_tick: settings.election_ticks,
            heartbeat_tick: settings.heartbeat_ticks,
            applied: index,
            max_size_per_msg: MESSAGE_BYTES_MAX,
            max_inflight_msgs: MESSAGES_MAX,
            check_quorum: true,
            pre_vote: true,
            max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
            max_committed_size_per_ready: APPLIED_BYTES_MAX,
            ..Config::default()
        };
        let raft = RawNode::new(&config, store, &logger::logger()).map_err(|e| e.to_string())?;
        let clock = ReplicatedClock::new(node, known_ms, now);
        let log = &raft.raft.raft_log;
        let last_recovered = (log.last_index(), log.last_term());
        Ok(Self {
            settings,
            disks: Disks::new(raft.raft.term),
            raft,
            machine,
            clock,
            proposals: ProposalQueue::default(),
            recalls: LeaseRecalls::default(),
            lowered: LoweredLimits::default(),
            hashes: Hashes::default(),
            effects: Effects::default(),
            issued: 0,
            durable: 0,
            readies: VecDeque::new(),
            messages_after_write: VecDeque::new(),
            received_machine: None,
            installing: None,
            images: Images::new(now),
            compaction: None,
            leadership: None,
            leaderless_since_ns: None,
            // A voter without peers leads as soon as it has applied its log.
            candidacy: Some(Candidacy::Alone),
            is_resigning: false,
            is_invitation_due: false,
            invited: None,
            last_contact_ns: BTreeMap::new(),
            too_old: BTreeMap::new(),
            clocks_requested_ns: None,
            maintained_ns: now.boot_ns,
            elections: 0,
            read_number: 0,
            time_requested: false,
            time_due: None,
            last_recovered,
            pushed_version: 0,
            life_due_ns: None,
            stop: StopState::Running,
            ignored: 0,
            rejected: 0,
            batches: 0,
            commands: 0,
            #[cfg(feature = "faults")]
            uncommitted: None,
        })
    }

    /// Advances Raft by one tick; to be called every `tick_ms`.
    pub fn tick(&mut self, now: Now) {
        if self.is_stopped() {
            return;
        }
        self.tick_raft(now);
        self.watch_disk(now);
        self.request_clocks(now);
        self.clock.check_again(now);
        self.machine.sweep();
        self.leader_maintenance(now);
    }

    /// How many ticks may be made up for at once, before the next input. A settled leader has
    /// nothing to do until its next heartbeat, and its followers nothing until that is overdue.
    pub fn idle_ticks(&self) -> usize {
        let raft = &self.raft.raft;
        let heartbeat_ticks = self.settings.heartbeat_ticks;
        let is_settled = self.issued == self.durable && !self.is_resigning && raft.leader_id != 0;
        let ticks = match raft.state {
            _ if !is_settled => 1,
            StateRole::Leader => heartbeat_ticks.saturating_sub(raft.heartbeat_elapsed()),
            _ => (heartbeat_ticks + 2).saturating_sub(raft.election_elapsed),
        };
        ticks.max(1)
    }

    /// Takes a request of an authenticated node. At most one response follows, with the same `id`.
    pub fn handle_request(&mut self, from: NodeId, id: u64, request: Request, now: Now) {
        let requester = Requester { node: from, id };
        if !self.proposals.begin(requester, &request) {
            return;
        }
        match request {
            Request::Members => return self.respond(requester, self.members()),
            Request::FailingDisks => {
                return self.respond(requester, Response::FailingDisks(self.failing_disks()));
            }
            _ => {}
        }
        if self.is_stopped() || self.leadership.is_none() || !self.leads() {
            let leader = self.leader().filter(|leader| *leader != self.settings.node);
            return self.respond(requester, Response::NotLeader { leader });
        }
        if self.proposals.waiting > self.settings.requests_max {
            self.rejected += 1;
            return self.respond(requester, Response::Unknown);
        }
        self.last_contact_ns.insert(from, now.boot_ns);
        self.proposals
            .inbox
            .push_back(proposals::QueuedRequest { requester, request });
    }

    /// The next effects, or `None` if there is nothing to do.
    pub fn poll(&mut self, now: Now) -> Option<Effects> {
        if self.is_stopped() {
            return self.take_stop();
        }
        self.invite_if_due(now);
        loop {
            self.update_leadership(now);
            self.process_requests(now);
            self.start_image(now);
            if !self.raft.has_ready() && !self.stand_for_election(now) {
                break;
            }
            self.handle_ready(now);
            if self.is_stopped() {
                return self.take_stop();
            }
            if self.effects.persist.is_some() {
                break;
            }
        }
        self.update_leadership(now);
        self.show_life(now);
        if let Some(compact) = self.compaction.take() {
            self.persist_with(|persist| {
                persist.compact = Some(compact);
                persist.must_sync = true;
            });
        }
        if let Some(persist) = &self.effects.persist {
            self.disks.own.issued(persist.number, persist.must_sync);
        }
        let is_something = !self.effects.is_empty();
        is_something.then(|| std::mem::take(&mut self.effects))
    }

    /// Takes the place of `poll` while the driver can queue no more writes. A voter whose disk hangs
    /// must still say so, and refer nodes to the leader.
    pub fn poll_without_disk(&mut self) -> Option<Effects> {
        let effects = Effects {
            extras: std::mem::take(&mut self.effects.extras),
            responses: std::mem::take(&mut self.effects.responses),
            ..Effects::default()
        };
        (!effects.is_empty() && !self.is_stopped()).then_some(effects)
    }

    /// The latest time for the next `poll` if neither a tick nor an input comes first, boot clock nanoseconds.
    pub fn deadline_ns(&self) -> Option<u64> {
        let life_ns = self.life_due_ns.filter(|_| !self.is_stopped());
        self.recalls.deadline_ns().into_iter().chain(life_ns).min()
    }

    pub fn leader(&self) -> Option<NodeId> {
        match self.raft.raft.leader_id {
            0 => None,
            leader => Some(NodeId(leader)),
        }
    }

    /// The machine, with everything applied so far.
    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    pub fn figures(&self, now: Now) -> Figures {
        let raft = &self.raft.raft;
        Figures {
            term: raft.term,
            leads: self.leads(),
            last: raft.raft_log.last_index(),
            committed: raft.raft_log.committed,
            applied: self.machine.index(),
            snapshot: self.raft.store().snapshot_index(),
            log_bytes: self.raft.store().bytes(),
            requests: self.proposals.waiting,
            elections: self.elections,
            ignored: self.ignored,
            refused: self.rejected,
            batches: self.batches,
            commands: self.commands,
            clock_offset_ms: self.clock.offset_from_median_ms(now),
            clock_problem: self.clock.problem().is_some(),
            failing_disks: self.failing_disks(),
        }
    }

    fn leads(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    fn is_stopped(&self) -> bool {
        !matches!(self.stop, StopState::Running)
    }

    fn stop(&mut self, stop: Stop) {
        if !self.is_stopped() {
            self.stop = StopState::Requested(stop);
        }
    }

    /// The reason to stop, once.
    fn take_stop(&mut self) -> Option<Effects> {
        match std::mem::replace(&mut self.stop, StopState::Reported) {
            StopState::Requested(stop) => Some(Effects {
                stop: Some(stop),
                ..Effects::default()
            }),
            _ => None,
        }
    }

    fn respond(&mut self, requester: Requester, response: Response) {
        self.proposals.end(requester);
        self.effects
            .responses
            .push((requester.node, requester.id, response));
    }

    /// Takes a message from the peer that was authenticated as `message.from`. Invalid messages are ignored and
    /// counted.
    pub fn step(&mut self, message: Message, now: Now) {
        if message.get_msg_type() == MessageType::MsgSnapshot {
            // A snapshot must come through `step_snapshot`, with its state.
            self.ignored += 1;
            return;
        }
        self.step_checked(message, now);
    }

    /// Takes a `MsgSnapshot` whose state was loaded and is on disk.
    pub fn step_snapshot(&mut self, message: Message, machine: Machine, now: Now) {
        let meta = message.get_snapshot().get_metadata();
        let is_its_state = machine.index() == meta.index
            && machine.cluster() == self.settings.cluster
            && machine.configuration().to_conf_state() == *meta.get_conf_state();
        if !is_its_state || message.get_msg_type() != MessageType::MsgSnapshot {
            self.ignored += 1;
            return;
        }
        self.received_machine = Some(machine);
        self.step_checked(message, now);
        if self.raft.snap().is_none() {
            // Raft did not need the snapshot.
            self.received_machine = None;
        }
    }

    fn step_checked(&mut self, message: Message, now: Now) {
        if self.is_stopped() {
            return;
        }
        let from = NodeId(message.from);
        match check::check_message(&message, &self.raft.raft) {
            MessageCheck::Accept if !self.machine.is_removed(from) => {
                self.last_contact_ns.insert(from, now.boot_ns);
                let kind = message.get_msg_type();
                if kind == MessageType::MsgHeartbeatResponse && self.leads() {
                    self.end_probing(from);
                }
                if kind == MessageType::MsgTimeoutNow {
                    #[cfg(feature = "faults")]
                    if self.issued != self.durable
                        && self.settings.faults.has(Fault::InvitationDropped)
                    {
                        return;
                    }
                    self.candidacy = Some(Candidacy::Invited(message));
                } else if self.raft.step(message).is_err() {
                    self.ignored += 1;
                }
                self.update_leadership(now);
            }
            MessageCheck::LogDamaged(what) if !self.machine.is_removed(from) => {
                self.stop(Stop::Log(what))
            }
            _ => self.ignored += 1,
        }
    }

    /// Takes a message that voters exchange outside Raft.
    pub fn handle_extra(&mut self, from: NodeId, extra: Extra, now: Now) {
        if self.is_stopped() || self.machine.is_removed(from) {
            return;
        }
        match extra {
            Extra::ClockRequest { sent_ns } => {
                let unix_ms = now.unix_ms;
                self.effects
                    .extras
                    .push((from, Extra::ClockResponse { sent_ns, unix_ms }));
            }
            Extra::ClockResponse { sent_ns, unix_ms } => {
                if self.machine.configuration().is_voter(from) {
                    self.clock.record_reading(from, sent_ns, unix_ms, now);
                }
            }
            Extra::Hash { index, hash } => self.compare_hashes((index, from, hash)),
            Extra::DiskFailing => self.peer_disk_fails(from, now),
            Extra::CanWrite => self.disks.peer_can_write(from, now),
        }
    }

    /// A snapshot was delivered to a peer, or could not be.
    pub fn snapshot_sent(&mut self, to: NodeId, ok: bool) {
        if self.is_stopped() {
            return;
        }
        let status = if ok {
            SnapshotStatus::Finish
        } else {
            SnapshotStatus::Failure
        };
        self.raft.report_snapshot(to.0, status);
    }

    /// A message to a peer, or the connection to it, was lost.
    pub fn unreachable(&mut self, node: NodeId) {
        if !self.is_stopped() {
            self.raft.report_unreachable(node.0);
        }
    }

    fn compare_hashes(&mut self, hash: (u64, NodeId, u64)) {
        let voters = self.machine.configuration().all_voters();
        if let Some(index) = self.hashes.record(hash, self.settings.node, &voters) {
            self.stop(Stop::Diverged { index });
        }
    }

    /// Ticks Raft, but prevents a campaign while this node must not stand for election.
    fn tick_raft(&mut self, now: Now) {
        let (least, most) = (
            self.settings.election_ticks,
            2 * self.settings.election_ticks,
        );
        let raft = &mut self.raft.raft;
        let is_leaderless = raft.state != StateRole::Leader
            && (raft.leader_id == 0 || raft.election_elapsed >= least);
        self.leaderless_since_ns = match self.leaderless_since_ns {
            _ if !is_leaderless => None,
            None => Some(now.boot_ns),
            since => since,
        };
        // Raft draws its own random timeout. This replaces it, so that a run can be repeated from its seed.
        let seed = self.settings.seed ^ raft.term.rotate_left(32) ^ self.elections.rotate_left(48);
        let delay = least as u64 + Rng::new(seed ^ raft.id).below(least as u64);
        raft.set_randomized_election_timeout(delay as usize);
        let leaderless_ns = self
            .leaderless_since_ns
            .map_or(0, |since| now.boot_ns.saturating_sub(since));
        let may_stand = self.issued == self.durable
            && !self.is_resigning
            && self.disk_may_campaign(leaderless_ns)
            && (self.has_compared_clocks(now) || leaderless_ns >= YIELD_NS_MAX)
            && self
                .clock
                .may_campaign(leaderless_ns, self.machine.now_ms(), now);
        let raft = &mut self.raft.raft;
        if raft.state != StateRole::Leader && !may_stand {
            // The timer continues far enough to vote for others, but not far enough to campaign.
            raft.set_randomized_election_timeout(most - 1);
            raft.election_elapsed = raft.election_elapsed.min(most.saturating_sub(3));
        }
        if raft.state == StateRole::Candidate && self.issued != self.durable {
            // Its requests for votes leave only when its own vote is on disk. The time for the replies begins then.
            raft.election_elapsed = 0;
        }
        let stood = raft.state != StateRole::Leader;
        if !self.prolong_election() && self.raft.tick() && stood {
            self.elections += 1;
        }
        self.update_leadership(now);
    }

    fn request_clocks(&mut self, now: Now) {
        let is_settled =
            self.leader().is_some() && !self.is_resigning && self.has_compared_clocks(now);
        let every_ns = if is_settled {
            CLOCK_INTERVAL_NS
        } else {
            CLOCK_INTERVAL_NS / 4
        };
        if self
            .clocks_requested_ns
            .is_some_and(|at| at.saturating_add(every_ns) > now.boot_ns)
        {
            return;
        }
        self.clocks_requested_ns = Some(now.boot_ns);
        let sent_ns = now.boot_ns;
        self.send_to_voters(Extra::ClockRequest { sent_ns });
    }

    fn send_to_voters(&mut self, extra: Extra) {
        let Effects { extras, .. } = &mut self.effects;
        let voters = self.machine.configuration().all_voters();
        let others = voters
            .into_iter()
            .filter(|node| *node != self.settings.node);
        extras.extend(others.map(|node| (node, extra)));
    }

    /// Handles one `Ready` of Raft, except for what must wait for the disk.
    fn handle_ready(&mut self, now: Now) {
        let mut ready = self.raft.ready();
        self.effects.messages.extend(ready.take_messages());
        let install = (!ready.snapshot().is_empty()).then(|| ready.snapshot().clone());
        let entries = ready.take_entries();
        let hard_state = ready.hs().cloned();
        if let Some(snapshot) = &install
            && !self.install(snapshot)
        {
            return;
        }
        let store = self.raft.mut_store();
        store.append(&entries);
        if let Some(hard_state) = &hard_state {
            store.set_hard_state(hard_state.clone());
        }
        if install.is_some() || !entries.is_empty() || hard_state.is_some() {
            let must_sync = ready.must_sync();
            let index = install
                .as_ref()
                .map(|snapshot| snapshot.get_metadata().index);
            let number = self.persist_with(|persist| {
                persist.install = install;
                persist.entries = entries;
                persist.hard_state = hard_state;
                persist.must_sync = must_sync;
            });
            self.readies.push_back((number, ready.number()));
            if let Some(index) = index {
                self.installing = Some((number, index));
            }
        }
        let mut promised = ready.take_persisted_messages();
        // The response to a heartbeat promises nothing about the disk. If it waited for a slow one, so would every read,
        // and the leader would step down for want of a quorum.
        let is_free =
            |message: &mut Message| message.get_msg_type() == MessageType::MsgHeartbeatResponse;
        self.effects
            .messages
            .extend(promised.extract_if(.., is_free));
        if self.issued == self.durable {
            self.effects.messages.extend(promised);
        } else if !promised.is_empty() {
            self.messages_after_write.push_back((self.issued, promised));
        }
        let reads = ready.take_read_states();
        let committed = ready.take_committed_entries();
        let number = ready.number();
        self.raft.advance_append_async(ready);
        if self.readies.is_empty() {
            self.raft.on_persist_ready(number);
        }
        #[cfg(feature = "faults")]
        if self.settings.faults.has(Fault::AcknowledgeBeforeFsync) {
            self.persisted(self.issued, now);
        }
        for read in reads {
            self.read_confirmed(&read.request_ctx, read.index);
        }
        let last = committed.last().map(|entry| entry.index);
        for entry in committed {
            self.apply(entry, now);
            if self.is_stopped() {
                return;
            }
        }
        if let Some(last) = last {
            self.raft.advance_apply_to(last);
        }
        self.respond_to_reads(now);
    }

    /// Adds to the write that is part of the next effects. Returns its number.
    fn persist_with(&mut self, add: impl FnOnce(&mut Persist)) -> u64 {
        let Effects { persist, .. } = &mut self.effects;
        let issued = &mut self.issued;
        let persist = persist.get_or_insert_with(|| {
            *issued += 1;
            Persist {
                number: *issued,
                ..Persist::default()
            }
        });
        let must_sync = persist.must_sync;
        add(persist);
        persist.must_sync |= must_sync;
        persist.number
    }

    /// This write and all earlier ones are on disk.
    pub fn persisted(&mut self, number: u64, now: Now) {
        if self.is_stopped() {
            return;
        }
        self.durable = self.durable.max(number.min(self.issued));
        self.disks.own.persisted(self.durable);
        let mut ready = None;
        while let Some((_, number)) = self
            .readies
            .pop_front_if(|(write, _)| *write <= self.durable)
        {
            ready = Some(number);
        }
        if let Some(ready) = ready {
            self.raft.on_persist_ready(ready);
        }
        if let Some((_, index)) = self.installing.take_if(|(write, _)| *write <= self.durable) {
            self.raft.advance_apply_to(index);
        }
        while let Some((_, messages)) = self
            .messages_after_write
            .pop_front_if(|(write, _)| *write <= self.durable)
        {
            self.effects.messages.extend(messages);
        }
        self.update_leadership(now);
    }

    /// Replaces the state by that of a peer's snapshot.
    fn install(&mut self, snapshot: &Snapshot) -> bool {
        let index = snapshot.get_metadata().index;
        let Some(mut machine) = self
            .received_machine
            .take()
            .filter(|machine| machine.index() == index)
        else {
            self.stop(Stop::Log("a snapshot without its state".to_owned()));
            return false;
        };
        machine.set_rules_max(self.settings.rules_max);
        #[cfg(feature = "faults")]
        let machine = machine.with_faults(self.settings.faults);
        self.raft.mut_store().install(snapshot.clone());
        self.machine = machine;
        self.hashes.clear();
        self.compaction = None;
        let configuration = self.machine.configuration();
        self.clock.retain(|node| configuration.is_voter(node));
        true
    }

    fn apply(&mut self, entry: Entry, now: Now) {
        let (index, term) = (entry.index, entry.term);
        let applied = match entry.get_entry_type() {
            EntryType::EntryNormal if entry.data.is_empty() => {
                self.machine.apply_empty(index);
                Ok(None)
            }
            EntryType::EntryNormal => self.apply_batch((index, term), &entry.data, now).map(Some),
            EntryType::EntryConfChangeV2 => self.apply_change(index, &entry.data).map(|()| None),
            EntryType::EntryConfChange => Err(MachineError::Damaged(
                "a configuration change of an unsupported type".to_owned(),
            )),
        };
        match applied {
            Ok(applied) => self.complete_proposals((index, term), applied, now),
            Err(error) => return self.stop(Stop::Entry { index, error }),
        }
        if index.is_multiple_of(HASH_EVERY) {
            let hash = self.machine.hash();
            self.send_to_voters(Extra::Hash { index, hash });
            self.compare_hashes((index, self.settings.node, hash));
        }
    }

    fn apply_batch(
        &mut self,
        (index, term): (u64, u64),
        data: &[u8],
        now: Now,
    ) -> Result<(Batch, Vec<Reply>), MachineError> {
        let batch = codec::decode_batch(data)?;
        let replies = self.machine.apply(index, &batch)?;
        let (last_index, last_term) = self.last_recovered;
        match set_clock_ms(&batch) {
            // A batch from before the start may be days old, so it says nothing about the present time.
            _ if index <= last_index && term <= last_term => {}
            Some(now_ms) if self.leadership.is_some() => self.clock.accepted(now_ms, now),
            _ => self.clock.applied(self.machine.now_ms(), now),
        }
        Ok((batch, replies))
    }

    fn apply_change(&mut self, index: u64, data: &[u8]) -> Result<(), MachineError> {
        let unreadable = || MachineError::Damaged("an invalid change of voters".to_owned());
        let change = membership::read_change(data).ok_or_else(unreadable)?;
        // Every voter rejects an invalid change alike.
        let Ok(state) = self.raft.apply_conf_change(&change) else {
            self.machine.apply_empty(index);
            return Ok(());
        };
        let configuration = Configuration::from_conf_state(&state).ok_or_else(unreadable)?;
        self.clock.retain(|node| configuration.is_voter(node));
        if self.leads() && !configuration.is_voter(self.settings.node) {
            // Raft would let a removed leader go on leading. It could propose nothing, its heartbeats would keep the
            // others from an election, and Raft would look for its outstanding writes among the voters' progress.
            let term = self.raft.raft.term;
            self.raft.raft.become_follower(term, raft::INVALID_ID);
        }
        self.machine.apply_configuration(index, configuration);
        // Raft requires no sync if only the commit index changed. But `status` reports the new voters from now on, and
        // after a power loss no node should still need the old ones.
        let hard_state = self.raft.store().hard_state().clone();
        self.persist_with(|persist| {
            persist.hard_state = Some(hard_state);
            persist.must_sync = true;
        });
        Ok(())
    }

    /// The current position in replicated history.
    fn at(&self) -> LogPosition {
        LogPosition {
            now_ms: self.machine.now_ms(),
            term: self.raft.raft.term,
        }
    }
}

/// Replicated time in the log's last batch. The state on disk may be much older.
fn newest_ms(entries: &[Entry]) -> Option<u64> {
    let batches = entries.iter().rev().filter(|entry| !entry.data.is_empty());
    let batch = batches
        .filter_map(|entry| codec::decode_batch(&entry.data).ok())
        .next()?;
    Some(set_clock_ms(&batch).unwrap_or(batch.now_ms))
}

/// The time to which a batch sets the clock, if it does.
fn set_clock_ms(batch: &Batch) -> Option<u64> {
    batch
        .commands
        .iter()
        .rev()
        .find_map(|command| match command {
            Command::SetClock { now_ms } => Some(*now_ms),
            _ => None,
        })
}

#[cfg(test)]
mod tests;
