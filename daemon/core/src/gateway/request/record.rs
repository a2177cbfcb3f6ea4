//! One audit line and one count for every request whose caller was identified, written when its exchange ends.

mod charges;
mod end;
mod health;
mod notes;

pub use end::reject_unidentified;

use super::{
    access::Caller, context::RequestContext, error::LocalReply, sole_client::RequestReport,
    state::Worker,
};
use crate::{servers::sessions::Session, spans::Trace, state::limiter::Reservation};
use daemon_base::{
    audit::{Audit, AuditPermit},
    clock,
    heap::{boxed, rarely},
};
use http::Method;
use proto::{
    audit::{ArgumentKeys, Record, bounded_tool},
    mcp::{Era, MODERN},
    replies::result_label,
    scan::{Envelope, Kind},
};
use proto_ledger::{id::RequestId, limit::Outcome, time::Now};
use std::rc::Rc;
use tokio::task::JoinHandle;

/// The record of one request in the making. Dropping it writes it: there is no other way to write one, and none not to.
/// Boxed, since every stage hands it to the next: moved by value it would be copied each time.
pub struct Recorder {
    record: Record,
    /// Another node records it.
    is_passed_on: bool,
    permit: Option<AuditPermit>,
    /// For a record that gets its permit at its end.
    late: Option<Audit>,
    worker: Rc<Worker>,
    /// The caller at the server whose metrics count the request.
    caller: Rc<Caller>,
    arrived: Now,
    /// The boot clock as it was read last, nanoseconds.
    read_ns: u64,
    /// When the upstream's reply began, likewise.
    relayed_ns: Option<u64>,
    left_ns: Option<u64>,
    forwarded: bool,
    /// Its client will ask for the rest of the reply, with the response.
    pub is_resumable: bool,
    reservation: Option<Reservation>,
    /// The part of the record's cost that belongs to the reservation, in millionths.
    reserved_cost: u64,
    /// `None`: no spans are exported. The trace is boxed, since every idle stream keeps its recorder.
    trace: Option<Box<Trace>>,
    /// Takes the place of the audit trail where the gateway has a sole client.
    report: Option<Rc<RequestReport>>,
    concluded_tool: Option<Box<ConcludedTool>>,
}

/// The tool of the task or polled call whose end a reply has told.
pub enum ConcludedTool {
    Known(String),
    InLedger(JoinHandle<Option<String>>),
}

impl Recorder {
    /// Begins a record, with a permit of the audit trail if one is to be had in time.
    pub async fn begin(
        worker: &Rc<Worker>,
        context: &mut RequestContext,
        verb: &Method,
    ) -> Box<Self> {
        let shared = &worker.shared;
        let mut permit = shared.audit.try_slot();
        if permit.is_none() && shared.tenancy().queues_records {
            permit = rarely(|| shared.audit.slot(context.view.bounds.audit_wait))
                .await
                .ok();
            context.set_now(clock::now());
        }
        let (caller, arrived) = (&context.caller, context.arrived);
        let record = || Record {
            request: clock::request_id(),
            unix_ms: arrived.unix_ms,
            source: Some(context.connection.peer.ip()),
            grant: caller.grant.name().clone(),
            label: caller.grant.label.clone(),
            person: caller.person.as_ref().map(|person| person.subject.clone()),
            names: caller.person.as_ref().map(|person| person.names.clone()),
            issuer: caller
                .person
                .as_ref()
                .filter(|_| context.view.auth.issuers.len() > 1)
                .map(|person| person.issuer.clone()),
            approval: None,
            session: None,
            server: caller.server.clone(),
            era: None,
            verb: match *verb {
                Method::POST => "POST",
                Method::GET => "GET",
                Method::DELETE => "DELETE",
                _ => "other",
            },
            method: None,
            tool: None,
            batch_index: None,
            via: context.connection.via.map(|via| via.node),
            decision: "allow",
            code: None,
            rule: None,
            policy: None,
            argument_keys: ArgumentKeys::default(),
            status: 0,
            upstream_status: None,
            side: None,
            end: "cancelled",
            result: None,
            latency_us: 0,
            decide_us: 0,
            bytes_in: 0,
            bytes_out: 0,
            limits: Vec::new(),
            notes: caller.grant.client_name().map(notes::of_client),
        };
        boxed(|| Self {
            record: record(),
            is_passed_on: false,
            permit,
            late: None,
            worker: worker.clone(),
            caller: caller.clone(),
            arrived,
            read_ns: arrived.boot_ns,
            relayed_ns: None,
            left_ns: None,
            forwarded: false,
            is_resumable: false,
            reservation: None,
            reserved_cost: 0,
            concluded_tool: None,
            report: (shared.sole_client.as_ref()).map(|client| RequestReport::new(client).into()),
            trace: shared.spans.as_ref().map(|spans| {
                let server = caller.upstream.as_ref().map(|(server, _)| server);
                Box::new(Trace::begin(spans, &context.headers, server))
            }),
        })
    }

