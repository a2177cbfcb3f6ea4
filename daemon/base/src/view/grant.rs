//! One grant, and what it may do on each of its servers.

use super::{Bindings, DefinedIn, Exception, Server};
use proto::{
    identity::Who,
    policy::{Keys, Policy},
};
use proto_ledger::id::{GrantId, ServerName};
use std::{sync::Arc, time::Duration};

/// A grant as the gateway sees it.
#[derive(Clone, Debug)]
pub struct Grant {
    pub id: GrantId,
    /// It is higher than that of any deleted grant with this id, if the cluster has given it one.
    pub generation: Option<u64>,
    /// The people whom it is for; `None`: it has tokens.
    pub who: Option<Arc<Who>>,
    /// Of a person's copy: the id of the grant itself, or of the one that an exception extends.
    pub copy_of: Option<GrantId>,
    /// A name for people.
    pub label: Option<Arc<str>>,
    /// The owner of its marks, if it shares them with its client's other grants: [`Grant::client_key`].
    pub client: Option<GrantId>,
    /// Refused from this moment on, milliseconds since 1970.
    pub expires_ms: Option<u64>,
    /// Refused always: kept in the file so that the audit can name it.
    pub revoked: bool,
    /// Where it is defined. One of the cluster is refused while this node's knowledge of the cluster is too old.
    pub origin: DefinedIn,
    /// This entry is for a token that was replaced: `expires_ms` is that token's end.
    pub former: bool,
    /// It cannot be used on this node: everything is refused.
    pub barred: bool,
    /// Servers that it names and that cannot be used on this node.
    pub unresolved: Vec<ServerName>,
    /// The servers it may use. Grants with the same servers and policies share them.
    pub servers: Arc<Bindings>,
    /// The keys of its counters.
    pub keys: Keys,
    pub terms: GrantTerms,
}

/// What a grant says beside whom it is for and what they may call.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GrantTerms {
    /// How long a call waits for an approval in all, before its agent gets a plain result.
    pub hold_max: Option<Duration>,
    /// It gives nothing, and its policies apply beside those of its people's grants.
    pub restricts: bool,
    pub budget: Option<proto::policy::BudgetTerms>,
    pub exception: Option<Arc<Exception>>,
}

impl GrantTerms {
    /// Completes an exception's own terms with those of the grant that it extends.
    pub fn extending(&self, extended: &Self) -> Self {
        Self {
            hold_max: self.hold_max.or(extended.hold_max),
            restricts: false,
            budget: self.budget,
            exception: self.exception.clone(),
        }
    }
}

/// No id of a grant has a space.
const CLIENT_PREFIX: &str = "client ";

impl Grant {
    pub fn client_key(name: &str) -> GrantId {
        GrantId::new(&format!("{CLIENT_PREFIX}{name}"))
    }

    /// The name of the client that holds it.
    #[inline]
    pub fn client_name(&self) -> Option<&str> {
        self.client.as_deref()?.strip_prefix(CLIENT_PREFIX)
    }

    /// The id that operators know it by: without the person, if it is a copy.
    #[inline]
    pub fn name(&self) -> &GrantId {
        self.copy_of.as_ref().unwrap_or(&self.id)
    }

    /// Where it may have been revoked. People can be revoked in the cluster, wherever their grant is.
    #[inline]
    pub fn revocable_in(&self) -> DefinedIn {
        match self.who {
            Some(_) => DefinedIn::Cluster,
            None => self.origin,
        }
    }

    /// Whether the control plane can change what it allows. Commands change imported grants too,
    /// but cannot lift a revocation in a file.
    pub fn depends_on_cluster(&self) -> bool {
        self.revocable_in() == DefinedIn::Cluster
            || !self.revoked && proto::grant::is_imported(self.label.as_deref())
    }

    /// Whether it has not expired at this time, milliseconds since 1970.
    pub fn lives(&self, at_ms: u64) -> bool {
        self.expires_ms.is_none_or(|expires_ms| at_ms < expires_ms)
    }
}

/// What a grant may do on one server.
#[derive(Clone, Debug)]
pub struct Binding {
    pub server: Arc<Server>,
    /// Its policy there; without one every call is denied.
    pub policy: Option<Arc<Policy>>,
    /// The budget of its grant, which all bindings of that grant share.
    pub budget: Option<Arc<proto::policy::Budget>>,
}
