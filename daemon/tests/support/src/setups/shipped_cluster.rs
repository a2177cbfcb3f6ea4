//! The cluster of `config/cluster`, started by the commands of the manual.

use crate::{Client, free_port, send, tollgate_binary, within};
use loadtest_server::{Options, Running, Upstream};
use serde_json::{Value, json};
use std::{
    fs,
    net::SocketAddr,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    time::Duration,
};
use tempfile::TempDir;

/// The token of the shipped configurations.
pub const TOKEN: &str = "tg_dGhpcyB0b2tlbiBpcyBrbm93biB0byBldmVyeWJvZHk";
/// How long a cluster may take to form or to mend.
pub const LONG: Duration = Duration::from_secs(60);
/// The ports of the shipped configurations: gateways, nodes, the server, load balancers.
const PORTS: [u16; 10] = [7411, 7412, 7413, 7414, 7421, 7422, 7423, 7430, 7415, 7416];

/// A copy of what is shipped, on free ports, and a recording server before which it stands.
pub struct World {
    dir: TempDir,
    ports: [u16; PORTS.len()],
    pub upstream: Running,
    shells: Vec<(String, Shell)>,
}

/// What runs in one terminal.
pub struct Shell {
    child: Child,
    pub log: PathBuf,
}

impl Shell {
    /// Ends what was started in it with a signal.
    pub fn kill(&mut self, signal: rustix::process::Signal) {
        let group = rustix::process::Pid::from_child(&self.child);
        let _ = rustix::process::kill_process_group(group, signal);
        let _ = self.child.wait();
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        self.kill(rustix::process::Signal::KILL);
        if std::thread::panicking() {
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            eprintln!("--- {}\n{log}", self.log.display());
        }
    }
}

impl World {
    pub fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let upstream = Upstream::start(Options::default()).unwrap();
        let mut ports = PORTS.map(|_| free_port());
        ports[7] = upstream.addr().port();
        let world = Self {
            dir,
            ports,
            upstream,
            shells: Vec::new(),
        };
        let shipped = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../config");
        for folder in ["cluster", "policies"] {
            let to = world.path("config").join(folder);
            fs::create_dir_all(&to).unwrap();
            for entry in fs::read_dir(shipped.join(folder)).unwrap() {
                let entry = entry.unwrap();
                let text = fs::read_to_string(entry.path()).unwrap();
                fs::write(to.join(entry.file_name()), world.moved(&text)).unwrap();
            }
        }
        world
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// A text with its ports replaced.
    fn moved(&self, text: &str) -> String {
        let pairs = PORTS.iter().zip(self.ports);
        pairs.fold(text.to_owned(), |text, (from, to)| {
            text.replace(&format!("127.0.0.1:{from}"), &format!("127.0.0.1:{to}"))
        })
    }

    fn command(&self, program: &str) -> Command {
        let bin = Path::new(tollgate_binary())
            .parent()
            .unwrap()
            .display()
            .to_string();
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = crate::program(program);
        command
            .current_dir(self.dir.path())
            // Debian has servers in /usr/sbin.
            .env(
                "XDG_RUNTIME_DIR",
                crate::build_dir().with_file_name("tmp/nodes"),
            )
            .env("PATH", format!("{bin}:{path}:/usr/sbin"))
            .stdin(Stdio::null());
        command
    }

    /// Runs a line in a terminal of its own.
    pub fn open(&mut self, name: &str, line: &str) {
        // The last program takes the shell's place: signals reach it, and it has ended when the terminal's process has.
        let line = match line.rsplit_once("&& ") {
            Some((before, last)) => format!("{before}&& exec {last}"),
            None => format!("exec {line}"),
        };
        let log = self.path(&format!("{name}.log"));
        let sink = || {
            fs::File::options()
                .create(true)
                .append(true)
                .open(&log)
                .unwrap()
        };
        let child = self
            .command("sh")
            .args(["-c", &line])
            .stdout(sink())
            .stderr(sink())
            .process_group(0)
            .spawn()
            .unwrap();
        self.shells.push((name.to_owned(), Shell { child, log }));
    }

    fn shell(&mut self, name: &str) -> &mut Shell {
        let shell = self.shells.iter_mut().find(|(known, _)| known == name);
        &mut shell.unwrap().1
    }

