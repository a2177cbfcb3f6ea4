//! What a policy says about a call that reaches a tool through another (docs/src/inner-calls.md).

use super::{
    arguments::index,
    call::Usage,
    compile::{Check, Members, Plan, Policy, Rules, Step},
    condition::Condition,
    decision::{Code, Denial, Hold, Verdict},
    dispatch::{Dispatch, InnerTool},
    ir::{Target, TargetKind, Test},
    path::Segment,
    risk::Rating,
    text,
};
use crate::{mask::MaskSide, names::fold};
use proto_ledger::limit::Limit;
use std::sync::Arc;

impl Policy {
    /// Whether a call could escape one of its rules by going through another tool.
    #[inline]
    pub fn follows_inner_calls(&self) -> bool {
        self.follows_inner_calls
    }

    /// Whether an entry or `hide` matches this name. The entry `*` does not show that it is a
    /// tool's.
    pub fn has_entry_for(&self, tool: &str) -> bool {
        self.judging_rules().any(|rules| {
            rules.tools.matching(tool).any(|entry| &*entry.name != "*")
                || rules.hidden.find(tool).is_some()
        })
    }

    /// The limits that count the calls of every tool.
    pub fn limits_of_all_tools(&self) -> impl Iterator<Item = &Arc<Limit>> {
        let singles = self.each().filter_map(|policy| match &policy.members {
            Members::One(rules) => Some((policy, rules)),
            Members::Several(_) => None,
        });
        singles.flat_map(|(policy, rules)| {
            rules
                .for_all
                .steps
                .iter()
                .filter_map(|step| match &step.what {
                    Check::Charge(charge, ..) => policy.limits.get(charge.index),
                    Check::Deny | Check::Require(_) | Check::DenyIf(_) | Check::Approve(_) => None,
                })
        })
    }

    /// Whether masks, scans or `set` apply to the arguments of this tool.
    pub fn edits_arguments_of(&self, name: &str) -> bool {
        let kind = TargetKind::Tool;
        self.guards(Target { kind, name }).iter().any(|guards| {
            !guards.set.is_empty()
                || guards.masks.iter().any(|mask| mask.side == MaskSide::Args)
                || guards.scans.iter().any(|scan| scan.side == MaskSide::Args)
        })
    }

    /// Whether a call of this tool cannot be judged without its arguments.
    pub fn needs_arguments_of(&self, name: &str) -> bool {
        let kind = TargetKind::Tool;
        let reads = |rules: &Rules| {
            let mut plans = rules.plan(name).unwrap_or_default().into_iter();
            !rules.for_all.paths.is_empty()
                || plans.any(|plan| {
                    !plan.paths.is_empty() || plan.steps.iter().any(|step| step.hides_arguments())
                })
        };
        self.rules().any(reads)
            || self.edits_arguments_of(name)
            || !self.deciders_of(Target { kind, name }).is_empty()
    }

    /// Whether rules change or hide arguments of this tool, which they cannot do within JSON text.
    pub fn rewrites_arguments_of(&self, name: &str) -> bool {
        self.edits_arguments_of(name) || !self.hidden_arguments(name).is_empty()
    }

    /// Whether `unchecked_calls` frees the calls of this tool from the rules of all others.
    pub fn leaves_calls_unchecked(&self, tool: &str) -> bool {
        self.rules()
            .all(|rules| !rules.has_rules_beyond(tool) || rules.unchecked.find(tool).is_some())
    }

    /// Whether a call of `tool` would escape a rule if it reached any other tool unseen.
    pub fn has_rules_beyond(&self, tool: &str) -> bool {
        self.rules().any(|rules| rules.has_rules_beyond(tool))
    }

