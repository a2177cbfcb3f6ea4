//! The tests' time, and the ways to wait in it.
//!
//! The wall clock of a test program begins in the minute after yesterday's noon, UTC, and
//! `program` hands it on to Tollgate's processes. So no window of an hour or a day ends in a test.

use crate::simulation::{self, skipping};
use cluster_platform::{clock, simulated};
use std::{
    io::{self, ErrorKind, Read},
    sync::LazyLock,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

/// How long anything may take before a test gives up. In a simulation this is simulated time.
pub const PATIENCE: Duration = Duration::from_secs(20);
/// How long work may take that is bound by the processor, such as reading ten thousand grants.
pub const REAL_PATIENCE: Duration = Duration::from_secs(180);

const POLL: Duration = Duration::from_millis(10);
const DAY_MINUTES: u64 = 24 * 60;

/// Whether this program is one of these test targets.
fn is_target(names: &[&str]) -> bool {
    let program = std::env::current_exe().unwrap();
    let file = program.file_name().unwrap().to_string_lossy();
    file.rsplit_once('-')
        .is_some_and(|(name, _)| names.contains(&name))
}

/// How far the tests' wall clock is behind the real one.
static LAG: LazyLock<Duration> = LazyLock::new(|| {
    // Other people's programs, and Tollgate's releases, know only the real time.
    let has_others =
        is_target(&["peers", "system"]) || std::env::var_os("TOLLGATE_TEST_BINARY").is_some();
    if has_others || !simulated::IS_POSSIBLE {
        return Duration::ZERO;
    }
    Duration::from_mins(real_unix_ms() / 60_000 % DAY_MINUTES + DAY_MINUTES / 2)
});

#[expect(
    clippy::disallowed_methods,
    reason = "the tests' clock is set by the real one"
)]
pub(crate) fn real_unix_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

/// Reads the wall clock that this test's gateways have.
pub fn system_time() -> SystemTime {
    match simulation::current() {
        Some(_) => clock::system_time(),
        None => clock::system_time() - *LAG,
    }
}

/// Reads that clock as milliseconds since 1970.
pub fn unix_ms() -> u64 {
    system_time()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_millis() as u64
}

/// Returns what a process must add to the real clock to read that one.
pub(crate) fn shift_ms() -> i64 {
    match simulation::current() {
        Some(_) => unix_ms() as i64 - real_unix_ms() as i64,
        None => -(LAG.as_millis() as i64),
    }
}

/// Lets time pass. A simulation skips it.
#[track_caller]
pub fn pause(time: Duration) {
    assert!(
        time < Duration::from_secs(1) || simulation::current().is_some() || !is_target(&["it"]),
        "start a Simulation to skip this pause, or move the test to the target `slow`"
    );
    skipping(|| sleep(time));
}

/// Moves a simulation's clock at once, as if its machine had slept. A pause runs every timer on the
/// way, which takes too long for many hours.
pub fn leap(time: Duration) {
    let shared = simulation::current().expect("start a Simulation");
    let _ = shared.wait(async move { tokio::time::advance(time).await });
}

/// Lets time pass for a task that runs inside a simulation.
pub async fn pause_task(time: Duration) {
    assert!(simulation::current().is_some(), "start a Simulation");
    tokio::time::sleep(time).await;
}

/// Pauses until the next window of this length has begun.
#[track_caller]
pub fn pause_until_next(window: Duration) {
    let window_ms = window.as_millis() as u64;
    pause(Duration::from_millis(
        window_ms - unix_ms() % window_ms + 50,
    ));
}

/// Makes a scripted server's thread say nothing more while its test runs.
pub fn hang() {
    sleep(REAL_PATIENCE);
}

fn sleep(time: Duration) {
    match simulation::current() {
        Some(shared) => drop(shared.wait(async move { tokio::time::sleep(time).await })),
        None => std::thread::sleep(time),
    }
}

/// Looks again and again until something is found, or gives up after this long.
pub fn poll<T>(patience: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let began = clock::instant();
    loop {
        let waited = clock::since(began);
        let found = look();
        if found.is_some() || waited > patience {
            return found;
        }
        // Many looks start a process, so a long wait looks less often.
        sleep((waited / 10).clamp(POLL, 10 * POLL));
    }
}

/// Waits until something is so.
#[track_caller]
pub fn eventually(what: &str, check: impl FnMut() -> bool) {
    within(PATIENCE, what, check);
}

/// Waits until something is so, with another patience than the usual.
#[track_caller]
pub fn within(patience: Duration, what: &str, mut check: impl FnMut() -> bool) {
    let found = poll(patience, || check().then_some(()));
    assert!(found.is_some(), "it never came to this: {what}");
}

/// A connection that the gateway must answer or close. Giving up on it fails the test, since the
/// reader would take a read that timed out for a closed connection.
pub struct MustEnd<R> {
    connection: R,
    began: Instant,
}

impl<R> MustEnd<R> {
    pub fn new(connection: R) -> Self {
        Self {
            connection,
            began: clock::instant(),
        }
    }
}

impl<R: Read> Read for MustEnd<R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        assert!(
            clock::since(self.began) < PATIENCE,
            "the reply does not end"
        );
        self.connection.read(bytes).inspect_err(|error| {
            let is_silent = matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut);
            assert!(!is_silent, "the connection stays open and silent");
        })
    }
}
