//! A server's notifications that one of its lists has changed.
//!
//! Whoever reads such a notification notes it in the server's [`ListChanges`], whether or not a
//! client gets it. Reused lists compare the count, and a [`DefinitionKeeper`] is told at once.
//! Noting one twice does no harm.

use daemon_base::clock;
use proto::mcp::bridge::LIST_CHANGES;
use proto_ledger::id::ServerName;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::SeqCst},
};

/// Keeps the definitions by which calls are judged.
pub trait DefinitionKeeper: std::fmt::Debug + Send + Sync {
    /// Makes the next call that depends on this server's definitions list them first.
    fn outdate(&self, server: &ServerName);

    /// Begins a moment that is later than the request of every list so far. A keeper that does not
    /// order its lists has only one.
    fn next_moment(&self) -> u64 {
        0
    }

    /// Lets it forget what has been listed on this connection.
    fn note_end(&self, _connection: EndedConnection) {}
}

/// A connection that takes no more calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EndedConnection {
    /// The bridge with this number.
    Bridge(u64),
    /// Those of the client's session with this key, at all servers.
    Session(u64),
}

/// Clones count together.
#[derive(Clone, Debug, Default)]
pub struct ListChanges(Arc<Announcements>);

#[derive(Debug, Default)]
struct Announcements {
    source: u64,
    count: AtomicU64,
    /// When other tools or prompts were last announced, by the boot clock.
    definitions_ns: AtomicU64,
    keeper: Option<(ServerName, Arc<dyn DefinitionKeeper>)>,
}

impl ListChanges {
    pub fn new(server: &ServerName, keeper: Option<Arc<dyn DefinitionKeeper>>) -> Self {
        static SOURCES: AtomicU64 = AtomicU64::new(1);
        Self(Arc::new(Announcements {
            source: SOURCES.fetch_add(1, SeqCst),
            keeper: keeper.map(|keeper| (server.clone(), keeper)),
            ..Announcements::default()
        }))
    }

    /// A number that a server keeps for as long as it has the same URL or command.
    pub fn source(&self) -> u64 {
        self.0.source
    }

    /// Notes a notification with this method if it is about a list, and returns whether it is.
    pub fn note(&self, method: &str) -> bool {
        match LIST_CHANGES.iter().find(|change| change.2 == method) {
            Some(("resources", ..)) => self.note_resources(),
            Some(_) => self.note_definitions(),
            None => return false,
        }
        true
    }

    pub fn note_resources(&self) {
        self.0.count.fetch_add(1, SeqCst);
    }

    /// Notes a change of the server's tools or prompts.
    pub fn note_definitions(&self) {
        self.0.count.fetch_add(1, SeqCst);
        self.0.definitions_ns.fetch_max(clock::boot_ns(), SeqCst);
        self.outdate();
    }

    /// Whether a list that was requested at this time may be from before an announced change.
    pub fn has_overtaken(&self, requested_ns: u64) -> bool {
        self.0.definitions_ns.load(SeqCst) > requested_ns
    }

    /// For a keeper that regards each list as current when it arrives. The catalog does not.
    pub fn outdate_if_overtaken(&self, requested_ns: u64) {
        if self.has_overtaken(requested_ns) {
            self.outdate();
        }
    }

    pub fn count(&self) -> u64 {
        self.0.count.load(SeqCst)
    }

    /// See [`DefinitionKeeper::next_moment`].
    pub(super) fn next_moment(&self) -> u64 {
        (self.0.keeper.as_ref()).map_or(0, |(_, keeper)| keeper.next_moment())
    }

    pub(super) fn note_end_of_bridge(&self, number: u64) {
        if let Some((_, keeper)) = &self.0.keeper {
            keeper.note_end(EndedConnection::Bridge(number));
        }
    }

    fn outdate(&self) {
        if let Some((server, keeper)) = &self.0.keeper {
            keeper.outdate(server);
        }
    }
}
