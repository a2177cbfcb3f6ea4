//! Load balancers as they are shipped, in front of a cluster whose nodes restart in turn: no call is lost, and none is
//! denied.

mod affinity;

pub use affinity::enable_affinity;

use daemon_tests_support::{
    setups::shipped_cluster::{TOKEN, World},
    *,
};
use proto_ledger::time::rfc3339;
use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};
use std::{
    fs,
    io::{BufReader, Write},
    net::{SocketAddr, TcpStream},
    process::{Child, Command, Stdio},
    sync::{
        Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

const NODES: [&str; 3] = ["a", "b", "c"];
/// The ports of the shipped configurations.
const BALANCERS: [(&str, u16); 2] = [("haproxy", 7415), ("nginx", 7416)];
/// How long calls take, and how many clients of each balancer make such calls, one after the other.
const CALLS: [(u64, usize); 2] = [(5, 4), (4_000, 8)];
/// The clients take turns among these.
const KINDS: [Kind; 4] = [Kind::Modern, Kind::Session, Kind::Merged, Kind::Bridged];
/// Between the calls of one client.
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug)]
enum Kind {
    Modern,
    Session,
    /// In a session at `/mcp`.
    Merged,
    /// A Modern client at a Legacy server, whose shared connection moves from node to node.
    Bridged,
}

/// Calls that were answered, and what happened to the others.
#[derive(Default)]
struct Tally {
    answered: AtomicUsize,
    lost: Mutex<Vec<String>>,
}

/// A client that keeps its connection to a balancer.
struct Caller {
    balancer: SocketAddr,
    request: Vec<u8>,
    connection: Option<BufReader<TcpStream>>,
}

impl Caller {
    fn new(balancer: SocketAddr, kind: Kind, call_ms: u64) -> Self {
        let (path, tool) = match kind {
            Kind::Modern | Kind::Session => ("/mcp/images", "slow"),
            Kind::Merged => ("/mcp", "images_slow"),
            Kind::Bridged => ("/mcp/old", "slow"),
        };
        let mut client = Client {
            address: balancer,
            path: path.into(),
            token: TOKEN.into(),
            session: None,
        };
        let params = json!({ "name": tool, "arguments": { "ms": call_ms } });
        let headers = [
            ("MCP-Protocol-Version", "2026-07-28"),
            ("Mcp-Method", "tools/call"),
            ("Mcp-Name", "slow"),
        ];
        let (headers, body) = match kind {
            Kind::Modern | Kind::Bridged => {
                (&headers[..], Client::modern_body("tools/call", params))
            }
            Kind::Session | Kind::Merged => {
                assert_eq!(client.initialize("2025-11-25").status, 200);
                (
                    &[][..],
                    json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params }),
                )
            }
        };
        Self {
            balancer,
            request: client.bytes("POST", headers, body.to_string().as_bytes()),
            connection: None,
        }
    }

    fn call(&mut self) -> Result<(), String> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => BufReader::new(open(self.balancer)),
        };
        let sent = connection.get_mut().write_all(&self.request);
        sent.map_err(|error| error.to_string())?;
        let reply = read_reply(&mut connection).ok_or("the connection ended without a reply")?;
        if reply.header("connection") != Some("close") {
            self.connection = Some(connection);
        }
        let result = &reply.messages().pop().unwrap_or_default()["result"];
        match reply.status == 200 && result.is_object() && result["isError"] != true {
            true => Ok(()),
            false => Err(format!("{} {}", reply.status, reply.text())),
        }
    }
}

