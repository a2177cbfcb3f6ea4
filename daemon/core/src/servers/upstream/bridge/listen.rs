//! `subscriptions/listen` on a shared connection. A session's GET stream is the same, without the subscription's own messages.

use super::{
    Bridge, CHANGES_MAX, HANDED_OVER, RESOURCE_UPDATED, Requester, replies::Replies,
    responder::Responder,
};
use crate::servers::upstream::{Context, Error, duplex::message::cancel, pages::may_be_own_id};
use bytes::Bytes;
use daemon_base::{clock, heap::apart};
use futures_util::FutureExt;
use http::StatusCode;
use proto::{
    mcp::{
        self, Capabilities, Era,
        bridge::{self, ACKNOWLEDGED, LIST_CHANGES, META_SUBSCRIPTION},
    },
    scan::{Object, Value},
};
use serde_json::json;
use std::{collections::BTreeSet, sync::Arc};
use tokio::sync::broadcast;

struct Listener {
    bridge: Arc<Bridge>,
    context: Context,
    responder: Responder,
    era: Era,
}

pub(super) async fn run(
    bridge: Arc<Bridge>,
    request: Bytes,
    requester: Requester,
    responder: Responder,
    context: Context,
) {
    let listener = Listener {
        bridge,
        context,
        responder,
        era: requester.era,
    };
    match listener.bridge.client.era() {
        Era::Legacy => apart(|| listener.at_legacy_server(&request, requester.may_subscribe)).await,
        Era::Modern => apart(|| listener.at_modern_server(&request)).await,
    }
}

impl Listener {
    async fn notify(&mut self, method: &str, notification: &[u8]) {
        let id = (self.era == Era::Modern).then_some(&*self.responder.id);
        match id.is_none() && method == ACKNOWLEDGED {
            true => self.responder.stream(),
            false => {
                self.responder
                    .send(&bridge::for_subscription(notification, id))
                    .await
            }
        }
    }

    /// Waits for something of the server; `None`: the client has left, or the connection has ended.
    async fn wait<T>(&mut self, next: impl Future<Output = T>) -> Option<T> {
        let mut status = self.bridge.status.subscribe();
        tokio::select! {
            biased;
            () = self.responder.abandoned() => None,
            next = next => Some(next),
            _ = status.wait_for(|status| status.has_ended) => None,
            _ = self.bridge.retired.wait() => None,
        }
    }

    async fn at_legacy_server(mut self, request: &[u8], may_subscribe: bool) {
        let request = Object::read(request).unwrap_or_default();
        let params = request.child("params");
        let wanted = params.child("notifications");
        let queue = || broadcast::Sender::new(CHANGES_MAX);
        let mut changes = self.bridge.changes.get_or_init(queue).subscribe();
        self.bridge.start_reader(&self.context);
        self.bridge.opened().await;
        let mut honoured = json!({});
        let mut methods = Vec::new();
        for (capability, key, method) in LIST_CHANGES {
            if wanted.get(key) == Some(b"true")
                && self.bridge.description.capabilities[capability].is_object()
            {
                honoured[key] = json!(true);
                methods.push(method);
            }
        }
        let uris = wanted
            .get("resourceSubscriptions")
            .filter(|_| may_subscribe);
        let uris = Box::pin(self.subscribe(bridge::resources(uris.map(Value::new)))).await;
        if !uris.is_empty() {
            honoured["resourceSubscriptions"] = json!(uris);
        }
        self.notify(
            ACKNOWLEDGED,
            &mcp::notification(ACKNOWLEDGED, &json!({ "notifications": honoured })),
        )
        .await;
        // The stream of a client that has fallen behind ends, so that it knows.
        while let Some(Ok(change)) = self.wait(changes.recv()).await {
            let read = Object::read(&change).unwrap_or_default();
            let method = read.text("method").unwrap_or_default();
            let updated = read
                .child("params")
                .text("uri")
                .filter(|_| method == RESOURCE_UPDATED);
            let is_wanted = updated
                .is_some_and(|updated| uris.iter().any(|uri| bridge::is_within(&updated, uri)));
            if methods.contains(&&*method) || is_wanted {
                self.notify(&method, &change).await;
            }
        }
        if self.bridge.is_handed_over() && may_be_own_id(&self.responder.id) {
            let result = json!({ "resultType": "complete", "_meta": { HANDED_OVER: true } });
            let response = mcp::result(&self.responder.id, result.to_string());
            self.responder.send(&response).await;
        }
        apart(|| self.unsubscribe(&uris)).await;
    }

