//! Opens copies of the fixtures in `daemon/tests/stored`.

use crate::{Gate, Token, program_at, told, tollgate_binary};
use proto_ledger::command::RULES_VERSION;
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::TempDir;

/// A copy of a fixture, which is the home and the working directory of the commands that open it.
pub struct Home(pub TempDir);

impl Home {
    pub fn of(fixture: &str) -> Self {
        Self(copy_of(fixture))
    }

    /// Appends the zeros at the end of a preallocated file, which the repository does not keep.
    pub fn pad(&self, name: &str, bytes: u64) {
        let file = fs::File::options().write(true).open(self.path(name));
        file.unwrap().set_len(bytes).unwrap();
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    pub fn token(&self, name: &str) -> Token {
        Fixture(self.0.path().to_owned()).token(name)
    }

    pub fn command(&self, line: &str) -> Command {
        let mut command = program_at(tollgate_binary(), OPENED_MS);
        command
            .args(line.split_whitespace())
            .current_dir(self.0.path())
            .env("HOME", self.0.path())
            .env("XDG_CONFIG_HOME", self.path("config"))
            .env("XDG_RUNTIME_DIR", self.0.path())
            .env("XDG_STATE_HOME", self.path("home"));
        command
    }

    pub fn run(&self, line: &str) -> String {
        told(&self.command(line).output().unwrap())
    }

    /// Points a configuration's server `s` to this URL, and its policy to the copy's file.
    pub fn move_server(&self, config: &str, url: &str) {
        let policy = self.path("policy.json").display().to_string();
        let text = self.text(config).replace("http://127.0.0.1:17440/mcp", url);
        fs::write(self.path(config), text.replace("policy.json", &policy)).unwrap();
    }

    pub fn serve(&self, config: &str) -> Gate {
        let data_dir = format!("data_dir: {}/", self.0.path().display());
        let config = self.text(config).replace("data_dir: ", &data_dir);
        Gate::start_by(self.command(""), &config)
    }
}

#[track_caller]
pub fn assert_has(text: impl std::fmt::Display, parts: &[&str]) {
    let text = text.to_string();
    for part in parts {
        assert!(text.contains(part), "`{part}` is not in: {text}");
    }
}

pub const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../stored");
/// Fixtures are written at this time and opened five minutes later, within the same windows: 2025-03-03T12:00:00Z.
pub const WRITTEN_MS: u64 = 1_741_003_200_000;
pub const OPENED_MS: u64 = WRITTEN_MS + 300_000;

/// The policy `budget`, in the native format.
pub const BUDGET: &str = r#"{"version": "1", "default": "deny", "tools": {"echo": {"limits": [
  {"counter": "spend", "window": "month", "max": 100, "increment_from": "args.amount"}]}}}
"#;
/// The policy `calls`, in Intercept's format.
pub const CALLS: &str =
    "# Ten a day.\nversion: '1'\ntools: {echo: {rules: [{name: daily, rate_limit: 10/day}]}}\n";

/// One folder of `daemon/tests/stored`.
pub struct Fixture(pub PathBuf);

impl Fixture {
    pub fn all() -> Vec<Self> {
        let entries = fs::read_dir(FIXTURES).unwrap();
        let paths = entries.map(|entry| entry.unwrap().path());
        let of_rules = |path: &PathBuf| {
            path.file_name()
                .unwrap()
                .to_string_lossy()
                .starts_with("rules-")
        };
        let all: Vec<_> = paths.filter(of_rules).map(Self).collect();
        assert!(
            all.len() >= RULES_VERSION as usize,
            "each version of the rules needs a fixture: see {FIXTURES}/README.md"
        );
        assert!(
            all.iter()
                .any(|fixture| fixture.text("session-id").is_some())
        );
        all
    }

    /// Runs a check on every fixture, side by side. A failure names the fixture as its thread.
    pub fn each(check: impl Fn(&Self) + Sync) {
        Self::each_of(&Self::all(), &check);
    }

    /// Checks each fixture that has a session, with that session's id.
    pub fn each_session(check: impl Fn(&Self, String) + Sync) {
        let id = |fixture: &Self| fixture.text("session-id");
        let mut all = Self::all();
        all.retain(|fixture| id(fixture).is_some());
        Self::each_of(&all, &|fixture| check(fixture, id(fixture).unwrap()));
    }

    fn each_of(all: &[Self], check: &(impl Fn(&Self) + Sync)) {
        assert!(!all.is_empty(), "there is no such fixture");
        std::thread::scope(|scope| {
            for fixture in all {
                let name = fixture.0.file_name().unwrap().to_string_lossy();
                let thread = std::thread::Builder::new().name(format!("fixture {name}"));
                thread.spawn_scoped(scope, move || check(fixture)).unwrap();
            }
        });
    }

    pub fn backup(&self) -> PathBuf {
        self.0.join("backup.state")
    }

    pub fn text(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.0.join(name)).ok()
    }

    /// A copy of its data directory.
    pub fn data_dir(&self) -> TempDir {
        let dir = tempfile::tempdir().unwrap();
        copy(&self.0.join("data"), dir.path());
        dir
    }

    pub fn token(&self, name: &str) -> Token {
        let tokens: serde_json::Value = self.text("tokens.json").unwrap().parse().unwrap();
        token(tokens[name].as_str().unwrap())
    }
}

pub fn token(text: &str) -> Token {
    Token {
        text: text.trim().to_owned(),
        sha256: String::new(),
    }
}

pub fn copy_of(name: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    copy(&Path::new(FIXTURES).join(name), dir.path());
    dir
}

/// Copies a data directory without its locks, and with the modes that a node demands and Git does not keep.
pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    fs::set_permissions(to, PermissionsExt::from_mode(0o700)).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &to);
        } else if !entry.file_name().eq_ignore_ascii_case("lock") {
            fs::copy(entry.path(), &to).unwrap();
            fs::set_permissions(&to, PermissionsExt::from_mode(0o600)).unwrap();
        }
    }
}

/// The configuration of a fixture's node. The server `s` is in the file, because its port changes.
pub fn config(data_dir: &Path, url: &str) -> String {
    let data_dir = data_dir.display();
    format!("cluster: {{name: first, data_dir: '{data_dir}'}}\nservers: {{s: {{url: '{url}'}}}}\n")
}

/// Puts a policy at the fixed path by which a fixture's counters know it. Other users who run the
/// tests cannot replace the file, so they must be able to read it.
pub fn place_policy(path: &str, text: &[u8]) {
    if fs::read(path).is_ok_and(|found| found == text) {
        return;
    }
    let new = tempfile::NamedTempFile::new_in(Path::new(path).parent().unwrap()).unwrap();
    fs::write(&new, text).unwrap();
    fs::set_permissions(&new, PermissionsExt::from_mode(0o644)).unwrap();
    new.persist(path).unwrap();
}
