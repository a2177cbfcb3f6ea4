//! The decision about a client's message, for every way in.
//!
//! [`decide`] takes the [steps](Step) in their order, up to the first that denies. A step reads the
//! [`Request`], and asks [`Facts`] for what is not in the message, such as the caller's marks. If
//! such a fact is missing, there is no decision yet: the gateway fetches the fact and asks again.
//! Nothing here has an effect. Approvals, quota and marks are the gateway's to carry out.

#![warn(clippy::wildcard_enum_match_arm)]

mod cost;
mod deciders;
mod facts;
mod inner;
mod pins;
mod rules;
mod server_limits;
mod webhooks;

pub use facts::{Answer, Fact, Facts, Marked, Pin, PolicyFacts, Unknown};

use crate::{
    admit::{Caller, Subject, named_pages},
    policy::{Budget, Denial, InnerTool, Policy, Prices, ServerLimit, Verdict},
    scan::Envelope,
};
use inner::Reach;
use std::borrow::Cow;

macro_rules! steps {
    ($($(#[doc = $text:literal])+ $step:ident,)+) => {
        /// The steps of a decision, in their order. Their comments are the manual's text.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Step {
            $($(#[doc = $text])+ $step,)+
        }

        impl Step {
            pub const ALL: &[(Self, &[&str])] = &[$((Self::$step, &[$($text),+]),)+];
        }
    };
}

steps! {
    /// An answer to a server's question is denied if it contains
    /// [a placeholder](masks.md#placeholders).
    Answers,
    /// The call's [scanners](scanners.md) read its arguments as masks and `set` have left them, and
    /// may deny it. The following steps judge the arguments as the scanners have rewritten them.
    Scanners,
    /// Without a policy, only `initialize`, `server/discover`, `ping` and notifications pass. Other
    /// [methods](protocol.md#methods) than `tools/call` pass unless `methods` forbids them.
    /// A hidden tool is denied, and so
    /// is an unlisted one under `default: deny`. Then come [the tool's rules](#the-order-of-rules),
    /// and the [posture](postures.md).
    Rules,
    /// If the tool [calls another](inner-calls.md), the inner call takes the previous step too, and
    /// then each of the following ones beside the outer call.
    InnerCall,
    /// A call is denied if it uses a name that [an override](definitions.md#overrides) has
    /// replaced, if its arguments contain a placeholder, or if the node cannot keep the caller's
    /// marks alive. So is [a webhook](events.md#webhooks) that is not allowed.
    Refusals,
    /// Under `pin: enforce`, a call is denied if its [definition has changed](definitions.md#pins).
    Pins,
    /// A call is denied if a [mask](masks.md) forbids its arguments, or `set` cannot be applied.
    Masks,
    /// The call's [deciders](deciders.md) are asked, and each must allow it.
    Deciders,
    /// If the server has changed its tools, the rules read the arguments with their new types.
    Types,
    /// Under [a budget](budgets.md), a call is denied if its cost is unknown or can never fit.
    Budget,
    /// Under [a server's own limit](server-limits.md), a call is denied if `max` is 0, or if it asks
    /// for a task that `max_in_flight` could not count.
    ServerLimits,
}

/// A message, with the rules that apply to it.
pub struct Request<'a> {
    /// As masks and `set` have left it.
    pub message: &'a Envelope<'a>,
    pub subject: Subject<'a>,
    pub caller: Caller<'a>,
    pub policy: Option<&'a Policy>,
    pub objections: Option<&'a Objections>,
    pub prices: Option<&'a Prices>,
    pub budget: Option<&'a Budget>,
    pub server_limits: &'a [ServerLimit],
    pub enforces_pins: bool,
    /// Its tool may be one that calls others, and something may then have a rule for those.
    pub may_name_tool: bool,
    /// It continues a call that is charged and in flight.
    pub is_resumed: bool,
}

impl<'a> Request<'a> {
    /// The pages of MCP Apps that it names. Their server's tools are needed to judge those.
    #[inline]
    pub fn pages(&self) -> Vec<Cow<'a, str>> {
        if let Subject::Items(message) = self.subject {
            named_pages(message)
        } else {
            Vec::new()
        }
    }
}

/// What was found against a message while it was edited. Each waits for its step, so that a hidden
/// tool is denied as hidden and in no other way.
#[derive(Default)]
pub struct Objections {
    /// Against its answers to the server's questions, even if its call is running.
    pub to_answers: Option<Denial<'static>>,
    /// Against the call, in any mode of its policy.
    pub to_call: Option<Denial<'static>>,
    /// By masks and `set`.
    pub of_masks: Option<Denial<'static>>,
}

pub struct Decision<'a> {
    pub verdict: Verdict<'a>,
    /// In millionths, if the call has a price.
    pub cost: Option<u64>,
    /// The deciders that have allowed the call.
    pub deciders: Vec<&'a str>,
    /// The tool that it reaches through its own. That tool's marks and masks apply too.
    pub inner: Option<Box<InnerTool>>,
    /// Why a posture held a call that the budget has then denied.
    held_for: Option<Box<str>>,
}

