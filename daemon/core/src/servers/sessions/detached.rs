//! The tasks and polled calls that this node follows, and how far a cut has got with each.

use super::Claims;
use dashmap::DashMap;
use proto::admin::stop::UncancelledCalls;
use proto_ledger::id::{GrantId, ServerName};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use tokio::sync::Notify;

/// A call's grant and server, and its name in the ledger.
type Key = (GrantId, ServerName, Vec<u8>);

#[derive(Debug, Default)]
pub struct DetachedCalls {
    entries: Arc<DashMap<Key, Entry>>,
    serials: AtomicU64,
}

#[derive(Debug)]
struct Entry {
    /// Tells it from an earlier call that had the same name.
    serial: u64,
    /// `None`: the ledger has not named it.
    tool: Option<String>,
    standing: CutStanding,
    result: Arc<Notify>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CutStanding {
    /// The view of this revision leaves this node nothing to cancel.
    Uncut(u64),
    /// Its server has yet to accept the cancellation.
    Cancelling,
    Refused,
}

/// A call's entry, which is removed on drop.
pub struct Registration {
    entries: Arc<DashMap<Key, Entry>>,
    key: Key,
    serial: u64,
    result: Arc<Notify>,
}

fn key(claims: &Claims, name: &[u8]) -> Key {
    (claims.grant.clone(), claims.server.clone(), name.to_vec())
}

impl DetachedCalls {
    /// Enters a call in the place of any earlier one of that name.
    pub(crate) fn register(
        &self,
        claims: &Claims,
        name: &[u8],
        tool: Option<String>,
    ) -> Registration {
        let registration = Registration {
            entries: self.entries.clone(),
            key: key(claims, name),
            serial: self.serials.fetch_add(1, Relaxed),
            result: Arc::default(),
        };
        let entry = Entry {
            serial: registration.serial,
            tool,
            standing: CutStanding::Uncut(0),
            result: registration.result.clone(),
        };
        self.entries.insert(registration.key.clone(), entry);
        registration
    }

    pub(crate) fn has(&self, claims: &Claims, name: &[u8]) -> bool {
        self.entries.contains_key(&key(claims, name))
    }

    pub(crate) fn tool_of(&self, claims: &Claims, name: &[u8]) -> Option<String> {
        self.entries.get(&key(claims, name))?.tool.clone()
    }

    /// Notes that a client has fetched a call's result through this node.
    pub(crate) fn note_result(&self, claims: &Claims, name: &[u8]) {
        if let Some(entry) = self.entries.get(&key(claims, name)) {
            entry.result.notify_one();
        }
    }

    /// Whether every call has been compared with this view, and no server's answer is awaited.
    pub fn are_settled(&self, revision: u64) -> bool {
        self.entries.iter().all(|entry| match entry.standing {
            CutStanding::Uncut(compared) => compared >= revision,
            CutStanding::Cancelling => false,
            CutStanding::Refused => true,
        })
    }

    /// Counts the calls that were cut, and whose servers have not accepted the cancellation.
    pub fn uncancelled(&self) -> Vec<UncancelledCalls> {
        let mut counts = BTreeMap::<_, u64>::new();
        for entry in self.entries.iter() {
            if let CutStanding::Cancelling | CutStanding::Refused = entry.standing {
                let server = entry.key().1.to_string();
                let tool = entry.tool.as_deref().unwrap_or("(unknown tool)").to_owned();
                *counts.entry((server, tool)).or_default() += 1;
            }
        }
        let row = |((server, tool), calls)| UncancelledCalls {
            server,
            tool,
            calls,
        };
        counts.into_iter().map(row).collect()
    }
}

impl Registration {
    pub fn note(&self, standing: CutStanding) {
        self.change(|entry| entry.standing = standing);
    }

    /// Resolves after [`DetachedCalls::note_result`].
    pub async fn result(&self) {
        self.result.notified().await;
    }

    pub fn name_tool(&self, tool: &str) {
        self.change(|entry| entry.tool = Some(tool.to_owned()));
    }

    fn change(&self, change: impl FnOnce(&mut Entry)) {
        if let Some(mut entry) = self.entries.get_mut(&self.key)
            && entry.serial == self.serial
        {
            change(&mut entry);
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        (self.entries).remove_if(&self.key, |_, entry| entry.serial == self.serial);
    }
}
