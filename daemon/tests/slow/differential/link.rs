//! The client's transports: Streamable HTTP, HTTP+SSE, and a command's standard input and output.

use super::{
    case::ODD_VALUES,
    server::{LEGACY, MODERN, is_request},
    wire::odd_text,
};
use daemon_tests_support::*;
use serde_json::{Value, json};
use std::{
    collections::HashMap,
    io::{BufRead, BufReader, Read, Write},
    net::{Shutdown, SocketAddr, TcpStream},
    process::{Child, Command, Stdio},
    sync::mpsc::{Receiver, Sender, channel},
    thread,
};

/// Something that has come to the client. `request` is the id of the request whose HTTP reply has brought it.
pub enum Arrival {
    Message {
        request: Option<Value>,
        message: Value,
        status: Option<u16>,
        event_id: Option<String>,
    },
    /// The reply to a request has ended, with or without its response.
    End {
        request: Value,
        last_event_id: Option<String>,
    },
}

pub struct Link {
    pub arrivals: Receiver<Arrival>,
    sender: Sender<Arrival>,
    transport: Transport,
    is_modern: bool,
    /// The connections that are being read, by the id of their request.
    streams: HashMap<String, TcpStream>,
}

enum Transport {
    Http(Client),
    Sse(Client),
    Lines(Child),
}

impl Link {
    fn new(transport: Transport, is_modern: bool) -> Self {
        let (sender, arrivals) = channel();
        Self {
            arrivals,
            sender,
            transport,
            is_modern,
            streams: HashMap::new(),
        }
    }

    pub fn http(client: Client, is_modern: bool) -> Self {
        Self::new(Transport::Http(client), is_modern)
    }

    pub fn sse(client: Client) -> Self {
        let mut link = Self::new(Transport::Sse(client.clone()), false);
        link.exchange(client.bytes("GET", &[], b""), None);
        let Ok(Arrival::Message { message, .. }) = link.arrivals.recv_timeout(PATIENCE) else {
            panic!("the stream names no endpoint");
        };
        let base = url::Url::parse(&format!("http://localhost{}", client.path)).unwrap();
        let url = base.join(message["endpoint"].as_str().unwrap()).unwrap();
        let path = url[url::Position::BeforePath..].to_owned();
        link.transport = Transport::Sse(Client { path, ..client });
        link
    }

    pub fn lines(command: &mut Command, is_modern: bool) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.stderr(Stdio::null()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let link = Self::new(Transport::Lines(child), is_modern);
        let sender = link.sender.clone();
        thread::spawn(move || {
            for line in output.split(b'\n').map_while(Result::ok) {
                let _ = sender.send(Arrival::Message {
                    request: None,
                    message: parse(&line),
                    status: None,
                    event_id: None,
                });
            }
        });
        link
    }

    /// Sends the following requests to another node.
    pub fn turn_to(&mut self, node: SocketAddr) {
        if let Transport::Http(client) = &mut self.transport {
            client.address = node;
        }
    }

    /// Any other message than a request has been accepted when this returns.
    pub fn send(&mut self, message: &Value) {
        let body = message.to_string();
        let mut headers = vec![(
            "MCP-Protocol-Version",
            if self.is_modern { MODERN } else { LEGACY },
        )];
        if self.is_modern {
            let params = &message["params"];
            let name = ["name", "uri", "taskId"]
                .iter()
                .find_map(|key| params[key].as_str());
            headers.push(("Mcp-Method", message["method"].as_str().unwrap()));
            headers.extend(name.map(|name| ("Mcp-Name", name)));
        }
        match &mut self.transport {
            Transport::Lines(child) => {
                let _ = child
                    .stdin
                    .as_mut()
                    .unwrap()
                    .write_all((body + "\n").as_bytes());
            }
            Transport::Http(client) if is_request(message) => {
                let bytes = client.bytes("POST", &headers, body.as_bytes());
                let head = self.exchange(bytes, Some(message["id"].clone()));
                if message["method"] == "initialize" {
                    self.join(&head.recv_timeout(PATIENCE).unwrap());
                }
            }
            Transport::Http(client) => drop(client.request("POST", &headers, body.as_bytes())),
            Transport::Sse(client) => drop(client.post(body.as_bytes())),
        }
    }

    fn join(&mut self, head: &Reply) {
        if let Transport::Http(client) = &mut self.transport {
            client.session = head.header("mcp-session-id").map(str::to_owned);
        }
    }

    /// Opens the session's own stream.
    pub fn listen(&mut self) {
        if let Transport::Http(client) = &self.transport {
            let bytes = client.bytes("GET", &[("MCP-Protocol-Version", LEGACY)], b"");
            let _ = self.exchange(bytes, None).recv_timeout(PATIENCE);
        }
    }

    pub fn resume(&mut self, request: &Value, last_event_id: &str) {
        if let Transport::Http(client) = &self.transport {
            let headers = [
                ("MCP-Protocol-Version", LEGACY),
                ("Last-Event-ID", last_event_id),
            ];
            self.exchange(client.bytes("GET", &headers, b""), Some(request.clone()));
        }
    }

    pub fn cancel(&mut self, request: &Value) {
        match self.streams.get(&request.to_string()) {
            Some(stream) if self.is_modern => drop(stream.shutdown(Shutdown::Both)),
            _ => {
                let params = json!({ "requestId": request });
                self.send(&json!({ "jsonrpc": "2.0", "method": "notifications/cancelled", "params": params }));
            }
        }
    }

