//! `tollgate apply` (docs/src/grants.md#a-folder-in-git).

use daemon_tests_support::*;
use loadtest_server::Running;
use serde_json::{Value, json};
use std::{
    fs,
    io::Write as _,
    process::{Output, Stdio},
    sync::atomic::Ordering::Relaxed,
};
use tempfile::TempDir;

const POLICY: &str = "version: \"1\"\ndefault: deny\ntools: { echo: {} }\n";
const GRANT: &str = "servers: { s: p }\n";

/// A gateway, and a folder with the server `s`, the policy `p`, and the grants `a` and `b`.
struct World {
    gate: Gate,
    dir: TempDir,
    upstream: Running,
}

impl World {
    fn new() -> Self {
        let world = Self {
            gate: Gate::start(""),
            dir: TempDir::new().unwrap(),
            upstream: upstream(),
        };
        world.write("servers/s.yaml", &format!("url: {}", world.upstream.url()));
        world.write("policies/p.yml", POLICY);
        world.write("grants/a.yaml", GRANT);
        world.write("grants/b.json", r#"{"id": "b", "servers": {"s": "p"}}"#);
        world.write("README.md", "# Our gateway");
        world.write(".git/config.yaml", "{");
        world
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn remove(&self, name: &str) {
        fs::remove_file(self.dir.path().join(name)).unwrap();
    }

    fn run(&self, flags: &[&str]) -> Output {
        let dir = self.dir.path().to_str().unwrap();
        ask_skipping(&self.gate, &[&["apply", dir], flags].concat())
    }

    /// The changes, each as "action kind name".
    #[track_caller]
    fn apply(&self, flags: &[&str]) -> Vec<String> {
        let output = self.run(&[flags, &["--json"]].concat());
        assert!(output.status.success(), "{}", told(&output));
        let applied: Value = serde_json::from_slice(&output.stdout).unwrap();
        let words =
            |c: &Value| ["action", "kind", "name"].map(|k| c[k].as_str().unwrap().to_owned());
        let changes = applied["changes"].as_array().unwrap().iter();
        changes.map(|change| words(change).join(" ")).collect()
    }

    /// Asserts that the folder is rejected with these words, and that nothing changes. Returns the message.
    #[track_caller]
    fn rejects(&self, flags: &[&str], parts: &[&str]) -> String {
        let before = self.version();
        let output = self.run(flags);
        let message = told(&output);
        assert_eq!(output.status.code(), Some(1), "{message}");
        assert!(parts.iter().all(|part| message.contains(part)), "{message}");
        assert_eq!(self.version(), before);
        message
    }

    fn version(&self) -> u64 {
        let output = ask(&self.gate, &["grant", "list", "--json"]);
        let listed: Value = serde_json::from_slice(&output.stdout).unwrap();
        listed["version"].as_u64().unwrap()
    }

    fn rotate(&self, grant: &str) -> Token {
        let output = ask(&self.gate, &["grant", "rotate", grant]);
        assert!(output.status.success(), "{}", told(&output));
        Token {
            text: String::from_utf8(output.stdout).unwrap().trim().to_owned(),
            sha256: String::new(),
        }
    }

    fn admits(&self, token: &Token) -> bool {
        let reply = self.gate.client("s", token).call("echo", json!({}));
        reply.status == 200 && reply.denial().is_none()
    }
}

#[test]
fn the_cluster_becomes_equal_to_the_folder_and_a_dry_run_only_says_how() {
    let _simulation = Simulation::start();
    let world = World::new();
    let all = [
        "create server s",
        "create policy p",
        "create grant a",
        "create grant b",
    ];
    assert_eq!(world.apply(&["--dry-run"]), all);
    assert_eq!(world.version(), 0);
    assert_eq!(world.apply(&[]), all);
    let (a, b) = (world.rotate("a"), world.rotate("b"));
    assert!(world.admits(&a) && world.admits(&b));
    world.write("policies/p.yml", &POLICY.replace('\n', "\r\n"));
    assert!(world.apply(&["--prune"]).is_empty());

    // The old policy can go only because its grants change in the same run.
    world.remove("policies/p.yml");
    world.remove("grants/b.json");
    world.write("policies/q.yaml", POLICY);
    world.write("grants/a.yaml", "servers: { s: q }");
    assert_eq!(
        world.apply(&["--dry-run"]),
        ["create policy q", "update grant a"]
    );
    assert!(told(&world.run(&["--dry-run"])).contains("kept without --prune"));
    assert_eq!(
        world.apply(&["--prune"]),
        [
            "delete grant b",
            "create policy q",
            "update grant a",
            "delete policy p"
        ]
    );
    assert!(world.admits(&a) && !world.admits(&b));
    let lines = world.gate.audit(12, |line| line["event"] == "admin");
    let actions: Vec<_> = lines[7..].iter().map(|line| &line["action"]).collect();
    assert_eq!(
        actions,
        [
            "apply",
            "grant.delete",
            "policy.put",
            "grant.put",
            "policy.delete"
        ]
    );
}

#[test]
fn no_folder_brings_back_a_token_that_was_revoked_rotated_or_deleted() {
    let _simulation = Simulation::start();
    let world = World::new();
    world.apply(&[]);
    let (a, leaked, b) = (world.rotate("a"), world.rotate("b"), world.rotate("b"));
    assert!(ask(&world.gate, &["grant", "revoke", "a"]).status.success());
    for text in [GRANT, "revoked: false\nlabel: new", "Revoked: 'false'"] {
        world.write("grants/a.yaml", text);
        assert!(told(&world.run(&[])).contains("`a` stays revoked"));
    }
    world.remove("grants/a.yaml");
    assert!(world.apply(&["--prune"]).is_empty());
    world.write("grants/a.yaml", GRANT);
    world.write("grants/b.json", "{label: changed, servers: {s: p}}");
    assert_eq!(world.apply(&[]), ["update grant b"]);
    assert!(!world.admits(&a) && !world.admits(&leaked) && world.admits(&b));

    assert!(ask(&world.gate, &["grant", "delete", "b"]).status.success());
    assert_eq!(world.apply(&[]), ["create grant b"]);
    assert!(!world.admits(&b));

    let b = world.rotate("b");
    world.write("grants/b.json", "{revoked: true, servers: {s: p}}");
    assert_eq!(world.apply(&[]), ["revoke grant b"]);
    world.write("grants/b.json", "{servers: {s: p}}");
    assert!(world.apply(&[]).is_empty() && !world.admits(&b));
}

#[test]
fn a_dry_run_names_a_grant_that_gets_another_policy() {
    let _simulation = Simulation::start();
    let world = World::new();
    world.apply(&[]);
    world.write("policies/open.yaml", "version: \"1\"\ndefault: allow\n");
    world.write("grants/a.yaml", "servers: { s: open }");
    let said = told(&world.run(&["--dry-run"]));
    assert!(
        said.contains(r#"grant a: may allow more: `servers.s` changes from "p" to "open""#),
        "{said}"
    );
}

#[test]
fn the_trail_names_the_policy_that_a_folder_or_a_command_gives_a_grant() {
    let _simulation = Simulation::start();
    let world = World::new();
    world.apply(&[]);
    world.write("policies/open.yaml", "version: \"1\"\ndefault: allow\n");
    world.write("grants/a.yaml", "servers: { s: open }");
    world.apply(&[]);
    let set = ask(&world.gate, &["grant", "set", "b", "--server", "s=open"]);
    assert!(set.status.success(), "{}", told(&set));
    let detail = r#"may allow more: `servers.s` changes from "p" to "open""#;
    let lines = world.gate.audit(2, |line| line["detail"] == detail);
    assert_eq!(lines[0]["action"], "grant.put");
    assert_eq!(lines[1]["action"], "grant.amend");
}

#[test]
fn a_rotation_ends_all_earlier_tokens_with_its_overlap() {
    let _simulation = Simulation::start();
    let world = World::new();
    world.apply(&[]);
    let first = world.rotate("a");
    assert!(
        ask(&world.gate, &["grant", "rotate", "a", "--overlap", "24h"])
            .status
            .success()
    );
    assert!(world.admits(&first));
    let last = world.rotate("a");
    assert!(!world.admits(&first) && world.admits(&last));
}

#[test]
fn one_bad_file_stops_everything_and_is_named() {
    let _simulation = Simulation::start();
    let (world, token) = (World::new(), new_token());
    let literal = "{url: 'http://127.0.0.1:1/', headers: {X-Api-Key: sk-1}}";
    let (hashed, clear) = (
        format!("Token_SHA256: {}\n{GRANT}", token.sha256),
        format!("# {}\n{GRANT}", token.text),
    );
    for (file, text, why) in [
        ("grants/z.yaml", "servers: { s: absent }", "absent"),
        ("grants/z.yaml", "server: { s: p }", "servers"),
        (
            "grants/z.yaml",
            "label: a\n\nexpires: soon",
            "z.yaml:3:10: ",
        ),
        ("grants/z.yaml", "", "expected the keys"),
        ("grants/z.yaml", "id: y", "rename the file"),
        ("grants/z.yaml", &hashed, "tokens stay in the gateway"),
        ("grants/z.yaml", &clear, "contains a token"),
        ("grants/a.yml", GRANT, "a.yaml too"),
        ("grants/z.yaml.txt", GRANT, "rename it"),
        ("grants/z copy.yaml", GRANT, "rename the file"),
        (
            "policies/z.yaml",
            "version: \"1\"\ndefault: maybe",
            "z.yaml:2:",
        ),
        ("servers/z.yaml", literal, "looks like a secret"),
        ("z.yaml", GRANT, "only servers/"),
    ] {
        world.write(file, text);
        let message = world.rejects(&[], &["nothing was changed", file, why]);
        assert!(!message.contains(&token.text), "{message}");
        world.remove(file);
    }
    world.write("polices/z.yaml", POLICY);
    world.rejects(&[], &["polices: the folder has only"]);
}

#[test]
fn pruning_needs_a_folder_with_every_kind_and_keeps_what_is_in_use() {
    let _simulation = Simulation::start();
    let world = World::new();
    world.apply(&[]);
    world.remove("policies/p.yml");
    world.write("policies/q.yaml", POLICY);
    world.rejects(
        &["--prune"],
        &["the grant `a`", "would no longer be active"],
    );
    world.remove("grants/a.yaml");
    world.remove("grants/b.json");
    world.rejects(&["--prune"], &["the folder has no grant"]);
    world.remove("policies/q.yaml");
    world.remove("servers/s.yaml");
    world.rejects(&["--prune"], &["the folder is empty"]);
}

#[test]
fn a_packed_folder_is_applied_from_standard_input() {
    let world = World::new();
    let packed = world.run(&["--pack"]).stdout;
    let send = |bytes: &[u8]| {
        let mut child = program(tollgate_binary())
            .args(["apply", "-", "--prune", "--socket"])
            .arg(world.gate.path("admin/admin.sock"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdin.take().unwrap().write_all(bytes).unwrap();
        told(&child.wait_with_output().unwrap())
    };
    assert!(send(b"").contains("standard input is empty"));
    assert!(send(&packed[..packed.len() / 2]).contains("is not what"));
    assert_eq!(world.version(), 0);
    let said = send(&packed);
    assert!(
        said.contains("4 changed") && said.contains("grant rotate a"),
        "{said}"
    );
    assert!(world.admits(&world.rotate("a")));
}

#[test]
fn every_change_of_a_large_folder_is_recorded_although_the_command_leaves() {
    const MORE: usize = 2_000;
    let world = World::new();
    for number in 0..MORE {
        world.write(&format!("grants/g{number}.yaml"), GRANT);
    }
    assert_eq!(world.version(), 0);
    let mut command = program(tollgate_binary())
        .arg("apply")
        .arg(world.dir.path())
        .arg("--socket")
        .arg(world.gate.path("admin/admin.sock"))
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    // Reading and checking so many grants is bound by the processor.
    within(REAL_PATIENCE, "the folder is applied", || {
        let lines = world.gate.audit(0, |line| line["action"] == "apply");
        !lines.is_empty()
    });
    let step = &world.gate.audit(1, |line| line["action"] == "apply")[0];
    command.kill().unwrap();
    command.wait().unwrap();
    let is_its_part = |line: &Value| {
        line["target"].is_string()
            && line["outcome"] == "done"
            && line["version"] == step["version"]
    };
    assert_eq!(world.gate.audit(MORE + 4, is_its_part).len(), MORE + 4);
}

#[test]
fn a_command_that_gets_no_reply_says_that_the_changes_may_have_been_made() {
    let world = World::new();
    let socket = world.gate.path("mute.sock");
    let listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let dir = world.dir.path().to_str().unwrap();
    let said = told(&tollgate(&[
        "apply",
        dir,
        "--socket",
        socket.to_str().unwrap(),
    ]));
    assert!(said.contains("may have been made"), "{said}");
}

#[test]
fn no_call_passes_in_between_that_both_folders_deny() {
    let world = World::new();
    let denying = "version: '1'\ndefault: deny\n";
    world.write("policies/p.yml", denying);
    world.write("policies/q.yml", POLICY);
    world.apply(&[]);
    let token = world.rotate("a");
    let client = world.gate.client("s", &token);
    let is_done = std::sync::atomic::AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let until = clock::instant() + 3 * PATIENCE;
            while !is_done.load(Relaxed) && clock::instant() < until {
                client.call("echo", json!({}));
            }
        });
        for (own, other) in [("q", "p"), ("p", "q")].repeat(3) {
            world.write(&format!("policies/{own}.yml"), denying);
            world.write(&format!("policies/{other}.yml"), POLICY);
            world.write("grants/a.yaml", &format!("servers: {{ s: {own} }}"));
            let before = world.version();
            assert_eq!(world.apply(&[]).len(), 3);
            assert_eq!(world.version(), before + 3);
        }
        is_done.store(true, Relaxed);
    });
    assert_eq!(world.upstream.recorder().count("echo"), 0);
}

#[test]
fn check_says_how_a_file_of_an_applied_folder_is_checked() {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("servers/crm.yaml");
    std::fs::create_dir(file.parent().unwrap()).unwrap();
    std::fs::write(&file, "url: http://127.0.0.1:9/mcp\n").unwrap();
    let checked = tollgate(&["check", file.to_str().unwrap()]);
    let said = told(&checked);
    assert!(!checked.status.success(), "{said}");
    assert!(said.contains("`tollgate check DIR`"), "{said}");
}
