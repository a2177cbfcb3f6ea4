//! The addresses behind a server's name, and how each has fared on this node.
//!
//! An [`AddressTable`] has the rules, and is given the time in milliseconds of the boot clock. All
//! threads read the present one through [`Addresses`]. A call replaces it only if it has learned
//! something, so calls to a healthy server write nothing that they share.

use arc_swap::{ArcSwap, Guard};
use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{Arc, Mutex},
};

/// A name is looked up again after this time, beside the request that notices it.
const LOOKUP_LIFE_MS: u64 = 5_000;
/// An older lookup may be out of date, so a request waits for a new one.
const LOOKUP_STALE_MS: u64 = 20_000;
/// For so long after an answer, an address gets calls without being probed.
const PROVEN_MS: u64 = 15_000;
/// The time of an answer is kept this exactly.
const ANSWER_PRECISION_MS: u64 = 1_000;
/// A failing address is left alone for this long, and then tried again.
const PAUSE_MS: u64 = 5_000;
/// The longest pause that a `Retry-After` gets an address.
const THROTTLED_MS_MAX: u64 = 20_000;
/// The sessions of an address go elsewhere once it has failed for this long.
const GIVEN_UP_MS: u64 = 20_000;
/// An address that has left the name is forgotten after this time without an answer.
const DEPARTED_LIFE_MS: u64 = 600_000;
/// Most addresses of a name, and most that have left it.
const ADDRESSES_MAX: usize = 64;

#[derive(Debug, Default)]
pub struct Addresses {
    table: ArcSwap<AddressTable>,
    /// Held by whoever looks the name up.
    pub looking_up: Arc<tokio::sync::Mutex<()>>,
    /// Held by the call that probes while no address is known to work. Others wait for its result.
    pub probing: tokio::sync::Mutex<()>,
    /// Whether a session or task, by its hash, may stay at an address that has been given up.
    pub last_tries: Mutex<HashMap<u64, Arc<tokio::sync::OnceCell<bool>>>>,
}

impl Addresses {
    #[inline]
    pub fn table(&self) -> Guard<Arc<AddressTable>> {
        self.table.load()
    }

    /// Goes on from what was known under an earlier configuration.
    pub fn inherit(&self, earlier: &Self) {
        self.table.store(earlier.table.load_full());
    }

