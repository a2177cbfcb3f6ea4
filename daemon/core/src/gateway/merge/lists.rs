//! One list of those of all servers, with what it lacks.

use super::{members::Members, owners::Prefixes, skills};
use crate::{
    gateway::request::{
        error::{self, LocalReply},
        record::Recorder,
    },
    servers::catalog::{FetchedList, ListEntry, ListKind},
};
use daemon_base::{hash::fingerprint, view::Binding};
use foldhash::fast::RandomState;
use futures_util::future::join_all;
use http::Method;
use proto::{
    mcp::{Era, apps},
    printable,
    scan::{Envelope, Object},
};
use serde::Serialize;
use serde_json::json;
use std::{
    borrow::Cow,
    collections::{HashMap, HashSet},
    sync::Arc,
};

/// Most entries of one page.
const PAGE_ENTRIES: usize = 1_000;
/// The key of `_meta` that says what a list lacks.
pub const MISSING: &str = "dev.tollgate/missing";
/// Most sentences there, and most in a text for an agent.
const MISSING_MAX: usize = 1_000;
const TOLD_MAX: usize = 10;

/// The lists of several servers.
pub struct Lists<'a>(pub Vec<(&'a Binding, FetchedList)>);

/// Something that a list lacks.
#[derive(Serialize)]
pub struct Missing {
    pub server: String,
    pub reason: String,
}

/// What a client gets of the lists.
pub struct MergedList<'l> {
    pub entries: Vec<&'l ListEntry>,
    pub missing: Vec<Missing>,
}

impl MergedList<'_> {
    /// What is missing, as a text.
    pub fn lacks(&self) -> Option<String> {
        let told = self.missing.iter().take(TOLD_MAX);
        let told = told.map(|missing| format!("{}: {}", missing.server, missing.reason));
        told.reduce(|all, one| all + "; " + &one)
    }
}

impl<'a> Lists<'a> {
    /// Asks all servers; with `recent`, only those of which there is no list.
    pub async fn fetch(members: &Members<'a>, kind: ListKind, recent: bool) -> Self {
        Self::of(members, members.all(), kind, recent).await
    }

    /// Asks these servers, as `fetch` does all.
    pub async fn of(
        members: &Members<'a>,
        servers: Vec<&'a Binding>,
        kind: ListKind,
        recent: bool,
    ) -> Self {
        let refused = || {
            FetchedList::earlier(
                None,
                Some("it serves only clients with a session (`state: session`)".into()),
            )
        };
        let one = async |binding| {
            if !Members::may(binding, kind.method()) {
                return (binding, FetchedList::current(Arc::default()));
            }
            if members.lacks_session(binding) == Some(true) {
                return (binding, refused());
            }
            let fetched = match recent.then(|| members.last(binding, kind)).flatten() {
                Some(listing) => FetchedList::earlier(Some(listing), None),
                None => Box::pin(members.fetch(binding, kind)).await,
            };
            match members.lacks_session(binding) {
                Some(false) => (binding, fetched),
                None if fetched.listing.is_none() => (binding, fetched),
                Some(true) | None => (binding, refused()),
            }
        };
        Self(join_all(servers.into_iter().map(one)).await)
    }

    pub fn all(&self) -> impl Iterator<Item = (&'a Binding, &ListEntry)> {
        self.0.iter().flat_map(|(binding, fetched)| {
            fetched
                .listing
                .iter()
                .flat_map(|listing| &listing.entries)
                .map(|entry| (*binding, &**entry))
        })
    }

