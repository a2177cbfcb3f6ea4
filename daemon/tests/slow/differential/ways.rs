//! The ways from a client to the scripted servers of one case.

use super::{case::Case, link::Link, server::ScriptedServer};
use daemon_tests_support::*;
use serde_json::json;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Way {
    Direct,
    OwnPath,
    Merged,
    CallTool,
    Sse,
    MergedSse,
    Connect,
    /// `wrap --upstream` or `wrap -- command`, as the server is.
    Wrap,
}

impl Way {
    /// The ways through Tollgate that a case can take. Each is the first for some seeds, and meets a fresh gateway.
    pub fn of(case: &Case) -> Vec<Self> {
        let mut ways = vec![
            Self::OwnPath,
            Self::Merged,
            Self::CallTool,
            Self::Connect,
            Self::Wrap,
        ];
        if !case.is_modern {
            ways.extend([Self::Sse, Self::MergedSse]);
        }
        let first = case.seed as usize % ways.len();
        ways.rotate_left(first);
        ways
    }

    pub fn is_merged(self) -> bool {
        matches!(self, Self::Merged | Self::CallTool | Self::MergedSse)
    }

    pub fn is_streamable_http(self) -> bool {
        matches!(self, Self::OwnPath | Self::Merged | Self::CallTool)
    }
}

/// The servers `s` and `t`, behind a gateway whose policy allows everything.
pub struct Stage<'a> {
    case: &'a Case,
    pub servers: [Arc<ScriptedServer>; 2],
    gate: Gate,
    token: Token,
}

impl<'a> Stage<'a> {
    pub fn start(case: &'a Case) -> Self {
        let servers = ["s", "t"].map(|name| ScriptedServer::start(name, case));
        let token = new_token();
        let policy = json!({ "version": "1", "default": "allow" });
        let mut config = json!({
            "endpoints": { "found": { "search": true } },
            "policies": { "all": { "inline": policy } },
            "grants": [{ "id": "g", "token_sha256": token.sha256, "servers": { "s": "all", "t": "all" } }],
            "bounds": { "reply_bytes": format!("{}KiB", case.reply_bytes >> 10) },
        });
        for server in &servers {
            let [program, args @ ..] = server.command();
            let mut entry = match case.is_command {
                true => json!({ "command": program, "args": args, "same_user": true }),
                false => json!({ "url": server.url() }),
            };
            if case.hears_roots {
                entry["roots"] = "client".into();
            }
            config["servers"][server.name] = entry;
        }
        let sections = config.as_object().unwrap().iter();
        let config: String = sections
            .map(|(key, value)| format!("{key}: {value}\n"))
            .collect();
        let gate = Gate::start(&config);
        std::fs::write(gate.path("policy.json"), policy.to_string()).unwrap();
        Self {
            case,
            servers,
            gate,
            token,
        }
    }

    /// A new client's link to this server, or to both.
    pub fn link(&self, way: Way, server: &ScriptedServer) -> Link {
        let is_modern = self.case.is_modern;
        let at = |endpoint: &str| self.gate.client(endpoint, &self.token);
        let mut tollgate = program(tollgate_binary());
        tollgate.env("XDG_STATE_HOME", self.gate.path("home"));
        match way {
            Way::Direct if self.case.is_command => {
                let [program, args @ ..] = server.command();
                Link::lines(daemon_tests_support::program(program).args(args), is_modern)
            }
            Way::Direct => Link::http(
                Client {
                    address: server.address,
                    ..at("")
                },
                is_modern,
            ),
            Way::OwnPath => Link::http(at(server.name), is_modern),
            Way::Merged => Link::http(
                Client {
                    path: "/mcp".into(),
                    ..at("")
                },
                is_modern,
            ),
            Way::CallTool => Link::http(at("found"), is_modern),
            Way::Sse => Link::sse(at(&format!("{}/sse", server.name))),
            Way::MergedSse => Link::sse(at("sse")),
            Way::Connect => {
                let url = format!("http://{}/mcp/{}", self.gate.address, server.name);
                tollgate
                    .args(["connect", &url])
                    .env("TOLLGATE_URL", &url)
                    .env("TOLLGATE_TOKEN", &self.token.text);
                Link::lines(&mut tollgate, is_modern)
            }
            Way::Wrap => {
                tollgate
                    .args(["wrap", "--policy"])
                    .arg(self.gate.path("policy.json"));
                match self.case.is_command {
                    true => tollgate.arg("--").args(server.command()),
                    false => tollgate.args(["--upstream", &server.url()]),
                };
                Link::lines(&mut tollgate, is_modern)
            }
        }
    }
}
