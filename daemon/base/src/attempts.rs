//! How often somebody tried something in this minute.

use dashmap::DashMap;
use proto_ledger::time::Now;
use std::{
    hash::Hash,
    net::{IpAddr, Ipv6Addr},
};

/// Keys that are remembered at once; beyond it those of earlier minutes are forgotten first.
const KEYS_MAX: usize = 65_536;

/// What counts as one source: an IPv4 address, or the /64 that one IPv6 site usually has.
pub fn source(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) if !v6.is_loopback() => {
            let network = u128::from(v6) >> 64 << 64;
            Ipv6Addr::from(network).into()
        }
        other => other,
    }
}

/// Attempts of this minute by source, or by grant.
#[derive(Debug)]
pub struct Attempts<K: Eq + Hash>(DashMap<K, (u64, usize)>);

impl<K: Eq + Hash> Default for Attempts<K> {
    fn default() -> Self {
        Self(DashMap::new())
    }
}

impl<K: Eq + Hash + Clone> Attempts<K> {
    fn minute(now: Now) -> u64 {
        now.boot_ns / 60_000_000_000
    }
    /// Seconds to wait if there were `max` attempts in this minute.
    pub fn blocked(&self, key: &K, max: usize, now: Now) -> Option<u64> {
        let entry = self.0.get(key)?;
        (entry.0 == Self::minute(now) && entry.1 >= max)
            .then(|| 60 - now.boot_ns / 1_000_000_000 % 60)
    }
    pub fn take_back(&self, key: &K) {
        self.0
            .alter(key, |_, (minute, count)| (minute, count.saturating_sub(1)));
    }
    /// Counts one more, and returns how many there were in this minute.
    pub fn count(&self, key: &K, now: Now) -> usize {
        let minute = Self::minute(now);
        if self.0.len() >= KEYS_MAX {
            self.0.retain(|_, entry| entry.0 == minute);
            if self.0.len() >= KEYS_MAX {
                self.0.clear();
            }
        }
        if let Some(mut entry) = self.0.get_mut(key) {
            *entry = match entry.0 == minute {
                true => (minute, entry.1.saturating_add(1)),
                false => (minute, 1),
            };
            return entry.1;
        }
        self.0.insert(key.clone(), (minute, 1));
        1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_site_is_one_source_and_a_new_minute_begins_anew() {
        let address = |text: &str| source(text.parse().unwrap());
        let at = |seconds: u64| Now {
            unix_ms: 0,
            boot_ns: seconds * 1_000_000_000,
        };
        let failed = Attempts::default();
        failed.count(&address("2001:db8:1:2::1"), at(0));
        failed.count(&address("2001:db8:1:2:ffff::9"), at(0));
        assert_eq!(
            failed.blocked(&address("2001:db8:1:2::7"), 2, at(20)),
            Some(40)
        );
        assert_eq!(failed.blocked(&address("2001:db8:1:3::1"), 1, at(20)), None);
        assert_eq!(failed.blocked(&address("2001:db8:1:2::7"), 2, at(60)), None);
        failed.count(&address("::ffff:192.0.2.1"), at(0));
        assert_eq!(failed.blocked(&address("192.0.2.1"), 1, at(59)), Some(1));
    }
}
