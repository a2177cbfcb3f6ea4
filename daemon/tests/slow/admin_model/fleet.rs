//! Three voters and a lease client as real processes, and what can be seen of them from outside.

use super::grants::{Entries, Model, Origin, Terms};
use daemon_tests_support::{
    nodes::{Node, four_with},
    operator::Operator,
    *,
};
use loadtest_server::Running;
use proto::grant::IMPORTED_FROM;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{
    fs,
    net::{SocketAddr, TcpStream},
    path::PathBuf,
    thread,
    time::Duration,
};

pub const NAMES: [&str; 4] = ["node-a", "node-b", "node-c", "node-d"];
/// The nodes before this one are the voters.
pub const LEASE_CLIENT: usize = 3;

/// What became of a call.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The server has counted it, whatever the gateway replied.
    Ran,
    Denied,
    WrongToken,
    /// The node says that it cannot judge the call now.
    Postponed,
    Other(String),
}

pub struct Fleet {
    nodes: Vec<Node>,
    server: Running,
    /// How many changes of each node's trail have been returned.
    changes_read: [usize; 4],
}

/// Files are read only on request, so that the model knows which are in force.
fn common_sections(server: &Running) -> String {
    format!(
        "reload_interval: 0s\nruntimes: 1\n\
         bounds: {{ failed_tokens_minute: 1000000, drain_delay: 0s }}\n\
         servers: {{ s: {{ url: {} }} }}\npolicies:\n{}{}",
        server.url(),
        inline("lenient", &json!({ "version": "1", "default": "allow" })),
        inline("strict", &json!({ "version": "1", "default": "deny" })),
    )
}

impl Fleet {
    pub fn start() -> Self {
        let server = upstream();
        let other_build = std::env::var_os("TOLLGATE_TEST_BINARY").map(PathBuf::from);
        let nodes = four_with(&common_sections(&server), |node| {
            node.program = other_build
                .clone()
                .unwrap_or_else(|| tollgate_binary().into());
            node.config = node
                .config
                .replace("freshness_max: 1s", "freshness_max: 60s")
                .replace("  name: ", "  name: node-");
            node.config += &format!("listeners: [{{ address: '127.0.0.1:{}' }}]\n", free_port());
        });
        Self {
            nodes,
            server,
            changes_read: [0; 4],
        }
    }

    pub fn gate(&self, node: usize) -> &Gate {
        self.nodes[node].gate()
    }

    pub fn operator(&self, node: usize) -> Operator {
        Operator {
            program: self.nodes[node].program.clone(),
            socket: self.gate(node).path("admin/admin.sock"),
        }
    }

    pub fn write_file(&self, node: usize, entries: &Entries, model: &Model) {
        let grants = Value::from_iter(entries.iter().map(|(id, terms)| {
            let grant = &model.grants[id];
            let mut entry = json!({
                "id": id,
                "token_sha256": grant.tokens[0].sha256,
                "servers": { "s": terms.policy() },
            });
            if grant.origin == Origin::Imported {
                entry["label"] = json!(format!("s{IMPORTED_FROM}.mcp.json)"));
            }
            if terms.is_revoked {
                entry["revoked"] = json!(true);
            }
            entry
        }));
        let section = serde_saphyr::to_string(&json!({ "grants": grants })).unwrap();
        self.gate(node)
            .rewrite(&format!("{}{section}", self.nodes[node].config));
    }

    fn grants_in_file(&self, node: usize) -> Vec<Value> {
        let text = fs::read_to_string(self.gate(node).path("tollgate.yaml")).unwrap();
        let file: Value = proto::doc::from_node(&proto::doc::parse(&text).unwrap()).unwrap();
        file["grants"].as_array().cloned().unwrap_or_default()
    }

    pub fn read_file(&self, node: usize) -> Entries {
        Entries::from_iter(self.grants_in_file(node).iter().map(|entry| {
            let terms = Terms {
                is_strict: entry["servers"]["s"] == "strict",
                is_revoked: entry["revoked"] == true,
            };
            (entry["id"].as_str().unwrap().to_owned(), terms)
        }))
    }

    /// Starts a single gateway that has the grants of this node's file, and none of its data.
    pub fn start_without_data(&self, node: usize) -> Gate {
        let grants = Value::from(self.grants_in_file(node));
        Gate::start(&format!(
            "{}grants: {grants}\n",
            common_sections(&self.server)
        ))
    }

