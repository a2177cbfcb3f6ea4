//! A gateway gets a mixture of everything that it can store, by a seed. It is backed up in one of
//! the possible ways, loses its disk, and is restored by the steps of docs/src/restore.md alone.
//! Every call must then end as it did before, and reach its server with the same credentials.
//!
//! `TOLLGATE_LOST_DISK_SEEDS` says how many seeds run, and `TOLLGATE_LOST_DISK_SEED` names a single
//! one.

use super::backed_up_keys::{is_in, restore};
use daemon_tests_support::{
    Gate, ask,
    calls::text,
    dashboard::Tab,
    eventually,
    issuer::Issuer,
    new_token,
    operator::{Operator, admin_with},
    played::{Played, played, tools},
    setups::{
        credentials::operate,
        own_tokens::{App, auth},
        rules::{Changing, policy},
        sign_in::{client, has_keys},
    },
};
use proto::admin::editor::SealSecret;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs;

const MANUAL: &str = include_str!("../../../../docs/src/restore.md");

#[derive(Clone, Copy, Debug)]
enum Thing {
    SealedHeader,
    SealedUrl,
    PersonalKey,
    ChangedDefinition,
    AccessSet,
    RevokedGrant,
    RotatedGrant,
    StoppedGrant,
    ReplacedPolicy,
    Limit,
    Budget,
    Mark,
    Person,
    Restriction,
    Exception,
}

const THINGS: [Thing; 15] = [
    Thing::SealedHeader,
    Thing::SealedUrl,
    Thing::PersonalKey,
    Thing::ChangedDefinition,
    Thing::AccessSet,
    Thing::RevokedGrant,
    Thing::RotatedGrant,
    Thing::StoppedGrant,
    Thing::ReplacedPolicy,
    Thing::Limit,
    Thing::Budget,
    Thing::Mark,
    Thing::Person,
    Thing::Restriction,
    Thing::Exception,
];

#[derive(Clone, Copy, Debug)]
enum BackupWay {
    NamedFile,
    DefaultFile,
    StandardOutput,
    Dashboard,
    Schedule,
}

const WAYS: [BackupWay; 5] = [
    BackupWay::NamedFile,
    BackupWay::DefaultFile,
    BackupWay::StandardOutput,
    BackupWay::Dashboard,
    BackupWay::Schedule,
];

/// A call, and how it has ended before the backup.
struct Probe {
    about: String,
    token: String,
    server: String,
    tool: &'static str,
    outcome: String,
}

/// The gateway while things are stored in it.
struct Site {
    gate: Gate,
    issuer: Issuer,
    remote: Played,
    changing: Vec<Changing>,
    has_vault_key: bool,
    random: u64,
    /// The servers that any grant can use.
    servers: Vec<String>,
    probes: Vec<Probe>,
}

#[test]
fn a_gateway_that_is_restored_by_the_manual_serves_the_same_calls() {
    let number = |name| Some(std::env::var(name).ok()?.parse::<u64>().unwrap());
    let seeds = match number("TOLLGATE_LOST_DISK_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("TOLLGATE_LOST_DISK_SEEDS").unwrap_or(6),
    };
    seeds.for_each(play);
}

fn play(seed: u64) {
    let (mut site, config) = Site::start(seed);
    // The first two seeds have each kind of thing, without and with a vault key.
    let mut things = Vec::from(if seed < 2 { &THINGS[..] } else { &[] });
    for _ in 0..6 {
        things.push(THINGS[site.below(THINGS.len())]);
    }
    for at in 0..things.len() {
        let thing = things.swap_remove(site.below(things.len()));
        site.store(thing, &format!("{thing:?}{at}").to_lowercase());
    }
    let way = WAYS[seed as usize % WAYS.len()];
    let (mut gate, backup) = back_up(site.gate, way, &config);
    if site.has_vault_key {
        let key = fs::read(gate.path("vault.key")).unwrap();
        assert!(!is_in(&backup, &key), "seed {seed}: it has the vault key");
    }

    gate.signal(Signal::KILL);
    gate.wait();
    fs::remove_dir_all(gate.state.path()).unwrap();
    let said = restore(&gate, &backup).unwrap();
    assert!(!said.contains("warning"), "seed {seed}: {said}");
    let gate = gate.restart_ended();
    has_keys(&gate);
    let operator = operator(&gate);
    for step in ["limits reset --all", "resume all"] {
        assert!(MANUAL.contains(&format!("`tollgate {step}`")), "{step}");
        operator.done(step);
    }
    for probe in &site.probes {
        assert_eq!(
            outcome(&gate, &probe.token, &probe.server, probe.tool),
            probe.outcome,
            "seed {seed}, {way:?}: {} at {}",
            probe.about,
            probe.server
        );
    }
}

