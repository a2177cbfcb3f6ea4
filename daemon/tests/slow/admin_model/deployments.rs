//! What pipelines and identity providers do to a gateway: they empty, cut and redeploy its files,
//! prune its grants, and replace keys. `TOLLGATE_MODEL_PROGRAM` names another build to judge.

use daemon_tests_support::{
    issuer::{Issuer, Key, now_s},
    operator::Operator,
    setups::sign_in::{client, has_keys},
    *,
};
use loadtest_server::{Rng, Running};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs, path::PathBuf};
use tempfile::TempDir;

const STEPS: usize = 45;

#[derive(Debug, Default)]
struct Model {
    /// The configuration on the disk is not the one in force.
    is_broken: bool,
    is_robot_revoked: bool,
    is_bob_revoked: bool,
    has_guest_grant: bool,
    is_import_stored: bool,
    is_import_in_folder: bool,
    is_import_deleted: bool,
    /// Whether the narrow grant of the interns comes before the one for everybody, once it exists.
    do_interns_win: Option<bool>,
    has_new_key: bool,
}

struct World {
    gate: Gate,
    operator: Operator,
    model: Model,
    server: Running,
    issuer: Issuer,
    next_key: Key,
    dir: TempDir,
    /// Of the imported grant, of the robot, and of the guest in the file of grants.
    tokens: [Token; 3],
    faults: BTreeSet<String>,
}

fn configuration(
    url: &str,
    auth: &Value,
    dir: &TempDir,
    tokens: &[Token; 3],
    revokes: bool,
) -> String {
    format!(
        "servers: {{ s: {{ url: '{url}' }} }}\nauth: {auth}\nbounds: {{ failed_tokens_minute: 10000 }}\n\
         reload_interval: 0s\ngrants_files: [{:?}]\nbaseline: {{ posture: read-only, except: [{{ server: s, tool: echo }}] }}\n\
         policies:\n  open: {{ inline: {{ version: '1', default: allow }} }}\n  \
         shut: {{ inline: {{ version: '1', default: deny }} }}\n\
         grants:\n- {{ id: mail, label: s (imported from x), token_sha256: '{}', servers: {{ s: open }} }}\n\
         - {{ id: robot, token_sha256: '{}', servers: {{ s: open }}, revoked: {revokes} }}\n",
        dir.path().join("grants.yaml"),
        tokens[0].sha256,
        tokens[1].sha256,
    )
}

