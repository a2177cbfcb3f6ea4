//! A user's machine, with `tollgate` in its PATH and a project in `home/shop`.

use super::import::Project;
use crate::{
    dashboard::{Tab, between},
    piped::Piped,
    tollgate_binary,
};
use rustix::{
    fs::{Mode, OFlags},
    pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt},
};
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    io::{BufRead as _, BufReader, Write as _},
    ops::Deref,
    os::unix::{fs::symlink, process::CommandExt as _},
    process::{Child, Command, Output, Stdio},
};

pub const SHOP: &str = "home/shop/.mcp.json";
pub const BASELINE: &str = "home/.config/tollgate/baseline.yaml";

pub struct Laptop(pub Project);

impl Deref for Laptop {
    type Target = Project;

    fn deref(&self) -> &Project {
        &self.0
    }
}

pub fn demo_entry() -> Value {
    json!({ "command": "tollgate", "args": ["demo", "server", "--stdio"] })
}

impl Laptop {
    pub fn with(file: &str, text: &str) -> Self {
        let project = Project::with(file, text);
        project.write("home/shop/.git/HEAD", "");
        fs::create_dir(project.path("bin")).unwrap();
        symlink(tollgate_binary(), project.path("bin/tollgate")).unwrap();
        Self(project)
    }

    pub fn of(file: &str, entries: &Value) -> Self {
        Self::with(file, &json!({ "mcpServers": entries }).to_string())
    }

    /// Its project has the protected server `demo`.
    pub fn protected() -> Self {
        let laptop = Self::of(SHOP, &json!({ "demo": demo_entry() }));
        laptop.protect("--yes").unwrap();
        laptop
    }

    pub fn program_in(&self, folder: &str, program: &str) -> Command {
        let search_path = format!("{}:/usr/bin:/bin", self.path("bin"));
        // To look a name up in a changed PATH, the standard library would fork the whole test
        // process, which costs more than most of these programs.
        let mut candidates = std::env::split_paths(&search_path).map(|folder| folder.join(program));
        let found = candidates.find(|path| !program.contains('/') && path.is_file());
        let mut command = self.command(
            found
                .as_ref()
                .map_or(program, |path| path.to_str().unwrap()),
        );
        command
            .arg0(program)
            .current_dir(self.path(folder))
            .env("XDG_RUNTIME_DIR", self.path("run"))
            .env("PATH", search_path);
        command
    }

    /// Makes `home/shop` a real repository, which tracks this file.
    pub fn track(&self, file: &str) {
        fs::remove_dir_all(self.path("home/shop/.git")).unwrap();
        for words in [["init", "--quiet"], ["add", file]] {
            let status = self.program_in("home/shop", "git").args(words).status();
            assert!(status.unwrap().success());
        }
    }

    /// All that `tollgate` prints in this folder, as an error if it fails.
    pub fn run_in(&self, folder: &str, line: &str) -> Result<String, String> {
        let mut command = self.program_in(folder, "tollgate");
        outcome(&command.args(line.split_whitespace()).output().unwrap())
    }

    pub fn protect(&self, options: &str) -> Result<String, String> {
        self.run_in("home/shop", &format!("protect {options}"))
    }

    /// The rows that `protect --json` prints in this folder.
    pub fn rows(&self, folder: &str, options: &str) -> Vec<Value> {
        let said = self.run_in(folder, &format!("protect --json {options}"));
        let mut report: Value = serde_json::from_str(&said.unwrap()).unwrap();
        serde_json::from_value(report["servers"].take()).unwrap()
    }

    /// The policy of the first server of the project in this folder.
    pub fn policy(&self, folder: &str) -> String {
        let rows = self.rows(folder, "--yes");
        rows[0]["policy"].as_str().unwrap().to_owned()
    }

    /// Runs `protect` at a terminal, where a person types this answer.
    pub fn answering(&self, answer: &str, options: &str) -> Result<String, String> {
        let (mut keyboard, terminal) = terminal();
        writeln!(keyboard, "{answer}").unwrap();
        let mut command = self.program_in("home/shop", "tollgate");
        command.arg("protect").args(options.split_whitespace());
        outcome(&command.stdin(terminal).output().unwrap())
    }

    /// Starts `tollgate dashboard` at a terminal, and follows its link.
    pub fn dashboard(&self) -> Dashboard {
        let (screen, terminal) = terminal();
        let mut command = self.program_in("home", "tollgate");
        command
            .arg("dashboard")
            .stdin(Stdio::null())
            .stderr(Stdio::null());
        let child = command.stdout(terminal).spawn().unwrap();
        drop(command);
        let mut link = String::new();
        BufReader::new(&screen).read_line(&mut link).unwrap();
        let process = DashboardProcess {
            child,
            _screen: screen,
        };
        Dashboard {
            tab: Tab::follow(link.trim()),
            link: link.trim().to_owned(),
            _process: process,
        }
    }

    /// Starts an entry as a client would in this folder. A call that waits is answered at once.
    pub fn start_entry(&self, folder: &str, entry: &Value) -> Piped {
        self.date_files(folder, true);
        let mut words: Vec<String> = serde_json::from_value(entry["args"].clone()).unwrap();
        words.splice(1..1, ["--hold", "0s"].map(String::from));
        let variables = entry["env"].as_object().into_iter().flatten();
        let mut command = self.program_in(folder, entry["command"].as_str().unwrap());
        command.envs(variables.map(|(name, value)| (name, value.as_str().unwrap())));
        Piped::start(command.args(words))
    }

    /// Starts the server `demo` of the project in this folder.
    pub fn start(&self, folder: &str) -> Piped {
        let file = self.json(&format!("{folder}/.mcp.json"));
        self.start_entry(folder, &file["mcpServers"]["demo"])
    }
}

pub struct Dashboard {
    pub tab: Tab,
    pub link: String,
    _process: DashboardProcess,
}

impl Dashboard {
    /// The page of a server, after choosing its entry in a file such as `home/shop/.mcp.json`.
    pub fn entry_page(&self, server: &str, file: &str) -> String {
        let address = format!("servers/show?name={server}");
        let page = self.tab.page(&address);
        let link = format!(r#"<a title="{}""#, file.replacen("home", "~", 1));
        match page.split_once(&link) {
            Some((_, rest)) => self.tab.page(&format!(
                "{address}&entry={}",
                between(rest, "entry=", "\"")
            )),
            None => page,
        }
    }
}

/// The field by which the forms of a server's page name their target.
pub fn target_field(page: &str) -> (&str, &str) {
    ("target", between(page, r#"name="target" value=""#, "\""))
}

struct DashboardProcess {
    child: Child,
    _screen: File,
}

impl Drop for DashboardProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The two ends of a terminal: the person's, and the program's.
pub fn terminal() -> (File, File) {
    let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&master).and_then(|()| unlockpt(&master)).unwrap();
    let name = ptsname(&master, []).unwrap();
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let slave = rustix::fs::open(name, flags, Mode::empty()).unwrap();
    (master.into(), slave.into())
}

fn outcome(output: &Output) -> Result<String, String> {
    let said = String::from_utf8_lossy(&[&*output.stdout, &*output.stderr].concat()).into_owned();
    if output.status.success() {
        Ok(said)
    } else {
        Err(said)
    }
}
