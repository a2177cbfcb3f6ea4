//! What was admitted according to the test server's record and the gateways' audit logs.

use super::drive::mark;
use crate::{
    drive::exchange::{Exchange, McpClient},
    machine,
    plan::Plan,
    target::{Connector, Endpoint},
};
use bytes::Bytes;
use http::{HeaderMap, Method};
use serde::Deserialize;
use std::{
    collections::HashMap,
    fs::File,
    io::{BufRead as _, BufReader, Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
    sync::Arc,
};

/// Longest line of an audit log, bytes.
const LINE_BYTES_MAX: u64 = 1 << 20;

/// Reads the test server's record.
pub(super) struct Record(Arc<Plan>);

/// Executed calls by mark.
#[derive(Debug, Default)]
pub(super) struct Executed(HashMap<String, u64>);

#[derive(Deserialize)]
struct Call {
    call_id: Option<String>,
    outcome: String,
}

impl Record {
    pub(super) fn new(url: &str, plan: &Plan) -> Result<Self, String> {
        let url = format!(
            "{}/calls",
            url.trim_end_matches('/').trim_end_matches("/calls")
        );
        let record = Self(Arc::new(Plan {
            endpoints: vec![Endpoint::parse(&url)?],
            connector: Connector {
                http2: false,
                ..plan.connector.clone()
            },
            ..plan.clone()
        }));
        // Better now than after the last window.
        record.read()?;
        Ok(record)
    }

    /// Reads it.
    ///
    /// # Errors
    /// A sentence that says what to do.
    pub(super) fn read(&self) -> Result<Executed, String> {
        let url = &self.0.endpoints[0].url;
        let advice = "is it the URL that `tollgate-loadtest upstream` serves its record at, http://HOST:PORT/record?";
        let mut client = McpClient::new(self.0.clone(), 1);
        let mut out = Exchange::begin();
        // Without headers: a token is only for the targets.
        let reply = client.fetch(Method::GET, 0, HeaderMap::new(), Bytes::new(), &mut out);
        let reply = machine::runtime()?.block_on(reply);
        let reply =
            reply.map_err(|e| format!("the record at {url} cannot be read ({e}): {advice}"))?;
        let record = Some(&reply).filter(|reply| reply.status() == 200);
        record
            .and_then(|reply| executed(reply.body()))
            .ok_or_else(|| {
                format!(
                    "what is at {url} is no record (HTTP {}): {advice}",
                    reply.status().as_u16()
                )
            })
    }
}

fn executed(lines: &[u8]) -> Option<Executed> {
    let mut counts = HashMap::new();
    for line in lines.split(|b| *b == b'\n').filter(|l| !l.is_empty()) {
        let call: Call = serde_json::from_slice(line).ok()?;
        if let Some(id) = call.call_id.filter(|_| call.outcome != "rejected")
            && let Some(end) = id.rfind('-')
        {
            let mark = id.get(..=end).unwrap_or_default().to_owned();
            *counts.entry(mark).or_default() += 1;
        }
    }
    Some(Executed(counts))
}

impl Executed {
    /// Calls of a key in a window.
    pub(super) fn count(&self, key: usize, window: u64) -> u64 {
        self.0.get(&mark(key, window)).copied().unwrap_or(0)
    }
}

/// An audit log, from where it ended when the test began.
#[derive(Debug)]
pub(super) struct Audit {
    path: PathBuf,
    from: u64,
    lines: Vec<Line>,
}

#[derive(Debug, PartialEq)]
struct Line {
    grant: String,
    tool: String,
    at_ms: u64,
}

impl Audit {
    pub(super) fn open(path: &Path) -> Result<Self, String> {
        let length = std::fs::metadata(path)
            .map_err(|e| unreadable(path, &e))?
            .len();
        Ok(Self {
            path: path.to_owned(),
            from: length,
            lines: Vec::new(),
        })
    }

    /// Reads what has been written since.
    ///
    /// # Errors
    /// The file cannot be read, or is shorter than it was (rotated).
    pub(super) fn read(&mut self) -> Result<(), String> {
        let error = |e: std::io::Error| unreadable(&self.path, &e);
        let mut file = File::open(&self.path).map_err(error)?;
        if file.metadata().map_err(error)?.len() < self.from {
            return Err(format!(
                "the audit log {} was rotated during the test: let it grow larger before it is",
                self.path.display()
            ));
        }
        file.seek(SeekFrom::Start(self.from)).map_err(error)?;
        let (mut file, mut line) = (BufReader::new(file), String::new());
        while (&mut file)
            .take(LINE_BYTES_MAX)
            .read_line(&mut line)
            .map_err(error)?
            > 0
        {
            if line.len() as u64 == LINE_BYTES_MAX {
                let path = self.path.display();
                return Err(format!(
                    "{path} has a line of over {LINE_BYTES_MAX} bytes: it is no audit log"
                ));
            }
            self.lines.extend(charged(&line));
            line.clear();
        }
        Ok(())
    }

    /// Charged calls of a grant and tool that arrived in this time.
    pub(super) fn charged(&self, grant: &str, tool: &str, from_ms: u64, to_ms: u64) -> u64 {
        let within =
            |l: &&Line| l.grant == grant && l.tool == tool && (from_ms..to_ms).contains(&l.at_ms);
        self.lines.iter().filter(within).count() as u64
    }
}

fn unreadable(path: &Path, error: &std::io::Error) -> String {
    format!(
        "cannot read the audit log {}: {error}. It must be a file of this machine (audit.sink.file.path)",
        path.display()
    )
}

#[derive(Deserialize)]
struct AuditLine {
    event: String,
    time: Option<String>,
    grant: Option<String>,
    tool: Option<String>,
    #[serde(default)]
    limits: Vec<AuditLimit>,
}

#[derive(Deserialize)]
struct AuditLimit {
    settled: String,
}

fn charged(line: &str) -> Option<Line> {
    let line: AuditLine = serde_json::from_str(line).ok()?;
    // `refund_bound` stays charged, too.
    let kept = line.limits.iter().any(|l| l.settled != "refunded");
    if line.event != "request" || !kept {
        return None;
    }
    Some(Line {
        grant: line.grant?,
        tool: line.tool?,
        at_ms: rfc3339_ms(&line.time?)?,
    })
}

/// Milliseconds since 1970 of `2031-03-01T09:30:00.125Z`.
fn rfc3339_ms(text: &str) -> Option<u64> {
    let time: jiff::Timestamp = text.parse().ok()?;
    time.as_millisecond().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn executed_calls_are_counted_by_their_marks() {
        let mark = mark(0, 1);
        let line = |n: u32, outcome: &str| {
            format!(r#"{{"call_id":"{mark}{n}","outcome":"{outcome}","tool":"x"}}"#)
        };
        let lines = [
            line(1, "done"),
            line(2, "cancelled"),
            line(3, "rejected"),
            r#"{"call_id":null,"outcome":"done"}"#.into(),
        ];
        let read = executed(lines.join("\n").as_bytes()).unwrap();
        assert_eq!(
            (read.count(0, 1), read.count(0, 2), read.count(1, 1)),
            (2, 0, 0)
        );
        assert!(executed(b"<html>").is_none());
    }

    #[test]
    fn audit_lines_count_when_something_stayed_charged() {
        let line = |settled: &str| {
            format!(
                r#"{{"event":"request","time":"2031-03-01T09:30:00.125Z","grant":"a","tool":"t","limits":[{{"identity":"0","window":1,"amount":1,"settled":"{settled}"}}]}}"#
            )
        };
        let kept = Line {
            grant: "a".into(),
            tool: "t".into(),
            at_ms: 1_930_123_800_125,
        };
        assert_eq!(charged(&line("charged")), Some(kept));
        assert!(charged(&line("refund_bound")).is_some());
        assert_eq!(charged(&line("refunded")), None);
        assert_eq!(charged(r#"{"event":"rejected"}"#), None);
        assert_eq!(charged("nonsense"), None);
        assert_eq!(rfc3339_ms("1970-01-01T00:00:01.5Z"), Some(1_500));
        assert_eq!(rfc3339_ms("1970-01-01T00:00:01Z"), Some(1_000));
    }
}
