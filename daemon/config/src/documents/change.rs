//! The one change of a grant's terms, whether flags, a form or the admin API ask for it.
//!
//! All three describe it as an [`Amend`], whose values are texts. [`GrantChange::read`] checks
//! those, and a new grant is the same change applied to an empty document.

use super::{StoredGrant, grant::UnfitGrant, unplaced};
use crate::{
    raw::{self, Money},
    units::{self, HumanDuration},
};
use daemon_base::view::{AccessSummary, is_name};
use proto::{
    admin::{
        FieldError,
        control::{Amend, BudgetChange},
    },
    doc::{OneOrMany, Spanned},
};
use proto_ledger::{
    limit::Window,
    time::{parse_rfc3339, rfc3339},
};
use std::collections::BTreeMap;

pub const LABEL_BYTES_MAX: usize = 128;
/// The texts that take an end, and any other value, away.
pub const NEVER: &str = "never";
pub const NONE: &str = "none";

#[derive(Clone, Debug, Default)]
enum ValueChange<T> {
    #[default]
    Keep,
    Remove,
    Set(T),
}

impl<T: Clone> ValueChange<T> {
    fn is_kept(&self) -> bool {
        matches!(self, Self::Keep)
    }

    fn apply(&self, field: &mut Option<Spanned<T>>) {
        match self {
            Self::Keep => {}
            Self::Remove => *field = None,
            Self::Set(value) => *field = Some(unplaced(value.clone())),
        }
    }
}

/// Collects the errors of all values, so that a form can show them at once.
#[derive(Default)]
struct ValueErrors(Vec<FieldError>);

impl ValueErrors {
    fn read<T, E: ToString>(
        &mut self,
        field: &'static str,
        text: &Option<String>,
        removal: &str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> ValueChange<T> {
        match text.as_deref() {
            None => ValueChange::Keep,
            Some(text) if text == removal => ValueChange::Remove,
            Some(text) => parse(text).map_or_else(
                |why| {
                    self.0.push(FieldError::new(field, why.to_string()));
                    ValueChange::Keep
                },
                ValueChange::Set,
            ),
        }
    }
}

/// A change whose values are valid. Whether its servers, policies and sets exist is known only to
/// the gateway that stores the grant.
#[derive(Clone, Debug, Default)]
pub struct GrantChange {
    servers: BTreeMap<String, Option<String>>,
    without: Vec<String>,
    access: Option<Vec<String>>,
    label: ValueChange<String>,
    expires: ValueChange<String>,
    rank: ValueChange<u32>,
    hold_max: ValueChange<HumanDuration>,
    budget: ValueChange<Money>,
    budget_per_person: ValueChange<Money>,
    budget_window: ValueChange<String>,
}

impl GrantChange {
    /// Each error has the name of a form's field, which with `-` for `_` is that of a flag.
    pub fn read(amend: &Amend) -> Result<Self, Vec<FieldError>> {
        // Every field is named, so that a new one does not compile until it has an effect.
        let Amend {
            name: _,
            servers,
            without,
            access,
            label,
            expires,
            rank,
            hold_max,
            budget:
                BudgetChange {
                    max,
                    per_person,
                    window,
                },
        } = amend;
        let mut errors = ValueErrors::default();
        if let Some(set) = access.iter().flatten().find(|set| !is_name(set)) {
            let why = format!("`{set}`: the name of an access set is 1 to 64 of A-Z a-z 0-9 _ . -");
            errors.0.push(FieldError::new("access", why));
        }
        if let Some(server) = without.iter().find(|server| servers.contains_key(*server)) {
            let why = format!("`{server}` cannot be both given and taken away");
            errors.0.push(FieldError::new("without", why));
        }
        let change = Self {
            servers: servers.clone(),
            without: without.clone(),
            access: access.clone(),
            label: errors.read("label", label, "", |text| {
                check_label(text).map(|()| text.to_owned())
            }),
            expires: errors.read("expires", expires, NEVER, |text| {
                parse_rfc3339(text).map(|_| text.to_owned())
            }),
            rank: match *rank {
                None => ValueChange::Keep,
                Some(0) => ValueChange::Remove,
                Some(rank) => ValueChange::Set(rank),
            },
            hold_max: errors.read("hold_max", hold_max, NONE, |text| {
                units::hold_max(text).map_err(|why| format!("{why}, or `{NONE}`"))
            }),
            budget: errors.read("budget", max, NONE, str::parse),
            budget_per_person: errors.read("budget_per_person", per_person, NONE, str::parse),
            budget_window: errors.read("budget_window", window, NONE, |text| {
                Window::parse(text).map(|_| text.to_owned())
            }),
        };
        if errors.0.is_empty() {
            Ok(change)
        } else {
            Err(errors.0)
        }
    }

