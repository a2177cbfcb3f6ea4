//! The guess of risk does not depend on how a real SDK spells a schema.

use crate::installed::spelling_servers;
use daemon_tests_support::{program, tollgate_binary};
use serde_json::{Value, json};

/// The risk and the harmful values of each group of tools: a selector, a flag, one of them inside
/// another value, and harmless models.
const VERDICTS: [(&str, &[&str]); 4] = [
    ("high", &["action: delete"]),
    ("high", &["purge: true"]),
    ("high", &[]),
    ("low", &[]),
];

#[test]
fn each_spelling_of_each_sdk_gets_the_same_verdict() {
    for server in spelling_servers() {
        let output = program(tollgate_binary())
            .args(["tools", "--json", "--"])
            .args(&server)
            .output()
            .unwrap();
        assert!(output.status.success(), "{server:?}: {output:?}");
        let listed: Value = serde_json::from_slice(&output.stdout).unwrap();
        let tools = listed["tools"].as_array().unwrap();
        assert!(tools.len() > VERDICTS.len(), "{server:?}: {listed}");
        for tool in tools {
            let group = tool["name"].as_str().unwrap().split('_').nth(2).unwrap();
            let expected = VERDICTS[group.parse::<usize>().unwrap()];
            let found = json!([tool["risk"], tool["risky_values"]]);
            assert_eq!(found, json!(expected), "{server:?}: {tool}");
            assert_ne!(tool["class"], "unknown", "{server:?}: {tool}");
        }
    }
}
