//! The requests that this node has in flight on the connections of single sessions, by their ids. Each holds a permit or is one
//! of `DETACHED_MAX`, which bounds the table.

use super::Session;
use daemon_base::{
    clock,
    local_arc::{SpreadArc, ThreadArc},
};
use dashmap::{DashMap, Entry};
use foldhash::fast::RandomState;
use proto::tagged_id::{hash_id, looks_tagged};
use proto_ledger::id::ServerName;
use smallvec::SmallVec;
use std::{
    hash::{BuildHasher, Hasher},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

/// A request whose stream has ended stays in the table only while that has fewer ids than this.
const DETACHED_MAX: usize = 65_536;

/// The requests with one id, oldest first. Each has its tag, unless the server has the client's own id, and at an endpoint for
/// several servers the one that it went to.
type Tags = SmallVec<(Option<u32>, Option<ServerName>), 1>;

#[derive(Clone, Default)]
pub struct RequestIds(Arc<SpreadArc<Table>>);

#[derive(Default)]
struct Table {
    ids: DashMap<u64, Tags, RandomState>,
    /// A request was forgotten that its server may still answer, so no id is certain to be unique any more.
    has_forgotten: AtomicBool,
}

/// A request's place in the table. It must be kept for as long as the server may answer.
pub struct RequestInFlight {
    table: ThreadArc<Table>,
    key: u64,
    /// The server must receive the id with this tag.
    pub tag: Option<u32>,
}

impl RequestIds {
    fn key(&self, session: &Session, id: &[u8]) -> u64 {
        let mut hasher = self.0.ids.hasher().build_hasher();
        hasher.write_u64(session.key);
        hash_id(id, &mut hasher);
        hasher.finish()
    }

    /// Enters a request to an HTTP server with sessions. Its id gets a tag unless it is certain to be unique, which it never is
    /// with `has_peers`: other nodes send in the same session.
    pub fn begin(
        &self,
        session: &Session,
        id: &[u8],
        server: Option<ServerName>,
        has_peers: bool,
    ) -> RequestInFlight {
        let may_repeat = has_peers || looks_tagged(id) || self.0.has_forgotten.load(Relaxed);
        self.enter(session, id, server, |is_first| may_repeat || !is_first)
    }

    /// Enters a request whose id needs no tag, so that its cancellation finds its server.
    pub fn begin_untagged(
        &self,
        session: &Session,
        id: &[u8],
        server: ServerName,
    ) -> RequestInFlight {
        self.enter(session, id, Some(server), |_| false)
    }

    fn enter(
        &self,
        session: &Session,
        id: &[u8],
        server: Option<ServerName>,
        needs_tag: impl FnOnce(bool) -> bool,
    ) -> RequestInFlight {
        let key = self.key(session, id);
        let mut tags = self.0.ids.entry(key).or_default();
        let tag = needs_tag(tags.is_empty()).then(|| clock::request_id().0 as u32);
        tags.push((tag, server));
        RequestInFlight {
            table: self.0.handle(),
            key,
            tag,
        }
    }

    /// The server of the newest request with this id, if that was sent at an endpoint for several.
    pub fn server_of(&self, session: &Session, id: &[u8]) -> Option<ServerName> {
        self.0.ids.get(&self.key(session, id))?.last()?.1.clone()
    }

    /// The tag of the newest request with this id; `None`: this node has no such request.
    pub fn tag_of(&self, session: &Session, id: &[u8]) -> Option<Option<u32>> {
        Some(self.0.ids.get(&self.key(session, id))?.last()?.0)
    }
}

impl RequestInFlight {
    /// The place for a request whose stream has ended without its reply; `None`: the table has no room for it.
    pub fn detached(self) -> Option<Self> {
        let has_room = self.table.ids.len() < DETACHED_MAX;
        self.table.has_forgotten.fetch_or(!has_room, Relaxed);
        has_room.then_some(self)
    }
}

impl Drop for RequestInFlight {
    fn drop(&mut self) {
        if let Entry::Occupied(mut tags) = self.table.ids.entry(self.key) {
            match tags.get().len() {
                1 => drop(tags.remove()),
                _ => {
                    let own = tags.get().iter().position(|(tag, _)| *tag == self.tag);
                    own.map(|at| tags.get_mut().remove(at));
                }
            }
        }
    }
}
