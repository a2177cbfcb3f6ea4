//! What a run leaves behind: one JSON document that holds everything a report or a comparison needs.
//!
//! ```text
//! Document ── machine, command, config, targets
//!    ├── rounds[] ── classes[] (histogram each), calls[], targets[], seconds[], client, processes[]
//!    ├── expectation                                            (`run --expect`)
//!    ├── ramp      ── steps[] with the verdict of each          (`run --slo`)
//!    └── limits    ── keys[] ── windows[] with their verdicts    (`limits`)
//! ```
//! Times of day are milliseconds since 1970, latencies nanoseconds. Fields that do not apply are left out. A reader must
//! refuse a `format` it does not know and ignore fields it does not know.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

mod config;
mod limits;
mod load;

pub use self::config::{Config, MixEntry, Mode, Step, Tls};
pub use self::limits::{LimitKey, LimitWindow, Limits, Reconnecting, SessionUse, Verdict};
pub use self::load::{CallResult, Expectation, Failures, Lengths};
pub use loadtest_server::histogram::Histogram;

/// The version of [`Document`] that this program writes and reads.
pub const FORMAT: u32 = 1;

/// Everything that one invocation measured.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Document {
    pub format: u32,
    /// Name and version of the program that wrote it.
    pub tool: String,
    /// The exact command: arguments as they were given. Tokens are never among them.
    pub command: Vec<String>,
    /// A name for it, as given by `--label`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    pub started_ms: u64,
    /// Whether Ctrl-C ended it early: what was measured until then is in here.
    pub interrupted: bool,
    pub machine: Machine,
    pub config: Config,
    /// In the order of the command line.
    pub targets: Vec<Target>,
    /// One measurement each; more than one with `--rounds`, or one a step of a ramp.
    pub rounds: Vec<Round>,
    /// The search for the highest rate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ramp: Option<Ramp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<Limits>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expectation: Option<Expectation>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct Machine {
    pub host: String,
    /// Operating system and kernel release.
    pub os: String,
    pub cpu: String,
    /// Processors that this process may use.
    pub cores: usize,
    pub memory_bytes: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Target {
    pub url: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
    /// Its clock minus ours as its `Date` headers show it, ms, and how uncertain that is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock: Option<ClockOffset>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct ClockOffset {
    pub offset_ms: i64,
    /// The true value is within ± this, ms.
    pub error_ms: u64,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[serde(rename_all = "snake_case")]
pub enum Class {
    /// The result that was due.
    Ok,
    /// The tool reported an error.
    ToolError,
    /// A gateway's policy denied it; the code is the reason.
    Denied,
    /// HTTP 429, or an error of that meaning.
    RateLimited,
    /// Another HTTP 4xx or JSON-RPC error.
    Rejected,
    ServerError,
    /// The connection failed, was cut, or the reply was no HTTP.
    Transport,
    /// Nothing complete came in time.
    Timeout,
    /// A reply to something else.
    WrongId,
    /// A reply with another text than expected, or no JSON-RPC.
    WrongBody,
}

impl Class {
    /// Every class, in the order of reports.
    pub const ALL: [Class; 10] = [
        Class::Ok,
        Class::ToolError,
        Class::Denied,
        Class::RateLimited,
        Class::Rejected,
        Class::ServerError,
        Class::Transport,
        Class::Timeout,
        Class::WrongId,
        Class::WrongBody,
    ];

    /// Whether the target has replied, in whatever way.
    pub fn is_answer(self) -> bool {
        !matches!(self, Class::Transport | Class::Timeout)
    }

    pub fn name(self) -> &'static str {
        match self {
            Class::Ok => "ok",
            Class::ToolError => "tool_error",
            Class::Denied => "denied",
            Class::RateLimited => "rate_limited",
            Class::Rejected => "rejected",
            Class::ServerError => "server_error",
            Class::Transport => "transport",
            Class::Timeout => "timeout",
            Class::WrongId => "wrong_id",
            Class::WrongBody => "wrong_body",
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct Round {
    /// E.g. `round 2` or `12000/s`.
    pub name: String,
    /// When measuring began, after the warm-up.
    pub started_ms: u64,
    /// From then until the last request that counts has ended, seconds.
    pub seconds: f64,
    /// What the rates are divided by. Results up to 0.5.0 have only `seconds`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lengths: Option<Lengths>,
    /// Requests a second that were intended, where that was fixed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_intended: Option<f64>,
    /// Requests that were due while measuring (open loop), or sent (closed loop).
    pub due: u64,
    /// Of them those that were never sent, because no connection became free: they are in no
    /// histogram, and a run that has any did not keep its rate.
    pub unsent: u64,
    /// Open loop: requests that found as many in flight as the client may have.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub waited: u64,
    /// Requests that were sent and not awaited, because the run was interrupted.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub abandoned: u64,
    /// Open loop: by how much a percentile up to the 99th may be off because of this client, ns: it was late to send and
    /// to read (99.9th percentile each), and values are kept to 0.1 %.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error_ns: Option<u64>,
    pub classes: Vec<ClassResult>,
    /// The streams of `--listens`. One is `ok` if it is open at the end, and has not failed while
    /// measuring.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub streams: Vec<ClassResult>,
    /// How the attempts to open a session ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub session_openings: Vec<ClassResult>,
    /// How the attempts to end a session after `--session-calls` ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub session_ends: Vec<ClassResult>,
    /// Open loop: the latency of some call kept growing, because the target could not keep up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_backlog: bool,
    /// The requests of each call, if the mix has several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub calls: Vec<CallResult>,
    /// The requests to each target, in their order.
    pub targets: Vec<TargetResult>,
    /// Latency of every class together.
    pub latency: Histogram,
    /// From the intended to the actual send: how far behind its schedule the client was.
    pub late: Histogram,
    /// From the send to the first byte of a streamed (SSE) reply, where there were any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_event: Option<Histogram>,
    /// Progress notifications that came.
    pub progress_events: u64,
    pub listen_events: u64,
    /// Body bytes out and in.
    pub bytes_sent: u64,
    pub bytes_received: u64,
    pub connects: u64,
    pub sessions: u64,
    /// The tools in the lists of all visits together.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub tools_listed: u64,
    /// Second by second; the last one may be a part of one.
    pub series: Vec<Second>,
    pub client: Client,
    /// The processes of `--process` that ran until the end of the round.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub processes: Vec<Process>,
    /// The first few texts of what went wrong, for people.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub samples: Vec<Sample>,
}

impl Round {
    /// How many requests ended in one of these classes.
    pub fn count(&self, wanted: impl Fn(Class) -> bool) -> u64 {
        count(&self.classes, wanted)
    }

    fn histograms(&self) -> impl Iterator<Item = &Histogram> {
        let whole = [&self.latency, &self.late].into_iter();
        let classes = [
            &self.classes,
            &self.streams,
            &self.session_openings,
            &self.session_ends,
        ];
        whole
            .chain(&self.first_event)
            .chain(classes.into_iter().flatten().map(|class| &class.latency))
            .chain(self.calls.iter().map(|call| &call.latency))
            .chain(self.targets.iter().map(|target| &target.latency))
    }
}

fn count(classes: &[ClassResult], wanted: impl Fn(Class) -> bool) -> u64 {
    let classes = classes.iter().filter(|class| wanted(class.class));
    classes.fold(0, |sum, class| sum.saturating_add(class.count))
}

fn is_zero(n: &u64) -> bool {
    *n == 0
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct ClassResult {
    pub class: Class,
    /// Within it: a denial's code, an HTTP status, a JSON-RPC code, the kind of transport error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    pub count: u64,
    pub latency: Histogram,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct TargetResult {
    /// Its place in [`Document::targets`].
    pub target: usize,
    pub classes: BTreeMap<Class, u64>,
    pub latency: Histogram,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct Second {
    /// Counted from 0 at the start of measuring.
    pub second: u32,
    pub sent: u64,
    /// Requests that ended, by class.
    pub done: BTreeMap<Class, u64>,
    pub in_flight: u64,
    /// Median latency of those that ended, ns; 0 without any.
    pub p50_ns: u64,
    /// 99th percentile, ns.
    pub p99_ns: u64,
    pub max_ns: u64,
}

impl Second {
    pub fn total(&self) -> u64 {
        self.done.values().sum()
    }
}

/// What the client used while measuring, and whether it was in its own way.
#[derive(Clone, Debug, Default, Serialize, Deserialize, PartialEq)]
pub struct Client {
    /// Seconds of processor time in user mode.
    pub cpu_user_s: f64,
    /// Seconds of processor time in the kernel.
    pub cpu_system_s: f64,
    /// Processor time a request, µs.
    pub cpu_us_request: f64,
    /// The busiest thread's share of one processor, 0 to 1.
    pub busiest: f64,
    /// Highest resident memory, bytes.
    pub rss_bytes_max: u64,
    /// Whether the client was the bottleneck: then the figures describe it and not the target.
    pub bottleneck: bool,
    /// The reason, as a sentence; also where it was not.
    pub verdict: String,
}

/// What another process used while measuring.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Process {
    pub name: String,
    pub pid: u32,
    /// Processor time, seconds.
    pub cpu_s: f64,
    /// Processor time a request, µs.
    pub cpu_us_request: f64,
    /// Resident memory at the end, bytes.
    pub rss_bytes: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Sample {
    pub class: Class,
    pub target: usize,
    /// What was seen, at most a few hundred bytes.
    pub text: String,
}

/// The search for the highest rate.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct Ramp {
    pub slo: String,
    /// In the order in which they were tried; each has a round of the same index.
    pub steps: Vec<RampStep>,
    /// The highest rate that met it, requests a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_met: Option<f64>,
    /// The lowest rate that did not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_failed: Option<f64>,
    /// What to make of it, as a sentence.
    pub verdict: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, PartialEq)]
pub struct RampStep {
    pub rate: f64,
    pub met: bool,
    /// What failed, or what was measured.
    pub why: String,
}

impl Document {
    /// Reads a document.
    ///
    /// # Errors
    /// A sentence: it is no JSON, of another shape, or of a format that this program does not know.
    pub fn from_json(text: &str) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Format {
            format: u32,
        }
        let Format { format } = serde_json::from_str(text)
            .map_err(|e| format!("this is no result of tollgate-loadtest: {e}"))?;
        if format != FORMAT {
            return Err(format!(
                "its format is {format} and this program reads {FORMAT}: use the tollgate-loadtest that wrote it"
            ));
        }
        let document: Self =
            serde_json::from_str(text).map_err(|e| format!("the result cannot be read: {e}"))?;
        for histogram in document.rounds.iter().flat_map(Round::histograms) {
            histogram
                .check()
                .map_err(|e| format!("the result contradicts itself: {e}"))?;
        }
        Ok(document)
    }

    /// The document as JSON on one line.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIXTURE: &str = include_str!("../tests/data/result.json");

    #[test]
    fn the_fixture_is_read_and_written_without_a_loss() {
        let document = Document::from_json(FIXTURE).unwrap();
        let again = Document::from_json(&document.to_json()).unwrap();
        assert_eq!(document, again);
        let written: serde_json::Value = serde_json::from_str(&document.to_json()).unwrap();
        let read: serde_json::Value = serde_json::from_str(FIXTURE).unwrap();
        assert_eq!(written, read);
    }

    #[test]
    fn another_format_is_refused_with_advice() {
        let error = Document::from_json(r#"{"format":2}"#).unwrap_err();
        assert!(error.contains("format is 2"), "{error}");
        assert!(Document::from_json("[]").is_err());
    }

    #[test]
    fn a_histogram_that_contradicts_itself_is_refused() {
        let with = |buckets: serde_json::Value, count: u64| {
            let mut document: serde_json::Value = serde_json::from_str(FIXTURE).unwrap();
            let latency = &mut document["rounds"][0]["classes"][0]["latency"];
            latency["buckets"] = buckets;
            latency["count"] = count.into();
            Document::from_json(&document.to_string())
        };
        assert!(with(serde_json::json!([[1, 2], [3, 4]]), 6).is_ok());
        for (buckets, count) in [
            (serde_json::json!([[1, 2], [3, 4]]), 7),
            (serde_json::json!([[3, 2], [3, 4]]), 6),
            (serde_json::json!([[1, u64::MAX], [3, 4]]), 3),
        ] {
            let error = with(buckets, count).unwrap_err();
            assert!(error.contains("contradicts itself"), "{error}");
        }
    }

    #[test]
    fn class_names_are_those_of_the_json() {
        for class in Class::ALL {
            let json = serde_json::to_string(&class).unwrap();
            assert_eq!(json, format!("\"{}\"", class.name()));
        }
    }
}
