//! Chooses the address of a server's name that a request goes to (docs/src/replicas.md).
//!
//! The choice is made before a byte of the request is sent, so another address can be tried without
//! any risk. A request that must not run twice goes only to an address that has answered lately.
//! Where none has, a `probe` finds one.
//!
//! An address that has left the name may get a new owner, who must not receive the server's
//! `headers` or OAuth token. TLS prevents that. Over `http://`, a node sends them only to an
//! address that it has seen in the name, or had an answer from, within ten minutes. A session at
//! any other address is lost.

use super::{Attempt, Sending, is_safe_to_repeat, probe::Probe};
use daemon_base::{
    clock,
    net::{
        fetch::retry_after,
        http_client::{
            ADDRESS_PATIENCE, Destinations, HttpError, HttpErrorKind, PooledConnection, look_up,
        },
    },
    tasks::{spawn, spawn_local},
    view::{Address, AddressFault, AddressPin, Addresses, HttpTarget},
};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use http::StatusCode;
use std::{net::SocketAddr, time::Duration};
use tokio::time::{sleep, timeout, timeout_at};

/// How long a request waits for a lookup while it knows addresses from an earlier one.
const LOOKUP_WAIT: Duration = Duration::from_secs(1);
/// After a failure the name is looked up again, unless that was done within this time.
const LOOKUP_PAUSE_MS: u64 = 1_000;
/// How long an address that is known to fail gets to show that it can serve one of its sessions.
pub(super) const SECOND_CHANCE: Duration = Duration::from_secs(1);
/// After this time without an answer to a probe, the next address is probed too.
const PROBE_DELAY: Duration = Duration::from_millis(500);

type Connected = Result<Box<PooledConnection>, HttpError>;

