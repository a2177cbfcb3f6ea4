//! Random changes of operators against a real gateway and a model. After each one, what every caller can do is probed from
//! outside and must be what the model says. `TOLLGATE_MODEL_SEEDS` sets the number of runs.

mod deployments;
mod fleet;
mod grants;
mod in_cluster;
mod people;

use daemon_tests_support::{
    approver::Approver,
    issuer::Issuer,
    setups::admin_tls::{Authority, Issued, Secured},
    *,
};
use loadtest_server::{Rng, Running};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

const STEPS: usize = 40;
const ROLES: [&str; 4] = ["viewer", "approver", "operator", "admin"];
const APPROVER: usize = 1;
/// Ways to write a revocation of `alice`.
const SPELLINGS: [&str; 5] = [
    "email: alice@example.com",
    "sub: alice",
    "sub: 'alice '",
    "Sub: alice",
    "sub: 'bob, alice'",
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    Allow,
    Deny,
    Approve,
}

#[derive(Clone, Debug)]
struct Grant {
    token: String,
    policy: usize,
    is_revoked: bool,
    is_stopped: bool,
}

/// What a backup has.
#[derive(Clone, Debug)]
struct Stored {
    policies: [Rule; 2],
    grant: Option<Grant>,
    is_all_stopped: bool,
}

#[derive(Debug)]
struct Model {
    stored: Stored,
    /// Of Ana, who has a token, a certificate and the account `alice`. `None`: she is not listed.
    role: Option<usize>,
    /// Of any certificate of the authority.
    authority_role: Option<usize>,
    admin_token: Option<usize>,
    revocation: Option<usize>,
    /// Ben is an approver with a token. His entry has his address, and his revocation his subject.
    is_ben_revoked: bool,
    /// Who has given an unspent approval for the grant's payment: `ana`, `ben` or `socket`.
    approval: Option<&'static str>,
    /// All tokens that the grant has ever had.
    tokens: Vec<String>,
}

impl Model {
    fn rule(&self) -> Option<Rule> {
        let grant = self.stored.grant.as_ref().filter(|grant| {
            !grant.is_revoked && !grant.is_stopped && !self.stored.is_all_stopped
        })?;
        Some(self.stored.policies[grant.policy])
    }

    fn call_with(&self, token: &str) -> &'static str {
        match (
            self.stored
                .grant
                .as_ref()
                .filter(|grant| grant.token == token && !grant.is_revoked),
            self.rule(),
        ) {
            (None, _) => "unknown",
            (_, None) => "stopped",
            (_, Some(Rule::Allow)) => "executed",
            (_, Some(Rule::Deny)) => "denied",
            (_, Some(Rule::Approve)) => "held",
        }
    }

    fn call_of_person(&self, is_revoked: bool) -> &'static str {
        match (is_revoked, self.stored.is_all_stopped) {
            (true, _) => "unknown",
            (false, true) => "stopped",
            (false, false) => "executed",
        }
    }

    /// Of Ana's token, her certificate, another certificate, both admin tokens, and Ben's token.
    fn roles(&self) -> [Option<&'static str>; 6] {
        let is_ana_revoked = self.role.is_some() && self.revocation.is_some();
        let admin = |at| (self.admin_token == Some(at)).then_some(3);
        [
            self.role.filter(|_| !is_ana_revoked),
            self.role
                .max(self.authority_role)
                .filter(|_| !is_ana_revoked),
            self.authority_role,
            admin(0),
            admin(1),
            (!self.is_ben_revoked).then_some(APPROVER),
        ]
        .map(|role| Some(ROLES[role?]))
    }
}

struct World {
    office: Secured,
    model: Model,
    server: Running,
    issuer: Issuer,
    dir: TempDir,
    /// Ana's, both admin tokens, and Ben's.
    tokens: [Token; 4],
    certificates: [Issued; 2],
    backup: Option<Stored>,
    restores: usize,
}

fn policy(rule: Rule) -> String {
    let tools = match rule {
        Rule::Allow => "{ echo: {} }",
        Rule::Deny => "{}",
        Rule::Approve => "{ echo: { approve: [{}] } }",
    };
    format!("version: '1'\ndefault: deny\ntools: {tools}\n")
}

