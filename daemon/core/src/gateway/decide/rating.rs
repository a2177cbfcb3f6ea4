//! Finds the risk of a call for a posture, from the definitions that its server has listed.

use super::checks::Checks;
use crate::{
    gateway::request::{
        context::{Facts, NeededFact},
        recent_risks::RiskVersion,
    },
    servers::catalog::risk_of_definition,
};
use proto::{
    admit::{Caller, Subject, admit},
    mcp::DefinitionKind,
    policy::{Rating, ToolFacts, ToolRisk, Usage, Verdict},
};
use std::{cell::Cell, time::Duration};

const LIST_FAILED: Rating =
    Rating::unknown("its risk is not known, because its server's list of tools has failed");
const PINS_UNREAD: Rating =
    Rating::unknown("its risk is not known, because its accepted definition cannot be read now");

impl<'a> Checks<'a> {
    /// Evaluates the policy with its postures. The verdict is void if a fact is `lacking`
    /// afterwards. It is not part of a `Result`, because that would copy it.
    #[inline(never)]
    pub(super) fn evaluate_rated(
        &self,
        subject: &Subject<'a>,
        caller: &Caller<'a>,
        others: &dyn Usage,
        lacking: &mut Option<NeededFact>,
    ) -> Verdict<'a> {
        let lacking = Cell::from_mut(lacking);
        let rating = |arguments: Option<&[u8]>| {
            let rating = self.rating(subject.tool().unwrap_or_default(), arguments);
            rating.unwrap_or_else(|fact| {
                lacking.set(Some(fact));
                Rating::unknown("")
            })
        };
        let facts = ToolFacts {
            others,
            rating: &rating,
            asks_user: &|| self.asks_user,
        };
        admit(subject, self.binding.policy.as_deref(), caller, &facts)
    }

    /// A tool whose present definition is not known is listed first. One that has changed cannot
    /// lower the risk until it is accepted.
    #[inline]
    fn rating(&self, tool: &str, arguments: Option<&[u8]>) -> Result<Rating, NeededFact> {
        let version = RiskVersion {
            declarations: self.shared.catalog.declarations(),
            pins: self.shared.pins.changes(),
        };
        let recent = &self.context.caller.recent.risks;
        match recent.rating(tool, arguments, version, self.context.now.boot_ns) {
            Some(rating) => Ok(rating),
            None => self.rating_by_list(tool, arguments, version),
        }
    }

    /// Also leaves the risk with the caller, if the list alone has decided it.
    #[inline(never)]
    fn rating_by_list(
        &self,
        tool: &str,
        arguments: Option<&[u8]>,
        version: RiskVersion,
    ) -> Result<Rating, NeededFact> {
        let facts = self.context.facts.as_deref().unwrap_or(Facts::NONE);
        let server = &self.binding.server;
        let reader = self.context.caller.list_reader();
        let catalog = &self.shared.catalog;
        let tools = match facts.listed {
            // The list that was requested for this call rates it, whatever was announced since.
            Some(Ok(())) => catalog
                .tools_for(&server.name, reader)
                .map(|tools| (tools, Duration::ZERO)),
            Some(Err(_)) | None => catalog.recent_tools_for(&server.name, reader),
        };
        let found = tools.as_ref();
        let found = found.and_then(|(tools, life)| Some((tools.risk(tool)?, life)));
        let Some((risk, life)) = found else {
            return match facts.listed {
                None => Err(NeededFact::List(DefinitionKind::Tool)),
                Some(Ok(())) => Ok(ToolRisk::unlisted().least),
                Some(Err(_)) => Ok(LIST_FAILED),
            };
        };
        let listed = risk.of_call(arguments);
        let pins = &self.shared.pins;
        let of_server = server.rules.is_pinned().then(|| pins.of(&server.name));
        let Some(of_server) = of_server.filter(|pins| !pins.is_unchanged(tool)) else {
            let now_ns = self.context.now.boot_ns;
            let valid = now_ns..now_ns + life.as_nanos() as u64;
            let recent = &self.context.caller.recent.risks;
            recent.keep(tool, risk, version, valid);
            return Ok(listed);
        };
        match of_server.worst_rating(tool, arguments, listed, risk_of_definition) {
            Some(worst) if worst == listed => Ok(worst),
            // The change may have been accepted since this node has last asked.
            _ if facts.pins.is_none() && !pins.is_confirmed(&server.name) => Err(NeededFact::Pins),
            worst => Ok(worst.unwrap_or(PINS_UNREAD)),
        }
    }
}
