//! What happens to a run while it goes on.

use crate::program::{count, measured, refused, run, start, words};
use daemon_tests_support::{PATIENCE, eventually, poll};
use loadtest::result::{Class, Document};
use loadtest_server::{Behavior, Delay, Eras, Options};
use std::{
    process::{Command, Stdio},
    time::Duration,
};

#[test]
fn a_watched_process_is_in_the_result_and_in_the_report() {
    let server = start(Options::default());
    let (url, pid) = (server.url(), std::process::id());
    let watched = format!("server={pid}");
    let (_, document) = run(&[
        &url,
        "--warm-up",
        "0s",
        "-d",
        "1s",
        "-w",
        "2",
        "--process",
        &watched,
    ]);
    let document = document.unwrap();
    let [process] = &document.rounds[0].processes[..] else {
        panic!("{:?}", document.rounds[0].processes);
    };
    assert_eq!((&*process.name, process.pid), ("server", pid));
    assert!(process.cpu_s > 0.0 && process.rss_bytes > 0, "{process:?}");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, document.to_json()).unwrap();
    let mut report = Command::new(env!("CARGO_BIN_EXE_tollgate-loadtest"));
    report
        .args(["report", "--markdown", "--out", "-"])
        .arg(file.path());
    let report = String::from_utf8(report.output().unwrap().stdout).unwrap();
    assert!(
        report.contains("Watched processes") && report.contains(&pid.to_string()),
        "{report}"
    );
    assert!(refused(&[&url, "--process", "gone=0"]).contains("there is no process 0"));
    assert!(refused(&[&url, "--process", "gone"]).contains("write NAME=PID"));
}

#[test]
fn an_interrupt_ends_a_run_with_what_was_measured_even_when_it_is_passed_on_twice() {
    let server = start(Options::default());
    let dir = tempfile::tempdir().unwrap();
    let out = dir.path().join("out.json");
    let mut child = Command::new(env!("CARGO_BIN_EXE_tollgate-loadtest"))
        .args(["run", &server.url(), "--rate", "200", "--warm-up", "0s"])
        .args(["--duration", "60s", "--out"])
        .arg(&out)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    eventually("calls arrive", || server.recorder().total() >= 100);
    let pid = rustix::process::Pid::from_child(&child);
    for _ in 0..2 {
        rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
        std::thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(child.wait().unwrap().code(), Some(130));
    let document = Document::from_json(&std::fs::read_to_string(&out).unwrap()).unwrap();
    assert!(document.interrupted);
    let ok = count(&document.rounds[0], Class::Ok);
    assert!((100..10_000).contains(&ok), "{ok}");
}

#[test]
fn a_session_that_the_server_forgot_is_replaced() {
    let server = start(Options {
        eras: Eras::Legacy,
        ..Options::default()
    });
    let round = std::thread::scope(|scope| {
        let measuring =
            scope.spawn(|| measured(&server, &words("--count 1000 --workers 4 --threads 1")));
        eventually("calls arrive", || server.recorder().total() >= 100);
        server.forget_sessions();
        measuring.join().unwrap()
    });
    assert_eq!(round.sessions, 2);
    let (ok, lost) = (count(&round, Class::Ok), count(&round, Class::Rejected));
    // Only what was in flight is lost.
    assert!((1..=4).contains(&lost) && ok + lost == 1000, "{ok} {lost}");
}

#[test]
fn http2_carries_many_requests_on_few_connections() {
    let answering_after = |delay| {
        start(Options {
            http2: true,
            behavior: Behavior {
                delay: Delay::Fixed(delay),
                ..Behavior::default()
            },
            ..Options::default()
        })
    };
    let load = words("--http2 --count 96 --workers 32 --connections 2 --threads 1");
    let round = measured(&answering_after(Duration::from_millis(500)), &load);
    assert_eq!(count(&round, Class::Ok), 96, "{:?}", round.samples);
    assert_eq!(round.connects, 2);

    // This server answers no call, so all that it has received are in flight together.
    let silent = answering_after(Duration::from_secs(3_600));
    let mut child = Command::new(env!("CARGO_BIN_EXE_tollgate-loadtest"))
        .args(["run", &silent.url(), "--warm-up", "0s", "--timeout", "60s"])
        .args(load)
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let received = || silent.recorder().total();
    poll(PATIENCE, || (received() >= 32).then_some(()));
    child.kill().unwrap();
    child.wait().unwrap();
    assert_eq!(received(), 32);
}
