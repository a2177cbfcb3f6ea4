//! Asks a server for its tools, in whichever era it speaks.

use crate::{
    bounds::Bounds,
    http_client::HttpClient,
    metrics::Metrics,
    spawner::Spawner,
    upstream::{Connection, Upstreams, messages, stdio},
    view::Server,
};
use anyhow::{Context as _, anyhow, bail};
use proto::{
    mcp::{Era, LEGACY, META_CAPABILITIES, META_VERSION, MODERN},
    scan::{self, Body, Sender},
};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    runtime::{Builder, LocalOptions, LocalRuntime},
    time::timeout,
};

/// How long a server may take; some commands are fetched when they are started.
const WAIT: Duration = Duration::from_secs(60);
/// Most pages of a list of tools.
const PAGES_MAX: usize = 100;

/// A tool as its server describes it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ToolDefinition {
    pub name: String,
    pub description: Option<String>,
    #[serde(default)]
    pub input_schema: Value,
    #[serde(default)]
    pub annotations: Value,
}

/// Lists tools for a command of the command line. Dropping it ends the servers that it started.
pub struct Lister {
    upstreams: Upstreams,
    runtime: LocalRuntime,
}

impl Lister {
    pub fn start() -> anyhow::Result<Self> {
        let spawner = std::env::current_exe()
            .and_then(|program| Spawner::start(&program))
            .context("cannot start the process that starts commands")?;
        let upstreams = Upstreams {
            http: HttpClient::default(),
            stdio: Arc::new(stdio::Pool::new(Metrics::new(), spawner)),
        };
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build_local(LocalOptions::default())?;
        Ok(Self { upstreams, runtime })
    }

    /// All pages of the server's tools, in the order of their names.
    pub fn list(&self, server: &Server, bounds: &Bounds) -> anyhow::Result<Vec<ToolDefinition>> {
        let upstreams = &self.upstreams;
        let listing = async {
            let connection = Connection::open(server, upstreams, bounds).await;
            let mut client = Client {
                connection: connection.map_err(|error| anyhow!(error.detail))?,
                upstreams,
                bounds,
                era: Era::Legacy,
                negotiated: None,
                requests: 0,
            };
            let listed = client.list().await;
            if client.connection.needs_close() {
                let headers = messages::headers(client.negotiated.as_deref());
                let _ = client.connection.close(upstreams, headers, bounds).await;
            }
            client.connection.release();
            listed
        };
        let listed = self
            .runtime
            .block_on(async { timeout(WAIT, listing).await });
        listed.unwrap_or_else(|_| bail!("no list of tools within {} s", WAIT.as_secs()))
    }
}

impl Drop for Lister {
    fn drop(&mut self) {
        self.runtime.block_on(self.upstreams.stdio.close());
    }
}

/// A client of one server.
struct Client<'a> {
    connection: Connection,
    upstreams: &'a Upstreams,
    bounds: &'a Bounds,
    era: Era,
    /// The protocol version of its session.
    negotiated: Option<String>,
    requests: u64,
}

impl Client<'_> {
    async fn list(&mut self) -> anyhow::Result<Vec<ToolDefinition>> {
        let hello = json!({
            "protocolVersion": LEGACY[0],
            "capabilities": {},
            "clientInfo": { "name": "tollgate", "version": env!("CARGO_PKG_VERSION") },
        });
        match self.request("initialize", hello).await {
            Ok(result) => {
                self.negotiated = result["protocolVersion"].as_str().map(str::to_owned);
                self.send(json!({ "method": "notifications/initialized" }))
                    .await?;
                self.pages().await
            }
            // A server without sessions has another way to begin: none.
            Err(first) => {
                self.era = Era::Modern;
                self.pages().await.map_err(|_| first)
            }
        }
    }

    async fn pages(&mut self) -> anyhow::Result<Vec<ToolDefinition>> {
        let (mut tools, mut params) = (BTreeMap::new(), json!({}));
        for _ in 0..PAGES_MAX {
            let result = self.request("tools/list", params).await?;
            let page = Vec::<ToolDefinition>::deserialize(&result["tools"]);
            let page = page.context("its list of tools cannot be read")?;
            tools.extend(page.into_iter().map(|tool| (tool.name.clone(), tool)));
            params = match &result["nextCursor"] {
                Value::Null => return Ok(tools.into_values().collect()),
                cursor => json!({ "cursor": cursor }),
            };
        }
        bail!("its list of tools has more than {PAGES_MAX} pages")
    }

    /// Sends a request and returns its result.
    async fn request(&mut self, method: &str, mut params: Value) -> anyhow::Result<Value> {
        if self.era == Era::Modern {
            params["_meta"] = json!({ META_VERSION: MODERN[0], META_CAPABILITIES: {} });
        }
        self.requests += 1;
        let request = json!({ "id": self.requests, "method": method, "params": params });
        let (status, mut response) = self.send(request).await?;
        match response.get_mut("result") {
            Some(result) => Ok(result.take()),
            None => match &response["error"]["message"] {
                Value::Null => bail!("{method}: no response ({status})"),
                message => bail!("{method}: {message}"),
            },
        }
    }

    /// Sends a message, and returns the response if there is one.
    async fn send(&self, mut message: Value) -> anyhow::Result<(http::StatusCode, Value)> {
        message["jsonrpc"] = "2.0".into();
        let (text, bounds) = (message.to_string(), self.bounds);
        let Ok(Body::One(message)) = scan::read(text.as_bytes(), &bounds.scan(), Sender::Client)
        else {
            bail!("its cursor cannot be sent back");
        };
        let call = messages::call(
            &message,
            self.negotiated.as_deref(),
            bounds.upstream_timeout,
        );
        let reply = self
            .connection
            .call(self.upstreams, call, bounds, &mut false)
            .await;
        let reply = reply.map_err(|error| anyhow!(error.detail))?;
        let (status, mut response) = (reply.status(), Value::Null);
        let read = messages::read(reply, bounds.reply_bytes, |message| {
            response = serde_json::from_slice(message).unwrap_or_default();
            response.get("result").or(response.get("error")).is_some()
        });
        read.await.map_err(|why| anyhow!(why))?;
        Ok((status, response))
    }
}