    /// `change` may be called again if another thread has changed the table meanwhile.
    #[cold]
    pub fn update<T>(&self, change: impl Fn(&mut AddressTable) -> T) -> T {
        loop {
            let before = self.table.load_full();
            let mut table = AddressTable::clone(&before);
            let result = change(&mut table);
            if Arc::ptr_eq(
                &before,
                &self.table.compare_and_swap(&before, Arc::new(table)),
            ) {
                return result;
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressFault {
    /// No connection could be made.
    Unreachable,
    /// It has acknowledged no packet.
    Silent,
    /// It has not answered a probe, which may be because a slow tool keeps it busy.
    Unresponsive,
    /// It has answered 502, 503 or 504.
    Unavailable(u16),
}

#[derive(Clone, Copy, Debug)]
pub struct Outage {
    pub fault: AddressFault,
    /// The first and the last failure, with no answer between them.
    pub since_ms: u64,
    last_ms: u64,
}

#[derive(Clone, Debug)]
pub struct Address {
    pub socket: SocketAddr,
    /// The name has it. Otherwise it only serves the sessions and tasks that began there.
    pub is_listed: bool,
    pub outage: Option<Outage>,
    /// When the request began that it has answered last.
    pub answered_ms: Option<u64>,
    pub throttled_until_ms: u64,
    probed_ms: Option<u64>,
    /// When it was last listed, or has last answered.
    seen_ms: u64,
}

impl Address {
    fn new(socket: SocketAddr, now_ms: u64) -> Self {
        Self {
            socket,
            is_listed: false,
            outage: None,
            answered_ms: None,
            throttled_until_ms: 0,
            probed_ms: None,
            seen_ms: now_ms,
        }
    }

    #[inline]
    fn is_proven(&self, now_ms: u64) -> bool {
        self.outage.is_none() && is_within(self.answered_ms, PROVEN_MS, now_ms)
    }

    fn is_paused(&self, now_ms: u64) -> bool {
        is_within(self.outage.map(|outage| outage.last_ms), PAUSE_MS, now_ms)
    }

    /// Whether it has failed for so long, and so lately, that its sessions may go elsewhere.
    pub fn is_given_up(&self, now_ms: u64) -> bool {
        self.outage.is_some_and(|outage| {
            outage.fault != AddressFault::Unresponsive
                && outage.last_ms - outage.since_ms >= GIVEN_UP_MS
                && now_ms < outage.last_ms + 2 * PAUSE_MS
        })
    }

    /// Whether it is known to fail, and has not been tried for a while.
    pub fn is_due_for_test(&self, now_ms: u64) -> bool {
        self.outage.is_some() && self.needs_probe(now_ms)
    }

    fn needs_probe(&self, now_ms: u64) -> bool {
        let is_resting = self.is_paused(now_ms) || now_ms < self.throttled_until_ms;
        !self.is_proven(now_ms) && !is_resting && !is_within(self.probed_ms, PAUSE_MS, now_ms)
    }
}

#[inline]
fn is_within(at_ms: Option<u64>, span_ms: u64, now_ms: u64) -> bool {
    at_ms.is_some_and(|at_ms| now_ms < at_ms + span_ms)
}

#[derive(Clone, Debug, Default)]
pub struct AddressTable {
    /// In their own order, which does not change with that of a lookup.
    addresses: Vec<Address>,
    looked_up_ms: Option<u64>,
    /// IPv4 and IPv6 mostly lead to the same machines. One of them is used, and the other is spare.
    uses_v6: bool,
}

impl AddressTable {
    #[inline]
    pub fn get(&self, socket: SocketAddr) -> Option<&Address> {
        self.addresses.iter().find(|own| own.socket == socket)
    }

    fn entry(&mut self, socket: SocketAddr) -> Option<&mut Address> {
        self.addresses.iter_mut().find(|own| own.socket == socket)
    }

    /// The addresses of the family in use, with those that have left the name.
    #[inline]
    pub fn in_use(&self) -> impl Iterator<Item = &Address> + Clone {
        (self.addresses.iter()).filter(|own| own.socket.is_ipv6() == self.uses_v6)
    }

    #[inline]
    fn replicas(&self) -> impl Iterator<Item = &Address> + Clone {
        self.in_use().filter(|own| own.is_listed)
    }

    pub fn has_replicas(&self) -> bool {
        self.replicas().nth(1).is_some()
    }

    #[inline]
    pub fn is_looked_up_within(&self, span_ms: u64, now_ms: u64) -> bool {
        is_within(self.looked_up_ms, span_ms, now_ms)
    }

    #[inline]
    pub fn needs_lookup(&self, now_ms: u64) -> bool {
        !self.is_looked_up_within(LOOKUP_LIFE_MS, now_ms)
    }

    /// Whether a request must wait for a lookup.
    pub fn is_stale(&self, now_ms: u64) -> bool {
        self.replicas().next().is_none() || !self.is_looked_up_within(LOOKUP_STALE_MS, now_ms)
    }

    /// Takes the result of a lookup, in the resolver's order. If that has found nothing, the known
    /// addresses stay: a failure of the DNS is none of the server.
    pub fn note_lookup(&mut self, found: &[SocketAddr], now_ms: u64) {
        self.looked_up_ms = Some(now_ms);
        let found = &found[..found.len().min(ADDRESSES_MAX)];
        let Some(first) = found.first() else {
            return;
        };
        for socket in found {
            if self.get(*socket).is_none() {
                self.addresses.push(Address::new(*socket, now_ms));
            }
        }
        for own in &mut self.addresses {
            own.is_listed = found.contains(&own.socket);
            if own.is_listed {
                own.seen_ms = now_ms;
            }
        }
        let has_answered = self.in_use().any(|own| own.answered_ms.is_some());
        if !has_answered || self.replicas().next().is_none() {
            self.uses_v6 = first.is_ipv6();
        }
        self.forget_departed(now_ms);
    }

    /// Adds the address of a session that has begun before this node knew the name.
    pub fn note_departed(&mut self, socket: SocketAddr, now_ms: u64) {
        if self.get(socket).is_none() {
            self.addresses.push(Address::new(socket, now_ms));
            self.forget_departed(now_ms);
        }
    }

    fn forget_departed(&mut self, now_ms: u64) {
        let all = &mut self.addresses;
        all.retain(|own| own.is_listed || now_ms < own.seen_ms + DEPARTED_LIFE_MS);
        all.sort_by_key(|own| (!own.is_listed, u64::MAX - own.seen_ms));
        all.truncate(2 * ADDRESSES_MAX);
        all.sort_by_key(|own| own.socket);
    }

    /// Whether [`Self::note_answer`] would change anything that matters.
    #[inline]
    pub fn is_news(&self, socket: SocketAddr, began_ms: u64) -> bool {
        self.get(socket).is_some_and(|own| {
            own.outage.is_some() || !is_within(own.answered_ms, ANSWER_PRECISION_MS, began_ms)
        })
    }

    /// An answer to a request that began before a failure says nothing about the time after that.
    pub fn note_answer(&mut self, socket: SocketAddr, began_ms: u64) {
        let Some(own) = self.entry(socket) else {
            return;
        };
        own.outage.take_if(|outage| outage.last_ms <= began_ms);
        own.answered_ms = own.answered_ms.max(Some(began_ms));
        own.seen_ms = own.seen_ms.max(began_ms);
        let works = |own: &Address| own.outage.is_none() && own.answered_ms.is_some();
        if own.is_listed && !self.replicas().any(works) {
            self.uses_v6 = socket.is_ipv6();
        }
    }

    pub fn note_throttling(&mut self, socket: SocketAddr, pause_ms: Option<u64>, now_ms: u64) {
        if let Some(own) = self.entry(socket) {
            own.throttled_until_ms = now_ms + pause_ms.unwrap_or(PAUSE_MS).min(THROTTLED_MS_MAX);
        }
    }

    pub fn note_fault(&mut self, socket: SocketAddr, fault: AddressFault, now_ms: u64) {
        if let Some(own) = self.entry(socket) {
            // Two failures that lie far apart do not show that it has failed in between.
            let earlier = (own.outage).filter(|outage| now_ms < outage.last_ms + GIVEN_UP_MS);
            own.outage = Some(Outage {
                fault,
                since_ms: earlier.map_or(now_ms, |outage| outage.since_ms.min(now_ms)),
                last_ms: now_ms,
            });
        }
    }

    /// A connection has ended without a reply, so the next call does not rely on earlier answers.
    pub fn note_doubt(&mut self, socket: SocketAddr, now_ms: u64) {
        if let Some(own) = self.entry(socket) {
            let unproven_ms = now_ms.checked_sub(PROVEN_MS);
            own.answered_ms = own.answered_ms.min(unproven_ms);
        }
    }

    /// The address for a request that needs no lookup and no probe first, which is the usual one.
    /// `turn` chooses among several, and is `None` for a client that neither spreads nor probes.
    #[inline]
    pub fn usual(
        &self,
        pin: Option<SocketAddr>,
        turn: Option<usize>,
        now_ms: u64,
    ) -> Option<SocketAddr> {
        if self.needs_lookup(now_ms) {
            return None;
        }
        if let Some(pin) = pin {
            return self.get(pin)?.outage.is_none().then_some(pin);
        }
        let mut replicas = self.replicas();
        let first = replicas.next()?;
        let Some(turn) = turn.filter(|_| replicas.next().is_some()) else {
            return first.outage.is_none().then_some(first.socket);
        };
        if self.replicas().any(|own| own.needs_probe(now_ms)) {
            return None;
        }
        self.proven(turn, now_ms)
    }

    /// One of the addresses that have answered lately, and if possible one that does not throttle.
    pub fn proven(&self, turn: usize, now_ms: u64) -> Option<SocketAddr> {
        let proven = self.replicas().filter(|own| own.is_proven(now_ms));
        let free = (proven.clone()).filter(|own| own.throttled_until_ms <= now_ms);
        pick(free, turn).or_else(|| pick(proven, turn))
    }

    /// All listed addresses, from the most promising to the least.
    pub fn ranked(&self, turn: Option<usize>, now_ms: u64) -> Vec<&Address> {
        let mut all = Vec::from_iter(self.replicas());
        let count = all.len().max(1);
        all.rotate_left(turn.unwrap_or(0) % count);
        let is_spare = |own: &Address| own.socket.is_ipv6() != self.uses_v6;
        all.extend((self.addresses.iter()).filter(|own| own.is_listed && is_spare(own)));
        all.sort_by_key(|own| {
            // Without probes, only a real request can find out that an address has recovered.
            let outage = own
                .outage
                .filter(|_| turn.is_some() || own.is_paused(now_ms));
            let is_throttled = now_ms < own.throttled_until_ms;
            (
                outage.map(|outage| outage.last_ms),
                is_spare(own),
                is_throttled,
            )
        });
        all
    }

    /// Whether the name has another address that is not known to fail.
    pub fn has_other_than(&self, socket: SocketAddr) -> bool {
        (self.addresses.iter())
            .any(|own| own.is_listed && own.outage.is_none() && own.socket != socket)
    }

    /// Returns the replicas that are due for a probe beside the calls, and notes it as begun.
    pub fn take_probes(&mut self, only_failing: bool, now_ms: u64) -> Vec<SocketAddr> {
        let is_due =
            |own: &&Address| own.needs_probe(now_ms) && (own.outage.is_some() || !only_failing);
        let due = self.replicas().filter(is_due);
        let due = Vec::from_iter(due.map(|own| own.socket));
        self.note_probes(&due, now_ms);
        due
    }

    pub fn note_probes(&mut self, sockets: &[SocketAddr], now_ms: u64) {
        for own in &mut self.addresses {
            if sockets.contains(&own.socket) {
                own.probed_ms = Some(now_ms);
            }
        }
    }

    /// The replicas to probe for a call that has none to go to, unless that was done just now.
    pub fn to_search(&self, turn: usize, now_ms: u64) -> Vec<SocketAddr> {
        let ranked = self.ranked(Some(turn), now_ms).into_iter();
        let due = ranked.filter(|own| {
            own.socket.is_ipv6() == self.uses_v6
                && !is_within(own.probed_ms, ANSWER_PRECISION_MS, now_ms)
        });
        due.map(|own| own.socket).collect()
    }
}

fn pick<'a>(mut all: impl Iterator<Item = &'a Address> + Clone, turn: usize) -> Option<SocketAddr> {
    let at = turn.checked_rem(all.clone().count())?;
    all.nth(at).map(|own| own.socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "10.0.0.1:80";
    const B: &str = "10.0.0.2:80";
    const V6: &str = "[::1]:80";

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    fn table_of(listed: &[&str]) -> AddressTable {
        let mut table = AddressTable::default();
        table.note_lookup(&Vec::from_iter(listed.iter().map(|text| at(text))), 0);
        table
    }

    #[test]
    fn calls_are_spread_over_the_addresses_that_have_answered_lately() {
        let mut table = table_of(&[A, B]);
        assert_eq!(table.usual(None, Some(0), 0), None);
        table.note_answer(at(A), 0);
        table.note_answer(at(B), 0);
        let chosen = |table: &AddressTable| [0, 1].map(|turn| table.usual(None, Some(turn), 1));
        assert_eq!(chosen(&table), [Some(at(A)), Some(at(B))]);
        table.note_throttling(at(B), None, 0);
        assert_eq!(chosen(&table), [Some(at(A)); 2]);
        table.note_fault(at(A), AddressFault::Unavailable(503), 1);
        assert_eq!(chosen(&table), [Some(at(B)); 2]);
        assert_eq!(table.proven(0, PROVEN_MS), None);
    }

    #[test]
    fn a_slow_answer_does_not_end_a_later_outage() {
        let mut table = table_of(&[A]);
        table.note_fault(at(A), AddressFault::Silent, 10);
        table.note_answer(at(A), 9);
        assert!(table.get(at(A)).unwrap().outage.is_some());
        table.note_answer(at(A), 11);
        assert!(table.get(at(A)).unwrap().outage.is_none());
    }

    #[test]
    fn only_an_outage_that_lasts_ends_sessions() {
        let is_given_up = |fault, times_s: &[u64]| {
            let mut table = table_of(&[A]);
            for s in times_s {
                table.note_fault(at(A), fault, s * 1_000);
            }
            let now_ms = times_s.last().unwrap() * 1_000;
            table.get(at(A)).unwrap().is_given_up(now_ms)
        };
        assert!(is_given_up(AddressFault::Unavailable(503), &[0, 10, 20]));
        assert!(!is_given_up(AddressFault::Unavailable(503), &[0, 10, 19]));
        assert!(!is_given_up(AddressFault::Unavailable(503), &[0, 3_600]));
        assert!(!is_given_up(AddressFault::Unresponsive, &[0, 10, 20]));
    }

    #[test]
    fn a_failed_lookup_keeps_the_addresses_and_a_departed_one_only_its_sessions() {
        let mut table = table_of(&[A]);
        table.note_lookup(&[], 1);
        assert_eq!(table.usual(None, Some(0), 1), Some(at(A)));
        table.note_lookup(&[at(B)], 2);
        assert_eq!(table.usual(None, Some(0), 2), Some(at(B)));
        assert_eq!(table.usual(Some(at(A)), Some(0), 2), Some(at(A)));
        table.note_lookup(&[at(B)], DEPARTED_LIFE_MS);
        assert!(table.get(at(A)).is_none());
    }

    #[test]
    fn the_family_that_works_is_kept_and_the_other_is_no_replica() {
        let mut table = table_of(&[V6, A]);
        assert!(!table.has_replicas());
        table.note_fault(at(V6), AddressFault::Unreachable, 1);
        table.note_answer(at(A), 1);
        table.note_lookup(&[at(V6), at(A)], 2);
        assert_eq!(table.usual(None, Some(1), 2), Some(at(A)));
        assert_eq!(table.in_use().count(), 1);
    }
}
