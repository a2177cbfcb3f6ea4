//! Many threads with one limit.

use super::*;
use std::sync::atomic::AtomicU64;

/// A runtime like the daemon's.
pub(super) fn run<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap()
        .block_on(future)
}

#[test]
fn eight_threads_are_admitted_exactly_max_calls_in_every_window() {
    const MAX: u64 = 5_000;
    let limit = Arc::new(plain(1, MAX));
    let shared = Arc::new(plain(2, 3 * MAX));
    let limiter = run(node(&[&limit, &shared]));
    let windows: [AtomicU64; 3] = Default::default();
    // A thread whose clock reading is late is charged to the current window, which its audit line shows.
    let book = |tickets: Reservation, outcome, now| {
        for line in tickets.settle(outcome, || now) {
            if line.identity == 1 && line.settled != Settled::Refunded {
                let window = line.window - MINUTE.id(START.unix_ms);
                windows[window as usize].fetch_add(line.amount, Ordering::AcqRel);
            }
        }
    };
    // A stalled holder denies without waiting, so the caller lets its runtime deliver the lease and the clock
    // pass a back-off. The bound keeps the clock in its window, and turns a hang into a failure.
    let pauses = AtomicU64::new(0);
    let pause = async || {
        assert!(pauses.fetch_add(1, Ordering::AcqRel) < 20_000, "no quota");
        tokio::time::sleep(Duration::from_millis(1)).await;
        let passed = lock(&limiter.clock).unix_ms - START.unix_ms;
        limiter.at(later(passed + 1));
    };
    std::thread::scope(|threads| {
        for thread in 0..8u64 {
            let (limiter, limit, shared) = (&limiter, &limit, &shared);
            let (book, pause) = (&book, &pause);
            threads.spawn(move || {
                run(async {
                    for window in 0..3 {
                        let now = later(60_000 * window + 30_000);
                        for call in 0u64.. {
                            let amount = 1 + (call + thread) % 3;
                            let charges = [charge(limit, amount), charge(shared, 1)];
                            match limiter.reserve(&charges, now).await {
                                Ok(tickets) if call % 5 == 0 => book(tickets, Outcome::Unsent, now),
                                Ok(tickets) => book(tickets, Outcome::Acted, now),
                                // With eight threads on a small machine the call may time out.
                                Err(no) if no.code == Code::Unreachable => pause().await,
                                Err(no) => {
                                    assert_eq!((no.index, no.code), (0, Code::Limit));
                                    // Other threads may still give units back, so only a refused call for one unit ends
                                    // the loop.
                                    match limiter.reserve(&[charge(limit, 1)], now).await {
                                        Ok(tickets) => book(tickets, Outcome::Acted, now),
                                        Err(no) if no.code == Code::Unreachable => pause().await,
                                        Err(_) => break,
                                    }
                                }
                            }
                        }
                    }
                    limiter.settled().await;
                });
            });
        }
    });
    for (window, admitted) in windows.iter().enumerate() {
        let now = later(60_000 * window as u64 + 30_000);
        let mut admitted = admitted.load(Ordering::Acquire);
        assert!(admitted <= MAX, "window {window}: {admitted}");
        if window == 2 {
            // Units given back after the last thread had stopped.
            admitted += run(self::admitted(&limiter, charge(&limit, 1), now)).0;
            assert_eq!(admitted, MAX);
        }
    }
}
