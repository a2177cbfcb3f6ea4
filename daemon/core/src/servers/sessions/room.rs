//! The bounds on what sessions hold, and who makes room for a new one.
//!
//! [`Sessions::with_room`] opens every connection that this node holds, and [`Occupancy`] counts them. At a bound it closes
//! another one, if that frees what is lacking. A *spare* connection has served no call, and goes for anybody. An idle one that
//! has served calls goes only for its own grant, and not for a list. A request that only listens closes nothing: otherwise two
//! listeners would close each other's connections for ever.

use super::{
    Access, Account, Sessions, Unavailable,
    id::Usage,
    life::Event,
    slot::{HeldConnection, Interest, Presence, RoomPermits, Slot, SlotState},
};
use crate::servers::upstream::{Connection, Error, ErrorKind};
use daemon_base::{
    attempts::Attempts,
    bounds::{Bound, Bounds},
    clock,
    permit::{Permits, PermitsBy},
    sys,
    view::Transport,
};
use dashmap::{DashMap, DashSet};
use futures_util::future::join_all;
use proto_ledger::id::{GrantId, ServerName};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    sync::{MutexGuard, OwnedSemaphorePermit, Semaphore},
    time::{sleep, sleep_until, timeout_at},
};

const LOG: &str = "daemon::sessions::room";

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
/// A full node closes one in so many of its connections at once, because finding the spare ones takes a look at every slot.
const CLOSED_ONE_IN: usize = 64;

/// What a new connection takes of this node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ConnectionCost {
    /// A session at a streamable HTTP server, which is only an id.
    Nothing,
    /// A process, a stream of HTTP+SSE, or a shared connection.
    Bounded,
}

/// What is counted against the bounds on sessions, and who waits for room.
#[derive(Default)]
pub(super) struct Occupancy {
    pub(super) held: Permits,
    held_by: PermitsBy<Account>,
    opened: Attempts<Account>,
    /// New sessions that have counters of their own.
    counted: Attempts<Account>,
    /// Requests that wait for room, or for a turn to list.
    waiting: PermitsBy<Account>,
    /// The turns to start a process for a list.
    list_turns: DashMap<ServerName, Arc<Semaphore>>,
    /// The commands that were found to have enough spare processes since the last sweep. Thousands of streams may ask.
    crowded: DashSet<ServerName>,
    /// The streams that have found no room in this minute.
    silent: Attempts<ServerName>,
}

impl Occupancy {
    pub(super) fn sweep(&self) {
        self.held_by.sweep();
        self.waiting.sweep();
        self.list_turns
            .retain(|_, turns| Arc::strong_count(turns) > 1);
        self.crowded.clear();
    }

    /// Takes a connection out of the count of new ones, because nothing of it is left on this node.
    pub(super) fn discount(&self, slot: &Slot) {
        self.opened
            .take_back(&(slot.grant.clone(), slot.server.clone()));
    }

    /// One attempt, which closes nothing and waits for no room.
    async fn try_open<T>(
        &self,
        account: &Account,
        access: &Access<'_>,
        open: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<(T, RoomPermits), Unavailable> {
        let bounds = access.bounds;
        let of_account = self.held_by.of(account).try_take(bounds.sessions_grant);
        let of_account = of_account.ok_or(Unavailable::Grant)?;
        let of_all = self
            .held
            .try_take(bounds.sessions)
            .ok_or(Unavailable::All)?;
        count(&self.opened, account, bounds)?;
        let error = match open().await {
            Ok(opened) => return Ok((opened, [of_all, of_account])),
            Err(error) => error,
        };
        // Otherwise an outage of the server would last until the end of the minute.
        self.opened.take_back(account);
        Err(match &access.server.transport {
            Transport::Stdio(target) if error.kind == ErrorKind::Overloaded => {
                let pool = &access.upstreams.stdio;
                Unavailable::Processes(pool.bound_reached(&access.server.name, target, bounds))
            }
            Transport::Stdio(_) | Transport::Http(_) => error.into(),
        })
    }

    fn warn_of_silence(&self, server: &ServerName) {
        if self.silent.count(server, clock::now()) == 1 {
            tracing::warn!(
                target: LOG,
                %server,
                "a stream gets no notifications of this server until its session makes a request: \
                 there is no connection to spare for listening"
            );
        }
    }

    fn list_turns(&self, server: &ServerName) -> Arc<Semaphore> {
        let new = || Semaphore::new(LIST_STARTS_MAX).into();
        self.list_turns
            .entry(server.clone())
            .or_insert_with(new)
            .clone()
    }

    /// Lets the lists of a command start their processes a few at a time, so that a crowd that arrives together does not get a
    /// process each. A list that has waited until its deadline goes on without a turn.
    async fn turn_to_list(
        &self,
        account: &Account,
        deadline: Instant,
    ) -> Option<OwnedSemaphorePermit> {
        let _waiting = self.waiting.of(account).try_take(usize::MAX);
        let turn = self.list_turns(&account.1).acquire_owned();
        timeout_at(deadline.into(), turn).await.ok()?.ok()
    }

    /// How many more connections fit into `bounds.sessions` and into half of the descriptors. The other half is for clients
    /// and their calls.
    fn left(&self, access: &Access<'_>) -> usize {
        let held = self.held.in_use();
        let files = held + PROCESS_FILES * access.upstreams.stdio.processes();
        let files_max = sys::file_limit().map_or(usize::MAX, |limit| limit as usize / 2);
        files_max
            .saturating_sub(files)
            .min(access.bounds.sessions.saturating_sub(held))
    }
}

impl Access<'_> {
    /// When the request stops waiting for room, however many servers and routes it has tried.
    fn room_deadline(&self) -> Instant {
        let waited_ns = self
            .began_ns
            .map_or(0, |began_ns| clock::boot_ns().saturating_sub(began_ns));
        let waited = Duration::from_nanos(waited_ns);
        clock::instant() + self.bounds.session_wait.saturating_sub(waited)
    }
}

