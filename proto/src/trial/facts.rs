//! The facts of a trial: all counters are zero, deciders and scanners agree, and its user gives the rest.

use super::{Circumstances, Trial};
use crate::{
    decide::{Answer, Fact, Facts, Marked, Pin},
    identity::Claims,
    mcp::DefinitionKind,
    policy::{
        ArgumentTypes, Denial, Dispatch, InnerTool, PageOwner, Policy, Rating, Risk, Target,
        TargetKind, Usage,
    },
    scan::Value,
};
use proto_ledger::limit::{CounterKey, Limit};
use std::cell::{Cell, OnceCell};

pub(super) struct GivenFacts<'a> {
    around: Circumstances<'a>,
    trial: &'a Trial<'a>,
    /// The risk of a tool whose definition is not given.
    risk: Risk,
    edited_for: Option<&'a InnerTool>,
    /// Of the called tool, and of the one that it calls.
    types: [OnceCell<Option<ArgumentTypes>>; 2],
    inner_arguments: OnceCell<Box<[u8]>>,
    /// Set when a rule has missed an argument while no definitions are given.
    pub lacks_schema: Cell<bool>,
    /// Set when a page passes only if an allowed tool names it.
    pub lacks_pages: Cell<bool>,
    /// Set when a rule has read a counter.
    pub lacks_counts: Cell<bool>,
}

impl<'a> GivenFacts<'a> {
    pub fn new(
        around: Circumstances<'a>,
        trial: &'a Trial<'a>,
        risk: Risk,
        edited_for: Option<&'a InnerTool>,
    ) -> Self {
        Self {
            around,
            trial,
            risk,
            edited_for,
            types: Default::default(),
            inner_arguments: OnceCell::new(),
            lacks_schema: Cell::new(false),
            lacks_pages: Cell::new(false),
            lacks_counts: Cell::new(false),
        }
    }
}

impl Circumstances<'_> {
    pub(super) fn types(&self, target: Target<'_>) -> Option<ArgumentTypes> {
        let tools = self.tools.filter(|_| target.kind == TargetKind::Tool)?;
        let mut parts = usize::MAX;
        ArgumentTypes::read(
            Value::new(tools.schema(target.name)?.as_bytes()),
            &mut parts,
        )
    }
}

impl Usage for GivenFacts<'_> {
    fn used(&self, _: &Limit, _: CounterKey, _: u64) -> u64 {
        self.lacks_counts.set(true);
        0
    }

    fn known_refusal(&self, _: &Limit, _: CounterKey, _: u64, _: u64) -> Option<Option<u64>> {
        None
    }
}

impl Facts for GivenFacts<'_> {
    /// The inner tool for which the arguments must be edited first.
    type Missing = InnerTool;

    fn counters(&self) -> &dyn Usage {
        self
    }

    fn claims(&self) -> Option<&Claims> {
        self.trial.claims
    }

    fn marks(&self, names: &[String]) -> Result<Marked, InnerTool> {
        let has_all = names.iter().all(|name| self.trial.marks.contains(name));
        Ok(if has_all { Marked::Yes } else { Marked::No })
    }

    fn asks_user(&self) -> bool {
        false
    }

    fn rating(&self, tool: &str, arguments: Option<&[u8]>) -> Fact<Rating, InnerTool> {
        let rating = self.around.tools.map(|tools| tools.rating(tool, arguments));
        Ok(rating.unwrap_or(Rating::declared(self.risk)))
    }

    fn dispatch(&self, tool: &str, arguments: Option<&[u8]>) -> Fact<Dispatch, InnerTool> {
        Ok(match (self.around.tools, self.around.dispatch_of_call) {
            (Some(tools), _) => tools.dispatch(tool, arguments),
            (None, Some(of_call)) => of_call(tool, arguments),
            (None, None) => Dispatch::None,
        })
    }

    fn is_listed(&self, tool: &str) -> Fact<bool, InnerTool> {
        Ok(self.around.tools.is_some_and(|tools| tools.is_listed(tool)))
    }

    fn inner_types(&self, name: &str) -> Option<&ArgumentTypes> {
        let target = Target {
            name,
            ..self.trial.target
        };
        self.types[usize::from(name != self.trial.target.name)]
            .get_or_init(|| self.around.types(target))
            .as_ref()
    }

    fn keep(&self, arguments: Box<[u8]>) -> &[u8] {
        self.inner_arguments.get_or_init(|| arguments)
    }

    fn stop(&self, _: &str) -> Option<Denial<'static>> {
        None
    }

    fn edited_for(&self, inner: &InnerTool) -> Result<(), InnerTool> {
        (self.edited_for == Some(inner))
            .then_some(())
            .ok_or_else(|| inner.clone())
    }

    fn renewed_types(&self, _: &str) -> Fact<(), InnerTool> {
        Ok(())
    }

    fn is_schema_withheld(&self, _: &str) -> Fact<bool, InnerTool> {
        self.lacks_schema.set(self.around.tools.is_none());
        Ok(false)
    }

    fn schema(&self, _: Target<'_>) -> Fact<Option<&[u8]>, InnerTool> {
        Ok(None)
    }

    fn page_owner(&self, _: &str, _: &Policy) -> Fact<PageOwner, InnerTool> {
        self.lacks_pages.set(true);
        Ok(PageOwner::Allowed)
    }

    fn pin(&self, _: DefinitionKind, name: Option<&str>) -> Fact<Pin, InnerTool> {
        let name = name.unwrap_or_default();
        Ok(match self.around.tools {
            Some(tools) if tools.is_withheld(name) => Pin::Changed,
            Some(tools) if self.around.enforces_pins && !tools.is_listed(name) => Pin::Unlisted,
            Some(_) | None => Pin::Accepted,
        })
    }

    fn scanned_arguments(&self) -> Result<Option<Denial<'static>>, InnerTool> {
        Ok(None)
    }

    fn answers(
        &self,
        deciders: &[&str],
        _: Target<'_>,
        _: Option<&[u8]>,
    ) -> Result<Vec<Option<Answer>>, InnerTool> {
        Ok(vec![Some(Answer::Allow); deciders.len()])
    }
}
