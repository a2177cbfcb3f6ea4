//! Forgets what the shared state no longer needs. While nothing changes, the work does not grow
//! with the number of grants.

use super::state::{SharedState, SweepState};
use daemon_base::{
    lock,
    view::{View, split_grant_id},
};
use proto::scan::KnownList;
use proto_ledger::{id::ServerName, time::Now};

/// How often the lists of all readers are looked at under one view, nanoseconds.
const LISTS_EVERY_NS: u64 = 60_000_000_000;
/// A known list is forgotten after it was not seen for one to two such spans, nanoseconds.
const KNOWN_LISTS_EVERY_NS: u64 = 10 * LISTS_EVERY_NS;

impl SweepState {
    fn follow(&mut self, view: &View) {
        if std::mem::replace(&mut self.view, view.revision) != view.revision {
            self.lists_due_ns = 0;
        }
    }
}

/// Returns whether something is due, and moves that time on if so.
fn take_turn(due_ns: &mut u64, every_ns: u64, now: Now) -> bool {
    let is_due = now.boot_ns >= *due_ns;
    if is_due {
        *due_ns = now.boot_ns + every_ns;
    }
    is_due
}

impl SharedState {
    /// Closes idle sessions and those whose grant or server is gone, and forgets empty counters. Called every few seconds.
    pub fn sweep(&self, now: Now) {
        daemon_base::audit::read::blocks::sweep();
        let Some(view) = self.views.load() else {
            return;
        };
        let at_ms = self.freshness.expiry_ms(now);
        let mut swept = lock(&self.swept);
        swept.follow(&view);
        if take_turn(&mut swept.known_lists_due_ns, KNOWN_LISTS_EVERY_NS, now) {
            KnownList::forget_unused();
        }
        let are_lists_due = take_turn(&mut swept.lists_due_ns, LISTS_EVERY_NS, now);
        self.identities.sweep(&view, at_ms);
        let has_access = |grant: &str, server: &ServerName| {
            let (grant, person) = split_grant_id(grant);
            let entries = view.grants.named(grant);
            let mut entries = entries.filter(|grant| !grant.revoked && !grant.barred);
            entries.any(|grant| grant.lives(at_ms) && grant.servers.contains_key(server))
                && person.is_none_or(|key| self.identities.people.may_return(key, &view))
        };
        self.sessions
            .sweep(&view, |grant, server| has_access(grant, server));
        // Other nodes may go on serving a grant that this one cannot use.
        let is_barred = |id: &str| view.grants.named(id).any(|grant| grant.barred);
        self.sessions.abandon_withdrawn(|grant, server| {
            let (grant, person) = split_grant_id(grant);
            let people = &self.identities.people;
            !has_access(grant, server) && !is_barred(grant)
                || person.is_some_and(|key| people.is_revoked(key, &view) == Some(true))
        });
        let has_server = |server: &ServerName| view.servers.contains_key(server);
        self.listings.sweep(has_server);
        self.pins.sweep(has_server);
        self.marks.sweep(now);
        self.answers.sweep();
        self.catalog.forget_ended();
        if are_lists_due {
            self.catalog.sweep(has_server, has_access);
        }
        self.in_flight.calls_of_grants.sweep();
        self.in_flight.calls_to_servers.sweep();
        self.in_flight.held_of_grants.sweep();
        self.in_flight.detached_of_grants.sweep();
        self.in_flight.conclusions_of_grants.sweep();
        self.in_flight.streams_of_grants.sweep();
        self.bytes.sweep();
        self.metrics.set_sessions(self.sessions.count_held());
    }
}
