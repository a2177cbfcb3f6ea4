//! One side of a comparison: what a node serves, as a JSON document for each part.
//!
//! The view says which parts there are, so a grant of a file that a stored one replaces is not
//! among them. A part's document has every key that was written for it. Where the view has worked a
//! value out, such as the servers that a grant gets from its sets, that value is used instead.

use daemon_base::{
    file,
    settings::AuditSink,
    view::{AdminPerson, DefinedIn, Grant, GrantTerms, Server, View},
};
use daemon_config::{
    Loaded, PolicyDocument, documents,
    keys::{ConfigKey, KeyProperty},
    raw,
    units::{ByteSize, HumanDuration},
};
use proto::{
    admin::control::kind_word,
    grant::{TokenHash, is_imported},
    policy::Glob,
};
use proto_ledger::{
    control::{Control, Kind},
    id::GrantId,
    time::rfc3339,
};
use serde_json::{Map, Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::Arc,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Grant,
    Access,
    Server,
    /// An entry of `admin.people`.
    Person,
    /// All other keys of the configuration. This part has no name.
    Settings,
}

impl Part {
    pub(super) fn of(kind: Kind) -> Option<Self> {
        match kind {
            Kind::Grant => Some(Self::Grant),
            Kind::Access => Some(Self::Access),
            Kind::Server => Some(Self::Server),
            Kind::Policy | Kind::Stop => None,
        }
    }

    /// The keys of its document.
    pub(super) fn keys(self) -> &'static ConfigKey {
        match self {
            Self::Grant => ConfigKey::grant(),
            Self::Access => ConfigKey::access(),
            Self::Server => ConfigKey::server(),
            Self::Person => ConfigKey::unknown(),
            Self::Settings => ConfigKey::root(),
        }
    }

    pub(super) fn plural(self) -> &'static str {
        match self {
            Self::Grant => "grants",
            Self::Access => "access sets",
            Self::Server => "servers",
            Self::Person => "people",
            Self::Settings => "settings",
        }
    }

    pub(super) fn subject(self, name: &str) -> String {
        match self {
            Self::Grant => format!("grant {name}"),
            Self::Access => format!("{} {name}", kind_word(Kind::Access)),
            Self::Server => format!("server {name}"),
            Self::Person => format!("person {name}"),
            Self::Settings => "configuration".to_owned(),
        }
    }
}

/// A view, with the documents that it was built from.
pub struct Configuration {
    pub view: Arc<View>,
    /// The policies of the files.
    pub(super) policies: BTreeMap<String, Arc<PolicyDocument>>,
    /// The contents of the files with keys and authorities, by their paths as they were written.
    pub(super) trusted: BTreeMap<String, Vec<u8>>,
    /// The view's entries for each grant, one for each token.
    grants: BTreeMap<GrantId, Vec<(TokenHash, Arc<Grant>)>>,
    /// The `servers` of the files' restrictions, as they are written.
    patterns: BTreeMap<GrantId, Value>,
    stored: Control,
    /// The sections `servers` and `access` of the files, and the rest of them.
    servers: Value,
    access: Value,
    settings: Value,
}

impl Configuration {
    /// `view` was built from `files` and `stored`.
    pub fn new(view: Arc<View>, files: &Loaded, stored: Control) -> Self {
        let mut settings = json!(files.typed());
        // Both places of this key mean the same.
        if let Some(data_dir) = take(&mut settings, "data_dir") {
            settings["cluster"]["data_dir"] = data_dir;
        }
        // A value can be compared with its default only if that is written out.
        settings["bounds"] = json!(raw::Bounds::from(&*files.view.bounds));
        let freshness_max = HumanDuration(files.settings.cluster.freshness_max);
        settings["cluster"]["freshness_max"] = json!(freshness_max);
        if let AuditSink::File(sink) = &files.settings.audit.sink {
            let file = &mut settings["audit"]["sink"]["file"];
            file["keep"] = json!(sink.keep);
            file["rotate_bytes"] = json!(ByteSize(sink.rotate_bytes));
        }
        let policies = files.policies().map(|own| (own.name.clone(), own.clone()));
        ConfigKey::root().remove_all(KeyProperty::InView, &mut settings);
        Self {
            policies: policies.collect(),
            patterns: (files.restrictions.iter())
                .map(|own| (own.id.clone(), json!(own.servers)))
                .collect(),
            stored,
            servers: take(&mut settings, "servers").unwrap_or_default(),
            access: take(&mut settings, "access").unwrap_or_default(),
            settings,
            ..Self::of_view(view)
        }
    }

