//! Keeps the process alive while it has spent a refresh token and not yet stored the next.

use daemon_base::{
    clock,
    permit::{Permit, Permits},
};
use std::{sync::LazyLock, time::Duration};

const LOG: &str = "daemon::credentials::renew";

/// How long a caller, or the end of the process, waits for a renewal.
pub const RENEWAL_WAIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);

static RUNNING: LazyLock<Permits> = LazyLock::new(Permits::default);

/// A renewal runs until this is dropped.
pub fn begin() -> Option<Permit> {
    RUNNING.try_take(usize::MAX)
}

/// Blocks until the renewals of this process have stored their tokens, for a minute at most.
pub fn wait_for_renewals() {
    let began = clock::instant();
    if RUNNING.in_use() > 0 {
        tracing::info!(
            target: LOG,
            "waiting for the renewal of a token, whose connection would be lost otherwise"
        );
    }
    while RUNNING.in_use() > 0 {
        if clock::since(began) > RENEWAL_WAIT {
            return tracing::warn!(
                target: LOG,
                "a renewed token was not stored: its server may have to be connected again"
            );
        }
        std::thread::sleep(POLL);
    }
}
