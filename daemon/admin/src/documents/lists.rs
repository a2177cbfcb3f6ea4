//! Grants, policies and servers: those of the files beside those of the cluster. Rows are chosen and sorted as references,
//! and only those that are shown are written out.

use super::masked::mask;
use crate::{AdminState, nodes::show};
use daemon_api::{caller::Caller, error::AdminError};
use daemon_base::{
    clock,
    view::{DefinedIn, Grant, Server, View, without_secrets},
};
use daemon_config::{
    documents::{self, StoredGrant},
    keys::ConfigKey,
};
use http::StatusCode;
use proto::{
    admin::control::{
        self as api, GrantSummary, Resource, Resources, SearchPage, Shown, kind_command, kind_word,
    },
    doc::suggest,
};
use proto_ledger::{
    control::{self, Control, Kind},
    time::rfc3339,
};
use serde_json::Value;
use std::{
    borrow::Borrow,
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

/// Most resources of one page.
const PAGE_MAX: usize = 1_000;
/// Most servers that a summary names in a page, where hundreds in each row would make it heavy.
const NAMED_MAX: usize = 12;
const HIDDEN: &str = "(hidden)";

/// What this node knows of one kind at one moment.
struct Listing {
    kind: Kind,
    view: Option<Arc<View>>,
    control: Arc<Control>,
    at_ms: u64,
    /// Most servers in a summary.
    named_max: usize,
}

struct Row<'a> {
    name: &'a str,
    origin: DefinedIn,
    stored: Option<&'a control::Resource>,
    active: Option<Active<'a>>,
}