impl World {
    fn start() -> Self {
        let (authority, dir) = (Authority::new(), TempDir::new().unwrap());
        let certificates = ["ana", "other"].map(|name| authority.issue(name));
        let admin = json!({ "tcp": { "tls": { "client_ca": authority.file() } }, "people": [] });
        let stored = Stored {
            policies: [Rule::Allow, Rule::Approve],
            grant: None,
            is_all_stopped: false,
        };
        let world = Self {
            office: Secured::start(
                authority,
                &admin,
                &format!("cluster: {{ data_dir: {:?} }}\n", dir.path().join("0")),
            ),
            model: Model {
                stored,
                role: Some(APPROVER),
                authority_role: None,
                admin_token: None,
                revocation: None,
                is_ben_revoked: false,
                approval: None,
                tokens: Vec::new(),
            },
            server: upstream(),
            issuer: Issuer::start(),
            dir,
            tokens: [(); 4].map(|()| new_token()),
            certificates,
            backup: None,
            restores: 0,
        };
        Approver::at(&world.office.gate);
        world.reload();
        world.apply();
        world
    }

    fn write(&self, name: &str, text: &str) -> String {
        let path = self.dir.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    #[track_caller]
    fn done(&self, line: &str) -> String {
        let output = ask(&self.office.gate, &Vec::from_iter(line.split(' ')));
        assert!(output.status.success(), "{line}: {}", told(&output));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    fn reload(&self) {
        let model = &self.model;
        let ana = |role: usize| json!({ "name": "ana", "who": { "sub": "alice" }, "role": ROLES[role], "token_sha256": self.tokens[0].sha256, "certificate_sha256": self.certificates[0].sha256 });
        let ben = json!({
            "name": "ben",
            "role": "approver",
            "who": { "email": "ben@example.com" },
            "token_sha256": self.tokens[3].sha256,
        });
        let people = Vec::from_iter(model.role.map(ana).into_iter().chain([ben]));
        let mut tls = json!({ "client_ca": self.office.authority.file() });
        if let Some(role) = model.authority_role {
            tls["client_ca_role"] = ROLES[role].into();
        }
        let token = model.admin_token.map(|at| &self.tokens[1 + at].sha256);
        let admin = json!({ "tcp": { "tls": tls, "token_sha256": token }, "people": people });
        let revocation = model.revocation.map(|at| {
            format!(
                ", {{ id: gone, revoked: true, who: {{ {} }} }}",
                SPELLINGS[at]
            )
        });
        let of_ben = model
            .is_ben_revoked
            .then_some(", { id: left, revoked: true, who: { sub: ben } }");
        let files = format!(
            "cluster: {{ data_dir: {:?} }}\nauth: {}\nservers: {{ s: {{ url: {} }} }}\napprovals: {{ hold: 0s }}\nbounds: {{ failed_tokens_minute: 10000 }}\n\
             policies: {{ open: {{ inline: {{ version: '1', default: allow }} }} }}\n\
             grants: [{{ id: staff, who: everyone, servers: {{ s: open }} }}{}]\n",
            self.dir.path().join(self.restores.to_string()),
            issuer::changed(self.issuer.auth(), &json!({ "client_id": "gate" })),
            self.server.url(),
            revocation.unwrap_or_default() + of_ben.unwrap_or_default()
        );
        self.office.reload(&admin, &files);
    }

    fn apply(&self) {
        let stored = &self.model.stored;
        for (at, rule) in stored.policies.iter().enumerate() {
            self.write(&format!("folder/policies/p{at}.yaml"), &policy(*rule));
        }
        let _ = std::fs::remove_dir_all(self.dir.path().join("folder/grants"));
        if let Some(grant) = stored.grant.as_ref().filter(|grant| !grant.is_revoked) {
            self.write(
                "folder/grants/g.yaml",
                &format!("servers: {{ s: p{} }}", grant.policy),
            );
        }
        self.done(&format!(
            "apply {}",
            self.dir.path().join("folder").display()
        ));
    }

    fn call(&self, token: &str, message: &str) -> &'static str {
        let client = Client {
            address: self.office.gate.address,
            path: "/mcp/s".into(),
            token: token.into(),
            session: None,
        };
        let before = self.server.recorder().count("echo");
        let reply = client.call("echo", json!({ "message": message }));
        match (
            self.server.recorder().count("echo") - before,
            reply.status,
            reply.denial().as_deref(),
        ) {
            (1, ..) => "executed",
            (0, 401 | 403, _) => "unknown",
            (0, _, Some("stopped")) => "stopped",
            (0, _, Some("approval")) => "held",
            (0, _, Some(_)) => "denied",
            _ => panic!("{} {}", reply.status, reply.text()),
        }
    }

    fn approve(&mut self, by: &'static str, token: &str) {
        assert_eq!(self.call(token, "pay"), "held");
        let mut id = None;
        // The approvals of the grant's earlier tokens are withdrawn in the background.
        eventually("one payment waits", || {
            let open = Approver::at(&self.office.gate).open();
            id = open
                .into_iter()
                .rfind(|open| open.arguments.as_ref().unwrap().contains("pay"))
                .map(|open| open.id);
            id.is_some()
        });
        let line = format!("approvals approve {}", id.unwrap());
        if by == "socket" {
            self.done(&line);
            return self.model.approval = Some("socket");
        }
        let (token, may_approve) = if by == "ana" {
            (
                &self.tokens[0],
                self.model.role >= Some(APPROVER) && self.model.revocation.is_none(),
            )
        } else {
            (&self.tokens[3], !self.model.is_ben_revoked)
        };
        let approved = self.office.run(&line, Some(token), None).status.success();
        assert_eq!(approved, may_approve);
        self.model.approval = approved.then_some(by);
    }

    /// Whether a policy that changes and comes back keeps its approvals is no promise, so they are spent first.
    fn spend(&mut self) {
        if let Some(grant) = self
            .model
            .stored
            .grant
            .as_ref()
            .filter(|_| self.model.rule() == Some(Rule::Approve))
        {
            assert_eq!(
                self.call(&grant.token, "pay"),
                self.model.approval.take().map_or("held", |_| "executed")
            );
        }
    }

    fn restart(mut self, signal: Signal) -> Self {
        self.office.gate = self.office.gate.restart(signal);
        eventually("it answers", || {
            self.office
                .gate
                .client("s", &self.tokens[0])
                .call("echo", json!({}))
                .status
                == 401
                && ask(&self.office.gate, &["status"]).status.success()
        });
        self
    }

    /// Makes one change, and returns whether roles are worth probing.
    fn step(mut self, rng: &mut Rng) -> (Self, bool) {
        let (kind, mut pick) = (rng.below(20), |count: u64| rng.below(count) as usize);
        let rules = [Rule::Allow, Rule::Deny, Rule::Approve, Rule::Approve];
        let live = self
            .model
            .stored
            .grant
            .clone()
            .filter(|grant| !grant.is_revoked);
        let is_stopped =
            self.model.stored.is_all_stopped || live.as_ref().is_some_and(|grant| grant.is_stopped);
        println!("step {kind} from {:?}", self.model);
        match (kind, live) {
            (0 | 1, _) => {
                self.model.role = pick(6).checked_sub(2);
                self.model
                    .approval
                    .take_if(|by| *by == "ana" && self.model.role < Some(APPROVER));
            }
            (2, _) => self.model.authority_role = pick(3).checked_sub(1).map(|_| 0),
            (3, _) => self.model.admin_token = pick(3).checked_sub(1),
            (4, _) => {
                self.model.revocation = pick(10).checked_sub(5);
                self.model.is_ben_revoked = pick(2) == 0;
                self.model.approval.take_if(|by| {
                    *by == "ana" && self.model.revocation.is_some()
                        || *by == "ben" && self.model.is_ben_revoked
                });
            }
            (5, _) => return (self.restart([Signal::KILL, Signal::INT][pick(2)]), true),
            (6, _) if self.backup.is_none() => {
                self.done(&format!(
                    "cluster snapshot {}",
                    self.dir
                        .path()
                        .join(format!("{}.state", self.restores))
                        .display()
                ));
                self.backup = Some(self.model.stored.clone());
            }
            (6, _) => {
                let backup = self.dir.path().join(format!("{}.state", self.restores));
                (self.model.stored, self.model.approval) = (self.backup.take().unwrap(), None);
                self.model.stored.is_all_stopped = true;
                self.restores += 1;
                self.reload();
                let config = self.office.gate.path("tollgate.yaml");
                let restored = tollgate(&[
                    "cluster",
                    "restore",
                    backup.to_str().unwrap(),
                    "-c",
                    config.to_str().unwrap(),
                ]);
                assert!(restored.status.success(), "{}", told(&restored));
                return (self.restart(Signal::INT), true);
            }
            (7, _) => {
                self.done(if self.model.stored.is_all_stopped {
                    "resume all"
                } else {
                    "stop all --reason Drill"
                });
                self.model.stored.is_all_stopped ^= true;
            }
            (_, None) => {
                if self.model.stored.grant.is_some() {
                    self.done("grant delete g");
                }
                let policy = pick(3).min(1);
                let token = self.done(&format!("grant create --id g --server s=p{policy}"));
                self.model.tokens.push(token.clone());
                self.model.stored.grant = Some(Grant {
                    token,
                    policy,
                    is_revoked: false,
                    is_stopped: false,
                });
            }
            (8, Some(grant)) if !grant.is_stopped => {
                let revokes = pick(2) == 0;
                self.done(if revokes {
                    "grant revoke g"
                } else {
                    "grant delete g"
                });
                (self.model.stored.grant, self.model.approval) = (
                    revokes.then_some(Grant {
                        is_revoked: true,
                        ..grant
                    }),
                    None,
                );
            }
            (9, Some(grant)) => {
                let token = self.done("grant rotate g");
                self.model.tokens.push(token.clone());
                (self.model.stored.grant, self.model.approval) =
                    (Some(Grant { token, ..grant }), None);
            }
            (10, Some(grant)) => {
                self.done(if grant.is_stopped {
                    "resume grant g"
                } else {
                    "stop grant g --reason Drill"
                });
                self.model.stored.grant = Some(Grant {
                    is_stopped: !grant.is_stopped,
                    ..grant
                });
            }
            (11, Some(grant)) if !is_stopped => {
                self.spend();
                self.model.stored.policies = [rules[pick(4)], rules[pick(4)]];
                self.model.stored.grant = Some(Grant {
                    policy: pick(2),
                    ..grant
                });
                self.apply();
            }
            (12, Some(_)) if !is_stopped => {
                self.spend();
                let (at, rule) = (pick(2), rules[pick(4)]);
                self.done(&format!(
                    "policy put p{at} {}",
                    self.write("policy.yaml", &policy(rule))
                ));
                self.model.stored.policies[at] = rule;
            }
            (13..18, Some(grant))
                if self.model.rule() == Some(Rule::Approve) && self.model.approval.is_none() =>
            {
                self.approve(["socket", "ana", "ben"][pick(3)], &grant.token)
            }
            (18.., Some(_)) => self.spend(),
            (_, Some(_)) => {}
        }
        if kind < 5 {
            self.reload();
        }
        (self, kind < 5)
    }

    fn probe(&mut self, with_roles: bool) {
        // Without an approval, a payment must not run.
        if self.model.approval.is_none() {
            self.spend();
        }
        for token in &self.model.tokens {
            assert_eq!(
                self.call(token, "probe"),
                self.model.call_with(token),
                "{:?}",
                self.model
            );
        }
        for (name, is_revoked) in [
            ("alice", self.model.revocation.is_some()),
            ("ben", self.model.is_ben_revoked),
        ] {
            let claims = json!({ "sub": name, "email": format!("{name}@example.com") });
            assert_eq!(
                self.call(&self.issuer.token(claims), "probe"),
                self.model.call_of_person(is_revoked),
                "{:?}",
                self.model
            );
        }
        if with_roles {
            let ([ana, first, second, ben], [own, other]) = (&self.tokens, &self.certificates);
            // The admin token counts only together with a certificate of the authority.
            let proofs = [
                (Some(ana), None),
                (None, Some(own)),
                (None, Some(other)),
                (Some(first), Some(other)),
                (Some(second), Some(other)),
                (Some(ben), None),
            ];
            let roles = proofs.map(|(token, certificate)| self.office.role(token, certificate));
            assert_eq!(
                json!(roles),
                Value::from(self.model.roles().to_vec()),
                "{:?}",
                self.model
            );
        }
    }
}

fn seeds() -> u64 {
    std::env::var("TOLLGATE_MODEL_SEEDS").map_or(3, |seeds| seeds.parse().unwrap())
}

#[test]
fn after_every_change_each_caller_can_do_what_the_model_says() {
    for seed in 0..seeds() {
        println!("seed {seed}");
        let (mut rng, mut world) = (Rng::new(seed), World::start());
        for _ in 0..STEPS {
            let with_roles;
            (world, with_roles) = world.step(&mut rng);
            world.probe(with_roles);
        }
    }
}
