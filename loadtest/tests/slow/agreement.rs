//! The reported latencies against a histogram that the upstream keeps by its own clock.

use crate::program::{count, measured, start, words};
use loadtest::result::{Class, Round};
use loadtest_server::{Behavior, Delay, Detail, Options, histogram::Histogram};
use std::time::Duration;

const QUANTILES: [f64; 3] = [0.5, 0.9, 0.99];

/// An open loop against a server whose calls take this long; what the client reports, and the server's own histogram.
fn both(delay: Delay) -> (Round, Histogram) {
    let server = start(Options {
        record: Detail::Calls,
        behavior: Behavior {
            delay,
            ..Behavior::default()
        },
        ..Options::default()
    });
    let round = measured(
        &server,
        &words("--rate 500 --duration 2s --connections 1000 --threads 1"),
    );
    assert_eq!((round.due, round.unsent), (1000, 0));
    assert_eq!(count(&round, Class::Ok), 1000, "{:?}", round.samples);
    let server = server.recorder().latency();
    assert_eq!(server.count, 1000);
    (round, server)
}

/// The client's latency is the upstream's, the client's own error, and the way there and back with
/// its queues, for which the same load on a server that answers at once stands.
///
/// A machine that has other things to do delays some calls, and so adds to the upper quantiles by
/// any amount. An error of the client's own is in every call, so it also shows in the quickest.
#[test]
fn the_reported_latencies_of_an_open_loop_are_the_upstreams() {
    let (plain, _) = both(Delay::None);
    let long_tail = Delay::LogNormal(Duration::from_millis(10), Duration::from_millis(60));
    let (round, upstream) = both(long_tail);
    for quantile in QUANTILES {
        let client = round.latency.quantile(quantile);
        let server = upstream.quantile(quantile);
        // Every call was due before the upstream had it, and complete after: buckets round to 0.1 %.
        assert!(
            client + server / 500 >= server,
            "p{quantile}: {client} ns is less than the upstream took, {server} ns"
        );
    }
    let added = (round.latency.quantile(0.01)).saturating_sub(upstream.quantile(0.01));
    let explained = round.error_ns.unwrap() + plain.latency.quantile(0.99);
    assert!(
        added <= explained,
        "{added} ns, of which {explained} are explained"
    );
}

#[test]
fn a_planted_stall_is_fully_visible_in_the_percentiles() {
    let server = start(Options::default());
    let stall = Duration::from_millis(200);
    let round = std::thread::scope(|scope| {
        let measuring = scope.spawn(|| {
            measured(
                &server,
                &words("--rate 500 --duration 2s --connections 256 --threads 1"),
            )
        });
        // In the midst of it.
        while server.recorder().total() < 400 {
            std::thread::sleep(Duration::from_millis(5));
        }
        server.stall(stall);
        measuring.join().unwrap()
    });
    assert_eq!(count(&round, Class::Ok), 1000, "{:?}", round.samples);
    // Whoever was due while it slept waited for what was left of the 200 ms: a tenth of all requests, spread evenly
    // from 200 ms down. A loop that waits for its replies would have one such request.
    let ms = |quantile: f64| round.latency.quantile(quantile) as f64 / 1e6;
    let slow = |over_ms: u64| -> u64 {
        let over = round
            .latency
            .buckets
            .iter()
            .filter(|b| b.0 > over_ms * 1_000_000);
        over.map(|b| b.1).sum()
    };
    assert!(ms(1.0) >= 199.0, "longest {} ms", ms(1.0));
    assert!(ms(0.99) >= 175.0, "p99 {} ms", ms(0.99));
    assert!(ms(0.95) >= 95.0, "p95 {} ms", ms(0.95));
    // 75 requests are due in the first 150 ms of the stall, and none of them can be answered in less than 50.
    assert!(slow(50) >= 74, "{} over 50 ms", slow(50));
}
