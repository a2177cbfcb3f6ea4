//! What a request shows of its server's health, and of the bounds that it has met.

use super::Recorder;
use crate::base::{bounds::Bound, clock, metrics::HTTP_ERROR, view::ALL_SERVERS};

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
    pub(super) fn server_failed(&self, code: &'static str) {
        self.caller.metrics.upstream_error(code);
        // A server that has only lost a session is there again.
        if code != "session_restarted" {
            self.caller
                .metrics
                .health
                .failed(code, clock::now().unix_ms);
        }
    }
    /// Whether the bridge may reply without the server, which then says nothing about its health.
    pub(super) fn may_be_answered_here(&self) -> bool {
        let method = self.record.method.as_deref();
        matches!(method, Some("server/discover" | "subscriptions/listen"))
    }
    /// Notes an HTTP error that the client has received from the server, if it means that the server does not work.
    #[cold]
    pub(super) fn relayed_error(&self, status: u16) {
        let record = &self.record;
        let must_exist = matches!(record.method.as_deref(), Some("tools/call" | "initialize"));
        let has_failed = status >= 500 || must_exist && matches!(status, 404 | 405);
        if has_failed && record.verb == "POST" && record.decision != "error" {
            self.explain(HTTP_ERROR, &format!("HTTP {status}"));
            self.caller
                .metrics
                .health
                .failed(HTTP_ERROR, clock::now().unix_ms);
            self.caller.metrics.count_error(record.tool.is_some());
        }
    }
}
