//! Finds the risk of a call for a posture, from the definitions that its server has listed.

use super::{checks::Checks, definition::NoDefinition};
use crate::{
    gateway::{request::context::NeededFact, route::Target},
    servers::catalog::{Definition, Guess, Snapshot, risk_of_definition},
    state::pins::OtherForms,
};
use proto::{
    admit::{Caller, Subject, admit},
    mcp::DefinitionKind,
    policy::{Code, Denial, Rating, Risk, ToolFacts, ToolRisk, Usage, Verdict},
    scan::{Value, splice::spelled_like},
};
use std::cell::Cell;

/// Why the risk of a call is not known.
enum Unrated<'a> {
    Needs(NeededFact),
    ListFailed(&'a str),
    PinsUnread,
}

impl<'a> Checks<'a> {
    /// Evaluates the policy with its postures, or says what must be found out first.
    #[inline(never)]
    pub(super) fn evaluate_rated(
        &self,
        subject: &Subject<'a>,
        caller: &Caller<'a>,
        others: &dyn Usage,
        snapshot: Option<&Snapshot>,
    ) -> Result<Verdict<'a>, NeededFact> {
        let unrated = Cell::new(None);
        let rating = |arguments: Option<&[u8]>| {
            let rating = self.rating(snapshot, subject.tool().unwrap_or_default(), arguments);
            rating.unwrap_or_else(|why| {
                unrated.set(Some(why));
                Rating::unknown("its risk is not known")
            })
        };
        let facts = ToolFacts {
            others,
            rating: &rating,
            asks_user: &|| self.asks_user,
        };
        let verdict = admit(subject, self.binding.policy.as_deref(), caller, &facts);
        let why = match unrated.take() {
            None => return Ok(verdict),
            Some(Unrated::Needs(fact)) => return Err(fact),
            // Another rule has decided, or the posture only records.
            Some(_)
                if verdict.posture_reason().is_none()
                    || matches!(verdict, Verdict::Admit { .. }) =>
            {
                return Ok(verdict);
            }
            Some(Unrated::ListFailed(why)) => {
                format!("its server's list of tools has failed: {why}")
            }
            Some(Unrated::PinsUnread) => "its accepted definition cannot be read now".to_owned(),
        };
        let message = format!("The risk of this call is not known, because {why}");
        Ok(Verdict::Deny(Denial {
            retry_after_ms: Some(1_000),
            ..Denial::new(Code::Unreachable, "(gateway)", message)
        }))
    }

    #[inline]
    fn rating(
        &self,
        snapshot: Option<&Snapshot>,
        tool: &str,
        arguments: Option<&[u8]>,
    ) -> Result<Rating, Unrated<'a>> {
        // Such a message starts no call. It continues one, or its client hears why it has no route.
        if !matches!(self.target, Target::Server(_)) {
            return Ok(Rating::declared(Risk::Low));
        }
        let definition = match self.definition(snapshot, tool) {
            Ok(definition) => definition,
            Err(NoDefinition::ListFailed(why)) => return Err(Unrated::ListFailed(why)),
            Err(NoDefinition::Needs(fact)) if self.may_list_tools() => {
                return Err(Unrated::Needs(fact));
            }
            Err(NoDefinition::Needs(_)) => {
                return Ok(Rating::unknown(
                    "its risk is not known, because its policy denies `tools/list`",
                ));
            }
            Err(NoDefinition::Unlisted) => return Ok(ToolRisk::unlisted().least),
        };
        let own = self.own_rating(tool, definition, arguments)?;
        match &definition.guess().dispatch {
            Some(key) => Ok(own.worse(self.rating_of_named(snapshot, key, arguments)?)),
            None => Ok(own),
        }
    }

    /// Rates the most harmful call of the tool that the argument `key` names.
    #[cold]
    fn rating_of_named(
        &self,
        snapshot: Option<&Snapshot>,
        key: &str,
        arguments: Option<&[u8]>,
    ) -> Result<Rating, Unrated<'a>> {
        // The server might read another spelling of the key.
        let arguments = arguments
            .map(Value::new)
            .filter(|all| spelled_like(*all, key).count() == 1);
        let Some(name) = arguments.and_then(|all| all.get(key)?.as_str()) else {
            return Ok(Guess::UNKNOWN_TARGET);
        };
        let guess = match self.definition(snapshot, &name) {
            Ok(named) if named.guess().dispatch.is_none() => self.own_rating(&name, named, None)?,
            Ok(_) | Err(_) => Guess::UNKNOWN_TARGET,
        };
        let declared = self
            .binding
            .policy
            .as_ref()
            .and_then(|policy| policy.declared_rating(&name));
        Ok(declared.map_or(guess, |declared| guess.worse(declared)))
    }

    /// Rates a call without the tools that it names.
    #[inline]
    fn own_rating(
        &self,
        tool: &str,
        definition: &Definition,
        arguments: Option<&[u8]>,
    ) -> Result<Rating, Unrated<'a>> {
        let listed = definition.guess().of_call(arguments).rating();
        let has_changed = || {
            self.context
                .caller
                .tool_pins(&self.shared.pins, |pins| pins.has_changed(tool))
        };
        if !self.binding.server.rules.is_pinned() || has_changed() == Some(false) {
            return Ok(listed);
        }
        self.rating_of_changed(tool, definition, arguments, listed)
    }

    /// A definition that has changed cannot lower a risk until it is accepted.
    #[inline(never)]
    fn rating_of_changed(
        &self,
        tool: &str,
        definition: &Definition,
        arguments: Option<&[u8]>,
        listed: Rating,
    ) -> Result<Rating, Unrated<'a>> {
        let server = &self.binding.server.name;
        let pins = self.shared.pins.of(server);
        let forms = if !pins.accepts_all(DefinitionKind::Tool, tool, definition.digests()) {
            OtherForms::All
        } else if self.context.caller.list_reader().account.is_none() {
            // Another replica of the server may get the call, and may have the change already.
            OtherForms::Waiting
        } else {
            return Ok(listed);
        };
        match pins.worst_rating_of(forms, tool, arguments, listed, risk_of_definition) {
            Some(worst) if worst == listed => Ok(worst),
            // The change may have been accepted since this node has last asked.
            _ if self.facts().pins.is_none() && !self.shared.pins.is_confirmed(server) => {
                Err(Unrated::Needs(NeededFact::Pins))
            }
            worst => worst.ok_or(Unrated::PinsUnread),
        }
    }
}