    /// Returns what the command has printed, as an error unless it says that the files are in force.
    pub fn reload(&self, node: usize) -> Result<String, String> {
        let judged = poll(REAL_PATIENCE, || match self.operator(node).run("reload") {
            (0, out, err) if out.contains("in force") => Some(Ok(out + &err)),
            // An election delays a reload, whatever the file has.
            (_, _, err) if err.contains("the ledger cannot be reached") => None,
            (_, out, err) => Some(Err(out + &err)),
        });
        judged.expect("the node reaches the ledger")
    }

    /// Returns the changes of files that the node's trail has gained since the last look.
    pub fn newly_recorded(&mut self, node: usize) -> Vec<String> {
        let text = fs::read_to_string(self.gate(node).path("audit.jsonl")).unwrap();
        let lines = text.lines().filter(|line| line.contains("files.change"));
        let lines: Vec<Value> = lines.flat_map(serde_json::from_str).collect();
        let read = std::mem::replace(&mut self.changes_read[node], lines.len());
        let details = lines[read..]
            .iter()
            .map(|line| line["detail"].as_str().unwrap());
        details
            .flat_map(|detail| detail.split("; "))
            .map(str::to_owned)
            .collect()
    }

    /// Whether this node has a confirmed control plane of at least this version.
    pub fn has_version(&self, node: usize, version: u64) -> bool {
        let metrics = self.gate(node).metrics();
        let gauge = |name: &str| {
            let value = metrics.lines().find_map(|line| line.strip_prefix(name));
            value.unwrap().parse::<f64>().unwrap()
        };
        gauge("tollgate_control_version ") >= version as f64
            && gauge("tollgate_control_age_seconds ") > 0.0
    }

    /// Calls with all tokens at once.
    pub fn call(&self, address: SocketAddr, tokens: &[&Token]) -> Vec<Outcome> {
        call(&self.server, address, tokens)
    }

    pub fn stop(&mut self, node: usize, signal: Signal) {
        let gate = self.nodes[node].gate.as_mut().unwrap();
        gate.signal(signal);
        gate.wait();
    }

    pub fn start_together(&mut self, stopped: [usize; 2]) {
        let nodes = self.nodes.get_disjoint_mut(stopped).unwrap();
        thread::scope(|scope| {
            for node in nodes {
                scope.spawn(move || node.gate = node.gate.take().map(Gate::restart_ended));
            }
        });
    }

    /// Starts a stopped node, and calls it as soon as its port opens, as a balancer would.
    pub fn start_under_calls(&mut self, node: usize, tokens: &[&Token]) -> Vec<Outcome> {
        let address = self.gate(node).address;
        let gate = &mut self.nodes[node].gate;
        let server = &self.server;
        thread::scope(|scope| {
            let start = scope.spawn(move || *gate = gate.take().map(Gate::restart_ended));
            while !start.is_finished() && TcpStream::connect(address).is_err() {
                pause(Duration::from_millis(1));
            }
            call(server, address, tokens)
        })
    }
}

fn call(server: &Running, address: SocketAddr, tokens: &[&Token]) -> Vec<Outcome> {
    server.recorder().clear();
    let arguments = |at: usize| json!({ "message": at.to_string() });
    let pending = Vec::from_iter(tokens.iter().enumerate().map(|(at, token)| {
        let client = Client {
            address,
            path: "/mcp/s".into(),
            token: token.text.clone(),
            session: None,
        };
        client.begin_call("echo", arguments(at))
    }));
    let replies = Vec::from_iter(pending.into_iter().map(Pending::reply));
    let counted = server.recorder().calls();
    Vec::from_iter(replies.iter().enumerate().map(|(at, reply)| {
        if counted.iter().any(|call| call.arguments == arguments(at)) {
            return Outcome::Ran;
        }
        match (reply.status, reply.denial().as_deref()) {
            (401 | 403, _) => Outcome::WrongToken,
            (503, _) if reply.header("retry-after").is_some() => Outcome::Postponed,
            (_, Some("unreachable")) => Outcome::Postponed,
            (_, Some(_)) => Outcome::Denied,
            (status, None) => Outcome::Other(format!("{status} {}", reply.text())),
        }
    }))
}
