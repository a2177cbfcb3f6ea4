//! The memory for what a process sends.

use super::*;
use daemon::budget::ByteBudget;
use proto::id::GrantId;

#[tokio::test]
async fn a_process_waits_while_its_clients_hold_too_much_of_what_it_sent() {
    const MIB: usize = 1 << 20;
    let script = r#"
def handle(m):
    reply(m, "x" * (1 << 20))"#;
    let pool = pool();
    let process = start(&pool, script).await;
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
    let held = budget.held();
    assert!((2 * MIB..=5 * MIB).contains(&held), "{held} of 10 MiB");
    for response in responses {
        let replies = within(20, all(response.unwrap())).await;
        assert_eq!(replies[0]["result"]["it"].as_str().unwrap().len(), MIB);
    }
    until(|| budget.held() == 0).await;
}
