//! `tollgate-loadtest run`.

use crate::{
    drive::{Driver, RoundSpec},
    live, machine,
    objective::Objective,
    plan::{
        Plan,
        args::TargetArgs,
        call::Call,
        text::{self, Pause},
    },
    preflight::{self, TargetInfo},
    progress::Progress,
    ramp,
    report::{self, model},
    result::{Class, Config, Document, Expectation, FORMAT, Mode, Ramp, Round, Step, Target},
    sys::IN_FLIGHT,
};
use loadtest_server::unix_ms;
use std::{
    path::Path,
    process::ExitCode,
    sync::{Arc, atomic::Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};
use tokio::sync::watch;

/// Files that a run has open beside its connections, with those of its threads.
const FILES_BESIDES: usize = 256;
/// Programs that start others (`timeout`, `npm`) pass on a signal that these received too: within
/// this time it counts once.
const AGAIN: Duration = Duration::from_millis(300);
/// Workers of a closed loop without `--workers`.
const WORKERS: usize = 16;

/// Measure MCP endpoints
///
/// Examples:
///   tollgate-loadtest run http://127.0.0.1:8080/mcp --workers 32 --duration 10s
///   tollgate-loadtest run http://127.0.0.1:8080/mcp --rate 2000 --call 'echo {"message":"hello"}'
///   tollgate-loadtest run http://127.0.0.1:8080/mcp --rate 500 --expect 'p99<50ms,errors<0.1%'
///   tollgate-loadtest run http://127.0.0.1:8080/mcp --slo 'p99<5ms,errors<0.1%'
///   tollgate-loadtest run http://127.0.0.1:8080/mcp --visits --protocol 2025-11-25 --grants grants.txt
///   tollgate-loadtest run http://127.0.0.1:8080/mcp http://127.0.0.1:8081/mcp --grants grants.txt --pause 2s..6s
///
/// Without --rate, --pause, --steps or --slo it is a closed loop: each of the --workers sends its
/// next request after the reply to the last one. In an open loop latencies count from when a
/// request was due.
#[derive(Clone, Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// What to call: `NAME[*WEIGHT] [ARGUMENTS]`; may be repeated. NAME is a tool, or a method such as tools/list. ARGUMENTS
    /// is a JSON object with placeholders {{seq}}, {{text:10..200}}, {{int:1..9}}, {{pick:a|b}}, or @FILE with one object a line
    #[arg(short, long = "call", value_name = "CALL", help_heading = "Load")]
    pub calls: Vec<String>,
    /// Measure whole visits: an agent opens a session at every URL, lists the tools, makes its calls and ends the
    /// sessions. Each visit takes the next grant. Workers, rates, counts and latencies are then those of visits
    #[arg(long, conflicts_with_all = ["sessions", "session_calls", "balance"], help_heading = "Load")]
    pub visits: bool,
    /// The calls of one visit, over all URLs together
    #[arg(long, default_value_t = 20, value_name = "N", requires = "visits", value_parser = clap::value_parser!(u32).range(..=100_000), help_heading = "Load")]
    pub visit_calls: u32,
    /// Closed loop: requests in flight [default: 16]
    #[arg(short, long, value_parser = clap::value_parser!(u32).range(1..=100_000), conflicts_with_all = ["rate", "steps", "slo"], help_heading = "Load")]
    pub workers: Option<u32>,
    /// Open loop: requests a second; with --slo the rate to begin with
    #[arg(short, long, value_parser = rate, help_heading = "Load")]
    pub rate: Option<f64>,
    /// Open loop: every grant calls again and again, after random pauses in this range, such as
    /// 2s..6s. A pause counts from when the grant's last call was due
    #[arg(long, value_parser = text::pause, value_name = "MIN..MAX", requires = "grants", conflicts_with_all = ["workers", "rate", "steps", "slo", "poisson", "visits"], help_heading = "Load")]
    pub pause: Option<Pause>,
    /// Open loop: rates one after the other, RATE:DURATION,…
    #[arg(long, value_parser = text::steps, conflicts_with_all = ["rate", "slo", "duration", "count"], help_heading = "Load")]
    pub steps: Option<Steps>,
    /// Search the highest rate that meets this objective, e.g. p99<5ms,errors<0.1%
    #[arg(long, value_parser = Objective::parse, conflicts_with = "count", help_heading = "Load")]
    pub slo: Option<Objective>,
    /// Exit with 1 unless the run meets this objective, e.g. p99<50ms,errors<0.1%. Latencies are
    /// those of good replies. Every other outcome is an error, and without a condition on errors
    /// none is allowed
    #[arg(long, value_parser = Objective::parse, value_name = "OBJECTIVE", conflicts_with = "slo", help_heading = "Result")]
    pub expect: Option<Objective>,
    /// How long to measure (each step of --slo, each round)  [default: 10s; with --slo 5s]
    #[arg(short, long, value_parser = text::duration, help_heading = "Load")]
    pub duration: Option<Duration>,
    /// How many requests to measure
    #[arg(short = 'n', long, value_parser = clap::value_parser!(u64).range(1..), help_heading = "Load")]
    pub count: Option<u64>,
    /// Load before measuring begins
    #[arg(long, default_value = "1s", value_parser = text::duration, help_heading = "Load")]
    pub warm_up: Duration,
    /// Repeat the measurement; `compare` computes confidence intervals from the rounds
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000), help_heading = "Load")]
    pub rounds: u32,
    /// Open loop: random gaps (exponentially distributed) instead of equal ones
    #[arg(long, help_heading = "Load")]
    pub poisson: bool,
    /// Open loop: never sleep. Costs a whole processor a thread; no request is late because the system woke a thread late
    #[arg(long, help_heading = "Load")]
    pub busy_poll: bool,
    /// Connections to each target. HTTP/1.1, open loop: as many as needed, at most these [default:
    /// 16384, or what `ulimit -Hn` allows]. HTTP/2: [default: 8]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000), help_heading = "Connections")]
    pub connections: Option<u32>,
    /// HTTP/2, open loop: requests in progress at most [default: 16384]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000), help_heading = "Connections")]
    pub in_flight: Option<u32>,
    /// Open loop: requests that may wait for a connection; more are counted as unsent
    #[arg(long, default_value_t = 100_000, help_heading = "Connections")]
    pub queue: usize,
    /// Streams to hold open: subscriptions/listen, or GET of a session
    #[arg(long, default_value_t = 0, help_heading = "Protocol")]
    pub listens: usize,
    /// Request progress notifications
    #[arg(long, help_heading = "Protocol")]
    pub progress: bool,
    /// Compare texts with those that the test server sends: auto = when the target is one
    #[arg(long, value_enum, default_value_t, help_heading = "Protocol")]
    pub check: Check,
    /// Report the processor time and memory of a process, too; may be repeated
    #[arg(long = "process", value_name = "NAME=PID", value_parser = process, help_heading = "Load")]
    pub processes: Vec<(String, u32)>,
    #[command(flatten)]
    pub target: TargetArgs,
}

