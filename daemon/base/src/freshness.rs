//! How old this node's knowledge of the cluster's control plane is, for the request path: one atomic load.
//!
//! A stamp is a time of the boot clock, read before the cluster was queried, at which the active view was the newest. It is
//! set only once a view with everything from that answer is active, so that a view that is late ages too.

use crate::view::{DefinedIn, Grant, View};
use proto::policy::Policy;
use proto_ledger::{
    limit::{Charge, Kind, Limit, OnUnreachable},
    time::Now,
};
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// A node asks its leader every second. After this long without an answer it may lack new grants,
/// however long it is allowed to serve those that it has.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// How far the active view can be trusted to have all of the control plane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmation {
    /// No leader has confirmed it since the start. It has what was on this node's disk, if anything.
    Pending,
    Current,
    /// It was confirmed once, but the cluster may have changed since.
    Lapsed,
}

/// What becomes of the grants in a node's files while it may have missed a stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenSilent {
    Allow,
    Deny,
    /// They are denied, except for calls whose limits all say `on_unreachable: allow`. The author
    /// of those has chosen to go on without the cluster.
    AsLimitsSay,
}

#[derive(Debug)]
pub struct Freshness {
    /// Boot clock of the newest confirmed query, nanoseconds; 0: never.
    confirmed_ns: AtomicU64,
    /// The last time received from the ledger, milliseconds since 1970.
    ledger_ms: AtomicU64,
    /// The ledger's time minus the boot clock, milliseconds; 0: the ledger has not been heard.
    ledger_offset_ms: AtomicU64,
    max_ns: u64,
    when_silent: WhenSilent,
    /// No other node can change the control plane.
    is_alone: bool,
}

impl Freshness {
    /// Nothing is confirmed yet. `max`: grants of the cluster are refused when the knowledge is older.
    pub fn new(max: Duration) -> Self {
        Self {
            confirmed_ns: AtomicU64::new(0),
            ledger_ms: AtomicU64::new(0),
            ledger_offset_ms: AtomicU64::new(0),
            max_ns: u64::try_from(max.as_nanos()).unwrap_or(u64::MAX),
            when_silent: WhenSilent::Allow,
            is_alone: false,
        }
    }

    pub fn when_silent(self, when_silent: WhenSilent) -> Self {
        Self {
            when_silent,
            ..self
        }
    }

    /// A single gateway misses nothing while its machine sleeps, so its confirmation never lapses.
    pub fn alone(self, is_alone: bool) -> Self {
        Self { is_alone, ..self }
    }

    pub fn confirmation(&self, now: Now) -> Confirmation {
        match self.age(now) {
            None => Confirmation::Pending,
            Some(age) if self.is_alone || age <= SILENCE_MAX.min(self.max()) => {
                Confirmation::Current
            }
            Some(_) => Confirmation::Lapsed,
        }
    }

    /// Whether a grant is denied, because it may have been ended without this node's knowledge.
    #[inline]
    pub fn denies(&self, grant: &Grant, now: Now) -> bool {
        !self.is_fresh(now)
            && (self.denies_while_silent(grant)
                || grant.depends_on_cluster() && self.confirmation(now) != Confirmation::Current)
    }

    /// Whether this view has no grant that would be served without word from the cluster.
    pub fn needs_cluster(&self, view: &View) -> bool {
        let mut grants = view.grants.samples().into_iter();
        grants.all(|grant| grant.revoked || self.denies_while_silent(grant))
    }

    #[cold]
    fn denies_while_silent(&self, grant: &Grant) -> bool {
        let mut policies = grant
            .servers
            .values()
            .filter_map(|binding| binding.policy.as_deref());
        grant.revocable_in() == DefinedIn::Cluster
            || grant.depends_on_cluster() && !self.is_alone
            || match self.when_silent {
                WhenSilent::Allow => false,
                WhenSilent::Deny => true,
                // Its client must be able to connect and list. `denies_call` judges each call.
                WhenSilent::AsLimitsSay => !policies.any(has_exempt_calls),
            }
    }

    /// Whether a call with these charges is denied, although its grant is not.
    #[inline]
    pub fn denies_call(&self, charges: &[Charge<'_>], now: Now) -> bool {
        self.when_silent == WhenSilent::AsLimitsSay && !self.is_fresh(now) && {
            let limits = charges.iter().map(|charge| &**charge.limit);
            !limits.clone().any(goes_on_without_cluster) || limits.clone().any(needs_cluster)
        }
    }

    /// Why the state of the cluster keeps this node out of its load balancer. `awaited` is what it
    /// still needs as a voter.
    pub fn unready(
        &self,
        view: &View,
        awaited: Option<&'static str>,
        now: Now,
    ) -> Option<&'static str> {
        let serves_nobody =
            || (view.grants.values()).all(|grant| grant.revoked || self.denies(grant, now));
        match self.age(now) {
            None if serves_nobody() => Some("no leader has confirmed the grants yet"),
            _ if self.is_alone => None,
            // Grants are denied after `max`. As long again leaves time for any election.
            Some(age) if age > 2 * self.max() && serves_nobody() => {
                Some("this node is cut off from its cluster, and can serve no grant")
            }
            _ => awaited,
        }
    }

