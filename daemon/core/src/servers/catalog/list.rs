//! Asks a server for its tools, in whichever era it speaks.

use super::guessed::read_definition;
use crate::{
    auth::credentials::Problem,
    servers::{
        spawner::Spawner,
        upstream::{Context, Error, ErrorKind, client::Client, pages::follow},
    },
};
use anyhow::{Context as _, anyhow};
use daemon_base::{bounds::Bounds, view::Server};
use proto::{
    mcp::{Capabilities, Description},
    tool_risk::ToolDefinition,
};
use serde::Deserialize;
use serde_json::{Value, value::RawValue};
use std::{collections::BTreeMap, sync::Arc};
use tokio::runtime::{Builder, LocalOptions, LocalRuntime};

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
        Ok(self.list_described(server, bounds)?.0)
    }

    /// Like [`Self::list`], with what the server says of itself.
    pub fn list_described(
        &self,
        server: &Server,
        bounds: &Bounds,
    ) -> anyhow::Result<(Vec<ToolDefinition>, Description)> {
        let context = Context {
            bounds: Arc::new(bounds.clone()),
            ..self.context.clone()
        };
        let listed = self.runtime.block_on(pages(server, &context));
        let (pages, description) = listed.map_err(|error| match error.kind {
            ErrorKind::NotConnected => Problem::NotConnected(error.detail).into(),
            _ => anyhow!(error.detail),
        })?;
        Ok((definitions(&pages)?, description))
    }

    /// The entries of other lists, for each method with the key of its result. A method that the
    /// server lacks gives none.
    pub fn entries<const N: usize>(
        &self,
        server: &Server,
        lists: [(&str, &str); N],
    ) -> Result<[Vec<Value>; N], Error> {
        let context = &self.context;
        self.runtime.block_on(Box::pin(async {
            let client = Client::open(server, None, Capabilities::default(), context)
                .await?
                .client;
            let mut all = [const { Vec::new() }; N];
            let mut outcome = Ok(());
            for ((method, key), entries) in lists.into_iter().zip(&mut all) {
                outcome = outcome.and(read_list(&client, method, key, entries, context).await);
            }
            client.close(context).await;
            outcome.map(|()| all)
        }))
    }

    /// Calls one tool, in a session if the server has those, and returns the result as JSON text.
    pub fn call(&self, server: &Server, params: &RawValue) -> Result<Vec<u8>, Error> {
        let context = &self.context;
        self.runtime.block_on(Box::pin(async {
            let client = Client::open(
                server,
                Some(proto::mcp::LEGACY[0]),
                Capabilities::default(),
                context,
            )
            .await?
            .client;
            let result = client
                .request_json("tools/call", params.get(), context)
                .await;
            client.close(context).await;
            result?.map_err(Error::from)
        }))
    }
}

async fn read_list(
    client: &Client,
    method: &str,
    key: &str,
    entries: &mut Vec<Value>,
    context: &Context,
) -> Result<(), Error> {
    let mut bytes = 0;
    let end = follow::<Error>(async |params| {
        let Ok(page) = client.request(method, &params, context).await? else {
            return Ok(None);
        };
        bytes += page.len();
        let page: Value = serde_json::from_slice(&page).unwrap_or_default();
        entries.extend(page[key].as_array().into_iter().flatten().cloned());
        let cursor = page["nextCursor"].as_str().map(str::to_owned);
        Ok(cursor.filter(|_| bytes <= context.bounds.reply_bytes))
    });
    end.await.map(drop)
}

/// Opens a connection, takes all pages of the server's tools, and closes it.
pub(super) async fn pages(
    server: &Server,
    context: &Context,
) -> Result<(Vec<Vec<u8>>, Description), Error> {
    let greeted = Client::open(server, None, Capabilities::default(), context).await?;
    let (client, mut pages) = (greeted.client, Vec::new());
    let listed = client.list_tools(context, |page| pages.push(page)).await;
    client.close(context).await;
    listed.map(|()| (pages, greeted.description))
}

/// The tools of all pages, in the order of their names.
pub(super) fn definitions(pages: &[Vec<u8>]) -> anyhow::Result<Vec<ToolDefinition>> {
    let mut tools = BTreeMap::new();
    let mut number = 0;
    for page in pages {
        let page = String::from_utf8_lossy(page);
        let page: Page<'_> = serde_json::from_str(&page).context("it sent no list of tools")?;
        for entry in page.tools {
            number += 1;
            let mut tool = read_entry(entry.get(), number);
            if tools.get(&tool.name).is_some_and(|other| *other != tool) {
                tool = faulty(tool.name, "it is listed twice, differently".into());
            }
            tools.insert(tool.name.clone(), tool);
        }
    }
    Ok(tools.into_values().collect())
}

/// A page of a list, whose entries are read one by one: an odd one costs no other.
#[derive(Deserialize)]
struct Page<'a> {
    #[serde(borrow)]
    tools: Vec<&'a RawValue>,
}

/// An entry without a name is called by its number.
fn read_entry(json: &str, number: usize) -> ToolDefinition {
    #[derive(Deserialize)]
    struct Named {
        name: String,
    }
    let is_object = json.starts_with('{');
    if is_object && let Ok(tool) = read_definition(json.as_bytes()) {
        return tool;
    }
    // An odd entry is read again by serde_json, which bounds the depth too, and whose errors an operator can understand.
    let named = serde_json::from_str::<Named>(json).ok();
    let Some(Named { name }) = named.filter(|_| is_object) else {
        return faulty(format!("(entry {number})"), "it has no name".into());
    };
    serde_json::from_str(json).unwrap_or_else(|error| {
        faulty(
            name,
            format!("its definition cannot be read: {:.200}", error.to_string()),
        )
    })
}

pub(super) fn faulty(name: String, why: String) -> ToolDefinition {
    ToolDefinition {
        name,
        fault: Some(why),
        ..ToolDefinition::default()
    }
}

impl Drop for Lister {
    fn drop(&mut self) {
        self.runtime.block_on(self.context.upstreams.stdio.close());
    }
}
