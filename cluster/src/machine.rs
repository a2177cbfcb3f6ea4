//! The replicated state machine: ledger, control plane, locations, approvals, vault, marks and members. It is deterministic and
//! never panics.
//!
//! Every result depends only on the log and the state, so the same entries produce the same state on every voter.
//! Voters compare hashes to verify that.

mod departures;
mod image;
mod members;

pub use image::{CHUNK_BYTES, Image, Loader, Manifest};
pub use members::MemberEntry;

use crate::{
    codec::{self, CodecError},
    error::Newer,
    membership::Configuration,
    wire::{CONSOLE_RULES, DETAILS_RULES, Departure},
};
use departures::Departures;
use members::Members;
use proto_ledger::{
    approval::Approvals,
    command::{Batch, Command, MemberRefusal, NodeId, RULES_VERSION, Reply, Role},
    control::{Change, Control, History, Kind},
    limit::ledger::{Bounds, Ledger},
    location::Locations,
    marks::Marks,
    time::Now,
    vault::{self, Vault},
};

/// Whether the simulation has planted this fault.
macro_rules! planted {
    ($machine:expr, $fault:ident) => {{
        #[cfg(feature = "faults")]
        let is_planted = $machine.faults.has(proto_ledger::faults::Fault::$fault);
        #[cfg(not(feature = "faults"))]
        let is_planted = false;
        is_planted
    }};
}

/// Most expired counters that [`Machine::sweep`] frees.
const SWEPT_AT_ONCE: usize = 256;

/// Why the machine cannot continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MachineError {
    /// It requires rules that this build does not know.
    #[error("{}", Newer::version("rules", .0))]
    Rules(u32),
    /// It is encoded in a format that this build does not know.
    #[error("{}", Newer::version("format", .0))]
    Format(u8),
    /// The bytes are incomplete or were not written by any build of this project.
    #[error("damaged: {0}")]
    Damaged(String),
}

impl From<CodecError> for MachineError {
    fn from(error: CodecError) -> Self {
        match error {
            CodecError::Rules(version) => Self::Rules(version),
            CodecError::Version(version) if version > codec::VERSION => Self::Format(version),
            CodecError::Version(version) => Self::Damaged(format!("format version {version}")),
            error => Self::Damaged(error.to_string()),
        }
    }
}

/// See the module's documentation.
#[derive(Clone, Debug)]
pub struct Machine {
    /// The highest rules version that this build knows; not part of the state.
    rules_max: u32,
    index: u64,
    cluster: u128,
    rules_version: u32,
    members: Members,
    ledger: Ledger,
    control: Control,
    locations: Locations,
    history: History,
    approvals: Approvals,
    vault: Vault,
    departures: Departures,
    marks: Marks,
    #[cfg(feature = "faults")]
    faults: proto_ledger::faults::Faults,
}

impl Machine {
    /// The state of a new cluster with one voter, at index 1. Time starts with the first batch.
    pub fn new_cluster(
        cluster: u128,
        bounds: Bounds,
        node: NodeId,
        name: &str,
        address: &str,
    ) -> Self {
        Self {
            index: 1,
            members: Members::new_cluster(node, name, address),
            ..Self::joining(cluster, bounds)
        }
    }

    /// The state of a joining node that waits for a snapshot.
    pub(crate) fn joining(cluster: u128, bounds: Bounds) -> Self {
        Self {
            rules_max: RULES_VERSION,
            index: 0,
            cluster,
            rules_version: RULES_VERSION,
            members: Members::default(),
            ledger: Ledger::new(bounds),
            control: Control::default(),
            locations: Locations::default(),
            history: History::default(),
            approvals: Approvals::default(),
            vault: Vault::default(),
            departures: Departures::default(),
            marks: Marks::default(),
            #[cfg(feature = "faults")]
            faults: Default::default(),
        }
    }

    /// The state of a cluster that still applies earlier rules.
    #[cfg(any(test, feature = "faults"))]
    pub fn with_rules(mut self, version: u32) -> Self {
        self.rules_version = version;
        self
    }

    /// Changes the control plane of a state that no cluster has yet.
    pub(crate) fn change_offline(
        &mut self,
        change: &proto_ledger::control::Change,
        now_ms: u64,
    ) -> Result<(), proto_ledger::control::Refusal> {
        self.control.apply(change, now_ms).map(drop)
    }

