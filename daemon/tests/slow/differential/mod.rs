//! What a client receives and what a server executes are the same through Tollgate as without it.
//!
//! A seed gives a [`Case`]. A [`Visitor`] takes its steps at scripted servers, first directly and
//! then by every [`Way`]. The transcripts of each step must be equal, once the differences in
//! [`intended`] are allowed for. [`server_side`] compares what a server sees of its sessions, and
//! [`fates`] what becomes of calls that meet a fault.
//!
//! `TOLLGATE_DIFFERENTIAL_SEEDS` is the number of seeds, and `TOLLGATE_DIFFERENTIAL_FIRST` the first of them.

mod call;
mod case;
mod client;
mod fates;
mod intended;
mod link;
mod server;
mod server_side;
mod ways;
mod wire;

use case::Case;
use client::{Transcript, Visitor};
use intended::Comparison;
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    ops::Range,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};
use ways::{Stage, Way};

const SEEDS: u64 = 24;
const THREADS: usize = 4;

/// A step whose transcripts differ.
struct Fault {
    seed: u64,
    way: Way,
    /// The method, and the place of the first difference without its indices. Faults of one kind are printed once.
    kind: String,
    request: String,
    details: String,
}

/// The seeds that the environment selects, or else the first `count`.
fn seeds(count: u64) -> Range<u64> {
    let variable = |name| Some(std::env::var(name).ok()?.parse::<u64>().expect(name));
    let first = variable("TOLLGATE_DIFFERENTIAL_FIRST").unwrap_or(0);
    first..first + variable("TOLLGATE_DIFFERENTIAL_SEEDS").unwrap_or(count)
}

#[test]
fn every_way_in_equals_a_direct_connection() {
    let Range { start: first, end } = seeds(SEEDS);
    let next = AtomicU64::new(first);
    let work = || {
        let seeds = std::iter::repeat_with(|| next.fetch_add(1, Relaxed));
        let cases = seeds.take_while(|seed| *seed < end).map(Case::generate);
        let show = |case: &Case| {
            // A replay shows the whole visit, since a fault may begin in an earlier step.
            for step in case.steps.iter().filter(|_| end == first + 1) {
                println!("{} {}", step.method, step.params);
            }
        };
        cases
            .inspect(show)
            .flat_map(|case| compare(&case))
            .collect::<Vec<_>>()
    };
    let outcomes: Vec<_> = std::thread::scope(|scope| {
        let threads = [(); THREADS].map(|()| scope.spawn(work));
        threads
            .into_iter()
            .flat_map(|thread| thread.join().unwrap())
            .collect()
    });
    let compared = outcomes.len();
    let faults: Vec<_> = outcomes.into_iter().flatten().collect();
    assert!(
        faults.is_empty(),
        "{}{} of {compared} steps differ",
        report(&faults),
        faults.len()
    );
}

#[test]
fn the_book_lists_the_intended_differences() {
    let page = include_str!("../../../../docs/src/differences.md");
    let names = page
        .lines()
        .filter_map(|line| line.strip_prefix("- **")?.split_once(".**"));
    let in_the_book: Vec<_> = names.map(|(name, _)| name).collect();
    let intended = intended::EVERYWHERE.iter().chain(&intended::AT_MCP);
    assert_eq!(
        in_the_book,
        intended.map(|(name, _)| *name).collect::<Vec<_>>()
    );
}

/// One outcome for each way, step and server.
fn compare(case: &Case) -> Vec<Option<Fault>> {
    let stage = Stage::start(case);
    let visit = |way, servers: &[std::sync::Arc<server::ScriptedServer>]| {
        Visitor::visit(case, way, stage.link(way, &servers[0]), servers)
    };
    let direct = [0, 1].map(|at| visit(Way::Direct, &stage.servers[at..=at]));
    for (step, transcripts) in case.steps.iter().zip(&direct[0][1..]) {
        let is_answered = !transcripts[0].received.is_empty();
        assert!(
            is_answered,
            "seed {}: the server itself does not answer {}",
            case.seed, step.params
        );
    }
    let mut outcomes = Vec::new();
    for way in Way::of(case) {
        let servers = &stage.servers[..1 + usize::from(way.is_merged())];
        for (at, transcripts) in visit(way, servers).into_iter().enumerate() {
            let step = at.checked_sub(1).and_then(|at| case.steps.get(at));
            let method = match (step, at, case.is_modern) {
                (Some(step), ..) => step.method,
                (None, 0, true) => "server/discover",
                (None, 0, false) => "initialize",
                (None, ..) => "the end",
            };
            for (server, through) in transcripts.into_iter().enumerate() {
                let comparison = Comparison {
                    case,
                    way,
                    server: servers[server].name,
                    method,
                    script: step.map(case::Step::script).unwrap_or_default(),
                    direct: direct[server][at][0].clone(),
                    through,
                };
                outcomes.push(judge(
                    comparison,
                    step.map_or(&Value::Null, |step| &step.params),
                ));
            }
        }
    }
    outcomes
}

