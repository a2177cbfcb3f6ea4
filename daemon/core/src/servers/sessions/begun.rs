//! The sessions that this node has begun at HTTP servers, so that it can end them with their grant.
//!
//! Their clients cannot do that, because their tokens are rejected by then. A session that was
//! ended or renewed through another node stays here, and its server declines the second end.

use super::{Access, Sessions};
use crate::servers::upstream::client::Client;
use daemon_base::lock;
use foldhash::fast::RandomState;
use proto_ledger::id::{GrantId, ServerName};
use std::{collections::HashMap, sync::Mutex};

/// Many clients never end their sessions. Beyond so many, each grant keeps an equal share of its
/// newest at each server.
const SESSIONS_MAX: usize = 16_384;

#[derive(Default)]
pub(super) struct BegunSessions(Mutex<HashMap<(GrantId, ServerName), OfGrant, RandomState>>);

#[derive(Default)]
struct OfGrant {
    /// With the keys of their slots, oldest first.
    sessions: Vec<(u64, Client)>,
    /// The last sweep has found the grant withdrawn. Its tasks are cancelled in these sessions, so
    /// only the next sweep ends them.
    is_withdrawn: bool,
}

impl BegunSessions {
    /// Notes the session of the slot with this key, in the place of its last one.
    pub(super) fn note(&self, key: u64, client: &Client, access: &Access<'_>) {
        if client.connection.session_id().is_some() {
            let mut all = lock(&self.0);
            let sessions = &mut all.entry(account(access)).or_default().sessions;
            sessions.retain(|(known, _)| *known != key);
            sessions.push((key, client.clone()));
        }
    }

    pub(super) fn forget(&self, key: u64, access: &Access<'_>) {
        if let Some(own) = lock(&self.0).get_mut(&account(access)) {
            own.sessions.retain(|(known, _)| *known != key);
        }
    }
}

fn account(access: &Access<'_>) -> (GrantId, ServerName) {
    (access.grant.clone(), access.server.name.clone())
}

impl Sessions {
    /// Abandons the sessions of grants that have lost their server for good.
    pub(crate) fn abandon_withdrawn(&self, is_withdrawn: impl Fn(&GrantId, &ServerName) -> bool) {
        let mut all = lock(&self.begun.0);
        let count: usize = all.values().map(|own| own.sessions.len()).sum();
        let share = SESSIONS_MAX.div_ceil(all.len().max(1));
        all.retain(|(grant, server), own| {
            let was_withdrawn = own.is_withdrawn;
            own.is_withdrawn = is_withdrawn(grant, server);
            if was_withdrawn && own.is_withdrawn {
                let clients = own.sessions.drain(..).map(|(_, client)| client);
                self.abandoned.add(clients);
            } else if count > SESSIONS_MAX {
                let surplus = own.sessions.len().saturating_sub(share);
                own.sessions.drain(..surplus);
            }
            !own.sessions.is_empty()
        });
    }
}
