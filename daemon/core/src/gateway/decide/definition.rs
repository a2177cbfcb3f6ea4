//! Finds the definition that judges a call: the one in the latest list that its own connection has
//! had since the server's last change. Without such a definition, the gateway lists first.
//!
//! At an HTTP server without sessions, all callers of one account count as one connection. A list
//! is also outdated if the node was not listening for changes, which matters only to postures and
//! pins, at an HTTP server that declares `listChanged`.
//!
//! The types of arguments may also come from an older list, or from another connection of the
//! account. They cause a list only when a change or a later list has outdated them.

use super::checks::Checks;
use crate::{
    gateway::{
        request::context::{Facts, NeededFact},
        route::Target,
    },
    servers::{
        catalog::{DEFINITION_LIFE, Definition, Snapshot, Stamp},
        sessions::{ServerLink, Session},
        upstream::bridge::StreamState,
    },
};
use daemon_base::view::PinMode;
use proto::{
    decide::{Fact, Request, Unknown},
    mcp::{DefinitionKind, Era, MODERN},
    policy::TargetKind,
};
use std::{rc::Rc, time::Duration};

/// For how long a definition judges calls under `pin: enforce`.
const PINNED_LIFE: Duration = Duration::from_secs(60);

/// `None`: the server's list lacks the name.
pub(super) type Listed<'s> = Fact<Option<&'s Definition>, NeededFact>;

impl<'a> Checks<'a> {
    /// The one snapshot that all rules read. `None`: no rule needs a definition for this message.
    #[inline]
    pub(super) fn snapshot(
        &self,
        request: &Request<'_>,
        session: Option<&Session>,
    ) -> Option<Rc<Snapshot>> {
        let policy = request.policy?;
        let is_needed = policy.reads_arguments()
            || policy.has_posture()
            || request.may_name_tool
            || request.enforces_pins
            || !policy.uses.deciders.is_empty();
        let kind = if !request.pages().is_empty() {
            DefinitionKind::Tool
        } else {
            match is_needed.then(|| request.subject.target())??.kind {
                TargetKind::Tool => DefinitionKind::Tool,
                TargetKind::Prompt => DefinitionKind::Prompt,
                TargetKind::Resource | TargetKind::Event => return None,
            }
        };
        let connection = self.target.list_connection(session);
        Some(
            self.context
                .caller
                .snapshot(&self.shared.catalog, kind, connection),
        )
    }

    pub(super) fn enforces_pins(&self) -> bool {
        self.binding.server.rules.pin == PinMode::Enforce
    }

    pub(super) fn facts(&self) -> &'a Facts {
        self.context.facts.as_deref().unwrap_or(Facts::NONE)
    }

    #[inline]
    pub(super) fn definition<'s>(&self, snapshot: Option<&'s Snapshot>, name: &str) -> Listed<'s> {
        self.definition_within(snapshot, name, self.life())
    }

    /// The definition of a tool that a call names. The tools behind a search are never listed, so
    /// a current list that lacks one is not requested again.
    pub(super) fn definition_of_named<'s>(
        &self,
        snapshot: Option<&'s Snapshot>,
        name: &str,
    ) -> Listed<'s> {
        let lacks = |own: &Snapshot| {
            let now_ns = self.context.now.boot_ns;
            (self.listened_since()).is_ok_and(|since| own.lacks(name, since, self.life(), now_ns))
        };
        match self.definition(snapshot, name) {
            Err(Unknown::Missing(_)) if snapshot.is_some_and(lacks) => Ok(None),
            other => other,
        }
    }

    /// The definition for a tool's types and shape. To save a list, it may be one that
    /// is older, or of the account's other connections, but never an outdated one.
    #[inline]
    pub(super) fn best_definition<'s>(
        &self,
        snapshot: &'s Snapshot,
        name: &str,
    ) -> Option<&'s Definition> {
        let current = snapshot.current(name, self.life(), self.context.now.boot_ns);
        current.or_else(|| match snapshot.last_known(name)? {
            (latest, true) => Some(latest),
            (_, false) => self.definition(Some(snapshot), name).ok()?,
        })
    }

    /// The moment from which lists count for postures and pins. An HTTP server drops what it
    /// announces while no stream is open, so an earlier list may be outdated without a sign.
    fn listened_since(&self) -> Result<Stamp, NeededFact> {
        const ALWAYS: Stamp = Stamp(0);
        const NEVER: Stamp = Stamp(u64::MAX);
        let Target::Server(route) = self.target else {
            return Ok(ALWAYS);
        };
        let has_posture = self.binding.policy.iter().any(|own| own.has_posture());
        if !has_posture && !self.enforces_pins() {
            return Ok(ALWAYS);
        }
        let era = if route.version == Some(MODERN[0]) {
            Era::Modern
        } else {
            Era::Legacy
        };
        let state = match (&route.link, &self.context.caller.upstream) {
            (ServerLink::Direct(connection), _) if connection.is_held() => return Ok(ALWAYS),
            (ServerLink::Bridge(bridge), _) => bridge.stream_state(),
            (_, Some((server, profile))) if self.shared.tenancy().watches_servers => {
                profile.watches.stream_state_for(era, server.scope())
            }
            (ServerLink::Direct(_), _) => return Ok(ALWAYS),
        };
        match state {
            StreamState::Unsupported => Ok(ALWAYS),
            StreamState::Open { moment, .. } => Ok(Stamp(moment)),
            StreamState::Closed | StreamState::Opening(_) if !self.facts().has_awaited_stream => {
                Err(match &route.link {
                    ServerLink::Bridge(bridge) => NeededFact::Stream(bridge.clone()),
                    ServerLink::Direct(_) => NeededFact::Watch(era),
                })
            }
            StreamState::Closed | StreamState::Opening(_) | StreamState::Interrupted => Ok(NEVER),
        }
    }

    fn life(&self) -> Duration {
        if self.enforces_pins() {
            PINNED_LIFE
        } else {
            DEFINITION_LIFE
        }
    }

    #[inline]
    pub(super) fn definition_within<'s>(
        &self,
        snapshot: Option<&'s Snapshot>,
        name: &str,
        life: Duration,
    ) -> Listed<'s> {
        let Some(snapshot) = snapshot else {
            return Ok(None);
        };
        let since = self.listened_since().map_err(Unknown::Missing)?;
        if let Some(current) = snapshot.current_since(name, since, life, self.context.now.boot_ns) {
            return Ok(Some(current));
        }
        match &self.facts().listed {
            // The call's own list counts whatever has happened since. Otherwise a server that
            // announces a change with each list would get no call.
            Some(Ok(own)) => match snapshot.requested_since(name, own.requested) {
                Some(listed) => return Ok(Some(listed)),
                None if own.key == snapshot.key => return Ok(None),
                // The call has moved to another connection.
                None => {}
            },
            Some(Err(why)) => return Err(Unknown::ListFailed(why.clone())),
            None => {}
        }
        Err(Unknown::Missing(NeededFact::List(
            snapshot.key.clone().into(),
        )))
    }

    /// Whether the policy lets the gateway list tools in the caller's name.
    pub(super) fn may_list_tools(&self) -> bool {
        (self.binding.policy.as_ref())
            .is_some_and(|policy| policy.check_method("tools/list").is_ok())
    }
}
