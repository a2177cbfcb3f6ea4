//! The replicas of a server, in the simulation's memory. Each knows only its own sessions, tasks
//! and questions.

use cluster_platform::simulated::{self, Outage};
use daemon_tests_support::{census::Census, free_port, pause_task};
use serde_json::{Value, json};
use std::{
    collections::{HashMap, HashSet},
    io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, DuplexStream};

const REASON: &str = "We are full, says ana@shop.test";
const NAME: &str = "replicas.test";
/// A connection in memory has no kernel, so a silent replica ends it in the kernel's place. It does
/// so before the tests' clients give up; `daemon/tests/fleet` has the real timeout.
const SILENCE: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Healthy,
    /// It answers every request with this status.
    Busy(u16),
    /// It answers 404 for a session that it does not know, and 503 to everything else.
    Draining,
    /// It accepts connections and closes them unanswered, like a proxy whose server is not up.
    Closing,
    Silent,
    Gone,
}

#[derive(Default)]
pub struct State {
    pub conditions: Vec<Condition>,
    /// The sessions, tasks and questions of each replica.
    known: Vec<HashSet<String>>,
    /// The replicas that have run each call, by its argument `call`.
    pub runs: HashMap<u64, Vec<usize>>,
    /// The heads of all requests, in lower case.
    pub heads: Vec<String>,
    /// New connections to the first address reach the replicas in turns.
    pub are_hidden: bool,
    /// Each replica also knows the sessions of the others.
    pub shares_sessions: bool,
    /// It has a stream for each GET, and forgets the sessions of a replica that fails, since the
    /// gateway cannot end those.
    pub census: Census,
    serial: usize,
    connections: usize,
}

impl State {
    fn excuse_sessions(&mut self, at: usize) {
        self.known[at].iter().for_each(|id| self.census.end(id));
    }
}

pub struct Replicas {
    port: u16,
    is_modern: bool,
    state: Mutex<State>,
}

impl Replicas {
    /// All are healthy, and the name has all of them.
    pub fn start(count: usize, is_modern: bool) -> Arc<Self> {
        let replicas = Arc::new(Self {
            port: free_port(),
            is_modern,
            state: Mutex::new(State {
                conditions: vec![Condition::Healthy; count],
                known: vec![HashSet::new(); count],
                ..State::default()
            }),
        });
        for at in 0..count {
            let mut connections = simulated::listen(replicas.address(at)).unwrap();
            let replicas = replicas.clone();
            simulated::current().unwrap().runtime.spawn(async move {
                while let Some(stream) = connections.recv().await {
                    let mut state = replicas.state();
                    state.connections += 1;
                    let at = if state.are_hidden {
                        state.connections % count
                    } else {
                        at
                    };
                    tokio::spawn(replicas.clone().serve(at, BufReader::new(stream)));
                }
            });
        }
        replicas.list(0..count);
        replicas
    }

    pub fn address(&self, at: usize) -> SocketAddr {
        SocketAddr::new(IpAddr::from([127, 0, 56, at as u8 + 1]), self.port)
    }