impl Sessions {
    /// Counts a new session that has counters of its own, which must not be had without end.
    pub fn count_new(
        &self,
        grant: &GrantId,
        server: &ServerName,
        bounds: &Bounds,
    ) -> Result<(), Unavailable> {
        let account = (Some(grant.clone()), server.clone());
        count(&self.occupancy.counted, &account, bounds)
    }

    /// Opens something within the bounds.
    pub(super) async fn with_room<T>(
        &self,
        cost: ConnectionCost,
        grant: Option<&GrantId>,
        access: &Access<'_>,
        open: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<(T, Option<RoomPermits>), Unavailable> {
        let account = (grant.cloned(), access.server.name.clone());
        let (opened, room) = match cost {
            ConnectionCost::Nothing => return Ok((open().await?, None)),
            ConnectionCost::Bounded if access.is_listening => {
                let opened = self.open_to_listen(&account, access, open).await;
                if let Err(Unavailable::NoSpareRoom) = opened {
                    self.occupancy.warn_of_silence(&account.1);
                }
                opened?
            }
            ConnectionCost::Bounded => self.open_making_room(&account, access, open).await?,
        };
        Ok((opened, Some(room)))
    }

    /// Opens a connection only if there is room to spare.
    async fn open_to_listen<T>(
        &self,
        account: &Account,
        access: &Access<'_>,
        open: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<(T, RoomPermits), Unavailable> {
        let (occupancy, server) = (&self.occupancy, &access.server.name);
        // Listeners must not fill the room that was just made by closing their connections.
        let reserved = 2 * (occupancy.held.in_use() / CLOSED_ONE_IN);
        if occupancy.left(access) <= reserved || occupancy.crowded.contains(server) {
            return Err(Unavailable::NoSpareRoom);
        }
        let mut _turn = None;
        if access.is_command() {
            let turn = occupancy.list_turns(server).try_acquire_owned();
            _turn = Some(turn.map_err(|_| Unavailable::NoSpareRoom)?);
            if !self.surplus_processes(access).is_empty() {
                occupancy.crowded.insert(server.clone());
                return Err(Unavailable::NoSpareRoom);
            }
        }
        self.end_left(access).await;
        match occupancy.try_open(account, access, open).await {
            opened @ (Ok(_) | Err(Unavailable::Server(_))) => opened,
            Err(_) => Err(Unavailable::NoSpareRoom),
        }
    }

    /// Many clients never end their sessions, so at a bound an idle connection makes room. If all are in use, the request waits
    /// for one until `bounds.session_wait` after its arrival.
    async fn open_making_room<T>(
        &self,
        account: &Account,
        access: &Access<'_>,
        open: impl AsyncFn() -> Result<T, Error>,
    ) -> Result<(T, RoomPermits), Unavailable> {
        let (occupancy, deadline) = (&self.occupancy, access.room_deadline());
        // Nobody makes room for a session that would be rejected all the same.
        is_within_rate(&occupancy.opened, account, access.bounds)?;
        self.end_left(access).await;
        let (mut turn, mut surplus) = (None, Vec::new());
        if access.is_listing && access.is_command() {
            turn = occupancy.turn_to_list(account, deadline).await;
            surplus = self.surplus_processes(access);
        }
        if occupancy.left(access) == 0 {
            let closed_max = (occupancy.held.in_use() / CLOSED_ONE_IN).max(1);
            surplus.extend(self.closable(is_resting_spare).into_iter().take(closed_max));
        }
        for slot in surplus {
            close_if(&slot, is_resting_spare);
        }
        loop {
            let full = match occupancy.try_open(account, access, &open).await {
                done @ (Ok(_) | Err(Unavailable::Server(_) | Unavailable::Rate(_))) => return done,
                Err(full) => full,
            };
            let is_late = clock::instant() >= deadline;
            let may_go = |slot: &Slot, state: &SlotState, held: &HeldConnection| {
                let is_own = (&slot.grant, &slot.server) == (&account.0, &account.1);
                let frees_room = match full {
                    Unavailable::All => true,
                    Unavailable::Processes(Bound::Processes) => is_process(held),
                    Unavailable::Processes(_) => slot.server == account.1,
                    Unavailable::Grant
                    | Unavailable::NoSpareRoom
                    | Unavailable::Rate(_)
                    | Unavailable::Server(_) => is_own,
                };
                // What a client has built up goes only for its own grant, and not for a list.
                let is_given_up = is_own && !access.is_listing && slot.in_flight() == 0;
                frees_room
                    && (is_given_up || is_spare(slot, state, held))
                    && (is_late || !is_between_requests(slot, state, held))
            };
            match self
                .closable(may_go)
                .iter()
                .find_map(|slot| close_if(slot, may_go))
            {
                Some(closed) => closed.make_room().await,
                None if is_late => return Err(full),
                None => {
                    // Other grants' lists must not queue behind one that waits at its own grant's bound.
                    drop(turn.take());
                    let _waiting = occupancy.waiting.of(account).try_take(usize::MAX);
                    sleep(ROOM_POLL).await;
                }
            }
        }
    }

    /// Takes the turn of a shared connection, unless the request that has it is waiting for room. A call need not wait behind a
    /// list, since more connections make room for a call.
    pub(super) async fn turn_unless_stuck<'s>(&self, slot: &'s Slot) -> Option<MutexGuard<'s, ()>> {
        let waiting = self
            .occupancy
            .waiting
            .of(&(slot.grant.clone(), slot.server.clone()));
        let stuck = async {
            while waiting.in_use() == 0 {
                sleep(ROOM_POLL).await;
            }
        };
        tokio::select! {
            biased;
            turn = slot.turn.lock() => Some(turn),
            () = stuck => None,
        }
    }

