//! What each binding allows of the tools that are asked about. Thousands of people share a few
//! bindings, so each is judged once.

use daemon_base::view::{Binding, PinMode};
use proto::{
    admin::access::Access,
    identity::quoted,
    policy::{Budget, Dispatch, Policy, Requirements, ToolRisk},
    tool_risk::GuessedTools,
    trial::{Circumstances, Prospect, prospect},
};
use std::{collections::HashMap, ptr};

/// Most conditions that a row names.
const CONDITIONS_MAX: usize = 3;

/// A policy and a budget by their addresses, which stay as long as their view.
#[derive(PartialEq, Eq, Hash)]
struct Terms {
    policy: *const Policy,
    budget: Option<*const Budget>,
}

pub(super) struct Prospects<'a> {
    pub(super) listed: Option<&'a GuessedTools>,
    /// The tools that are asked about and not stopped, each with its risk if that is known.
    pub(super) asked: Vec<(&'a str, Option<ToolRisk>)>,
    pub(super) is_one_tool: bool,
    pub(super) at_ms: u64,
    pub(super) judged: Judged,
}

#[derive(Default)]
pub(super) struct Judged(HashMap<Terms, Vec<Prospect>>);

impl Prospects<'_> {
    /// The widest access to any of the tools, with its details. `None`: no call passes.
    pub(super) fn of(
        &mut self,
        binding: &Binding,
        has_claims: impl Fn(&Requirements) -> bool,
    ) -> Option<(Access, Vec<String>)> {
        let policy = binding.policy.as_deref()?;
        if !self.is_one_tool && self.listed.is_none() {
            let details = vec!["it depends on the tool".to_owned()];
            return Some((Access::UnderConditions, details));
        }
        let rules = &binding.server.rules;
        let budget = binding.budget.as_deref();
        let around = Circumstances {
            tools: self.listed.map(|tools| tools as _),
            enforces_pins: rules.pin == PinMode::Enforce,
            prices: rules.prices.as_deref(),
            server_limits: &rules.limits,
            budgets: &[budget],
            ..Circumstances::default()
        };
        let terms = Terms {
            policy,
            budget: budget.map(ptr::from_ref),
        };
        let judge = |(tool, risk): &(&str, Option<ToolRisk>)| {
            let direct = prospect(around, policy, tool, risk.as_ref(), self.at_ms);
            let listed = self.listed.filter(|_| self.is_one_tool);
            direct.or_else(|| through_another(around, policy, listed?, tool, self.at_ms))
        };
        let all = self.judged.0.entry(terms);
        let all = all.or_insert_with(|| self.asked.iter().filter_map(judge).collect());
        let open = all
            .iter()
            .filter(|prospect| has_claims(&prospect.requirements));
        let open: Vec<_> = open.collect();
        let widest = open.iter().min_by_key(|prospect| prospect.access)?;
        let details = if self.is_one_tool {
            conditions(&widest.requirements)
        } else {
            vec![tally(&open, self.listed.map_or(0, |tools| tools.0.len()))]
        };
        Some((widest.access, details))
    }
}

/// A tool that its server does not list may be behind one that calls others, where no pin stops
/// it (docs/src/inner-calls.md).
fn through_another(
    around: Circumstances<'_>,
    policy: &Policy,
    listed: &GuessedTools,
    tool: &str,
    at_ms: u64,
) -> Option<Prospect> {
    let tools = around.tools.filter(|tools| !tools.is_listed(tool))?;
    let is_denied = policy
        .requirements(tool, Some(&ToolRisk::unlisted()))
        .is_none();
    listed.0.iter().find_map(|(outer, guess)| {
        let dispatch = tools.dispatch(&outer.name, None);
        let is_judged =
            matches!(dispatch, Dispatch::By { is_sure: true, .. }) || policy.has_entry_for(tool);
        if dispatch == Dispatch::None || is_judged && is_denied {
            return None;
        }
        let mut found = prospect(around, policy, &outer.name, Some(&guess.risk()), at_ms)?;
        found.access = Access::UnderConditions;
        let way = format!("through the tool {}", quoted(&outer.name));
        found.requirements.conditions.insert(0, way);
        Some(found)
    })
}

fn conditions(requirements: &Requirements) -> Vec<String> {
    let all = &requirements.conditions;
    let mut named: Vec<_> = all.iter().take(CONDITIONS_MAX).cloned().collect();
    if all.len() > CONDITIONS_MAX {
        named.push(format!("and {} more", all.len() - CONDITIONS_MAX));
    }
    if requirements.always_asks && !all.is_empty() {
        named.push("each call needs an approval".to_owned());
    }
    named
}

/// For example `3 of 12 tools (2 yes, 1 with approval)`.
fn tally(open: &[&Prospect], tools: usize) -> String {
    let part = |access: Access| {
        let count = open
            .iter()
            .filter(|prospect| prospect.access == access)
            .count();
        (count > 0).then(|| format!("{count} {}", access.as_str()))
    };
    let parts: Vec<_> = Access::ALL.into_iter().filter_map(part).collect();
    match parts.len() {
        1 => format!("{} of {tools} tools", open.len()),
        _ => format!("{} of {tools} tools ({})", open.len(), parts.join(", ")),
    }
}
