//! `tollgate demo`: the gateway before a server of its own, with the shipped policies and ready grants.

mod agents;

use crate::server::Server;
use agents::AGENTS;
use anyhow::{Context as _, bail, ensure};
use cluster_platform::sys::DirBuilderExt as _;
use daemon_base::{clock, file::new_file, hash::hash_token, logs};
use daemon_console::Showcase;
use daemon_core::servers::spawner::Spawner;
use loadtest_server::{Options, Running, Upstream};
use proto::{admin::control::Put, grant::encode_token};
use proto_ledger::control::Kind;
use serde_json::{Map, Value, json};
use std::{
    fmt::Write as _,
    fs::{self, DirBuilder},
    io::{self, IsTerminal as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::ExitCode,
};

/// The gateway's port unless it is taken.
const PORT: u16 = 8080;

/// The file in the demo's directory that has what does not fit on the first screen.
const EXAMPLES: &str = "examples.txt";

/// Arguments of `tollgate demo`.
#[derive(Debug, clap::Args)]
pub struct DemoArgs {
    /// Port of the gateway on 127.0.0.1; 0 takes a free one [default: 8080, or a free one where that is taken]
    #[arg(short, long)]
    port: Option<u16>,
    /// Write the grants to this file, `NAME TOKEN` a line, as `tollgate-loadtest --grants` reads them
    #[arg(long, value_name = "FILE")]
    grants_file: Option<PathBuf>,
    #[command(subcommand)]
    only: Option<Only>,
}

#[derive(Debug, clap::Subcommand)]
enum Only {
    /// Start only the demo's MCP server, without a gateway before it
    Server(loadtest_server::cli::Args),
}

/// An endpoint of the demo: its name, the shipped policy before it, what that shows.
struct Endpoint {
    name: &'static str,
    document: &'static str,
    shows: &'static str,
}

macro_rules! endpoints {
    ($($name:literal $policy:literal $shows:literal;)+) => {
        /// All of them are in front of the same server, so that only the policy differs.
        const ENDPOINTS: &[Endpoint] = &[$(Endpoint {
            name: $name,
            document: include_str!(concat!("../../../config/policies/", $policy)),
            shows: $shows,
        }),+];
    };
}

endpoints! {
    "images" "generate_image.yaml" "catalogue: generate_image, 30 a minute";
    "flux" "flux_generate_image.yaml" "catalogue: flux_generate_image, 30 a minute";
    "flux-edit" "flux_edit_image.yaml" "catalogue: flux_edit_image, 30 a minute";
    "img2img" "img2img.json" "native: img2img, 30 a minute, and nothing else";
    "inpaint" "inpaint.json" "native: inpaint, 30 a minute, and nothing else";
    "rolling" "rolling.yaml" "native: generate_image, 30 in any minute, and nothing else";
    "payments" "payments.json" "native: charges validated and budgeted by the day";
    "back-office" "payments.yaml" "Intercept: charges capped, deletions denied or hidden";
}

/// An endpoint with a server of its own, whose description of `send_email` changes after the first `read_inbox`.
const MAIL: Endpoint = Endpoint {
    name: "mail",
    document: include_str!("demo/mail.yaml"),
    shows: "native: cards masked, and outside mail waits after read_inbox",
};

const GRANTS: [&str; 2] = ["agent-a", "agent-b"];

/// The tools of the demo's server: those that policies speak of, and a few to play with.
const TOOLS: &[&str] = &[
    "flux_generate_image",
    "flux_edit_image",
    "generate_image",
    "img2img",
    "inpaint",
    "create_charge",
    "list_customers",
    "delete_customer",
    "delete_account",
    "echo",
    "slow",
    "progress",
    "fail",
];

/// Runs `tollgate demo`.
pub fn run(args: DemoArgs) -> anyhow::Result<ExitCode> {
    if let Some(Only::Server(args)) = args.only {
        loadtest_server::cli::run(args)?;
        return Ok(ExitCode::SUCCESS);
    }
    let (server, mailbox) = (
        start_server(TOOLS)?,
        start_server(&["read_inbox", "send_email"])?,
    );
    let scratch = Scratch::make()?;
    let tokens = GRANTS.map(|_| encode_token(&clock::random()));
    if let Some(path) = &args.grants_file {
        write_grants(path, &tokens)
            .with_context(|| format!("cannot write the grants to {}", path.display()))?;
    }
    let port = args
        .port
        .unwrap_or_else(|| if is_free(PORT) { PORT } else { 0 });
    let loaded = match daemon_config::load_text(&configuration(port, &scratch.0), &scratch.0, 1) {
        Ok(loaded) => loaded,
        Err(problems) => {
            let problems: Vec<String> = problems.iter().map(ToString::to_string).collect();
            bail!(
                "the demo's configuration is refused:\n{}",
                problems.join("\n")
            );
        }
    };
    logs::init(&loaded.settings.log)?;
    let showcase = Showcase::bind().context("cannot open the dashboard")?;
    let (link, audience) = (showcase.url(), showcase.audience());
    let gateway = Server::new(loaded, None, Spawner::default())
        .context("cannot start the gateway")?
        .with_showcase(showcase);
    let address = gateway.addresses().first().copied();
    let address = address.context("the gateway has no listener")?;
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let agent_tokens = AGENTS.map(|_| encode_token(&clock::random()));
    let documents = documents(&server.url(), &mailbox.url(), &tokens, &agent_tokens);
    let socket = scratch.0.join("admin.sock");
    let mut text = welcome(address, &scratch.0, &tokens);
    let examples = examples(address, &tokens[0]);
    // A terminal gets what fits on one screen. Scripts read the endpoints from the output.
    if !io::stdout().is_terminal() {
        text = format!("{text}\n{examples}");
    }
    new_file(&scratch.0.join(EXAMPLES), 0o600)
        .and_then(|mut file| file.write_all(examples.as_bytes()))
        .context("cannot write the demo's examples")?;
    let (failed, failure) = std::sync::mpsc::channel();
    // The gateway also stops when the last sender is gone.
    let stop_early = stop.clone();
    // The admin API answers only after the gateway has said that it is ready.
    let prepare = move || match furnish(&socket, documents) {
        Ok(()) => {
            print!(
                "{text}\nThe dashboard, where simulated agents begin to work when you open it\n\n  {link}\n"
            );
            agents::start(address, &agent_tokens, audience);
        }
        Err(error) => drop((failed.send(error), stop_early.send(true))),
    };
    let code = gateway.run(stopped, || drop(std::thread::spawn(prepare)))?;
    match failure.try_recv() {
        Ok(error) => Err(error.context("cannot set the demo up")),
        Err(_) => Ok(code),
    }
}

fn start_server(tools: &[&str]) -> anyhow::Result<Running> {
    Upstream::start(Options {
        name: "tollgate-demo".into(),
        tools: tools.iter().map(ToString::to_string).collect(),
        ..Options::default()
    })
    .context("cannot start the demo's server")
}

/// A server, a policy or a grant: its name and its text.
type Document = (Kind, &'static str, String);

/// Puts servers, policies and grants into the cluster, where the dashboard can change them.
fn furnish(socket: &Path, documents: Vec<Document>) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    for (kind, name, text) in documents {
        let request = Put {
            kind,
            name: name.to_owned(),
            if_version: None,
            allow_shadow: false,
        };
        let written =
            runtime.block_on(daemon_api::client::call_with(socket, &request, text.into()))?;
        ensure!(written.active, "`{name}` did not become active");
    }
    Ok(())
}

/// For its owner's eyes alone: tokens let their holder in.
fn write_grants(path: &Path, tokens: &[String]) -> io::Result<()> {
    let mut file = new_file(path, 0o600)?;
    for (id, token) in GRANTS.iter().zip(tokens) {
        writeln!(file, "{id} {token}")?;
    }
    Ok(())
}

fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
}

