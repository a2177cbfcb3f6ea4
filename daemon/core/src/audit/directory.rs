//! The audit trail of `tollgate wrap`: the gateway's records, in a file that all wraps of a state directory share.
//!
//! There is no writer's thread, so a record is written when its request ends. A line that the file does not take is kept, and
//! calls are denied until it is written. Each process has a journal, from which the next one records the calls that a kill has cut.

use super::{
    journal::{Journal, JournalSlot},
    read::Source,
    shared_file::SharedFile,
};
use crate::{
    base::{clock, logs::tell_user},
    lock,
};
use proto::{
    audit::{Operation, Record, UncleanEnd, journal},
    id::{RequestId, ServerName},
    limit::Limit,
};
use std::{
    collections::VecDeque,
    io,
    path::Path,
    sync::{Arc, Mutex},
};

/// Most lines that wait for the file. Only denials are added while lines wait, besides the requests that were in flight.
const UNWRITTEN_MAX: usize = 2_048;

#[derive(Debug)]
pub struct DirectoryTrail {
    file: SharedFile,
    server: ServerName,
    /// Those of the policy. Lines name them, because no gateway can explain this trail.
    limits: Mutex<Vec<Arc<Limit>>>,
    /// The client and the project that each record names.
    pub origin: Option<(String, String)>,
    unwritten: Mutex<VecDeque<Vec<u8>>>,
    journal: Journal,
    forwarded: Mutex<Vec<(RequestId, JournalSlot)>>,
}

impl DirectoryTrail {
    /// `server` is what the records call the server. Errors: the file cannot be written.
    pub fn open(state: &Path, server: &str, limits: &[Arc<Limit>]) -> io::Result<Self> {
        let file = SharedFile::in_directory(state);
        file.append(b"")?;
        let now_ms = clock::now().unix_ms;
        Journal::take_abandoned(state, now_ms, |calls| {
            calls.is_empty() || file.append(&missing_lines(&file, calls, now_ms)).is_ok()
        });
        let journal = Journal::of_process(state)?;
        // The file gets its room now, so that no call waits for that.
        journal.give_back(journal.take());
        Ok(Self {
            journal,
            forwarded: Mutex::default(),
            file,
            server: ServerName::new(server),
            limits: limits.to_vec().into(),
            origin: None,
            unwritten: Mutex::default(),
        })
    }

    /// Takes the limits of another policy.
    pub fn set_limits(&self, limits: &[Arc<Limit>]) {
        *lock(&self.limits) = limits.to_vec();
    }

    /// Enters a call in the journal, before its server can have it.
    pub fn note_forwarding(&self, record: &mut Record) {
        let Some(slot) = self.journal.take() else {
            return;
        };
        record.server = self.server.clone();
        journal::note_call(slot.bytes, record);
        if let Err(error) = self.journal.store(&slot) {
            tell_user(format_args!(
                "the journal of the audit trail cannot be written: {error}"
            ));
        }
        lock(&self.forwarded).push((record.request, slot));
        if record.approval.is_some()
            && let Err(error) = self.journal.sync()
        {
            tell_user(format_args!(
                "the journal of the audit trail cannot be synced: {error}"
            ));
        }
    }

    /// Takes a call out of the journal, once its line is written.
    pub fn note_end(&self, request: RequestId) {
        let mut forwarded = lock(&self.forwarded);
        self.journal.give_back(
            forwarded
                .extract_if(.., |(known, _)| *known == request)
                .map(|(_, slot)| slot),
        );
    }

    /// Writes a record without the fields that describe an HTTP client.
    pub fn write(&self, record: &mut Record) {
        record.server = self.server.clone();
        record.verb = "stdio";
        record.source = None;
        record.label = None;
        record.status = 0;
        record.upstream_status = None;
        if let Some((client, project)) = &self.origin {
            let notes = record.notes.get_or_insert_default();
            notes.client = Some(client.clone());
            notes.project = Some(project.clone());
        }
        let known = lock(&self.limits);
        let charged = record.limits.iter().filter_map(|line| {
            let mut limits = known.iter();
            limits.find(|limit| limit.identity.0 == line.identity)
        });
        let mut line = Vec::with_capacity(1_024);
        record.write_line_naming(&charged.cloned().collect::<Vec<_>>(), &mut line);
        self.write_line(line);
    }

    /// Records a change that the user has made.
    pub fn write_operation(&self, operation: &Operation) {
        let mut line = Vec::new();
        operation.write_line(&mut line);
        self.write_line(line);
    }

    fn write_line(&self, line: Vec<u8>) {
        let mut unwritten = lock(&self.unwritten);
        if unwritten.len() < UNWRITTEN_MAX {
            unwritten.push_back(line);
        }
        drop(unwritten);
        self.flush();
    }

    /// Writes the lines that wait, and returns whether all are written.
    pub fn flush(&self) -> bool {
        let mut unwritten = lock(&self.unwritten);
        while let Some(line) = unwritten.front() {
            if let Err(error) = self.file.append(line) {
                let path = self.file.path().display();
                tell_user(format_args!(
                    "{path} cannot be written, so calls are denied: {error}"
                ));
                return false;
            }
            unwritten.pop_front();
        }
        true
    }

    /// Tries a last time to write the lines that wait.
    pub fn close(&self) {
        if self.journal.is_settled() {
            self.journal.close();
        }
        if !self.flush() {
            let lost = lock(&self.unwritten).len();
            tell_user(format_args!("{lost} audit records are lost"));
        }
    }
}

/// A process may have been killed between writing a line and freeing its slot, so the end of the trail is compared.
fn missing_lines(file: &SharedFile, mut calls: Vec<Record>, now_ms: u64) -> Vec<u8> {
    let written = Source::Growing(file.path().to_owned())
        .open()
        .newest_requests();
    calls.retain(|call| !written.contains(&call.request.0));
    let mut lines = Vec::new();
    for call in &mut calls {
        call.verb = "stdio";
        call.source = None;
        call.write_line(&mut lines);
    }
    UncleanEnd {
        unix_ms: now_ms,
        recovered: calls.len() as u64,
    }
    .write_line(&mut lines);
    lines
}