impl Decision<'_> {
    /// Why a posture denies or holds the call, or would outside shadow mode.
    #[inline]
    pub fn posture_reason(&self) -> Option<&str> {
        self.held_for.as_deref().or(self.verdict.posture_reason())
    }
}

/// Decides about a message, or returns the first fact that is missing for that.
#[inline]
pub fn decide<'a, F: Facts>(
    request: &Request<'a>,
    facts: &'a F,
) -> Result<Decision<'a>, F::Missing> {
    let decision = Decision {
        verdict: Verdict::free(None),
        cost: None,
        deciders: Vec::new(),
        inner: None,
        held_for: None,
    };
    let mut judge = Judge {
        request,
        facts,
        decision,
        reach: Reach::Nothing,
    };
    for (step, _) in Step::ALL {
        judge.take(*step)?;
        if judge.is_denied() {
            break;
        }
    }
    if let Some(denial) = request.objections.and_then(|all| all.of_masks.as_ref())
        && !request.is_resumed
    {
        // Masks that only record come last, so that the record names a decider's denial instead.
        judge.decision.verdict.record(denial.clone());
    }
    Ok(judge.decision)
}

/// A decision that is being made. Each step is one of its methods.
struct Judge<'j, 'a, F> {
    request: &'j Request<'a>,
    facts: &'a F,
    decision: Decision<'a>,
    reach: Reach<'a>,
}

impl<'a, F: Facts> Judge<'_, 'a, F> {
    /// Most steps concern few calls, so the conditions here keep the others on a short path.
    #[inline(always)]
    fn take(&mut self, step: Step) -> Result<(), F::Missing> {
        let request = self.request;
        let objections = request.objections;
        let policy = request.policy.filter(|_| !request.is_resumed);
        match step {
            Step::Answers => self.object(objections.map(|all| &all.to_answers)),
            Step::Scanners if objections.is_some() => {
                let denial = self.facts.scanned_arguments()?;
                self.object(Some(&denial));
            }
            Step::Rules => self.rules()?,
            Step::InnerCall if request.may_name_tool => self.inner_call()?,
            Step::Refusals if policy.is_some() => {
                self.object(objections.map(|all| &all.to_call));
                if matches!(request.subject, Subject::Items(_)) {
                    self.webhook();
                }
            }
            Step::Pins if policy.is_some() && request.enforces_pins => self.pins()?,
            Step::Masks if policy.is_some_and(|policy| !policy.shadows_guards()) => {
                self.object(objections.map(|all| &all.of_masks));
            }
            Step::Deciders if policy.is_some_and(|policy| !policy.uses.deciders.is_empty()) => {
                self.deciders()?;
            }
            Step::Types
                if request.caller.types.is_none()
                    && policy.is_some_and(Policy::reads_arguments) =>
            {
                self.types()?;
            }
            Step::Budget if request.prices.is_some() && !request.is_resumed => self.budget()?,
            Step::ServerLimits if !request.server_limits.is_empty() && !request.is_resumed => {
                self.server_limits();
            }
            Step::Scanners
            | Step::InnerCall
            | Step::Refusals
            | Step::Pins
            | Step::Masks
            | Step::Deciders
            | Step::Types
            | Step::Budget
            | Step::ServerLimits => {}
        }
        Ok(())
    }

    #[inline]
    fn object(&mut self, objection: Option<&Option<Denial<'static>>>) {
        if let Some(Some(denial)) = objection {
            self.deny(denial.clone());
        }
    }

    #[inline]
    fn is_denied(&self) -> bool {
        matches!(self.decision.verdict, Verdict::Deny(_))
    }

    /// In shadow mode the denial is only recorded.
    fn deny_by_policy(&mut self, denial: Denial<'a>) {
        if self.request.policy.is_some_and(Policy::is_shadow) {
            self.decision.verdict.record(denial);
        } else {
            self.deny(denial);
        }
    }

    #[cold]
    fn deny(&mut self, denial: Denial<'a>) {
        self.decision.verdict = Verdict::Deny(denial);
    }
}

#[cfg(test)]
mod tests;
