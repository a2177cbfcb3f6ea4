//! Prints the seconds that a month's report takes for 10,000 people. Each of them calls ten tools a
//! day, and each of three nodes has served each of those tools for each person.

use daemon_base::audit::totals::{Column, DailyTotals, Day, Selection};
use proto::audit::{Record, RuleNotes};
use proto_ledger::id::{GrantId, RequestId, ServerName};
use std::time::Instant;

const NODES: usize = 3;
const TOOLS: usize = 10;
const DAY_MS: u64 = 86_400_000;

fn main() {
    let is_trial = std::env::args().any(|argument| argument == "--test");
    let people = if is_trial { 10 } else { 10_000 };
    let folder = tempfile::tempdir().expect("a folder");
    let now_ms = daemon_base::clock::now().unix_ms;
    let open = || DailyTotals::open(folder.path(), false).expect("the totals open");
    let mut record = record();
    for _ in 0..NODES {
        let totals = open();
        for day in 0..31 {
            record.unix_ms = now_ms - day * DAY_MS;
            for person in 0..people {
                record.grant = GrantId::new(&format!("team-{}", person / 50));
                record.person = Some(format!("00u{person:017}").into());
                for tool in 0..TOOLS {
                    record.tool = Some(format!("tool_{}", (person + tool) % 300));
                    totals.count(&record);
                }
            }
            totals.save().expect("the totals are saved");
        }
    }
    let totals = open();
    let today = Day::of(now_ms);
    for by in [
        &[Column::Grant][..],
        &[Column::Grant, Column::Person],
        &[Column::Day, Column::Tool],
    ] {
        let question = Selection {
            days: today.before(30)..=today,
            by: by.into(),
            filters: Default::default(),
            rows_max: 100_000,
            heard_runs: Vec::new(),
            absent: Vec::new(),
        };
        let began = Instant::now();
        let report = totals.report(&question);
        assert_eq!(report.total.calls, (NODES * 31 * people * TOOLS) as u64);
        println!(
            "by {by:?}: {} rows in {:.2} s",
            report.rows.len(),
            began.elapsed().as_secs_f64()
        );
    }
    let files = std::fs::read_dir(folder.path().join("usage")).expect("the files");
    let bytes: u64 = files
        .flatten()
        .flat_map(|file| file.metadata())
        .map(|own| own.len())
        .sum();
    println!("the month takes {} MB on a voter", bytes / 1_000_000);
}

fn record() -> Record {
    let notes = RuleNotes {
        cost: Some(40_000),
        ..RuleNotes::default()
    };
    Record {
        request: RequestId(1),
        unix_ms: 0,
        source: None,
        via: None,
        grant: GrantId::new("team"),
        label: None,
        person: None,
        names: None,
        issuer: None,
        session: None,
        server: ServerName::new("images"),
        era: None,
        verb: "POST",
        method: Some("tools/call".into()),
        tool: None,
        batch_index: None,
        decision: "allow",
        code: None,
        rule: None,
        policy: None,
        approval: None,
        argument_keys: Default::default(),
        status: 200,
        upstream_status: Some(200),
        side: None,
        end: "complete",
        result: Some("ok"),
        latency_us: 0,
        decide_us: 0,
        bytes_in: 0,
        bytes_out: 0,
        limits: Vec::new(),
        notes: Some(notes.into()),
    }
}
