//! When a server last answered and last failed, as this node has seen it.

use crate::lock;
use std::sync::{
    Mutex,
    atomic::{AtomicU64, Ordering::Relaxed},
};

/// The time of the last success is kept this exactly, so that cores seldom write to it.
const PRECISION_MS: u64 = 250;
/// Longest reason that is kept, bytes.
const REASON_BYTES_MAX: usize = 400;

#[derive(Debug, Default)]
pub struct Health {
    /// Milliseconds since 1970, like all times here; 0: never.
    success_ms: AtomicU64,
    /// A success before this time is not noted.
    note_from_ms: AtomicU64,
    errors: Mutex<Errors>,
}

#[derive(Debug, Default)]
struct Errors {
    last: Option<LastError>,
    /// The code and the reason of a failure that is about to be counted.
    announced: Option<(&'static str, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastError {
    pub unix_ms: u64,
    /// The word in audit lines and metrics.
    pub code: &'static str,
    /// What happened, for an operator.
    pub reason: String,
}

impl Health {
    /// Notes that the server has answered a request, be it with an error of the tool.
    #[inline]
    pub fn succeeded(&self, unix_ms: u64) {
        if unix_ms >= self.note_from_ms.load(Relaxed) {
            self.note_success(unix_ms);
        }
    }

    #[cold]
    fn note_success(&self, unix_ms: u64) {
        let errors = lock(&self.errors);
        // The order of the two times decides the state, also within one millisecond.
        let after_ms = errors.last.as_ref().map_or(0, |last| last.unix_ms + 1);
        self.success_ms.store(unix_ms.max(after_ms), Relaxed);
        self.note_from_ms.store(unix_ms + PRECISION_MS, Relaxed);
    }

    /// Gives the next failure with this code its reason.
    pub fn explain(&self, code: &'static str, detail: &str) {
        let reason = reason(code, detail);
        lock(&self.errors).announced = Some((code, reason));
    }

    pub fn failed(&self, code: &'static str, unix_ms: u64) {
        let mut errors = lock(&self.errors);
        // Failures of several cores overlap, so the reason stays for the next one.
        let announced = errors.announced.as_ref().filter(|(own, _)| *own == code);
        let reason = announced.map_or(summary(code), |(_, reason)| reason);
        errors.last = Some(LastError {
            unix_ms: unix_ms.max(self.success_ms.load(Relaxed)),
            code,
            reason: reason.to_owned(),
        });
        self.note_from_ms.store(0, Relaxed);
    }

    /// The time of the last success, and the last error.
    pub fn read(&self) -> (Option<u64>, Option<LastError>) {
        let errors = lock(&self.errors);
        let success_ms = Some(self.success_ms.load(Relaxed)).filter(|ms| *ms > 0);
        (success_ms, errors.last.clone())
    }

    /// Forgets what happened before this time, when the server's name stood for another URL or command.
    pub fn forget_before(&self, unix_ms: u64) {
        let mut errors = lock(&self.errors);
        errors.last.take_if(|last| last.unix_ms < unix_ms);
        if self.success_ms.load(Relaxed) < unix_ms {
            self.success_ms.store(0, Relaxed);
        }
        self.note_from_ms.store(0, Relaxed);
    }
}

/// The code of an HTTP error that the server has sent and its client has received.
pub const HTTP_ERROR: &str = "upstream_status";
/// The code of a reply of 429.
pub const THROTTLED: &str = "upstream_throttled";
/// The code of a call whose client has given up after a long time without a byte of the reply.
pub const SILENT: &str = "upstream_silent";

/// A failure in words, on one line.
pub fn reason(code: &str, detail: &str) -> String {
    let detail = proto::printable::line(detail);
    match &detail[..detail.floor_char_boundary(REASON_BYTES_MAX)] {
        "" => summary(code).to_owned(),
        detail => format!("{}: {detail}", summary(code)),
    }
}

fn summary(code: &str) -> &'static str {
    match code {
        "upstream_connect" => "it cannot be reached",
        "upstream_timeout" => "it did not answer in time",
        "upstream_protocol" => "it broke off or broke the protocol",
        "upstream_redirect" => "it answered with a redirect",
        "upstream_credentials" => "it refused the gateway's credentials",
        "session_gone" => "it keeps losing its sessions",
        "overloaded" => "the gateway has no room for it",
        HTTP_ERROR => "it answered with an error",
        THROTTLED => "it throttles the gateway",
        SILENT => "it was silent until a client gave up",
        _ => "it failed",
    }
}
