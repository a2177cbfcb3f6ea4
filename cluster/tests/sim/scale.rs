//! How leasing scales: five voters and up to 100 lease clients that lease up to a million counters. The cores are the real
//! ones. The time that a voter's code takes on this machine passes in the simulation too, as if each voter had a core of its
//! own; network and disks take the times below. Then the leader is killed and comes back.
//! benches/README.md has the figures of this run:
//!
//! ```text
//! TOLLGATE_SIM_COUNTERS=1000000 cargo test … --test sim scale -- --nocapture
//! ```

use super::{
    clock::{MS, SECOND},
    disk::Disk,
    number,
    start::machine,
    voter::CLUSTER,
};
use bytes::BytesMut;
use cluster::{
    client::{Action, Client, ClientSettings, NONCE_SPARE_BITS},
    codec::{self, ToRequester},
    machine::Manifest,
    replica::{Effects, Replica, ReplicaSettings, initial_state},
    rng::Rng,
    wire::{Extra, Request, Response},
};
use proto_ledger::{
    command::{NodeId, RULES_VERSION},
    limit::{
        CounterKey, Identity, Window,
        lease::LeaseRequest,
        ledger::{Bounds, Definition, NodeSession},
    },
    time::Now,
};
use raft::eraftpb::Message;
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Instant,
};

/// A message's way, as between the data centres of a region.
const WAY_NS: u64 = 250_000;
/// A write until it is on the disk.
const SYNC_NS: u64 = MS;
const TICK_NS: u64 = 50 * MS;
const VOTERS: u64 = 5;
/// Requests that a client has under way at once.
const IN_FLIGHT: usize = 64;
/// True time 0, milliseconds since 1970.
const START_MS: u64 = 1_800_000_000_000;
/// Longer than anything here takes.
const TIME_MAX_NS: u64 = 600 * SECOND;
const LIMIT: Definition = Definition {
    identity: Identity(1),
    window: Window::Month,
    max: 1_000,
};

#[test]
fn leases_scale_to_a_hundred_clients() {
    let counters = number("TOLLGATE_SIM_COUNTERS").unwrap_or(10_000);
    println!(
        "| Lease clients | Counters | Leases a second | p50, ms | p99, ms | Leader's core | Bytes a lease: client | each \
         voter | Next lease after the leader's death, ms | The killed voter is back after, ms |\n|{}",
        "---|".repeat(10)
    );
    for (clients, counters) in [(1, counters / 100), (10, counters / 10), (100, counters)] {
        println!("{}", Scale::new(clients, counters).measure());
    }
}

/// What a voter receives.
enum Input {
    Tick,
    Raft(Box<Message>),
    Extra(NodeId, Extra),
    Request(NodeId, u64, Request),
    Written(u64),
    ImageWritten(Manifest),
}

enum Event {
    Tick(usize),
    Input(usize, Input),
    /// A voter's core is free for what has arrived, or something is due.
    Run(usize),
    Response(usize, NodeId, u64, Response),
    Lost(usize, NodeId),
    Wake(usize),
}

struct Voter {
    replica: Option<Replica>,
    disk: Disk,
    inbox: Vec<Input>,
    /// Until when its core is busy, and for how long it was in all.
    free_ns: u64,
    busy_ns: u64,
    run_ns: u64,
}

struct LeaseClient {
    id: NodeId,
    core: Client,
    session: Option<NodeSession>,
    defined: bool,
    /// Counters to lease, and when each request was sent, by ticket.
    next: u64,
    end: u64,
    sent_ns: BTreeMap<u64, u64>,
    wake_ns: u64,
}

struct Scale {
    true_ns: u64,
    events: BTreeMap<(u64, u64), Event>,
    count: u64,
    voters: Vec<Voter>,
    clients: Vec<LeaseClient>,
    latencies_ns: Vec<u64>,
    /// Bytes between clients and voters, and between voters.
    client_bytes: usize,
    voter_bytes: usize,
}

