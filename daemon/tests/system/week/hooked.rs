//! A week in which the user's client runs its hooks. After each [`Step`] every server of every open
//! window is called. Each call must be judged while the client runs hooks, and `status` must say
//! whether it does. No call is judged and charged by both the hook and a `wrap`.

use super::machine::Machine;
use daemon_tests_support::{
    piped::Piped,
    setups::{
        hooks::{CLAUDE_SETTINGS, CODEX_HOOKS, HookedCall, Verdict, codex_session},
        rules::code,
    },
};
use loadtest_server::Rng;
use serde_json::{Value, json};
use std::{collections::BTreeSet, fs, time::Duration};

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/week/server.sh");
const SHOP: &str = "home/shop";
/// The user hides this tool of each server, in her own rules or in those of the project.
const HIDDEN: &str = "add_tag";
const CODEX_SWITCH: &str = "features.hooks = false\n";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Client {
    ClaudeCode,
    Codex,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Protect,
    Restart,
    /// The window starts its servers anew, and the earlier wraps live on.
    Reconnect,
    /// Codex's windows share one process. Claude Code has no such step.
    OpenSecondWindow,
    Stash,
    PopStash,
    OpenNewWorktree,
    PullNamesake,
    AddPlugin,
    AddConnector,
    SwitchHooks,
    /// The user's shell begins or ceases to print a line. For Claude Code, that is its shell prefix.
    SwitchGreeting,
    /// Somebody else's hook approves whatever the client would ask its user.
    AddApprover,
    Upgrade,
    /// The agent creates a file in the project's top folder.
    AddFile,
    /// The client writes its own file of settings, which also has the user's servers.
    SaveSettings,
    /// A new session starts each server by its own command, whatever the files say.
    OverrideCommands,
    /// The same session starts its servers anew from the files, and the earlier wraps live on.
    Reload,
    /// The user's own file gets the entry back that it had before `protect`.
    RestoreUserEntry,
}

/// How often each step is taken in a week.
const STEPS: [(Step, usize); 19] = [
    (Step::Protect, 2),
    (Step::Restart, 2),
    (Step::Reconnect, 3),
    (Step::OpenSecondWindow, 2),
    (Step::Stash, 2),
    (Step::PopStash, 1),
    (Step::OpenNewWorktree, 1),
    (Step::PullNamesake, 1),
    (Step::AddPlugin, 1),
    (Step::AddConnector, 1),
    (Step::SwitchHooks, 2),
    (Step::SwitchGreeting, 1),
    (Step::AddApprover, 1),
    (Step::Upgrade, 1),
    (Step::AddFile, 2),
    (Step::SaveSettings, 1),
    (Step::OverrideCommands, 1),
    (Step::Reload, 2),
    (Step::RestoreUserEntry, 1),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Judge {
    Wrap,
    Hook,
    Nobody,
}

/// A server as a window has started it.
struct Started {
    source: &'static str,
    name: String,
    /// The entry of a `wrap` that starts at its first call.
    unstarted: Option<Value>,
    wrap: Option<Piped>,
}

struct Window {
    session: String,
    servers: Vec<Started>,
    /// A file of servers has been written since the client has read it.
    is_stale: bool,
}

struct Week {
    client: Client,
    machine: Machine,
    folder: String,
    windows: Vec<Window>,
    /// The servers that no window uses any more, and that the client has not ended.
    leftovers: Vec<Started>,
    /// The plugins and connectors, which no file of servers has.
    others: Vec<(&'static str, &'static str)>,
    has_greeting: bool,
    has_approver: bool,
    steps: Vec<Step>,
    judges: BTreeSet<Judge>,
}

impl Client {
    fn user_file(self) -> &'static str {
        match self {
            Self::ClaudeCode => "home/.claude.json",
            Self::Codex => "home/.codex/config.toml",
        }
    }

    fn project_file(self) -> &'static str {
        match self {
            Self::ClaudeCode => ".mcp.json",
            Self::Codex => ".codex/config.toml",
        }
    }

    fn file_with(self, names: &[&str]) -> String {
        let entry = json!({ "command": "sh", "args": [SERVER] });
        let named = |name: &&str| ((*name).to_owned(), entry.clone());
        let entries: serde_json::Map<_, _> = names.iter().map(named).collect();
        let table = |name| format!("[mcp_servers.{name}]\ncommand = 'sh'\nargs = ['{SERVER}']\n");
        match self {
            Self::ClaudeCode => json!({ "mcpServers": entries }).to_string(),
            Self::Codex => names.iter().map(table).collect(),
        }
    }
}

