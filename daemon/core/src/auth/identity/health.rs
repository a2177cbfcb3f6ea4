//! Which kinds of request to an identity provider are failing on this node.
//!
//! Each kind is judged by its own latest request. Otherwise the refreshes that succeed would hide
//! an exchange that always fails, and no alert would ever last long enough to fire.

use std::{
    collections::BTreeMap,
    fmt,
    time::{Duration, Instant},
};

/// A failure is forgotten if no request of its kind follows. This is less than the five minutes for
/// which the alert waits, so that a single failure never fires it.
const REMEMBERED: Duration = Duration::from_mins(4);
/// Most different reasons that `status` shows.
const REASONS_MAX: usize = 5;

/// Why the provider is asked.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::auth) enum Purpose {
    SignIn,
    Refresh,
    Userinfo,
    Introspection,
    Program,
    /// For a token of the server with this name.
    Exchange(String),
}

impl fmt::Display for Purpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SignIn => f.write_str("sign-ins"),
            Self::Refresh => f.write_str("refreshes"),
            Self::Userinfo => f.write_str("requests for userinfo"),
            Self::Introspection => f.write_str("introspections"),
            Self::Program => f.write_str("requests of programs"),
            Self::Exchange(server) => write!(f, "exchanges for `{server}`"),
        }
    }
}

#[derive(Default)]
pub(super) struct ProviderHealth(BTreeMap<Purpose, (String, Instant)>);

impl ProviderHealth {
    /// Notes how a request has ended. `failure` says for the operator what is wrong.
    pub(super) fn note(&mut self, purpose: Purpose, failure: Option<String>, now: Instant) {
        self.0.retain(|_, (_, at)| now < *at + REMEMBERED);
        match failure {
            Some(why) => self.0.insert(purpose, (why, now)),
            None => self.0.remove(&purpose),
        };
    }

    /// Names what fails with each reason. An outage gives all requests the same.
    pub(super) fn problem(&self, now: Instant) -> Option<String> {
        let mut by_reason = BTreeMap::<_, Vec<_>>::new();
        for (purpose, (why, at)) in &self.0 {
            if now < *at + REMEMBERED {
                by_reason.entry(why).or_default().push(purpose.to_string());
            }
        }
        let sentences = by_reason.iter().take(REASONS_MAX);
        let sentences: Vec<_> = sentences
            .map(|(why, purposes)| format!("{} fail: {why}", purposes.join(" and ")))
            .collect();
        (!sentences.is_empty()).then(|| sentences.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use daemon_base::clock;

    #[test]
    fn a_failure_lasts_until_its_own_kind_succeeds_or_is_no_longer_asked_for() {
        let now = clock::instant();
        let exchange = || Purpose::Exchange("wiki".into());
        let mut health = ProviderHealth::default();
        health.note(exchange(), Some("503".into()), now);
        health.note(Purpose::Refresh, None, now);
        assert_eq!(
            health.problem(now).unwrap(),
            "exchanges for `wiki` fail: 503"
        );
        assert_eq!(health.problem(now + REMEMBERED), None);
        health.note(Purpose::Refresh, Some("503".into()), now);
        health.note(Purpose::SignIn, Some("401".into()), now);
        assert_eq!(
            health.problem(now).unwrap(),
            "sign-ins fail: 401; refreshes and exchanges for `wiki` fail: 503"
        );
        health.note(exchange(), None, now);
        assert!(!health.problem(now).unwrap().contains("wiki"));
    }
}
