//! Restricts a call that a policy's rules let pass, by its risk (docs/src/postures.md).

use super::{
    call::{ToolCall, Usage},
    compile::Policy,
    decision::{Code, Denial, Hold, Verdict},
    guarded_files::{self, Named},
    hold::Question,
    ir::{APPROVAL_MS, Asked},
    risk::{Posture, Rating},
};
use crate::scan::Value;
use std::cell::LazyCell;

/// The rule in denials, approvals and records, for a policy's own posture.
pub const POSTURE_RULE: &str = "/posture";
/// The same for all that the baseline does.
pub const BASELINE_RULE: &str = "(baseline)";
/// Why the baseline holds a call whatever its tool.
pub const GUARDED_FILE_REASON: &str =
    "it names a file of Tollgate, or one that says which servers a client starts";

/// What a posture makes of a call that it restricts.
struct Restriction {
    posture: Posture,
    rule: &'static str,
    rating: Rating,
}

const OF_GUARDED_FILE: Restriction = Restriction {
    posture: Posture::Ask,
    rule: BASELINE_RULE,
    rating: Rating::unknown(GUARDED_FILE_REASON),
};

/// Of a policy's own posture, and of the baseline's.
pub(super) struct Restrictions {
    own: Option<Restriction>,
    of_baseline: Option<Restriction>,
}

impl Restriction {
    fn of(posture: Posture, rule: &'static str, rating: impl FnOnce() -> Rating) -> Option<Self> {
        let rating = (!posture.is_open()).then(rating)?;
        posture.restricts(rating).then_some(Self {
            posture,
            rule,
            rating,
        })
    }

    fn denial(&self) -> Denial<'static> {
        let reason = self.rating.reason;
        if self.posture == Posture::ReadOnly {
            let message = format!("Only reading is allowed, and this call may do more: {reason}");
            Denial::new(Code::Rule, self.rule, message)
        } else {
            let message = format!("This call needs a person's approval: {reason}");
            Denial::new(Code::Approval, self.rule, message)
        }
    }
}

impl Policy {
    /// Whether its verdicts depend on the definitions of tools.
    #[inline]
    pub fn has_posture(&self) -> bool {
        self.postures.is_some()
    }

    /// The rating that a `risk` in the policy gives a tool.
    #[inline]
    pub fn declared_rating(&self, tool: &str) -> Option<Rating> {
        let risks = Some(&self.postures.as_ref()?.risks).filter(|risks| !risks.is_empty())?;
        Some(Rating::declared(*risks.find(tool)?))
    }

    /// Whether lists leave out the tools of which `read-only` denies every call.
    #[inline]
    pub fn hides_by_risk(&self) -> bool {
        self.postures.as_ref().is_some_and(|postures| {
            let is_own = postures.own == Posture::ReadOnly && !self.shadow;
            (is_own || postures.baseline == Posture::ReadOnly) && !self.list_denied
        })
    }

    /// Whether `read-only` denies a call of this tool with this guess.
    pub fn denies_by_risk(&self, tool: &str, guess: Rating) -> bool {
        self.restrictions_of(tool, None, || guess)
            .is_some_and(|found| {
                let enforced = found.own.filter(|_| !self.shadow).into_iter();
                enforced
                    .chain(found.of_baseline)
                    .any(|one| one.posture == Posture::ReadOnly)
            })
    }

    /// Whether a posture denies or holds a call with this guess.
    pub fn restricts_by_risk(&self, tool: &str, arguments: Option<&[u8]>, guess: Rating) -> bool {
        self.restrictions_of(tool, arguments, || guess)
            .is_some_and(|found| found.of_baseline.is_some() || !self.shadow)
    }

    /// What the postures have against a call, if anything.
    #[inline(always)]
    pub(super) fn restrictions(
        &self,
        call: &ToolCall<'_>,
        usage: &dyn Usage,
    ) -> Option<Restrictions> {
        self.restrictions_of(call.tool, call.arguments, || usage.rating(call.arguments))
    }