    /// Denies a call that names other tools under `keys` and cannot be followed, if a rule would
    /// escape and the policy has not taken care of that. `is_ruled`: a rule outside it would.
    pub fn untraceable_denial(
        &self,
        tool: &str,
        keys: &[String],
        is_ruled: bool,
    ) -> Option<Denial<'_>> {
        self.first_denial(|rules| {
            if !is_ruled && !rules.has_rules_beyond(tool) || rules.lets_call_others(tool, keys) {
                return None;
            }
            let message = format!(
                "The tool {} calls other tools in a way that their rules cannot follow: call those directly",
                text::quoted(tool)
            );
            Some(Denial::of_inner_call(tool, message))
        })
    }

    /// Under `default: deny`, denies a tool that only has the shape of one that calls others,
    /// unless its entry has taken care of that. A name in its call may be a tool's that nobody has
    /// listed, or something else, so the default can neither judge it nor let it pass.
    pub fn doubt_denial(&self, tool: &str, dispatch: &Dispatch) -> Option<Denial<'_>> {
        let keys = match dispatch {
            Dispatch::By {
                name_key,
                is_sure: false,
                ..
            } => std::slice::from_ref(name_key),
            Dispatch::Untraceable {
                keys,
                is_sure: false,
            } => keys,
            Dispatch::By { .. } | Dispatch::Untraceable { .. } | Dispatch::None => return None,
        };
        self.first_denial(|rules| {
            if rules.unlisted.is_some() || rules.lets_call_others(tool, keys) {
                return None;
            }
            let message = format!(
                "The tool {} may call other tools, which the policy denies by default: its operator must allow that",
                text::quoted(tool)
            );
            let listing = keys.first().map_or_else(String::new, |key| {
                format!("list the allowed values of its argument {} under `require` with `op: in`, or ", text::quoted(key))
            });
            let remedy = format!("To allow `{tool}`, {listing}add `unchecked_calls: allow` to its entry");
            Some(Denial {
                remedy: Some(remedy.into()),
                ..Denial::of_inner_call(tool, message)
            })
        })
    }

    /// Whether an exception from the baseline spells out this call, and so was given for the tool
    /// that it names too.
    pub fn excepts_inner_call(&self, tool: &str, name_key: &str, arguments: Option<&[u8]>) -> bool {
        let excepted = arguments.and_then(|json| self.exceptions()?.excepted_call(tool, json));
        excepted.is_some_and(|call| call.arguments.contains_key(name_key) && call.any.is_empty())
    }

    /// Lets the postures restrict a call that may reach any tool.
    pub fn with_unknown_tool<'a>(
        &'a self,
        verdict: Verdict<'a>,
        tool: &str,
        asks_user: bool,
    ) -> Verdict<'a> {
        self.rules().fold(verdict, |verdict, rules| {
            match rules.restrictions_of(None, None, || Rating::unknown("it can be any other tool"))
            {
                Some(found) => rules.restricted(verdict, found.of_named_tool(), tool, asks_user),
                None => verdict,
            }
        })
    }

    /// One verdict about a call from those about its outer and its inner tool.
    pub fn with_inner_verdict<'a>(
        &'a self,
        [mut outer, mut verdict]: [Verdict<'a>; 2],
        (tool, inner): (&str, &InnerTool),
        usage: &dyn Usage,
        unix_ms: u64,
    ) -> Verdict<'a> {
        // A limit that covers both tools counts the call as it would count the direct one.
        if let (Some(charges), Some(of_inner)) = (outer.charges(), verdict.charges()) {
            charges.retain(|charge| {
                of_inner
                    .iter()
                    .all(|other| other.limit.identity != charge.limit.identity)
            });
        }
        let mut all = Hold::default();
        if let Err(denial) = all.join(outer).and_then(|()| all.join(verdict)) {
            return Verdict::Deny(denial);
        }
        let hidden = self.hidden_arguments(&inner.name).into_iter();
        all.inner_hide = hidden.filter_map(|path| inner.outer_path(path)).collect();
        self.concluded(all, tool, usage, unix_ms)
    }
}

impl Denial<'_> {
    /// For a call of `tool` that the rules of the tools which it reaches cannot follow.
    pub fn of_inner_call(tool: &str, message: impl Into<String>) -> Self {
        let remedy =
            format!("To let `{tool}` call any tool, add `unchecked_calls: allow` to its entry");
        Self {
            remedy: Some(remedy.into()),
            ..Self::new(Code::Rule, "(inner call)", message.into())
        }
    }
}

impl Rules {
    fn has_rules_beyond(&self, tool: &str) -> bool {
        self.ruled_entries.iter().any(|name| name != tool)
    }

    /// A mere entry does not show that the author has thought of the other tools, since every draft
    /// has one. Nor does a rule against some of them, which would otherwise let all others pass.
    fn lets_call_others(&self, tool: &str, keys: &[String]) -> bool {
        let is_own = |step: &Arc<Step>| {
            !self
                .for_all
                .steps
                .iter()
                .any(|other| Arc::ptr_eq(step, other))
        };
        let takes_care = |plan: &Plan| {
            (plan.steps.iter())
                .any(|step| step.always_asks() || is_own(step) && lists_names(plan, step, keys))
        };
        let plans = self.plan(tool).unwrap_or_default();
        self.unchecked.find(tool).is_some() || plans.iter().any(|plan| takes_care(plan))
    }
}

/// Whether a rule requires that every name under one of these keys is among those that it lists.
fn lists_names(plan: &Plan, step: &Step, keys: &[String]) -> bool {
    let is_naming = |key: &str| {
        keys.iter()
            .any(|name| fold(name.as_bytes()) == fold(key.as_bytes()))
    };
    let lists = |condition: &Condition| {
        let (argument, test) = match condition {
            Condition::Argument(argument, test) => (argument, Some(test)),
            Condition::Elements(argument) => (argument, plan.paths.test_of(argument.index)),
            Condition::Counter(..) => return false,
        };
        let mut on_path = argument
            .path
            .segments()
            .iter()
            .filter_map(|segment| match segment {
                Segment::Key(key) => Some(&**key),
                Segment::Each => None,
            });
        test.is_some_and(|test| matches!(test.test, Test::In(_) | Test::Like(_)))
            && on_path.clone().all(|key| index(key).is_none())
            && on_path.next_back().is_some_and(is_naming)
    };
    step.after.is_empty() && matches!(&step.what, Check::Require(all) if all.iter().any(lists))
}
