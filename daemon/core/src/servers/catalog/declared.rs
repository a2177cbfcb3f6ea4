//! What lists of tools have declared as they passed: the types of arguments, and the headers that repeat arguments.
//!
//! A server may list other tools for each [`ListReader`], so each has its own [`Tools`]. The server's newest list stands in for
//! a reader that has none, unless the server tells callers apart: then that list may be another account's.

use super::{
    class::risk_of_definition,
    store::{Catalog, List, digest},
};
use foldhash::fast::RandomState;
use proto::{
    id::ServerName,
    mcp::params::{self, ParamHeader},
    policy::{ArgumentTypes, ToolRisk},
    scan::{KnownList, Value},
};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet, HashMap},
    hash::{Hash, Hasher},
    sync::{Arc, OnceLock},
    time::Duration,
};

const LOG: &str = "daemon::catalog::declared";

/// Most schemas of one list, those within others included: 100,000 tools with four arguments each.
const SCHEMAS_MAX: usize = 500_000;
/// What a schema takes beside its text, roughly.
const SCHEMA_BYTES: usize = 64;
/// For how long a list rates calls. Not every server announces its changes.
const RISK_LIFE: Duration = Duration::from_secs(300);
/// The keys of a server's newest list, and of the newest that it gave to an account. No grant has them.
const NEWEST: &str = "";
const NEWEST_OF_ACCOUNT: &str = "\n";

/// To whom a server has listed its tools.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListReader<'a> {
    pub grant: &'a str,
    /// The scope of the caller's account, if the server tells callers apart.
    pub account: Option<&'a str>,
}

/// The tools of one server, as one reader was shown them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Tools {
    by_name: HashMap<String, Declarations, RandomState>,
    /// A last page has come, and no tool was left out.
    is_whole: bool,
}

#[derive(Clone, Debug)]
struct Declarations {
    /// `None`: the tool has no schema.
    types: Option<Arc<ArgumentTypes>>,
    /// As the server wrote it.
    definition: Arc<[u8]>,
    digest: u64,
    /// Its page has the name twice, differently.
    is_ambiguous: bool,
    /// The server has announced a change, and no page has shown this tool since. Its types are
    /// still checked, but its risk is unknown.
    is_outdated: bool,
    /// Computed for the first call that a posture judges.
    risk: OnceLock<Arc<ToolRisk>>,
    param_headers: Vec<ParamHeader>,
    /// How many schemas its own contains; at least one.
    schemas: usize,
    bytes: usize,
}

impl Catalog {
    /// The newest list of a server, whoever has read it. It must not judge a call of one reader among several.
    pub fn tools(&self, server: &ServerName) -> Option<Arc<Tools>> {
        self.declared(server, &[NEWEST, NEWEST_OF_ACCOUNT])
    }

    /// The list by which this reader's calls are judged.
    #[inline]
    pub fn tools_for(&self, server: &ServerName, reader: ListReader<'_>) -> Option<Arc<Tools>> {
        match reader.account {
            None => self.declared(server, &[reader.grant, NEWEST]),
            Some(_) => self.declared(server, &[&reader.key()]),
        }
    }

    /// The same, unless it is too old for the risks of its tools, with the time until it is.
    pub fn recent_tools_for(
        &self,
        server: &ServerName,
        reader: ListReader<'_>,
    ) -> Option<(Arc<Tools>, Duration)> {
        match reader.account {
            None => self.recently_declared(server, &[reader.grant, NEWEST], RISK_LIFE),
            Some(_) => self.recently_declared(server, &[&reader.key()], RISK_LIFE),
        }
    }

    /// Notes a result of `tools/list` where there is only one reader.
    pub fn note(&self, server: &ServerName, result: Value<'_>) {
        self.note_for(server, ListReader::default(), result);
    }

    /// Notes the result of `tools/list`, which may be one page of several.
    pub fn note_for(&self, server: &ServerName, reader: ListReader<'_>, result: Value<'_>) {
        let array = result.get("tools").unwrap_or(Value::new(b"[]"));
        let has_more = result
            .get("nextCursor")
            .is_some_and(|cursor| cursor.as_str().is_some());
        let form = if has_more { "page" } else { "last page" };
        let read = KnownList::derived(array.raw(), form, || Tools::read(array, has_more));
        let page = &read.0;
        let mut fits = read.1;
        let key = reader.key();
        let is_outdated = self.is_outdated(server, &key);
        let tools = match self.declared::<Tools>(server, &[&key]) {
            Some(known) if !is_outdated && known.contains(page) => known,
            Some(known) => {
                let mut tools = Arc::unwrap_or_clone(known);
                for tool in tools.by_name.values_mut() {
                    tool.is_outdated |= is_outdated;
                }
                tools.by_name.extend(page.by_name.clone());
                tools.is_whole |= page.is_whole;
                if tools
                    .by_name
                    .values()
                    .map(|tool| tool.schemas)
                    .sum::<usize>()
                    > SCHEMAS_MAX
                {
                    fits = false;
                    tools = page.clone();
                    tools.is_whole = false;
                }
                self.share(server, tools)
            }
            None => self.share(server, page.clone()),
        };
        let newest = reader.account.map_or(NEWEST, |_| NEWEST_OF_ACCOUNT);
        self.declare(server, &[&key, newest], tools);
        if !fits {
            tracing::warn!(target: LOG, %server, "its list of tools has over {SCHEMAS_MAX} schemas: some declared types are not checked");
        }
    }

