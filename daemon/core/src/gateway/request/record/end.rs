//! What is written and counted when a request ends.

use super::{ConcludedTool, Recorder};
use crate::gateway::request::{
    context::ConnectionInfo, error::LocalReply, life::Ending, state::SharedState,
};
use daemon_base::{
    audit::{Audit, AuditPermit},
    clock,
    drain::Phase,
    metrics::Stage,
    tasks::spawn,
};
use futures_util::FutureExt;
use proto::audit::{Record, Rejection};
use proto_ledger::{id::GrantId, limit::Outcome};
use tokio::task::JoinHandle;

/// Records a request that ends before its caller is identified: this waits for nobody and delays nobody. `grant` is that of a
/// token that is known but not accepted.
pub fn reject_unidentified(
    shared: &SharedState,
    connection: ConnectionInfo,
    path: &str,
    reply: &LocalReply,
    grant: Option<GrantId>,
) {
    shared.metrics.identify_failed(reply.label);
    let (source, status) = (connection.peer.ip(), reply.status.as_u16());
    let unix_ms = clock::now().unix_ms;
    if let Some(bound) = reply.bound {
        shared
            .metrics
            .bounds
            .note(bound, grant.as_deref(), None, unix_ms);
    }
    let mut rejection = Rejection::new(unix_ms, reply.label, source, path, status);
    rejection.grant = grant;
    shared.audit.count_rejection(rejection);
}

impl Recorder {
    /// Notes how the call has ended, and whose doing that was.
    #[inline]
    pub fn ended(&mut self, ending: Ending) {
        match ending {
            Ending::Replied => self.complete(),
            Ending::Delivered => {}
            Ending::ClientLeft | Ending::Abandoned | Ending::Cancelled => self.client_left(),
            Ending::Unread => {
                self.record.decision = "error";
                self.record.side = Some("downstream");
                self.record.code = Some("unread");
                self.cut();
            }
            Ending::Cut(cause) => cause.note_in(&mut self.record),
            Ending::Closed => self.cut(),
            Ending::Deadline => self.failed("upstream_timeout", "timeout"),
            Ending::Broken(code) => self.failed(code, "cut"),
        }
    }
    /// Notes an upstream's failure in the middle of its reply.
    #[cold]
    pub fn failed(&mut self, code: &'static str, end: &'static str) {
        self.server_failed(code);
        self.record.decision = "error";
        self.record.code = Some(code);
        self.record.side = Some("upstream");
        self.record.end = end;
    }
    /// The reply came to its proper end.
    pub fn complete(&mut self) {
        if self.record.end == "cancelled" && self.left_ns.is_none() {
            self.record.end = "complete";
        }
    }
    /// The client left before the reply was over. What it waited for ends here, whatever the server still does.
    pub fn client_left(&mut self) {
        if self.is_cut_by_drain() {
            return self.cut();
        }
        let now_ns = clock::boot_ns();
        self.left_ns.get_or_insert(now_ns);
        self.record.end = "cancelled";
    }
    /// The end of a drain drops every connection, which to the stages looks as if its client had left.
    #[cold]
    fn is_cut_by_drain(&self) -> bool {
        let is_awaited = self.forwarded && self.left_ns.is_none();
        is_awaited && self.report.is_none() && self.worker.shared.drain.phase() == Phase::Ended
    }
    /// The gateway ended the reply before its answer: a drain, a session or a grant that is over.
    pub fn cut(&mut self) {
        self.record.end = "cut";
        self.record.side.get_or_insert("internal");
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        self.settle(if self.forwarded {
            Outcome::Acted
        } else {
            Outcome::Unsent
        });
        if self.is_passed_on {
            return;
        }
        if let Some(status @ 404..) = self.record.upstream_status {
            self.relayed_error(status);
        }
        if self.record.end == "cancelled" && self.is_cut_by_drain() {
            self.cut();
        }
        if !self.forwarded {
            self.note_if_abandoned();
        }
        let record = &mut self.record;
        let has_no_response = || {
            self.forwarded
                && !self.is_resumable
                && record.tool.is_some()
                && record.end == "complete"
                && record.upstream_status.is_some()
        };
        if record.result.is_none()
            && (record.decision == "error"
                || record.verb == "POST" && record.upstream_status >= Some(400)
                || has_no_response())
        {
            record.result = Some("failure");
        }
        let now_ns = self.left_ns.unwrap_or_else(clock::boot_ns);
        record.latency_us = now_ns.saturating_sub(self.arrived.boot_ns) / 1_000;
        if self.left_ns.is_some() {
            self.note_silence();
        }
        let only_listens = self.only_listens();
        let record = &mut self.record;
        if self.forwarded && !only_listens {
            self.caller.metrics.call_ended();
        }
        if let Some(relayed_ns) = self.relayed_ns.filter(|_| !only_listens) {
            self.worker
                .shared
                .metrics
                .stage(Stage::Relay, now_ns.saturating_sub(relayed_ns));
        }
        if let Some(notes) = &record.notes {
            self.caller.metrics.found("args", &notes.found_in_args);
            if self.forwarded && !notes.set.is_empty() {
                self.caller.metrics.rule_applied("set");
            }
        }
        let metrics = &self.caller.metrics;
        let code = record.code.unwrap_or("none");
        if only_listens {
            metrics.stream_finished(record.decision, code);
        } else {
            metrics.finished(
                record.decision,
                code,
                record.latency_us,
                record.tool.is_some(),
            );
        }
        if let Some(result @ ("tool_error" | "rpc_error")) = record.result
            && record.decision != "error"
            && (record.tool.is_some() || self.concluded_tool.is_some())
            && !self.has_failing_status()
        {
            metrics.tool_error(result);
        }
        let record = &mut self.record;
        if (self.trace.as_mut()).is_some_and(|trace| trace.finish(record, self.arrived.boot_ns))
            && let Some(trace) = self.trace.take()
        {
            trace.export(record, self.arrived.boot_ns);
        }
        if let Some(concluded) = self.concluded_tool.take() {
            match *concluded {
                ConcludedTool::Known(tool) => record.tool = Some(tool),
                ConcludedTool::InLedger(lookup) => return self.write_with_tool(lookup),
            }
        }
        if let Some(permit) = self.permit.take() {
            permit.write(record);
        } else if let Some(audit) = self.late.take() {
            audit.write_late(record);
        } else if let Some(report) = &self.report {
            report.finish(record);
        }
    }
}