    /// What the terminal shows.
    pub fn log(&self, name: &str) -> String {
        fs::read_to_string(self.path(&format!("{name}.log"))).unwrap_or_default()
    }

    /// `kill -9` of whatever runs in the terminal.
    pub fn kill(&mut self, name: &str) {
        self.shell(name).kill(rustix::process::Signal::KILL);
        self.shells.retain(|(known, _)| known != name);
    }

    /// Ends it in order.
    pub fn stop(&mut self, name: &str) {
        self.shell(name).kill(rustix::process::Signal::TERM);
        self.shells.retain(|(known, _)| known != name);
    }

    pub fn tollgate(&self, arguments: &[&str]) -> Output {
        self.command(tollgate_binary())
            .args(arguments)
            .output()
            .unwrap()
    }

    pub fn done(&self, arguments: &[&str]) -> String {
        let output = self.tollgate(arguments);
        let told = String::from_utf8_lossy(&output.stdout).into_owned();
        let why = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{arguments:?}: {told}{why}");
        told
    }

    /// What `tollgate cluster status --json` says, asked of this node; `None` where none answers.
    pub fn status(&self, node: &str) -> Option<Value> {
        let config = format!("config/cluster/{node}.yaml");
        let output = self.tollgate(&["cluster", "status", "--json", "-c", &config]);
        let status: Value = serde_json::from_slice(&output.stdout).ok()?;
        status["led"].is_object().then_some(status)
    }

    /// Names of the voters that vote and are heard, as this node's leader sees it.
    pub fn voters(&self, node: &str) -> Vec<String> {
        let Some(status) = self.status(node) else {
            return Vec::new();
        };
        let members = status["led"]["members"].as_array().unwrap().clone();
        let votes = |m: &Value| {
            m["role"] == "voter"
                && m["learner"] == false
                && m["leaving"] == false
                && (m["reachable"] == true || m["leader"] == true)
        };
        let voting = members.iter().filter(|m| votes(m));
        voting
            .map(|m| m["name"].as_str().unwrap().to_owned())
            .collect()
    }

    pub fn wait_for_voters(&self, node: &str, voters: &[&str]) {
        within(LONG, &format!("{node} sees voters {voters:?}"), || {
            self.voters(node) == voters
        });
    }

    pub fn wait_until_ready(&self, node: usize) {
        let address = self.gateway(node);
        within(LONG, &format!("{address} is ready"), || {
            std::net::TcpStream::connect(address).is_ok() && {
                let ask =
                    format!("GET /readyz HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
                send(address, ask).status == 200
            }
        });
    }

    /// Where what has this port in the shipped configurations listens.
    pub fn address(&self, shipped: u16) -> SocketAddr {
        let index = PORTS.iter().position(|port| *port == shipped).unwrap();
        SocketAddr::from(([127, 0, 0, 1], self.ports[index]))
    }

    fn gateway(&self, node: usize) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.ports[node]))
    }

    /// One call through a node; the code of its denial.
    pub fn call(&self, node: usize) -> Option<String> {
        let client = Client {
            address: self.gateway(node),
            path: "/mcp/images".into(),
            token: TOKEN.into(),
            session: None,
        };
        client.call("img2img", json!({ "prompt": "fog" })).denial()
    }

    pub fn executed(&self) -> usize {
        self.upstream.recorder().count("img2img")
    }

    /// Opens the terminals of docs/src/cluster.md: `a`, `b`, `c`, each when the one before serves.
    pub fn form(&mut self) {
        for (i, name) in ["a", "b", "c"].into_iter().enumerate() {
            let line = terminal(name);
            self.open(name, &line);
            self.wait_until_ready(i);
        }
        self.wait_for_voters("a", &["a", "b", "c"]);
    }
}

/// The line of docs/src/cluster.md that serves with this node's configuration, exactly as it is written there.
pub fn terminal(name: &str) -> String {
    let readme = fs::read_to_string(
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/src/cluster.md"),
    )
    .unwrap();
    let end = format!("tollgate serve -c config/cluster/{name}.yaml");
    let line = readme.lines().find(|line| line.ends_with(&end));
    line.unwrap_or_else(|| panic!("docs/src/cluster.md has no line for {name}"))
        .to_owned()
}
