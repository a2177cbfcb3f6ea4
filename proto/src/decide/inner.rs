//! The step that judges the tool which a call reaches through its own (docs/src/inner-calls.md).

use super::{Fact, Facts, Judge, PolicyFacts, Request, Unknown};
use crate::{
    admit::{Caller, Subject, admit},
    policy::{
        ArgumentTypes, Code, Denial, Dispatch, InnerFacts, InnerTool, NamedTool, Policy, Verdict,
        names_under,
    },
};
use std::{borrow::Cow, iter::once};

const RULE: &str = "(inner call)";
/// What the agent is told if an unclear name is denied.
pub(super) const UNCLEAR: &str = "It is not clear which tool this call is for: give the name once, as a \
    plain text, and name no tool that calls others in turn";

/// What a call reaches beside its own tool. The later steps judge that too.
pub(super) enum Reach<'a> {
    Nothing,
    /// Its tool surely calls another, and the call names none.
    Unnamed,
    /// It could be any tool. `is_sure` is as in [`Dispatch::By`].
    Unclear {
        is_sure: bool,
    },
    Untraceable(Vec<String>),
    Tool(Box<InnerCall<'a>>),
}

pub(super) struct InnerCall<'a> {
    pub tool: InnerTool,
    /// The tool's name as it stands in the message, which outlives the decision.
    pub name: &'a str,
    /// `None`: they cannot be read.
    pub arguments: Option<&'a [u8]>,
    pub types: Option<&'a ArgumentTypes>,
    pub is_listed: bool,
}

