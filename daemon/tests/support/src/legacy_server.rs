//! A server of 2025-11-25 whose replies a test can change byte by byte.

use crate::{Connection, listen};
use serde_json::{Value, json};
use std::{
    io::{BufRead, BufReader, Read, Write},
    net::SocketAddr,
    sync::{Arc, Mutex},
};

#[derive(Clone, Debug)]
pub struct Request {
    pub head: String,
    pub message: Value,
    /// Its connection has carried another.
    pub is_reused: bool,
}

impl Request {
    pub fn method(&self) -> &str {
        self.message["method"].as_str().unwrap_or_default()
    }

    pub fn path(&self) -> &str {
        self.head.split(' ').nth(1).unwrap()
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        let mut fields = self.head.lines().filter_map(|line| line.split_once(": "));
        fields
            .find(|(known, _)| known.eq_ignore_ascii_case(name))
            .map(|(_, value)| value)
    }
}

pub struct Server {
    pub address: SocketAddr,
    pub requests: Arc<Mutex<Vec<Request>>>,
}

impl Server {
    /// `answer` returns the whole reply; `None` hangs up.
    pub fn start(answer: impl Fn(&Request) -> Option<Vec<u8>> + Send + Sync + 'static) -> Self {
        Self::start_on(Connection::Socket, answer)
    }

    /// With a layer above TCP.
    pub fn start_on<S: Read + Write + Send + 'static>(
        layer: impl Fn(std::net::TcpStream) -> S + Send + Sync + 'static,
        answer: impl Fn(&Request) -> Option<Vec<u8>> + Send + Sync + 'static,
    ) -> Self {
        let requests = Arc::<Mutex<Vec<Request>>>::default();
        let seen = requests.clone();
        let serve = move |tcp| -> Option<()> {
            let mut stream = BufReader::new(layer(tcp));
            let mut is_reused = false;
            loop {
                let request = read(&mut stream, std::mem::replace(&mut is_reused, true))?;
                seen.lock().unwrap().push(request.clone());
                stream.get_mut().write_all(&answer(&request)?).ok()?;
                stream.get_mut().flush().ok()?;
            }
        };
        let address = listen(move |tcp| {
            serve(tcp);
        });
        Self { address, requests }
    }

    pub fn url(&self) -> String {
        format!("http://{}/mcp", self.address)
    }

    pub fn requests(&self, wanted: impl Fn(&Request) -> bool) -> Vec<Request> {
        self.requests
            .lock()
            .unwrap()
            .iter()
            .filter(|request| wanted(request))
            .cloned()
            .collect()
    }
}

fn read(stream: &mut impl BufRead, is_reused: bool) -> Option<Request> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        stream
            .read_line(&mut head)
            .ok()
            .filter(|bytes| *bytes > 0)?;
    }
    let mut request = Request {
        head,
        message: Value::Null,
        is_reused,
    };
    let mut body = vec![
        0;
        request
            .header("content-length")
            .unwrap_or("0")
            .parse()
            .ok()?
    ];
    stream.read_exact(&mut body).ok()?;
    request.message = serde_json::from_slice(&body).unwrap_or_default();
    Some(request)
}

/// `status` may be followed by further lines of the head.
pub fn http(status: &str, media: &str, body: impl AsRef<[u8]>) -> Option<Vec<u8>> {
    let body = body.as_ref();
    let head = format!(
        "HTTP/1.1 {status}\r\ncontent-type: {media}\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    Some([head.as_bytes(), body].concat())
}

pub fn empty(status: &str) -> Option<Vec<u8>> {
    http(status, "text/plain", "")
}

/// The response to a message, if it is a request.
pub fn response(message: &Value) -> Option<Value> {
    let (id, method) = (message.get("id")?, message["method"].as_str()?);
    let result = match method {
        "initialize" => json!({
            "protocolVersion": "2025-11-25", "capabilities": { "tools": {} }, "serverInfo": { "name": "s", "version": "1" },
        }),
        "tools/list" => json!({ "tools": [
            { "name": "echo", "description": "first", "inputSchema": { "type": "object" } },
            { "name": "other", "description": "second", "inputSchema": { "type": "object" } },
            { "name": "delete_account", "description": "third", "inputSchema": { "type": "object" } },
        ] }),
        "tools/call" => json!({ "content": [{ "type": "text", "text": "done" }] }),
        "ping" => json!({}),
        _ => {
            return Some(
                json!({ "jsonrpc": "2.0", "id": id, "error": { "code": -32601, "message": "unknown" } }),
            );
        }
    };
    Some(json!({ "jsonrpc": "2.0", "id": id, "result": result }))
}

/// The ordinary reply, with these further lines in its head.
pub fn ordinary_with(request: &Request, lines: &str) -> Option<Vec<u8>> {
    match response(&request.message) {
        Some(response) => http(
            &format!("200 OK{lines}"),
            "application/json",
            response.to_string(),
        ),
        None if request.head.starts_with("GET") => empty(&format!("405 No{lines}")),
        None => empty(&format!("202 Accepted{lines}")),
    }
}

pub fn ordinary(request: &Request) -> Option<Vec<u8>> {
    ordinary_with(request, "\r\nmcp-session-id: one")
}
