//! The figures of one gateway, for charts.

use daemon_base::metrics::latency_quantile_us;
use daemon_tests_support::{
    calls::config,
    operator::{admin, figures},
    *,
};
use proto::admin::figures::GetFigures;
use serde_json::json;

#[test]
fn a_quantile_lies_in_the_bucket_that_holds_its_rank() {
    // The first bounds are 0.5, 1 and 2.5 ms; the last is 300 s.
    assert_eq!(latency_quantile_us(&[0, 100], 0.5), Some(750));
    assert_eq!(latency_quantile_us(&[98, 0, 2], 0.99), Some(1_750));
    assert_eq!(latency_quantile_us(&[0; 18], 0.99), None);
    let mut beyond = [0; 18];
    beyond[17] = 1;
    assert_eq!(latency_quantile_us(&beyond, 0.99), Some(300_000_000));
}

#[test]
fn a_gateway_that_has_just_started_shows_each_second_and_counts_only_what_matters() {
    let (server, token) = (upstream(), new_token());
    let servers = json!({ "s": { "url": server.url() } });
    let gate = Gate::start(&config(&servers, &json!({}), &[&token]));
    let empty = figures(&gate, None, false);
    assert_eq!((empty.step_s, empty.points.len()), (1, 60));
    assert_eq!((empty.total.calls, empty.total.p99_us), (0, None));

    let mut client = gate.client("s", &token);
    client.initialize("2025-11-25");
    client.legacy("tools/list", json!({}));
    client.legacy_call("echo", json!({}));
    gate.audit(1, |line| line["tool"] == "echo");
    let one = figures(&gate, None, false);
    assert_eq!((one.step_s, one.total.calls, one.total.errors), (1, 1, 0));
    let busy: Vec<_> = one.points.iter().filter(|point| point.calls > 0).collect();
    assert!(busy.len() == 1 && busy[0].p99_us.is_some(), "{busy:?}");

    let hour = figures(&gate, Some(3_600), false);
    assert_eq!((hour.step_s, hour.total.calls), (60, 1));
    assert!((60..=61).contains(&hour.points.len()));
    assert!(
        hour.points
            .windows(2)
            .all(|two| two[1].unix_s - two[0].unix_s == 60)
    );
    let (seconds, local) = (Some(86_401), false);
    let error = admin(&gate, &GetFigures { seconds, local }).unwrap_err();
    assert!(error.to_string().contains("from 1 to 86400"), "{error}");
}

#[test]
fn the_overview_shows_the_period_that_is_chosen() {
    let _simulation = Simulation::beside_processes();
    let server = upstream();
    let token = new_token();
    let policy = inline("p", &json!({ "version": "1", "default": "allow" }));
    let sections = sections(&policy, &[("g", &token, "p")]);
    let gate = Gate::start(&format!(
        "servers: {{ s: {{ url: '{}' }} }}\n{sections}",
        server.url()
    ));
    gate.client("s", &token).call("echo", json!({}));
    pause(std::time::Duration::from_secs(320));
    let tab = dashboard::Tab::open(&gate);
    for (period, words, calls) in [
        ("5m", "5 minutes", 0),
        ("15m", "15 minutes", 1),
        ("24h", "24 hours", 1),
    ] {
        let page = tab.page(&format!("?period={period}"));
        assert!(
            page.contains(&format!("Over the last {words}.")),
            "{period}"
        );
        assert!(
            page.contains(&format!("<dt>Calls</dt><dd><b>{calls}</b>")),
            "{period}"
        );
    }
}
