//! Names for limits and nodes, which the ledger knows by number.

use ::cluster::{
    handle::KnownMember,
    wire::{Departure, Status},
};
use daemon_base::view::{Grant, View};
use proto_ledger::{
    command::NodeId,
    limit::{
        CounterKey, HashKey, Identity, Kind, Limit, Scope, identity::counter_key,
        ledger::REMOVED_NODES,
    },
};
use std::{collections::BTreeMap, sync::Arc};

/// Limits of the active view.
#[derive(Default)]
pub(crate) struct Limits {
    by_identity: BTreeMap<Identity, Arc<Limit>>,
    /// The limits that are no variants of others.
    by_family: BTreeMap<u64, Identity>,
}

impl Limits {
    pub(crate) fn of(view: &View) -> Self {
        let limits = view.limits();
        let ordinary = view.limits().filter(|limit| limit.variant.is_none());
        Self {
            by_family: ordinary
                .map(|limit| (limit.identity.family(), limit.identity))
                .collect(),
            by_identity: limits
                .map(|limit| (limit.identity, limit.clone()))
                .collect(),
        }
    }

    pub(crate) fn limit(&self, identity: Identity) -> Option<&Limit> {
        self.by_identity.get(&identity).map(|limit| &**limit)
    }

    /// The limit from whose identity the keys of a variant's counters follow. It is found also if
    /// the variant has ended. Any other limit stands for itself.
    pub(crate) fn keyed_limit(&self, identity: Identity) -> Option<&Limit> {
        self.limit(*self.by_family.get(&identity.family())?)
    }

    /// Limits whose label contains this.
    pub(crate) fn labelled(&self, text: &str) -> impl Iterator<Item = Identity> {
        let found = self.by_identity.iter();
        let found =
            found.filter(move |(_, limit)| limit.variant.is_none() && limit.label.contains(text));
        found.map(|(identity, _)| *identity)
    }
}

/// A limit that applies to a grant.
pub(crate) struct GrantLimit<'a> {
    pub(crate) limit: &'a Arc<Limit>,
    pub(crate) grant: &'a str,
    /// The grant has `who`, so each of its people has counters.
    pub(crate) is_for_people: bool,
    /// The grant is refused from this moment on. It is 0 for one that is revoked.
    pub(crate) end_ms: u64,
    /// Whose counter the grant's calls are charged to, unless they belong to a session: grant id, server name or `*`.
    pub(crate) scope_value: &'a str,
    /// What stands for the grant in the keys of its counters.
    pub(crate) owner: &'a str,
}

impl<'a> GrantLimit<'a> {
    /// The limits of these grants, except those on calls in flight.
    pub(crate) fn all(
        grants: impl IntoIterator<Item = &'a Arc<Grant>>,
    ) -> impl Iterator<Item = Self> {
        Self::with_gates(grants).filter(|of_grant| matches!(of_grant.limit.kind, Kind::Rate(_)))
    }

    /// All limits of these grants.
    pub(crate) fn with_gates(
        grants: impl IntoIterator<Item = &'a Arc<Grant>>,
    ) -> impl Iterator<Item = Self> {
        grants.into_iter().flat_map(|grant| {
            let end_ms = if grant.revoked {
                0
            } else {
                grant.expires_ms.unwrap_or(u64::MAX)
            };
            let bindings = grant.servers.values();
            let limits = bindings.flat_map(|binding| {
                let limits = binding.policy.iter().flat_map(|policy| &policy.limits);
                let limits = limits.chain(binding.server.rules.limits());
                limits.map(move |limit| (limit, binding))
            });
            let first = grant.servers.values().next();
            let budget = first.and_then(|binding| binding.budget.as_ref());
            let of_budget = budget
                .into_iter()
                .flat_map(|own| own.limits())
                // An exception also has `max` of the grant that it extends.
                .filter(|limit| limit.scope == Scope::Caller || grant.extends().is_none())
                .map(move |limit| Self {
                    end_ms,
                    owner: &grant.id,
                    limit,
                    grant: &grant.id,
                    is_for_people: grant.who.is_some(),
                    scope_value: &grant.id,
                });
            let of_policies = limits.map(move |(limit, binding)| Self {
                end_ms,
                owner: grant.keys.owner(&grant.id),
                limit,
                grant: &grant.id,
                is_for_people: grant.who.is_some(),
                scope_value: match limit.scope {
                    Scope::Session | Scope::Grant | Scope::Caller => &grant.id,
                    Scope::Server => &binding.server.name,
                    Scope::All => "*",
                },
            });
            of_policies.chain(of_budget)
        })
    }