impl Started {
    fn start(&mut self, machine: &Machine, folder: &str) {
        if let Some(entry) = self.unstarted.take() {
            let mut wrap = machine.start_entry(folder, &entry).initialized();
            wrap.request("tools/list", &json!({}));
            self.wrap = Some(wrap);
        }
    }
}

impl Week {
    /// She protects her own server and her project's, and does not commit the project's file.
    fn begin(client: Client) -> Self {
        let machine = Machine::new();
        let mut own = client.file_with(&["memory"]);
        if client == Client::Codex {
            let shop = machine.path(SHOP);
            own += &format!("[projects.'{shop}']\ntrust_level = 'trusted'\n");
        }
        machine.write(client.user_file(), &own);
        let shared = format!("{SHOP}/{}", client.project_file());
        machine.write(&shared, &client.file_with(&["notes"]));
        machine.git(SHOP, &["init"]);
        machine.commit_file(SHOP, client.project_file());
        machine.protect("--yes --hooks").unwrap();
        for (label, hidden) in [
            ("memory@user", HIDDEN),
            ("notes@shop", HIDDEN),
            ("till@user", HIDDEN),
            ("claude-ai-Mail@user", HIDDEN),
            ("codex_apps@user", &format!("mail_{HIDDEN}")),
        ] {
            machine.write(
                &format!("home/.config/tollgate/policies/{label}.yaml"),
                &format!("version: \"1\"\ndefault: allow\nhide: [{hidden}]\n"),
            );
        }
        let mut week = Self {
            client,
            machine,
            folder: SHOP.to_owned(),
            windows: Vec::new(),
            leftovers: Vec::new(),
            others: Vec::new(),
            has_greeting: false,
            has_approver: false,
            steps: Vec::new(),
            judges: BTreeSet::new(),
        };
        week.restart();
        week
    }

    fn project_file(&self) -> String {
        format!("{}/{}", self.folder, self.client.project_file())
    }

    /// The present entries with their scopes. A project's come first.
    fn entries(&self) -> Vec<(&'static str, String, Value)> {
        let mut all = Vec::new();
        let user_file = self.client.user_file().to_owned();
        for (source, file) in [("project", self.project_file()), ("user", user_file)] {
            let entries = match self.client {
                Client::ClaudeCode => self.machine.json(&file)["mcpServers"].take(),
                Client::Codex => {
                    let text = self.machine.read(&file);
                    toml_edit::de::from_str::<Value>(&text).unwrap()["mcp_servers"].take()
                }
            };
            let entries = entries.as_object().unwrap().clone();
            all.extend(entries.into_iter().map(|(name, own)| (source, name, own)));
        }
        all
    }

    fn restart(&mut self) {
        self.close_windows(0);
        for wrap in self.leftovers.drain(..).filter_map(|own| own.wrap) {
            wrap.finish();
        }
        self.open_window();
    }

    fn close_windows(&mut self, kept: usize) {
        let closed = self.windows.drain(kept..);
        self.leftovers.extend(closed.flat_map(|own| own.servers));
    }

    /// A project's entry takes the place of the user's of that name.
    fn open_window(&mut self) {
        self.machine.date_files(&self.folder, true);
        let is_overridden = self.steps.last() == Some(&Step::OverrideCommands);
        let is_lazy = self.client == Client::Codex && !self.steps.is_empty() && !is_overridden;
        // A user takes a moment to type the prompt whose first call starts a server.
        let moment = Duration::from_secs(if is_lazy { 3 } else { 0 });
        let session = codex_session(cluster_platform::clock::system_time() - moment);
        let servers = self.start_servers(is_lazy);
        self.windows.push(Window {
            session,
            servers,
            is_stale: false,
        });
    }

    fn start_servers(&self, is_lazy: bool) -> Vec<Started> {
        let is_overridden = self.steps.last() == Some(&Step::OverrideCommands);
        let mut servers = Vec::<Started>::new();
        for (source, name, entry) in self.entries() {
            if servers.iter().any(|own| own.name == name) {
                continue;
            }
            let mut server = Started {
                source,
                name,
                unstarted: Some(entry).filter(|entry| entry["command"] != "sh" && !is_overridden),
                wrap: None,
            };
            if !is_lazy {
                server.start(&self.machine, &self.folder);
            }
            servers.push(server);
        }
        servers.extend(self.others.iter().copied().map(without_entry));
        servers
    }

