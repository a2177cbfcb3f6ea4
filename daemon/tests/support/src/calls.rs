//! The usual configuration of a test, and readers of replies and event streams.

use crate::{
    Client, Connection, Reply, Token, inline, loadtest_binary, read_chunk, read_head, read_reply,
};
use loadtest_server::{Eras, Options, Running, Upstream};
use serde_json::{Value, json};
use std::{
    collections::VecDeque,
    io::{BufReader, Write},
    net::TcpStream,
};

pub fn only(eras: Eras) -> Running {
    Upstream::start(Options {
        eras,
        ..Options::default()
    })
    .unwrap()
}

/// The recording server as a command.
pub fn command() -> Value {
    json!({ "command": loadtest_binary(), "args": ["upstream", "--stdio"], "same_user": true })
}

/// Each token has all servers, under a policy that hides `delete_account` and has these rules for tools.
pub fn config(servers: &Value, tools: &Value, tokens: &[&Token]) -> String {
    let policy =
        json!({ "version": "1", "default": "allow", "hide": ["delete_account"], "tools": tools });
    let bindings = Value::from_iter(servers.as_object().unwrap().keys().map(|name| (name, "p")));
    let grant = |(at, token): (usize, &&Token)| json!({ "id": format!("g{at}"), "token_sha256": token.sha256, "servers": bindings });
    let grants = Value::from_iter(tokens.iter().enumerate().map(grant));
    format!(
        "servers: {servers}\npolicies:\n{}grants: {grants}\n",
        inline("p", &policy)
    )
}

#[track_caller]
pub fn text(response: &Value) -> String {
    let text = response["result"]["content"][0]["text"].as_str();
    text.unwrap_or_else(|| panic!("no text in {response}"))
        .to_owned()
}

/// A request whose reply is read event by event.
pub struct Open {
    reader: BufReader<Connection>,
    has_begun: bool,
    pub data: VecDeque<String>,
}

impl Open {
    pub fn new(client: &Client, verb: &str, headers: &[(&str, &str)], body: &str) -> Self {
        let mut stream = Connection::to(client.address);
        stream
            .write_all(&client.bytes(verb, headers, body.as_bytes()))
            .unwrap();
        Self {
            reader: BufReader::new(stream),
            has_begun: false,
            data: VecDeque::new(),
        }
    }

    pub fn call(client: &Client, tool: &str, arguments: Value) -> Self {
        let params = json!({ "name": tool, "arguments": arguments });
        let call =
            json!({ "jsonrpc": "2.0", "id": "open", "method": "tools/call", "params": params });
        Self::new(client, "POST", &[], &call.to_string())
    }

    /// Waits for the head of the reply.
    pub fn begin(&mut self) {
        if !std::mem::replace(&mut self.has_begun, true) {
            assert_eq!(read_head(&mut self.reader).unwrap().status, 200);
        }
    }

    /// The path for messages that a stream of HTTP+SSE at this path names, as a client resolves it.
    pub fn messages_path(&mut self, path: &str) -> String {
        let (reference, folder) = (self.data().unwrap(), path.rsplit_once('/').unwrap().0);
        assert!(!reference.starts_with('/'), "{reference}");
        format!("{folder}/{reference}")
    }

    /// The data of the next event; `None` at the end.
    pub fn data(&mut self) -> Option<String> {
        self.begin();
        for _ in 0..5 {
            if let Some(data) = self.data.pop_front() {
                return Some(data);
            }
            let mut chunk = read_chunk(&mut self.reader)?;
            // A long event comes in several chunks.
            while !chunk.ends_with(b"\n") {
                chunk.extend(read_chunk(&mut self.reader)?);
            }
            let chunk = String::from_utf8(chunk).unwrap();
            self.data.extend(
                chunk
                    .lines()
                    .filter_map(|line| Some(line.strip_prefix("data: ")?.to_owned())),
            );
        }
        panic!("only comments came")
    }

    pub fn next(&mut self) -> Value {
        serde_json::from_str(&self.data().unwrap()).unwrap()
    }

    /// Answers the next message, and returns it.
    pub fn answer(&mut self, client: &Client, answer: &str) -> Value {
        let question = self.next();
        respond(client, &question, answer);
        question
    }
}

/// The result of a question. Whoever accepts one of the gateway's also says yes in its field.
pub fn form(question: &Value, action: &str) -> Value {
    let field = &question["params"]["requestedSchema"]["properties"]["approve"];
    if action == "accept" && field.is_object() {
        return json!({ "action": action, "content": { "approve": true } });
    }
    json!({ "action": action })
}

pub fn respond(client: &Client, question: &Value, answer: &str) {
    let response =
        json!({ "jsonrpc": "2.0", "id": question["id"], "result": form(question, answer) });
    assert_eq!(client.post(response.to_string().as_bytes()).status, 202);
}

/// A client in a session in which it can be asked.
pub fn askable(mut client: Client) -> Client {
    let hello = json!({ "protocolVersion": "2025-11-25", "capabilities": { "elicitation": {} } });
    let reply = client.legacy("initialize", hello);
    client.session = Some(
        reply
            .header("mcp-session-id")
            .unwrap_or_else(|| panic!("{}", reply.text()))
            .to_owned(),
    );
    client
}

pub fn exchange(mut stream: &TcpStream, request: &[u8]) -> Option<Reply> {
    stream.write_all(request).ok()?;
    read_reply(&mut BufReader::new(stream))
}

/// A call on a connection that stays open.
pub fn call_on(stream: &TcpStream, client: &Client) -> Option<Reply> {
    let body = Client::modern_body("tools/call", json!({ "name": "echo", "arguments": {} }));
    let headers = [
        ("MCP-Protocol-Version", "2026-07-28"),
        ("Mcp-Method", "tools/call"),
        ("Mcp-Name", "echo"),
    ];
    exchange(
        stream,
        &client.bytes("POST", &headers, body.to_string().as_bytes()),
    )
}

pub fn allow() -> String {
    inline(
        "p",
        &json!({ "version": "1", "default": "allow", "tools": {} }),
    )
}

pub fn names(reply: &Reply) -> Vec<String> {
    let tools = reply.message()["result"]["tools"].as_array().cloned();
    let tools = tools.unwrap_or_else(|| panic!("{}", reply.text()));
    tools
        .iter()
        .map(|tool| tool["name"].as_str().unwrap().to_owned())
        .collect()
}

pub const EVENTS: &str = "200 OK\r\ncontent-type: text/event-stream";

pub fn accept(client: &Client, question: &Value) {
    let answer =
        json!({ "jsonrpc": "2.0", "id": question["id"], "result": { "action": "accept" } });
    assert_eq!(client.post(answer.to_string().as_bytes()).status, 202);
}

/// Calls a tool, which answers with the id of its process.
#[track_caller]
pub fn process(client: &Client, tool: &str, arguments: Value) -> u32 {
    let reply = match client.session {
        Some(_) => client.legacy_call(tool, arguments),
        None => client.call(tool, arguments),
    };
    let text = text(&reply.message());
    text.parse().unwrap_or_else(|_| panic!("{text}"))
}

/// A session's GET stream, once the gateway has accepted it.
pub fn listening(client: &Client) -> Open {
    let mut stream = Open::new(client, "GET", &[], "");
    stream.begin();
    stream
}
