//! The bounds on what sessions hold, and who makes room for a new one.
//!
//! [`Sessions::with_room`] opens every connection that this node holds. At a bound it closes another one, if that frees what is
//! lacking. A *spare* connection has served no call, and goes for anybody. An idle one that has served calls goes only for its
//! own grant, and not for a list. A request that only listens closes nothing: otherwise two listeners would take turns for ever.

use super::{
    Access, Account, Sessions, Unavailable,
    id::Usage,
    slot::{Held, Room, Slot, SlotState},
};
use crate::{
    attempts::Attempts,
    bounds::{Bound, Bounds},
    clock, sys,
    upstream::{Connection, Error, ErrorKind},
    view::Transport,
};
use futures_util::future::join_all;
use proto::id::{GrantId, ServerName};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{sleep, sleep_until, timeout_at},
};

/// How often a session that waits for room looks again.
const ROOM_POLL: Duration = Duration::from_millis(100);
/// A session that was used less than this ago is between two requests, and makes room only for one that cannot wait.
const IDLE_MIN: Duration = Duration::from_secs(1);
/// The official SDKs open a stream that broke off again after a second.
const RECONNECT: Duration = Duration::from_millis(1_500);
/// Most processes of one server that are being started for lists.
const LIST_STARTS_MAX: usize = 16;
/// Most spare processes that are kept for lists, of one server and of all. The bounds on processes are made for those who call.
const SPARE_PROCESSES_SERVER_MAX: usize = 32;
const SPARE_PROCESSES_MAX: usize = 256;
/// The descriptors that a process takes beyond the one of any connection: its three pipes.
const PROCESS_FILES: usize = 3;

/// What a new connection takes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Nothing,
    /// A session's own connection to an HTTP server. A grant may have as many at a server as it may have calls.
    Plain,
    /// A process, a stream of HTTP+SSE, or a shared connection.
    Scarce,
}

impl Need {
    fn of(slot: &Slot, held: &Held) -> Self {
        match slot.is_shared || held.link.connection().is_held() {
            true => Self::Scarce,
            false => Self::Plain,
        }
    }
}

fn is_within_rate(
    table: &Attempts<Account>,
    account: &Account,
    bounds: &Bounds,
) -> Result<(), Unavailable> {
    let blocked = table.blocked(account, bounds.sessions_new_minute, clock::now());
    blocked.map_or(Ok(()), |seconds| Err(Unavailable::Rate(seconds)))
}

fn count(table: &Attempts<Account>, account: &Account, bounds: &Bounds) -> Result<(), Unavailable> {
    is_within_rate(table, account, bounds)?;
    table.count(account, clock::now());
    Ok(())
}

impl Access<'_> {
    /// When the request stops waiting for room, however many servers and routes it has tried.
    pub(super) fn room_deadline(&self) -> Instant {
        let waited_ns = self
            .began_ns
            .map_or(0, |began_ns| clock::boot_ns().saturating_sub(began_ns));
        Instant::now()
            + self
                .bounds
                .session_wait
                .saturating_sub(Duration::from_nanos(waited_ns))
    }

    fn starts_process_to_list(&self) -> bool {
        self.is_listing && matches!(self.server.transport, Transport::Stdio(_))
    }
}

/// Whether no client loses anything with this connection. Those who listen on a shared one are told of its end and listen again,
/// whereas a session with its own stream open would take another connection at once.
fn is_spare(slot: &Slot, state: &SlotState, held: &Held) -> bool {
    let is_unused = state.usage() != Usage::Used && (slot.is_shared || slot.streams.in_use() == 0);
    slot.calls.in_use() == 0 && (is_unused || held.link.has_ended())
}

/// Whether its next request is likely on the way. A grant's shared connection that has only listed awaits none.
fn is_between_requests(slot: &Slot, state: &SlotState, held: &Held) -> bool {
    let has_only_listed = slot.is_shared && slot.grant.is_some() && state.usage() != Usage::Used;
    !has_only_listed && state.used.elapsed() < IDLE_MIN && !held.link.has_ended()
}

fn is_process(held: &Held) -> bool {
    matches!(held.link.connection(), Connection::Stdio(_))
}

/// Closes the slot's connection if it may still go. A request that has just opened it keeps the slot's turn until it uses it.
fn close_if(slot: &Slot, may_go: impl Fn(&Slot, &SlotState, &Held) -> bool) -> Option<Connection> {
    let _turn = slot.turn.try_lock().ok()?;
    let mut state = slot.state();
    let held = state
        .held
        .as_ref()
        .filter(|held| may_go(slot, &state, held))?;
    let connection = held.link.connection().clone();
    state.held = None;
    Some(connection)
}