impl<'a, F: Facts> Judge<'_, 'a, F> {
    #[inline(never)]
    pub(super) fn inner_call(&mut self) -> Result<(), F::Missing> {
        let request = self.request;
        let Some((policy, tool)) = request.policy.zip(request.subject.tool()) else {
            return Ok(());
        };
        self.follow(policy, tool)?;
        if self.is_denied() {
            return Ok(());
        }
        let inner = match &self.reach {
            Reach::Tool(inner) => Some((inner.name, inner.arguments)),
            Reach::Nothing | Reach::Unnamed | Reach::Unclear { .. } | Reach::Untraceable(_) => None,
        };
        for (tool, arguments) in once((tool, request.message.arguments)).chain(inner) {
            // `follow` has asked for the same fact, and has acted if it cannot be had.
            if let Ok(dispatch) = self.facts.dispatch(tool, arguments)
                && let Some(denial) = policy.doubt_denial(tool, &dispatch)
            {
                self.deny_by_policy(denial);
                break;
            }
        }
        Ok(())
    }

    /// Finds what the call reaches, and judges that.
    fn follow(&mut self, policy: &'a Policy, tool: &str) -> Result<(), F::Missing> {
        let request = self.request;
        match self.reach_of_call(tool) {
            Ok(reach) => self.reach = reach,
            Err(Unknown::Missing(fact)) => return Err(fact),
            Err(Unknown::ListFailed(why)) if self.enforces_any_rule(policy) => {
                let message = format!(
                    "It is not known whether this call reaches another tool, because its server's list of tools has failed: {why}"
                );
                self.deny(Denial::for_now(Code::Unreachable, RULE, message));
            }
            Err(Unknown::ListFailed(_) | Unknown::PinsUnread) => {}
        }
        let denial = match &self.reach {
            Reach::Nothing | Reach::Unnamed => None,
            Reach::Unclear { .. } => policy
                .has_rules_beyond(tool)
                .then(|| Denial::new(Code::Rule, RULE, UNCLEAR)),
            Reach::Untraceable(keys) => {
                let names = names_under(keys, request.message.arguments).unwrap_or_default();
                if let Some(stop) = names.iter().find_map(|name| self.facts.stop(name)) {
                    self.deny(stop);
                    return Ok(());
                }
                policy.untraceable_denial(tool, keys, false)
            }
            Reach::Tool(_) => return self.judge_inner(policy, tool),
        };
        if let Some(denial) = denial {
            self.deny_by_policy(denial);
        }
        if matches!(
            self.reach,
            Reach::Unnamed | Reach::Unclear { is_sure: true }
        ) && !self.is_denied()
        {
            let verdict = std::mem::replace(&mut self.decision.verdict, Verdict::free(None));
            self.decision.verdict = policy.with_unknown_tool(verdict, tool, self.facts.asks_user());
        }
        Ok(())
    }

    /// Whether anything would be enforced on an inner call.
    fn enforces_any_rule(&self, policy: &Policy) -> bool {
        let request = self.request;
        policy.follows_inner_calls() && !policy.is_shadow()
            || policy.enforces_posture()
            || request.enforces_pins
            || request.prices.is_some() && request.budget.is_some()
            || (request.server_limits.iter()).any(|own| !own.tools.is_empty())
    }

    fn reach_of_call(&self, tool: &str) -> Fact<Reach<'a>, F::Missing> {
        Ok(match self.reach_of(tool, self.request.message.arguments)? {
            Reach::Tool(inner)
                if !matches!(self.reach_of(inner.name, inner.arguments)?, Reach::Nothing) =>
            {
                Reach::Unclear { is_sure: true }
            }
            reach @ (Reach::Nothing
            | Reach::Unnamed
            | Reach::Unclear { .. }
            | Reach::Untraceable(_)
            | Reach::Tool(_)) => reach,
        })
    }

    fn reach_of(&self, tool: &str, arguments: Option<&'a [u8]>) -> Fact<Reach<'a>, F::Missing> {
        let (name_key, arguments_key, is_sure) = match self.facts.dispatch(tool, arguments)? {
            Dispatch::Untraceable { keys, is_sure }
                if is_sure || self.names_tool(&keys, arguments)? =>
            {
                return Ok(Reach::Untraceable(keys));
            }
            Dispatch::None | Dispatch::Untraceable { .. } => return Ok(Reach::Nothing),
            Dispatch::By {
                name_key,
                arguments_key,
                is_sure,
            } => (name_key, arguments_key, is_sure),
        };
        let is_outer = Some(tool) == self.request.subject.tool();
        let mut named = NamedTool::under(&name_key, arguments);
        if named == NamedTool::Missing {
            let default = self
                .facts
                .inner_types(tool)
                .and_then(|types| types.default_text(&name_key));
            named = default.map_or(named, NamedTool::Name);
        }
        let name = match named {
            NamedTool::Name(Cow::Borrowed(name)) if is_sure || self.is_tool(name)? => name,
            NamedTool::Missing if is_sure => return Ok(Reach::Unnamed),
            // Arguments that cannot be read may name any tool.
            NamedTool::Missing if arguments.is_none() && !is_outer => {
                return Ok(Reach::Unclear { is_sure });
            }
            NamedTool::Name(Cow::Owned(_)) | NamedTool::Unclear
                if is_sure || self.names_tool(std::slice::from_ref(&name_key), arguments)? =>
            {
                return Ok(Reach::Unclear { is_sure });
            }
            NamedTool::Name(_) | NamedTool::Missing | NamedTool::Unclear => {
                return Ok(Reach::Nothing);
            }
        };
        let tool = InnerTool {
            name: name.to_owned(),
            name_key,
            arguments_key,
        };
        let in_text = || {
            let is_enough = |policy: &Policy| is_outer && !policy.rewrites_arguments_of(name);
            self.request.policy.filter(|policy| is_enough(policy))?;
            Some(self.facts.keep(tool.arguments_in_text(arguments)?))
        };
        Ok(Reach::Tool(Box::new(InnerCall {
            name,
            arguments: tool.arguments(arguments).or_else(in_text),
            types: self.facts.inner_types(name),
            is_listed: self.facts.is_listed(name)?,
            tool,
        })))
    }

    /// A tool that only has the shape may name anything else, such as a function in a cloud. Its
    /// call is followed only if the name is known to be a tool's.
    fn is_tool(&self, name: &str) -> Fact<bool, F::Missing> {
        let Request { policy, prices, .. } = self.request;
        Ok(policy.is_some_and(|policy| policy.has_entry_for(name))
            || prices.is_some_and(|prices| prices.has_entry_for(name))
            || (self.request.server_limits.iter()).any(|own| own.names(name))
            || self.facts.stop(name).is_some()
            || self.facts.is_listed(name)?)
    }

    /// Whether a text under one of these keys may be the name of a tool.
    fn names_tool(&self, keys: &[String], arguments: Option<&[u8]>) -> Fact<bool, F::Missing> {
        let Some(names) = names_under(keys, arguments) else {
            return Ok(true);
        };
        for name in names {
            if self.is_tool(&name)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn judge_inner(&mut self, policy: &'a Policy, tool: &str) -> Result<(), F::Missing> {
        let request = self.request;
        let Reach::Tool(inner) = &self.reach else {
            return Ok(());
        };
        self.decision.inner = Some(inner.tool.clone().into());
        if let Some(stop) = self.facts.stop(inner.name) {
            self.deny(stop);
            return Ok(());
        }
        if inner.arguments.is_none() && policy.needs_arguments_of(inner.name) {
            if !policy.leaves_calls_unchecked(tool) {
                let message = "The rules of the named tool read its arguments: give those as one object, or call it directly";
                self.deny_by_policy(Denial::of_inner_call(tool, message));
            }
            return Ok(());
        }
        if policy.edits_arguments_of(inner.name) {
            self.facts.edited_for(&inner.tool)?;
        }
        let subject = Subject::ToolCall {
            tool: inner.name,
            arguments: inner.arguments,
            is_task: request.message.task,
            is_answer: request.subject.is_answer(),
        };
        let caller = Caller {
            types: inner.types,
            ..request.caller
        };
        let mut lent = PolicyFacts::new(self.facts, &subject);
        lent.inner = Some(InnerFacts {
            is_excepted: policy.excepts_inner_call(
                tool,
                &inner.tool.name_key,
                request.message.arguments,
            ),
        });
        let outer = std::mem::replace(&mut self.decision.verdict, Verdict::free(None));
        let verdicts = [outer, admit(&subject, Some(policy), &caller, &lent)];
        self.decision.verdict =
            policy.with_inner_verdict(verdicts, (tool, &inner.tool), &lent, caller.unix_ms);
        self.heed(lent)
    }
}
