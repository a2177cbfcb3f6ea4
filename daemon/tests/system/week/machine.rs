//! A person's machine, used only through git, an editor, `tollgate protect` and a client.

use super::model::{DELETIONS, Outcome, Place, SERVERS, WRITES};
use serde_json::{Value, json};
use std::{env, fs, io::Write as _, ops::Deref, os::unix::fs::symlink};
use support::{
    PATIENCE,
    setups::{
        protect::{Laptop, terminal},
        rules::code,
    },
    told,
};

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/week/server.sh");
const GIT_CONFIG: &str = "[user]\nname = Ana\nemail = ana@example.com\n";

pub struct Machine(Laptop);

impl Deref for Machine {
    type Target = Laptop;

    fn deref(&self) -> &Laptop {
        &self.0
    }
}

impl Machine {
    pub fn new() -> Self {
        let laptop = Laptop::with("home/.gitconfig", GIT_CONFIG);
        // A real repository takes the place of this one.
        fs::remove_dir_all(laptop.path("home/shop")).unwrap();
        if let Some(other) = env::var_os("TOLLGATE_TEST_BINARY") {
            let link = laptop.path("bin/tollgate");
            fs::remove_file(&link).unwrap();
            symlink(fs::canonicalize(other).unwrap(), link).unwrap();
        }
        Self(laptop)
    }

    pub fn git(&self, folder: &str, words: &[&str]) {
        let output = self.program_in(folder, "git").args(words).output().unwrap();
        assert!(output.status.success(), "git {words:?}: {}", told(&output));
    }

    /// The folder is the message, so that no two repositories have the same root commit.
    pub fn commit(&self, folder: &str) {
        self.git(folder, &["add", ".mcp.json"]);
        self.git(folder, &["commit", "--allow-empty", "-m", folder]);
    }

    /// Runs `protect` for this place's file at a terminal, answers yes, and returns what it prints.
    pub fn run_protect(&self, place: &Place, options: &[&str]) -> String {
        let (mut keyboard, terminal) = terminal();
        writeln!(keyboard, "y").unwrap();
        let mut command = self.program_in(&place.folder, "tollgate");
        command.arg("protect").args(options);
        command.arg(self.path(&place.file())).stdin(terminal);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{options:?}: {}", told(&output));
        told(&output)
    }

    /// Edits an entry by hand, whether it is protected or not.
    pub fn write_target(&self, place: &Place, server: usize) {
        let mut file = self.json(&place.file());
        let entry = &mut file["mcpServers"][SERVERS[server]];
        let [argument, variable] = target_words(place, server);
        *entry["args"].as_array_mut().unwrap().last_mut().unwrap() = json!(argument);
        entry["env"]["DATABASE"] = json!(variable);
        self.write(&place.file(), &file.to_string());
    }

    /// Adds a tool to `hide` in the policy that `protect` names, and leaves the rest as it is.
    pub fn hide(&self, place: &Place, server: usize, tool: &str) {
        let said = self.run_protect(place, &["--yes", "--json"]);
        let report: Value = serde_json::from_str(said.lines().next().unwrap()).unwrap();
        let mut rows = report["servers"].as_array().unwrap().iter();
        let row = rows.find(|row| row["name"] == SERVERS[server]).unwrap();
        let path = row["policy"].as_str().unwrap();
        let text = fs::read_to_string(path).unwrap();
        let tightened = match text.split_once("\nhide: [") {
            Some((_, after)) if after.contains(tool) => return,
            Some((before, after)) => format!("{before}\nhide: [{tool}, {after}"),
            None => format!("{text}hide: [{tool}]\n"),
        };
        fs::write(path, tightened).unwrap();
    }

    /// Starts a server in this folder and calls each tool. An error has the log of a failed start.
    pub fn call_all(
        &self,
        place: &Place,
        server: usize,
        folder: &str,
    ) -> Result<Vec<(&'static str, Outcome)>, String> {
        fs::create_dir_all(self.path(folder)).unwrap();
        let file = self.json(&place.file());
        let mut wrap = self.start_entry(folder, &file["mcpServers"][SERVERS[server]]);
        let hello = json!({ "jsonrpc": "2.0", "id": 1, "method": "initialize", "params": {
            "protocolVersion": "2025-11-25",
            "capabilities": {},
            "clientInfo": { "name": "week", "version": "1" },
        } });
        let sent = writeln!(wrap.child.stdin.as_mut().unwrap(), "{hello}");
        if sent.is_err() || wrap.lines.recv_timeout(PATIENCE).is_err() {
            return Err(wrap.finish().1);
        }
        wrap.send(json!({ "jsonrpc": "2.0", "method": "notifications/initialized" }));
        wrap.request("tools/list", &json!({}));
        let target = target_words(place, server).join(" ");
        let mut outcomes = Vec::new();
        for tool in WRITES.into_iter().chain(DELETIONS) {
            let reply = wrap.call(tool, &json!({}));
            let outcome = match code(&reply) {
                None if reply["result"]["content"][0]["text"] == target => Outcome::Runs,
                // Nobody answers, so a server may reach its bound of calls that wait for approval.
                Some("approval" | "overloaded") => Outcome::Asks,
                Some("hidden") => Outcome::Denied,
                _ => panic!("{tool} at {target}: {reply}"),
            };
            outcomes.push((tool, outcome));
        }
        wrap.finish();
        Ok(outcomes)
    }
}

/// The client's file of a place, without Tollgate.
pub fn plain_file(place: &Place) -> Value {
    let mut file = json!({});
    for (server, name) in SERVERS.into_iter().enumerate() {
        let [argument, variable] = target_words(place, server);
        file["mcpServers"][name] =
            json!({ "command": "sh", "args": [SERVER, argument], "env": { "DATABASE": variable } });
    }
    file
}

fn target_words(place: &Place, server: usize) -> [String; 2] {
    let target = place.targets[server];
    [
        format!("shelf-{}", target.argument),
        format!("database-{}", target.variable),
    ]
}
