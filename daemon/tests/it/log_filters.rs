//! Log filters name the modules of the data plane without their folders.

use daemon_tests_support::{
    Gate,
    calls::{command, config},
    eventually, new_token,
};
use serde_json::{Value, json};

#[test]
fn a_filter_of_f283558_selects_the_same_lines_with_the_same_target() {
    for (filter, count) in [
        ("warn,daemon::upstream=info", 1),
        ("warn,daemon=info", 1),
        ("info,daemon::upstream::stdio=off", 0),
    ] {
        let token = new_token();
        let files = config(&json!({ "s": command() }), &json!({}), &[&token]);
        let mut gate = Gate::start(&format!(
            "{files}log: {{ format: json, level: '{filter},daemon::server=info' }}\n"
        ));
        assert_eq!(
            gate.client("s", &token).initialize("2025-11-25").status,
            200
        );
        gate.signal(rustix::process::Signal::INT);
        assert_eq!(gate.wait(), Some(0));
        eventually("the last line is read", || {
            gate.log().contains(r#""message":"ended""#)
        });
        let log = gate.log();
        let starts = log
            .lines()
            .filter(|line| line.contains("started a server process"));
        let targets: Vec<_> = starts
            .map(|line| line.parse::<Value>().unwrap()["target"].take())
            .collect();
        assert_eq!(
            targets,
            vec!["daemon::upstream::stdio::process"; count],
            "{filter}"
        );
    }
}
