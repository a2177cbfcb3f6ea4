//! Twelve nodes behind the shipped nginx and HAProxy, in turn and with affinity. The load tester
//! judges a fixed and a rolling limit through all four at once, each with a grant of its own.

use super::{
    fleet::{Fleet, Told},
    grants,
    net::Net,
    record,
};
use crate::balancers::{enable_affinity, open_balancers};
use daemon_tests_support::{setups::shipped_cluster::World, *};
use loadtest::result::{Document, LimitWindow, Verdict};
use loadtest_server::Running;
use serde_json::json;
use std::{
    fs,
    net::{SocketAddr, TcpStream},
    path::PathBuf,
    process::{Child, Stdio},
    time::Duration,
};

const VOTERS: usize = 3;
const NODES: usize = 12;
const MAX: u64 = 30;
const WINDOW_MS: u64 = 10_000;
/// The tools with the fixed and with the rolling limit.
const FIXED: &str = "echo";
const ROLLING: &str = "list_customers";

/// One balancer with one of its two methods.
struct Front {
    name: String,
    address: SocketAddr,
    has_affinity: bool,
}

/// Starts the shipped balancers with the fleet's nodes in the place of their three.
fn open_fronts(world: &mut World, fleet: &Fleet, has_affinity: bool) -> [Front; 2] {
    if has_affinity {
        enable_affinity(world);
    }
    let [first, second, third] = [7411, 7412, 7413].map(|port| world.address(port).to_string());
    for file in ["haproxy.cfg", "nginx.conf"] {
        let path = world.path(&format!("config/cluster/{file}"));
        let mut lines = Vec::new();
        for line in fs::read_to_string(&path).unwrap().lines() {
            if line.contains(&first) {
                lines.extend(fleet.nodes.iter().map(|node| {
                    let line = line.replace(&first, &node.address.to_string());
                    line.replace(" a ", &format!(" {} ", node.name()))
                }));
            } else if !line.contains(&second) && !line.contains(&third) {
                lines.push(line.to_owned());
            }
        }
        fs::write(path, lines.join("\n") + "\n").unwrap();
    }
    let method = if has_affinity { "affinity" } else { "turn" };
    open_balancers(world).map(|(balancer, address)| {
        eventually("it listens", || TcpStream::connect(address).is_ok());
        Front {
            name: format!("{balancer}-{method}"),
            address,
            has_affinity,
        }
    })
}

/// A running `tollgate-loadtest limits`.
struct Tester {
    child: Child,
    name: String,
    tool: &'static str,
    result: PathBuf,
}

impl Drop for Tester {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Tester {
    /// Waits for its end. A rolling limit has one entry, for its fullest span.
    fn windows(&mut self) -> Vec<LimitWindow> {
        let status = self.child.wait().unwrap();
        let log = || fs::read_to_string(format!("{}.log", self.result.display())).unwrap();
        let result = fs::read(&self.result);
        let result = result.unwrap_or_else(|_| panic!("{}: {status}\n{}", self.name, log()));
        let document: Document = serde_json::from_slice(&result).unwrap();
        let mut limits = document.limits.unwrap();
        let windows = limits.keys.remove(0).windows;
        let admitted: Vec<u64> = windows.iter().map(|window| window.admitted).collect();
        println!("{}: {admitted:?} {}", self.name, limits.sentence);
        windows
    }
}

struct Trial<'a> {
    fleet: Fleet,
    upstream: &'a Running,
    fronts: Vec<Front>,
    /// Grants that no tester has used yet.
    unused: Vec<(String, Token)>,
    dir: tempfile::TempDir,
}

