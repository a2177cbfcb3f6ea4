//! The one place that reads the time. `clippy.toml` forbids the other ways.
//!
//! Tokio's timers follow the same clock, so code waits with those.

#![expect(clippy::disallowed_methods, reason = "this is the clock")]

use crate::simulated;
use std::time::{Duration, Instant, SystemTime};

/// Reads the monotonic clock.
#[inline(always)]
pub fn instant() -> Instant {
    if simulated::IS_POSSIBLE {
        let machine = simulated::current();
        let _inside = machine.as_ref().map(|machine| machine.runtime.enter());
        return tokio::time::Instant::now().into_std();
    }
    Instant::now()
}

/// Reads the monotonic clock as the type that Tokio's timers take.
#[inline(always)]
pub fn tokio_instant() -> tokio::time::Instant {
    instant().into()
}

/// Returns how much time has passed since a reading of the monotonic clock.
#[inline(always)]
pub fn since(earlier: impl Into<Instant>) -> Duration {
    if simulated::IS_POSSIBLE {
        return instant().saturating_duration_since(earlier.into());
    }
    earlier.into().elapsed()
}

/// Reads the wall clock.
#[inline(always)]
pub fn system_time() -> SystemTime {
    if simulated::IS_POSSIBLE {
        return match simulated::current() {
            Some(machine) => machine.began_at + machine.age(),
            None => simulated::shifted(SystemTime::now()),
        };
    }
    SystemTime::now()
}
