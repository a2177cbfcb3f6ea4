//! Plants every mistake that the protocol must avoid. The named invariant must detect it; otherwise the simulator is
//! incomplete.

use super::{
    accounts::allowances::{
        AT_MOST_HALF, BEFORE_ITS_WINDOW, FORGOTTEN_COUNT, ONE_FOR_A_NODE, RECORDED,
    },
    accounts::spans::IN_SPAN,
    calm::{COUNTS_FROM_RESET, FITTING_IS_ADMITTED, SLOW_LEADER_IS_KEPT},
    check::{ALL_OR_NOTHING, STRAY_IS_NAMED},
    failing::{DOES_NOT_LEAD, MAJORITY_SERVES, NAMED, NO_CIRCLES},
    fitting::{FITS_THE_SPAN, FittingPlan},
    idle::NOT_SHOWN,
    marks::NO_MARK_MISSED,
    paced::{BOUNDED_LOSS, ELECTION_DENIES_NOBODY, Incident, LOWERED, NO_VAIN_WAIT, TRUE_DENIAL},
    plan::{Disturbance, Plan},
    policy::{LimitPlan, Mode},
    seeds::run_with,
    tables::{ONE_ACCOUNT, ONE_EXECUTION, ONE_RENEWAL, REFUSAL_IS_FINAL},
};
use proto_ledger::faults::Fault;

/// Most seeds that a fault may stay undetected. The rarest do harm in one of a few thousand. The
/// search for a fault ends at the first seed that shows it.
const SEEDS: u64 = 20_000;

/// The search for a rare fault begins at the seed that showed it last, which saves minutes. After a
/// change of the simulator or the protocol, it goes on from there like any other.
const FIRST_SEEDS: [(Fault, u64); 3] = [
    (Fault::LetGoEarly, 0xac),
    (Fault::AllowanceOutlivesCounters, 0x58f),
    (Fault::ReleasedEarly, 0x14ca),
];

const NOTHING_TWICE: &str = "spent + returned + bucket <= granted";
const ONLY_RETURNS: &str = "only what was returned is credited";

/// These harm only a counter that nobody has used for two windows, which the busy counters here
/// never are. `proto/ledger/tests/slow/spans.rs` catches them.
const OF_UNUSED_COUNTERS: [Fault; 2] = [Fault::SilentAllowanceNotCarried, Fault::UsedWindowHasRoom];

