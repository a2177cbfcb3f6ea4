//! One list of those of all servers, and the server that a resource belongs to.

use super::members::Members;
use crate::{
    catalog::{Fetched, ListKind, Listed},
    gateway::error::{self, LocalReply},
    hash::fingerprint,
    view::Binding,
};
use futures_util::future::join_all;
use proto::{
    mcp::{Era, bridge::legacy_tool},
    scan::{Envelope, Object, Value},
};
use std::collections::HashSet;

/// Most entries of one page.
const PAGE_ENTRIES: usize = 1_000;

/// The lists of all servers.
pub struct Lists<'a>(Vec<(&'a Binding, Fetched)>);

impl<'a> Lists<'a> {
    /// Asks all servers at once; with `recent`, only those of which there is no list.
    pub async fn fetch(members: &Members<'a>, kind: ListKind, recent: bool) -> Self {
        let one = async |binding| match members.last(binding, kind).filter(|_| recent) {
            Some(listing) => (
                binding,
                Fetched {
                    listing: Some(listing),
                    is_current: false,
                },
            ),
            None => (binding, members.fetch(binding, kind).await),
        };
        Self(join_all(members.all().into_iter().map(one)).await)
    }

    fn all(&self) -> impl Iterator<Item = (&'a Binding, &Listed)> {
        self.0.iter().flat_map(|(binding, fetched)| {
            fetched
                .listing
                .iter()
                .flat_map(|listing| &listing.entries)
                .map(|entry| (*binding, entry))
        })
    }

    /// Without names that lead to another server or come twice: no server can describe another's tool.
    pub fn entries(&self, members: &Members<'_>) -> Vec<&Listed> {
        let mut seen = HashSet::new();
        let own = self.all().filter(|(binding, entry)| {
            let leads_here = |name| {
                members
                    .by_prefix(name)
                    .is_some_and(|(owner, _)| owner.server.name == binding.server.name)
            };
            entry.shown.as_deref().is_none_or(leads_here)
        });
        own.map(|(_, entry)| entry)
            .filter(|entry| seen.insert(entry.shown.as_ref().unwrap_or(&entry.own)))
            .collect()
    }

    /// A list with a part that is old or missing is not to be cached.
    fn ttl_ms(&self) -> u64 {
        let each = self
            .0
            .iter()
            .filter_map(|(_, fetched)| match fetched.is_current {
                true => fetched.listing.as_ref()?.ttl_ms,
                false => Some(0),
            });
        each.min().unwrap_or(0)
    }
}

/// A JSON array of these entries.
pub fn array<'e>(entries: impl IntoIterator<Item = &'e Listed>, era: Era) -> Vec<u8> {
    let json = |entry: &Listed| match era {
        Era::Legacy => legacy_tool(&entry.json),
        Era::Modern => entry.json.clone(),
    };
    let entries: Vec<_> = entries.into_iter().map(json).collect();
    [b"[", &entries.join(&b',')[..], b"]"].concat()
}

pub fn result(kind: ListKind, array: Vec<u8>, ttl_ms: u64, era: Era) -> Object<'static> {
    let mut result = Object::default();
    result.set(kind.key(), array);
    if era == Era::Modern {
        result.set("ttlMs", ttl_ms.to_string());
        result.set_text("cacheScope", "private");
    }
    result
}

/// The result of a request for a list. A cursor names the entries of the whole list by their hash, so any node can go on.
pub async fn page(
    members: &Members<'_>,
    kind: ListKind,
    request: &Envelope<'_>,
    era: Era,
) -> Result<Vec<u8>, LocalReply> {
    let (lists, context) = (Lists::fetch(members, kind, false).await, members.context);
    if context.caller.bytes.is_exceeded(&context.view.bounds) {
        return Err(error::BUFFERS_GRANT.reply(request.id));
    }
    let entries = lists.entries(members);
    let names: Vec<&str> = entries
        .iter()
        .map(|entry| &**entry.shown.as_ref().unwrap_or(&entry.own))
        .collect();
    let revision = fingerprint(&names.join("\n"));
    let offset = match request.param("cursor").and_then(|cursor| cursor.as_str()) {
        None => Some(0),
        Some(cursor) => cursor
            .strip_prefix(&format!("{revision}."))
            .and_then(|offset| offset.parse().ok()),
    };
    let rest = offset
        .and_then(|offset| entries.get(offset..))
        .ok_or_else(|| error::CURSOR.reply(request.id))?;
    let mut result = result(
        kind,
        array(rest.iter().copied().take(PAGE_ENTRIES), era),
        lists.ttl_ms(),
        era,
    );
    if rest.len() > PAGE_ENTRIES {
        result.set_text(
            "nextCursor",
            &format!("{revision}.{}", entries.len() - rest.len() + PAGE_ENTRIES),
        );
    }
    Ok(result.to_json())
}

