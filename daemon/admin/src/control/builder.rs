//! One view from the files and the cluster. What did not change is not read, compiled or bound again.
//!
//! A name cannot be both in a file and stored. If a conflict arises anyway, such as in another
//! node's files, the file wins on that node. Stored grants that use the name are rejected there
//! until one of the two is removed. A token that two grants claim is rejected, except that a grant
//! in a file keeps its token unless the other grant is revoked.

mod cache;
mod stored_grants;
mod warnings;

pub(crate) use warnings::unstartable_commands;

use self::{
    cache::Cache,
    stored_grants::{Sources, StoredGrants},
};
use super::{
    file_ends::FileEnds,
    imported::{self, Leftover},
};
use daemon_base::view::{AccessSummary, DefinedIn, Grant, Grants, Server, Unresolved, View};
use daemon_config::{
    AccessSet, Entry, FileProblem, GrantDocument, Loaded, PolicyDocument, Rejected, Resources,
    Surroundings, Unusable, documents::StoredGrant, resource, watch::Seen, who_problem,
};
use proto::{admin::control::a_kind, grant::TokenHash};
use proto_ledger::{
    control::{Control, Kind, Resource},
    id::ServerName,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Most errors that are kept for one resource.
pub(super) const WHY_MAX: usize = 4;
const ENDED_BY_FILE: &str = "this node's files have ended it, or lack the imported entry that it needs. \
    `tollgate grant revoke` ends it on every node";

/// Builds views, and remembers what it read.
#[derive(Clone, Default)]
pub(crate) struct ViewBuilder {
    servers: Cache<Server>,
    policies: Cache<PolicyDocument>,
    access: Cache<AccessSet>,
    grants: StoredGrants,
    /// What grants are bound to has changed since the last view.
    has_new_resources: bool,
    rejected: Rejected,
    pub(super) file_ends: FileEnds,
}

/// Resources of the cluster that cannot be activated on this node.
#[derive(Default)]
struct Failures(BTreeMap<(Kind, String), Unresolved>);

impl Failures {
    fn add(&mut self, resource: &Resource, why: impl IntoIterator<Item = String>) {
        for why in why {
            let key = (resource.kind, resource.name.clone());
            let entry = self.0.entry(key).or_insert_with(|| Unresolved {
                kind: resource.kind,
                name: resource.name.clone(),
                version: resource.version,
                why: Vec::new(),
            });
            if entry.why.len() < WHY_MAX && !entry.why.contains(&why) {
                entry.why.push(why);
            }
        }
    }

    /// Adds the cluster's servers or policies to those of the files.
    fn add_known<'a, T>(
        &mut self,
        known: &mut BTreeMap<String, Entry<T>>,
        cache: &Cache<T>,
        resources: impl Iterator<Item = &'a Resource>,
    ) {
        for resource in resources {
            let Some(cached) = cache.get(&resource.name) else {
                continue;
            };
            self.add(resource, cached.why.iter().cloned());
            let entry = match known.contains_key(&resource.name) {
                true => {
                    self.add(resource, [in_both(resource)]);
                    Err(Unusable::Ambiguous)
                }
                false => cached.value.clone().ok_or(Unusable::Broken),
            };
            known.insert(resource.name.clone(), entry);
        }
    }
}

/// Names that are both in the files and in the cluster.
pub(super) fn conflicts(files: &Loaded, control: &Control) -> Vec<(Kind, String)> {
    let kinds = [Kind::Server, Kind::Policy, Kind::Access, Kind::Grant];
    let resources = kinds.into_iter().flat_map(|kind| control.iter(kind));
    let both = resources.filter(|resource| files.has(resource.kind, &resource.name));
    // The copy of an imported grant has its id on purpose.
    let both = both.filter(|resource| {
        StoredGrant::of(resource).is_none_or(|grant| grant.replaced_token().is_none())
    });
    both.map(|resource| (resource.kind, resource.name.clone()))
        .collect()
}

impl ViewBuilder {
    /// The files were read again: documents whose meaning depends on them are read again too.
    pub(super) fn files_changed(&mut self) {
        self.servers = Cache::default();
        self.policies = Cache::default();
        self.grants.files_changed();
        self.rejected.clear();
        self.has_new_resources = true;
    }

