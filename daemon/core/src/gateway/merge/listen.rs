//! One stream for all servers, for `subscriptions/listen` and for a session's GET.
//!
//! A [`Subscription`] follows each server by itself. On a connection that the grant shares it listens for the changes that its
//! client wants. Once a session has a connection of its own, everything on that server's own stream passes.
//!
//! These futures live as long as an idle agent, so they box what they do not need while waiting.

mod cursor;
mod shared;

use super::{
    members::{ClientInfo, Members},
    resources::Owners,
    session,
};
use crate::{
    gateway::{
        call::{Request, own_stream},
        caller::identify,
        reply::body::{ResponseBody, messages},
        request::{
            account,
            context::RequestContext,
            record::Recorder,
            state::{EventSender, Worker},
        },
        route::ClientProtocol,
    },
    servers::{
        catalog::{LIST_WAIT, ListKind},
        sessions::Session,
        upstream::messages::{Messages, event},
    },
};
use cursor::StreamCursor;
use daemon_base::{clock, heap::apart, net::http_io::Response, view::Binding};
use foldhash::quality::FixedState;
use futures_util::{
    StreamExt,
    future::{AbortHandle, abortable, join_all},
    stream::FuturesUnordered,
};
use http::{Method, StatusCode};
use proto::{
    http1::FieldName,
    mcp::{
        self,
        bridge::{self, ACKNOWLEDGED, LIST_CHANGES},
        merged,
    },
    scan::{Envelope, sse},
};
use serde_json::{Value, json};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    future::pending,
    hash::BuildHasher,
    rc::Rc,
    time::Duration,
};
use tokio::{
    sync::{RwLock, RwLockReadGuard, SetOnce, oneshot},
    time::{sleep, timeout},
};

/// The first and the longest pause before a server is asked again.
const PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(60)];
/// The shortest pause that a server can ask for before its stream is resumed.
const RETRY_MIN: Duration = Duration::from_millis(100);
/// A server's notifications make the gateway list its tools no more often than this.
const RELIST_PAUSE: Duration = Duration::from_secs(10);
/// How often a stream is soon requested again from a server that still has the session's last one.
const CONFLICTS_MAX: u32 = 5;

/// The task of a [`Subscription`] that follows one server.
struct Follower {
    /// See [`list_digest`].
    lists: u64,
    /// Stands for the server and the caller's account there.
    scope: u64,
    handle: AbortHandle,
}

/// Delays the acknowledgement until one server has replied.
type Starting<'a> = Option<RwLockReadGuard<'a, ()>>;