    /// The record as far as it is known.
    pub fn record(&self) -> &Record {
        &self.record
    }
    pub fn request(&self) -> RequestId {
        self.record.request
    }
    /// When the head of its request was received, nanoseconds of the boot clock.
    pub fn arrived_ns(&self) -> u64 {
        self.arrived.boot_ns
    }

    /// Whether the line has its place in the queue.
    pub fn has_permit(&self) -> bool {
        let can_record = |report: &RequestReport| self.record.tool.is_none() || report.can_record();
        self.permit.is_some() || self.report.as_deref().is_some_and(can_record)
    }
    pub fn report(&self) -> Option<&Rc<RequestReport>> {
        self.report.as_ref()
    }
    pub fn trace(&mut self) -> Option<&mut Trace> {
        self.trace.as_deref_mut()
    }
    /// Notes the message of the body.
    pub fn message(&mut self, message: &Envelope<'_>, batch_index: Option<u32>) {
        if let Some(trace) = &mut self.trace {
            trace.message(message);
        }
        let record = &mut self.record;
        record.bytes_in = message.raw.len() as u64;
        record.batch_index = batch_index;
        record.method = match message.method {
            "" => None,
            "tools/call" => Some("tools/call".into()),
            other => Some(bounded_tool(other).into()),
        };
        if message.method == "tools/call" {
            record.tool = message.name.as_deref().map(bounded_tool);
            record.argument_keys = message.arguments.map(ArgumentKeys::of).unwrap_or_default();
        } else {
            self.item(message);
        }
    }
    pub fn forget_argument_keys(&mut self) {
        self.record.argument_keys = ArgumentKeys::default();
    }
    /// Notes that the message has got its server's own name.
    pub fn renamed(&mut self, message: &Envelope<'_>) {
        self.record.bytes_in = message.raw.len() as u64;
        if let (Some(tool), Some(name)) = (&mut self.record.tool, &message.name) {
            *tool = bounded_tool(name);
        } else {
            self.item(message);
        }
    }
    pub fn protocol(&mut self, era: Era, session: Option<&Session>) {
        let record = &mut self.record;
        record.era = Some(era);
        if let Some(session) = session {
            record.session = Some(session.name.text());
        }
        if let Some(trace) = &mut self.trace {
            match (session, era) {
                (Some(session), _) => trace.version(session.version),
                (None, Era::Modern) => trace.version(MODERN[0]),
                (None, Era::Legacy) => {}
            }
        }
    }
    /// Notes the server that was chosen at an endpoint for several.
    pub fn server(&mut self, caller: &Rc<Caller>) {
        self.record.server = caller.server.clone();
        self.caller = caller.clone();
        if let Some(trace) = &mut self.trace {
            trace.server(caller.upstream.as_ref().map(|(server, _)| server));
        }
        if let Some(grant) = &caller.grant.copy_of {
            (self.record.grant, self.record.label) = (grant.clone(), caller.grant.label.clone());
        }
    }
    /// Waits while the request is passed on. The other node records it, unless that fails.
    pub async fn passing<T, E>(
        mut self: Box<Self>,
        passing: impl Future<Output = Result<T, E>>,
    ) -> Result<T, (E, Box<Self>)> {
        self.is_passed_on = true;
        passing.await.map_err(|error| {
            self.is_passed_on = false;
            (error, self)
        })
    }
    /// Notes that the server has not executed the request, which may be sent again.
    pub fn returned(&mut self) {
        if std::mem::take(&mut self.forwarded) && !self.only_listens() {
            self.caller.metrics.call_ended();
        }
    }
    /// Notes when the decision was made and returns that time, nanoseconds of the boot clock.
    pub fn decided(&mut self) -> u64 {
        self.read_ns = clock::boot_ns();
        self.record.decide_us = self.read_ns.saturating_sub(self.arrived.boot_ns) / 1_000;
        self.read_ns
    }
    /// The same for when the server replied or failed.
    pub fn replied(&mut self) -> u64 {
        self.read_ns = clock::boot_ns();
        self.read_ns
    }
    /// The boot clock as it was read last, nanoseconds.
    pub fn read_ns(&self) -> u64 {
        self.read_ns
    }
    /// Notes that the request goes upstream.
    pub fn forwarding(&mut self) {
        self.forwarded = true;
        if let Some(permit) = &mut self.permit
            && self.record.method.is_some()
        {
            permit.note_forwarding(&self.record);
        }
        if let Some(report) = &self.report {
            report.note_forwarding(&mut self.record);
        }
        if !self.only_listens() {
            self.caller.metrics.call_started();
        }
    }
    /// Whether the request opens a stream for notifications.
    #[inline]
    fn only_listens(&self) -> bool {
        self.record.verb == "GET" || self.method().is_endless()
    }
    #[inline(always)]
    fn method(&self) -> proto::mcp::Method<'_> {
        proto::mcp::Method::of(self.record.method.as_deref().unwrap_or_default())
    }
    /// The permit of a call whose entry in the journal must be synced before it is sent: one that a person has approved.
    #[inline]
    pub fn permit_to_sync(&self) -> Option<&AuditPermit> {
        // An entry that the disk has refused fails to sync, which keeps its call from being sent.
        (self.permit.as_ref())
            .filter(|permit| self.record.approval.is_some() || permit.is_unnoted())
    }

    /// Notes the gateway's own answer, which ends the request.
    pub fn answered(&mut self, reply: &LocalReply) {
        let record = &mut self.record;
        let is_counted = record.side == Some("upstream");
        record.decision = reply.decision;
        record.code = Some(reply.label).filter(|label| !label.is_empty());
        record.rule = reply.rule.clone();
        record.status = reply.status.as_u16();
        record.side =
            (reply.decision == "error" || reply.decision == "refuse").then_some(reply.side);
        record.bytes_out = reply.body.len() as u64;
        record.end = "complete";
        if reply.decision == "error" && reply.side == "upstream" && !is_counted {
            self.server_failed(reply.label);
        }
        let is_of_server = |rule: &String| rule.starts_with(proto::policy::SERVER_RULE);
        if reply.label == "limit" && reply.rule.as_ref().is_some_and(is_of_server) {
            self.caller.metrics.busy();
        }
        if let Some(bound) = reply.bound {
            self.refused_by(bound);
        }
        if let Some(trace) = self.trace.as_mut().filter(|_| reply.decision != "allow") {
            trace.local_error(&reply.body);
        }
    }
    /// Notes the reply to the request, and settles. `was_sent`: it went to the server or to the bridge.
    #[inline]
    pub fn result(&mut self, outcome: Outcome, kind: Kind, was_sent: bool) {
        self.record.result = Some(result_label(outcome, kind));
        if self.record.tool.is_some() || was_sent && !self.may_be_answered_here() {
            let took_ms = self.read_ns.wrapping_sub(self.arrived.boot_ns) / 1_000_000;
            self.caller
                .metrics
                .health
                .succeeded(self.arrived.unix_ms + took_ms);
        }
        if let Some(trace) = self.trace.as_mut().filter(|_| outcome != Outcome::Acted) {
            trace.server_error(match kind {
                Kind::Error(code) => Some(code),
                Kind::Result | Kind::Request | Kind::Notification => None,
            });
        }
        self.settle(outcome);
    }
    /// Notes the result of an earlier call that this reply has brought. A failure is not replaced.
    pub fn concluded(&mut self, result: &'static str, tool: ConcludedTool) {
        if self.concluded_tool.is_none() || self.record.result == Some("ok") {
            self.record.result = Some(result);
            self.concluded_tool = Some(tool.into());
        }
    }
    /// Notes the tool of the earlier call that this request was about.
    pub fn fetched_result_of(&mut self, tool: &str) {
        let known = || ConcludedTool::Known(tool.to_owned()).into();
        self.concluded_tool.get_or_insert_with(known);
    }
    /// Gives the permit back until the end: a stream without an end of its own would keep others from theirs.
    pub fn lend_permit(&mut self, audit: &Audit) {
        if self.permit.take().is_some() {
            self.late = Some(audit.clone());
        }
    }
    /// Leaves the request out of the audit trail: it is counted there instead.
    pub fn write_nothing(&mut self) {
        if let Some(totals) = self.permit.take().and(self.worker.shared.audit.totals()) {
            totals.count(&self.record);
        }
    }
    /// Notes the statuses of a reply.
    pub fn status(&mut self, sent: u16, upstream: u16) {
        self.record.status = sent;
        self.record.upstream_status = (upstream != 0).then_some(upstream);
        self.relayed_ns.get_or_insert(self.read_ns);
    }
    /// The upstream's status, 0 when there was none.
    pub fn upstream_status(&self) -> u16 {
        self.record.upstream_status.unwrap_or(0)
    }
    /// Counts bytes of the reply.
    pub fn sent(&mut self, bytes: usize) {
        self.record.bytes_out += bytes as u64;
    }
}
