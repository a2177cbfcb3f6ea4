//! `tollgate-loadtest limits`: does a limit hold, exactly, over every node?
//!
//! ```text
//!   border                                                         border
//!     │ guard │ as many calls as it takes, then a probe now and then │ guard │
//!     └───────┴──────────────────────────────────────────────────────┴───────┘
//! drive.rs sends; views.rs reads the upstream's record and the audit logs; verdict.rs compares with the maximum
//! ```

mod drive;
mod rolling;
mod sessions;
mod timeline;
mod verdict;
mod views;

use self::{
    drive::{Counts, Key, Window},
    sessions::SessionTrial,
    views::{Audit, Record},
};
use crate::{
    format, live, machine,
    plan::{Plan, args::TargetArgs, call::Call, text},
    preflight,
    progress::{Phase, Progress},
    result::{LimitKey, LimitWindow, Limits, Mode, Verdict},
    run,
};
use loadtest_server::unix_ms;
use std::{
    path::PathBuf,
    process::ExitCode,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};
use tokio::sync::watch;

/// Clocks apart from offsets: replies on their way, timers, scheduling.
const GUARD_MS: u64 = 500;
/// Of a window at least this must be left between the guards.
const OPEN_MS_MIN: u64 = 200;
/// Between two reports of the progress.
const PROGRESS_EVERY: Duration = Duration::from_millis(200);

/// Test a limit: send more calls than it allows and count those that were admitted
///
/// Example:
///   tollgate-loadtest limits http://127.0.0.1:8080/mcp --tool echo --max 30 --window minute
///
/// Beside agents that keep their session, one opens a session for each call, as some frameworks
/// do. A limit that counts for each session therefore fails. --session-calls chooses one way.
///
/// Exit status: 0 = exactly the maximum in every conclusive window, 1 = more, 3 = fewer although
/// more were sent, 4 = no window was conclusive, 2 = the test could not start.
#[derive(Clone, Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// The tool that the limit is on
    #[arg(long, help_heading = "The limit")]
    pub tool: String,
    /// Its arguments, with placeholders as for `run --call`
    #[arg(
        long,
        default_value = "{}",
        value_name = "JSON",
        help_heading = "The limit"
    )]
    pub args: String,
    /// How many calls each key may have admitted in a window
    #[arg(long, help_heading = "The limit")]
    pub max: u64,
    /// second, minute, hour, day or a duration; windows are aligned to the epoch
    #[arg(long, value_parser = text::window, help_heading = "The limit")]
    pub window: Duration,
    /// The limit is rolling: send without a pause from just before a border, and judge every span
    #[arg(long, conflicts_with_all = ["record", "audit"], help_heading = "The limit")]
    pub rolling: bool,
    /// How many whole windows to test
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..), help_heading = "The limit")]
    pub windows: u32,
    /// The argument whose value the limit is keyed by; every grant sends --keys values of it
    #[arg(
        long,
        value_name = "NAME",
        requires = "keys",
        help_heading = "The limit"
    )]
    pub key_argument: Option<String>,
    /// How many values of --key-argument
    #[arg(long, value_name = "N", requires = "key_argument", value_parser = clap::value_parser!(u32).range(1..=10_000), help_heading = "The limit")]
    pub keys: Option<u32>,
    /// Connections of each key to each target
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..), help_heading = "Load")]
    pub connections: u16,
    /// Send at least this many times the maximum
    #[arg(long, default_value_t = 2.0, help_heading = "Load")]
    pub overdrive: f64,
    /// The test server's record, e.g. http://127.0.0.1:7430/record: calls are then marked with a call_id argument
    #[arg(long, value_name = "URL", help_heading = "Views")]
    pub record: Option<String>,
    /// A gateway's audit log; may be repeated. Grants' names must be those of the log
    #[arg(long, value_name = "FILE", help_heading = "Views")]
    pub audit: Vec<PathBuf>,
    #[command(flatten)]
    pub target: TargetArgs,
}

