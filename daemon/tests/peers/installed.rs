//! Real MCP servers and clients: installed once into `target/peers`, driven as child processes.
//!
//! Where Node or Python is missing their tests fail. The lock files in `tests/peers` fix every version.

use daemon_tests_support::{REAL_PATIENCE, clock, free_port};
use serde_json::Value;
use std::{
    fs::{self, File},
    io::{BufRead as _, BufReader, Write as _},
    net::TcpStream,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::mpsc,
    time::Duration,
};

/// Longest time for one installation, a registry's slowest day included.
const INSTALL_MAX: Duration = Duration::from_secs(600);
/// Longest time for one client's run.
const CLIENT_MAX: Duration = Duration::from_secs(90);

/// A set of packages that is installed together.
#[derive(Clone, Copy)]
enum Set {
    Node,
    Python,
    PythonModern,
    Otlp,
    FastMcp,
    Skills,
    LangChain,
}

impl Set {
    /// The manifest in `tests/peers`, the folder in `target/peers`.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Set::Node => ("package.json", "node"),
            Set::Python => ("requirements.txt", "python"),
            Set::PythonModern => ("requirements-modern.txt", "python-modern"),
            Set::Otlp => ("requirements-otlp.txt", "otlp"),
            Set::FastMcp => ("requirements-fastmcp.txt", "fastmcp"),
            Set::Skills => ("requirements-skills.txt", "skills"),
            Set::LangChain => ("../agents/requirements-mcp1.txt", "langchain"),
        }
    }
}

fn sources() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/peers")
}

/// The folder of an installed set.
fn installed(set: Set) -> PathBuf {
    install_once(set).unwrap_or_else(|why| panic!("the peers cannot be installed: {why}"))
}

fn install_once(set: Set) -> Result<PathBuf, String> {
    let (manifest, folder) = set.names();
    let manifest = sources().join(manifest);
    let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join("../peers");
    let dir = root.join(folder);
    fs::create_dir_all(&root).map_err(|e| e.to_string())?;
    // Other tests, in this process and in others, wait here.
    let lock = File::create(root.join(format!("{folder}.lock"))).map_err(|e| e.to_string())?;
    lock.lock().map_err(|e| e.to_string())?;
    finish(
        Command::new(sources().join("install"))
            .arg(manifest)
            .arg(&dir),
    )?;
    dir.canonicalize().map_err(|e| e.to_string())
}

/// Runs a command to its end.
fn finish(command: &mut Command) -> Result<(), String> {
    let shown = format!("{command:?}");
    let child = command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(|e| format!("{shown}: {e}"))?;
    let (ok, _, stderr) = output(child, INSTALL_MAX);
    if ok {
        Ok(())
    } else {
        Err(format!("{shown}: {stderr}"))
    }
}

/// Waits for the end, at most this long, then kills: success, standard output, standard error.
pub fn output(mut child: Child, most: Duration) -> (bool, String, String) {
    fn drain(pipe: Option<impl std::io::Read + Send + 'static>) -> mpsc::Receiver<String> {
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            let mut bytes = Vec::new();
            if let Some(mut pipe) = pipe {
                let _ = pipe.read_to_end(&mut bytes);
            }
            let _ = sender.send(String::from_utf8_lossy(&bytes).into_owned());
        });
        receiver
    }
    let (stdout, stderr) = (drain(child.stdout.take()), drain(child.stderr.take()));
    let until = clock::instant() + most;
    let ok = loop {
        match child.try_wait() {
            Ok(Some(status)) => break status.success(),
            Ok(None) if clock::instant() < until => std::thread::sleep(Duration::from_millis(10)),
            _ => {
                let _ = child.kill();
                let _ = child.wait();
                break false;
            }
        }
    };
    // A grandchild may hold the pipes open.
    let text = |pipe: mpsc::Receiver<String>| {
        pipe.recv_timeout(Duration::from_secs(5))
            .unwrap_or_default()
    };
    (ok, text(stdout), text(stderr))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Client {
    /// npm `@modelcontextprotocol/sdk` (v1): sessions.
    TypeScript,
    /// npm `@modelcontextprotocol/client` (v2), held to 2026-07-28.
    TypeScriptModern,
    /// PyPI `mcp` 1.x: sessions.
    Python,
    /// PyPI `mcp` 2.x, held to 2026-07-28.
    PythonModern,
}

