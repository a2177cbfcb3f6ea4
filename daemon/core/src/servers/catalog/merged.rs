//! The lists of single servers as an endpoint for several shows them: their entries, and their names there.

use super::{
    rank::Terms,
    store::{List, digest},
};
use daemon_base::{bounds::Bounds, hash::fingerprint};
use foldhash::fast::RandomState;
use proto::{
    mcp::{self, Era, bridge::legacy_tool},
    printable,
    scan::{self, KnownList, Object, Sender, Value, value::Type},
};
use std::{
    collections::HashSet,
    hash::{Hash, Hasher},
    sync::{Arc, OnceLock},
};

/// Longest name. Clients put up to 16 characters before it, and model APIs accept 64.
const NAME_MAX: usize = 48;
/// What a name that had to be changed keeps, and the digits of its hash that follow.
const KEPT: usize = 40;
const DIGITS: usize = 7;
/// What a list and each of its entries take beside their text, roughly.
const OVERHEAD_BYTES: usize = 256;
/// Most sentences about what a list lacks.
const FLAWS_MAX: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ListKind {
    Tools,
    Prompts,
    Resources,
    Templates,
    Skills,
    Events,
}

impl ListKind {
    pub fn of(method: &str) -> Option<Self> {
        [
            Self::Tools,
            Self::Prompts,
            Self::Resources,
            Self::Templates,
            Self::Skills,
            Self::Events,
        ]
        .into_iter()
        .find(|kind| kind.method() == method)
    }

    pub fn method(self) -> &'static str {
        self.words().0
    }

    /// The key of the list in a result.
    pub fn key(self) -> &'static str {
        self.words().1
    }

    fn words(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Tools => ("tools/list", "tools", "name"),
            Self::Prompts => ("prompts/list", "prompts", "name"),
            Self::Resources => ("resources/list", "resources", "uri"),
            Self::Templates => (
                "resources/templates/list",
                "resourceTemplates",
                "uriTemplate",
            ),
            Self::Skills => (mcp::skills::SKILLS_LIST, "skills", "uri"),
            Self::Events => ("events/list", "events", "name"),
        }
    }
}

/// The name of a tool or prompt among those of other servers.
pub fn shown_name(prefix: &str, own: &str) -> String {
    let full = match prefix {
        "" => own.to_owned(),
        _ => format!("{prefix}_{own}"),
    };
    let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    if (1..=NAME_MAX).contains(&full.len()) && full.chars().all(is_plain) {
        return full;
    }
    let kept: String = full
        .chars()
        .map(|c| if is_plain(c) { c } else { '_' })
        .take(KEPT)
        .collect();
    format!("{kept}_{}", &fingerprint(&full)[..DIGITS])
}

/// Whether only the list can tell the server's own name.
pub fn may_be_shortened(shown: &str) -> bool {
    let last = shown.rsplit('_').next().unwrap_or_default();
    last.len() == DIGITS && last.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether the members that MCP defines have their types. Clients reject the whole list for one entry whose do not.
fn is_well_formed(kind: ListKind, entry: Value<'_>) -> bool {
    fn members_fit(object: Value<'_>) -> bool {
        let is_text = |value: Value<'_>| value.kind() == Type::String;
        let each_with = |list: Value<'_>, key| {
            list.kind() == Type::Array
                && list
                    .elements()
                    .all(|one| one.get(key).is_some() && members_fit(one))
        };
        object.kind() == Type::Object
            && object.members().all(|(key, value)| match &*key {
                "name" | "title" | "description" | "mimeType" | "src" => is_text(value),
                "readOnlyHint" | "destructiveHint" | "idempotentHint" | "openWorldHint"
                | "required" => value.kind() == Type::Bool,
                "_meta" | "execution" => value.kind() == Type::Object,
                "annotations" => members_fit(value),
                "arguments" => each_with(value, "name"),
                "icons" => each_with(value, "src"),
                "inputSchema" | "outputSchema" => {
                    value
                        .get("properties")
                        .is_none_or(|all| all.kind() == Type::Object)
                        && value.get("required").is_none_or(|all| {
                            all.kind() == Type::Array && all.elements().all(is_text)
                        })
                }
                _ => true,
            })
    }
    if kind == ListKind::Skills {
        return is_well_formed_skill(entry).unwrap_or(false);
    }
    let has = |key, kind| entry.get(key).is_some_and(|member| member.kind() == kind);
    if kind == ListKind::Events
        && !(has("delivery", Type::Array)
            && has("inputSchema", Type::Object)
            && has("payloadSchema", Type::Object))
    {
        return false;
    }
    let input = entry
        .get("inputSchema")
        .and_then(|schema| schema.get("type")?.as_str());
    (kind != ListKind::Tools || input.as_deref() == Some("object"))
        && entry.get("name").is_some()
        && members_fit(entry)
}

