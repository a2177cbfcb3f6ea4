//! The invariants. A failing run prints their names, and each planted fault names the one that must catch it.

use super::{
    accounts::{QuotaAccounts, Taken},
    clock::MS,
    idle,
    plan::{Disturbance, Plan},
    scenes::{Scene, Scenes},
};
use cluster::{codec, machine::Machine, replica::Figures};
use proto_ledger::{
    command::{Batch, Command, Member, NodeId, Reply, Role},
    control::Change,
    limit::ledger::NodeSession,
};
use raft::eraftpb::{Entry, EntryType};
use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash, Hasher},
    rc::Rc,
};

pub const ALL_OR_NOTHING: &str = "changes are made together or not at all";
pub const STRAY_IS_NAMED: &str = "a node that was removed unheard is named";

/// What counts as close to a window's border.
const NEAR_MS: i64 = 50;
/// Margin for drift when replicated time is compared with the worst clock, milliseconds.
const TRUE_MS: i64 = 50;

/// The name of a broken invariant, and details.
pub type Broken = (&'static str, String);

/// An entry as it was first written.
struct Proposed {
    hash: u64,
    what: What,
    /// True time minus the entry's time, milliseconds.
    lag_ms: i64,
}

#[derive(Clone)]
enum What {
    Batch(Rc<Batch>),
    Nothing,
    Configuration,
}

/// The invariants and the data that they need.
pub struct Check {
    pub accounts: QuotaAccounts,
    scenes: Scenes,
    /// Entries by index and term.
    proposed: BTreeMap<(u64, u64), Proposed>,
    /// Term and hash of the applied entry at each index, which must be the same everywhere.
    committed: BTreeMap<u64, (u64, u64)>,
    /// A machine that applies all committed entries.
    oracle: Machine,
    oracle_index: u64,
    /// The hash of the state at each index.
    hashes: BTreeMap<u64, u64>,
    leaders: BTreeMap<u64, NodeId>,
    /// All present and former members.
    roles: BTreeMap<NodeId, Role>,
    /// Delay of replicated time behind true time at the newest entry, milliseconds.
    pub lag_ms: i64,
    /// True time at which the first entry of the newest term was applied, and that term.
    pub elected_ns: u64,
    term: u64,
    /// Greatest permitted delay if no clock jumps.
    lag_max_ms: Option<i64>,
    /// A limit has a `key`.
    has_keys: bool,
    /// Changes of the control plane: the name at each version, and whether it exists since then.
    control: BTreeMap<u64, (String, bool)>,
    /// Versions whose commit was reported to operators, and when.
    acknowledged: Vec<(u64, u64)>,
    /// Nodes whose removal was requested.
    departing: BTreeSet<NodeId>,
    /// Nodes that were heard, or had no session, at a request to remove them.
    accounted_for: BTreeSet<NodeId>,
    /// Voters that were removed, and whether a change of voters was written, since the last check.
    pub left: Vec<NodeId>,
    pub changing: bool,
    pub broken: Option<Broken>,
    /// Prints every command.
    pub trace: bool,
}

impl Check {
    pub fn new(plan: &Plan, mut oracle: Machine, scenes: Scenes) -> Self {
        oracle.set_rules_max(u32::MAX);
        let jumps = !plan.disturbances.contains(&Disturbance::ClockJump);
        // Within a term replicated time follows a boot clock, which drifts by up to a part in 5,000.
        let is_long = plan.fleet.is_some() || plan.fitting.is_some();
        let calls_ms = if is_long { 600_000 } else { 0 };
        let drift_ms = ((plan.sleep_ns / MS + calls_ms) / 5_000) as i64;
        let roles = oracle.members().map(|(node, entry)| (node, entry.role));
        let roles: BTreeMap<NodeId, Role> = roles.collect();
        let clients = roles.iter().filter(|(_, role)| **role == Role::Client);
        let clients = clients.map(|(node, _)| *node).collect();
        Self {
            accounts: QuotaAccounts::new(plan, scenes.clone(), clients),
            scenes,
            proposed: BTreeMap::new(),
            committed: BTreeMap::new(),
            oracle_index: oracle.index(),
            oracle,
            hashes: BTreeMap::new(),
            leaders: BTreeMap::new(),
            roles,
            lag_ms: 0,
            elected_ns: 0,
            term: 0,
            lag_max_ms: jumps.then_some(plan.skew_ms + TRUE_MS + drift_ms),
            has_keys: plan.limits.iter().any(|limit| limit.keys_max.is_some()),
            control: BTreeMap::new(),
            acknowledged: Vec::new(),
            departing: BTreeSet::new(),
            accounted_for: BTreeSet::new(),
            left: Vec::new(),
            changing: false,
            broken: None,
            trace: false,
        }
    }

    pub fn plant(&mut self, faults: proto_ledger::faults::Faults) {
        self.oracle = self.oracle.clone().with_faults(faults);
        self.accounts.releases_early = faults.has(proto_ledger::faults::Fault::ReleasedEarly);
    }

    /// Records only the first failure.
    pub fn fail(&mut self, invariant: &'static str, how: String) {
        self.broken.get_or_insert((invariant, how));
    }

    pub fn oracle(&self) -> &Machine {
        &self.oracle
    }

    /// A voter writes entries at this true time, milliseconds since 1970.
    pub fn proposed(&mut self, entries: &[Entry], true_ms: u64) {
        for entry in entries {
            let key = (entry.index, entry.term);
            if self.proposed.contains_key(&key) {
                continue;
            }
            let what = match entry.get_entry_type() {
                EntryType::EntryNormal if entry.data.is_empty() => What::Nothing,
                EntryType::EntryNormal => match codec::decode_batch(&entry.data) {
                    Ok(batch) => What::Batch(Rc::new(batch)),
                    Err(error) => return self.fail("entries can be read", error.to_string()),
                },
                _ => {
                    self.changing = true;
                    What::Configuration
                }
            };
            if let What::Batch(batch) = &what {
                self.lag_ms = true_ms as i64 - batch.now_ms as i64;
                self.keeps_time();
                // Replicated time goes on from an accepted clock, and an idle cluster writes no later entry that would show it.
                for command in &batch.commands {
                    if let Command::SetClock { now_ms } = command {
                        self.lag_ms = true_ms as i64 - *now_ms as i64;
                    }
                }
            }
            let same = (entry.index, 0)..=(entry.index, u64::MAX);
            if self.proposed.range(same).next().is_some() {
                self.scenes.note(Scene::Overwritten);
            }
            let mut hasher = DefaultHasher::new();
            entry.data.hash(&mut hasher);
            let hash = hasher.finish();
            let lag_ms = self.lag_ms;
            self.proposed.insert(key, Proposed { hash, what, lag_ms });
        }
    }

    fn keeps_time(&mut self) {
        if self.lag_max_ms.is_some_and(|most| self.lag_ms.abs() > most) {
            let how = format!("{} ms behind", self.lag_ms);
            self.fail("replicated time is near the clocks' time", how);
        }
    }

    /// A voter has applied this entry.
    pub fn applied(
        &mut self,
        (node, machine): (NodeId, &Machine),
        index: u64,
        term: u64,
        true_ns: u64,
    ) {
        let Some(proposed) = self.proposed.get(&(index, term)) else {
            return self.fail(
                "what is applied was written",
                format!("index {index} term {term}"),
            );
        };
        let (hash, what, lag_ms) = (proposed.hash, proposed.what.clone(), proposed.lag_ms);
        let known = *self.committed.entry(index).or_insert((term, hash));
        if known != (term, hash) {
            let how = format!(
                "node {} has term {term} at index {index}, before it was term {}",
                node.0, known.0
            );
            return self.fail("what was committed stays", how);
        }
        if index == self.oracle_index + 1 {
            self.oracle_index = index;
            self.scenes.note(Scene::Committed);
            if std::mem::replace(&mut self.term, term) != term {
                self.elected_ns = true_ns;
            }
            match what {
                What::Batch(batch) => self.apply(index, &batch, true_ns, lag_ms),
                What::Nothing => self.oracle.apply_empty(index),
                // The next change is proposed only after this one was applied, so there is none yet.
                What::Configuration => {
                    let configuration = machine.configuration().clone();
                    self.oracle.apply_configuration(index, configuration);
                    self.scenes.note(Scene::Reconfigured);
                }
            }
            self.state(NodeId(0), index, self.oracle.hash());
        }
    }

    fn apply(&mut self, index: u64, batch: &Batch, true_ns: u64, lag_ms: i64) {
        let before_ms = self.oracle.now_ms();
        let rules = self.oracle.rules_version();
        if batch.commands.is_empty() {
            match idle::reason(&self.oracle, index, batch, self.has_keys) {
                Some(scene) => self.scenes.note(scene),
                None => self.fail(
                    idle::NO_NEEDLESS_WRITE,
                    format!("{batch:?} after {before_ms}"),
                ),
            }
        }
        self.note_departures(batch);
        let replies = match self.oracle.apply(index, batch) {
            Ok(replies) => replies,
            Err(error) => return self.fail("what was committed can be applied", error.to_string()),
        };
        let sets_clock = |c: &Command| matches!(c, Command::SetClock { .. });
        if self.oracle.now_ms() < before_ms && !batch.commands.iter().any(sets_clock) {
            let how = format!("{before_ms} -> {}", self.oracle.now_ms());
            self.fail("replicated time is monotone", how);
        }
        if self.oracle.now_ms() < before_ms {
            self.scenes.note(Scene::ClockSetBack);
            self.accounts.set_back(before_ms);
        }
        if self.oracle.rules_version() > rules {
            self.scenes.note(Scene::RulesRaised);
        }
        self.scenes
            .note_many(Scene::Batched, batch.commands.len() as u64);
        if replies.len() != batch.commands.len() {
            self.fail("each command has one reply", format!("index {index}"));
        }
        let now_ms = self.oracle.now_ms();
        self.accounts.begin_batch(now_ms, lag_ms);
        for (command, reply) in batch.commands.iter().zip(&replies) {
            if self.trace {
                println!("{:>9}  {index}: {command:?} -> {reply:?}", true_ns / MS);
            }
            if let (Command::Control(change), Reply::Version(version)) = (command, reply) {
                self.controlled(change, *version);
            }
            match (command, reply) {
                (Command::ControlAll(changes), Reply::Version(last)) => {
                    self.scenes.note(Scene::ChangedTogether);
                    for (change, version) in changes.iter().zip(last + 1 - changes.len() as u64..) {
                        self.controlled(change, version);
                    }
                }
                (Command::ControlAll(_), _) => self.scenes.note(Scene::RefusedTogether),
                _ => {}
            }
            if matches!(reply, Reply::Done) {
                self.joined_or_left(command);
            }
            if let Err(broken) = self.accounts.apply(
                command,
                reply,
                now_ms,
                |node| self.oracle.is_removed(node),
                self.oracle.ledger(),
            ) {
                self.broken.get_or_insert(broken);
            }
        }
        let version = self.oracle.control().version();
        if version != self.control.keys().next_back().copied().unwrap_or(0) {
            self.fail(
                ALL_OR_NOTHING,
                format!("no reply has named version {version}"),
            );
        }
        if let Err(broken) = self.accounts.compare(self.oracle.ledger()) {
            self.broken.get_or_insert(broken);
        }
    }

    /// Notes the nodes in this batch of which it is known that they stop.
    fn note_departures(&mut self, batch: &Batch) {
        for command in &batch.commands {
            if let Command::Depart { node, is_heard } = *command {
                self.departing.insert(node);
                let session = self.oracle.ledger().session_of(node);
                let closes = |session| batch.commands.contains(&Command::CloseSession { session });
                if is_heard || session.is_none_or(closes) {
                    self.accounted_for.insert(node);
                }
            }
        }
    }

    fn check_departure(&mut self, node: NodeId) {
        if self.accounted_for.contains(&node) {
            return;
        }
        self.scenes.note(Scene::RemovedUnheard);
        if !self
            .oracle
            .departures()
            .any(|known| known.node == node && known.may_serve)
        {
            self.fail(STRAY_IS_NAMED, format!("node {}", node.0));
        }
    }

    fn joined_or_left(&mut self, command: &Command) {
        if let Command::Member(Member::Join { node, role, .. }) = command {
            self.roles.insert(*node, *role);
        }
        if let Command::Member(Member::Remove { node }) = *command
            && self.oracle.is_removed(node)
            && self.departing.contains(&node)
        {
            self.check_departure(node);
        }
        self.scenes.note(match command {
            Command::Member(Member::Join {
                role: Role::Voter, ..
            }) => Scene::VoterJoined,
            Command::Member(Member::Join { .. }) => Scene::ClientJoined,
            Command::Member(Member::Remove { node }) => {
                // A voter is removed in two steps.
                if !self.oracle.is_removed(*node) {
                    return;
                }
                match self.roles.get(node) {
                    Some(Role::Voter) => {
                        self.left.push(*node);
                        Scene::VoterRemoved
                    }
                    _ => Scene::ClientRemoved,
                }
            }
            Command::SetClock { .. } => Scene::ClockWaited,
            _ => return,
        });
    }

    fn controlled(&mut self, change: &Change, version: u64) {
        let newest = self.control.keys().next_back().copied().unwrap_or(0);
        if version != newest + 1 {
            self.fail(
                "control versions count up",
                format!("{version} after {newest}"),
            );
        }
        let entry = (change.name.clone(), change.body.is_some());
        self.scenes.note(if entry.1 {
            Scene::Granted
        } else {
            Scene::Revoked
        });
        self.control.insert(version, entry);
    }

    /// A voter that applies an entry first has it in its log, so this model must know the entry.
    pub fn keeps_up(&mut self, index: u64) {
        if self.oracle_index < index {
            let how = format!("{index} is applied, {} is known", self.oracle_index);
            self.fail("what is applied was written", how);
        }
    }

    /// The state of a voter after its last applied entry.
    pub fn state(&mut self, node: NodeId, index: u64, hash: u64) {
        let known = *self.hashes.entry(index).or_insert(hash);
        if known != hash {
            let how = format!("node {} at index {index}", node.0);
            self.fail("equal states at equal indexes", how);
        }
    }

    pub fn leads(&mut self, node: NodeId, figures: &Figures) {
        if figures.leads {
            let known = *self.leaders.entry(figures.term).or_insert_with(|| {
                self.scenes.note(Scene::Elected);
                node
            });
            if known != node {
                let how = format!("{} and {} in term {}", known.0, node.0, figures.term);
                self.fail("one leader a term", how);
            }
        }
    }

    pub fn took(&mut self, taken: &Taken, true_ms: u64, paused: bool) {
        if let Err(broken) = self.accounts.took(taken) {
            self.broken.get_or_insert(broken);
        }
        let (start_ms, end_ms, behind_ms) = self.accounts.bounds_ms(taken);
        let at_ms = true_ms as i64 - self.lag_ms;
        if at_ms - (start_ms as i64) < NEAR_MS {
            self.scenes.note(Scene::AtBegin);
        }
        if end_ms as i64 - at_ms < NEAR_MS {
            self.scenes.note(Scene::AtEnd);
        }
        let early_ms = start_ms as i64 - true_ms as i64 - self.accounts.ahead_ms(taken);
        if early_ms > TRUE_MS {
            let how = format!("{taken:?} {early_ms} ms early");
            self.fail("nothing is spent before its window", how);
        }
        let late_ms = true_ms as i64 - end_ms as i64 - behind_ms.max(0);
        if !paused && late_ms > 500 {
            let how = format!("{taken:?} {late_ms} ms late");
            self.fail("nothing is spent after its window", how);
        }
    }

    pub fn gave_back(&mut self, taken: &Taken, true_ns: u64) {
        if let Err(broken) = self.accounts.gave_back(taken, true_ns) {
            self.broken.get_or_insert(broken);
        }
    }

    /// A version of the control plane was reported to an operator as committed.
    pub fn acknowledged(&mut self, version: u64, true_ns: u64) {
        if !self.control.contains_key(&version) {
            self.fail(
                "what is acknowledged was committed",
                format!("version {version}"),
            );
        }
        self.acknowledged.push((true_ns, version));
    }

    /// The newest version that was reported to an operator before this time; 0 if none.
    pub fn newest_acknowledged(&self, before_ns: u64) -> u64 {
        let response = self.acknowledged.iter();
        let versions = response
            .filter(|(at_ns, _)| *at_ns < before_ns)
            .map(|(_, version)| *version);
        versions.max().unwrap_or(0)
    }

    /// A call used a grant stored in the cluster, on a node that knew this version, with this clock reading.
    pub fn grant_used(&mut self, name: &str, version: u64, read_ns: u64, freshness_ns: u64) {
        let last = self
            .control
            .range(..=version)
            .rev()
            .find(|(_, (changed, _))| changed == name);
        if !last.is_some_and(|(_, (_, exists))| *exists) {
            let how = format!("{name} at version {version}");
            self.fail("nothing is admitted for a grant that was revoked", how);
        }
        let horizon_ns = read_ns.saturating_sub(freshness_ns + freshness_ns / 1_000 + MS);
        let known = self
            .acknowledged
            .iter()
            .filter(|(at_ns, _)| *at_ns < horizon_ns)
            .map(|(_, version)| *version)
            .max();
        if known.is_some_and(|known| known > version) {
            let how =
                format!("{name} at version {version}, {known:?} was acknowledged long before");
            self.fail("nothing is admitted beyond freshness_max", how);
        }
    }

    pub fn session_began(&mut self, node: NodeId, run: u64, session: NodeSession) {
        if let Err(broken) = self.accounts.session_began(node, run, session) {
            self.broken.get_or_insert(broken);
        }
    }
}
