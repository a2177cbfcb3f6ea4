//! One filter gives Activity and Usage their rows, links, counts and export.

use super::{Office, rules::office};
use daemon_tests_support::{
    dashboard::{Tab, between, encoded},
    operator::Operator,
    *,
};
use serde_json::json;

fn rows(page: &str) -> usize {
    page.matches(r#"<details id="line-"#).count()
}

/// The address of the first link that begins with `start`.
fn link(tab: &Tab, page: &str, start: &str) -> String {
    let rest = between(page, &format!("href=\"{}{start}", tab.base), "\"");
    format!("{start}{rest}").replace("&amp;", "&")
}

#[test]
fn the_counts_the_links_and_the_export_of_the_activity_have_its_rows() {
    let upstream = upstream();
    let (office, client) = office("admin", &json!({ "url": upstream.url() }), &json!({}), "");
    client.modern("tools/list", json!({}));
    for _ in 0..60 {
        client.call("echo", json!({ "message": "m" }));
    }
    client.call("list_customers", json!({}));
    Operator::today(office.gate.path("admin/admin.sock")).done("grant create --id h --server s=p");
    office.gate.audit(62, |line| line["event"] == "request");
    office.gate.audit(1, |line| line["action"] == "grant.put");
    let tab = Tab::sign_in(office.address, &office.token);
    let exported = |page: &str| {
        let csv = tab.page(&link(&tab, page, "activity.csv?"));
        csv.lines().count() - 1
    };
    let older = between(&tab.page("activity"), "activity?before=", "\"").to_owned();
    let older = tab.page(&format!("activity?before={older}"));
    assert_eq!((rows(&older), exported(&older)), (11, 61));

    for filter in ["show=", "show=calls", "search=customers", "show=changes"] {
        let lines = exported(&tab.page(&format!("activity?{filter}")));
        let counts = tab.page(&format!("activity?{filter}&by=grant"));
        let counted = counts.split("<tr>").skip(2);
        let counted = counted.map(|row| between(row, "num\">", "<").parse::<usize>().unwrap());
        assert_eq!(counted.sum::<usize>(), lines, "{filter}");
        assert!(lines > 0, "{filter}");
        if filter != "show=changes" {
            let of_grant = tab.page(&link(&tab, &counts, "activity?"));
            assert_eq!(exported(&of_grant), lines, "{filter}");
        }
    }
    let changes = tab.page("activity?show=changes");
    assert!(changes.contains("a local admin") && !changes.contains(">uid:"));
    assert!(!tab.page("activity?since=soon").contains("activity.csv"));
}

#[test]
fn the_time_of_a_row_finds_it_in_the_readers_zone() {
    let upstream = upstream();
    let (office, client) = office("viewer", &json!({ "url": upstream.url() }), &json!({}), "");
    client.call("echo", json!({}));
    let line = &office.gate.audit(1, |line| line["tool"] == "echo")[0];
    let at: jiff::Timestamp = line["time"].as_str().unwrap().parse().unwrap();
    let mut tab = Tab::sign_in(office.address, &office.token);
    let session = tab.cookie.clone();
    for (zone, hours) in [("Etc/GMT+5", -5), ("Nowhere/Town", 9)] {
        tab.cookie = format!("tollgate-zone={zone}:{}; {session}", i32::from(hours) * 60);
        let local = jiff::tz::offset(hours).to_datetime(at);
        for format in ["%b %-d %H:%M:%S", "%Y-%m-%d %H:%M:%S"] {
            let time = local.strftime(format).to_string();
            let found = ["since", "until"].map(|field| {
                let query = encoded(&[(field, &time)]);
                let page = tab.page(&format!("activity?{query}"));
                let csv = tab.page(&link(&tab, &page, "activity.csv?"));
                (rows(&page), csv.contains("echo"))
            });
            assert_eq!(found, [(1, true), (0, false)], "{time} in {zone}");
        }
    }
}

fn priced_office(url: &str) -> Office {
    let server = json!({ "url": url, "prices": { "echo": 2.7, "list_customers": 0.705 } });
    let (office, client) = office("viewer", &server, &json!({}), "");
    let operator = Operator::today(office.gate.path("admin/admin.sock"));
    let other = operator.token("grant create --id h --server s=p");
    client.call("echo", json!({ "message": "m" }));
    let other = office.gate.client("s", &other);
    other.call("list_customers", json!({}));
    office.gate.audit(2, |line| line["event"] == "request");
    office
}

#[test]
fn the_links_of_usage_keep_its_filter_and_its_days_are_those_chosen_last() {
    let upstream = upstream();
    let office = priced_office(&upstream.url());
    let tab = Tab::sign_in(office.address, &office.token);
    let all = tab.page("usage?period=7d");
    assert!(all.contains(">2.700<") && all.contains(">0.705<"), "{all}");
    let of_grant = tab.page("usage?period=7d&grant=g&by=server");
    let tools = tab.page(&link(&tab, &of_grant, "usage?"));
    assert!(tools.contains("echo") && !tools.contains("list_customers"));

    let days =
        |query: &str| between(&tab.page(&format!("usage?{query}")), ">From ", ",").to_owned();
    assert_eq!(days("to=today"), days(""));
    assert_eq!(
        days("period=last&to=today")[..10],
        days("period=last")[..10]
    );
    assert_eq!(days("period=30d&from=7d"), days("period=7d"));
    let own_days = tab.page("usage?period=30d&from=7d");
    assert!(own_days.contains(r#"value="days" selected"#) && own_days.contains("had_days"));
    assert_eq!(days("period=30d&from=7d&had_days=true"), days("period=30d"));
    assert!(!tab.page("usage?from=soon").contains("usage.csv"));
}
