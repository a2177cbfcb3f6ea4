//! A client that sends exactly the bytes that a test wants.

use crate::{Connection, PATIENCE, clock};
use serde_json::{Value, json};
use std::{
    io::{BufRead, BufReader, Read as _, Write},
    net::SocketAddr,
    time::Duration,
};

/// A reply, read whole.
#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Reply {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|(n, _)| n.eq_ignore_ascii_case(name))
            .map(|(_, v)| v.as_str())
    }
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
    /// The JSON-RPC messages of a JSON or SSE body.
    pub fn messages(&self) -> Vec<Value> {
        if self
            .header("content-type")
            .is_some_and(|t| t.starts_with("text/event-stream"))
        {
            let text = self.text();
            let data = text
                .lines()
                .filter_map(|line| line.strip_prefix("data:"))
                .map(str::trim);
            return data
                .filter(|d| !d.is_empty())
                .map(|d| serde_json::from_str(d).unwrap())
                .collect();
        }
        serde_json::from_slice(&self.body)
            .map(|message| vec![message])
            .unwrap_or_default()
    }
    /// The last message: of a stream, the reply.
    pub fn message(&self) -> Value {
        self.messages()
            .pop()
            .unwrap_or_else(|| panic!("no message in {} {}", self.status, self.text()))
    }
    /// The denial's code, if this is one.
    pub fn denial(&self) -> Option<String> {
        let message = self.messages().pop()?;
        message["result"]["_meta"]["dev.tollgate/denial"]["code"]
            .as_str()
            .map(str::to_owned)
    }
}

/// Sends bytes on a connection of their own and reads one reply.
pub fn send(address: SocketAddr, bytes: impl AsRef<[u8]>) -> Reply {
    Pending::send(address, bytes).reply()
}

/// A request whose reply has not been read. Dropping it closes its connection.
pub struct Pending(Connection);

impl Pending {
    pub fn send(address: SocketAddr, bytes: impl AsRef<[u8]>) -> Self {
        let mut stream = Connection::to(address);
        // A gateway that refuses early may close while we still write: what it said counts.
        let _ = stream.write_all(bytes.as_ref());
        Self(stream)
    }

    pub fn reply(self) -> Reply {
        read_reply(&mut BufReader::new(self.0)).expect("a reply")
    }

    pub fn head(self) -> Reply {
        read_head(&mut BufReader::new(self.0)).expect("the head of a reply")
    }

    /// The reply, if it begins within this time of a simulation.
    pub fn reply_within(&mut self, patience: Duration) -> Option<Reply> {
        let mut first = [0];
        self.0.read_within(patience, &mut first).ok()?;
        let mut reader = BufReader::new(first.chain(&mut self.0));
        Some(read_reply(&mut reader).expect("a reply"))
    }
}

/// Reads the head of a reply.
pub fn read_head(reader: &mut impl BufRead) -> Option<Reply> {
    let mut line = String::new();
    if reader.read_line(&mut line).ok()? == 0 {
        return None;
    }
    let status = line.split(' ').nth(1)?.parse().ok()?;
    let mut headers = Vec::new();
    loop {
        line.clear();
        reader.read_line(&mut line).ok()?;
        let Some((name, value)) = line.trim_end().split_once(':') else {
            break;
        };
        headers.push((name.to_owned(), value.trim().to_owned()));
    }
    Some(Reply {
        status,
        headers,
        body: Vec::new(),
    })
}

/// Reads a whole reply; `None` when the connection ends before its head.
pub fn read_reply(reader: &mut impl BufRead) -> Option<Reply> {
    let mut reply = read_head(reader)?;
    if let Some(length) = reply.header("content-length") {
        let mut body = vec![0; length.parse().ok()?];
        reader.read_exact(&mut body).ok()?;
        reply.body = body;
    } else if reply.header("transfer-encoding").is_some() {
        while let Some(chunk) = read_chunk(reader) {
            reply.body.extend(chunk);
        }
    }
    Some(reply)
}

/// Reads one chunk of a chunked body; `None` at its end.
pub fn read_chunk(reader: &mut impl BufRead) -> Option<Vec<u8>> {
    let mut line = String::new();
    reader.read_line(&mut line).ok()?;
    let length = usize::from_str_radix(line.trim(), 16).ok()?;
    let mut chunk = vec![0; length + 2];
    reader.read_exact(&mut chunk).ok()?;
    chunk.truncate(length);
    (length > 0).then_some(chunk)
}

/// Returns the rest of a chunked body, which must end within [`PATIENCE`].
#[track_caller]
pub fn read_until_end(reader: &mut impl BufRead) -> Vec<u8> {
    let began = clock::instant();
    let mut body = Vec::new();
    loop {
        let chunk = read_chunk(reader);
        assert!(clock::since(began) < PATIENCE, "the stream does not end");
        match chunk {
            Some(chunk) => body.extend(chunk),
            None => return body,
        }
    }
}