    /// The ledger rejects the limits of these policies: until the cluster changes nobody can use them.
    pub(super) fn reject(
        &mut self,
        policies: impl IntoIterator<Item = (String, ServerName)>,
        why: &str,
    ) {
        for (policy, server) in policies {
            let servers = self.rejected.entry(policy).or_default();
            servers.insert(server, why.to_owned());
        }
        self.has_new_resources = true;
    }

    /// The cluster changed: the ledger may accept what it rejected.
    pub(super) fn accept(&mut self) {
        if !self.rejected.is_empty() {
            self.rejected.clear();
            self.has_new_resources = true;
        }
    }

    /// Warnings and notes about a document that was read.
    pub(super) fn remarks(&self, kind: Kind, name: &str) -> &[FileProblem] {
        let remarks = match kind {
            Kind::Server => self.servers.get(name).map(|cached| &cached.remarks),
            Kind::Policy => self.policies.get(name).map(|cached| &cached.remarks),
            Kind::Grant => self
                .grants
                .documents
                .get(name)
                .map(|cached| &cached.remarks),
            Kind::Access => self.access.get(name).map(|cached| &cached.remarks),
            Kind::Stop => None,
        };
        remarks.map_or(&[], |remarks| remarks)
    }

    /// A policy of the cluster as it was last read.
    pub(super) fn policy(&self, name: &str) -> Option<&PolicyDocument> {
        self.policies.get(name)?.value.as_deref()
    }

    /// The rank of a stored grant as it was last read.
    pub(super) fn rank(&self, id: &str) -> Option<u32> {
        self.grants.documents.get(id)?.value.as_ref()?.rank
    }

    /// The patterns of a stored restriction that matched no server when it was last bound.
    pub(super) fn unmatched(&self, id: &str) -> &[String] {
        self.grants.bound(id).map_or(&[], |bound| &bound.unmatched)
    }

    /// Files that servers of the cluster refer to.
    pub(super) fn seen(&self) -> Vec<Seen> {
        let seen = self.servers.values().flat_map(|cached| &cached.seen);
        seen.cloned().collect()
    }

