//! Reserves the quota of an admitted call, and says why there is none.

use super::checks::Checks;
use crate::{
    gateway::request::{
        context::{Awaited, NeededFact, Room},
        error::LocalReply,
        record::Recorder,
    },
    state::limiter::{ReserveError, Unspent},
};
use daemon_base::{bounds::Bound, clock, heap::rarely};
use proto::{
    admit::{PaidCall, Subject, counts_in_flight},
    policy::{BUDGET_RULE, Budget, Charges, Code, Denial, Hold, Policy, ServerLimit, Target},
};
use proto_ledger::limit::{Charge, Kind, Limit, Outcome};
use std::time::Duration;

/// When to try a busy server again. Nobody knows when its calls in flight will end.
const PLACE_RETRY_MS: u64 = 1_000;

impl Checks<'_> {
    /// Gives the recorder the call's quota, unless this returns what the call must wait for.
    #[inline]
    pub(super) async fn reserve(
        &self,
        subject: &Subject<'_>,
        charges: &mut Charges<'_>,
        mut cost: Option<u64>,
        paid: &mut Option<PaidCall>,
        recorder: &mut Recorder,
    ) -> Result<Option<Box<NeededFact>>, LocalReply> {
        let (Some(policy), Some(Target { name: tool, .. }), false) =
            (&self.binding.policy, subject.target(), self.is_resumed)
        else {
            return Ok(None);
        };
        let unix_ms = self.context.now.unix_ms;
        *paid = self
            .may_be_asked
            .then(|| {
                PaidCall::of(tool, charges, unix_ms)
                    .or(cost.map(|own| PaidCall::of_cost(own, unix_ms)))
            })
            .flatten();
        let mut earlier = None;
        if let Some(paid) = paid.filter(|_| subject.is_answer()) {
            earlier = rarely(|| async { self.claims().take_question(paid.price).await }).await;
        }
        if let Some(earlier) = earlier {
            *paid = Some(earlier.answered(unix_ms));
            charges.retain(|charge| earlier.still_owes(charge, unix_ms));
            cost.take_if(|_| charges.iter().all(|own| *own.limit.rule != *BUDGET_RULE));
        }
        let behind = charges
            .iter()
            .position(|charge| charge.limit.delays() && self.is_behind(charge));
        let reserved = loop {
            if let Some(index) = behind {
                break Err(ReserveError::behind(index));
            }
            match self.shared.limiter.reserve(charges, self.context.now).await {
                Err(refused) if records_shadow(&refused, charges, policy, recorder) => {}
                reserved => break reserved,
            }
        };
        let reserved = match (reserved, self.renewal_of_answers()) {
            (Ok(reservation), None) => {
                recorder.hold(reservation, cost);
                return Ok(None);
            }
            (Ok(reservation), Some(fact)) => {
                // The call keeps its turn while it asks, but no quota.
                reservation.settle(Outcome::Unsent, clock::now);
                Ok(fact)
            }
            (Err(refused), _) => Err(refused),
        };
        if let Some(earlier) = earlier {
            self.claims().note_question(earlier);
        }
        let refused = match reserved {
            Ok(fact) => return Ok(Some(fact)),
            Err(refused) => refused,
        };
        if let Some((charge, awaited)) = self.awaited(&refused, charges, behind.is_some()) {
            let room = Room {
                key: charge.key,
                caller: charge.grant.into(),
                longest: self.longest_wait(charges),
                awaited,
                denial: without_quota(refused, charges, policy, |denial| {
                    self.denied(subject, denial, recorder)
                }),
            };
            return Ok(Some(NeededFact::Room(room.into()).into()));
        }
        self.shared.budgets.note_refusal(&refused, charges);
        Err(without_quota(refused, charges, policy, |denial| {
            recorder.rule_message(denial);
            let remedy = subject
                .target()
                .and_then(|target| policy.remedy(target, denial));
            recorder.notes().remedy = remedy.map(Into::into);
            self.denied(subject, denial, recorder)
        }))
    }

    /// The question to repeat, if deciders have answered it before the call waited for limits.
    fn renewal_of_answers(&self) -> Option<Box<NeededFact>> {
        let facts = self.context.facts.as_ref()?;
        let (_, question, _) = facts.answers.first().filter(|_| facts.are_answers_old)?;
        let answers = facts
            .answers
            .iter()
            .filter(|(_, asked, _)| asked == question);
        let names = answers.map(|(name, ..)| name.clone());
        Some(NeededFact::Answers(names.collect(), question.clone()).into())
    }

    /// All waits of a call share one deadline, so a short `wait` is not used up by a longer one.
    /// Whoever writes a server's limit does not know how patient each agent is, so `hold_max` bounds
    /// its wait.
    fn longest_wait(&self, charges: &[Charge<'_>]) -> Duration {
        let hold_max = self.context.caller.grant.terms.hold_max;
        let delaying = charges.iter().filter(|charge| charge.limit.delays());
        let waits = delaying.map(|Charge { limit, .. }| {
            let wait = Duration::from_millis(limit.wait_ms);
            match hold_max {
                Some(hold_max) if ServerLimit::is(limit) => wait.min(hold_max),
                Some(_) | None => wait,
            }
        });
        waits.max().unwrap_or_default()
    }

    fn waited(&self) -> Option<Duration> {
        self.context.facts.as_ref()?.waited
    }

    /// Whether earlier calls wait for this counter. The first call of any line has waited its turn.
    #[cold]
    fn is_behind(&self, charge: &Charge<'_>) -> bool {
        self.waited().is_none() && self.shared.limiter.turns.has_line(charge.key, charge.grant)
    }

    /// What a refused call waits for, if its limit has room soon enough. The calls of a batch would
    /// wait one after the other, for longer than a client does.
    #[cold]
    fn awaited<'c>(
        &self,
        refused: &ReserveError,
        charges: &'c [Charge<'c>],
        is_behind: bool,
    ) -> Option<(&'c Charge<'c>, Awaited)> {
        let may_fit_later = refused.code == Code::Limit || refused.unspent == Unspent::Held;
        let charge = charges.get(refused.index).filter(|_| may_fit_later)?;
        let waited = self.waited().unwrap_or_default();
        let left = self.longest_wait(charges).saturating_sub(waited);
        if charge.limit.wait_ms == 0 || left.is_zero() || self.context.batch_index.is_some() {
            return None;
        }
        let awaited = match refused.retry_after_ms.map(Duration::from_millis) {
            _ if is_behind => Awaited::Turn,
            None if counts_in_flight(charge) => Awaited::Fewer(charge.limit.max),
            pause => Awaited::Time(pause.filter(|pause| *pause <= left)?),
        };
        Some((charge, awaited))
    }

    /// The denial by a limit that has no room for a held call. A node learns that only by being refused, so the quota is taken
    /// and given back at once. Limits with a `key` are left out: taking one would use up a place among its values.
    pub(super) async fn used_up<'h>(
        &self,
        hold: &Hold<'h>,
        policy: &'h Policy,
    ) -> Option<Denial<'h>> {
        let mut charges: Vec<_> = (hold.charges.iter())
            .filter(|charge| {
                let limit = charge.limit;
                !counts_in_flight(charge) && !limit.counts_only && !limit.has_key
            })
            .cloned()
            .collect();
        loop {
            let limiter = &self.shared.limiter;
            let refused = match limiter.reserve(&charges, self.context.now).await {
                Ok(reservation) => {
                    reservation.settle(Outcome::Unsent, clock::now);
                    return None;
                }
                Err(refused) => refused,
            };
            let limit = charges
                .get(refused.index)
                .filter(|_| refused.code == Code::Limit)?
                .limit;
            let pause = refused.retry_after_ms.map(Duration::from_millis);
            if limit.wait_ms == 0
                || pause.is_none_or(|pause| pause > self.longest_wait(&hold.charges))
            {
                self.shared.budgets.note_refusal(&refused, &charges);
                return Some(limit_denial(&refused, limit, policy));
            }
            // The call can wait for this limit, but perhaps not for a later one.
            charges.remove(refused.index);
        }
    }
}