    /// Returns those that the server has accepted.
    async fn subscribe(&mut self, uris: BTreeSet<String>) -> Vec<String> {
        let (bridge, mut accepted) = (&self.bridge, Vec::new());
        if bridge.description.capabilities["resources"]["subscribe"] != true {
            return accepted;
        }
        for uri in uris {
            if self.responder.abandoned().now_or_never().is_some() {
                break;
            }
            let (mut counts, params) = (bridge.subscriptions.lock().await, json!({ "uri": uri }));
            // Its session may belong to one client by now.
            if bridge.has_ended() {
                break;
            }
            if !counts.contains_key(&uri) {
                match bridge
                    .client
                    .request("resources/subscribe", &params, &self.context)
                    .await
                {
                    Ok(Ok(_)) => {}
                    Ok(Err(_)) => continue,
                    Err(_) => break,
                }
            }
            *counts.entry(uri.clone()).or_default() += 1;
            accepted.push(uri);
        }
        accepted
    }

    async fn unsubscribe(self, uris: &[String]) {
        drop(self.responder);
        for uri in uris {
            let mut counts = self.bridge.subscriptions.lock().await;
            match counts.get_mut(uri) {
                // Another node may have taken the session over.
                _ if self.bridge.has_ended() || self.bridge.is_retired() => return,
                Some(count @ 2..) => *count -= 1,
                _ => {
                    counts.remove(uri);
                    let params = json!({ "uri": uri });
                    let _ = self
                        .bridge
                        .client
                        .request("resources/unsubscribe", &params, &self.context)
                        .await;
                }
            }
        }
    }

    async fn at_modern_server(mut self, request: &[u8]) {
        let id = clock::message_id().to_string();
        let request = bridge::with_id(request, id.as_bytes(), |params| {
            bridge::make_modern(params, &Capabilities::default(), None);
        });
        match (self.follow(&request).await, self.era) {
            (Err(error), _) => self.responder.fail(error).await,
            (Ok(Some((status, response))), Era::Modern) => {
                let response = Object::edited(&response, |response| {
                    if response.get("result").is_some() {
                        let own = |meta: &mut Object<'_>| {
                            meta.set(META_SUBSCRIPTION, &*self.responder.id)
                        };
                        response.edit("result", |result| result.edit("_meta", own));
                    }
                    response.set("id", &*self.responder.id);
                });
                self.responder.finish_as_it_is(status, response).await;
            }
            (Ok(response), _) => {
                self.responder.stream();
                let response = response
                    .as_ref()
                    .and_then(|(_, response)| Object::read(response));
                if response.is_some_and(|response| response.get("error").is_some()) {
                    // The server has no subscriptions. The stream stays, for changes of the policy.
                    self.wait(std::future::pending::<()>()).await;
                }
            }
        }
        if self.bridge.client.connection.is_held() {
            let notice = cancel(id.as_bytes(), "cancelled");
            let _ = apart(|| self.bridge.client.tell(&notice, &self.context)).await;
        }
    }

    /// Passes on the notifications of a Modern server, and returns the response that ends them.
    async fn follow(&mut self, request: &[u8]) -> Result<Option<(StatusCode, Vec<u8>)>, Error> {
        let (bridge, context) = (self.bridge.clone(), self.context.clone());
        let mut call = bridge.client.call(request, &context)?;
        call.latest = clock::instant() + context.bounds.session_life;
        call.deadline = Some(call.latest);
        let Some(mut replies) = self
            .wait(apart(|| Replies::to(call, &bridge, &context)))
            .await
            .transpose()?
        else {
            return Ok(None);
        };
        while let Some(message) = self.wait(replies.next()).await.transpose()?.flatten() {
            match Object::read(&message).and_then(|message| message.text("method")) {
                Some(method) => self.notify(&method, &message).await,
                None => return Ok(Some((replies.status, message))),
            }
        }
        Ok(None)
    }
}