impl<'a> Sending<'a> {
    #[inline]
    fn addresses(&self) -> &'a Addresses {
        &self.target.observed.addresses
    }

    /// An idle connection to the address that [`Self::connect`] would choose without waiting.
    #[inline]
    pub(super) fn idle_connection(&mut self) -> Option<Box<PooledConnection>> {
        let mut address = None;
        if self.target.name_tag().is_some() {
            self.began_ms = clock::boot_ms();
            let pin = self.pin.map(|pin| pin.address);
            self.turn = self.client.next_turn();
            address = Some(
                self.addresses()
                    .table()
                    .usual(pin, self.turn, self.began_ms)?,
            );
        }
        self.client
            .take_for(self.pool_request, &self.target.pool, address)
    }

    /// A connection for a request with this body. An idle one will do unless `must_be_new`.
    pub(super) async fn connect(&mut self, body: &[u8], must_be_new: bool) -> Connected {
        if self.target.name_tag().is_none() {
            return self.open(Destinations::default()).await;
        }
        self.turn = self.turn.or_else(|| self.client.next_turn());
        let deadline = self.deadline;
        let connected = timeout_at(deadline, self.choose(body, must_be_new)).await;
        self.began_ms = clock::boot_ms();
        connected.unwrap_or_else(|_| Err(HttpError::timeout(true)))
    }

    async fn open(&self, destinations: Destinations<'_>) -> Connected {
        (self.client)
            .open(&self.target.pool, destinations, self.deadline, self.bounds)
            .await
    }

    async fn choose(&self, body: &[u8], must_be_new: bool) -> Connected {
        self.follow_name().await?;
        let mut tried = Vec::new();
        let mut failure = None;
        if let Some(pin) = self.usable_pin().await {
            match self.reach_pinned(pin, must_be_new).await {
                Err(error) if !pin.is_strict && is_of_address(&error) => failure = Some(error),
                reached => return reached,
            }
            self.note_failed_try(pin.address);
            tried.push(pin.address);
        }
        loop {
            if failure.is_some() {
                let _ = self.look_up_unless_just_done().await;
            }
            let addresses = self.best(body, &tried).await;
            if addresses.is_empty()
                && let Some(error) = failure
            {
                return Err(error);
            }
            let first = addresses.first().filter(|_| !must_be_new);
            let idle = first.and_then(|first| {
                self.client
                    .take_for(self.pool_request, &self.target.pool, Some(*first))
            });
            let connected = match idle {
                Some(connection) => Ok(connection),
                None => {
                    let is_untried = |own: &Address| {
                        !tried.contains(&own.socket) && !addresses.contains(&own.socket)
                    };
                    let has_other = self.addresses().table().in_use().any(is_untried);
                    (self.reach(&addresses, has_other.then_some(ADDRESS_PATIENCE))).await
                }
            };
            match connected {
                Err(error) if is_of_address(&error) => failure = Some(error),
                connected => return connected,
            }
            tried.extend(addresses);
        }
    }

    /// Has the name looked up if that is due. It fails only if no address was ever found.
    async fn follow_name(&self) -> Result<(), HttpError> {
        let now_ms = clock::boot_ms();
        let table = self.addresses().table().clone();
        if table.is_stale(now_ms) {
            return self.look_up_unless_just_done().await;
        }
        if table.needs_lookup(now_ms)
            && let Ok(turn) = self.addresses().looking_up.clone().try_lock_owned()
        {
            let target = self.target.clone();
            let patience = self.bounds.connect_timeout;
            spawn(async move {
                let _ = refresh(&target, patience).await;
                drop(turn);
            });
        }
        Ok(())
    }

    async fn look_up_unless_just_done(&self) -> Result<(), HttpError> {
        let target = self.target.clone();
        let patience = self.bounds.connect_timeout;
        let knows_some = self.addresses().table().in_use().next().is_some();
        // A task of its own finishes the lookup for later requests, if this one stops waiting.
        let looking = spawn(async move {
            let addresses = &target.observed.addresses;
            let _turn = addresses.looking_up.lock().await;
            let table = addresses.table().clone();
            let now_ms = clock::boot_ms();
            if table.is_looked_up_within(LOOKUP_PAUSE_MS, now_ms) && !table.is_stale(now_ms) {
                return Ok(());
            }
            refresh(&target, patience).await
        });
        if knows_some {
            let _ = timeout(LOOKUP_WAIT, looking).await;
            return Ok(());
        }
        looking
            .await
            .unwrap_or_else(|_| Err(HttpError::timeout(true)))
    }

    /// The address that the request belongs to, unless that must be given up.
    async fn usable_pin(&self) -> Option<AddressPin> {
        let pin = self.pin?;
        let is_known = || self.addresses().table().get(pin.address).is_some();
        if !is_known() {
            let _ = self.look_up_unless_just_done().await;
        }
        if !is_known() {
            // It may have a new owner by now, and without TLS nothing would show that.
            let has_credentials = self.target.auth.is_some()
                || (self.target.headers.iter()).any(|(name, _)| name != http::header::HOST);
            if has_credentials && !self.target.pool.tls {
                return None;
            }
            let now_ms = clock::boot_ms();
            (self.addresses()).update(|table| table.note_departed(pin.address, now_ms));
        }
        let table = self.addresses().table().clone();
        let own = table.get(pin.address)?;
        let now_ms = clock::boot_ms();
        // While all requests belong to sessions, nothing else finds a replica that has recovered.
        let may_have_recovered = |other: &Address| {
            other.is_listed && other.socket != own.socket && other.is_due_for_test(now_ms)
        };
        if own.outage.is_some() && self.turn.is_some() && table.in_use().any(may_have_recovered) {
            self.probe_beside(true);
        }
        let may_leave =
            !pin.is_strict && own.is_given_up(now_ms) && table.has_other_than(pin.address);
        (!may_leave || self.passes_last_try(own).await).then_some(pin)
    }

    async fn reach_pinned(&self, pin: AddressPin, must_be_new: bool) -> Connected {
        let table = self.addresses().table().clone();
        let outage = table.get(pin.address).and_then(|own| own.outage);
        let may_be_gone =
            outage.is_some_and(|own| !matches!(own.fault, AddressFault::Unavailable(_)));
        // An idle connection to a machine that is gone would swallow the request.
        if !must_be_new
            && !may_be_gone
            && let Some(idle) =
                self.client
                    .take_for(self.pool_request, &self.target.pool, Some(pin.address))
        {
            return Ok(idle);
        }
        let has_other = !pin.is_strict && table.has_other_than(pin.address);
        let patience = if may_be_gone {
            SECOND_CHANCE
        } else {
            ADDRESS_PATIENCE
        };
        (self.reach(&[pin.address], has_other.then_some(patience))).await
    }

    /// Opens a connection to the first of these that accepts one, and notes who has not.
    async fn reach(&self, addresses: &[SocketAddr], patience: Option<Duration>) -> Connected {
        let connected = self
            .open(Destinations {
                addresses,
                patience,
            })
            .await;
        let (failed, fault) = match &connected {
            Ok(connection) if connection.address == addresses.first().copied() => return connected,
            Ok(_) => (
                addresses.get(..1).unwrap_or_default(),
                AddressFault::Unreachable,
            ),
            Err(error) if error.kind == HttpErrorKind::Silent => (addresses, AddressFault::Silent),
            Err(error) if is_of_address(error) => (addresses, AddressFault::Unreachable),
            Err(_) => return connected,
        };
        let now_ms = clock::boot_ms();
        self.addresses().update(|table| {
            (failed.iter()).for_each(|address| table.note_fault(*address, fault, now_ms));
        });
        connected
    }

    /// The addresses that are best for this request, of those that it has not tried.
    async fn best(&self, body: &[u8], tried: &[SocketAddr]) -> Vec<SocketAddr> {
        let addresses = self.addresses();
        if let Some(turn) = self.turn.filter(|_| addresses.table().has_replicas()) {
            let proven = || addresses.table().proven(turn, clock::boot_ms());
            if is_safe_to_repeat(body) {
                self.probe_beside(true);
            } else {
                if proven().is_some() {
                    self.probe_beside(false);
                } else {
                    let _turn = addresses.probing.lock().await;
                    if proven().is_none() {
                        self.search(turn).await;
                    }
                }
                if let Some(address) = proven().filter(|address| !tried.contains(address)) {
                    return vec![address];
                }
            }
        }
        let table = addresses.table();
        let mut ranked = table.ranked(self.turn, clock::boot_ms());
        ranked.retain(|own| !tried.contains(&own.socket));
        // An address that answers 503 would win a race against one that is only slow.
        let is_first_failing = ranked.first().is_some_and(|first| first.outage.is_some());
        ranked.retain(|own| is_first_failing || own.outage.is_none());
        ranked.into_iter().map(|own| own.socket).collect()
    }

    /// Probes the replicas that are due, while the request goes on. A request that can be repeated
    /// finds out by itself whether an address works, so it has `only_failing` ones probed.
    fn probe_beside(&self, only_failing: bool) {
        let now_ms = clock::boot_ms();
        for address in (self.addresses()).update(|table| table.take_probes(only_failing, now_ms)) {
            let probe = Probe::like(self, address);
            spawn_local(probe.send());
        }
    }

    /// Probes one replica after the other, until one has answered.
    async fn search(&self, turn: usize) {
        let due = self.addresses().table().to_search(turn, clock::boot_ms());
        let mut unprobed = due.iter().peekable();
        let mut probes = FuturesUnordered::new();
        loop {
            probes.extend(
                unprobed
                    .next()
                    .map(|address| Probe::like(self, *address).send()),
            );
            tokio::select! {
                works = probes.next() => match works {
                    Some(true) => return,
                    Some(false) => {}
                    None => break,
                },
                () = sleep(PROBE_DELAY), if unprobed.peek().is_some() => {}
            }
        }
        // The calls that have waited for this search do not each repeat it.
        let now_ms = clock::boot_ms();
        self.addresses()
            .update(|table| table.note_probes(&due, now_ms));
    }

    /// Whether a request that can be repeated has failed at its address, and has another to go to.
    pub(super) fn may_go_elsewhere(&self) -> bool {
        self.reached.is_some_and(|address| {
            let table = self.addresses().table();
            self.pin.is_none()
                && table.get(address).is_some_and(|own| own.outage.is_some())
                && table.has_other_than(address)
        })
    }
}