    pub fn url(&self) -> String {
        format!("http://{NAME}:{}/mcp", self.port)
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Gives the name the addresses of these replicas.
    pub fn list(&self, replicas: impl IntoIterator<Item = usize>) {
        let addresses = replicas.into_iter().map(|at| self.address(at).ip());
        simulated::current()
            .unwrap()
            .set_name(NAME, addresses.collect());
    }

    pub fn set(&self, at: usize, condition: Condition) {
        let outage = match condition {
            Condition::Healthy | Condition::Busy(_) | Condition::Draining | Condition::Closing => {
                None
            }
            Condition::Silent => Some(Outage::Silent),
            Condition::Gone => Some(Outage::Refuses),
        };
        simulated::current()
            .unwrap()
            .set_outage(self.address(at), outage);
        let mut state = self.state();
        state.conditions[at] = condition;
        if condition != Condition::Healthy {
            state.excuse_sessions(at);
        }
        if condition == Condition::Gone {
            state.known[at].clear();
        }
    }

    async fn serve(
        self: Arc<Self>,
        at: usize,
        mut stream: BufReader<DuplexStream>,
    ) -> io::Result<()> {
        let condition = || self.state().conditions[at];
        loop {
            // A process that ends closes its idle connections.
            while tokio::time::timeout(Duration::from_millis(200), stream.fill_buf())
                .await
                .is_err()
            {
                if condition() == Condition::Gone {
                    return Ok(());
                }
            }
            let mut head = String::new();
            while stream.read_line(&mut head).await? > 2 {}
            let head = head.to_ascii_lowercase();
            let length = header(&head, "content-length").map_or(0, |n| n.parse().unwrap());
            let mut body = vec![0; length];
            stream.read_exact(&mut body).await?;
            let request: Value = serde_json::from_slice(&body).unwrap_or_default();
            let reply = match condition() {
                _ if head.is_empty() => return Ok(()),
                Condition::Gone | Condition::Closing => return Ok(()),
                Condition::Draining => {
                    let is_unknown = header(&head, "mcp-session-id")
                        .is_some_and(|session| !self.state().known[at].contains(session));
                    http(if is_unknown { 404 } else { 503 }, "", "")
                }
                Condition::Silent => {
                    // Only the acknowledgement may have been lost.
                    self.answer(at, &head, &request);
                    self.state().excuse_sessions(at);
                    pause_task(SILENCE).await;
                    return Ok(());
                }
                Condition::Busy(status) => http(status, "retry-after: 7\r\n", REASON),
                Condition::Healthy => self.answer(at, &head, &request),
            };
            self.state().heads.push(head);
            stream.write_all(reply.as_bytes()).await?;
        }
    }

    fn answer(&self, at: usize, head: &str, request: &Value) -> String {
        let mut state = self.state();
        let params = &request["params"];
        let result = |headers: &str, result: Value| {
            let response = json!({ "jsonrpc": "2.0", "id": request["id"], "result": result });
            http(200, headers, &response.to_string())
        };
        let begin = |state: &mut State| {
            state.serial += 1;
            let name = format!("r{at}-{}", state.serial);
            state.known[at].insert(name.clone());
            name
        };
        let session = header(head, "mcp-session-id");
        let earlier = session
            .or(params["taskId"].as_str())
            .or(params["requestState"].as_str());
        let text = json!({ "content": [{ "type": "text", "text": at.to_string() }] });
        let tools = json!({ "tools": {} });
        let is_known = |name: &str| {
            state.known[at].contains(name)
                || state.shares_sessions && state.known.iter().any(|own| own.contains(name))
        };
        match (request["method"].as_str(), self.is_modern) {
            (None, _) if !head.starts_with("delete") => {
                state.census.streams += 1;
                http(405, "", "")
            }
            _ if earlier.is_some_and(|name| !is_known(name)) => http(404, "", ""),
            (None, _) => {
                let session = session.unwrap_or_default();
                state.known[at].remove(session);
                state.census.end(session);
                http(200, "", "")
            }
            (Some("initialize"), false) => {
                let session = state.census.begin(&format!("s{at}"));
                let id = format!("mcp-session-id: {session}\r\n");
                state.known[at].insert(session);
                result(
                    &id,
                    json!({ "protocolVersion": "2025-11-25", "capabilities": tools }),
                )
            }
            (Some("initialize"), true) => http(400, "", ""),
            (_, false) if session.is_none() => http(400, "", ""),
            _ if request["id"].is_null() => http(202, "", ""),
            (Some("server/discover"), _) => result(
                "",
                json!({ "supportedVersions": ["2026-07-28"], "capabilities": tools }),
            ),
            (Some("tools/list"), _) => result(
                "",
                daemon_tests_support::played::tools(["run", "ask", "task"]),
            ),
            (Some("tasks/get"), _) => result(
                "",
                json!({ "resultType": "complete", "taskId": params["taskId"], "status": "working" }),
            ),
            (Some("tools/call"), _) if params["name"] == "task" => result(
                "",
                json!({ "resultType": "task", "taskId": begin(&mut state), "status": "working" }),
            ),
            (Some("tools/call"), _)
                if params["name"] == "ask" && params["requestState"].is_null() =>
            {
                result(
                    "",
                    json!({ "resultType": "input_required", "requestState": begin(&mut state) }),
                )
            }
            (Some("tools/call"), _) => {
                let call = params["arguments"]["call"].as_u64().unwrap_or_default();
                state.runs.entry(call).or_default().push(at);
                if let Some((session, agent)) = session.zip(params["arguments"]["agent"].as_str()) {
                    state.census.note_call(session, agent);
                }
                result("", text)
            }
            _ => result("", json!({})),
        }
    }
}

fn header<'h>(head: &'h str, name: &str) -> Option<&'h str> {
    (head.lines()).find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

fn http(status: u16, headers: &str, body: &str) -> String {
    let kind = if status == 200 {
        "application/json"
    } else {
        "text/plain"
    };
    format!(
        "HTTP/1.1 {status} -\r\ncontent-type: {kind}\r\ncontent-length: {}\r\n{headers}\r\n{body}",
        body.len()
    )
}
