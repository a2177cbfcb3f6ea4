//! A person's machine, used only through git, an editor, `tollgate protect` and a client.

use super::model::{DELETIONS, ONE_DELETION, Outcome, Place, SERVERS, WRITES};
use daemon_tests_support::{
    PATIENCE,
    dashboard::between,
    played::{Played, played, tools},
    setups::{
        protect::{Laptop, terminal},
        rules::code,
    },
    told,
};
use serde_json::{Value, json};
use std::{
    env, fs, io::Write as _, ops::Deref, os::unix::fs::symlink, path::PathBuf, sync::LazyLock,
};

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/week/server.sh");
const GIT_CONFIG: &str = "[user]\nname = Ana\nemail = ana@example.com\n";

/// Like `server.sh`, its tools say which target a call was for.
static AT_URL: LazyLock<Played> = LazyLock::new(|| {
    played(false, |asked| match asked.method {
        "tools/list" => asked.result(tools(WRITES.into_iter().chain(DELETIONS))),
        "tools/call" => {
            let shelf = between(&asked.head, " /", " ");
            let target = format!("{shelf} {}", between(&asked.head, "x-api-key: ", "\r"));
            // The value of a header would be masked as a credential.
            asked.text(target.replace('-', " "));
        }
        _ => asked.raw("405 Method Not Allowed", ""),
    })
});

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
        self.commit_file(folder, ".mcp.json");
    }

    pub fn commit_file(&self, folder: &str, file: &str) {
        self.git(folder, &["add", file]);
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

    /// Runs `protect`, and moves the rules that it says a moved folder has left behind.
    pub fn protect_again(&self, place: &Place) {
        for line in self.run_protect(place, &[]).lines() {
            if let Some((_, new)) = line.split_once("copy the file to ~") {
                let old = format!("home{}", between(line, "warning: ~", " "));
                self.write(&format!("home{new}"), &self.read(&old));
                self.write(&old, "version: \"1\"\ndefault: allow\n");
            }
        }
    }

    /// Also restores a URL by hand, where `protect` asks for that.
    pub fn undo(&self, place: &Place) {
        let line = format!("protect --undo --yes {}", self.path(&place.file()));
        let (Ok(said) | Err(said)) = self.run_in(&place.folder, &line);
        if said.contains("by hand") {
            let mut file = self.json(&place.file());
            file["mcpServers"][SERVERS[1]] = plain_file(place)["mcpServers"][SERVERS[1]].take();
            self.write(&place.file(), &file.to_string());
        }
    }

    /// The name of a server in the dashboard's links.
    pub fn label(&self, place: &Place, server: usize) -> String {
        let path = self.policy_of(place, server, "--dry-run");
        path.file_stem().unwrap().display().to_string()
    }

    fn policy_of(&self, place: &Place, server: usize, option: &str) -> PathBuf {
        let said = self.run_protect(place, &[option, "--json"]);
        let report: Value = serde_json::from_str(said.lines().next().unwrap()).unwrap();
        let mut rows = report["servers"].as_array().unwrap().iter();
        let row = rows.find(|row| row["name"] == SERVERS[server]).unwrap();
        row["policy"].as_str().unwrap().into()
    }

    /// Edits an entry by hand, whether it is protected or not.
    pub fn write_target(&self, place: &Place, server: usize) {
        let mut file = self.json(&place.file());
        let entry = &mut file["mcpServers"][SERVERS[server]];
        let mut text = entry.to_string();
        for word in target_words(place, server) {
            let at = text.find(&word[..word.len() - 1]).unwrap();
            text.replace_range(at..at + word.len(), &word);
        }
        *entry = serde_json::from_str(&text).unwrap();
        self.write(&place.file(), &file.to_string());
    }

    /// Adds a tool to `hide` in the policy that `protect` names, and leaves the rest as it is.
    pub fn hide(&self, place: &Place, server: usize, tool: &str) {
        let path = self.policy_of(place, server, "--yes");
        let text = fs::read_to_string(&path).unwrap();
        let tightened = match text.split_once("\nhide:\n") {
            Some((_, after)) if after.contains(tool) => return,
            Some((before, after)) => {
                let (indent, _) = after.split_once('-').unwrap();
                format!("{before}\nhide:\n{indent}- {tool}\n{after}")
            }
            None => format!("{text}hide:\n  - {tool}\n"),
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
        let mut file = self.json(&place.file());
        file["mcpServers"][SERVERS[0]]["env"]["STAGE"] = json!(place.targets[0].stage.to_string());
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
        let target = target_words(place, server).join(" ").replace('-', " ");
        let mut outcomes = Vec::new();
        for tool in WRITES.into_iter().chain(DELETIONS).chain([ONE_DELETION]) {
            let reply = if tool == ONE_DELETION {
                wrap.call(DELETIONS[0], &json!({ "id": 1 }))
            } else {
                wrap.call(tool, &json!({}))
            };
            let text = reply["result"]["content"][0]["text"]
                .as_str()
                .unwrap_or_default();
            let outcome = match code(&reply) {
                None if text.replace('-', " ") == target => Outcome::Runs,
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
    let [argument, variable] = target_words(place, 0);
    let [path, header] = target_words(place, 1);
    json!({ "mcpServers": {
        SERVERS[0]: { "command": "sh", "args": [SERVER, argument], "env": { "DATABASE": variable, "STAGE": "${STAGE}" } },
        SERVERS[1]: { "type": "http", "url": AT_URL.at(&path)["url"], "headers": { "X-Api-Key": header } },
    } })
}

fn target_words(place: &Place, server: usize) -> [String; 2] {
    let target = place.targets[server];
    [
        format!("shelf-{}", target.argument),
        format!("database-{}", target.variable),
    ]
}