/// The fault, the disturbances that it needs to do harm, and the invariant that must detect it.
const TABLE: [(Fault, &[Disturbance], &str); 70] = [
    (
        Fault::ReturnWithoutTaking,
        &[],
        "spent + returned + bucket <= granted",
    ),
    (
        Fault::PutBackAfterSend,
        &[Disturbance::Partition],
        "spent + returned + bucket <= granted",
    ),
    (
        Fault::RefundAcrossWindows,
        &[],
        "spent + returned + bucket <= granted",
    ),
    (
        Fault::MergeWithoutWindowCheck,
        &[Disturbance::Partition],
        "a window is credited only with its own returns",
    ),
    (
        Fault::RetryGrantsTwice,
        &[Disturbance::Partition],
        "a repeated question grants nothing new",
    ),
    (Fault::UncappedGrant, &[], "nothing is leased past max"),
    (
        Fault::GrantBeforeCommit,
        &[Disturbance::Partition, Disturbance::Kill],
        "spent + returned + bucket <= granted",
    ),
    (
        Fault::SessionReused,
        &[Disturbance::Kill],
        "a session belongs to one start of one node",
    ),
    (
        Fault::DeltasInsteadOfTotals,
        &[Disturbance::Partition],
        "used = granted - returned",
    ),
    (
        Fault::AcknowledgeBeforeFsync,
        &[Disturbance::PowerLoss, Disturbance::SlowDisk],
        "what was committed stays",
    ),
    (
        Fault::SpentPastWindow,
        &[],
        "nothing is spent after its window",
    ),
    (
        Fault::ForgedReturnAccepted,
        &[Disturbance::Forge],
        "returned <= granted",
    ),
    (
        Fault::CreditOfSpent,
        &[Disturbance::Operate, Disturbance::Kill],
        "a credit gives back what dead sessions held unspent",
    ),
    (
        Fault::LetGoEarly,
        &[Disturbance::Members, Disturbance::PowerLoss],
        "the cluster heals",
    ),
    (
        Fault::InvitationDropped,
        &[],
        "a leader that stops is succeeded",
    ),
    (Fault::RemovalNotRepeated, &[], "a removal is confirmed"),
    (Fault::ElectionNotAwaited, &[], ELECTION_DENIES_NOBODY),
    (Fault::LeftoverIgnored, &[], FITTING_IS_ADMITTED),
    (Fault::SilentWhileCommitting, &[], SLOW_LEADER_IS_KEPT),
    (Fault::YesUsedTwice, &[], ONE_EXECUTION),
    (Fault::ReleaseByAnyAttempt, &[], ONE_EXECUTION),
    (Fault::StaleWriteAccepted, &[], ONE_RENEWAL),
    (Fault::EndsSleptThrough, &[], NOT_SHOWN),
    (Fault::RefusalForgotten, &[], REFUSAL_IS_FINAL),
    (Fault::AccountCountedTwice, &[], ONE_ACCOUNT),
    (
        Fault::ChangesHalfMade,
        &[Disturbance::Control],
        ALL_OR_NOTHING,
    ),
    (
        Fault::DepartureUnrecorded,
        &[Disturbance::Members, Disturbance::Partition],
        STRAY_IS_NAMED,
    ),
    (Fault::ClearTakesLaterMarks, &[], NO_MARK_MISSED),
    (Fault::MarkKeepsItsNumber, &[], NO_MARK_MISSED),
    (Fault::ClearDoesNotWait, &[], NO_MARK_MISSED),
    (
        Fault::ReleasedUnrecorded,
        &[Disturbance::Redefine],
        ONLY_RETURNS,
    ),
    (Fault::UnknownBalanceDropped, &[], RECORDED),
    (Fault::RecallForgotten, &[], ONLY_RETURNS),
    (
        Fault::AllowanceOutlivesCounters,
        &[Disturbance::ClockJump, Disturbance::Restart],
        NOTHING_TWICE,
    ),
    (Fault::OwnShareSpent, &[], NOTHING_TWICE),
    (
        Fault::AllowanceSpentEarly,
        &[],
        "nothing is spent before its window",
    ),
    (
        Fault::AllowanceForBegunWindow,
        &[Disturbance::Partition],
        BEFORE_ITS_WINDOW,
    ),
    (
        Fault::AllowanceForEachSession,
        &[Disturbance::Kill],
        ONE_FOR_A_NODE,
    ),
    (Fault::AllowancesBeyondHalf, &[], AT_MOST_HALF),
    (Fault::LoweredMaxNotRecalled, &[], LOWERED),
    (
        Fault::ForgottenAllowancesIgnored,
        &[Disturbance::ClockJump],
        FORGOTTEN_COUNT,
    ),
    (Fault::SilentHolderTakenForLedger, &[], TRUE_DENIAL),
    (Fault::SilentHolderTakenForSpent, &[], TRUE_DENIAL),
    (Fault::LossesIgnored, &[], BOUNDED_LOSS),
    (Fault::ResetForgetsHeld, &[], "nothing is leased past max"),
    (
        Fault::RemovedNodesForgotten,
        &[Disturbance::Scale],
        "used = granted - returned",
    ),
    (Fault::LoweredMaxNotRepeated, &[], LOWERED),
    (Fault::SilentHolderAwaited, &[], NO_VAIN_WAIT),
    (Fault::FailingLeaderStays, &[], MAJORITY_SERVES),
    (Fault::FailingVoterStands, &[], DOES_NOT_LEAD),
    (Fault::FailingSuccessorInvited, &[], NO_CIRCLES),
    (Fault::FailingDiskUntold, &[], NAMED),
    (Fault::DatedByGrant, &[], IN_SPAN),
    (
        Fault::UnreportedNotCarried,
        &[Disturbance::Partition],
        IN_SPAN,
    ),
    (Fault::RefundKeepsItsDate, &[], IN_SPAN),
    (Fault::RefundStaysSpent, &[], FITTING_IS_ADMITTED),
    (Fault::ResetUnheard, &[], COUNTS_FROM_RESET),
    (Fault::ExpiredRefusalDenies, &[], FITS_THE_SPAN),
    (Fault::RefundTakesOldestDate, &[], FITS_THE_SPAN),
    (Fault::RefundTakesNewestDate, &[], IN_SPAN),
    (Fault::RefundEndsAtBorder, &[], FITS_THE_SPAN),
    (Fault::SpentUnitsMakeRoom, &[], IN_SPAN),
    (Fault::FirstAllowanceSpent, &[Disturbance::Restart], IN_SPAN),
    (Fault::LastWindowForgotten, &[], IN_SPAN),
    (Fault::ReleasedUnreported, &[], IN_SPAN),
    (Fault::AllowanceOfferedWithoutRoom, &[], IN_SPAN),
    (Fault::NeighboursWindowTaken, &[], FITS_THE_SPAN),
    (Fault::ReleasedEarly, &[Disturbance::Redefine], IN_SPAN),
    (
        Fault::HeardAllowanceCovers,
        &[Disturbance::Partition],
        IN_SPAN,
    ),
    (Fault::ClosedRestKept, &[], FITS_THE_SPAN),
];