impl Args {
    /// The requests a second of `--rate`, or the mean of `--pause`.
    fn rate(&self, plan: &Plan) -> Option<f64> {
        let paced = self.pause.map(|pause| pause.rate(plan.grants.len()));
        self.rate.or(paced)
    }
}

/// Steps of `--steps`.
pub type Steps = Vec<Step>;

/// Whether texts are compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Check {
    /// When the target's name is tollgate-upstream or tollgate-demo
    #[default]
    Auto,
    /// Always
    On,
    /// Never: only the form of replies is checked
    Off,
}

fn rate(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(rate) if rate > 0.0 && rate <= 10_000_000.0 => Ok(rate),
        _ => Err("write requests a second, e.g. 500".into()),
    }
}

fn process(text: &str) -> Result<(String, u32), String> {
    let (name, pid) = text.split_once('=').ok_or("write NAME=PID")?;
    let pid: u32 = pid.parse().map_err(|_| "PID is a number")?;
    match machine::process_cpu_s(pid) {
        Some(_) => Ok((name.to_owned(), pid)),
        None => Err(format!("there is no process {pid}")),
    }
}

/// Exit status: 0 measured, 1 no reply was good or the objective was missed, 130 interrupted.
///
/// # Errors
/// A sentence that says what to do.
pub fn run(args: &Args) -> Result<ExitCode, String> {
    let (mut plan, info) = prepare(args)?;
    plan.protocol = info.protocol.clone();
    plan.check = match args.check {
        Check::On => true,
        Check::Off => false,
        Check::Auto => info.servers.iter().all(|s| is_ours(s.as_deref())),
    };
    let plan = Arc::new(plan);
    interrupt(&plan)?;
    let mut document = document(args, &plan, &info);
    eprintln!("{}", announcement(&document.config, &plan));
    let mut driver = Driver::start(plan.clone())?;
    let measured = live::during(|progress| measure(args, args.rate(&plan), &mut driver, progress));
    drop(driver);
    let (rounds, ramp) = measured?;
    document.rounds = rounds;
    document.ramp = ramp;
    document.interrupted = plan.interrupted.load(Relaxed);
    document.expectation = args
        .expect
        .as_ref()
        .map(|objective| expectation(objective, &document));
    finish(&document, args.target.out.as_deref())?;
    let ok = |round: &Round| round.classes.iter().any(|c| c.class == Class::Ok);
    let met = document.ramp.as_ref().is_none_or(|r| r.rate_met.is_some())
        && document
            .expectation
            .as_ref()
            .is_none_or(|expectation| expectation.met);
    Ok(
        match (document.interrupted, document.rounds.iter().any(ok) && met) {
            (true, _) => ExitCode::from(130),
            (false, true) => ExitCode::SUCCESS,
            (false, false) => ExitCode::from(1),
        },
    )
}

