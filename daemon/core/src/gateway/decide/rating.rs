//! Finds the risk of a call for a posture, from the definitions that its server has listed.

use super::{checks::Checks, definition::NoDefinition};
use crate::{
    base::sys::programs::{quoted, shell_word},
    gateway::{request::context::NeededFact, route::Target},
    servers::catalog::{CallGuess, Definition, Guess, Snapshot},
    state::pins::OtherForms,
};
use proto::{
    admit::{Caller, Subject, admit},
    held::{DoubtedTool, HeldCall},
    mcp::DefinitionKind,
    policy::{Code, Denial, Policy, Rating, Risk, ToolFacts, ToolRisk, Usage, Verdict},
    scan::{Value, splice::spelled_like},
};
use std::{
    cell::{Cell, OnceCell},
    sync::Arc,
};

/// How a rating treats the doubts that nobody has settled.
#[derive(Clone, Copy)]
enum Doubts<'a> {
    Count,
    /// The call is rated as if all were settled, and the first of them is noted here.
    Note(&'a OnceCell<DoubtedTool>),
}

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
            let rating = self.rating(
                snapshot,
                subject.tool().unwrap_or_default(),
                arguments,
                Doubts::Count,
            );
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

    /// Tells those who are asked how to settle a doubt, if the postures have no other objection.
    #[cold]
    pub(super) fn offer_to_settle(
        &self,
        policy: &Policy,
        tool: &str,
        snapshot: Option<&Snapshot>,
        call: &mut HeldCall,
    ) {
        let arguments = self.message.arguments;
        let first = OnceCell::new();
        let settled = self.rating(snapshot, tool, arguments, Doubts::Note(&first));
        let would_pass =
            settled.is_ok_and(|rating| !policy.restricts_by_risk(tool, arguments, rating));
        let Some(doubt) = first.into_inner().filter(|_| would_pass) else {
            return;
        };
        let server = self
            .shared
            .pins
            .store
            .fingerprint()
            .unwrap_or(&self.binding.server.name);
        let command = format!(
            "tollgate server settle {server} {} --digest {}",
            shell_word(&doubt.name),
            doubt.digest
        );
        let advice = match &self.shared.sole_client {
            None => format!("If the tool is harmless, an admin can say so once: {command}"),
            Some(client) => {
                let state = &client.state_directory;
                let state = std::path::absolute(state).unwrap_or_else(|_| state.clone());
                format!(
                    "If the tool is harmless, say so once: {command} --state {}",
                    quoted(&state)
                )
            }
        };
        call.offer_to_settle(doubt, advice);
    }

    #[inline]
    fn rating(
        &self,
        snapshot: Option<&Snapshot>,
        tool: &str,
        arguments: Option<&[u8]>,
        doubts: Doubts<'_>,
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
        let own = self.own_rating(tool, definition, arguments, doubts)?;
        match &definition.guess().dispatch {
            Some(key) => Ok(own.worse(self.rating_of_named(snapshot, key, arguments, doubts)?)),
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
        doubts: Doubts<'_>,
    ) -> Result<Rating, Unrated<'a>> {
        // The server might read another spelling of the key.
        let arguments = arguments
            .map(Value::new)
            .filter(|all| spelled_like(*all, key).count() == 1);
        let Some(name) = arguments.and_then(|all| all.get(key)?.as_str()) else {
            return Ok(Guess::UNKNOWN_TARGET);
        };
        let guess = match self.definition(snapshot, &name) {
            Ok(named) if named.guess().dispatch.is_none() => {
                self.own_rating(&name, named, None, doubts)?
            }
            Err(NoDefinition::ListFailed(why)) => return Err(Unrated::ListFailed(why)),
            Err(NoDefinition::Needs(fact)) if self.may_list_tools() => {
                return Err(Unrated::Needs(fact));
            }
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
        doubts: Doubts<'_>,
    ) -> Result<Rating, Unrated<'a>> {
        match definition.guess().of_call(arguments) {
            CallGuess::Sure(rating) if self.is_unchanged(tool) => Ok(rating),
            CallGuess::Sure(_) | CallGuess::NotSure { .. } => {
                self.rating_by_pins(tool, definition, arguments, doubts)
            }
        }
    }

    #[inline]
    fn is_unchanged(&self, tool: &str) -> bool {
        let caller = &self.context.caller;
        !self.binding.server.rules.is_pinned()
            || caller.tool_pins(&self.shared.pins, |pins| pins.has_changed(tool)) == Some(false)
    }

    /// Rates a call of a tool that has changed or is in doubt.
    #[inline(never)]
    fn rating_by_pins(
        &self,
        tool: &str,
        definition: &Definition,
        arguments: Option<&[u8]>,
        doubts: Doubts<'_>,
    ) -> Result<Rating, Unrated<'a>> {
        let pins = &self.shared.pins;
        let caller = &self.context.caller;
        let is_settled = |digest: &str| {
            caller.tool_pins(pins, |pins| pins.is_settled(tool, digest)) == Some(true)
        };
        let may_be_outdated =
            || self.facts().pins.is_none() && !pins.is_confirmed(&self.binding.server.name);
        let listed = definition.guess();
        let guess = match self.other_forms(tool, definition) {
            Some(others) => listed.enforced(&others, is_settled),
            None if may_be_outdated() => return Err(Unrated::Needs(NeededFact::Pins)),
            None => return Err(Unrated::PinsUnread),
        };
        let call = guess.of_call(arguments);
        if let Doubts::Note(first) = doubts {
            if let (CallGuess::NotSure { .. }, Some(digest)) = (call, &guess.digest) {
                first.get_or_init(|| DoubtedTool {
                    name: tool.to_owned(),
                    digest: digest.to_string(),
                });
            }
            return Ok(guess.settled.of_call(arguments));
        }
        let needs_pins = if self.shared.sole_client.is_some() && guess.digest.is_some() {
            // No task follows the file of a `wrap`, in which an answer may have been taken back.
            self.facts().pins.is_none()
        } else {
            // What raises the risk may have been accepted or settled since this node last asked.
            call.rating() != listed.settled.of_call(arguments) && may_be_outdated()
        };
        if needs_pins {
            return Err(Unrated::Needs(NeededFact::Pins));
        }
        Ok(call.rating())
    }

    /// The forms that count beside the listed one, because a change cannot lower a risk until it is
    /// accepted. `None`: the pins have not been read.
    fn other_forms(&self, tool: &str, definition: &Definition) -> Option<Arc<Vec<Guess>>> {
        if self.is_unchanged(tool) {
            return Some(Arc::default());
        }
        let pins = self.shared.pins.of(&self.binding.server.name);
        let forms = if !pins.accepts_all(DefinitionKind::Tool, tool, definition.digests()) {
            OtherForms::All
        } else if self.context.caller.list_reader().account.is_none() {
            // Another replica of the server may get the call, and may have the change already.
            OtherForms::Waiting
        } else {
            return Some(Arc::default());
        };
        pins.rated_forms(forms, tool, Guess::of_definition)
    }
}