impl Scale {
    fn new(clients: u64, counters: u64) -> Self {
        let ids = |first: u64, count: u64| (first..first + count).map(NodeId).collect::<Vec<_>>();
        let (voters, clients) = (ids(1, VOTERS), ids(51, clients));
        let state = machine(Bounds::default(), &voters, &clients, now(0));
        let each = counters / clients.len() as u64;
        let lease_client = |(at, id): (usize, &NodeId)| {
            let settings = ClientSettings {
                nonce: 1 << NONCE_SPARE_BITS,
                secret_check: 7,
                rules_max: RULES_VERSION,
                outstanding_max: 2 * IN_FLIGHT,
                seed: id.0,
            };
            LeaseClient {
                id: *id,
                core: Client::new(settings, voters.clone(), now(0)),
                session: None,
                defined: false,
                next: at as u64 * each,
                end: (at as u64 + 1) * each,
                sent_ns: BTreeMap::new(),
                wake_ns: u64::MAX,
            }
        };
        let mut scale = Self {
            true_ns: 0,
            events: BTreeMap::new(),
            count: 0,
            voters: Vec::new(),
            clients: clients.iter().enumerate().map(lease_client).collect(),
            latencies_ns: Vec::new(),
            client_bytes: 0,
            voter_bytes: 0,
        };
        for at in 0..voters.len() {
            let (recovered, image) = initial_state(state.clone());
            let mut disk = Disk::default();
            let chunks = Rc::new(image.chunks().collect());
            disk.initialize(&recovered, image.manifest, chunks);
            scale.voters.push(Voter {
                replica: None,
                disk,
                inbox: Vec::new(),
                free_ns: 0,
                busy_ns: 0,
                run_ns: u64::MAX,
            });
            scale.start(at);
            // Apart, as on machines that were not started together.
            scale.later(at as u64 * 7 * MS, Event::Tick(at));
        }
        scale
    }

    /// A row of the table.
    fn measure(mut self) -> String {
        self.until("a leader", |scale| scale.leader().is_some());
        let leader = self.leader().expect("invariant: there is one");
        let busy_ns = self.voters[leader].busy_ns;
        let began_ns = self.true_ns;
        (0..self.clients.len()).for_each(|at| self.run_client(at));
        self.until("every lease", Self::is_done);
        let (took_ns, leases) = (self.true_ns - began_ns, self.latencies_ns.len());
        assert_eq!(self.leader(), Some(leader), "the leader did not keep up");
        let busy = (self.voters[leader].busy_ns - busy_ns) as f64 / took_ns as f64;
        self.latencies_ns.sort_unstable();
        let quantile = |of: usize| self.latencies_ns[leases * of / 100] as f64 / MS as f64;
        let (half, most) = (quantile(50), quantile(99));
        let bytes = [
            self.client_bytes / leases,
            self.voter_bytes / leases / (VOTERS as usize - 1),
        ];

        self.kill(leader);
        let killed_ns = self.true_ns;
        for client in &mut self.clients {
            (client.next, client.end) = (u64::MAX - client.id.0, u64::MAX - client.id.0 + 1);
        }
        (0..self.clients.len()).for_each(|at| self.run_client(at));
        self.until("leases after the leader's death", Self::is_done);
        let without_ms = (self.true_ns - killed_ns) / MS;

        let restarted_ns = self.true_ns;
        self.start(leader);
        self.until("the killed voter is back", Self::is_level);
        let back_ms = (self.true_ns - restarted_ns) / MS;
        let hashes: BTreeSet<u64> = self.machines().map(|machine| machine.hash()).collect();
        assert_eq!(hashes.len(), 1, "the voters' states differ");
        let counted = self.machines().map(|machine| machine.ledger().counters());
        assert!(
            counted
                .into_iter()
                .all(|n| n == leases + self.clients.len())
        );
        format!(
            "| {} | {leases} | {:.0} | {half:.1} | {most:.1} | {:.0} % | {} | {} | {without_ms} | {back_ms} |",
            self.clients.len(),
            leases as f64 * SECOND as f64 / took_ns as f64,
            busy * 100.0,
            bytes[0],
            bytes[1],
        )
    }

    fn until(&mut self, what: &str, is_so: impl Fn(&Self) -> bool) {
        let most_ns = self.true_ns + TIME_MAX_NS;
        while !is_so(self) {
            assert!(self.true_ns < most_ns, "it did not come to this: {what}");
            self.step();
        }
    }

    fn machines(&self) -> impl Iterator<Item = &cluster::machine::Machine> {
        let running = self.voters.iter().filter_map(|v| v.replica.as_ref());
        running.map(Replica::machine)
    }

    fn leader(&self) -> Option<usize> {
        let leads = |v: &Voter| v.replica.as_ref().is_some_and(|r| r.figures(now(0)).leads);
        self.voters.iter().position(leads)
    }

    fn is_done(&self) -> bool {
        let done = |c: &LeaseClient| c.next == c.end && c.sent_ns.is_empty();
        self.clients.iter().all(done)
    }

    /// Whether all voters have applied the same.
    fn is_level(&self) -> bool {
        let indexes: BTreeSet<u64> = self.machines().map(|machine| machine.index()).collect();
        indexes.len() == 1
    }