/// Some invariants are checked in one kind of run only, so the other seeds need not be run.
fn can_show(plan: &Plan, fault: Fault, invariant: &str) -> bool {
    match invariant {
        _ if fault == Fault::ResetForgetsHeld => plan.incident == Some(Incident::Reset),
        _ if fault == Fault::ReleasedEarly => {
            plan.disturbances == [Disturbance::Redefine] && has_mixed_windows(plan)
        }
        ELECTION_DENIES_NOBODY | TRUE_DENIAL | NO_VAIN_WAIT => {
            plan.incident == Some(Incident::LeaderKilled)
        }
        _ if fault == Fault::ClosedRestKept => {
            plan.fitting == Some(FittingPlan::WithRestarts) && plan.clients < 5
        }
        FITS_THE_SPAN => plan.fitting.is_some() && plan.clients < 5,
        _ if matches!(needs(fault, invariant), Needs::Fixed | Needs::Rolling) => {
            plan.is_stormy() && plan.limits[0].window_ms <= 3_000
        }
        BOUNDED_LOSS => plan.incident == Some(Incident::Crashes),
        LOWERED => plan.incident == Some(Incident::Lowered),
        FITTING_IS_ADMITTED | SLOW_LEADER_IS_KEPT | COUNTS_FROM_RESET => plan.is_calm,
        MAJORITY_SERVES | DOES_NOT_LEAD | NO_CIRCLES | NAMED => plan.failing.is_some(),
        NO_MARK_MISSED | ONE_EXECUTION => plan.is_stormy(),
        _ => plan.fitting.is_none(),
    }
}

/// The part of a policy that a fault needs. Each further limit makes a run slower, and denies calls
/// that might have shown the fault.
#[derive(Clone, Copy)]
enum Needs {
    WholePolicy,
    /// One limit that takes allowances.
    Fixed,
    Rolling,
    /// Many calls, and no limit that they reach.
    Calls,
}