    /// The active view was the newest at this time of the boot clock. Stamps only grow.
    pub fn confirm(&self, confirmed_ns: u64) {
        self.confirmed_ns.fetch_max(confirmed_ns, Ordering::Release);
    }

    /// Sets the time received from the ledger.
    pub fn set_ledger_time(&self, ledger_ms: u64) {
        self.ledger_ms.store(ledger_ms, Ordering::Release);
    }

    /// Notes what the ledger's time is at this moment.
    pub fn follow_ledger(&self, ledger_ms: u64, now: Now) {
        self.ledger_offset_ms.store(
            ledger_ms.saturating_sub(now.boot_ns / 1_000_000),
            Ordering::Release,
        );
    }

    /// The time by which stops end. A node's own wall clock must not end one early, and stands in only until the ledger is heard.
    pub fn stop_ms(&self, now: Now) -> u64 {
        match self.ledger_offset_ms.load(Ordering::Acquire) {
            0 => now.unix_ms,
            offset_ms => offset_ms + now.boot_ns / 1_000_000,
        }
    }

    /// Whether grants of the cluster may be served.
    pub fn is_fresh(&self, now: Now) -> bool {
        let confirmed_ns = self.confirmed_ns.load(Ordering::Acquire);
        confirmed_ns != 0 && now.boot_ns.saturating_sub(confirmed_ns) <= self.max_ns
    }

    /// Age of what is known; `None`: nothing was confirmed yet.
    pub fn age(&self, now: Now) -> Option<Duration> {
        let confirmed_ns = self.confirmed_ns.load(Ordering::Acquire);
        let age_ns = now.boot_ns.saturating_sub(confirmed_ns);
        (confirmed_ns != 0).then(|| Duration::from_nanos(age_ns))
    }

    /// How old it may be.
    pub fn max(&self) -> Duration {
        Duration::from_nanos(self.max_ns)
    }

    /// The time that expiry is compared with: a wall clock that is behind does not prolong a grant.
    pub fn expiry_ms(&self, now: Now) -> u64 {
        now.unix_ms.max(self.ledger_ms.load(Ordering::Acquire))
    }
}

fn has_exempt_calls(policy: &Policy) -> bool {
    policy
        .limits
        .iter()
        .any(|limit| goes_on_without_cluster(limit))
        && !policy
            .limits_of_all_tools()
            .any(|limit| needs_cluster(limit))
}

/// A server's limit says nothing about a grant, which may have been revoked meanwhile.
fn goes_on_without_cluster(limit: &Limit) -> bool {
    limit.kind != Kind::InFlight
        && limit.on_unreachable == OnUnreachable::Allow
        && !proto::policy::ServerLimit::is(limit)
}

/// Calls in flight are counted on each node, and need no cluster.
fn needs_cluster(limit: &Limit) -> bool {
    limit.kind != Kind::InFlight && limit.on_unreachable != OnUnreachable::Allow
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(boot_ms: u64) -> Now {
        Now {
            unix_ms: 1_000,
            boot_ns: boot_ms * 1_000_000,
        }
    }

    #[test]
    fn a_stamp_ages_on_the_boot_clock_and_only_a_newer_one_takes_its_place() {
        let fresh = Freshness::new(Duration::from_secs(5));
        assert!(!fresh.is_fresh(at(1)), "nothing was ever confirmed");
        fresh.confirm(at(10_000).boot_ns);
        assert!(fresh.is_fresh(at(15_000)) && !fresh.is_fresh(at(15_001)));
        fresh.confirm(at(9_000).boot_ns);
        assert_eq!(fresh.age(at(12_000)), Some(Duration::from_secs(2)));
    }

    #[test]
    fn a_confirmation_lapses_before_the_grants_do_unless_the_node_is_alone() {
        for (is_alone, later) in [(false, Confirmation::Lapsed), (true, Confirmation::Current)] {
            let fresh = Freshness::new(Duration::from_secs(50)).alone(is_alone);
            assert_eq!(fresh.confirmation(at(1)), Confirmation::Pending);
            fresh.confirm(at(1_000).boot_ns);
            assert_eq!(fresh.confirmation(at(4_000)), Confirmation::Current);
            assert_eq!(fresh.confirmation(at(4_001)), later);
            assert!(fresh.is_fresh(at(4_001)));
        }
    }

    #[test]
    fn expiry_is_judged_by_the_later_of_the_wall_clock_and_what_the_ledger_sent() {
        let fresh = Freshness::new(Duration::from_secs(5));
        assert_eq!(fresh.expiry_ms(at(0)), 1_000);
        fresh.set_ledger_time(7_000);
        assert_eq!(fresh.expiry_ms(at(0)), 7_000);
        fresh.set_ledger_time(500);
        assert_eq!(fresh.expiry_ms(at(0)), 1_000);
    }
}
