//! Which server had a name first, where names have no prefix. The ledger has the names that were called; this node also
//! remembers those that it has only listed.

use super::ListKind;
use daemon_base::clock;
use dashmap::DashMap;
use proto_ledger::id::ServerName;
use std::time::{Duration, Instant};

/// Most names that are remembered. A name beyond them leads nowhere while two servers have it.
const NAMES_MAX: usize = 100_000;
/// A name that its server has not listed for this long is free again.
const NAME_LIFE: Duration = Duration::from_secs(24 * 3_600);
/// How long a name is used before the ledger is asked and told again.
const CONFIRMED_FOR: Duration = Duration::from_secs(600);

struct Owner {
    server: ServerName,
    listed: Instant,
    confirmed: Option<Instant>,
}

/// A name as one caller sees it at one endpoint.
#[derive(PartialEq, Eq, Hash)]
pub struct NameKey {
    pub caller: Box<str>,
    pub endpoint: ServerName,
    pub kind: ListKind,
    pub shown: Box<str>,
}

#[derive(Default)]
pub struct NameOwners(DashMap<NameKey, Owner>);

impl NameOwners {
    /// The server, and whether the ledger has agreed lately.
    pub fn get(&self, key: &NameKey) -> Option<(ServerName, bool)> {
        let owner = self.0.get(key)?;
        let is_confirmed = owner
            .confirmed
            .is_some_and(|at| clock::since(at) < CONFIRMED_FOR);
        Some((owner.server.clone(), is_confirmed))
    }

    pub fn set(&self, key: NameKey, server: &ServerName, is_confirmed: bool) {
        let now = clock::instant();
        let before = self
            .0
            .remove(&key)
            .filter(|(_, owner)| owner.server == *server);
        if before.is_some() || self.0.len() < NAMES_MAX {
            let owner = Owner {
                server: server.clone(),
                listed: now,
                confirmed: is_confirmed
                    .then_some(now)
                    .or(before.and_then(|(_, owner)| owner.confirmed)),
            };
            self.0.insert(key, owner);
        }
    }

    pub(super) fn sweep(&self) {
        self.0
            .retain(|_, owner| clock::since(owner.listed) < NAME_LIFE);
    }
}
