//! Commands that name no gateway, and the verbs, patterns and JSON that they share.

use daemon_tests_support::*;
use serde_json::{Value, json};
use std::{path::Path, process::Output};

/// Runs a command in a folder, as the user whose runtime directory is that of this gateway.
fn run(gate: &Gate, folder: &Path, line: &str) -> Output {
    let mut command = program(tollgate_binary());
    command
        .env("XDG_RUNTIME_DIR", gate.dir.path())
        .env("XDG_STATE_HOME", folder)
        .current_dir(folder);
    command.args(line.split(' ')).output().unwrap()
}

#[test]
fn the_one_running_gateway_is_found_and_named_and_none_of_two() {
    let [gate, mut other] = [(); 2].map(|()| Gate::start(""));
    let folder = tempfile::tempdir().unwrap();
    let here = |line| run(&gate, folder.path(), line);
    eventually("it is found", || here("status").status.success());
    for line in [
        "reload",
        "approvals list --closed",
        "sessions list",
        "limits list a*",
        "auth list",
        "person list",
        "check",
        "marks list a*",
        "stop show",
    ] {
        let found = here(line);
        assert!(
            found.status.success()
                && told(&found).contains(gate.path("tollgate.yaml").to_str().unwrap()),
            "{line}: {found:?}"
        );
    }

    assert!(ask(&other, &["status"]).status.success());
    std::os::unix::fs::symlink(
        other.path("admin/admin.sock"),
        gate.path("tollgate.running/other"),
    )
    .unwrap();
    assert!(told(&here("stop all --reason Drill")).contains("several of your gateways"));
    assert!(
        told(&run(&gate, other.dir.path(), "status"))
            .contains(&format!("process {},", other.pid()))
    );

    other.signal(rustix::process::Signal::KILL);
    other.wait();
    assert!(here("status").status.success());
    assert!(
        !run(&gate, other.dir.path(), "status").status.success(),
        "the folder's own gateway is down"
    );
}

#[test]
fn reload_and_check_fail_with_the_problem_and_lists_take_patterns() {
    let gate = Gate::start("reload_interval: 0s\n");
    for (id, label) in [("a", "memory one"), ("b", "team memory")] {
        assert!(
            ask(&gate, &["grant", "create", "--id", id, "--label", label])
                .status
                .success()
        );
    }
    let parsed =
        |line| serde_json::from_slice::<Value>(&run(&gate, gate.dir.path(), line).stdout).unwrap();
    let names = |line| {
        Value::from_iter(
            parsed(line)["resources"]
                .as_array()
                .unwrap()
                .iter()
                .map(|grant| grant["name"].clone()),
        )
    };
    assert_eq!(names("grant list --json --label mem*"), json!(["a"]));
    assert_eq!(names("grant list --json b*"), json!(["b"]));
    assert_eq!(parsed("check --json")["fine"], true);

    std::fs::copy(gate.path("tollgate.yaml"), gate.path("copy.yaml")).unwrap();
    let of_copy = run(&gate, gate.dir.path(), "reload -c copy.yaml");
    assert!(!of_copy.status.success() && told(&of_copy).contains("nothing was reloaded"));
    assert!(
        told(&run(&gate, gate.dir.path(), "call echo")).contains("the token is missing"),
        "it finds the port"
    );

    gate.rewrite("reload_interval: 0s\nruntimes: 7\n");
    let reloaded = ask(&gate, &["reload"]);
    assert!(
        !reloaded.status.success() && told(&reloaded).contains("runtimes"),
        "{reloaded:?}"
    );
    gate.rewrite("serverz: {}\n");
    let reloaded = ask(&gate, &["reload"]);
    assert!(
        !reloaded.status.success() && told(&reloaded).contains("serverz"),
        "{reloaded:?}"
    );
    let checked = parsed("check --json");
    assert_eq!(
        json!([checked["fine"], checked["problems"][0]["severity"]]),
        json!([false, "error"])
    );
}