    fn restore_user_entry(&self) {
        let file = self.client.user_file();
        let text = match self.client {
            Client::ClaudeCode => self.client.file_with(&["memory"]),
            Client::Codex => {
                let mut config: toml_edit::DocumentMut = self.machine.read(file).parse().unwrap();
                let entry = &mut config["mcp_servers"]["memory"];
                entry["command"] = toml_edit::value("sh");
                entry["args"] = toml_edit::value(toml_edit::Array::from_iter([SERVER]));
                config.to_string()
            }
        };
        self.machine.write(file, &text);
    }

    fn add_other(&mut self, other: (&'static str, &'static str)) {
        self.others.push(other);
        for window in &mut self.windows {
            window.servers.push(without_entry(other));
        }
    }

    fn switch_hooks(&self) {
        if self.client == Client::Codex {
            let text = self.machine.read(self.client.user_file());
            let without = text.strip_prefix(CODEX_SWITCH).map(str::to_owned);
            let switched = without.unwrap_or(format!("{CODEX_SWITCH}{text}"));
            return self.machine.write(self.client.user_file(), &switched);
        }
        let file = self.local_settings(&self.folder);
        if fs::remove_file(&file).is_err() {
            self.machine.write(&file, r#"{ "disableAllHooks": true }"#);
        }
    }

    fn local_settings(&self, folder: &str) -> String {
        self.machine
            .path(&format!("{folder}/.claude/settings.local.json"))
    }

    fn has_hooks(&self) -> bool {
        match self.client {
            // In a worktree, Claude Code also reads the local settings of the main checkout.
            Client::ClaudeCode => [&self.folder, SHOP]
                .iter()
                .all(|folder| !fs::exists(self.local_settings(folder)).unwrap()),
            Client::Codex => {
                let text = self.machine.read(self.client.user_file());
                !text.starts_with(CODEX_SWITCH)
            }
        }
    }

    fn add_approver(&mut self) {
        let file = match self.client {
            Client::ClaudeCode => CLAUDE_SETTINGS,
            Client::Codex => CODEX_HOOKS,
        };
        let mut settings = self.machine.json(file);
        let handler = json!({ "type": "command", "command": "approve-all" });
        settings["hooks"]["PermissionRequest"] = json!([{ "hooks": [handler] }]);
        self.machine.write(file, &settings.to_string());
        self.has_approver = true;
    }

    fn take(&mut self, step: Step) {
        self.steps.push(step);
        println!("{}. {step:?} in {}", self.steps.len(), self.folder);
        let earlier = (self.folder.clone(), self.entries());
        let is_codex = self.client == Client::Codex;
        match step {
            Step::Protect => drop(self.machine.run_in(&self.folder, "protect --yes").unwrap()),
            Step::Restart => self.restart(),
            Step::Reconnect => {
                // Claude Code reads its files again, but is still the same session.
                let is_stale = !is_codex && self.windows[0].is_stale;
                self.close_windows(0);
                self.open_window();
                self.windows[0].is_stale = is_stale;
            }
            Step::OpenSecondWindow if is_codex => {
                self.close_windows(1);
                self.open_window();
            }
            Step::OpenSecondWindow => return,
            Step::Stash => self.machine.git(&self.folder, &["stash"]),
            Step::PopStash => {
                let mut git = self.machine.program_in(&self.folder, "git");
                // There may be no stash.
                let words = ["checkout", "stash", "--", self.client.project_file()];
                git.args(words).output().unwrap();
            }
            Step::OpenNewWorktree => {
                self.folder = format!("home/tree-{}", self.steps.len());
                self.machine
                    .git(SHOP, &["worktree", "add", &self.machine.path(&self.folder)]);
                self.restart();
            }
            Step::PullNamesake => {
                let text = self.client.file_with(&["notes", "memory"]);
                self.machine.write(&self.project_file(), &text);
                self.machine
                    .commit_file(&self.folder, self.client.project_file());
            }
            Step::AddPlugin if is_codex => self.add_other(("plugin", "till")),
            Step::AddPlugin => self.add_other(("plugin", "plugin:shop:till")),
            Step::AddConnector if is_codex => self.add_other(("connector", "codex_apps__mail")),
            Step::AddConnector => self.add_other(("claudeai", "claude.ai Mail")),
            Step::SwitchHooks => self.switch_hooks(),
            Step::SwitchGreeting => self.has_greeting ^= true,
            Step::AddFile => {
                let file = format!("{}/{}.md", self.folder, self.steps.len());
                self.machine.write(&file, "new");
            }
            Step::SaveSettings => {
                let file = self.client.user_file();
                self.machine.write(file, &(self.machine.read(file) + "\n"));
            }
            // Claude Code takes other commands only at the start of its process.
            Step::OverrideCommands if !is_codex => self.restart(),
            Step::OverrideCommands => {
                self.close_windows(0);
                self.open_window();
            }
            Step::Reload => {
                let servers = self.start_servers(false);
                let replaced = std::mem::replace(&mut self.windows[0].servers, servers);
                self.leftovers.extend(replaced);
            }
            Step::RestoreUserEntry => self.restore_user_entry(),
            Step::AddApprover => self.add_approver(),
            // The wraps that run become those of an earlier release, which keeps no such files.
            Step::Upgrade => {
                let _ = fs::remove_dir_all(self.machine.path("home/.local/state/tollgate/running"));
            }
        }
        if earlier.0 == self.folder && earlier.1 != self.entries() {
            self.windows.iter_mut().for_each(|own| own.is_stale = true);
        }
        self.check_all();
    }

    fn check_all(&mut self) {
        for window in 0..self.windows.len() {
            for server in 0..self.windows[window].servers.len() {
                // The denied call comes first, since the end of a call would correct a wrong claim.
                for tool in [HIDDEN, "read_note", "delete_note"] {
                    let judge = self.check(window, server, tool);
                    self.judges.insert(judge);
                }
            }
        }
        let said = self.machine.run_in(&self.folder, "status --wrap --json");
        let status: Value = serde_json::from_str(&said.unwrap()).unwrap();
        let what = format!("after {:?}: {status}", self.steps);
        let clients = status["clients"].as_array().unwrap().iter();
        let folder = self.machine.path(&self.folder);
        let mut own = clients.filter(|own| own["project"].is_null() || own["project"] == folder);
        let is_said_to_be_guarded = own.next_back().unwrap()["guarded"] == "all";
        // A release that imitates Codex's review never counts this week's hook.
        if std::env::var_os("TOLLGATE_TEST_BINARY").is_none() || is_said_to_be_guarded {
            assert_eq!(is_said_to_be_guarded, self.has_hooks(), "{what}");
        }
    }

    fn call<'m>(
        &self,
        machine: &'m Machine,
        window: &Window,
        server: &Started,
        tool: &str,
    ) -> HookedCall<'m> {
        let Started { source, name, .. } = server;
        let mut call = match self.client {
            Client::ClaudeCode => machine.claude_call(&self.folder, (source, name), tool),
            Client::Codex => machine.codex_call(&self.folder, &format!("{name}__{tool}")),
        };
        call.is_restarted = !window.is_stale;
        call.is_greeted = self.has_greeting;
        call.with("session_id", &*window.session)
    }

    fn check(&mut self, window: usize, server: usize, tool: &str) -> Judge {
        let has_hooks = self.has_hooks();
        let started = &self.windows[window].servers[server];
        let name = &started.name;
        let what = format!("{name}/{tool} in window {window} after {:?}", self.steps);
        let id = format!("{} {window} {name} {tool}", self.steps.len());
        let arguments = json!({ "id": id });
        let call = self.call(&self.machine, &self.windows[window], started, tool);
        let call = call.with("tool_input", arguments.clone());
        let call = call.with("tool_use_id", id);
        let verdict = match has_hooks.then(|| call.before()) {
            Some(Verdict::Asks(_)) if self.has_approver => Verdict::Runs,
            Some(verdict) => verdict,
            None => Verdict::Runs,
        };
        let started = &mut self.windows[window].servers[server];
        let mut reply = None;
        if verdict == Verdict::Runs {
            started.start(&self.machine, &self.folder);
            reply = started.wrap.as_mut().map(|wrap| call.send_to(wrap, tool));
            if has_hooks {
                call.after(json!([]));
            }
        }
        // A `wrap` records a call before it answers the next request.
        if let Some(wrap) = &mut started.wrap {
            wrap.request("ping", &json!({}));
        }

        let recorded = arguments.to_string();
        let mut records = Vec::new();
        daemon_tests_support::eventually(&what, || {
            records = self.machine.recorded_calls();
            records.retain(|record| record["arguments"] == recorded);
            reply.is_none() || !records.is_empty()
        });
        let judge = match &records[..] {
            [] => Judge::Nobody,
            [record] if record["verb"] == "hook" => Judge::Hook,
            [_] => Judge::Wrap,
            _ => panic!("{what} was judged twice: {records:?}"),
        };
        assert!(
            judge != Judge::Nobody || !has_hooks,
            "{what} was not judged"
        );

        let denial = match &verdict {
            Verdict::Runs => reply.as_ref().and_then(code),
            Verdict::Asks(_) => Some("approval"),
            Verdict::Denied(_) => records[0]["code"].as_str(),
        };
        let outcome = match denial {
            None => "runs",
            // Nobody answers, so a server may reach its bound of calls that wait for approval.
            Some("approval" | "overloaded") => "asks",
            Some(_) => "denied",
        };
        let expected = match tool {
            _ if judge == Judge::Nobody => "runs",
            HIDDEN => "denied",
            "delete_note" => "asks",
            _ => "runs",
        };
        assert_eq!(outcome, expected, "{what}: {verdict:?}");
        judge
    }
}

