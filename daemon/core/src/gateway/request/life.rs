//! The life of a call, as a state machine.
//!
//! ```text
//! Admitted ─► Sent ─► Answering ─► Answered ─► Delivering ─► Delivered
//!                         └────────────┴─► Detached, as a task or behind a polled stream
//!
//! From every state, a cut, a deadline, a failure or a client that leaves leads to Ended.
//! ```
//!
//! The stages only move a call to the right, and name the [`Ending`] that they have met.
//! [`CallState::after`] alone says what follows from that, and `Exchange::end` carries it out.

/// What an operator has done to end a running call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CutCause {
    Stop,
    Revocation,
    /// The node shuts down, and the call has outlasted `bounds.drain_timeout`.
    Drain,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallState {
    /// The call has passed every check, and its server has certainly not received it.
    Admitted,
    /// The server may have received it.
    Sent,
    /// The reply has begun. Once the client has the id of an event, it can ask for the rest.
    Answering {
        is_resumable: bool,
    },
    /// The response has been read, though the server may keep its stream open.
    Answered,
    /// The server works on without a request.
    Detached,
    /// The server is done, and the client has yet to read the reply.
    Delivering,
    Delivered,
    Ended,
}

/// What ends one state of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The server's reply has come to its proper end.
    Replied,
    /// The client has taken the whole reply.
    Delivered,
    /// The client has left, which means nothing to the server.
    ClientLeft,
    /// The client has left or cancelled, and the server learns that from a closed connection.
    Abandoned,
    /// The client has cancelled with a message, and the server has had its time to stop.
    Cancelled,
    /// The client has stopped reading while others needed the memory, or has taken too long.
    Unread,
    /// An operator has stopped or revoked the call.
    Cut(CutCause),
    /// The gateway drains, or the call's session or grant is over.
    Closed,
    Deadline,
    /// The server's reply has broken off or was refused, with this code for the record.
    Broken(&'static str),
}

/// What the gateway owes the server or the limits after an [`Ending`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duty {
    None,
    Refund,
    /// The server may work on for a while, so the call keeps its permits for that long.
    KeepPermits,
    /// The server is told to cancel the call, which keeps its permits for a while too.
    Cancel,
    /// The call is watched without a request, so that a cut still reaches it.
    Follow,
}

impl CallState {
    #[inline]
    pub fn after(self, ending: Ending) -> (Self, Duty) {
        use {CallState::*, Ending as By};
        match (self, ending) {
            (Delivered | Ended, _) | (Detached, By::Delivered) => (self, Duty::None),
            (Admitted, _) => (Ended, Duty::Refund),

            (Answering { is_resumable: true }, By::Replied | By::Broken(_)) => {
                (Detached, Duty::Follow)
            }
            (Sent | Answering { .. } | Answered, By::Replied) => (Delivering, Duty::None),
            (Sent | Answering { .. }, By::Cut(_) | By::Deadline) => (Ended, Duty::Cancel),
            (Sent | Answering { .. }, By::Abandoned | By::Closed) => (Ended, Duty::KeepPermits),
            (Detached, By::Cut(_)) => (Ended, Duty::Cancel),

            (Delivering, By::Delivered) => (Delivered, Duty::None),
            (Sent | Answering { .. } | Answered | Detached | Delivering, _) => (Ended, Duty::None),
        }
    }

    pub fn is_answered(self) -> bool {
        matches!(self, Self::Answered | Self::Delivering | Self::Delivered)
    }

    pub fn is_resumable(self) -> bool {
        self == Self::Answering { is_resumable: true }
    }

    pub fn is_over(self) -> bool {
        matches!(self, Self::Delivered | Self::Ended)
    }
}

#[cfg(test)]
mod tests {
    use super::{CallState::*, *};

    const CUT: Ending = Ending::Cut(CutCause::Stop);
    const ENDINGS: [Ending; 10] = [
        Ending::Replied,
        Ending::Delivered,
        Ending::ClientLeft,
        Ending::Abandoned,
        Ending::Cancelled,
        Ending::Unread,
        CUT,
        Ending::Closed,
        Ending::Deadline,
        Ending::Broken("upstream_protocol"),
    ];
    const AT_THE_SERVER: [CallState; 4] = [
        Sent,
        Answering {
            is_resumable: false,
        },
        Answering { is_resumable: true },
        Detached,
    ];

    #[test]
    fn a_cut_ends_a_call_in_every_state_and_tells_a_server_that_still_works() {
        for state in AT_THE_SERVER {
            assert_eq!(state.after(CUT), (Ended, Duty::Cancel), "{state:?}");
        }
        for state in [Answered, Delivering] {
            assert_eq!(state.after(CUT), (Ended, Duty::None), "{state:?}");
        }
    }

    #[test]
    fn only_a_call_that_was_never_sent_is_refunded() {
        for ending in ENDINGS {
            assert_eq!(Admitted.after(ending), (Ended, Duty::Refund));
            for state in AT_THE_SERVER.into_iter().chain([Answered, Delivering]) {
                assert_ne!(state.after(ending).1, Duty::Refund, "{state:?} {ending:?}");
            }
        }
    }

    #[test]
    fn a_call_ends_once() {
        for ending in ENDINGS {
            for state in [Delivered, Ended] {
                assert_eq!(state.after(ending), (state, Duty::None));
            }
        }
    }
}
