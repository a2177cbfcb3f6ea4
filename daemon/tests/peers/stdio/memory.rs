//! The memory for what a process sends, and for what it has not read yet.

use super::{all, patiently, start, until};
use daemon_base::{bounds::Bounds, budget::ByteBudget};
use daemon_tests_support::setups::stdio::{pool, request};
use proto_ledger::id::GrantId;
use serde_json::json;
use std::time::Duration;

#[tokio::test]
async fn a_process_waits_while_its_clients_hold_too_much_of_what_it_sent() {
    holds_only_a_part_of_ten_replies("").await;
}

#[tokio::test]
async fn replies_that_come_late_and_so_as_streams_count_too() {
    holds_only_a_part_of_ten_replies("time.sleep(3)").await;
}

async fn holds_only_a_part_of_ten_replies(first: &str) {
    const MIB: usize = 1 << 20;
    let script = format!("{first}\ndef handle(m): reply(m, 'x' * {MIB})");
    let pool = pool();
    let process = start(&pool, &script).await;
    let budget = ByteBudget::default();
    let bounds = Bounds {
        buffers_grant: 2 * MIB,
        ..Bounds::default()
    };
    process
        .channel
        .router
        .memory
        .count_in(&budget.share(&GrantId::new("g")), &bounds);
    let calls = (0..10).map(|id| {
        process
            .channel
            .post(request(json!(id), "big", json!({}), 30_000))
    });
    let responses = futures_util::future::join_all(calls).await;
    until(|| budget.held() >= 2 * MIB).await;
    // A process that did not have to wait would write the rest meanwhile.
    tokio::time::sleep(Duration::from_millis(500)).await;
    let held = budget.held();
    assert!((2 * MIB..=5 * MIB).contains(&held), "{held} of 10 MiB");
    for response in responses {
        let replies = patiently(all(response.unwrap())).await;
        assert_eq!(replies[0]["result"]["it"].as_str().unwrap().len(), MIB);
    }
    until(|| budget.held() == 0).await;
}

#[tokio::test]
async fn what_a_process_has_not_read_yet_counts_for_its_grant() {
    let script = r#"
def handle(m):
    if m["method"] == "busy":
        import time
        time.sleep(1)
    reply(m, "done")"#;
    let pool = pool();
    let process = start(&pool, script).await;
    let (budget, channel) = (ByteBudget::default(), &process.channel);
    let share = budget.share(&GrantId::new("g"));
    channel.router.memory.count_in(&share, &Bounds::default());
    let large = json!({ "text": "x".repeat(1 << 20) });
    let calls = ["busy", "large", "large", "large"].into_iter().enumerate();
    let calls =
        calls.map(|(id, method)| channel.post(request(json!(id), method, large.clone(), 30_000)));
    let counted = until(|| budget.held() > 3 << 20);
    let (responses, ()) = tokio::join!(futures_util::future::join_all(calls), counted);
    for response in responses {
        patiently(all(response.unwrap())).await;
    }
    assert_eq!(budget.held(), 0);
}