fn judge(mut step: Comparison<'_>, params: &Value) -> Option<Fault> {
    step.allow_intended_differences();
    let whole = |it: &Transcript| json!({ "received": it.received, "announced": it.announced, "executed": it.executed });
    let (path, direct, through) =
        first_difference(String::new(), &whole(&step.direct), &whole(&step.through))?;
    let case = step.case;
    let era = if case.is_modern { "Modern" } else { "Legacy" };
    let server = if case.is_command {
        "command"
    } else {
        "HTTP server"
    };
    let eras = if case.has_both_eras {
        "both eras"
    } else {
        "that era"
    };
    let last = step.through.received.last().unwrap_or(&Value::Null);
    Some(Fault {
        seed: case.seed,
        way: step.way,
        kind: format!(
            "{era} {server}, {}: {}",
            step.method,
            path.replace(char::is_numeric, "")
        ),
        request: format!("{} {params}", step.method),
        details: format!(
            "  server:  {}, of {eras}; reply_bytes {}\n  at:      {path}\n  direct:  {:.400}\n  through: {:.400}\n  last:    {:.300}",
            step.server,
            case.reply_bytes,
            direct.to_string(),
            through.to_string(),
            last.to_string(),
        ),
    })
}

/// The path of the first difference, and the two values there. Messages of different kinds are shown whole.
fn first_difference(path: String, left: &Value, right: &Value) -> Option<(String, Value, Value)> {
    let kind = |message: &Value| (message["method"].clone(), message["error"].is_null());
    match (left, right) {
        _ if left == right => None,
        (Value::Array(a), Value::Array(b)) => (0..a.len().max(b.len()))
            .find_map(|at| first_difference(format!("{path}/{at}"), &left[at], &right[at])),
        (Value::Object(a), Value::Object(b)) if kind(left) == kind(right) => a
            .keys()
            .chain(b.keys())
            .find_map(|key| first_difference(format!("{path}/{key}"), &left[key], &right[key])),
        _ => {
            let what = |value: &Value| match (value["method"].as_str(), value.get("error")) {
                (Some(method), _) => format!(" {method}"),
                (None, Some(_)) => " an error".to_owned(),
                (None, None) => String::new(),
            };
            return Some((
                format!("{path}{}{}", what(left), what(right)),
                left.clone(),
                right.clone(),
            ));
        }
    }
    .or_else(|| (left != right).then(|| (path, left.clone(), right.clone())))
}

/// The shortest request of each kind of fault, with the ways and seeds that have that kind.
fn report(faults: &[Fault]) -> String {
    let mut kinds = BTreeMap::<_, Vec<_>>::new();
    for fault in faults {
        kinds.entry(&fault.kind).or_default().push(fault);
    }
    let mut text = String::new();
    for (kind, faults) in kinds {
        let ways: BTreeSet<_> = faults.iter().map(|fault| fault.way).collect();
        let seeds: BTreeSet<_> = faults.iter().map(|fault| fault.seed).collect();
        let shortest = faults
            .iter()
            .min_by_key(|fault| fault.request.len())
            .unwrap();
        let Fault {
            seed,
            way,
            request,
            details,
            ..
        } = shortest;
        let _ = writeln!(
            text,
            "\n{kind}, by {ways:?}, seeds {seeds:?}\n  seed {seed}, {way:?}: {request}\n{details}"
        );
    }
    text
}
