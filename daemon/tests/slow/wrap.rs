//! A stuck server ends when only the launcher of `wrap` is killed.

use serde_json::json;
use support::{
    eventually,
    piped::Piped,
    program, runs,
    setups::wrap::{Home, STUCK, running_processes},
    tollgate_binary,
};

#[test]
fn a_stuck_server_ends_when_only_the_launcher_of_wrap_is_killed() {
    let home = Home::with(&json!({}));
    let mut launcher = program("sh");
    launcher
        .args([
            "-c",
            "\"$@\"; exit",
            "sh",
            tollgate_binary(),
            "wrap",
            "--state",
            ".",
        ])
        .args(["-c", "policy.json", "--", "sh", "-c", STUCK])
        .current_dir(&home.0);
    let launcher = Piped::start(&mut launcher);
    let pids = running_processes(&launcher);
    drop(launcher);
    eventually("both have ended", || !pids.iter().any(|&pid| runs(pid)));
}