    pub(super) fn build(&mut self, files: &Loaded, control: &Control, revision: u64) -> View {
        let from = (control, Surroundings::new(files));
        let changed = [
            self.servers
                .refresh(Kind::Server, from, resource::stored_server),
            self.policies
                .refresh(Kind::Policy, from, resource::stored_policy),
            self.access.refresh(Kind::Access, from, resource::access),
        ];
        let has_new_resources = std::mem::take(&mut self.has_new_resources)
            || changed.iter().any(|names| !names.is_empty());
        let changed_grants = self
            .grants
            .documents
            .refresh(Kind::Grant, from, resource::grant);

        self.file_ends.forget_deleted(control);
        let mut failures = Failures::default();
        let mut resources = files.resources.clone();
        let servers = control.iter(Kind::Server);
        failures.add_known(&mut resources.servers, &self.servers, servers);
        let policies = control.iter(Kind::Policy);
        failures.add_known(&mut resources.policies, &self.policies, policies);
        let sets = || control.iter(Kind::Access);
        failures.add_known(&mut resources.access, &self.access, sets());
        for resource in sets() {
            let set = resources.access.get(&resource.name).into_iter().flatten();
            let errors = set.flat_map(|set| set.errors(&resources));
            failures.add(resource, errors.map(|error| error.why));
        }
        resources.rejected = self.rejected.clone();
        for (name, servers) in &self.rejected {
            if let Some(resource) = control.get(Kind::Policy, name) {
                failures.add(resource, servers.values().cloned());
            }
        }

        let sources = Sources {
            files,
            control,
            resources: &resources,
        };
        self.grants
            .update(changed_grants, has_new_resources, sources);
        let mut grants = self.grants.base.clone();
        let mut people = files.view.people.clone();
        let deleted = self.deleted_entries(files);
        let replaced = self.leftovers(files).map(|left| left.id);
        for id in replaced.chain(deleted.iter().copied()) {
            for (token, _) in files
                .view
                .grants
                .tokens_of(id)
                .filter(|(_, own)| !own.revoked)
            {
                grants.remove(token);
            }
        }
        for restriction in &files.restrictions {
            let bound = resources.bind(restriction);
            grants.extend(restriction.by_token(
                DefinedIn::File,
                bound.lacks_set,
                &bound,
                &resources,
            ));
        }
        let mut ranked = Vec::new();
        let others = self.grants.others.clone();
        for resource in others
            .iter()
            .filter_map(|name| control.get(Kind::Grant, name))
        {
            let Some(cached) = self.grants.documents.get(&resource.name).cloned() else {
                continue;
            };
            failures.add(resource, cached.why.iter().cloned());
            let copy = cached.value.as_deref().filter(|own| own.replaces.is_some());
            let entries = copy.map_or_else(Vec::new, |copy| imported::leftovers(files, copy));
            if let Some(copy) = copy {
                self.file_ends.note(copy, resource.version, &entries);
            }
            if let Some(copy) = copy
                && (self.file_ends.would_revive(files, copy)
                    || entries.iter().any(|left| left.entry.revoked)
                    || imported::lacks_entry(files, copy))
            {
                failures.add(resource, (!copy.revoked).then(|| ENDED_BY_FILE.to_owned()));
                continue;
            }
            let double = files.has(Kind::Grant, &resource.name)
                && copy.is_none()
                && !deleted.contains(&*resource.name);
            if double {
                failures.add(resource, [in_both(resource)]);
            }
            let Some(grant) = &cached.value else {
                continue;
            };
            let ends = entries.iter().filter_map(|left| left.entry.expires_ms);
            let shortened = ends.min().map(|end_ms| {
                let mut copy = GrantDocument::clone(grant);
                copy.expires_ms = Some(copy.expires_ms.map_or(end_ms, |own| own.min(end_ms)));
                copy
            });
            let grant = shortened.as_ref().unwrap_or(grant);
            let unfit = grant
                .who
                .as_ref()
                .and_then(|who| who_problem(who, grant.takes_away(), &files.view.auth));
            let barred = double || !cached.why.is_empty() || unfit.is_some();
            failures.add(resource, unfit);
            let bound = self.grants.bind(resource, grant, barred, &resources);
            failures.add(resource, bound.why.iter().cloned());
            for token in &bound.tokens {
                ranked.extend(grant.who.as_ref().map(|_| (grant.rank, token.0)));
                insert(&mut grants, token.clone(), resource, control, &mut failures);
            }
        }
        // Grants of the same rank, and those without one, keep the order of their names.
        ranked.sort_by_key(|(rank, _)| rank.unwrap_or(u32::MAX));
        people.extend(ranked.into_iter().map(|(_, key)| key));
        for (id, why) in resources.link_exceptions(DefinedIn::Cluster, &mut grants, &mut people) {
            if let Some(resource) = control.get(Kind::Grant, &id) {
                failures.add(resource, [why]);
            }
        }

        let origin = |policy: &str| match files.has(Kind::Policy, policy) {
            true => DefinedIn::File,
            false => DefinedIn::Cluster,
        };
        // Where both have a name, the files' server is used.
        let mut servers = resources.usable_servers();
        servers.extend(files.view.servers.clone());
        let mut view = View {
            revision,
            policies: View::used_policies(grants.samples(), origin),
            policy_texts: files.view.policy_texts.clone(),
            policy_files: files.view.policy_files.clone(),
            admin_people: files.view.admin_people.clone(),
            admin_access: files.view.admin_access.clone(),
            stops: None,
            ends: Default::default(),
            control: control.version(),
            unresolved: failures.0.into_values().collect(),
            warnings: Vec::new(),
            grants,
            people,
            restricted: Default::default(),
            auth: files.view.auth.clone(),
            servers,
            endpoints: files.view.endpoints.clone(),
            access: summaries(&resources, files),
            approvals: files.view.approvals.clone(),
            deciders: files.view.deciders.clone(),
            scanners: files.view.scanners.clone(),
            baseline: files.view.baseline.clone(),
            rules: Default::default(),
            bounds: files.view.bounds.clone(),
            hosts: files.view.hosts.clone(),
            origins: files.view.origins.clone(),
        };
        view.warnings = self.warnings(&view, files, deleted);
        view
    }