impl Recorder {
    /// A call that its client gave up before it was sent has not run, and may never have been
    /// judged, so it must not stand in the trail as allowed.
    #[cold]
    fn note_if_abandoned(&mut self) {
        let has_passed = matches!(self.record.decision, "allow" | "shadow");
        if has_passed && self.record.end == "cancelled" && !self.target_name().is_empty() {
            self.record.decision = "deny";
            self.record.code = Some("unsent");
            self.record.rule = None;
        }
    }

    /// Writes the line once the ledger has named its tool. No client waits for that.
    #[cold]
    fn write_with_tool(&mut self, tool: JoinHandle<Option<String>>) {
        let mut line = UnwrittenLine {
            record: self.record.clone(),
            permit: self.permit.take(),
            audit: self.worker.shared.audit.clone(),
        };
        let writing = async move {
            line.record.tool = tool.await.ok().flatten();
            drop(line);
        };
        if self.worker.shared.drain.phase() < Phase::Ended {
            spawn(writing);
        } else {
            writing.now_or_never();
        }
    }
}

/// It is written when it is dropped, so that a shutdown does not lose it.
struct UnwrittenLine {
    record: Record,
    permit: Option<AuditPermit>,
    audit: Audit,
}

impl Drop for UnwrittenLine {
    fn drop(&mut self) {
        match self.permit.take() {
            Some(permit) => permit.write(&self.record),
            None => self.audit.clone().write_late(&self.record),
        }
    }
}
