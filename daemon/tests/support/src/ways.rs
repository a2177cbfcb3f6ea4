//! Every way by which a client's message reaches a server, behind one interface.

use crate::{
    approver::Approver,
    calls::{Open, command, only},
    piped::Piped,
    *,
};
use loadtest_server::{Eras, Running};
use serde_json::{Value, json};

/// How a client reaches a gateway, or does without one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    OwnPath,
    Merged,
    CallTool,
    Sse,
    Connect,
    Wrap,
}

#[derive(Clone, Copy, Debug)]
pub struct Way {
    pub entry: Entry,
    pub is_modern: bool,
    /// `both`, `legacy` and `modern` are at a URL and speak these eras; `command` is started.
    pub server: &'static str,
}

const fn way(entry: Entry, is_modern: bool, server: &'static str) -> Way {
    Way {
        entry,
        is_modern,
        server,
    }
}

pub const WAYS: [Way; 16] = [
    way(Entry::OwnPath, true, "both"),
    way(Entry::OwnPath, false, "both"),
    // The bridge, in both directions.
    way(Entry::OwnPath, true, "legacy"),
    way(Entry::OwnPath, false, "modern"),
    way(Entry::OwnPath, true, "command"),
    way(Entry::OwnPath, false, "command"),
    way(Entry::Merged, true, "both"),
    way(Entry::Merged, false, "legacy"),
    way(Entry::CallTool, true, "both"),
    way(Entry::Sse, false, "both"),
    way(Entry::Connect, true, "both"),
    way(Entry::Connect, false, "both"),
    way(Entry::Wrap, true, "both"),
    way(Entry::Wrap, false, "both"),
    way(Entry::Wrap, true, "command"),
    way(Entry::Wrap, false, "command"),
];

