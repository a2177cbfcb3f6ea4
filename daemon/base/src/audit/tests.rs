//! The queue and the writer's timeouts, with a sink that fails or hangs on command.

use super::{batch::Batch, sink::Out, *};
use crate::{
    clock,
    settings::{AuditFile, AuditSink},
};
use proto::audit::Record;
use proto_ledger::id::{GrantId, RequestId, ServerName};
use std::{
    io,
    sync::{Condvar, MutexGuard},
};

const T0: u64 = 1_785_230_400_000;
const SHORT: Duration = Duration::from_millis(60);
const LONG: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq)]
enum Behaviour {
    Works,
    Fails,
    Hangs,
    Short,
}

struct State {
    mode: Behaviour,
    lines: Vec<String>,
    writes: usize,
    synced: usize,
}

/// A sink whose behaviour the test changes.
#[derive(Clone)]
struct TestSink(Arc<(Mutex<State>, Condvar)>);

impl TestSink {
    fn new(mode: Behaviour) -> Self {
        let state = State {
            mode,
            lines: Vec::new(),
            writes: 0,
            synced: 0,
        };
        Self(Arc::new((Mutex::new(state), Condvar::new())))
    }
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.0.lock().unwrap()
    }
    fn set(&self, mode: Behaviour) {
        self.state().mode = mode;
        self.0.1.notify_all();
    }
    fn start(&self, queue: usize) -> Audit {
        let source = Source::Memory(Arc::default());
        Audit::start_with(Box::new(self.clone()), source, queue, None, || T0).unwrap()
    }
    fn requests(&self) -> Vec<u128> {
        let id = |line: &String| {
            let json: serde_json::Value = serde_json::from_str(line).unwrap();
            u128::from_str_radix(json["request"].as_str()?, 16).ok()
        };
        self.state().lines.iter().filter_map(id).collect()
    }
}

impl Out for TestSink {
    fn write(&mut self, batch: &mut Batch, _unix_ms: u64) -> io::Result<()> {
        let mut state = self
            .0
            .1
            .wait_while(self.state(), |s| s.mode == Behaviour::Hangs)
            .unwrap();
        state.writes += 1;
        while let Some(line) = batch.line() {
            if state.mode == Behaviour::Fails {
                return Err(io::ErrorKind::StorageFull.into());
            }
            state.lines.push(String::from_utf8(line.to_vec()).unwrap());
            batch.line_done();
        }
        Ok(())
    }
    fn tick(&mut self, _unix_ms: u64) -> bool {
        self.state().mode != Behaviour::Short
    }
    fn sync(&mut self) -> io::Result<()> {
        self.state().synced += 1;
        Ok(())
    }
}

