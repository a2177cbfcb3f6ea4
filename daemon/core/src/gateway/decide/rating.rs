//! Finds the risk of a call for a posture, from the definitions that its server has listed.

use super::checks::Checks;
use crate::{
    gateway::request::context::{Facts, NeededFact},
    servers::catalog::risk_of_definition,
};
use proto::{
    mcp::DefinitionKind,
    policy::{Rating, ToolRisk},
};

const LIST_FAILED: Rating =
    Rating::unknown("its risk is not known, because its server's list of tools has failed");
const PINS_UNREAD: Rating =
    Rating::unknown("its risk is not known, because its accepted definition cannot be read now");

impl Checks<'_> {
    /// A tool whose present definition is not known is listed first. One that has changed cannot
    /// lower the risk until it is accepted.
    #[inline]
    pub(super) fn rating(
        &self,
        tool: &str,
        arguments: Option<&[u8]>,
        facts: &Facts,
    ) -> Result<Rating, NeededFact> {
        let server = &self.binding.server;
        let reader = self.context.caller.list_reader();
        let catalog = &self.shared.catalog;
        let tools = match facts.listed {
            Some(Ok(())) => catalog.tools_for(&server.name, reader),
            Some(Err(_)) | None => catalog.recent_tools_for(&server.name, reader),
        };
        let listed = match (tools.as_ref().and_then(|all| all.risk(tool)), &facts.listed) {
            (Some(risk), _) => risk.of_call(arguments),
            (None, None) => return Err(NeededFact::List(DefinitionKind::Tool)),
            (None, Some(Ok(()))) => return Ok(ToolRisk::unlisted().least),
            (None, Some(Err(_))) => return Ok(LIST_FAILED),
        };
        if !server.rules.is_pinned() {
            return Ok(listed);
        }
        let pins = &self.shared.pins;
        match pins
            .of(&server.name)
            .worst_rating(tool, arguments, listed, risk_of_definition)
        {
            Some(worst) if worst == listed => Ok(worst),
            // The change may have been accepted since this node has last asked.
            _ if facts.pins.is_none() && !pins.is_confirmed(&server.name) => Err(NeededFact::Pins),
            worst => Ok(worst.unwrap_or(PINS_UNREAD)),
        }
    }
}
