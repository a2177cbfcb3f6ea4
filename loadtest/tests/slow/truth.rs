//! What a run prints is what its server has seen, whatever mixture of trouble that has.
//!
//! A seed draws a server with latencies, hangs, errors and refused streams, a mix with denials, a
//! load and an objective. `TOLLGATE_TEST_LOADTEST` names the load tester of another release.

use crate::program::{measured, run, start, words};
use loadtest::result::{Document, Histogram, Round};
use loadtest_server::{Behavior, Delay, Fault, Options, Outcome, Rng, Running};
use std::{process::Command, time::Duration};

const SEEDS: u64 = 16;
const SECONDS: f64 = 2.0;
/// A good call, one that looks denied, and one that gets 429.
const MIX: [(&str, &str); 3] = [
    ("echo", r#"*8 {"message":"hi"}"#),
    ("fail", r#" {"message":"POLICY DENIED"}"#),
    ("http_status", r#" {"status":429}"#),
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Load {
    Closed,
    Open,
    /// So many calls are in flight that they need more than 256 connections.
    SlowTool,
    /// Its connections allow at most 40 of its 100 calls a second.
    Backlog,
}

#[derive(Debug)]
struct Case {
    seed: u64,
    load: Load,
    behavior: Behavior,
    calls: usize,
    has_sessions: bool,
    streams: u64,
    refuses_streams: bool,
    /// The percentage of errors that `--expect` allows, and its bound on the median.
    objective: Option<(u64, &'static str)>,
}

impl Case {
    fn generate(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let mut one_in = |count| rng.below(count) == 0;
        let load = match seed % 8 {
            0 | 4 => Load::Closed,
            1 => Load::SlowTool,
            2 | 6 => Load::Backlog,
            _ => Load::Open,
        };
        let ms = Duration::from_millis;
        let behavior = Behavior {
            delay: match load {
                Load::SlowTool => Delay::Fixed(ms(3_000)),
                Load::Backlog => Delay::Fixed(ms(50)),
                Load::Closed | Load::Open => Delay::Uniform(ms(20), ms(80)),
            },
            hang_rate: if load == Load::Open && !one_in(3) {
                0.03
            } else {
                0.0
            },
            error_rate: if one_in(2) { 0.1 } else { 0.0 },
            reject_rate: if one_in(3) { 0.05 } else { 0.0 },
            seed,
            ..Behavior::default()
        };
        let has_sessions = load != Load::SlowTool && one_in(3);
        let objective = (
            if one_in(3) { 0 } else { 60 },
            if one_in(4) { "1ms" } else { "1h" },
        );
        Self {
            seed,
            load,
            behavior,
            calls: if one_in(2) { 1 } else { MIX.len() },
            has_sessions,
            streams: if one_in(3) { 0 } else { 5 },
            refuses_streams: !has_sessions && one_in(2),
            objective: (seed >= SEEDS / 2).then_some(objective),
        }
    }

    fn arguments(&self) -> Vec<String> {
        let load = match self.load {
            Load::Closed => "--workers 4",
            Load::Open => "--rate 100",
            Load::SlowTool => "--rate 150",
            Load::Backlog => "--rate 100 --connections 2",
        };
        let sessions = if self.has_sessions { 1 } else { 0 };
        let mut words = format!(
            "{load} --duration {SECONDS}s --warm-up 0s --timeout 15s --threads 2 --listens {} --session-calls {sessions}",
            self.streams
        );
        if let Some((percent, median)) = self.objective {
            words += &format!(" --expect p50<{median},errors<{percent}%");
        }
        let mut words: Vec<_> = words.split(' ').map(str::to_owned).collect();
        for (tool, rest) in &MIX[..self.calls] {
            words.extend(["--call".to_owned(), format!("{tool}{rest}")]);
        }
        words
    }
}

struct Trial {
    case: Case,
    server: Running,
    printed: String,
    code: Option<i32>,
    round: Round,
    faults: Vec<String>,
}

#[test]
fn every_figure_of_a_run_agrees_with_the_record_of_its_server() {
    let faults: String = std::thread::scope(|scope| {
        let trials: Vec<_> = (0..SEEDS)
            .map(|seed| scope.spawn(move || faults_of(Case::generate(seed))))
            .collect();
        trials
            .into_iter()
            .map(|trial| trial.join().unwrap())
            .collect()
    });
    assert!(faults.is_empty(), "{faults}");
}

fn faults_of(case: Case) -> String {
    let server = start(Options {
        behavior: case.behavior,
        ..Options::default()
    });
    server.fault(
        "subscriptions/listen",
        case.refuses_streams.then_some(Fault::ServerError),
    );
    let out = tempfile::NamedTempFile::new().unwrap();
    let program = std::env::var("TOLLGATE_TEST_LOADTEST");
    let output = Command::new(
        program
            .as_deref()
            .unwrap_or(env!("CARGO_BIN_EXE_tollgate-loadtest")),
    )
    .args([
        "run",
        &server.url(),
        "--seed",
        &case.seed.to_string(),
        "--out",
    ])
    .arg(out.path())
    .args(case.arguments())
    .output()
    .unwrap();
    let Ok(mut document) = Document::from_json(&std::fs::read_to_string(&out).unwrap()) else {
        return format!("\n{case:?}: {}\n", String::from_utf8_lossy(&output.stderr));
    };
    let mut trial = Trial {
        case,
        server,
        printed: String::from_utf8(output.stdout).unwrap(),
        code: output.status.code(),
        round: document.rounds.remove(0),
        faults: Vec::new(),
    };
    trial.check_counts();
    trial.check_rates();
    trial.check_latencies();
    trial.check_exit_code();
    if trial.faults.is_empty() {
        return String::new();
    }
    format!(
        "\n{:?}\n  {}\n{}",
        trial.case,
        trial.faults.join("\n  "),
        trial.printed
    )
}

impl Trial {
    fn expect(&mut self, holds: bool, fault: String) {
        if !holds {
            self.faults.push(fault);
        }
    }

    /// The sum of the counts in the printed rows that begin with this name.
    fn printed_count(&self, row: &str) -> u64 {
        let rows = self
            .printed
            .lines()
            .filter_map(|line| line.strip_prefix(&format!("  {row}  ")));
        let count = |cells: &str| {
            cells
                .split("  ")
                .find_map(|cell| cell.trim().replace(',', "").parse::<u64>().ok())
        };
        rows.filter_map(count).sum()
    }

    /// The calls of this tool with this outcome at the server.
    fn recorded(&self, tool: Option<&str>, outcomes: &[Outcome]) -> u64 {
        let calls = self.server.recorder().calls().into_iter();
        let calls = calls.filter(|call| tool.is_none_or(|tool| call.tool == tool));
        calls
            .filter(|call| outcomes.contains(&call.outcome))
            .count() as u64
    }

    fn check_counts(&mut self) {
        let total = self.server.recorder().total();
        let streams = self.case.streams;
        let refused = if self.case.refuses_streams {
            streams
        } else {
            0
        };
        let hung = [Outcome::Running, Outcome::Cancelled];
        let mut expected = vec![
            (vec!["ok"], self.recorded(None, &[Outcome::Done])),
            (
                vec!["tool_error", "denied"],
                self.recorded(None, &[Outcome::Failed]),
            ),
            (
                vec!["rejected", "rate_limited"],
                self.recorded(None, &[Outcome::Rejected]),
            ),
            (vec!["timeout"], self.recorded(None, &hung)),
            (vec!["stream ok"], streams - refused),
            (vec!["stream server_error"], refused),
            (
                vec!["session ok"],
                if self.case.has_sessions { total } else { 0 },
            ),
        ];
        let mix = if self.case.calls > 1 { &MIX[..] } else { &[] };
        for (tool, _) in mix {
            let calls = self.server.recorder().calls().into_iter();
            expected.push((
                vec![tool],
                calls.filter(|call| call.tool == *tool).count() as u64,
            ));
        }
        for (rows, count) in expected {
            let printed: u64 = rows.iter().map(|row| self.printed_count(row)).sum();
            self.expect(
                printed == count,
                format!("{rows:?}: {printed} printed, {count} at the server"),
            );
        }
        let sessions = self.server.sessions().len();
        self.expect(sessions == 0, format!("{sessions} sessions remain"));
    }

    /// Each bound follows from the measured delays, so a busy machine only widens it.
    fn check_rates(&mut self) {
        let [answered, sent] = ["Requests a second: ", "Sent a second: "].map(|label| {
            let (_, rest) = self.printed.split_once(label).unwrap_or_default();
            rest.split_whitespace()
                .next()
                .map_or(0.0, |rate| rate.parse::<f64>().unwrap())
        });
        let total = self.server.recorder().total() as f64;
        let answers =
            self.recorded(None, &[Outcome::Done, Outcome::Failed, Outcome::Rejected]) as f64;
        let seconds = |ns: u64| ns as f64 / 1e9;
        let latency = self.answers();
        let growth_s = seconds(latency.max - latency.min);
        // A trend takes its sharpest rise, half as much again as the whole, from a step in the
        // middle.
        let extra_s = match self.case.load {
            // Its last calls end after the load, and their time counts.
            Load::Closed => seconds(latency.max),
            _ => seconds(self.round.late.max),
        };
        let least = answers / (SECONDS + extra_s.max(1.5 * growth_s));
        let most = if self.case.load == Load::Backlog {
            50.0
        } else {
            answers / SECONDS
        };
        let is_within = |rate, least: f64, most: f64| (least * 0.99..=most * 1.01).contains(&rate);
        self.expect(
            is_within(answered, least, most),
            format!("{answered} answers a second, not {least} to {most}"),
        );
        let least = total / (SECONDS + extra_s);
        let most = if self.case.load == Load::Backlog {
            50.0
        } else {
            total / SECONDS
        };
        self.expect(
            is_within(sent, least, most),
            format!("{sent} sent a second, not {least} to {most}"),
        );
        let has_waited = self.printed.contains("found every connection busy");
        self.expect(
            has_waited == (self.case.load == Load::Backlog),
            format!("waited: {has_waited}"),
        );
    }

    fn answers(&self) -> Histogram {
        let answers = self
            .round
            .classes
            .iter()
            .filter(|class| class.class.is_answer());
        answers.fold(Histogram::default(), |all, class| {
            all.merged(&class.latency)
        })
    }

    /// `agreement.rs` has the upper bound, which needs the server's own delays.
    fn check_latencies(&mut self) {
        let seen = self.answers();
        let recorded = self.server.recorder().latency();
        for quantile in [0.5, 0.9, 0.99] {
            let seen = seen.quantile(quantile);
            let recorded = recorded.quantile(quantile);
            self.expect(
                seen >= recorded - recorded / 500,
                format!("{quantile}: {seen} ns, but {recorded} at the server"),
            );
        }
    }

    fn check_exit_code(&mut self) {
        let total = self.server.recorder().total();
        let failed = total - self.recorded(None, &[Outcome::Done]);
        let is_met = self.case.objective.is_none_or(|(percent, median)| {
            (failed == 0 || failed * 100 < percent * total)
                && median == "1h"
                && !(self.case.refuses_streams && self.case.streams > 0)
                && self.case.load != Load::Backlog
                // A busy machine can cause one too.
                && !self.round.has_backlog
        });
        self.expect(
            self.code == Some(i32::from(!is_met)),
            format!("exit code {:?}", self.code),
        );
    }
}

#[test]
fn a_closed_loop_counts_the_time_of_its_last_calls_and_those_that_hang_since_the_warm_up() {
    let server = |behavior| {
        start(Options {
            behavior,
            ..Options::default()
        })
    };
    let slow = server(Behavior {
        delay: Delay::Fixed(Duration::from_secs(2)),
        ..Behavior::default()
    });
    let round = measured(&slow, &words("--workers 4 --duration 1s"));
    assert!(
        round.answered_second(|_| true) <= 2.0,
        "{:?}",
        round.lengths
    );

    let hanging = server(Behavior {
        hang_rate: 1.0,
        ..Behavior::default()
    });
    let options = format!(
        "{} --workers 2 --warm-up 2s --duration 1s --timeout 4s",
        hanging.url()
    );
    let round = run(&words(&options)).1.unwrap().rounds.remove(0);
    assert_eq!(round.failed_requests().failed, 2);
}

#[test]
fn a_search_meets_no_rate_at_which_calls_fail() {
    let server = start(Options::default());
    let options = "--slo p99<1h --rate 4 --duration 500ms --warm-up 0s --call";
    let arguments = words(options);
    let denied = r#"fail {"message":"POLICY DENIED"}"#;
    let (output, document) = run(&[&[&*server.url()], &arguments[..], &[denied]].concat());
    let ramp = document.unwrap().ramp.unwrap();
    assert_eq!((output.status.code(), ramp.rate_met), (Some(1), None));
    assert!(ramp.verdict.contains("denied"), "{}", ramp.verdict);
}
