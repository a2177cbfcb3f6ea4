//! Several nodes, formed with the commands that docs/src/cluster.md gives, and what operators do to them.

use daemon_tests_support::{
    pause,
    setups::shipped_cluster::{LONG, World, terminal},
    system_time, within,
};
use serde_json::{Value, json};
use std::{
    fs,
    time::{Duration, UNIX_EPOCH},
};

/// Enough of a minute's window must be left for what is about to be counted.
fn wait_for_a_fresh_minute(needed_s: u64) {
    let now = system_time().duration_since(UNIX_EPOCH).unwrap();
    let seconds = now.as_secs() % 60;
    if seconds + needed_s > 60 {
        pause(Duration::from_secs(61 - seconds));
    }
}

#[test]
fn the_readmes_commands_form_a_cluster_whose_nodes_admit_30_calls_a_minute_together() {
    let mut world = World::new();
    world.form();
    world.open("client", &terminal("client"));
    world.wait_until_ready(3);
    wait_for_a_fresh_minute(30);
    let denials: Vec<_> = (0..100).filter_map(|n| world.call(n % 4)).collect();
    assert_eq!(world.executed(), 30);
    assert!(denials.iter().all(|code| code == "limit"), "{denials:?}");
    let shown = world.done(&[
        "limits",
        "show",
        "--json",
        "-c",
        "config/cluster/client.yaml",
    ]);
    let shown: Value = serde_json::from_str(&shown).unwrap();
    let counter = &shown["counters"][0];
    assert_eq!(shown["ledger"], true, "{shown}");
    assert_eq!(
        (&counter["used"], &counter["max"]),
        (&json!("30"), &json!("30")),
        "{shown}"
    );
    assert_eq!(counter["scope_value"], "agent");
    assert!(!counter["holders"].as_array().unwrap().is_empty());
    let status = world.status("b").unwrap();
    let members = status["led"]["members"].as_array().unwrap();
    let names: Vec<_> = members
        .iter()
        .map(|m| m["name"].as_str().unwrap())
        .collect();
    assert_eq!(names, ["a", "b", "c", "client"], "voters first");
}

#[test]
fn a_killed_voter_is_replaced_and_no_quota_is_reborn() {
    let mut world = World::new();
    world.form();
    wait_for_a_fresh_minute(40);
    (0..20).for_each(|n| drop(world.call(n % 3)));
    world.kill("c");
    // The two that are left have a leader, and their own leases.
    within(LONG, "a and b agree without c", || {
        let voters = world.voters("b");
        voters == ["a", "b"]
    });
    // A call waits for what the silent node holds. One after the other, they would outlast the minute.
    std::thread::scope(|scope| {
        for n in 0..60 {
            let world = &world;
            scope.spawn(move || world.call(n % 2));
        }
    });
    assert!(world.executed() <= 30, "{}", world.executed());
    let told = world.tollgate(&["cluster", "status", "-c", "config/cluster/a.yaml"]);
    let told = String::from_utf8(told.stdout).unwrap();
    assert!(told.contains("tollgate cluster remove c"), "{told}");

    world.done(&["cluster", "remove", "c", "-c", "config/cluster/a.yaml"]);
    fs::remove_dir_all(world.path("target/cluster/c")).unwrap();
    world.open("c", &terminal("c"));
    world.wait_for_voters("a", &["a", "b", "c"]);
    let status = world.status("c").unwrap();
    let members = status["led"]["members"].as_array().unwrap();
    assert_eq!(members.len(), 3, "{status}");
    (0..30).for_each(|_| drop(world.call(2)));
    assert!(
        world.executed() <= 30 || elapsed_into_minute() < 40,
        "{}",
        world.executed()
    );
}

#[test]
fn a_terminal_shows_each_change_of_leader_and_no_calls() {
    let mut world = World::new();
    world.form();
    world.call(1);
    let leaders = |world: &World| {
        let log = world.log("b");
        let lines = log
            .lines()
            .filter(|line| line.contains("leads the cluster"));
        lines.map(str::to_owned).collect::<Vec<_>>()
    };
    within(LONG, "b says who leads", || leaders(&world).len() == 1);
    assert!(leaders(&world)[0].contains("a leads the cluster"));
    world.stop("a");
    within(LONG, "b says who leads now", || leaders(&world).len() == 2);
    assert!(!world.log("b").contains("tools/call"), "{}", world.log("b"));
}

fn elapsed_into_minute() -> u64 {
    system_time().duration_since(UNIX_EPOCH).unwrap().as_secs() % 60
}

#[test]
fn a_copy_of_the_state_becomes_a_new_cluster_and_so_does_what_one_voter_has_left() {
    let mut world = World::new();
    world.form();
    let old = world.status("a").unwrap()["cluster"].clone();
    let copy = world.path("copy.snapshot").display().to_string();
    let made = world.done(&["cluster", "snapshot", &copy, "-c", "config/cluster/b.yaml"]);
    assert!(made.contains(&copy), "{made}");
    let again = world.tollgate(&["cluster", "snapshot", &copy, "-c", "config/cluster/b.yaml"]);
    assert!(!again.status.success(), "a copy never replaces a file");
    for name in ["b", "c"] {
        world.kill(name);
    }
    world.stop("a");
    let unsure = world.tollgate(&["cluster", "recover", "-c", "config/cluster/a.yaml"]);
    assert!(String::from_utf8_lossy(&unsure.stderr).contains("--force"));
    world.done(&[
        "cluster",
        "recover",
        "--force",
        "-c",
        "config/cluster/a.yaml",
    ]);
    world.open("a", "tollgate serve -c config/cluster/a.yaml");
    world.wait_for_voters("a", &["a"]);
    let recovered = world.status("a").unwrap()["cluster"].clone();
    assert_ne!(recovered, old);
    world.stop("a");

    fs::remove_dir_all(world.path("target/cluster/a")).unwrap();
    world.done(&["cluster", "restore", &copy, "-c", "config/cluster/a.yaml"]);
    world.open("a", "tollgate serve -c config/cluster/a.yaml");
    world.wait_for_voters("a", &["a"]);
    let restored = world.status("a").unwrap()["cluster"].clone();
    assert!(restored != old && restored != recovered, "{restored}");
}