impl Client {
    pub const ALL: [Client; 4] = [
        Client::TypeScript,
        Client::TypeScriptModern,
        Client::Python,
        Client::PythonModern,
    ];
    pub const LEGACY: [Client; 2] = [Client::TypeScript, Client::Python];

    /// Connects to an endpoint with a token, takes the steps of `tests/peers/client.mjs` and returns an answer for each.
    pub fn run(self, url: &str, token: &str, steps: &Value) -> Vec<Value> {
        let mut command = match self {
            Client::TypeScript | Client::TypeScriptModern => {
                let node = installed(Set::Node);
                let era = if self == Client::TypeScript {
                    "legacy"
                } else {
                    "modern"
                };
                let mut command = Command::new("node");
                command
                    .arg(sources().join("client.mjs"))
                    .arg(era)
                    .env("PEERS_NODE", node);
                command
            }
            Client::Python => {
                let mut command = Command::new(installed(Set::Python).join("bin/python"));
                command.arg(sources().join("client.py"));
                command
            }
            Client::PythonModern => {
                let mut command = Command::new(installed(Set::PythonModern).join("bin/python"));
                command.arg(sources().join("client_modern.py"));
                command
            }
        };
        let mut child = command
            .args([url, token])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut stdin = child.stdin.take().unwrap();
        stdin.write_all(steps.to_string().as_bytes()).unwrap();
        drop(stdin);
        let (ok, stdout, stderr) = output(child, CLIENT_MAX);
        assert!(ok, "{self:?} failed:\n{stdout}\n{stderr}");

        stdout
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }
}

impl Client {
    /// Signs in as this person, knowing nothing but the URL, and calls `echo` so often: see `tests/peers/sign_in.mjs`.
    pub fn sign_in(self, url: &str, person: &str, calls: usize) -> Vec<Value> {
        let (set, script, era) = match self {
            Client::TypeScript => (Set::Node, "sign_in.mjs", "legacy"),
            Client::TypeScriptModern => (Set::Node, "sign_in.mjs", "modern"),
            Client::Python => (Set::Python, "sign_in.py", "legacy"),
            Client::PythonModern => (Set::PythonModern, "sign_in.py", "modern"),
        };
        let dir = installed(set);
        let program = match set {
            Set::Node => "node".into(),
            _ => dir.join("bin/python"),
        };
        let child = Command::new(program)
            .arg(sources().join(script))
            .args([era, url, &format!("person={person}"), &calls.to_string()])
            .env("PEERS_NODE", dir)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let (ok, stdout, stderr) = output(child, CLIENT_MAX);
        assert!(ok, "{self:?} failed:\n{stdout}\n{stderr}");
        let lines = stdout.lines();

        lines
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }
}

/// Starts a script of `tests/peers` with the packages from npm, and waits for the origin it prints.
pub fn node_site(script: &str, options: &Value) -> (Child, String) {
    let mut child = Command::new("node")
        .arg(sources().join(script))
        .arg(options.to_string())
        .env("PEERS_NODE", installed(Set::Node))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let (sender, origins) = mpsc::channel();
    std::thread::spawn(move || {
        for line in lines.map_while(Result::ok) {
            if line.starts_with("http://") {
                let _ = sender.send(line);
            }
        }
    });
    let Ok(origin) = origins.recv_timeout(REAL_PATIENCE) else {
        let _ = child.kill();
        panic!("{script} printed no origin: {:?}", child.wait());
    };
    (child, origin)
}

/// The command line of `tests/peers/events.mjs`, a server or clients of the TypeScript SDK.
pub fn events_peer(options: &Value) -> [String; 4] {
    let text = |path: PathBuf| path.to_str().unwrap().to_owned();
    let script = text(sources().join("events.mjs"));
    [
        "node".into(),
        script,
        options.to_string(),
        text(installed(Set::Node)),
    ]
}

/// npm's `oidc-provider`, until dropped.
pub struct OidcProvider {
    child: Child,
    pub issuer: String,
}

