//! Every way in to one remote server.

use crate::{
    Client, Gate, Token, calls::config, eventually, legacy_server::Server, new_token, piped::Piped,
    program, tollgate_binary,
};
use serde_json::{Value, json};
use std::process::Command;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    OwnPath,
    /// A client of 2026-07-28 at the server's own path.
    Bridge,
    Merged,
    Wrap,
    /// `connect` with the server's own URL.
    Connect,
}

const WAYS: [Way; 5] = [
    Way::OwnPath,
    Way::Bridge,
    Way::Merged,
    Way::Wrap,
    Way::Connect,
];

/// A gateway before the server `s`, and the same keys as flags. The policy hides `delete_account`.
pub struct Setup {
    pub gate: Gate,
    pub token: Token,
    pub server: Value,
    pub env: Vec<(String, String)>,
}

impl Setup {
    pub fn new(server: Value) -> Self {
        Self::with_env(server, &[])
    }

    pub fn with_env(server: Value, env: &[(&str, &str)]) -> Self {
        let env: Vec<_> = env
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect();
        let token = new_token();
        let config = config(&json!({ "s": server }), &json!({}), &[&token]) + "runtimes: 1\n";
        let gate = Gate::start_by(tollgate_with(&env), &config);
        let policy = json!({ "version": "1", "default": "allow", "hide": ["delete_account"] });
        std::fs::write(gate.path("policy.json"), policy.to_string()).unwrap();
        Self {
            gate,
            token,
            server,
            env,
        }
    }

    /// A command that ends with the server's URL and flags, or with its command.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = tollgate_with(&self.env);
        command.current_dir(self.gate.dir.path()).args(arguments);
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        if let Some(arguments) = self.server["args"].as_array() {
            command
                .args(["--", &text(&self.server["command"])])
                .args(arguments.iter().map(text));
            return command;
        }
        command.arg(text(&self.server["url"]));
        for key in ["transport", "proxy", "ca_file", "cert_file", "key_file"] {
            if let Some(value) = self.server.get(key) {
                command.args([format!("--{}", key.replace('_', "-")), text(value)]);
            }
        }
        command
    }

    /// A client that has sent nothing yet.
    pub fn agent(&self, way: Way) -> Agent {
        let wrap = [
            "wrap",
            "--policy",
            "policy.json",
            "--state",
            "state",
            "--upstream",
        ];
        let lines = |arguments: &[&str]| Link::Lines(Piped::start(&mut self.command(arguments)));
        let link = match way {
            Way::OwnPath | Way::Bridge => Link::Http(self.gate.client("s", &self.token)),
            Way::Merged => Link::Http(self.gate.client("", &self.token)),
            Way::Wrap if self.server["url"].is_null() => lines(&wrap[..5]),
            Way::Wrap => lines(&wrap),
            Way::Connect => lines(&["connect"]),
        };
        Agent { way, link }
    }

    /// A client on each way, after its handshake.
    pub fn agents(&self) -> impl Iterator<Item = Agent> {
        let ways = WAYS
            .into_iter()
            .filter(|way| *way != Way::Connect || self.server["url"].is_string());
        ways.map(|way| self.agent(way).greeted())
    }

    /// Whether `tools` and `check --live` succeed, and what they print.
    pub fn listings(&self) -> [(bool, String); 2] {
        let mut check = tollgate_with(&self.env);
        check
            .args(["check", "--live"])
            .arg(self.gate.path("tollgate.yaml"));
        [self.command(&["tools"]), check].map(|mut command| {
            let output = command.output().unwrap();
            let text = [output.stdout, output.stderr].concat();
            (
                output.status.success(),
                String::from_utf8_lossy(&text).into_owned(),
            )
        })
    }

    #[track_caller]
    pub fn works_on_every_way(&self) {
        for mut agent in self.agents() {
            assert!(
                agent.tools().contains(&"echo".to_owned()),
                "{:?}",
                agent.way
            );
            assert_eq!(agent.text("echo"), "done", "{:?}", agent.way);
        }
        for (succeeded, text) in self.listings() {
            assert!(succeeded && text.contains("echo"), "{text}");
        }
    }

    /// The sentence is in the gateway's log, in the error of `wrap`, and in what the listings print.
    #[track_caller]
    pub fn fails_with(&self, sentence: &str) {
        let reply = self.agent(Way::OwnPath).hello();
        assert!(reply["error"].is_object(), "{reply}");
        eventually(sentence, || self.gate.log().contains(sentence));
        let reply = self.agent(Way::Wrap).hello().to_string();
        assert!(reply.contains(sentence), "{reply}");
        for (succeeded, text) in self.listings() {
            assert!(!succeeded && text.contains(sentence), "{text}");
        }
    }
}