    /// A view whose documents are not known.
    pub(crate) fn of_view(view: Arc<View>) -> Self {
        let mut grants = BTreeMap::<_, Vec<_>>::new();
        for (token, grant) in view.grants.iter() {
            let entries = grants.entry(grant.id.clone()).or_default();
            entries.push((*token, grant.clone()));
        }
        Self {
            view,
            policies: BTreeMap::new(),
            trusted: BTreeMap::new(),
            patterns: BTreeMap::new(),
            grants,
            stored: Control::default(),
            servers: Value::Null,
            access: Value::Null,
            settings: Value::Null,
        }
    }

    /// Reads the key sets and authorities that it trusts, as far as this machine has them. Their
    /// paths start at `base`.
    pub fn with_trusted_files(mut self, base: &Path) -> Self {
        let mut open = vec![("", &self.settings), ("", &self.servers)];
        while let Some((key, value)) = open.pop() {
            match (key, value) {
                (_, Value::Object(keys)) => {
                    open.extend(keys.iter().map(|(key, own)| (&**key, own)))
                }
                (_, Value::Array(items)) => open.extend(items.iter().map(|item| (key, item))),
                ("jwks" | "client_ca" | "ca_file", Value::String(path))
                    if !self.trusted.contains_key(path) =>
                {
                    let content = file::regular(&base.join(path), file::PEM_BYTES).ok();
                    self.trusted
                        .extend(content.map(|content| (path.clone(), content)));
                }
                _ => {}
            }
        }
        self
    }

