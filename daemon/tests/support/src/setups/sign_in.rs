//! A gateway at which people sign in.

use crate::{Client, Gate, RealTime, Reply, ask, eventually, issuer::changed, send};
use daemon_base::{
    sign_in::{Departure, SignInError},
    view::View,
};
use daemon_core::auth::identity::{Arrival, Identities, SignIn};
use loadtest_server::Running;
use proto_ledger::limit::HashKey;
use serde_json::{Value, json};
use std::{net::SocketAddr, sync::Arc};
use url::{Position, Url};

pub const CALLBACK: &str = "http://127.0.0.1:1/callback";

/// Two nodes of one cluster, at which bob is revoked.
pub struct Nodes {
    pub view: Arc<View>,
    pub identities: [Identities; 2],
    pub runtime: RealTime,
}

impl Nodes {
    pub fn new(issuer: &str) -> Self {
        Self::with(issuer, &json!({}))
    }

    /// With further keys of `auth`.
    pub fn with(issuer: &str, keys: &Value) -> Self {
        let config = json!({
            "auth": changed(json!({ "issuer": issuer, "client_id": "gate", "client_secret": "a secret/with+signs" }), keys),
            "grants": [{ "id": "no", "who": { "sub": "bob" }, "revoked": true }],
        });
        Self {
            view: daemon_config::load_text(&config.to_string(), "/".as_ref(), 1)
                .unwrap()
                .view,
            identities: [(); 2].map(|()| Identities::new(None, &HashKey([7; 16]))),
            runtime: RealTime::default(),
        }
    }

    fn on(&self, node: usize) -> SignIn<'_> {
        SignIn::new(&self.identities[node], &self.view, CALLBACK).unwrap()
    }

    /// The dashboard's handlers must be `Send`.
    fn run<T>(&self, future: impl Future<Output = T> + Send) -> T {
        self.runtime.block_on(future)
    }

    pub fn begin(&self) -> Departure {
        for identities in &self.identities {
            let issuer = &self.view.auth.issuers[0];
            eventually("the issuer has answered", || {
                self.run(identities.metadata(issuer)).is_ok()
            });
        }
        self.run(self.on(0).begin("/grants")).unwrap()
    }

    pub fn finish(&self, url: &str, began: &Departure) -> Result<Arrival, SignInError> {
        let cookies = format!("other=1; {}", began.set_cookie.split(';').next().unwrap());
        self.run(self.on(1).finish(
            url.split_once('?').unwrap().1,
            &cookies,
            [127, 0, 0, 1].into(),
        ))
    }
}

/// The servers `s` and `t`, and the policies `open`, `quiet` (it denies `echo`) and `few` (five calls of `echo`).
pub fn config(server: &Running, auth: &Value, grants: &Value) -> String {
    let limits = json!([{ "counter": "c", "window": "366d", "max": 5, "scope": "grant" }]);
    let policy =
        |tools: Value| json!({ "inline": { "version": "1", "default": "allow", "tools": tools } });
    let policies = json!({
        "open": policy(json!({})),
        "quiet": { "inline": { "version": "1", "default": "deny", "tools": { "list_customers": {} } } },
        "few": policy(json!({ "echo": { "limits": limits } })),
    });
    let url = json!({ "url": server.url() });
    let servers = json!({ "s": url, "t": url });
    format!("servers: {servers}\npolicies: {policies}\nauth: {auth}\ngrants: {grants}\n")
}

/// One grant that gives everybody `s` under this policy.
pub fn staff(policy: &str) -> Value {
    json!([{ "id": "staff", "who": "everyone", "servers": { "s": policy } }])
}

pub fn origin(gate: &Gate) -> String {
    format!("http://{}", gate.address)
}

pub fn client(gate: &Gate, path: &str, token: &str) -> Client {
    Client {
        address: gate.address,
        path: path.into(),
        token: token.into(),
        session: None,
    }
}

/// A call of `echo` at `/mcp/s`.
pub fn echo(gate: &Gate, token: &str) -> Reply {
    client(gate, "/mcp/s", token).call("echo", json!({}))
}

/// Waits until the node has keys of all its issuers.
pub fn has_keys(gate: &Gate) {
    eventually("it has keys", || {
        let status = ask(gate, &["status", "--json"]).stdout;
        let status: Value = serde_json::from_slice(&status).unwrap_or_default();
        let issuers = status["issuers"].as_array();
        issuers.is_some_and(|issuers| issuers.iter().all(|issuer| issuer["keys"] != 0))
    });
}

pub fn start(config: &str) -> Gate {
    let gate = Gate::start(config);
    has_keys(&gate);
    gate
}

/// `headers` are whole lines.
pub fn request(verb: &str, url: &str, headers: &str, body: &str) -> Reply {
    let url = Url::parse(url).unwrap();
    let address: SocketAddr = url.authority().parse().unwrap();
    assert!(address.ip().is_loopback(), "{url}");
    let (target, length) = (&url[Position::BeforePath..], body.len());
    let head = format!(
        "{verb} {target} HTTP/1.1\r\nHost: {address}\r\nContent-Length: {length}\r\n{headers}\r\n"
    );
    send(address, head + body)
}

pub fn get(url: &str) -> Reply {
    request("GET", url, "", "")
}

#[track_caller]
pub fn json_of(reply: &Reply) -> Value {
    serde_json::from_slice(&reply.body).unwrap_or_else(|_| panic!("{reply:?}"))
}

/// A field of a URL's query.
pub fn field(url: &str, name: &str) -> Option<String> {
    let url = Url::parse(url).unwrap();
    let found = url.query_pairs().find(|(own, _)| own == name);
    found.map(|(_, value)| value.into_owned())
}

/// Makes so many calls, and returns how many of them were allowed.
pub fn allowed(client: &Client, tool: &str, calls: usize) -> usize {
    let replies = (0..calls).map(|_| client.call(tool, json!({})));
    replies
        .filter(|reply| reply.status == 200 && reply.denial().is_none())
        .count()
}
