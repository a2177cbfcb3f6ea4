//! Gives `proto::decide` what this node knows about a call.
//!
//! Where a fact is lacking, the answer is a [`NeededFact`]. `call/facts` gets that one, and the
//! message is decided again.

use super::{checks::Checks, definition::Listed, prepare::ArgumentScan, rating::Doubts};
use crate::{
    gateway::request::{context::NeededFact, scan_report::ScanRefusal, stopped},
    rules::deciders::Question,
    servers::catalog::{Definition, Snapshot},
};
use proto::{
    decide::{Answer, Fact, Facts, Marked, Pin, Unknown},
    identity::Claims,
    mcp::DefinitionKind,
    policy::{
        ArgumentTypes, Denial, Dispatch, InnerTool, PageOwner, Policy, Rating, Target, TargetKind,
        Usage,
    },
    tool_risk::dispatch_of_call,
};
use std::{cell::OnceCell, time::Duration};

/// A server may take a change back, so a list that is older than this is requested again before a
/// call is denied for it.
const CHANGED_LIFE: Duration = Duration::from_secs(1);

pub(super) struct NodeFacts<'s> {
    checks: &'s Checks<'s>,
    snapshot: Option<&'s Snapshot>,
    pub doubts: Doubts<'s>,
    claims: OnceCell<Box<Claims>>,
    inner_arguments: OnceCell<Box<[u8]>>,
}

impl Checks<'_> {
    #[inline]
    pub(super) fn node_facts<'s>(&'s self, snapshot: Option<&'s Snapshot>) -> NodeFacts<'s> {
        NodeFacts {
            checks: self,
            snapshot,
            doubts: Doubts::Count,
            claims: OnceCell::new(),
            inner_arguments: OnceCell::new(),
        }
    }
}

impl<'s> NodeFacts<'s> {
    fn named_definition(&self, tool: &str) -> Listed<'s> {
        self.or_last_known(self.checks.definition_of_named(self.snapshot, tool), tool)
    }

    /// If the policy does not let the gateway list, or the call is running, the last list must do.
    fn or_last_known(&self, listed: Listed<'s>, tool: &str) -> Listed<'s> {
        match listed {
            Err(Unknown::Missing(_))
                if !self.checks.may_list_tools() || !self.checks.starts_call() =>
            {
                Ok(self.snapshot.and_then(|all| Some(all.last_known(tool)?.0)))
            }
            listed => listed,
        }
    }
}

/// What the tool of this `name` makes of a page, for a request and for a list alike.
pub(super) fn page_owner(policy: &Policy, uri: &str, name: &str, tool: &Definition) -> PageOwner {
    policy.page_owner(uri, name, tool.pages(), tool.guess().settled.mildest())
}

