//! Who sends a request, and what is remembered of it.

use super::error::{self, Rejection};
use crate::{
    servers::{
        catalog::{Catalog, ListConnection, ListReader, ReaderKey, Snapshot, Stamp},
        sessions::{LastKey, Session, Sessions},
        upstream::Profile,
    },
    state::pins::{Pins, ToolPins},
};
use daemon_base::{
    bounds::Bounds,
    budget::ByteShare,
    local_arc::LastArc,
    metrics::ServerMetrics,
    permit::{Permits, SpreadPermits},
    seal,
    view::{AccessDenied, Credential, Grant, Person, Server},
};
use proto::{held::Origin, mcp::DefinitionKind, policy::Policy};
use proto_ledger::id::{GrantId, ServerName};
use std::{cell::RefCell, rc::Rc, sync::Arc};

/// Most servers of an endpoint at which a caller is remembered.
const MEMBERS_KEPT: usize = 32;

/// A caller whose credential was right when it was checked.
#[derive(Clone, Debug)]
pub struct Caller {
    /// Looked up again once the body has arrived.
    pub credential: Credential,
    /// The last segment of the path.
    pub endpoint: ServerName,
    /// The server that it calls. At an endpoint for several, the endpoint's name until one is chosen.
    pub server: ServerName,
    /// That server, and what it speaks.
    pub upstream: Option<(Arc<Server>, Arc<Profile>)>,
    /// The server is one of several at the endpoint.
    pub is_member: bool,
    /// For a person, their own copy.
    pub grant: Arc<Grant>,
    /// Who has signed in, if the token is an issuer's.
    pub person: Option<Arc<Person>>,
    pub calls: InFlightCounters,
    /// The grant's share of the memory for bodies and events.
    pub bytes: ByteShare,
    pub metrics: Arc<ServerMetrics>,
    pub recent: Recent,
}

/// What a caller's last requests have shown, and its next ones need not find out again. It lasts as long as the caller, which is
/// one view at most.
#[derive(Debug, Default)]
pub struct Recent {
    session: RefCell<Option<Box<OpenedSession>>>,
    /// At an endpoint for several servers: the same caller at those that were chosen last.
    members: RefCell<Vec<Rc<Caller>>>,
    snapshot: RefCell<Option<TakenSnapshot>>,
    /// What its server's pins say, as of this count of [`Pins::changes`].
    pins: RefCell<Option<(u64, Option<Arc<ToolPins>>)>>,
    /// Copies of the name and the revision of its policy, whose counts no other caller writes.
    policy_label: RefCell<Option<(Arc<str>, Arc<str>)>>,
    pub slot_key: LastKey,
    pub policy: LastArc<Policy>,
    pub bounds: LastArc<Bounds>,
}

/// The last snapshot, which serves further calls without a lock until the catalog changes.
#[derive(Debug)]
struct TakenSnapshot {
    stamp: Stamp,
    connection: ListConnection,
    snapshot: Rc<Snapshot>,
}

#[derive(Debug)]
struct OpenedSession {
    sealed: Box<str>,
    /// Whether an id can still be opened depends on the month alone.
    month: u8,
    session: Session,
}

/// A copy of a caller is made for another account, whose sessions are others.
impl Clone for Recent {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl Recent {
    /// The session in an id, by `open` unless it is the last one.
    pub fn session(
        &self,
        sealed: &str,
        unix_ms: u64,
        open: impl FnOnce() -> Option<Session>,
    ) -> Option<Session> {
        let (mut last, month) = (self.session.borrow_mut(), seal::month(unix_ms));
        if let Some(last) = &*last
            && last.month == month
            && is_same(last.sealed.as_bytes(), sealed.as_bytes())
        {
            return Some(last.session.clone());
        }
        let session = open()?;
        *last = Some(Box::new(OpenedSession {
            sealed: sealed.into(),
            month,
            session: session.clone(),
        }));
        Some(session)
    }

    /// Whether the caller has ended the session that it used last.
    pub(super) fn has_left(&self, sessions: &Sessions) -> bool {
        (self.session.borrow().iter()).any(|last| sessions.has_ended(&last.session))
    }

    /// The name and the revision of a policy, for an audit record.
    pub fn policy_label(&self, policy: &Policy) -> (Arc<str>, Arc<str>) {
        let mut label = self.policy_label.borrow_mut();
        label.take_if(|(name, revision)| *name != policy.name || *revision != policy.revision);
        let copy = || (Arc::from(&*policy.name), Arc::from(&*policy.revision));
        label.get_or_insert_with(copy).clone()
    }

    pub fn member(&self, server: &str, at_ms: u64) -> Option<Rc<Caller>> {
        let members = self.members.borrow();
        let found = members.iter().find(|member| *member.server == *server);
        found.filter(|member| at_ms < member.until_ms()).cloned()
    }

    pub fn keep_member(&self, member: Rc<Caller>) {
        let mut members = self.members.borrow_mut();
        members.retain(|other| other.server != member.server);
        members.truncate(MEMBERS_KEPT - 1);
        members.insert(0, member);
    }
}

impl Caller {
    /// Whether it calls an endpoint for several servers, none of which is chosen.
    pub fn is_merged(&self) -> bool {
        self.upstream.is_none()
    }

    /// Whether its server's replies may get placeholders in the place of credentials.
    #[inline]
    pub fn hides_credentials(&self) -> bool {
        (self.upstream.as_ref()).is_some_and(|(server, _)| server.hides_credentials())
    }

