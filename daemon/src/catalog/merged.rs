//! The lists of single servers as an endpoint for several shows them: their names there, and the last good list of each.

use crate::hash::fingerprint;
use dashmap::DashMap;
use proto::scan::{Object, Value, value::Type};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    task::spawn_local,
    time::{Instant, timeout, timeout_at},
};

/// Longest name. Clients put up to 16 characters before it, and model APIs accept 64.
const NAME_MAX: usize = 48;
/// What a name that had to be changed keeps, and the digits of its hash that follow.
const KEPT: usize = 40;
const DIGITS: usize = 7;
/// How long a client waits for a server's list, so that it has the whole within three seconds.
pub const LIST_WAIT: Duration = Duration::from_millis(2_500);
/// How long the gateway goes on waiting, for the next client.
const FETCH_MAX: Duration = Duration::from_secs(90);
/// Most memory for lists, bytes. Those that were not used for longest make room.
const BYTES_MAX: usize = 128 << 20;
/// What a list and each of its entries take beside their text, roughly.
const OVERHEAD_BYTES: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListKind {
    Tools,
    Prompts,
    Resources,
    Templates,
}

impl ListKind {
    pub fn of(method: &str) -> Option<Self> {
        [Self::Tools, Self::Prompts, Self::Resources, Self::Templates]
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
        }
    }
}

/// The name of a tool or prompt among those of other servers.
fn shown_name(prefix: &str, own: &str) -> String {
    let full = format!("{prefix}_{own}");
    let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    if full.len() <= NAME_MAX && full.chars().all(is_plain) {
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
    let input = entry
        .get("inputSchema")
        .and_then(|schema| schema.get("type")?.as_str());
    (kind != ListKind::Tools || input.as_deref() == Some("object"))
        && entry.get("name").is_some()
        && members_fit(entry)
}

pub struct Listed {
    /// Its name at the server, or its URI.
    pub own: String,
    /// Its name at the endpoint; `None`: it has a URI, which stays.
    pub shown: Option<String>,
    pub json: Vec<u8>,
}

/// All pages of one list of one server.
#[derive(Default)]
pub struct Listing {
    pub entries: Vec<Listed>,
    /// The shortest time for which a page may be cached.
    pub ttl_ms: Option<u64>,
    pub bytes: usize,
}

impl Listing {
    /// Adds the result of a request, which was scanned. `false`: the list is longer than `bytes_max`.
    pub fn add(&mut self, kind: ListKind, prefix: &str, page: Value<'_>, bytes_max: usize) -> bool {
        let ttl_ms = page
            .get("ttlMs")
            .and_then(|ttl| ttl.as_number()?.parse().ok())
            .unwrap_or(0);
        self.ttl_ms = Some(self.ttl_ms.map_or(ttl_ms, |before| before.min(ttl_ms)));
        let (_, key, identity) = kind.words();
        for entry in page.get(key).iter().flat_map(Value::elements) {
            let Some(own) = entry.get(identity).and_then(|own| own.as_str()) else {
                continue;
            };
            let shown = (identity == "name").then(|| shown_name(prefix, &own));
            let json = Object::edited(entry.raw(), |entry| {
                entry.remove_nulls();
                shown.iter().for_each(|name| entry.set_text("name", name));
            });
            if !is_well_formed(kind, Value::new(&json)) {
                continue;
            }
            self.bytes += json.len() + own.len() + OVERHEAD_BYTES;
            if self.bytes > bytes_max {
                return false;
            }
            self.entries.push(Listed {
                own: own.into_owned(),
                shown,
                json,
            });
        }
        true
    }
}

/// A list, and whether it is the server's present one.
#[derive(Clone, Default)]
pub struct Fetched {
    pub listing: Option<Arc<Listing>>,
    pub is_current: bool,
}

struct Kept {
    /// Its sender exists while the server is asked.
    fetched: watch::Receiver<Fetched>,
    asked: Instant,
}

/// By a key that contains everything that a list depends on.
#[derive(Default)]
pub struct Listings(DashMap<String, Kept>);

impl Listings {
    pub fn last(&self, key: &str) -> Option<Arc<Listing>> {
        self.0.get(key)?.fetched.borrow().listing.clone()
    }

    /// When the server was last asked.
    pub fn asked(&self, key: &str) -> Option<Instant> {
        Some(self.0.get(key)?.asked)
    }

    /// Runs `fetch`, unless one is running. A server that is late holds up only those who came within its time.
    pub async fn fetch(
        &self,
        key: String,
        fetch: impl Future<Output = Option<Listing>> + 'static,
    ) -> Fetched {
        let (mut fetched, asked) = {
            let mut kept = self.0.entry(key).or_insert_with(|| Kept {
                fetched: watch::channel(Fetched::default()).1,
                asked: Instant::now(),
            });
            if kept.fetched.has_changed().is_err() {
                let listing = kept.fetched.borrow().listing.clone();
                let (sender, fetched) = watch::channel(Fetched {
                    listing,
                    is_current: false,
                });
                *kept = Kept {
                    fetched,
                    asked: Instant::now(),
                };
                spawn_local(async move {
                    if let Ok(Some(listing)) = timeout(FETCH_MAX, fetch).await {
                        sender.send_replace(Fetched {
                            listing: Some(listing.into()),
                            is_current: true,
                        });
                    }
                });
            }
            (kept.fetched.clone(), kept.asked)
        };
        let _ = timeout_at(asked + LIST_WAIT, fetched.changed()).await;
        fetched.borrow().clone()
    }

    /// Waits until the server is no longer being asked, and returns whether it has replied.
    pub async fn settled(&self, key: &str) -> bool {
        let Some(mut fetched) = self.0.get(key).map(|kept| kept.fetched.clone()) else {
            return false;
        };
        fetched.wait_for(|fetched| fetched.is_current).await.is_ok()
    }

    pub fn sweep(&self) {
        let bytes = |kept: &Kept| {
            OVERHEAD_BYTES
                + kept
                    .fetched
                    .borrow()
                    .listing
                    .as_ref()
                    .map_or(0, |listing| listing.bytes)
        };
        let mut sizes: Vec<_> = self
            .0
            .iter()
            .map(|kept| (kept.asked, bytes(&kept)))
            .collect();
        sizes.sort_unstable();
        let mut total = 0;
        if let Some((newest_dropped, _)) = sizes.into_iter().rfind(|(_, bytes)| {
            total += bytes;
            total > BYTES_MAX
        }) {
            self.0.retain(|_, kept| kept.asked > newest_dropped);
        }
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
        assert!(listing.add(ListKind::Tools, "s", Value::new(page), usize::MAX));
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
