//! A server of both eras that plays the script in each call's arguments, over HTTP or as a command.
//!
//! [`ScriptedServer`] accepts connections and finds each message's [`Session`]. A request then becomes a [`Call`], which
//! has a thread of its own. All that the server does is written to its [`Journal`].

use super::{
    call::Call,
    case::{Case, Script},
    wire::Outlet,
};
use daemon_tests_support::{PATIENCE, clock, pause};
use serde_json::{Value, json};
use std::{
    collections::{BTreeSet, HashMap},
    io::{BufRead, BufReader, Read},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};

pub const VERSION_KEY: &str = "io.modelcontextprotocol/protocolVersion";
pub const LEGACY: &str = "2025-11-25";
pub const MODERN: &str = "2026-07-28";

pub struct ScriptedServer {
    pub name: &'static str,
    pub address: SocketAddr,
    pub journal: Mutex<Journal>,
    speaks_legacy: bool,
    speaks_modern: bool,
    sessions: Mutex<Vec<Arc<Mutex<Session>>>>,
}

/// What has happened at the server since the client last took this.
#[derive(Default)]
pub struct Journal {
    /// Counts the clients. What an earlier one has left running is not written down.
    pub visit: usize,
    pub executed: Vec<Value>,
    /// The methods of the notifications and questions that were sent.
    pub sent: Vec<String>,
}

/// A session over HTTP, or a command's process. A Modern request over HTTP has one to itself.
#[derive(Default)]
pub struct Session {
    /// The parameters of `initialize`.
    pub hello: Value,
    pub calls: usize,
    /// The visit of its last call.
    pub visit: usize,
    pub events: usize,
    pub level: Value,
    pub subscriptions: BTreeSet<String>,
    pub tasks: Vec<String>,
    /// The client's answers and notifications, until a call takes them.
    pub inbox: Vec<Value>,
    /// By the id of the last event of a stream that was ended: the connection that resumes it, once that has come.
    pub resumed: HashMap<String, Option<TcpStream>>,
    /// The session's own stream, and the messages that wait for it to be opened.
    pub stream: Option<Outlet>,
    pub unsent: Vec<Value>,
}

impl Session {
    pub fn flush(&mut self) {
        if let Some(stream) = &mut self.stream {
            for message in self.unsent.drain(..) {
                stream.message(&message, None, &Script::default());
            }
        }
    }
}

