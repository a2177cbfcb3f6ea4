//! The servers that a caller has at an endpoint, and requests to them in its name.

use crate::{
    catalog::{Fetched, LIST_WAIT, ListKind, Listing, may_be_shortened},
    drain::{Drain, Phase},
    gateway::{
        body::messages,
        call::{self, Request},
        context::RequestContext,
        headers, identify,
        record::Recorder,
        state::Worker,
    },
    sessions::Unavailable,
    upstream::{client::PAGES_MAX, messages::Messages},
    view::{Binding, Endpoint},
};
use futures_util::FutureExt;
use http::Method;
use proto::{
    mcp::{self, Capabilities, Description, bridge},
    scan::{self, Body, Kind, Sender},
};
use serde_json::{Value, json};
use std::{rc::Rc, sync::Arc};
use tokio::time::sleep;

/// Most bytes of one server's instructions.
const INSTRUCTIONS_BYTES: usize = 2 << 10;

#[derive(Clone, Copy)]
pub struct Members<'a> {
    pub worker: &'a Rc<Worker>,
    pub context: &'a RequestContext,
    /// The client's: lists depend on them.
    capabilities: Capabilities,
}

impl<'a> Members<'a> {
    pub fn new(
        worker: &'a Rc<Worker>,
        context: &'a RequestContext,
        capabilities: Capabilities,
    ) -> Self {
        Self {
            worker,
            context,
            capabilities,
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

    fn bindings(&self) -> impl Iterator<Item = &'a Binding> + use<'a> {
        let (endpoint, all) = (self.endpoint(), self.context.caller.grant.servers.values());
        all.filter(move |binding| endpoint.is_some_and(|endpoint| endpoint.has(&binding.server)))
    }

    /// In the order of their prefixes.
    pub fn all(&self) -> Vec<&'a Binding> {
        let mut all: Vec<_> = self.bindings().collect();
        all.sort_by_key(|binding| (&binding.server.prefix, &binding.server.name));
        all
    }

    /// The server that a name belongs to, and what follows its prefix. Of two prefixes that fit, the longer does.
    pub fn by_prefix<'n>(&self, shown: &'n str) -> Option<(&'a Binding, &'n str)> {
        let rest = |binding: &Binding| {
            shown
                .strip_prefix(&*binding.server.prefix)?
                .strip_prefix('_')
        };
        let fitting = self
            .bindings()
            .filter_map(|binding| Some((binding, rest(binding)?)));
        fitting.min_by_key(|(binding, rest)| (rest.len(), &binding.server.name))
    }

    /// The server of a tool or prompt, and its own name there.
    pub async fn named(&self, kind: ListKind, shown: &str) -> Option<(String, String)> {
        let (binding, rest) = self.by_prefix(shown)?;
        let own = |listing: Arc<Listing>| {
            let entry = listing
                .entries
                .iter()
                .find(|entry| entry.shown.as_deref() == Some(shown));
            Some(entry?.own.clone())
        };
        let mut listed = None;
        if may_be_shortened(shown) {
            listed = self.last(binding, kind).and_then(own);
            if listed.is_none() {
                listed = Box::pin(self.fetch(binding, kind))
                    .await
                    .listing
                    .and_then(own);
            }
        }
        Some((
            binding.server.name.to_string(),
            listed.unwrap_or_else(|| rest.to_owned()),
        ))
    }

