//! `run`, against the recording server: what it says is what happened.

use crate::program::{count, measured, refused, start};
use loadtest::result::Class;
use loadtest_server::{Eras, Options};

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
fn a_session_is_ended_only_after_its_last_call() {
    let server = start(Options::default());
    for calls in ["1", "3"] {
        let load = [
            "--count",
            "24",
            "--threads",
            "1",
            "--workers",
            "8",
            "--session-calls",
            calls,
        ];
        let round = measured(
            &server,
            &[&load[..], &["--call", r#"slow {"ms":50}"#]].concat(),
        );
        assert_eq!(count(&round, Class::Ok), 24, "{:?}", round.samples);
        assert_eq!(round.sessions * calls.parse::<u64>().unwrap(), 24);
    }
    assert!(server.sessions().is_empty(), "{:?}", server.sessions());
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
    server.fault("*", Some(loadtest_server::Fault::Unauthorized));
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