    /// A change that only ends a grant at this moment.
    pub fn ending_at(at_ms: u64) -> Self {
        Self {
            expires: ValueChange::Set(rfc3339(at_ms)),
            ..Self::default()
        }
    }

    /// The document of a new grant with these terms, which still lacks its token or its people.
    pub fn new_grant(&self) -> Result<StoredGrant, UnfitGrant> {
        let mut grant = StoredGrant::default();
        self.apply(&mut grant)?;
        Ok(grant)
    }

    /// Fails if one of these sets would leave the grant a server that the change takes from it.
    pub fn check_removals(
        &self,
        grant: &StoredGrant,
        sets: &[AccessSummary],
    ) -> Result<(), UnfitGrant> {
        let is_kept = |set: &&AccessSummary| match (&self.access, &grant.fields.access) {
            (Some(new), _) => new.contains(&set.name),
            (None, Some(present)) => present.0.iter().any(|name| name.value == set.name),
            (None, None) => false,
        };
        for set in sets.iter().filter(is_kept) {
            if let Some(server) = self.without.iter().find(|name| set.servers.contains(name)) {
                return Err(UnfitGrant::KeepsServer {
                    server: server.clone(),
                    set: set.name.clone(),
                });
            }
        }
        Ok(())
    }

    /// Changes what it names; the tokens stay.
    pub fn apply(&self, grant: &mut StoredGrant) -> Result<(), UnfitGrant> {
        self.remove_blanks(grant);
        let fields = &mut grant.fields;
        for server in &self.without {
            let servers = &mut fields.servers.0;
            let at = servers.iter().position(|(name, _)| name.value == *server);
            servers.remove(at.ok_or_else(|| UnfitGrant::LacksServer(server.clone()))?);
        }
        for (server, policy) in &self.servers {
            fields.servers.set(server, policy.clone().map(unplaced));
        }
        if let Some(sets) = &self.access {
            fields.access = Some(OneOrMany(sets.iter().cloned().map(unplaced).collect()));
        }
        self.label.apply(&mut fields.label);
        self.expires.apply(&mut fields.expires);
        self.rank.apply(&mut fields.rank);
        self.hold_max.apply(&mut fields.hold_max);
        self.apply_budget(&mut fields.budget)
    }

    fn changes_budget(&self) -> bool {
        !(self.budget.is_kept() && self.budget_per_person.is_kept() && self.budget_window.is_kept())
    }

    /// A budget that is left without an amount is removed.
    fn apply_budget(&self, field: &mut Option<Spanned<raw::Budget>>) -> Result<(), UnfitGrant> {
        if !self.changes_budget() {
            return Ok(());
        }
        let had_budget = field.is_some();
        let mut budget = field.take().unwrap_or_default();
        self.budget.apply(&mut budget.value.max);
        self.budget_per_person.apply(&mut budget.value.per_person);
        self.budget_window.apply(&mut budget.value.window);
        if budget.max.is_some() || budget.per_person.is_some() {
            *field = Some(budget);
        } else if budget.window.is_some() && !had_budget {
            return Err(UnfitGrant::WindowWithoutAmount);
        }
        Ok(())
    }