    /// The spare processes that must end before another is started for a list. Without this, those who only list would take the
    /// machine's memory long before a bound is reached.
    fn surplus_processes(&self, access: &Access<'_>) -> Vec<Arc<Slot>> {
        if access.upstreams.stdio.processes() < SPARE_PROCESSES_SERVER_MAX {
            return Vec::new();
        }
        let all = self
            .closable(|slot, state, held| is_process(held) && is_resting_spare(slot, state, held));
        let (mut of_server, mut others): (Vec<_>, Vec<_>) = all
            .into_iter()
            .partition(|slot| slot.server == access.server.name);
        let kept = of_server.len().min(SPARE_PROCESSES_SERVER_MAX - 1);
        of_server.truncate(of_server.len() - kept);
        others.truncate(others.len().saturating_sub(SPARE_PROCESSES_MAX - 1 - kept));
        of_server.append(&mut others);
        of_server
    }

    /// The slots whose connections may go, in the order of the harm that this does: those that have ended, those that have served
    /// no call and that nobody listens on, those with listeners, and then the rest. Among equals the longest idle comes first.
    fn closable(
        &self,
        may_go: impl Fn(&Slot, &SlotState, &HeldConnection) -> bool,
    ) -> Vec<Arc<Slot>> {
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
        if !access.is_command() {
            return;
        }
        let is_left = |slot: &Slot, state: &SlotState, _: &HeldConnection| {
            slot.server == access.server.name && slot.has_lost_listers(state)
        };
        for slot in self.closable(is_left) {
            if let Some(closed) = close_if(&slot, is_left) {
                self.occupancy.discount(&slot);
                closed.make_room().await;
            }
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

/// Whether no client loses anything with this connection. Those who listen on it are told of its end, and listen again when
/// there is room to spare. Only a session's own subscriptions would not come back.
fn is_spare(slot: &Slot, state: &SlotState, held: &HeldConnection) -> bool {
    let awaits_updates =
        state.interest == Interest::Resources && !slot.is_shared && slot.streams.in_use() > 0;
    let is_unused = state.usage() != Usage::Used && !awaits_updates;
    slot.calls.in_use() == 0 && (is_unused || held.link.has_ended())
}

/// Whether its next request is likely on the way. A grant's shared connection that has only listed awaits none.
fn is_between_requests(slot: &Slot, state: &SlotState, held: &HeldConnection) -> bool {
    let has_only_listed = slot.is_shared && slot.grant.is_some() && state.usage() != Usage::Used;
    !has_only_listed && clock::since(state.used) < IDLE_MIN && !held.link.has_ended()
}

fn is_resting_spare(slot: &Slot, state: &SlotState, held: &HeldConnection) -> bool {
    is_spare(slot, state, held) && !is_between_requests(slot, state, held)
}

fn is_process(held: &HeldConnection) -> bool {
    matches!(held.link.connection(), Connection::Stdio(_))
}

/// Closes the slot's connection if it may still go. A request that has just opened it keeps the slot's turn until it uses it.
fn close_if(
    slot: &Slot,
    may_go: impl Fn(&Slot, &SlotState, &HeldConnection) -> bool,
) -> Option<Connection> {
    let _turn = slot.turn.try_lock().ok()?;
    let mut state = slot.state();
    let held = state
        .held
        .as_ref()
        .filter(|held| may_go(slot, &state, held))?;
    let connection = held.link.connection().clone();
    state.held = None;
    state.note(Event::MadeRoom);
    state.presence = Presence::Unknown;
    Some(connection)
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