impl OidcProvider {
    /// With the options of `tests/peers/provider.mjs`.
    pub fn start(options: &Value) -> Self {
        let (child, issuer) = node_site("provider.mjs", options);
        Self { child, issuer }
    }
}

impl Drop for OidcProvider {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The command line of npm `@modelcontextprotocol/server-everything`, without its transport.
pub fn everything() -> Vec<String> {
    node_server("everything")
}

/// The command line of npm `@modelcontextprotocol/server-filesystem`, without its directories.
pub fn filesystem() -> Vec<String> {
    node_server("filesystem")
}

fn node_server(name: &str) -> Vec<String> {
    let package = format!("node_modules/@modelcontextprotocol/server-{name}/dist/index.js");
    let script = installed(Set::Node).join(package);
    vec!["node".into(), script.to_str().unwrap().into()]
}

/// The program of PyPI `mcp-flux-pro`.
pub fn flux_pro() -> String {
    let program = installed(Set::Python).join("bin/mcp-flux-pro");
    program.to_str().unwrap().into()
}

/// The command that runs `tests/peers/cart.py`, a server of FastMCP.
pub fn fastmcp_cart() -> Command {
    let mut command = Command::new(installed(Set::FastMcp).join("bin/python"));
    command.arg(sources().join("cart.py"));
    command
}

/// The command that runs `tests/peers/skills.py`, a server or a client of FastMCP.
pub fn fastmcp_skills() -> Command {
    let mut command = Command::new(installed(Set::Skills).join("bin/python"));
    command.arg(sources().join("skills.py"));
    command
}

/// The command line of `tests/peers/searching.py`, a server of FastMCP, without its file.
pub fn fastmcp_searching() -> [String; 2] {
    [
        installed(Set::Skills).join("bin/python"),
        sources().join("searching.py"),
    ]
    .map(|path| path.display().to_string())
}

/// Calls a tool so often with PyPI `langchain-mcp-adapters`: see `tests/peers/reconnecting.py`.
pub fn langchain_calls(tool: &str, calls: usize, connections: &Value) -> Vec<String> {
    let child = Command::new(installed(Set::LangChain).join("bin/python"))
        .arg(sources().join("reconnecting.py"))
        .args([tool, &calls.to_string(), &connections.to_string()])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let (ok, stdout, stderr) = output(child, CLIENT_MAX);
    assert!(ok, "LangChain failed:\n{stdout}\n{stderr}");
    stdout.lines().map(str::to_owned).collect()
}

/// The command lines of `tests/peers/spellings.py` and `spellings.mjs`, one for each SDK.
pub fn spelling_servers() -> [[PathBuf; 4]; 5] {
    let python = |set, module: &str, class: &str| {
        let program = installed(set).join("bin/python");
        [
            program,
            sources().join("spellings.py"),
            module.into(),
            class.into(),
        ]
    };
    let node = |zod: &str| {
        let script = sources().join("spellings.mjs");
        ["node".into(), script, installed(Set::Node), zod.into()]
    };
    [
        python(Set::Python, "mcp.server.fastmcp", "FastMCP"),
        python(Set::PythonModern, "mcp.server.mcpserver", "MCPServer"),
        python(Set::FastMcp, "fastmcp", "FastMCP"),
        node("zod/v3"),
        node("zod/v4"),
    ]
}

/// The program of PyPI `oteltap`, which receives spans.
pub fn oteltap() -> PathBuf {
    installed(Set::Otlp).join("bin/oteltap")
}

/// `server-everything` over streamable HTTP, until dropped.
pub struct EverythingHttp {
    child: Child,
    port: u16,
}

impl EverythingHttp {
    pub fn start() -> Self {
        let command = everything();
        // It takes no port 0.
        let port = free_port();
        let child = Command::new(&command[0])
            .args(&command[1..])
            .arg("streamableHttp")
            .env("PORT", port.to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let server = Self { child, port };
        let until = clock::instant() + Duration::from_secs(30);
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            assert!(clock::instant() < until, "server-everything did not start");
            std::thread::sleep(Duration::from_millis(20));
        }
        server
    }

    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}/mcp", self.port)
    }
}

impl Drop for EverythingHttp {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
