//! The seam at which a test replaces the machine.
//!
//! A thread that has joined a [`Machine`] reads the paused clock of that machine's runtime. The
//! runtimes that it would start become tasks there, and reach each other through memory. A
//! process that a test starts cannot join, but its wall clock can be set by [`SHIFT_VARIABLE`].
//!
//! Every use is behind the constant [`IS_POSSIBLE`], so a release contains none of this.

use crate::clock;
use std::{
    cell::RefCell,
    collections::HashMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, LazyLock, Mutex},
    thread::ThreadId,
    time::{Duration, Instant, SystemTime},
};
use tokio::{
    io::DuplexStream,
    runtime::Handle,
    sync::{mpsc, oneshot},
};

/// Whether this is a build for tests. The feature alone is not enough, because Cargo also enables
/// it for a release that is built together with tests.
pub const IS_POSSIBLE: bool = cfg!(all(feature = "testing", debug_assertions));

/// The environment variable with the milliseconds that a test build adds to its wall clock.
pub const SHIFT_VARIABLE: &str = "TOLLGATE_TEST_CLOCK_SHIFT_MS";

/// How many unread bytes a connection in memory holds in each direction.
const CONNECTION_BYTES: usize = 64 << 10;

thread_local! {
    static CURRENT: RefCell<Option<Arc<Machine>>> = const { RefCell::new(None) };
}

/// One runtime with a paused clock, and the addresses that are served on it.
pub struct Machine {
    pub runtime: Handle,
    /// The thread that drives the runtime.
    pub(crate) thread: ThreadId,
    began: Instant,
    pub(crate) began_at: SystemTime,
    listeners: Mutex<HashMap<SocketAddr, mpsc::UnboundedSender<DuplexStream>>>,
    names: Mutex<HashMap<String, Vec<IpAddr>>>,
    outages: Mutex<HashMap<SocketAddr, Outage>>,
}

/// How an address fails to accept connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    Refuses,
    Silent,
}

impl Machine {
    /// Makes a machine of a runtime that this thread drives and that allows local tasks, and sets
    /// its wall clock.
    pub fn new(runtime: &Handle, began_at: SystemTime) -> Arc<Self> {
        let _inside = runtime.enter();
        Arc::new(Self {
            runtime: runtime.clone(),
            thread: std::thread::current().id(),
            began: clock::instant(),
            began_at,
            listeners: Mutex::default(),
            names: Mutex::default(),
            outages: Mutex::default(),
        })
    }

    /// Returns how far the clock has advanced, to a thread that has joined this machine.
    pub fn age(&self) -> Duration {
        clock::since(self.began)
    }

    /// Gives a name these addresses, in the place of those that it had.
    pub fn set_name(&self, name: &str, addresses: Vec<IpAddr>) {
        if let Ok(mut names) = self.names.lock() {
            names.insert(name.to_owned(), addresses);
        }
    }

    /// Makes new connections to an address fail, or with `None` succeed again.
    pub fn set_outage(&self, address: SocketAddr, outage: Option<Outage>) {
        if let Ok(mut outages) = self.outages.lock() {
            outages.remove(&address);
            outages.extend(outage.map(|outage| (address, outage)));
        }
    }
}

/// Returns the machine that this thread has joined.
#[inline(always)]
pub fn current() -> Option<Arc<Machine>> {
    if !IS_POSSIBLE {
        return None;
    }
    // The destructors of other thread-local values may read the clock.
    CURRENT.try_with(|current| current.borrow().clone()).ok()?
}

/// Moves this thread to a machine, or with `None` back to the real one.
#[inline(always)]
pub fn join(machine: Option<Arc<Machine>>) {
    if IS_POSSIBLE {
        CURRENT.set(machine);
    }
}

/// Takes the connections that this thread's machine makes to an address.
#[inline(always)]
pub fn listen(address: SocketAddr) -> Option<mpsc::UnboundedReceiver<DuplexStream>> {
    let machine = current()?;
    let (listener, connections) = mpsc::unbounded_channel();
    machine.listeners.lock().ok()?.insert(address, listener);
    Some(connections)
}

/// Connects through memory, if something on this thread's machine listens at the address.
#[inline(always)]
pub fn connect(address: &SocketAddr) -> Option<DuplexStream> {
    let machine = current()?;
    let (ours, theirs) = tokio::io::duplex(CONNECTION_BYTES);
    machine
        .listeners
        .lock()
        .ok()?
        .get(address)?
        .send(theirs)
        .ok()?;
    Some(ours)
}

/// Looks up a name that a test has set on this thread's machine.
#[inline(always)]
pub fn resolve(name: &str, port: u16) -> Option<Vec<SocketAddr>> {
    let machine = current()?;
    let names = machine.names.lock().ok()?;
    let addresses = names.get(name)?.iter();
    Some(addresses.map(|ip| SocketAddr::new(*ip, port)).collect())
}

/// Does what [`connect`] does, but heeds an outage of the address.
pub async fn dial(address: SocketAddr) -> Option<io::Result<DuplexStream>> {
    let outage = current()?.outages.lock().ok()?.get(&address).copied();
    match outage {
        None => connect(&address).map(Ok),
        Some(Outage::Refuses) => Some(Err(io::ErrorKind::ConnectionRefused.into())),
        Some(Outage::Silent) => std::future::pending().await,
    }
}

/// Stops a simulated clock while a real thread works, which the clock would otherwise outrun.
/// In a release the array is empty, so there is nothing to move or to drop.
#[derive(Default)]
pub struct ClockBrake([Option<oneshot::Sender<()>>; IS_POSSIBLE as usize]);

impl ClockBrake {
    #[inline(always)]
    pub fn set(&mut self, is_working: bool) {
        let (Some(machine), Some(brake)) = (current(), self.0.first_mut()) else {
            return;
        };
        if !is_working {
            *brake = None;
        } else if brake.is_none() {
            // Tokio does not advance a paused clock while a blocking task runs.
            let (held, released) = oneshot::channel();
            machine.runtime.spawn_blocking(|| released.blocking_recv());
            *brake = Some(held);
        }
    }
}

/// Applies [`SHIFT_VARIABLE`] to a reading of the real wall clock.
#[inline(always)]
pub(crate) fn shifted(real: SystemTime) -> SystemTime {
    static SHIFT_MS: LazyLock<i64> = LazyLock::new(|| {
        let text = std::env::var(SHIFT_VARIABLE).unwrap_or_default();
        text.parse().unwrap_or(0)
    });
    let shift = Duration::from_millis(SHIFT_MS.unsigned_abs());
    if *SHIFT_MS < 0 {
        real - shift
    } else {
        real + shift
    }
}