/// A client of one endpoint.
#[derive(Clone)]
pub struct Client {
    pub address: SocketAddr,
    pub path: String,
    pub token: String,
    pub session: Option<String>,
}

impl Client {
    /// The request's bytes, with the headers that every client sends.
    pub fn bytes(&self, verb: &str, headers: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
        let mut head = format!(
            "{verb} {} HTTP/1.1\r\nHost: {}\r\n",
            self.path, self.address
        );
        let mut put = |name: &str, value: &str| head.push_str(&format!("{name}: {value}\r\n"));
        let given = |name: &str| headers.iter().any(|(n, _)| n.eq_ignore_ascii_case(name));
        put("Authorization", &format!("Bearer {}", self.token));
        if !given("accept") {
            put("Accept", "application/json, text/event-stream");
        }
        if verb == "POST" && !given("content-type") {
            put("Content-Type", "application/json");
        }
        if let (Some(session), false) = (&self.session, given("mcp-session-id")) {
            put("Mcp-Session-Id", session);
        }
        headers.iter().for_each(|(name, value)| put(name, value));
        if verb == "POST" && !given("content-length") && !given("transfer-encoding") {
            put("Content-Length", &body.len().to_string());
        }
        let mut bytes = head.into_bytes();
        bytes.extend_from_slice(b"\r\n");
        bytes.extend_from_slice(body);
        bytes
    }

    pub fn request(&self, verb: &str, headers: &[(&str, &str)], body: &[u8]) -> Reply {
        send(self.address, self.bytes(verb, headers, body))
    }

    /// POSTs these bytes.
    pub fn post(&self, body: &[u8]) -> Reply {
        self.request("POST", &[], body)
    }

    /// A modern request's body.
    pub fn modern_body(method: &str, mut params: Value) -> Value {
        params["_meta"]["io.modelcontextprotocol/protocolVersion"] = json!("2026-07-28");
        let capabilities = &mut params["_meta"]["io.modelcontextprotocol/clientCapabilities"];
        if capabilities.is_null() {
            *capabilities = json!({});
        }
        json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params })
    }

    /// A modern request with its headers.
    pub fn modern(&self, method: &str, params: Value) -> Reply {
        send(self.address, self.modern_bytes(method, params))
    }

    fn modern_bytes(&self, method: &str, params: Value) -> Vec<u8> {
        let name = params["name"]
            .as_str()
            .or(params["uri"].as_str())
            .map(str::to_owned);
        let mut headers = vec![
            ("MCP-Protocol-Version", "2026-07-28"),
            ("Mcp-Method", method),
        ];
        if let Some(name) = &name {
            headers.push(("Mcp-Name", name));
        }
        self.bytes(
            "POST",
            &headers,
            Self::modern_body(method, params).to_string().as_bytes(),
        )
    }

    /// A modern `tools/call`.
    pub fn call(&self, tool: &str, arguments: Value) -> Reply {
        self.modern(
            "tools/call",
            json!({ "name": tool, "arguments": arguments }),
        )
    }

    /// Sends a `tools/call`, in this client's session if it has one, and does not wait for the reply.
    pub fn begin_call(&self, tool: &str, arguments: Value) -> Pending {
        let params = json!({ "name": tool, "arguments": arguments });
        if self.session.is_none() {
            return Pending::send(self.address, self.modern_bytes("tools/call", params));
        }
        let call = json!({ "jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params });
        Pending::send(
            self.address,
            self.bytes("POST", &[], call.to_string().as_bytes()),
        )
    }

    /// Opens a legacy session; the client keeps its id.
    pub fn initialize(&mut self, version: &str) -> Reply {
        let params = json!({ "protocolVersion": version, "capabilities": {}, "clientInfo": { "name": "it", "version": "1" } });
        self.session = None;
        let reply = self.legacy("initialize", params);
        self.session = reply.header("mcp-session-id").map(str::to_owned);
        if self.session.is_some() {
            let accepted = self.post(br#"{"jsonrpc":"2.0","method":"notifications/initialized"}"#);
            assert_eq!(accepted.status, 202, "{}", accepted.text());
        }
        reply
    }

    pub fn legacy(&self, method: &str, params: Value) -> Reply {
        self.post(
            json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params })
                .to_string()
                .as_bytes(),
        )
    }

    /// A legacy `tools/call`.
    pub fn legacy_call(&self, tool: &str, arguments: Value) -> Reply {
        self.legacy(
            "tools/call",
            json!({ "name": tool, "arguments": arguments }),
        )
    }
}
