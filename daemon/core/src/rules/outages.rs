//! The deciders and scanners whose last question on this node got no answer.

use daemon_base::{attempts::Attempts, clock, view::View};
use dashmap::DashMap;
use http::Uri;
use std::{
    fmt,
    time::{Duration, Instant},
};

const LOG: &str = "daemon::outages";

/// An outside server that rules ask, by its name in the configuration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outsider {
    Decider(String),
    Scanner(String),
}

#[derive(Default)]
pub struct Outages {
    current: DashMap<Outsider, Outage>,
    /// The log tells of each at most once a minute.
    logged: Attempts<Outsider>,
}

struct Outage {
    why: String,
    since_ms: u64,
    /// When the latest question has failed.
    latest: Instant,
    /// The URL that was asked.
    url: Option<Uri>,
}

impl Outages {
    /// Notes how a question has ended. `failure` says for the operator why there is no answer.
    pub fn note(&self, asked: Outsider, view: &View, failure: Option<&str>) {
        let Some(why) = failure else {
            if self.current.contains_key(&asked) {
                self.current.remove(&asked);
            }
            return;
        };
        let now = clock::now();
        if self.logged.count(&asked, now) == 1 {
            tracing::warn!(target: LOG, "{asked}: {} for lack of an answer: {why}", asked.effect());
        }
        let url = asked.url(view).cloned();
        let same = self.current.get(&asked).filter(|known| known.url == url);
        let outage = Outage {
            why: why.to_owned(),
            since_ms: same.map_or(now.unix_ms, |known| known.since_ms),
            latest: clock::instant(),
            url,
        };
        self.current.insert(asked, outage);
    }

    pub fn has_failed_within(&self, asked: &Outsider, time: Duration) -> bool {
        let outage = self.current.get(asked);
        outage.is_some_and(|outage| clock::since(outage.latest) < time)
    }

    /// A sentence for operators about each that is failing, if this view still asks it there.
    pub fn warnings(&self, view: &View) -> Vec<String> {
        let mut warnings = Vec::new();
        for entry in &self.current {
            let (
                asked,
                Outage {
                    why, since_ms, url, ..
                },
            ) = entry.pair();
            if url.is_some() && url.as_ref() == asked.url(view) && asked.is_used(view) {
                let since = proto_ledger::time::rfc3339(*since_ms);
                let effect = asked.effect();
                warnings.push(format!(
                    "{asked}: {effect} for lack of an answer since {since}: {why}"
                ));
            }
        }
        warnings.sort();
        warnings
    }
}

impl Outsider {
    fn url<'v>(&self, view: &'v View) -> Option<&'v Uri> {
        Some(match self {
            Self::Decider(name) => &view.deciders.get(name)?.target.url,
            Self::Scanner(name) => &view.scanners.get(name)?.target.url,
        })
    }

    /// Whether a policy of this view asks it.
    pub fn is_used(&self, view: &View) -> bool {
        view.policies.values().any(|used| match self {
            Self::Decider(name) => used.policy.uses.deciders.contains(name),
            Self::Scanner(name) => used.policy.uses.scanners.contains(name),
        })
    }

    fn effect(&self) -> &'static str {
        match self {
            Self::Decider(_) => "calls are denied",
            Self::Scanner(_) => "calls are denied or their results withheld",
        }
    }
}

impl fmt::Display for Outsider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decider(name) => write!(f, "decider {name}"),
            Self::Scanner(name) => write!(f, "scanner {name}"),
        }
    }
}
