//! Systems without a timerfd.

use std::{io, time::Duration};

/// Most requests of an open loop in flight by default. macOS calls its hard limit of open files
/// infinite, and allows 10,240.
pub const IN_FLIGHT: usize = 1_024;

/// The runtime's timer, which has steps of a millisecond.
#[derive(Debug)]
pub struct RuntimeTimer(());

impl RuntimeTimer {
    /// A timer that is not set.
    pub fn new() -> io::Result<Self> {
        Ok(Self(()))
    }

    /// Waits for this long.
    pub async fn sleep(&self, time: Duration) -> io::Result<()> {
        tokio::time::sleep(time).await;
        Ok(())
    }
}
