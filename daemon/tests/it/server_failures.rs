//! A server answers by a seed, and each of its failures counts once, wherever an operator looks.

use daemon_tests_support::{
    operator::admin,
    played::{Asked, played, tools},
    scripted::reply,
    setups::merged_lists::gate,
    *,
};
use proto::admin::servers::{GetHealth, Health};
use proto_ledger::rng;
use serde_json::json;
use std::time::Duration;

const SEEDS: u64 = 8;
const CALLS: usize = 10;
/// What the server does with a call, and its state afterwards if that is a failure.
const ANSWERS: [(&str, Option<&str>); 8] = [
    ("result", None),
    ("error of the tool", None),
    ("429 with text", Some("throttled")),
    ("429 with an error", Some("throttled")),
    ("503 with text", Some("failing")),
    ("503 with an error", Some("failing")),
    ("500 with text", Some("failing")),
    ("nothing in time", Some("failing")),
];

fn play(asked: &mut Asked<'_>) {
    let wish = asked.params["arguments"]["answer"].as_str();
    match wish.map(|wish| (wish, wish.split_once(" with "))) {
        None => asked.result(tools(["t"])),
        Some(("result", _)) => asked.text("done"),
        Some(("error of the tool", _)) => asked.error(-32000),
        Some((_, None)) => pause(Duration::from_secs(4)),
        Some((_, Some((status, "text")))) => {
            reply(asked.stream, &format!("{status} No"), "text/plain", "later");
        }
        Some((_, Some((status, _)))) => {
            let error = json!({ "code": -32000, "message": "later" });
            let body = json!({ "jsonrpc": "2.0", "id": asked.message["id"], "error": error });
            let status = format!("{status} No");
            reply(asked.stream, &status, "application/json", body.to_string());
        }
    }
}

fn sum_of(metrics: &str, name: &str) -> u64 {
    let lines = metrics.lines().filter(|line| line.starts_with(name));
    lines
        .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
        .sum()
}

fn health(gate: &Gate) -> Health {
    admin(gate, &GetHealth::default())
        .unwrap()
        .servers
        .remove(0)
}

#[test]
fn each_failure_counts_once_in_the_metrics_and_in_the_health() {
    for seed in 0..SEEDS {
        let _simulation = Simulation::start();
        let server = played(seed & 1 == 1, play);
        let mut entry = server.entry();
        entry["timeout"] = "3s".into();
        let (gate, token) = gate(&json!({ "s": entry }), "");
        let mut client = gate.client("s", &token);
        let mut tool = "t";
        if seed & 2 == 2 {
            client.path = "/mcp".into();
            tool = "s_t";
        }
        if seed & 4 == 4 {
            client.initialize("2025-11-25");
        }

        let mut state = seed;
        let mut failures = 0;
        let mut tool_errors = 0;
        for _ in 0..CALLS {
            let (answer, word) = ANSWERS[rng::next(&mut state) as usize % ANSWERS.len()];
            let about = format!("seed {seed}, {answer}");
            client.begin_call(tool, json!({ "answer": answer })).reply();
            failures += u64::from(word.is_some());
            tool_errors += u64::from(answer == "error of the tool");
            pause(Duration::from_secs(6));

            let metrics = gate.metrics();
            let health = health(&gate);
            let counted = [
                sum_of(&metrics, "tollgate_upstream_errors_total{"),
                sum_of(&metrics, "tollgate_tool_errors_total{"),
            ];
            assert_eq!(counted, [failures, tool_errors], "{about}");
            assert_eq!([health.errors, health.tool_errors], counted, "{about}");
            assert!(word.is_none_or(|word| word == health.word()), "{about}");
            assert_eq!(sum_of(&metrics, "tollgate_server_health{"), 1, "{about}");
            if let Some(word) = word {
                let gauge = format!("tollgate_server_health{{server=\"s\",state=\"{word}\"}} 1");
                assert!(metrics.contains(&gauge), "{about}");
            }
        }
    }
}
