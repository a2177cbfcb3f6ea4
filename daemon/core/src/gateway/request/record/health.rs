//! What a request shows of its server's health, and of the bounds that it has met.

use super::Recorder;
use daemon_base::{
    bounds::Bound,
    clock,
    metrics::{HTTP_ERROR, SILENT, THROTTLED},
    view::ALL_SERVERS,
};

/// A client that gives up after so long without a byte of the reply shows that the server is silent.
const SILENCE_US: u64 = 30_000_000;

impl Recorder {
    /// Keeps for operators why the server has failed.
    pub fn explain(&self, code: &'static str, detail: &str) {
        self.caller.metrics.health.explain(code, detail);
        if let Some(report) = &self.report {
            report.note_failure(code, detail);
        }
        if let Some(bound) = Bound::named_in(detail) {
            self.refused_by(bound);
        }
    }

    #[cold]
    pub(super) fn refused_by(&self, bound: Bound) {
        let server = Some(&*self.record.server).filter(|server| *server != ALL_SERVERS);
        let grant = Some(&*self.record.grant);
        self.worker
            .shared
            .metrics
            .bounds
            .note(bound, grant, server, clock::now().unix_ms);
    }

    /// Every failure of a server is counted here, so that its metric and its health agree.
    pub(super) fn server_failed(&self, code: &'static str) {
        let metrics = &self.caller.metrics;
        metrics.upstream_error(code);
        // A server that has only lost a session is there again.
        if code != "session_restarted" {
            metrics.health.failed(code, clock::now().unix_ms);
        }
    }

    /// Whether the bridge may reply without the server, which then says nothing about its health.
    pub(super) fn may_be_answered_here(&self) -> bool {
        self.method().may_be_answered_by_bridge()
    }

    /// Whether the server has answered with an HTTP status which means that it does not work.
    #[cold]
    pub(super) fn has_failing_status(&self) -> bool {
        let record = &self.record;
        let must_exist = matches!(record.method.as_deref(), Some("tools/call" | "initialize"));
        record.verb == "POST"
            && match record.upstream_status {
                Some(429 | 500..) => true,
                Some(404 | 405) => must_exist,
                _ => false,
            }
    }

    /// Notes an HTTP error that the client has received from the server, if it is such a status.
    #[cold]
    pub(super) fn relayed_error(&self, status: u16) {
        if self.has_failing_status() && self.record.decision != "error" {
            let code = if status == 429 { THROTTLED } else { HTTP_ERROR };
            self.explain(code, &format!("HTTP {status}"));
            self.count_failure(code);
        }
    }

    /// Notes a call whose client has left, if it had waited for long and heard nothing.
    #[cold]
    pub(super) fn note_silence(&self) {
        let record = &self.record;
        let is_unanswered = record.result.is_none() && record.bytes_out == 0;
        if self.forwarded
            && record.tool.is_some()
            && is_unanswered
            && record.latency_us >= SILENCE_US
        {
            self.count_failure(SILENT);
        }
    }

    /// Counts a failure of a request whose record has no error of the gateway.
    fn count_failure(&self, code: &'static str) {
        self.server_failed(code);
        (self.caller.metrics).count_error(self.record.tool.is_some());
    }
}