    /// Turns the state of another cluster into that of a new one, at index 1. The control plane is kept, live windows
    /// count as used up, and all other members are removed and their ids blocked.
    pub fn into_new_cluster(
        mut self,
        cluster: u128,
        node: NodeId,
        name: &str,
        address: &str,
        now: Now,
    ) -> Self {
        let former: Vec<NodeId> = self.members.iter().map(|(node, _)| node).collect();
        former
            .iter()
            .for_each(|node| self.ledger.remove_node(*node));
        self.ledger.recover_used_up(now.unix_ms);
        // No former member hears of the new cluster, so each may still serve the grants in its files.
        for (former, member) in self.members.iter() {
            if self.rules_version >= DETAILS_RULES && former != node && member.name != name {
                self.departures.note_session(former, true);
                self.departures
                    .record(former, &member.name, false, now.unix_ms);
            }
        }
        self.members = self.members.into_new_cluster(node, name, address);
        // A yes may have been spent after this state was copied.
        self.approvals = Approvals::default();
        // So may a refresh token.
        self.vault.remove_all(vault::SIGN_IN_PREFIX);
        // A caller may have been marked after it. Voters of earlier rules know no marks, and could not read this.
        if self.rules_version >= DETAILS_RULES {
            self.marks
                .note_restore(self.ledger.now_ms().max(now.unix_ms));
        }
        self.cluster = cluster;
        self.index = 1;
        self
    }

    /// Applies a batch and returns one reply per command. On an error nothing was changed.
    pub fn apply(&mut self, index: u64, batch: &Batch) -> Result<Vec<Reply>, MachineError> {
        // Checked before anything changes, so that a node that stops here can continue with a newer build.
        let wanted = batch.commands.iter().filter_map(|command| match command {
            Command::SetRules { version } if self.may_set_rules(*version) => Some(*version),
            _ => None,
        });
        let newest = wanted.fold(batch.rules_version, u32::max);
        if newest > self.rules_max {
            return Err(MachineError::Rules(newest));
        }
        self.index = index;
        self.ledger.set_rules(batch.rules_version);
        self.ledger.advance(batch.now_ms);
        let replies = (batch.commands.iter())
            .map(|command| self.apply_command(command, batch.rules_version))
            .collect();
        let is_removal = |command| {
            matches!(
                command,
                &Command::Member(proto_ledger::command::Member::Remove { .. })
            )
        };
        if batch.commands.iter().any(is_removal) {
            self.ledger.fold_removed();
        }
        Ok(replies)
    }

    /// Records Raft's configuration after this index.
    pub fn apply_configuration(&mut self, index: u64, configuration: Configuration) {
        self.index = index;
        self.members.set_configuration(configuration);
    }

    /// Records an entry without commands.
    pub fn apply_empty(&mut self, index: u64) {
        self.index = index;
    }

