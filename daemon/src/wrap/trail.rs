//! The audit trail of `tollgate wrap`: the gateway's lines, in a file that all wraps of a state directory share.
//!
//! As in the gateway, a line is written when its request ends. A line that the file does not take is kept, and calls are denied
//! until it is written.

use super::{REQUESTS_MAX, counters::Receipt, log};
use crate::{audit::SharedFile, clock, lock};
use proto::{
    approval::ApprovalId,
    audit::{ArgumentKeys, LimitLine, Record, bounded_tool},
    id::{GrantId, RequestId, ServerName},
    limit::{Kind, Limit, Outcome, Settled},
    mcp::Era,
    policy::{Code, Denial, Policy},
    scan::Envelope,
};
use std::{
    collections::{HashMap, VecDeque},
    io,
    path::Path,
    sync::{Arc, Mutex},
    time::Instant,
};

/// The default records nothing.
#[derive(Clone, Debug, Default)]
pub struct Trail(Option<Arc<Mutex<Writer>>>);

#[derive(Debug)]
struct Writer {
    file: SharedFile,
    server: ServerName,
    session: String,
    /// Here and not with the requests, so that they can be written when the process ends.
    open: HashMap<u128, OpenRecord>,
    unwritten: VecDeque<Vec<u8>>,
}

#[derive(Debug)]
struct OpenRecord {
    record: Record,
    arrived: Instant,
    /// Those of `record.limits`.
    limits: Vec<Arc<Limit>>,
    /// Notifications, pings and the like get a line only if they are denied.
    is_wanted: bool,
}

/// The record of one request. Dropping it writes it.
#[derive(Debug)]
pub(super) struct Recorder {
    trail: Trail,
    request: RequestId,
}

impl Trail {
    /// `server` is what the records call the server. Errors: the file cannot be written.
    pub fn open(state: &Path, server: &str) -> io::Result<Self> {
        let file = SharedFile::in_directory(state);
        file.append(b"")?;
        Ok(Self(Some(Arc::new(Mutex::new(Writer {
            file,
            server: ServerName::new(server),
            session: format!("{:016x}", u64::from_le_bytes(clock::random())),
            open: HashMap::new(),
            unwritten: VecDeque::new(),
        })))))
    }

    /// Records the requests that have no reply yet as cut.
    pub fn close(&self) {
        let Some(mut writer) = self.0.as_deref().map(lock) else {
            return;
        };
        let mut open: Vec<_> = std::mem::take(&mut writer.open).into_values().collect();
        open.sort_by_key(|open| open.arrived);
        for open in open {
            writer.write(open);
        }
        if !writer.flush() {
            let lost = writer.unwritten.len();
            log(format_args!("{lost} audit records are lost"));
        }
    }

    pub(super) fn begin(
        &self,
        request: RequestId,
        message: &Envelope<'_>,
        era: Era,
        policy: &Policy,
    ) -> Recorder {
        if let Some(mut writer) = self.0.as_deref().map(lock) {
            let is_call = message.method == "tools/call";
            let arguments = message.arguments.filter(|_| is_call);
            let record = Record {
                request,
                unix_ms: clock::now().unix_ms,
                source: None,
                via: None,
                grant: GrantId::new("wrap"),
                label: None,
                person: None,
                approval: None,
                session: Some(writer.session.clone()),
                server: writer.server.clone(),
                era: Some(era),
                verb: "stdio",
                method: Some(bounded_tool(message.method).into()),
                tool: (message.name.as_deref().filter(|_| is_call)).map(bounded_tool),
                batch_index: None,
                // Until `forwarded` or `denied` says otherwise.
                decision: "error",
                code: None,
                rule: None,
                policy: Some((policy.name.clone(), policy.revision.clone())),
                argument_keys: arguments.map(ArgumentKeys::of).unwrap_or_default(),
                status: 0,
                upstream_status: None,
                side: None,
                end: "complete",
                latency_us: 0,
                decide_us: 0,
                bytes_in: message.raw.len() as u64,
                bytes_out: 0,
                limits: Vec::new(),
            };
            let open = OpenRecord {
                record,
                arrived: Instant::now(),
                limits: Vec::new(),
                is_wanted: is_call || message.method == "tools/list",
            };
            writer.open.insert(request.0, open);
        }
        Recorder {
            trail: self.clone(),
            request,
        }
    }
}