/// A gateway with a grant for each policy and way, so that none shares a counter with another.
pub struct World {
    pub gate: Gate,
    servers: [(&'static str, Running); 3],
    policies: Vec<Value>,
    tokens: Vec<Token>,
    hold: String,
}

impl World {
    pub fn start(policies: Vec<Value>) -> Self {
        Self::holding(policies, "0s")
    }

    /// With this time for which a call waits for a person.
    pub fn holding(policies: Vec<Value>, hold: &str) -> Self {
        Self::with(policies, hold, "")
    }

    /// With `more` at the end of the gateway's configuration.
    pub fn with(policies: Vec<Value>, hold: &str, more: &str) -> Self {
        let servers = [
            ("both", only(Eras::Both)),
            ("legacy", only(Eras::Legacy)),
            ("modern", only(Eras::Modern)),
        ];
        let mut config = json!({
            "servers": { "command": command() },
            "approvals": { "hold": hold },
            "endpoints": { "found": { "search": true } },
        });
        config["servers"]["command"]["processes_max"] = 64.into();
        for (name, server) in &servers {
            config["servers"][name] = json!({ "url": server.url() });
        }
        let (mut tokens, mut grants) = (Vec::new(), Vec::new());
        for (at, policy) in policies.iter().enumerate() {
            config["policies"][format!("p{at}")] = json!({ "inline": policy });
            for way in WAYS {
                let (token, id) = (new_token(), format!("g{}", tokens.len()));
                let servers = json!({ way.server: format!("p{at}") });
                grants.push(json!({ "id": id, "token_sha256": token.sha256, "servers": servers }));
                tokens.push(token);
            }
        }
        config["grants"] = grants.into();
        let sections = config.as_object().unwrap().iter();
        let config: String = sections
            .map(|(key, value)| format!("{key}: {value}\n"))
            .collect();
        Self {
            gate: Gate::start(&(config + more)),
            servers,
            policies,
            tokens,
            hold: hold.to_owned(),
        }
    }

    /// The server at the end of a way, unless it is a command.
    pub fn server(&self, way: Way) -> Option<&Running> {
        let found = self.servers.iter().find(|(name, _)| *name == way.server);
        found.map(|(_, server)| server)
    }

    /// A client under each way in turn, with the policy of this index.
    pub fn agents(&self, policy: usize) -> impl Iterator<Item = Agent> {
        (0..WAYS.len()).map(move |way| self.agent(policy, way))
    }

    /// A client under the way with this index in [`WAYS`].
    pub fn agent(&self, policy: usize, index: usize) -> Agent {
        let (way, grant) = (WAYS[index], policy * WAYS.len() + index);
        let client = |endpoint: &str| self.gate.client(endpoint, &self.tokens[grant]);
        let mut tollgate = program(tollgate_binary());
        let mut approver = Approver::at(&self.gate);
        let link = match way.entry {
            Entry::OwnPath => Link::Http(client(way.server)),
            Entry::Merged => Link::Http(client("")),
            Entry::CallTool => Link::Http(client("found")),
            Entry::Sse => {
                let mut client = client(&format!("{}/sse", way.server));
                let mut stream = Open::new(&client, "GET", &[], "");
                client.path = stream.messages_path(&client.path);
                Link::Sse(client, stream)
            }
            Entry::Connect => {
                let url = format!("http://{}/mcp/{}", self.gate.address, way.server);
                tollgate.args(["connect", &url]).env("TOLLGATE_URL", &url);
                Link::Lines(Piped::start(
                    tollgate.env("TOLLGATE_TOKEN", &self.tokens[grant].text),
                ))
            }
            Entry::Wrap => {
                let file = self.gate.path(&format!("policy-{grant}.json"));
                std::fs::write(&file, self.policies[policy].to_string()).unwrap();
                tollgate
                    .args(["wrap", "--hold", &self.hold, "--state"])
                    .arg(file.with_extension("state"));
                approver = Approver::Directory(file.with_extension("state"));
                tollgate.env("XDG_STATE_HOME", file.with_extension("home"));
                tollgate.arg("--policy").arg(file);
                match self.server(way) {
                    Some(server) => tollgate.args(["--upstream", &server.url()]),
                    None => tollgate.args(["--", tollgate_binary(), "demo", "server", "--stdio"]),
                };
                Link::Lines(Piped::start(&mut tollgate))
            }
        };
        let mut agent = Agent {
            way,
            approver,
            link,
        };
        if !way.is_modern {
            let hello = json!({ "protocolVersion": "2025-11-25", "capabilities": {}, "clientInfo": { "name": "t", "version": "1" } });
            let reply = agent.request("initialize", hello);
            assert!(reply["result"].is_object(), "{way:?}: {reply}");
        }
        agent
    }
}

enum Link {
    Http(Client),
    Sse(Client, Open),
    Lines(Piped),
}

pub struct Agent {
    pub way: Way,
    /// Who answers its held calls.
    pub approver: Approver,
    link: Link,
}

impl Agent {
    /// Sends a request with the server's own names, and returns the response; an HTTP error without one becomes `{"status": …}`.
    pub fn request(&mut self, mut method: &str, mut params: Value) -> Value {
        let way = self.way;
        if let (Entry::Merged | Entry::CallTool, Some(name)) = (way.entry, params["name"].as_str())
        {
            params["name"] = format!("{}_{name}", way.server).into();
        }
        if way.entry == Entry::CallTool && method == "tools/call" {
            params["arguments"] =
                json!({ "name": params["name"], "arguments": params["arguments"] });
            params["name"] = "call_tool".into();
        } else if way.entry == Entry::CallTool && method == "tools/list" {
            method = "tools/call";
            params =
                json!({ "name": "find_tools", "arguments": { "query": "echo delete account" } });
        }
        let name = params["name"].as_str().map(str::to_owned);
        let mut message = json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
        let mut headers = Vec::new();
        if way.is_modern {
            let meta = &mut message["params"]["_meta"];
            meta["io.modelcontextprotocol/protocolVersion"] = "2026-07-28".into();
            let capabilities = &mut meta["io.modelcontextprotocol/clientCapabilities"];
            if capabilities.is_null() {
                *capabilities = json!({});
            }
            headers = vec![
                ("MCP-Protocol-Version", "2026-07-28"),
                ("Mcp-Method", method),
            ];
            headers.extend(name.as_deref().map(|name| ("Mcp-Name", name)));
        }
        let body = message.to_string();
        match &mut self.link {
            Link::Http(client) => {
                let reply = client.request("POST", &headers, body.as_bytes());
                if let Some(session) = reply.header("mcp-session-id") {
                    client.session = Some(session.to_owned());
                }
                (reply.messages().pop()).unwrap_or_else(|| json!({ "status": reply.status }))
            }
            Link::Sse(client, stream) => {
                assert_eq!(client.post(body.as_bytes()).status, 202);
                stream.next()
            }
            Link::Lines(piped) => {
                piped.send(body);
                piped.receive()
            }
        }
    }

    pub fn call(&mut self, tool: &str, arguments: Value) -> Value {
        self.request(
            "tools/call",
            json!({ "name": tool, "arguments": arguments }),
        )
    }
}
