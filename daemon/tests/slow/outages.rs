//! What operators are told when a part of the cluster is missing: what is wrong, and what to do.

use cluster::{handle::Settings, node};
use daemon_tests_support::{
    setups::shipped_cluster::{LONG, World, terminal},
    *,
};
use std::{fs, sync::Arc};

fn config(node: &str) -> String {
    format!("config/cluster/{node}.yaml")
}

#[test]
fn without_a_majority_every_node_names_the_voters_to_start() {
    let mut world = World::new();
    let policy = world.path("config/policies/img2img.json");
    let for_a_month = fs::read_to_string(&policy)
        .unwrap()
        .replace("minute", "month");
    fs::write(policy, for_a_month).unwrap();
    world.form();
    world.open("client", &terminal("client"));
    world.wait_until_ready(3);
    within(LONG, "all three vote", || {
        let shown = world.done(&["cluster", "status", "-c", &config("client")]);
        shown.matches(" follows ").count() == 2
    });
    within(LONG, "a call is admitted", || world.call(2).is_none());
    // The commit of an entry has reached every voter that has activated a later one.
    world.done(&[
        "grant",
        "create",
        "--id",
        "later",
        "--server",
        "images",
        "-c",
        &config("a"),
    ]);
    world.kill("b");
    world.kill("c");
    for node in ["a", "client"] {
        let config = config(node);
        let status = || world.tollgate(&["cluster", "status", "-c", &config]);
        let missing = "2 of 3 voters are not reachable: start b or c";
        within(LONG, &format!("{node} says who is missing"), || {
            told(&status()).contains(missing)
        });
        let output = status();
        assert_eq!(output.status.code(), Some(1), "{}", told(&output));
        let shown = told(&output);
        for (name, reachable) in [("a", true), ("b", false), ("c", false)] {
            let row = shown
                .lines()
                .find(|line| line.starts_with(&format!("{name} ")));
            let row = row.unwrap_or_else(|| panic!("no {name} in {shown}"));
            assert_eq!(!row.ends_with("UNREACHABLE"), reachable, "{shown}");
        }
        // Counters are still shown, but no quota can be leased.
        for words in [&["show"][..], &["show", "img2img", "--json"], &["top", "3"]] {
            let output = world.tollgate(&[&["limits"], words, &["-c", &config]].concat());
            assert_eq!(output.status.code(), Some(1), "{}", told(&output));
        }
        let gateway = told(&world.tollgate(&["status", "-c", &config]));
        assert!(gateway.contains(missing), "{gateway}");
    }
    let config = config("a");
    let limits = world.tollgate(&["limits", "show", "-c", &config]);
    let shown = told(&limits);
    assert_eq!(limits.status.code(), Some(1), "{shown}");
    // It has served no call itself.
    assert!(
        shown.contains("knew last") && shown.contains("month"),
        "{shown}"
    );
    for command in [&["remove", "c"][..], &["token"], &["accept-clock"]] {
        let refused = world.tollgate(&[&["cluster"], command, &["-c", &config]].concat());
        let why = told(&refused);
        let reason = "nothing was changed: 2 of 3 voters are not reachable: start b or c";
        assert!(!refused.status.success() && why.contains(reason), "{why}");
    }
    world.open("b", "tollgate serve -c config/cluster/b.yaml");
    within(LONG, "quota can be leased again", || {
        let status = ["cluster", "status", "-c", &config];
        world.tollgate(&status).status.success()
    });
}

#[test]
fn who_wants_to_join_is_told_at_once_that_the_node_with_the_key_is_away() {
    let mut world = World::new();
    world.form();
    world.kill("a");
    let token = [
        "cluster",
        "token",
        "--role",
        "client",
        "-c",
        "config/cluster/b.yaml",
    ];
    let file = ["-o", "target/cluster/client.token"];
    within(LONG, "b makes a token and warns", || {
        let made = world.tollgate(&[&token[..], &file].concat());
        let warning = "warning: a has the key of the cluster's CA and does not answer";
        made.status.success() && told(&made).contains(warning)
    });
    world.open("client", "tollgate serve -c config/cluster/client.yaml");
    within(LONG, "the new node says whom it waits for", || {
        let log = world.log("client");
        log.contains("cannot join yet") && log.contains("a (127.0.0.1:")
    });
    world.open("a", "tollgate serve -c config/cluster/a.yaml");
    world.wait_until_ready(3);
}

#[test]
fn a_copy_of_a_nodes_directory_is_noticed_and_so_is_a_second_process_on_it() {
    let mut world = World::new();
    world.form();
    world.open("client", &terminal("client"));
    world.wait_until_ready(3);
    // The same node on another port, with the same directory and then with a copy.
    let text = fs::read_to_string(world.path(&config("client"))).unwrap();
    let lines = text.lines().map(|line| match line.contains("- address:") {
        true => "  - address: 127.0.0.1:0\n".to_owned(),
        false => format!("{line}\n"),
    });
    let again = lines
        .collect::<String>()
        .replace("client.sock", "again.sock");
    let copied = again
        .replace("cluster/client\n", "cluster/copy\n")
        .replace("cluster-client.jsonl", "cluster-copy.jsonl");
    fs::write(world.path(&config("again")), again).unwrap();
    fs::write(world.path(&config("copy")), copied).unwrap();
    let (data, copy) = (
        world.path("target/cluster/client"),
        world.path("target/cluster/copy"),
    );
    fs::create_dir(&copy).unwrap();
    for file in ["identity", "nonce"] {
        fs::copy(data.join(file), copy.join(file)).unwrap();
    }

    world.open("again", "tollgate serve -c config/cluster/again.yaml");
    within(LONG, "the second process says why it ends", || {
        let log = world.log("again");
        log.contains("target/cluster/client is in use by another process: this node runs already")
    });
    world.open("copy", "tollgate serve -c config/cluster/copy.yaml");
    for name in ["client", "copy"] {
        within(LONG, &format!("{name} knows of the other"), || {
            world
                .log(name)
                .contains("another process uses this node's identity")
        });
    }
}

#[test]
fn a_cluster_that_waits_for_its_clock_says_so_until_the_clock_is_accepted() {
    let state = tempfile::tempdir().unwrap();
    let data = state.path().join("data");
    // Ten days ago by its clock, a node served here.
    let past = || {
        let mut now = daemon_base::clock::now();
        now.unix_ms = unix_ms() - 10 * 86_400_000;
        now
    };
    let node = node::open(Settings::single_node(data.clone(), Arc::new(past))).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        node.wait_for_session(PATIENCE).await.unwrap();
        node.shutdown().await;
    });
    drop(node);
    // A process that another test is just starting shares the descriptor that locks the log.
    let lock = std::fs::File::open(data.join("log/LOCK")).unwrap();
    eventually("the log is free", || lock.try_lock().is_ok());
    lock.unlock().unwrap();

    let gate = Gate::start(&format!("cluster:\n  data_dir: {}\n", data.display()));
    let status = || ask(&gate, &["cluster", "status"]);
    let waits = "10 d 0 h ahead of the cluster's time";
    eventually("it waits for its clock", || told(&status()).contains(waits));
    assert_eq!(status().status.code(), Some(1), "no quota can be leased");
    let shown = told(&ask(&gate, &["status"]));
    assert!(
        shown.contains(waits) && shown.contains("tollgate cluster accept-clock"),
        "{shown}"
    );
    let accepted = ask(&gate, &["cluster", "accept-clock"]);
    assert!(accepted.status.success(), "{}", told(&accepted));
    eventually("quota can be leased", || status().status.success());
    assert!(!told(&ask(&gate, &["status"])).contains("QUOTA"));
}
