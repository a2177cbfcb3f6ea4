//! Step-up: a call that a person's grant denies, and that a grant with one more scope would allow.

use crate::gateway::request::{
    context::RequestContext,
    error::{self, LocalReply},
};
use daemon_base::view::View;
use proto::{
    admit::{Caller, Subject, admit},
    decide::{Facts, PolicyFacts},
    policy::Verdict,
};

/// The 403 that has the client ask for that scope, which is in `rule`. Nothing is charged.
#[cold]
pub fn instead_of_denial(
    view: &View,
    context: &RequestContext,
    (subject, id): (&Subject<'_>, Option<&[u8]>),
    caller: &Caller<'_>,
    facts: &impl Facts,
) -> Option<LocalReply> {
    // One reply of a batch has no status of its own.
    let is_one_call = subject.tool().is_some() && context.batch_index.is_none();
    let person = context.caller.person.as_ref().filter(|_| is_one_call)?;
    let usage = &PolicyFacts::new(facts, subject);
    let server: &str = &context.caller.server;
    let mut others = view
        .within_reach(person, Some(server), caller.unix_ms)
        .into_iter();
    let (_, scope) = others.find(|(grant, _)| {
        let binding = view.restricted_binding(person, grant, server).ok();
        let policy = binding.and_then(|binding| binding.policy.as_deref());
        let caller = Caller {
            keys: None,
            ..*caller
        };
        !grant.barred && !matches!(admit(subject, policy, &caller, usage), Verdict::Deny(_))
    })?;
    Some(LocalReply {
        rule: Some(scope),
        ..error::SCOPE.reply(id)
    })
}
