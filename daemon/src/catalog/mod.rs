//! The tools of each server, as its last lists declared them. Policies check the types of arguments against them.

mod class;
mod list;

pub use class::ToolClass;
pub use list::{Lister, ToolDefinition};

use arc_swap::ArcSwap;
use proto::{id::ServerName, policy::ArgumentTypes, scan::Value};
use std::{collections::HashMap, sync::Arc};

/// Most schemas, those within others included, that are kept for one server.
const SCHEMAS_MAX: usize = 20_000;

/// Read by every thread without a lock. A list only replaces it if a schema has changed.
#[derive(Debug, Default)]
pub struct Catalog(ArcSwap<HashMap<ServerName, Arc<Tools>>>);

/// The tools of one server.
#[derive(Clone, Debug, Default)]
pub struct Tools(HashMap<String, Tool>);

#[derive(Clone, Debug, PartialEq)]
struct Tool {
    types: Arc<ArgumentTypes>,
    /// How many schemas its own contains.
    schemas: usize,
}

impl Tools {
    pub fn types(&self, tool: &str) -> Option<&ArgumentTypes> {
        self.0.get(tool).map(|tool| &*tool.types)
    }

    fn schemas(&self) -> usize {
        self.0.values().map(|tool| tool.schemas).sum()
    }

    /// Reads the result of `tools/list`. Tools beyond the bound are unknown.
    fn read(result: Value<'_>) -> Self {
        let mut left = SCHEMAS_MAX;
        let tools = result.get("tools");
        let tools = tools.iter().flat_map(|tools| tools.elements());
        let tools = tools.map_while(|tool| {
            let before = left;
            let types = ArgumentTypes::read(tool.get("inputSchema")?, &mut left)?;
            let types = Arc::new(types);
            let schemas = before - left;
            Some((
                tool.get("name")?.as_str()?.into_owned(),
                Tool { types, schemas },
            ))
        });
        Self(tools.collect())
    }
}

impl Catalog {
    pub fn tools(&self, server: &ServerName) -> Option<Arc<Tools>> {
        self.0.load().get(server).cloned()
    }

    /// Notes the result of `tools/list`, which may be one page of several.
    pub fn note(&self, server: &ServerName, result: Value<'_>) {
        let page = Tools::read(result);
        let known = self.tools(server).unwrap_or_default();
        if page
            .0
            .iter()
            .all(|(name, tool)| known.0.get(name) == Some(tool))
        {
            return;
        }
        self.0.rcu(|servers| {
            let mut servers = HashMap::clone(servers);
            let tools = Arc::make_mut(servers.entry(server.clone()).or_default());
            tools.0.extend(page.0.clone());
            if tools.schemas() > SCHEMAS_MAX {
                *tools = page.clone();
            }
            servers
        });
    }

    /// Forgets servers that are gone.
    pub fn retain(&self, is_there: impl Fn(&ServerName) -> bool) {
        if !self.0.load().keys().all(&is_there) {
            self.0.rcu(|servers| {
                let mut servers = HashMap::clone(servers);
                servers.retain(|server, _| is_there(server));
                servers
            });
        }
    }
}
