//! Names that a configuration and a running gateway's cluster both have, which the gateway would reject.

use daemon_api::client::call;
use daemon_config::Loaded;
use proto::{
    admin::control::{List, Resource, kind_word},
    grant::is_imported,
};
use proto_ledger::control::Kind;
use std::path::Path;

/// What is in the cluster of the gateway at a socket.
pub(super) struct ClusterResources(Vec<Resource>);

impl ClusterResources {
    pub(super) fn of(socket: &Path) -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let mut all = Vec::new();
        for kind in [Kind::Server, Kind::Policy, Kind::Grant] {
            let found = runtime.block_on(call(socket, &List { kind }))?;
            let resources = found.resources.into_iter();
            all.extend(resources.filter(|resource| resource.origin == "cluster"));
        }
        Ok(Self(all))
    }

    pub(super) fn summary(&self) -> String {
        let count = |kind| self.0.iter().filter(|r| r.kind == kind).count();
        let (servers, policies) = (count(Kind::Server), count(Kind::Policy));
        let grants = count(Kind::Grant);
        format!("in the cluster; servers: {servers}, policies: {policies}, grants: {grants}")
    }

    /// A line for every name that both have.
    pub(super) fn conflicts(&self, files: &Loaded) -> Vec<String> {
        let resources = self.0.iter();
        let both = resources.filter(|resource| files.has(resource.kind, &resource.name));
        // The copy of an imported grant has its id on purpose.
        let both = both.filter(|resource| !is_imported(resource.label.as_deref()));
        both.map(|resource| {
            let (kind, name) = (kind_word(resource.kind), &resource.name);
            let by = resource.by.as_deref().unwrap_or("an operator");
            format!(
                "error: the {kind} `{name}` is in the cluster too (put by {by}): a gateway of that cluster \
                 rejects this configuration"
            )
        })
        .collect()
    }
}