/// Runs it.
///
/// # Errors
/// A sentence that says what to do.
pub fn run(args: &Args) -> Result<ExitCode, String> {
    if args.overdrive.is_nan() || args.overdrive < 1.0 {
        return Err(
            "--overdrive must be at least 1: a limit that is not reached shows nothing".into(),
        );
    }
    let mut plan = args
        .target
        .plan(vec![Call::tool(&args.tool, &args.args)?])?;
    let info = preflight::check_targets(&plan, args.target.protocol()?, args.target.unlisted)?;
    plan.protocol = info.protocol.clone();
    let audits: Result<Vec<Audit>, String> = args.audit.iter().map(|p| Audit::open(p)).collect();
    let mut audits = audits?;
    let record = match &args.record {
        Some(url) => Some(Record::new(url, &plan)?),
        None => None,
    };
    let keys = keys(args, &plan);
    plan.workers = keys.len() * usize::from(args.connections);
    let connections = (plan.workers + keys.len()) * plan.endpoints.len();
    machine::raise_descriptors(connections as u64 + 64)?;
    let sessions = SessionTrial::choose(&plan)?;
    let clocks = preflight::clocks(&plan)?;
    let guard_ms = if args.rolling { 0 } else { guard(&clocks) };
    let window_ms = args.window.as_millis() as u64;
    if !args.rolling && window_ms < 2 * guard_ms + OPEN_MS_MIN {
        return Err(format!(
            "windows of {window_ms} ms are too short: {guard_ms} ms before and after each border nothing is sent (500 ms \
             and the clocks' difference). Use windows of {} ms or more{}",
            2 * guard_ms + OPEN_MS_MIN,
            if guard_ms > 2 * GUARD_MS {
                ", or set the clocks right"
            } else {
                ""
            }
        ));
    }
    let plan = Arc::new(plan);
    run::interrupt(&plan)?;
    let mut document = run::blank(&args.target, &plan, &info);
    for (target, clock) in document.targets.iter_mut().zip(&clocks) {
        target.clock = clock.offset().or(target.clock);
    }
    document.config = args.target.config(&plan, Mode::Limits);
    let windows = live::during(|progress| {
        let driver =
            drive::LimitDriver::new(args, plan.clone(), sessions.reconnecting.clone(), &keys);
        drive_all(args, &plan, driver, guard_ms, progress)
    })?;
    let executed = match &record {
        Some(record) => Some(record.read()?),
        None => None,
    };
    for audit in &mut audits {
        audit.read()?;
    }
    document.interrupted = plan.interrupted.load(Relaxed);
    let mut limits = evaluate(args, &keys, &windows, guard_ms, executed.as_ref(), &audits);
    sessions.describe(&mut limits);
    document.limits = Some(limits);
    run::finish(&document, args.target.out.as_deref())?;
    let verdict = document.limits.as_ref().map(|l| l.verdict);
    Ok(ExitCode::from(match verdict {
        Some(Verdict::Exact) => 0,
        Some(Verdict::Over) => 1,
        Some(Verdict::Short) => 3,
        Some(Verdict::Inconclusive) | None => 4,
    }))
}

fn guard(clocks: &[preflight::Clock]) -> u64 {
    let apart = clocks.iter().filter_map(|c| c.offset());
    let apart = apart.map(|o| o.offset_ms.unsigned_abs() + o.error_ms).max();
    GUARD_MS + apart.unwrap_or(0)
}