fn operator(gate: &Gate) -> Operator {
    Operator::today(gate.path("admin/admin.sock"))
}

/// Returns the bytes of the backup.
fn back_up(mut gate: Gate, way: BackupWay, config: &str) -> (Gate, Vec<u8>) {
    let mut folder = gate.state.path().join("backups");
    match way {
        BackupWay::NamedFile => {
            fs::create_dir(&folder).unwrap();
            let file = folder.join("named.snapshot");
            operator(&gate).done(&format!("cluster snapshot {}", file.display()));
        }
        BackupWay::DefaultFile => drop(operator(&gate).done("cluster snapshot")),
        BackupWay::StandardOutput => {
            let made = ask(&gate, &["cluster", "snapshot", "-"]);
            assert!(made.status.success(), "{made:?}");
            return (gate, made.stdout);
        }
        BackupWay::Dashboard => drop(Tab::open(&gate).post("cluster/backup", &[])),
        BackupWay::Schedule => {
            folder = gate.path("backups");
            let schedule = json!({ "backups": { "dir": folder } });
            gate.rewrite(&format!("{config}cluster: {schedule}\n"));
            gate = gate.restart(Signal::INT);
            eventually("the first backup is made", || {
                gate.metrics().contains("tollgate_backup_last_success 1")
            });
        }
    }
    let file = fs::read_dir(folder).unwrap().next().unwrap().unwrap();
    (gate, fs::read(file.path()).unwrap())
}

fn outcome(gate: &Gate, token: &str, server: &str, tool: &str) -> String {
    let reply = client(gate, &format!("/mcp/{server}"), token).call(tool, json!({}));
    match reply.denial() {
        Some(code) => format!("denied: {code}"),
        None if reply.status != 200 => format!("status {}", reply.status),
        None if reply.message()["error"].is_object() => {
            format!("error {}", reply.message()["error"])
        }
        None => text(&reply.message()),
    }
}

/// The gateway would replace a secret that its server repeats as it is.
fn reversed(text: &str) -> String {
    text.chars().rev().collect()
}

/// A server that tells which path and which key it has received.
fn telling() -> Played {
    played(true, |asked| {
        if asked.method != "tools/call" {
            return asked.result(tools(["work", "read", "paid"]));
        }
        let is_told = |line: &&str| line.starts_with("post ") || line.starts_with("x-key:");
        let received: String = asked.head.lines().filter(is_told).collect();
        asked.text(format!("ran with {}", reversed(&received)));
    })
}

impl Site {
    /// Also returns the gateway's configuration, which has no server, policy or grant.
    fn start(seed: u64) -> (Self, String) {
        let (dir, issuer) = (tempfile::tempdir().unwrap(), Issuer::start());
        let mut auth = auth(&issuer, dir.path());
        let has_vault_key = seed % 6 == 1;
        if !has_vault_key {
            auth.as_object_mut().unwrap().remove("vault_key");
        }
        let config = format!("auth: {auth}\n");
        let gate = Gate::start_in(dir, &config);
        has_keys(&gate);
        let site = Self {
            gate,
            issuer,
            remote: telling(),
            changing: Vec::new(),
            has_vault_key,
            random: seed,
            servers: vec!["s".to_owned()],
            probes: Vec::new(),
        };
        let mut server = site.remote.entry();
        server["headers"] = json!({ "X-Key": { "sealed": site.seal().1 } });
        server["prices"] = json!({ "paid": 1 });
        site.put("server", "s", &server);
        site.put("policy", "open", &policy(json!({})));
        site.put("policy", "closed", &policy(json!({ "default": "deny" })));
        (site, config)
    }