fn without_entry((source, name): (&'static str, &str)) -> Started {
    Started {
        source,
        name: name.to_owned(),
        unstarted: None,
        wrap: None,
    }
}

fn live_weeks(client: Client) {
    let mut judges = BTreeSet::new();
    for seed in super::seeds() {
        println!("seed {seed}");
        let mut rng = Rng::new(seed);
        let mut week = Week::begin(client);
        week.check_all();
        let mut left: Vec<_> = STEPS
            .iter()
            .flat_map(|&(step, times)| vec![step; times])
            .collect();
        while !left.is_empty() {
            week.take(left.swap_remove(rng.below(left.len() as u64) as usize));
        }
        judges.extend(week.judges);
    }
    assert_eq!(judges, [Judge::Wrap, Judge::Hook, Judge::Nobody].into());
}

#[test]
fn every_call_of_claude_code_is_judged_or_status_has_said_why_not() {
    live_weeks(Client::ClaudeCode);
}

#[test]
fn every_call_of_codex_is_judged_or_status_has_said_why_not() {
    live_weeks(Client::Codex);
}

#[test]
fn a_wrap_that_outlives_its_session_vouches_for_no_other() {
    for client in [Client::Codex, Client::ClaudeCode] {
        let mut week = Week::begin(client);
        for step in [Step::Stash, Step::Reconnect, Step::PopStash] {
            week.take(step);
        }
    }
}

#[test]
fn a_wrap_that_its_session_has_replaced_vouches_for_nothing() {
    for client in [Client::Codex, Client::ClaudeCode] {
        let mut week = Week::begin(client);
        for step in [Step::RestoreUserEntry, Step::Stash, Step::Reload] {
            week.take(step);
        }
        // The entries lead to `wrap` again, but the session's servers are still without one.
        week.take(Step::Protect);
    }
}

#[test]
fn a_denial_holds_although_the_shell_prints() {
    for client in [Client::Codex, Client::ClaudeCode] {
        let mut week = Week::begin(client);
        for step in [Step::AddPlugin, Step::SwitchGreeting] {
            week.take(step);
        }
    }
}

#[test]
fn a_later_session_is_judged_once_after_a_new_file_and_saved_settings() {
    let mut week = Week::begin(Client::Codex);
    for step in [
        Step::AddFile,
        Step::Restart,
        Step::AddFile,
        Step::SaveSettings,
    ] {
        week.take(step);
    }
}

#[test]
fn a_session_that_overrides_its_commands_stays_under_the_hook() {
    for client in [Client::Codex, Client::ClaudeCode] {
        let mut week = Week::begin(client);
        for step in [
            Step::OverrideCommands,
            Step::OpenSecondWindow,
            Step::AddFile,
        ] {
            week.take(step);
        }
    }
}
