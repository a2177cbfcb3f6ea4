//! A project whose client configuration is imported.

use crate::{Token, tollgate_binary};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap, fs, os::unix::fs::PermissionsExt as _, path::PathBuf, process::Command,
};
use tempfile::TempDir;

pub struct Project(pub TempDir);

impl Project {
    pub fn with(file: &str, text: &str) -> Self {
        let project = Self(tempfile::tempdir().unwrap());
        project.write(file, text);
        project
    }

    pub fn write(&self, file: &str, text: &str) {
        let path = self.0.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    pub fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.path().join(file)).unwrap()
    }

    pub fn json(&self, file: &str) -> Value {
        proto::doc::from_node(&proto::doc::parse(&self.read(file)).unwrap()).unwrap()
    }

    /// A client's file with these entries under `mcpServers`.
    pub fn of(file: &str, entries: Value) -> Self {
        Self::with(file, &json!({ "mcpServers": entries }).to_string())
    }

    pub fn path(&self, file: &str) -> String {
        let path = self.0.path().canonicalize().unwrap().join(file);
        path.to_str().unwrap().trim_end_matches('/').to_owned()
    }

    /// A program in the project, whose environment has `KEY` and the home folder `home`.
    pub fn command(&self, program: &str) -> Command {
        let mut command = crate::program(program);
        command
            .current_dir(&self.0)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap())
            .env("HOME", self.path("home"))
            .env("KEY", "k")
            .env(
                cluster_platform::simulated::SHIFT_VARIABLE,
                crate::wait::shift_ms().to_string(),
            );
        command
    }

    /// Its standard error, as an error if it failed. Unless the arguments have `--out`, the
    /// gateway's files are those in the project's own folder.
    pub fn import(&self, arguments: &[&str]) -> Result<String, String> {
        self.import_with(&[], arguments)
    }

    pub fn import_with(&self, env: &[(&str, &str)], arguments: &[&str]) -> Result<String, String> {
        let mut command = self.command(tollgate_binary());
        command.arg("import").args(arguments);
        if !arguments.contains(&"--out") && !arguments.contains(&"--undo") {
            command.args(["--out", "."]);
        }
        let output = command.envs(env.iter().copied()).output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        if output.status.success() {
            Ok(said)
        } else {
            Err(said)
        }
    }

    /// Every file with its content, and every folder.
    pub fn contents(&self) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
        let (mut found, mut folders) = (BTreeMap::new(), vec![self.0.path().to_owned()]);
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                folders.extend(path.is_dir().then(|| path.clone()));
                found.insert(path.clone(), fs::read(path).ok());
            }
        }
        found
    }
}

#[track_caller]
pub fn assert_says(said: &str, part: &str) {
    assert!(said.contains(part), "no {part:?} in:\n{said}");
}

pub const FILE: &str = "app/.mcp.json";
pub const BACKUP: &str = "app/.mcp.json.before-tollgate";
pub const IMPORT: &[&str] = &[FILE, "--write", "--out", "out"];

pub fn serving(folder: &str) -> Project {
    let entry = json!({ "command": "cat", "args": [folder], "env": { "API_TOKEN": "hunter2" } });
    let project = Project::of(FILE, json!({ "s": entry }));
    project.write("home/file", "");
    project
}

impl Project {
    /// Whether a file in this folder has the text. A link is no file.
    pub fn holds(&self, folder: &str, text: &str) -> bool {
        self.contents().into_iter().any(|(path, content)| {
            path.starts_with(self.0.path().join(folder))
                && !path.is_symlink()
                && String::from_utf8_lossy(&content.unwrap_or_default()).contains(text)
        })
    }
}

impl Project {
    pub fn server(&self, name: &str) -> Value {
        self.json("tollgate.yaml")["servers"][name].clone()
    }
}

impl Project {
    /// The token of an entry in `.mcp.json`.
    pub fn token(&self, server: &str) -> Token {
        let header = &self.json(".mcp.json")["mcpServers"][server]["headers"]["Authorization"];
        Token {
            text: header.as_str().unwrap().replace("Bearer ", ""),
            sha256: String::new(),
        }
    }
}

pub fn with_secret() -> Value {
    json!({ "command": "cat", "env": { "API_TOKEN": "hunter2", "LOG": "info" } })
}

impl Project {
    pub fn git(&self, arguments: &[&str]) -> String {
        let output = self.command("git").args(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    pub fn mode(&self, file: &str) -> u32 {
        fs::metadata(self.path(file)).unwrap().permissions().mode() & 0o777
    }
}
