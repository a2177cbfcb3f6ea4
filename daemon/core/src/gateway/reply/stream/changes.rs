//! What a new view or a shutdown means for an open stream, and the events that tell its client.

use crate::{
    gateway::{
        decide::reply_rules,
        exchange::{Decision, Exchange, ExchangeKind},
    },
    servers::upstream::messages::event,
};
use daemon_base::clock;
use proto::{
    mcp,
    policy::{Policy, TargetKind},
    replies::{ReplyRules, ResponseKind},
};

fn subscription_id(id: &[u8]) -> String {
    let id = String::from_utf8_lossy(id);
    format!(r#""_meta":{{"io.modelcontextprotocol/subscriptionId":{id}}}"#)
}

/// The result that ends a subscription in order (MCP 2026-07-28, subscriptions, "Graceful Closure").
pub fn graceful_end(id: &[u8]) -> Vec<u8> {
    let result = format!(r#"{{"resultType":"complete",{}}}"#, subscription_id(id));
    event(&mcp::result(id, result))
}

/// The events with which a session's own stream begins after the session was renewed.
pub fn renewal(decision: &Decision) -> Option<Vec<u8>> {
    let (server, _) = decision.caller.upstream.as_ref()?;
    let due = (decision.shared().sessions).take_renewal(decision.session.as_ref()?, server.scope());
    (!due.is_empty()).then(|| due.iter().flat_map(|message| event(message)).collect())
}

pub enum Reevaluation {
    Same,
    Gone,
    /// Its events were admitted by another policy. The client's next request is judged anew.
    NewRules,
    /// A stop ends it.
    Cut,
    ListChanged(Vec<u8>),
}

pub fn reevaluate_if_stale(exchange: &mut Exchange) -> Reevaluation {
    let decision = &*exchange.decision;
    // A token expires without a new view, and no event may follow that.
    let has_expired = || {
        let at_ms = decision.shared().freshness.expiry_ms(clock::now());
        let view = decision.shared().views.load();
        view.is_some_and(|view| {
            view.authorize(&decision.caller.credential, &decision.caller.server, at_ms)
                .is_err()
        })
    };
    match decision.shared().views.is_active(exchange.progress.view)
        && !(decision.kind.is_endless() && has_expired())
    {
        true => Reevaluation::Same,
        false => reevaluate(exchange),
    }
}

/// By the active view: is the stream's grant still good, and do its lists look different now?
pub fn reevaluate(exchange: &mut Exchange) -> Reevaluation {
    let Exchange {
        decision, progress, ..
    } = exchange;
    let Some(view) = decision.shared().views.load() else {
        return Reevaluation::Same;
    };
    progress.view = view.revision;
    if view.stops.is_some() && progress.cut.is_stopped(decision.shared(), &decision.caller) {
        return Reevaluation::Cut;
    }
    let now = clock::now();
    let freshness = &decision.shared().freshness;
    let at_ms = match decision.kind.is_endless() {
        true => freshness.expiry_ms(now),
        false => decision.caller.finishing_ms(freshness.expiry_ms(now)),
    };
    decision
        .shared()
        .check_token_again(&view, decision.caller.person.as_ref(), at_ms);
    let caller = &decision.caller;
    let (credential, server) = (&caller.credential, &caller.server);
    let Ok((grant, binding)) = view.authorize(credential, server, at_ms) else {
        return Reevaluation::Gone;
    };
    // A reply that was paid for is still relayed; a stream without an end is not.
    let is_stale = freshness.denies(grant, now);
    let mut began_at = decision.caller.upstream.iter();
    let has_moved =
        began_at.any(|(server, _)| !server.transport.same_peer(&binding.server.transport));
    if decision.kind.is_endless() && (is_stale || has_moved) {
        return Reevaluation::Gone;
    }
    let whole = |policy: Option<&Policy>| policy.map(|policy| policy.revision.clone());
    if (progress.rules.as_ref()).is_some_and(|rules| rules.response.delivers_events())
        && whole(progress.policy.as_deref()) != whole(binding.policy.as_deref())
    {
        return Reevaluation::NewRules;
    }
    let list = |policy: Option<&Policy>| policy.map(Policy::list_revision);
    let revision = |policy: Option<&Policy>| {
        let policy = policy.filter(|policy| policy.uses.has_sections)?;
        let sections = [TargetKind::Resource, TargetKind::Prompt]
            .map(|kind| Some(policy.section(kind)?.revision.clone()));
        // The masks of `all_tools` reach into these lists too.
        Some((sections, policy.uses.any.then(|| policy.revision.clone())))
    };
    let has_other_items =
        revision(progress.policy.as_deref()) != revision(binding.policy.as_deref());
    let mut changed = list(progress.policy.as_deref()) != list(binding.policy.as_deref());
    progress.policy = (binding.policy.as_ref()).map(|policy| caller.recent.policy.of(policy));
    let earlier = progress.rules.take();
    let response = match (&earlier, &decision.kind) {
        (Some(rules), _) => rules.response.clone(),
        (None, ExchangeKind::Initialize | ExchangeKind::List { .. }) => ResponseKind::Definitions,
        (None, _) => ResponseKind::Unknown,
    };
    let pins_revision = progress.pins_revision;
    reply_rules::apply(decision, progress, &binding.server, response);
    if let (Some(rules), Some((began_at, _))) = (&mut progress.rules, &caller.upstream)
        && rules.credentials != began_at.rules.credentials
    {
        // After a rotation the server can still repeat the secrets that this call began with.
        rules.credentials = [&*rules.credentials, &*began_at.rules.credentials]
            .concat()
            .into();
    }
    let hidden = &binding.server.rules.hidden_credentials;
    if let Some((began_at, _)) = &caller.upstream
        && *hidden != began_at.rules.hidden_credentials
    {
        let both = [&**hidden, &*began_at.rules.hidden_credentials].concat();
        progress.rotated_credentials = Some(both.into());
    }
    let edits = |rules: &Option<Box<ReplyRules>>| {
        rules.as_ref().map_or((None, false), |rules| {
            (rules.overrides.clone(), rules.pins.is_some())
        })
    };
    changed |= edits(&earlier) != edits(&progress.rules) || pins_revision != progress.pins_revision;
    let params = match &decision.kind {
        ExchangeKind::Stream { .. } => String::new(),
        ExchangeKind::Listen { tools: true } => {
            let id = decision.id.as_deref().unwrap_or_default();
            format!(r#","params":{{{}}}"#, subscription_id(id))
        }
        ExchangeKind::Listen { tools: false }
        | ExchangeKind::Initialize
        | ExchangeKind::List { .. }
        | ExchangeKind::Events
        | ExchangeKind::Close
        | ExchangeKind::Request
        | ExchangeKind::Other => return Reevaluation::Same,
    };
    let has_other_items = has_other_items && matches!(decision.kind, ExchangeKind::Stream { .. });
    let lists = [
        ("tools", changed),
        ("prompts", has_other_items),
        ("resources", has_other_items),
    ];
    let notification = |(list, _)| {
        event(
            format!(r#"{{"jsonrpc":"2.0","method":"notifications/{list}/list_changed"{params}}}"#)
                .as_bytes(),
        )
    };
    let events: Vec<u8> = lists
        .into_iter()
        .filter(|(_, is_changed)| *is_changed)
        .flat_map(notification)
        .collect();
    match events.is_empty() {
        true => Reevaluation::Same,
        false => Reevaluation::ListChanged(events),
    }
}
