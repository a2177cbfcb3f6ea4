//! Faults that tests plant at run time, to show that they would be caught. They exist only in builds with the feature
//! `faults`, which the shipped binary lacks.
//!
//! The owner of a state machine passes the set in (`Ledger::with_faults`); nothing is global.

/// One fault. Each names the invariant that detects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Fault {
    /// Ledger: totals of another window are merged into the present one. Caught by: used = granted - returned.
    MergeWithoutWindowCheck,
    /// Ledger: units in a lost response are granted again. Caught by: a repeated request grants nothing new.
    RetryGrantsTwice,
    /// Ledger: the grant is not bounded by what is left. Caught by: charged <= max.
    UncappedGrant,
    /// Ledger: a new session of a node reuses the number of the one before. Caught by: a session belongs to one nonce.
    SessionReused,
    /// Ledger: totals are added instead of compared. Caught by: repeating a return changes nothing.
    DeltasInsteadOfTotals,
    /// Ledger: a return of more than was granted is credited. Caught by: returned <= granted.
    ForgedReturnAccepted,
    /// Ledger: a credit also gives back what a dead node had reported as spent. Caught by: a credit gives back what
    /// dead sessions held unspent.
    CreditOfSpent,
    /// Holder: units are returned and stay in the bucket. Caught by: spent + returned + bucket <= granted.
    ReturnWithoutTaking,
    /// Holder: units of a return that was not acknowledged go back into the bucket. Caught by: spent + returned + bucket <=
    /// granted.
    PutBackAfterSend,
    /// Holder: a ticket of an older window is refunded to this one. Caught by: spent + returned + bucket <= granted.
    RefundAcrossWindows,
    /// Holder: leases are spent past their deadline. Caught by: nothing is spent after its window's end.
    SpentPastWindow,
    /// Replica: a lease is granted before it is committed. Caught by: charged <= max after a change of leader.
    GrantBeforeCommit,
    /// Replica: entries are acknowledged before they are on the disk. Caught by: charged <= max after a crash.
    AcknowledgeBeforeFsync,
    /// Replica: a removed node is ordered to stop before its removal is committed. Caught by: the cluster heals.
    LetGoEarly,
    /// Replica: an invitation to lead that arrives during a write is dropped, and not repeated. Caught by: a leader that
    /// stops is succeeded.
    InvitationDropped,
    /// Client: a removal whose leader is replaced meanwhile, perhaps because it is removed itself, is not requested again.
    /// Caught by: a removal is confirmed.
    RemovalNotRepeated,
    /// Holder: a call that waits is denied after 200 ms. Caught by: an election denies nobody.
    ElectionNotAwaited,
    /// Holder: the units in the bucket do not count when a call needs more. Caught by: a call that fits is admitted.
    LeftoverIgnored,
    /// Replica: nodes hear nothing from the leader while a commit is slow. Caught by: a slow leader is
    /// not taken for lost.
    SilentWhileCommitting,
    /// Approvals: a yes that is spent admits another attempt. Caught by: one yes is at most one execution.
    YesUsedTwice,
    /// Approvals: an attempt that did not get the yes gives it back. Caught by: one yes is at most one execution.
    ReleaseByAnyAttempt,
    /// Vault: a record is replaced whatever its version is. Caught by: a credential is renewed by one node.
    StaleWriteAccepted,
    /// Replica: an idle leader writes nothing when a window or an approval ends. Caught by: what has ended is not shown.
    EndsSleptThrough,
    /// Approvals: a yes that is given back ignores a no that came meanwhile. Caught by: a refusal is final.
    RefusalForgotten,
    /// Approvals: answers are told apart by their names alone. Caught by: an account counts once.
    AccountCountedTwice,
    /// Control plane: the changes before a refused one stay. Caught by: changes are made together or not at all.
    ChangesHalfMade,
    /// Members: a node is removed without a record. Caught by: a node that was removed unheard is named.
    DepartureUnrecorded,
    /// Marks: a clear also removes what was set after its read. Caught by: no call misses a mark.
    ClearTakesLaterMarks,
    /// Marks: a mark that is set again keeps the number of its first write. Caught by: no call misses a mark.
    MarkKeepsItsNumber,
    /// Marks: a clear does not wait until no node takes a mark for fresh. Caught by: no call misses a mark.
    ClearDoesNotWait,
    /// Holder: an allowance is released before the ledger knows all counters that drew on it.
    /// Caught by: only what was returned is credited.
    ReleasedUnrecorded,
    /// Ledger: the balance of a counter that it has not seen is confirmed and dropped. Caught by: a
    /// confirmed balance is recorded.
    UnknownBalanceDropped,
    /// Holder: a counter that was first seen in a recall is forgotten. Caught by: only what was
    /// returned is credited.
    RecallForgotten,
    /// Node: an allowance outlives the memory of its counters. Caught by: spent + returned + bucket
    /// <= granted.
    AllowanceOutlivesCounters,
    /// Node: it spends a quarter of its own `max` instead of the units that the ledger has fixed.
    /// Caught by: spent + returned + bucket <= granted.
    OwnShareSpent,
    /// Node: an allowance is spent as soon as it arrives. Caught by: nothing is spent before its
    /// window.
    AllowanceSpentEarly,
    /// Ledger: an allowance is granted for a window that has begun. Caught by: an allowance
    /// precedes its window.
    AllowanceForBegunWindow,
    /// Ledger: each session of a node gets an allowance. Caught by: a node has one allowance.
    AllowanceForEachSession,
    /// Ledger: allowances are not bounded in all. Caught by: allowances are at most half of max.
    AllowancesBeyondHalf,
    /// Replica: a lowered `max` recalls nothing. Caught by: a lowered max takes effect.
    LoweredMaxNotRecalled,
    /// Ledger: the window after a recovery is whole, although its allowances are forgotten. Caught
    /// by: forgotten allowances count as used.
    ForgottenAllowancesIgnored,
    /// Holder: quota that a silent node holds is taken for a silent ledger. Caught by: a denial
    /// tells the truth.
    SilentHolderTakenForLedger,
    /// Holder: quota that a silent node holds is taken for spent. Caught by: a denial tells the
    /// truth.
    SilentHolderTakenForSpent,
    /// Ledger: each session of a node may hold as much as the first. Caught by: crashes lose no
    /// more than the bound.
    LossesIgnored,
    /// Ledger: a reset forgets what nodes hold. Caught by: nothing is leased past max.
    ResetForgetsHeld,
    /// Ledger: what removed nodes have spent leaves with their rows. Caught by: used = granted -
    /// returned.
    RemovedNodesForgotten,
    /// Replica: a lowered `max` is announced once. Caught by: a lowered max takes effect.
    LoweredMaxNotRepeated,
    /// Holder: calls wait for a node that is known to be silent. Caught by: no call waits for a
    /// silent node.
    SilentHolderAwaited,
    /// Replica: a leader whose disk is failing keeps the lead. Caught by: a healthy majority serves.
    FailingLeaderStays,
    /// Replica: a voter whose disk is failing stands for election like any other. Caught by: a
    /// failing disk does not lead.
    FailingVoterStands,
    /// Replica: a leader whose disk is failing hands over to any voter. Caught by: the lead does not
    /// go round in circles.
    FailingSuccessorInvited,
    /// Replica: a voter tells nobody about its disk. Caught by: every voter names the failing disks.
    FailingDiskUntold,
    /// Ledger: the units for a waiting call are dated when they are granted. Caught by: charged <=
    /// max in every span.
    DatedByGrant,
    /// Ledger: a node that has not closed its window is taken to have spent nothing more. Caught
    /// by: charged <= max in every span.
    UnreportedNotCarried,
    /// Holder: a reported unit goes back into the bucket, and is spent under its old date. Caught
    /// by: charged <= max in every span.
    RefundKeepsItsDate,
    /// Ledger: a return does not lower what was reported as spent, although a refund has. Caught
    /// by: a call that fits is admitted.
    RefundStaysSpent,
    /// Holder: a reset does not lower its own count. Caught by: a node counts from a reset.
    ResetUnheard,
    /// Holder: a refusal that has expired denies calls while the next request is on its way. Caught
    /// by: a call that fits into the span is admitted.
    ExpiredRefusalDenies,
    /// Holder: a refund does not say when its call was charged. Caught by: a call that fits into the
    /// span is admitted.
    RefundTakesOldestDate,
    /// Holder: a refund says that its call was charged just now. Caught by: charged <= max in every
    /// span.
    RefundTakesNewestDate,
    /// Holder: a call of a rolling limit's last window is not refunded. Caught by: a call that fits
    /// into the span is admitted.
    RefundEndsAtBorder,
    /// Holder: a counter takes the whole allowance of a rolling limit, although it has spent the
    /// last one.
    /// Caught by: charged <= max in every span.
    SpentUnitsMakeRoom,
    /// Node: it spends an allowance of a rolling limit for which the last window has kept no
    /// room.
    /// Caught by: charged <= max in every span.
    FirstAllowanceSpent,
    /// Node: it forgets a rolling counter when its window ends, and so takes it for unused.
    /// Caught by: charged <= max in every span.
    LastWindowForgotten,
    /// Node: it releases the allowance of a rolling limit before it has reported what it has
    /// spent.
    /// Caught by: charged <= max in every span.
    ReleasedUnreported,
    /// Ledger: a reply offers the allowance of a rolling limit although the carry leaves no room.
    /// Caught by: charged <= max in every span.
    AllowanceOfferedWithoutRoom,
    /// Ledger: allowances of the last window count only for the counters that it has seen.
    /// Caught by: charged <= max in every span.
    SilentAllowanceNotCarried,
    /// Ledger: a last window with counters is said to have left room for a new node.
    /// Caught by: charged <= max in every span.
    UsedWindowHasRoom,
    /// Node: the first call gives its kind of window to all limits of that length. Caught by: a
    /// call that fits into the span is admitted.
    NeighboursWindowTaken,
    /// The same, and the ledger accepts the release of a rolling allowance before its window's end.
    /// Caught by: charged <= max in every span.
    ReleasedEarly,
    /// Ledger: an allowance covers the rest of the one before, although its node has been answered.
    /// Caught by: charged <= max in every span.
    HeardAllowanceCovers,
    /// Ledger: what a closed session has not spent of a rolling limit stays deducted. Caught by: a
    /// call that fits into the span is admitted.
    ClosedRestKept,
}

