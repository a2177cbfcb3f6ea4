//! The gateway's time, in the forms that it needs, and its random numbers.

pub use cluster_platform::clock::{instant, since, system_time, tokio_instant};

use crate::sys;
use cluster_platform::simulated;
use proto_ledger::{id::RequestId, time::Now};
use std::{
    cell::RefCell,
    time::{Duration, UNIX_EPOCH},
};

/// Waits until the boot clock is at the next multiple of `period`. Periodic tasks that wait like
/// this wake their thread once for all of them.
pub async fn beat(period: Duration) {
    let past_ns = u128::from(now().boot_ns) % period.as_nanos();
    tokio::time::sleep(period - Duration::from_nanos(past_ns as u64)).await;
}

pub fn now() -> Now {
    let unix_ms = system_time()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |d| d.as_millis() as u64);
    let boot_ns = boot_ns();
    Now { unix_ms, boot_ns }
}

/// Reads the wall clock alone, nanoseconds since 1970.
pub fn unix_ns() -> u64 {
    let since = system_time().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_nanos() as u64)
}

/// Reads the wall clock for calculations with dates.
pub fn timestamp() -> jiff::Timestamp {
    system_time().try_into().unwrap_or_default()
}

/// Calls `then` with the present time as HTTP writes it (RFC 9110 §5.6.7). It is formatted once a second.
pub fn with_http_date(then: impl FnOnce(&str)) {
    thread_local! {
        static DATE: RefCell<(Option<u32>, String)> = const { RefCell::new((None, String::new())) };
    }
    let unix_s = if simulated::IS_POSSIBLE {
        timestamp().as_second() as u32
    } else {
        sys::coarse_unix_s()
    };
    DATE.with_borrow_mut(|(second, date)| {
        if second.replace(unix_s) != Some(unix_s) {
            *date = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(unix_s.into()));
        }
        then(date);
    });
}

/// Fills with random bytes from the system's generator.
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("invariant: the system's random generator answers");
    bytes
}

/// Reads the boot clock alone, nanoseconds.
pub fn boot_ns() -> u64 {
    if simulated::current().is_some() {
        // A simulated wall clock never jumps, and its readings are far from zero.
        return unix_ns();
    }
    sys::boot_ns()
}

/// Request ids that are drawn at a time: a call of the generator costs more than a hundred ids.
const DRAWN: usize = 128;

thread_local! {
    static IDS: RefCell<Vec<u128>> = const { RefCell::new(Vec::new()) };
}

/// A fresh request id.
pub fn request_id() -> RequestId {
    IDS.with_borrow_mut(|ids| {
        if ids.is_empty() {
            draw(ids);
        }
        RequestId(ids.pop().expect("invariant: some were drawn just now"))
    })
}

#[cold]
#[inline(never)]
fn draw(ids: &mut Vec<u128>) {
    let bytes = random::<{ DRAWN * 16 }>();
    ids.extend(
        bytes
            .as_chunks()
            .0
            .iter()
            .map(|id| u128::from_le_bytes(*id)),
    );
}

/// A fresh id for a message to a server. It is an integer, since some servers answer no other, and one that JavaScript keeps
/// exactly.
pub fn message_id() -> u64 {
    1 << 52 | request_id().0 as u64 >> 12
}

/// Whether [`message_id`] could have returned this number.
pub fn is_message_id(id: u64) -> bool {
    id >> 52 == 1
}

/// Milliseconds of the boot clock.
#[inline]
pub fn boot_ms() -> u64 {
    boot_ns() / 1_000_000
}

/// Runs a unit test on a simulated machine, whose clock skips whenever all tasks wait.
#[cfg(any(test, feature = "testing"))]
pub fn simulate<T>(test: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder
        .enable_all()
        .start_paused(true)
        .build_local(Default::default())
        .expect("invariant: a test may start a runtime");
    simulated::join(Some(simulated::Machine::new(
        runtime.handle(),
        system_time(),
    )));
    let result = runtime.block_on(test);
    simulated::join(None);
    result
}
