//! A machine inside the test, whose clock skips the time that the test would wait.
//!
//! After [`Simulation::start`], the gateways and recording servers that this thread starts are
//! tasks of one runtime with a paused clock, and connect through memory. Their timers fire in
//! order, and computing takes next to no time, however busy the real machine is.
//!
//! The clock skips ahead only while the test waits: in `pause`, in `eventually`, or for bytes from
//! a `Connection`. Otherwise it follows real time, never faster. That lets real sockets and
//! commands take part, and it also holds while a scripted server's thread is at work.

use crate::wait::{self, REAL_PATIENCE};
use cluster_platform::simulated::{self, ClockBrake, Machine};
use std::{
    cell::{Cell, RefCell},
    sync::{Arc, Mutex, Once, OnceLock, Weak, mpsc},
    thread::{self, JoinHandle},
    time::{Duration, UNIX_EPOCH},
};
use tokio::{
    runtime::{Builder, LocalOptions, LocalRuntime},
    sync::{oneshot, watch},
    task::{LocalSet, spawn_local},
    time::{advance, sleep},
};

/// Bytes on a real socket arrive at most this late while the clock skips.
const SKIPPED_STEP: Duration = Duration::from_millis(10);
const REAL_STEP: Duration = Duration::from_millis(2);

thread_local! {
    static CURRENT: RefCell<Option<Arc<Shared>>> = const { RefCell::new(None) };
    /// Whether this thread's waits for an event skip time. Its pauses always do.
    static WAITS_SKIP: Cell<bool> = const { Cell::new(false) };
    /// A scripted server's thread has this while it is at work.
    static SERVER_WORK: RefCell<Option<Counted>> = const { RefCell::new(None) };
}

/// Keeps the simulation running. Declare it first, so that it is dropped last.
#[must_use]
pub struct Simulation {
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Simulation {
    /// Starts a simulation in which every wait skips time.
    pub fn start() -> Self {
        let simulation = Self::beside_processes();
        WAITS_SKIP.set(true);
        simulation
    }

    /// Starts a simulation in which only `pause` and [`skipping`] skip time. It is for tests that
    /// wait for commands or for threads of their own, which a skipping clock would leave behind.
    pub fn beside_processes() -> Self {
        let (stop, stopped) = oneshot::channel();
        let (report, started) = mpsc::channel();
        let thread = thread::spawn(move || {
            drive(async {
                report.send(current()).unwrap();
                let _ = stopped.await;
            });
        });
        join(started.recv().unwrap());
        Self {
            running: Some((stop, thread)),
        }
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        join(None);
        WAITS_SKIP.set(false);
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            assert!(thread::panicking() || thread.join().is_ok());
        }
    }
}

/// Lets the waits inside `work` skip time, when they wait for nothing but the gateway's timers.
pub fn skipping<T>(work: impl FnOnce() -> T) -> T {
    let before = WAITS_SKIP.replace(true);
    let result = work();
    WAITS_SKIP.set(before);
    result
}

/// Runs an asynchronous test on a simulated machine, whose clock skips whenever all tasks wait.
pub fn block_on<T>(test: impl Future<Output = T>) -> T {
    drive(async { current().unwrap().skip_until(test).await })
}

/// What the threads of one simulation share.
pub(crate) struct Shared {
    pub(crate) machine: Arc<Machine>,
    /// The lines that its gateways have logged.
    pub(crate) log: Arc<Mutex<Vec<String>>>,
    pace: watch::Sender<Pace>,
}

/// The clock skips while a test waits and no scripted server works.
#[derive(Default)]
struct Pace {
    waiting: usize,
    working: usize,
}

impl Pace {
    fn skips(&self) -> bool {
        self.waiting > 0 && self.working == 0
    }
}

/// Adds one to a count of [`Pace`] until it is dropped.
struct Counted(watch::Sender<Pace>, fn(&mut Pace) -> &mut usize);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.send_modify(|pace| *self.1(pace) -= 1);
    }
}

impl Shared {
    fn count(&self, which: fn(&mut Pace) -> &mut usize) -> Counted {
        self.pace.send_modify(|pace| *which(pace) += 1);
        Counted(self.pace.clone(), which)
    }

    /// Lets the clock skip while a task of the simulated machine waits for an event.
    pub(crate) async fn skip_until<T>(&self, event: impl Future<Output = T>) -> T {
        let _waiting = self.count(|pace| &mut pace.waiting);
        event.await
    }