    /// Without names that lead to another server or come twice: no server can describe another's tool.
    pub async fn shown(&self, members: &Members<'a>, kind: ListKind) -> MergedList<'_> {
        // A denial is what the operator wants, so it is not logged as a fault.
        let denied = self.0.iter().filter_map(|(binding, _)| {
            let denial = Members::denial(binding, kind.method())?;
            Some(Missing {
                server: binding.server.name.to_string(),
                reason: format!("its list is denied: {}", denial.message),
            })
        });
        let mut missing = Vec::from_iter(denied.take(MISSING_MAX));
        let mut lacks = |binding: &Binding, reason: String| {
            let server = binding.server.name.to_string();
            members
                .worker
                .shared
                .listings
                .warn(&server, kind.method(), &reason);
            if missing.len() < MISSING_MAX {
                missing.push(Missing { server, reason });
            }
        };
        for (binding, fetched) in &self.0 {
            match (&fetched.listing, &fetched.failure) {
                (Some(listing), failure) => {
                    if let Some(why) = failure {
                        lacks(binding, format!("its list may be out of date: {why}"));
                    }
                    for flaw in &listing.flaws {
                        lacks(binding, flaw.clone());
                    }
                }
                (None, Some(why)) => lacks(binding, why.to_string()),
                (None, None) => lacks(binding, "it has not answered yet (bounds.list_wait)".into()),
            }
        }
        let mut prefixes = Prefixes::of(members);
        let unheard = self
            .0
            .iter()
            .filter(|(_, fetched)| fetched.listing.is_none());
        let unheard = unheard.map(|(binding, _)| &*binding.server.name).collect();
        prefixes
            .settle(members, kind, self.all().collect(), &unheard)
            .await;
        let mut entries = Vec::with_capacity(self.all().count());
        let mut seen =
            HashSet::with_capacity_and_hasher(entries.capacity(), RandomState::default());
        let contested = skills::contested(self, kind);
        for (binding, entry) in self.all() {
            if contested.contains(&*entry.own) {
                let reason = format!(
                    "`{:.200}` is left out, since another server has that skill too: use the \
                     server's own path",
                    printable::line(&entry.own)
                );
                lacks(binding, reason);
                continue;
            }
            let owner = entry.shown.as_deref().map(|name| prefixes.owner(name));
            match owner.map(|owner| owner.map(|owner| &owner.server.name)) {
                Some(Some(owner)) if *owner != binding.server.name => lacks(
                    binding,
                    format!(
                        "`{}` is left out, since that name leads to `{owner}`: give one of them another `prefix`",
                        name(entry)
                    ),
                ),
                Some(None) => lacks(
                    binding,
                    format!(
                        "`{}` is left out, since another server has that name too: give one of them a `prefix`",
                        name(entry)
                    ),
                ),
                Some(Some(_)) | None => entries.extend(seen.insert(name(entry)).then_some(entry)),
            }
        }
        MergedList { entries, missing }
    }

    /// The tools whose page has the same URI as that of another server's tool: by their names, with
    /// their servers.
    pub fn with_shared_pages(&self) -> HashMap<&str, &str> {
        let mut by_page = HashMap::<String, Vec<(&str, &str)>>::new();
        for (binding, tool) in self.all() {
            if let Some(page) = tool.interface().filter(|uri| apps::is_page(uri)) {
                by_page
                    .entry(page)
                    .or_default()
                    .push((name(tool), &binding.server.name));
            }
        }
        let is_shared = |tools: &Vec<(&str, &str)>| tools.iter().any(|tool| tool.1 != tools[0].1);
        by_page.into_values().filter(is_shared).flatten().collect()
    }

    /// A list with a part that is old or missing is not to be cached.
    fn ttl_ms(&self) -> u64 {
        let each = self
            .0
            .iter()
            .filter_map(|(_, fetched)| match fetched.is_current {
                true => Some(
                    fetched
                        .listing
                        .as_ref()?
                        .ttl_ms?
                        .saturating_sub(fetched.age_ms),
                ),
                false => Some(0),
            });
        each.min().unwrap_or(0)
    }
}

fn name(entry: &ListEntry) -> &str {
    entry.shown.as_ref().unwrap_or(&entry.own)
}

/// A JSON array of these entries. `page_owners` has the server of each tool whose page needs that
/// in its URI.
pub fn array<'e>(
    entries: impl IntoIterator<Item = &'e ListEntry>,
    era: Era,
    page_owners: &HashMap<&str, &str>,
) -> Vec<u8> {
    let mut parts = Vec::new();
    for entry in entries {
        let json = entry.json_in(era);
        let owned = page_owners
            .get(name(entry))
            .and_then(|server| Some(apps::with_page_of(json, &entry.interface()?, server)));
        parts.push(owned.map_or(Cow::Borrowed(json), Cow::Owned));
    }
    let mut array = Vec::with_capacity(parts.iter().map(|part| part.len() + 1).sum::<usize>() + 2);
    array.push(b'[');
    for (at, part) in parts.iter().enumerate() {
        array.extend((at > 0).then_some(b','));
        array.extend_from_slice(part);
    }
    array.push(b']');
    array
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
    let (cursor, context) = (
        request.param("cursor").and_then(|cursor| cursor.as_str()),
        members.context,
    );
    if cursor.is_none() {
        record_denials(members, request, era).await?;
    }
    // A further page goes on in the lists that the first has fetched.
    let lists = Lists::fetch(members, kind, cursor.is_some()).await;
    let bounds = &context.view.bounds;
    let room = context.caller.bytes.room(bounds);
    if tokio::time::timeout(bounds.body_timeout / 2, room)
        .await
        .is_err()
    {
        return Err(error::BUFFERS_GRANT.reply(request.id));
    }
    let shown = lists.shown(members, kind).await;
    let mut allowed = (lists.0.iter()).filter(|(binding, _)| Members::may(binding, kind.method()));
    let is_unknown = |(binding, fetched): &(&Binding, FetchedList)| {
        fetched.listing.is_none() && members.lacks_session(binding) != Some(true)
    };
    if let Some(lacks) = shown.lacks().filter(|_| allowed.all(is_unknown)) {
        let why = format!("{}. {lacks}", error::NO_LIST.message);
        return Err(error::NO_LIST.explain(request.id, &why));
    }
    let entries = &shown.entries;
    let revision = || fingerprint(&Vec::from_iter(entries.iter().copied().map(name)).join("\n"));
    let offset = match cursor {
        None => Some(0),
        Some(cursor) => cursor
            .strip_prefix(&format!("{}.", revision()))
            .and_then(|offset| offset.parse().ok()),
    };
    let rest = offset
        .and_then(|offset| entries.get(offset..))
        .ok_or_else(|| error::CURSOR.reply(request.id))?;
    let mut result = result(
        kind,
        array(
            rest.iter().copied().take(PAGE_ENTRIES),
            era,
            &lists.with_shared_pages(),
        ),
        lists.ttl_ms(),
        era,
    );
    if rest.len() > PAGE_ENTRIES {
        result.set_text(
            "nextCursor",
            &format!(
                "{}.{}",
                revision(),
                entries.len() - rest.len() + PAGE_ENTRIES
            ),
        );
    }
    if !shown.missing.is_empty() {
        result.set("_meta", json!({ MISSING: shown.missing }).to_string());
    }
    Ok(result.to_json())
}

/// Records a denial for each server whose policy denies the client's request, as that server's path would. If all of them do,
/// the client gets the first one's error. The lists that the gateway fetches for itself do not come here.
pub async fn record_denials(
    members: &Members<'_>,
    request: &Envelope<'_>,
    era: Era,
) -> Result<(), LocalReply> {
    let mut first = None;
    let mut is_any_allowed = false;
    for binding in members.all() {
        let Some(denial) = Members::denial(binding, request.method) else {
            is_any_allowed = true;
            continue;
        };
        let Some(mut context) = members.context_at(&binding.server.name) else {
            continue;
        };
        let mut recorder = Recorder::begin(members.worker, &mut context, &Method::POST).await;
        recorder.message(request, members.context.batch_index);
        recorder.protocol(era, members.client.session.as_ref());
        if let Some(policy) = &binding.policy {
            recorder.policy(policy);
        }
        let error = denial.to_error(request.request_id(), recorder.request());
        let reply = LocalReply::denied(&denial, true, error);
        recorder.answered(&reply);
        first.get_or_insert(reply);
    }
    first.filter(|_| !is_any_allowed).map_or(Ok(()), Err)
}