fn record(n: u128) -> Record {
    Record {
        notes: None,
        names: None,
        issuer: None,
        result: None,
        request: RequestId(n),
        unix_ms: T0,
        source: None,
        grant: GrantId::new("g"),
        label: None,
        person: None,
        approval: None,
        session: None,
        server: ServerName::new("s"),
        era: None,
        verb: "POST",
        method: None,
        tool: None,
        batch_index: None,
        via: None,
        decision: "allow",
        code: None,
        rule: None,
        policy: None,
        argument_keys: Default::default(),
        status: 200,
        upstream_status: None,
        side: None,
        end: "complete",
        latency_us: 0,
        decide_us: 0,
        bytes_in: 0,
        bytes_out: 0,
        limits: Vec::new(),
    }
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let start = clock::instant();
    while !holds() {
        assert!(clock::since(start) < LONG, "never: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn a_full_queue_refuses_after_the_wait_and_no_line_is_lost() {
    let sink = TestSink::new(Behaviour::Hangs);
    let audit = sink.start(4);
    let mut written = Vec::new();
    let refused = loop {
        let start = clock::instant();
        match audit.slot(SHORT).await {
            Ok(slot) => {
                written.push(written.len() as u128);
                slot.write(&record(written.len() as u128 - 1));
            }
            Err(AuditFull) => break clock::since(start),
        }
    };
    assert!(refused >= SHORT, "{refused:?}");
    assert!(written.len() >= 4, "{}", written.len());
    assert!(!audit.ready());
    assert_eq!((audit.queued(), audit.refused()), (4, 1));
    sink.set(Behaviour::Works);
    // A permit is released while a call waits for it.
    audit.slot(LONG).await.unwrap().write(&record(999));
    written.push(999);
    audit.close().await;
    assert_eq!(sink.requests(), written);
}

/// Runs the steps in order, each on the thread with its number. The threads live until the end.
fn in_turns(threads: usize, steps: usize, step: impl Fn(usize) + Sync) {
    let barrier = std::sync::Barrier::new(threads);
    let run = |own| {
        for turn in 0..steps {
            if turn % threads == own {
                step(turn);
            }
            barrier.wait();
        }
    };
    std::thread::scope(|scope| (0..threads).for_each(|own| drop(scope.spawn(move || run(own)))));
}

#[tokio::test]
async fn lines_of_several_threads_keep_their_order() {
    let sink = TestSink::new(Behaviour::Hangs);
    let audit = sink.start(1_000);
    in_turns(3, 300, |turn| {
        audit.try_slot().unwrap().write(&record(turn as u128));
    });
    sink.set(Behaviour::Works);
    audit.close().await;
    assert_eq!(sink.requests(), Vec::from_iter(0..300));
}

#[test]
fn room_that_other_threads_have_taken_ahead_is_not_lost() {
    let audit = TestSink::new(Behaviour::Works).start(200);
    let held = Mutex::new(Vec::new());
    in_turns(4, 4, |turn| {
        let wanted = if turn == 3 { usize::MAX } else { 1 };
        crate::lock(&held).extend(std::iter::from_fn(|| audit.try_slot()).take(wanted));
        assert_eq!(audit.queued(), crate::lock(&held).len());
    });
    assert_eq!(crate::lock(&held).len(), 200);
}

#[tokio::test]
async fn a_dropped_permit_is_available_again() {
    let audit = TestSink::new(Behaviour::Works).start(1);
    let slot = audit.slot(SHORT).await.unwrap();
    assert_eq!(audit.queued(), 1);
    assert!(audit.slot(SHORT).await.is_err());
    drop(slot);
    assert_eq!(audit.queued(), 0);
    assert!(audit.slot(SHORT).await.is_ok());
}

#[tokio::test]
async fn a_sink_that_fails_makes_calls_refused_and_its_lines_are_written_when_it_works_again() {
    let sink = TestSink::new(Behaviour::Works);
    let audit = sink.start(16);
    let slots = [
        audit.slot(SHORT).await.unwrap(),
        audit.slot(SHORT).await.unwrap(),
    ];
    sink.set(Behaviour::Fails);
    for (n, slot) in slots.into_iter().enumerate() {
        slot.write(&record(n as u128));
    }
    until("not ready", || !audit.ready()).await;
    assert!(audit.slot(SHORT).await.is_err());
    assert_eq!(sink.requests(), [0_u128; 0]);
    sink.set(Behaviour::Works);
    until("ready", || audit.ready()).await;
    assert_eq!(sink.requests(), [0, 1]);
    assert!(audit.slot(SHORT).await.is_ok());
}

#[tokio::test]
async fn a_sink_without_room_refuses_calls_but_takes_the_lines_of_those_that_were_admitted() {
    let sink = TestSink::new(Behaviour::Works);
    let audit = sink.start(16);
    let slot = audit.slot(SHORT).await.unwrap();
    sink.set(Behaviour::Short);
    until("not ready", || !audit.ready()).await;
    assert!(audit.slot(SHORT).await.is_err());
    slot.write(&record(7));
    until("written", || sink.requests() == [7]).await;
    sink.set(Behaviour::Works);
    until("ready", || audit.ready()).await;
}

#[tokio::test]
async fn closing_waits_for_calls_that_hold_a_place_and_syncs() {
    let sink = TestSink::new(Behaviour::Works);
    let audit = sink.start(16);
    let slot = audit.slot(SHORT).await.unwrap();
    audit.slot(SHORT).await.unwrap().write(&record(1));
    let closing = tokio::spawn({
        let audit = audit.clone();
        async move { audit.close().await }
    });
    until("closing", || !audit.ready()).await;
    assert!(audit.slot(SHORT).await.is_err());
    slot.write(&record(2));
    closing.await.unwrap();
    assert_eq!(sink.requests(), [1, 2]);
    assert_eq!(sink.state().synced, 1);
    // Closing again does nothing.
    audit.close().await;
    assert_eq!(sink.state().synced, 1);
}

#[tokio::test]
async fn closing_while_the_sink_fails_tries_on_and_succeeds_when_it_works_in_time() {
    let sink = TestSink::new(Behaviour::Fails);
    let audit = sink.start(16);
    for n in 0..3 {
        audit.slot(SHORT).await.unwrap().write(&record(n));
    }
    until("not ready", || !audit.ready()).await;
    let closing = tokio::spawn(async move { audit.close().await });
    tokio::time::sleep(SHORT).await;
    sink.set(Behaviour::Works);
    closing.await.unwrap();
    assert_eq!(sink.requests(), [0, 1, 2]);
}

#[test]
fn rejections_are_written_ten_a_second_and_reason_and_never_take_a_place_of_a_call() {
    clock::simulate(async {
        let sink = TestSink::new(Behaviour::Works);
        let audit = sink.start(1);
        let _the_only_permit = audit.slot(SHORT).await.unwrap();
        for _ in 0..5_000 {
            audit.rejected("wrong_token", [127, 0, 0, 1].into(), "/mcp/flux?x=1", 401);
        }
        assert_eq!(audit.queued(), 1);
        drop(_the_only_permit);
        audit.close().await;
        let lines = sink.state().lines.clone();
        let suppressed: u64 = lines
            .iter()
            .filter_map(|l| {
                serde_json::from_str::<serde_json::Value>(l).unwrap()["suppressed"].as_u64()
            })
            .sum();
        let own = lines.iter().filter(|l| l.contains("\"rejected\"")).count() as u64;
        assert_eq!(own + suppressed, 5_000);
        assert_eq!(suppressed, audit.suppressed());
        assert_eq!(own, 10);
    });
}

#[test]
fn steady_lines_are_written_in_few_batches_and_a_lone_line_at_once() {
    clock::simulate(async {
        let sleep_ms = |ms| tokio::time::sleep(Duration::from_millis(ms));
        let sink = TestSink::new(Behaviour::Works);
        let audit = sink.start(1_000);
        for n in 0..500 {
            audit.slot(SHORT).await.unwrap().write(&record(n));
            sleep_ms(2).await;
            assert!(sink.requests().len() as u128 + 21 > n, "line {n}");
        }
        assert!(sink.state().writes <= 30);
        sleep_ms(100).await;
        audit.slot(SHORT).await.unwrap().write(&record(500));
        sleep_ms(1).await;
        assert_eq!(sink.requests().len(), 501);
    });
}

#[tokio::test]
async fn lines_reach_a_file_and_closing_leaves_them_there() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("audit.jsonl");
    let sink = AuditSink::File(AuditFile {
        path: path.clone(),
        rotate_bytes: 1 << 20,
        rotate_age: None,
        keep: 1,
        min_free: 1,
        retain_required: false,
    });
    let audit = Audit::start(AuditSettings { sink, queue: 8 }, None).unwrap();
    for n in 0..100 {
        audit.slot(LONG).await.unwrap().write(&record(n));
    }
    audit.close().await;
    let text = std::fs::read_to_string(&path).unwrap();
    assert_eq!(text.lines().count(), 100);
    assert!(
        text.lines()
            .all(|l| l.starts_with("{\"event\":\"request\"") && l.ends_with('}'))
    );
}

#[tokio::test]
async fn what_an_operator_changes_is_written_and_refused_where_it_cannot_be() {
    let sink = TestSink::new(Behaviour::Works);
    let audit = sink.start(1);
    let operation = || Operation {
        person_name: None,
        person: None,
        unix_ms: T0,
        by: "uid:0".into(),
        action: "grant.put",
        target: Some("ci".into()),
        outcome: "done",
        version: Some(1),
        detail: None,
    };
    // A call that holds the only permit of the calls' queue does not delay it.
    let _call = audit.slot(SHORT).await.unwrap();
    audit
        .operation_slot(SHORT)
        .await
        .unwrap()
        .write(operation());
    let until = clock::instant() + LONG;
    while sink.state().lines.is_empty() && clock::instant() < until {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(sink.state().lines[0].contains(r#""action":"grant.put""#));
    sink.set(Behaviour::Fails);
    audit
        .operation_slot(SHORT)
        .await
        .unwrap()
        .write(operation());
    while audit.ready() && clock::instant() < until {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let until = clock::instant() + LONG;
    while audit.operation_slot(SHORT).await.is_ok() && clock::instant() < until {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(audit.operation_slot(SHORT).await.is_err());
}