    /// Blocks this thread until the future has completed on the simulated machine. `None` means
    /// that the simulation has ended.
    pub(crate) fn wait<T: Send + 'static>(
        self: Arc<Self>,
        event: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let skips = WAITS_SKIP.get();
        let work = SERVER_WORK.take();
        let is_server = work.is_some();
        let (report, done) = mpsc::channel();
        // The counts change inside the runtime, so that no time is skipped before this thread wakes.
        self.machine.runtime.clone().spawn(async move {
            drop(work);
            let _waiting = (skips && !is_server).then(|| self.count(|pace| &mut pace.waiting));
            let outcome = event.await;
            let _ = report.send((
                outcome,
                is_server.then(|| self.count(|pace| &mut pace.working)),
            ));
        });
        let (outcome, work) = if is_server {
            done.recv().ok()?
        } else {
            done.recv_timeout(REAL_PATIENCE)
                .expect("the simulation runs")
        };
        SERVER_WORK.set(work);
        Some(outcome)
    }

    /// Starts a scripted server's thread. No time is skipped until it waits or ends.
    pub(crate) fn spawn_server(self: Arc<Self>, serve: impl FnOnce() + Send + 'static) {
        let work = self.count(|pace| &mut pace.working);
        thread::spawn(|| {
            join(Some(self));
            SERVER_WORK.set(Some(work));
            serve();
        });
    }
}

pub(crate) fn current() -> Option<Arc<Shared>> {
    CURRENT.try_with(|current| current.borrow().clone()).ok()?
}

fn join(shared: Option<Arc<Shared>>) {
    simulated::join(shared.as_ref().map(|shared| shared.machine.clone()));
    CURRENT.set(shared);
}

/// Makes this thread a simulated machine until the future has completed.
fn drive<T>(main: impl Future<Output = T>) -> T {
    static LOGS: Once = Once::new();
    LOGS.call_once(|| {
        tracing_subscriber::fmt()
            .with_ansi(false)
            .with_writer(|| LogWriter)
            .init()
    });
    let slot = Arc::new(OnceLock::<Weak<Shared>>::new());
    let filled = slot.clone();
    let runtime = Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .on_thread_start(move || join(filled.wait().upgrade()))
        .build()
        .unwrap();
    let (pace, changes) = watch::channel(Pace::default());
    // It begins with a minute, so that tests know where the windows of their limits end.
    let now = UNIX_EPOCH + Duration::from_mins(wait::unix_ms() / 60_000);
    let machine = Machine::new(runtime.handle(), now);
    let shared = Arc::new(Shared {
        machine,
        log: Arc::default(),
        pace,
    });
    slot.get_or_init(|| Arc::downgrade(&shared));
    join(Some(shared));
    assert!(
        simulated::current().is_some(),
        "a simulation needs a build with debug assertions"
    );
    // A local runtime would take the tasks of the gateway's threads, which must end with their thread.
    let tasks = LocalSet::new();
    let inside = tasks.enter();
    spawn_local(keep_pace(changes));
    let result = tasks.block_on(&runtime, main);
    runtime.block_on(async { drop(tasks) });
    runtime.shutdown_background();
    drop(inside);
    join(None);
    result
}

/// Moves the clock. Without the brake, Tokio advances it to the next timer whenever it is idle.
async fn keep_pace(mut pace: watch::Receiver<Pace>) {
    let (tick, mut ticks) = tokio::sync::mpsc::channel(1);
    thread::spawn(move || {
        while tick.blocking_send(()).is_ok() {
            thread::sleep(REAL_STEP);
        }
    });
    let mut brake = ClockBrake::default();
    loop {
        let skips = pace.borrow_and_update().skips();
        brake.set(!skips);
        // A task that spins until a deadline has passed would keep a skipping clock from moving.
        let step = if skips { REAL_STEP / 20 } else { REAL_STEP };
        tokio::select! {
            biased;
            _ = pace.changed() => {}
            () = sleep(SKIPPED_STEP), if skips => {}
            _ = ticks.recv() => advance(step).await,
        }
    }
}

/// Runs the daemon's library in real time, with the wall clock that the test's processes have.
pub struct RealTime(LocalRuntime, Arc<Machine>);

impl Default for RealTime {
    fn default() -> Self {
        let slot = Arc::new(OnceLock::<Weak<Machine>>::new());
        let filled = slot.clone();
        let runtime = Builder::new_current_thread()
            .enable_all()
            .on_thread_start(move || simulated::join(filled.wait().upgrade()))
            .build_local(LocalOptions::default())
            .unwrap();
        let machine = Machine::new(runtime.handle(), wait::system_time());
        slot.get_or_init(|| Arc::downgrade(&machine));
        Self(runtime, machine)
    }
}

impl RealTime {
    pub fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        let before = simulated::current();
        simulated::join(Some(self.1.clone()));
        let result = self.0.block_on(work);
        simulated::join(before);
        result
    }
}

/// Gives each log line to the simulation of the thread that writes it.
struct LogWriter;

impl std::io::Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        if let Some(shared) = current() {
            let line = String::from_utf8_lossy(line).trim_end().to_owned();
            shared.log.lock().unwrap().push(line);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
