//! The life of a session at a server as one node sees it, as a state machine.
//!
//! ```text
//! Vacant ─► Listing ─► Open ◄─► Lost, or Displaced
//!    └─────────────────►▲
//! Doubtful ◄────────────┘
//!
//! From every phase, the client leads to Ended, and a server that drops sessions to Translated.
//! ```
//!
//! The other modules name the [`Event`] that they have met, and [`Phase::after`] alone says what
//! follows. Whether a process still runs is no phase: its connection knows that.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// This node knows of no session.
    Vacant,
    /// Another node may have renewed it, so the ledger is asked before it is used.
    Doubtful,
    /// It is shared, and has served only lists. No other node knows its id, so this one may give it
    /// to a client or end it.
    Listing,
    /// It is at its location.
    Open,
    /// Nothing is at its location any more.
    Lost,
    /// Its connection was closed to make room for another.
    Displaced,
    /// Its server has come to speak only the Modern era, so its client goes on without it.
    Translated,
    Ended,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// This node has opened a shared connection for a list.
    OpenedToList,
    /// It has a new connection or location, from this node or another.
    Opened,
    /// The ledger was asked, or has been told.
    Checked,
    /// The node that holds it has written to the ledger, and is therefore not gone.
    NodeHeard,
    /// Another node has announced that it has renewed the session.
    MoveHeard,
    /// Its server no longer knows it, or its node is gone.
    Missed,
    MadeRoom,
    /// Its server has declined `initialize`, and answers in the Modern era.
    EraChanged,
    /// Its client has ended it.
    Deleted,
}

impl Phase {
    pub(super) fn after(self, event: Event) -> Self {
        use {Event::*, Phase::*};
        match (self, event) {
            (Ended | Translated, _) => self,
            (_, Deleted) => Ended,
            (_, EraChanged) => Translated,
            (_, OpenedToList) => Listing,
            (_, Opened) | (Doubtful, Checked) | (Lost, NodeHeard) => Open,
            (Doubtful | Listing | Open, Missed) => Lost,
            (Listing | Open, MadeRoom) => Displaced,
            (Open, MoveHeard) => Doubtful,
            (_, Checked | NodeHeard | MoveHeard | Missed | MadeRoom) => self,
        }
    }

    /// Whether a request can be routed by the location. Otherwise it asks the ledger, and then
    /// records the session or opens another.
    pub(super) fn routes(self, is_for_list: bool) -> bool {
        match self {
            Self::Open | Self::Translated | Self::Ended => true,
            Self::Listing => is_for_list,
            Self::Vacant | Self::Doubtful | Self::Lost | Self::Displaced => false,
        }
    }

    pub(super) fn is_final(self) -> bool {
        matches!(self, Self::Translated | Self::Ended)
    }
}

#[cfg(test)]
mod tests {
    use super::{Event::*, Phase::*, *};

    const LIVING: [Phase; 6] = [Vacant, Doubtful, Listing, Open, Lost, Displaced];
    const NEWS: [Event; 5] = [Checked, NodeHeard, MoveHeard, Missed, MadeRoom];

    #[test]
    fn every_session_can_end_and_nothing_revives_it() {
        for (ending, end) in [(Deleted, Ended), (EraChanged, Translated)] {
            assert_eq!(LIVING.map(|phase| phase.after(ending)), [end; 6]);
            for event in NEWS
                .into_iter()
                .chain([OpenedToList, Opened, Deleted, EraChanged])
            {
                assert_eq!(end.after(event), end, "{event:?}");
            }
        }
    }

    #[test]
    fn a_connection_that_has_only_listed_serves_no_call_until_it_is_recorded() {
        let listing = Vacant.after(OpenedToList);
        assert!(listing.routes(true));
        for event in NEWS {
            assert!(!listing.after(event).routes(false), "{event:?}");
        }
        assert!(listing.after(Opened).routes(false));
    }

    #[test]
    fn a_look_at_the_ledger_ends_a_doubt_but_undoes_no_loss() {
        assert_eq!(Open.after(MoveHeard), Doubtful);
        assert_eq!(Doubtful.after(Checked), Open);
        assert_eq!(Doubtful.after(Missed).after(Checked), Lost);
        assert_eq!(Open.after(Missed).after(NodeHeard), Open);
    }

    #[test]
    fn a_displaced_session_stays_so_until_it_has_another_connection() {
        let displaced = Open.after(MadeRoom);
        assert_eq!(NEWS.map(|event| displaced.after(event)), [Displaced; 5]);
        assert_eq!(displaced.after(Opened), Open);
    }
}
