//! Finds the risk of a call from the definition of its tool, and from the forms that pins keep.

use super::checks::Checks;
use crate::{
    gateway::{request::context::NeededFact, route::Target},
    servers::catalog::{Definition, Snapshot, guess_of, has_blanket_hint},
};
use proto::{
    decide::{Fact, Unknown},
    held::DoubtedTool,
    mcp::DefinitionKind,
    policy::{Rating, Risk, ToolRisk},
    tool_risk::{CallGuess, Guess},
};
use std::{cell::OnceCell, sync::Arc};

/// How a rating treats the doubts that nobody has settled.
#[derive(Clone, Copy)]
pub(super) enum Doubts<'a> {
    Count,
    /// The call is rated as if all were settled, and the first of them is noted here.
    Note(&'a OnceCell<DoubtedTool>),
}

impl Checks<'_> {
    /// Any other message continues a call, or its client hears why it has no route.
    pub(super) fn starts_call(&self) -> bool {
        matches!(self.target, Target::Server(_))
    }

    #[inline]
    pub(super) fn rating(
        &self,
        snapshot: Option<&Snapshot>,
        tool: &str,
        arguments: Option<&[u8]>,
        doubts: Doubts<'_>,
    ) -> Fact<Rating, NeededFact> {
        if !self.starts_call() {
            return Ok(Rating::declared(Risk::Low));
        }
        let definition = match self.definition(snapshot, tool) {
            Ok(Some(definition)) => definition,
            Ok(None) => return Ok(ToolRisk::unlisted().least),
            Err(Unknown::Missing(_)) if !self.may_list_tools() => {
                return Ok(Rating::unknown(
                    "its risk is not known, because its policy denies `tools/list`",
                ));
            }
            Err(unknown) => return Err(unknown),
        };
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
    ) -> Fact<Rating, NeededFact> {
        let pins = &self.shared.pins;
        let caller = &self.context.caller;
        let is_settled = |digest: &str| {
            caller.tool_pins(pins, |pins| pins.is_settled(tool, digest)) == Some(true)
        };
        let may_be_outdated =
            || self.facts().pins.is_none() && !pins.is_confirmed(&self.binding.server.name);
        let is_hint_blanket = || {
            self.view.rules.is_protected
                && pins
                    .of(&self.binding.server.name)
                    .has_blanket_hint(has_blanket_hint)
        };
        let listed = definition.guess();
        let guess = match self.pinned_guesses(tool, definition) {
            Some(others) => listed.enforced_with_hints(&others, is_settled, is_hint_blanket),
            None if may_be_outdated() => return Err(Unknown::Missing(NeededFact::Pins)),
            None => return Err(Unknown::PinsUnread),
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
            return Err(Unknown::Missing(NeededFact::Pins));
        }
        Ok(call.rating())
    }

    /// The guesses about the forms that count beside the listed one. `None`: the pins have not been
    /// read.
    fn pinned_guesses(&self, tool: &str, definition: &Definition) -> Option<Arc<Vec<Guess>>> {
        if self.is_unchanged(tool) {
            return Some(Arc::default());
        }
        let pins = self.shared.pins.of(&self.binding.server.name);
        let digests = definition.digests();
        // What a server shows to other accounts is no change of this one's accepted form.
        if self.context.caller.list_reader().account.is_some()
            && pins.accepts_all(DefinitionKind::Tool, tool, digests)
        {
            return Some(Arc::default());
        }
        pins.rated_forms_beside(tool, digests.first()?, guess_of)
    }
}
