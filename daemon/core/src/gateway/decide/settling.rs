//! Tells people how to settle the doubt that stops a call. The agent is never told, because one
//! with a shell would run the command.

use super::{checks::Checks, rating::Doubts};
use crate::servers::catalog::Snapshot;
use daemon_base::{
    logs::tell_user,
    sys::programs::{quoted, shell_word},
};
use proto::{
    admin::sentences::is_about_guarded_path,
    decide::{Request, decide},
    held::{DoubtedTool, HeldCall},
    policy::{BASELINE_RULE, Verdict},
};
use std::cell::OnceCell;

impl Checks<'_> {
    /// Adds the advice to the question about a call that a posture holds.
    #[cold]
    pub(super) fn offer_to_settle(
        &self,
        request: &Request<'_>,
        snapshot: Option<&Snapshot>,
        call: &mut HeldCall,
    ) {
        if let Some(doubt) = self.decisive_doubt(request, snapshot) {
            let advice = self.advice(&doubt);
            call.offer_to_settle(doubt, advice);
        }
    }

    /// Says in each question under the hook how to stop it.
    #[cold]
    pub(super) fn name_remedies(&self, call: &mut HeldCall) {
        let client = self.shared.sole_client.as_ref();
        let Some(remedies) = client.and_then(|own| own.remedies.as_ref()) else {
            return;
        };
        call.advise(|question| {
            let rule = &question.rule;
            if rule != BASELINE_RULE {
                format!(
                    "To stop being asked, change `{rule}` in {}",
                    remedies.policies
                )
            } else if is_about_guarded_path(&question.message) {
                "Only a call that names such a path asks for this reason.".to_owned()
            } else {
                remedies.for_baseline.clone()
            }
        });
    }

    /// Advises the user of a `wrap` about a call that a posture denies, for which nobody is asked.
    #[cold]
    pub(super) fn tell_how_to_settle(&self, request: &Request<'_>, snapshot: Option<&Snapshot>) {
        if self
            .shared
            .sole_client
            .as_ref()
            .is_some_and(|own| !own.is_hook)
            && let Some(doubt) = self.decisive_doubt(request, snapshot)
        {
            tell_user(format_args!(
                "the risk of {:?} is in doubt. {}",
                doubt.name,
                self.advice(&doubt)
            ));
        }
    }

    /// The first doubt about a call, if the postures have no other objection to it.
    fn decisive_doubt(
        &self,
        request: &Request<'_>,
        snapshot: Option<&Snapshot>,
    ) -> Option<DoubtedTool> {
        let first = OnceCell::new();
        let mut facts = self.node_facts(snapshot);
        facts.doubts = Doubts::Note(&first);
        // A fact that is missing now belongs to a later step than the postures.
        let would_pass = decide(request, &facts).map_or(true, |decision| {
            matches!(decision.verdict, Verdict::Admit { .. })
                || decision.verdict.posture_reason().is_none()
        });
        first.get().filter(|_| would_pass).cloned()
    }

    fn advice(&self, doubt: &DoubtedTool) -> String {
        let server = &self.binding.server;
        let id = self.shared.pins.store.fingerprint().unwrap_or(&server.name);
        // The command looks for the definition in a gateway's own list, or in the pins of a `wrap`.
        let can_be_found = match self.shared.sole_client {
            None => self.context.caller.list_reader().account.is_none(),
            Some(_) => server.rules.is_pinned(),
        };
        let command = format!(
            "tollgate server settle {id} {} --digest {}{}",
            shell_word(&doubt.name),
            doubt.digest,
            if can_be_found { "" } else { " --unlisted" }
        );
        let Some(client) = &self.shared.sole_client else {
            return format!("If the tool is harmless, an admin can say so once: {command}");
        };
        let state = &client.state_directory;
        let state = std::path::absolute(state).unwrap_or_else(|_| state.clone());
        format!(
            "If the tool is harmless, say so once: {command} --state {}",
            quoted(&state)
        )
    }
}
