//! What the form of a grant can change. Only the difference from what the form began with is sent, so that it undoes no
//! change that somebody else has made meanwhile.

use crate::{Failure, Visit, resources};
use daemon_config::documents::{
    StoredGrant,
    change::{GrantChange, NEVER, NONE},
};
use http::StatusCode;
use proto::admin::{
    GetGrant,
    control::{Amend, BudgetChange},
};
use proto_ledger::control::Kind;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;

/// Servers, each with its policy.
pub(super) type Bindings = BTreeMap<String, Option<String>>;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Terms {
    pub label: String,
    /// RFC 3339.
    pub expires: Option<String>,
    pub servers: Bindings,
    /// The names of access sets.
    pub access: Vec<String>,
    pub rank: Option<u32>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub restricts: bool,
    /// The keys of its `budget` as they are typed, each empty if it is not set.
    pub budget: [String; 3],
    /// The grant has `who`. That is no key of its document.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_for_people: bool,
}

impl Terms {
    /// Where a grant is changed, and its terms. A revoked grant has none that could be changed.
    pub async fn present(visit: &Visit, name: &str) -> Result<(String, Self), Failure> {
        let (grant, document) = resources::one(visit, Kind::Grant, name).await?;
        if grant.state == "revoked" {
            let why = format!("The grant `{name}` has been revoked, so it cannot be changed.");
            return Err(Failure::new(StatusCode::CONFLICT, why));
        }
        let stored = match document {
            Some(text) if grant.origin != "file" => StoredGrant::read(text.as_bytes()).ok(),
            Some(_) | None => None,
        };
        let active = visit
            .call(GetGrant {
                id: name.to_owned(),
            })
            .await;
        let restricts = active.as_ref().is_ok_and(|own| own.restricts);
        let is_for_people = active.as_ref().is_ok_and(|own| own.who.is_some());
        // The active grant also has the servers of its access sets, which are not its own.
        let servers = if let Some(stored) = &stored {
            let bindings = stored.fields.servers.0.iter().cloned();
            bindings
                .map(|(server, policy)| (server.value, policy.map(|policy| policy.value)))
                .collect()
        } else {
            let bindings = active?.servers.into_iter();
            bindings
                .map(|binding| (binding.server, binding.policy))
                .collect()
        };
        let fields = stored.unwrap_or_default().fields;
        let budget = fields.budget.unwrap_or_default().value;
        let budget = [
            budget.max.map(|amount| amount.to_string()),
            budget.per_person.map(|amount| amount.to_string()),
            budget.window.map(|window| window.value),
        ]
        .map(Option::unwrap_or_default);
        let sets = fields.access.into_iter().flat_map(|sets| sets.0);
        let is_fixed = super::is_fixed(&grant.origin, grant.label.as_deref());
        let terms = Self {
            label: grant.label.unwrap_or_default(),
            expires: grant.expires,
            servers,
            rank: fields.rank.map(|rank| rank.value),
            restricts,
            budget,
            is_for_people,
            access: sets.map(|set| set.value).collect(),
        };
        Ok((if is_fixed { "file" } else { "cluster" }.to_owned(), terms))
    }

    /// What gives these terms to a grant that has none.
    pub fn whole(&self) -> Amend {
        self.amend("", &Self::default(), &Self::default())
    }

    fn budget_change(&self, opened: &Self) -> BudgetChange {
        let [max, per_person, window] = [0, 1, 2].map(|key| {
            let typed = Some(&*self.budget[key]).filter(|own| !own.is_empty());
            (self.budget[key] != opened.budget[key]).then(|| typed.unwrap_or(NONE).to_owned())
        });
        BudgetChange {
            max,
            per_person,
            window,
        }
    }

    /// What turns `opened` into these terms, for a grant that has `present` by now.
    pub fn amend(&self, name: &str, opened: &Self, present: &Self) -> Amend {
        let changed = self
            .servers
            .iter()
            .filter(|(server, policy)| opened.servers.get(*server) != Some(*policy));
        let is_taken = |server: &&String| {
            !self.servers.contains_key(*server) && present.servers.contains_key(*server)
        };
        let is_kept = |set: &&String| present.access.contains(set) || !opened.access.contains(set);
        let is_theirs = |set: &&String| !opened.access.contains(set) && !self.access.contains(set);
        let sets = self
            .access
            .iter()
            .filter(is_kept)
            .chain(present.access.iter().filter(is_theirs));
        let end = || self.expires.clone().unwrap_or_else(|| NEVER.to_owned());
        Amend {
            name: name.to_owned(),
            rank: (self.rank != opened.rank).then(|| self.rank.unwrap_or(0)),
            hold_max: None,
            budget: self.budget_change(opened),
            servers: changed
                .map(|(server, policy)| (server.clone(), policy.clone()))
                .collect(),
            without: opened.servers.keys().filter(is_taken).cloned().collect(),
            label: (self.label != opened.label).then(|| self.label.clone()),
            expires: (self.expires != opened.expires).then(end),
            access: (self.access != opened.access).then(|| sets.cloned().collect()),
        }
    }

    /// The same difference for a person who edits a file.
    pub fn file_text(&self, opened: &Self) -> String {
        let amend = self.amend("", opened, opened);
        let mut removed: Vec<_> = amend
            .without
            .iter()
            .map(|server| format!("servers.{server}"))
            .collect();
        removed.extend(
            (amend.expires.is_some() && self.expires.is_none()).then(|| "expires".to_owned()),
        );
        removed
            .extend((amend.label.is_some() && self.label.is_empty()).then(|| "label".to_owned()));
        let changed = Self {
            label: amend.label.unwrap_or_default(),
            expires: amend.expires.and(self.expires.clone()),
            servers: amend.servers,
            access: amend.access.unwrap_or_default(),
            budget: self.budget.clone(),
            ..Self::default()
        };
        // The form has checked the values.
        let change = GrantChange::read(&changed.whole()).unwrap_or_default();
        let keys = change.new_grant().unwrap_or_default().to_json();
        let set = (keys != json!({})).then(|| {
            format!(
                "# Set these, and keep all other keys and servers:\n{}",
                daemon_config::yaml(&keys)
            )
        });
        let remove = (!removed.is_empty()).then(|| format!("# Remove: {}\n# A server that comes from an access set needs `except` there, or `null` under `servers` here.\n", removed.join(", ")));
        match (set, remove) {
            (None, None) => "# Nothing is changed.".to_owned(),
            (set, remove) => set.into_iter().chain(remove).collect(),
        }
    }
}
