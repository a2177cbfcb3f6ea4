//! Clusters that form and repair themselves with join secrets (docs/src/cluster.md#without-an-operator).

use daemon_tests_support::{nodes::Node, *};
use loadtest_server::Running;
use serde_json::{Value, json};
use std::{
    fs,
    path::PathBuf,
    process::{Child, Stdio},
};
use tempfile::TempDir;

const MAX: usize = 40;

/// What the nodes of a cluster share.
struct Site {
    dir: TempDir,
    ports: [u16; 3],
    files: String,
    token: Token,
    upstream: Running,
}

impl Site {
    fn new() -> Self {
        let (dir, token, upstream) = (TempDir::new().unwrap(), new_token(), upstream());
        for name in ["voters", "clients"] {
            fs::write(dir.path().join(name), new_token().text + "\n").unwrap();
        }
        let limit = json!({ "counter": "c", "window": "month", "max": MAX, "scope": "grant" });
        let tools = json!({ "echo": { "limits": [limit] } });
        let policy = json!({ "version": "1", "default": "deny", "tools": tools });
        let files = format!(
            "servers:\n  s: {{ url: {} }}\n{}",
            upstream.url(),
            sections(&inline("p", &policy), &[("g", &token, "p")])
        );
        Self {
            dir,
            ports: [free_port(), free_port(), free_port()],
            files,
            token,
            upstream,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// A node that joins with the secret of this name: a voter if it has a port.
    fn node(&self, name: &str, port: Option<u16>, secret: &str) -> Node {
        let role = port.map_or("client", |_| "voter");
        let mut node = Node::new(name, role, port, &[], &self.files);
        let file = |name| json!({ "file": self.path(name) });
        let join = json!({
            "peers": self.ports.map(|port| format!("127.0.0.1:{port}")),
            "secret": file(secret),
            "bootstrap": port.is_some_and(|port| self.ports.contains(&port)),
        });
        node.config += &format!("  join: {join}\n");
        if port.is_some() {
            let admit = json!({ "voters": file("voters"), "clients": file("clients") });
            node.config += &format!("  admit: {admit}\n  remove_clients_after: 5s\n");
        }
        node
    }

    fn voter(&self, at: usize) -> Node {
        self.node(&format!("v{at}"), Some(self.ports[at]), "voters")
    }

    fn form(&self) -> Vec<Node> {
        let mut voters: Vec<_> = (0..3).map(|at| self.voter(at)).collect();
        start_together(&mut voters);
        three_vote(&voters[0]);
        voters
    }

    fn is_admitted(&self, node: &Node) -> bool {
        let reply = (node.gate().client("s", &self.token)).call("echo", json!({}));
        reply.status == 200 && reply.denial().is_none()
    }
}

fn start_together(nodes: &mut [Node]) {
    std::thread::scope(|scope| {
        for node in nodes {
            scope.spawn(move || node.start());
        }
    });
}

fn status(node: &Node) -> Value {
    let output = ask(node.gate(), &["cluster", "status", "--json"]);
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

/// The members of a role as the leader knows them; `None` without a leader.
fn members(node: &Node, role: &str) -> Option<Vec<Value>> {
    let mut members = status(node)["led"]["members"].as_array()?.clone();
    members.retain(|member| member["role"] == role);
    Some(members)
}

#[track_caller]
fn three_vote(node: &Node) {
    let votes = |m: &Value| m["learner"] == false && m["reachable"] == true;
    eventually("three vote, and there is no fourth", || {
        members(node, "voter").is_some_and(|all| all.len() == 3 && all.iter().all(votes))
    });
}

/// `tollgate serve` of a node that is not expected to listen for clients.
struct Outsider {
    child: Child,
    log: PathBuf,
}

impl Outsider {
    fn start(node: &Node) -> Self {
        let (config, log) = (
            node.state.path().join("c.yaml"),
            node.state.path().join("log"),
        );
        let rest = "listeners: [{ address: '127.0.0.1:0' }]\nadmin: { socket: none }\n";
        fs::write(&config, format!("{}{rest}", node.config)).unwrap();
        let child = program(tollgate_binary())
            .args(["serve", "-c"])
            .arg(config)
            .stdout(Stdio::null())
            .stderr(fs::File::create(&log).unwrap())
            .spawn()
            .unwrap();
        Self { child, log }
    }

    #[track_caller]
    fn says(&self, part: &str) {
        eventually(part, || {
            fs::read_to_string(&self.log).unwrap().contains(part)
        });
    }
}

impl Drop for Outsider {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn no_cluster_begins_while_a_voter_names_another_founder_or_was_removed_from_one() {
    let site = Site::new();
    let (first, mut second, third) = (site.voter(0), site.voter(1), site.voter(2));
    let [a, b, _] = site.ports.map(|port| format!("\"127.0.0.1:{port}\""));
    let listed = second.config.clone();
    second.config = listed.replace(&format!("[{a},{b}"), &format!("[{b},{a}"));
    let waiting = [&first, &second, &third].map(Outsider::start);
    waiting[0].says("give all voters the same list");
    waiting[1].says("give all voters the same list");
    drop(waiting);

    second.config = listed;
    fs::write(third.state.path().join("data/identity.removed"), "").unwrap();
    let waiting = [&first, &second, &third].map(Outsider::start);
    waiting[0].says(&format!("127.0.0.1:{}: timed out", site.ports[2]));
    for node in [&first, &second, &third] {
        assert!(!node.state.path().join("data/identity").exists());
    }
}

#[test]
fn the_first_voter_comes_back_empty_founds_nothing_and_is_replaced_within_the_limit() {
    let site = Site::new();
    let mut voters = site.form();
    let before = status(&voters[0]);
    for node in &voters {
        eventually("a call is admitted", || site.is_admitted(node));
    }
    voters[0].kill();
    voters[1].kill();
    voters[2].kill();

    // One voter is empty too, and the only one that knows of the cluster is silent.
    let (first, second) = (site.voter(0), site.voter(1));
    let waiting = [Outsider::start(&second), Outsider::start(&first)];
    waiting[1].says(&format!("127.0.0.1:{}: timed out", site.ports[2]));
    assert!(!first.state.path().join("data/identity").exists());
    drop(waiting);

    start_together(&mut voters[1..]);
    voters[0] = first;
    voters[0].start();
    three_vote(&voters[0]);
    let after = status(&voters[0]);
    assert_eq!(after["cluster"], before["cluster"]);
    assert_ne!(after["node"], before["node"]);

    let calls = (0..2 * MAX).filter(|n| site.is_admitted(&voters[n % 3]));
    let admitted = 3 + calls.count();
    assert!((4..=MAX).contains(&admitted), "{admitted}");
    assert_eq!(site.upstream.recorder().count("echo"), admitted);
}

#[test]
fn a_join_secret_admits_its_own_role_until_it_is_replaced() {
    let site = Site::new();
    let voters = site.form();
    let refusal = "do not accept this join secret in this role";
    Outsider::start(&site.node("v3", Some(free_port()), "clients")).says(refusal);
    Outsider::start(&site.node("c", None, "voters")).says(refusal);

    let mut clients = ["c", "d"].map(|name| site.node(name, None, "clients"));
    start_together(&mut clients);
    assert!(!clients[0].state.path().join("data/ca.key").exists());

    fs::rename(site.path("clients"), site.path("former")).unwrap();
    fs::write(site.path("clients"), new_token().text).unwrap();
    Outsider::start(&site.node("e", None, "former")).says(refusal);
    // One secret for both roles would let a lease client join as a voter.
    fs::copy(site.path("voters"), site.path("clients")).unwrap();
    Outsider::start(&site.node("v3", Some(free_port()), "clients")).says(refusal);

    three_vote(&voters[0]);
    eventually("both lease clients stay members", || {
        members(&voters[0], "client").is_some_and(|all| all.len() == 2)
    });
    eventually("a member still gets quota", || {
        site.is_admitted(&clients[1])
    });
    let secret = fs::read_to_string(site.path("voters")).unwrap();
    assert!(!voters[0].gate().log().contains(secret.trim()));
}

#[test]
fn a_silent_lease_client_is_removed_and_joins_anew_when_it_returns() {
    let site = Site::new();
    let mut voters = site.form();
    let mut clients = ["gone", "stays"].map(|name| site.node(name, None, "clients"));
    start_together(&mut clients);
    let former = status(&clients[0])["node"].clone();
    clients[0].kill();
    eventually("only the silent one is removed", || {
        members(&voters[0], "client").is_some_and(|all| all.len() == 1 && all[0]["name"] == "stays")
    });

    // Voters that started after the removal refuse the node as well.
    for voter in &mut voters {
        voter.kill();
    }
    start_together(&mut voters);
    let mut removed = Outsider::start(&clients[0]);
    removed.says("joins as a new one at its next start");
    assert_eq!(removed.child.wait().unwrap().code(), Some(77));
    clients[0].start();
    assert_ne!(status(&clients[0])["node"], former);
    eventually("it gets quota", || site.is_admitted(&clients[0]));
}

#[test]
fn a_setup_that_could_found_a_second_cluster_or_has_a_weak_secret_is_rejected() {
    let site = Site::new();
    let own = format!("127.0.0.1:{}", site.ports[0]);
    let secret = json!({ "file": site.path("voters") });
    for (join, expected) in [
        (
            json!({ "peers": [own, own, own], "secret": secret }),
            "at least two",
        ),
        (
            json!({ "peers": ["a:1", "b:1", "c:1"], "secret": secret }),
            "has its address",
        ),
        (json!({ "peers": [own, "b:1", "c:1"] }), "needs `secret`"),
    ] {
        let mut join = join;
        join["bootstrap"] = true.into();
        let config = json!({ "cluster": { "listen": own, "join": join } });
        fs::write(site.path("c.json"), config.to_string()).unwrap();
        let mut check = program(tollgate_binary());
        let output = check
            .arg("check")
            .arg(site.path("c.json"))
            .output()
            .unwrap();
        assert!(
            !output.status.success() && told(&output).contains(expected),
            "{}",
            told(&output)
        );
    }
    fs::write(site.path("short"), "hunter2").unwrap();
    Outsider::start(&site.node("c", None, "short")).says("fewer than 32 characters");
}