    /// The names of the tools of each server whose whole list has passed, for any reader.
    pub fn names(&self) -> BTreeMap<ServerName, BTreeSet<String>> {
        let servers = self.different::<Tools>().into_iter();
        let names = servers.filter_map(|(server, mut lists)| {
            lists.retain(|tools| tools.is_whole);
            let names = lists.iter().flat_map(|tools| tools.by_name.keys().cloned());
            (!lists.is_empty()).then(|| (server, names.collect()))
        });
        names.collect()
    }

    /// Forgets the lists of servers that are gone, and those of grants that have lost a server.
    pub fn sweep(
        &self,
        has_server: impl Fn(&ServerName) -> bool,
        has_access: impl Fn(&str, &ServerName) -> bool,
    ) {
        self.retain(has_server, |key, server| {
            let grant = key.split_once('\n').map_or(key, |(grant, _)| grant);
            grant.is_empty() || has_access(grant, server)
        });
    }
}

impl<'a> ListReader<'a> {
    fn key(self) -> Cow<'a, str> {
        match self.account {
            None => self.grant.into(),
            Some(account) => format!("{}\n{account}", self.grant).into(),
        }
    }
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

    pub fn schema(&self, tool: &str) -> Option<&[u8]> {
        let schema = Value::new(&self.by_name.get(tool)?.definition).get("inputSchema");
        Some(schema.map_or(b"{}", |schema| schema.raw()))
    }

    pub fn risk(&self, tool: &str) -> Option<&Arc<ToolRisk>> {
        let tool = self.by_name.get(tool).filter(|tool| !tool.is_outdated)?;
        let readable = if tool.is_ambiguous {
            &[][..]
        } else {
            &tool.definition
        };
        Some(
            tool.risk
                .get_or_init(|| risk_of_definition(readable).into()),
        )
    }

    /// The `Mcp-Param-*` headers that a tool declares. `None`: no list has shown this tool.
    pub fn param_headers(&self, tool: &str) -> Option<&[ParamHeader]> {
        Some(&self.by_name.get(tool)?.param_headers)
    }

    /// Whether this page would add nothing.
    fn contains(&self, page: &Self) -> bool {
        let is_known = |(name, tool)| self.by_name.get::<String>(name) == Some(tool);
        page.is_whole <= self.is_whole && page.by_name.iter().all(is_known)
    }

    /// Reads the tools of one page, and says whether all of them fit the bound.
    fn read(array: Value<'_>, has_more: bool) -> (Self, bool) {
        let mut tools = Self::default();
        let mut schemas_left = SCHEMAS_MAX;
        for tool in array.elements() {
            let Some(name) = tool.get("name").and_then(|name| name.as_str()) else {
                continue;
            };
            let Some(mut declarations) = Declarations::read(tool, &mut schemas_left) else {
                return (tools, false);
            };
            if tools
                .by_name
                .get(&*name)
                .is_some_and(|other| *other != declarations)
            {
                declarations.is_ambiguous = true;
            }
            tools.by_name.insert(name.into_owned(), declarations);
        }
        tools.is_whole = !has_more;
        (tools, true)
    }
}

impl Declarations {
    fn read(tool: Value<'_>, schemas_left: &mut usize) -> Option<Self> {
        let declared = tool.get("inputSchema");
        let schema = declared.unwrap_or(Value::new(b"{}"));
        let before = *schemas_left;
        let types = ArgumentTypes::read(schema, schemas_left)?;
        let schemas = before - *schemas_left;
        let param_headers = params::declared(schema);
        let header_bytes: usize = param_headers.iter().map(ParamHeader::bytes).sum();
        Some(Self {
            types: declared.map(|_| types.into()),
            definition: tool.raw().into(),
            digest: digest(&tool.raw()),
            is_ambiguous: false,
            is_outdated: false,
            risk: OnceLock::new(),
            param_headers,
            schemas,
            // The types keep the names of properties, which cannot be longer than the schema.
            bytes: size_of::<Self>()
                + schemas * SCHEMA_BYTES
                + schema.raw().len()
                + tool.raw().len()
                + header_bytes,
        })
    }
}

/// All else follows from the definition.
impl PartialEq for Declarations {
    fn eq(&self, other: &Self) -> bool {
        let ours = &self.definition;
        let theirs = &other.definition;
        (Arc::ptr_eq(ours, theirs) || ours == theirs)
            && self.is_ambiguous == other.is_ambiguous
            && self.is_outdated == other.is_outdated
    }
}

