//! Linux.

use rustix::{
    fd::OwnedFd,
    time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    },
};
use std::{io, time::Duration};
use tokio::io::unix::AsyncFd;

/// Most requests of an open loop in flight by default. Over HTTP/1.1 each needs a connection, and
/// Linux has about 28,000 local ports for one target.
pub const IN_FLIGHT: usize = 16_384;

/// A timer of the kernel.
#[derive(Debug)]
pub struct Timer(AsyncFd<OwnedFd>);

impl Timer {
    /// A timer that is not set.
    ///
    /// # Errors
    /// The process is out of descriptors.
    pub fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        #[allow(
            deprecated,
            reason = "its replacement is unsafe for descriptors that are borrowed; this one is owned and never replaced"
        )]
        Ok(Self(AsyncFd::new(timer)?))
    }

    /// Waits for this long.
    ///
    /// # Errors
    /// The timer cannot be set or read.
    pub async fn sleep(&self, time: Duration) -> io::Result<()> {
        if time.is_zero() {
            return Ok(());
        }
        let zero = Timespec {
            tv_sec: 0,
            tv_nsec: 0,
        };
        let value = Itimerspec {
            it_interval: zero,
            it_value: Timespec {
                tv_sec: i64::try_from(time.as_secs()).unwrap_or(i64::MAX),
                tv_nsec: time.subsec_nanos().into(),
            },
        };
        timerfd_settime(self.0.get_ref(), TimerfdTimerFlags::empty(), &value)?;
        loop {
            let mut ready = self.0.readable().await?;
            let read = ready.try_io(|fd| {
                let mut count = [0; 8];
                Ok(rustix::io::read(fd.get_ref(), &mut count)?)
            });
            if let Ok(read) = read {
                read?;
                return Ok(());
            }
        }
    }
}
