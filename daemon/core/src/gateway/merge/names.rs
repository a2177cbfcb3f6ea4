//! The server that a call by the name of a tool or prompt goes to.

use super::{
    lists::Lists,
    members::Members,
    owners::{Name, is_bare, rest},
};
use crate::{
    gateway::request::error::{self, Rejection},
    servers::catalog::{ListKind, Listing, may_be_shortened},
};
use daemon_base::{heap::rarely, view::Binding};
use proto::mcp::APPS_EXTENSION;
use std::{borrow::Cow, sync::Arc};

/// The server of a tool or prompt, and its own name there.
pub async fn resolve<'a, 'n>(
    members: &Members<'a>,
    kind: ListKind,
    shown: &'n str,
) -> Result<(&'a Binding, Cow<'n, str>), Rejection> {
    let mut has_bare = false;
    let may_fit = |binding: &&Binding| shown.starts_with(&binding.server.prefix);
    let fitting = members.bindings_where(may_fit).filter_map(|binding| {
        has_bare |= is_bare(binding);
        Some((binding, rest(binding, shown).filter(|_| !is_bare(binding))?))
    });
    // Of two prefixes that fit, the longer does.
    let prefixed = fitting.min_by_key(|(binding, rest)| (rest.len(), &binding.server.name));
    let mut binding = prefixed.map(|(binding, _)| binding);
    if has_bare {
        binding = rarely(|| without_prefix(members, kind, shown, binding)).await?;
    }
    let Some(binding) = binding else {
        // The only server without a prefix gets a name that it does not list, as at its own path.
        let mut bare = members.bindings().filter(|binding| is_bare(binding));
        let only = bare.next().filter(|_| bare.next().is_none());
        let found = rarely(|| of_interface(members, kind, shown)).await.or(only);
        return Ok((found.ok_or(error::UNKNOWN_NAME)?, shown.into()));
    };
    let own = |listing: Arc<Listing>| {
        let mut entries = listing.entries.iter();
        Some(
            entries
                .find(|entry| entry.shown.as_deref() == Some(shown))?
                .own
                .clone(),
        )
    };
    let mut listed = None;
    if may_be_shortened(shown) {
        listed = members.last(binding, kind).and_then(own);
        if listed.is_none() {
            listed = rarely(|| members.fetch(binding, kind))
                .await
                .listing
                .and_then(own);
        }
    }
    let plain = || rest(binding, shown).unwrap_or(shown).into();
    Ok((binding, listed.map_or_else(plain, Cow::Owned)))
}

/// An interface (MCP Apps) calls the tools of its server by their own names, since it knows of no prefix.
async fn of_interface<'a>(members: &Members<'a>, kind: ListKind, own: &str) -> Option<&'a Binding> {
    let extensions = members.client.capabilities.extensions.as_deref();
    if kind != ListKind::Tools || !extensions.is_some_and(|all| all.contains(APPS_EXTENSION)) {
        return None;
    }
    let lists = Lists::fetch(members, kind, true).await;
    let mut having = lists.0.iter().filter(|(_, fetched)| {
        let tools = || fetched.listing.iter().flat_map(|listing| &listing.entries);
        tools().any(|tool| tool.own == own) && tools().any(|tool| tool.interface().is_some())
    });
    let (binding, _) = having.next()?;
    having.next().is_none().then_some(*binding)
}

/// The server of a name where some have no prefix. `prefixed` is the one whose prefix the name has.
async fn without_prefix<'a>(
    members: &Members<'a>,
    kind: ListKind,
    shown: &str,
    prefixed: Option<&'a Binding>,
) -> Result<Option<&'a Binding>, Rejection> {
    let name = Name::new(members, kind, shown);
    let here = name.here();
    if let Some((binding, true)) = here {
        return Ok(Some(binding));
    }
    let bare: Vec<_> = members
        .bindings()
        .filter(|binding| is_bare(binding))
        .collect();
    let (mut having, mut is_unheard) = (Vec::new(), false);
    for recent in [true, false] {
        let servers = bare.iter().copied().chain(prefixed).collect();
        let lists = Lists::of(members, servers, kind, recent).await;
        let entries = lists
            .all()
            .filter(|(_, entry)| entry.shown.as_deref() == Some(shown));
        having = entries.map(|(binding, _)| binding).collect();
        is_unheard = prefixed.is_some()
            && lists
                .0
                .last()
                .is_some_and(|(_, fetched)| fetched.listing.is_none());
        if !having.is_empty() {
            break;
        }
    }
    let earlier = name.in_ledger().await.or(here.map(|(binding, _)| binding));
    let owner = match (earlier, &having[..]) {
        (Some(owner), _) => owner,
        (None, []) => return Ok(prefixed),
        // The server with the prefix may have the name too, if its list is not known.
        (None, &[owner]) if !is_unheard => owner,
        (None, ..) => return Err(error::NAME_CLASH),
    };
    if having
        .iter()
        .any(|binding| binding.server.name == owner.server.name)
    {
        name.give(owner, true);
    }
    Ok(Some(owner))
}