/// A resource as the view has it.
enum Active<'a> {
    Server(&'a Server),
    /// With the servers that it is used on.
    Policy(Vec<&'a str>),
    Grant(&'a Grant),
    /// With its summary.
    Access(&'a str),
}

impl Listing {
    fn of(state: &AdminState, kind: Kind) -> Self {
        Self {
            kind,
            view: state.views.load(),
            control: state.cluster.control().borrow().clone(),
            at_ms: state.freshness.expiry_ms(clock::now()),
            named_max: usize::MAX,
        }
    }

    /// All rows, or those with this name, in no order.
    fn rows(&self, only: Option<&str>) -> Vec<Row<'_>> {
        let active = self
            .view
            .as_deref()
            .map(|view| active(view, self.kind, only));
        let mut active = active.unwrap_or_default();
        let stored: Vec<_> = match only {
            Some(name) => self.control.get(self.kind, name).into_iter().collect(),
            None => self.control.iter(self.kind).collect(),
        };
        let in_cluster = stored.into_iter().map(|stored| Row {
            name: &stored.name,
            origin: DefinedIn::Cluster,
            stored: Some(stored),
            active: active.remove(&(DefinedIn::Cluster, stored.name.as_str())),
        });
        let mut rows: Vec<_> = in_cluster.collect();
        let in_files = active.into_iter();
        let in_files = in_files.filter(|((origin, _), _)| *origin == DefinedIn::File);
        rows.extend(in_files.map(|((origin, name), active)| Row {
            name,
            origin,
            stored: None,
            active: Some(active),
        }));
        rows.retain(|row| only.is_none_or(|name| row.name == name));
        rows
    }

    fn joined(&self, all: &[impl Borrow<str>]) -> String {
        let named = all[..all.len().min(self.named_max)].join(", ");
        match all.len().saturating_sub(self.named_max) {
            0 => named,
            more => format!("{named} and {more} more"),
        }
    }

    fn written(&self, rows: &[Row<'_>], caller: &Caller) -> Vec<Resource> {
        let unresolved = self.view.iter().flat_map(|view| &*view.unresolved);
        let unresolved = unresolved.filter(|found| found.kind == self.kind);
        let unresolved: BTreeMap<&str, _> =
            unresolved.map(|found| (&*found.name, &found.why)).collect();
        let resource = |row: &Row<'_>| {
            let why = row.stored.and_then(|_| unresolved.get(row.name));
            let (state, summary) = match &row.active {
                Some(Active::Server(server)) => ("active", show::summary(server, caller)),
                Some(Active::Grant(grant)) => {
                    (show::state(grant, self.at_ms), self.joined(&summary(grant)))
                }
                Some(Active::Access(text)) => ("active", (*text).to_owned()),
                Some(Active::Policy(on)) if !on.is_empty() => {
                    ("active", format!("on {}", self.joined(on)))
                }
                _ if self.kind == Kind::Policy && why.is_none() => ("not used", String::new()),
                _ => ("not active", String::new()),
            };
            Resource {
                kind: self.kind,
                name: row.name.to_owned(),
                origin: row.origin.as_str().to_owned(),
                version: row.stored.map(|stored| stored.version),
                changed: row.stored.map(|stored| rfc3339(stored.changed_ms)),
                by: row.stored.map(|stored| stored.by.clone()),
                state: state.to_owned(),
                summary,
                label: (row.label().map(str::to_owned)).or_else(|| row.label_of_inactive()),
                expires: row.grant().and_then(|grant| grant.expires_ms).map(rfc3339),
                why: why.map_or_else(Vec::new, |why| why.to_vec()),
                grant: row.grant().map(|grant| GrantSummary {
                    who: grant.who.as_ref().map(ToString::to_string),
                    restricts: grant.terms.restricts,
                    extends: grant.extends().map(ToString::to_string),
                    budget: grant.terms.budget.map(|terms| terms.to_string()),
                    servers: self.joined(&bindings(grant)),
                }),
            }
        };
        rows.iter().map(resource).collect()
    }
}

impl Row<'_> {
    fn grant(&self) -> Option<&Grant> {
        match &self.active {
            Some(Active::Grant(grant)) => Some(*grant),
            _ => None,
        }
    }

    fn label(&self) -> Option<&str> {
        self.grant()?.label.as_deref()
    }

    /// A grant that is not active may become so again, so a revocation by label must find it.
    fn label_of_inactive(&self) -> Option<String> {
        if self.active.is_some() {
            return None;
        }
        Some(StoredGrant::of(self.stored?)?.fields.label?.value)
    }
}

/// What the view has of a kind, by origin and name. With a name, it may leave out the others.
fn active<'v>(
    view: &'v View,
    kind: Kind,
    only: Option<&str>,
) -> HashMap<(DefinedIn, &'v str), Active<'v>> {
    match kind {
        Kind::Stop => HashMap::new(),
        Kind::Access => (view.access.iter())
            .map(|set| ((set.origin, &*set.name), Active::Access(&set.text)))
            .collect(),
        Kind::Server => (view.servers.values())
            .map(|server| ((server.origin, &*server.name), Active::Server(server)))
            .collect(),
        Kind::Policy => {
            let in_files = view.policy_texts.keys();
            let mut used: HashMap<_, Vec<&str>> = in_files
                .map(|name| ((DefinedIn::File, name.as_str()), Vec::new()))
                .collect();
            for ((name, server), policy) in &view.policies {
                used.entry((policy.origin, &**name))
                    .or_default()
                    .push(server);
            }
            let used = used.into_iter();
            used.map(|(key, on)| (key, Active::Policy(on))).collect()
        }
        Kind::Grant => {
            let grants: Vec<_> = match only {
                Some(id) => view.grants.named(id).collect(),
                None => view.grants.values().collect(),
            };
            let present = grants.into_iter().filter(|grant| !grant.former);
            present
                .map(|grant| ((grant.origin, &*grant.id), Active::Grant(grant)))
                .collect()
        }
    }
}

pub(crate) fn list(state: &AdminState, caller: &Caller, kind: Kind) -> Resources {
    let listing = Listing::of(state, kind);
    let mut rows = listing.rows(None);
    rows.sort_unstable_by_key(|row| (row.origin, row.name));
    Resources {
        resources: listing.written(&rows, caller),
        version: listing.control.version(),
        age_ms: show::age_ms(state),
    }
}

pub(crate) fn search(state: &AdminState, caller: &Caller, request: &api::Search) -> SearchPage {
    let listing = Listing {
        named_max: NAMED_MAX,
        ..Listing::of(state, request.kind)
    };
    let mut rows = listing.rows(None);
    let text = request.text.as_deref().unwrap_or_default();
    let text = text.trim().to_lowercase();
    if !text.is_empty() {
        let has = |own: &str| own.to_lowercase().contains(&text);
        rows.retain(|row| has(row.name) || row.label().is_some_and(has));
    }
    rows.sort_unstable_by_key(|row| (row.name, row.origin));
    let rest = rows.get(request.skip..).unwrap_or_default();
    let page = &rest[..rest.len().min(request.limit).min(PAGE_MAX)];
    SearchPage {
        resources: listing.written(page, caller),
        total: rows.len(),
    }
}

pub fn show(state: &AdminState, caller: &Caller, request: &api::Show) -> Result<Shown, AdminError> {
    let api::Show { kind, name } = request;
    let listing = Listing::of(state, *kind);
    let mut rows = listing.rows(Some(name));
    rows.sort_unstable_by_key(|row| row.origin);
    if rows.is_empty() {
        return Err(not_found(*kind, name));
    }
    let body = rows.iter().find_map(|row| row.stored?.body.as_deref());
    let in_files = || {
        let view = listing.view.as_ref().filter(|_| *kind == Kind::Policy)?;
        view.policy_texts.get(name).cloned()
    };
    Ok(Shown {
        resources: listing.written(&rows, caller),
        document: body
            .map(|body| masked(*kind, body, caller))
            .or_else(in_files),
        grants: None,
    })
}

pub(crate) fn not_found(kind: Kind, name: &str) -> AdminError {
    let word = kind_word(kind);
    let mut why = format!("there is no {word} `{name}`");
    if name.contains('*') {
        why += &format!("; `tollgate {} list` takes patterns", kind_command(kind));
    }
    (StatusCode::NOT_FOUND, why)
}

/// That this node has no resource of this name, with one that may be meant; none: it has one.
pub(crate) fn unknown(state: &AdminState, kind: Kind, name: &str) -> Option<String> {
    let listing = Listing::of(state, kind);
    if !listing.rows(Some(name)).is_empty() {
        return None;
    }
    let (rows, word) = (listing.rows(None), kind_word(kind));
    let labelled = rows.iter().find(|row| row.label() == Some(name));
    let near = labelled.map(|row| row.name);
    Some(
        match near.or_else(|| suggest(name, rows.iter().map(|row| row.name))) {
            Some(near) => format!("there is no {word} `{name}`; did you mean `{near}`?"),
            None => format!(
                "there is no {word} `{name}`: `tollgate {} list` shows them",
                kind_command(kind)
            ),
        },
    )
}

/// A document without whatever could give access.
fn masked(kind: Kind, body: &[u8], caller: &Caller) -> String {
    if kind == Kind::Policy {
        return String::from_utf8_lossy(body).into_owned();
    }
    let Some(mut document) = documents::respelled(kind, body) else {
        return "(cannot be read)".to_owned();
    };
    mask(&mut document);
    if kind == Kind::Server && !caller.sees_settings() {
        hide_settings(&mut document);
    }
    serde_json::to_string_pretty(&document).unwrap_or_default()
}

/// Keys are put into arguments, variables, headers and paths under any name, so only texts that are known to be plain stay.
fn hide_settings(server: &mut Value) {
    fn hide(value: &mut Value) {
        match value {
            Value::String(text) => *text = HIDDEN.to_owned(),
            Value::Array(items) => items.iter_mut().for_each(hide),
            Value::Object(entries) => entries.values_mut().for_each(hide),
            _ => {}
        }
    }
    for (key, value) in server.as_object_mut().into_iter().flatten() {
        match value {
            Value::String(url) if key == "url" && !url.contains('@') => *url = without_secrets(url),
            _ if ConfigKey::server().shows(&[key]) => {}
            _ => hide(value),
        }
    }
}

fn bindings(grant: &Grant) -> Vec<String> {
    let bound = grant.servers.iter().map(|(server, binding)| {
        let policy = binding.policy.as_ref();
        let policy = policy.map_or("(no policy)", |policy| &policy.name);
        format!("{server}: {policy}")
    });
    let missing = grant.unresolved.iter();
    let missing = missing.map(|server| format!("{server}: (not active)"));
    let mut all: Vec<_> = bound.chain(missing).collect();
    all.sort();
    all
}

fn summary(grant: &Grant) -> Vec<String> {
    let mut all = bindings(grant);
    match &grant.who {
        Some(who) if grant.terms.restricts => all.insert(0, format!("restricts {who}")),
        who => all.extend(who.as_ref().map(|who| format!("for {who}"))),
    }
    all.splice(..0, grant.extends().map(|id| format!("extends {id}")));
    all
}