impl Facts for NodeFacts<'_> {
    type Missing = NeededFact;

    fn counters(&self) -> &dyn Usage {
        self.checks.shared.limiter.usage()
    }

    fn claims(&self) -> Option<&Claims> {
        let person = self.checks.context.caller.person.as_ref()?;
        Some(self.claims.get_or_init(|| person.claims().into()))
    }

    fn marks(&self, names: &[String]) -> Result<Marked, NeededFact> {
        let policy = self.checks.binding.policy.as_ref();
        let last_ms = policy.map_or(0, |policy| policy.uses.marks_last_ms);
        Ok(match &self.checks.facts().marks {
            None => return Err(NeededFact::Marks),
            Some(Err(_)) => Marked::Unreadable,
            Some(Ok(page)) if !page.has_all(names, last_ms) => Marked::No,
            Some(Ok(page)) if page.has_earned(names) => Marked::Yes,
            Some(Ok(_)) => Marked::Presumed,
        })
    }

    fn asks_user(&self) -> bool {
        self.checks.asks_user
    }

    #[inline]
    fn rating(&self, tool: &str, arguments: Option<&[u8]>) -> Fact<Rating, NeededFact> {
        (self.checks).rating(self.snapshot, tool, arguments, self.doubts)
    }

    fn dispatch(&self, tool: &str, arguments: Option<&[u8]>) -> Fact<Dispatch, NeededFact> {
        let listed = self
            .named_definition(tool)?
            .and_then(|definition| definition.guess().calls.clone());
        Ok(listed.unwrap_or_else(|| dispatch_of_call(tool, arguments)))
    }

    fn is_listed(&self, tool: &str) -> Fact<bool, NeededFact> {
        Ok(self.named_definition(tool)?.is_some())
    }

    fn inner_types(&self, tool: &str) -> Option<&ArgumentTypes> {
        self.named_definition(tool).ok()??.types()
    }

    fn keep(&self, arguments: Box<[u8]>) -> &[u8] {
        self.inner_arguments.get_or_init(|| arguments)
    }

    fn stop(&self, tool: &str) -> Option<Denial<'static>> {
        let checks = self.checks;
        stopped::of_tool(checks.shared, checks.view, &checks.context.caller, tool)
    }

    fn edited_for(&self, inner: &InnerTool) -> Result<(), NeededFact> {
        let is_edited = self.checks.facts().inner.as_ref() == Some(inner);
        is_edited
            .then_some(())
            .ok_or_else(|| NeededFact::EditsFor(inner.clone().into()))
    }

    #[inline]
    fn renewed_types(&self, tool: &str) -> Fact<(), NeededFact> {
        if !self.checks.starts_call() || !self.snapshot.is_some_and(|all| all.is_outdated(tool)) {
            return Ok(());
        }
        self.or_last_known(self.checks.definition(self.snapshot, tool), tool)
            .map(drop)
    }

    fn is_schema_withheld(&self, tool: &str) -> Fact<bool, NeededFact> {
        let snapshot = self.snapshot.filter(|_| self.checks.starts_call());
        match self.checks.definition_of_named(snapshot, tool) {
            Err(Unknown::Missing(_)) if !self.checks.may_list_tools() => Ok(true),
            listed => listed.map(|_| false),
        }
    }

    fn schema(&self, target: Target<'_>) -> Fact<Option<&[u8]>, NeededFact> {
        let tools = self.snapshot.filter(|_| target.kind == TargetKind::Tool);
        self.or_last_known(self.checks.definition(tools, target.name), target.name)?;
        let best = tools.and_then(|tools| self.checks.best_definition(tools, target.name));
        Ok(best.map(Definition::schema))
    }

    fn page_owner(&self, uri: &str, policy: &Policy) -> Fact<PageOwner, NeededFact> {
        let mut owner = PageOwner::None;
        let Some(snapshot) = self.snapshot else {
            return Ok(owner);
        };
        for name in snapshot.tools_with_page(uri) {
            if let Some(tool) = self.named_definition(name)? {
                owner = owner.max(page_owner(policy, uri, name, tool));
            }
        }
        // A server may name pages only to clients that can show them, so any other answer needs a
        // list that this request has asked for.
        match &self.checks.facts().listed {
            _ if owner == PageOwner::Allowed => Ok(owner),
            Some(Ok(own)) if own.key == snapshot.key => Ok(owner),
            Some(Err(why)) => Err(Unknown::ListFailed(why.clone())),
            _ if !self.checks.may_list_tools() || !self.checks.starts_call() => Ok(owner),
            _ => Err(Unknown::Missing(NeededFact::List(
                snapshot.key.clone().into(),
            ))),
        }
    }

    fn pin(&self, kind: DefinitionKind, name: Option<&str>) -> Fact<Pin, NeededFact> {
        let checks = self.checks;
        let server = &checks.binding.server.name;
        if checks.facts().pins.is_none() && !checks.shared.pins.is_confirmed(server) {
            return Err(Unknown::Missing(NeededFact::Pins));
        }
        let pins = checks.shared.pins.of(server);
        pins.is_read().then_some(()).ok_or(Unknown::PinsUnread)?;
        let Some(name) = name else {
            return Ok(Pin::Accepted);
        };
        let accepts = |listed: &Definition| pins.accepts_all(kind, name, listed.digests());
        let mut listed = checks.definition(self.snapshot, name)?;
        if listed.is_some_and(|listed| !accepts(listed)) {
            listed = checks.definition_within(self.snapshot, name, CHANGED_LIFE)?;
        }
        match (listed.map(accepts), checks.facts().are_pins_stored) {
            (None, _) => Ok(Pin::Unlisted),
            (Some(false), _) => Ok(Pin::Changed),
            (_, None) if pins.has_unstored(kind) => {
                Err(Unknown::Missing(NeededFact::StoredPins(kind)))
            }
            (_, Some(false)) if pins.has_unstored(kind) => Ok(Pin::Unstored),
            _ => Ok(Pin::Accepted),
        }
    }

    fn scanned_arguments(&self) -> Result<Option<Denial<'static>>, NeededFact> {
        match self
            .checks
            .prepared
            .and_then(|prepared| prepared.scan.as_deref())
        {
            Some(ArgumentScan::Due(task)) => Err(NeededFact::Scan(task.clone().into())),
            Some(ArgumentScan::Done(report)) => {
                Ok(report.refusal.as_ref().map(ScanRefusal::denial))
            }
            None => Ok(None),
        }
    }

    fn allows_webhook(&self, origin: &str) -> bool {
        self.checks.binding.server.rules.allows_webhook(origin)
    }

    fn answers(
        &self,
        deciders: &[&str],
        target: Target<'_>,
        arguments: Option<&[u8]>,
    ) -> Result<Vec<Option<Answer>>, NeededFact> {
        let caller = &self.checks.context.caller;
        let question = Question {
            grant: caller.grant.name(),
            person: (caller.person.as_ref()).map(|person| (&*person.subject, person.claims())),
            method: self.checks.message.method,
            server: &caller.server,
            target,
            arguments,
        };
        let question = question.to_json();
        let answer = |name: &&str| {
            let mut all = self.checks.facts().answers.iter();
            let (.., answer) =
                all.find(|(decider, asked, _)| decider == name && *asked == question)?;
            Some(answer.clone())
        };
        let answers: Option<_> = deciders.iter().map(answer).collect();
        let names = deciders.iter().map(|name| (*name).to_owned());
        answers.ok_or_else(|| NeededFact::Answers(names.collect(), question))
    }
}
