//! Access sets: servers and policies under a name, which grants take over.

use super::{
    Entry, GrantDocument, Resolver, Resources, Unusable,
    bind::{BindError, find},
    is_name,
};
use crate::raw;
use proto::{
    doc::{Node, Pos, Spanned},
    policy::{Glob, Names},
};
use proto_ledger::control::Kind;
use std::{
    borrow::Cow,
    collections::{BTreeMap, HashSet},
    fmt,
    sync::Arc,
};

/// Most entries of `servers`, and of `except`.
const ENTRIES_MAX: usize = 1_024;
/// Most sets of one grant.
pub(super) const SETS_MAX: usize = 16;

/// An access set as it was read.
#[derive(Debug)]
pub struct AccessSet {
    typed: raw::Access,
    policies: Names<Option<String>>,
    except: Names<()>,
}

impl AccessSet {
    /// The servers that it has, each with its policy. One that it names is among them even if it does not exist.
    pub fn servers<'a>(
        &'a self,
        resources: &'a Resources,
    ) -> impl Iterator<Item = (&'a str, Option<&'a str>)> {
        let named = self.typed.servers.iter().map(|(name, _)| &name.value);
        let missing =
            named.filter(|name| !Glob::is_glob(name) && !resources.servers.contains_key(*name));
        let all = resources.servers.keys().chain(missing);
        all.filter(|name| self.except.find(name).is_none())
            .filter_map(|name| Some((name.as_str(), self.policies.find(name)?.as_deref())))
    }

    /// Its servers with their policies, each at the place of the entry that gives it.
    fn expanded(&self, resources: &Resources) -> Vec<(Spanned<String>, Option<Spanned<String>>)> {
        let placed = |(server, policy): (&str, Option<&str>)| {
            let mut entries = self.typed.servers.iter();
            let (pattern, written) = entries.find(|(pattern, own)| {
                own.as_ref().map(|own| own.as_str()) == policy && Glob::new(pattern).matches(server)
            })?;
            let server = Spanned {
                value: server.to_owned(),
                at: pattern.at,
            };
            Some((server, written.clone()))
        };
        self.servers(resources).filter_map(placed).collect()
    }

    /// The policies that it names.
    pub(super) fn policy_names(&self) -> impl Iterator<Item = &Spanned<String>> {
        self.typed
            .servers
            .iter()
            .filter_map(|(_, policy)| policy.as_ref())
    }

    /// Its patterns and exceptions that match no server.
    pub fn unmatched<'a>(
        &'a self,
        resources: &'a Resources,
    ) -> impl Iterator<Item = &'a Spanned<String>> {
        let patterns = self.typed.servers.iter().map(|(server, _)| server);
        let patterns = patterns.filter(|server| Glob::is_glob(server));
        patterns.chain(&self.typed.except).filter(|pattern| {
            let glob = Glob::new(pattern);
            !resources.servers.keys().any(|server| glob.matches(server))
        })
    }

    /// The servers and policies that it names and that cannot be used.
    pub fn errors(&self, resources: &Resources) -> Vec<BindError> {
        let entries = self.typed.servers.iter().flat_map(|(server, policy)| {
            let named = Some(server).filter(|server| !Glob::is_glob(server));
            let policy = policy.as_ref();
            [
                named.and_then(|name| find(Kind::Server, &resources.servers, name).err()),
                policy.and_then(|name| find(Kind::Policy, &resources.policies, name).err()),
            ]
        });
        entries.flatten().collect()
    }
}

impl fmt::Display for AccessSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let servers = self.typed.servers.iter().map(|(server, policy)| {
            let policy = policy.as_ref().map_or("(no policy)", |policy| policy);
            format!("{}: {policy}", server.value)
        });
        let except = self.typed.except.iter();
        let except = except.map(|server| format!("not {}", server.value));
        f.write_str(&servers.chain(except).collect::<Vec<_>>().join(", "))
    }
}

impl Resources {
    /// The grant with the servers of its sets: its own entries win, then those of the set that it names first. If one set is
    /// missing it gets none, since the others might give it a laxer policy, and [`Resources::bind`] says so.
    pub(super) fn with_sets<'g>(&self, grant: &'g GrantDocument) -> Cow<'g, GrantDocument> {
        let set = |name: &'g Spanned<String>| {
            Some((name.at, self.access.get(&name.value)?.as_ref().ok()?))
        };
        let sets: Option<Vec<_>> = grant.access.iter().map(set).collect();
        let mut whole = Cow::Borrowed(grant);
        if let Some(patterns) = &grant.patterns {
            whole.to_mut().servers.0 = patterns.expanded(self);
        }
        let Some(sets) = sets.filter(|sets| !sets.is_empty()) else {
            return whole;
        };
        let mut whole = whole.into_owned();
        whole.access.clear();
        let own = whole.servers.iter().map(|(name, _)| name.value.clone());
        let mut taken: HashSet<String> = own.collect();
        for (at, set) in sets {
            let placed = |text: &str| Spanned {
                value: text.to_owned(),
                at,
            };
            let servers = set
                .servers(self)
                .filter(|(server, _)| taken.insert((*server).to_owned()));
            let servers = servers.map(|(server, policy)| (placed(server), policy.map(placed)));
            whole.servers.0.extend(servers);
        }
        Cow::Owned(whole)
    }
}

impl Resolver<'_> {
    /// The sets of the files. One with an error is reported here, and not again for each of its grants.
    pub(super) fn access_sets(
        &mut self,
        config: &raw::Config,
        node: &Node,
        resources: &Resources,
    ) -> BTreeMap<String, Entry<AccessSet>> {
        let named = node.field("access").map_or(&[][..], Node::entries).iter();
        let named = named.map(|entry| (entry.key.clone(), Err(Unusable::Broken)));
        let mut sets: BTreeMap<_, _> = named.collect();
        for (name, raw) in config.access.iter() {
            self.name(name, "set");
            let set = self.access_set(name.at, raw);
            for pattern in set.unmatched(resources) {
                let message = format!("`{}` matches no server of the files", pattern.value);
                self.warning(pattern.at, message);
            }
            let errors = set.errors(resources);
            if errors.is_empty() {
                sets.insert(name.value.clone(), Ok(Arc::new(set)));
            }
            for error in errors.into_iter().filter(|error| !error.follows) {
                self.error(error.at, error.why);
            }
        }
        sets
    }

    /// Reads a set of a file or of the cluster.
    pub(super) fn access_set(&mut self, at: Pos, raw: &raw::Access) -> AccessSet {
        if raw.servers.is_empty() {
            self.warning(at, "this access set has no server");
        }
        self.patterns(raw)
    }

    pub(super) fn patterns(&mut self, raw: &raw::Access) -> AccessSet {
        let servers: Vec<_> = raw.servers.iter().map(|(name, _)| name.clone()).collect();
        self.at_most(&servers, ENTRIES_MAX, "servers and patterns");
        self.at_most(&raw.except, ENTRIES_MAX, "exceptions");
        // In `except`, what can match nothing would leave a server in the set.
        for pattern in servers.iter().chain(&raw.except) {
            if !is_name(&pattern.replace('*', "x")) {
                let message = "expected a server's name, in which `*` may stand for any characters; there are no other wildcards";
                self.error(pattern.at, message);
            }
        }
        let policies = raw.servers.iter().map(|(server, policy)| {
            let policy = policy.as_ref().map(|policy| policy.value.clone());
            (server.as_str(), policy)
        });
        AccessSet {
            policies: Names::new(policies),
            except: Names::new(raw.except.iter().map(|server| (server.as_str(), ()))),
            typed: raw.clone(),
        }
    }
}