/// The binary with these variables, and with no proxy of this machine.
pub fn tollgate_with(env: &[(String, String)]) -> Command {
    let mut command = program(tollgate_binary());
    for name in ["http_proxy", "https_proxy", "no_proxy"] {
        command.env_remove(name).env_remove(name.to_uppercase());
    }
    command.envs(env.iter().cloned());
    command
}

/// Half of a surrogate pair is legal in JavaScript's strings, and not in Rust's.
fn whole_pairs(json: &str) -> String {
    json.replace(r"\ud83d", r"\ufffd")
}

pub enum Link {
    Http(Client),
    Lines(Piped),
}

pub struct Agent {
    pub way: Way,
    pub link: Link,
}

impl Agent {
    pub fn hello(&mut self) -> Value {
        match &mut self.link {
            Link::Http(client) if self.way == Way::Bridge => {
                client.modern("server/discover", json!({})).message()
            }
            Link::Http(client) => client.initialize("2025-11-25").message(),
            Link::Lines(piped) => {
                let hello = json!({ "protocolVersion": "2025-11-25", "capabilities": {}, "clientInfo": { "name": "t", "version": "1" } });
                piped.send(
                    json!({ "jsonrpc": "2.0", "id": 7, "method": "initialize", "params": hello }),
                );
                let reply: Value = serde_json::from_str(&whole_pairs(&piped.line())).unwrap();
                if reply["result"].is_object() {
                    piped.send(json!({ "jsonrpc": "2.0", "method": "notifications/initialized" }));
                }
                reply
            }
        }
    }

    pub fn greeted(mut self) -> Self {
        let reply = self.hello();
        assert!(reply["result"].is_object(), "{:?}: {reply}", self.way);
        self
    }

    /// The response, read as the TypeScript SDK reads it. Other messages before it are skipped.
    pub fn request(&mut self, method: &str, params: Value) -> Value {
        let text = match &mut self.link {
            Link::Http(client) if self.way == Way::Bridge => client.modern(method, params).text(),
            Link::Http(client) => client.legacy(method, params).text(),
            Link::Lines(piped) => {
                piped
                    .send(json!({ "jsonrpc": "2.0", "id": 7, "method": method, "params": params }));
                std::iter::repeat_with(|| piped.line())
                    .find(|line| line.contains(r#""id":7"#))
                    .unwrap()
            }
        };
        let text = whole_pairs(&text);
        let messages = text.lines().map(|line| {
            line.trim_start_matches("data:")
                .trim_start_matches([' ', '\u{feff}'])
        });
        let mut responses = messages
            .filter_map(|line| serde_json::from_str::<Value>(line).ok())
            .filter(|message| message.get("id").is_some());
        let response = responses
            .next()
            .unwrap_or_else(|| panic!("{:?}: {text}", self.way));
        assert_eq!(responses.next(), None, "{:?}: {text}", self.way);
        response
    }

    pub fn call(&mut self, tool: &str) -> Value {
        let prefix = if self.way == Way::Merged { "s_" } else { "" };
        self.request(
            "tools/call",
            json!({ "name": format!("{prefix}{tool}"), "arguments": {} }),
        )
    }

    pub fn text(&mut self, tool: &str) -> String {
        let reply = self.call(tool);
        let text = reply["result"]["content"][0]["text"].as_str();
        text.unwrap_or_else(|| panic!("{:?}: {reply}", self.way))
            .to_owned()
    }

    /// The server's own names.
    pub fn tools(&mut self) -> Vec<String> {
        let reply = self.request("tools/list", json!({}));
        let tools = reply["result"]["tools"]
            .as_array()
            .unwrap_or_else(|| panic!("{:?}: {reply}", self.way));
        tools
            .iter()
            .map(|tool| {
                tool["name"]
                    .as_str()
                    .unwrap()
                    .trim_start_matches("s_")
                    .to_owned()
            })
            .collect()
    }
}

pub const PASSWORD: &str = "s3cret-word";

pub fn before(server: &Server) -> Setup {
    Setup::new(json!({ "url": server.url() }))
}
