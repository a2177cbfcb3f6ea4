//! A server with [`Habits`] behind an ingress. It notes what becomes of each tool that is called.
//!
//! Each call has a tool of its own, whose name is the call's tag. The argument `does` is its
//! script.

use super::case::{Habits, Outage};
use daemon_base::lock;
use daemon_tests_support::{pause, scripted::http};
use serde_json::{Value, json};
use socket2::{Domain, Socket, Type};
use std::{
    collections::{BTreeMap, HashMap, HashSet},
    io::{self, BufRead, BufReader, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard},
    thread,
    time::Duration,
};

/// For so long after the server has closed an idle connection, its client does not know that.
pub const CLOSE_TRAVEL: Duration = Duration::from_millis(600);
/// The gateway gives a silent peer up after 20 seconds.
const BUSY_FOR: Duration = Duration::from_secs(24);
/// The gateway sends a sign of life after 15 seconds.
const LATE_AFTER: Duration = Duration::from_secs(17);
const STALLED_FOR: Duration = Duration::from_secs(6);
const LOOK_PAUSE: Duration = Duration::from_millis(20);
const EVENTS: &str =
    "HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n";
const JSON: &str = "application/json";

/// What the server has seen of one tool.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Run {
    pub began: usize,
    pub was_stopped: bool,
    /// So many tools had begun in its session before.
    pub state: Option<usize>,
}

#[derive(Default)]
pub struct State {
    pub runs: BTreeMap<String, Run>,
    /// The open sessions, each with the number of its tools.
    pub sessions: HashMap<String, usize>,
    pub outage: Option<Outage>,
    /// The held tools that may end now.
    pub released: HashSet<String>,
    sessions_begun: usize,
    cancelled: HashSet<(String, String)>,
    polled: HashMap<String, Value>,
    is_stalled: bool,
    connections: Vec<TcpStream>,
}

pub struct Server {
    pub address: SocketAddr,
    habits: Habits,
    state: Mutex<State>,
}

struct Request {
    verb: String,
    headers: HashMap<String, String>,
    message: Value,
}