impl Fault {
    pub const ALL: [Fault; 72] = [
        Fault::MergeWithoutWindowCheck,
        Fault::RetryGrantsTwice,
        Fault::UncappedGrant,
        Fault::SessionReused,
        Fault::DeltasInsteadOfTotals,
        Fault::ForgedReturnAccepted,
        Fault::CreditOfSpent,
        Fault::ReturnWithoutTaking,
        Fault::PutBackAfterSend,
        Fault::RefundAcrossWindows,
        Fault::SpentPastWindow,
        Fault::GrantBeforeCommit,
        Fault::AcknowledgeBeforeFsync,
        Fault::LetGoEarly,
        Fault::InvitationDropped,
        Fault::RemovalNotRepeated,
        Fault::ElectionNotAwaited,
        Fault::LeftoverIgnored,
        Fault::SilentWhileCommitting,
        Fault::YesUsedTwice,
        Fault::ReleaseByAnyAttempt,
        Fault::StaleWriteAccepted,
        Fault::EndsSleptThrough,
        Fault::RefusalForgotten,
        Fault::AccountCountedTwice,
        Fault::ChangesHalfMade,
        Fault::DepartureUnrecorded,
        Fault::ClearTakesLaterMarks,
        Fault::MarkKeepsItsNumber,
        Fault::ClearDoesNotWait,
        Fault::ReleasedUnrecorded,
        Fault::UnknownBalanceDropped,
        Fault::RecallForgotten,
        Fault::AllowanceOutlivesCounters,
        Fault::OwnShareSpent,
        Fault::AllowanceSpentEarly,
        Fault::AllowanceForBegunWindow,
        Fault::AllowanceForEachSession,
        Fault::AllowancesBeyondHalf,
        Fault::LoweredMaxNotRecalled,
        Fault::ForgottenAllowancesIgnored,
        Fault::SilentHolderTakenForLedger,
        Fault::SilentHolderTakenForSpent,
        Fault::LossesIgnored,
        Fault::ResetForgetsHeld,
        Fault::RemovedNodesForgotten,
        Fault::LoweredMaxNotRepeated,
        Fault::SilentHolderAwaited,
        Fault::FailingLeaderStays,
        Fault::FailingVoterStands,
        Fault::FailingSuccessorInvited,
        Fault::FailingDiskUntold,
        Fault::DatedByGrant,
        Fault::UnreportedNotCarried,
        Fault::RefundKeepsItsDate,
        Fault::RefundStaysSpent,
        Fault::ResetUnheard,
        Fault::ExpiredRefusalDenies,
        Fault::RefundTakesOldestDate,
        Fault::RefundTakesNewestDate,
        Fault::RefundEndsAtBorder,
        Fault::SpentUnitsMakeRoom,
        Fault::FirstAllowanceSpent,
        Fault::LastWindowForgotten,
        Fault::ReleasedUnreported,
        Fault::AllowanceOfferedWithoutRoom,
        Fault::SilentAllowanceNotCarried,
        Fault::UsedWindowHasRoom,
        Fault::NeighboursWindowTaken,
        Fault::ReleasedEarly,
        Fault::HeardAllowanceCovers,
        Fault::ClosedRestKept,
    ];
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults(u128);

impl Faults {
    pub fn with(self, fault: Fault) -> Self {
        Self(self.0 | 1 << fault as u8)
    }
    pub fn has(self, fault: Fault) -> bool {
        self.0 & 1 << fault as u8 != 0
    }
}

impl From<Fault> for Faults {
    fn from(fault: Fault) -> Self {
        Self::default().with(fault)
    }
}