impl ScriptedServer {
    pub fn start(name: &'static str, case: &Case) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Arc::new(Self {
            name,
            address: listener.local_addr().unwrap(),
            journal: Mutex::default(),
            speaks_legacy: !case.is_modern || case.has_both_eras,
            speaks_modern: case.is_modern || case.has_both_eras,
            sessions: Mutex::default(),
        });
        let weak = Arc::downgrade(&server);
        let serve = match case.is_command {
            true => Self::serve_lines,
            false => Self::serve_http,
        };
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let Some(server) = weak.upgrade() else { return };
                stream.set_nodelay(true).unwrap();
                thread::spawn(move || serve(server, stream));
            }
        });
        server
    }

    pub fn url(&self) -> String {
        format!("http://{}/mcp", self.address)
    }

    /// A command that joins its standard input and output to this server.
    pub fn command(&self) -> [String; 3] {
        command_to(self.address)
    }

    pub fn visit(&self) -> usize {
        self.journal.lock().unwrap().visit
    }

    pub fn record(&self, visit: usize, what: Value) {
        let mut journal = self.journal.lock().unwrap();
        if journal.visit == visit {
            journal.executed.push(what);
        }
    }

    fn speaks(&self, message: &Value) -> bool {
        match message["params"]["_meta"][VERSION_KEY].is_string() {
            true => self.speaks_modern,
            false => self.speaks_legacy,
        }
    }

    /// Sessions that have only listed are the gateway's own business.
    fn end(&self, session: &Mutex<Session>) {
        let mut session = session.lock().unwrap();
        if let Some(mut stream) = session.stream.take() {
            stream.end_events();
        }
        if std::mem::take(&mut session.calls) > 0 {
            self.record(session.visit, json!("the session has ended"));
        }
    }

    fn serve_lines(self: Arc<Self>, stream: TcpStream) {
        let output = Arc::new(Mutex::new(stream.try_clone().unwrap()));
        let session = Arc::new(Mutex::new(Session {
            stream: Some(Outlet::Lines(output.clone())),
            ..Session::default()
        }));
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            let message: Value = line.parse().unwrap();
            let mut outlet = Outlet::Lines(output.clone());
            if !is_request(&message) {
                session.lock().unwrap().inbox.push(message);
            } else if self.speaks(&message) {
                let call = Call::new(self.clone(), session.clone(), message, outlet);
                thread::spawn(move || call.answer());
            } else {
                outlet.response(400, &wrong_era(&message), None, &Script::default());
            }
        }
        self.end(&session);
    }

    fn serve_http(self: Arc<Self>, stream: TcpStream) {
        let mut reader = BufReader::new(&stream);
        while let Some((verb, headers, message)) = read_request(&mut reader) {
            let mut outlet = Outlet::http(&stream, "");
            let mut status = |status| outlet.reply(status, "text/plain", "", &Script::default());
            let named = headers.get("mcp-session-id").and_then(|id| {
                let sessions = self.sessions.lock().unwrap();
                sessions.get(id.parse::<usize>().ok()?).cloned()
            });
            let is_modern = message["params"]["_meta"][VERSION_KEY].is_string();
            match (verb.as_str(), named) {
                ("POST", _) if is_request(&message) && !self.speaks(&message) => {
                    outlet.response(400, &wrong_era(&message), None, &Script::default());
                }
                ("POST", None) if message["method"] == "initialize" => {
                    let session = Arc::new(Mutex::default());
                    let mut sessions = self.sessions.lock().unwrap();
                    let header = format!("mcp-session-id: {}\r\n", sessions.len());
                    sessions.push(Arc::clone(&session));
                    drop(sessions);
                    let outlet = Outlet::http(&stream, &header);
                    Call::new(self.clone(), session, message, outlet).answer();
                }
                ("POST", session) if is_request(&message) && (is_modern || session.is_some()) => {
                    let call =
                        Call::new(self.clone(), session.unwrap_or_default(), message, outlet);
                    // A Legacy call may outlast its stream, and a Modern one watches its connection.
                    match is_modern {
                        true => call.answer(),
                        false => drop(thread::spawn(|| call.answer())),
                    }
                }
                ("POST", Some(session)) => {
                    session.lock().unwrap().inbox.push(message);
                    status(202);
                }
                ("POST", None) if !is_request(&message) && self.speaks_modern => status(202),
                ("GET", Some(session)) => {
                    let mut session = session.lock().unwrap();
                    match headers.get("last-event-id") {
                        Some(id) if session.resumed.contains_key(id) => {
                            session.resumed.insert(id.clone(), stream.try_clone().ok());
                        }
                        Some(_) => status(400),
                        None => {
                            outlet.event(": open\n\n", 0);
                            session.stream = Some(outlet);
                            session.flush();
                        }
                    }
                }
                ("DELETE", Some(session)) => {
                    self.end(&session);
                    status(200);
                }
                ("POST", None) => status(400),
                _ => status(405),
            }
        }
    }
}

impl Drop for ScriptedServer {
    /// Wakes the thread that accepts, so that it ends.
    fn drop(&mut self) {
        let _ = TcpStream::connect(self.address);
    }
}

/// A command that joins its standard input and output to this address on loopback.
pub fn command_to(address: SocketAddr) -> [String; 3] {
    let port = address.port();
    let script = format!("exec 3<>/dev/tcp/127.0.0.1/{port}; cat <&3 & cat >&3; kill %1");
    ["bash".into(), "-c".into(), script]
}

pub fn is_request(message: &Value) -> bool {
    message["method"].is_string() && !message["id"].is_null()
}

fn wrong_era(request: &Value) -> Value {
    let error = match request["params"]["_meta"][VERSION_KEY].is_string() {
        true => json!({ "code": -32601, "message": "Initialize first" }),
        false => {
            let data = json!({ "supported": [MODERN], "requested": LEGACY });
            json!({ "code": -32022, "message": "Unsupported version", "data": data })
        }
    };
    json!({ "jsonrpc": "2.0", "id": request["id"], "error": error })
}

/// The verb, the headers by their names in lower case, and the body.
pub fn read_request(reader: &mut impl BufRead) -> Option<(String, HashMap<String, String>, Value)> {
    let mut lines = reader.lines().map_while(Result::ok);
    let verb = lines.next()?.split(' ').next()?.to_owned();
    let header = |line: String| {
        let (name, value) = line.split_once(':')?;
        Some((name.to_lowercase(), value.trim().to_owned()))
    };
    let headers: HashMap<_, _> = lines.map_while(header).collect();
    let length = headers.get("content-length");
    let body = reader.take(length.map_or(0, |length| length.parse().unwrap()));
    let message = serde_json::from_reader(body).unwrap_or_default();
    Some((verb, headers, message))
}

/// Polls until there is a value, or the tests' patience ends.
pub fn wait_for<T>(mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let until = clock::instant() + PATIENCE;
    loop {
        let found = look();
        if found.is_some() || clock::instant() > until {
            return found;
        }
        pause(Duration::from_millis(2));
    }
}