/// Ends the callers, also when a check fails before.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// Calls until `stop`.
fn call_on(
    name: &str,
    balancer: SocketAddr,
    kind: Kind,
    call_ms: u64,
    stop: &AtomicBool,
    tally: &Tally,
) {
    let mut caller = Caller::new(balancer, kind, call_ms);
    while !stop.load(Relaxed) {
        let began = clock::instant();
        match caller.call() {
            Ok(()) => drop(tally.answered.fetch_add(1, Relaxed)),
            Err(why) => {
                let after = clock::since(began);
                let lost =
                    format!("{name}, {kind:?}, call of {call_ms} ms, after {after:?}: {why}");
                println!(
                    "{}: lost: {lost}",
                    rfc3339(daemon_base::clock::now().unix_ms)
                );
                tally.lost.lock().unwrap().push(lost);
            }
        }
        std::thread::sleep(PAUSE);
    }
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A server that Debian has in /usr/sbin.
fn server(program: &str) -> Command {
    let path = std::env::var("PATH").unwrap_or_default();
    let mut command = Command::new(program);
    command.env("PATH", format!("{path}:/usr/sbin"));
    command
}

fn require(name: &str) {
    assert!(server(name).arg("-v").output().is_ok(), "{name} is missing");
}

pub fn open_balancers(world: &mut World) -> [(&'static str, SocketAddr); 2] {
    BALANCERS.iter().for_each(|(name, _)| require(name));
    world.open("haproxy", "haproxy -db -f config/cluster/haproxy.cfg");
    world.open(
        "nginx",
        "nginx -e stderr -c \"$PWD/config/cluster/nginx.conf\" -g \"daemon off; pid $PWD/nginx.pid;\"",
    );
    BALANCERS.map(|(name, port)| (name, world.address(port)))
}

/// Connects from the loopback address that ends in this number.
fn connect_from(last: u8, balancer: SocketAddr) -> BufReader<TcpStream> {
    let client = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    client
        .bind(&SocketAddr::from(([127, 0, 0, last], 0)).into())
        .unwrap();
    client.connect(&balancer.into()).unwrap();
    BufReader::new(client.into())
}

/// Restarts each node in turn, so many times, while clients call a tool with these limits through both balancers.
fn restart_in_turn(mut world: World, rounds: usize, limits: &Value) {
    let old = daemon_tests_support::calls::only(loadtest_server::Eras::Legacy);
    let policy =
        json!({ "version": "1", "default": "deny", "tools": { "slow": { "limits": limits } } });
    fs::write(
        world.path("config/policies/img2img.json"),
        policy.to_string(),
    )
    .unwrap();
    for node in NODES {
        let path = world.path(&format!("config/cluster/{node}.yaml"));
        let config = fs::read_to_string(&path).unwrap();
        let behind_balancers = config.replace("bounds:\n  drain_delay: 0s\n", "");
        assert_ne!(config, behind_balancers);
        let with_old = behind_balancers
            .replace(
                "\nservers:\n",
                &format!("\nservers:\n  old: {{ url: \"{}\" }}\n", old.url()),
            )
            .replace(
                "      images: images\n",
                "      images: images\n      old: images\n",
            );
        fs::write(path, with_old).unwrap();
    }
    world.form();
    let balancers = open_balancers(&mut world);
    for (name, address) in balancers {
        eventually(&format!("{name} serves"), || {
            TcpStream::connect(address).is_ok()
                && Caller::new(address, Kind::Modern, 0).call().is_ok()
        });
    }
    let before = world.upstream.recorder().count("slow");
    let (stop, tally) = (AtomicBool::new(false), Tally::default());
    std::thread::scope(|scope| {
        let (stop, tally) = (&stop, &tally);
        let _stop = StopOnDrop(stop);
        for (name, address) in balancers {
            for (call_ms, clients) in CALLS {
                for kind in KINDS.into_iter().cycle().take(clients) {
                    scope.spawn(move || call_on(name, address, kind, call_ms, stop, tally));
                }
            }
        }
        for round in 0..rounds {
            for (index, node) in NODES.into_iter().enumerate() {
                let began = clock::instant();
                world.stop(node);
                let stopped = clock::since(began);
                world.open(
                    node,
                    &format!("tollgate serve -c config/cluster/{node}.yaml"),
                );
                world.wait_until_ready(index);
                let answered = tally.answered.load(Relaxed);
                let lost = tally.lost.lock().unwrap().len();
                println!(
                    "round {round}, {node}: stopped in {stopped:.1?}, ready after {:.1?}; {answered} answered, {lost} lost",
                    clock::since(began)
                );
            }
        }
    });
    let lost = tally.lost.into_inner().unwrap();
    assert!(lost.is_empty(), "{} lost: {lost:#?}", lost.len());
    let executed = world.upstream.recorder().count("slow") + old.recorder().count("slow") - before;
    assert_eq!(
        executed,
        tally.answered.into_inner(),
        "none was executed twice"
    );
}

#[test]
fn no_call_is_lost_while_the_nodes_behind_haproxy_and_nginx_restart_in_turn() {
    // Without a limit: while other tests use all processors, the first quota of a node may come too late.
    restart_in_turn(World::new(), 1, &json!([]));
}

#[test]
#[ignore = "run by .ci/long balancers"]
fn no_call_is_lost_with_affinity_while_the_nodes_restart_in_turn() {
    let world = World::new();
    enable_affinity(&world);
    restart_in_turn(world, 1, &json!([]));
}

#[test]
#[ignore = "run by .ci/long fleet: the same with a limit, ten times"]
fn no_call_is_lost_in_ten_rounds_of_restarts() {
    let never_reached =
        json!({ "counter": "calls", "window": "week", "max": 10_000_000, "scope": "grant" });
    restart_in_turn(World::new(), 10, &json!([never_reached]));
}

#[test]
fn the_shipped_balancers_name_the_client_whatever_address_it_claims() {
    let gate = Gate::start("listeners:\n- address: 127.0.0.1:0\n  trusted_proxies: [127.0.0.1]\n");
    let mut world = World::new();
    for file in ["haproxy.cfg", "nginx.conf"] {
        let path = world.path(&format!("config/cluster/{file}"));
        let mut config = fs::read_to_string(&path).unwrap();
        for port in 7411..=7413 {
            config = config.replace(&world.address(port).to_string(), &gate.address.to_string());
        }
        fs::write(path, config).unwrap();
    }
    for (name, balancer) in open_balancers(&mut world) {
        eventually("it listens", || TcpStream::connect(balancer).is_ok());
        let path = format!("/{name}");
        for claim in ["", "X-Forwarded-For: 192.0.2.9\r\n"] {
            let mut client = connect_from(7, balancer);
            let request = format!("GET {path} HTTP/1.1\r\nHost: {balancer}\r\n{claim}\r\n");
            client.get_mut().write_all(request.as_bytes()).unwrap();
            assert_eq!(read_reply(&mut client).expect("a reply").status, 404);
        }
        for line in gate.audit(2, |line| line["path"] == path) {
            assert_eq!(line["source"], "127.0.0.7", "{name}");
        }
    }
}

#[test]
fn clients_behind_haproxy_have_their_own_addresses_by_the_proxy_protocol() {
    require("haproxy");
    let gate = Gate::start(
        "listeners:\n- address: 127.0.0.1:0\n  proxy_protocol: [127.0.0.1]\nbounds:\n  connections_source: 1\n",
    );
    for option in ["send-proxy", "send-proxy-v2"] {
        let port = free_port();
        let config = format!(
            "defaults\n  mode http\n  timeout connect 5s\n  timeout client 1m\n  timeout server 1m\n\
             frontend clients\n  bind 127.0.0.1:{port}\n  default_backend nodes\n\
             backend nodes\n  server a {} {option}\n",
            gate.address
        );
        let file = gate.path(&format!("{option}.cfg"));
        fs::write(&file, config).unwrap();
        let mut haproxy = server("haproxy");
        haproxy.arg("-db").arg("-f").arg(file).stdout(Stdio::null());
        let _haproxy = KillOnDrop(haproxy.stderr(Stdio::null()).spawn().unwrap());
        let balancer = SocketAddr::from(([127, 0, 0, 1], port));
        eventually("haproxy serves", || TcpStream::connect(balancer).is_ok());
        // Each client keeps its connection: with one address in common, the second would be one too many.
        let clients = [7, 8].map(|last| {
            let mut client = connect_from(last, balancer);
            let request = format!("GET /{option} HTTP/1.1\r\nHost: {balancer}\r\n\r\n");
            client.get_mut().write_all(request.as_bytes()).unwrap();
            assert_eq!(read_reply(&mut client).expect("a reply").status, 404);
            client
        });
        let path = format!("/{option}");
        let lines = gate.audit(2, |line| line["path"] == path);
        let sources: Vec<_> = lines.iter().map(|line| line["source"].clone()).collect();
        assert_eq!(sources, ["127.0.0.7", "127.0.0.8"]);
        drop(clients);
    }
    let without = format!("GET /healthz HTTP/1.1\r\nHost: {}\r\n\r\n", gate.address);
    let mut stream = open(gate.address);
    stream.write_all(without.as_bytes()).unwrap();
    assert!(read_reply(&mut BufReader::new(stream)).is_none());
    gate.audit(1, |line| line["reason"] == "proxy_protocol");
}
