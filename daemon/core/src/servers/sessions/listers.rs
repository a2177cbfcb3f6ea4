//! Who needs a shared connection for lists. The node that holds it counts those of all nodes.

use crate::state::peers::Lister;

/// Most sessions that are told apart on one connection.
const LISTERS_MAX: usize = 1_024;

#[derive(Debug, PartialEq)]
pub(super) enum Listers {
    /// Nobody has said so yet. It may have been opened for a session that is just beginning.
    Unknown,
    Sessions(Vec<ListingSession>),
    /// Clients that do not say when they leave, so it stays until it is idle.
    Uncounted,
}

#[derive(Debug, PartialEq)]
pub(super) struct ListingSession {
    pub(super) key: u64,
    has_listened: bool,
}

impl Listers {
    pub(super) fn add(&mut self, lister: Lister, listens: bool) {
        let new = |key| ListingSession {
            key,
            has_listened: listens,
        };
        match (&mut *self, lister) {
            (Self::Unknown, Lister::Session(key)) => *self = Self::Sessions(vec![new(key)]),
            (Self::Sessions(all), Lister::Session(key)) => {
                match all.iter().position(|known| known.key == key) {
                    Some(at) => all[at].has_listened |= listens,
                    None if all.len() < LISTERS_MAX => all.push(new(key)),
                    None => *self = Self::Uncounted,
                }
            }
            (Self::Sessions(all), Lister::Beginning) if all.is_empty() => *self = Self::Unknown,
            (_, Lister::Beginning) => {}
            (_, Lister::Session(_) | Lister::Modern) => *self = Self::Uncounted,
        }
    }

    pub(super) fn remove(&mut self, key: u64) {
        match self {
            Self::Unknown => *self = Self::Sessions(Vec::new()),
            Self::Sessions(all) => all.retain(|known| known.key != key),
            Self::Uncounted => {}
        }
    }

    pub(super) fn have_left(&self) -> bool {
        matches!(self, Self::Sessions(all) if all.is_empty())
    }

    pub(super) fn any(&self, test: impl Fn(&ListingSession) -> bool) -> bool {
        matches!(self, Self::Sessions(all) if all.iter().any(test))
    }

    /// Whether one of the connection's open `streams` is not that of the session with this key.
    pub(super) fn others_listen(&self, key: u64, streams: usize) -> bool {
        let has_own = self.any(|known| known.key == key && known.has_listened);
        let has_others =
            *self == Self::Uncounted || self.any(|known| known.key != key && known.has_listened);
        has_others && streams > usize::from(has_own)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_left_when_its_last_session_has_gone_and_no_other_begins() {
        let mut listers = Listers::Unknown;
        for key in [1, 2, 1, 2] {
            listers.add(Lister::Session(key), false);
        }
        for key in [1, 2] {
            assert!(!listers.have_left());
            listers.remove(key);
        }
        assert!(listers.have_left());
        listers.add(Lister::Beginning, false);
        assert!(!listers.have_left());
    }

    #[test]
    fn modern_clients_and_a_crowd_are_not_counted_and_never_leave() {
        let crowd = || 0..=LISTERS_MAX as u64;
        for all in [vec![Lister::Modern], crowd().map(Lister::Session).collect()] {
            let mut listers = Listers::Unknown;
            all.into_iter()
                .for_each(|lister| listers.add(lister, false));
            crowd().for_each(|key| listers.remove(key));
            assert_eq!(listers, Listers::Uncounted);
        }
    }

    #[test]
    fn neither_its_own_stream_nor_a_closed_one_keeps_a_session_from_the_connection() {
        let mut listers = Listers::Unknown;
        listers.add(Lister::Session(1), true);
        listers.add(Lister::Session(2), false);
        assert_eq!(
            [1, 2].map(|key| listers.others_listen(key, 1)),
            [false, true]
        );
        listers.add(Lister::Session(2), true);
        assert_eq!(
            [1, 2].map(|streams| listers.others_listen(1, streams)),
            [false, true]
        );
    }
}