/// `None`: a member is missing that every skill must have.
fn is_well_formed_skill(entry: Value<'_>) -> Option<bool> {
    let has = |object: Value<'_>, key, kind| object.get(key).is_some_and(|own| own.kind() == kind);
    let frontmatter = entry.get("frontmatter")?;
    let files = entry.get("resources")?;
    let is_file = |file| has(file, "uri", Type::String) && has(file, "digest", Type::String);
    let has_files = files.kind() == Type::Array && files.elements().all(is_file);
    Some(
        has(frontmatter, "name", Type::String)
            && has(frontmatter, "description", Type::String)
            && (has_files || files.as_str().as_deref() == Some("dynamic")),
    )
}

/// An entry without the members that are `null`, where clients accept only their absence.
fn without_nulls(entry: &mut Object<'_>) {
    entry.remove_nulls();
    entry.edit("annotations", |annotations| annotations.remove_nulls());
    for schema in ["inputSchema", "outputSchema"] {
        entry.edit(schema, |schema| {
            for key in ["properties", "required", "$schema"] {
                if schema.get(key).is_none() {
                    schema.remove(key);
                }
            }
        });
    }
    for key in ["arguments", "icons"] {
        let mended = |one: Value<'_>| Object::edited_valid(one.raw(), |one| one.remove_nulls());
        let all = entry
            .get(key)
            .map(Value::new)
            .filter(|all| all.kind() == Type::Array);
        if let Some(joined) = all.map(|all| Vec::from_iter(all.elements().map(mended)).join(&b','))
        {
            entry.set(key, [b"[", &joined[..], b"]"].concat());
        }
    }
}

#[derive(Debug)]
pub struct ListEntry {
    /// Its name at the server, or its URI.
    pub own: String,
    /// Its name at the endpoint; `None`: it has a URI, which stays.
    pub shown: Option<String>,
    pub json: Vec<u8>,
    /// Of its own name and its text.
    digest: u64,
    interface: Option<String>,
    /// What a Legacy client gets, if that differs. Set by the first of them.
    legacy_json: OnceLock<Option<Vec<u8>>>,
    /// Set by the first search.
    pub(super) terms: OnceLock<Terms>,
    is_for_page_alone: OnceLock<bool>,
}

impl ListEntry {
    /// The URI of a tool's interface (MCP Apps).
    pub fn interface(&self) -> Option<String> {
        self.interface.clone()
    }

    pub fn json_in(&self, era: Era) -> &[u8] {
        let differing = || Some(legacy_tool(&self.json)).filter(|json| *json != self.json);
        match era {
            Era::Legacy => self
                .legacy_json
                .get_or_init(differing)
                .as_ref()
                .unwrap_or(&self.json),
            Era::Modern => &self.json,
        }
    }

    pub fn is_for_page_alone(&self) -> bool {
        let read = || mcp::apps::is_for_page_alone(Value::new(&self.json));
        *self.is_for_page_alone.get_or_init(read)
    }
}

impl PartialEq for ListEntry {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other) || (&self.own, &self.json) == (&other.own, &other.json)
    }
}

fn interface_of(tool: &[u8]) -> Option<String> {
    Some(mcp::apps::pages_of(Value::new(tool)).next()?.into_owned())
}

/// An entry of one page, before the other pages have their say.
struct PageEntry {
    /// The digest of its own name, if it has one.
    name: Option<u64>,
    bytes: usize,
    /// An error is a sentence for [`Listing::flaws`].
    entry: Result<Arc<ListEntry>, String>,
}

/// All that the entries of a page depend on beside its bytes.
#[derive(PartialEq)]
struct PageKey {
    kind: ListKind,
    prefix: Box<str>,
    has_tasks: bool,
    scan: proto::scan::Bounds,
}

