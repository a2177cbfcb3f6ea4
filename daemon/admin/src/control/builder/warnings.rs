//! What operators are told about a view that can be activated.

use super::{ViewBuilder, WHY_MAX};
use crate::control::CANNOT_START;
use daemon_base::view::{DefinedIn, Server, View};
use daemon_config::{FileProblem, Loaded, resource, unknown_issuer};
use proto::doc::{ProblemKind, Severity};
use proto_ledger::id::ServerName;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

impl ViewBuilder {
    /// `deleted` is the result of [`Self::deleted_entries`].
    pub(super) fn warnings(
        &self,
        view: &View,
        files: &Loaded,
        deleted: BTreeSet<&str>,
    ) -> Vec<String> {
        let mut warnings = self.server_and_policy_warnings(&view.servers);
        warnings.extend(self.overruled_entries(files));
        warnings.extend(self.blank_bounds_of_grants());
        warnings.extend(view.unknown_approvers());
        warnings.extend(view.idle_rules());
        let entries = self.leftovers(files).map(|left| left.warning());
        warnings.extend(BTreeSet::from_iter(entries));
        warnings.extend(deleted.into_iter().map(deleted_entry));
        warnings.extend(futile_grants(view));
        warnings
    }

    /// Commands that cannot start, then what is wrong with policies and servers of the cluster, which no `check` of a file
    /// shows.
    fn server_and_policy_warnings(
        &self,
        servers: &BTreeMap<ServerName, Arc<Server>>,
    ) -> Vec<String> {
        let mut warnings = Vec::from_iter(unstartable_commands(servers));
        warnings.extend(self.policy_faults());
        for (name, server) in servers {
            let cached = self
                .servers
                .get(name)
                .filter(|_| server.origin == DefinedIn::Cluster);
            for FileProblem { problem, .. } in cached.iter().flat_map(|cached| &cached.remarks) {
                if problem.severity == Severity::Warning
                    && problem.kind != ProblemKind::NeedsSameUser
                {
                    warnings.push(format!("server {name}: {}", problem.message));
                }
            }
        }
        warnings
    }

    /// The entries, of policies in files and in the cluster, that a pattern makes ineffective.
    fn overruled_entries(&self, files: &Loaded) -> BTreeSet<String> {
        let stored = self.policies.values();
        let stored = stored.filter_map(|cached| cached.value.as_deref());
        let documents = files.policies().map(|policy| &**policy).chain(stored);
        let sentences = documents.flat_map(|policy| {
            let remarks = policy.loaded.remarks.iter();
            remarks
                .filter(|remark| remark.kind == ProblemKind::OverruledEntry)
                .take(WHY_MAX)
                .map(|remark| {
                    format!(
                        "policy {}, line {}: {}",
                        policy.name, remark.at.line, remark.message
                    )
                })
        });
        sentences.collect()
    }

    fn blank_bounds_of_grants(&self) -> BTreeSet<String> {
        let warnings = self.grants.other_documents().flat_map(|(id, cached)| {
            let problems = cached.remarks.iter().map(|found| &found.problem);
            let blanks = problems.filter(|problem| problem.kind == ProblemKind::VoidRule);
            blanks.map(move |blank| format!("grant {id}: {}", blank.message))
        });
        warnings.collect()
    }

    fn policy_faults(&self) -> Vec<String> {
        let documents = self
            .policies
            .values()
            .filter_map(|cached| cached.value.as_deref());
        let faults = documents.flat_map(|policy| {
            policy.loaded.errors().take(WHY_MAX).map(|fault| {
                let effect = proto::policy::dialect::effect_of(fault);
                format!(
                    "policy {}, line {}: {}. Until it is put again, {effect}",
                    policy.name, fault.at.line, fault.message
                )
            })
        });
        let mut faults: Vec<_> = faults.collect();
        faults.sort_unstable();
        faults
    }
}

/// A warning for each command that this node may not start.
pub(crate) fn unstartable_commands(
    servers: &BTreeMap<ServerName, Arc<Server>>,
) -> impl Iterator<Item = String> {
    let stopped = servers.iter().filter(|(_, server)| server.cannot_start());
    let why = resource::NEEDS_SAME_USER;
    stopped.map(move |(name, _)| format!("server {name} {CANNOT_START}: {why}"))
}

/// A warning for each revocation or restriction that names an unknown issuer.
fn futile_grants(view: &View) -> impl Iterator<Item = String> {
    let revocations = view.grants_of_people().filter(|grant| grant.revoked);
    let revocations = revocations.chain(view.restrictions());
    revocations.filter_map(|grant| {
        let issuer = unknown_issuer(grant.who.as_ref()?, &view.auth)?;
        let verb = if grant.revoked {
            "revokes"
        } else {
            "restricts"
        };
        Some(format!(
            "the grant `{}` {verb} nobody of `{issuer}`, which is no issuer of `auth`",
            grant.id
        ))
    })
}

fn deleted_entry(id: &str) -> String {
    format!(
        "the token of `{id}` has moved into the gateway, and no file can bring it back: remove \
         the entry, or give it a token from `tollgate grant new`"
    )
}