impl Server {
    pub fn start(habits: Habits) -> Arc<Self> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
        socket.bind(&any_port.into()).unwrap();
        socket.listen(8).unwrap();
        let listener = TcpListener::from(socket);
        let server = Arc::new(Self {
            address: listener.local_addr().unwrap(),
            habits,
            state: Mutex::default(),
        });
        let accepting = server.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let server = accepting.clone();
                thread::spawn(move || {
                    let _ = server.serve(&stream);
                    let _ = stream.shutdown(Shutdown::Both);
                });
                if std::mem::take(&mut accepting.state().is_stalled) {
                    pause(STALLED_FOR);
                }
            }
        });
        server
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub fn run(&self, tag: &str) -> Run {
        self.state().runs.get(tag).cloned().unwrap_or_default()
    }

    /// Closes its connections, and accepts none for a while. Returns those that fill its queue.
    pub fn stall(&self) -> Vec<TcpStream> {
        for connection in self.state().connections.drain(..) {
            let _ = connection.shutdown(Shutdown::Both);
        }
        self.state().is_stalled = true;
        let connect = || TcpStream::connect_timeout(&self.address, CLOSE_TRAVEL).ok();
        std::iter::from_fn(connect).collect()
    }

    fn serve(&self, mut stream: &TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut reader = BufReader::new(stream);
        let mut request = read(&mut reader)?;
        self.state().connections.push(stream.try_clone()?);
        loop {
            let outage = self.state().outage;
            let reply = match outage {
                Some(Outage::HangsUp) => return Ok(()),
                Some(Outage::Answers(status)) => http(status, "text/html", "Try again later"),
                None => self.answer(&request, stream)?,
            };
            stream.write_all(reply.as_bytes())?;
            stream.set_read_timeout(Some(self.habits.idle_max))?;
            reader.fill_buf().inspect_err(|_| pause(CLOSE_TRAVEL))?;
            stream.set_read_timeout(None)?;
            request = read(&mut reader)?;
        }
    }

    /// Returns the rest of the reply.
    fn answer(&self, request: &Request, stream: &TcpStream) -> io::Result<String> {
        let Request {
            message, headers, ..
        } = request;
        let method = message["method"].as_str().unwrap_or_default();
        let session = headers.get("mcp-session-id").cloned().unwrap_or_default();
        let is_modern = headers
            .get("mcp-protocol-version")
            .is_some_and(|own| own == "2026-07-28");
        let result = |result| http(200, JSON, &response(message, result).to_string());
        let described = json!({
            "protocolVersion": "2025-11-25", "supportedVersions": ["2026-07-28"],
            "capabilities": { "tools": {} }, "serverInfo": { "name": "s", "version": "1" },
        });
        let mut state = self.state();
        Ok(match (&*request.verb, method) {
            _ if is_modern && !self.habits.knows_modern => http(400, JSON, ""),
            (_, "initialize") if self.habits.has_sessions => {
                state.sessions_begun += 1;
                let id = state.sessions_begun.to_string();
                state.sessions.insert(id.clone(), 0);
                result(described).replacen("\r\n", &format!("\r\nMcp-Session-Id: {id}\r\n"), 1)
            }
            (_, "initialize" | "server/discover") => result(described),
            _ if self.habits.has_sessions && !state.sessions.contains_key(&session) => {
                http(404, JSON, "")
            }
            ("DELETE", _) => {
                state.sessions.remove(&session);
                http(200, JSON, "")
            }
            ("GET", _) => match headers
                .get("last-event-id")
                .and_then(|id| state.polled.remove(id))
            {
                Some(response) => EVENTS.to_owned() + &last_chunk(&format!("data: {response}\n\n")),
                None => http(405, JSON, ""),
            },
            (_, "notifications/cancelled") => {
                state
                    .cancelled
                    .insert((session, message["params"]["requestId"].to_string()));
                http(202, JSON, "")
            }
            _ if message["id"].is_null() => http(202, JSON, ""),
            (_, "tools/list") => {
                result(json!({ "tools": [], "ttlMs": 0, "cacheScope": "private" }))
            }
            (_, "tools/call") if message["params"]["name"] != "probe" => {
                drop(state);
                self.call(message, &session, stream)?
            }
            _ => result(json!({ "content": [] })),
        })
    }

    fn call(&self, message: &Value, session: &str, mut stream: &TcpStream) -> io::Result<String> {
        let tag = message["params"]["name"].as_str().unwrap();
        let script = message["params"]["arguments"]["does"].as_str().unwrap();
        let mut response = response(message, json!({ "content": [] }));
        let mut state = self.state();
        let tools = state.sessions.get_mut(session);
        let before = tools.map(|tools| std::mem::replace(tools, *tools + 1));
        let run = state.runs.entry(tag.to_owned()).or_default();
        run.began += 1;
        run.state = before;
        match script {
            "fail" => return Ok(http(503, "text/plain", "The database is down")),
            "lose" if run.began == 1 => {
                state.sessions.clear();
                return Ok(http(404, JSON, ""));
            }
            "poll" => {
                state.polled.insert(tag.to_owned(), response);
                let priming = format!("id: {tag}\nretry: 100\ndata: \n\n");
                return Ok(EVENTS.to_owned() + &last_chunk(&priming));
            }
            _ => drop(state),
        }
        if self.habits.replies_with_events {
            stream.write_all(EVENTS.as_bytes())?;
        }
        if script == "be late" {
            pause(LATE_AFTER);
            response["result"]["content"] =
                json!([{ "type": "text", "text": "x".repeat(1_500_000) }]);
        } else if script == "hold" && self.hold(tag, session, &message["id"], stream)? {
            self.state().runs.get_mut(tag).unwrap().was_stopped = true;
            if !self.habits.answers_cancellations {
                stream.set_read_timeout(None)?;
                stream.read_exact(&mut [0])?;
            }
            let error = json!({ "code": 0, "message": "Request cancelled" });
            response = json!({ "jsonrpc": "2.0", "id": message["id"], "error": error });
        }
        Ok(if self.habits.replies_with_events {
            last_chunk(&format!("data: {response}\n\n"))
        } else {
            http(200, JSON, &response.to_string())
        })
    }

    /// Works until the test releases the tool. Returns whether the tool was stopped before.
    fn hold(&self, tag: &str, session: &str, id: &Value, stream: &TcpStream) -> io::Result<bool> {
        stream.set_read_timeout(Some(LOOK_PAUSE))?;
        loop {
            let is_closed = stream.peek(&mut [0]).is_ok();
            let state = self.state();
            let is_stopped = if self.habits.has_sessions {
                state
                    .cancelled
                    .contains(&(session.to_owned(), id.to_string()))
                    || !state.sessions.contains_key(session)
            } else {
                is_closed
            };
            if is_stopped || state.released.contains(tag) {
                return Ok(is_stopped);
            }
            drop(state);
            pause(LOOK_PAUSE);
        }
    }
}

fn response(request: &Value, mut result: Value) -> Value {
    result["resultType"] = "complete".into();
    json!({ "jsonrpc": "2.0", "id": request["id"], "result": result })
}

fn last_chunk(text: &str) -> String {
    format!("{:x}\r\n{text}\r\n0\r\n\r\n", text.len())
}

fn read(reader: &mut impl BufRead) -> io::Result<Request> {
    let mut lines = reader.by_ref().lines();
    let first = lines.next().ok_or(io::ErrorKind::UnexpectedEof)??;
    let header = |line: io::Result<String>| {
        let line = line.ok()?;
        let (name, value) = line.split_once(": ")?;
        Some((name.to_lowercase(), value.to_owned()))
    };
    let headers: HashMap<_, _> = lines.map_while(header).collect();
    let length = headers
        .get("content-length")
        .map_or(0, |text| text.parse().unwrap());
    if length > 1 << 20 {
        pause(BUSY_FOR);
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    Ok(Request {
        verb: first.split(' ').next().unwrap().to_owned(),
        headers,
        message: serde_json::from_slice(&body).unwrap_or_default(),
    })
}