impl Trial<'_> {
    /// Starts the testers of both limits at every front. Returns them, and the grant of each front.
    fn start_testers(&mut self, windows: u64) -> (Vec<Tester>, Vec<String>) {
        // All begin at the same border if they have the rest of this window to prepare.
        pause_until_next(Duration::from_millis(WINDOW_MS));
        let grants = self.unused.split_off(self.unused.len() - self.fronts.len());
        let mut testers = Vec::new();
        for (front, (grant, token)) in self.fronts.iter().zip(&grants) {
            let file = self.dir.path().join(grant);
            fs::write(&file, format!("{grant} {}\n", token.text)).unwrap();
            for (tool, kind) in [(FIXED, "fixed"), (ROLLING, "rolling")] {
                let result = file.with_extension(kind);
                let line = format!(
                    "limits http://{}/mcp/s --tool {tool} --args {} --max {MAX} \
                     --window {WINDOW_MS}ms --windows {windows} --connections 2",
                    front.address,
                    json!({ "grant": grant }),
                );
                let mut command = program(loadtest_binary());
                command.args(line.split(' ')).stdout(Stdio::null());
                command
                    .stderr(fs::File::create(file.with_extension(format!("{kind}.log"))).unwrap());
                command.arg("--grants").arg(&file).arg("--out").arg(&result);
                if tool == FIXED {
                    command.arg(format!("--record=http://{}/record", self.upstream.addr()));
                } else {
                    command.arg("--rolling");
                }
                testers.push(Tester {
                    child: command.spawn().unwrap(),
                    name: format!("{}, {kind}", front.name),
                    tool,
                    result,
                });
            }
        }
        (testers, grants.into_iter().map(|(id, _)| id).collect())
    }

    /// The windows in which the server has executed the grant's calls of this tool, one for each.
    fn executed(&self, grant: &str, tool: &str) -> Vec<u64> {
        let calls = self.upstream.recorder().executed().into_iter();
        let own = calls.filter(|call| call.arguments["grant"] == grant && call.tool == tool);
        own.map(|call| call.at_ms / WINDOW_MS).collect()
    }

    /// The nodes whose audit trails name the grant.
    fn nodes_of(&self, grant: &str) -> Vec<usize> {
        let audits = self.fleet.audits();
        let member = format!(r#""grant":"{grant}""#);
        let has_served = |node: &usize| {
            fs::read_to_string(&audits[*node])
                .unwrap()
                .contains(&member)
        };
        (0..NODES).filter(has_served).collect()
    }

    fn while_all_nodes_run(&mut self) {
        let (testers, grants) = self.start_testers(2);
        for mut tester in testers {
            for window in tester.windows() {
                assert_eq!(
                    window.verdict,
                    Verdict::Exact,
                    "{}: {window:?}",
                    tester.name
                );
            }
        }
        for (front, grant) in self.fronts.iter().zip(&grants) {
            let expected = if front.has_affinity { 1 } else { NODES };
            assert_eq!(self.nodes_of(grant).len(), expected, "{}", front.name);
        }
    }

    /// Kills the node at which this front keeps its grant, just as that begins to spend its second
    /// window, and restarts another node meanwhile.
    fn while_nodes_fail(&mut self, front: usize) {
        let (testers, grants) = self.start_testers(4);
        let grant = &grants[front];
        within(REAL_PATIENCE, "the first window is spent", || {
            self.executed(grant, FIXED).len() as u64 >= MAX
        });
        let first = self.executed(grant, FIXED)[0];
        let leader = self.fleet.leader();
        pause_until_next(Duration::from_millis(WINDOW_MS));
        let killed = self.nodes_of(grant)[0];
        // Two voters must not be away at once.
        let restarted = if killed < VOTERS { VOTERS } else { leader };
        within(REAL_PATIENCE, "the second window begins", || {
            self.executed(grant, FIXED).len() as u64 > MAX
        });
        println!("node {killed} is killed, and {restarted} restarts; {leader} leads");
        self.fleet.nodes[killed].kill();
        self.fleet.nodes[restarted].terminate();
        self.fleet.nodes[restarted].start();
        self.fleet.nodes[killed].start();

        for mut tester in testers {
            let windows = tester.windows();
            let verdicts: Vec<Verdict> = windows.iter().map(|window| window.verdict).collect();
            let found = format!("{}: {windows:#?}", tester.name);
            assert!(!verdicts.contains(&Verdict::Over), "{found}");
            if tester.tool == FIXED {
                // What the killed node held of this window and the next is lost, as the guarantee says.
                assert_eq!([verdicts[0], verdicts[3]], [Verdict::Exact; 2], "{found}");
            } else {
                // A reply that was lost with the node leaves the verdict open, but not this count.
                assert_eq!(windows[0].admitted, MAX, "{found}");
            }
        }
        for grant in &grants {
            let last = self.executed(grant, ROLLING).pop();
            assert!(last >= Some(first + 2), "{grant} got no more calls");
        }
    }
}

#[test]
#[ignore = "run by .ci/long balancers"]
fn twelve_nodes_behind_nginx_and_haproxy_keep_both_kinds_of_limit_exact() {
    let net = Net::new(NODES);
    let upstream = record(&net);
    // Three rounds at four fronts.
    let unused = grants("g", 3 * 4);
    let window = format!("{}s", WINDOW_MS / 1_000);
    let limit = |is_rolling: bool| {
        let limit = json!({ "counter": "c", "window": window, "max": MAX, "rolling": is_rolling });
        json!({ "limits": [limit] })
    };
    let tools = json!({ FIXED: limit(false), ROLLING: limit(true) });
    let policy = json!({ "version": "1", "default": "allow", "tools": tools });
    let told = Told {
        upstream: upstream.url(),
        policies: vec![("p".into(), policy)],
        grants: (unused.iter())
            .map(|(id, token)| (id.clone(), token.clone(), "p".into()))
            .collect(),
    };
    let fleet = Fleet::form(&net, &told, VOTERS, NODES - VOTERS);
    let in_hub = || {
        net.enter_hub();
        let mut worlds = [World::new(), World::new()];
        let methods = worlds.iter_mut().zip([true, false]);
        let fronts = methods
            .flat_map(|(world, has_affinity)| open_fronts(world, &fleet, has_affinity))
            .collect();
        let mut trial = Trial {
            fleet,
            upstream: &upstream,
            fronts,
            unused,
            dir: tempfile::tempdir().unwrap(),
        };
        trial.while_all_nodes_run();
        // The first two fronts have affinity.
        trial.while_nodes_fail(0);
        trial.while_nodes_fail(1);
    };
    std::thread::scope(|scope| {
        scope.spawn(in_hub);
    });
}
