//! Binds grants to the servers and policies that they name, wherever those are from.

use super::{
    AccessSet, Bound, GrantDocument, PolicyDocument, policies::CompileSettings, restrictions,
    unknown,
};
use daemon_base::view::{Binding, Bindings, Server};
use proto::{
    admin::control::kind_word,
    doc::{Pos, Spanned},
};
use proto_ledger::{control::Kind, id::ServerName};
use std::{collections::BTreeMap, sync::Arc};

/// Servers and policies by name: those of the files, and with them those of the cluster for its grants.
#[derive(Clone)]
pub struct Resources {
    pub servers: BTreeMap<String, Entry<Server>>,
    pub policies: BTreeMap<String, Entry<PolicyDocument>>,
    pub access: BTreeMap<String, Entry<AccessSet>>,
    /// Policies whose limits the ledger rejects, by server, and why.
    pub rejected: Rejected,
    pub(super) compile: CompileSettings,
}

pub type Rejected = BTreeMap<String, BTreeMap<ServerName, String>>;

/// What a name refers to.
pub type Entry<T> = Result<Arc<T>, Unusable>;

#[derive(Clone, Copy, Debug)]
pub enum Unusable {
    /// Its document has errors, which are reported with it.
    Broken,
    /// A file and the cluster both have the name: which of the two a grant means cannot be known.
    Ambiguous,
}

/// Why a grant cannot use a server.
pub struct BindError {
    /// Where the grant names what is missing.
    pub at: Pos,
    pub why: String,
    /// It follows from errors of the server or the policy, which are reported.
    pub(crate) follows: bool,
}

impl Resources {
    pub(super) fn new(compile: CompileSettings) -> Self {
        Self {
            servers: BTreeMap::new(),
            policies: BTreeMap::new(),
            access: BTreeMap::new(),
            rejected: Rejected::new(),
            compile,
        }
    }

    pub fn usable_servers(&self) -> BTreeMap<ServerName, Arc<Server>> {
        let usable = self.servers.values().flatten();
        usable
            .map(|server| (server.name.clone(), server.clone()))
            .collect()
    }

    /// The servers that the grant can use, and why it cannot use the others.
    pub fn bind(&self, grant: &GrantDocument) -> Bound {
        let grant = &*self.with_sets(grant);
        let sets = grant.access.iter();
        let missing = sets.filter_map(|name| find(Kind::Access, &self.access, name).err());
        let (mut bindings, mut errors) = (Bindings::default(), missing.collect::<Vec<_>>());
        // A pattern that matches no server yet has a policy too.
        let of_patterns = grant.patterns.iter().flat_map(|own| own.policy_names());
        errors.extend(of_patterns.filter_map(|name| self.policy(grant, name).err()));
        for (server, policy) in grant.servers.iter() {
            match self.binding(grant, server, policy.as_ref()) {
                Ok(binding) => {
                    bindings.insert(binding.server.name.clone(), binding);
                }
                Err(found) => errors.extend(found),
            }
        }
        let names = grant.servers.iter().map(|(name, _)| name.value.as_str());
        let missing = names.filter(|name| !bindings.contains_key(*name));
        Bound {
            unresolved: missing.map(ServerName::new).collect(),
            lacks_set: !grant.access.is_empty(),
            servers: Arc::new(bindings),
            errors,
        }
    }

    fn policy(
        &self,
        grant: &GrantDocument,
        name: &Spanned<String>,
    ) -> Result<&Arc<PolicyDocument>, BindError> {
        let document = find(Kind::Policy, &self.policies, name)?;
        match grant
            .terms
            .restricts
            .then(|| restrictions::objection(document))
            .flatten()
        {
            None => Ok(document),
            Some(why) => Err(BindError {
                at: name.at,
                why: format!("the policy `{}`: {why}", name.value),
                follows: false,
            }),
        }
    }

    fn binding(
        &self,
        grant: &GrantDocument,
        server: &Spanned<String>,
        policy: Option<&Spanned<String>>,
    ) -> Result<Binding, Vec<BindError>> {
        let found = find(Kind::Server, &self.servers, server);
        let document = policy.map(|policy| self.policy(grant, policy));
        let (server, document) = match (found, document.transpose()) {
            (Ok(server), Ok(document)) => (server, document),
            (server, document) => {
                return Err([server.err(), document.err()]
                    .into_iter()
                    .flatten()
                    .collect());
            }
        };
        let compiled = policy.zip(document).map(|(policy, document)| {
            let error = |why: &str| {
                let on = format!(
                    "the policy `{}` on the server `{}`",
                    policy.value, server.name
                );
                vec![BindError {
                    at: policy.at,
                    why: format!("{on}: {why}"),
                    follows: false,
                }]
            };
            let rejected = self.rejected.get(&policy.value);
            match rejected.and_then(|servers| servers.get(&server.name)) {
                Some(why) => Err(error(why)),
                None => document
                    .compile(&server.name, &self.compile)
                    .map_err(|_| error("it cannot be compiled")),
            }
        });
        Ok(Binding {
            server: server.clone(),
            policy: compiled.transpose()?,
            budget: None,
        })
    }
}

pub(super) fn find<'a, T>(
    kind: Kind,
    known: &'a BTreeMap<String, Entry<T>>,
    name: &Spanned<String>,
) -> Result<&'a Arc<T>, BindError> {
    let word = kind_word(kind);
    let (why, follows) = match known.get(&name.value) {
        Some(Ok(found)) => return Ok(found),
        Some(Err(Unusable::Broken)) => {
            let why = format!("the {word} `{}` is not active on this node", name.value);
            (why, true)
        }
        Some(Err(Unusable::Ambiguous)) => {
            let name = &name.value;
            let why = format!("the {word} `{name}` is both in this node's files and stored");
            (why, false)
        }
        None => {
            let names = known.keys().map(String::as_str);
            (unknown(word, name, names), false)
        }
    };
    Err(BindError {
        at: name.at,
        why,
        follows,
    })
}