    #[inline(always)]
    fn restrictions_of(
        &self,
        tool: &str,
        arguments: Option<&[u8]>,
        guess: impl FnOnce() -> Rating,
    ) -> Option<Restrictions> {
        let postures = self.postures.as_ref()?;
        let guess = LazyCell::new(guess);
        let declared = self.declared_rating(tool);
        let own = Restriction::of(postures.own, POSTURE_RULE, || {
            declared.unwrap_or_else(|| *guess)
        });
        let is_excepted = !postures.except.is_empty() && postures.except.find(tool).is_some();
        let baseline = if is_excepted {
            Posture::Open
        } else {
            postures.baseline
        };
        // A policy can raise a tool's risk for the baseline, and never lower it.
        let of_baseline = Restriction::of(baseline, BASELINE_RULE, || {
            let raised = declared.filter(|_| !self.shadow);
            raised.map_or(*guess, |raised| guess.worse(raised))
        });
        let parts = &postures.guarded_files;
        let arguments = arguments.filter(|_| !parts.is_empty());
        let is_guarded =
            arguments.is_some_and(|json| match guarded_files::named(parts, Value::new(json)) {
                Named::Nothing => false,
                Named::Ancestor => !guess.only_reads && guarded_files::relocates(tool),
                Named::Folder => !guess.only_reads,
                Named::File => true,
            });
        let of_baseline = match of_baseline {
            Some(denied) if denied.posture == Posture::ReadOnly => Some(denied),
            _ if is_guarded => Some(OF_GUARDED_FILE),
            other => other,
        };
        (own.is_some() || of_baseline.is_some()).then_some(Restrictions { own, of_baseline })
    }

    /// A posture only restricts: it denies or holds what `verdict` lets pass.
    #[cold]
    pub(super) fn restricted<'a>(
        &'a self,
        mut verdict: Verdict<'a>,
        found: Restrictions,
        call: &ToolCall<'a>,
        usage: &dyn Usage,
    ) -> Verdict<'a> {
        let Restrictions {
            mut own,
            of_baseline,
        } = found;
        if let Some(recorded) = own.take_if(|_| self.shadow)
            && let Verdict::Admit { shadow, .. } = &mut verdict
        {
            shadow.get_or_insert_with(|| recorded.denial());
        }
        let Some(strictest) = own
            .into_iter()
            .chain(of_baseline)
            .max_by_key(|one| one.posture)
        else {
            return verdict;
        };
        let denial = strictest.denial();
        let message = denial.message.to_string();
        let mut hold = match verdict {
            _ if strictest.posture == Posture::ReadOnly => return Verdict::Deny(denial),
            Verdict::Deny(_) => return verdict,
            Verdict::Hold(hold) => hold,
            Verdict::Admit { charges, shadow } => Box::new(Hold {
                charges,
                hide: self.hidden_arguments(call.tool),
                shadow,
                ..Hold::default()
            }),
        };
        hold.posture_reason = Some(message.clone());
        hold.add(Question {
            rule: strictest.rule,
            message,
            asked: if usage.asks_user() {
                Asked::User
            } else {
                Asked::Approvers
            },
            by: &[],
            needs: 1,
            excludes_caller: false,
            counts_accounts: false,
            expires_ms: APPROVAL_MS,
            // Nodes of other releases must find the same approval.
            meaning: format!("posture: {}", strictest.rating.clause()),
        });
        Verdict::Hold(hold)
    }
}

impl Verdict<'_> {
    /// Why a posture denies or holds the call, or would outside shadow mode.
    #[inline]
    pub fn posture_reason(&self) -> Option<&str> {
        let denial = match self {
            Self::Hold(hold) => return hold.posture_reason.as_deref(),
            Self::Admit { shadow, .. } => shadow.as_ref()?,
            Self::Deny(denial) => denial,
        };
        let is_of_posture =
            denial.code != Code::Mask && [POSTURE_RULE, BASELINE_RULE].contains(&&*denial.rule);
        is_of_posture.then_some(&denial.message)
    }
}