/// Repeated rounds are judged together, and each rate of `--steps` by itself.
fn expectation(objective: &Objective, document: &Document) -> Expectation {
    let mut rates = Vec::new();
    for round in &document.rounds {
        if !rates.contains(&round.rate_intended) {
            rates.push(round.rate_intended);
        }
    }
    let mut met = !document.interrupted;
    let mut why = "the run was interrupted".to_owned();
    for rate in rates.iter().take_while(|_| !document.interrupted) {
        let rounds = document
            .rounds
            .iter()
            .filter(|round| round.rate_intended == *rate);
        let finding = objective.judge(&model::together(&rounds.cloned().collect::<Vec<_>>()));
        met = finding.is_met();
        why = match rate {
            Some(rate) if rates.len() > 1 => format!("at {rate}/s, {}", finding.why()),
            _ => finding.why().to_owned(),
        };
        if !met {
            break;
        }
    }
    Expectation {
        objective: objective.text.clone(),
        met,
        why,
    }
}

fn announcement(config: &Config, plan: &Plan) -> String {
    let calls = config
        .mix
        .iter()
        .map(|call| format!("`{} {}`", call.name(), call.arguments));
    let unit = config.unit();
    let visits = config.visit_calls.map_or(String::new(), |calls| {
        format!("visits with {calls} calls of ")
    });
    let pace = match &config.mode {
        Mode::Open { rate } if plan.pause.is_some() => {
            format!(
                "{} grants that pause, about {rate:.1} {unit}s/s, ",
                config.grants
            )
        }
        Mode::Open { rate } => format!("{rate} {unit}s/s, "),
        Mode::Steps { steps } => format!("{} rates, ", steps.len()),
        Mode::Ramp { slo } => format!("the highest rate with {slo}, "),
        Mode::Closed { .. } | Mode::Limits => String::new(),
    };
    format!(
        "Measuring {visits}{} with protocol {}: {pace}at most {} {unit}s in flight",
        calls.collect::<Vec<_>>().join(", "),
        config.protocol,
        plan.workers
    )
}

