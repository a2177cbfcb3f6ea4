//! Spaces out the gateway's own retries at a server that fails or refuses a credential, so that
//! they do not grow with the agents that listen. A vendor may lock an account whose key keeps
//! failing, and an overloaded server needs rest.

use crate::{clock, lock};
use std::{
    collections::HashMap,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

/// The pause between two retries with one credential.
const PAUSE: Duration = Duration::from_secs(30);
/// The pause between two retries at a server that fails, whatever their credentials.
const FAILING_PAUSE: Duration = Duration::from_secs(1);
/// A refusal that nobody has retried for so long is forgotten.
const LIFE: Duration = Duration::from_secs(600);
const ACCOUNTS_MAX: usize = 16_384;

/// The accounts that one server has refused, each with its last retry. The server's own has the
/// empty name.
#[derive(Debug, Default)]
pub struct Refusals {
    /// Lets a reply of a server that refuses nobody pass without the lock.
    has_any: AtomicBool,
    retried: Mutex<HashMap<String, Option<Instant>>>,
    /// The last request has got no answer, an error of the server, or 429.
    is_failing: AtomicBool,
    retried_while_failing: Mutex<Option<Instant>>,
}

impl Refusals {
    pub fn note_refusal(&self, account: &str) {
        let mut retried = lock(&self.retried);
        if retried.len() >= ACCOUNTS_MAX {
            retried.retain(|_, at| at.is_some_and(|at| clock::since(at) < LIFE));
        }
        if retried.len() < ACCOUNTS_MAX {
            retried.entry(account.to_owned()).or_default();
            self.has_any.store(true, Relaxed);
        }
    }

    pub fn note_failure(&self) {
        self.is_failing.store(true, Relaxed);
    }

    #[inline]
    pub fn note_success(&self, account: &str) {
        // A store for each reply would have all cores fight over this flag.
        if self.is_failing.load(Relaxed) {
            self.is_failing.store(false, Relaxed);
        }
        if self.has_any.load(Relaxed) {
            let mut retried = lock(&self.retried);
            retried.remove(account);
            self.has_any.store(!retried.is_empty(), Relaxed);
        }
    }

    /// Whether the caller may ask the server again now. Others then have to wait.
    pub fn take_retry(&self, account: &str) -> bool {
        let mut accounts = lock(&self.retried);
        let mut server = lock(&self.retried_while_failing);
        let mut turns = [
            accounts.get_mut(account).map(|at| (at, PAUSE)),
            (self.is_failing.load(Relaxed)).then_some((&mut *server, FAILING_PAUSE)),
        ];
        let is_due = (turns.iter().flatten())
            .all(|(at, pause)| at.is_none_or(|at| clock::since(at) >= *pause));
        for (at, _) in turns.iter_mut().flatten().filter(|_| is_due) {
            **at = Some(clock::instant());
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_listener_retries_for_a_refused_account_until_the_server_accepts_it() {
        let refusals = Refusals::default();
        refusals.note_refusal("a");
        assert!(refusals.take_retry("a"));
        refusals.note_refusal("a");
        assert!(!refusals.take_retry("a"));
        assert!(refusals.take_retry("b"));
        refusals.note_success("a");
        assert!(refusals.take_retry("a"));
    }

    #[test]
    fn all_accounts_take_turns_at_a_server_that_fails() {
        let refusals = Refusals::default();
        refusals.note_failure();
        assert_eq!(
            ["a", "b", ""].map(|account| refusals.take_retry(account)),
            [true, false, false]
        );
        refusals.note_success("c");
        assert!(refusals.take_retry("b"));
    }
}
