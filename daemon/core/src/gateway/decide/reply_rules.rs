//! Gives the reader of replies the rules of an exchange, and acts on what they find.

use super::facts::page_owner;
use crate::{
    gateway::{
        exchange::{Decision, Exchange, ExchangeKind, ReplyProgress, detached},
        request::error::LocalReply,
    },
    servers::{
        catalog::{Tools, mildest_ratings},
        sessions::Session,
    },
};
use daemon_base::{
    clock,
    view::{HttpTarget, PinMode, Server},
};
use proto::{
    mcp::{self, DefinitionKind, PassedMethods},
    policy::{PageOwner, Policy},
    replies::{
        Awaited, Buffering, EventRules, Findings, NamedPages, Reader, ReplyRules, ReplyScans,
        ResponseKind,
    },
};
use std::sync::Arc;

/// Gives an exchange the rules for the reply to a request of this kind, under the policy that it
/// has.
#[inline(never)]
pub fn apply(
    decision: &Decision,
    progress: &mut ReplyProgress,
    server: &Server,
    response: ResponseKind,
) {
    let pins =
        (server.rules.pin == PinMode::Enforce).then(|| decision.shared().pins.of(&server.name));
    progress.pins_revision = pins.as_ref().map(|pins| pins.revision());
    progress.rules = None;
    let may_have_items = !decision.calls_tool
        && !matches!(
            decision.kind,
            ExchangeKind::Initialize | ExchangeKind::List { .. }
        );
    let policy = (progress.policy.as_deref())
        .filter(|policy| policy.uses.any || policy.uses.has_sections && may_have_items);
    let is_call = matches!(response, ResponseKind::Of(..) | ResponseKind::SkillFile(_));
    let is_watched = server.rules.is_pinned() && response == ResponseKind::Definitions;
    let hides_by_risk =
        || (progress.policy.as_deref()).is_some_and(|policy| policy.hides_by_risk());
    let edits_lists = !is_call && (server.rules.are_active() || hides_by_risk());
    if policy.is_none() && !is_watched && pins.is_none() && !edits_lists && !response.is_of_events()
    {
        return;
    }
    let is_of_skills = matches!(response, ResponseKind::Skills | ResponseKind::SkillFile(_));
    let mut rules = ReplyRules::new(response, policy);
    if let Some((policy, inner)) = policy.zip(progress.inner_tool.as_ref()) {
        rules.add_inner_tool(policy, &inner.name);
    }
    if is_of_skills && let Some((_, profile)) = &decision.caller.upstream {
        rules.dynamic_skills = Some(profile.dynamic_skills.clone());
    }
    if rules.response.is_of_events() {
        rules.events = Some(event_rules(decision, server));
    }
    rules.credentials = server.rules.credentials.clone();
    let tools = || {
        let reader = decision.caller.list_reader();
        decision.shared().catalog.tools_for(&server.name, reader)
    };
    if policy.is_some_and(|policy| !policy.uses.result_masks.is_empty()) {
        rules.tools = tools().map(|tools| tools as _);
    }
    if !is_call {
        if policy.is_some_and(|policy| policy.uses.has_sections) {
            rules.pages = tools().map(|tools| tools as _);
        }
        rules.overrides.clone_from(&server.rules.overrides);
        rules.notes_definitions = is_watched;
        rules.rate_tools = Some(mildest_ratings);
    }
    if let Some(pins) = pins {
        rules.pins = Some(pins);
    }
    progress.rules = Some(rules.into());
}

impl NamedPages for Tools {
    fn owner(&self, uri: &str, policy: &Policy) -> PageOwner {
        let tools = self.with_page(uri);
        let owners = tools.filter_map(|name| Some(page_owner(policy, uri, name, self.get(name)?)));
        owners.max().unwrap_or(PageOwner::None)
    }
}

#[cold]
fn event_rules(decision: &Decision, server: &Server) -> Box<EventRules> {
    let prefix = decision.caller.is_member.then_some(&*server.prefix);
    Box::new(EventRules {
        prefix: prefix.unwrap_or_default().into(),
        has_webhooks: !server.rules.webhook_origins.is_empty(),
        sent_ms: clock::now().unix_ms,
    })
}

/// Lets the reader take out of a server's description what its client could not use.
#[inline(never)]
pub fn limit_capabilities(decision: &Decision, progress: &mut ReplyProgress, server: &Server) {
    let sole_client = decision.shared().sole_client.as_ref();
    if sole_client.is_some_and(|client| client.passes_any_method) {
        return;
    }
    let plain = || ReplyRules::new(ResponseKind::Definitions, None).into();
    progress.rules.get_or_insert_with(plain).passed_methods = Some(PassedMethods {
        checks_versions: decision.tenancy().checks_versions,
        lists_tasks: true,
        extra: server.extra_methods.clone(),
    });
}

