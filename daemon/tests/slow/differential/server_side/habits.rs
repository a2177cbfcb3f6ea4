//! A Legacy server with the habits of real ones, which writes down what it sees of each session.

use crate::differential::{
    case::Script,
    server::{LEGACY, is_request, read_request, wait_for},
    wire::Outlet,
};
use daemon_tests_support::pause;
use serde::Serialize;
use serde_json::{Value, json};
use std::{
    io::{BufRead, BufReader},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard},
    thread,
    time::Duration,
};

/// How long a command takes for a list, so that lists which are requested together overlap.
const LIST_TIME: Duration = Duration::from_millis(40);

/// Every such server refuses a second stream in a session, as those of the official SDKs do.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Habit {
    /// It pings a session that has called a tool, and ends it if a ping has no answer.
    Pings,
    /// It ends a session whose stream closes.
    EndsWithStream,
    /// A proxy hides from it that a stream has closed, so it refuses the next one.
    MissesDisconnects,
    /// It asks its client a question when a session begins.
    AsksAtStart,
    AcceptsOneInitialize,
    /// It answers `server/discover` with Legacy versions, and rejects other Modern requests, as
    /// those of the Go SDK do.
    DescribesItself,
    /// It answers a lost session with 410.
    SaysGone,
}

/// What the server has seen of one session.
#[derive(Clone, Default, Serialize)]
pub struct Seen {
    pub calls: usize,
    pub streams_opened: usize,
    pub streams_refused: usize,
    /// For each of the server's own requests, its method and what has come of it.
    pub requests: Vec<(&'static str, &'static str)>,
    pub end: Option<&'static str>,
}

const UNANSWERED: &str = "no answer";

#[derive(Default)]
struct Session {
    seen: Seen,
    stream: Option<Outlet>,
    /// The requests that wait for the stream to be opened.
    unsent: Vec<Value>,
}

impl Session {
    fn ask(&mut self, method: &'static str) {
        let schema = json!({ "type": "object", "properties": {} });
        let params = match method {
            "ping" => json!({}),
            _ => json!({ "message": "Which project?", "requestedSchema": schema }),
        };
        let id = self.seen.requests.len();
        let request = json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params });
        self.seen.requests.push((method, UNANSWERED));
        self.unsent.push(request);
        self.flush();
    }

    fn flush(&mut self) {
        if let Some(stream) = &mut self.stream {
            for request in self.unsent.drain(..) {
                stream.message(&request, None, &Script::default());
            }
        }
    }

    fn awaits_answer(&self) -> bool {
        let requests = &self.seen.requests;
        self.seen.end.is_none() && requests.iter().any(|request| request.1 == UNANSWERED)
    }

    fn end(&mut self, why: &'static str) {
        self.seen.end.get_or_insert(why);
        if let Some(mut stream) = self.stream.take() {
            stream.end_events();
        }
    }
}

pub struct HabitualServer {
    pub address: SocketAddr,
    habits: Vec<Habit>,
    sessions: Mutex<Vec<Session>>,
}

