//! Gets a fact that a decision has asked for, and keeps it in the request's context for the next decision.

use super::{Request, run};
use crate::{
    gateway::{
        decide::scanning::Scanning,
        reply::body::messages,
        request::{
            context::{NeededFact, OwnList, RequestContext},
            headers,
            record::Recorder,
            state::Worker,
        },
    },
    rules::outages::Outsider,
    servers::{
        catalog::{LIST_WAIT, ReaderKey},
        upstream::pages::{ListEnd, follow, own_id, page_in},
    },
};
use bytes::Bytes;
use daemon_base::permit::Permits;
use futures_util::future::join_all;
use http::Method;
use proto::{
    http1::FieldName,
    mask::TextSource,
    mcp::{Capabilities, DefinitionKind, Era, bridge},
    scan::{self, Body, Object, Sender},
};
use proto_ledger::id::RequestId;
use serde_json::json;
use std::rc::Rc;
use tokio::time::timeout;

/// A list is requested again if a change was announced meanwhile, but a server may do so each time.
const LISTS_MAX: usize = 2;

pub async fn learn(
    worker: &Rc<Worker>,
    context: &mut RequestContext,
    fact: NeededFact,
    body: &Bytes,
    request: RequestId,
) {
    let shared = &worker.shared;
    let caller = context.caller.clone();
    let mut facts = context.facts.take().unwrap_or_default();
    match fact {
        NeededFact::NewView | NeededFact::Room(_) => {}
        NeededFact::EditsFor(inner) => facts.inner = Some(*inner),
        NeededFact::Marks => {
            let owners = shared
                .marks
                .owners(&context.view, &caller.grant, caller.mark_owner());
            facts.marks = Some(shared.marks.read(&owners).await);
        }
        NeededFact::Pins => facts.pins = Some(shared.pins.confirm(&caller.server).await),
        NeededFact::StoredPins(kind) => {
            facts.are_pins_stored = Some(shared.pins.wait_until_stored(&caller.server, kind).await);
        }
        NeededFact::Stream(bridge) => {
            facts.has_awaited_stream = true;
            if let Some(access) = worker.access(&caller, &context.view.bounds) {
                bridge.listen_for_call(&access.context()).await;
            }
        }
        NeededFact::Watch(era) => {
            facts.has_awaited_stream = true;
            watch(worker, context, era).await;
        }
        NeededFact::List(key) => {
            let turn = shared.catalog.turn(&caller.server, &key);
            let own_turn = turn.try_lock();
            if own_turn.is_err() && !std::mem::replace(&mut facts.has_awaited_list, true) {
                // Another call is listing for the same reader, and that list may do.
                let _ = timeout(LIST_WAIT, turn.lock()).await;
            } else {
                facts.listed = Some(Box::pin(current_list(worker, context, *key, body)).await);
            }
        }
        NeededFact::Scan(task) => {
            let scanning = Scanning {
                worker,
                view: &context.view,
                caller: &caller,
                policy: &task.policy,
                target: &task.target,
                is_incidental: false,
                request,
            };
            let report = scanning.read(&task.arguments, TextSource::Arguments, &task.scans);
            let report = Box::pin(report).await;
            facts.scanned = Some((*task, report));
            // A finding may have marked the caller.
            facts.marks = None;
        }
        NeededFact::Answers(names, question) => {
            let ask = async |name: String| {
                let answered = match context.view.deciders.get(&name) {
                    Some(decider) => {
                        shared
                            .answers
                            .ask(
                                decider,
                                question.clone(),
                                request,
                                &worker.upstreams.http,
                                &context.view.bounds,
                            )
                            .await
                    }
                    None => Err("the configuration has no such entry under `deciders`".to_owned()),
                };
                let failure = answered.as_ref().err().map(String::as_str);
                let decider = Outsider::Decider(name.clone());
                shared.outages.note(decider, &context.view, failure);
                caller.metrics.rule_applied("decider");
                (name, question.clone(), answered.ok())
            };
            // An outer and an inner call each have their question.
            let are_old = facts.are_answers_old;
            facts
                .answers
                .retain(|(_, asked, _)| !are_old && *asked != question);
            facts
                .answers
                .extend(join_all(names.into_iter().map(ask)).await);
            facts.are_answers_old = false;
        }
    }
    context.facts = Some(facts);
}

/// Has the gateway listen for the changes of the caller's server, in the caller's account.
pub async fn watch(worker: &Worker, context: &RequestContext, era: Era) {
    if let Some((server, profile)) = &context.caller.upstream
        && let Some(access) = worker.access(&context.caller, &context.view.bounds)
    {
        profile.watch(server, era, access.context()).await;
    }
}

/// Requests a list, and again if the server's definitions have changed meanwhile.
async fn current_list(
    worker: &Rc<Worker>,
    context: &RequestContext,
    key: ReaderKey,
    call: &Bytes,
) -> Result<OwnList, String> {
    let catalog = &worker.shared.catalog;
    let mut requested = catalog.stamp();
    for _ in 0..LISTS_MAX {
        requested = catalog.next_stamp();
        list(worker, context, key.kind, call).await?;
        if catalog.changed(&context.caller.server) < requested {
            break;
        }
    }
    Ok(OwnList { key, requested })
}

/// Requests a whole list in the caller's name and session. The pins and the catalog observe its
/// pages as they pass.
async fn list(
    worker: &Rc<Worker>,
    context: &RequestContext,
    kind: DefinitionKind,
    call: &Bytes,
) -> Result<(), String> {
    let method = if kind == DefinitionKind::Prompt {
        "prompts/list"
    } else {
        "tools/list"
    };
    let capabilities = match scan::read(call, &context.view.bounds.scan(), Sender::Client) {
        Ok(Body::One(call)) if call.meta_version.is_some() => Some(Capabilities::of(&call)),
        _ => None,
    };
    let (server, _) = context
        .caller
        .upstream
        .as_ref()
        .ok_or("the grant no longer has it")?;
    let end = follow::<String>(async |params| {
        let mut own = context.another();
        own.headers.remove(FieldName::LastEventId);
        let mut request =
            json!({ "jsonrpc": "2.0", "id": own_id(), "method": method, "params": params })
                .to_string()
                .into_bytes();
        if let Some(capabilities) = &capabilities {
            headers::make_modern(&mut own.headers, method);
            request = bridge::modern_request(&request, capabilities.clone(), None);
        }
        // The call that waits has the caller's permit.
        own.permit = Permits::default().try_take(1);
        let recorder = Recorder::begin(worker, &mut own, &Method::POST).await;
        let reply = Box::pin(run(
            worker,
            &mut own,
            Request::Message(request.into()),
            recorder,
        ))
        .await;
        let response = messages(reply, context)
            .response()
            .await
            .map_err(|error| error.detail)?
            .unwrap_or_default();
        let response = Object::read(&response).unwrap_or_default();
        Ok(page_in(&response, server)?.and_then(|page| page.text("nextCursor")))
    });
    match end.await? {
        ListEnd::Whole => Ok(()),
        ListEnd::Cut => Err("it has too many pages".into()),
    }
}
