//! Asks a server for its tools, in whichever era it speaks.

use crate::{
    bounds::Bounds,
    spawner::Spawner,
    upstream::{Context, client::Client},
    view::Server,
};
use anyhow::{Context as _, anyhow, bail};
use proto::{
    mcp::{self, Capabilities},
    scan::{self, Sender},
};
use serde::Deserialize;
use serde_json::Value;
use std::{collections::BTreeMap, sync::Arc};
use tokio::runtime::{Builder, LocalOptions, LocalRuntime};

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

impl ToolDefinition {
    /// Reads an entry of a list that was scanned, which bounds its depth.
    pub fn read(json: &[u8]) -> Result<Self, simd_json::Error> {
        simd_json::serde::from_slice(&mut json.to_vec())
    }
}

/// Lists tools for a command of the command line. Dropping it ends the servers that it started.
pub struct Lister {
    context: Context,
    runtime: LocalRuntime,
}

impl Lister {
    pub fn start() -> anyhow::Result<Self> {
        let spawner = std::env::current_exe()
            .and_then(|program| Spawner::start(&program))
            .context("cannot start the process that starts commands")?;
        let context = Context::alone(spawner, Bounds::default());
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build_local(LocalOptions::default())?;
        Ok(Self { context, runtime })
    }

    /// All pages of the server's tools, in the order of their names.
    pub fn list(&self, server: &Server, bounds: &Bounds) -> anyhow::Result<Vec<ToolDefinition>> {
        let context = Context {
            bounds: Arc::new(bounds.clone()),
            ..self.context.clone()
        };
        let mut pages = Vec::new();
        let listed = self.runtime.block_on(async {
            let client = Client::open(server, None, Capabilities::default(), &context)
                .await?
                .client;
            let listed = client.list_tools(&context, |page| pages.push(page)).await;
            client.close(&context).await;
            listed
        });
        listed.map_err(|error| anyhow!(error.detail))?;
        let mut tools = BTreeMap::new();
        for page in pages {
            if let Err(refusal) =
                scan::read(&mcp::result(b"0", &page), &bounds.scan(), Sender::Server)
            {
                bail!(
                    "its list of tools cannot be read: {}",
                    refusal.reason.text()
                );
            }
            for tool in scan::Value::new(&page)
                .get("tools")
                .context("it sent no list of tools")?
                .elements()
            {
                let tool =
                    ToolDefinition::read(tool.raw()).context("its list of tools cannot be read")?;
                tools.insert(tool.name.clone(), tool);
            }
        }
        Ok(tools.into_values().collect())
    }
}

impl Drop for Lister {
    fn drop(&mut self) {
        self.runtime.block_on(self.context.upstreams.stdio.close());
    }
}
