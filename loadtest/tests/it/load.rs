//! `run`, against the recording server: what it says is what happened.

use crate::program::{count, measured, run, start, words};
use loadtest::result::{Class, Document};
use std::{
    process::{Command, Stdio},
    time::Duration,
};
use test_server::{Eras, Options};

fn refused(arguments: &[&str]) -> String {
    let (output, document) = run(arguments);
    assert_eq!(output.status.code(), Some(2));
    assert!(document.is_none());
    String::from_utf8_lossy(&output.stderr).into_owned()
}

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
fn every_request_is_counted_once_and_reached_the_upstream_once() {
    for (eras, arguments) in [
        (Eras::Modern, &["--workers", "8"][..]),
        (Eras::Legacy, &["--workers", "8"]),
        (Eras::Both, &["--rate", "2000"]),
        (Eras::Both, &["--workers", "4", "--churn"]),
        (
            Eras::Both,
            &["--rate", "2000", "--poisson", "--connections", "3"],
        ),
        (Eras::Both, &["--rate", "2000", "--busy-poll"]),
    ] {
        let server = start(Options {
            eras,
            ..Options::default()
        });
        let round = measured(
            &server,
            &[&["--count", "500", "--threads", "2"], arguments].concat(),
        );
        assert_eq!(
            count(&round, Class::Ok),
            500,
            "{arguments:?} {:?}",
            round.samples
        );
        assert_eq!((round.due, round.unsent), (500, 0));
        assert_eq!(server.recorder().count("echo"), 500);
        let seconds: u64 = round.series.iter().map(|s| s.total()).sum();
        assert_eq!(seconds, 500);
        assert_eq!(round.latency.count, 500);
        if arguments.contains(&"--churn") {
            assert_eq!(round.connects, 500);
        }
    }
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
    while server.recorder().total() < 100 {
        std::thread::sleep(Duration::from_millis(5));
    }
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
fn sessions_are_opened_kept_replaced_and_deleted() {
    let server = start(Options {
        eras: Eras::Legacy,
        ..Options::default()
    });
    let arguments = ["--count", "100", "--threads", "1", "--workers", "4"];
    let kept = measured(&server, &arguments);
    assert_eq!((kept.sessions, count(&kept, Class::Ok)), (1, 100));
    let replaced = measured(
        &server,
        &[&arguments[..], &["--session-calls", "10"]].concat(),
    );
    assert_eq!((replaced.sessions, count(&replaced, Class::Ok)), (10, 100));
    assert!(server.sessions().is_empty(), "{:?}", server.sessions());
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
        while server.recorder().total() < 100 {
            std::thread::sleep(Duration::from_millis(2));
        }
        server.forget_sessions();
        measuring.join().unwrap()
    });
    assert_eq!(round.sessions, 2);
    let (ok, lost) = (count(&round, Class::Ok), count(&round, Class::Rejected));
    // Only what was in flight is lost.
    assert!((1..=4).contains(&lost) && ok + lost == 1000, "{ok} {lost}");
}

#[test]
fn a_mix_is_drawn_by_weight_and_streams_are_read() {
    let server = start(Options::default());
    let round = measured(
        &server,
        &[
            "--count",
            "1000",
            "--progress",
            "--call",
            r#"echo*6 {"message":"{{text:1..2000}}"}"#,
            "--call",
            r#"progress*3 {"steps":2}"#,
            "--call",
            "tools/list",
            "--listens",
            "3",
        ],
    );
    assert_eq!(count(&round, Class::Ok), 1000, "{:?}", round.samples);
    let (echo, progress) = (
        server.recorder().count("echo"),
        server.recorder().count("progress"),
    );
    assert!((540..660).contains(&echo), "{echo}");
    assert!((250..350).contains(&progress), "{progress}");
    assert_eq!(round.progress_events, 2 * progress as u64);
    assert_eq!(round.first_event.unwrap().count, progress as u64);
}

#[test]
fn bodies_may_have_eight_megabytes_and_come_back_as_they_were() {
    let server = start(Options::default());
    let round = measured(
        &server,
        &[
            "--count",
            "2",
            "--workers",
            "1",
            "--call",
            r#"echo {"message":"{{text:8388608}}"}"#,
        ],
    );
    assert_eq!(count(&round, Class::Ok), 2, "{:?}", round.samples);
    assert!(round.bytes_sent > 16 << 20 && round.bytes_received > 16 << 20);
}

#[test]
fn errors_say_what_to_do() {
    let server = start(Options::default());
    let url = server.url();
    for (arguments, part) in [
        (&["http://127.0.0.1:1/mcp"][..], "is the server running"),
        (&[url.as_str(), "--call", "ecko"], "Did you mean `echo`?"),
        (&[&url, "--call", "echo {"], "are no JSON"),
        (&[&url, "--grants", "/no/such/file"], "NAME TOKEN"),
        (&[&url, "--slo", "p99"], "p99<5ms"),
        (&[&url, "--connections", "4"], "use --workers"),
        (&[&url, "--busy-poll"], "add --rate"),
        (&[&url, "--protocol", "2031-01-01"], "2026-07-28"),
    ] {
        let stderr = refused(arguments);
        assert!(stderr.contains(part), "{arguments:?}: {stderr}");
    }
    server.fault("*", Some(test_server::Fault::Unauthorized));
    assert!(refused(&[&url]).contains("requires a token"));
    let file = std::env::temp_dir().join(format!("grants-{}", std::process::id()));
    std::fs::write(&file, "agent-a secret\n").unwrap();
    let stderr = refused(&[&url, "--grants", file.to_str().unwrap()]);
    std::fs::remove_file(&file).unwrap();
    assert!(
        stderr.contains("`agent-a`") && !stderr.contains("secret"),
        "{stderr}"
    );
}
