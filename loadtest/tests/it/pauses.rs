//! Grants that pause between their calls: which server receives whose calls.

use crate::program::{count, refused, run, start, words};
use loadtest::result::{Class, Document, Mode};
use loadtest_server::{Options, Running};
use std::collections::BTreeSet;

/// Runs four grants against two servers, and returns the tokens whose calls each server received.
fn paced(options: &str) -> (Document, [BTreeSet<String>; 2]) {
    let servers = [start(Options::default()), start(Options::default())];
    let [first, second] = servers.each_ref().map(Running::url);
    let grants = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&grants, "a\nb\nc\nd\n").unwrap();
    let targets = [&first, &second, "--grants", grants.path().to_str().unwrap()];
    let load = words("--pause 5ms..15ms --warm-up 0s --duration 500ms");
    let (output, document) = run(&[&targets[..], &load, &words(options)].concat());
    assert!(output.status.success(), "{output:?}");
    let tokens = servers.each_ref().map(|server| {
        let requests = server.recorder().requests();
        let calls = requests.iter().filter(|r| r.body.contains("tools/call"));
        let tokens = calls.map(|call| call.header("authorization").unwrap());
        tokens.map(|token| token.replace("Bearer ", "")).collect()
    });
    (document.unwrap(), tokens)
}

#[test]
fn every_grant_reaches_every_target_at_the_rate_that_its_pauses_imply() {
    // With eight threads, four have no grant.
    for threads in ["--threads 1", "--threads 2", "--threads 8"] {
        let (document, tokens) = paced(threads);
        assert_eq!(tokens.map(String::from_iter), ["abcd", "abcd"], "{threads}");
        assert_eq!(document.config.mode, Mode::Open { rate: 400.0 });
        assert_eq!(document.config.pause_s, Some([0.005, 0.015]));
        // The seed decides which calls are due, however slow the machine is.
        let round = &document.rounds[0];
        assert!((180..220).contains(&round.due), "{threads}: {}", round.due);
        assert_eq!(count(round, Class::Ok), round.due);
    }
}

#[test]
fn a_sticky_grant_stays_at_its_target() {
    let (_, tokens) = paced("--threads 1 --balance sticky");
    assert_eq!(tokens.map(String::from_iter), ["ac", "bd"]);
}

#[test]
fn a_wrong_pause_is_rejected_with_advice() {
    let server = start(Options::default());
    let url = server.url();
    for (options, advice) in [
        ("--pause 2s..6s", "--grants"),
        ("--grants file --pause 6s..2s", "longest last"),
        ("--grants file --pause 0s", "from 1ms"),
        ("--grants file --pause 1s..25h", "to 24h"),
        ("--grants file --pause 2s..", "no duration"),
        ("--grants file --pause 4s --rate 5", "cannot be used with"),
        ("--grants file --pause 4s --visits", "cannot be used with"),
    ] {
        let stderr = refused(&[&[url.as_str()][..], &words(options)].concat());
        assert!(stderr.contains(advice), "{options}: {stderr}");
    }
}