    /// Earlier releases have stored bounds without a value, of which `status` warns. They are in no
    /// field, so a change that names one takes it out of what was written.
    fn remove_blanks(&self, grant: &mut StoredGrant) {
        grant.written.retain(|key, value| match key.as_str() {
            "expires" => self.expires.is_kept() || !value.is_null(),
            "hold_max" => self.hold_max.is_kept() || !value.is_null(),
            _ => true,
        });
        if self.changes_budget()
            && let Some(serde_json::Value::Object(budget)) = grant.written.get_mut("budget")
        {
            budget.retain(|_, value| !value.is_null());
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("a label has at most {LABEL_BYTES_MAX} bytes and no control characters")]
pub struct InvalidLabel;

pub fn check_label(label: &str) -> Result<(), InvalidLabel> {
    if label.len() > LABEL_BYTES_MAX || label.contains(char::is_control) {
        return Err(InvalidLabel);
    }
    Ok(())
}

/// The `expires` of an [`Amend`] for what a person has typed: a time from now, a date, a date with
/// its time, or `never`.
pub fn typed_end(text: &str, now_ms: u64) -> Result<String, FieldError> {
    let error = |why: &str| FieldError::new("expires", why);
    let at_ms = match text.parse::<HumanDuration>() {
        _ if text == NEVER => return Ok(NEVER.to_owned()),
        Ok(from_now) => u64::try_from(from_now.0.as_millis())
            .ok()
            .and_then(|ms| now_ms.checked_add(ms))
            .ok_or_else(|| error("that is too far away"))?,
        Err(_) => parse_rfc3339(&format!("{text}T00:00:00Z"))
            .or_else(|_| parse_rfc3339(text))
            .map_err(|why| error(&format!("{why}; or give a time from now such as 90d")))?,
    };
    if at_ms <= now_ms {
        return Err(error("that is in the past"));
    }
    Ok(rfc3339(at_ms / 1_000 * 1_000))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn amended(document: &Value, mut amend: Value) -> Result<Value, UnfitGrant> {
        amend["name"] = "g".into();
        let change = GrantChange::read(&serde_json::from_value(amend).unwrap()).unwrap();
        let mut grant = StoredGrant::read(document.to_string().as_bytes()).unwrap();
        change.apply(&mut grant)?;
        Ok(grant.to_json())
    }

    #[test]
    fn a_change_touches_only_what_it_names() {
        let before = json!({ "Servers": { "a": "p", "b": null }, "Access": "x", "later": 1 });
        let amend = json!({ "servers": { "a": "q", "c": null }, "without": ["b"], "label": "Ada", "access": [] });
        let after = amended(&before, amend.clone()).unwrap();
        let expected = json!({ "servers": { "a": "q", "c": null }, "later": 1, "label": "Ada" });
        assert_eq!(after, expected);
        let again = amended(&after, amend);
        assert_eq!(again, Err(UnfitGrant::LacksServer("b".into())));
    }

    #[test]
    fn a_blank_bound_stays_until_a_change_names_it() {
        let blank = json!({ "expires": null, "budget": { "max": null, "per_person": 1 } });
        assert_eq!(amended(&blank, json!({ "rank": 0 })), Ok(blank.clone()));
        let amend = json!({ "expires": "never", "budget": { "max": "none" } });
        let expected = json!({ "budget": { "per_person": 1 } });
        assert_eq!(amended(&blank, amend), Ok(expected));
    }

    #[test]
    fn a_budget_ends_with_its_last_amount() {
        let before = json!({ "budget": { "max": 1, "window": "day" } });
        let after = amended(&before, json!({ "budget": { "max": "none" } })).unwrap();
        assert_eq!(after, json!({}));
        let window = amended(&after, json!({ "budget": { "window": "day" } }));
        assert_eq!(window, Err(UnfitGrant::WindowWithoutAmount));
    }

    #[test]
    fn every_wrong_value_is_reported_under_its_field() {
        let amend = json!({
            "name": "g", "access": ["a b"], "label": "a\nb", "expires": "soon", "hold_max": "1h",
            "servers": { "a": "p" }, "without": ["a"],
            "budget": { "max": "lots", "per_person": "-1", "window": "year" },
        });
        let errors = GrantChange::read(&serde_json::from_value(amend).unwrap()).unwrap_err();
        let fields: Vec<_> = errors.iter().map(|error| error.field).collect();
        assert_eq!(
            fields.join(" "),
            "access without label expires hold_max budget budget_per_person budget_window"
        );
    }

    #[test]
    fn an_end_is_typed_as_a_time_from_now_or_as_a_date() {
        for text in ["1d", "1970-01-02", "1970-01-02T00:00:00Z"] {
            assert_eq!(typed_end(text, 5), Ok(rfc3339(86_400_000)), "{text}");
        }
        assert!(typed_end("1970-01-02", 86_400_000).is_err());
    }
}
