//! The servers that a caller has at an endpoint, and requests to them in its name.

use super::{extensions, instructions, reuse::Reuse, session};
use crate::{
    gateway::{
        call::{self, Request},
        caller::identify,
        reply::body::{ResponseBody, messages},
        request::{
            account, context::RequestContext, error, headers, record::Recorder, state::Worker,
        },
        route::ClientProtocol,
    },
    servers::{
        catalog::{FetchedList, LIST_WAIT, ListForm, ListId, ListKind, Listing},
        sessions::{Claims, Session, Unavailable},
        upstream::{
            messages::Messages,
            pages::{ListEnd, PAGES_MAX, follow, own_id, page_in},
        },
    },
    state::peers::Lister,
};
use daemon_base::{
    clock,
    drain::{Drain, Phase},
    net::http_io::Response,
    permit::Permits,
    view::{Binding, Endpoint, State},
};
use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use http::Method;
use proto::{
    http1::FieldName,
    mcp::{self, APPS_EXTENSION, Capabilities, Description, Era, TASKS_EXTENSION, bridge},
    policy::Denial,
    scan::{Envelope, Object},
};
use serde_json::{Value, json};
use std::{rc::Rc, sync::Arc};
use tokio::time::sleep;

/// A list ends after so many pages in a row without a new entry: its server makes up cursors.
const IDLE_PAGES_MAX: usize = 64;

/// What the servers' lists depend on, beside the grant.
#[derive(Clone, Default)]
pub struct ClientInfo {
    pub is_modern: bool,
    pub capabilities: Capabilities,
    pub session: Option<Session>,
}

impl ClientInfo {
    pub fn of(protocol: &ClientProtocol, message: Option<&Envelope<'_>>) -> Self {
        Self {
            is_modern: protocol.era == Era::Modern,
            capabilities: protocol.capabilities(message),
            session: protocol.session.clone(),
        }
    }

    fn lister(&self) -> Lister {
        match &self.session {
            Some(session) => Lister::Session(session.key),
            None if self.is_modern => Lister::Modern,
            None => Lister::Beginning,
        }
    }
}

#[derive(Clone, Copy)]
pub struct Members<'a> {
    pub worker: &'a Rc<Worker>,
    pub context: &'a RequestContext,
    pub client: &'a ClientInfo,
}

impl<'a> Members<'a> {
    pub fn new(
        worker: &'a Rc<Worker>,
        context: &'a RequestContext,
        client: &'a ClientInfo,
    ) -> Self {
        Self {
            worker,
            context,
            client,
        }
    }