    fn apply_command(&mut self, command: &Command, rules: u32) -> Reply {
        let done = |result| match result {
            Ok(()) => Reply::Done,
            Err(refusal) => Reply::Refused(refusal),
        };
        match command {
            Command::OpenSession { node, .. } if self.members.get(*node).is_none() => {
                Reply::Member(MemberRefusal::Unknown)
            }
            Command::OpenSession {
                node,
                nonce,
                secret_check,
                rules_max,
            } => match self
                .ledger
                .open_session(*node, *nonce, *secret_check, *rules_max)
            {
                Ok(session) => {
                    self.departures.note_session(*node, true);
                    self.separate_client(*node);
                    Reply::Session(session)
                }
                Err(refusal) => Reply::Refused(refusal),
            },
            Command::Define {
                session,
                revision,
                definitions,
                last,
            } => done(self.ledger.define(*session, *revision, definitions, *last)),
            Command::Lease {
                session,
                request: ask,
            } => Reply::Lease(self.ledger.lease(*session, ask)),
            Command::Return {
                session,
                lease_return: back,
            } => done(self.ledger.return_lease(*session, back)),
            Command::LeaseBatch { session, batch } => (self.ledger.lease_batch(*session, batch))
                .map_or_else(Reply::Refused, Reply::LeaseBatch),
            Command::Allow { session, windows } => {
                (self.ledger.allow(*session, windows)).map_or_else(Reply::Refused, Reply::Allowed)
            }
            Command::Release { session, windows } => done(self.ledger.release(*session, windows)),
            Command::Refund { session, refunds } => done(self.ledger.refund(*session, refunds)),
            Command::CloseSession { session } => {
                let has_it = |node: &NodeId| self.ledger.session_of(*node) == Some(*session);
                let node = self.members.iter().map(|(node, _)| node).find(has_it);
                if let Some(node) = node.filter(|_| rules >= DETAILS_RULES) {
                    self.departures.note_session(node, false);
                }
                done(self.ledger.close_session(*session))
            }
            Command::ExpireSession { session } => {
                self.ledger.expire_session(*session);
                Reply::Done
            }
            Command::Credit { key } => match self.ledger.credit(*key) {
                Ok(units) => Reply::Credited(units),
                Err(refusal) => Reply::Refused(refusal),
            },
            Command::Reset { key } => done(self.ledger.reset(*key)),
            Command::ReportSpent { session, reports } => {
                done(self.ledger.report_spent(*session, reports))
            }
            Command::OpenWindows { limits } => done(self.ledger.open_windows(limits.as_deref())),
            Command::Locate(locate) => {
                Reply::Location(self.locations.apply(locate, self.ledger.now_ms()))
            }
            Command::SetClock { now_ms } => {
                self.ledger.set_clock(*now_ms);
                Reply::Done
            }
            Command::SetRules { version } => {
                if !self.may_set_rules(*version) {
                    return Reply::Member(MemberRefusal::Rules);
                }
                self.rules_version = *version;
                let nodes: Vec<NodeId> = self.members.iter().map(|(node, _)| node).collect();
                for node in nodes {
                    self.separate_client(node);
                }
                Reply::Done
            }
            Command::Control(change) => self.change_control(change, rules),
            Command::ControlAll(changes) => self.change_all(changes, rules),
            Command::Depart { node, is_heard } => {
                if let Some(member) = self
                    .members
                    .get(*node)
                    .filter(|_| !planted!(self, DepartureUnrecorded))
                {
                    self.departures
                        .record(*node, &member.name, *is_heard, self.ledger.now_ms());
                }
                Reply::Done
            }
            Command::ForgetNode { node } => {
                self.departures.forget(|known| known.node == *node);
                Reply::Done
            }
            Command::Approval(change) => match self.approvals.apply(change, self.ledger.now_ms()) {
                Ok(approval) if change.has_details() => {
                    let details = approval.details.clone();
                    Reply::DetailedApproval((approval, details).into())
                }
                result => Reply::Approval(result.into()),
            },
            Command::Mark(change) => Reply::Marked(self.marks.apply(change, self.ledger.now_ms())),
            Command::Store(change) => {
                Reply::Stored(self.vault.apply(change, self.index, self.ledger.now_ms()))
            }
            Command::Member(member) => {
                match self.members.apply(member, self.ledger.now_ms(), rules) {
                    Ok(None) => {
                        if let proto_ledger::command::Member::Join {
                            name,
                            role: proto_ledger::command::Role::Voter,
                            ..
                        } = member
                        {
                            // A voter is replaced under its name and address. The name of a lease client says nothing of its machine.
                            self.departures.forget(|known| known.name == *name);
                        }
                        if let proto_ledger::command::Member::CancelRemoval { nodes } = member {
                            self.departures.cancel(nodes);
                        }
                        Reply::Done
                    }
                    Ok(Some(removed)) => {
                        self.ledger.remove_node(removed);
                        Reply::Done
                    }
                    Err(refusal) => Reply::Member(refusal),
                }
            }
        }
    }

    /// Returns the version after the last change, or the first refusal.
    fn change_all(&mut self, changes: &[Change], rules: u32) -> Reply {
        let before = (self.control.clone(), self.history.clone());
        let mut replies = changes
            .iter()
            .map(|change| self.change_control(change, rules));
        let Some(refusal) = replies.find(|reply| !matches!(reply, Reply::Version(_))) else {
            return Reply::Version(self.control.version());
        };
        if !planted!(self, ChangesHalfMade) {
            (self.control, self.history) = before;
        }
        refusal
    }

    fn change_control(&mut self, change: &Change, rules: u32) -> Reply {
        let former = self.control.get(change.kind, &change.name);
        let is_kept = rules >= CONSOLE_RULES && change.kind == Kind::Policy;
        let former = former
            .filter(|former| is_kept && former.body != change.body)
            .cloned();
        match self.control.apply(change, self.ledger.now_ms()) {
            Ok(version) => {
                if let Some(former) = former {
                    self.history.push(former);
                }
                Reply::Version(version)
            }
            Err(refusal) => Reply::Control(refusal),
        }
    }

    /// A lease client's limits bind only the client itself, since version 2 of the rules.
    fn separate_client(&mut self, node: NodeId) {
        let is_client = |entry: &MemberEntry| entry.role == Role::Client;
        if self.rules_version >= 2
            && self.members.get(node).is_some_and(is_client)
            && let Some(session) = self.ledger.session_of(node)
        {
            self.ledger.set_client(session);
        }
    }

    /// Rules never go back, and every voter must have announced that it knows them.
    pub(crate) fn may_set_rules(&self, version: u32) -> bool {
        let knows = |node: &NodeId| {
            self.ledger
                .rules_max_of(*node)
                .is_some_and(|max| max >= version)
        };
        version >= self.rules_version && self.members.configuration().all_voters().iter().all(knows)
    }