    fn later(&mut self, at_ns: u64, event: Event) {
        self.count += 1;
        self.events.insert((at_ns, self.count), event);
    }

    fn step(&mut self) {
        let next = self.events.pop_first();
        let ((at_ns, _), event) = next.expect("invariant: the next tick is always there");
        self.true_ns = at_ns;
        match event {
            Event::Tick(voter) => {
                self.later(at_ns + TICK_NS, Event::Tick(voter));
                self.arrived(voter, Input::Tick);
            }
            Event::Input(voter, input) => self.arrived(voter, input),
            Event::Run(voter) if self.voters[voter].run_ns == at_ns => self.run_voter(voter),
            Event::Run(_) => {}
            Event::Response(client, from, id, response) => {
                self.clients[client]
                    .core
                    .receive(from, id, response, now(at_ns));
                self.run_client(client);
            }
            Event::Lost(client, node) => {
                self.clients[client].core.connection_lost(node, now(at_ns));
                self.run_client(client);
            }
            Event::Wake(client) if self.clients[client].wake_ns == at_ns => self.run_client(client),
            Event::Wake(_) => {}
        }
    }

    fn arrived(&mut self, at: usize, input: Input) {
        if self.voters[at].replica.is_some() {
            self.voters[at].inbox.push(input);
            self.run_by(at, self.true_ns);
        }
    }

    fn run_by(&mut self, at: usize, at_ns: u64) {
        let voter = &mut self.voters[at];
        let at_ns = at_ns.max(voter.free_ns).max(self.true_ns);
        if at_ns < voter.run_ns {
            voter.run_ns = at_ns;
            self.later(at_ns, Event::Run(at));
        }
    }

    /// A voter's core does all that has arrived; what comes of it leaves when it is done.
    fn run_voter(&mut self, at: usize) {
        let now = now(self.true_ns);
        let voter = &mut self.voters[at];
        voter.run_ns = u64::MAX;
        let Some(replica) = &mut voter.replica else {
            return;
        };
        let began = Instant::now();
        for input in voter.inbox.drain(..) {
            match input {
                Input::Tick => replica.tick(now),
                Input::Raft(message) => replica.step(*message, now),
                Input::Extra(from, extra) => replica.handle_extra(from, extra, now),
                Input::Request(from, id, request) => replica.handle_request(from, id, request, now),
                Input::Written(number) => replica.persisted(number, now),
                Input::ImageWritten(manifest) => replica.image_written(manifest, true, now),
            }
        }
        let effects: Vec<Effects> = std::iter::from_fn(|| replica.poll(now)).collect();
        let mut frames = BytesMut::new();
        for message in effects.iter().flat_map(|effects| &effects.messages) {
            codec::put_raft(&mut frames, message).expect("it fits a frame");
        }
        self.voter_bytes += frames.len();
        frames.clear();
        for (_, id, response) in effects.iter().flat_map(|effects| &effects.responses) {
            let response = ToRequester::Response(*id, response);
            codec::put_response(&mut frames, &response).expect("it fits a frame");
        }
        self.client_bytes += frames.len();
        let took_ns = began.elapsed().as_nanos() as u64;
        let due_ns = replica.deadline_ns();
        voter.busy_ns += took_ns;
        voter.free_ns = self.true_ns + took_ns;
        for effects in effects {
            self.carry_out(at, effects);
        }
        if let Some(due_ns) = due_ns {
            self.run_by(at, due_ns.saturating_sub(SECOND));
        }
    }

    fn carry_out(&mut self, at: usize, effects: Effects) {
        assert_eq!(effects.stop, None);
        let (from, done_ns) = (NodeId(at as u64 + 1), self.voters[at].free_ns);
        let arrives_ns = done_ns + WAY_NS;
        for message in effects.messages {
            let to = message.to as usize - 1;
            self.later(arrives_ns, Event::Input(to, Input::Raft(Box::new(message))));
        }
        for (to, extra) in effects.extras {
            let to = to.0 as usize - 1;
            self.later(arrives_ns, Event::Input(to, Input::Extra(from, extra)));
        }
        if let Some(persist) = effects.persist {
            let (number, must_sync) = (persist.number, persist.must_sync);
            let disk = &mut self.voters[at].disk;
            disk.write(persist);
            disk.busy_until_ns = disk.busy_until_ns.max(done_ns) + u64::from(must_sync) * SYNC_NS;
            let written_ns = disk.busy_until_ns;
            self.later(written_ns, Event::Input(at, Input::Written(number)));
        }
        if let Some(image) = effects.image {
            // On a thread of its own.
            let chunks = Rc::new(image.chunks().collect());
            self.voters[at].disk.store(image.manifest, chunks);
            let input = Input::ImageWritten(image.manifest);
            self.later(done_ns + SECOND, Event::Input(at, input));
        }
        for (to, id, response) in effects.responses {
            let client = to.0 as usize - 51;
            self.later(arrives_ns, Event::Response(client, from, id, response));
        }
    }