impl PageEntry {
    fn read(
        json: &[u8],
        (kind, prefix, has_tasks): (ListKind, &str, bool),
        bounds: &scan::Bounds,
    ) -> Self {
        let (_, _, identity) = kind.words();
        let mut entry = Object::of_valid(json).unwrap_or_default();
        let Some(own) = entry.text(identity) else {
            return Self {
                name: None,
                bytes: 0,
                entry: Err(format!("an entry has no `{identity}`")),
            };
        };
        let shown = if kind == ListKind::Events {
            Some(mcp::events::shown_name(prefix, &own))
        } else {
            (identity == "name").then(|| shown_name(prefix, &own))
        };
        without_nulls(&mut entry);
        entry.retain(|key| has_tasks || key != "execution");
        shown.iter().for_each(|name| entry.set_text("name", name));
        let json = entry.to_json();
        let scanned = mcp::result(b"0", [br#"{"entry":"#, &json[..], b"}"].concat());
        let is_sound = scan::read(&scanned, bounds, Sender::Server).is_ok()
            && is_well_formed(kind, Value::new(&json));
        Self {
            name: Some(digest(&own)),
            bytes: json.len() + own.len() + OVERHEAD_BYTES,
            entry: match is_sound {
                true => Ok(Arc::new(ListEntry {
                    digest: digest(&(&own, &json)),
                    interface: interface_of(&json),
                    own,
                    shown,
                    json,
                    legacy_json: OnceLock::new(),
                    terms: OnceLock::new(),
                    is_for_page_alone: OnceLock::new(),
                })),
                false => Err(format!(
                    "`{own:.80}` is malformed, and clients would reject the whole list for it"
                )),
            },
        }
    }
}

/// What a server tells its clients about its use, if anything.
#[derive(Debug, Hash, PartialEq)]
pub struct Instructions(pub Option<String>);

impl List for Instructions {
    fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.0.as_ref().map_or(0, String::len)
    }
}

/// All pages of one list of one server.
#[derive(Debug, Default)]
pub struct Listing {
    pub entries: Vec<Arc<ListEntry>>,
    /// The shortest time for which a page may be cached; `None`: the server has no such list.
    pub ttl_ms: Option<u64>,
    bytes: usize,
    /// What is left out and why, a sentence each.
    pub flaws: Vec<String>,
    /// The request for a further page has failed.
    pub is_broken_off: bool,
    /// The hashes of the entries' own names, while pages are added.
    seen: HashSet<u64, RandomState>,
}

impl Listing {
    /// Adds the result of a request. An entry that comes again counts once. `has_tasks`: the server's tools can be called as
    /// tasks of 2025-11-25. `false`: the list has reached `bounds.reply_bytes`.
    pub fn add(
        &mut self,
        kind: ListKind,
        prefix: &str,
        page: &Object<'_>,
        has_tasks: bool,
        bounds: &Bounds,
    ) -> bool {
        let ttl_ms = page.get("ttlMs").map(serde_json::from_slice);
        let ttl_ms = ttl_ms.and_then(Result::ok).unwrap_or(0);
        self.ttl_ms = Some(self.ttl_ms.map_or(ttl_ms, |before| before.min(ttl_ms)));
        let array = page.get(kind.key()).unwrap_or_default();
        let form = (kind, prefix, has_tasks);
        let scan = bounds.scan();
        let key = PageKey {
            kind,
            prefix: prefix.into(),
            has_tasks,
            scan,
        };
        let entries = KnownList::derived_by(array, key, || {
            let entries = Value::new(array).elements();
            Vec::from_iter(entries.map(|entry| PageEntry::read(entry.raw(), form, &scan)))
        });
        for PageEntry { name, bytes, entry } in &*entries {
            if name.is_some_and(|name| !self.seen.insert(name)) {
                continue;
            }
            self.bytes += bytes;
            if self.bytes > bounds.reply_bytes {
                return false;
            }
            match entry {
                Ok(entry) => self.entries.push(entry.clone()),
                Err(flaw) => self.note_flaw(flaw.clone()),
            }
        }
        true
    }

    pub fn note_flaw(&mut self, flaw: String) {
        let flaw = printable::line(&flaw).into_owned();
        if !self.flaws.contains(&flaw) {
            // The last one may be why the list is cut short.
            self.flaws.truncate(FLAWS_MAX - 1);
            self.flaws.push(flaw);
        }
    }

    /// How many different entries the pages have had.
    pub fn count_seen(&self) -> usize {
        self.seen.len()
    }

    /// Frees what only further pages would need.
    pub fn finished(self) -> Self {
        Self {
            seen: HashSet::default(),
            ..self
        }
    }
}

impl List for Listing {
    fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.bytes
    }
}

impl Hash for Listing {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.entries
            .iter()
            .for_each(|entry| entry.digest.hash(state));
        (self.ttl_ms, &self.flaws).hash(state);
    }
}

impl PartialEq for Listing {
    fn eq(&self, other: &Self) -> bool {
        (&self.entries, self.ttl_ms, &self.flaws) == (&other.entries, other.ttl_ms, &other.flaws)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_for_which_clients_would_reject_the_list_is_mended_or_left_out() {
        let page = br#"{"tools":[
            {"name":"a","inputSchema":{"type":"object"},"description":null},
            {"name":"b","inputSchema":{"type":"object"},"description":5},
            {"name":"c","inputSchema":{"type":"object"},"annotations":{"readOnlyHint":"y"}},
            {"name":"d","inputSchema":{"type":"object","required":true}},
            {"name":"e"}]}"#;
        let mut listing = Listing::default();
        let page = Object::read(page).unwrap();
        assert!(listing.add(ListKind::Tools, "s", &page, true, &Bounds::default()));
        assert_eq!(listing.flaws.len(), 4);
        let entries: Vec<_> = listing.entries.iter().map(|entry| &entry.json).collect();
        assert_eq!(
            entries,
            [br#"{"name":"s_a","inputSchema":{"type":"object"}}"#]
        );
    }

    #[test]
    fn every_name_is_one_that_model_apis_accept_and_no_two_are_the_same() {
        let long = "x".repeat(46);
        assert_eq!(shown_name("s", &long), format!("s_{long}"));
        let names = ["a.b", "a b", "é", &format!("{long}1"), &format!("{long}2")]
            .map(|own| shown_name("s", own));
        for (at, name) in names.iter().enumerate() {
            assert!(
                name.len() <= NAME_MAX && name.starts_with("s_") && may_be_shortened(name),
                "{name}"
            );
            assert!(
                name.bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'),
                "{name}"
            );
            assert!(!names[..at].contains(name));
        }
    }
}
