//! Counts what happened in all runs. A scene that never occurred was not tested.

use std::{cell::Cell, fmt, rc::Rc};

macro_rules! scenes {
    ($($(#[$doc:meta])* $scene:ident = $name:literal,)*) => {
        /// Something that can occur in a run.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(usize)]
        pub enum Scene { $($(#[$doc])* $scene,)* }

        const NAMES: [&str; [$($name),*].len()] = [$($name),*];
    };
}

scenes! {
    // The network.
    Lost = "packets lost",
    Repeated = "packets repeated",
    Overtaken = "packets overtaken by later ones",
    CutOff = "packets stopped by a cut in both directions",
    CutOneWay = "packets stopped by a cut in one direction",
    Disconnected = "connections that broke",
    // Processes, machines, clocks, disks.
    Killed = "processes killed",
    PowerLost = "machines that lost power",
    WriteLost = "unsynced writes lost with the power",
    Stopped = "processes stopped cleanly",
    Paused = "processes suspended",
    PausedLong = "pauses longer than a lease",
    PausedInCall = "charges made across a pause",
    ClockJumped = "wall clocks that jumped",
    SlowDisk = "disks that were slow",
    FailingDisk = "disks that took seconds or hung among other disturbances",
    FailingLeader = "leaders that had to hand over because of their disks",
    ElectedSlowly = "leaders elected while most disks took seconds",
    DiskRepaired = "failing disks that recovered",
    ImageFailed = "snapshots that could not be written",
    // Agreement.
    Committed = "entries committed",
    Batched = "commands applied",
    Overwritten = "entries overwritten by another leader's",
    Elected = "leaders elected after the first",
    Succeeded = "leaders that handed over before they stopped",
    Compacted = "logs compacted behind a snapshot",
    Installed = "snapshots installed",
    Reconfigured = "changes of the voters' configuration",
    VoterJoined = "voters joined",
    VoterRemoved = "voters removed",
    LeaderRemoved = "leaders removed, and another one confirmed it",
    RemovedAgain = "removals repeated while voters changed",
    RemovalRefused = "removals refused for the voters that they would leave",
    RemovalCancelled = "cancellations of removals that were confirmed",
    BlackedOut = "voters that lost power when others were removed",
    LeftAlone = "voters that were left alone and lost power",
    ClientJoined = "lease clients joined",
    ClientRemoved = "lease clients removed",
    ClientDrained = "lease clients that stopped cleanly for good",
    Moved = "voters that announced another address",
    RemovedUnheard = "nodes removed while they were not heard",
    ClientClockWrong = "lease clients whose wall clock was always wrong",
    RulesRaised = "rolling upgrades that raised the rules",
    ClockWaited = "clusters whose clock an operator accepted",
    ClockSetBack = "replicated clocks set back",
    // Idle clusters.
    Slept = "healed clusters that were left idle",
    DisturbedIdle = "disturbances while no call arrived",
    EndWritten = "entries only because something ended",
    TimeMarked = "entries only because the last one was old",
    // Approvals and credentials.
    YesSpent = "calls forwarded for a yes",
    YesReleased = "yeses given back",
    RefusedLate = "approvals refused after somebody had approved",
    ApprovedByTwo = "approvals that two accounts gave",
    CredentialRenewed = "credentials renewed",
    MarkSeen = "calls that saw their caller's mark",
    MarkWasFresh = "marking calls that needed no write",
    MarkCleared = "calls that found a mark cleared",
    // Quota.
    Window = "windows in which something was charged",
    UsedUp = "windows used up to the last unit",
    AtBegin = "charges in a window's first 50 ms",
    AtEnd = "charges in a window's last 50 ms",
    Wide = "charges of more than 2^40 units",
    Leased = "leases granted",
    Exhausted = "leases refused without quota left",
    OfferedAgain = "leases granted again after a lost response",
    WindowMissed = "leases requested in one window and granted in another",
    Returned = "returns credited",
    ReturnedLate = "returns that came after their window",
    Recalled = "recalls",
    RecalledUnseen = "recalls of counters that the node had not seen",
    Overruled = "nodes told that another one has lowered a limit",
    Allowed = "allowances granted",
    AllowanceRefused = "allowances refused to a node that had lost one",
    AllowanceCut = "allowances cut to stay within half of a limit",
    AllowedAtOnce = "allowances granted for a window that had begun",
    SpanUsedUp = "rolling limits used up by the calls of two windows",
    AllowanceRepeated = "allowances granted again after a lost response",
    Released = "allowances released",
    Forgotten = "allowances forgotten with a clock that was set back",
    SpentUnseen = "charges of counters that the ledger had not seen",
    LeasedTogether = "messages for several counters",
    RefundDated = "refunds that named the time of their calls",
    DeniedInFullSpan = "denials in healthy fleets that were judged",
    SteadyCall = "calls of agents at nine tenths of a rolling limit",
    RestartedInUse = "orderly restarts in healthy fleets",
    Shadowed = "calls that a limit in shadow mode would have denied",
    KeysFull = "calls refused for one value of a key too many",
    RefundBounded = "refunds beyond the bound of a node",
    Paced = "calls of paced callers in healthy clusters",
    PacedWaited = "such calls that waited",
    AdmittedAfterElection = "paced calls that waited after the leader was killed",
    Drained = "limits used up after an incident",
    Renewed = "refusals lifted by a push",
    HolderRested = "idle holders restored",
    Waited = "calls that waited",
    GaveUp = "calls that gave up waiting",
    RolledBack = "calls refused by their second limit",
    Admitted = "calls admitted",
    Limited = "calls refused by a limit",
    LimitedByLoss = "calls refused by a limit of which a part was lost",
    Held = "calls refused while another node held the rest",
    TooLarge = "calls refused because they needed more than the rest",
    AdmittedSlowly = "calls admitted while all disks were slow",
    Unreachable = "calls refused as unreachable",
    Refunded = "charges refunded",
    RefundedLate = "refunds that came too late",
    Reported = "reports of spent quota",
    SessionLost = "sessions lost with leased quota",
    SessionClosed = "sessions closed cleanly",
    Quarantined = "sessions quarantined",
    Forged = "forged returns",
    // Operators and the control plane.
    ModeChanged = "limits that were added, removed, or given another mode",
    MaxRaised = "limits raised",
    MaxLowered = "limits lowered",
    Overdrawn = "limits lowered below what was leased",
    Differing = "limits that nodes defined differently",
    Credited = "credits of lost quota",
    Reset = "counters reset in use",
    Opened = "used-up windows opened",
    Granted = "grants made",
    Revoked = "grants revoked",
    ChangedTogether = "grants changed together",
    RefusedTogether = "changes refused together",
    UnderGrant = "calls evaluated under a grant",
    NotGranted = "calls refused for a revoked grant",
    Stale = "calls refused as not fresh enough",
    // The simulation itself.
    Disturbance = "disturbances and operators' actions",
    Demanded = "windows in which every caller had to succeed",
}

/// How often each scene occurred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counts([u64; NAMES.len()]);

impl Default for Counts {
    fn default() -> Self {
        Self([0; NAMES.len()])
    }
}

impl Counts {
    pub fn add(&mut self, other: &Self) {
        for (sum, one) in self.0.iter_mut().zip(other.0) {
            *sum += one;
        }
    }

    pub fn of(&self, scene: Scene) -> u64 {
        self.0[scene as usize]
    }

    /// Scenes that did not occur.
    pub fn missing(&self) -> Vec<&'static str> {
        let all = NAMES.iter().zip(self.0);
        // A paced call need not wait in a small cluster. The test of fleets sees that one does.
        let optional = NAMES[Scene::PacedWaited as usize];
        all.filter(|(name, count)| *count == 0 && **name != optional)
            .map(|(name, _)| *name)
            .collect()
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, count) in NAMES.iter().zip(self.0) {
            writeln!(f, "{count:>14} {name}")?;
        }
        Ok(())
    }
}

/// Shared by all parts of a world to count scenes.
#[derive(Clone)]
pub struct Scenes(Rc<[Cell<u64>; NAMES.len()]>);

impl Default for Scenes {
    fn default() -> Self {
        Self(Rc::new([const { Cell::new(0) }; NAMES.len()]))
    }
}

impl Scenes {
    pub fn note(&self, scene: Scene) {
        self.note_many(scene, 1);
    }

    pub fn note_many(&self, scene: Scene, times: u64) {
        self.0[scene as usize].update(|count| count + times);
    }

    pub fn counts(&self) -> Counts {
        Counts(self.0.each_ref().map(Cell::get))
    }
}