    /// A client keeps its requests under way.
    fn run_client(&mut self, at: usize) {
        let (true_ns, now) = (self.true_ns, now(self.true_ns));
        let deadline_ns = now.boot_ns + TIME_MAX_NS;
        loop {
            let client = &mut self.clients[at];
            while let Some(session) = client.session.filter(|_| client.defined)
                && client.next < client.end
                && client.sent_ns.len() < IN_FLIGHT
            {
                let request = Request::Lease {
                    session,
                    request: ask(client.next),
                };
                client.next += 1;
                let ticket = client.core.send_request(request, deadline_ns, now);
                client.sent_ns.insert(ticket, true_ns);
            }
            match client.core.poll(now) {
                Some(Action::Send { to, id, request }) => {
                    let mut frame = BytesMut::new();
                    codec::put_request(&mut frame, id, &request).expect("it fits a frame");
                    self.client_bytes += frame.len();
                    let input = Input::Request(client.id, id, request);
                    self.later(true_ns + WAY_NS, Event::Input(to.0 as usize - 1, input));
                }
                Some(Action::Finished { ticket, response }) => match response {
                    Some(Response::Lease { verdict: Ok(_), .. }) => {
                        let sent_ns = client.sent_ns.remove(&ticket).expect("asked once");
                        self.latencies_ns.push(true_ns - sent_ns);
                    }
                    Some(Response::Done { .. }) => client.defined = true,
                    other => panic!("no lease but {other:?}"),
                },
                Some(Action::Session(session)) => {
                    client.session = Some(session);
                    let request = Request::Define {
                        session,
                        revision: 1,
                        definitions: vec![LIMIT],
                        last: true,
                    };
                    client.core.send_request(request, deadline_ns, now);
                }
                Some(Action::Push(_) | Action::UnknownLeader(_)) => {}
                None => break,
            }
        }
        let client = &mut self.clients[at];
        if let Some(due_ns) = client.core.deadline_ns() {
            client.wake_ns = due_ns.saturating_sub(SECOND).max(true_ns + 1);
            let wake_ns = client.wake_ns;
            self.later(wake_ns, Event::Wake(at));
        }
    }

    fn kill(&mut self, at: usize) {
        let voter = &mut self.voters[at];
        voter.replica = None;
        voter.inbox.clear();
        voter.disk.crash(false, &mut Rng::new(1));
        for client in 0..self.clients.len() {
            let lost = Event::Lost(client, NodeId(at as u64 + 1));
            self.later(self.true_ns + WAY_NS, lost);
        }
    }

    /// Starts a voter from its disk.
    fn start(&mut self, at: usize) {
        let settings = ReplicaSettings {
            node: NodeId(at as u64 + 1),
            cluster: CLUSTER,
            tick_ms: TICK_NS / MS,
            election_ticks: 12,
            heartbeat_ticks: 2,
            snapshot_after_bytes: 64 << 20,
            node_commands_per_s: 500_000,
            requests_max: 65_536,
            ledger: Bounds::default(),
            rules_max: RULES_VERSION,
            seed: at as u64,
            faults: Default::default(),
        };
        let began = Instant::now();
        let recovered = self.voters[at]
            .disk
            .recover(Bounds::default(), RULES_VERSION);
        let recovered = recovered.expect("a synced disk can be read back");
        let replica = Replica::new(settings, recovered, now(self.true_ns));
        let voter = &mut self.voters[at];
        voter.replica = Some(replica.expect("a voter starts from what it wrote"));
        voter.free_ns = self.true_ns + began.elapsed().as_nanos() as u64;
        self.run_by(at, 0);
    }
}

/// All clocks agree here; the boot clocks are a second ahead.
fn now(true_ns: u64) -> Now {
    Now {
        unix_ms: START_MS + true_ns / MS,
        boot_ns: SECOND + true_ns,
    }
}

/// The first request for a counter, whose keys are spread as hashes are.
fn ask(n: u64) -> LeaseRequest {
    LeaseRequest {
        identity: LIMIT.identity,
        key: CounterKey(
            (u128::from(n) + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835),
        ),
        window_hint: 0,
        want: 4,
        min: 1,
        seen_granted: 0,
        returned_total: 0,
        group: None,
        waiting: true,
    }
}