    /// With the instructions of the servers that this node has heard from.
    pub fn description(&self) -> Description {
        let instructions = self.all().into_iter().filter_map(|binding| {
            let learned = self
                .worker
                .shared
                .sessions
                .profile(&binding.server)
                .learned()?;
            let text = learned.description.instructions.as_ref()?;
            Some(format!(
                "# {}\n\n{}",
                binding.server.prefix,
                &text[..text.floor_char_boundary(INSTRUCTIONS_BYTES)]
            ))
        });
        let changing = json!({ "listChanged": true });
        Description {
            capabilities: json!({
                "tools": changing, "prompts": changing, "resources": { "listChanged": true, "subscribe": true },
                "completions": {},
            }),
            info: mcp::own_info(),
            instructions: instructions.reduce(|all, one| all + "\n\n" + &one),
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
                Some(&caller.grant.id),
                &caller.endpoint,
                &view.bounds,
            ),
            false => Ok(()),
        }
    }

    /// Sends a Modern request to one of them.
    pub async fn request(
        &self,
        server: &str,
        method: &'static str,
        params: &Value,
    ) -> Option<Messages> {
        let (shared, mut context) = (&self.worker.shared, self.context.another());
        identify::choose_member(shared, &mut context, server).ok()?;
        headers::make_modern(&mut context.headers, method);
        let request =
            bridge::modern_request(&mcp::request("0", method, params), self.capabilities, None);
        let recorder = Recorder::begin(shared, &mut context, &Method::POST).await;
        let reply = Box::pin(call::run(
            self.worker,
            &mut context,
            Request::Message(request.into()),
            recorder,
        ))
        .await;
        Some(messages(reply, &context))
    }

    /// Whether the policy allows the method. What it does not is not even tried, which would be recorded as a denial.
    pub fn may(binding: &Binding, method: &str) -> bool {
        binding
            .policy
            .as_ref()
            .is_some_and(|policy| policy.check_method(method).is_ok())
    }

    /// Everything that a list depends on.
    pub fn key(&self, binding: &Binding, kind: ListKind) -> String {
        let (grant, server) = (&self.context.caller.grant.id, &binding.server);
        let policy = binding.policy.as_ref().map(|policy| &policy.revision);
        format!(
            "{grant} {} {} {kind:?} {policy:?} {}",
            server.name, server.prefix, self.capabilities.0
        )
    }

    pub fn last(&self, binding: &Binding, kind: ListKind) -> Option<Arc<Listing>> {
        self.worker.shared.listings.last(&self.key(binding, kind))
    }

    pub async fn fetch(&self, binding: &Binding, kind: ListKind) -> Fetched {
        let (worker, context, capabilities) = (
            self.worker.clone(),
            self.context.another(),
            self.capabilities,
        );
        let (key, binding) = (self.key(binding, kind), binding.clone());
        let fetch = async move {
            let (members, mut phases) = (
                Members::new(&worker, &context, capabilities),
                worker.shared.drain.subscribe(),
            );
            // A shutdown does not wait for a list that no client waits for.
            let stopping = Drain::reached(&mut phases, Phase::Stopping).then(|()| sleep(LIST_WAIT));
            tokio::select! {
                listing = members.pages(&binding, kind) => listing,
                () = stopping => None,
            }
        };
        self.worker
            .shared
            .listings
            .fetch(key, Box::pin(fetch))
            .await
    }

    async fn pages(&self, binding: &Binding, kind: ListKind) -> Option<Listing> {
        let (mut listing, mut params) = (Listing::default(), json!({}));
        let (server, bounds) = (&binding.server, &self.context.view.bounds);
        if !Self::may(binding, kind.method()) {
            return Some(listing);
        }
        for _ in 0..PAGES_MAX {
            let response = self
                .request(&server.name, kind.method(), &params)
                .await?
                .response()
                .await
                .ok()??;
            let Ok(Body::One(response)) = scan::read(&response, &bounds.scan(), Sender::Server)
            else {
                return None;
            };
            if response.kind == Kind::Error(-32601) {
                return Some(listing);
            }
            let page = scan::Value::new(response.result?);
            if !listing.add(kind, &server.prefix, page, bounds.reply_bytes) {
                break;
            }
            match page.get("nextCursor").and_then(|cursor| cursor.as_str()) {
                Some(cursor) if params["cursor"] == *cursor => break,
                Some(cursor) => params = json!({ "cursor": cursor }),
                None => return Some(listing),
            }
        }
        tracing::warn!(server = %server.name, "a list is left out: it has over {PAGES_MAX} pages or bounds.reply_bytes");
        None
    }
}
