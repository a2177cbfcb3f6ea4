//! Who needs a shared connection for lists. The node that holds it counts those of all nodes.

use crate::state::peers::Lister;

/// Most sessions that are told apart on one connection.
const LISTERS_MAX: usize = 1_024;

#[derive(Debug, PartialEq)]
pub(super) enum Listers {
    /// Nobody has said so yet. It may have been opened for a session that is just beginning.
    Unknown,
    /// The keys of the sessions.
    Sessions(Vec<u64>),
    /// Clients that do not say when they leave, so it stays until it is idle.
    Uncounted,
}

impl Listers {
    pub(super) fn add(&mut self, lister: Lister) {
        match (&mut *self, lister) {
            (Self::Unknown, Lister::Session(key)) => *self = Self::Sessions(vec![key]),
            (Self::Sessions(all), Lister::Session(key)) if all.contains(&key) => {}
            (Self::Sessions(all), Lister::Session(key)) if all.len() < LISTERS_MAX => all.push(key),
            (Self::Sessions(all), Lister::Beginning) if all.is_empty() => *self = Self::Unknown,
            (_, Lister::Beginning) => {}
            (_, Lister::Session(_) | Lister::Modern) => *self = Self::Uncounted,
        }
    }

    pub(super) fn remove(&mut self, key: u64) {
        match self {
            Self::Unknown => *self = Self::Sessions(Vec::new()),
            Self::Sessions(all) => all.retain(|known| *known != key),
            Self::Uncounted => {}
        }
    }

    pub(super) fn have_left(&self) -> bool {
        matches!(self, Self::Sessions(all) if all.is_empty())
    }

    pub(super) fn any(&self, test: impl Fn(u64) -> bool) -> bool {
        matches!(self, Self::Sessions(all) if all.iter().copied().any(test))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_left_when_its_last_session_has_gone_and_no_other_begins() {
        let mut listers = Listers::Unknown;
        for key in [1, 2, 1, 2] {
            listers.add(Lister::Session(key));
        }
        for key in [1, 2] {
            assert!(!listers.have_left());
            listers.remove(key);
        }
        assert!(listers.have_left());
        listers.add(Lister::Beginning);
        assert!(!listers.have_left());
    }

    #[test]
    fn modern_clients_and_a_crowd_are_not_counted_and_never_leave() {
        let crowd = || 0..=LISTERS_MAX as u64;
        for all in [vec![Lister::Modern], crowd().map(Lister::Session).collect()] {
            let mut listers = Listers::Unknown;
            all.into_iter().for_each(|lister| listers.add(lister));
            crowd().for_each(|key| listers.remove(key));
            assert_eq!(listers, Listers::Uncounted);
        }
    }
}