/// A directory for the audit file and the admin socket, removed at the end.
struct Scratch(PathBuf);

impl Scratch {
    fn make() -> anyhow::Result<Self> {
        let random = u64::from_le_bytes(clock::random());
        let dir = std::env::temp_dir().join(format!("tollgate-demo-{random:016x}"));
        DirBuilder::new()
            .mode(0o700)
            .create(&dir)
            .with_context(|| format!("cannot make {}", dir.display()))?;
        Ok(Self(dir))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// In an order in which each finds what it names.
fn documents(
    upstream: &str,
    mailbox: &str,
    tokens: &[String],
    agent_tokens: &[String],
) -> Vec<Document> {
    let grant = |token: &String, servers: &[(&str, &str)], label: &str| {
        let servers = servers
            .iter()
            .map(|(server, policy)| ((*server).to_owned(), json!(policy)));
        let servers: Map<String, Value> = servers.collect();
        let hash = hash_token(token.as_bytes()).to_string();
        json!({"token_sha256": hash, "label": label, "servers": servers})
    };
    let mut documents = Vec::new();
    let endpoints = ENDPOINTS.iter().map(|endpoint| (endpoint, upstream));
    for (endpoint, url) in endpoints.chain([(&MAIL, mailbox)]) {
        let mut server = json!({"url": url});
        for (_, tool, price) in agents::PRICES.iter().filter(|own| own.0 == endpoint.name) {
            server["prices"][tool] = json!(price);
        }
        documents.push((Kind::Server, endpoint.name, server.to_string()));
        documents.push((Kind::Policy, endpoint.name, endpoint.document.to_owned()));
    }
    for (name, document) in agents::POLICIES {
        documents.push((Kind::Policy, name, document.to_owned()));
    }
    let all: Vec<_> = ENDPOINTS
        .iter()
        .chain([&MAIL])
        .map(|e| (e.name, e.name))
        .collect();
    for (id, token) in GRANTS.into_iter().zip(tokens) {
        documents.push((
            Kind::Grant,
            id,
            grant(token, &all, "Yours to try").to_string(),
        ));
    }
    for (agent, token) in AGENTS.iter().zip(agent_tokens) {
        let mut grant = grant(token, agent.servers, agent.label);
        if let Some(max) = agent.budget {
            grant["budget"] = json!({"max": max, "window": "hour"});
        }
        documents.push((Kind::Grant, agent.id, grant.to_string()));
    }
    documents
}

fn configuration(port: u16, dir: &Path) -> String {
    json!({
        "listeners": [{"address": SocketAddr::from((Ipv4Addr::LOCALHOST, port))}],
        "bounds": {"drain_delay": "0s", "drain_timeout": "2s"},
        "audit": {"sink": {"file": {"path": dir.join("audit.jsonl")}}},
        "admin": {"socket": dir.join("admin.sock")},
        "cluster": {"data_dir": dir.join("node")},
        "log": {"level": "warn"},
    })
    .to_string()
}

/// A request in the modern era.
fn request_body(method: &str, mut params: Value) -> Value {
    params["_meta"] = json!({
        "io.modelcontextprotocol/protocolVersion": "2026-07-28",
        "io.modelcontextprotocol/clientCapabilities": {},
    });
    json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
}

fn call_body(tool: &str, arguments: Value) -> Value {
    request_body("tools/call", json!({"name": tool, "arguments": arguments}))
}

/// A line for a shell that makes this call.
fn curl(address: SocketAddr, endpoint: &str, token: &str, tool: &str, arguments: Value) -> String {
    let body = call_body(tool, arguments);
    format!(
        "curl -s http://{address}/mcp/{endpoint} \\\n  \
         -H 'Authorization: Bearer {token}' \\\n  \
         -H 'Content-Type: application/json' -H 'Accept: application/json, text/event-stream' \\\n  \
         -H 'MCP-Protocol-Version: 2026-07-28' -H 'Mcp-Method: tools/call' -H 'Mcp-Name: {tool}' \\\n  \
         -d '{body}'"
    )
}

fn welcome(address: SocketAddr, dir: &Path, tokens: &[String; 2]) -> String {
    let mut out = String::from(
        "Tollgate demo: the gateway is in front of a demo MCP server. Ctrl-C ends it.\n\nGrants\n",
    );
    for (id, token) in GRANTS.iter().zip(tokens) {
        let _ = writeln!(out, "  {id}  {token}");
    }
    let [image, limited] = ["images", "rolling"].map(|endpoint| {
        let prompt = json!({"prompt": "a tollgate in the fog"});
        curl(address, endpoint, &tokens[0], "generate_image", prompt)
    });
    let dir = dir.display();
    let _ = write!(
        out,
        "\nCall a tool\n\n{image}\n\n\
         See a limit: the 31st call within any 60 seconds is denied\n\n\
         for n in $(seq 31); do {limited}; echo; done\n\n\
         Every request leaves a line in {dir}/audit.jsonl\n\
         What is used up:  tollgate limits show --socket {dir}/admin.sock\n\
         What it has cost:  tollgate usage --socket {dir}/admin.sock\n\
         Rules, masks and your own client:  cat {dir}/{EXAMPLES}\n"
    );
    out
}

fn examples(address: SocketAddr, token: &str) -> String {
    let mut out = String::from("Endpoints\n");
    for endpoint in ENDPOINTS.iter().chain([&MAIL]) {
        let url = format!("http://{address}/mcp/{}", endpoint.name);
        let _ = writeln!(out, "  {url:<38} {}", endpoint.shows);
    }
    let charge = json!({"amount": 90_000, "currency": "usd", "customer_id": "c1"});
    let charge = curl(address, "payments", token, "create_charge", charge);
    let inbox = curl(address, "mail", token, "read_inbox", json!({}));
    let client = json!({"mcpServers": {"images": {
        "type": "http",
        "url": format!("http://{address}/mcp/images"),
        "headers": {"Authorization": format!("Bearer {token}")},
    }}});
    let _ = write!(
        out,
        "\nSee a rule: a charge that is too large\n\n{charge}\n\n\
         See a mask: the card number in this mail does not reach the agent\n\n{inbox}\n\n\
         For an MCP client's configuration\n\n{client:#}\n"
    );
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_endpoint_loads_with_its_shipped_policy_and_all_dialects_are_in_use() {
        for endpoint in ENDPOINTS {
            let policy = proto::policy::dialect::load(endpoint.document).unwrap();
            let shown = endpoint.shows.split(':').next().unwrap().to_lowercase();
            assert_eq!(policy.dialect.name(), shown, "{}", endpoint.name);
        }
        for dialect in ["catalogue", "native", "Intercept"] {
            assert!(ENDPOINTS.iter().any(|e| e.shows.starts_with(dialect)));
        }
    }
}