impl Writer {
    fn write(&mut self, mut open: OpenRecord) {
        if !open.is_wanted {
            return;
        }
        // Only denials are added while lines wait, besides the requests that were in flight.
        if self.unwritten.len() < 2 * REQUESTS_MAX {
            let mut line = Vec::new();
            open.record.latency_us = open.arrived.elapsed().as_micros() as u64;
            open.record.write_line_naming(&open.limits, &mut line);
            self.unwritten.push_back(line);
        }
        self.flush();
    }

    /// Whether all lines are written.
    fn flush(&mut self) -> bool {
        while let Some(line) = self.unwritten.front() {
            if let Err(error) = self.file.append(line) {
                let path = self.file.path().display();
                log(format_args!(
                    "{path} cannot be written, so calls are denied: {error}"
                ));
                return false;
            }
            self.unwritten.pop_front();
        }
        true
    }
}

impl Recorder {
    fn edit(&self, edit: impl FnOnce(&mut OpenRecord)) {
        let mut writer = self.trail.0.as_deref().map(lock);
        if let Some(open) = writer
            .as_mut()
            .and_then(|writer| writer.open.get_mut(&self.request.0))
        {
            edit(open);
        }
    }

    /// Denies a call while earlier lines are not written.
    pub(super) fn check(&self) -> Result<(), Denial<'static>> {
        let Some(mut writer) = self.trail.0.as_deref().map(lock) else {
            return Ok(());
        };
        let open = writer.open.get(&self.request.0);
        let is_call = open.is_some_and(|open| open.record.tool.is_some());
        match is_call && !writer.flush() {
            true => Err(Denial::new(
                Code::Audit,
                "(gateway)",
                "The call could not be recorded",
            )),
            false => Ok(()),
        }
    }

    /// A held call is recorded when it is forwarded or answered.
    pub(super) fn discard(&self) {
        self.edit(|open| open.is_wanted = false);
    }

    pub(super) fn approval(&self, id: Option<ApprovalId>) {
        self.edit(|open| open.record.approval = id);
    }

    pub(super) fn denied(&self, denial: &Denial<'_>) {
        self.decided("deny", denial);
    }

    /// Notes the denial that shadow mode does not enforce.
    pub(super) fn shadow(&self, denial: &Denial<'_>) {
        self.decided("shadow", denial);
    }

    fn decided(&self, decision: &'static str, denial: &Denial<'_>) {
        self.edit(|open| {
            open.is_wanted = true;
            open.record.decision = decision;
            open.record.code = Some(denial.code.as_str());
            open.record.rule = Some(denial.rule.to_string());
            open.record.decide_us = open.arrived.elapsed().as_micros() as u64;
        });
    }

    pub(super) fn forwarded(&self, receipts: &[Receipt]) {
        self.edit(|open| {
            if open.record.decision != "shadow" {
                open.record.decision = "allow";
            }
            open.record.end = "cut";
            open.record.decide_us = open.arrived.elapsed().as_micros() as u64;
            for receipt in receipts {
                let (Kind::Rate(window), Some(end_ms)) = (receipt.limit.kind, receipt.end_ms)
                else {
                    continue;
                };
                open.limits.push(receipt.limit.clone());
                open.record.limits.push(LimitLine {
                    identity: receipt.limit.identity.0,
                    window: window.id(end_ms - 1),
                    amount: receipt.amount,
                    settled: Settled::Charged,
                });
            }
        });
    }

    pub(super) fn cancelled(&self) {
        self.edit(|open| open.record.end = "cancelled");
    }

    /// The transport knows an `outcome` only if the exchange has failed.
    pub(super) fn replied(&self, reply: &[u8], outcome: Option<Outcome>) {
        self.edit(|OpenRecord { record, .. }| {
            record.bytes_out = reply.len() as u64;
            if record.end == "cut" {
                record.end = "complete";
            }
            if outcome.is_some() {
                (record.decision, record.side) = ("error", Some("upstream"));
            }
        });
    }

    pub(super) fn settled(&self, limit: &Limit, settled: Settled) {
        self.edit(|open| {
            let lines = open.record.limits.iter_mut();
            let own = lines.filter(|line| line.identity == limit.identity.0);
            own.for_each(|line| line.settled = settled);
        });
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        if let Some(mut writer) = self.trail.0.as_deref().map(lock)
            && let Some(open) = writer.open.remove(&self.request.0)
        {
            writer.write(open);
        }
    }
}