    /// Leaves out these settings, such as `bounds.counters`.
    pub(crate) fn without<'k>(mut self, keys: impl IntoIterator<Item = &'k str>) -> Self {
        for key in keys {
            take(&mut self.settings, key);
        }
        self
    }

    pub(super) fn parts(&self) -> impl Iterator<Item = (Part, &str)> {
        let grants = self.grants.keys().map(|id| (Part::Grant, &**id));
        let sets = self.access.as_object().into_iter().flat_map(Map::keys);
        let sets = sets.chain(self.stored.iter(Kind::Access).map(|set| &set.name));
        let servers = self.view.servers.keys();
        let people = self.view.admin_people.iter();
        grants
            .chain(sets.map(|name| (Part::Access, name.as_str())))
            .chain(servers.map(|name| (Part::Server, &**name)))
            .chain(people.map(|person| (Part::Person, &*person.name)))
            .chain([(Part::Settings, "")])
    }

    /// The servers that a pattern of an access set matches, whether the set excepts them or not.
    pub(super) fn servers_of_sets(&self) -> BTreeSet<&str> {
        let sets = self.parts().filter(|(part, _)| *part == Part::Access);
        let mut patterns = Vec::new();
        for set in sets.filter_map(|(part, name)| self.document(part, name)) {
            let written = set["servers"].as_object().into_iter().flat_map(Map::keys);
            patterns.extend(written.map(|pattern| Glob::new(pattern)));
        }
        let servers = self.view.servers.keys().map(|name| &**name);
        servers
            .filter(|name| patterns.iter().any(|pattern| pattern.matches(name)))
            .collect()
    }

    /// Documents are made one at a time, because each of many grants can have many servers.
    pub(super) fn document(&self, part: Part, name: &str) -> Option<Value> {
        match part {
            Part::Grant => self.grant(self.grants.get(name)?),
            Part::Access => {
                let in_file = self.access.get(name).cloned();
                in_file.or_else(|| self.stored(Kind::Access, name))
            }
            Part::Server => Some(self.server(self.view.servers.get(name)?)),
            Part::Person => {
                let mut people = self.view.admin_people.iter();
                people.find(|own| *own.name == *name).map(person)
            }
            Part::Settings => Some(self.settings.clone()),
        }
    }

    fn stored(&self, kind: Kind, name: &str) -> Option<Value> {
        let body = self.stored.get(kind, name)?.body.as_deref();
        body.map(|body| documents::meaning(kind, body))
    }

    fn grant(&self, entries: &[(TokenHash, Arc<Grant>)]) -> Option<Value> {
        // Where the files and the cluster both have the id, the entry that admits calls counts.
        let all = entries.iter().map(|(_, grant)| &**grant);
        let grant = all.min_by_key(|own| (own.revoked, own.barred, own.former, own.origin))?;
        // Every field is named, so that a new one does not compile until it is compared.
        let Grant {
            id,
            who,
            client: _,
            expires_ms,
            revoked,
            barred,
            origin,
            unresolved,
            servers,
            label,
            former: _,
            copy_of: _,
            generation: _,
            keys: _,
            terms:
                GrantTerms {
                    hold_max,
                    restricts,
                    budget: _,
                    exception,
                },
        } = grant;
        let usable = servers.iter().filter(|_| !revoked && !barred);
        let usable = usable.filter(|(server, _)| !grant.inherits(server));
        let policies = usable.map(|(server, binding)| {
            let policy = binding.policy.as_ref().map(|policy| &*policy.name);
            (server.to_string(), json!(policy))
        });
        let mut served = json!({
            "client": grant.client_name(),
            "imported": *origin == DefinedIn::File && is_imported(label.as_deref()),
            "revoked": revoked,
            "unusable": barred,
            "expires": null,
            "hold_max": hold_max.map(HumanDuration),
        });
        served["servers"] = Value::from_iter(policies);
        if let Some(budget) = raw::Budget::of(&grant.terms) {
            served["budget"] = json!(budget);
        }
        if let Some(exception) = exception {
            served["extends"] = json!(*exception.extends);
            served["lifts"] = exception.lifts.iter().map(|id| &**id).collect();
        }
        if *restricts {
            served["restricts"] = true.into();
            let stored = || Some(self.stored(Kind::Grant, id)?["servers"].take());
            served["patterns"] = json!(self.patterns.get(id).cloned().or_else(stored));
        }
        if let Some(who) = who {
            served["who"] = who.to_value();
            served["expires"] = json!(expires_ms.map(rfc3339));
            let unusable: BTreeSet<&str> = unresolved.iter().map(|name| &**name).collect();
            served["unusable_servers"] = json!(unusable);
        } else {
            served["tokens"] = (entries.iter())
                .filter(|(_, own)| (own.revoked, own.barred) == (*revoked, *barred))
                .map(|(token, own)| (token.to_string(), json!(own.expires_ms.map(rfc3339))))
                .collect();
        }
        let written = match origin {
            DefinedIn::File => None,
            DefinedIn::Cluster => self.stored(Kind::Grant, id),
        };
        Some(merged(written.into_iter().chain([served])))
    }

    fn server(&self, server: &Server) -> Value {
        let written = match server.origin {
            DefinedIn::File => self.servers.get(&*server.name).cloned(),
            DefinedIn::Cluster => self.stored(Kind::Server, &server.name),
        };
        let served = json!({
            "pin": server.rules.pin,
            "state": server.state,
            "roots": if server.roots { "client" } else { "none" },
            "extra_methods": server.extra_methods,
            "webhook_origins": server.rules.webhook_origins,
            "calls": server.calls,
        });
        merged(written.into_iter().chain([served]))
    }
}

fn person(entry: &AdminPerson) -> Value {
    let AdminPerson {
        name: _,
        role,
        token,
        certificate,
        who,
    } = entry;
    json!({
        "role": role,
        "token_sha256": token.map(|hash| hash.to_string()),
        "certificate_sha256": certificate.map(|hash| hash.to_string()),
        "who": who.as_ref().map(|who| who.to_value()),
    })
}

/// The keys that have a value. A later document's value wins.
fn merged(documents: impl Iterator<Item = Value>) -> Value {
    let mut all = Map::new();
    for document in documents {
        if let Value::Object(keys) = document {
            all.extend(keys);
        }
    }
    all.retain(|_, value| !value.is_null());
    Value::Object(all)
}

/// Removes the value at a path with dots.
fn take(document: &mut Value, path: &str) -> Option<Value> {
    match path.split_once('.') {
        Some((key, rest)) => take(document.get_mut(key)?, rest),
        None => document.as_object_mut()?.remove(path),
    }
}
