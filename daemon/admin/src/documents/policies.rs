//! Policies with their texts and their users, a draft for a server, and a call to try.

use crate::{AdminState, blocking::aside, servers::health};
use bytes::Bytes;
use daemon_api::{caller::Caller, error::AdminError, policies::trial::tried};
use daemon_base::view::{DefinedIn, View};
use daemon_config::policy_form::draft;
use http::StatusCode;
use proto::{
    admin::{
        editor::{
            DraftPolicy, Drafted, GRANTS_NAMED_MAX, Policies, PolicyText, PolicyUse, Tried, TryCall,
        },
        servers::GetTools,
    },
    doc,
    tool_risk::GuessedTools,
    trial::Circumstances,
};
use proto_ledger::{
    control::{Control, Kind},
    time::rfc3339,
};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) fn list(state: &AdminState, view: &View) -> Policies {
    let control = state.cluster.control().borrow().clone();
    let policies = uses(&control, view, |_| true);
    Policies { policies }
}

pub fn show(state: &AdminState, view: &View, name: &str) -> Result<PolicyText, AdminError> {
    let missing = || {
        let why = format!("there is no policy `{name}`");
        (StatusCode::NOT_FOUND, why)
    };
    let control = state.cluster.control().borrow().clone();
    let policy = uses(&control, view, |other| other == name)
        .pop()
        .ok_or_else(missing)?;
    let document = match view.policy_texts.get(name) {
        Some(text) => text.clone(),
        None => {
            let stored = control.get(Kind::Policy, name).ok_or_else(missing)?;
            doc::decode_stored(stored.body.as_deref().unwrap_or_default()).unwrap_or_default()
        }
    };
    Ok(PolicyText { policy, document })
}

fn uses(control: &Control, view: &View, is_wanted: impl Fn(&str) -> bool) -> Vec<PolicyUse> {
    let stored = control
        .iter(Kind::Policy)
        .filter(|stored| is_wanted(&stored.name));
    let stored = stored.map(|stored| {
        let mut unresolved = view.unresolved.iter();
        let unresolved =
            unresolved.find(|found| found.kind == Kind::Policy && found.name == stored.name);
        PolicyUse {
            name: stored.name.clone(),
            origin: DefinedIn::Cluster.as_str().to_owned(),
            version: Some(stored.version),
            changed: Some(rfc3339(stored.changed_ms)),
            by: Some(stored.by.clone()),
            why: unresolved
                .map(|found| found.why.clone())
                .unwrap_or_default(),
            ..PolicyUse::default()
        }
    });
    let in_files = view.policy_texts.keys().map(|name| PolicyUse {
        name: name.clone(),
        origin: DefinedIn::File.as_str().to_owned(),
        file: view.policy_files.get(name).cloned(),
        ..PolicyUse::default()
    });
    let wanted = stored
        .chain(in_files)
        .filter(|policy| is_wanted(&policy.name));
    let mut policies: BTreeMap<_, _> = wanted.map(|policy| (policy.name.clone(), policy)).collect();

    let mut users: BTreeMap<&str, (BTreeSet<&str>, BTreeSet<&str>)> = BTreeMap::new();
    for grant in view.grants.values().filter(|grant| !grant.revoked) {
        for (server, binding) in &*grant.servers {
            if let Some(policy) = binding
                .policy
                .as_ref()
                .filter(|policy| is_wanted(&policy.name))
            {
                let (servers, grants) = users.entry(&policy.name).or_default();
                servers.insert(server);
                grants.insert(&grant.id);
            }
        }
    }
    for (name, (servers, grants)) in users {
        if let Some(policy) = policies.get_mut(name) {
            policy.servers = servers.into_iter().map(String::from).collect();
            policy.grants_total = grants.len();
            policy.grants = grants
                .into_iter()
                .take(GRANTS_NAMED_MAX)
                .map(String::from)
                .collect();
        }
    }
    policies.into_values().collect()
}

pub(crate) async fn draft(
    state: &AdminState,
    caller: &Caller,
    request: DraftPolicy,
) -> Result<Drafted, AdminError> {
    let all = GetTools {
        server: request.server,
        ..GetTools::default()
    };
    let tools = health::tools(state, caller, all).await?.tools;
    aside(move || {
        let tools = GuessedTools::of_shown(&tools);
        let document =
            draft::draft_of_guesses(&tools.0, draft::Dialect::Native, None, |_| String::new());
        Ok(Drafted { document })
    })
    .await
}

pub(crate) async fn try_call(
    state: &AdminState,
    request: TryCall,
    document: Bytes,
) -> Result<Tried, AdminError> {
    let view = state.views.load();
    let server = request.server.clone().unwrap_or_default();
    let listed = health::known_tools(state, &server).await?;
    aside(move || {
        let rules = view
            .as_ref()
            .and_then(|view| Some(&view.servers.get(&*server)?.rules));
        let around = Circumstances {
            baseline: view.as_ref().map(|view| (&*view.baseline, &*server)),
            enforces_pins: rules
                .is_some_and(|rules| rules.pin == daemon_base::view::PinMode::Enforce),
            prices: rules.and_then(|rules| rules.prices.as_deref()),
            server_limits: rules.map(|rules| &*rules.limits).unwrap_or_default(),
            ..Circumstances::default()
        };
        tried(&request, &document, around, listed.as_deref())
    })
    .await
}
