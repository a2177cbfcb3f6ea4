//! A real gateway: a process of `tollgate serve`, or the same server inside a simulation.

mod admin_relay;
mod config;
mod in_process;

pub use admin_relay::ask_skipping;
pub use config::{Token, inline, new_token, sections};

use crate::*;
use config::{complete, with_data_dir};
use in_process::InProcess;
use loadtest_server::{Options, Running, Upstream};
use serde_json::Value;
use std::{
    ffi::OsStr,
    io::{BufRead, BufReader},
    net::SocketAddr,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::{Arc, Mutex},
};
use tempfile::TempDir;

/// The user and group of a gateway that is not root.
pub const SERVICE_USER: u32 = 12_345;

/// `tollgate serve` on a free loopback port.
pub struct Gate {
    pub address: SocketAddr,
    pub dir: TempDir,
    pub state: TempDir,
    runner: Runner,
    log: Arc<Mutex<Vec<String>>>,
}

enum Runner {
    Process(Child),
    InProcess(InProcess),
}

impl Gate {
    /// Starts with this configuration; `listeners`, `audit` and `admin` are filled in where it does not say.
    pub fn start(config: &str) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), config)
    }

    pub fn start_in(dir: TempDir, config: &str) -> Self {
        if simulation::current().is_none() {
            return Self::start_with(dir, config, Stdio::null());
        }
        let state = state_dir();
        let config = with_data_dir(&complete(dir.path(), config), state.path());
        std::fs::write(dir.path().join("tollgate.yaml"), config).unwrap();
        Self::simulate(dir, state)
    }

    fn simulate(dir: TempDir, state: TempDir) -> Self {
        let config = dir.path().join("tollgate.yaml");
        std::fs::set_permissions(&config, PermissionsExt::from_mode(0o640)).unwrap();
        // The last gateway's threads may still be ending, and a process that another test is just
        // starting may share their locks.
        let locked = [
            state.path().join("log/LOCK"),
            state.path().join("lock"),
            dir.path().join("audit.jsonl"),
        ];
        for lock in locked.iter().flat_map(std::fs::File::open) {
            within(REAL_PATIENCE, "the last gateway's files are closed", || {
                lock.try_lock().is_ok()
            });
            lock.unlock().unwrap();
        }
        let gateway = InProcess::start(config);
        Self {
            address: gateway.address,
            dir,
            state,
            runner: Runner::InProcess(gateway),
            log: simulation::current().unwrap().log.clone(),
        }
    }

    /// As [`Gate::start_in`], with a standard output.
    pub fn start_with(dir: TempDir, config: &str, stdout: Stdio) -> Self {
        let path = dir.path().join("tollgate.yaml");
        std::fs::write(&path, complete(dir.path(), config)).unwrap();
        Self::spawn(gateway_program(), dir, state_dir(), stdout)
    }

    /// By a command that ends in the binary's path.
    pub fn start_by(command: Command, config: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tollgate.yaml");
        std::fs::write(&path, complete(dir.path(), config)).unwrap();
        Self::spawn(command, dir, state_dir(), Stdio::null())
    }

    /// With its data on a disk of its own of so many MiB, which needs root.
    pub fn start_on_small_disk(config: &str, size: u32) -> Self {
        let state = state_dir();
        let mount = format!(
            "mount -t tmpfs -o size={size}m,mode=0700 none '{}'",
            state.path().display()
        );
        require_root();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tollgate.yaml");
        std::fs::write(&path, complete(dir.path(), config)).unwrap();
        let mut command = program("unshare");
        let script = format!("{mount} && exec \"$0\" \"$@\"");
        command.args(["-m", "sh", "-c", &script, tollgate_binary()]);
        Self::spawn(command, dir, state, Stdio::null())
    }

    /// As [`SERVICE_USER`], who owns its files, with the privileges that these options of `setpriv` and the binary leave.
    pub fn start_as_service(config: &str, options: &[impl AsRef<OsStr>], binary: &Path) -> Self {
        require_root();
        let (dir, state) = (tempfile::tempdir().unwrap(), state_dir());
        std::fs::write(
            dir.path().join("tollgate.yaml"),
            complete(dir.path(), config),
        )
        .unwrap();
        let id = Some(SERVICE_USER);
        for path in [dir.path(), &dir.path().join("tollgate.yaml"), state.path()] {
            std::os::unix::fs::chown(path, id, id).unwrap();
        }
        let mut command = program("setpriv");
        for option in ["--reuid", "--regid", "--groups"] {
            command.arg(format!("{option}={SERVICE_USER}"));
        }
        command.args(options).arg(binary);
        Self::spawn(command, dir, state, Stdio::null())
    }

    /// The data directory as the gateway sees it, on whatever disk.
    pub fn state(&self) -> PathBuf {
        match &self.runner {
            Runner::Process(child) if rustix::process::geteuid().is_root() => {
                format!("/proc/{}/root{}", child.id(), self.state.path().display()).into()
            }
            _ => self.state.path().to_owned(),
        }
    }

    /// Ends the process with this signal and starts another one with the same files.
    pub fn restart(mut self, signal: rustix::process::Signal) -> Self {
        self.signal(signal);
        self.wait();
        self.restart_ended()
    }

    /// The same for a process that has ended.
    pub fn restart_ended(mut self) -> Self {
        let fresh = |dir| std::mem::replace(dir, tempfile::tempdir().unwrap());
        let (dir, state) = (fresh(&mut self.dir), fresh(&mut self.state));
        match self.runner {
            Runner::Process(_) => Self::spawn(gateway_program(), dir, state, Stdio::null()),
            Runner::InProcess(_) => {
                self.log.lock().unwrap().clear();
                Self::simulate(dir, state)
            }
        }
    }

    fn spawn(mut command: Command, dir: TempDir, state: TempDir, stdout: Stdio) -> Self {
        // As the documentation recommends.
        let config = dir.path().join("tollgate.yaml");
        std::fs::set_permissions(&config, PermissionsExt::from_mode(0o640)).unwrap();
        let mut child = command
            .args(["serve", "--config"])
            .arg(config)
            .env("STATE_DIRECTORY", state.path())
            .env("XDG_RUNTIME_DIR", dir.path())
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let log = Arc::new(Mutex::new(Vec::new()));
        let stderr = BufReader::new(child.stderr.take().unwrap());
        let (sender, receiver) = std::sync::mpsc::channel();
        let lines = log.clone();
        std::thread::spawn(move || {
            for line in stderr.lines().map_while(Result::ok) {
                if let Some(at) = line.split("listening on ").nth(1) {
                    let at = at
                        .trim_start_matches("http://")
                        .trim_start_matches("https://");
                    let _ = sender.send(at.parse().unwrap());
                }
                lines.lock().unwrap().push(line);
            }
        });
        match receiver.recv_timeout(REAL_PATIENCE) {
            Ok(address) => Self {
                address,
                dir,
                state,
                runner: Runner::Process(child),
                log,
            },
            Err(_) => {
                let _ = child.kill();
                panic!(
                    "the gateway did not start:\n{}",
                    log.lock().unwrap().join("\n")
                );
            }
        }
    }

    /// Before one recording server named `s`; the grants are `(id, token, policy name)`, `policies` is YAML of that section.
    pub fn before(
        upstream: &Running,
        policies: &str,
        grants: &[(&str, &Token, &str)],
        more: &str,
    ) -> Self {
        let servers = format!("servers:\n  s:\n    url: {}\n", upstream.url());
        Self::start(&format!("{servers}{}{more}", sections(policies, grants)))
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Replaces the configuration as an editor does: written beside, then renamed over.
    pub fn rewrite(&self, config: &str) {
        let beside = self.path("tollgate.yaml.new");
        let mut config = complete(self.dir.path(), config);
        if let Runner::InProcess(_) = self.runner {
            config = with_data_dir(&config, self.state.path());
        }
        std::fs::write(&beside, config).unwrap();
        std::fs::rename(beside, self.path("tollgate.yaml")).unwrap();
    }

    pub fn log(&self) -> String {
        self.log.lock().unwrap().join("\n")
    }

    pub fn pid(&self) -> u32 {
        match &self.runner {
            Runner::Process(child) => child.id(),
            Runner::InProcess(_) => panic!("a gateway in a simulation has no process"),
        }
    }

    /// The process that starts commands.
    pub fn spawner(&self) -> u32 {
        if let Runner::InProcess(gateway) = &self.runner {
            return gateway.spawner;
        }
        let children = children(self.pid());
        assert_eq!(children.len(), 1, "{children:?}");
        children[0]
    }

    /// The commands that run.
    pub fn commands(&self) -> Vec<u32> {
        children(self.spawner())
    }

    pub fn signal(&self, signal: rustix::process::Signal) {
        if let Runner::InProcess(gateway) = &self.runner {
            return gateway.signal(signal);
        }
        let pid = rustix::process::Pid::from_raw(self.pid() as i32).unwrap();
        rustix::process::kill_process(pid, signal).unwrap();
    }

    /// Waits for the end and returns the exit code.
    pub fn wait(&mut self) -> Option<i32> {
        let ended = poll(PATIENCE, || match &mut self.runner {
            Runner::Process(child) => child.try_wait().unwrap().map(|status| status.code()),
            Runner::InProcess(gateway) => gateway.try_wait(),
        });
        ended.expect("the gateway ends")
    }

    /// The audit lines so far that `wanted` picks, once there are `count` of them.
    pub fn audit(&self, count: usize, wanted: impl Fn(&Value) -> bool) -> Vec<Value> {
        let path = self.path("audit.jsonl");
        let mut text = String::new();
        let found = poll(PATIENCE, || {
            text = std::fs::read_to_string(&path).unwrap_or_default();
            let lines = text
                .split_inclusive('\n')
                .filter(|line| line.ends_with('\n'));
            let lines: Vec<Value> = lines
                .map(|line| serde_json::from_str(line).unwrap())
                .filter(&wanted)
                .collect();
            (lines.len() >= count).then_some(lines)
        });
        found.unwrap_or_else(|| panic!("wanted {count} lines of\n{text}"))
    }

    pub fn metrics(&self) -> String {
        let reply = send(
            self.address,
            format!("GET /metrics HTTP/1.1\r\nHost: {}\r\n\r\n", self.address),
        );
        assert_eq!(reply.status, 200, "{}", reply.text());
        reply.text()
    }

    /// A client of `/mcp/<server>`.
    pub fn client(&self, server: &str, token: &Token) -> Client {
        Client {
            address: self.address,
            path: format!("/mcp/{server}"),
            token: token.text.clone(),
            session: None,
        }
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        match &mut self.runner {
            Runner::Process(child) => {
                let _ = child.kill();
                let _ = child.wait();
            }
            Runner::InProcess(gateway) => gateway.abort(),
        }
        if std::thread::panicking() {
            eprintln!("--- the gateway's log\n{}", self.log());
        }
    }
}

/// `TOLLGATE_TEST_BINARY` names another build, for a test that needs an optimised one.
fn gateway_program() -> Command {
    let other = std::env::var_os("TOLLGATE_TEST_BINARY");
    program(other.unwrap_or_else(|| tollgate_binary().into()))
}

/// Where a gateway keeps its ledger: in memory where the system has such a place, because many gateways on one busy disk
/// keep each other waiting for longer than a call may wait for quota. What a killed process wrote is there nevertheless.
pub fn state_dir() -> TempDir {
    let in_memory = tempfile::Builder::new()
        .prefix("tollgate-it-")
        .tempdir_in("/dev/shm");
    in_memory.unwrap_or_else(|_| tempfile::tempdir().unwrap())
}

/// A recording server with default options.
pub fn upstream() -> Running {
    Upstream::start(Options::default()).unwrap()
}

/// Asks the gateway's socket, once it is there; the last two arguments are filled in.
pub fn ask(gate: &Gate, arguments: &[&str]) -> Output {
    let socket = gate.path("admin/admin.sock");
    eventually("the socket is there", || socket.exists());
    let socket = socket.to_str().unwrap().to_owned();
    tollgate(&[arguments, &["--socket", &socket]].concat())
}
