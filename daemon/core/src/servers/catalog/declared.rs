//! Takes the pages of lists as they pass, and gives calls their [`Snapshot`].
//!
//! Each page is kept for its own connection, where it judges calls, and for its account, where it
//! gives types and headers to connections that have not listed.

use super::{
    page::{Page, SCHEMAS_MAX},
    reader::{ListConnection, ListReader, ReaderKey},
    snapshot::{DEFINITION_LIFE, DatedPage, PageRequest, Snapshot, Tools},
    store::Catalog,
};
use crate::servers::upstream::{DefinitionKeeper, EndedConnection};
use daemon_base::clock;
use proto::{mcp::DefinitionKind, scan::Value};
use proto_ledger::id::ServerName;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

const LOG: &str = "daemon::catalog::declared";

impl Catalog {
    pub fn snapshot(&self, server: &ServerName, key: ReaderKey) -> Snapshot {
        Snapshot {
            own: self.declared(server, &key),
            any: self.declared(server, &key.on_any_connection()),
            changed: self.changed(server),
            key,
        }
    }

    /// Notes the result of a list. It may be one page of several.
    pub fn note_page(
        &self,
        server: &ServerName,
        key: ReaderKey,
        request: PageRequest,
        result: Value<'_>,
    ) {
        let (page, is_new) = self.share(server, Page::of(key.kind, result));
        if is_new {
            self.note_new_page(server);
        }
        let cursor = result.get("nextCursor").and_then(|cursor| cursor.as_str());
        let page = DatedPage {
            is_only_page: request.begins_list && cursor.is_none(),
            page,
            route: key.route,
            requested: request.stamp,
            arrived_ns: clock::boot_ns(),
        };
        let mut fits = true;
        for key in [key.on_any_connection(), key] {
            self.declare(server, key, |tools: &mut Tools| {
                if request.begins_list {
                    tools.began = tools.began.max(request.stamp);
                }
                fits &= tools.add(page.clone(), cursor.is_none())
            });
        }
        if !fits {
            tracing::warn!(target: LOG, %server, "its list of tools has over {SCHEMAS_MAX} schemas: some declared types are not checked");
        }
    }

    /// The tools of a server, whoever has listed them. They must not judge a call.
    pub fn tools(&self, server: &ServerName) -> Option<Arc<Tools>> {
        let common = self.tools_for(server, ListReader::default());
        common.or_else(|| self.newest_declared(server, is_of_account))
    }

    /// Whether one of these tools of a server calls others, which the server need not list.
    pub fn may_hide_tools(&self, server: &ServerName, listed: &BTreeSet<String>) -> bool {
        self.tools(server).is_some_and(|tools| {
            let mut definitions = listed.iter().filter_map(|name| tools.get(name));
            definitions.any(|tool| tool.guess().calls_others())
        })
    }

    /// The tools that a server has listed to this reader's account.
    pub fn tools_for(&self, server: &ServerName, reader: ListReader<'_>) -> Option<Arc<Tools>> {
        self.declared_to(server, || key_of(reader))
    }

    /// Those of [`Self::tools_for`] that are current, with the time until the first is not.
    pub fn recent_tools_for(
        &self,
        server: &ServerName,
        reader: ListReader<'_>,
    ) -> Option<(Arc<Tools>, Duration)> {
        let mut tools = Arc::unwrap_or_clone(self.tools_for(server, reader)?);
        let changed = self.changed(server).max(tools.began);
        let left = |dated: &DatedPage| {
            let age = Duration::from_nanos(clock::boot_ns().saturating_sub(dated.arrived_ns));
            DEFINITION_LIFE
                .checked_sub(age)
                .filter(|_| dated.requested >= changed)
        };
        tools.pages.retain(|dated| left(dated).is_some());
        let life = tools.pages.iter().filter_map(left).min()?;
        Some((tools.into(), life))
    }

    /// Notes a result of `tools/list` where there is only one reader.
    pub fn note(&self, server: &ServerName, result: Value<'_>) {
        self.note_for(server, ListReader::default(), result);
    }

    /// Notes a result of `tools/list` that has come over none of the gateway's connections.
    pub fn note_for(&self, server: &ServerName, reader: ListReader<'_>, result: Value<'_>) {
        let request = PageRequest {
            stamp: self.stamp(),
            begins_list: false,
        };
        self.note_page(server, key_of(reader), request, result);
    }

    /// The names of the tools of each server whose whole list has passed, for any reader.
    pub fn names(&self) -> BTreeMap<ServerName, BTreeSet<String>> {
        let servers = self.all_declared::<Tools>(is_of_account).into_iter();
        let names = servers.filter_map(|(server, mut lists)| {
            // Accounts mostly have the same pages.
            let mut seen = BTreeSet::new();
            lists.retain(|tools| {
                seen.insert(Vec::from_iter(
                    tools.pages.iter().map(|dated| Arc::as_ptr(&dated.page)),
                ))
            });
            let mut whole = lists.iter().filter_map(|tools| tools.names()).peekable();
            whole.peek()?;
            Some((server, whole.flatten().cloned().collect()))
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
            key.grant.is_empty() || has_access(&key.grant, server)
        });
    }
}

impl DefinitionKeeper for Catalog {
    fn outdate(&self, server: &ServerName) {
        self.outdate_declared(server);
    }

    fn next_moment(&self) -> u64 {
        self.next_stamp().0
    }

    fn note_end(&self, connection: EndedConnection) {
        self.forget_soon(connection);
    }
}

fn key_of(reader: ListReader<'_>) -> ReaderKey {
    ReaderKey::new(DefinitionKind::Tool, reader, 0, ListConnection::OfGrant)
}

fn is_of_account(key: &ReaderKey) -> bool {
    key.kind == DefinitionKind::Tool && key.route.is_none()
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
            let snapshot = catalog.snapshot(&ServerName::new("s"), key_of(ann));
            ["a", "b", "removed"].map(|name| snapshot.current(name, DEFINITION_LIFE, 0).is_some())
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
    fn pages_add_up_and_equal_ones_are_kept_once() {
        let catalog = Catalog::default();
        let [paged, whole] = [reader("ann", None), reader("bob", None)];
        note(
            &catalog,
            paged,
            r#"{"tools":[{"name":"a"}],"nextCursor":"1"}"#,
        );
        assert_eq!(tools(&catalog, paged).unwrap().count(), None);
        note(&catalog, paged, r#"{"tools":[{"name":"b"}]}"#);
        note(&catalog, whole, r#"{"tools":[{"name":"b"}]}"#);
        let [paged, whole] = [paged, whole].map(|reader| tools(&catalog, reader).unwrap());
        assert_eq!(paged.count(), Some(2));
        assert!(Arc::ptr_eq(&paged.pages[0].page, &whole.pages[0].page));
    }

    #[test]
    fn a_page_that_arrives_late_does_not_replace_one_that_was_requested_after_it() {
        let catalog = Catalog::default();
        let server = ServerName::new("s");
        let ann = reader("ann", None);
        let early = PageRequest {
            stamp: catalog.stamp(),
            begins_list: true,
        };
        catalog.outdate_declared(&server);
        note(
            &catalog,
            ann,
            r#"{"tools":[{"name":"a","inputSchema":{}}]}"#,
        );
        let late = Value::new(br#"{"tools":[{"name":"a"},{"name":"b"}]}"#);
        catalog.note_page(&server, key_of(ann), early, late);
        let (current, _) = catalog.recent_tools_for(&server, ann).unwrap();
        assert!(current.types("a").is_some() && !current.has("b"));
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
