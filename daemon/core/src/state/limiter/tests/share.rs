//! What one grant may take of the table of counters.

use super::*;

#[test]
fn a_grant_leaves_a_quarter_of_the_counters_to_others_until_its_own_are_swept() {
    run(async {
        let limit = Arc::new(with_key(1, 30));
        let limiter = node_of(8, &[&limit]).await;
        let begin = async |grant, keys: std::ops::Range<u128>, at| {
            let mut begun = 0;
            for key in keys {
                let charge = Charge {
                    grant,
                    ..keyed(&limit, key, 100)
                };
                begun += usize::from(admit(&limiter, charge, at).await.is_ok());
            }
            begun
        };
        assert_eq!(begin("greedy", 0..20, START).await, 6);
        // Counters that are idle still count.
        limiter.sweep(later(30_000)).await;
        assert_eq!(begin("greedy", 20..40, later(30_000)).await, 0);
        assert_eq!(begin("other", 40..60, later(30_000)).await, 2);
        limiter.sweep(later(60_000)).await;
        limiter.sweep(later(70_000)).await;
        assert_eq!(begin("greedy", 60..80, later(90_000)).await, 6);
    });
}

#[test]
fn keys_of_sessions_are_counted_over_all_sessions_of_a_grant() {
    run(async {
        let limit = Arc::new(Limit {
            scope: Scope::Session,
            ..plain(1, 10)
        });
        let limiter = node(&[&limit]).await;
        for (session, admitted) in [("s1", 2), ("s2", 1), ("s3", 0)] {
            let mut count = 0;
            for key in 0..2 {
                let own = u128::from(session.as_bytes()[1]) << 32 | key;
                let charge = Charge {
                    scope_value: session,
                    ..keyed(&limit, own, 3)
                };
                count += u32::from(admit(&limiter, charge, START).await.is_ok());
            }
            assert_eq!(count, admitted, "{session}");
        }
    });
}
