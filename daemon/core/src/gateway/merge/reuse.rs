//! Decides when a server's list is shown again without asking (docs/src/endpoints.md#reused-lists).
//!
//! A list is reused among clients with the same policy and account at the server, even with
//! `cacheScope: private`. The node asks the server instead wherever the list could have changed
//! without its knowledge:
//!
//! - A session that lists after its first ten seconds may have heard of a change from another node.
//! - Where people sign in or enter keys, connecting an account changes the list.
//! - Under a posture or `pin: enforce`, a shared connection may have other tools than the one that
//!   was listed.

use super::members::Members;
use crate::{
    gateway::call::facts,
    servers::{
        catalog::{FetchedList, ListId, ListKind, ListVersion, Listing, ReuseTerms},
        upstream::bridge::StreamState,
    },
};
use daemon_base::{
    clock,
    tasks::spawn_local,
    view::{Binding, OAuthMode, PinMode, State},
};
use proto::mcp::Era;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

/// The longest life that a server's hint gives a list.
const HINT_MAX: Duration = Duration::from_secs(3_600);
/// A session lists again when it has heard of a change, perhaps from another node than this one.
/// So only the lists with which it begins are reused.
const SESSION_START_MS: u64 = 10_000;

/// The place of one list among those that may be reused.
pub struct Reuse<'a> {
    members: &'a Members<'a>,
    binding: &'a Binding,
    key: ListId,
    version: ListVersion,
    began: Instant,
}

impl<'a> Reuse<'a> {
    /// `None`: the list with this key is for its reader alone.
    pub fn of(
        members: &'a Members<'a>,
        binding: &'a Binding,
        kind: ListKind,
        key: &ListId,
    ) -> Option<Self> {
        let shared = &members.worker.shared;
        let server = &binding.server;
        let profile = shared.sessions.profile(server);
        // Only a Modern server gives hints.
        let may_live = (server.rules.list_ttl).map_or(profile.is_modern(), |life| !life.is_zero());
        // Such a list changes unannounced when somebody connects an account.
        let is_connectable = server.auth().is_some_and(|auth| {
            !auth.personal.is_empty() || auth.mode().is_some_and(|mode| mode != OAuthMode::Client)
        });
        // Postures and pins must judge by the list of the server's session that gets the call. On a
        // connection that clients share, there is no first call at which that could be listed.
        let is_shared = members.client.session.is_none()
            || server.state == State::None
            || profile.is_modern_only();
        let judges_by_list = server.rules.pin == PinMode::Enforce
            || binding.policy.iter().any(|policy| policy.has_posture());
        let needs_own_list = is_shared && judges_by_list;
        if !may_live || is_connectable || needs_own_list || key.session.is_some() {
            return None;
        }
        let is_for_account = server.auth().is_some_and(|auth| auth.differs_by_caller());
        let mut key = key.clone();
        key.grant.take_if(|_| !is_for_account);
        Some(Self {
            members,
            binding,
            key,
            version: ListVersion {
                view: members.context.view.revision,
                pins: shared.pins.of(&server.name).revision(),
                changes: match kind {
                    ListKind::Tools | ListKind::Prompts => shared.catalog.changed(&server.name).0,
                    ListKind::Resources
                    | ListKind::Templates
                    | ListKind::Skills
                    | ListKind::Events => profile.list_changes.count(),
                },
            },
            began: clock::instant(),
        })
    }

    /// The list that may be shown. It becomes the last one with this key, for further pages.
    pub fn take(&self, key: &ListId) -> Option<FetchedList> {
        let Members {
            worker,
            context,
            client,
        } = self.members;
        let start_ms = context.now.unix_ms.saturating_sub(SESSION_START_MS);
        if (client.session.iter()).any(|session| session.began_before(start_ms)) {
            return None;
        }
        let listened_for = match self.stream_state() {
            StreamState::Unsupported => Duration::MAX,
            StreamState::Open { at, .. } => clock::since(at),
            StreamState::Closed | StreamState::Opening(_) | StreamState::Interrupted => {
                return None;
            }
        };
        let catalog = &worker.shared.catalog;
        let (listing, age) = catalog.reusable::<Listing>(&self.key, self.version)?;
        if age > listened_for {
            return None;
        }
        if *key != self.key {
            catalog.adopt(key, listing.clone());
        }
        Some(FetchedList {
            age_ms: age.as_millis() as u64,
            ..FetchedList::current(listing)
        })
    }

    /// Keeps the list of a request that began after this was made.
    pub fn keep(self, listing: &Arc<Listing>) {
        let server = &self.binding.server;
        let hint = Duration::from_millis(listing.ttl_ms.unwrap_or(0)).min(HINT_MAX);
        let life = if listing.is_broken_off {
            Duration::ZERO
        } else {
            server.rules.list_ttl.unwrap_or(hint)
        };
        let terms = ReuseTerms {
            version: self.version,
            requested: self.began,
            life,
        };
        let catalog = &self.members.worker.shared.catalog;
        catalog.keep_for_reuse(&self.key, listing.clone(), terms);
        // The watch comes second, because a server may accept only one session.
        if self.stream_state() == StreamState::Closed
            && let Some(context) = self.members.context_at(&server.name)
        {
            let worker = self.members.worker.clone();
            spawn_local(async move { facts::watch(&worker, &context, Era::Legacy).await });
        }
    }

    /// The stream on which a Legacy HTTP server would announce a change. A Modern server's lists
    /// have lifetimes instead, and the connection to a command is always read.
    fn stream_state(&self) -> StreamState {
        let server = &self.binding.server;
        let profile = self.members.worker.shared.sessions.profile(server);
        if server.http().is_none() || profile.is_sse() || profile.is_modern() {
            return StreamState::Unsupported;
        }
        profile.watches.stream_state(&self.key.account)
    }
}