fn is_ours(server: Option<&str>) -> bool {
    matches!(server, Some("tollgate-upstream" | "tollgate-demo"))
}

fn prepare(args: &Args) -> Result<(Plan, TargetInfo), String> {
    let calls: Result<Vec<Call>, String> = args.calls.iter().map(|c| Call::parse(c)).collect();
    let mut plan = args.target.plan(calls?)?;
    let http2 = args.target.http2;
    let open = args.rate(&plan).is_some() || args.steps.is_some() || args.slo.is_some();
    if args.connections.is_some() && !open && !http2 {
        return Err(
            "in a closed loop over HTTP/1.1 every worker has its own connection: use --workers instead of --connections"
                .into(),
        );
    }
    if args.busy_poll && !open {
        return Err(
            "--busy-poll is for an open loop: add --rate, --pause, --steps or --slo".into(),
        );
    }
    let connections = args.connections.map(|n| n as usize);
    plan.workers = match (open, http2) {
        (false, _) => args.workers.map_or(WORKERS, |n| n as usize),
        (true, false) => connections.unwrap_or_else(|| connections_max(&plan, args.listens)),
        (true, true) => args.in_flight.map_or(IN_FLIGHT, |n| n as usize),
    };
    plan.connections = if http2 {
        connections.unwrap_or(8).min(plan.workers)
    } else {
        1
    };
    let threads = args.target.threads.map_or(machine::cores(), usize::from);
    plan.threads = threads.min(plan.workers);
    plan.queue_max = args.queue;
    plan.poisson = args.poisson;
    plan.pause = args.pause;
    plan.busy_poll = args.busy_poll;
    plan.listens = args.listens;
    plan.progress = args.progress;
    plan.visit_calls = args.visits.then_some(args.visit_calls);
    let info = preflight::check_targets(&plan, args.target.protocol()?, args.target.unlisted)?;
    if plan.calls.is_empty() && plan.visit_calls != Some(0) {
        if !info.tools.iter().any(|t| t == "echo") {
            let listed = match &info.list_error {
                Some(error) => format!("answered tools/list with the error {error}"),
                None => format!("has: {}", info.tools.join(", ")),
            };
            return Err(format!(
                "name a tool: --call 'NAME ARGUMENTS'. {} {listed}",
                args.target.urls.first().map_or("", String::as_str),
            ));
        }
        plan.calls = vec![Call::parse(r#"echo {"message":"{{text:64}}"}"#)?];
    }
    Ok((plan, info))
}

/// The connections to each target that the limit of open files leaves for requests.
fn connections_max(plan: &Plan, streams: usize) -> usize {
    let files = machine::descriptors_max().map_or(usize::MAX, |files| files as usize);
    let spare = files.saturating_sub(streams + FILES_BESIDES);
    (spare / plan.endpoints.len()).clamp(1, IN_FLIGHT)
}

/// Ctrl-C ends the run with what was measured; a second one ends the process.
///
/// # Errors
/// A thread cannot be started.
pub fn interrupt(plan: &Plan) -> Result<(), String> {
    let interrupted = plan.interrupted.clone();
    let listen = move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .build();
        let Ok(runtime) = runtime else { return };
        runtime.block_on(async {
            let mut first: Option<Instant> = None;
            while tokio::signal::ctrl_c().await.is_ok() {
                interrupted.store(true, Relaxed);
                match first {
                    Some(at) if at.elapsed() >= AGAIN => std::process::exit(130),
                    Some(_) => {}
                    None => {
                        first = Some(Instant::now());
                        eprintln!("\nending with what was measured; once more Ctrl-C ends at once");
                    }
                }
            }
        });
    };
    let spawned = thread::Builder::new().name("signals".into()).spawn(listen);
    spawned.map(drop).map_err(|e| format!("cannot start: {e}"))
}

fn measure(
    args: &Args,
    rate: Option<f64>,
    driver: &mut Driver,
    progress: &watch::Sender<Progress>,
) -> Result<(Vec<Round>, Option<Ramp>), String> {
    let usual = Duration::from_secs(if args.slo.is_some() { 5 } else { 10 });
    let by_count = args.count.is_some() && args.duration.is_none();
    let shape = RoundSpec {
        name: String::new(),
        rate,
        warm_up: args.warm_up,
        duration: (!by_count).then(|| args.duration.unwrap_or(usual)),
        count: args.count,
        processes: args.processes.clone(),
    };
    if let Some(slo) = &args.slo {
        return ramp::search(slo, &shape, driver, progress).map(|(r, ramp)| (r, Some(ramp)));
    }
    let mut rounds = Vec::new();
    for number in 1..=args.rounds {
        for step in args
            .steps
            .as_deref()
            .map_or(vec![None], |s| s.iter().map(Some).collect())
        {
            if driver.interrupted() {
                return Ok((rounds, None));
            }
            let mut shape = shape.clone();
            if let Some(step) = step {
                shape.rate = Some(step.rate);
                shape.duration = Some(Duration::from_secs_f64(step.seconds));
                shape.name = format!("{}/s", step.rate);
            }
            if args.rounds > 1 {
                let space = if shape.name.is_empty() { "" } else { ", " };
                shape.name = format!("{}{space}round {number} of {}", shape.name, args.rounds);
            }
            rounds.push(driver.round(&shape, progress)?);
        }
    }
    Ok((rounds, None))
}

fn document(args: &Args, plan: &Plan, info: &TargetInfo) -> Document {
    let mode = match (&args.slo, &args.steps, args.rate(plan)) {
        (Some(slo), _, _) => Mode::Ramp {
            slo: slo.text.clone(),
        },
        (_, Some(steps), _) => Mode::Steps {
            steps: steps.clone(),
        },
        (_, _, Some(rate)) => Mode::Open { rate },
        _ => Mode::Closed {
            workers: plan.workers,
        },
    };
    let mut config = args.target.config(plan, mode);
    config.warmup_s = args.warm_up.as_secs_f64();
    config.duration_s = args.duration.map(|d| d.as_secs_f64());
    config.count = args.count;
    Document {
        config,
        ..blank(&args.target, plan, info)
    }
}

/// A document without results.
pub fn blank(args: &TargetArgs, plan: &Plan, info: &TargetInfo) -> Document {
    let target = |(at, endpoint): (usize, &crate::target::Endpoint)| Target {
        url: endpoint.url.clone(),
        server: info.servers.get(at).cloned().flatten(),
        clock: info.clocks.get(at).and_then(preflight::Clock::offset),
    };
    Document {
        format: FORMAT,
        tool: concat!("tollgate-loadtest ", env!("CARGO_PKG_VERSION")).into(),
        command: std::env::args().collect(),
        label: args.label.clone(),
        started_ms: unix_ms(),
        interrupted: false,
        machine: machine::machine(),
        config: Default::default(),
        targets: plan.endpoints.iter().enumerate().map(target).collect(),
        rounds: Vec::new(),
        ramp: None,
        limits: None,
        expectation: None,
    }
}

/// Shows the result and writes it where it is wanted.
///
/// # Errors
/// The file cannot be written.
pub fn finish(document: &Document, out: Option<&Path>) -> Result<(), String> {
    let json = || document.to_json() + "\n";
    match out {
        Some(path) if path == Path::new("-") => {
            print!("{}", json());
            if let Some(expectation) = &document.expectation {
                eprintln!("{}", crate::format::plain(&expectation.sentence()));
            }
        }
        Some(path) => {
            print!("{}", report::terminal(document));
            std::fs::write(path, json())
                .map_err(|e| format!("cannot write {}: {e}", path.display()))?;
            println!("\nThe whole result is in {}.", path.display());
        }
        None => print!("{}", report::terminal(document)),
    }
    Ok(())
}