struct Subscription {
    out: EventSender,
    /// That of the request; `None` for a session's stream.
    id: Option<Vec<u8>>,
    /// The rows of [`LIST_CHANGES`] that the client wants.
    changes: Vec<(&'static str, &'static str, &'static str)>,
    /// With their servers.
    resources: Vec<(String, String)>,
    /// Read-locked for each server that has not replied yet.
    starting: RwLock<()>,
    /// Nothing may be sent before.
    acknowledged: SetOnce<()>,
    /// Dropped at the same time, which lets the head of a session's stream go out.
    head: Cell<Option<oneshot::Sender<()>>>,
    cursor: RefCell<StreamCursor>,
}

/// A session's stream is accepted when the servers that it has called have accepted theirs, or are late: the client's next
/// call may be asked something there.
pub async fn open(
    worker: &Rc<Worker>,
    context: &RequestContext,
    protocol: &ClientProtocol,
    request: Option<&Envelope<'_>>,
    mut recorder: Box<Recorder>,
) -> Response<ResponseBody> {
    recorder.protocol(protocol.era, protocol.session.as_ref());
    let wanted = |key| request?.param("notifications")?.get(key);
    let is_wanted =
        |key| request.is_none() || wanted(key).and_then(|wanted| wanted.as_bool()) == Some(true);
    let changes = LIST_CHANGES
        .into_iter()
        .filter(|(_, key, _)| is_wanted(key))
        .collect();
    let uris = bridge::resources(wanted("resourceSubscriptions"));
    let (id, client) = (
        request.and_then(|request| request.id).map(<[u8]>::to_vec),
        ClientInfo::of(protocol, request),
    );
    let (shared, worker, current) = (&worker.shared, worker.clone(), context.another());
    let (head, is_ready) = oneshot::channel();
    let response = own_stream::open(shared, context, recorder, move |out| async move {
        let (starting, acknowledged) = Default::default();
        let mut subscription = Subscription {
            out,
            id,
            changes,
            resources: Vec::new(),
            starting,
            acknowledged,
            head: Some(head).into(),
            cursor: StreamCursor::read(
                current
                    .headers
                    .get(FieldName::LastEventId)
                    .unwrap_or_default(),
            )
            .into(),
        };
        if !uris.is_empty() {
            let members = Members::new(&worker, &current, &client);
            subscription.resources = apart(|| with_owners(members, uris)).await;
        }
        subscription.run(&worker, &client, current.into()).await;
    });
    if request.is_none() {
        let _ = is_ready.await;
    }
    response
}

/// The resources that the caller may subscribe to, each after the name of its server.
async fn with_owners(members: Members<'_>, uris: BTreeSet<String>) -> Vec<(String, String)> {
    let owners = Box::pin(Owners::fetch(&members, false)).await;
    let owned = (uris.into_iter()).map(async |uri| Some((owners.of(&members, &uri).await?, uri)));
    let owned = join_all(owned).await.into_iter().flatten();
    Vec::from_iter(owned.filter(|(server, _)| may_subscribe(members.context, server)))
}

/// Whether the caller's policy lets it hear of changes to a server's resources.
fn may_subscribe(context: &RequestContext, server: &str) -> bool {
    let policy = context
        .caller
        .grant
        .servers
        .get(server)
        .and_then(|binding| binding.policy.as_ref());
    policy
        .is_some_and(|policy| policy.is_shadow() || !policy.names_as_denied("resources/subscribe"))
}

/// Whether a session's stream waits for this server's. A Legacy HTTP server that has listed would
/// drop a change that it announced before its stream is open.
fn delays_head(members: &Members<'_>, binding: &Binding) -> bool {
    let server = &binding.server;
    members.own(binding).is_some()
        || server.http().is_some()
            && !members.worker.shared.sessions.profile(server).is_modern()
            && members.last(binding, ListKind::Tools).is_some()
}

/// Waits for `pause` and doubles it, and goes on so while other listeners have the turn at a
/// server that fails or refuses its credential.
async fn back_off(members: &Members<'_>, binding: &Binding, pause: &mut Duration) {
    loop {
        sleep(*pause).await;
        *pause = PAUSES[1].min(*pause * 2);
        if account::take_retry(members.context, &binding.server) {
            return;
        }
    }
}

/// Stands for everything that the caller's list of a server depends on, which is too much to keep.
fn list_digest(members: Members<'_>, binding: &Binding) -> u64 {
    FixedState::default().hash_one(members.shared_key(binding, ListKind::Tools))
}

/// Waits for a view in which the caller has other servers or policies here.
async fn next_change(members: Members<'_>) -> Box<RequestContext> {
    let outline = |context: &RequestContext| {
        let members = Members::new(members.worker, context, members.client);
        let keys: Vec<_> = members
            .all()
            .iter()
            .map(|binding| list_digest(members, binding))
            .collect();
        (keys, members.searches())
    };
    let (shared, mut context) = (&members.worker.shared, members.context.another());
    let (before, mut views) = (outline(&context), shared.views.subscribe());
    while identify::refresh(shared, &mut context).is_err() || outline(&context) == before {
        let _ = views.changed().await;
    }
    context
}

impl Subscription {
    /// Passes on what servers send in their replies to the gateway's own requests, until the session ends.
    async fn until_session_ends(&self, members: Members<'_>) {
        let Some(session) = &members.client.session else {
            return pending().await;
        };
        let sessions = &members.worker.shared.sessions;
        let mut changes = sessions.connections(session);
        while !sessions.has_ended(session) {
            for message in sessions.take_for_stream(session) {
                let _ = self.out.send(Ok(event(&message).into())).await;
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Follows the caller's servers until the session ends. A new view interrupts only those whose
    /// part of it has changed, and never the stream of the session's own connection: its server
    /// might not accept another, and its relay follows the view by itself.
    async fn run(&self, worker: &Rc<Worker>, client: &ClientInfo, mut current: Rc<RequestContext>) {
        let mut followed: Vec<Follower> = Vec::new();
        let mut following = FuturesUnordered::new();
        loop {
            let members = Members::new(worker, &current, client);
            let mut earlier = std::mem::take(&mut followed);
            let mut added = Vec::new();
            for binding in members.all() {
                let lists = list_digest(members, binding);
                let scope =
                    FixedState::default().hash_one(account::scope(&current, &binding.server));
                let goes_on = |known: &Follower| {
                    known.lists == lists || known.scope == scope && members.own(binding).is_some()
                };
                match earlier.iter().position(goes_on) {
                    Some(at) => followed.push(earlier.swap_remove(at)),
                    None => added.push((lists, scope, binding.server.name.clone())),
                }
            }
            earlier.iter().for_each(|known| known.handle.abort());
            for (lists, scope, server) in added {
                let context = current.clone();
                let starting = self.starting.try_read().ok();
                let (follower, handle) = abortable(async move {
                    let members = Members::new(worker, &context, client);
                    if let Some(binding) = members.get(&server) {
                        self.follow(&members, binding, starting).await;
                    }
                });
                following.push(follower);
                followed.push(Follower {
                    lists,
                    scope,
                    handle,
                });
            }
            let all = async { while following.next().await.is_some() {} };
            let changed = tokio::select! {
                changed = next_change(members) => changed,
                () = self.until_session_ends(members) => return,
                _ = async { tokio::join!(all, apart(|| self.acknowledge()), pending::<()>()) } => return,
            };
            current = changed.into();
            apart(|| self.acknowledge()).await;
            self.all_changed().await;
        }
    }

    /// What is wanted of one server, or of all.
    fn params(&self, server: Option<&str>) -> Value {
        let mut wanted = Value::from_iter(self.changes.iter().map(|(_, key, _)| (*key, true)));
        let resources = self
            .resources
            .iter()
            .filter(|(owner, _)| server.is_none_or(|server| server == owner));
        let uris: Vec<_> = resources.map(|(_, uri)| uri).collect();
        if !uris.is_empty() {
            wanted["resourceSubscriptions"] = json!(uris);
        }
        json!({ "notifications": wanted })
    }

    async fn write(&self, notification: &[u8]) {
        let notification = bridge::for_subscription(notification, self.id.as_deref());
        let _ = self.out.send(Ok(event(&notification).into())).await;
    }

    async fn notify(&self, notification: &[u8]) {
        self.acknowledged.wait().await;
        self.write(notification).await;
    }

    /// Once, when the servers listen or are late.
    async fn acknowledge(&self) {
        if self.acknowledged.initialized() {
            return;
        }
        let _ = timeout(LIST_WAIT, self.starting.write()).await;
        if self.id.is_some() {
            self.write(&mcp::notification(ACKNOWLEDGED, &self.params(None)))
                .await;
        }
        self.head.take();
        let _ = self.acknowledged.set(());
    }

    async fn all_changed(&self) {
        for (_, _, method) in &self.changes {
            self.notify(&mcp::notification(method, &json!({}))).await;
        }
    }

    async fn follow(&self, members: &Members<'_>, binding: &Binding, starting: Starting<'_>) {
        if members.lacks_session(binding) != Some(true) {
            let late = apart(|| self.announce_if_late(members, binding));
            tokio::join!(self.follow_connections(members, binding, starting), late);
        }
    }

    /// Listens on the shared connection until the session has its own, and then on that one.
    async fn follow_connections(
        &self,
        members: &Members<'_>,
        binding: &Binding,
        mut starting: Starting<'_>,
    ) {
        let Some(session) = &members.client.session else {
            return Box::pin(self.listen(members, binding, &mut starting)).await;
        };
        let sessions = &members.worker.shared.sessions;
        let mut connections = sessions.connections(session);
        apart(|| session::look_for_own(members, binding)).await;
        starting.take_if(|_| !delays_head(members, binding));
        // The stream must keep the session's own connection open, and hear all that it sends.
        tokio::select! {
            biased;
            _ = connections.wait_for(|()| members.own(binding).is_some()) => {}
            () = Box::pin(self.listen_until_called(members, binding, &mut starting)) => {}
        }
        let _open = sessions.keep_open(session, &account::scope(members.context, &binding.server));
        Box::pin(self.pass_own_stream(members, binding, session, starting)).await
    }

    async fn listen_until_called(
        &self,
        members: &Members<'_>,
        binding: &Binding,
        starting: &mut Starting<'_>,
    ) {
        if members.shares_roots(binding) {
            // The server may ask for the roots, which the client answers only after the head.
            drop(starting.take());
            Box::pin(members.fetch(binding, ListKind::Tools)).await;
        }
        // That list may have shown that the server has no sessions.
        if !members.shares_roots(binding) {
            self.listen(members, binding, starting).await;
        }
        drop(starting.take());
        pending().await
    }

    /// Passes on the stream of the session's own connection, and resumes it whenever it ends.
    async fn pass_own_stream(
        &self,
        members: &Members<'_>,
        binding: &Binding,
        session: &Session,
        mut starting: Starting<'_>,
    ) {
        let server = &*binding.server.name;
        let sessions = &members.worker.shared.sessions;
        let mut connections = sessions.connections(session);
        let mut pause = PAUSES[0];
        let mut conflicts = 0;
        while let Some(mut context) = members.context_at(server) {
            let began = clock::tokio_instant();
            context.headers.remove(FieldName::LastEventId);
            if let Some(event) = self.cursor.borrow().last(server) {
                context.headers.insert(FieldName::LastEventId, event);
            }
            let reply = apart(|| members.send(context, Request::Stream(Method::GET))).await;
            // The session's last stream may have closed only just now.
            if reply.status == StatusCode::CONFLICT && conflicts < CONFLICTS_MAX {
                conflicts += 1;
                drop(reply);
                sleep(RETRY_MIN).await;
                continue;
            }
            sessions.note_followed(session, &account::scope(members.context, &binding.server));
            drop(starting.take());
            // After a refusal, a connection that a call has opened meanwhile is reason to ask again at once.
            if reply.status != StatusCode::TOO_MANY_REQUESTS {
                connections.mark_unchanged();
            }
            let mut retry = None;
            match reply.status {
                StatusCode::OK => {
                    retry = self
                        .pass_events(members, binding, &mut messages(reply, members.context))
                        .await
                }
                // The server has no such stream, or does not know that event any more.
                StatusCode::METHOD_NOT_ALLOWED => break,
                StatusCode::BAD_REQUEST => self.cursor.borrow_mut().set(server, None),
                _ => {}
            }
            if clock::since(began) > PAUSES[0] {
                pause = PAUSES[0];
            }
            let wait = retry.map_or(pause, |retry| retry.clamp(RETRY_MIN, PAUSES[1]));
            let has_changed = timeout(wait, connections.changed()).await.is_ok();
            pause = PAUSES[1].min(pause * 2);
            if !has_changed && !account::take_retry(members.context, &binding.server) {
                tokio::select! {
                    () = back_off(members, binding, &mut pause) => {}
                    _ = connections.changed() => {}
                }
            }
        }
        let scope = account::scope(members.context, &binding.server);
        let notify = async |notification: Vec<u8>| self.notify(&notification).await;
        sessions.announce_renewals(session, &scope, notify).await;
    }

    /// Returns after which time the server wants its stream to be resumed, if it has said so.
    async fn pass_events(
        &self,
        members: &Members<'_>,
        binding: &Binding,
        events: &mut Messages,
    ) -> Option<Duration> {
        let server = &*binding.server.name;
        loop {
            let message = events.next().await.ok().flatten();
            if let Some((_, event)) = events
                .resumption
                .last_id
                .as_deref()
                .and_then(merged::split_id)
            {
                self.cursor.borrow_mut().set(server, Some(event));
            }
            let Some(message) = message else {
                return events.resumption.retry;
            };
            let mut event = Vec::new();
            sse::write_event(&mut event, self.cursor.borrow().line().as_bytes(), &message);
            let _ = self
                .out
                .send(Ok(members
                    .context
                    .caller
                    .bytes
                    .counted(event.into())
                    .into()))
                .await;
        }
    }

    /// A server that is late is missing from the client's list, whichever node has made that.
    async fn announce_if_late(&self, members: &Members<'_>, binding: &Binding) {
        let (began, mut pause) = (clock::tokio_instant(), PAUSES[0]);
        let (listings, key) = (
            &members.worker.shared.listings,
            members.key(binding, ListKind::Tools),
        );
        let mut was_missed = false;
        while !members.fetch(binding, ListKind::Tools).await.is_current {
            was_missed = true;
            if listings.settled(&key).await {
                break;
            }
            back_off(members, binding, &mut pause).await;
        }
        let asked = listings.asked(&key).map_or(began, |asked| asked.min(began));
        if was_missed || clock::since(asked) >= PAUSES[0] {
            self.all_changed().await;
        }
    }
}
