//! Gives the reader of replies the rules of an exchange, and acts on what they find.

use super::rules::pin_reader;
use crate::{
    base::view::{PinMode, Server},
    gateway::exchange::{Exchange, Terms},
};
use proto::{
    admit::named_tasks,
    replies::{Findings, ReplyRules, ResponseKind},
    scan::Envelope,
};
use std::sync::Arc;

/// The rules for the reply to a request of this kind, under the policy that the terms have.
#[inline(never)]
pub fn of(terms: &Terms, server: &Server, response: ResponseKind) -> Option<Box<ReplyRules>> {
    let policy = terms.policy.as_deref().filter(|policy| policy.uses.any);
    let is_call = matches!(response, ResponseKind::Of(..));
    let is_enforced = server.rules.pin == PinMode::Enforce;
    let is_watched = server.rules.is_pinned() && response == ResponseKind::Definitions;
    if policy.is_none() && !is_watched && !is_enforced && (is_call || !server.rules.are_active()) {
        return None;
    }
    let mut rules = ReplyRules::new(response, policy);
    rules.credentials = server.rules.credentials.clone();
    if !is_call {
        rules.overrides.clone_from(&server.rules.overrides);
        rules.notes_definitions = is_watched;
    }
    if is_enforced {
        rules.pins = Some(terms.shared.pins.of(&server.name));
    }
    Some(rules.into())
}

/// Remembers the tool of a call that has become a task, for [`narrow_to_task`].
pub fn note_task(terms: &Terms, task: &str) {
    if let Some(rules) = &terms.rules
        && let ResponseKind::Of(_, tool) = &rules.response
        && terms.calls_tool
        && terms
            .policy
            .as_ref()
            .is_some_and(|policy| policy.uses.screens_results())
    {
        let session = terms.session.as_ref().map(|session| session.key);
        terms
            .claims()
            .note_task_tool(session, &terms.task_name(task), tool.clone());
    }
}

/// Gives the result of a task the rules of its own tool. While that is not known, it keeps those of all tools.
pub async fn narrow_to_task(terms: &mut Terms, server: &Server, request: &Envelope<'_>) {
    let session = terms.session.as_ref().map(|session| session.key);
    if terms.rules.as_ref().is_some_and(|rules| rules.screens())
        && let [Some(task)] = &named_tasks(request)[..]
        && let Some(tool) = terms.claims().task_tool(session, task).await
    {
        terms.rules = of(terms, server, ResponseKind::OfTask(tool.into()));
    }
}

/// Adds the tokens and keys that the server has been sent for this caller. They are fetched after the decision.
#[inline(never)]
pub fn add_presented(terms: &mut Terms) {
    let (Some(rules), Some((server, _))) = (&mut terms.rules, &terms.caller.upstream) else {
        return;
    };
    let Some(target) = server
        .http()
        .filter(|target| target.auth.is_some() && rules.screens())
    else {
        return;
    };
    let presented = target.presented();
    let mut missing = presented
        .iter()
        .filter(|secret| !rules.credentials.contains(secret))
        .peekable();
    if missing.peek().is_some() {
        rules.credentials = missing
            .chain(rules.credentials.iter())
            .cloned()
            .collect::<Arc<_>>();
    }
}

#[inline(never)]
pub fn note(mut findings: Findings, exchange: &mut Exchange) {
    let Terms {
        shared,
        caller,
        policy,
        rules,
        ..
    } = &*exchange.terms;
    if findings.has_list_changed {
        shared.pins.of(&caller.server).outdate_lists();
    }
    for (kind, result) in std::mem::take(&mut findings.definitions) {
        let reader = rules
            .as_ref()
            .and_then(|rules| rules.pins.as_ref())
            .map(|_| pin_reader(caller));
        shared.pins.observe(&caller.server, kind, &result, reader);
    }
    if !findings.found.is_empty() || findings.cut.is_some() {
        exchange.recorder.screened(
            findings,
            policy.as_ref().is_some_and(|policy| policy.is_shadow()),
        );
    }
}