    /// Whether a text names the counter: it is part of the scope's value, or the whole id of the grant.
    pub(crate) fn is_named(&self, text: &str) -> bool {
        self.scope_value.contains(text) || self.grant == text
    }

    /// The counter's key. It is not known for the values of an argument.
    pub(crate) fn counter(&self, secret: &HashKey) -> Option<CounterKey> {
        let value = match self.limit.scope {
            Scope::Session | Scope::Grant | Scope::Caller => self.owner,
            Scope::Server | Scope::All => self.scope_value,
        };
        let hashed = || counter_key(secret, self.limit.identity, value, None);
        (!self.limit.has_key).then(hashed)
    }

    /// The key of a person's own counter. `owner` is `person/` and the person's key.
    pub(crate) fn counter_of_person(&self, secret: &HashKey, owner: &str) -> Option<CounterKey> {
        let is_own = self.is_for_people
            && owner.starts_with("person/")
            && matches!(self.limit.scope, Scope::Grant | Scope::Caller)
            && !self.limit.has_key;
        is_own.then(|| counter_key(secret, self.limit.identity, owner, None))
    }

    /// Whether there are counters whose names only those nodes know that served their calls.
    pub(crate) fn has_unknown(&self) -> bool {
        let is_personal =
            self.is_for_people && matches!(self.limit.scope, Scope::Grant | Scope::Caller);
        self.limit.has_key || self.limit.scope == Scope::Session || is_personal
    }
}

/// Nodes of the cluster.
#[derive(Default)]
pub(crate) struct Nodes {
    by_id: BTreeMap<NodeId, String>,
}

impl Nodes {
    pub(crate) fn of(status: &Status) -> Self {
        let members = status.members.iter();
        Self {
            by_id: members.map(|m| (m.node, m.name.clone())).collect(),
        }
    }

    pub(crate) fn known(members: Vec<KnownMember>) -> Self {
        let by_id = members.into_iter().map(|m| (m.node, m.name)).collect();
        Self { by_id }
    }

    pub(crate) fn with_removed(mut self, removed: impl Iterator<Item = Departure>) -> Self {
        self.by_id
            .extend(removed.map(|gone| (gone.node, gone.name)));
        self
    }

    /// The node's name, else its id.
    pub(crate) fn name(&self, node: NodeId) -> String {
        if node == REMOVED_NODES {
            return "(removed nodes)".to_owned();
        }
        let name = self.by_id.get(&node).filter(|name| !name.is_empty());
        name.cloned().unwrap_or_else(|| id(node))
    }
}

/// A member's name, else its address, else its id.
pub(crate) fn member(member: &KnownMember) -> String {
    let texts = [&member.name, &member.address];
    let known = texts.into_iter().find(|text| !text.is_empty());
    known.cloned().unwrap_or_else(|| id(member.node))
}

/// A node's id as it is shown.
pub(crate) fn id(node: NodeId) -> String {
    format!("{:016x}", node.0)
}

/// The node whose id is shown like this.
pub(crate) fn parse_id(text: &str) -> Option<NodeId> {
    let node = u64::from_str_radix(text, 16).ok().map(NodeId)?;
    (id(node) == text).then_some(node)
}
