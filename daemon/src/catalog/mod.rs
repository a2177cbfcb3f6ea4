//! The tools of each server, as its last lists declared them. Policies check the types of arguments against them.

mod class;
mod described;
mod list;
mod listings;
mod merged;
mod names;
mod rank;

pub use class::{Assessment, ToolClass};
pub use described::{Described, Descriptions, ListError, ToolList, describe};
pub use list::{Lister, ToolDefinition};
pub use listings::{Fetched, LIST_WAIT, Listings, OWN_LIST};
pub use merged::{ListKind, Listed, Listing, may_be_shortened, shown_name};
pub use rank::ranked;

use dashmap::DashMap;
use foldhash::fast::RandomState;
use proto::{
    id::ServerName,
    mcp::params::{self, ParamHeader},
    policy::ArgumentTypes,
    scan::Value,
};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

/// Most schemas, those within others included, that are kept for one server: 100,000 tools with four arguments each.
const SCHEMAS_MAX: usize = 500_000;

#[derive(Debug, Default)]
pub struct Catalog(DashMap<ServerName, Lists, RandomState>);

/// What one server has listed. It may list other tools for each reader, and one reader's list must not decide about the
/// calls of another.
#[derive(Debug, Default)]
struct Lists {
    /// Each different list once, the newest last. The newest also stands in for readers that have seen none here.
    different: Vec<Arc<Tools>>,
    by_reader: HashMap<Box<str>, Arc<Tools>, RandomState>,
}

/// The tools of one server.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Tools {
    by_name: HashMap<String, Tool, RandomState>,
    /// A last page has come, and no tool was left out.
    is_whole: bool,
}

#[derive(Clone, Debug, PartialEq)]
struct Tool {
    /// `None`: it declares none.
    types: Option<Arc<ArgumentTypes>>,
    param_headers: Vec<ParamHeader>,
    /// How many schemas its own contains; at least one.
    schemas: usize,
}

impl Tools {
    /// How many there are, if the whole list has passed.
    pub fn count(&self) -> Option<usize> {
        self.is_whole.then_some(self.by_name.len())
    }

    pub fn has(&self, tool: &str) -> bool {
        self.by_name.contains_key(tool)
    }

    pub fn types(&self, tool: &str) -> Option<&ArgumentTypes> {
        self.by_name.get(tool)?.types.as_deref()
    }

    /// The `Mcp-Param-*` headers that a tool declares. `None`: no list has shown this tool.
    pub fn param_headers(&self, tool: &str) -> Option<&[ParamHeader]> {
        Some(&self.by_name.get(tool)?.param_headers)
    }

    fn schemas(&self) -> usize {
        self.by_name.values().map(|tool| tool.schemas).sum()
    }

    /// Reads the result of `tools/list`, and says whether all of it fits the bound.
    fn read(result: Value<'_>) -> (Self, bool) {
        let (mut tools, mut left) = (Self::default(), SCHEMAS_MAX);
        for tool in result.get("tools").iter().flat_map(Value::elements) {
            let Some(name) = tool.get("name").and_then(|name| name.as_str()) else {
                continue;
            };
            let (declared, before) = (tool.get("inputSchema"), left);
            let Some(types) = ArgumentTypes::read(declared.unwrap_or(Value::new(b"{}")), &mut left)
            else {
                return (tools, false);
            };
            let tool = Tool {
                types: declared.map(|_| types.into()),
                param_headers: declared.map(params::declared).unwrap_or_default(),
                schemas: before - left,
            };
            tools.by_name.insert(name.into_owned(), tool);
        }
        tools.is_whole = result
            .get("nextCursor")
            .and_then(|cursor| cursor.as_str())
            .is_none();
        (tools, true)
    }
}

impl Lists {
    /// Gives a reader these tools, and says whether the lists of all others could be kept.
    fn set(&mut self, reader: &str, tools: Tools) -> bool {
        let equal = self.different.iter().position(|known| **known == tools);
        let tools = equal.map_or_else(|| tools.into(), |at| self.different.remove(at));
        self.by_reader.insert(reader.into(), tools.clone());
        self.different
            .retain(|known| self.by_reader.values().any(|used| Arc::ptr_eq(known, used)));
        self.different.push(tools);
        let count = self.different.len();
        while self.different.len() > 1
            && self
                .different
                .iter()
                .map(|tools| tools.schemas())
                .sum::<usize>()
                > SCHEMAS_MAX
        {
            let oldest = self.different.remove(0);
            self.by_reader.retain(|_, used| !Arc::ptr_eq(used, &oldest));
        }
        self.different.len() == count
    }
}

impl Catalog {
    /// The newest list of a server.
    pub fn tools(&self, server: &ServerName) -> Option<Arc<Tools>> {
        self.tools_for(server, "")
    }

    /// What this reader was shown, or else the newest list.
    pub fn tools_for(&self, server: &ServerName, reader: &str) -> Option<Arc<Tools>> {
        let lists = self.0.get(server)?;
        lists
            .by_reader
            .get(reader)
            .or(lists.different.last())
            .cloned()
    }

    /// Notes a result of `tools/list` where there is only one reader.
    pub fn note(&self, server: &ServerName, result: Value<'_>) {
        self.note_for(server, "", result);
    }

    /// Notes the result of `tools/list`, which may be one page of several.
    pub fn note_for(&self, server: &ServerName, reader: &str, result: Value<'_>) {
        let (page, mut fits) = Tools::read(result);
        let known = self
            .0
            .get(server)
            .and_then(|lists| lists.by_reader.get(reader).cloned());
        let has = |known: &Tools| {
            page.is_whole <= known.is_whole
                && page
                    .by_name
                    .iter()
                    .all(|(name, tool)| known.by_name.get(name) == Some(tool))
        };
        if known.as_deref().is_some_and(has) {
            return;
        }
        let mut tools = known.map(Arc::unwrap_or_clone).unwrap_or_default();
        tools.by_name.extend(page.by_name.clone());
        tools.is_whole |= page.is_whole;
        if tools.schemas() > SCHEMAS_MAX {
            (tools, fits) = (
                Tools {
                    is_whole: false,
                    ..page
                },
                false,
            );
        }
        fits &= self.0.entry(server.clone()).or_default().set(reader, tools);
        if !fits {
            tracing::warn!(%server, "its lists of tools have over {SCHEMAS_MAX} schemas: some declared types are not checked");
        }
    }

    /// The names of the tools of each server whose whole list has passed, for any reader.
    pub fn names(&self) -> BTreeMap<ServerName, BTreeSet<String>> {
        let names = self.0.iter().filter_map(|lists| {
            let mut whole = lists
                .different
                .iter()
                .filter(|tools| tools.is_whole)
                .peekable();
            whole.peek()?;
            Some((
                lists.key().clone(),
                whole
                    .flat_map(|tools| tools.by_name.keys().cloned())
                    .collect(),
            ))
        });
        names.collect()
    }

    /// Forgets servers that are gone.
    pub fn retain(&self, is_there: impl Fn(&ServerName) -> bool) {
        self.0.retain(|server, _| is_there(server));
    }

    /// Forgets readers that are gone.
    pub fn retain_readers(&self, is_there: impl Fn(&str, &ServerName) -> bool) {
        for mut entry in self.0.iter_mut() {
            let (server, lists) = entry.pair_mut();
            lists.by_reader.retain(|reader, _| is_there(reader, server));
        }
    }
}
