//! Many agents on one connection, as behind a load balancer, before servers with lists of a real size.

use super::{Ends, Gateway, SMALL, Size, world};
use proto::mcp::Era;
use serde_json::{Value, json};
use std::{sync::LazyLock, time::Duration};

/// Where the upstream has the long list.
pub const PATH: &str = "/fleet";
pub const AGENTS: usize = 100;
pub const SERVERS: usize = 8;
const TOOLS: usize = 48;
const VISIT_CALLS: usize = 20;
const VERSION: &str = "2025-11-25";
/// How often a call is tried while the node has no quota yet.
const FIRST_CALLS_MAX: usize = 100;

/// Each server's result of `tools/list`, about 69 KB.
pub static LIST: LazyLock<String> = LazyLock::new(|| {
    let sentence = "Says in some dozen words what this is for, and which values are accepted. ";
    let argument = json!({ "type": "string", "description": sentence });
    let properties = Value::from_iter((0..8).map(|n| (format!("argument_{n}"), argument.clone())));
    let names = (1..TOOLS).map(|n| format!("get_item_{n}"));
    let tools = names.chain([world::TOOL.into()]).map(|name| {
        let schema = json!({ "type": "object", "properties": properties });
        json!({ "name": name, "description": sentence.repeat(5), "inputSchema": schema })
    });
    json!({ "tools": Value::from_iter(tools) }).to_string()
});

pub struct Fleet {
    ends: Ends,
    _gateway: Gateway,
}

/// The headers of an agent in its session at `/mcp`.
pub struct Agent(String);

impl Fleet {
    pub fn start() -> Self {
        let size = Size {
            agents: AGENTS,
            servers: SERVERS,
            ..SMALL
        };
        let gateway = Gateway::start_with(size, false, Some(Era::Legacy));
        Self {
            ends: Ends::connect(gateway.address),
            _gateway: gateway,
        }
    }

    pub fn open(&mut self, agent: usize) -> Agent {
        let token = format!("Authorization: Bearer {}\r\n", world::token_of(agent));
        let client = json!({ "name": "bench", "version": "1" });
        let params =
            json!({ "protocolVersion": VERSION, "capabilities": {}, "clientInfo": client });
        let reply = self.request(&token, "initialize", &params);
        let session = reply
            .lines()
            .find(|line| line.starts_with("mcp-session-id"));
        let session = session.expect("a session");
        let headers = format!("{token}{session}\r\nMCP-Protocol-Version: {VERSION}\r\n");
        let initialized = r#"{"jsonrpc":"2.0","method":"notifications/initialized"}"#;
        self.send("POST", &headers, initialized);
        Agent(headers)
    }

    pub fn list(&mut self, agent: &Agent) {
        let reply = self.request(&agent.0, "tools/list", &json!({}));
        assert_eq!(reply.matches("inputSchema").count(), SERVERS * TOOLS);
    }

    pub fn call(&mut self, agent: &Agent) {
        let arguments = json!({ "prompt": "x".repeat(350), "width": 768, "height": 512 });
        let name = format!("{}_{}", world::SERVER, world::TOOL);
        let params = json!({ "name": name, "arguments": arguments });
        for _ in 0..FIRST_CALLS_MAX {
            let reply = self.request(&agent.0, "tools/call", &params);
            if reply.ends_with(r#""isError":false}}"#) {
                return;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!("every call was denied");
    }

    /// All that an agent does from its start to its end.
    pub fn visit(&mut self, agent: usize) {
        let agent = self.open(agent);
        self.list(&agent);
        (0..VISIT_CALLS).for_each(|_| self.call(&agent));
        self.send("DELETE", &agent.0, "");
    }

    fn request(&mut self, headers: &str, method: &str, params: &Value) -> String {
        let body = format!(r#"{{"jsonrpc":"2.0","id":1,"method":"{method}","params":{params}}}"#);
        self.send("POST", headers, &body)
    }

    fn send(&mut self, verb: &str, headers: &str, body: &str) -> String {
        self.ends.send(&format!(
            "{verb} /mcp HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/json\r\n\
             Accept: application/json, text/event-stream\r\n{headers}Content-Length: {}\r\n\r\n{body}",
            body.len()
        ))
    }
}
