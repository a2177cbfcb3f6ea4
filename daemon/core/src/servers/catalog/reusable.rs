//! The lists that may be shown again without asking their server
//! (docs/src/endpoints.md#reused-lists).

use super::merged::Listing;
use crate::base::clock;
use dashmap::DashMap;
use foldhash::fast::RandomState;
use proto::id::ServerName;
use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

/// Most lists of one server, for its policies, accounts and kinds of client. Further ones are
/// requested each time.
const SERVER_LISTS_MAX: usize = 4_096;

/// What must be as it was when a list was requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListVersion {
    pub view: u64,
    pub pins: u64,
    /// How many changes of its lists the server has announced.
    pub changes: u64,
}

struct ReusableList {
    /// The catalog has it, within its bound on memory.
    listing: Weak<Listing>,
    version: ListVersion,
    requested: Instant,
    life: Duration,
}

/// By server, and by everything else that a list depends on.
#[derive(Default)]
pub struct ReusableLists(
    DashMap<ServerName, HashMap<String, ReusableList, RandomState>, RandomState>,
);

impl ReusableLists {
    /// The list with its age.
    pub fn get(
        &self,
        (server, reader): (&ServerName, &str),
        version: ListVersion,
    ) -> Option<(Arc<Listing>, Duration)> {
        let lists = self.0.get(server)?;
        let list = lists.get(reader).filter(|list| list.version == version)?;
        let age = Some(clock::since(list.requested)).filter(|age| *age < list.life)?;
        Some((list.listing.upgrade()?, age))
    }

    /// `version` and `requested` are from before the server was asked.
    pub fn keep(
        &self,
        (server, reader): (&ServerName, String),
        listing: &Arc<Listing>,
        (version, requested): (ListVersion, Instant),
        life: Duration,
    ) {
        if life.is_zero() {
            if let Some(mut lists) = self.0.get_mut(server) {
                lists.remove(&reader);
            }
            return;
        }
        let mut lists = self.0.entry(server.clone()).or_default();
        if lists.len() < SERVER_LISTS_MAX || lists.contains_key(&reader) {
            let list = ReusableList {
                listing: Arc::downgrade(listing),
                version,
                requested,
                life,
            };
            lists.insert(reader, list);
        }
    }

    /// Whether clients may have been shown a list that this server gave before they came.
    pub fn has_server(&self, server: &ServerName) -> bool {
        self.0.contains_key(server)
    }

    pub(super) fn sweep(&self) {
        self.0.retain(|_, lists| {
            lists.retain(|_, list| clock::since(list.requested) < list.life);
            !lists.is_empty()
        });
    }
}
