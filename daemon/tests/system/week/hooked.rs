//! A week in which the user's client runs its hooks. After each [`Step`] every server of the open
//! client is called. Each call must be judged and recorded once, unless `status` has said
//! beforehand that it is not guarded, or that the client must be restarted.

use super::machine::Machine;
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs};
use support::{
    piped::Piped,
    setups::{
        hooks::{CLAUDE_SETTINGS, Verdict},
        rules::code,
    },
};
use test_server::Rng;

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/week/server.sh");
const SHOP: &str = "home/shop";
/// The user hides this tool of each server, in her own rules or in those of the project.
const HIDDEN: &str = "add_tag";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Protect,
    Restart,
    Stash,
    OpenNewWorktree,
    PullNamesake,
    AddPlugin,
    AddConnector,
    SwitchHooks,
    Upgrade,
}

/// How often each step is taken in a week.
const STEPS: [(Step, usize); 9] = [
    (Step::Protect, 2),
    (Step::Restart, 3),
    (Step::Stash, 2),
    (Step::OpenNewWorktree, 2),
    (Step::PullNamesake, 1),
    (Step::AddPlugin, 1),
    (Step::AddConnector, 1),
    (Step::SwitchHooks, 2),
    (Step::Upgrade, 1),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Judge {
    Wrap,
    Hook,
    Both,
    Nobody,
}

/// A server as the open client has started it.
struct Started {
    source: &'static str,
    name: String,
    wrap: Option<Piped>,
}

struct Week {
    machine: Machine,
    folder: String,
    servers: Vec<Started>,
    /// The plugins and connectors, which no file of servers has.
    others: Vec<(&'static str, &'static str)>,
    steps: Vec<Step>,
    judges: BTreeSet<Judge>,
}

fn file_with(names: &[&str]) -> String {
    let entry = json!({ "command": "sh", "args": [SERVER] });
    let entries: serde_json::Map<_, _> = names
        .iter()
        .map(|name| ((*name).to_owned(), entry.clone()))
        .collect();
    json!({ "mcpServers": entries }).to_string()
}

impl Week {
    /// She protects her own server and her project's, and does not commit the project's file.
    fn begin() -> Self {
        let machine = Machine::new();
        machine.write("home/.claude.json", &file_with(&["memory"]));
        machine.write("home/shop/.mcp.json", &file_with(&["notes"]));
        machine.git(SHOP, &["init"]);
        machine.commit(SHOP);
        machine.protect("--yes --hooks").unwrap();
        for label in [
            "memory@user",
            "notes@shop",
            "till@user",
            "claude-ai-Mail@user",
        ] {
            let policy = format!("version: \"1\"\ndefault: allow\nhide: [{HIDDEN}]\n");
            machine.write(
                &format!("home/.config/tollgate/policies/{label}.yaml"),
                &policy,
            );
        }
        let mut week = Self {
            machine,
            folder: SHOP.to_owned(),
            servers: Vec::new(),
            others: Vec::new(),
            steps: Vec::new(),
            judges: BTreeSet::new(),
        };
        week.restart();
        week
    }

    /// A project's entry takes the place of the user's of that name.
    fn restart(&mut self) {
        for wrap in self.servers.drain(..).filter_map(|own| own.wrap) {
            wrap.finish();
        }
        for (source, file) in [
            ("project", format!("{}/.mcp.json", self.folder)),
            ("user", "home/.claude.json".to_owned()),
        ] {
            for (name, entry) in self.machine.json(&file)["mcpServers"].as_object().unwrap() {
                if self.servers.iter().any(|own| own.name == *name) {
                    continue;
                }
                let wrap = (entry["command"] != "sh").then(|| {
                    let mut wrap = self.machine.start_entry(&self.folder, entry).initialized();
                    wrap.request("tools/list", &json!({}));
                    wrap
                });
                self.servers.push(Started {
                    source,
                    name: name.clone(),
                    wrap,
                });
            }
        }
        self.others
            .clone()
            .into_iter()
            .for_each(|other| self.start_other(other));
    }

    fn start_other(&mut self, (source, name): (&'static str, &str)) {
        self.servers.push(Started {
            source,
            name: name.to_owned(),
            wrap: None,
        });
    }

    fn add_other(&mut self, other: (&'static str, &'static str)) {
        self.others.push(other);
        self.start_other(other);
    }

    fn switch(&self) -> String {
        self.machine
            .path(&format!("{}/.claude/settings.local.json", self.folder))
    }

    fn take(&mut self, step: Step) {
        self.steps.push(step);
        println!("{}. {step:?} in {}", self.steps.len(), self.folder);
        match step {
            Step::Protect => drop(self.machine.run_in(&self.folder, "protect --yes").unwrap()),
            Step::Restart => self.restart(),
            Step::Stash => self.machine.git(&self.folder, &["stash"]),
            Step::OpenNewWorktree => {
                self.folder = format!("home/tree-{}", self.steps.len());
                self.machine
                    .git(SHOP, &["worktree", "add", &self.machine.path(&self.folder)]);
                self.restart();
            }
            Step::PullNamesake => {
                self.machine.write(
                    &format!("{}/.mcp.json", self.folder),
                    &file_with(&["notes", "memory"]),
                );
                self.machine.commit(&self.folder);
                self.restart();
            }
            Step::AddPlugin => self.add_other(("plugin", "plugin:shop:till")),
            Step::AddConnector => self.add_other(("claudeai", "claude.ai Mail")),
            Step::SwitchHooks => {
                if fs::remove_file(self.switch()).is_err() {
                    self.machine
                        .write(&self.switch(), r#"{ "disableAllHooks": true }"#);
                }
            }
            // The wraps that run become those of an earlier release, which keeps no such files.
            Step::Upgrade => {
                fs::remove_dir_all(self.machine.path("home/.local/state/tollgate/running")).unwrap()
            }
        }
        let status: Value = serde_json::from_str(
            &self
                .machine
                .run_in(&self.folder, "status --wrap --json")
                .unwrap(),
        )
        .unwrap();
        for server in 0..self.servers.len() {
            for tool in ["add_note", HIDDEN, "delete_note"] {
                self.check(server, tool, &status);
            }
        }
    }

    fn check(&mut self, server: usize, tool: &str, status: &Value) {
        // In a worktree, Claude Code also reads the local settings of the main checkout.
        let of_main = self
            .machine
            .path(&format!("{SHOP}/.claude/settings.local.json"));
        let has_hooks = self.machine.read(CLAUDE_SETTINGS).contains(" hook ")
            && [self.switch(), of_main]
                .iter()
                .all(|file| !fs::exists(file).unwrap());
        let Started { source, name, wrap } = &mut self.servers[server];
        let what = format!("{name}/{tool} after {:?}", self.steps);
        let arguments = json!({ "id": format!("{} {name}", self.steps.len()) });
        let call = self
            .machine
            .claude_call(&self.folder, (source, name), tool)
            .with("tool_input", arguments.clone());
        let verdict = if has_hooks {
            call.before()
        } else {
            Verdict::Runs
        };
        let reply = wrap
            .as_mut()
            .filter(|_| verdict == Verdict::Runs)
            .map(|wrap| wrap.call(tool, &arguments));
        let outcome = match (&verdict, reply.as_ref().and_then(code)) {
            (Verdict::Runs, None) => "runs",
            (Verdict::Asks(_), _) | (Verdict::Runs, Some("approval" | "overloaded")) => "asks",
            _ => "denied",
        };

        let recorded = arguments.to_string();
        let count = |verb: &str| {
            let all = self.machine.recorded_calls();
            let of_tool = all
                .iter()
                .filter(|own| own["verb"] == verb && own["tool"] == tool);
            of_tool.filter(|own| own["arguments"] == recorded).count()
        };
        support::eventually(&what, || count("stdio") == usize::from(reply.is_some()));
        let judge = match (count("hook"), wrap.is_some()) {
            (0, true) => Judge::Wrap,
            (1, false) => Judge::Hook,
            (1, true) => Judge::Both,
            (0, false) => Judge::Nobody,
            (records, _) => panic!("{what}: the hook has made {records} records"),
        };
        self.judges.insert(judge);

        let clients = status["clients"].as_array().unwrap().iter();
        let folder = self.machine.path(&self.folder);
        let mut own = clients.filter(|own| own["project"].is_null() || own["project"] == folder);
        let is_said_to_be_guarded = own.next_back().unwrap()["guarded"] == "all";
        assert_eq!(is_said_to_be_guarded, has_hooks, "{what}: {status}");
        assert!(
            judge != Judge::Nobody || !is_said_to_be_guarded,
            "{what} was not judged"
        );
        assert!(
            judge != Judge::Both || status["outdated"] != json!([]),
            "{what} was judged twice"
        );
        let expected = match tool {
            _ if judge == Judge::Nobody => "runs",
            HIDDEN => "denied",
            "delete_note" => "asks",
            _ => "runs",
        };
        assert_eq!(outcome, expected, "{what}: {verdict:?}");
    }
}

#[test]
fn every_call_is_judged_once_or_status_has_said_why_not() {
    let mut judges = BTreeSet::new();
    for seed in super::seeds() {
        println!("seed {seed}");
        let mut rng = Rng::new(seed);
        let mut week = Week::begin();
        let mut left: Vec<_> = STEPS
            .iter()
            .flat_map(|&(step, times)| vec![step; times])
            .collect();
        while !left.is_empty() {
            week.take(left.swap_remove(rng.below(left.len() as u64) as usize));
        }
        judges.extend(week.judges);
    }
    assert_eq!(
        judges,
        [Judge::Wrap, Judge::Hook, Judge::Both, Judge::Nobody].into()
    );
}