    fn endpoint(&self) -> Option<&'a Endpoint> {
        self.context
            .view
            .endpoints
            .get(&self.context.caller.endpoint)
    }

    pub fn searches(&self) -> bool {
        self.endpoint().is_some_and(|endpoint| endpoint.search)
    }

    pub fn bindings(&self) -> impl Iterator<Item = &'a Binding> + use<'a> {
        self.bindings_where(|_| true)
    }

    /// Those that pass a test which is cheaper than finding out whether the endpoint has them.
    pub fn bindings_where<F: FnMut(&&'a Binding) -> bool>(
        &self,
        test: F,
    ) -> impl Iterator<Item = &'a Binding> + use<'a, F> {
        let (endpoint, all) = (self.endpoint(), self.context.caller.grant.servers.values());
        all.filter(test)
            .filter(move |binding| endpoint.is_some_and(|endpoint| endpoint.has(&binding.server)))
    }

    /// In the order of their prefixes.
    pub fn all(&self) -> Vec<&'a Binding> {
        let mut all: Vec<_> = self.bindings().collect();
        all.sort_by_key(|binding| (&binding.server.prefix, &binding.server.name));
        all
    }

    pub fn get(&self, server: &str) -> Option<&'a Binding> {
        let binding = self.context.caller.grant.servers.get(server)?;
        self.endpoint()?.has(&binding.server).then_some(binding)
    }

    /// A context for a request to one of them.
    pub fn context_at(&self, server: &str) -> Option<Box<RequestContext>> {
        let mut context = self.context.another();
        identify::choose_member(&self.worker.shared, &mut context, server).ok()?;
        Some(context)
    }

    /// Those of the grant at this endpoint.
    pub fn claims(&self) -> Claims {
        let (caller, sessions) = (&self.context.caller, &self.worker.shared.sessions);
        sessions.claims(caller.owner(), &caller.endpoint)
    }

    /// Whether the server is only for clients with a session, and this one has none. `None`: its era is not known yet.
    pub fn lacks_session(&self, binding: &Binding) -> Option<bool> {
        if self.client.session.is_some() || !binding.server.state.needs_session() {
            return Some(false);
        }
        let learned = self
            .worker
            .shared
            .sessions
            .profile(&binding.server)
            .learned();
        Some(learned?.era == Era::Legacy)
    }

    /// Whether the client must begin a session, because of a server with `state: client`.
    #[inline]
    pub async fn demand_session(&self) -> bool {
        let mut unknown = Vec::new();
        for binding in self
            .bindings()
            .filter(|binding| binding.server.state == State::Client)
        {
            match self.lacks_session(binding) {
                Some(true) => return true,
                Some(false) => {}
                None => unknown.push(binding),
            }
        }
        let ask = async |binding| {
            self.fetch(binding, ListKind::Tools).await;
            self.lacks_session(binding) != Some(false)
        };
        !unknown.is_empty()
            && FuturesUnordered::from_iter(unknown.into_iter().map(ask))
                .any(std::future::ready)
                .await
    }

    /// The reply to the `initialize` or `server/discover` of a client of this version.
    pub async fn description(&self, version: &str, greeting: &Envelope<'_>) -> Description {
        let (instructions, support) = Box::pin(instructions::of_all(self, greeting)).await;
        let changing = json!({ "listChanged": true });
        let mut capabilities = json!({
            "tools": changing, "prompts": changing, "resources": { "listChanged": true, "subscribe": true },
            "completions": {},
            "logging": {}, "extensions": { APPS_EXTENSION: {} },
        });
        extensions::declare(&support, &mut capabilities);
        if mcp::knows_method(version, "tasks/result") {
            capabilities["tasks"] =
                json!({ "list": {}, "cancel": {}, "requests": { "tools": { "call": {} } } });
        } else if mcp::knows_method(version, "tasks/get") {
            capabilities["extensions"][TASKS_EXTENSION] = json!({});
        }
        Description {
            capabilities,
            info: mcp::own_info(),
            is_gateway: true,
            instructions,
        }
    }

    /// A session costs nothing here, unless it has counters of its own.
    pub fn count_session(&self) -> Result<(), Unavailable> {
        let RequestContext { caller, view, .. } = self.context;
        match self
            .bindings()
            .flat_map(|binding| &binding.policy)
            .any(|policy| policy.limits_sessions())
        {
            true => self.worker.shared.sessions.count_new(
                &caller.grant.id,
                &caller.endpoint,
                &view.bounds,
            ),
            false => Ok(()),
        }
    }

    /// The client's session, if it has a connection of its own to this server.
    pub fn own(&self, binding: &Binding) -> Option<&'a Session> {
        let (session, sessions) = (self.client.session.as_ref(), &self.worker.shared.sessions);
        session.filter(|session| {
            sessions.has_own(session, &account::scope(self.context, &binding.server))
        })
    }

    /// Whether the server gets this client's roots. It must have them before the first call, and its lists may depend on them,
    /// so the session gets a connection of its own for its first list.
    pub fn shares_roots(&self, binding: &Binding) -> bool {
        let server = &binding.server;
        server.roots
            && server.state != State::None
            && self.client.session.is_some()
            && self.client.capabilities.answers("roots/list")
            && !self.worker.shared.sessions.profile(server).is_modern_only()
    }

    /// Sends a request of the gateway to one of them: in the session on its own connection, or else as a Modern one on the shared
    /// connection.
    pub async fn request(
        &self,
        server: &str,
        is_own: bool,
        method: &'static str,
        params: &Value,
    ) -> Option<Messages> {
        let (context, request) = self.own_request(server, is_own, method, params)?;
        let reply = self.send(context, Request::Message(request.into())).await;
        Some(messages(reply, self.context))
    }

    /// The context and the body of such a request.
    pub fn own_request(
        &self,
        server: &str,
        is_own: bool,
        method: &'static str,
        params: &Value,
    ) -> Option<(Box<RequestContext>, Vec<u8>)> {
        let mut context = self.context_at(server)?;
        let request =
            json!({ "jsonrpc": "2.0", "id": own_id(), "method": method, "params": params });
        let mut request = request.to_string().into_bytes();
        context.headers.remove(FieldName::LastEventId);
        if is_own {
            context.headers.remove(FieldName::McpMethod);
            context.headers.remove(FieldName::McpName);
        } else {
            context.headers.remove(FieldName::McpSessionId);
            context.lister = self.client.lister();
            headers::make_modern(&mut context.headers, method);
            request = bridge::modern_request(&request, self.client.capabilities.clone(), None);
        }
        Some((context, request))
    }

    /// See [`RequestContext::agent`], by which its shared connections are found.
    pub fn token(&self) -> &'a [u8] {
        self.context.agent()
    }

    /// Takes a request the ordinary way, with a context from [`Self::context_at`]. Whoever calls this bounds how many are under way.
    pub async fn send(
        &self,
        mut context: Box<RequestContext>,
        request: Request,
    ) -> Response<ResponseBody> {
        // These requests must neither fail for the grant's calls nor take their places.
        context.permit = Permits::default().try_take(1);
        let verb = match &request {
            Request::Message(_) => Method::POST,
            Request::Stream(verb) => verb.clone(),
        };
        let recorder = Recorder::begin(self.worker, &mut context, &verb).await;
        Box::pin(call::run(self.worker, &mut context, request, recorder)).await
    }

    /// Whether the policy allows the method. The gateway sends no other for itself, so that no denial is recorded.
    pub fn may(binding: &Binding, method: &str) -> bool {
        Self::denial(binding, method).is_none()
    }

    pub fn denial<'b>(binding: &'b Binding, method: &str) -> Option<Denial<'b>> {
        match &binding.policy {
            Some(policy) => policy.check_method(method).err(),
            None => Some(Denial::no_policy()),
        }
    }

    /// Everything that a list on a shared connection depends on.
    pub fn shared_key(&self, binding: &Binding, kind: ListKind) -> ListId {
        let server = &binding.server;
        let form = ListForm::Listing {
            kind,
            prefix: server.prefix.clone(),
            policy_revision: binding.policy.as_ref().map(|own| own.revision.clone()),
            capabilities: self.client.capabilities.bits,
            extensions: self.client.capabilities.extensions.clone(),
            overrides: server.rules.overrides.clone(),
            pin: server.rules.pin,
        };
        ListId {
            grant: Some((*self.context.caller.grant.id).into()),
            ..ListId::new(&server.name, &account::scope(self.context, server), form)
        }
    }

    /// The key of the list that this client gets.
    pub fn key(&self, binding: &Binding, kind: ListKind) -> ListId {
        let mut key = self.shared_key(binding, kind);
        if let Some(session) = &self.client.session
            && (self.own(binding).is_some() || self.shares_roots(binding))
        {
            key.session = Some(session.key);
        }
        key
    }

    pub fn last(&self, binding: &Binding, kind: ListKind) -> Option<Arc<Listing>> {
        self.last_with(&self.key(binding, kind), binding, kind)
    }

    /// A session that has no list of its own connection yet gets that of the shared one.
    fn last_with(&self, key: &ListId, binding: &Binding, kind: ListKind) -> Option<Arc<Listing>> {
        let catalog = &self.worker.shared.catalog;
        let shared_key = || key.session.map(|_| self.shared_key(binding, kind));
        catalog.last(key).or_else(|| catalog.last(&shared_key()?))
    }

    /// Asks a server for its list. A list that the policy denies is empty.
    pub async fn fetch(&self, binding: &Binding, kind: ListKind) -> FetchedList {
        if !Self::may(binding, kind.method()) {
            return FetchedList::current(Arc::default());
        }
        let key = self.key(binding, kind);
        let listings = &self.worker.shared.listings;
        let reuse = Reuse::of(self, binding, kind, &key);
        if let Some(reused) = reuse.as_ref().and_then(|reuse| reuse.take(&key)) {
            return reused;
        }
        // A request that is under way may be from before a change.
        let reuse = reuse.filter(|_| !listings.is_requested(&key));
        let last = self.last_with(&key, binding, kind);
        let has_whole = last.as_ref().is_some_and(|last| last.flaws.is_empty());
        let is_own = key.session.is_some();
        let asked = binding.clone();
        let fetch = self.in_background(async move |members| {
            if is_own && members.own(&asked).is_none() {
                // A server that hangs at its start is never asked for the list.
                let due = clock::tokio_instant() + members.context.view.bounds.list_wait;
                members
                    .worker
                    .shared
                    .listings
                    .expect_answer(&asked.server, kind.method(), due);
                Box::pin(session::connect(&members, &asked)).await;
            }
            let mut listing = Listing::default();
            match members.pages(&asked, is_own, kind, &mut listing).await {
                // A whole list that is a little older is better than a part of the present one.
                Err(why) if has_whole || listing.entries.is_empty() => return Err(why),
                Err(why) => {
                    listing.note_flaw(format!("its list breaks off: {why}"));
                    listing.is_broken_off = true;
                }
                Ok(()) => {}
            }
            Ok(listing.finished())
        });
        let wait = match last {
            Some(_) => LIST_WAIT,
            None => self.context.view.bounds.list_wait,
        };
        let request = (&*binding.server, kind.method());
        let mut fetched = listings.fetch(&key, request, wait, fetch).await;
        if let Some((reuse, listing)) = reuse.zip(fetched.listing.as_ref())
            && fetched.is_current
        {
            reuse.keep(listing);
        }
        fetched.listing = fetched.listing.or(last);
        fetched
    }

    /// Makes requests to one server that may outlast the client's request. They get a turn of `Listings` first.
    pub fn in_background<T, F: AsyncFnOnce(Members<'_>) -> Result<T, String>>(
        &self,
        requests: F,
    ) -> impl Future<Output = Result<T, String>> + use<T, F> {
        let worker = self.worker.clone();
        let context = self.context.another();
        let client = self.client.clone();
        Box::pin(async move {
            let mut phases = worker.shared.drain.subscribe();
            // A shutdown does not wait for a list that no client waits for.
            let stopping = Drain::reached(&mut phases, Phase::Stopping).then(|()| sleep(LIST_WAIT));
            let in_turn = async {
                let _turn = worker.shared.listings.turn(&context.caller.grant.id).await;
                requests(Members::new(&worker, &context, &client)).await
            };
            tokio::select! {
                result = in_turn => result,
                () = stopping => Err("the gateway is stopping".to_owned()),
            }
        })
    }

    /// Sends a request and returns the response. `Listings` learns from it whether the server hangs.
    pub async fn response(
        &self,
        binding: &Binding,
        is_own: bool,
        method: &'static str,
        params: &Value,
    ) -> Result<Vec<u8>, String> {
        let listings = &self.worker.shared.listings;
        let server = &binding.server;
        let list_wait = self.context.view.bounds.list_wait;
        let began = clock::tokio_instant();
        let began_ms = clock::now().unix_ms;
        // A session's own process may only be busy with that session's call, which says nothing to other callers.
        let may_be_busy = is_own && self.own(binding).is_some();
        if !may_be_busy {
            listings.expect_answer(server, method, began + list_wait);
        }
        let response = match self.request(&server.name, is_own, method, params).await {
            Some(messages) if is_own => session::response(self, messages).await,
            Some(mut messages) => messages.response().await.map_err(|error| error.detail),
            None => Err("the grant no longer has it".into()),
        };
        let response = response.map(Option::unwrap_or_default);
        let took = clock::since(began);
        let has_failed = || {
            let read = Object::read(response.as_deref().unwrap_or_default()).unwrap_or_default();
            read.get("result").is_none()
        };
        let has_failed_to_connect = || {
            let (_, last) = self
                .worker
                .shared
                .metrics
                .server(&server.name)
                .health
                .read();
            last.is_some_and(|last| last.code == error::CONNECT.label && last.unix_ms >= began_ms)
        };
        let has_timed_out = took >= list_wait.min(server.timeout) && has_failed();
        let is_unreachable = took > LIST_WAIT && has_failed() && has_failed_to_connect();
        if !has_timed_out && !is_unreachable {
            listings.note_answer(server, method);
        } else if !may_be_busy {
            listings.expect_answer(server, method, clock::tokio_instant());
        }
        response
    }

    /// Adds all pages to the listing. An error says why the rest is missing.
    async fn pages(
        &self,
        binding: &Binding,
        is_own: bool,
        kind: ListKind,
        listing: &mut Listing,
    ) -> Result<(), String> {
        let (shared, server, bounds) = (
            &self.worker.shared,
            &binding.server,
            &self.context.view.bounds,
        );
        let is_filtered = kind == ListKind::Tools
            && binding.policy.iter().any(|policy| policy.filters_lists())
            || server.rules.are_active()
            || binding.policy.iter().any(|policy| policy.uses.has_sections);
        if !Box::pin(extensions::has_list(self, binding, is_own, kind)).await? {
            return Ok(());
        }
        let mut idle = 0;
        let end = follow::<String>(async |params| {
            if idle == IDLE_PAGES_MAX {
                listing.note_flaw(format!(
                    "its list is cut after {idle} pages without a new entry"
                ));
                return Ok(None);
            }
            let response = self
                .response(binding, is_own, kind.method(), &params)
                .await?;
            let response = Object::read(&response).unwrap_or_default();
            let Some(page) = page_in(&response, server)? else {
                return Ok(None);
            };
            let has_tasks = is_own || !shared.sessions.profile(server).is_modern();
            let before = listing.count_seen();
            if !listing.add(kind, &server.prefix, &page, has_tasks, bounds) {
                listing.note_flaw("its list is cut at bounds.reply_bytes".into());
                return Ok(None);
            }
            // A policy may hide all tools of many pages.
            let is_hidden = page.get(kind.key()) == Some(b"[]") && is_filtered;
            idle = match listing.count_seen() > before {
                true => 0,
                false => idle + usize::from(!is_hidden),
            };
            Ok(page.text("nextCursor"))
        });
        if end.await? == ListEnd::Cut {
            listing.note_flaw(format!("its list is cut after {PAGES_MAX} pages"));
        }
        Ok(())
    }
}
