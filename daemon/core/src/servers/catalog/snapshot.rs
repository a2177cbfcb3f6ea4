//! What a server has listed to one reader, as of one moment. A call takes one [`Snapshot`], and its
//! posture, pin, types and deciders all read that one.

use super::{
    page::{Definition, Page, SCHEMAS_MAX},
    reader::{ReaderKey, Route},
    store::{List, Stamp},
};
use crate::servers::upstream::pages::PAGES_MAX;
use proto::{
    mask::DeclaredHandles,
    mcp::params::ParamHeader,
    policy::{ArgumentTypes, Dispatch, KnownTools, Rating, Risk},
    tool_risk::dispatch_of_call,
};
use std::{collections::HashSet, sync::Arc, time::Duration};

/// For how long a page judges calls, because not every server announces its changes.
pub const DEFINITION_LIFE: Duration = Duration::from_secs(300);

#[derive(Debug)]
pub struct Snapshot {
    pub key: ReaderKey,
    /// What has come over the reader's own connection.
    pub(super) own: Option<Arc<Tools>>,
    /// What has come over any connection of the same account.
    pub(super) any: Option<Arc<Tools>>,
    /// When the server was last known to have changed its definitions.
    pub(super) changed: Stamp,
}

/// The pages that a server has sent to one reader, the latest request first. The first page that
/// has a name defines it, so lists need be neither whole nor in order.
#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub struct Tools {
    pub(super) pages: Vec<DatedPage>,
    /// When the first page of the latest list was requested.
    pub(super) began: Stamp,
    /// A last page has come, and no definition was left out.
    is_whole: bool,
}

#[derive(Clone, Debug, PartialEq, Hash)]
pub(super) struct DatedPage {
    pub page: Arc<Page>,
    pub route: Option<Route>,
    pub requested: Stamp,
    /// When it arrived, by the boot clock.
    pub arrived_ns: u64,
    /// It is both the first page of its list and the last.
    pub is_only_page: bool,
}

/// The request for one page of a list.
#[derive(Clone, Copy, Debug)]
pub struct PageRequest {
    /// The catalog's stamp before it was sent.
    pub stamp: Stamp,
    /// It has no cursor, so the reader's earlier pages stop being current.
    pub begins_list: bool,
}

impl Snapshot {
    /// The definition in the latest list of the reader's own connection, if that has come since the
    /// last change and less than `life` ago.
    #[inline]
    pub fn current(&self, name: &str, life: Duration, now_ns: u64) -> Option<&Definition> {
        self.current_since(name, Stamp::default(), life, now_ns)
    }

    /// The current definition, unless its list was requested before `since`.
    #[inline]
    pub fn current_since(
        &self,
        name: &str,
        since: Stamp,
        life: Duration,
        now_ns: u64,
    ) -> Option<&Definition> {
        let of_others = self.any.as_ref().filter(|_| self.key.is_stateless());
        self.own.iter().chain(of_others).find_map(|tools| {
            let (definition, dated) = tools.find(name)?;
            let age = Duration::from_nanos(now_ns.saturating_sub(dated.arrived_ns));
            let is_current = tools.is_latest(dated, self.changed.max(since)) && age < life;
            (is_current && dated.route == self.key.route).then_some(definition)
        })
    }

    /// Whether a current list is known to lack this name. Only a list of one page can show that,
    /// because a client need not read all pages.
    pub fn lacks(&self, name: &str, since: Stamp, life: Duration, now_ns: u64) -> bool {
        let Some((tools, dated)) =
            (self.own.as_ref()).and_then(|own| Some((own, own.pages.first()?)))
        else {
            return false;
        };
        let age = Duration::from_nanos(now_ns.saturating_sub(dated.arrived_ns));
        let is_current = tools.is_latest(dated, self.changed.max(since)) && age < life;
        is_current
            && dated.is_only_page
            && !dated.page.is_cut
            && !dated.page.by_name.contains_key(name)
    }

    /// The definition in a list that was requested on the reader's own connection at `stamp` or
    /// later.
    pub fn requested_since(&self, name: &str, stamp: Stamp) -> Option<&Definition> {
        let (definition, dated) = self.own.as_ref()?.find(name)?;
        (dated.requested >= stamp).then_some(definition)
    }

    /// The reader's last definition however old, or else its account's, and whether neither a
    /// change nor another list has come since.
    #[inline]
    pub fn last_known(&self, name: &str) -> Option<(&Definition, bool)> {
        self.own.iter().chain(&self.any).find_map(|tools| {
            let (definition, dated) = tools.find(name)?;
            Some((definition, tools.is_latest(dated, self.changed)))
        })
    }

    #[inline]
    pub fn is_outdated(&self, name: &str) -> bool {
        matches!(self.last_known(name), Some((_, false)))
    }