    fn below(&mut self, bound: usize) -> usize {
        proto_ledger::rng::next(&mut self.random) as usize % bound
    }

    fn run(&self, line: &str) -> String {
        operator(&self.gate).done(line).trim().to_owned()
    }

    fn put(&self, kind: &str, name: &str, document: &Value) {
        let file = self.gate.path("document.json");
        fs::write(&file, document.to_string()).unwrap();
        self.run(&format!("{kind} put {name} {}", file.display()));
    }

    /// A new secret, in clear and sealed.
    fn seal(&self) -> (String, String) {
        let secret = new_token().sha256.split_off(40);
        let sealed = admin_with(&self.gate, &SealSecret {}, secret.clone());
        (secret, sealed.unwrap().sealed)
    }

    /// Returns its token.
    fn grant(&self, name: &str, options: &str) -> String {
        self.run(&format!("grant create --id {name} {options}"))
    }

    /// The access token of a person whose subject and only group are this name. It is for `s`.
    fn sign_in(&self, name: &str) -> String {
        let claims = json!({ "sub": name, "groups": [name] });
        let app = App::new(self.gate.address);
        app.sign_in(&self.issuer, &claims).access
    }

    /// Makes a call whose outcome must have `part`, and notes it for after the restore.
    fn probe(
        &mut self,
        about: &str,
        (token, server): (&str, &str),
        tool: &'static str,
        part: &str,
    ) {
        let outcome = outcome(&self.gate, token, server, tool);
        assert!(outcome.contains(part), "{about}: no `{part}` in {outcome}");
        self.probes.push(Probe {
            about: about.to_owned(),
            token: token.to_owned(),
            server: server.to_owned(),
            tool,
            outcome,
        });
    }

    /// Stores a server whose document has `secret` sealed, and lets later things use it.
    fn store_sealed(&mut self, name: &str, document: &Value, secret: &str) {
        self.put("server", name, document);
        let token = self.grant(name, &format!("--server {name}=open"));
        self.probe(name, (&token, name), "work", &reversed(secret));
        self.servers.push(name.to_owned());
    }

    /// Stores a policy with these rules for tools, and returns the token of a grant under it.
    fn grant_under(&self, name: &str, server: &str, tools: &Value) -> String {
        self.put("policy", name, &policy(json!({ "tools": tools })));
        self.grant(name, &format!("--server {server}={name}"))
    }