/// Records the refusal by a limit in shadow mode, and removes what the call is then not charged.
/// Returns `false` for any other refusal.
#[cold]
fn records_shadow(
    refused: &ReserveError,
    charges: &mut Charges<'_>,
    policy: &Policy,
    recorder: &mut Recorder,
) -> bool {
    let charge = charges.get(refused.index);
    let Some(limit) = charge.map(|own| own.limit).filter(|own| own.counts_only) else {
        return false;
    };
    // No call waits in shadow mode, so nothing tells whether `wait` would have saved this one.
    recorder.shadow(&if refused.code == Code::Rule {
        policy.keys_denial(limit)
    } else {
        limit_denial(refused, limit, policy)
    });
    charges.remove(refused.index);
    if policy.is_shadow() {
        charges.retain(|charge| !charge.limit.counts_only);
    }
    true
}

/// The denial by a limit that is reached. It names the `max` that applied, and says so if a part
/// was lost rather than spent.
fn limit_denial<'a>(refused: &ReserveError, limit: &'a Limit, policy: &'a Policy) -> Denial<'a> {
    let mut denial = policy.limit_denial(limit, refused.remaining, refused.retry_after_ms);
    if let Some(max) = refused.max {
        let applied = Limit {
            max,
            ..limit.clone()
        };
        let told = policy.limit_denial(&applied, refused.remaining, refused.retry_after_ms);
        denial.message = told.message.into_owned().into();
        denial.max = told.max;
    }
    if let Some(message) = Budget::spent(limit, clock::now().unix_ms) {
        denial.message = message.into();
    }
    if limit.kind == Kind::InFlight && ServerLimit::is(limit) {
        denial.retry_after_ms = Some(PLACE_RETRY_MS);
    }
    if let Unspent::Lost(lost) = refused.unspent {
        policy.note_lost(&mut denial, limit, lost);
    }
    denial
}