impl Sessions {
    /// Counts a new session that has counters of its own, which must not be had without end.
    pub fn count_new(
        &self,
        grant: &GrantId,
        server: &ServerName,
        bounds: &Bounds,
    ) -> Result<(), Unavailable> {
        count(
            &self.counted,
            &(Some(grant.clone()), server.clone()),
            bounds,
        )
    }

    /// Opens something within the bounds. Many clients never end their sessions, so at a bound an idle connection makes room. If
    /// all are in use, the request waits for one until `bounds.session_wait` after its arrival.
    pub(super) async fn with_room<T>(
        &self,
        need: Need,
        grant: Option<&GrantId>,
        access: &Access<'_>,
        open: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<(T, Option<Room>), Unavailable> {
        if need == Need::Nothing {
            return Ok((open().await?, None));
        }
        let account = (grant.cloned(), access.server.name.clone());
        let refused = |why| match access.is_listening {
            true => Unavailable::NoSpareRoom,
            false => why,
        };
        // Nobody makes room for a session that would be rejected all the same.
        if need == Need::Scarce {
            is_within_rate(&self.opened, &account, access.bounds).map_err(refused)?;
        }
        let deadline = access.room_deadline();
        self.end_left(access).await;
        let _turn = self.turn_to_list(access, deadline).await?;
        self.trim_spares(access)?;
        loop {
            let full = match self.try_open(need, &account, access, &open).await {
                Ok((opened, room)) => return Ok((opened, Some(room))),
                Err(failure @ Unavailable::Server(_)) => return Err(failure),
                Err(rate @ Unavailable::Rate(_)) => return Err(refused(rate)),
                Err(_) if access.is_listening => return Err(Unavailable::NoSpareRoom),
                Err(full) => full,
            };
            let is_late = Instant::now() >= deadline;
            let closed = self.close_one(|slot, state, held| {
                let is_own = (&slot.grant, &slot.server) == (&account.0, &account.1)
                    && Need::of(slot, held) == need;
                let frees_room = match full {
                    Unavailable::All => true,
                    Unavailable::Processes(Bound::Processes) => is_process(held),
                    Unavailable::Processes(_) => slot.server == account.1,
                    Unavailable::Grant
                    | Unavailable::NoSpareRoom
                    | Unavailable::Rate(_)
                    | Unavailable::Server(_) => is_own,
                };
                // What a client has built up goes only for a call of its own grant.
                let may_go = is_spare(slot, state, held)
                    || is_own && !access.is_listing && slot.in_flight() == 0;
                frees_room && may_go && (is_late || !is_between_requests(slot, state, held))
            });
            match closed {
                Some(closed) => closed.make_room().await,
                None if is_late => return Err(full),
                None => sleep(ROOM_POLL).await,
            }
        }
    }

    /// One attempt, which closes nothing and waits for no room.
    async fn try_open<T>(
        &self,
        need: Need,
        account: &Account,
        access: &Access<'_>,
        open: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<(T, Room), Unavailable> {
        let bounds = access.bounds;
        let of_account = match need {
            Need::Plain => self.bridged_by.of(account).try_take(bounds.calls_grant),
            Need::Nothing | Need::Scarce => {
                self.held_by.of(account).try_take(bounds.sessions_grant)
            }
        };
        let of_account = of_account.ok_or(Unavailable::Grant)?;
        let of_all = self
            .held
            .try_take(bounds.sessions)
            .ok_or(Unavailable::All)?;
        if need == Need::Scarce {
            count(&self.opened, account, bounds)?;
        }
        let error = match open().await {
            Ok(opened) => return Ok((opened, [of_all, of_account])),
            Err(error) => error,
        };
        if need == Need::Scarce {
            // Otherwise an outage of the server would last until the end of the minute.
            self.opened.take_back(account);
        }
        Err(match &access.server.transport {
            Transport::Stdio(target) if error.kind == ErrorKind::Overloaded => {
                Unavailable::Processes(
                    access
                        .upstreams
                        .stdio
                        .bound_reached(&account.1, target, bounds),
                )
            }
            Transport::Stdio(_) | Transport::Http(_) => error.into(),
        })
    }

    /// Lets the lists of a command start their processes a few at a time, so that a crowd that arrives together does not get a
    /// process each. A list that has waited until its deadline goes on without a turn.
    async fn turn_to_list(
        &self,
        access: &Access<'_>,
        deadline: Instant,
    ) -> Result<Option<OwnedSemaphorePermit>, Unavailable> {
        if !access.starts_process_to_list() {
            return Ok(None);
        }
        let new = || Semaphore::new(LIST_STARTS_MAX).into();
        let turns = self
            .list_turns
            .entry(access.server.name.clone())
            .or_insert_with(new)
            .clone();
        if access.is_listening {
            return turns
                .try_acquire_owned()
                .map(Some)
                .map_err(|_| Unavailable::NoSpareRoom);
        }
        let turn = timeout_at(deadline.into(), turns.acquire_owned()).await;
        Ok(turn.ok().and_then(Result::ok))
    }

    /// Keeps spare connections from taking the machine's memory and descriptors long before a bound is reached.
    fn trim_spares(&self, access: &Access<'_>) -> Result<(), Unavailable> {
        let processes = access.upstreams.stdio.processes();
        // The other half of the descriptors is for clients and their calls.
        let files = (self.held.in_use() + PROCESS_FILES * processes) as u64;
        if sys::file_limit().is_some_and(|limit| files >= limit / 2) {
            self.keep_spares(access, 0, 1, |_, _| true)?;
        }
        if access.starts_process_to_list() && processes >= SPARE_PROCESSES_SERVER_MAX {
            let of_server = |slot: &Slot, _: &Held| slot.server == access.server.name;
            self.keep_spares(access, SPARE_PROCESSES_SERVER_MAX, usize::MAX, of_server)?;
            self.keep_spares(access, SPARE_PROCESSES_MAX, usize::MAX, |_, held| {
                is_process(held)
            })?;
        }
        Ok(())
    }

    /// Closes spare connections of one kind until another fits among `max` of them, but no more than `closed_max`.
    fn keep_spares(
        &self,
        access: &Access<'_>,
        max: usize,
        closed_max: usize,
        is_of_kind: impl Fn(&Slot, &Held) -> bool,
    ) -> Result<(), Unavailable> {
        let may_go = |slot: &Slot, state: &SlotState, held: &Held| {
            is_of_kind(slot, held)
                && is_spare(slot, state, held)
                && !is_between_requests(slot, state, held)
        };
        let spares = self.closable(may_go);
        let surplus = (spares.len() + 1).saturating_sub(max);
        if access.is_listening && surplus > 0 {
            return Err(Unavailable::NoSpareRoom);
        }
        for slot in spares.iter().take(surplus.min(closed_max)) {
            close_if(slot, may_go);
        }
        Ok(())
    }

    /// Closes the first of the connections that may go, and returns it.
    fn close_one(&self, may_go: impl Fn(&Slot, &SlotState, &Held) -> bool) -> Option<Connection> {
        self.closable(&may_go)
            .iter()
            .find_map(|slot| close_if(slot, &may_go))
    }

    /// The slots whose connections may go, in the order of the harm that this does: those that have ended, those that have served
    /// no call and that nobody listens on, those with listeners, and then the rest. Among equals the longest idle comes first.
    fn closable(&self, may_go: impl Fn(&Slot, &SlotState, &Held) -> bool) -> Vec<Arc<Slot>> {
        let ranked = self.slots.iter().filter_map(|slot| {
            let state = slot.state();
            let held = state
                .held
                .as_ref()
                .filter(|held| may_go(&slot, &state, held))?;
            let rank = (
                !held.link.has_ended(),
                state.usage() == Usage::Used,
                slot.streams.in_use() > 0,
                // The connection that all grants share has the most listeners.
                slot.grant.is_none(),
                state.used,
            );
            Some((rank, slot.clone()))
        });
        let mut ranked: Vec<_> = ranked.collect();
        ranked.sort_unstable_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, slot)| slot).collect()
    }

    /// Ends the processes of a command whose clients have left. One may keep a lock that the next needs, such as a browser's.
    pub(super) async fn end_left(&self, access: &Access<'_>) {
        if !matches!(access.server.transport, Transport::Stdio(_)) {
            return;
        }
        let left = self.slots.iter().filter_map(|slot| {
            let mut state = (slot.server == access.server.name).then(|| slot.state())?;
            state.held.as_ref()?;
            Some((slot.left_at(&mut state)?, slot.clone()))
        });
        let left: Vec<_> = left.collect();
        join_all(left.into_iter().map(|(at, slot)| end_unless_back(slot, at))).await;
    }
}

async fn end_unless_back(slot: Arc<Slot>, left_at: Instant) {
    sleep_until((left_at + RECONNECT).into()).await;
    let connection = {
        let mut state = slot.state();
        let is_gone = slot.left_at(&mut state) == Some(left_at);
        let held = state.held.take_if(|_| is_gone);
        held.map(|held| held.link.connection().clone())
    };
    if let Some(connection) = connection {
        connection.make_room().await;
    }
}
