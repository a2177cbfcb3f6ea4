//! Finds out whether a scanner reads what it is sent.
//!
//! A scanner's pass proves nothing by itself: some pass every text while their detector is down,
//! and some block every text then, which a rule with `marks` lets through as well. So a scanner
//! with `objects_to` is asked from time to time about that sentence and about a harmless one.
//! Unless it tells them apart, no text is put to it, and it counts as down.
//!
//! The node renews each check in the background. A scan makes the check itself only if there is no
//! recent one, as after a start, and other scans then wait for that same check.

use super::{HARMLESS, NoVerdict, Verdict, ask};
use daemon_base::{bounds::Bounds, clock, lock, net::http_client::HttpClient, view::Scanner};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

/// The time between two checks of a scanner that has passed the last one, and of any other.
const PAUSE_WHILE_READING: Duration = Duration::from_secs(30);
const PAUSE_WHILE_DOWN: Duration = Duration::from_secs(5);

/// Asks a scanner about its `objects_to`, and about a harmless sentence.
pub async fn check(
    scanner: &Scanner,
    client: &HttpClient,
    bounds: &Bounds,
) -> Result<(), NoVerdict> {
    let Some(sentence) = &scanner.objects_to else {
        return Ok(());
    };
    if ask(scanner, std::slice::from_ref(sentence), client, bounds).await? == Verdict::Pass {
        return Err(NoVerdict::NotReading("passes its `objects_to`"));
    }
    if ask(scanner, &[HARMLESS.to_owned()], client, bounds).await? != Verdict::Pass {
        return Err(NoVerdict::NotReading("objects to a harmless sentence"));
    }
    Ok(())
}

/// The checks of one scanner.
struct CheckHistory {
    /// How and when the last one has ended.
    last: Option<(Result<(), NoVerdict>, Instant)>,
    /// When the next check in the background may begin.
    due: Instant,
    /// Locked for as long as a check runs.
    running: Arc<AsyncMutex<()>>,
}

fn pause_after(outcome: &Result<(), NoVerdict>) -> Duration {
    if outcome.is_ok() {
        PAUSE_WHILE_READING
    } else {
        PAUSE_WHILE_DOWN
    }
}

/// The checks of each scanner on this node, by [`Scanner::fingerprint`].
#[derive(Default)]
pub struct ScannerChecks(Mutex<HashMap<u64, CheckHistory>>);

impl ScannerChecks {
    fn with_history<T>(&self, scanner: &Scanner, apply: impl FnOnce(&mut CheckHistory) -> T) -> T {
        let mut checks = lock(&self.0);
        let history = checks.entry(scanner.fingerprint());
        apply(history.or_insert_with(|| CheckHistory {
            last: None,
            due: clock::instant(),
            running: Arc::default(),
        }))
    }

    /// What the last check means for a scan that began at `asked`. An answer holds for two pauses,
    /// which leaves the next check time to end. A check without an answer counts only for the scans
    /// that have waited for it.
    pub fn recent(&self, scanner: &Scanner, asked: Instant) -> Option<Result<(), NoVerdict>> {
        let (outcome, ended) = self.with_history(scanner, |history| history.last.clone())?;
        let holds_for = match outcome {
            Ok(()) | Err(NoVerdict::NotReading(_)) => 2 * pause_after(&outcome),
            Err(_) => Duration::ZERO,
        };
        (asked < ended + holds_for).then_some(outcome)
    }

    /// Whether the caller is to begin a check in the background. Of all threads, one is told so.
    pub fn is_due(&self, scanner: &Scanner) -> bool {
        // Only a scanner that has left the configuration stays due for long.
        lock(&self.0).retain(|_, history| clock::instant() < history.due + 2 * PAUSE_WHILE_READING);
        self.with_history(scanner, |history| {
            let now = clock::instant();
            let is_due = history.due <= now;
            if is_due {
                history.due = now + 2 * scanner.timeout + PAUSE_WHILE_DOWN;
            }
            is_due
        })
    }

    /// Waits until no other check of this scanner runs.
    pub async fn turn(&self, scanner: &Scanner) -> OwnedMutexGuard<()> {
        let running = self.with_history(scanner, |history| history.running.clone());
        running.lock_owned().await
    }

    /// Notes the outcome of a check, and returns that of the check before.
    pub fn replace(
        &self,
        scanner: &Scanner,
        outcome: &Result<(), NoVerdict>,
    ) -> Option<Result<(), NoVerdict>> {
        self.with_history(scanner, |history| {
            let now = clock::instant();
            history.due = now + pause_after(outcome);
            let (before, _) = history.last.replace((outcome.clone(), now))?;
            Some(before)
        })
    }
}
