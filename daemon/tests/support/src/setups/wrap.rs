//! A home folder in which `tollgate wrap` runs.

use crate::{piped::Piped, program, runs, tollgate_binary};
use serde_json::{Value, json};
use std::{fs, process::Command};
use tempfile::TempDir;

pub fn demo() -> [&'static str; 5] {
    ["--", tollgate_binary(), "demo", "server", "--stdio"]
}

/// A directory with `policy.json`, in which commands run and keep their state.
pub struct Home(pub TempDir);

impl Home {
    pub fn with(tools: &Value) -> Self {
        let home = Self(tempfile::tempdir().unwrap());
        let policy = json!({ "version": "1", "default": "deny", "tools": tools });
        fs::write(home.path("policy.json"), policy.to_string()).unwrap();
        home
    }

    pub fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = program(tollgate_binary());
        command
            .args(arguments)
            .current_dir(&self.0)
            .env("XDG_RUNTIME_DIR", self.0.path())
            .env("XDG_STATE_HOME", self.0.path());
        command
    }

    pub fn output(&self, arguments: &[&str]) -> String {
        let output = self.command(arguments).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    pub fn wrap(&self, server: &[&str]) -> Piped {
        Piped::start(self.command(&["wrap", "-c", "policy.json"]).args(server))
    }
}

pub fn limited(max: u32) -> Value {
    json!({ "limits": [{ "counter": "calls", "window": "366d", "max": max }] })
}

/// A server that ignores its input and SIGTERM, and so does its child. It prints the ids of both.
pub const STUCK: &str = "trap '' TERM; sleep 60 & echo $$ $!; wait";

pub fn running_processes(wrap: &Piped) -> Vec<u32> {
    let line = wrap.line();
    let pids: Vec<u32> = line.split(' ').map(|pid| pid.parse().unwrap()).collect();
    assert!(pids.iter().all(|&pid| runs(pid)), "{line}");
    pids
}