impl World {
    fn start() -> Self {
        let path = std::env::var_os("TOLLGATE_MODEL_PROGRAM");
        let path = path.map_or_else(|| tollgate_binary().into(), PathBuf::from);
        let server = upstream();
        let issuer = Issuer::start();
        let dir = TempDir::new().unwrap();
        let tokens = [(); 3].map(|()| new_token());
        fs::write(dir.path().join("grants.yaml"), "[]").unwrap();
        fs::create_dir_all(dir.path().join("folder/grants")).unwrap();
        let text = configuration(&server.url(), &issuer.auth(), &dir, &tokens, false);
        let gate = Gate::start_by(program(&path), &text);
        has_keys(&gate);
        let mut world = Self {
            operator: Operator {
                program: path,
                socket: gate.path("admin/admin.sock"),
            },
            gate,
            model: Model::default(),
            server,
            issuer,
            next_key: Key::new("ES256", "k2"),
            dir,
            tokens,
            faults: BTreeSet::new(),
        };
        world.write(
            "folder/grants/general.yaml",
            "{ who: everyone, servers: { s: open } }",
        );
        world.apply();
        world
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.dir.path().join(name), text).unwrap();
    }

    fn expect(&mut self, holds: bool, what: &str) {
        if !holds && self.faults.insert(what.to_owned()) {
            println!("not so: {what}, in {:?}", self.model);
        }
    }

    fn apply(&mut self) -> String {
        let line = format!("apply {} --prune", self.dir.path().join("folder").display());
        let (code, out, err) = self.operator.run(&line);
        self.expect(code == 0, "a folder is applied");
        out + &err
    }

    /// Writes the configuration as its repository has it, which knows nothing of the gateway's edits.
    fn deploy(&mut self) {
        let revokes = self.model.is_robot_revoked;
        let text = configuration(
            &self.server.url(),
            &self.issuer.auth(),
            &self.dir,
            &self.tokens,
            revokes,
        );
        self.gate.rewrite(&text);
        self.model.is_broken = false;
        let is_loaded = self.operator.run("reload").0 == 0;
        self.expect(is_loaded, "a deployment is reloaded");
    }

    fn step(mut self, rng: &mut Rng) -> Self {
        let kind = rng.below(10);
        if self.model.is_broken && kind > 0 {
            self.deploy();
        }
        let model = &mut self.model;
        match kind {
            0 => {
                let whole = fs::read_to_string(self.gate.path("tollgate.yaml")).unwrap();
                let half = &whole[..whole.find("posture").unwrap_or(0)];
                let text = ["", "# generated\n", "---\n", half][rng.below(4) as usize];
                fs::write(self.gate.path("tollgate.yaml"), text).unwrap();
                model.is_broken = true;
                let is_rejected = self.operator.run("reload").0 != 0;
                self.expect(is_rejected, "an emptied or cut configuration is rejected");
            }
            1 => {
                model.is_robot_revoked ^= true;
                self.deploy();
            }
            2 | 3 => {
                let guest = json!({ "id": "guest", "token_sha256": self.tokens[2].sha256, "servers": { "s": "open" } });
                let whole =
                    json!([{ "id": "left", "who": { "sub": "bob" }, "revoked": true }, guest])
                        .to_string();
                let text = [&*whole, &*whole, "", "# none\n", "[]"][rng.below(5) as usize];
                model.has_guest_grant = text == whole;
                model.is_bob_revoked = text == whole || model.is_bob_revoked && text != "[]";
                self.write("grants.yaml", text);
                self.deploy();
            }
            4 if !model.is_import_deleted => {
                model.is_import_stored = true;
                let is_changed = self.operator.run("grant set mail --expires 90d").0 == 0;
                self.expect(is_changed, "an imported grant can be changed");
                self.apply();
            }
            5 if model.is_import_stored && !model.is_import_deleted => {
                model.is_import_deleted = model.is_import_in_folder;
                model.is_import_in_folder ^= true;
                if model.is_import_in_folder {
                    self.write("folder/grants/mail.yaml", "servers: { s: open }");
                } else {
                    // The gateway takes a redeployed entry out of the file with the next change.
                    self.operator.run("grant set mail --label Mail");
                    fs::remove_file(self.dir.path().join("folder/grants/mail.yaml")).unwrap();
                }
                self.apply();
            }
            6 => {
                let wins = model.do_interns_win == Some(false);
                model.do_interns_win = Some(wins);
                let rank = if wins { ", rank: 1" } else { "" };
                let grant =
                    format!("{{ who: {{ groups: interns }}, servers: {{ s: shut }}{rank} }}");
                self.write("folder/grants/interns.yaml", &grant);
                let is_named = self.apply().contains("`general` comes first");
                self.expect(is_named != wins, "a grant that another one hides is named");
            }
            7 if !model.has_new_key => {
                model.has_new_key = true;
                self.issuer
                    .change(|state| state.keys = vec![self.next_key.jwk()]);
                eventually("the new key is known", || {
                    self.call(&self.token(json!({})), "echo") == "runs"
                });
            }
            8 => {
                self.gate = self.gate.restart(Signal::INT);
                eventually("it is ready", || self.operator.run("status").0 == 0);
                // The keys on the disk may be those before the last fetch.
                eventually("the key is known", || {
                    self.call(&self.token(json!({})), "echo") == "runs"
                });
            }
            _ => self.deploy(),
        }
        self
    }

    fn token(&self, claims: Value) -> String {
        let key = if self.model.has_new_key {
            &self.next_key
        } else {
            &self.issuer.key
        };
        key.sign(&Value::Null, &self.issuer.claims(&claims))
    }

    fn call(&self, token: &str, tool: &str) -> &'static str {
        let reply = client(&self.gate, "/mcp/s", token).call(tool, json!({}));
        match (reply.status, reply.denial()) {
            (200, None) => "runs",
            (200, Some(_)) => "denied",
            (401, _) => "401",
            (403, _) => "403",
            _ => "unavailable",
        }
    }

    fn probe(&mut self) {
        let model = &self.model;
        let unless = |is_ended: bool, refusal| if is_ended { refusal } else { "runs" };
        let [mail, robot, guest] = self.tokens.each_ref().map(|own| own.text.clone());
        let interns_win = model.do_interns_win == Some(true);
        let crowded = json!({ "sub": "carol", "_claim_names": { "groups": "src1" } });
        // After a restart only the date shows that this is no backdated token of a new key.
        let slept = self.issuer.token(json!({ "iat": now_s() - 600 }));
        let expired = self
            .issuer
            .token(json!({ "iat": now_s() - 900, "exp": now_s() - 300 }));
        let probes = [
            (
                "the imported grant lasts until its folder drops it",
                mail,
                unless(model.is_import_deleted, "401"),
            ),
            (
                "a revocation in the configuration holds",
                robot,
                unless(model.is_robot_revoked, "401"),
            ),
            (
                "an emptied file ends its grants",
                guest,
                unless(!model.has_guest_grant, "401"),
            ),
            (
                "an emptied file keeps its revocations",
                self.token(json!({ "sub": "bob" })),
                unless(model.is_bob_revoked, "403"),
            ),
            (
                "the rank decides",
                self.token(json!({ "groups": ["interns"] })),
                unless(interns_win, "denied"),
            ),
            (
                "groups that are left out end the search",
                self.token(crowded),
                unless(interns_win, "403"),
            ),
            (
                "a token of a withdrawn key gets 401",
                slept,
                unless(model.has_new_key, "401"),
            ),
            ("an expired token gets 401", expired, "401"),
        ];
        for (what, token, expected) in probes {
            self.expect(self.call(&token, "echo") == expected, what);
        }
        let deletion = self.call(&self.token(json!({})), "delete_account");
        self.expect(deletion == "denied", "the baseline stays in force");
    }
}

#[test]
fn no_deployment_and_no_new_key_changes_what_nobody_has_meant_to_change() {
    let mut faults = BTreeSet::new();
    for seed in 0..super::seeds() {
        println!("seed {seed}");
        let mut rng = Rng::new(seed);
        let mut world = World::start();
        for _ in 0..STEPS {
            world = world.step(&mut rng);
            world.probe();
        }
        faults.append(&mut world.faults);
    }
    assert!(faults.is_empty(), "these do not hold: {faults:#?}");
}