/// Whether an entry of a list makes a URI its server's.
type Claim<'a> = &'a dyn Fn(&Listed) -> bool;

/// What tells whose a resource is.
pub struct Owners<'a>([Lists<'a>; 3]);

impl<'a> Owners<'a> {
    pub async fn fetch(members: &Members<'a>, recent: bool) -> Self {
        let fetch = |kind| Lists::fetch(members, kind, recent);
        Self(
            tokio::join!(
                fetch(ListKind::Resources),
                fetch(ListKind::Templates),
                fetch(ListKind::Tools)
            )
            .into(),
        )
    }

    /// Servers are never tried in turn, and of two that claim a URI neither gets it: it may contain a secret.
    pub fn of(&self, uri: &str) -> Option<String> {
        let [resources, templates, tools] = &self.0;
        let interface = |tool: &Listed| {
            Some(
                Value::new(&tool.json)
                    .get("_meta")?
                    .get("ui")?
                    .get("resourceUri")?
                    .as_str()?
                    == uri,
            )
        };
        // A server whose list is missing may have the same scheme.
        let is_whole = resources.0.iter().all(|(binding, fetched)| {
            fetched.is_current && Members::may(binding, ListKind::Resources.method())
        });
        let scheme = uri
            .find(':')
            .filter(|_| is_whole)
            .map(|colon| &uri[..=colon]);
        let claims: [(&[&Lists<'_>], Claim<'_>); 3] = [
            (&[resources, templates], &|entry| {
                entry.own == uri || fits(&entry.own, uri)
            }),
            (&[tools], &|tool| interface(tool) == Some(true)),
            (&[resources, templates], &|entry| {
                scheme.is_some_and(|scheme| entry.own.starts_with(scheme))
            }),
        ];
        for (lists, claims) in claims {
            let entries = lists
                .iter()
                .flat_map(|lists| lists.all())
                .filter(|(_, entry)| claims(entry));
            let mut servers = entries.map(|(binding, _)| &binding.server.name);
            if let Some(first) = servers.next() {
                return servers
                    .all(|other| other == first)
                    .then(|| first.to_string());
            }
        }
        None
    }
}

/// By the last lists, and if they do not tell, by new ones.
pub async fn owner(members: &Members<'_>, uri: &str) -> Option<String> {
    match Owners::fetch(members, true).await.of(uri) {
        Some(server) => Some(server),
        None => Owners::fetch(members, false).await.of(uri),
    }
}

/// Whether a URI has the literal parts of a template. One that leaves the scheme open claims nothing.
fn fits(template: &str, uri: &str) -> bool {
    let mut parts = template.split('{');
    let start = parts.next().filter(|start| start.contains(':'));
    let mut literals = parts.map(|part| part.split_once('}').map_or("", |(_, literal)| literal));
    let middle =
        start.and_then(|start| uri.strip_prefix(start)?.strip_suffix(literals.next_back()?));
    middle.is_some_and(|middle| {
        literals
            .try_fold(middle, |rest, literal| Some(rest.split_once(literal)?.1))
            .is_some()
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_template_claims_the_uris_with_its_literal_parts() {
        for (template, uri, fits) in [
            ("a://x/{id}", "a://x/1/2", true),
            ("a://{owner}/y/{id}.txt", "a://o/y/1.txt", true),
            ("a://{owner}/y/{id}.txt", "a://o/z/1.txt", false),
            ("a://{id}.txt", "a://1.txt.bak", false),
            ("a://x/{id}", "b://x/1", false),
            ("{+anything}", "a://x", false),
        ] {
            assert_eq!(super::fits(template, uri), fits, "{template} {uri}");
        }
    }
}
