//! The tools of each server, as its last lists declared them. Policies check the types of arguments against them.

mod class;
mod list;
mod merged;

pub use class::ToolClass;
pub use list::{Lister, ToolDefinition};
pub use merged::{Fetched, LIST_WAIT, ListKind, Listed, Listing, Listings, may_be_shortened};

use arc_swap::ArcSwap;
use proto::{id::ServerName, policy::ArgumentTypes, scan::Value};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

/// Most schemas, those within others included, that are kept for one server.
const SCHEMAS_MAX: usize = 20_000;

/// Read by every thread without a lock. A list only replaces it if a schema has changed.
#[derive(Debug, Default)]
pub struct Catalog(ArcSwap<HashMap<ServerName, Arc<Tools>>>);

/// The tools of one server.
#[derive(Clone, Debug, Default)]
pub struct Tools {
    by_name: HashMap<String, Tool>,
    /// A last page has come, and no tool was left out.
    is_whole: bool,
}

#[derive(Clone, Debug, PartialEq)]
struct Tool {
    types: Arc<ArgumentTypes>,
    /// How many schemas its own contains.
    schemas: usize,
}

impl Tools {
    pub fn types(&self, tool: &str) -> Option<&ArgumentTypes> {
        self.by_name.get(tool).map(|tool| &*tool.types)
    }

    fn schemas(&self) -> usize {
        self.by_name.values().map(|tool| tool.schemas).sum()
    }

    /// Reads the result of `tools/list`. Tools beyond the bound are unknown.
    fn read(result: Value<'_>) -> Self {
        let mut left = SCHEMAS_MAX;
        let listed = || {
            result
                .get("tools")
                .into_iter()
                .flat_map(|tools| tools.elements())
        };
        let tools = listed().map_while(|tool| {
            let before = left;
            let types = ArgumentTypes::read(tool.get("inputSchema")?, &mut left)?;
            let types = Arc::new(types);
            let schemas = before - left;
            Some((
                tool.get("name")?.as_str()?.into_owned(),
                Tool { types, schemas },
            ))
        });
        let by_name: HashMap<_, _> = tools.collect();
        let is_last = result
            .get("nextCursor")
            .and_then(|cursor| cursor.as_str())
            .is_none();
        let is_whole = is_last && by_name.len() == listed().count();
        Self { by_name, is_whole }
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
        if page.is_whole <= known.is_whole
            && page
                .by_name
                .iter()
                .all(|(name, tool)| known.by_name.get(name) == Some(tool))
        {
            return;
        }
        self.0.rcu(|servers| {
            let mut servers = HashMap::clone(servers);
            let tools = Arc::make_mut(servers.entry(server.clone()).or_default());
            tools.by_name.extend(page.by_name.clone());
            tools.is_whole |= page.is_whole;
            if tools.schemas() > SCHEMAS_MAX {
                *tools = Tools {
                    is_whole: false,
                    ..page.clone()
                };
            }
            servers
        });
    }

    /// The names of the tools of each server whose whole list has passed.
    pub fn names(&self) -> BTreeMap<ServerName, BTreeSet<String>> {
        let servers = self.0.load();
        let whole = servers.iter().filter(|(_, tools)| tools.is_whole);
        whole
            .map(|(server, tools)| (server.clone(), tools.by_name.keys().cloned().collect()))
            .collect()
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