    /// Refuses files with an edit of a grant that is stored by now, unless it only ends the grant.
    pub(super) fn check_edits(&self, before: &Loaded, files: &Loaded) -> Result<(), String> {
        let edited = self
            .leftovers(files)
            .filter(|left| left.is_edited_in_vain(before));
        let mut errors = Vec::from_iter(edited.map(|left| {
            format!(
                "error: this edit cannot apply, so use `tollgate grant set`: {}",
                left.warning()
            )
        }));
        let stored = self.grants.other_documents();
        let stored = stored.filter_map(|(_, cached)| cached.value.as_deref());
        let revived = stored.filter(|grant| {
            self.file_ends.would_revive(files, grant) && !self.file_ends.would_revive(before, grant)
        });
        errors.extend(revived.map(|grant| format!("error: the files have ended the grant `{0}`, and cannot revive it: run `tollgate grant revoke {0}` first", grant.id)));
        errors.sort_unstable();
        if errors.is_empty() {
            Ok(())
        } else {
            Err(errors.join("\n"))
        }
    }

    /// The ids of the entries whose grants have moved and are no longer stored.
    pub(super) fn deleted_entries<'f>(&self, files: &'f Loaded) -> BTreeSet<&'f str> {
        let mut ids = self.file_ends.moved_entries(files);
        for left in self.leftovers(files) {
            ids.remove(left.id);
        }
        ids
    }

    fn leftovers<'a>(&'a self, files: &'a Loaded) -> impl Iterator<Item = Leftover<'a>> {
        let stored = self.grants.other_documents();
        let stored = stored.filter_map(|(_, cached)| cached.value.as_deref());
        stored.flat_map(move |grant| imported::leftovers(files, grant))
    }

    /// The memory of the patterns of the cluster's policies other than these, bytes.
    pub(super) fn pattern_bytes_beside(&self, is_excepted: impl Fn(&str) -> bool) -> usize {
        let documents = self
            .policies
            .values()
            .filter_map(|cached| cached.value.as_deref());
        let others = documents.filter(|policy| !is_excepted(&policy.name));
        others.map(|policy| policy.loaded.pattern_bytes).sum()
    }
}

/// The access sets that can be used, as they are shown.
fn summaries(resources: &Resources, files: &Loaded) -> Arc<[AccessSummary]> {
    let usable = resources.access.iter();
    let usable = usable.filter_map(|(name, set)| Some((name, set.as_ref().ok()?)));
    let summary = |(name, set): (&String, &Arc<AccessSet>)| AccessSummary {
        name: name.clone(),
        origin: match files.has(Kind::Access, name) {
            true => DefinedIn::File,
            false => DefinedIn::Cluster,
        },
        text: set.to_string(),
        servers: set
            .servers(resources)
            .map(|(server, _)| server.to_owned())
            .collect(),
        unmatched: set
            .unmatched(resources)
            .map(|pattern| pattern.value.clone())
            .collect(),
    };
    usable.map(summary).collect()
}

fn in_both(resource: &Resource) -> String {
    let (kind, name) = (a_kind(resource.kind), &resource.name);
    format!("{kind} `{name}` is in this node's files too: remove one of the two")
}

/// A token belongs to one grant. Where two have it, it is refused, except that a grant of the cluster does not disable
/// one of this node's files, unless it is revoked.
fn insert(
    grants: &mut Grants,
    (hash, grant): (TokenHash, Arc<Grant>),
    resource: &Resource,
    control: &Control,
    failures: &mut Failures,
) {
    let Some(other) = grants.get(&hash) else {
        return grants.insert(hash, grant);
    };
    let whose = match other.origin {
        DefinedIn::File => format!("the grant `{}` of this node's files", other.id),
        DefinedIn::Cluster => format!("the grant `{}`", other.id),
    };
    failures.add(resource, [format!("its token is also that of {whose}")]);
    if other.origin == DefinedIn::Cluster
        && let Some(twin) = control.get(Kind::Grant, &other.id)
    {
        let why = format!("its token is also that of the grant `{}`", grant.id);
        failures.add(twin, [why]);
    }
    let revoked = grant.revoked || other.revoked;
    if other.origin == DefinedIn::Cluster || revoked {
        let refused = Grant {
            id: grant.id.clone(),
            who: None,
            copy_of: None,
            terms: Default::default(),
            client: None,
            label: grant.label.clone(),
            expires_ms: grant.expires_ms,
            revoked,
            origin: DefinedIn::Cluster,
            former: grant.former,
            barred: true,
            generation: None,
            unresolved: Vec::new(),
            servers: Arc::default(),
            keys: Default::default(),
        };
        grants.insert(hash, Arc::new(refused));
    }
}