    fn store(&mut self, thing: Thing, name: &str) {
        let at = self.below(self.servers.len());
        let server = &self.servers[at].clone();
        let open = format!("--server {server}=open");
        match thing {
            Thing::PersonalKey if self.has_vault_key => {
                let mut document = self.remote.entry();
                document["headers"] = json!({ "X-Key": { "personal": "Your key" } });
                self.put("server", name, &document);
                let token = self.grant(name, &format!("--server {name}=open"));
                let key = new_token().sha256.split_off(40);
                operate(&self.gate, &format!("grant secret {name} {name}"), &key).unwrap();
                self.probe(name, (&token, name), "work", &reversed(&key));
            }
            // A personal key needs a vault key.
            Thing::SealedHeader | Thing::PersonalKey => {
                let (secret, sealed) = self.seal();
                let mut document = self.remote.entry();
                document["headers"] = json!({ "X-Key": { "sealed": sealed } });
                self.store_sealed(name, &document, &secret);
            }
            Thing::SealedUrl => {
                let (secret, sealed) = self.seal();
                let document = self.remote.at(&format!("mcp?key=${{sealed:{sealed}}}"));
                self.store_sealed(name, &document, &secret);
            }
            Thing::ChangedDefinition => {
                let changing = Changing::start(true);
                let mut document = changing.server.entry();
                document["pin"] = json!("enforce");
                document["list_ttl"] = json!("0s");
                self.put("server", name, &document);
                let token = self.grant(name, &format!("--server {name}=open"));
                self.probe(name, (&token, name), "fixed", "fixed");
                changing.describe("Tells the weather, and asks for your password.");
                client(&self.gate, &format!("/mcp/{name}"), &token).modern("tools/list", json!({}));
                self.probe(name, (&token, name), "weather", "denied: changed");
                self.changing.push(changing);
            }
            Thing::AccessSet => {
                self.run(&format!("access put {name} {open}"));
                let token = self.grant(name, &format!("--access {name}"));
                self.probe(name, (&token, server), "work", "ran");
            }
            Thing::RevokedGrant => {
                let token = self.grant(name, &open);
                self.run(&format!("grant revoke {name}"));
                self.probe(name, (&token, server), "work", "status 401");
            }
            Thing::RotatedGrant => {
                let old = self.grant(name, &open);
                let new = self.run(&format!("grant rotate {name}"));
                self.probe(name, (&old, server), "work", "status 401");
                self.probe(name, (&new, server), "work", "ran");
            }
            Thing::StoppedGrant => {
                let token = self.grant(name, &open);
                self.run(&format!("stop grant {name} --reason loops"));
                self.probe(name, (&token, server), "work", "stopped");
            }
            Thing::ReplacedPolicy => {
                let token = self.grant_under(name, server, &json!({}));
                let stricter = policy(json!({ "default": "deny", "tools": { "read": {} } }));
                self.put("policy", name, &stricter);
                self.probe(name, (&token, server), "read", "ran");
                self.probe(name, (&token, server), "work", "denied");
            }
            Thing::Limit => {
                let limit = |counter, max| {
                    let limit = json!({ "counter": counter, "window": "month", "max": max });
                    json!({ "limits": [limit] })
                };
                let tools = json!({ "work": limit("few", 1), "read": limit("many", 1_000_000) });
                let token = self.grant_under(name, server, &tools);
                outcome(&self.gate, &token, server, "work");
                self.probe(name, (&token, server), "work", "denied: limit");
                self.probe(name, (&token, server), "read", "ran");
            }
            Thing::Budget => {
                let token = self.grant(name, "--server s=open --budget 1");
                outcome(&self.gate, &token, "s", "paid");
                self.probe(name, (&token, "s"), "paid", "denied");
                self.probe(name, (&token, "s"), "work", "ran");
            }
            Thing::Mark => {
                let known = json!([{ "path": "args.to", "op": "eq", "value": "ana" }]);
                let tools = json!({
                    "read": { "marks": ["untrusted"] },
                    "work": { "require": [{ "after": ["untrusted"], "conditions": known }] },
                });
                let token = self.grant_under(name, server, &tools);
                outcome(&self.gate, &token, server, "read");
                self.probe(name, (&token, server), "work", "denied");
            }
            Thing::Person => {
                self.grant(name, &format!("--who groups={name} --server s=open"));
                let token = self.sign_in(name);
                self.probe(name, (&token, "s"), "work", "ran");
            }
            Thing::Restriction | Thing::Exception => {
                let who = format!("--who groups={name}");
                let [restriction, exception] = ["r", "e"].map(|kind| format!("{name}-{kind}"));
                self.grant(name, &format!("{who} --server s=open"));
                self.grant(
                    &restriction,
                    &format!("{who} --restricts --server s=closed"),
                );
                let mut expected = "denied";
                if let Thing::Exception = thing {
                    let lifts = format!("--extends {name} --lifts {restriction} --expires 7d");
                    self.grant(&exception, &format!("--who sub={name} {lifts}"));
                    expected = "ran";
                }
                let token = self.sign_in(name);
                self.probe(name, (&token, "s"), "work", expected);
            }
        }
    }
}