impl List for Tools {
    fn bytes(&self) -> usize {
        let each = self
            .by_name
            .iter()
            .map(|(name, tool)| name.len() + tool.bytes);
        size_of::<Self>() + each.sum::<usize>()
    }
}

impl Hash for Tools {
    /// Equal maps have their entries in different orders, so the digests of the definitions are added up.
    fn hash<H: Hasher>(&self, state: &mut H) {
        let digests = self.by_name.values().map(|tool| tool.digest);
        (digests.fold(0, u64::wrapping_add), self.is_whole).hash(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader<'a>(grant: &'a str, account: Option<&'a str>) -> ListReader<'a> {
        ListReader { grant, account }
    }

    fn note(catalog: &Catalog, reader: ListReader<'_>, result: &str) {
        catalog.note_for(&ServerName::new("s"), reader, Value::new(result.as_bytes()));
    }

    fn tools(catalog: &Catalog, reader: ListReader<'_>) -> Option<Arc<Tools>> {
        catalog.tools_for(&ServerName::new("s"), reader)
    }

    #[test]
    fn the_newest_list_stands_in_only_where_callers_are_not_told_apart() {
        let catalog = Catalog::default();
        note(
            &catalog,
            reader("ann", Some("a")),
            r#"{"tools":[{"name":"of_account"}]}"#,
        );
        assert!(
            tools(&catalog, reader("ann", Some("a")))
                .unwrap()
                .has("of_account")
        );
        assert!(tools(&catalog, reader("bob", None)).is_none());
        note(
            &catalog,
            reader("ann", None),
            r#"{"tools":[{"name":"of_all"}]}"#,
        );
        assert!(tools(&catalog, reader("bob", None)).unwrap().has("of_all"));
        assert!(tools(&catalog, reader("ann", Some("b"))).is_none());
        assert!(tools(&catalog, reader("bob", Some("b"))).is_none());
    }

    #[test]
    fn after_an_announced_change_a_page_rates_only_its_own_tools() {
        let catalog = Catalog::default();
        let ann = reader("ann", None);
        let first = r#"{"tools":[{"name":"a"}],"nextCursor":"1"}"#;
        let rated = || {
            let tools = tools(&catalog, ann).unwrap();
            ["a", "b", "removed"].map(|name| tools.risk(name).is_some())
        };
        note(&catalog, ann, first);
        note(
            &catalog,
            ann,
            r#"{"tools":[{"name":"b","inputSchema":{}},{"name":"removed"}]}"#,
        );
        assert_eq!(rated(), [true; 3]);

        catalog.outdate_declared(&ServerName::new("s"));
        note(&catalog, ann, first);
        assert_eq!(rated(), [true, false, false]);
        assert!(tools(&catalog, ann).unwrap().types("b").is_some());
        note(
            &catalog,
            ann,
            r#"{"tools":[{"name":"b","inputSchema":{}}]}"#,
        );
        assert_eq!(rated(), [true, true, false]);
    }

    #[test]
    fn pages_add_up_and_equal_lists_are_kept_once() {
        let catalog = Catalog::default();
        let [paged, whole] = [reader("ann", None), reader("bob", None)];
        note(
            &catalog,
            paged,
            r#"{"tools":[{"name":"a"}],"nextCursor":"1"}"#,
        );
        assert_eq!(tools(&catalog, paged).unwrap().count(), None);
        note(&catalog, paged, r#"{"tools":[{"name":"b"}]}"#);
        note(&catalog, whole, r#"{"tools":[{"name":"b"},{"name":"a"}]}"#);
        let [paged, whole] = [paged, whole].map(|reader| tools(&catalog, reader).unwrap());
        assert_eq!(paged.count(), Some(2));
        assert!(Arc::ptr_eq(&paged, &whole));
    }

    #[test]
    fn a_tool_without_headers_is_told_from_an_unknown_one() {
        let catalog = Catalog::default();
        let list = r#"{"tools":[{"name":"plain"},
            {"name":"marked","inputSchema":{"properties":{"a":{"x-mcp-header":"A"}}}}]}"#;
        note(&catalog, ListReader::default(), list);
        let tools = tools(&catalog, ListReader::default()).unwrap();
        let counts =
            ["marked", "plain", "unknown"].map(|tool| tools.param_headers(tool).map(<[_]>::len));
        assert_eq!(counts, [Some(1), Some(0), None]);
    }

    #[test]
    fn a_grant_that_has_lost_its_server_loses_the_lists_of_all_its_accounts() {
        let catalog = Catalog::default();
        let readers = [reader("gone", Some("a")), reader("stays", Some("a"))];
        readers
            .iter()
            .for_each(|reader| note(&catalog, *reader, r#"{"tools":[]}"#));
        catalog.sweep(|_| true, |grant, _| grant == "stays");
        assert_eq!(
            readers.map(|reader| tools(&catalog, reader).is_some()),
            [false, true]
        );
    }
}
