//! The idle connections to one server, and who may use them.
//!
//! HTTP/1.1 matches replies to requests only by their order. If a server answers twice, the next
//! request on that connection gets the surplus, and an equal or missing id does not betray that.
//! So a connection stays with its [`PoolUser`] until the server has earned [`Trust`]. Even
//! then, it carries no request with the id that another user's request had last on it.

use super::{
    SWEEP,
    connection::{IdleState, PooledConnection},
    idle_life::IdleLife,
};
use crate::{budget::ByteShare, clock};
use std::{net::SocketAddr, num::NonZeroU64, sync::Mutex, time::Duration};

/// Users share connections after this many orderly replies, which also bounds the additional
/// connections that an orderly server sees.
const PROVING_REPLIES: u32 = 100;
/// They share none for an hour after the server has sent bytes that nobody asked for.
const DISTRUST_SWEEPS: u32 = 3_600 / SWEEP.as_secs() as u32;

/// Only the pool's own thread takes the lock. A reply must be `Send` all the same, because those
/// of commands cross threads.
pub(super) type IdleConnections = Mutex<Pool>;

/// The grant for which a request is sent. The default stands for the gateway itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PoolUser(u64);

impl From<&ByteShare> for PoolUser {
    #[inline]
    fn from(share: &ByteShare) -> Self {
        Self(share.grant_hash())
    }
}

/// What decides which connections a request may have.
#[derive(Clone, Copy, Debug, Default)]
pub struct PoolRequest {
    pub user: PoolUser,
    /// The fingerprint of the id that its reply must have.
    pub id: Option<NonZeroU64>,
}

impl PoolRequest {
    /// Whether a second reply to another user's earlier request would pass for the reply to this.
    #[inline]
    fn could_take_reply_to(self, earlier: Self) -> bool {
        self.id.is_some() && self.id == earlier.id && self.user != earlier.user
    }
}

/// Whose requests a connection has carried.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Users {
    Nobody,
    One(PoolUser),
    Several,
}

impl Users {
    #[inline]
    fn with(self, user: PoolUser) -> Self {
        if self == Self::Nobody || self == Self::One(user) {
            Self::One(user)
        } else {
            Self::Several
        }
    }
}

impl PooledConnection {
    /// Notes which request it carries next.
    #[inline]
    pub fn note_request(&mut self, request: PoolRequest) {
        self.users = self.users.with(request.user);
        if request.id.is_some() {
            self.last_request = request;
        }
    }
}

#[derive(Default)]
pub(super) struct Pool {
    #[expect(
        clippy::vec_box,
        reason = "a connection moves in and out without being copied"
    )]
    idle: Vec<Box<PooledConnection>>,
    /// How many sweeps it has had, which is the clock by which its connections retire.
    pub sweeps: u32,
    idle_life: IdleLife,
    pub trust: Trust,
}

impl Pool {
    /// Of the connections to this address that the request may have, takes the one used last.
    #[inline]
    pub fn take(
        &mut self,
        request: PoolRequest,
        address: Option<SocketAddr>,
    ) -> Option<Box<PooledConnection>> {
        loop {
            let at = self.idle.iter().rposition(|idle| {
                !request.could_take_reply_to(idle.last_request)
                    && idle.address == address
                    && self.trust.allows(idle.users.with(request.user))
            })?;
            let idle = clock::since(self.idle[at].idle_since);
            if !self.idle_life.is_safe(idle) || idle >= self.idle[at].idle_time_max {
                // Not every pool is swept, and each must learn.
                self.inspect();
                return None;
            }
            let mut connection = if at + 1 == self.idle.len() {
                self.idle.pop()?
            } else {
                self.idle.remove(at)
            };
            if self.trust.check_idle(&mut connection) == IdleState::Quiet {
                return Some(connection);
            }
        }
    }

    /// Takes a connection back whose reply has ended in order.
    #[inline]
    pub fn put(&mut self, mut connection: Box<PooledConnection>) {
        self.trust.note_reply();
        if self.sweeps >= connection.retires_at {
            return;
        }
        connection.idle_since = clock::instant();
        connection.seen_open = Duration::ZERO;
        let idle_max = connection.idle_max;
        self.idle.push(connection);
        // The oldest ones go, or a pool that is full of those which a user must skip would keep
        // none for that user.
        if self.idle.len() > idle_max {
            self.idle.drain(..self.idle.len() - idle_max);
        }
    }

    /// Drops the connections that are too old, were idle for too long, or are of no use to anybody.
    pub fn sweep(&mut self) {
        self.sweeps += 1;
        self.trust.note_sweep();
        self.inspect();
        self.idle.retain(|connection| {
            self.trust.allows(connection.users) && self.sweeps < connection.retires_at
        });
    }

    /// Learns from the idle connections how long the server keeps them, and drops those that are
    /// over.
    #[cold]
    fn inspect(&mut self) {
        let now = clock::instant();
        self.idle.retain_mut(|connection| {
            let idle = now.saturating_duration_since(connection.idle_since);
            let state = self.trust.check_idle(connection);
            if state == IdleState::Quiet {
                connection.seen_open = idle;
                self.idle_life.note_open(idle, now);
            } else {
                self.idle_life.note_closed(connection.seen_open, now);
            }
            state == IdleState::Quiet && idle < connection.idle_time_max
        });
    }
}

/// Whether a server is believed to answer each request once.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Trust {
    Proving { replies: u32 },
    Earned,
    Lost { sweeps: u32 },
}

impl Default for Trust {
    fn default() -> Self {
        Self::Proving { replies: 0 }
    }
}

impl Trust {
    pub fn is_lost(self) -> bool {
        matches!(self, Self::Lost { .. })
    }

    pub fn note_surplus(&mut self) {
        *self = Self::Lost { sweeps: 0 };
    }

    /// Such a reply may be a surplus one, but also just too long.
    pub fn note_refused_reply(&mut self) {
        if !self.is_lost() {
            *self = Self::default();
        }
    }

    #[inline]
    fn note_reply(&mut self) {
        if let Self::Proving { replies } = self {
            *replies += 1;
            if *replies == PROVING_REPLIES {
                *self = Self::Earned;
            }
        }
    }

    fn note_sweep(&mut self) {
        if let Self::Lost { sweeps } = self {
            *sweeps += 1;
            if *sweeps == DISTRUST_SWEEPS {
                *self = Self::default();
            }
        }
    }

    #[inline]
    fn allows(self, users: Users) -> bool {
        self == Self::Earned || users != Users::Several
    }

    /// Returns the state of an idle connection, and notes a surplus on it.
    #[inline]
    fn check_idle(&mut self, connection: &mut PooledConnection) -> IdleState {
        let state = connection.idle_state();
        if state == IdleState::Surplus {
            self.note_surplus();
        }
        state
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_time_and_a_new_proof_make_up_for_a_surplus() {
        let mut trust = Trust::Earned;
        trust.note_surplus();
        trust.note_refused_reply();
        (0..PROVING_REPLIES).for_each(|_| trust.note_reply());
        assert!(trust.is_lost());
        (0..DISTRUST_SWEEPS).for_each(|_| trust.note_sweep());
        (1..PROVING_REPLIES).for_each(|_| trust.note_reply());
        assert!(!trust.allows(Users::Several));
        trust.note_reply();
        assert!(trust.allows(Users::Several));
    }
}
