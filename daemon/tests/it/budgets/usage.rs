//! The totals of usage on one node.

use super::{config, draw, edit, operator};
use daemon_tests_support::{dashboard::Tab, setups::stored::assert_has, *};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{path::PathBuf, time::Duration};

fn today(gate: &Gate) -> Value {
    operator(gate).json("usage --from today")["days"][0].clone()
}

fn files(gate: &Gate) -> Vec<(PathBuf, Vec<u8>)> {
    let entries = std::fs::read_dir(gate.state.path().join("usage")).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths
        .map(|path| (path.clone(), std::fs::read(path).unwrap()))
        .collect()
}

#[test]
fn a_denial_that_the_trail_only_counts_is_in_the_totals() {
    let server = upstream();
    let token = new_token();
    let gate = Gate::start(&config(
        &server,
        &token,
        &json!({ "hide": ["echo"] }),
        &Value::Null,
    ));
    let client = gate.client("s", &token);
    (0..1_250).for_each(|_| drop(client.call("echo", json!({}))));
    assert_eq!(
        operator(&gate).json("usage --from 2d")["total"]["denied"],
        1_250
    );
}

#[test]
fn totals_equal_the_trails_sums_and_outlast_a_restart_with_any_sink() {
    let server = upstream();
    let token = new_token();
    let text = config(
        &server,
        &token,
        &json!({ "hide": ["echo"] }),
        &json!({ "max": 100 }),
    );
    let gate = Gate::start(&format!("{text}audit: {{ sink: stdout }}\n"));
    let [s, t] = ["s", "t"].map(|name| gate.client(name, &token));
    draw(&s, json!(3));
    edit(&t);
    for tool in ["echo", "fail", "=1+1"] {
        s.call(tool, json!({}));
    }
    s.call("http_status", json!({ "status": 429 }));
    s.modern("tools/list", json!({}));
    let of_trail = |flag: &str| {
        operator(&gate)
            .done(&format!("audit --tool * --json{flag}"))
            .lines()
            .count()
    };
    eventually("all calls are recorded", || of_trail("") == 6);
    let expected = json!({ "calls": 6, "denied": of_trail(" --denied"), "failed": of_trail(" --failed"), "cost": "0.22" });
    assert_eq!(operator(&gate).json("usage")["total"], expected);

    let gate = gate.restart(Signal::TERM);
    let operator = operator(&gate);
    eventually("it serves", || operator.run("status").0 == 0);
    assert_eq!(operator.json("usage")["total"], expected);
    assert_eq!(today(&gate)["incomplete"], false);
    let csv = operator.done("usage --from today --by server,tool --csv");
    assert!(
        csv.starts_with(
            "\u{feff}server,tool,calls,denied,failed,cost,incomplete\ns,generate_image,1,0,0,0.12,false\n"
        ),
        "{csv}"
    );
    assert_has(&csv, &["s,'=1+1,1,"]);
    assert_has(
        operator.done("usage --by tool --server s --limit 1"),
        &["generate_image", "(others)", "5 calls"],
    );
    let (code, out, why) = operator.run("usage --from 2d --by day --json");
    assert_eq!(
        serde_json::from_str::<Value>(&out).unwrap()["days"][0]["incomplete"],
        true
    );
    assert!(code == 0 && why.contains("Counting began on"), "{why}");
    assert_has(operator.run("usage --by team").2, &["takes day, grant"]);
    assert_eq!(operator.run("usage --person=").0, 2);
    assert_has(operator.run("usage --by day,day").2, &["each once"]);
    assert_has(
        operator.run("usage --grant nope").2,
        &["No call of these days matches"],
    );

    let tab = Tab::open(&gate);
    assert_has(
        tab.page("usage?by=server,tool"),
        &["generate_image", "0.12", "Cost per day"],
    );
    assert_eq!(tab.page("usage.csv?period=today&by=server,tool"), csv);
}

#[test]
fn a_kill_loses_under_a_minute_and_marks_its_day() {
    let _simulation = Simulation::beside_processes();
    let server = upstream();
    let token = new_token();
    let mut gate = Gate::start(&config(&server, &token, &json!({}), &Value::Null));
    draw(&gate.client("s", &token), json!(1));
    pause(Duration::from_secs(30));
    // A simulated gateway cannot be killed, so its files are put back as a kill would leave them.
    let left = files(&gate);
    gate.signal(Signal::TERM);
    gate.wait();
    for (path, bytes) in left {
        std::fs::write(path, bytes).unwrap();
    }
    let day = today(&gate.restart_ended());
    assert_eq!(
        (&day["cost"], &day["incomplete"]),
        (&json!("0.04"), &json!(true))
    );
}

#[test]
fn a_damaged_file_and_the_day_of_an_upgrade_are_incomplete() {
    for is_upgrade in [false, true] {
        let server = upstream();
        let token = new_token();
        let mut gate = Gate::start(&config(&server, &token, &json!({}), &Value::Null));
        draw(&gate.client("s", &token), json!(1));
        gate.signal(Signal::TERM);
        gate.wait();
        for (path, bytes) in files(&gate) {
            std::fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
            if is_upgrade {
                std::fs::remove_file(path).unwrap();
            }
        }
        assert_eq!(today(&gate.restart_ended())["incomplete"], true);
    }
}

#[test]
fn a_call_that_runs_when_its_node_is_killed_has_its_cost_in_the_trail_and_the_totals() {
    let server = upstream();
    let token = new_token();
    let text = config(&server, &token, &json!({}), &json!({ "max": 100 }));
    let gate = Gate::start(&text.replace("flux_*", "slow"));
    let client = gate.client("s", &token);
    let _call = client.begin_call("slow", json!({ "ms": 60_000 }));
    eventually("the call runs", || !server.recorder().calls().is_empty());
    let gate = gate.restart(Signal::KILL);
    assert_eq!(
        gate.audit(1, |line| line["end"] == "unknown")[0]["cost"],
        0.25
    );
    eventually("it serves", || operator(&gate).run("status").0 == 0);
    assert_eq!(today(&gate)["cost"], "0.25");
}

#[test]
fn a_journal_adds_to_the_totals_only_the_calls_that_they_lack() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let config = format!("cluster: {{ data_dir: {data:?} }}\n");
    let mut gate = Gate::start(&config);
    gate.signal(Signal::KILL);
    gate.wait();
    let stored = include_bytes!("../../stored/journal-1-cost/journal");
    let mut journal = stored.to_vec();
    // Totals are kept only for 400 days, so the calls get the present time.
    for entry in journal.chunks_mut(1_024) {
        entry[1..9].copy_from_slice(&unix_ms().to_le_bytes());
    }
    std::fs::write(data.join("journal"), journal).unwrap();
    let gate = Gate::start(&config);
    let lines = gate.audit(2, |line| line["end"] == "unknown");
    let mut costs: Vec<_> = lines.iter().map(|line| line["cost"].to_string()).collect();
    costs.sort();
    assert_eq!(costs, ["0.25", "2"]);
    assert_eq!(today(&gate)["cost"], "0.25");
}
