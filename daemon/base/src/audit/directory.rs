//! The audit trail of `tollgate wrap`: the gateway's records, in a file that all wraps of a state directory share.
//!
//! There is no writer's thread, so a record is written when its request ends. A line that the file does not take is kept, and
//! calls are denied until it is written. Each process has a journal, from which the next one records the calls that a kill has cut.

use super::{
    journal::{Journal, JournalSlot},
    read::Source,
    shared_file::SharedFile,
};
use crate::{clock, lock, logs::tell_user};
use proto::audit::{Operation, Record, Suppressed, UncleanEnd, journal};
use proto_ledger::{
    id::{RequestId, ServerName},
    limit::Limit,
};
use std::{
    collections::VecDeque,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, OnceLock},
};

/// Most lines that wait for the file. Further ones are only counted.
const UNWRITTEN_MAX: usize = 2_048;

#[derive(Debug)]
pub struct DirectoryTrail {
    state: PathBuf,
    file: SharedFile,
    server: ServerName,
    /// Those of the policy. Lines name them, because no gateway can explain this trail.
    limits: Mutex<Vec<Arc<Limit>>>,
    /// The client and the project that each record names.
    pub origin: Option<(String, String)>,
    /// How the calls have come: `stdio`, or `hook`.
    pub verb: &'static str,
    unwritten: Mutex<UnwrittenLines>,
    /// It is set once the trail is open.
    journal: OnceLock<Journal>,
    forwarded: Mutex<Vec<(RequestId, JournalSlot)>>,
}

#[derive(Debug, Default)]
struct UnwrittenLines {
    kept: VecDeque<Vec<u8>>,
    dropped: u64,
}

impl DirectoryTrail {
    /// `server` is what the records call the server. Errors: the file cannot be written.
    pub fn open(state: &Path, server: &str, limits: &[Arc<Limit>]) -> io::Result<Self> {
        let trail = Self::unopened(state, server, limits);
        trail.ensure_open()?;
        Ok(trail)
    }

    /// A trail that each record tries to open. Until then it keeps the lines, and calls are denied.
    pub fn unopened(state: &Path, server: &str, limits: &[Arc<Limit>]) -> Self {
        Self {
            state: state.to_owned(),
            journal: OnceLock::new(),
            forwarded: Mutex::default(),
            file: SharedFile::in_directory(state),
            server: ServerName::new(server),
            limits: limits.to_vec().into(),
            origin: None,
            verb: "stdio",
            unwritten: Mutex::default(),
        }
    }

    fn ensure_open(&self) -> io::Result<()> {
        if self.journal.get().is_some() {
            return Ok(());
        }
        let file = &self.file;
        file.append(b"")?;
        let now_ms = clock::now().unix_ms;
        Journal::take_abandoned(&self.state, now_ms, |calls| {
            calls.is_empty() || file.append(&missing_lines(file, calls, now_ms)).is_ok()
        });
        let journal = Journal::of_process(&self.state)?;
        // The file gets its room now, so that no call waits for that.
        let slot = journal.take().ok_or(io::ErrorKind::StorageFull)?;
        journal.give_back([slot]);
        self.journal.get_or_init(|| journal);
        Ok(())
    }

    /// Takes the limits of another policy.
    pub fn set_limits(&self, limits: &[Arc<Limit>]) {
        *lock(&self.limits) = limits.to_vec();
    }

    /// Enters a call in the journal, before its server can have it.
    pub fn note_forwarding(&self, record: &mut Record) {
        let Some(journal) = self.journal.get() else {
            return;
        };
        let Some(slot) = journal.take() else {
            return;
        };
        record.server = self.server.clone();
        journal::note_call(slot.bytes, record);
        if let Err(error) = journal.store(&slot) {
            tell_user(format_args!(
                "the journal of the audit trail cannot be written: {error}"
            ));
        }
        lock(&self.forwarded).push((record.request, slot));
        if record.approval.is_some()
            && let Err(error) = journal.sync()
        {
            tell_user(format_args!(
                "the journal of the audit trail cannot be synced: {error}"
            ));
        }
    }

    /// Takes a call out of the journal, once its line is written.
    pub fn note_end(&self, request: RequestId) {
        let Some(journal) = self.journal.get() else {
            return;
        };
        // On a full disk the call stays in the journal, from which the next start writes its line.
        if !lock(&self.unwritten).kept.is_empty() {
            return;
        }
        let mut forwarded = lock(&self.forwarded);
        journal.give_back(
            forwarded
                .extract_if(.., |(known, _)| *known == request)
                .map(|(_, slot)| slot),
        );
    }

    /// Writes a record without the fields that describe an HTTP client.
    pub fn write(&self, record: &mut Record) {
        record.server = self.server.clone();
        record.verb = self.verb;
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
        if !record.limits.is_empty() {
            record.notes.get_or_insert_default().counters = charged.cloned().collect();
        }
        let mut line = Vec::with_capacity(1_024);
        record.write_line(&mut line);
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
        if unwritten.kept.len() < UNWRITTEN_MAX {
            unwritten.kept.push_back(line);
        } else {
            unwritten.dropped += 1;
        }
        drop(unwritten);
        self.flush();
    }

    /// Writes the lines that wait, and returns whether calls may go on.
    pub fn flush(&self) -> bool {
        let mut unwritten = lock(&self.unwritten);
        if let Err(error) = self
            .ensure_open()
            .and_then(|()| unwritten.write_to(&self.file))
        {
            let path = self.file.path().display();
            tell_user(format_args!(
                "{path} cannot be written, so calls are denied: {error}"
            ));
            return false;
        }
        true
    }

    /// Tries a last time to write the lines that wait.
    pub fn close(&self) {
        self.flush();
        if let Some(journal) = self.journal.get().filter(|journal| journal.is_settled()) {
            journal.close();
        }
        let unwritten = lock(&self.unwritten);
        let lost = unwritten.kept.len() as u64 + unwritten.dropped;
        if lost > 0 {
            tell_user(format_args!("{lost} audit records are lost"));
        }
    }
}

impl UnwrittenLines {
    fn write_to(&mut self, file: &SharedFile) -> io::Result<()> {
        while let Some(line) = self.kept.front() {
            file.append(line)?;
            self.kept.pop_front();
        }
        if self.dropped > 0 {
            let mut line = Vec::new();
            Suppressed {
                unix_s: clock::now().unix_ms / 1_000,
                reason: "audit",
                count: self.dropped,
            }
            .write_line(&mut line);
            file.append(&line)?;
            self.dropped = 0;
        }
        Ok(())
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_lines_that_found_no_room_to_wait_are_counted_in_the_trail() {
        let dir = tempfile::tempdir().unwrap();
        let trail = DirectoryTrail::unopened(dir.path(), "s", &[]);
        fs::create_dir(trail.file.path()).unwrap();
        (0..UNWRITTEN_MAX + 3).for_each(|_| trail.write_line(b"{}\n".into()));
        fs::remove_dir(trail.file.path()).unwrap();
        trail.close();
        let text = fs::read_to_string(trail.file.path()).unwrap();
        assert_eq!(text.lines().count(), UNWRITTEN_MAX + 1);
        assert!(text.ends_with("\"suppressed\":3}\n"));
    }
}