    /// The tools that have named this page of an MCP App in any list, however old.
    pub fn tools_with_page(&self, uri: &str) -> impl Iterator<Item = &str> {
        let lists = self.own.iter().chain(&self.any);
        lists.flat_map(move |tools| tools.with_page(uri))
    }

    /// The latest definition on any connection of the reader's account.
    pub fn of_account(&self, name: &str) -> Option<&Definition> {
        self.any.as_ref()?.get(name)
    }
}

impl Tools {
    /// The tools that have named this page of an MCP App, perhaps only in an earlier definition.
    pub fn with_page(&self, uri: &str) -> impl Iterator<Item = &str> {
        let tools = self.pages.iter().flat_map(|dated| &dated.page.by_name);
        tools.filter_map(move |(name, tool)| tool.names_page(uri).then_some(name.as_str()))
    }

    /// Adds a page, and drops those that it replaces. Returns whether all others still fit.
    pub(super) fn add(&mut self, new: DatedPage, is_last: bool) -> bool {
        let is_later = |known: &DatedPage| known.requested > new.requested;
        self.pages
            .retain(|known| is_later(known) || !new.page.covers(&known.page));
        let is_cut = new.page.is_cut;
        self.pages.insert(self.pages.partition_point(is_later), new);
        let mut schemas = 0;
        let fitting = self.pages.iter().take(PAGES_MAX).take_while(|dated| {
            schemas += dated.page.schemas;
            schemas <= SCHEMAS_MAX
        });
        let fitting = fitting.count();
        let fits = fitting == self.pages.len() && !is_cut;
        self.pages.truncate(fitting);
        self.is_whole = (self.is_whole || is_last) && fits;
        fits
    }

    /// Whether a page is of the latest list, and from after the server's last change. Other pages
    /// are kept, because they show that a tool has types for which a call must list.
    #[inline]
    pub(super) fn is_latest(&self, page: &DatedPage, changed: Stamp) -> bool {
        page.requested >= self.began && page.requested >= changed
    }

    #[inline]
    fn find(&self, name: &str) -> Option<(&Definition, &DatedPage)> {
        let mut pages = self.pages.iter();
        pages.find_map(|dated| Some((dated.page.by_name.get(name)?, dated)))
    }

    #[inline]
    pub fn get(&self, name: &str) -> Option<&Definition> {
        Some(self.find(name)?.0)
    }

    /// The names of all tools, if the whole list has passed.
    pub(super) fn names(&self) -> Option<HashSet<&String>> {
        let names = self
            .pages
            .iter()
            .flat_map(|dated| dated.page.by_name.keys());
        self.is_whole.then(|| names.collect())
    }

    /// How many there are, if the whole list has passed.
    pub fn count(&self) -> Option<usize> {
        Some(self.names()?.len())
    }

    pub fn has(&self, tool: &str) -> bool {
        self.get(tool).is_some()
    }

    pub fn types(&self, tool: &str) -> Option<&ArgumentTypes> {
        self.get(tool)?.types()
    }

    pub fn schema(&self, tool: &str) -> Option<&[u8]> {
        self.get(tool).map(Definition::schema)
    }

    /// The `Mcp-Param-*` headers that a tool declares. `None`: no list has shown this tool.
    pub fn param_headers(&self, tool: &str) -> Option<&[ParamHeader]> {
        self.get(tool).map(Definition::param_headers)
    }
}

/// For a call that is judged without its connection. Every doubt counts as settled.
impl KnownTools for Tools {
    fn rating(&self, tool: &str, arguments: Option<&[u8]>) -> Rating {
        let definition = self.get(tool);
        definition.map_or(Rating::declared(Risk::Low), |definition| {
            definition.guess().settled.of_call(arguments)
        })
    }

    fn dispatch(&self, tool: &str, arguments: Option<&[u8]>) -> Dispatch {
        let listed = self
            .get(tool)
            .and_then(|definition| definition.guess().calls.clone());
        listed.unwrap_or_else(|| dispatch_of_call(tool, arguments))
    }

    fn is_listed(&self, tool: &str) -> bool {
        self.has(tool)
    }

    fn schema(&self, tool: &str) -> Option<String> {
        Some(String::from_utf8_lossy(self.get(tool)?.schema()).into_owned())
    }
}

impl DeclaredHandles for Tools {
    fn declares(&self, handle: &str) -> bool {
        self.pages
            .iter()
            .any(|dated| dated.page.handles().contains(handle))
    }
}

impl List for Tools {
    fn bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(&self.pages[..])
    }

    fn parts(&self) -> Vec<Arc<dyn List>> {
        self.pages
            .iter()
            .map(|dated| dated.page.clone() as _)
            .collect()
    }
}