/// Adds what is known once a session has begun: `tasks/list` needs a session at the server.
pub fn limit_to_session(decision: &Decision, progress: &mut ReplyProgress) {
    if let (Some(id), Some(rules)) = (&progress.session_id, &mut progress.rules)
        && let Some(passed) = &mut rules.passed_methods
        && decision.tenancy().separates_tasks
    {
        let holder = decision.shared().holder(&decision.caller, clock::now());
        passed.lists_tasks = Session::open(id, holder).is_some_and(|session| session.can_end());
    }
}

/// Remembers the tool of a call that has become a task, for the rules and the marks of its result.
/// The task of an inner call is not remembered, and so gets those of all tools.
pub fn note_task(exchange: &Exchange, task: &str) {
    let Exchange {
        decision, progress, ..
    } = exchange;
    if let Some(rules) = &progress.rules
        && let ResponseKind::Of(_, tool) = &rules.response
        && decision.calls_tool
        && progress.inner_tool.is_none()
        && (progress.policy.as_ref()).is_some_and(|policy| {
            policy.uses.screens_results() || !policy.uses.marks_set.is_empty()
        })
    {
        let task = decision.task_name(task);
        (decision.claims()).note_task_tool(decision.session_key(), &task, tool.clone());
    }
}

/// Adds the tokens and keys that the server has been sent for this caller. They are fetched after the decision.
#[inline]
pub fn add_presented(exchange: &mut Exchange) {
    if let Some((server, _)) = &exchange.decision.caller.upstream
        && let Some(target) = server.http().filter(|target| target.auth.is_some())
    {
        add_presented_to(&mut exchange.progress, target);
    }
}

#[inline(never)]
fn add_presented_to(progress: &mut ReplyProgress, target: &HttpTarget) {
    if let Some(presented) = target.presented_credentials() {
        progress.presented_credentials = Some(presented);
    }
    let Some(rules) = progress.rules.as_mut().filter(|rules| rules.screens()) else {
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

/// Lets the masks search an error of the gateway that quotes a server.
#[cold]
pub fn screen_quotation(reply: &mut LocalReply, exchange: &mut Exchange) {
    if !exchange.awaited().screens() {
        return;
    }
    add_presented(exchange);
    let awaited = Awaited {
        status: reply.status.as_u16(),
        ..exchange.awaited()
    };
    let mut reading = Reader::json(Buffering::Whole).push(reply.body.clone(), true, &awaited);
    // No scanner reads a quotation, so a call whose result is scanned goes without it.
    let scans = awaited.rules.and_then(|rules| rules.scans.as_ref());
    reply.body = if reading.refusal.is_some() || scans.is_some_and(ReplyScans::cover_response) {
        mcp::error(awaited.id, -32603, &reply.status.to_string(), None).into()
    } else {
        reading.passed
    };
    if let Some(findings) = reading.findings.take() {
        note(*findings, exchange);
    }
}

#[inline(never)]
pub fn note(mut findings: Findings, exchange: &mut Exchange) {
    let shared = exchange.decision.shared();
    let caller = &exchange.decision.caller;
    let ReplyProgress { policy, rules, .. } = &*exchange.progress;
    if let Some((server, profile)) = &caller.upstream {
        if findings.has_list_changed {
            profile.list_changes.note_definitions();
            // Only a session at an HTTP server has its calls judged on several nodes.
            if server.http().is_some() {
                shared.sessions.announce_change(&server.name);
            }
        }
        if findings.have_resources_changed {
            profile.list_changes.note_resources();
        }
    }
    for task in &findings.ended_tasks {
        detached::note_announced_end(&exchange.decision, task);
    }
    for (kind, result) in std::mem::take(&mut findings.definitions) {
        let decision = &exchange.decision;
        let reader = (
            caller.list_reader(),
            decision.session_key(),
            decision.path.generation,
        );
        (shared.pins).observe_by(&caller.server, kind, &result, reader);
        // Only enforced pins judge prompts. Tools reach the catalog with or without pins.
        if kind == DefinitionKind::Prompt
            && rules.as_ref().is_some_and(|rules| rules.pins.is_some())
        {
            decision.note_page(kind, &result);
        }
    }
    if findings.has_overlong_webhook
        && let Some(unsubscription) = exchange.resources.unsubscription.take()
    {
        unsubscription.begin(&exchange.decision);
        exchange.recorder.notes().is_withheld = true;
    }
    if !findings.found.is_empty() || findings.cut.is_some() {
        exchange.recorder.screened(
            findings,
            policy
                .as_ref()
                .is_some_and(|policy| policy.shadows_guards()),
        );
    }
}
