//! What commands have stored in the gateway of the configuration that an import continues. Its
//! file does not show that, and only a gateway that runs can tell.

use daemon_api::client::{blocking::call_socket, running::GatewayNote};
use daemon_base::hash::hash_token;
use proto::admin::{
    GetGrants, Grant,
    control::{List, Resource},
    editor::GetPolicies,
};
use proto_ledger::control::Kind;
use std::path::Path;

pub(super) struct StoredResources {
    grants: Vec<Grant>,
    /// All stored grants, also those that are not active.
    documents: Vec<Resource>,
    pub policies: Vec<String>,
}

impl StoredResources {
    /// `None`: no gateway runs with this configuration.
    pub(super) fn of(config: &Path) -> Option<Self> {
        let socket = running(config)?;
        let mut grants = call_socket(&socket, &GetGrants {}).ok()?.grants;
        grants.retain(|grant| grant.origin != "file");
        let mut documents = call_socket(&socket, &List { kind: Kind::Grant })
            .ok()?
            .resources;
        documents.retain(|grant| grant.origin != "file");
        let policies = call_socket(&socket, &GetPolicies {})
            .ok()?
            .policies
            .into_iter();
        let policies = policies.filter(|policy| policy.origin != "file");
        Some(Self {
            grants,
            documents,
            policies: policies.map(|policy| policy.name).collect(),
        })
    }

    /// The copy that has taken the place of an imported grant.
    pub(super) fn copy_of(&self, id: &str) -> Option<&Grant> {
        self.grants.iter().find(|grant| grant.id == id)
    }

    pub(super) fn holder_of(&self, token: &str) -> Option<&Grant> {
        self.grants
            .iter()
            .find(|grant| grant.state != "revoked" && has_token(grant, token))
    }

    pub(super) fn has_id(&self, id: &str) -> bool {
        self.documents.iter().any(|grant| grant.name == id)
    }

    /// The id of a copy of an entry's grant that is not active, so that its policies are not known.
    pub(super) fn inactive_copy(&self, label: &str) -> Option<&str> {
        let mut labelled =
            (self.documents.iter()).filter(|own| own.label.as_deref() == Some(label));
        let found = labelled.find(|own| self.copy_of(&own.name).is_none());
        found.map(|own| &*own.name)
    }

    /// The copies of an entry's grants, whose ids in the file may have changed since.
    pub(super) fn labelled<'s>(&'s self, label: &'s str) -> impl Iterator<Item = &'s Grant> {
        let all = self.grants.iter();
        all.filter(move |grant| grant.label.as_deref() == Some(label))
    }
}

/// The admin socket of the gateway that runs with this configuration.
pub(super) fn running(config: &Path) -> Option<std::path::PathBuf> {
    let socket = daemon_config::local(config).ok()?.admin_socket?;
    GatewayNote::read(&socket).filter(|note| note.is_of(config))?;
    Some(socket)
}

/// The gateway shows only the beginning of each hash.
pub(super) fn has_token(grant: &Grant, token: &str) -> bool {
    let hash = hash_token(token.as_bytes()).to_string();
    let mut beginnings = grant.tokens.iter().map(|short| short.trim_end_matches('…'));
    beginnings.any(|short| hash.starts_with(short))
}