fn needs(fault: Fault, invariant: &str) -> Needs {
    match fault {
        Fault::NeighboursWindowTaken | Fault::ReleasedEarly => Needs::WholePolicy,
        Fault::ReleasedUnrecorded | Fault::AllowanceOutlivesCounters => Needs::Fixed,
        _ if [IN_SPAN, FITS_THE_SPAN].contains(&invariant) => Needs::Rolling,
        _ if [NO_MARK_MISSED, ONE_EXECUTION].contains(&invariant) => Needs::Calls,
        _ => Needs::WholePolicy,
    }
}

fn narrow(plan: &mut Plan, needs: Needs) {
    let limit = match needs {
        Needs::WholePolicy => return,
        Needs::Fixed | Needs::Rolling => LimitPlan {
            is_rolling: matches!(needs, Needs::Rolling),
            mode: Mode::Enforced,
            keys_max: None,
            refund_max: u64::MAX,
            ..plan.limits[0]
        },
        Needs::Calls => {
            plan.calls_per_s *= 4;
            LimitPlan::plain(1_000, 1 << 42)
        }
    };
    plan.limits = vec![limit];
    plan.keys.retain(|key| key.limit == 0);
}

/// Whether a fixed and a rolling limit have short windows of one length.
fn has_mixed_windows(plan: &Plan) -> bool {
    let short = || plan.limits.iter().filter(|limit| limit.window().is_short());
    let mut rolling = short().filter(|limit| limit.is_rolling);
    rolling.any(|one| short().any(|other| !other.is_rolling && other.window_ms == one.window_ms))
}

#[test]
fn every_planted_fault_is_caught_by_the_invariant_that_is_named() {
    assert_eq!(TABLE.len() + OF_UNUSED_COUNTERS.len(), Fault::ALL.len());
    let mut missed = Vec::new();
    let only = std::env::var("TOLLGATE_SIM_FAULT").ok();
    let is_chosen = |fault: &Fault| {
        let is_named = |only: &String| *only == format!("{fault:?}");
        !OF_UNUSED_COUNTERS.contains(fault) && only.as_ref().is_none_or(is_named)
    };
    assert!(
        Fault::ALL.iter().any(is_chosen),
        "no fault is named {only:?}"
    );
    for fault in Fault::ALL.into_iter().filter(is_chosen) {
        let (_, disturbances, invariant) = TABLE
            .iter()
            .find(|(planted, _, _)| *planted == fault)
            .unwrap_or_else(|| panic!("{fault:?} is not in the table"));
        let known = FIRST_SEEDS.iter().find(|(rare, _)| *rare == fault);
        let first = super::number("TOLLGATE_SIM_FIRST").or(known.map(|(_, seed)| *seed));
        let first = first.unwrap_or(1);
        let mut others = std::collections::BTreeSet::new();
        let caught = (first..first + SEEDS).find_map(|seed| {
            let mut plan = Plan::new(seed);
            if !can_show(&plan, fault, invariant) {
                return None;
            }
            plan.need(disturbances);
            narrow(&mut plan, needs(fault, invariant));
            let outcome = run_with(plan.clone(), false, |world| {
                world.faults = fault.into();
                world.check.plant(fault.into());
            });
            match outcome.invariant {
                Some(name) if name == *invariant => {
                    let trace = std::env::var_os("TOLLGATE_SIM_TRACE").is_some();
                    let without = run_with(plan, trace, |_| {}).failure;
                    assert_eq!(without, None, "this fails without {fault:?} too");
                    outcome.failure
                }
                name => {
                    if let Some(name) = name.filter(|_| only.is_some()) {
                        println!("{seed:#x} breaks another invariant: {name}");
                    }
                    others.extend(name);
                    None
                }
            }
        });
        match caught {
            Some(failure) => println!("{fault:?}: {failure}"),
            None => missed.push(format!(
                "{fault:?} was not caught by: {invariant}; others: {others:?}"
            )),
        }
    }
    assert!(missed.is_empty(), "{}", missed.join("\n"));
}