/// Every grant, with every value of the key's argument.
fn keys(args: &Args, plan: &Plan) -> Vec<Key> {
    let mut keys = Vec::new();
    for grant in 0..plan.grants.len().max(1) {
        let name = plan.grants.get(grant).map_or("anybody", |g| &g.name);
        match (&args.key_argument, args.keys) {
            (Some(argument), Some(count)) => {
                for n in 0..count {
                    keys.push(Key {
                        name: format!("{name} {argument}=k{n}"),
                        grant,
                        member: format!(r#""{argument}":"k{n}""#),
                    });
                }
            }
            _ => keys.push(Key {
                name: name.to_owned(),
                grant,
                member: String::new(),
            }),
        }
    }
    keys
}

type Driven = Vec<(Window, Vec<Counts>)>;

fn drive_all(
    args: &Args,
    plan: &Arc<Plan>,
    mut driver: drive::LimitDriver<'_>,
    guard_ms: u64,
    progress: &watch::Sender<Progress>,
) -> Result<Driven, String> {
    let runtime = machine::runtime()?;
    let local = tokio::task::LocalSet::new();
    let window_ms = args.window.as_millis() as u64;
    local.block_on(&runtime, async move {
        let mut driven = Vec::new();
        // A fixed window shows that it is none by a burst on both sides of its border.
        let (count, spans, lead_ms) = if args.rolling {
            (1, args.windows, (window_ms / 4).min(2_000))
        } else {
            (args.windows, 1, 0)
        };
        let first = (unix_ms() + lead_ms) / window_ms + 1;
        for number in 0..u64::from(count) {
            let starts_ms = (first + number) * window_ms - lead_ms;
            let window = Window {
                number,
                starts_ms,
                ends_ms: starts_ms + window_ms * u64::from(spans),
                guard_ms,
            };
            wait(plan, &window, count, progress).await;
            if plan.interrupted.load(Relaxed) {
                break;
            }
            let sender = progress.clone();
            let report = move |counts: &[Counts]| {
                sender.send_replace(progress_of(&window, count, counts));
            };
            let counts = driver.window(&window, PROGRESS_EVERY, report).await?;
            driven.push((window, counts));
        }
        driver.end().await;
        Ok(driven)
    })
}

/// Until the guard after the window's border is over.
async fn wait(plan: &Plan, window: &Window, of: u32, progress: &watch::Sender<Progress>) {
    let until = window.starts_ms + window.guard_ms;
    while unix_ms() < until && !plan.interrupted.load(Relaxed) {
        let left = until.saturating_sub(unix_ms());
        progress.send_replace(Progress {
            phase: Phase::Waiting,
            name: format!("window {} of {of}", window.number + 1),
            note: Some(format!(
                "for {} UTC, when a whole window begins (in {} s)",
                format::time_of_day(window.starts_ms),
                left.div_ceil(1000)
            )),
            ..Progress::default()
        });
        tokio::time::sleep(PROGRESS_EVERY.min(Duration::from_millis(left))).await;
    }
}

fn progress_of(window: &Window, of: u32, counts: &[Counts]) -> Progress {
    use crate::result::Class;
    let sum = |f: fn(&LimitWindow) -> u64| counts.iter().map(|c| f(&c.window)).sum::<u64>();
    let done = [
        (Class::Ok, sum(|c| c.admitted)),
        (Class::Denied, sum(|c| c.refused + c.unavailable)),
        (Class::Transport, sum(|c| c.unknown)),
    ];
    Progress {
        phase: Phase::Measuring,
        name: format!("window {} of {of}", window.number + 1),
        elapsed_s: unix_ms().saturating_sub(window.starts_ms) as f64 / 1e3,
        total_s: Some((window.ends_ms - window.starts_ms) as f64 / 1e3),
        sent: sum(|c| c.sent),
        done: done.into_iter().filter(|(_, n)| *n > 0).collect(),
        ..Progress::default()
    }
}

fn evaluate(
    args: &Args,
    keys: &[Key],
    windows: &Driven,
    guard_ms: u64,
    executed: Option<&views::Executed>,
    audits: &[Audit],
) -> Limits {
    let many = args.keys.is_some_and(|n| n > 1);
    let window = |at: usize, key: &Key, (window, counts): &(Window, Vec<Counts>)| {
        let counts = counts.get(at).cloned().unwrap_or_default();
        let mut result = LimitWindow {
            starts_ms: window.starts_ms,
            ends_ms: window.ends_ms,
            admitted_upstream: executed.map(|e| e.count(at, window.number)),
            // Audit lines have no values of arguments: keys of one grant cannot be distinguished in them.
            admitted_audit: (!audits.is_empty() && !many).then(|| {
                let name = key.name.split(' ').next().unwrap_or_default();
                let (from, to) = (window.starts_ms, window.ends_ms);
                audits
                    .iter()
                    .map(|a| a.charged(name, &args.tool, from, to))
                    .sum()
            }),
            ..counts.window.clone()
        };
        let span_ms = args.rolling.then_some(args.window.as_millis() as u64);
        if let Some(span_ms) = span_ms {
            result.admitted = rolling::fullest_span(&counts.admitted, span_ms);
        }
        result.admitted_over_time =
            timeline::of(&counts.admitted, window.starts_ms..window.ends_ms, span_ms);
        (result.verdict, result.why) = verdict::evaluate(&result, args.max, &counts);
        result
    };
    let keys: Vec<LimitKey> = keys
        .iter()
        .enumerate()
        .map(|(at, key)| LimitKey {
            key: key.name.clone(),
            windows: windows.iter().map(|w| window(at, key, w)).collect(),
        })
        .collect();
    let (verdict, sentence) = if args.rolling {
        let counts = windows.iter().flat_map(|(_, counts)| counts);
        rolling::overall(
            &keys,
            args.max,
            counts.map(|own| own.window.admitted).sum(),
            args.windows,
        )
    } else {
        verdict::overall(&keys, args.max, guard_ms)
    };
    Limits {
        tool: args.tool.clone(),
        max: args.max,
        window_ms: args.window.as_millis() as u64,
        guard_ms,
        upstream_record: executed.is_some(),
        audit_logs: args.audit.iter().map(|p| p.display().to_string()).collect(),
        rolling: args.rolling,
        sessions: None,
        keys,
        verdict,
        sentence,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_guard_grows_by_the_most_that_any_clock_can_be_off() {
        let mut clocks: [preflight::Clock; 2] = Default::default();
        assert_eq!(guard(&clocks), 500);
        // This clock is between 90 and 110 ms ahead.
        clocks[1].add_date(6, 6_889, 6_890);
        clocks[1].add_date(7, 6_909, 6_910);
        assert_eq!(guard(&clocks), 610);
    }
}