    /// Ends the session in the way of its transport.
    pub fn close(&mut self) {
        match &mut self.transport {
            Transport::Lines(child) => drop(child.stdin.take()),
            Transport::Http(client) if client.session.is_some() => {
                client.request("DELETE", &[("MCP-Protocol-Version", LEGACY)], b"");
            }
            _ => {}
        }
        for (_, stream) in self.streams.drain() {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Sends an HTTP request, and reads its reply in the background. Returns where the head will arrive.
    fn exchange(&mut self, bytes: Vec<u8>, request: Option<Value>) -> Receiver<Reply> {
        let (Transport::Http(client) | Transport::Sse(client)) = &self.transport else {
            unreachable!("a command has no HTTP");
        };
        let mut stream = open(client.address);
        stream.set_read_timeout(None).unwrap();
        stream.write_all(&bytes).unwrap();
        self.streams
            .insert(json!(request).to_string(), stream.try_clone().unwrap());
        let sender = self.sender.clone();
        let (head_sender, head) = channel();
        thread::spawn(move || {
            let mut reader = ReplyReader {
                sender,
                request,
                last_event_id: None,
            };
            reader.read(BufReader::new(stream), &head_sender);
            if let Some(request) = reader.request {
                let last_event_id = reader.last_event_id;
                let _ = reader.sender.send(Arrival::End {
                    request,
                    last_event_id,
                });
            }
        });
        head
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        if let Transport::Lines(child) = &mut self.transport {
            drop(child.stdin.take());
            super::server::wait_for(|| child.try_wait().unwrap());
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

struct ReplyReader {
    sender: Sender<Arrival>,
    request: Option<Value>,
    last_event_id: Option<String>,
}

impl ReplyReader {
    fn read(&mut self, mut stream: BufReader<TcpStream>, head_sender: &Sender<Reply>) {
        let Some(head) = read_head(&mut stream) else {
            return;
        };
        let status = head.status;
        let kind = head.header("content-type").unwrap_or_default().to_owned();
        let length = head
            .header("content-length")
            .map(|length| length.parse().unwrap());
        let mut body: Box<dyn Read> = match (length, head.header("transfer-encoding")) {
            (_, Some(_)) => Box::new(Chunks(stream, Default::default())),
            (length, None) => Box::new(stream.take(length.unwrap_or(0))),
        };
        let _ = head_sender.send(head);
        if kind.starts_with("text/event-stream") {
            return self.read_events(BufReader::new(body), status);
        }
        let mut bytes = Vec::new();
        let _ = body.read_to_end(&mut bytes);
        if self.request.is_some() {
            self.deliver(parse(&bytes), status, None);
        }
    }

    fn read_events(&mut self, body: impl BufRead, status: u16) {
        let mut fields = HashMap::<String, String>::new();
        for line in body.lines().map_while(Result::ok) {
            if !line.is_empty() {
                let (name, value) = line.split_once(':').unwrap_or((&line, ""));
                let value = value.strip_prefix(' ').unwrap_or(value);
                match fields.get_mut(name) {
                    Some(data) if name == "data" => data.extend(["\n", value]),
                    _ => drop(fields.insert(name.to_owned(), value.to_owned())),
                }
                continue;
            }
            let id = fields.remove("id");
            self.last_event_id = id.clone().or(self.last_event_id.take());
            let data = fields.remove("data").unwrap_or_default();
            match fields.remove("event").as_deref() {
                Some("endpoint") => self.deliver(json!({ "endpoint": data }), status, None),
                None | Some("message") if !data.is_empty() => {
                    self.deliver(parse(data.as_bytes()), status, id);
                }
                _ => {}
            }
        }
    }

    fn deliver(&self, message: Value, status: u16, event_id: Option<String>) {
        let _ = self.sender.send(Arrival::Message {
            request: self.request.clone(),
            message,
            status: Some(status),
            event_id,
        });
    }
}

/// A chunked body, and the rest of its current chunk.
struct Chunks(BufReader<TcpStream>, std::io::Cursor<Vec<u8>>);

impl Read for Chunks {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        if self.1.fill_buf()?.is_empty() {
            self.1 = std::io::Cursor::new(read_chunk(&mut self.0).unwrap_or_default());
        }
        self.1.read(buffer)
    }
}

/// Reads a message. An odd value that has kept its bytes becomes a string, and so does a body that is no JSON.
fn parse(bytes: &[u8]) -> Value {
    let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
    let mut text = String::from_utf8_lossy(bytes).into_owned();
    for (index, value) in ODD_VALUES.iter().enumerate() {
        if let Some(at) = memchr::memmem::find(
            &bytes[..bytes.len().min(100_000)],
            odd_text(index).as_bytes(),
        ) {
            text.replace_range(at..at + odd_text(index).len(), &json!(value).to_string());
        }
    }
    let mut message = text
        .parse()
        .unwrap_or_else(|_| json!({ "unreadable": text }));
    abbreviate(&mut message);
    message
}

/// Replaces each long string by its beginning, its length and its digest.
fn abbreviate(value: &mut Value) {
    match value {
        Value::String(text) if text.len() > 400 => {
            let digest = &daemon_base::hash::sha256(text.as_bytes())[..8];
            *text = format!("{text:.60}… ({} bytes, {digest:02x?})", text.len());
        }
        Value::Array(items) => items.iter_mut().for_each(abbreviate),
        Value::Object(members) => members.values_mut().for_each(abbreviate),
        _ => {}
    }
}
