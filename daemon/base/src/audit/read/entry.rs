//! An audit line of any event and any release, as far as questions depend on it.

use jiff::Timestamp;
use memchr::memchr;
use serde::Deserialize;

const TIME_BYTES: usize = "2031-03-01T09:30:00.125Z".len();

#[derive(Debug, Deserialize)]
pub struct Entry {
    pub event: String,
    pub time: String,
    /// `time`, milliseconds since 1970.
    #[serde(skip)]
    pub unix_ms: u64,
    /// Only in lines that a gateway has gathered.
    pub node: Option<String>,
    pub request: Option<String>,
    pub source: Option<String>,
    pub grant: Option<String>,
    pub person: Option<String>,
    pub person_name: Option<String>,
    pub server: Option<String>,
    pub method: Option<String>,
    pub verb: Option<String>,
    pub tool: Option<String>,
    pub decision: Option<String>,
    pub code: Option<String>,
    pub rule: Option<String>,
    pub end: Option<String>,
    pub result: Option<String>,
    pub status: Option<u16>,
    pub upstream_status: Option<u16>,
    pub latency_us: Option<u64>,
    #[serde(default)]
    pub(super) limits: Vec<Charge>,
    #[serde(default)]
    pub(super) counters: Vec<CounterName>,
    pub reason: Option<String>,
    pub path: Option<String>,
    pub suppressed: Option<u64>,
    pub by: Option<String>,
    pub action: Option<String>,
    pub target: Option<String>,
    pub outcome: Option<String>,
    pub detail: Option<String>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Charge {
    pub identity: String,
    /// 0 for a limit on calls in flight.
    pub window: u64,
    pub amount: u64,
    pub settled: String,
}

#[derive(Debug, Deserialize)]
pub(super) struct CounterName {
    pub identity: String,
    pub name: String,
    pub millionths: bool,
}

impl Entry {
    /// `None`: the line is no record.
    pub fn read(line: &[u8]) -> Option<Self> {
        let text = str::from_utf8(line)
            .ok()
            .filter(|text| text.starts_with('{'))?;
        let mut entry: Self = serde_json::from_str(text).ok()?;
        let arrived = entry.time.parse::<Timestamp>().ok()?;
        entry.unix_ms = arrived.as_millisecond().try_into().ok()?;
        Some(entry)
    }

    /// `unix_ms`, without parsing all of the line.
    pub(super) fn arrival_ms(line: &[u8]) -> Option<u64> {
        let time =
            time_of(line).and_then(|time| str::from_utf8(time).ok()?.parse::<Timestamp>().ok());
        match time {
            Some(time) => time.as_millisecond().try_into().ok(),
            None => Self::read(line).map(|entry| entry.unix_ms),
        }
    }

    /// The line was not written before this.
    pub(super) fn ended_ms(&self) -> u64 {
        self.unix_ms + self.latency_us.unwrap_or(0) / 1_000
    }

    /// A request ends when its client leaves, but its line waits for the server.
    pub(super) fn was_written_when_it_ended(&self) -> bool {
        self.end.as_deref().is_none_or(|end| end == "complete")
            && self.decision.as_deref() != Some("error")
    }

    /// The lines about the end of a task or a polled call name a tool too, but are no further calls.
    pub(super) fn is_tool_call(&self) -> bool {
        self.tool.is_some()
            && self.verb.as_deref() != Some("GET")
            && matches!(self.method.as_deref(), None | Some("tools/call"))
    }

    /// Whether it was forwarded, and is not known to have given a result. Earlier releases wrote no `result`.
    pub(super) fn has_failed(&self) -> bool {
        let is_cut = self.method.is_some() && self.end.as_deref() == Some("cut");
        match self.result.as_deref() {
            // A stream can be cut after the server's result has been read, and before the client has it.
            _ if is_cut || self.decision.as_deref() == Some("error") => true,
            Some(result) => result != "ok",
            None => {
                self.end.as_deref() == Some("unknown")
                    || self.method.is_some() && self.upstream_status >= Some(400)
            }
        }
    }

    /// Whether it was denied or rejected. What well-behaved clients provoke in order to learn a server's era does not count.
    pub(super) fn is_denied(&self) -> bool {
        matches!(self.decision.as_deref(), Some("deny" | "refuse"))
            && !matches!(self.code.as_deref(), Some("legacy_only" | "nothing_to_end"))
            || matches!(&*self.event, "rejected" | "suppressed")
    }
}

/// The time of a line that begins as Tollgate writes it.
pub(super) fn time_of(line: &[u8]) -> Option<&[u8]> {
    let event = line.strip_prefix(br#"{"event":""#)?;
    let time = event[memchr(b'"', event)?..].strip_prefix(br#"","time":""#)?;
    time.get(..TIME_BYTES).filter(|time| time.ends_with(b"Z"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_call_that_the_gateway_ends_in_an_error_has_failed_whatever_the_server_answered() {
        for (decision, has_failed) in [("error", true), ("allow", false)] {
            let line = json!({ "event": "request", "time": "2031-03-01T09:30:00.125Z", "decision": decision, "result": "ok" });
            let entry = Entry::read(line.to_string().as_bytes()).unwrap();
            assert_eq!(entry.has_failed(), has_failed, "{line}");
        }
    }

    #[test]
    fn a_call_that_a_revocation_or_a_drain_cuts_has_failed_and_a_listening_stream_has_not() {
        for (method, result, has_failed) in [
            (Some("tools/call"), Some("ok"), true),
            (Some("tools/call"), None, true),
            (None, None, false),
        ] {
            let line = json!({ "event": "request", "time": "2031-03-01T09:30:00.125Z", "decision": "allow", "end": "cut", "method": method, "result": result });
            let entry = Entry::read(line.to_string().as_bytes()).unwrap();
            assert_eq!(entry.has_failed(), has_failed, "{line}");
        }
    }
}