    /// What a yes to one of its calls is bound to.
    pub fn origin(&self) -> Origin<'_> {
        let account = self
            .upstream
            .as_ref()
            .and_then(|(server, _)| server.account());
        let headers = account.iter().flat_map(|account| &account.headers);
        Origin {
            headers: headers
                .map(|(name, value)| (name.as_str(), value.as_str()))
                .collect(),
            server: &self.server,
            grant: &self.grant.id,
            label: self.grant.label.as_deref(),
            person: self.person.as_ref().map(|person| &*person.subject),
            account: self.person.as_ref().map(|person| &*person.key),
        }
    }

    /// Whose list of tools judges its calls.
    #[inline]
    pub fn list_reader(&self) -> ListReader<'_> {
        let account = self
            .upstream
            .as_ref()
            .and_then(|(server, _)| server.account());
        ListReader {
            grant: &self.grant.id,
            account: account.map(|account| &*account.scope),
        }
    }

    pub fn reader_key(&self, kind: DefinitionKind, connection: ListConnection) -> ReaderKey {
        let source =
            (self.upstream.as_ref()).map_or(0, |(_, profile)| profile.list_changes.source());
        ReaderKey::new(kind, self.list_reader(), source, connection)
    }

    /// The definitions that judge its calls on this connection.
    #[inline]
    pub fn snapshot(
        &self,
        catalog: &Catalog,
        kind: DefinitionKind,
        connection: ListConnection,
    ) -> Rc<Snapshot> {
        let mut last = self.recent.snapshot.borrow_mut();
        let stamp = catalog.stamp();
        last.take_if(|last| {
            (last.stamp, last.snapshot.key.kind, last.connection) != (stamp, kind, connection)
        });
        let taken = last.get_or_insert_with(|| TakenSnapshot {
            stamp,
            connection,
            snapshot: catalog
                .snapshot(&self.server, self.reader_key(kind, connection))
                .into(),
        });
        taken.snapshot.clone()
    }

    /// A snapshot of its tools for [`Snapshot::of_account`], which is the same on all connections.
    pub fn any_snapshot(&self, catalog: &Catalog) -> Rc<Snapshot> {
        let last = self
            .recent
            .snapshot
            .borrow()
            .as_ref()
            .map(|last| last.connection);
        self.snapshot(
            catalog,
            DefinitionKind::Tool,
            last.unwrap_or(ListConnection::Stateless),
        )
    }

    /// Reads what its server's pins say about tools, mostly without a lock. `None`: the node has
    /// not read them yet.
    #[inline]
    pub fn tool_pins<T>(&self, pins: &Pins, read: impl FnOnce(&ToolPins) -> T) -> Option<T> {
        let mut last = self.recent.pins.borrow_mut();
        let changes = pins.changes();
        last.take_if(|(known, _)| *known != changes);
        let (_, tools) = last.get_or_insert_with(|| (changes, pins.of(&self.server).tools()));
        tools.as_deref().map(read)
    }

    /// Whose counters, sessions and links these are. A person stays the owner with a new token, and whichever grant a server comes from.
    #[inline]
    pub fn owner(&self) -> &GrantId {
        self.person
            .as_ref()
            .map_or(&self.grant.id, |person| &person.owner)
    }

    /// Whose marks these are. A client with several grants reads with one and acts with another.
    pub fn mark_owner(&self) -> &GrantId {
        self.grant.client.as_ref().unwrap_or_else(|| self.owner())
    }

    /// The time by which a request that was admitted is judged: a person's token that expires meanwhile does not cut its reply.
    pub fn finishing_ms(&self, at_ms: u64) -> u64 {
        self.person
            .as_ref()
            .map_or(at_ms, |person| at_ms.min(person.expires_ms - 1))
    }

    /// When the grant or the token has to be checked again, milliseconds since 1970.
    pub(super) fn until_ms(&self) -> u64 {
        (self.person.iter().map(|person| person.checked_until_ms))
            .chain(self.grant.expires_ms)
            .fold(u64::MAX, u64::min)
    }

    pub fn path(&self) -> String {
        format!("{}{}", crate::gateway::ENDPOINT, self.endpoint)
    }
}

/// Calls in flight of a grant and to a server: looked up once for many requests.
#[derive(Clone, Debug)]
pub struct InFlightCounters {
    pub grant: Permits,
    pub server: Arc<SpreadPermits>,
}

/// The row for a credential that opens nothing.
pub fn rejection(denied: AccessDenied) -> Rejection {
    match denied {
        AccessDenied::Unknown => error::TOKEN_WRONG,
        AccessDenied::Revoked => error::TOKEN_REVOKED,
        AccessDenied::Expired => error::TOKEN_EXPIRED,
        AccessDenied::Unresolved => error::UNRESOLVED,
        AccessDenied::NoServer => error::NO_SERVER,
        AccessDenied::OtherServer => error::OTHER_SERVER,
        AccessDenied::PersonRevoked => error::PERSON_REVOKED,
        AccessDenied::SignedOut => error::SIGNED_OUT,
        AccessDenied::ClaimWithheld => error::CLAIM_WITHHELD,
        AccessDenied::Scope => error::SCOPE,
        AccessDenied::NoGrant => error::NO_GRANT,
    }
}

/// In a time that depends on the lengths alone.
pub(super) fn is_same(ours: &[u8], theirs: &[u8]) -> bool {
    // The library compares byte by byte, and a provider's token has a thousand. This has no branch, and is done in vectors.
    let ((our_words, our_rest), (their_words, their_rest)) = (ours.as_chunks(), theirs.as_chunks());
    let words = (our_words.iter().zip(their_words))
        .map(|(ours, theirs)| u64::from_ne_bytes(*ours) ^ u64::from_ne_bytes(*theirs));
    let rest = (our_rest.iter().zip(their_rest)).map(|(ours, theirs)| u64::from(ours ^ theirs));
    let differing = words.chain(rest).fold(0, |all, one| all | one);
    ours.len() == theirs.len() && std::hint::black_box(differing) == 0
}
