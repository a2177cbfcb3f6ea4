//! A client that chooses its era as the SDKs do, and sends each request to the next node.

use daemon_tests_support::*;
use serde_json::{Value, json};
use std::{
    io::{BufReader, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

/// The Python SDK refuses a longer event.
const EVENT_BYTES_MAX: usize = 1 << 20;
const REPLY_WAIT: Duration = Duration::from_mins(1);

pub struct Agent<'a> {
    /// The nodes, or else the server itself.
    pub addresses: &'a [SocketAddr],
    pub path: String,
    /// What comes before the name of a tool.
    pub prefix: String,
    /// A person gets a new token for each request.
    pub token: Box<dyn Fn() -> String + Send + 'a>,
    pub turn: usize,
    pub last_id: u64,
    pub is_modern: bool,
    pub session: Option<String>,
}

/// A request whose reply has not been read. Dropping it closes its connection.
pub struct Sent(TcpStream);

impl Sent {
    fn reply(self) -> Option<Reply> {
        read_reply(&mut BufReader::new(self.0))
    }
}

/// What an agent has got for a call.
pub struct Answer {
    pub has_result: bool,
    pub text: String,
}

impl Agent<'_> {
    pub fn connect(&mut self, knows_modern: bool) {
        self.session = None;
        self.is_modern = knows_modern;
        if knows_modern
            && self
                .request("server/discover", json!({}))
                .reply()
                .unwrap()
                .status
                == 200
        {
            return;
        }
        self.is_modern = false;
        let info = json!({ "name": "agent", "version": "1" });
        let params =
            json!({ "protocolVersion": "2025-11-25", "capabilities": {}, "clientInfo": info });
        let reply = self.request("initialize", params).reply().unwrap();
        assert_eq!(reply.status, 200, "{}", reply.text());
        self.session = reply.header("mcp-session-id").map(str::to_owned);
        self.notify("notifications/initialized", &json!({}));
    }

    pub fn end_session(&mut self) {
        if self.session.is_some() {
            self.send("DELETE", &[], &Value::Null).reply();
        }
    }

    pub fn begin_call(&mut self, tool: &str, arguments: &Value) -> Sent {
        let name = format!("{}{tool}", self.prefix);
        self.request(
            "tools/call",
            json!({ "name": name, "arguments": arguments }),
        )
    }

    pub fn call(&mut self, tool: &str, arguments: &Value) -> Answer {
        let mut reply = self.begin_call(tool, arguments).reply();
        let text = reply.as_ref().map(Reply::text).unwrap_or_default();
        if let Some(event) = text.lines().find_map(|line| line.strip_prefix("id:"))
            && !text.contains("jsonrpc")
        {
            reply = self
                .send("GET", &[("Last-Event-ID", event.trim())], &Value::Null)
                .reply();
        }
        let Some(reply) = reply else {
            return Answer {
                has_result: false,
                text,
            };
        };
        if reply.status == 404 {
            self.connect(false);
        }
        let is_stream = reply.header("content-type") == Some("text/event-stream");
        let result = reply.messages().pop().unwrap_or_default()["result"].take();
        Answer {
            has_result: result.is_object()
                && result["isError"] != true
                && !(is_stream && reply.body.len() > EVENT_BYTES_MAX),
            text: format!("{} {:.300}", reply.status, reply.text()),
        }
    }

    /// Cancels its last request. A Legacy client leaves that open, and returns it.
    pub fn cancel(&mut self, request: Sent) -> Option<Sent> {
        if self.is_modern {
            return None;
        }
        self.notify(
            "notifications/cancelled",
            &json!({ "requestId": self.last_id }),
        );
        Some(request)
    }

    fn notify(&mut self, method: &str, params: &Value) {
        let message = json!({ "jsonrpc": "2.0", "method": method, "params": params });
        self.send("POST", &[], &message).reply();
    }

    fn request(&mut self, method: &str, params: Value) -> Sent {
        let name = params["name"].as_str().map(str::to_owned);
        let mut headers = Vec::new();
        let mut message = json!({ "jsonrpc": "2.0", "method": method, "params": params });
        if self.is_modern {
            message = Client::modern_body(method, params);
            headers.extend([
                ("MCP-Protocol-Version", "2026-07-28"),
                ("Mcp-Method", method),
            ]);
            headers.extend(name.as_deref().map(|name| ("Mcp-Name", name)));
        }
        self.last_id += 1;
        message["id"] = self.last_id.into();
        self.send("POST", &headers, &message)
    }

    fn send(&mut self, verb: &str, headers: &[(&str, &str)], message: &Value) -> Sent {
        self.turn += 1;
        let client = Client {
            address: self.addresses[self.turn % self.addresses.len()],
            path: self.path.clone(),
            token: (self.token)(),
            session: self.session.clone(),
        };
        let body = if verb == "POST" {
            message.to_string()
        } else {
            String::new()
        };
        let mut stream = open(client.address);
        stream.set_read_timeout(Some(REPLY_WAIT)).unwrap();
        stream
            .write_all(&client.bytes(verb, headers, body.as_bytes()))
            .unwrap();
        Sent(stream)
    }
}
