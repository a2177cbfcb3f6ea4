//! A generated test of how long marks last, on the simulation's clock. A failure names its seed.
//!
//! The model knows only when the caller was marked and when it worked. A guarded call must be
//! denied unless the caller has paused for `marks_last` since, whatever has happened to its grant
//! or to the gateway's data.

use daemon_tests_support::{
    Gate, Simulation, Token, eventually, new_token, pause, program_at,
    setups::rules::{done, policy},
    tollgate_binary, unix_ms, upstream,
};
use loadtest_server::Running;
use serde_json::{Value, json};
use std::{fs, time::Duration};

const SEEDS: u64 = 4;
const STEPS: usize = 30;
const LAST_MS: u64 = 12_000;
/// A mark ends up to a twelfth late, and a report or a restore takes a moment.
const SURELY_OVER_MS: u64 = LAST_MS * 5 / 4;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Read,
    LongRead,
    LongCall,
    SteadyCalls,
    Pause,
    ChangeGrant,
    Restore,
}

struct World {
    gate: Gate,
    server: Running,
    grant: Token,
    may_read: bool,
}

/// The server `inbox` marks, `mail` has the guarded tool, and `other` has no rule about marks.
fn config(server: &Running, grant: &Token, may_read: bool) -> String {
    let entry = json!({ "url": server.url() });
    let inline = |keys: Value| json!({ "inline": policy(keys) });
    let mut servers = json!({ "mail": "guarded", "other": "open" });
    if may_read {
        servers["inbox"] = "marking".into();
    }
    format!(
        "servers: {}\npolicies: {}\ngrants: {}\n",
        json!({ "inbox": entry, "mail": entry, "other": entry }),
        json!({
            "marking": inline(json!({ "marks_last": "2s", "all_tools": { "marks": ["untrusted"] } })),
            "guarded": inline(json!({ "marks_last": "12s", "all_tools": { "deny_if": [{ "after": ["untrusted"] }] } })),
            "open": inline(json!({})),
        }),
        json!([{ "id": "agent", "token_sha256": grant.sha256, "servers": servers }]),
    )
}

impl World {
    fn call(&self, server: &str, ms: u64) {
        let reply = self
            .gate
            .client(server, &self.grant)
            .call("slow", json!({ "ms": ms }));
        assert!(reply.text().contains("waited"), "{}", reply.text());
    }

    fn guarded_call(&self) -> String {
        self.gate
            .client("mail", &self.grant)
            .call("slow", json!({}))
            .text()
    }

    /// Replaces the gateway's data with a backup of its first moment.
    fn restored(mut self) -> Self {
        self.gate.signal(rustix::process::Signal::INT);
        self.gate.wait();
        for entry in fs::read_dir(self.gate.state()).unwrap() {
            let path = entry.unwrap().path();
            fs::remove_dir_all(&path)
                .or_else(|_| fs::remove_file(&path))
                .unwrap();
        }
        let mut restore = program_at(tollgate_binary(), unix_ms());
        restore
            .args(["cluster", "restore"])
            .arg(self.gate.path("backup"));
        let restored = restore
            .arg("-c")
            .arg(self.gate.path("tollgate.yaml"))
            .output()
            .unwrap();
        assert!(
            String::from_utf8_lossy(&restored.stderr).contains("marks clear --all"),
            "{restored:?}"
        );
        self.gate = self.gate.restart_ended();
        done(&self.gate, "resume all");
        self
    }
}

fn run(seed: u64, seen: &mut Vec<Step>) {
    use Step::*;
    let _simulation = Simulation::start();
    let server = upstream();
    let grant = new_token();
    let gate = Gate::start(&config(&server, &grant, true));
    done(
        &gate,
        &format!("cluster snapshot {}", gate.path("backup").display()),
    );
    let mut world = World {
        gate,
        server,
        grant,
        may_read: true,
    };
    let mut state = seed;
    let mut history = Vec::new();
    let mut is_marked = false;
    for _ in 0..STEPS {
        let steps = [
            Read,
            LongRead,
            LongCall,
            SteadyCalls,
            SteadyCalls,
            Pause,
            ChangeGrant,
            Restore,
        ];
        let step = steps[proto_ledger::rng::next(&mut state) as usize % steps.len()];
        match step {
            Read | LongRead if !world.may_read => continue,
            Restore if history.contains(&Restore) => continue,
            Read => world.call("inbox", 0),
            LongRead => world.call("inbox", SURELY_OVER_MS),
            LongCall => world.call("other", SURELY_OVER_MS),
            SteadyCalls => (0..4).for_each(|_| {
                pause(Duration::from_millis(LAST_MS / 3));
                world.call("other", 0);
            }),
            Pause => pause(Duration::from_millis(SURELY_OVER_MS)),
            ChangeGrant => {
                world.may_read = !world.may_read;
                world
                    .gate
                    .rewrite(&config(&world.server, &world.grant, world.may_read));
                done(&world.gate, "reload");
            }
            Restore => {
                world = world.restored();
                eventually("the caller is presumed to be marked", || {
                    world.guarded_call().contains("marks clear --all")
                });
            }
        }
        history.push(step);
        seen.extend(is_marked.then_some(step));
        is_marked = matches!(step, Read | LongRead | Restore) || is_marked && step != Pause;
        let reply = world.guarded_call();
        assert_eq!(
            reply.contains("POLICY DENIED"),
            is_marked,
            "seed={seed}: {history:?}: {reply}"
        );
    }
}

#[test]
fn a_mark_lasts_exactly_as_long_as_its_caller_works() {
    let mut while_marked = Vec::new();
    (0..SEEDS).for_each(|seed| run(seed, &mut while_marked));
    for step in [
        Step::LongCall,
        Step::SteadyCalls,
        Step::Pause,
        Step::ChangeGrant,
        Step::Restore,
    ] {
        assert!(
            while_marked.contains(&step),
            "no seed has {step:?} for a marked caller"
        );
    }
}