impl HabitualServer {
    pub fn start(habits: &[Habit], is_command: bool) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Arc::new(Self {
            address: listener.local_addr().unwrap(),
            habits: habits.to_vec(),
            sessions: Mutex::default(),
        });
        let weak = Arc::downgrade(&server);
        let serve = if is_command {
            Self::serve_lines
        } else {
            Self::serve_http
        };
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let Some(server) = weak.upgrade() else { return };
                stream.set_nodelay(true).unwrap();
                thread::spawn(move || serve(&server, stream));
            }
        });
        server
    }

    fn has(&self, habit: Habit) -> bool {
        self.habits.contains(&habit)
    }

    fn sessions(&self) -> MutexGuard<'_, Vec<Session>> {
        self.sessions.lock().unwrap()
    }

    pub fn seen(&self) -> Vec<Seen> {
        let sessions = self.sessions();
        sessions.iter().map(|own| own.seen.clone()).collect()
    }

    pub fn has_stream(&self) -> bool {
        self.sessions().iter().any(|own| own.stream.is_some())
    }

    /// Whether a request that has gone out on a stream has no answer yet.
    pub fn awaits_answer(&self) -> bool {
        let sessions = self.sessions();
        let mut listening = sessions.iter().filter(|own| own.stream.is_some());
        listening.any(Session::awaits_answer)
    }

    pub fn ping(&self) {
        for session in self.sessions().iter_mut() {
            if self.has(Habit::Pings) && session.seen.calls > 0 && session.seen.end.is_none() {
                session.ask("ping");
            }
        }
    }

    pub fn end_silent_sessions(&self) {
        for session in self.sessions().iter_mut() {
            if session.seen.requests.last() == Some(&("ping", UNANSWERED)) {
                session.end("a ping had no answer");
            }
        }
    }

    pub fn forget_sessions(&self) {
        for session in self.sessions().iter_mut() {
            session.end("the server has restarted");
        }
    }

    fn begin(&self, stream: Option<Outlet>) -> usize {
        let mut sessions = self.sessions();
        sessions.push(Session {
            stream,
            ..Session::default()
        });
        sessions.len() - 1
    }

    /// Takes a message in the session with this number, and returns the response to a request.
    fn receive(&self, at: usize, message: &Value) -> Option<Value> {
        let result = match message["method"].as_str() {
            None => {
                let is_result = message["result"].is_object();
                let requests = &mut self.sessions()[at].seen.requests;
                let request = requests.get_mut(message["id"].as_u64()? as usize)?;
                request.1 = if is_result { "a result" } else { "an error" };
                return None;
            }
            Some("notifications/initialized") if self.has(Habit::AsksAtStart) => {
                self.sessions()[at].ask("elicitation/create");
                return None;
            }
            Some(_) if !is_request(message) => return None,
            Some("initialize") => {
                let changing = json!({ "listChanged": true });
                let offered =
                    json!({ "tools": changing, "prompts": changing, "resources": changing });
                let info = json!({ "name": "habitual", "version": "1" });
                json!({ "protocolVersion": LEGACY, "capabilities": offered, "serverInfo": info })
            }
            Some("tools/call") => self.call(at, message["params"]["arguments"]["asks"] == true),
            Some(method @ ("tools/list" | "prompts/list" | "resources/list")) => {
                let kind = method.trim_end_matches("/list");
                json!({ kind: self.entries(at) })
            }
            Some("ping") => json!({}),
            Some(_) => return Some(error(message, -32601, "Unknown method")),
        };
        Some(json!({ "jsonrpc": "2.0", "id": message["id"], "result": result }))
    }

    /// Each call adds an entry to the lists of its session.
    fn entries(&self, at: usize) -> Vec<Value> {
        let entry = |number| {
            let name = format!("work{number}");
            let uri = format!("memo://{name}");
            json!({ "name": name, "uri": uri, "inputSchema": { "type": "object" } })
        };
        (0..=self.sessions()[at].seen.calls).map(entry).collect()
    }

    /// A call waits for the answers to the session's questions, and returns its number.
    fn call(&self, at: usize, asks: bool) -> Value {
        if asks {
            self.sessions()[at].ask("elicitation/create");
        }
        wait_for(|| (!self.sessions()[at].awaits_answer()).then_some(()));
        let seen = &mut self.sessions()[at].seen;
        seen.calls += 1;
        json!({ "content": [{ "type": "text", "text": format!("call {}", seen.calls) }] })
    }

    fn serve_lines(self: &Arc<Self>, stream: TcpStream) {
        let output = Arc::new(Mutex::new(stream.try_clone().unwrap()));
        let at = self.begin(Some(Outlet::Lines(output.clone())));
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            let message: Value = line.parse().unwrap();
            if !is_request(&message) {
                self.receive(at, &message);
                continue;
            }
            let server = self.clone();
            let mut outlet = Outlet::Lines(output.clone());
            thread::spawn(move || {
                if message["method"].as_str().unwrap().ends_with("/list") {
                    pause(LIST_TIME);
                }
                let response = server.receive(at, &message).unwrap();
                outlet.message(&response, None, &Script::default());
            });
        }
        self.sessions()[at].end("its client has ended it");
    }

    fn serve_http(self: &Arc<Self>, stream: TcpStream) {
        let mut reader = BufReader::new(&stream);
        let mut listening = None;
        while let Some((verb, headers, message)) = read_request(&mut reader) {
            let reply = |status, head: &str, body: Option<Value>| {
                let body = body.map(|body| body.to_string()).unwrap_or_default();
                let plain = Script::default();
                Outlet::http(&stream, head).reply(status, "application/json", &body, &plain);
            };
            let refuse = |status, why| reply(status, "", Some(error(&message, -32000, why)));
            let named = headers.get("mcp-session-id");
            let Some(at) = named.map(|id| id.parse::<usize>().unwrap()) else {
                if message["method"] == "server/discover" && self.has(Habit::DescribesItself) {
                    let result = json!({ "supportedVersions": [LEGACY], "capabilities": {} });
                    let response =
                        json!({ "jsonrpc": "2.0", "id": message["id"], "result": result });
                    reply(200, "", Some(response));
                } else if message["method"] != "initialize" {
                    refuse(400, "Initialize first");
                } else if self.has(Habit::AcceptsOneInitialize) && !self.sessions().is_empty() {
                    refuse(400, "Initialized already");
                } else {
                    let at = self.begin(None);
                    let head = format!("mcp-session-id: {at}\r\n");
                    reply(200, &head, self.receive(at, &message));
                }
                continue;
            };
            let mut sessions = self.sessions();
            let session = &mut sessions[at];
            match verb.as_str() {
                _ if session.seen.end.is_some() => {
                    let status = if self.has(Habit::SaysGone) { 410 } else { 404 };
                    refuse(status, "No such session");
                }
                "GET" if session.stream.is_some() => {
                    session.seen.streams_refused += 1;
                    refuse(409, "The session has a stream");
                }
                "GET" => {
                    let mut outlet = Outlet::http(&stream, "");
                    outlet.event(": open\n\n", 0);
                    session.stream = Some(outlet);
                    session.seen.streams_opened += 1;
                    session.flush();
                    listening = Some(at);
                }
                "DELETE" => {
                    session.end("its client has ended it");
                    reply(200, "", None);
                }
                _ => {
                    drop(sessions);
                    let response = self.receive(at, &message);
                    reply(if response.is_some() { 200 } else { 202 }, "", response);
                }
            }
        }
        if let Some(at) = listening.filter(|_| !self.has(Habit::MissesDisconnects)) {
            let session = &mut self.sessions()[at];
            session.stream = None;
            if self.has(Habit::EndsWithStream) {
                session.end("its stream has closed");
            }
        }
    }
}

impl Drop for HabitualServer {
    /// Wakes the thread that accepts, so that it ends.
    fn drop(&mut self) {
        let _ = TcpStream::connect(self.address);
    }
}

fn error(request: &Value, code: i64, why: &str) -> Value {
    json!({ "jsonrpc": "2.0", "id": request["id"], "error": { "code": code, "message": why } })
}