    /// The last index applied.
    pub fn index(&self) -> u64 {
        self.index
    }
    pub fn cluster(&self) -> u128 {
        self.cluster
    }
    /// Replicated time, milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        self.ledger.now_ms()
    }
    /// The next replicated time at which a read has another answer although no command was applied.
    pub(crate) fn next_end_ms(&self) -> Option<u64> {
        let now_ms = self.now_ms();
        let ends = [
            self.ledger.next_end_ms(),
            self.locations.next_end_ms(now_ms),
            self.approvals.next_end_ms(now_ms),
        ];
        ends.into_iter().flatten().min()
    }
    /// Frees some expired counters, which batches alone would not in an idle cluster. It changes no answer and no hash.
    pub(crate) fn sweep(&mut self) {
        self.ledger.sweep(SWEPT_AT_ONCE);
    }
    /// The rules version of new batches.
    pub fn rules_version(&self) -> u32 {
        self.rules_version
    }
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }
    /// Grants, policies and servers.
    pub fn control(&self) -> &Control {
        &self.control
    }
    pub fn locations(&self) -> &Locations {
        &self.locations
    }
    pub fn history(&self) -> &History {
        &self.history
    }
    pub fn approvals(&self) -> &Approvals {
        &self.approvals
    }
    /// The former members that are remembered.
    pub fn departures(&self) -> impl Iterator<Item = &Departure> {
        self.departures
            .iter()
            .filter(|known| self.member(known.node).is_none())
    }

    pub fn marks(&self) -> &Marks {
        &self.marks
    }
    pub fn vault(&self) -> &Vault {
        &self.vault
    }
    pub fn configuration(&self) -> &Configuration {
        self.members.configuration()
    }
    pub fn member(&self, node: NodeId) -> Option<&MemberEntry> {
        self.members.get(node)
    }
    /// The members, sorted by id.
    pub fn members(&self) -> impl Iterator<Item = (NodeId, &MemberEntry)> {
        self.members.iter()
    }
    /// Hashes of unused join tokens. Some may have expired.
    pub(crate) fn tokens(&self) -> impl Iterator<Item = &[u8; 32]> {
        self.members.tokens()
    }
    /// Increases with every change of the members.
    pub fn members_version(&self) -> u64 {
        self.members.version()
    }
    /// Whether the node is a former member.
    pub fn is_removed(&self, node: NodeId) -> bool {
        self.members.is_removed(node)
    }
    /// The highest rules version that a node announced; 0 if none.
    pub fn rules_max_of(&self, node: NodeId) -> u32 {
        self.ledger.rules_max_of(node).unwrap_or(0)
    }

    /// Equal on every voter at the same index.
    pub fn hash(&self) -> u64 {
        let tables = [
            self.control.hash(),
            self.locations.hash(),
            self.history.hash(),
            self.approvals.hash(),
            self.vault.hash(),
            self.departures.hash(),
            self.marks.hash(),
        ];
        let parts = [
            self.index,
            self.cluster as u64,
            (self.cluster >> 64) as u64,
            u64::from(self.rules_version),
            self.members.hash(),
            self.ledger.hash(),
            // One part, so that a state without the later tables has the same hash in versions that lack them.
            tables.into_iter().fold(0, u64::wrapping_add),
        ];
        let bytes: Vec<u8> = parts.iter().flat_map(|part| part.to_le_bytes()).collect();
        fnv(&bytes)
    }

    /// A cheap copy of the state, which can be written while the machine continues.
    pub fn image(&self) -> Image {
        Image::new(self)
    }

    /// About how large its file would be.
    pub(crate) fn image_bytes(&self) -> u64 {
        const RECORD_BYTES: usize = 48;
        let records = self.ledger.counters() + self.control.len() + self.locations.entries().len();
        let documents = self.control.bytes()
            + self.history.bytes()
            + self.vault.bytes()
            + self.marks.entries().len() * 4 * RECORD_BYTES;
        (records * RECORD_BYTES + documents) as u64
    }

    /// Pretends that this build knows other rules, for tests of upgrades.
    pub fn set_rules_max(&mut self, rules_max: u32) {
        self.rules_max = rules_max;
    }

    /// Plants faults, for the simulation.
    #[cfg(feature = "faults")]
    pub fn with_faults(mut self, faults: proto_ledger::faults::Faults) -> Self {
        self.ledger = self.ledger.with_faults(faults);
        self.marks.faults = faults;
        (self.approvals.faults, self.vault.faults, self.faults) = (faults, faults, faults);
        self
    }
}

/// FNV-1a, which is the same in every build. It detects accidental differences, not attacks.
fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests;
