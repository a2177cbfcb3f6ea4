//! An HTTP server of either era whose results a test writes.

use crate::scripted::{Scripted, reply};
use serde_json::{Value, json};
use std::{
    io::Write,
    net::TcpStream,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

/// A request to such a server.
pub struct Asked<'a> {
    /// In lower case.
    pub head: String,
    pub method: &'a str,
    pub message: &'a Value,
    pub params: &'a Value,
    /// What the client has declared, in the request or in its session.
    pub capabilities: Value,
    /// The number of its session.
    pub session: Option<usize>,
    pub stream: &'a mut TcpStream,
}

impl Asked<'_> {
    pub fn result(&mut self, result: Value) {
        let response = json!({ "jsonrpc": "2.0", "id": self.message["id"], "result": result });
        reply(
            self.stream,
            "200 OK",
            "application/json",
            response.to_string(),
        );
    }

    pub fn text(&mut self, text: impl ToString) {
        self.result(json!({ "content": [{ "type": "text", "text": text.to_string() }] }));
    }

    pub fn error(&mut self, code: i64) {
        let response = json!({ "jsonrpc": "2.0", "id": self.message["id"], "error": { "code": code, "message": "no" } });
        reply(
            self.stream,
            "200 OK",
            "application/json",
            response.to_string(),
        );
    }

    /// Writes a head without a length, and the beginning of its body.
    pub fn raw(&mut self, status_and_headers: &str, body: &str) {
        let _ = write!(
            self.stream,
            "HTTP/1.1 {status_and_headers}\r\nconnection: close\r\n\r\n{body}"
        );
    }
}

pub fn tools(names: impl IntoIterator<Item = impl ToString>) -> Value {
    let tool = |name: String| json!({ "name": name, "inputSchema": { "type": "object" } });
    json!({ "tools": Value::from_iter(names.into_iter().map(|name| tool(name.to_string()))) })
}

/// It answers `initialize` or `server/discover` and notifications by itself. A GET comes to `play` with the method `GET`.
pub fn played(is_modern: bool, play: impl Fn(&mut Asked<'_>) + Send + Sync + 'static) -> Played {
    let (sessions, ended) = (
        Mutex::new(Vec::<Value>::new()),
        Arc::new(AtomicUsize::new(0)),
    );
    let counted = ended.clone();
    let server = Scripted::start(move |head, message, stream| {
        let head = head.to_lowercase();
        let session = head
            .lines()
            .find_map(|line| line.strip_prefix("mcp-session-id: ")?.parse::<usize>().ok());
        let capabilities = match session {
            Some(session) => sessions.lock().unwrap()[session].clone(),
            None => {
                message["params"]["_meta"]["io.modelcontextprotocol/clientCapabilities"].clone()
            }
        };
        let (method, params) = (
            message["method"].as_str().unwrap_or("GET"),
            &message["params"],
        );
        let mut asked = Asked {
            head,
            method,
            message,
            params,
            capabilities,
            session,
            stream,
        };
        let offered = json!({ "tools": {}, "resources": { "subscribe": true } });
        match (method, is_modern) {
            _ if asked.head.starts_with("delete") => {
                counted.fetch_add(1, Relaxed);
                reply(asked.stream, "200 OK", "text/plain", "");
            }
            ("server/discover", true) => asked
                .result(json!({ "supportedVersions": ["2026-07-28"], "capabilities": offered })),
            ("initialize", false) => {
                let mut sessions = sessions.lock().unwrap();
                let result = json!({ "protocolVersion": "2025-11-25", "capabilities": offered });
                let head = format!(
                    "200 OK\r\ncontent-type: application/json\r\nmcp-session-id: {}",
                    sessions.len()
                );
                sessions.push(params["capabilities"].clone());
                asked.raw(
                    &head,
                    &json!({ "jsonrpc": "2.0", "id": message["id"], "result": result }).to_string(),
                );
            }
            (_, false) if session.is_none() => {
                reply(asked.stream, "400 Bad Request", "text/plain", "")
            }
            _ if method.starts_with("notifications/") => {
                reply(asked.stream, "202 Accepted", "text/plain", "")
            }
            _ => play(&mut asked),
        }
    });
    Played { server, ended }
}

pub struct Played {
    pub server: Scripted,
    /// How many sessions were ended by DELETE.
    pub ended: Arc<AtomicUsize>,
}

impl Played {
    /// Its entry in `servers`, at this path.
    pub fn at(&self, path: &str) -> Value {
        json!({ "url": format!("http://{}/{path}", self.server.address) })
    }

    pub fn entry(&self) -> Value {
        self.at("mcp")
    }
}