/// Whether another address may fare better.
fn is_of_address(error: &HttpError) -> bool {
    use HttpErrorKind::{Connect, Forbidden, Silent};
    matches!(error.kind, Connect | Forbidden | Silent)
}

/// Whether a proxy says by this status that it cannot reach the server. Cloudflare has statuses of
/// its own for that. Any other error, 500 among them, may be that of one tool or of one request.
#[inline]
pub fn is_unavailable(status: StatusCode) -> bool {
    matches!(status.as_u16(), 502..=504 | 520..=530)
}

/// Whether an attempt shows that its address works.
#[inline]
pub(super) fn is_answered(attempt: &Attempt) -> bool {
    attempt
        .as_ref()
        .is_ok_and(|reply| !is_unavailable(reply.status))
}

async fn refresh(target: &HttpTarget, patience: Duration) -> Result<(), HttpError> {
    let found = look_up(&target.pool, patience).await;
    let now_ms = clock::boot_ms();
    let listed = found.as_deref().unwrap_or_default();
    (target.observed.addresses).update(|table| table.note_lookup(listed, now_ms));
    found.map(drop)
}

/// Notes what a request that began at this time has shown of its address.
#[inline]
pub(super) fn note(addresses: &Addresses, address: SocketAddr, began_ms: u64, attempt: &Attempt) {
    let is_usual = attempt
        .as_ref()
        .is_ok_and(|reply| reply.status.is_success());
    if !is_usual || addresses.table().is_news(address, began_ms) {
        note_news(addresses, address, began_ms, attempt);
    }
}

#[cold]
fn note_news(addresses: &Addresses, address: SocketAddr, began_ms: u64, attempt: &Attempt) {
    let now_ms = clock::boot_ms();
    addresses.update(|table| match attempt {
        Ok(reply) if is_unavailable(reply.status) => table.note_fault(
            address,
            AddressFault::Unavailable(reply.status.as_u16()),
            now_ms,
        ),
        Ok(reply) => {
            table.note_answer(address, began_ms);
            if reply.status == StatusCode::TOO_MANY_REQUESTS {
                let pause_ms = retry_after(&reply.headers).map(|pause| pause.as_millis() as u64);
                table.note_throttling(address, pause_ms, now_ms);
            }
        }
        Err(error) if error.kind == HttpErrorKind::Silent => {
            table.note_fault(address, AddressFault::Silent, now_ms)
        }
        Err(_) => table.note_doubt(address, now_ms),
    });
}
