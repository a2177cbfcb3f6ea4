//! Whose a name is in a list: by its prefix, or else the server's that had it first.

use super::members::Members;
use crate::servers::catalog::{ListEntry, ListKind, NameKey, may_be_shortened};
use daemon_base::view::Binding;
use futures_util::future::join_all;
use std::collections::{HashMap, HashSet};

/// What follows a server's prefix in a name; `None`: the name does not have it.
pub fn rest<'n>(binding: &Binding, shown: &'n str) -> Option<&'n str> {
    match &*binding.server.prefix {
        "" => Some(shown),
        prefix => shown.strip_prefix(prefix)?.strip_prefix('_'),
    }
}

pub fn is_bare(binding: &Binding) -> bool {
    binding.server.prefix.is_empty()
}

/// A name at an endpoint that has servers without a prefix.
pub struct Name<'m, 'a> {
    members: &'m Members<'a>,
    kind: ListKind,
    shown: &'m str,
    /// In the ledger, and on this node.
    claim: String,
    key: NameKey,
}

impl<'m, 'a> Name<'m, 'a> {
    pub fn new(members: &'m Members<'a>, kind: ListKind, shown: &'m str) -> Self {
        let (caller, claim) = (&members.context.caller, format!("{} {shown}", kind.key()));
        Self {
            members,
            kind,
            shown,
            key: NameKey {
                caller: Box::from(&*caller.grant.id),
                endpoint: caller.endpoint.clone(),
                kind,
                shown: shown.into(),
            },
            claim,
        }
    }

    /// A server keeps a name until the operator removes it, gives it another prefix, or hides the tool.
    fn still_with(&self, server: &str) -> Option<&'a Binding> {
        let binding = self.members.get(server)?;
        let (own, policy) = (rest(binding, self.shown)?, binding.policy.as_ref()?);
        (self.kind != ListKind::Tools || may_be_shortened(own) || policy.lists(own))
            .then_some(binding)
    }

    /// The server that this node has given it to, and whether the ledger has agreed lately.
    pub fn here(&self) -> Option<(&'a Binding, bool)> {
        let (server, is_confirmed) = self.members.worker.shared.listings.names.get(&self.key)?;
        Some((self.still_with(&server)?, is_confirmed))
    }

    pub async fn in_ledger(&self) -> Option<&'a Binding> {
        self.still_with(&self.members.claims().name_owner(&self.claim).await?)
    }

    /// `is_confirmed`: the ledger was asked, and is told.
    pub fn give(self, binding: &Binding, is_confirmed: bool) {
        if is_confirmed {
            self.members
                .claims()
                .note_name(&self.claim, binding.server.name.clone());
        }
        let names = &self.members.worker.shared.listings.names;
        names.set(self.key, &binding.server.name, is_confirmed);
    }

    /// The server under which a list shows it. `is_unheard`: the list of the server whose prefix it has is missing.
    async fn listed(self, having: &[&'a Binding], is_unheard: bool) -> Option<&'a Binding> {
        let owner = match (self.here(), having) {
            (Some((owner, _)), _) | (None, &[owner]) => owner,
            (None, _) => self.in_ledger().await?,
        };
        if !is_unheard
            && having
                .iter()
                .any(|binding| binding.server.name == owner.server.name)
        {
            self.give(owner, false);
        }
        Some(owner)
    }
}

/// The owners of all names of a list.
pub struct Prefixes<'a, 'l> {
    servers: HashMap<&'a str, &'a Binding, foldhash::fast::RandomState>,
    /// Filled only if a server has no prefix.
    settled: HashMap<&'l str, Option<&'a Binding>>,
}

impl<'a, 'l> Prefixes<'a, 'l> {
    pub fn of(members: &Members<'a>) -> Self {
        // Of two servers with one prefix the first has it.
        let all = members.all().into_iter().rev();
        Self {
            servers: all
                .map(|binding| (&*binding.server.prefix, binding))
                .collect(),
            settled: HashMap::new(),
        }
    }

    fn by_prefix(&self, shown: &str) -> Option<&'a Binding> {
        let ends = shown.rmatch_indices('_').filter(|(at, _)| *at > 0);
        ends.map(|(at, _)| &shown[..at])
            .find_map(|prefix| self.servers.get(prefix).copied())
    }

    /// Decides the names that their prefix alone does not.
    pub async fn settle(
        &mut self,
        members: &Members<'a>,
        kind: ListKind,
        entries: Vec<(&'a Binding, &'l ListEntry)>,
        unheard: &HashSet<&str>,
    ) {
        if !self.servers.contains_key("") {
            return;
        }
        let mut having = HashMap::<&str, Vec<&Binding>>::new();
        for (binding, entry) in entries {
            if let Some(shown) = entry.shown.as_deref()
                && (is_bare(binding)
                    || self
                        .by_prefix(shown)
                        .is_some_and(|owner| owner.server.name == binding.server.name))
            {
                having.entry(shown).or_default().push(binding);
            }
        }
        let owners = having.iter().map(async |(&shown, having)| {
            let is_unheard = self
                .by_prefix(shown)
                .is_some_and(|owner| unheard.contains(&*owner.server.name));
            (
                shown,
                Name::new(members, kind, shown)
                    .listed(having, is_unheard)
                    .await,
            )
        });
        let settled = join_all(owners).await;
        self.settled = settled.into_iter().collect();
    }

    /// `None`: several servers have the name, and none had it first.
    pub fn owner(&self, shown: &str) -> Option<&'a Binding> {
        let settled = self.settled.get(shown).copied();
        settled.unwrap_or_else(|| self.by_prefix(shown))
    }
}
