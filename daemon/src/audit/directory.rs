//! The audit trail of `tollgate wrap`: the gateway's records, in a file that all wraps of a state directory share.
//!
//! There is no writer's thread, so a record is written when its request ends. A line that the file does not take is kept, and
//! calls are denied until it is written.

use super::shared_file::SharedFile;
use crate::{lock, logs::tell_user};
use proto::{audit::Record, id::ServerName, limit::Limit};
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
    limits: Vec<Arc<Limit>>,
    unwritten: Mutex<VecDeque<Vec<u8>>>,
}

impl DirectoryTrail {
    /// `server` is what the records call the server. Errors: the file cannot be written.
    pub fn open(state: &Path, server: &str, limits: &[Arc<Limit>]) -> io::Result<Self> {
        let file = SharedFile::in_directory(state);
        file.append(b"")?;
        Ok(Self {
            file,
            server: ServerName::new(server),
            limits: limits.to_vec(),
            unwritten: Mutex::default(),
        })
    }

    /// Writes a record without the fields that describe an HTTP client.
    pub fn write(&self, record: &mut Record) {
        record.server = self.server.clone();
        record.verb = "stdio";
        record.source = None;
        record.label = None;
        record.status = 0;
        record.upstream_status = None;
        let charged = record.limits.iter().filter_map(|line| {
            let mut limits = self.limits.iter();
            limits.find(|limit| limit.identity.0 == line.identity)
        });
        let mut line = Vec::with_capacity(1_024);
        record.write_line_naming(&charged.cloned().collect::<Vec<_>>(), &mut line);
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
        if !self.flush() {
            let lost = lock(&self.unwritten).len();
            tell_user(format_args!("{lost} audit records are lost"));
        }
    }
}
