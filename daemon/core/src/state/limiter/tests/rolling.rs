//! Rolling limits on one node, with the real ledger.

use super::*;

fn rolling(max: u64) -> Arc<Limit> {
    Arc::new(Limit {
        kind: Kind::Rate(Window::Rolling(60_000)),
        ..plain(1, max)
    })
}

#[test]
fn a_burst_before_a_border_counts_after_it_until_the_hinted_time() {
    run(async {
        let limit = rolling(30);
        let node = node(&[&limit]).await;
        let burst = admitted(&node, charge(&limit, 1), later(58_500)).await;
        assert_eq!(burst, (30, refused(0, 0, Some(60_500))));
        for ms in [61_000, 118_900] {
            let again = admitted(&node, charge(&limit, 1), later(ms)).await;
            assert_eq!(again, (0, refused(0, 0, Some(119_000 - ms))));
        }
        assert_eq!(
            admitted(&node, charge(&limit, 1), later(119_000)).await.0,
            30
        );
    });
}

#[test]
fn each_amount_is_told_its_own_time_to_try_again() {
    run(async {
        let limit = rolling(4);
        let node = node(&[&limit]).await;
        for (amount, ms) in [(1, 0), (3, 20_000)] {
            admit(&node, charge(&limit, amount), later(ms))
                .await
                .unwrap();
            node.sweep(later(ms + 3_000)).await;
        }
        let mut hints = Vec::new();
        for amount in [1, 4, 1] {
            let refused = admit(&node, charge(&limit, amount), later(30_000)).await;
            hints.push(refused.unwrap_err().retry_after_ms.unwrap() / 10_000);
        }
        assert_eq!(hints, [3, 5, 3]);
    });
}

#[test]
fn a_caller_that_never_stops_gets_nearly_all_and_never_more_in_a_span() {
    run(async {
        let limit = rolling(30);
        let node = node(&[&limit]).await;
        let mut times = Vec::new();
        for ms in (0..600_000).step_by(250) {
            node.sweep(later(ms)).await;
            if admit(&node, charge(&limit, 1), later(ms)).await.is_ok() {
                times.push(ms);
            }
        }
        assert!(
            times
                .windows(31)
                .all(|calls| calls[30] - calls[0] >= 60_000)
        );
        assert!(times.len() >= 279, "{}", times.len());
    });
}

#[test]
fn a_paced_caller_finds_quota_in_its_node_also_after_a_border() {
    run(async {
        let limit = rolling(30);
        let node = node(&[&limit]).await;
        admit(&node, charge(&limit, 1), START).await.unwrap();
        for second in 1..=300 {
            let now = later(second * 1_000 + 500);
            node.sweep(now).await;
            if second % 4 == 0 {
                let charges = [charge(&limit, 1)];
                let at_once = futures_util::FutureExt::now_or_never(node.reserve(&charges, now));
                assert!(
                    at_once.is_some_and(|taken| taken.is_ok()),
                    "second {second}"
                );
            }
        }
    });
}

#[test]
fn a_refund_of_a_reported_call_makes_room_at_once() {
    run(async {
        let limit = rolling(2);
        let node = node(&[&limit]).await;
        let unsent = node.reserve(&[charge(&limit, 1)], START).await.unwrap();
        assert_eq!(admitted(&node, charge(&limit, 1), later(5_000)).await.0, 1);
        unsent.settle(Outcome::Unsent, || later(5_000));
        assert_eq!(admitted(&node, charge(&limit, 1), later(5_000)).await.0, 1);
    });
}

#[test]
fn a_refund_takes_the_date_of_its_own_call_also_across_a_border() {
    for refunded_ms in [55_000, 61_500] {
        run(async {
            let limit = rolling(4);
            let node = node(&[&limit]).await;
            admit(&node, charge(&limit, 2), START).await.unwrap();
            node.sweep(later(2_000)).await;
            let slow = node.reserve(&[charge(&limit, 2)], later(50_000)).await;
            node.sweep(later(53_000)).await;
            node.sweep(later(refunded_ms)).await;
            let charged = slow.unwrap().settle(Outcome::Unsent, || later(refunded_ms));
            assert_eq!(charged[0].settled, Settled::Refunded);
            node.sweep(later(refunded_ms)).await;
            assert_eq!(admitted(&node, charge(&limit, 1), later(64_000)).await.0, 4);
        });
    }
}

#[test]
fn a_value_of_a_key_takes_no_place_in_a_window_without_its_calls() {
    run(async {
        let limit = Arc::new(Limit {
            has_key: true,
            ..(*rolling(30)).clone()
        });
        let node = node(&[&limit]).await;
        for (value, ms) in [(1, 50_000), (2, 70_000)] {
            let keyed = Charge {
                key: CounterKey(value),
                keys_max: Some(1),
                ..charge(&limit, 1)
            };
            admit(&node, keyed, later(ms)).await.unwrap();
            node.sweep(later(ms + 11_000)).await;
        }
    });
}
