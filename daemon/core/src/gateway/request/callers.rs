//! The callers that one thread has identified under the present view.
//!
//! A load balancer sends each request of an agent over another connection, so they are kept with
//! the thread. A request with a known head needs neither a hash of its token nor a look-up.

use super::{
    access::{Caller, is_same},
    context::ConnectionInfo,
    error::LocalReply,
};
use crate::servers::sessions::Sessions;
use daemon_base::{
    local_arc::LocalArc,
    view::{ActiveView, View},
};
use foldhash::fast::RandomState;
use http::Uri;
use proto::{
    http1::{FieldName, Fields},
    identity::TOKEN_BYTES_MAX,
};
use std::{
    cell::{Cell, RefCell},
    collections::HashMap,
    hash::BuildHasher,
    net::SocketAddr,
    rc::Rc,
    sync::{Arc, atomic::AtomicBool},
};
use zeroize::Zeroizing;

/// Longest `Authorization` that is remembered, bytes.
const AUTHORIZATION_MAX: usize = TOKEN_BYTES_MAX + 16;
/// Most callers of one thread. Beyond them, half are forgotten.
const CALLERS_MAX: usize = 4_096;
/// Most people among them. Each takes about 3 KiB, with a token and a copy of a grant.
const PEOPLE_MAX: usize = 2_048;
/// How long a token stays in memory after it was checked, milliseconds.
const LIFE_MS: u64 = 300_000;

/// What a connection knows of its callers.
#[derive(Default)]
pub struct CallerCache {
    /// Whether any request of the connection has shown a grant.
    pub is_identified: Arc<AtomicBool>,
}

/// Each session of an agent has an entry of its own, for what its `Recent` keeps.
#[derive(Default)]
pub struct Callers {
    /// The revision of the view that has identified them.
    view: Cell<u64>,
    /// This thread's handle of the view that was active last.
    active: Cell<Option<LocalArc<View>>>,
    hasher: RandomState,
    by_hash: RefCell<HashMap<u64, KnownCaller, RandomState>>,
    /// At most this many entries are people's. It is counted again when it reaches its bound.
    people: Cell<usize>,
}

struct KnownCaller {
    /// As it was received; wiped when it is forgotten.
    authorization: Zeroizing<Vec<u8>>,
    host: Box<str>,
    listener: Listener,
    until_ms: u64,
    caller: Rc<Caller>,
}

/// What of a connection decides which hosts are served, and which audience a token needs.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Listener {
    address: SocketAddr,
    is_tls: bool,
    has_local_client: bool,
}

/// What of a request decides who calls.
pub struct PlainHead<'h> {
    endpoint: &'h str,
    host: &'h str,
    authorization: &'h str,
    session: Option<&'h str>,
    listener: Listener,
}

impl<'h> PlainHead<'h> {
    /// `None` unless it is simple enough to be compared: it has `Host` and `Authorization` once and
    /// no `Origin`, and no other node has passed it on.
    #[inline]
    pub fn of(
        connection: ConnectionInfo,
        endpoint: &'h str,
        uri: &'h Uri,
        headers: &'h Fields,
    ) -> Option<Self> {
        if connection.via.is_some() || headers.contains(FieldName::Origin) {
            return None;
        }
        let once = |name| headers.get(name).filter(|_| !headers.is_repeated(name));
        let authority = uri.authority().map(|authority| authority.as_str());
        Some(Self {
            endpoint,
            host: authority.or_else(|| once(FieldName::Host))?,
            authorization: once(FieldName::Authorization)?,
            session: headers.get(FieldName::McpSessionId),
            listener: Listener {
                address: connection.local,
                is_tls: connection.is_tls,
                has_local_client: connection.peer.ip().to_canonical().is_loopback(),
            },
        })
    }
}

impl Callers {
    /// The active view; `None` until there is one.
    #[inline]
    pub fn view(&self, views: &ActiveView) -> Option<LocalArc<View>> {
        let last = (self.active.take()).filter(|last| views.is_active(last.revision));
        let view = last.or_else(|| views.load().map(LocalArc::from));
        self.active.set(view.clone());
        view
    }

    /// The remembered caller, or the one that `identify` finds. Expiry is checked for every
    /// request.
    #[inline]
    pub fn caller(
        &self,
        view: &View,
        head: Option<PlainHead<'_>>,
        at_ms: u64,
        identify: impl FnOnce() -> Result<Caller, LocalReply>,
    ) -> Result<Rc<Caller>, LocalReply> {
        let head = head.map(|head| {
            let named = (head.authorization, head.session.unwrap_or(head.endpoint));
            (self.hasher.hash_one(named), head)
        });
        if let Some((hash, head)) = &head
            && self.view.get() == view.revision
            && let Some(known) = self.by_hash.borrow().get(hash)
            && *known.caller.endpoint == *head.endpoint
            && *known.host == *head.host
            && known.listener == head.listener
            && is_same(&known.authorization, head.authorization.as_bytes())
            && at_ms < known.until_ms
            && known.caller.person.iter().all(|person| person.lives(at_ms))
        {
            return Ok(known.caller.clone());
        }
        self.identify_anew(view, head, at_ms, identify)
    }

    #[cold]
    #[inline(never)]
    fn identify_anew(
        &self,
        view: &View,
        head: Option<(u64, PlainHead<'_>)>,
        at_ms: u64,
        identify: impl FnOnce() -> Result<Caller, LocalReply>,
    ) -> Result<Rc<Caller>, LocalReply> {
        let caller = Rc::new(identify()?);
        let Some((hash, head)) =
            head.filter(|(_, head)| head.authorization.len() <= AUTHORIZATION_MAX)
        else {
            return Ok(caller);
        };
        self.follow(view.revision);
        if caller.person.is_some() {
            self.make_room_for_person();
        }
        let mut by_hash = self.by_hash.borrow_mut();
        if by_hash.len() >= CALLERS_MAX {
            let mut is_kept = false;
            by_hash.retain(|_, _| {
                is_kept = !is_kept;
                is_kept
            });
        }
        let known = KnownCaller {
            authorization: Zeroizing::new(head.authorization.into()),
            host: head.host.into(),
            listener: head.listener,
            until_ms: caller.until_ms().min(at_ms.saturating_add(LIFE_MS)),
            caller: caller.clone(),
        };
        by_hash.insert(hash, known);
        Ok(caller)
    }

    fn make_room_for_person(&self) {
        if self.people.get() >= PEOPLE_MAX {
            let mut people = 0;
            self.by_hash.borrow_mut().retain(|_, known| {
                let is_person = known.caller.person.is_some();
                people += usize::from(is_person);
                !is_person || people <= PEOPLE_MAX / 2
            });
            self.people.set(people.min(PEOPLE_MAX / 2));
        }
        self.people.set(self.people.get() + 1);
    }

    fn follow(&self, view: u64) {
        if self.view.replace(view) != view {
            self.by_hash.take();
            self.active.take();
        }
    }

    /// Forgets the callers of earlier views, and those whose time or session is over.
    pub(super) fn sweep(&self, view: u64, at_ms: u64, sessions: &Sessions) {
        self.follow(view);
        let mut by_hash = self.by_hash.borrow_mut();
        by_hash
            .retain(|_, known| at_ms < known.until_ms && !known.caller.recent.has_left(sessions));
        let room = 2 * by_hash.len();
        by_hash.shrink_to(room);
    }
}
