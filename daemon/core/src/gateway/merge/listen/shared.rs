//! Follows one server on the connection that the grant shares.

use super::{PAUSES, RELIST_PAUSE, Starting, Subscription, back_off};
use crate::{
    gateway::{
        call::{self, NextStep, Request},
        decide::outgoing::LISTEN,
        merge::members::Members,
        reply::{body::messages, stream::BridgeChanges},
        request::{record::Recorder, scan},
    },
    servers::{
        catalog::ListKind,
        upstream::{
            bridge::{Bridge, HANDED_OVER},
            messages::Messages,
        },
    },
};
use bytes::Bytes;
use daemon_base::{clock, heap::apart, permit::Permits, view::Binding};
use http::Method;
use proto::{
    mcp::{
        self, Era,
        bridge::{self, ACKNOWLEDGED},
    },
    scan::Object,
};
use serde_json::json;
use std::sync::Arc;

/// What a `subscriptions/listen` has led to.
enum Source {
    /// A bridge on this node, of which no resource is wanted.
    Bridge(Arc<Bridge>, BridgeChanges),
    /// The reply of a Modern server or of another node, or one that is also about resources.
    Reply(Box<Messages>),
}

/// Why the gateway has stopped hearing a server.
#[derive(PartialEq)]
enum SourceEnd {
    /// The server may change its lists before it is heard again.
    Interrupted,
    /// Another session has taken the connection, and the next one will have the same lists.
    HandedOver,
    /// The server has no subscriptions.
    Unsupported,
}

impl Subscription {
    /// Listens to one server, and again whenever its stream ends.
    pub(super) async fn listen(
        &self,
        members: &Members<'_>,
        binding: &Binding,
        starting: &mut Starting<'_>,
    ) {
        let mut pause = PAUSES[0];
        let mut has_gap = false;
        while Members::may(binding, LISTEN) {
            let began = clock::tokio_instant();
            let end = match &mut apart(|| self.request(members, &binding.server.name)).await {
                Some(Source::Bridge(bridge, changes)) => {
                    drop(starting.take());
                    if has_gap {
                        apart(|| self.all_changed()).await;
                    }
                    while let Some(method) = changes.next(&members.worker.shared).await {
                        apart(|| self.pass_change(members, binding, method)).await;
                    }
                    if bridge.is_handed_over() {
                        SourceEnd::HandedOver
                    } else {
                        SourceEnd::Interrupted
                    }
                }
                Some(Source::Reply(reply)) => {
                    Box::pin(self.pass_reply(members, binding, reply, has_gap, starting)).await
                }
                None => SourceEnd::Interrupted,
            };
            if end == SourceEnd::Unsupported {
                return;
            }
            has_gap = end == SourceEnd::Interrupted;
            if !has_gap || clock::since(began) > PAUSES[1] {
                pause = PAUSES[0];
            }
            back_off(members, binding, &mut pause).await;
        }
    }

    /// Takes a `subscriptions/listen` through the route and the decision, like any other request.
    async fn request(&self, members: &Members<'_>, server: &str) -> Option<Source> {
        let worker = members.worker;
        // Streams have turns of their own: many may wait for one server that hangs, and no list
        // must wait for them.
        let reader = format!("{} listens", members.context.caller.grant.id);
        let _turn = worker.shared.listings.turn(&reader).await;
        let params = self.params(Some(server));
        let (mut context, body) = members.own_request(server, false, LISTEN, &params)?;
        let body = Bytes::from(body);
        // It must neither fail for the grant's calls nor take their places.
        context.permit = Permits::default().try_take(1);
        let mut recorder = Recorder::begin(worker, &mut context, &Method::POST).await;
        let next = match scan::read_one(&worker.shared, &mut context, &body) {
            Ok(read) => call::begin(worker, &mut context, &read, &body, &mut recorder).await,
            Err(reply) => Err(reply),
        };
        let wants_resources = self.resources.iter().any(|(owner, _)| owner == server);
        let next = match next {
            Ok(NextStep::Forward(admitted)) if !wants_resources => match admitted.bridge() {
                Some(bridge) if bridge.client.era() == Era::Legacy => {
                    let changes = BridgeChanges::open(&bridge, admitted.begin(recorder)).await;
                    return changes.map(|changes| Source::Bridge(bridge, changes));
                }
                Some(_) | None => Ok(NextStep::Forward(admitted)),
            },
            next => next,
        };
        let request = Request::Message(body);
        let reply = call::finish(worker, &mut context, request, next, recorder).await;
        Some(Source::Reply(messages(reply, members.context).into()))
    }

    async fn pass_reply(
        &self,
        members: &Members<'_>,
        binding: &Binding,
        reply: &mut Messages,
        has_gap: bool,
        starting: &mut Starting<'_>,
    ) -> SourceEnd {
        while let Ok(Some(message)) = reply.next().await {
            drop(starting.take());
            let message = Object::read(&message).unwrap_or_default();
            match message.text("method").as_deref() {
                Some(ACKNOWLEDGED) if has_gap => self.all_changed().await,
                Some("notifications/resources/updated") => {
                    self.pass_update(binding, &message).await;
                }
                Some(method) => apart(|| self.pass_change(members, binding, method)).await,
                None if message.child("error").get("code") == Some(b"-32601") => {
                    return SourceEnd::Unsupported;
                }
                None => {
                    let result = message.child("result");
                    if result.child("_meta").get(HANDED_OVER).is_some() {
                        return SourceEnd::HandedOver;
                    }
                }
            }
        }
        SourceEnd::Interrupted
    }

    /// Tells the client that a list has changed, if it wants to hear of that one.
    async fn pass_change(&self, members: &Members<'_>, binding: &Binding, method: &str) {
        if !self.changes.iter().any(|change| change.2 == method) {
            return;
        }
        self.notify(&mcp::notification(method, &json!({}))).await;
        let listings = &members.worker.shared.listings;
        let asked = listings.asked(&members.key(binding, ListKind::Tools));
        if asked.is_none_or(|asked| clock::since(asked) > RELIST_PAUSE) {
            self.announce_if_late(members, binding).await;
        }
    }

    /// Passes on the update of a resource that the client has subscribed to at this server.
    async fn pass_update(&self, binding: &Binding, notification: &Object<'_>) {
        let uri = notification.child("params").text("uri").unwrap_or_default();
        if self.resources.iter().any(|(server, subscribed)| {
            *binding.server.name == **server && bridge::is_within(&uri, subscribed)
        }) {
            self.notify(&notification.to_json()).await;
        }
    }
}