/// The reply to a call for which one of its charges was refused.
#[cold]
#[inline(never)]
fn without_quota(
    refused: ReserveError,
    charges: &[proto_ledger::limit::Charge<'_>],
    policy: &Policy,
    denied: impl FnOnce(&Denial<'_>) -> LocalReply,
) -> LocalReply {
    let Some(charge) = charges.get(refused.index) else {
        let why = "The call could not be counted; no limit was reached";
        return denied(&Denial::new(refused.code, "(gateway)", why));
    };
    let mut denial = match refused.code {
        Code::Limit => limit_denial(&refused, charge.limit, policy),
        Code::Unreachable if refused.unspent == Unspent::Held => {
            Denial::held_elsewhere(charge.limit)
        }
        Code::Rule => policy.keys_denial(charge.limit),
        Code::Unreachable => Denial::unreachable(charge.limit),
        other @ (Code::Overloaded
        | Code::Hidden
        | Code::Default
        | Code::NoPolicy
        | Code::Approval
        | Code::Stopped
        | Code::Mask
        | Code::Changed
        | Code::Decider
        | Code::Undecided
        | Code::Scanner
        | Code::Audit) => Denial::new(
            other,
            "(gateway)",
            "The gateway keeps too many counters to begin another",
        ),
    };
    denial.retry_after_ms = denial.retry_after_ms.or(refused.retry_after_ms);
    let mut reply = denied(&denial);
    reply.bound = (refused.code == Code::Overloaded)
        .then_some(Bound::Counters)
        .or((refused.code == Code::Unreachable).then_some(Bound::QuotaWait));
    reply
}
